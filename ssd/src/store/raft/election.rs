//! Decides when a server starts an election, and whom it may vote for. openraft's own election timer is off.
//!
//! - A follower considers its leader lost when the leader's [pings](super::pings) stop.
//! - It then asks the voters whether they would vote for it (pre-vote). Only a majority lets it raise its term, so a
//!   server that was cut off does not depose the leader when it returns.
//! - Nobody votes for a log that ends before an entry that a leader has reported as committed. Raft's own rule
//!   compares with the voter's log, which is not enough once that log has been reverted.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use openraft::{ErrorSubject, ErrorVerb, Instant as _, StorageError};
use parking_lot::Mutex;
use tokio::sync::RwLock;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::storage::RaftStorage;
use crate::state::servers::ServerId;
use crate::store::disk::Disk;
use crate::store::log::types::{
    LogId, Member, Membership, Metrics, Raft, StoredMembership, Types, Vote,
};

/// A leader that replicates nothing for this many heartbeats counts as lost, even if it pings. Its disk may hang.
const STALLED: u32 = 5;

/// The length of a pre-vote round, in heartbeats.
const ROUND: u32 = 2;

/// openraft's timers and election settings for this heartbeat interval.
pub fn config(heartbeat: Duration) -> openraft::Config {
    // The configuration limits the heartbeat to a few seconds, so the cast is lossless.
    let heartbeat = heartbeat.as_millis() as u64;
    openraft::Config {
        enable_elect: false,
        // A leader that restarts asks for pre-votes like any other server.
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(true),
        backoff: Some(format!("{0}ms..{0}ms", heartbeat / 2)),
        // Also the timeout of an append request.
        heartbeat_interval: heartbeat,
        // The timeout of a vote request.
        election_timeout_min: heartbeat,
        // The leader's lease: a follower votes for nobody for this long after an append. The lease must exceed one
        // second, for which leaders of every release reuse a confirmation of their leadership.
        election_timeout_max: heartbeat + heartbeat / 10,
        ..openraft::Config::default()
    }
}

/// Sends pre-vote requests.
pub trait Voters: Clone + Send + Sync + 'static {
    /// Sends a pre-vote request to one voter. False if it refuses, or cannot be reached.
    fn pre_vote(
        &self,
        to: ServerId,
        member: Member,
        request: VoteRequest<Types>,
    ) -> impl Future<Output = bool> + Send;
}

/// One server's part in elections. Appends and vote requests reach openraft through it.
pub struct Elections {
    raft: Raft,
    storage: RaftStorage,
    /// The newest leader's Raft vote, and when its last ping arrived.
    ping: Mutex<Option<(Vote, Instant)>>,
    /// The newest Raft log entry that a leader has reported as committed.
    committed: Mutex<Option<LogId>>,
    /// Appends share this lock. An election holds it exclusively from the last check for a leader until the election
    /// starts. A leader serves reads for a while after an append is acknowledged, so this server must not vote for
    /// itself right after one.
    appending: RwLock<()>,
}

impl Elections {
    /// Creates the election state for the Raft instance that runs on this storage.
    pub async fn new(raft: Raft, storage: RaftStorage) -> Result<Arc<Self>, Fatal<Types>> {
        let committed = storage
            .on_disk(Disk::known_committed)
            .await
            .map_err(failed)?;
        Ok(Arc::new(Self {
            raft,
            storage,
            ping: Mutex::default(),
            committed: Mutex::new(committed),
            appending: RwLock::default(),
        }))
    }

    /// Records that a ping has arrived from the leader with this vote.
    pub fn ping(&self, leader: Vote) {
        let mut ping = self.ping.lock();
        if ping.is_none_or(|(known, _)| leader >= known) {
            *ping = Some((leader, Instant::now()));
        }
    }

    /// Passes an append to openraft. An arbiter is not trusted to say what is committed: it could block all elections.
    pub async fn append(
        &self,
        request: AppendEntriesRequest<Types>,
        from_arbiter: bool,
    ) -> Result<AppendResult<Types>, RaftError<Types>> {
        let reported = request.leader_commit.filter(|_| !from_arbiter);
        {
            let mut committed = self.committed.lock();
            *committed = reported.max(*committed);
        }
        let sent = request.last_log_id();
        let response = {
            let _appending = self.appending.read().await;
            self.raft.append_entries(request).await?
        };
        // Store the reported commit position: this server's log may have been reverted, and the server may restart
        // before it has caught up.
        if let Some(reported) = reported
            && (Some(reported) > sent || matches!(response, Err(AppendError::Conflict { .. })))
        {
            let save = move |disk: &Disk| disk.save_known_committed(&reported);
            self.storage.on_disk(save).await.map_err(failed)?;
        }
        Ok(response)
    }

