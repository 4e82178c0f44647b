// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The attribute `protocols` in `policy can`, `test`, `diff` and `learn`, and in `explain`.

use serde_json::{Value, json};

use crate::common::{run_with_files as run, shows};

const RULES: &str = r#"
  <allow id="pair" from="lb" to="lb" protocols="vrrp"/>
  <allow id="carrier" from="gw" to="192.0.2.0/24" protocols="sctp"/>
  <deny id="banned" from="192.0.2.9" to="gw"/>
"#;
const OUTSIDE: u32 = u32::MAX;

fn policy(rules: &str) -> String {
    format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" files="open">
  <zone name="lb" ScID="10"/><zone name="gw" ScID="20"/>{rules}</DSP>"#
    )
}

fn socket(zone: u32, protocol: &str) -> Value {
    json!({
        "reason": "no-permission", "class": "socket", "permission": "create_unmediated", "hook": "socket_create",
        "sscid": zone, "ssnid": 1, "tscid": zone, "tsnid": 1, "protocol": protocol,
    })
}

fn packet(protocol: &str, permission: &str, from: (u32, &str), to: (u32, &str)) -> Value {
    let node = |scid| u32::from(scid != OUTSIDE) + u32::from(scid == 2);
    json!({
        "reason": "no-permission", "class": "network", "permission": permission, "protocol": protocol,
        "sscid": from.0, "ssnid": node(from.0), "source_address": from.1,
        "tscid": to.0, "tsnid": node(to.0), "target_address": to.1,
    })
}

