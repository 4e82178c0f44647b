//! Fault injection: three or five servers on a network that delays and drops messages, with power failures and reverted
//! disks. In the end every acknowledged command and policy is on all of them, and they agree. With two servers and an
//! arbiter, one server is lost in the end, and the other has everything.
//!
//! A seed determines the faults and their order. A failing run prints its seed, and `DSI_FAULT_SEED` repeats it. Time
//! and threads are real here, so what happens between the faults varies. [`super::schedules`] makes that repeatable
//! too.

mod elections;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dsi_api::peers;
use dsi_bundle::delta;
use dsi_pki::PrivateKey;
use dsi_storage::seal::Seal;
use openraft::error::{
    ClientWriteError, Fatal, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{
    AnyError, RaftMetrics, RaftNetwork, RaftNetworkFactory, ServerState, Snapshot, SnapshotPolicy,
};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::durability::{compiled, policy};
use super::linearizability::{Clients, Register, Told};
use super::memory_file::MemoryFile;
use super::runtime::sleep;
use crate::state::servers::{Server, ServerId};
use crate::state::{Cluster, Command, Outcome, State};
use crate::store::disk::Disk;
use crate::store::disk::create::InitialState;
use crate::store::disk::policies::PolicyPayload;
use crate::store::log::types::{Answer, LogId, Member, Proposal, Types, Vote};
use crate::store::log::{sealing, wire};
use crate::store::raft::election::{self, Elections, PreVote, Voters};
use crate::store::raft::group::Confirmed;
use crate::store::raft::handover;
use crate::store::raft::pings::PINGS;
use crate::store::raft::storage::RaftStorage;
use crate::store::raft::transfer::{self, SnapshotReceiver};

type Raft = openraft::Raft<Types>;

/// The third one, where it is an arbiter.
const ARBITER: ServerId = 3;

/// Everything is ten times as fast here.
const HEARTBEAT: Duration = Duration::from_millis(100);

/// The members of a simulated group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shape {
    #[default]
    Three,
    Five,
    /// Two servers and an arbiter.
    Arbiter,
    /// Three servers. Up to this id they behave like release 6877ec8: no pings, no pre-vote, openraft's own timer.
    OldUpTo(ServerId),
}

impl Shape {
    fn ids(self) -> RangeInclusive<ServerId> {
        1..=if self == Self::Five { 5 } else { 3 }
    }
}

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
    shape: Shape,
    /// No message is late.
    is_calm: bool,
    reverted: Option<Reverted>,
    /// Counts the starts.
    lives: u64,
}

/// A server that was reverted, with the vote and the log that it had before. Nothing can detect that until a leader has
/// reported as much as committed, so until then the network keeps it out of elections and from former leaders.
#[derive(Clone, Copy)]
struct Reverted {
    id: ServerId,
    vote: Vote,
    last: Option<LogId>,
}