    /// Answers a vote request.
    pub async fn vote(
        &self,
        request: VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, RaftError<Types>> {
        if self.has_committed(request.last_log_id) {
            return self.raft.vote(request).await;
        }
        let vote = self.raft.with_raft_state(|state| *state.vote_ref()).await?;
        Ok(VoteResponse::new(vote, self.last().await?, false))
    }

    /// Whether this server would vote for a candidate. It changes nothing.
    pub async fn pre_vote(
        &self,
        request: &VoteRequest<Types>,
        from_arbiter: bool,
    ) -> Result<bool, Fatal<Types>> {
        let candidate = request.vote.leader_id.node_id;
        Ok(self.has_committed(request.last_log_id)
            && self.without_leader(candidate).await?.is_some()
            && may_lead(request.last_log_id, from_arbiter, self.last().await?))
    }

    /// Starts an election whenever the leader is lost and this server can win. Returns when the store has stopped.
    pub async fn run(self: Arc<Self>, voters: impl Voters) {
        tokio::join!(self.stand_when_needed(voters), self.yield_when_removed());
    }

    /// Stops the heartbeats of a leader that has left the voters. openraft lets it lead until another server is
    /// elected, and the heartbeats would block that election.
    async fn yield_when_removed(&self) {
        let mut metrics = self.raft.metrics();
        let mut removed = false;
        while metrics
            .wait_until(|it| is_removed(it) != removed)
            .await
            .is_ok()
        {
            removed = !removed;
            self.raft.runtime_config().heartbeat(!removed);
        }
    }

    async fn stand_when_needed(&self, voters: impl Voters) {
        let mut metrics = self.raft.metrics();
        let mut warned = None;
        while metrics.wait_until(may_stand).await.is_ok() {
            let expiry = self.ping.lock().map(|(_, at)| at + self.lease());
            let now = Instant::now();
            let wake = expiry.map_or(now, |it| it.max(now)) + pause(self.heartbeat());
            sleep_until(wake).await;
            // If the timer fired late, this process was stalled, and the leader's pings may be waiting in its sockets.
            if wake.elapsed() > self.heartbeat() / 2 {
                sleep(self.heartbeat() / 2).await;
            }
            if self.stand(&voters, &mut warned).await.is_err() {
                return;
            }
        }
    }

    /// Makes one election attempt, if the leader is lost. `warned` is the last vote under which this server warned that
    /// it lacks committed entries.
    async fn stand(
        &self,
        voters: &impl Voters,
        warned: &mut Option<Vote>,
    ) -> Result<(), Fatal<Types>> {
        let own = self.storage.0.own();
        let Some(vote) = self.without_leader(own).await? else {
            return Ok(());
        };
        let last = self.last().await?;
        if !self.has_committed(last) {
            if warned.replace(vote) != Some(vote) {
                tracing::warn!(
                    "the leader is lost and this server lacks committed entries; waiting for a server that has them"
                );
            }
            return Ok(());
        }
        let request = VoteRequest::new(Vote::new(vote.leader_id.term + 1, own), last);
        if !self.would_win(voters, request).await {
            return Ok(());
        }
        let _no_append = self.appending.write().await;
        if self.without_leader(own).await? == Some(vote) {
            tracing::info!("no leader; starting an election");
            self.raft.trigger().elect(false).await?;
        }
        Ok(())
    }

    /// Runs a pre-vote round. Voters that refuse are asked again, because their leases expire at different times.
    async fn would_win(&self, voters: &impl Voters, request: VoteRequest<Types>) -> bool {
        let config = self
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .clone();
        let (membership, own) = (config.membership(), self.storage.0.own());
        let heartbeat = self.heartbeat();
        let mut asking = JoinSet::new();
        for id in membership.voter_ids().filter(|id| *id != own) {
            let member = membership.get_node(&id).cloned().flatten();
            let (voters, request) = (voters.clone(), request.clone());
            asking.spawn(async move {
                while !voters.pre_vote(id, member.clone(), request.clone()).await {
                    sleep(pause(heartbeat)).await;
                }
                id
            });
        }
        let until = Instant::now() + heartbeat * ROUND;
        let mut granted = BTreeSet::from([own]);
        while !is_majority(membership, &granted) {
            let Ok(Some(Ok(id))) = timeout_at(until, asking.join_next()).await else {
                return false;
            };
            granted.insert(id);
        }
        true
    }

    /// This server's Raft vote if the server has no working leader; otherwise none.
    async fn without_leader(&self, candidate: ServerId) -> Result<Option<Vote>, Fatal<Types>> {
        let (vote, heard, role, config) = self
            .raft
            .with_raft_state(|it| {
                let (heard, config) = (it.vote_last_modified(), it.membership_state.effective());
                (*it.vote_ref(), heard, it.server_state, config.clone())
            })
            .await?;
        let silence = heard.map_or(Duration::MAX, |at| at.elapsed());
        let stalled = self.heartbeat() * STALLED;
        let is_lost = if role == ServerState::Leader {
            let acknowledged = self.raft.metrics().borrow_watched().last_quorum_acked;
            acknowledged.map_or(silence, |at| at.elapsed()) > stalled
        } else if role == ServerState::Follower && config.voter_ids().eq([self.storage.0.own()]) {
            true
        } else {
            // A leader that is a candidate again has restarted. A leader that is not a voter is being removed.
            let leader = vote.leader_id.node_id;
            let has_leader =
                vote.committed && leader != candidate && config.voter_ids().any(|id| id == leader);
            let ping = self.ping.lock().filter(|(leader, _)| *leader == vote);
            let pings_stopped = ping.is_some_and(|(_, at)| at.elapsed() > self.lease());
            silence > stalled || silence > self.lease() && (!has_leader || pings_stopped)
        };
        Ok(is_lost.then_some(vote))
    }

    /// Whether a Raft log that ends at `last` has every entry that is known to be committed.
    fn has_committed(&self, last: Option<LogId>) -> bool {
        last >= *self.committed.lock()
    }

    async fn last(&self) -> Result<Option<LogId>, Fatal<Types>> {
        Ok(self
            .storage
            .on_disk(Disk::log_state)
            .await
            .map_err(failed)?
            .1)
    }

    fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.raft.config().heartbeat_interval)
    }

    fn lease(&self) -> Duration {
        Duration::from_millis(self.raft.config().election_timeout_max)
    }
}

