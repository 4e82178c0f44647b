//! Which node gets which address, the default accepted networks, and tunnel keys.

use std::collections::BTreeMap;
use std::net::IpAddr;

use dsi_api::network::parse;
use dsi_engine::network::MAX_NETWORKS;
use ipnet::IpNet;
use proptest::prelude::*;

use super::{NOW, create, hold, join, members, run};
use crate::state::network::{
    NetworkCommand, NetworkEdit, NetworkRejection, NodeReport, Refusal, Reported, SettingsEdit,
    Transport, Tunnel, TunnelReport, text,
};
use crate::state::{Command, Outcome, Rejection, SnId, State};

fn net(text: &str) -> IpNet {
    parse(text).unwrap()
}

fn nets(texts: &str) -> Vec<IpNet> {
    texts.split_whitespace().map(net).collect()
}

/// Builds a node's network report. Its entries are `ADDRESS/LENGTH` on interface 2, `ADDRESS/LENGTH%INTERFACE`, or
/// `via:NETWORK`. `=RULE` after an entry adds the network of a policy rule for `outside`.
fn reporting_at(snid: SnId, entries: &str, now_unix_ms: i64) -> Command {
    let mut named = BTreeMap::new();
    let entry = |entry: &str| {
        let (entry, rule) = entry.split_once('=').unwrap_or((entry, ""));
        let (entry, interface) = entry.split_once('%').unwrap_or((entry, "2"));
        let routed = entry.strip_prefix("via:");
        let subnet: IpNet = routed.unwrap_or(entry).parse().unwrap();
        let claim = routed.map_or_else(|| subnet.addr().into(), net);
        named.extend(nets(rule).into_iter().map(|rule| (claim, rule)));
        Reported {
            net: claim,
            subnet_len: subnet.prefix_len(),
            interface: interface.parse().ok().filter(|_| routed.is_none()),
        }
    };
    let addresses = Some(entries.split_whitespace().map(entry).collect());
    let reports = vec![NodeReport {
        snid,
        addresses,
        named,
        ..NodeReport::default()
    }];
    Command::Network(NetworkCommand::Report {
        reports,
        now_unix_ms,
    })
}

/// Applies a node's network report, and returns the newly refused claims.
fn report(state: &mut State, snid: SnId, entries: &str) -> Vec<Refusal> {
    match run(state, reporting_at(snid, entries, NOW)).unwrap() {
        Outcome::NetworkChanged { refused, .. } => refused.iter().map(|it| it.2).collect(),
        other => panic!("{other:?}"),
    }
}

fn editing(change: impl FnOnce(&mut NetworkEdit)) -> Command {
    let mut edit = NetworkEdit::default();
    change(&mut edit);
    Command::Network(NetworkCommand::Edit(edit))
}

fn edit(state: &mut State, change: impl FnOnce(&mut NetworkEdit)) {
    run(state, editing(change)).unwrap();
}

fn editing_node(name: &str, add: &str, remove: &str, offline: bool) -> Command {
    Command::Network(NetworkCommand::EditNode {
        name: name.into(),
        add: nets(add),
        remove: nets(remove),
        offline,
    })
}

fn rejection(state: &mut State, command: Command) -> NetworkRejection {
    match run(state, command) {
        Err(Rejection::Network(rejection)) => rejection,
        other => panic!("{other:?}"),
    }
}

fn held(state: &State, snid: SnId) -> Vec<IpNet> {
    let node = &state.nodes()[&snid];
    let addresses = node.addresses.iter().copied().map(IpNet::from);
    addresses
        .chain(state.node_network(node).routed.clone())
        .collect()
}

/// A node's addresses and networks, then its unlisted addresses in brackets.
fn has(state: &State, snid: SnId) -> String {
    let record = state.node_network(&state.nodes()[&snid]);
    let unlisted = record.unlisted.iter().map(|address| format!("[{address}]"));
    let all: Vec<String> = held(state, snid)
        .into_iter()
        .map(text)
        .chain(unlisted)
        .collect();
    all.join(" ")
}

