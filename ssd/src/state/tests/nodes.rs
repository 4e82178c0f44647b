//! Join tokens, SnIDs, removal and quarantine.

use super::{LATER, NOW, create, hold, join, members, rotate, run, state};
use crate::state::tokens::TOKEN_MEMORY_MS;
use crate::state::{Command, Outcome, Rejection, State};

#[test]
fn join_token_is_single_use_expires_and_is_bound_to_its_name() {
    let mut state = state();
    assert_eq!(
        run(&mut state, create("munster", None, 1)),
        Ok(Outcome::TokenCreated { snid: 1 })
    );
    let unknown = Err(Rejection::TokenUnknown {
        name: "colby".into(),
    });
    assert_eq!(
        run(&mut state, join("colby", 1, 1, "192.0.2.1", NOW)),
        unknown
    );
    let unknown = Err(Rejection::TokenUnknown {
        name: "munster".into(),
    });
    assert_eq!(
        run(&mut state, join("munster", 2, 1, "192.0.2.1", NOW)),
        unknown
    );
    let late = Err(Rejection::TokenExpired {
        name: "munster".into(),
    });
    assert_eq!(
        run(&mut state, join("munster", 1, 1, "192.0.2.1", LATER)),
        late
    );
    assert_eq!(
        run(&mut state, join("munster", 1, 1, "192.0.2.1", LATER - 1)),
        Ok(Outcome::Joined { snid: 1 })
    );
    let spent = Err(Rejection::TokenSpent {
        name: "munster".into(),
    });
    assert_eq!(
        run(&mut state, join("munster", 1, 1, "192.0.2.2", NOW)),
        spent
    );
    let taken = Err(Rejection::NameTaken {
        name: "munster".into(),
        snid: 1,
    });
    assert_eq!(run(&mut state, create("munster", None, 3)), taken);
}

#[test]
fn refused_join_leaves_the_token_unspent() {
    let mut state = state();
    run(&mut state, create("a", None, 1)).unwrap();
    run(&mut state, join("a", 1, 1, "192.0.2.1", NOW)).unwrap();
    run(&mut state, create("b", None, 2)).unwrap();
    let before = state.clone();
    for bad in [
        "192.0.2.1",
        "127.0.0.1",
        "0.0.0.0",
        "::",
        "224.0.0.1",
        "240.0.0.1",
        "255.255.255.255",
        "::ffff:192.0.2.1",
    ] {
        let refused = run(&mut state, join("b", 2, 2, bad, NOW)).unwrap_err();
        let expected = matches!(
            refused,
            Rejection::AddressTaken { .. } | Rejection::AddressUnusable { .. }
        );
        assert!(expected, "{bad}: {refused}");
    }
    assert_eq!(state, before);
    assert_eq!(
        run(&mut state, join("b", 2, 2, "192.0.2.2", NOW)),
        Ok(Outcome::Joined { snid: 2 })
    );
}

#[test]
fn snids_are_chosen_upwards_and_never_reused() {
    let mut state = state();
    assert_eq!(
        run(&mut state, create("a", Some(10), 1)),
        Ok(Outcome::TokenCreated { snid: 10 })
    );
    assert_eq!(
        run(&mut state, create("b", Some(10), 1)),
        Err(Rejection::SnIdUsed { snid: 10 })
    );
    assert_eq!(
        run(&mut state, create("b", None, 2)),
        Ok(Outcome::TokenCreated { snid: 11 })
    );
    assert_eq!(
        run(&mut state, create("b", None, 3)),
        Ok(Outcome::TokenCreated { snid: 11 }),
        "kept for its name"
    );
    assert_eq!(
        run(&mut state, create("b", Some(12), 4)),
        Ok(Outcome::TokenCreated { snid: 12 })
    );
    assert_eq!(
        run(&mut state, create("c", Some(11), 4)),
        Err(Rejection::SnIdUsed { snid: 11 })
    );
    assert_eq!(
        run(&mut state, create("c", Some(0), 4)),
        Err(Rejection::SnIdRange { snid: 0 })
    );
    assert_eq!(
        run(&mut state, create("c", Some(65_536), 4)),
        Err(Rejection::SnIdRange { snid: 65_536 })
    );
    assert_eq!(
        run(&mut state, create("c", Some(65_535), 4)),
        Ok(Outcome::TokenCreated { snid: 65_535 })
    );
    assert_eq!(
        run(&mut state, create("d", None, 5)),
        Ok(Outcome::TokenCreated { snid: 1 }),
        "below, where free"
    );
}

#[test]
fn id_can_be_set_until_the_node_joins() {
    let mut state = state();
    let set = |snid| Command::SetTokenSnId {
        name: "a".into(),
        snid,
    };
    assert_eq!(
        run(&mut state, set(5)),
        Err(Rejection::NoSuchName { name: "a".into() })
    );
    run(&mut state, create("a", None, 1)).unwrap();
    assert_eq!(run(&mut state, set(5)), Ok(Outcome::SnIdSet { snid: 5 }));
    assert_eq!(
        run(&mut state, set(1)),
        Err(Rejection::SnIdUsed { snid: 1 })
    );
    assert_eq!(
        run(&mut state, join("a", 1, 5, "192.0.2.1", NOW)),
        Ok(Outcome::Joined { snid: 5 })
    );
    assert_eq!(run(&mut state, set(5)), Ok(Outcome::SnIdSet { snid: 5 }));
    assert_eq!(
        run(&mut state, set(6)),
        Err(Rejection::AlreadyJoined {
            name: "a".into(),
            snid: 5
        })
    );
}