/// A random time between 5 and 15 % of a heartbeat, so that two servers rarely start an election at once.
fn pause(heartbeat: Duration) -> Duration {
    heartbeat * fastrand::u32(50..150) / 1000
}

fn failed(error: io::Error) -> Fatal<Types> {
    StorageError::from_io_error(ErrorSubject::Store, ErrorVerb::Write, error).into()
}

/// Whether a server may start an election. A former voter may until its removal is committed, because it can have the
/// only copy of that change.
fn may_stand(metrics: &Metrics) -> bool {
    let configs = [
        &metrics.membership_config,
        &metrics.committed_membership_config,
    ];
    let votes = |config: &Arc<StoredMembership>| config.voter_ids().any(|id| id == metrics.id);
    metrics.state != ServerState::Leader && configs.into_iter().any(votes)
}

/// Whether a server has applied a membership in which it does not vote.
pub fn is_removed(metrics: &Metrics) -> bool {
    let config = &metrics.membership_config;
    *config.log_id() <= metrics.last_applied && config.voter_ids().all(|id| id != metrics.id)
}

/// Whether a candidate's log is recent enough for a voter. An arbiter leads only to hand over entries that the voter
/// lacks.
fn may_lead(candidate: Option<LogId>, is_arbiter: bool, voter: Option<LogId>) -> bool {
    candidate > voter || candidate == voter && !is_arbiter
}

/// During a membership change, each set of voters needs its own majority.
fn is_majority(membership: &Membership, ids: &BTreeSet<ServerId>) -> bool {
    let mut sets = membership.get_joint_config().iter();
    sets.all(|set| set.intersection(ids).count() > set.len() / 2)
}