fn accepted(state: &State) -> Vec<IpNet> {
    state.network().unwrap().accepted.iter().copied().collect()
}

/// Nodes `a` and `b` of an upgraded cluster, at 192.0.2.1 and .2, before their first reports.
fn upgraded() -> State {
    let mut state = members(&["a", "b"]);
    run(&mut state, Command::Network(NetworkCommand::Enable)).unwrap();
    state
}

/// Nodes `a` and `b` of an upgraded cluster, after their first reports.
fn cluster() -> State {
    let mut state = upgraded();
    report(&mut state, 1, "192.0.2.1/24");
    report(&mut state, 2, "192.0.2.2/24");
    state
}

#[test]
fn node_is_renumbered_within_the_network_that_it_joined_from() {
    let mut state = upgraded();
    assert_eq!(
        state.network().unwrap().settings.transport,
        Transport::Direct
    );
    let version = state.node_map_version();
    report(&mut state, 1, "192.0.2.1/24");
    assert_eq!(accepted(&state), nets("192.0.2.0/24"));
    assert_eq!(state.node_map_version(), version, "the map is the same");
    let entries = "192.0.2.7/24=192.0.0.0/16 198.51.100.1/24";
    assert_eq!(report(&mut state, 1, entries), [Refusal::NotAccepted]);
    assert_eq!(has(&state, 1), "192.0.2.7 [198.51.100.1]");
    assert_eq!(state.node_map_version(), version + 1);
    let (_, changes) = state.decide(&reporting_at(1, entries, NOW + 1)).unwrap();
    assert_eq!(changes, [], "a repeated report writes nothing");

    edit(&mut state, |it| it.accept = nets("198.51.100.0/24"));
    assert_eq!(has(&state, 1), "192.0.2.7 198.51.100.1");
    edit(&mut state, |it| it.unaccept = nets("192.0.2.0/24"));
    assert_eq!(has(&state, 1), "198.51.100.1 [192.0.2.7]");
}

#[test]
fn first_report_accepts_a_bounded_subnet_and_the_other_family_of_that_interface() {
    let mut state = upgraded();
    report(&mut state, 1, "192.0.2.1/1 203.0.113.1/24");
    assert_eq!(accepted(&state), nets("192.0.0.0/16"));
    report(&mut state, 1, "192.0.2.1/24 2001:db8::1/16 fd00::1/64%3");
    assert_eq!(has(&state, 1), "192.0.2.1 2001:db8::1 [fd00::1]");
    report(&mut state, 1, "192.0.2.1/24 2001:db8:1::1/64");
    assert_eq!(
        accepted(&state),
        nets("192.0.0.0/16 2001:db8::/64"),
        "only once"
    );

    report(
        &mut state,
        2,
        "192.0.2.2/16 2001:db8:2::53/64=2001:db8:2::/48",
    );
    let late = reporting_at(2, "192.0.2.2/16 2001:db8:3::2/64", NOW + 3_600_000);
    run(&mut state, late).unwrap();
    assert_eq!(accepted(&state), nets("192.0.0.0/16 2001:db8::/64"));
}

#[test]
fn address_of_another_node_is_refused_once_and_taken_when_it_is_free() {
    let mut state = cluster();
    report(&mut state, 1, "192.0.2.1/24 192.0.2.9/24");
    assert_eq!(
        report(&mut state, 2, "192.0.2.2/24 192.0.2.9/24"),
        [Refusal::Taken(1)]
    );
    assert_eq!(
        report(&mut state, 2, "192.0.2.2/24 192.0.2.9/24 192.0.2.8/24"),
        []
    );
    assert_eq!(has(&state, 2), "192.0.2.2 192.0.2.8");
    report(&mut state, 1, "192.0.2.1/24");
    assert_eq!(has(&state, 2), "192.0.2.2 192.0.2.8 192.0.2.9");

    report(&mut state, 1, "192.0.2.1/24 192.0.2.2/24");
    run(&mut state, hold("b", true)).unwrap();
    assert_eq!(
        has(&state, 1),
        "192.0.2.1",
        "a quarantined node keeps its addresses"
    );
    run(&mut state, Command::RemoveNode { name: "b".into() }).unwrap();
    assert_eq!(has(&state, 1), "192.0.2.1 192.0.2.2");
    assert!(!state.node_networks().contains_key(&2));
}