#[test]
fn join_for_an_id_that_was_changed_meanwhile_leaves_the_token_unspent() {
    let mut state = state();
    run(&mut state, create("a", None, 1)).unwrap();
    let set = Command::SetTokenSnId {
        name: "a".into(),
        snid: 5,
    };
    run(&mut state, set).unwrap();
    let moved = Rejection::SnIdMoved {
        name: "a".into(),
        snid: 5,
    };
    assert_eq!(
        run(&mut state, join("a", 1, 1, "192.0.2.1", NOW)),
        Err(moved)
    );
    assert_eq!(
        run(&mut state, join("a", 1, 5, "192.0.2.1", NOW)),
        Ok(Outcome::Joined { snid: 5 })
    );
}

#[test]
fn removed_node_frees_its_name_and_addresses_but_not_its_id() {
    let mut state = state();
    let remove = || Command::RemoveNode { name: "a".into() };
    let unknown = Err(Rejection::NoSuchNode { name: "a".into() });
    assert_eq!(run(&mut state, remove()), unknown);
    run(&mut state, create("a", None, 1)).unwrap();
    assert_eq!(run(&mut state, remove()), unknown, "a token is no node");
    run(&mut state, join("a", 1, 1, "192.0.2.1", NOW)).unwrap();
    let removed = Outcome::Removed {
        snid: 1,
        node_map_version: 2,
    };
    assert_eq!(run(&mut state, remove()), Ok(removed));
    assert_eq!((state.node_map_version(), state.nodes().len()), (2, 0));
    assert_eq!(run(&mut state, remove()), unknown);
    assert_eq!(
        run(&mut state, create("b", Some(1), 2)),
        Err(Rejection::SnIdUsed { snid: 1 })
    );
    assert_eq!(
        run(&mut state, create("a", None, 3)),
        Ok(Outcome::TokenCreated { snid: 2 })
    );
    assert_eq!(
        run(&mut state, join("a", 3, 2, "192.0.2.1", NOW)),
        Ok(Outcome::Joined { snid: 2 })
    );
}

#[test]
fn quarantined_node_keeps_its_address_and_does_not_block_rotations() {
    let mut state = members(&["a", "b"]);
    let set = |node_map_version| {
        Ok(Outcome::QuarantineSet {
            snid: 1,
            node_map_version,
        })
    };
    let unknown = Err(Rejection::NoSuchNode { name: "c".into() });
    assert_eq!(run(&mut state, hold("c", true)), unknown);
    assert_eq!(run(&mut state, hold("a", false)), set(2), "it is in none");
    assert_eq!(run(&mut state, hold("a", true)), set(3));
    assert_eq!(run(&mut state, hold("a", true)), set(3), "it is there");
    let admitted = |state: &State| -> Vec<_> { state.admitted().map(|node| node.snid).collect() };
    assert_eq!(admitted(&state), [2]);

    // The quarantined node keeps its address, and two key rotations complete without it.
    run(&mut state, create("d", None, 3)).unwrap();
    let taken = run(&mut state, join("d", 3, 3, "192.0.2.1", NOW));
    assert!(matches!(taken, Err(Rejection::AddressTaken { .. })));
    for epoch in [2, 3] {
        assert_eq!(rotate(&mut state, false), Ok(Outcome::Rotating { epoch }));
        let taken = |sends| Command::KeysTaken {
            snid: 2,
            verifies: epoch,
            sends,
        };
        run(&mut state, taken(epoch - 1)).unwrap();
        run(&mut state, Command::ActivateKeys { epoch }).unwrap();
        run(&mut state, taken(epoch)).unwrap();
    }
    run(&mut state, hold("a", false)).unwrap();
    assert_eq!(admitted(&state), [1, 2]);
    assert_eq!(state.node_named("a").unwrap().quarantine, None);
}

#[test]
fn old_tokens_are_forgotten_but_their_ids_are_not_given_out_again() {
    let mut state = state();
    run(&mut state, create("a", None, 1)).unwrap();
    let late = Command::CreateToken {
        name: "b".into(),
        snid: None,
        hash: [2; 32],
        expires_unix_ms: LATER + 2 * TOKEN_MEMORY_MS,
        created_by: "anna".into(),
        again: false,
        approval: false,
        demands: Default::default(),
        now_unix_ms: LATER + TOKEN_MEMORY_MS + 1,
    };
    assert_eq!(run(&mut state, late), Ok(Outcome::TokenCreated { snid: 2 }));
    assert_eq!(state.token("a"), None);
    assert_eq!(
        run(&mut state, create("c", Some(1), 3)),
        Err(Rejection::SnIdUsed { snid: 1 })
    );
}

#[test]
fn snids_of_unused_tokens_are_released_and_those_of_nodes_are_not() {
    let mut state = super::members(&["member", "again", "removed"]);
    let releasing = |command| Command::ReleasingSnIds(Box::new(command));
    let mut again = create("again", None, 9);
    let mut late = create("late", Some(9), 9);
    if let Command::CreateToken { again, .. } = &mut again {
        *again = true;
    }
    if let Command::CreateToken { now_unix_ms, .. } = &mut late {
        *now_unix_ms = i64::MAX;
    }
    let remove = Command::RemoveNode {
        name: "removed".into(),
    };
    for command in [
        again,
        remove,
        create("unused", None, 4),
        create("unused", None, 5),
    ] {
        assert!(!state.abandons_snids(&command), "{command:?}");
        run(&mut state, releasing(command)).unwrap();
    }
    let renumber = Command::SetTokenSnId {
        name: "unused".into(),
        snid: 7,
    };
    run(&mut state, releasing(renumber)).unwrap();
    assert_eq!(state.used_snids, [1, 2, 3, 7].into());
    assert!(state.abandons_snids(&late));
    run(&mut state, releasing(late)).unwrap();
    assert_eq!(state.used_snids, [1, 2, 3, 9].into());
}
