//! Decides when a server starts an election, and whom it may vote for. openraft's own election timer is off.
//!
//! - A follower considers its leader lost when the leader's [pings](super::pings) stop.
//! - It then asks the voters whether they would vote for it (pre-vote). Only a majority lets it raise its term, so a
//!   server that was cut off does not depose the leader when it returns.
//! - Nobody votes for a log that ends before an entry that a leader has reported as committed. Raft's own rule
//!   compares with the voter's log, which is not enough once that log has been reverted.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{Fatal, RaftError};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest, VoteResponse};
use openraft::{AsyncRuntime as _, ServerState};
use parking_lot::Mutex;
use tokio::sync::{RwLock, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::storage::RaftStorage;
use crate::state::servers::ServerId;
use crate::store::disk::Disk;
use crate::store::log::types::{LogId, Member, Membership, Raft, Runtime, Types, Vote};

/// A leader that replicates nothing for this many heartbeats counts as lost, whether or not it pings. Its disk may
/// hang, or its release may have no pings.
const STALLED: u32 = 5;

/// The length of a pre-vote round, in heartbeats. The leader's lease and one round together outlast the three-heartbeat
/// lease of older releases, which have no pre-vote.
const ROUND: u32 = 2;

/// openraft's timers for this heartbeat interval.
pub fn timers(heartbeat: Duration) -> openraft::Config {
    // The configuration limits the heartbeat to a few seconds, so the cast is lossless.
    let heartbeat = heartbeat.as_millis() as u64;
    openraft::Config {
        enable_elect: false,
        // openraft also uses the heartbeat interval as the timeout of an append request.
        heartbeat_interval: heartbeat,
        // The timeout of a vote request.
        election_timeout_min: heartbeat,
        // The leader's lease: a follower votes for nobody for this long after an append. The lease must exceed one
        // second, for which leaders of every release reuse a confirmation of their leadership.
        election_timeout_max: heartbeat + heartbeat / 10,
        ..openraft::Config::default()
    }
}

/// A voter's answer to a pre-vote.
pub enum PreVote {
    /// The voter would vote for the candidate.
    Granted,
    /// The voter would not vote for the candidate, or cannot be reached.
    Refused,
    /// The voter's release has no pre-vote. Holds the voter's vote and the end of its log.
    Unsupported(Vote, Option<LogId>),
}

/// Sends pre-vote requests.
pub trait Voters: Clone + Send + Sync + 'static {
    /// Sends a pre-vote request to one voter.
    fn pre_vote(
        &self,
        to: ServerId,
        member: Member,
        request: VoteRequest<ServerId>,
    ) -> impl Future<Output = PreVote> + Send;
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
    pub async fn new(raft: Raft, storage: RaftStorage) -> Result<Arc<Self>, Fatal<ServerId>> {
        let committed = storage.on_disk(Disk::known_committed).await?;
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
    ) -> Result<AppendEntriesResponse<ServerId>, RaftError<ServerId>> {
        let reported = request.leader_commit.filter(|_| !from_arbiter);
        {
            let mut committed = self.committed.lock();
            *committed = reported.max(*committed);
        }
        let sent = request.entries.last().map(|it| it.log_id);
        let sent = sent.or(request.prev_log_id);
        let response = {
            let _appending = self.appending.read().await;
            self.raft.append_entries(request).await?
        };
        // Store the reported commit position: this server's log may have been reverted, and the server may restart
        // before it has caught up.
        if let Some(reported) = reported
            && (Some(reported) > sent || matches!(response, AppendEntriesResponse::Conflict))
        {
            let save = move |disk: &Disk| disk.save_known_committed(&reported);
            self.storage.on_disk(save).await.map_err(Fatal::from)?;
        }
        Ok(response)
    }

    /// Answers a vote request.
    pub async fn vote(
        &self,
        request: VoteRequest<ServerId>,
    ) -> Result<VoteResponse<ServerId>, RaftError<ServerId>> {
        if self.has_committed(request.last_log_id) {
            return self.raft.vote(request).await;
        }
        let vote = self.raft.with_raft_state(|state| *state.vote_ref()).await?;
        Ok(VoteResponse::new(vote, self.last().await?, false))
    }

    /// Whether this server would vote for a candidate. It changes nothing.
    pub async fn pre_vote(
        &self,
        request: &VoteRequest<ServerId>,
        from_arbiter: bool,
    ) -> Result<bool, Fatal<ServerId>> {
        let candidate = request.vote.leader_id.node_id;
        Ok(self.has_committed(request.last_log_id)
            && self.without_leader(candidate).await?.is_some()
            && may_lead(request.last_log_id, from_arbiter, self.last().await?))
    }

    /// Starts an election whenever the leader is lost and this server can win. Returns when the store has stopped.
    pub async fn run(self: Arc<Self>, voters: impl Voters) {
        let mut metrics = self.raft.metrics();
        let may_stand = |state| matches!(state, ServerState::Follower | ServerState::Candidate);
        let mut warned = None;
        while metrics.wait_for(|it| may_stand(it.state)).await.is_ok() {
            let expiry = self.ping.lock().map(|(_, at)| at + self.lease());
            let now = Instant::now();
            let wake = expiry.map_or(now, |it| it.max(now)) + pause(&self.raft);
            Runtime::sleep_until(wake).await;
            // If the timer fired late, this process was stalled, and the leader's pings may be waiting in its sockets.
            if wake.elapsed() > self.heartbeat() / 2 {
                Runtime::sleep_until(Instant::now() + self.heartbeat() / 2).await;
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
    ) -> Result<(), Fatal<ServerId>> {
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
            self.raft.trigger().elect().await?;
        }
        Ok(())
    }

    /// Runs a pre-vote round. Voters that refuse are asked again, because their leases expire at different times.
    async fn would_win(&self, voters: &impl Voters, request: VoteRequest<ServerId>) -> bool {
        let config = self.raft.metrics().borrow().membership_config.clone();
        let (membership, own) = (config.membership(), self.storage.0.own());
        let (answer, mut answers) = mpsc::unbounded_channel();
        let mut asking = JoinSet::new();
        for id in membership.voter_ids().filter(|id| *id != own) {
            let member = membership.get_node(&id).cloned().flatten();
            let (voters, request) = (voters.clone(), request.clone());
            let (raft, answer) = (self.raft.clone(), answer.clone());
            asking.spawn(async move {
                loop {
                    match voters.pre_vote(id, member.clone(), request.clone()).await {
                        PreVote::Refused => {}
                        other => return answer.send((id, other)).is_ok(),
                    }
                    Runtime::sleep_until(Instant::now() + pause(&raft)).await;
                }
            });
        }
        let until = Instant::now() + self.heartbeat() * ROUND;
        let (mut granted, mut old) = (BTreeSet::from([own]), Vec::new());
        while !is_majority(membership, &granted) {
            match Runtime::timeout_at(until, answers.recv()).await {
                Ok(Some((id, PreVote::Unsupported(vote, last)))) => old.push((id, vote, last)),
                Ok(Some((id, _))) => drop(granted.insert(id)),
                Ok(None) | Err(_) => break,
            }
        }
        // A voter of an older release does not say whether it has a leader. Count its vote only if the whole pre-vote
        // round has found no leader.
        let newest = old.iter().map(|(_, vote, _)| vote.leader_id).max();
        let leads = |(id, vote, _): &(ServerId, Vote, _)| {
            vote.committed && vote.leader_id.node_id == *id && Some(vote.leader_id) == newest
        };
        if !old.iter().any(leads) {
            let is_arbiter = self.storage.0.is_arbiters();
            old.retain(|(_, _, last)| may_lead(request.last_log_id, is_arbiter, *last));
            granted.extend(old.iter().map(|(id, ..)| id));
        }
        is_majority(membership, &granted)
    }

    /// This server's Raft vote if the server has no working leader; otherwise none.
    async fn without_leader(&self, candidate: ServerId) -> Result<Option<Vote>, Fatal<ServerId>> {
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
            let acknowledged = self.raft.metrics().borrow().millis_since_quorum_ack;
            acknowledged.map_or(silence, Duration::from_millis) > stalled
        } else if role == ServerState::Follower && config.voter_ids().eq([self.storage.0.own()]) {
            true
        } else {
            // A leader that is a candidate again has restarted. A leader that is not a voter is being removed, and
            // openraft lets it lead until another server is elected.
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

    async fn last(&self) -> Result<Option<LogId>, Fatal<ServerId>> {
        Ok(self.storage.on_disk(Disk::log_state).await?.1)
    }

    fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.raft.config().heartbeat_interval)
    }

    fn lease(&self) -> Duration {
        Duration::from_millis(self.raft.config().election_timeout_max)
    }
}

/// A random time between 5 and 15 % of a heartbeat, so that two servers rarely start an election at once.
fn pause(raft: &Raft) -> Duration {
    let config = raft.config();
    let random = config.new_rand_election_timeout::<Runtime>() - config.election_timeout_min;
    Duration::from_millis(config.heartbeat_interval / 20 + random)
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
