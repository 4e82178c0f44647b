//! What a deposed leader says about the commands that it was replicating.

use std::collections::BTreeSet;

use openraft::raft::AppendEntriesRequest;
use openraft::{EntryPayload, LeaderId, ServerState};

use super::durability::{create, open, token};
use crate::error::StoreError;
use crate::store::log::types::{Entry, LogId, Vote};
use crate::store::{ProposeError, Store as _};

/// Among five servers, a server other than the old and the new leader may still have the truncated log entry, be
/// elected, and commit it.
#[tokio::test]
async fn truncated_command_has_an_unknown_outcome() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    create(&path).unwrap();
    let store = open(&path).await.unwrap();
    let raft = &store.raft;
    for id in 2..=5 {
        raft.add_learner(id, None, false).await.unwrap();
    }
    let last = store.disk.log_state().unwrap().1.unwrap();
    let logged = async |count| {
        let (mut metrics, index) = (raft.metrics(), Some(last.index + count));
        metrics
            .wait_for(|it| it.last_log_index == index)
            .await
            .unwrap();
    };
    // The other four servers never answer, so nothing is committed from here on.
    let voters = raft.change_membership(BTreeSet::from_iter(1..=5), false);
    let propose = async {
        logged(1).await;
        store.propose(token("a"), None).await
    };
    let depose = async {
        logged(2).await;
        let at = LogId::new(LeaderId::new(9, 2), last.index + 1);
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(9, 2),
            prev_log_id: Some(last),
            leader_commit: None,
            entries: vec![Entry::new(at, EntryPayload::Blank)],
        };
        raft.runtime_config().elect(false);
        raft.append_entries(request).await.unwrap();
    };
    let (_, truncated, ()) = tokio::join!(voters, propose, depose);
    assert!(
        matches!(
            truncated,
            Err(ProposeError::Store(StoreError::LeaderChanged))
        ),
        "{truncated:?}"
    );

    raft.metrics()
        .wait_for(|it| it.state != ServerState::Leader)
        .await
        .unwrap();
    let refused = store.propose(token("b"), None).await.unwrap_err();
    assert!(
        refused.to_string().contains("nothing was changed"),
        "{refused}"
    );
}
