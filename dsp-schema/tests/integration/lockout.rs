// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows which policies cut off a fail-safe port and which do not, and which rule is blamed.

use dsp_schema::Policy;
use dsp_schema::analysis::{Compiled, CutOff, cut_off};

/// The current time in these tests: 2026-12-01.
const NOW: u64 = 1_796_083_200;

fn policy(mode: &str, rules: &str) -> Compiled {
    let text = format!(
        "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"{mode}\"><contexts><context ScID=\"10\" name=\"shop\"/></contexts>\
         <nodes><node SnID=\"1\" name=\"gate\"/></nodes><rules>{rules}</rules></DSP>"
    );
    Compiled::of(Policy::parse("policy", text.as_bytes()).unwrap()).unwrap()
}

fn cut_off_ports(new: &str, in_force: Option<&str>) -> Vec<CutOff> {
    let (new, before) = (
        policy("enforcing", new),
        in_force.map(|rules| policy("enforcing", rules)),
    );
    let found = cut_off(
        (&new, "new.xml"),
        before.as_ref().map(|before| (before, "policy 3")),
        &[22],
        NOW,
    );
    // The lockout check finds the same ports from the images alone, but without the names that the documents give.
    let unread = |policy: &Compiled| Compiled::of_image(policy.image().to_vec(), &[22]).unwrap();
    let (new, before) = (unread(&new), before.as_ref().map(unread));
    let before = before.as_ref().map(|before| (before, "policy 3"));
    let unread = cut_off((&new, "new.xml"), before, &[22], NOW);
    assert_eq!(unread.len(), found.len(), "{unread:?}, {found:?}");
    found
}

const FROM_OUTSIDE: &str = "<network_permission id=\"ssh\"><source_ScID>outside</source_ScID><target_ScID>default</target_ScID>\
                            <port>22</port><grant>connect</grant></network_permission>";
const AMONG_NODES: &str = "<network_permission><source_ScID>default</source_ScID><target_ScID>default</target_ScID>\
                           <grant>connect</grant></network_permission>";

fn at_the_gate() -> String {
    FROM_OUTSIDE.replace("<port>", "<target_SnID>gate</target_SnID><port>")
}

#[test]
fn a_first_policy_has_to_leave_the_port_open() {
    assert_eq!(cut_off_ports(FROM_OUTSIDE, None), []);
    let found = cut_off_ports("", None);
    let [cut] = found.as_slice() else {
        panic!("{found:?}")
    };
    assert_eq!(
        cut.to_string(),
        "TCP port 22 on every node: denied: no rule grants it"
    );
    // The proposed rule fixes the problem.
    let rule = cut.rule.as_ref().unwrap();
    assert_eq!(cut_off_ports(rule, None), []);
    let permissive = policy("permissive", "");
    assert_eq!(cut_off((&permissive, "new.xml"), None, &[22], NOW), []);
    assert_eq!(
        cut_off_ports(&FROM_OUTSIDE.replace("22", "23"), None).len(),
        1
    );
}

#[test]
fn a_node_may_be_reached_by_way_of_another() {
    let by_the_gate = at_the_gate() + AMONG_NODES;
    assert_eq!(cut_off_ports(&by_the_gate, None), []);
    let found = cut_off_ports(&at_the_gate(), Some(&by_the_gate));
    assert_eq!(found.len(), 1);
    assert!(found[0].nodes == "node 2-65535", "{found:?}");
    // If no node is reachable from outside, none is reachable through another node.
    assert_eq!(cut_off_ports(AMONG_NODES, None)[0].nodes, "every node");
}

#[test]
fn a_port_that_the_active_policy_denies_is_not_cut_off() {
    assert_eq!(cut_off_ports("", Some("")), []);
    assert_eq!(cut_off_ports("", Some(AMONG_NODES)), []);
    let found = cut_off_ports("", Some(FROM_OUTSIDE));
    let was = "policy 3 allows it by network_permission \"ssh\" (policy 3:1)";
    assert_eq!(found[0].was.as_deref(), Some(was));
}

#[test]
fn a_deny_is_blamed_and_a_narrower_grant_is_not() {
    let banned = "<network_permission id=\"shut\"><source_ScID>outside</source_ScID><target_ScID>default</target_ScID>\
                  <deny>connect</deny></network_permission>";
    let found = cut_off_ports(&format!("{FROM_OUTSIDE}{banned}"), Some(FROM_OUTSIDE));
    assert!(
        found[0]
            .why
            .contains("denied by network_permission \"shut\" (new.xml:1)"),
        "{found:?}"
    );
    assert_eq!(found[0].rule, None);
    let narrow = FROM_OUTSIDE.replace("<port>", "<address>192.0.2.0/24</address><port>");
    assert_eq!(cut_off_ports(&narrow, Some(FROM_OUTSIDE)), []);
}

#[test]
fn a_label_of_the_port_takes_it_from_its_program() {
    let label = "<socket_label><protocol>tcp</protocol><port>22</port><new_ScID>shop</new_ScID></socket_label>";
    let labelled = format!("{FROM_OUTSIDE}{label}");
    assert_eq!(cut_off_ports(&labelled, Some(FROM_OUTSIDE)).len(), 1);
    let reached = FROM_OUTSIDE
        .replace("default", "shop")
        .replace("\"ssh\"", "\"shop-ssh\"");
    let used = "<socket_permission><source_ScID>default</source_ScID><target_ScID>shop</target_ScID>\
                <grant>send receive</grant></socket_permission>";
    assert_eq!(
        cut_off_ports(&format!("{labelled}{reached}"), Some(FROM_OUTSIDE)).len(),
        1
    );
    assert_eq!(
        cut_off_ports(&format!("{labelled}{reached}{used}"), Some(FROM_OUTSIDE)),
        []
    );
}

#[test]
fn a_grant_that_expires_or_applies_in_one_phase_only_cuts_off() {
    let limited = |by: &str| {
        FROM_OUTSIDE.replace("<network_permission", &format!("<network_permission {by}"))
    };
    for by in [
        "until=\"2026-01-01T00:00:00Z\"",
        "until=\"2027-01-01T00:00:00Z\"",
        "phase=\"installation\"",
    ] {
        assert_eq!(
            cut_off_ports(&limited(by), Some(FROM_OUTSIDE)).len(),
            1,
            "{by}"
        );
        // An access that would expire anyway is not blamed on the new policy.
        assert_eq!(cut_off_ports(&limited(by), Some(&limited(by))), [], "{by}");
    }
    let staged = limited("stage=\"audit\"");
    assert_eq!(cut_off_ports(&staged, Some(FROM_OUTSIDE)), []);
}

#[test]
fn a_hop_between_nodes_needs_the_port() {
    let hop = |port: u16| {
        let rule = AMONG_NODES.replace("<grant>", &format!("<port>{port}</port><grant>"));
        at_the_gate() + &rule
    };
    let before = at_the_gate() + AMONG_NODES;
    assert_eq!(cut_off_ports(&hop(22), Some(&before)), []);
    let found = cut_off_ports(&hop(80), Some(&before));
    assert_eq!(found.len(), 1, "{found:?}");
}