#[test]
fn can_and_test_answer_for_sockets_groups_nodes_and_addresses() {
    let policy = policy(RULES);
    for (question, code, text) in [
        ("lb vrrp", 0, r#"allowed by allow "pair" ("#),
        ("lb protocol:112 lb", 0, r#"allowed by allow "pair" ("#),
        ("lb vrrp outside:224.0.0.18", 0, "allowed by"),
        (
            "lb vrrp gw",
            1,
            r#"<allow from="lb" to="gw" protocols="vrrp"/>"#,
        ),
        (
            "lb gre",
            1,
            r#"this would allow it: <allow from="lb" to="lb" protocols="gre"/>"#,
        ),
        (
            "gw sctp outside:192.0.2.1",
            0,
            r#"allowed by allow "carrier" ("#,
        ),
        (
            "outside:192.0.2.1 sctp gw",
            1,
            r#"<allow from="192.0.2.1" to="gw" protocols="sctp"/>"#,
        ),
        (
            "gw sctp outside:192.0.2.0/24",
            1,
            r#"outside (192.0.2.9): denied by deny "banned" ("#,
        ),
        (
            "default sctp outside",
            0,
            "the sockets of default are not checked",
        ),
    ] {
        let words = ["policy", "can"].into_iter().chain(question.split(' '));
        let run = run(&Vec::from_iter(words.chain(["--policy"])), &[&policy]);
        shows(&run.ends(code).stdout, &[text]);
    }
    let test = |expectations| run(&["policy", "test", "--policy"], &[&policy, expectations]);
    let all = "allow lb vrrp lb phase execution\ndeny gw vrrp at 2030-01-01T00:00:00Z\ndeny lb connect outside";
    shows(&test(all).ends(0).stdout, &["3 passed, 0 failed"]);
    shows(
        &test("deny lb vrrp").ends(1).stdout,
        &["0 passed, 1 failed"],
    );
    for invalid in [
        "deny lb protocol:6 lb",
        "deny lb vrrp gw port 80",
        "deny outside gre",
    ] {
        assert!(test(invalid).code > 1, "{invalid}");
    }
}

#[test]
fn diff_names_each_protocol_and_far_end() {
    let (old, new) = (policy(""), policy(RULES));
    shows(
        &run(&["policy", "diff"], &[&old, &new]).ends(1).stdout,
        &[
            "+ lb may now create vrrp sockets and send to groups (protocol)",
            "+ lb may now exchange vrrp with nodes (protocol)",
            "+ gw may now open sctp associations to outside (192.0.2.0/29, 192.0.2.8, ",
            "4 allowed, 0 denied",
        ],
    );
    let changes = run(&["--json", "policy", "diff"], &[&new, &old])
        .ends(1)
        .json();
    let change = &changes["changes"][0];
    assert_eq!(
        [&change["kind"], &change["protocol"], &change["now"]],
        ["protocol", "vrrp", "denied"]
    );
    run(&["policy", "diff"], &[&new, &new.replace("vrrp", "112")]).ends(0);
}

#[test]
fn explain_proposes_protocols_and_not_raw_sockets() {
    let explain = |rules, event: &str| {
        run(&["explain", event, "--policy"], &[&policy(rules)])
            .ends(0)
            .stdout
    };
    let (lb, node, peer) = ((10, "10.0.0.1"), (2, "10.0.0.2"), (OUTSIDE, "192.0.2.9"));
    let pair = r#"<allow from="lb" to="lb" protocols="vrrp"/>"#;
    for (event, rule) in [
        (socket(10, "vrrp"), pair),
        (
            packet("112", "multicast", lb, (OUTSIDE, "224.0.0.18")),
            pair,
        ),
        (packet("vrrp", "multicast", node, lb), pair),
        (
            packet("sctp", "connect", node, lb),
            r#"<allow from="default" to="lb" protocols="sctp"/>"#,
        ),
        (
            packet("200", "send", lb, peer),
            r#"<allow from="lb" to="192.0.2.9" protocols="200"/>"#,
        ),
        (socket(10, ""), r#"kernel="create_unmediated""#),
    ] {
        shows(&explain("", &event.to_string()), &[rule]);
    }
    let line = "dsm: denied sscid=20 ssnid=1 tscid=outside tsnid=0 ip-132 10.0.0.1:0 -> 192.0.2.9:0 perm=connect \
                reason=denied-by-rule hook=local_out pid=7 comm=gw rule=5 policy=0 class=network id=1-0badcafe-5";
    shows(
        &explain(RULES, line),
        &["network connect, sctp", r#"remove or narrow deny "banned""#],
    );
    shows(
        &explain(RULES, &line.replace("2.9:0", "2.8:0")),
        &[r#"would allow it: allowed by allow "carrier""#],
    );
}

#[test]
fn learn_proposes_one_rule_for_each_far_end() {
    let learn = |rules, events: &[Value]| {
        let lines = Vec::from_iter(events.iter().map(Value::to_string)).join("\n");
        run(
            &["--json", "policy", "learn", "--policy"],
            &[&policy(rules), &lines],
        )
        .ends(0)
        .json()
    };
    let (lb, gw, node, peer) = (
        (10, "10.0.0.1"),
        (20, "10.0.0.1"),
        (2, "10.0.0.2"),
        (OUTSIDE, "192.0.2.9"),
    );
    let events = [
        socket(10, "vrrp"),
        socket(10, "ah"),
        socket(10, ""),
        packet("vrrp", "multicast", lb, (OUTSIDE, "224.0.0.18")),
        packet("vrrp", "multicast", node, lb),
        socket(20, "sctp"),
        packet("sctp", "send", gw, peer),
        packet("sctp", "connect", peer, gw),
        packet("sctp", "send", peer, gw),
    ];
    let learned = learn("", &events);
    let rules = learned["rules"].as_array().unwrap().iter();
    assert_eq!(
        Vec::from_iter(rules.map(|it| it["xml"].as_str().unwrap().split(", by").next().unwrap())),
        [
            r#"<allow from="192.0.2.9" to="gw" protocols="sctp" comment="learned: seen 4 times"#,
            r#"<allow from="lb" to="lb" protocols="ah vrrp" comment="learned: seen 4 times"#,
        ]
    );
    shows(
        learned["left_out"][0]["why"].as_str().unwrap(),
        &["vrrp and net_admin"],
    );
    let document = learned["document"].as_str().unwrap();
    let expected =
        "allow lb vrrp lb\nallow outside:192.0.2.9 sctp gw\ndeny gw sctp outside\ndeny gw vrrp";
    run(&["policy", "test", "--policy"], &[document, expected]).ends(0);

    let again = learn(RULES, &events);
    shows(
        &again["left_out"].to_string(),
        &["explicitly denied by deny"],
    );
    assert_eq!(again["seen"]["allowed"], 4);
    let first = learn(r#"<deny from="192.0.2.0/24" to="gw"/>"#, &events[6..]);
    assert_eq!(
        first["rules"],
        json!([]),
        "the deny would override the zone's first grant"
    );
    // Without VRRP, a socket that no protocol names still needs the permission.
    shows(
        &learn("", &[socket(20, "")])["rules"].to_string(),
        &[r#"kernel=\"create_unmediated\""#],
    );
}
