//! Tests of the table's text and of the calls to `nft`. The QEMU suite `perimeter` tests the packets.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use dsi_api::v1;
use dsi_engine::{Image, Moment, Phase, SnId};
use dsp_schema::{CompileInput, NAMESPACE};

use crate::network::nft::Table;
use crate::network::perimeter::ruleset::{Ruleset, TABLE};
use crate::network::perimeter::{fallback, openings};
use crate::peers::NodeMap;

/// The table of node 1.
fn table(rules: &str, moment: Moment, map: Option<&NodeMap>, enforcing: bool) -> String {
    let xml = format!(
        "<DSP xmlns='{NAMESPACE}' mode='enforcing' default='allow' perimeter='closed'>\
         <zone name='web' ScID='10'/>{rules}</DSP>"
    );
    let dsp = dsp_schema::Policy::parse("policy.xml", xml.as_bytes()).unwrap();
    let input = CompileInput {
        cluster_uuid: [0; 16],
        version: 1,
    };
    let image = dsp.compile(&input).unwrap();
    let node = SnId::node(1).unwrap();
    let ruleset = Ruleset {
        table: TABLE,
        denied: &openings::Openings::new(),
        enforcing,
        snid: 1,
        map,
        private: &["172.17.0.0/16".parse().unwrap()],
        tcp_ports: &BTreeSet::from([22, 7430]),
        openings: &openings::of(&Image::validate(&image).unwrap(), node, moment),
    };
    ruleset.to_string()
}

/// The lines that these rules add to the table.
fn opened_at(rules: &str, moment: Moment) -> Vec<String> {
    let without = table("", moment, None, true);
    let with = table(rules, moment, None, true);
    let added = with
        .lines()
        .filter(|line| !without.lines().any(|other| other == *line));
    added.map(str::to_owned).collect()
}

fn opened(rules: &str) -> Vec<String> {
    opened_at(rules, Moment::FIRST)
}

#[test]
fn rule_for_a_protocol_opens_it_in_either_direction_and_only_for_outside() {
    for ends in ["from='192.0.2.7' to='web'", "from='web' to='192.0.2.7'"] {
        let rule = format!("<allow {ends} protocols='sctp'/>");
        let line = "ip saddr { 192.0.2.7/32 } meta l4proto 132 accept";
        assert_eq!(opened(&rule), [line]);
    }
    let between_nodes = opened("<allow from='web' to='web' protocols='sctp'/>");
    assert_eq!(between_nodes, [""; 0]);
}

#[test]
fn rule_with_sctp_opens_only_the_servers_ports() {
    for (ends, lines) in [
        (
            "from='192.0.2.7' to='web'",
            &["ip saddr { 192.0.2.7/32 } sctp dport 3868-3869 accept"][..],
        ),
        (
            "from='web' to='192.0.2.7'",
            &["ip saddr { 192.0.2.7/32 } sctp sport 3868-3869 @th,96,8 != 1 accept"],
        ),
        ("from='web' to='web'", &[]),
    ] {
        assert_eq!(opened(&format!("<allow {ends} sctp='3868-3869'/>")), lines);
    }
}

fn long_form(source: &str, target: &str, rest: &str) -> String {
    format!(
        "<rules><network_permission><source_ScID>{source}</source_ScID><target_ScID>{target}</target_ScID>{rest}\
         </network_permission></rules>"
    )
}

#[test]
fn a_rule_from_outside_opens_its_ports_to_its_sources() {
    assert_eq!(
        opened(
            "<allow from='outside' to='web' tcp='443'/>\
             <allow from='192.0.2.0/24 2001:db8::1' to='web' udp='5000-5009' icmp='echo'/>\
             <allow from='192.0.2.7' to='default' udp='5000-5009'/>"
        ),
        [
            "ip saddr { 0.0.0.0/0 } tcp dport 443 accept",
            "ip6 saddr { ::/0 } tcp dport 443 accept",
            "ip saddr { 192.0.2.0/24 } icmp type echo-request accept",
            "ip6 saddr { 2001:db8::1/128 } icmpv6 type echo-request accept",
            "ip saddr { 192.0.2.0/24 } udp dport 5000-5009 accept",
            "ip6 saddr { 2001:db8::1/128 } udp dport 5000-5009 accept",
        ]
    );
    assert_eq!(opened("<allow from='outside' to='web'/>").len(), 4);
}

#[test]
fn denies_outbound_rules_and_rules_between_zones_open_nothing() {
    let rules = "<deny from='outside' to='web' tcp='80'/><allow from='web' to='outside'/>\
                 <allow from='web' to='192.0.2.53' udp='53'/><allow from='default' to='web'/>";
    assert_eq!(opened(rules), [""; 0]);
}

#[test]
fn receive_opens_a_source_port_and_multicast_opens_no_unicast() {
    let place = "<address>192.0.2.1</address><port>123</port>";
    assert_eq!(
        opened(&long_form(
            "web",
            "outside",
            &format!("{place}<grant>receive</grant>")
        )),
        ["ip saddr { 192.0.2.1/32 } udp sport 123 accept"]
    );
    assert_eq!(
        opened(&long_form(
            "outside",
            "web",
            &format!("{place}<grant>multicast</grant>")
        )),
        ["ip saddr { 192.0.2.1/32 } meta pkttype { broadcast, multicast } udp dport 123 accept"]
    );
}

