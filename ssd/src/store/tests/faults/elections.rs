//! Single elections on the simulated network: partitions, slow links and reverted logs.

use std::collections::BTreeSet;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, AppendError};

use super::*;
use crate::error::StoreError;
use crate::store::interface::Standing;
use crate::store::log::types::Vote;
use crate::store::raft::group::standing;
use crate::store::raft::writes;
use crate::store::tests::durability;
use crate::store::tests::runtime::simulate;

/// Many times longer than any election timeout.
const LONG: Duration = Duration::from_secs(5);

/// A group that server 1 leads, and in which every server has the whole Raft log.
async fn settled(shape: Shape) -> (Group, fastrand::Rng) {
    let group = Group::new(1, shape, true).await;
    sleep(LONG).await;
    assert_eq!(leaders(&group), [1]);
    (group, fastrand::Rng::with_seed(1))
}

fn leaders(group: &Group) -> Vec<ServerId> {
    let mut up = group.net.up();
    up.retain(|up| up.raft.metrics().borrow_watched().state == ServerState::Leader);
    up.iter().map(|up| up.disk.own()).collect()
}

fn up(group: &Group, id: ServerId) -> Up {
    group.net.0.lock().up[&id].clone()
}

fn vote(group: &Group, id: ServerId) -> Vote {
    up(group, id).disk.vote().unwrap().unwrap()
}

fn cut(group: &Group, id: ServerId, from: &[ServerId]) {
    let both_ways = from.iter().flat_map(|other| [(id, *other), (*other, id)]);
    group.net.0.lock().cut.extend(both_ways);
}

async fn heal(group: &Group) {
    group.net.0.lock().cut.clear();
    sleep(LONG).await;
}

async fn write(group: &Group, name: &str) {
    assert!(matches!(
        group.net.propose(name, 7).await,
        RequestOutcome::Done(_)
    ));
}

fn all_have(group: &Group, name: &str) -> bool {
    let has = |up: &Up| up.disk.state().read().token(name).is_some();
    group.net.serving().iter().all(has)
}

#[test]
fn follower_that_returns_from_a_partition_does_not_depose_the_leader() {
    for (shape, from) in [
        (Shape::Three, &[1, 2][..]),
        (Shape::Three, &[1]),
        (Shape::Five, &[1, 2]),
        (Shape::Arbiter, &[1]),
    ] {
        simulate(async {
            let (group, _) = settled(shape).await;
            let before = vote(&group, 1);
            cut(&group, 3, from);
            sleep(LONG).await;
            heal(&group).await;
            for id in shape.ids() {
                assert_eq!(vote(&group, id), before, "{shape:?}, cut from {from:?}");
            }
        });
    }
}

#[test]
fn leader_that_is_cut_off_is_replaced_by_a_server_within_two_heartbeats() {
    for shape in [Shape::Three, Shape::Five, Shape::Arbiter] {
        simulate(async {
            let (group, _) = settled(shape).await;
            cut(&group, 1, &[2, 3, 4, 5]);
            // Simulated time, so the load of the machine does not matter.
            sleep(2 * HEARTBEAT).await;
            let leaders = leaders(&group);
            assert!(matches!(leaders[..], [1, new] if !group.net.is_arbiter(new)));
        });
    }
}

#[test]
fn leader_that_gives_up_its_vote_is_replaced() {
    for voters in [BTreeSet::from([2]), BTreeSet::from([2, 3, 4])] {
        simulate(async {
            let (group, _) = settled(Shape::Five).await;
            let raft = up(&group, 1).raft;
            let serves = || standing(&raft.metrics().borrow_watched(), 1, LONG) == Standing::Leads;
            assert!(serves());
            raft.change_membership(voters.clone(), true).await.unwrap();
            sleep(HEARTBEAT / 100).await;
            assert!(!serves());
            sleep(LONG).await;
            assert!(matches!(leaders(&group)[..], [new] if voters.contains(&new)));
        });
    }
}

/// Server 2 cannot be elected: it still needs the former voters, of which one is down and one has a longer log.
#[test]
fn restarted_leader_passes_on_the_only_copy_of_its_own_removal() {
    simulate(async {
        let (group, mut random) = settled(Shape::Three).await;
        group.stop(3, &mut random).await;
        let raft = up(&group, 1).raft;
        let mut metrics = raft.metrics();
        tokio::spawn(async move { raft.change_membership(BTreeSet::from([2]), true).await });
        let removed = metrics.wait_until(|it| it.membership_config.voter_ids().eq([2]));
        removed.await.unwrap();
        cut(&group, 1, &[2]);
        sleep(LONG).await;
        group.stop(1, &mut random).await;
        group.start(1).await;
        assert_eq!(leaders(&group), [0; 0]);
        heal(&group).await;
        assert_eq!(leaders(&group), [2]);
    });
}

#[test]
fn write_waits_for_a_heartbeat_that_is_answered_late() {
    simulate(async {
        let (group, _) = settled(Shape::Three).await;
        let (raft, leader) = (up(&group, 1).raft, vote(&group, 1).leader_id);
        raft.runtime_config().tick(false);
        sleep(2 * HEARTBEAT).await;
        let (number, bytes) = (0, Vec::new());
        let plain = raft.client_write(Proposal::Part { number, bytes }).await;
        assert!(plain.is_err(), "the lease has expired");
        let request = Box::new(durability::token("a"));
        let written = writes::request(&raft, leader, Some(request), &[]).await;
        assert!(matches!(written, Ok(Answer::Command(Ok(_)))), "{written:?}");
    });
}