/// The blocked addresses and networks of quarantined nodes, then those of removed ones.
fn blocked(state: &State) -> [String; 2] {
    let quarantined = state.blocked_by_quarantine().map(|(net, _)| text(net));
    let removed = state.blocked_by_removal().map(|(net, _)| text(net));
    [Vec::from_iter(quarantined), Vec::from_iter(removed)].map(|texts| texts.join(" "))
}

#[test]
fn quarantine_blocks_what_a_node_reports_except_named_and_foreign_addresses() {
    let mut state = cluster();
    let entries = "192.0.2.2/24 192.0.2.1/24 198.51.100.2/24 192.0.2.53/24=192.0.2.53";
    report(&mut state, 2, entries);
    run(&mut state, hold("b", true)).unwrap();
    assert_eq!(blocked(&state), ["192.0.2.2 198.51.100.2", ""]);

    let version = state.node_map_version();
    let Command::Network(remove) = editing_node("b", "", "198.51.100.2", true) else {
        unreachable!()
    };
    let remove = NetworkCommand::InQuarantine(Box::new(remove));
    run(&mut state, Command::Network(remove)).unwrap();
    assert_eq!(blocked(&state), ["192.0.2.2", ""]);
    assert!(state.node_map_version() > version);

    run(&mut state, hold("b", false)).unwrap();
    assert_eq!(blocked(&state), ["", ""]);
}

#[test]
fn pods_are_blocked_only_while_their_node_is_in_quarantine() {
    let mut state = cluster();
    let storing = |pods: &[IpAddr]| {
        let reports = vec![NodeReport {
            snid: 2,
            pods: Some(pods.into()),
            ..NodeReport::default()
        }];
        Command::Network(NetworkCommand::Report {
            reports,
            now_unix_ms: NOW,
        })
    };
    let pod = net("192.0.2.102");
    let pods = |state: &State| Vec::from_iter(state.pods_in_quarantine().map(|(net, _)| net));
    run(&mut state, storing(&[pod.addr()])).unwrap();
    assert_eq!(pods(&state), []);
    run(&mut state, hold("b", true)).unwrap();
    run(&mut state, storing(&[])).unwrap();
    assert_eq!(pods(&state), [pod]);
    run(&mut state, hold("b", false)).unwrap();
    assert_eq!(pods(&state), []);
}

#[test]
fn removed_nodes_address_is_blocked_until_a_member_gets_it_or_it_is_freed() {
    let mut state = cluster();
    report(&mut state, 2, "192.0.2.2/24 192.0.2.3/24 192.0.2.4/24");
    run(&mut state, Command::RemoveAndBlockNode { name: "b".into() }).unwrap();
    assert_eq!(blocked(&state), ["", "192.0.2.2 192.0.2.3 192.0.2.4"]);

    report(&mut state, 1, "192.0.2.1/24 192.0.2.3/24");
    assert_eq!(blocked(&state), ["", "192.0.2.2 192.0.2.4"]);
    run(&mut state, create("c", None, 3)).unwrap();
    run(&mut state, join("c", 3, 3, "192.0.2.2", NOW)).unwrap();
    assert_eq!(blocked(&state), ["", "192.0.2.4"]);

    let version = state.node_map_version();
    let unblock = || editing(|edit| edit.unblock = nets("192.0.2.4"));
    run(&mut state, unblock()).unwrap();
    assert_eq!(blocked(&state), ["", ""]);
    assert!(state.node_map_version() > version);
    assert_eq!(
        rejection(&mut state, unblock()),
        NetworkRejection::NotBlocked(net("192.0.2.4"))
    );
}