/// A server from its start to its end.
#[derive(Clone)]
struct Up {
    life: u64,
    raft: Raft,
    disk: Arc<Disk>,
    elections: Arc<Elections>,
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
        id == ARBITER && self.0.lock().shape == Shape::Arbiter
    }

    fn is_old(&self, id: ServerId) -> bool {
        matches!(self.0.lock().shape, Shape::OldUpTo(last) if id <= last)
    }

    fn ids(&self) -> RangeInclusive<ServerId> {
        self.0.lock().shape.ids()
    }

    fn reverted(&self, id: ServerId) -> Option<Reverted> {
        self.0.lock().reverted.filter(|it| it.id == id)
    }

    /// The higher vote that a reverted server has forgotten, if any.
    fn forgotten(&self, id: ServerId, vote: Vote) -> Option<Vote> {
        self.reverted(id).map(|it| it.vote).filter(|it| *it > vote)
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
async fn travel(net: &Net) {
    let is_late = fastrand::u8(..8) == 0 && !net.0.lock().is_calm;
    let most = if is_late { 250 } else { 3 };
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
            travel(&net).await;
            let up = net.reach(from, to)?;
            let life = (to, up.life);
            let answer = deliver(up).await?;
            net.reach(life, from.0)?;
            travel(&net).await;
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
        let (net, to) = (self.net.clone(), self.to);
        let install = move |up: Up| async move {
            if let Some(higher) = net.forgotten(to, vote) {
                return Ok(higher);
            }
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

    /// Like [`Self::carry`], for a message of an election.
    async fn canvass<T, F>(
        &self,
        deliver: impl FnOnce(Up) -> F + Send + 'static,
    ) -> Result<T, Unreachable>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Unreachable>> + Send,
    {
        let (net, ends) = (self.net.clone(), [self.from.0, self.to]);
        self.carry(move |up| async move {
            match ends.iter().any(|id| net.reverted(*id).is_some()) {
                true => Err(Unreachable::new(&AnyError::error("reverted"))),
                false => deliver(up).await,
            }
        })
        .await
    }
}

fn unreachable(error: impl std::error::Error + 'static) -> Unreachable {
    Unreachable::new(&error)
}

#[derive(Clone)]
struct Ways(Net, Life);

impl Ways {
    fn to(&self, to: ServerId) -> Way {
        Way {
            net: self.0.clone(),
            from: self.1,
            to,
        }
    }

    /// Pings the others whenever this server leads.
    async fn ping(self, raft: Raft) {
        let mut metrics = raft.metrics();
        let leads = |it: &RaftMetrics<ServerId, Member>| it.state == ServerState::Leader;
        while let Ok(vote) = metrics.wait_for(leads).await.map(|it| it.vote)
            && self.0.reach(self.1, self.1.0).is_ok()
        {
            for way in self
                .0
                .ids()
                .filter(|to| *to != self.1.0)
                .map(|to| self.to(to))
            {
                let ping = move |up: Up| async move {
                    up.elections.ping(vote);
                    Ok(())
                };
                tokio::spawn(async move { way.carry(ping).await });
            }
            sleep(HEARTBEAT / PINGS).await;
        }
    }
}

impl Voters for Ways {
    async fn pre_vote(&self, to: ServerId, _: Member, request: VoteRequest<ServerId>) -> PreVote {
        let (is_old, from_arbiter) = (self.0.is_old(to), self.0.is_arbiter(self.1.0));
        let ask = move |up: Up| async move {
            if is_old {
                let probe = VoteRequest::new(Vote::new(0, request.vote.leader_id.node_id), None);
                let answer = up.raft.vote(probe).await.map_err(unreachable)?;
                return Ok(PreVote::Unsupported(answer.vote, answer.last_log_id));
            }
            let granted = up.elections.pre_vote(&request, from_arbiter).await;
            Ok(match granted.map_err(unreachable)? {
                true => PreVote::Granted,
                false => PreVote::Refused,
            })
        };
        self.to(to).canvass(ask).await.unwrap_or(PreVote::Refused)
    }
}

impl RaftNetworkFactory<Types> for Ways {
    type Network = Way;

    async fn new_client(&mut self, to: ServerId, _: &Member) -> Way {
        self.to(to)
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
        let (net, to) = (self.net.clone(), self.to);
        let append = move |up: Up| async move {
            if let Some(higher) = net.forgotten(to, request.vote) {
                return Ok(AppendEntriesResponse::HigherVote(higher));
            }
            let (committed, from_arbiter) = (request.leader_commit, net.is_arbiter(from));
            let response = up.elections.append(request, from_arbiter).await;
            let is_alive = net.reach((to, up.life), to).is_ok();
            let is_informed = |it: &mut Reverted| it.id == to && committed >= it.last;
            if response.is_ok() && is_alive && !from_arbiter {
                net.0.lock().reverted.take_if(is_informed);
            }
            response.map_err(unreachable)
        };
        Ok(self.carry(append).await?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<ServerId>,
        _: RPCOption,
    ) -> Result<VoteResponse<ServerId>, Lost> {
        let elect = |up: Up| async move { up.elections.vote(request).await.map_err(unreachable) };
        Ok(self.canvass(elect).await?)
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
    static FILES: LazyLock<[Vec<u8>; 6]> = LazyLock::new(|| {
        let directory = tempfile::tempdir().unwrap();
        let cluster = Cluster {
            name: "test".into(),
            uuid: uuid::Uuid::from_u128(7),
            anchor_der: vec![1],
        };
        let first = server(1, false);
        let beginnings = [
            InitialState::Arbiter(ARBITER),
            InitialState::Founder(&first),
            InitialState::Joined(2),
            InitialState::Joined(3),
            InitialState::Joined(4),
            InitialState::Joined(5),
        ];
        let path = directory.path().join("new");
        beginnings.map(|beginning| {
            Disk::create(&path, &cluster, &beginning).unwrap();
            let file = std::fs::read(&path).unwrap();
            std::fs::remove_file(&path).unwrap();
            file
        })
    });
    FILES[if is_arbiter { 0 } else { id as usize }].clone()
}

fn server(id: ServerId, arbiter: bool) -> Server {
    Server {
        name: format!("s{id}"),
        address: format!("s{id}").parse().unwrap(),
        arbiter,
    }
}

impl Group {
    /// A running group whose members all vote.
    async fn new(seed: u64, shape: Shape, is_calm: bool) -> Self {
        let net = Net(Arc::new(Mutex::new(Shared {
            shape,
            is_calm,
            ..Shared::default()
        })));
        let file = |id| (id, MemoryFile::new(beginning(id, net.is_arbiter(id))));
        let group = Self {
            files: Mutex::new(shape.ids().map(file).collect()),
            directory: tempfile::tempdir().unwrap(),
            net,
        };
        // After the directories, whose names are left to chance, too.
        fastrand::seed(seed);
        for id in shape.ids() {
            group.start(id).await;
        }
        group.gather().await;
        group
    }

    /// A copy of a server's disk, as a snapshot of its virtual machine takes it.
    fn copy(&self, id: ServerId, random: &mut fastrand::Rng) -> MemoryFile {
        self.files.lock()[&id].after_power_loss(random)
    }

    /// Restarts a running server from an earlier copy of its disk, unless another revert is still undetected.
    async fn revert(&self, id: ServerId, copy: MemoryFile, random: &mut fastrand::Rng) {
        let up = self.net.0.lock().up.get(&id).cloned();
        let Some(Up { disk, .. }) = up.filter(|_| self.net.0.lock().reverted.is_none()) else {
            return;
        };
        self.stop(id, random).await;
        let vote = disk.vote().unwrap().unwrap_or_default();
        let last = disk.log_state().unwrap().1;
        self.net.0.lock().reverted = Some(Reverted { id, vote, last });
        self.files.lock().insert(id, copy);
        self.start(id).await;
    }

    /// Gives all of them a vote, by whoever leads. A change is refused while the one before is under way, and on a busy machine
    /// another one may come to lead: then it is asked for again.
    async fn gather(&self) {
        let until = Instant::now() + DEADLINE;
        let all = BTreeSet::from_iter(self.net.ids());
        loop {
            for Up { raft, .. } in self.net.up() {
                let known = raft.metrics().borrow().membership_config.clone();
                let sets = known.membership().get_joint_config();
                if *sets == [all.clone()] {
                    return;
                }
                for id in self.net.ids() {
                    if known.membership().get_node(&id).is_none() {
                        let server = server(id, self.net.is_arbiter(id));
                        let added = raft.add_learner(id, Some(server), true);
                        let _ = timeout(PATIENCE, added).await;
                    }
                }
                let _ = timeout(PATIENCE, raft.change_membership(all.clone(), false)).await;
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
        let is_old = self.net.is_old(id);
        let timers = match is_old {
            true => openraft::Config {
                heartbeat_interval: 100,
                election_timeout_min: 200,
                election_timeout_max: 300,
                ..openraft::Config::default()
            },
            false => election::timers(HEARTBEAT),
        };
        let config = openraft::Config {
            // So that the state is sent often.
            snapshot_policy: match is_arbiter {
                true => SnapshotPolicy::Never,
                false => SnapshotPolicy::LogsSinceLast(8),
            },
            max_in_snapshot_log_to_keep: 2,
            replication_lag_threshold: 4,
            ..timers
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
        let raft = Raft::new(
            id,
            Arc::new(config),
            ways.clone(),
            storage.clone(),
            storage.clone(),
        );
        let raft = raft.await.unwrap();
        let elections = Elections::new(raft.clone(), storage).await.unwrap();
        if !is_arbiter {
            tokio::spawn(handover::relieve(raft.clone()));
        }
        let up = Up {
            life,
            raft: raft.clone(),
            disk,
            elections: elections.clone(),
            confirmed: Arc::default(),
        };
        self.net.0.lock().up.insert(id, up);
        if !is_old {
            tokio::spawn(elections.run(ways.clone()));
            tokio::spawn(ways.ping(raft));
        }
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
        match self.commit(command, Vec::new()).await {
            Told::Done(Answer::Command(Ok(Outcome::TokenCreated { snid }))) => Told::Done(snid),
            Told::Done(answer) => panic!("{answer:?}"),
            Told::Refused => Told::Refused,
            Told::Nothing => Told::Nothing,
        }
    }

    /// Adds the next policy, as a delta unless it is the first. Returns its version if that is acknowledged.
    async fn add_policy(&self) -> Option<u64> {
        let newest = |up: &Up| up.disk.state().read().policies().keys().last().copied();
        let base = self.serving().iter().filter_map(newest).max();
        let version = base.map_or(1, |base| base + 1);
        let (command, new) = (policy(version).0, compiled(version, 0));
        let (command, files) = match base {
            None => {
                let files = PolicyPayload::by(&command, &new.into()).to_wire();
                (command, files)
            }
            Some(base) => {
                let delta = delta::make(compiled(base, 0).parts(base), new.parts(version));
                let files = peers::Files {
                    deltas: vec![delta.unwrap().encode_to_vec()],
                    ..peers::Files::default()
                };
                (Command::WithDeltas(Box::new(command)), files)
            }
        };
        match self.commit(command, files.encode_to_vec()).await {
            Told::Done(Answer::Command(Ok(_))) => Some(version),
            Told::Done(answer) => {
                // An earlier attempt was stored after all.
                let newest = self.serving().iter().filter_map(newest).max();
                assert!(newest >= Some(version), "{answer:?}");
                None
            }
            Told::Refused | Told::Nothing => None,
        }
    }

    async fn commit(&self, command: Command, files: Vec<u8>) -> Told<Answer> {
        for Up { raft, .. } in self.serving() {
            let proposal = Proposal::Command {
                command: Some(Box::new(command.clone())),
                parts: 0,
                files: files.clone(),
            };
            let written = timeout(Duration::from_millis(500), raft.client_write(proposal)).await;
            match written {
                Ok(Ok(response)) => return Told::Done(response.data),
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
pub async fn run(seed: u64, shape: Shape) -> (State, Option<LogId>) {
    let mut random = fastrand::Rng::with_seed(seed);
    let group = Group::new(seed, shape, false).await;
    let with_arbiter = shape == Shape::Arbiter;

    let clients = Clients::of(&group.net);
    let (mut acknowledged, mut newest_policy) = (BTreeMap::new(), None);
    let mut copies = BTreeMap::new();
    for step in 0..STEPS {
        let one = random.u64(shape.ids());
        let other = random.u64(shape.ids());
        match random.u8(..12) {
            // An old release has no guard against reverted logs.
            6 if !matches!(shape, Shape::OldUpTo(_)) => match copies.pop_first() {
                Some((id, copy)) => group.revert(id, copy, &mut random).await,
                None => drop(copies.insert(one, group.copy(one, &mut random))),
            },
            7 | 8 => newest_policy = group.net.add_policy().await.or(newest_policy),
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
    let until = Instant::now() + DEADLINE;
    let lost = with_arbiter.then(|| random.u64(1..=2));
    let is_undetected = || group.net.0.lock().reverted.is_some();
    for id in shape.ids() {
        if !group.net.is_up(id) && (Some(id) != lost || is_undetected()) {
            group.start(id).await;
        }
    }
    while is_undetected() {
        assert!(Instant::now() < until, "no leader finds the reverted log");
        sleep(HEARTBEAT).await;
    }
    if let Some(id) = lost {
        group.stop(id, &mut random).await;
    }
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
            assert!(states[0].policies().keys().last().copied() >= newest_policy);
            for &version in states[0].policies().keys() {
                let expected = compiled(version, 0);
                for Up { disk, .. } in group.net.serving() {
                    let files = disk.policy_files(version).unwrap().unwrap();
                    assert!(*files == expected, "policy {version}");
                }
            }
            let (last, _) = group.net.serving()[0].disk.applied().unwrap();
            for id in shape.ids() {
                group.stop(id, &mut random).await;
            }
            return (states.remove(0), last);
        }
        assert!(Instant::now() < until, "the servers do not agree");
    }
}

async fn run_once(shape: Shape) {
    let seed = std::env::var("DSI_FAULT_SEED");
    let seed = seed.map_or_else(|_| fastrand::u64(..), |seed| seed.parse().unwrap());
    let done = tokio::spawn(run(seed, shape)).await;
    assert!(
        done.is_ok(),
        "repeat this with DSI_FAULT_SEED={seed}: {done:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_acknowledged_is_lost_whatever_the_network_and_the_servers_do() {
    run_once(Shape::Three).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_acknowledged_is_lost_with_either_of_two_servers_beside_an_arbiter() {
    run_once(Shape::Arbiter).await;
}
