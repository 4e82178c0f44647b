//! The simulated network between the servers: it delays and drops messages.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dsi_pki::PrivateKey;
use dsi_storage::seal::Seal;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, RaftNetworkFactory, RaftNetworkV2, ServerState};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::{ARBITER, HEARTBEAT, PATIENCE, Shape};
use crate::state::servers::ServerId;
use crate::store::disk::Disk;
use crate::store::log::types::{LogId, Member, Metrics, Raft, RaftSnapshot, Snapshot, Types, Vote};
use crate::store::log::{sealing, wire};
use crate::store::raft::election::{Elections, Voters};
use crate::store::raft::group::Confirmed;
use crate::store::raft::handover;
use crate::store::raft::pings::PINGS;
use crate::store::raft::storage::RaftStorage;
use crate::store::raft::transfer::{self, SnapshotReceiver};

type Unreachable = openraft::errors::Unreachable<Types>;

/// The simulated network: which servers are up, and which links are cut.
#[derive(Clone, Default)]
pub struct Net(pub Arc<Mutex<Shared>>);

#[derive(Default)]
pub struct Shared {
    pub up: BTreeMap<ServerId, Up>,
    pub cut: BTreeSet<(ServerId, ServerId)>,
    pub shape: Shape,
    /// Whether long message delays are turned off.
    pub is_calm: bool,
    pub reverted: Option<Reverted>,
    /// Counts the starts of all servers.
    pub lives: u64,
}

/// A server whose disk was reverted, with the vote and the end of the log that it had before. Nothing can detect the
/// revert until a leader reports that much of the log as committed. Until then, the simulated network keeps the server
/// out of elections and away from former leaders.
#[derive(Clone, Copy)]
pub struct Reverted {
    pub id: ServerId,
    pub vote: Vote,
    pub last: Option<LogId>,
}

/// A running server, from one start to its next stop.
#[derive(Clone)]
pub struct Up {
    pub life: u64,
    pub raft: Raft,
    pub disk: Arc<Disk>,
    pub elections: Arc<Elections>,
    pub confirmed: Arc<Confirmed>,
}

/// A server's id, and a number that identifies its current run, from start to stop.
type Life = (ServerId, u64);

impl Net {
    /// All running servers, including an arbiter.
    pub fn up(&self) -> Vec<Up> {
        self.0.lock().up.values().cloned().collect()
    }

    /// The running servers that serve clients.
    pub fn serving(&self) -> Vec<Up> {
        let mut up = self.up();
        up.retain(|up| !up.disk.is_arbiters());
        up
    }

    pub fn is_arbiter(&self, id: ServerId) -> bool {
        id == ARBITER && self.0.lock().shape == Shape::Arbiter
    }

    pub fn ids(&self) -> RangeInclusive<ServerId> {
        self.0.lock().shape.ids()
    }

    fn reverted(&self, id: ServerId) -> Option<Reverted> {
        self.0.lock().reverted.filter(|it| it.id == id)
    }

    /// The higher vote that a reverted server has forgotten, if any.
    fn forgotten(&self, id: ServerId, vote: Vote) -> Option<Vote> {
        self.reverted(id).map(|it| it.vote).filter(|it| *it > vote)
    }

    pub fn is_up(&self, id: ServerId) -> bool {
        self.0.lock().up.contains_key(&id)
    }

    /// The server that a message reaches, unless the link is cut or either end has stopped.
    fn reach(&self, from: Life, to: ServerId) -> Result<Up, Unreachable> {
        let shared = self.0.lock();
        let sent = shared.up.get(&from.0).is_some_and(|up| up.life == from.1);
        let up = shared.up.get(&to).cloned();
        up.filter(|_| sent && !shared.cut.contains(&(from.0, to)))
            .ok_or_else(|| Unreachable::new(&AnyError::error("cut")))
    }
}

/// Delays a message. Most delays are short, but some exceed the sender's timeout.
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

pub struct Way {
    net: Net,
    from: Life,
    to: ServerId,
}

impl Way {
    /// Delivers a message and its response, either of which can be late or lost. The message arrives even if its sender
    /// has given up.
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

    async fn install(&self, vote: Vote, mut snapshot: Snapshot) -> Result<Vote, Unreachable> {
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
            if close.is_some() {
                let storage = RaftStorage(disk.clone());
                let taken = handover::take_state(&storage, raft, vote, received).await;
                return taken.map_err(unreachable);
            }
            let installed = raft.install_full_snapshot(vote, received.into()).await;
            installed.map(|it| it.vote).map_err(unreachable)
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
pub struct Ways(pub Net, pub Life);

impl Ways {
    fn to(&self, to: ServerId) -> Way {
        Way {
            net: self.0.clone(),
            from: self.1,
            to,
        }
    }

    /// Pings the other servers whenever this server leads.
    pub async fn ping(self, raft: Raft) {
        let mut metrics = raft.metrics();
        let leads = |it: &Metrics| it.state == ServerState::Leader;
        while let Ok(vote) = metrics.wait_until(leads).await.map(|it| it.vote)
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
    async fn pre_vote(&self, to: ServerId, _: Member, request: VoteRequest<Types>) -> bool {
        let from_arbiter = self.0.is_arbiter(self.1.0);
        let ask = move |up: Up| async move {
            let granted = up.elections.pre_vote(&request, from_arbiter).await;
            granted.map_err(unreachable)
        };
        self.to(to).canvass(ask).await.unwrap_or(false)
    }
}

impl RaftNetworkFactory<Types> for Ways {
    type Network = Way;

    async fn new_client(&mut self, to: ServerId, _: &Member) -> Way {
        self.to(to)
    }
}

type Lost = RPCError<Types>;

impl RaftNetworkV2<Types> for Way {
    type SnapshotData = Snapshot;

    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, Lost> {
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
                return Ok(Err(AppendError::HigherVote(higher)));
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
        let response = timeout(option.hard_ttl(), self.carry(append)).await;
        Ok(response.map_err(unreachable)??)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, Lost> {
        let elect = |up: Up| async move { up.elections.vote(request).await.map_err(unreachable) };
        let response = timeout(option.hard_ttl(), self.canvass(elect)).await;
        Ok(response.map_err(unreachable)??)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let vote = self.install(vote, snapshot.snapshot).await?;
        Ok(SnapshotResponse::new(vote))
    }
}

impl Net {
    /// Makes the leader send the arbiter a snapshot, so that the arbiter purges the log before it.
    pub async fn hand_over(&self) {
        for Up {
            life, raft, disk, ..
        } in self.serving()
        {
            let metrics = raft.metrics().borrow_watched().clone();
            if metrics.state == ServerState::Leader {
                let way = Way {
                    net: self.clone(),
                    from: (disk.own(), life),
                    to: ARBITER,
                };
                let snapshot = raft.get_snapshot().await.unwrap().unwrap();
                let _ = timeout(PATIENCE, way.install(metrics.vote, snapshot.snapshot)).await;
            }
        }
    }
}
