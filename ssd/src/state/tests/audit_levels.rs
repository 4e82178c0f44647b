//! The limits of the audit levels, and their removal with a node.

use dsi_api::audit_level::Level;
use dsi_api::inspection::MAX_ZONE_LEVELS;

use super::{NOW, create, join, run, state};
use crate::state::audit_levels::LevelRejection;
use crate::state::network::NetworkCommand;
use crate::state::{Command, State};

fn set(node: Option<&str>, scid: u32, level: Option<Level>) -> Command {
    let (node, scid) = (node.map(str::to_owned), Some(scid));
    Command::SetAuditLevel { node, scid, level }
}

fn upgraded() -> State {
    let mut state = state();
    run(&mut state, Command::Network(NetworkCommand::Enable)).unwrap();
    state
}

#[test]
fn levels_wait_for_every_server() {
    let command = set(None, 10, Some(Level::Off));
    let early = run(&mut state(), command.clone());
    assert_eq!(early, Err(LevelRejection::NotEnabled.into()));
    run(&mut upgraded(), command).unwrap();
}

#[test]
fn zone_levels_are_limited_to_what_the_module_supports() {
    let mut state = upgraded();
    for scid in (10..).take(MAX_ZONE_LEVELS) {
        run(&mut state, set(None, scid, Some(Level::Off))).unwrap();
    }
    let another = set(None, 9, Some(Level::Off));
    let refused = run(&mut state, another.clone());
    assert_eq!(refused, Err(LevelRejection::TooManyZones.into()));
    run(&mut state, set(None, 10, Some(Level::Denied))).unwrap();
    run(&mut state, set(None, 10, None)).unwrap();
    run(&mut state, another).unwrap();
    assert_eq!(state.audit_levels_of(1).zones.len(), MAX_ZONE_LEVELS);
}

#[test]
fn settings_of_a_removed_node_go_with_it() {
    let mut state = upgraded();
    run(&mut state, create("munster", Some(1), 1)).unwrap();
    run(&mut state, join("munster", 1, 1, "192.0.2.1", NOW)).unwrap();
    run(&mut state, set(Some("munster"), 10, Some(Level::Off))).unwrap();
    assert_eq!(state.audit_levels().count(), 1);
    let name = "munster".into();
    run(&mut state, Command::RemoveNode { name }).unwrap();
    assert_eq!(state.audit_levels().count(), 0);
}
