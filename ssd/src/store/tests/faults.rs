//! Fault injection: three servers on a network that delays and drops messages, with power failures. In the end every
//! acknowledged command is on all of them, and they agree. With two servers and an arbiter, one server is lost in the
//! end, and the other has everything.
//!
//! A seed determines the faults and their order. A failing run prints its seed, and `DSI_FAULT_SEED` repeats it. Time
//! and threads are real here, so what happens between the faults varies. [`super::schedules`] makes that repeatable
//! too.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dsi_pki::PrivateKey;
use dsi_storage::seal::Seal;
use openraft::error::{
    ClientWriteError, Fatal, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, RaftNetwork, RaftNetworkFactory, ServerState, Snapshot, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::linearizability::{Clients, Register, Told};
use super::memory_file::MemoryFile;
use super::runtime::sleep;
use crate::state::servers::{Server, ServerId};
use crate::state::{Cluster, Command, Outcome, State};
use crate::store::disk::Disk;
use crate::store::disk::create::InitialState;
use crate::store::log::types::{Answer, LogId, Member, Proposal, Types, Vote};
use crate::store::log::{sealing, wire};
use crate::store::raft::group::Confirmed;
use crate::store::raft::handover;
use crate::store::raft::storage::RaftStorage;
use crate::store::raft::transfer::{self, SnapshotReceiver};

type Raft = openraft::Raft<Types>;

const ALL: [ServerId; 3] = [1, 2, 3];

/// The third one, where it is an arbiter.
const ARBITER: ServerId = 3;

/// An arbiter wants to lead when nobody does for so long.
const SILENCE: Duration = Duration::from_millis(1_600);

/// Faults and commands of a run.
const STEPS: usize = 60;

/// How long the servers may take to agree when everything works again; nothing takes nearly that long.
const DEADLINE: Duration = Duration::from_secs(120);

/// How long one step of their coming together may take before it is tried again.
const PATIENCE: Duration = Duration::from_secs(5);

/// What is up, and which ways are cut.
#[derive(Clone, Default)]
struct Net(Arc<Mutex<Shared>>);

#[derive(Default)]
struct Shared {
    up: BTreeMap<ServerId, Up>,
    cut: BTreeSet<(ServerId, ServerId)>,
    with_arbiter: bool,
    /// Counts the starts.
    lives: u64,
}

/// A server from its start to its end.
#[derive(Clone)]
struct Up {
    life: u64,
    raft: Raft,
    disk: Arc<Disk>,
    confirmed: Arc<Confirmed>,
}

/// A server, and which of its lives.
type Life = (ServerId, u64);

impl Net {
    /// All that are up.
    fn up(&self) -> Vec<Up> {
        self.0.lock().up.values().cloned().collect()
    }

    /// Those of them that serve clients.
    fn serving(&self) -> Vec<Up> {
        let mut up = self.up();
        up.retain(|up| !up.disk.is_arbiters());
        up
    }

    fn is_arbiter(&self, id: ServerId) -> bool {
        id == ARBITER && self.0.lock().with_arbiter
    }

    fn is_up(&self, id: ServerId) -> bool {
        self.0.lock().up.contains_key(&id)
    }

    /// Whom a message reaches that this server has sent.
    fn reach(&self, from: Life, to: ServerId) -> Result<Up, Unreachable> {
        let shared = self.0.lock();
        let sent = shared.up.get(&from.0).is_some_and(|up| up.life == from.1);
        let up = shared.up.get(&to).cloned();
        up.filter(|_| sent && !shared.cut.contains(&(from.0, to)))
            .ok_or_else(|| Unreachable::new(&AnyError::error("cut")))
    }
}

/// Most messages are quick, some take longer than anybody waits.
async fn travel() {
    let most = if fastrand::u8(..8) == 0 { 250 } else { 3 };
    sleep(Duration::from_millis(fastrand::u64(..most))).await;
}

fn seal() -> &'static Seal {
    static SEAL: LazyLock<Seal> =
        LazyLock::new(|| Seal::new(&PrivateKey::generate().unwrap(), Uuid::nil()));
    &SEAL
}

struct Way {
    net: Net,
    from: Life,
    to: ServerId,
}

impl Way {
    /// Brings a message and the answer, either of which can be late or lost. It arrives also when its sender has given up.
    async fn carry<T, F>(
        &self,
        deliver: impl FnOnce(Up) -> F + Send + 'static,
    ) -> Result<T, Unreachable>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Unreachable>> + Send,
    {
        let (net, from, to) = (self.net.clone(), self.from, self.to);
        let carried = tokio::spawn(async move {
            travel().await;
            let up = net.reach(from, to)?;
            let life = (to, up.life);
            let answer = deliver(up).await?;
            net.reach(life, from.0)?;
            travel().await;
            Ok(answer)
        });
        carried.await.map_err(|error| Unreachable::new(&error))?
    }