#[test]
fn a_rule_opens_only_on_its_node_in_its_phase_and_until_it_expires() {
    const END: u64 = 1_893_456_000;
    for port in ["", "<port>80</port>"] {
        let on = |node| {
            long_form(
                "outside",
                "web",
                &format!("<target_SnID>{node}</target_SnID>{port}<grant>connect</grant>"),
            )
        };
        assert_eq!([opened(&on(1)).len(), opened(&on(2)).len()], [2, 0]);
    }
    let rule = "<allow from='192.0.2.1' to='web' tcp='80' phase='execution' until='2030-01-01T00:00:00Z'/>";
    let count = |phase, time| opened_at(rule, Moment { phase, time }).len();
    let other = *Phase::ALL
        .iter()
        .find(|it| **it != Phase::Execution)
        .unwrap();
    assert_eq!(
        [
            count(Phase::Execution, END - 1),
            count(Phase::Execution, END),
            count(other, END - 1)
        ],
        [1, 0, 0]
    );
}

#[test]
fn members_are_the_maps_addresses_and_networks_without_unlisted_ones() {
    let node = |snid, addresses: &[&str], networks: &[&str]| v1::Node {
        snid,
        addresses: addresses.iter().map(ToString::to_string).collect(),
        networks: networks.iter().map(ToString::to_string).collect(),
        unlisted: vec!["203.0.113.9".to_owned()],
        ..v1::Node::default()
    };
    let map = v1::NodeMap {
        version: 1,
        self_snid: 1,
        nodes: vec![
            node(1, &["10.0.0.1", "fd00::1"], &["10.8.0.0/24"]),
            node(2, &["10.8.0.7"], &["10.9.0.0/24"]),
        ],
        network: Some(v1::NetworkSettings {
            tunnel_port: 7440,
            probe_port: 7435,
            ..Default::default()
        }),
    };
    let text = table(
        "",
        Moment::FIRST,
        Some(&NodeMap::read(&map, 1).unwrap()),
        true,
    );
    for line in [
        "elements = { 10.0.0.1/32, 10.8.0.0/24, 10.9.0.0/24 }",
        "elements = { fd00::1/128 }",
        "elements = { 10.8.0.0/24, 172.17.0.0/16 }",
        "tcp dport { 22, 7430 } accept",
        "udp dport { 7435, 7440, 7441 } accept",
    ] {
        assert!(
            text.lines().any(|it| it == line),
            "{line} is not in\n{text}"
        );
    }
    assert!(!text.contains("203.0.113.9"));
}

#[test]
fn only_an_enforcing_policy_drops() {
    let drops = |enforcing| {
        table("", Moment::FIRST, None, enforcing)
            .lines()
            .any(|line| line.ends_with(" drop"))
    };
    assert_eq!([drops(true), drops(false)], [true, false]);
}

#[tokio::test]
async fn nft_runs_only_if_there_may_be_a_table_and_its_failure_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let (program, marker) = (
        directory.path().join("nft"),
        directory.path().join("run/perimeter"),
    );
    let start = || Table::new(&program, TABLE, Some(marker.clone()));

    let mut table = start();
    let error = table.ensure("").await.unwrap_err().to_string();
    assert!(error.contains("nftables package"), "{error}");
    table.remove().await.unwrap();

    fs::write(
        &program,
        "#!/bin/sh\necho 'Error: not supported' >&2\nexit 1\n",
    )
    .unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    start().remove().await.unwrap();
    start().ensure("").await.unwrap_err();
    // A restarted manager finds the marker file, which says that the nftables table may exist.
    let error = start().remove().await.unwrap_err().to_string();
    assert_eq!(error, "nft failed: Error: not supported");
}

/// The rules for addresses in the table of a node that has booted without the module.
fn without_module(settings: &str, rules: &str) -> Option<Vec<String>> {
    let xml =
        format!("<DSP xmlns='{NAMESPACE}' {settings}><zone name='web' ScID='10'/>{rules}</DSP>");
    let policy = dsp_schema::Policy::parse("policy.xml", xml.as_bytes()).unwrap();
    let input = CompileInput {
        cluster_uuid: [0; 16],
        version: 1,
    };
    let bytes = policy.compile(&input).unwrap();
    let image = Image::validate(&bytes).unwrap();
    let table = fallback::definition(Some(&image), 1, Moment::FIRST, &BTreeSet::from([22]))?;
    let rules = table.lines().filter(|line| line.starts_with("ip saddr {"));
    Some(rules.map(str::to_owned).collect())
}

#[test]
fn without_the_module_only_the_rules_of_default_count_and_its_denies_come_first() {
    let deny = "<deny from='192.0.2.7' to='default' tcp='443'/>";
    let denied = "ip saddr { 192.0.2.7/32 } tcp dport 443 counter name refused drop";
    let rules = format!(
        "<allow from='outside' to='default' tcp='443'/><allow from='outside' to='web'/>{deny}"
    );
    assert_eq!(
        without_module("mode='enforcing'", &rules).unwrap(),
        [denied, "ip saddr { 0.0.0.0/0 } tcp dport 443 accept"]
    );
    assert_eq!(without_module("mode='permissive'", &rules), None);
    let allowing = "mode='enforcing' default='allow'";
    assert_eq!(without_module(allowing, ""), None);
    assert_eq!(
        without_module(allowing, deny).unwrap(),
        [denied, "ip saddr { 0.0.0.0/0 } meta l4proto 0-255 accept"]
    );
    let damaged = fallback::definition(None, 1, Moment::FIRST, &BTreeSet::from([22])).unwrap();
    assert!(damaged.contains("tcp dport { 22 } accept") && !damaged.contains("ip saddr {"));
}
