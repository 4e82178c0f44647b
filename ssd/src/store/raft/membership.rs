//! Which servers vote. The state says who is a server, and the leader changes the Raft membership to match, one step at
//! a time, so that a later leader can resume.
//!
//! A new server is sent everything first. It gets a vote only when it has caught up and answers: otherwise one that
//! never came up would be needed for every decision. The number of voters is odd, because an even number survives no
//! more failures than the odd one below it. A server without a vote still gets everything, and replaces a voter that is
//! offline.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::{ChangeMembers, LogIdOptionExt as _};
use tokio::time::{Instant, sleep, timeout};

use super::group::GroupStore;
use crate::state::servers::{Server, ServerId};
use crate::store::interface::{ServerStatus, Standing, Store as _};
use crate::store::log::types::Metrics;

/// How often the leader compares the Raft membership with the servers in the state, besides after each change.
const LOOK: Duration = Duration::from_secs(1);

/// A server that has not answered for this long counts as offline.
const AWAY: Duration = Duration::from_secs(15);

/// How long one step of a membership change may take.
const STEP: Duration = Duration::from_secs(30);

/// How long a removed server may take to give up its vote: a membership step, an election, and another step.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(90);

impl GroupStore {
    /// The cluster's servers, as this one sees them.
    pub(super) fn server_status(&self) -> Vec<ServerStatus> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let state = self.state();
        let servers = state.servers().members().iter();
        servers
            .map(|(&id, server)| self.look_at(id, server, &metrics))
            .collect()
    }

    fn look_at(&self, id: ServerId, server: &Server, metrics: &Metrics) -> ServerStatus {
        let own = id == self.disk.own();
        let known = metrics.replication.as_ref().and_then(|all| all.get(&id));
        let known = known.copied().flatten();
        // During a membership change, Raft still needs the former voters. Count the log entry that will end the change
        // as missing, so that nobody considers the change complete and stops a former voter.
        let is_joint = metrics
            .membership_config
            .membership()
            .get_joint_config()
            .len()
            > 1;
        let next = metrics.last_log_index.map_or(0, |last| last + 1) + u64::from(is_joint);
        let silent = self.network.silent_for(id);
        let away = !own && silent.is_none_or(|silent| silent > AWAY);
        let votes = metrics.membership_config.voter_ids().any(|it| it == id);
        // Only a server that has caught up gets a vote, though perhaps under an earlier leader.
        let has_entries = own || known.is_some() || (votes && away);
        ServerStatus {
            id,
            server: server.clone(),
            leads: own && *self.standing().borrow() == Standing::Leads,
            votes,
            away,
            behind: match own {
                true => 0,
                false => next.saturating_sub(known.next_index()),
            },
            empty: !has_entries,
        }
    }

    /// Waits until a membership without this voter is committed, and another server is the leader.
    pub(super) async fn wait_for_removal(&self, id: ServerId) -> bool {
        let mut metrics = self.raft.metrics();
        let parted = metrics.wait_until(|metrics| {
            let config = &metrics.membership_config;
            let agreed = *config.log_id() <= metrics.last_applied
                && config.membership().get_joint_config().len() == 1;
            let votes = config.voter_ids().any(|voter| voter == id);
            agreed && !votes && metrics.current_leader.is_some_and(|leader| leader != id)
        });
        matches!(timeout(REMOVAL_TIMEOUT, parted).await, Ok(Ok(_)))
    }

    /// Makes the Raft membership match the servers in the state, whenever this server is the leader.
    pub(crate) async fn keep_members(&self) {
        let (mut revisions, mut standing) = (self.revisions(), self.standing());
        loop {
            if standing
                .wait_for(|standing| *standing == Standing::Leads)
                .await
                .is_err()
            {
                return;
            }
            let since = Instant::now();
            while *standing.borrow_and_update() == Standing::Leads {
                revisions.mark_unchanged();
                match timeout(STEP, self.next_step(since)).await {
                    Ok(Ok(true)) => continue,
                    Ok(Ok(false)) => {}
                    // The next periodic check resumes the membership change.
                    Ok(Err(error)) => tracing::debug!(error, "Raft membership change failed"),
                    Err(_) => tracing::warn!(
                        "Raft membership change timed out: a majority of the voters must be running"
                    ),
                }
                tokio::select! {
                    _ = revisions.changed() => {}
                    _ = standing.changed() => {}
                    () = sleep(LOOK) => {}
                }
            }
        }
    }

    /// Takes the next step of a membership change; false if none is needed.
    async fn next_step(&self, since: Instant) -> Result<bool, String> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership().clone();
        let all = self.server_status();
        let registered: BTreeSet<ServerId> = all.iter().map(|status| status.id).collect();

        let new = all
            .iter()
            .find(|status| membership.get_node(&status.id).is_none());
        if let Some(new) = new {
            tracing::info!(
                server = new.server.name,
                "adding the server as a non-voter and replicating the state to it"
            );
            let node = Some(new.server.clone());
            let added = self.raft.add_learner(new.id, node, false).await;
            return added.map(|_| true).map_err(|error| error.to_string());
        }

        // A new leader has not heard from every voter yet.
        let voters: BTreeSet<ServerId> = membership.voter_ids().collect();
        let heard =
            |id: &ServerId| *id == self.disk.own() || self.network.silent_for(*id).is_some();
        if since.elapsed() < AWAY && !voters.iter().all(heard) {
            return Ok(false);
        }
        let wanted = choose(&all);
        if !wanted.is_empty() && (wanted != voters || membership.get_joint_config().len() > 1) {
            tracing::info!(servers = ?names(&all, &wanted), "changing the set of voters");
            let changed = self.raft.change_membership(wanted, true).await;
            return changed.map(|_| true).map_err(|error| error.to_string());
        }

        let nodes = membership.nodes().map(|(id, _)| *id);
        let gone: BTreeSet<ServerId> = nodes
            .filter(|id| !registered.contains(id) && !voters.contains(id))
            .filter(|id| *id != self.disk.own())
            .collect();
        // Keep a removed former leader in the membership until it has learned of the new leader, if it is running: a
        // request on that server may be waiting for the new leader.
        let is_informed = |id: &ServerId| {
            let silent = self.network.silent_for(*id);
            silent.is_some_and(|silent| silent < since.elapsed())
        };
        if !gone.is_empty() && (since.elapsed() > AWAY || gone.iter().all(is_informed)) {
            let change = ChangeMembers::RemoveNodes(gone);
            let changed = self.raft.change_membership(change, false).await;
            return changed.map(|_| true).map_err(|error| error.to_string());
        }
        Ok(false)
    }
}