#[test]
fn node_keeps_its_last_address_and_two_nodes_can_swap() {
    let mut state = cluster();
    report(&mut state, 1, "");
    assert_eq!(report(&mut state, 2, "192.0.2.1/24"), [Refusal::Taken(1)]);
    assert_eq!([has(&state, 1), has(&state, 2)], ["192.0.2.1", "192.0.2.2"]);
    report(&mut state, 1, "192.0.2.2/24");
    assert_eq!([has(&state, 1), has(&state, 2)], ["192.0.2.2", "192.0.2.1"]);
    run(&mut state, create("c", None, 3)).unwrap();
    for address in ["192.0.2.1", "192.0.2.2"] {
        let joined = run(&mut state, join("c", 3, 3, address, NOW));
        assert!(matches!(joined, Err(Rejection::AddressTaken { .. })));
    }
}

#[test]
fn joined_address_that_is_on_no_interface_stays_until_it_is_removed() {
    let mut state = upgraded();
    report(&mut state, 2, "192.0.2.2/24");
    report(&mut state, 1, "192.0.2.7/24");
    assert_eq!(has(&state, 1), "192.0.2.1 192.0.2.7");
    run(&mut state, editing_node("a", "", "192.0.2.1", false)).unwrap();
    assert_eq!(has(&state, 1), "192.0.2.7");
}

#[test]
fn floating_address_goes_to_the_newest_claim_and_returns() {
    let mut state = cluster();
    edit(&mut state, |it| it.float = nets("192.0.2.9"));
    report(&mut state, 1, "192.0.2.9/24 192.0.2.1/24 192.0.2.5/24");
    assert_eq!(
        has(&state, 1),
        "192.0.2.1 192.0.2.5 192.0.2.9",
        "stable ones first"
    );
    assert_eq!(report(&mut state, 2, "192.0.2.2/24 192.0.2.9/24"), []);
    report(&mut state, 1, "192.0.2.9/24 192.0.2.1/24");
    assert_eq!(
        [has(&state, 1), has(&state, 2)],
        ["192.0.2.1", "192.0.2.2 192.0.2.9"]
    );
    run(&mut state, hold("b", true)).unwrap();
    assert_eq!(has(&state, 1), "192.0.2.1 192.0.2.9");
    run(&mut state, hold("b", false)).unwrap();
    assert_eq!(has(&state, 1), "192.0.2.1");
    report(&mut state, 2, "192.0.2.2/24");
    assert_eq!(has(&state, 1), "192.0.2.1 192.0.2.9");
}

#[test]
fn only_a_specific_rule_for_outside_blocks_an_address() {
    for (entry, expected) in [
        ("192.0.2.9/24=192.0.2.9", "192.0.2.1"),
        ("192.0.2.9/24=192.0.2.0/25", "192.0.2.1 [192.0.2.9]"),
        ("192.0.2.9/24=192.0.2.0/24", "192.0.2.1 192.0.2.9"),
        ("192.0.2.9/24=192.0.0.0/8", "192.0.2.1 192.0.2.9"),
        ("192.0.3.9/24=192.0.3.9", "192.0.2.1"),
        ("192.0.3.9/24=192.0.3.0/24", "192.0.2.1 [192.0.3.9]"),
        ("192.0.3.9/24=192.0.0.0/8", "192.0.2.1 [192.0.3.9]"),
        ("via:192.0.2.64/26=192.0.2.70", "192.0.2.1"),
    ] {
        let mut state = cluster();
        report(&mut state, 1, &format!("192.0.2.1/24=192.0.2.1 {entry}"));
        assert_eq!(has(&state, 1), expected, "{entry}");
    }
}