    async fn install(
        &self,
        vote: Vote,
        mut snapshot: Snapshot<Types>,
    ) -> Result<Vote, Unreachable> {
        let seal_of = |id| self.net.is_arbiter(id).then(seal);
        let (close, open) = (seal_of(self.to), seal_of(self.from.0));
        if close.is_some() {
            transfer::name_for_arbiter(&mut snapshot.meta);
        }
        let install = move |up: Up| async move {
            let mut incoming =
                SnapshotReceiver::new(&up.disk, snapshot.meta.clone(), open).unwrap();
            transfer::send(&snapshot, close, |piece| incoming.take(piece).is_ok()).unwrap();
            let received = incoming.end().unwrap();
            let Up { raft, disk, .. } = &up;
            let installed = match close {
                Some(_) => {
                    handover::take_state(&RaftStorage(disk.clone()), raft, vote, received).await
                }
                None => {
                    let installed = raft.install_full_snapshot(vote, received).await;
                    installed.map(|installed| installed.vote)
                }
            };
            installed.map_err(unreachable)
        };
        self.carry(install).await
    }
}

fn unreachable(error: impl std::error::Error + 'static) -> Unreachable {
    Unreachable::new(&error)
}

struct Ways(Net, Life);

impl RaftNetworkFactory<Types> for Ways {
    type Network = Way;

    async fn new_client(&mut self, to: ServerId, _: &Member) -> Way {
        Way {
            net: self.0.clone(),
            from: self.1,
            to,
        }
    }
}

type Lost = RPCError<ServerId, Member, RaftError<ServerId>>;