fn names<'a>(all: &'a [ServerStatus], ids: &BTreeSet<ServerId>) -> Vec<&'a str> {
    let chosen = all.iter().filter(|status| ids.contains(&status.id));
    chosen.map(|status| status.server.name.as_str()).collect()
}

/// Chooses an odd number of voters from the current voters and the servers that have caught up. It prefers the leader,
/// then servers that are online, and takes an arbiter only if no server can fill the place.
fn choose(all: &[ServerStatus]) -> BTreeSet<ServerId> {
    let mut able: Vec<&ServerStatus> = all
        .iter()
        .filter(|status| status.votes || status.is_ready())
        .collect();
    able.sort_by_key(|status| {
        let arbiter = status.server.arbiter;
        (
            !status.leads,
            status.away,
            arbiter,
            !status.votes,
            status.id,
        )
    });
    let odd = able.len().saturating_sub(1) / 2 * 2 + usize::from(!able.is_empty());
    able.iter().take(odd).map(|status| status.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The chosen voters. `L`: leader; `v`: voter; `V`: offline voter; `r`: caught up; `e`: empty; `a`: caught up but
    /// offline; `w`: arbiter that has caught up; `W`: voting arbiter.
    fn chosen(servers: &[(ServerId, char)]) -> Vec<ServerId> {
        let status = |&(id, kind): &(ServerId, char)| ServerStatus {
            id,
            server: Server {
                name: format!("s{id}"),
                address: format!("s{id}").parse().unwrap(),
                arbiter: matches!(kind, 'w' | 'W'),
            },
            leads: kind == 'L',
            votes: matches!(kind, 'L' | 'v' | 'V' | 'W'),
            away: matches!(kind, 'V' | 'a' | 'e'),
            behind: 0,
            empty: kind == 'e',
        };
        let all: Vec<_> = servers.iter().map(status).collect();
        choose(&all).into_iter().collect()
    }

    #[test]
    fn empty_or_offline_server_gets_no_vote() {
        assert_eq!(chosen(&[(1, 'L'), (2, 'e'), (3, 'e')]), [1]);
        assert_eq!(chosen(&[(1, 'L'), (2, 'r'), (3, 'a')]), [1]);
        assert_eq!(chosen(&[(1, 'L'), (2, 'r'), (3, 'r')]), [1, 2, 3]);
    }

    #[test]
    fn number_of_voters_is_odd_and_current_voters_are_preferred() {
        assert_eq!(chosen(&[(1, 'L'), (2, 'r')]), [1]);
        assert_eq!(chosen(&[(1, 'r'), (2, 'v'), (3, 'L'), (4, 'v')]), [2, 3, 4]);
        // An offline voter among three keeps its vote, because it may return.
        assert_eq!(chosen(&[(1, 'L'), (2, 'v'), (3, 'V')]), [1, 2, 3]);
        // A fourth server replaces the offline voter.
        assert_eq!(chosen(&[(1, 'L'), (2, 'V'), (3, 'v'), (4, 'r')]), [1, 3, 4]);
    }

    #[test]
    fn arbiter_votes_only_if_there_is_no_third_server() {
        assert_eq!(chosen(&[(1, 'L'), (2, 'w')]), [1]);
        assert_eq!(chosen(&[(1, 'L'), (2, 'e'), (3, 'w')]), [1]);
        assert_eq!(chosen(&[(1, 'L'), (2, 'w'), (3, 'r')]), [1, 2, 3]);
        // The voters do not change when one of the two servers is lost.
        assert_eq!(chosen(&[(1, 'L'), (2, 'W'), (3, 'V')]), [1, 2, 3]);
        // A third server replaces the arbiter, and the arbiter replaces a lost server.
        assert_eq!(chosen(&[(1, 'L'), (2, 'W'), (3, 'v'), (4, 'r')]), [1, 3, 4]);
        assert_eq!(chosen(&[(1, 'L'), (2, 'w'), (3, 'V'), (4, 'v')]), [1, 2, 4]);
    }

    #[test]
    fn offline_voter_loses_its_vote_when_an_online_one_is_removed() {
        // Of servers 1, 2 and 3, server 2 was removed and server 3 is offline.
        assert_eq!(chosen(&[(1, 'L'), (3, 'V')]), [1]);
        // The leader was removed.
        assert_eq!(chosen(&[(2, 'V'), (3, 'v')]), [3]);
        assert_eq!(chosen(&[]), Vec::<ServerId>::new());
    }
}