#[test]
fn routed_networks_of_different_nodes_do_not_overlap() {
    let mut state = cluster();
    let entries = "192.0.2.1/24 via:192.0.2.64/26 via:192.0.2.0/28 via:10.1.0.0/24";
    assert_eq!(
        report(&mut state, 1, entries),
        [Refusal::NotAccepted, Refusal::Taken(2)]
    );
    assert_eq!(has(&state, 1), "192.0.2.1 192.0.2.64/26");
    assert_eq!(
        report(&mut state, 2, "192.0.2.2/24 192.0.2.70/24"),
        [Refusal::Taken(1)]
    );
    let wider = editing_node("b", "192.0.2.64/27", "", false);
    assert!(matches!(
        rejection(&mut state, wider),
        NetworkRejection::Taken { .. }
    ));
    run(&mut state, create("c", None, 3)).unwrap();
    let joined = run(&mut state, join("c", 3, 3, "192.0.2.71", NOW));
    assert!(matches!(joined, Err(Rejection::AddressTaken { .. })));
}

#[test]
fn added_addresses_stay_whatever_the_node_reports() {
    let mut state = cluster();
    run(
        &mut state,
        editing_node("a", "203.0.113.5 10.1.0.0/24", "", false),
    )
    .unwrap();
    assert_eq!(report(&mut state, 1, "192.0.2.7/24 10.1.0.1/24"), []);
    assert_eq!(has(&state, 1), "203.0.113.5 192.0.2.7 10.1.0.0/24");
    let before = state.clone();
    for (add, remove, offline, said) in [
        ("", "192.0.2.7", false, "still reports"),
        ("", "192.0.2.7 203.0.113.5", true, "no address left"),
        (
            "",
            "203.0.113.5 192.0.2.99",
            false,
            "does not have 192.0.2.99",
        ),
        ("203.0.113.6 127.0.0.1", "", false, "cannot have 127.0.0.1"),
        ("0.0.0.0/0", "", false, "cannot have"),
    ] {
        let refused = rejection(&mut state, editing_node("a", add, remove, offline));
        assert!(refused.to_string().contains(said), "{refused}");
        assert_eq!(state, before);
    }
    run(
        &mut state,
        editing_node("a", "", "192.0.2.7 10.1.0.0/24", true),
    )
    .unwrap();
    assert_eq!(has(&state, 1), "203.0.113.5 [10.1.0.1]");
}

#[test]
fn node_with_a_bound_token_claims_nothing_even_after_it_joins_again() {
    let mut state = cluster();
    let token = |hash, is_again: bool| {
        let mut command = create("c", None, hash);
        if let Command::CreateToken { demands, again, .. } = &mut command {
            demands
                .addresses
                .extend((!is_again).then_some(IpAddr::from([10, 0, 0, 3])));
            *again = is_again;
        }
        command
    };
    for (hash, again) in [(3, false), (4, true)] {
        run(&mut state, token(hash, again)).unwrap();
        run(&mut state, join("c", hash, 3, "10.0.0.3", NOW)).unwrap();
    }
    assert_eq!(
        report(&mut state, 3, "10.0.0.3/24 192.0.2.9/24"),
        [Refusal::Bound]
    );
    assert_eq!(accepted(&state), nets("192.0.2.0/24"));
    report(&mut state, 3, "192.0.2.9/24");
    assert_eq!(has(&state, 3), "10.0.0.3 [192.0.2.9]");
}

#[test]
fn addresses_beyond_the_limit_are_unlisted() {
    let mut state = cluster();
    let entries: String = (10..10 + MAX_NETWORKS)
        .map(|host| format!("192.0.2.{host}/24 "))
        .collect();
    assert_eq!(
        report(&mut state, 1, &format!("{entries} 192.0.2.1/24")),
        [Refusal::TooMany]
    );
    assert_eq!(held(&state, 1).len(), MAX_NETWORKS);
    assert!(has(&state, 1).starts_with("192.0.2.1 ") && has(&state, 1).ends_with("[192.0.2.73]"));
    let more = editing_node("a", "10.0.0.1", "", false);
    assert!(matches!(
        rejection(&mut state, more),
        NetworkRejection::TooMany(_)
    ));
}

