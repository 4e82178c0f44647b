//! What a restore changes, and what it learns from the nodes.

use dsi_api::v1::{ClusterDetails, Revocations};
use prost::Message as _;

use super::{NOW, create, join, run, state};
use crate::state::recovery::RecoveryCommand;
use crate::state::restore::NewerState;
use crate::state::{Change, Command, NodeSecret, SnId, State};

fn with_nodes() -> State {
    let mut state = state();
    for (snid, name) in (1..).zip(["munster", "colby", "brie"]) {
        let hash = snid as u8;
        run(&mut state, create(name, None, hash)).unwrap();
        run(
            &mut state,
            join(name, hash, snid, &format!("192.0.2.{snid}"), NOW),
        )
        .unwrap();
    }
    state
}

fn restored(backup: &State, now_unix_ms: i64, newer: &[NewerState]) -> State {
    let mut state = backup.clone();
    let changes = backup.restoring(now_unix_ms, 0, false, newer);
    changes.into_iter().for_each(|change| state.absorb(change));
    state
}

fn revoking(node_map_version: u64, snids: &[SnId]) -> NewerState {
    let revocations = Revocations {
        node_map_version,
        snids: snids.to_vec(),
        signed_details: ClusterDetails::default().encode_to_vec(),
        ..Revocations::default()
    };
    NewerState::new(revocations, Vec::new())
}

fn admitted(state: &State) -> Vec<SnId> {
    state.admitted().map(|node| node.snid).collect()
}

#[test]
fn only_revocations_between_the_backup_and_the_restore_count() {
    let backup = with_nodes();
    let version = backup.node_map_version();
    let mut state = restored(
        &backup,
        NOW,
        &[revoking(version, &[1]), revoking(version + 2, &[2])],
    );
    assert_eq!(admitted(&state), [1, 3]);

    let mut learn = |newer| {
        let command = RecoveryCommand::Learn(newer);
        run(&mut state, Command::Recovery(Box::new(command))).unwrap();
        (admitted(&state), state.restored())
    };
    // A node replays an older list, in which node 3 was quarantined for a while.
    let (nodes, first) = learn(revoking(version + 1, &[3]));
    assert_eq!(nodes, [1, 3]);
    assert_eq!(learn(revoking(first, &[3])).0, [1, 3]);
    assert_eq!(learn(revoking(version + 3, &[2, 3])).0, [1]);
    assert!(backup.learn(&revoking(version + 3, &[1])).is_empty());
}

#[test]
fn each_restore_of_one_backup_starts_above_the_last() {
    let backup = with_nodes();
    let first = restored(&backup, 5_000_000, &[]);
    let second = restored(&backup, 5_060_000, &[]);
    assert!(backup.node_map_version() < first.restored());
    assert!(first.node_map_version() < second.restored());
    let on_a_slow_clock = restored(&backup, 0, &[revoking(second.restored(), &[2])]);
    assert!(on_a_slow_clock.restored() > second.restored());
    assert_eq!(admitted(&on_a_slow_clock), [1, 3]);
    assert!(restored(&second, 0, &[]).restored() > second.node_map_version());
}

#[test]
fn backup_between_the_transactions_of_a_rotation_restores_the_state_before_it() {
    let before = with_nodes();
    let secrets = before
        .nodes()
        .keys()
        .map(|snid| (*snid, NodeSecret::new([9; 16])));
    let rotate = Command::RotateKeys {
        secrets: secrets.collect(),
        force: false,
    };
    let mut backup = before.clone();
    let first = before.decide(&rotate).unwrap().1.remove(0);
    assert!(matches!(first, Change::PutNode(_)));
    backup.absorb(first);
    assert_ne!(backup.nodes(), before.nodes());

    let mut state = restored(&backup, NOW, &[]);
    assert_eq!(
        (state.nodes(), state.key_epochs()),
        (before.nodes(), before.key_epochs())
    );
    run(&mut state, rotate).unwrap();
}

#[test]
fn zones_that_were_quarantined_after_the_backup_stay_in_quarantine() {
    let backup = with_nodes();
    let holding = |node_map_version, pairs: &[u32]| {
        let details = ClusterDetails {
            quarantine: Some(dsi_api::v1::QuarantinedZones {
                version: node_map_version,
                pairs: pairs.to_vec(),
            }),
            ..ClusterDetails::default()
        };
        let revocations = Revocations {
            node_map_version,
            signed_details: details.encode_to_vec(),
            ..Revocations::default()
        };
        NewerState::new(revocations, Vec::new())
    };
    let version = backup.node_map_version();
    let state = restored(
        &backup,
        NOW,
        &[
            holding(version, &[9, 0]),
            holding(version + 1, &[10, 0, 11, 2, 11, 3]),
        ],
    );
    let zones = state.zone_quarantines().message().unwrap();
    assert_eq!(zones.pairs, [10, 0, 11, 2, 11, 3]);
    assert!((state.restored()..=state.node_map_version()).contains(&zones.version));
}
