//! Key rotation.

use super::{NOW, create, join, members, rotate, run};
use crate::state::{Command, KeyEpochs, Outcome, Rejection, SnId, State};

fn taken(state: &mut State, snid: SnId, verifies: u32, sends: u32) -> u64 {
    let before = state.node_map_version;
    let command = Command::KeysTaken {
        snid,
        verifies,
        sends,
    };
    assert_eq!(run(state, command), Ok(Outcome::Noted));
    state.node_map_version - before
}

fn epochs(active: u32, next: Option<u32>) -> KeyEpochs {
    KeyEpochs {
        active,
        next,
        renewal: None,
    }
}

#[test]
fn keys_are_distributed_then_activated_then_retired_by_the_next_rotation() {
    let mut state = members(&["a", "b"]);
    let secrets =
        |state: &State, snid| -> Vec<u32> { state.nodes[&snid].secrets.keys().copied().collect() };
    assert_eq!(
        rotate(&mut state, false),
        Ok(Outcome::Rotating { epoch: 2 })
    );
    assert_eq!(state.epochs, epochs(1, Some(2)));
    assert_eq!(secrets(&state, 1), [1, 2]);
    assert!(state.nodes[&1].takes(1) && !state.nodes[&1].takes(2));
    // Only node a has the new keys so far.
    assert_eq!(taken(&mut state, 1, 2, 1), 0, "no manager needs an update");
    let names = vec!["b".to_owned()];
    let under_way = Rejection::RotationUnderWay { epoch: 2, names };
    assert_eq!(rotate(&mut state, false), Err(under_way));
    // A node that joins during the rotation gets the secrets of both epochs.
    run(&mut state, create("c", None, 3)).unwrap();
    run(&mut state, join("c", 3, 3, "192.0.2.3", NOW)).unwrap();
    assert_eq!(secrets(&state, 3), [1, 2]);
    assert_eq!(taken(&mut state, 3, 2, 1), 0);

    let activate = |epoch| Command::ActivateKeys { epoch };
    run(&mut state, activate(3)).unwrap();
    assert_eq!(state.epochs, epochs(1, Some(2)), "of another change");
    run(&mut state, activate(2)).unwrap();
    assert_eq!(state.epochs, epochs(2, None));
    assert!(state.nodes[&1].takes(2) && !state.nodes[&2].takes(2));
    // Rotating to epoch 3 would retire the keys that node b verifies with.
    let names = vec!["b".to_owned()];
    let in_use = Rejection::KeysInUse { epoch: 2, names };
    assert_eq!(rotate(&mut state, false), Err(in_use));
    assert_eq!(taken(&mut state, 2, 2, 2), 1, "the others get an update");
    // Nodes a and c have not learned yet that b has the new keys.
    let names = vec!["a".to_owned(), "c".to_owned()];
    let in_use = Rejection::KeysInUse { epoch: 2, names };
    assert_eq!(rotate(&mut state, false), Err(in_use));
    for snid in [1, 3] {
        assert_eq!(taken(&mut state, snid, 2, 2), 0);
    }
    assert_eq!(
        rotate(&mut state, false),
        Ok(Outcome::Rotating { epoch: 3 })
    );
    assert_eq!(secrets(&state, 2), [2, 3]);
}

#[test]
fn rotation_blocked_by_an_offline_node_continues_after_removal_or_force() {
    // The first way to finish a rotation despite an offline node: remove the node.
    let mut state = members(&["a", "b"]);
    rotate(&mut state, false).unwrap();
    run(&mut state, Command::ActivateKeys { epoch: 2 }).unwrap();
    taken(&mut state, 1, 2, 1);
    let refused = rotate(&mut state, false).unwrap_err().to_string();
    assert!(
        refused.contains(": b; ")
            && refused.contains("dsictl node remove")
            && refused.contains("--force"),
        "{refused}"
    );
    let remove = Command::RemoveNode { name: "b".into() };
    run(&mut state, remove).unwrap();
    taken(&mut state, 1, 2, 2);
    assert_eq!(
        rotate(&mut state, false),
        Ok(Outcome::Rotating { epoch: 3 })
    );

    // The second way to finish a rotation despite an offline node: force it, which cuts the node off until it returns.
    let mut state = members(&["a", "b"]);
    rotate(&mut state, false).unwrap();
    taken(&mut state, 1, 2, 1);
    let refused = rotate(&mut state, false).unwrap_err().to_string();
    assert!(
        refused.contains("yet: b; ") && refused.contains("--force"),
        "{refused}"
    );
    assert_eq!(rotate(&mut state, true), Ok(Outcome::Rotating { epoch: 2 }));
    assert_eq!(state.epochs, epochs(2, None));
    assert!(state.nodes[&2].takes(1) && !state.nodes[&2].takes(2));
    assert_eq!(rotate(&mut state, true), Ok(Outcome::Rotating { epoch: 3 }));
    assert!(
        state.nodes[&2].takes(2),
        "there is nothing else to send with"
    );
    run(&mut state, Command::ActivateKeys { epoch: 3 }).unwrap();
    assert_eq!(taken(&mut state, 2, 3, 3), 1);
    assert!(state.nodes[&2].takes(3));
}

#[test]
fn reported_key_epochs_are_capped_and_never_decrease() {
    let mut state = members(&["a"]);
    assert_eq!(taken(&mut state, 1, 9, 9), 0);
    let known = |state: &State| (state.nodes[&1].verifies_epoch, state.nodes[&1].sends_epoch);
    assert_eq!(known(&state), (1, 1));
    taken(&mut state, 1, 0, 0);
    assert_eq!(known(&state), (1, 1));
    assert_eq!(taken(&mut state, 7, 1, 1), 0, "nobody's");
}

#[test]
fn batch_of_reports_has_the_effect_of_each_and_makes_one_node_map() {
    let mut state = members(&["a", "b", "c"]);
    rotate(&mut state, false).unwrap();
    run(&mut state, Command::ActivateKeys { epoch: 2 }).unwrap();
    let (mut singly, version) = (state.clone(), state.node_map_version);
    let reports = [(1, (2, 2)), (2, (9, 1)), (3, (1, 1)), (7, (2, 2))];
    for (snid, (verifies, sends)) in reports {
        taken(&mut singly, snid, verifies, sends);
    }
    run(&mut state, Command::KeysTakenBy(reports.into())).unwrap();
    assert_eq!(state.nodes, singly.nodes);
    assert_eq!(
        (state.node_map_version, singly.node_map_version),
        (version + 1, version + 2)
    );
}