#[test]
fn commands_behave_as_on_old_servers_until_the_network_is_enabled() {
    let joining = |count: u8| {
        let mut command = join("c", 3, 3, "10.0.0.1", NOW);
        if let Command::Join { addresses, .. } = &mut command {
            *addresses = (1..=count).map(|host| [10, 0, 0, host].into()).collect();
        }
        command
    };
    let mut state = members(&["a", "b"]);
    run(&mut state, create("c", None, 3)).unwrap();
    assert!(state.decide(&joining(16)).is_ok());
    assert_eq!(
        rejection(&mut state, joining(17)),
        NetworkRejection::TooManyForOldServers
    );
    assert_eq!(
        rejection(&mut state, editing(|_| ())),
        NetworkRejection::NotEnabled
    );
    run(&mut state, hold("b", true)).unwrap();
    assert!(state.node_networks().is_empty());
    run(&mut state, Command::Network(NetworkCommand::Enable)).unwrap();
    assert!(matches!(
        state.decide(&joining(65)),
        Err(Rejection::AddressCount { count: 65 })
    ));
    assert!(state.decide(&joining(64)).is_ok());
}

#[test]
fn settings_are_validated_and_change_the_map() {
    let mut state = cluster();
    let setting = |label_option, tunnel_port, probe_port| {
        editing(|it| {
            it.settings = SettingsEdit {
                transport: None,
                label_option,
                tunnel_port,
                probe_port,
            };
        })
    };
    for bad in [
        setting(Some(7), None, None),
        setting(None, Some(7435), None),
        setting(None, Some(u32::MAX), None),
        setting(None, None, Some(0)),
    ] {
        rejection(&mut state, bad);
    }
    let version = state.node_map_version();
    for _ in 0..2 {
        run(&mut state, setting(Some(222), None, None)).unwrap();
        assert_eq!(state.node_map_version(), version + 1);
    }
}

#[test]
fn tunnel_key_belongs_to_one_node_and_is_revoked_by_a_quarantine() {
    let mut state = cluster();
    // Reports a WireGuard key for a node, and returns the first byte of the key that the node then has.
    let offer = |state: &mut State, snid, key| {
        let tunnel = TunnelReport::Up(Tunnel {
            public_key: [key; 32],
            generation: key.into(),
            from: None,
        });
        let reports = vec![NodeReport {
            snid,
            tunnel,
            ..NodeReport::default()
        }];
        let now_unix_ms = NOW;
        run(
            state,
            Command::Network(NetworkCommand::Report {
                reports,
                now_unix_ms,
            }),
        )
        .unwrap();
        state.node_networks()[&snid]
            .tunnel
            .map(|it| it.public_key[0])
    };
    assert_eq!(offer(&mut state, 1, 1), Some(1));
    assert_eq!(offer(&mut state, 2, 1), None);
    assert_eq!(offer(&mut state, 1, 2), Some(2));
    run(&mut state, hold("a", true)).unwrap();
    assert_eq!(offer(&mut state, 1, 3), None);
    run(&mut state, hold("a", false)).unwrap();
    assert_eq!(offer(&mut state, 1, 2), None);
    assert_eq!(offer(&mut state, 1, 3), Some(3));
}

#[test]
fn reports_in_one_batch_compete_for_a_tunnel_key_in_their_order() {
    let mut state = cluster();
    let offer = |(snid, key)| NodeReport {
        snid,
        tunnel: TunnelReport::Up(Tunnel {
            public_key: [key; 32],
            generation: 1,
            from: None,
        }),
        ..NodeReport::default()
    };
    for (offers, expected) in [
        ([(2, 1), (1, 1)], [None, Some(1)]),
        ([(1, 1), (2, 2)], [None, Some(2)]),
        ([(2, 3), (1, 2)], [Some(2), Some(3)]),
    ] {
        let command = NetworkCommand::Report {
            reports: offers.map(offer).into(),
            now_unix_ms: NOW,
        };
        run(&mut state, Command::Network(command)).unwrap();
        let key = |snid| Some(state.node_networks()[&snid].tunnel?.public_key[0]);
        assert_eq!([1, 2].map(key), expected);
    }
}

