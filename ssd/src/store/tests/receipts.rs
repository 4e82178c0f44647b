//! A request with an id is carried out once, whichever server gets it again.

use uuid::Uuid;

use super::durability::{cluster, create, from_snapshot, join, open, reopen, token};
use crate::state::{Command, Rejection, State, format, receipts};
use crate::store::Store as _;

fn once(id: u64, digest: &str, command: Command) -> Command {
    Command::Once {
        id: Uuid::from_u64_pair(0, id),
        digest: digest.into(),
        command: Box::new(command),
    }
}

#[tokio::test]
async fn repeated_request_gets_its_first_outcome_after_a_restart_and_a_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    create(&path("a.redb")).unwrap();
    let store = open(&path("a.redb")).await.unwrap();
    for command in [token("a"), join("a", 1)] {
        store.propose(command, None).await.unwrap();
    }
    assert_eq!(store.format_in_use(), format::BASE);
    let remove = |id, digest| once(id, digest, Command::RemoveNode { name: "a".into() });
    let first = store.propose(remove(1, "a"), None).await.unwrap();
    let store = reopen(store, &path("a.redb")).await;
    let other = from_snapshot(&store, &path("b.redb")).await;
    for store in [&store, &other] {
        assert_eq!(store.format_in_use(), format::RECEIPTS);
        let decide = |command| store.state().decide(&command);
        assert_eq!(decide(remove(1, "a")), Ok((first.clone(), Vec::new())));
        assert!(matches!(
            decide(remove(1, "b")),
            Err(Rejection::RequestIdReused { .. })
        ));
        assert!(matches!(
            decide(remove(2, "a")),
            Err(Rejection::NoSuchNode { .. })
        ));
    }
}

#[test]
fn only_the_newest_receipts_are_kept() {
    let mut state = State::new(cluster());
    for id in 0..=receipts::KEPT {
        let (_, changes) = state.decide(&once(id, "", Command::Nothing)).unwrap();
        changes.into_iter().for_each(|change| state.absorb(change));
    }
    let is_kept = |id| state.has_receipt(Uuid::from_u64_pair(0, id));
    assert!(!is_kept(0) && is_kept(1));
}
