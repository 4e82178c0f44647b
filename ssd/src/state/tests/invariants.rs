//! Property test: the invariants hold after any sequence of commands.

use std::collections::{BTreeMap, BTreeSet};

use dsi_engine::Phase;
use proptest::prelude::*;

use super::{
    LATER, NOW, apply, confirm, create, hold, join, policy, run, state, take_back, try_out,
};
use crate::state::{Change, Command, KeyEpochs, NodeSecret, Outcome, SnId, State};

fn any_command() -> impl Strategy<Value = Command> {
    let name = prop::sample::select(vec!["a", "b", "c"]);
    let address = (0u8..4).prop_map(|host| format!("192.0.2.{}", host + 1));
    prop_oneof![
        (name.clone(), prop::option::of(0u32..5), 0u8..3)
            .prop_map(|(name, snid, hash)| create(name, snid, hash)),
        (
            name.clone(),
            0u8..3,
            address,
            prop::sample::select(vec![NOW, LATER])
        )
            .prop_map(|(name, hash, address, now)| join(name, hash, 0, &address, now)),
        name.clone()
            .prop_map(|name| Command::RemoveNode { name: name.into() }),
        (name.clone(), any::<bool>()).prop_map(|(name, held)| hold(name, held)),
        (name.clone(), any::<bool>(), any::<bool>()).prop_map(|(name, all, runs)| {
            Command::SetPhase {
                phase: match runs {
                    true => Phase::Execution,
                    false => Phase::Installation,
                },
                names: (!all).then(|| name.into()).into_iter().collect(),
            }
        }),
        any::<bool>().prop_map(|force| Command::RotateKeys {
            secrets: (1..12)
                .map(|snid| (snid, NodeSecret::new([1; 16])))
                .collect(),
            force
        }),
        (0u32..5, 0u32..5, 0u32..5).prop_map(|(snid, verifies, sends)| Command::KeysTaken {
            snid,
            verifies,
            sends
        }),
        (1u32..6).prop_map(|epoch| Command::ActivateKeys { epoch }),
        (name, 0u32..6).prop_map(|(name, snid)| Command::SetTokenSnId {
            name: name.into(),
            snid
        }),
        (0u64..5, 7u128..9).prop_map(|(version, cluster)| policy(version, cluster)),
        (0u64..9, 0u8..3).prop_map(|(version, text)| apply(version, text)),
        (0u64..9, 0u8..3, 0u8..3).prop_map(|(version, text, before)| try_out(
            version,
            text,
            (version + 1, before)
        )),
        (0u64..9, 0u8..3, 0u64..9).prop_map(|(version, text, of)| confirm(version, text, Some(of))),
        (0u64..9, any::<bool>())
            .prop_map(|(version, timed)| take_back(version, (!timed).then_some("anna"))),
    ]
}

/// Everything in the state that managers are sent.
fn for_managers(state: &State) -> impl PartialEq + std::fmt::Debug {
    let all: Vec<_> = state.admitted().collect();
    let nodes = all.iter().map(|node| {
        let keys = crate::distribution::label_keys::keys_of(state, node.snid, &all);
        let keys = keys.as_deref().map(crate::distribution::label_keys::read);
        (node.name.clone(), node.addresses.clone(), node.phase, keys)
    });
    (
        nodes.collect::<Vec<_>>(),
        (state.newest_policy(), state.policy_before_pending()),
        (state.pending().cloned(), state.signers().version()),
    )
}

proptest! {
    #[test]
    fn invariants_hold_after_any_commands(commands in prop::collection::vec(any_command(), 0..60)) {
        let mut state = state();
        let mut ever_joined: BTreeMap<SnId, String> = BTreeMap::new();
        for mut command in commands {
            // Like a server, issue the certificate for the token's current SnID.
            if let Command::Join { name, snid, .. } = &mut command {
                *snid = state.token(name).map_or(0, |token| token.snid);
            }
            let before = state.clone();
            let decided = before.decide(&command);
            let silent = decided.is_ok_and(|(_, changes)| !changes.iter().any(Change::concerns_managers));
            match run(&mut state, command) {
                Err(_) => prop_assert_eq!(&state, &before, "a rejected command changes nothing"),
                Ok(Outcome::Joined { snid }) => {
                    let name = state.nodes()[&snid].name.clone();
                    prop_assert!(ever_joined.insert(snid, name).is_none(), "an id is given once");
                }
                Ok(_) => {}
            }
            if silent {
                prop_assert_eq!(for_managers(&state), for_managers(&before), "managers get no update");
            }
            prop_assert!(state.newest_policy() >= before.newest_policy());
            prop_assert!(state.highest_policy() >= before.highest_policy());
            match state.pending() {
                Some(pending) => {
                    prop_assert_eq!(pending.version + 1, pending.way_back);
                    prop_assert_eq!(pending.way_back, state.highest_policy());
                    prop_assert!(state.policies().contains_key(&pending.version));
                }
                None => prop_assert_eq!(state.newest_policy(), state.highest_policy()),
            }
            // The source of a stored policy version never changes.
            for (version, record) in before.policies() {
                prop_assert_eq!(state.policies()[version].source_sha256, record.source_sha256);
            }
            let KeyEpochs { active, next, .. } = state.epochs;
            prop_assert!(active >= before.epochs.active);
            prop_assert!(next.is_none_or(|next| next == active + 1));
            for node in state.nodes.values() {
                let newest = next.unwrap_or(active);
                prop_assert!(node.secrets.len() <= 2, "two epochs are valid");
                prop_assert!(node.secrets.contains_key(&active) && node.secrets.contains_key(&newest));
                prop_assert!(node.verifies_epoch <= newest && node.sends_epoch <= active);
                prop_assert!(node.secrets.keys().any(|epoch| node.takes(*epoch)), "all can send to it");
            }
            let mut addresses = BTreeSet::new();
            for (snid, node) in state.nodes() {
                prop_assert!(state.used_snids.contains(snid));
                prop_assert_eq!(&ever_joined[snid], &node.name);
                prop_assert!(node.addresses.iter().all(|address| addresses.insert(*address)));
            }
            prop_assert!(state.tokens.values().all(|token| state.used_snids.contains(&token.snid)));
        }
    }
}