#[test]
fn report_is_news_until_it_is_stored() {
    let mut state = upgraded();
    for entries in [
        "192.0.2.1/24",
        "192.0.2.1/24 192.0.2.9/24=192.0.0.0/16",
        "192.0.2.1/24 10.0.0.1/8",
        "192.0.2.1/24 10.0.0.1/8=10.0.0.0/8",
    ] {
        let command = reporting_at(1, entries, NOW);
        let Command::Network(NetworkCommand::Report { reports, .. }) = &command else {
            panic!("another command")
        };
        assert!(reports[0].may_change_state(&state, NOW), "{entries}");
        run(&mut state, command.clone()).unwrap();
        assert!(!reports[0].may_change_state(&state, NOW), "{entries}");
        assert_eq!(state.decide(&command).unwrap().1, [], "{entries}");
    }
}

fn any_command() -> impl Strategy<Value = Command> {
    let name = prop::sample::select(vec!["a", "b", "c"]);
    let prefixes = vec![
        "192.0.2.1",
        "192.0.2.2",
        "192.0.2.9",
        "10.0.0.1",
        "192.0.2.8/30",
        "10.0.0.0/24",
    ];
    let prefix = prop::sample::select(prefixes.clone());
    let entry = |it: &&str| match it.contains('/') {
        true => format!("via:{it} "),
        false => format!("{it}/24 "),
    };
    prop_oneof![
        4 => (1u32..4, prop::sample::subsequence(prefixes, 0..4)).prop_map(move |(snid, all)| {
            reporting_at(snid, &all.iter().map(entry).collect::<String>(), NOW)
        }),
        2 => (prefix.clone(), 0..4).prop_map(|(prefix, list)| editing(|it| {
            let lists = [&mut it.accept, &mut it.unaccept, &mut it.float, &mut it.unfloat];
            lists[list as usize].push(net(prefix));
        })),
        1 => (name.clone(), prefix.clone()).prop_map(|(name, it)| editing_node(name, it, "", false)),
        1 => (name.clone(), prefix).prop_map(|(name, it)| editing_node(name, "", it, true)),
        1 => (name, any::<bool>()).prop_map(|(name, held)| hold(name, held)),
    ]
}

proptest! {
    #[test]
    fn nodes_never_overlap_and_always_have_an_address(commands in prop::collection::vec(any_command(), 0..30)) {
        let mut state = members(&["a", "b", "c"]);
        run(&mut state, Command::Network(NetworkCommand::Enable)).unwrap();
        for command in commands {
            let map = |state: &State| [1, 2, 3].map(|snid| has(state, snid));
            let (before, version) = (map(&state), state.node_map_version());
            let is_report = matches!(command, Command::Network(NetworkCommand::Report { .. }));
            prop_assert!(run(&mut state, command).is_ok() || !is_report);
            prop_assert!(map(&state) == before || state.node_map_version() > version);
            for node in state.nodes().values() {
                prop_assert!(!node.addresses.is_empty());
                for net in held(&state, node.snid) {
                    let owners: Vec<SnId> = state.owners(net).map(|it| it.snid).collect();
                    prop_assert!(!owners.is_empty() && owners.iter().all(|it| *it == node.snid), "{net}");
                }
                for &address in &state.node_network(node).unlisted {
                    prop_assert!(state.owners(address.into()).all(|it| it.snid == node.snid));
                }
            }
            let (_, changes) = state.decide(&editing(|_| ())).unwrap();
            prop_assert_eq!(changes, [], "the assignment is stable");
        }
    }
}