impl RaftNetwork<Types> for Way {
    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<ServerId>, Lost> {
        let entries = request.entries.iter().map(wire::entry_to_wire);
        let entries = entries.map(|entry| wire::entry_from_wire(entry).unwrap());
        request.entries = entries.collect();
        let (from, previous) = (self.from.0, request.prev_log_id);
        if self.net.is_arbiter(self.to) {
            request.entries = sealing::close(seal(), previous, &request.entries);
        } else if self.net.is_arbiter(from) {
            request.entries = sealing::open(seal(), from, previous, request.entries).unwrap();
        }
        let append =
            |up: Up| async move { up.raft.append_entries(request).await.map_err(unreachable) };
        Ok(self.carry(append).await?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<ServerId>,
        _: RPCOption,
    ) -> Result<VoteResponse<ServerId>, Lost> {
        let elect = |up: Up| async move { up.raft.vote(request).await.map_err(unreachable) };
        Ok(self.carry(elect).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Types>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<ServerId>, StreamingError<Types, Fatal<ServerId>>> {
        let vote = self.install(vote, snapshot).await?;
        Ok(SnapshotResponse::new(vote))
    }
}

struct Group {
    net: Net,
    /// For what passes through a file.
    directory: tempfile::TempDir,
    files: Mutex<BTreeMap<ServerId, MemoryFile>>,
}

/// What is in a new server's file.
fn beginning(id: ServerId, is_arbiter: bool) -> Vec<u8> {
    static FILES: LazyLock<[Vec<u8>; 4]> = LazyLock::new(|| {
        let directory = tempfile::tempdir().unwrap();
        let cluster = Cluster {
            name: "test".into(),
            uuid: uuid::Uuid::from_u128(7),
            anchor_der: vec![1],
        };
        let first = server(1, false);
        let beginnings = [
            InitialState::Founder(&first),
            InitialState::Joined(2),
            InitialState::Joined(3),
            InitialState::Arbiter(ARBITER),
        ];
        let path = directory.path().join("new");
        beginnings.map(|beginning| {
            Disk::create(&path, &cluster, &beginning).unwrap();
            let file = std::fs::read(&path).unwrap();
            std::fs::remove_file(&path).unwrap();
            file
        })
    });
    FILES[id as usize - usize::from(!is_arbiter)].clone()
}

fn server(id: ServerId, arbiter: bool) -> Server {
    Server {
        name: format!("s{id}"),
        address: format!("s{id}").parse().unwrap(),
        arbiter,
    }
}

impl Group {
    /// Gives all of them a vote, by whoever leads. A change is refused while the one before is under way, and on a busy machine
    /// another one may come to lead: then it is asked for again.
    async fn gather(&self) {
        let until = Instant::now() + DEADLINE;
        loop {
            for Up { raft, .. } in self.net.up() {
                let known = raft.metrics().borrow().membership_config.clone();
                let sets = known.membership().get_joint_config();
                if *sets == [BTreeSet::from(ALL)] {
                    return;
                }
                for id in ALL {
                    if known.membership().get_node(&id).is_none() {
                        let server = server(id, self.net.is_arbiter(id));
                        let added = raft.add_learner(id, Some(server), true);
                        let _ = timeout(PATIENCE, added).await;
                    }
                }
                let _ = timeout(PATIENCE, raft.change_membership(ALL, false)).await;
            }
            assert!(Instant::now() < until, "the servers do not come together");
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn start(&self, id: ServerId) {
        let file = self.files.lock()[&id].clone();
        let database = redb::Builder::new().create_with_backend(file).unwrap();
        // Each server has a directory of its own.
        let directory = self.directory.path().join(id.to_string());
        std::fs::create_dir_all(&directory).unwrap();
        let disk = Disk::read_from(&directory.join("store.redb"), database, None).unwrap();
        let disk = Arc::new(disk);
        let is_arbiter = disk.is_arbiters();
        let config = openraft::Config {
            heartbeat_interval: 100,
            election_timeout_min: 300,
            election_timeout_max: 600,
            enable_elect: !is_arbiter,
            // So that the state is sent often.
            snapshot_policy: match is_arbiter {
                true => SnapshotPolicy::Never,
                false => SnapshotPolicy::LogsSinceLast(8),
            },
            max_in_snapshot_log_to_keep: 2,
            replication_lag_threshold: 4,
            ..openraft::Config::default()
        };
        let life = {
            let mut shared = self.net.0.lock();
            shared.lives += 1;
            shared.lives
        };
        let (ways, storage) = (
            Ways(self.net.clone(), (id, life)),
            RaftStorage(disk.clone()),
        );
        let raft = Raft::new(id, Arc::new(config), ways, storage.clone(), storage);
        let raft = raft.await.unwrap();
        match is_arbiter {
            true => tokio::spawn(handover::stand_in(raft.clone(), SILENCE)),
            false => tokio::spawn(handover::relieve(raft.clone())),
        };
        let up = Up {
            life,
            raft,
            disk,
            confirmed: Arc::default(),
        };
        self.net.0.lock().up.insert(id, up);
    }

    /// Cuts the power of a server. What it was doing comes to nothing.
    async fn stop(&self, id: ServerId, random: &mut fastrand::Rng) {
        let stopped = self.net.0.lock().up.remove(&id);
        if let Some(up) = stopped {
            let left = self.files.lock()[&id].after_power_loss(random);
            self.files.lock().insert(id, left);
            up.raft.shutdown().await.unwrap();
        }
    }
}

impl Net {
    /// Has whoever leads send the arbiter the state, so that it forgets the log before it.
    async fn hand_over(&self) {
        for Up {
            life, raft, disk, ..
        } in self.serving()
        {
            let metrics = raft.metrics().borrow().clone();
            if metrics.state == ServerState::Leader {
                let way = Way {
                    net: self.clone(),
                    from: (disk.own(), life),
                    to: ARBITER,
                };
                let snapshot = raft.get_snapshot().await.unwrap().unwrap();
                let _ = timeout(PATIENCE, way.install(metrics.vote, snapshot)).await;
            }
        }
    }
}

/// For so long one confirmation is good here, where everything is ten times as fast.
const FRESH: Duration = Duration::from_millis(100);

/// The token that clients write and read.
const REGISTER: &str = "register";

impl Net {
    /// Has a command carried out by whoever leads, and gives the id that came of it.
    async fn propose(&self, name: &str, value: u64) -> Told<u32> {
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&value.to_le_bytes());
        let command = Command::CreateToken {
            name: name.to_owned(),
            snid: None,
            hash,
            expires_unix_ms: 1,
            created_by: String::new(),
            again: false,
            approval: false,
            demands: Default::default(),
            now_unix_ms: 0,
        };
        for Up { raft, .. } in self.serving() {
            let proposal = Proposal::Command {
                command: Some(Box::new(command.clone())),
                parts: 0,
                files: Vec::new(),
            };
            let written = timeout(Duration::from_millis(500), raft.client_write(proposal)).await;
            match written {
                Ok(Ok(response)) => {
                    let Answer::Command(Ok(Outcome::TokenCreated { snid })) = response.data else {
                        panic!("{:?}", response.data);
                    };
                    return Told::Done(snid);
                }
                // Whoever does not lead says so at once.
                Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {}
                _ => return Told::Nothing,
            }
        }
        Told::Refused
    }
}

#[tonic::async_trait]
impl Register for Net {
    async fn write(&self, value: u64) -> Told<()> {
        match self.propose(REGISTER, value).await {
            Told::Done(_) => Told::Done(()),
            Told::Refused => Told::Refused,
            Told::Nothing => Told::Nothing,
        }
    }

    async fn read(&self) -> Told<u64> {
        for up in self.serving() {
            let confirmed = up.confirmed.by(&up.raft, FRESH);
            if let Ok(true) = timeout(Duration::from_secs(1), confirmed).await {
                let state = up.disk.state().read();
                let value = state.token(REGISTER).map_or([0; 8], |token| {
                    *token.hash.first_chunk().expect("it is longer")
                });
                return Told::Done(u64::from_le_bytes(value));
            }
        }
        Told::Refused
    }
}

/// One run. Gives the state that all have in the end, and where in the log that was.
pub async fn run(seed: u64, with_arbiter: bool) -> (State, Option<LogId>) {
    let mut random = fastrand::Rng::with_seed(seed);
    let net = Net::default();
    net.0.lock().with_arbiter = with_arbiter;
    let file = |id| (id, MemoryFile::new(beginning(id, net.is_arbiter(id))));
    let group = Group {
        files: Mutex::new(ALL.map(file).into()),
        directory: tempfile::tempdir().unwrap(),
        net,
    };
    // After the directories, whose names are left to chance, too.
    fastrand::seed(seed);
    for id in ALL {
        group.start(id).await;
    }
    group.gather().await;

    let clients = Clients::of(&group.net);
    let mut acknowledged = BTreeMap::new();
    for step in 0..STEPS {
        let one = ALL[random.usize(..3)];
        let other = ALL[random.usize(..3)];
        match random.u8(..10) {
            0 => group.stop(one, &mut random).await,
            1 | 2 => {
                if !group.net.is_up(one) {
                    group.start(one).await;
                }
            }
            3 => drop(group.net.0.lock().cut.insert((one, other))),
            4 => group.net.0.lock().cut.clear(),
            5 => sleep(Duration::from_millis(random.u64(..700))).await,
            _ => {
                let name = format!("n{step}");
                if let Told::Done(snid) = group.net.propose(&name, 7).await {
                    acknowledged.insert(name, snid);
                }
                if with_arbiter && step % 4 == 0 {
                    group.net.hand_over().await;
                }
            }
        }
    }

    let (agree, answers) = clients.agree().await;
    assert!(agree, "{answers} answers do not go together");

    group.net.0.lock().cut.clear();
    let lost = with_arbiter.then(|| ALL[random.usize(..2)]);
    for id in ALL {
        if Some(id) == lost {
            group.stop(id, &mut random).await;
        } else if !group.net.is_up(id) {
            group.start(id).await;
        }
    }
    let until = Instant::now() + DEADLINE;
    loop {
        let last = group.net.propose("last", 7).await;
        sleep(Duration::from_millis(200)).await;
        let states = group.net.serving().into_iter();
        let mut states: Vec<_> = states.map(|up| up.disk.state().read().clone()).collect();
        let agree = states.windows(2).all(|pair| pair[0] == pair[1]);
        if agree && matches!(last, Told::Done(_)) && states[0].token("last").is_some() {
            for (name, snid) in &acknowledged {
                let kept = states[0].token(name).map(|token| token.snid);
                assert_eq!(kept, Some(*snid), "{name} was acknowledged");
            }
            let (last, _) = group.net.serving()[0].disk.applied().unwrap();
            for id in ALL {
                group.stop(id, &mut random).await;
            }
            return (states.remove(0), last);
        }
        assert!(Instant::now() < until, "the servers do not agree");
    }
}

async fn run_once(with_arbiter: bool) {
    let seed = std::env::var("DSI_FAULT_SEED");
    let seed = seed.map_or_else(|_| fastrand::u64(..), |seed| seed.parse().unwrap());
    let done = tokio::spawn(run(seed, with_arbiter)).await;
    assert!(
        done.is_ok(),
        "repeat this with DSI_FAULT_SEED={seed}: {done:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_acknowledged_is_lost_whatever_the_network_and_the_servers_do() {
    run_once(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_acknowledged_is_lost_with_either_of_two_servers_beside_an_arbiter() {
    run_once(true).await;
}