/// Among five servers, a server other than the old and the new leader may still have the truncated log entry, be
/// elected, and commit it.
#[test]
fn truncated_command_has_an_unknown_outcome() {
    simulate(async {
        let (group, _) = settled(Shape::Five).await;
        let (raft, leader) = (up(&group, 1).raft, vote(&group, 1).leader_id);
        let write = async |name| {
            let request = Box::new(durability::token(name));
            writes::request(&raft, leader, Some(request), &[])
                .await
                .unwrap_err()
        };
        assert!(up(&group, 1).confirmed.by(&raft, Duration::ZERO).await);
        cut(&group, 1, &[2, 3, 4, 5]);
        let depose = async {
            sleep(LONG).await;
            heal(&group).await;
        };
        let (truncated, ()) = tokio::join!(write("a"), depose);
        assert!(
            matches!(truncated, StoreError::LeaderChanged),
            "{truncated}"
        );
        let refused = write("b").await.to_string();
        assert!(refused.contains("nothing was changed"), "{refused}");
    });
}

#[test]
fn reverted_follower_does_not_elect_a_leader_that_lacks_acknowledged_entries() {
    simulate(async {
        let (group, mut random) = settled(Shape::Three).await;
        let copy = group.copy(2, &mut random);
        group.stop(3, &mut random).await;
        write(&group, "a").await;
        let (leader, committed) = (vote(&group, 1), up(&group, 1).disk.applied().unwrap().0);
        group.stop(1, &mut random).await;
        group.stop(2, &mut random).await;
        group.files.lock().insert(2, copy);

        // One heartbeat reaches the reverted server, which then restarts.
        group.start(2).await;
        let heartbeat = AppendEntriesRequest {
            vote: leader,
            prev_log_id: committed,
            leader_commit: committed,
            entries: Vec::new(),
        };
        let response = up(&group, 2).elections.append(heartbeat, false).await;
        assert!(matches!(response, Ok(Err(AppendError::Conflict { .. }))));
        group.stop(2, &mut random).await;
        group.start(2).await;
        group.start(3).await;
        sleep(LONG).await;
        // Start an election without a pre-vote.
        up(&group, 3).raft.trigger().elect(false).await.unwrap();
        sleep(LONG).await;
        assert_eq!(leaders(&group), [0; 0]);

        group.start(1).await;
        sleep(LONG).await;
        assert_eq!(leaders(&group).len(), 1);
        assert!(all_have(&group, "a"));
    });
}

#[test]
fn reverted_leader_does_not_resume_its_term() {
    simulate(async {
        let (group, mut random) = settled(Shape::Three).await;
        let copy = group.copy(1, &mut random);
        write(&group, "a").await;
        group.stop(1, &mut random).await;
        group.files.lock().insert(1, copy);
        group.start(1).await;
        let written = group.net.propose("b", 7).await;
        assert!(matches!(written, RequestOutcome::Refused));
        sleep(LONG).await;
        write(&group, "c").await;
        sleep(LONG).await;
        assert!(all_have(&group, "a") && all_have(&group, "c"));
    });
}

#[test]
fn deposed_leader_does_not_send_the_entries_of_its_successor() {
    simulate(async {
        let (group, _) = settled(Shape::Five).await;
        let last = |id| up(&group, id).disk.log_state().unwrap().1;
        let common = last(1);
        let after = common.unwrap().index + 1;
        let tail = |id| up(&group, id).disk.entries(after.., false).unwrap();
        let append = |id| {
            let (number, bytes) = (0, Vec::new());
            let raft = up(&group, id).raft;
            tokio::spawn(async move { raft.client_write(Proposal::Part { number, bytes }).await });
            sleep(HEARTBEAT)
        };

        // Server 5 gets one entry that is never committed. Server 1 keeps trying to send it a second one.
        cut(&group, 1, &[2, 3, 4]);
        cut(&group, 5, &[2, 3, 4]);
        append(1).await;
        let uncommitted = last(5);
        assert!(uncommitted > common);
        cut(&group, 1, &[5]);
        append(1).await;
        sleep(LONG).await;

        // The next leader overwrites both uncommitted log entries on server 1, which can then reach server 5 again.
        let successor = leaders(&group)[1];
        append(successor).await;
        let overwrite = AppendEntriesRequest {
            vote: vote(&group, successor),
            prev_log_id: common,
            leader_commit: common,
            entries: tail(successor),
        };
        let response = up(&group, 1).elections.append(overwrite, false).await;
        assert!(matches!(response, Ok(Ok(_))));
        group.net.0.lock().cut.remove(&(1, 5));
        sleep(LONG).await;
        assert_eq!(last(5), uncommitted);

        heal(&group).await;
        let ids = |id| Vec::from_iter(tail(id).iter().map(|it| it.log_id));
        assert_eq!(ids(5), ids(successor));
    });
}
