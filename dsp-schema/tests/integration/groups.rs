// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows that a group stands for its members wherever a rule may name one: the document's rule decides each
//! combination, and a deny overrides a grant. Invalid groups are reported, and an oversized rule is refused before
//! anything is expanded. Each refused case is paired with an accepted one.

use crate::support::documents::access;
use dsi_engine::image::Image;
use dsi_engine::outside::Address;
use dsi_engine::{Peer, ProcessPermission, Remote, ScId, SnId, SocketPermission, SystemPermission};
use dsp_schema::analysis::{Compiled, Verdict};
use dsp_schema::{CompileInput, Policy, diagnostics};

const INPUT: CompileInput = CompileInput {
    cluster_uuid: [7; 16],
    version: 1,
};

/// A document with the contexts on line 2, the nodes on line 3, and the rules on line 4.
fn document(contexts: &str, rules: &str) -> String {
    format!(
        "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\">\n<contexts>{contexts}</contexts>\n\
         <nodes><group name=\"edge\">munster 7-8</group><node SnID=\"1\" name=\"munster\"/>\
         <group name=\"lone\">munster</group></nodes>\n<rules>{rules}</rules>\n</DSP>\n"
    )
}

const CONTEXTS: &str = "<group name=\"everyone\">operators tenants</group>\
    <group name=\"operators\">phonemania 20</group>\
    <context ScID=\"10\" name=\"phonemania\"/><context ScID=\"20\" name=\"ringbell\"/>\
    <context ScID=\"1000-1999\" name=\"tenants\"/><group name=\"alone\">20</group>";

fn image(rules: &str) -> Vec<u8> {
    let text = document(CONTEXTS, rules);
    let dsp =
        Policy::parse("policy.xml", text.as_bytes()).unwrap_or_else(|faults| panic!("{faults}"));
    dsp.compile(&INPUT).unwrap()
}

fn group(name: &str, members: &str) -> String {
    format!("<group name=\"{name}\">{members}</group>")
}

/// Asserts that a document has exactly one error, with this code and text, and returns the rendered error.
#[track_caller]
fn one(contexts: &str, rules: &str, code: &str, text: &str) -> String {
    let document = document(contexts, rules);
    let faults = match Policy::parse("policy.xml", document.as_bytes()) {
        Ok(_) => panic!("accepted:\n{document}"),
        Err(faults) => faults,
    };
    let found: Vec<_> = faults
        .reports()
        .map(|fault| (fault.code, &document[fault.span.clone()]))
        .collect();
    assert_eq!(found, [(code, text)], "{faults}");
    diagnostics::render(&faults, false)
}

fn network(source: &str, target: &str, rest: &str) -> String {
    format!(
        "<network_permission><source_ScID>{source}</source_ScID><target_ScID>{target}</target_ScID>{rest}</network_permission>"
    )
}

fn transition(parent: &str, binary: &str, new: &str) -> String {
    format!(
        "<transition><parent_ScID>{parent}</parent_ScID><binary_ScID>{binary}</binary_ScID><new_ScID>{new}</new_ScID></transition>"
    )
}

fn peer(scid: u32, snid: u32) -> Peer {
    Peer {
        scid: ScId(scid),
        snid: SnId::node(snid).unwrap(),
    }
}

const SOMEWHERE: Remote = Remote {
    address: Address(0, 0xFFFF_C000_0201),
    port: 7000,
    own_port: 7000,
};

#[test]
fn a_rule_of_groups_is_about_each_combination_and_keeps_its_number() {
    let bytes = image(&format!(
        "{}{}",
        network("default", "default", "<grant>send</grant>"),
        network(
            "everyone",
            "operators",
            "<source_SnID>edge</source_SnID><grant>connect</grant>"
        )
    ));
    let image = Image::validate(&bytes).unwrap();
    assert_eq!(image.meta().rules(), 2);
    let connect = |from: Peer, to: Peer| image.policy().network_connect(from, to, &SOMEWHERE);
    for source in [10, 20, 1000, 1500, 1999] {
        for target in [10, 20] {
            // A rule from a group to the same group also covers each member's traffic to itself.
            let decision = connect(peer(source, 7), peer(target, 3));
            assert!(decision.permit, "{source} to {target}");
            assert_eq!(decision.rule, 2);
            assert!(
                !connect(peer(source, 9), peer(target, 3)).permit,
                "node 9 is not of edge"
            );
        }
    }
    assert!(
        !connect(peer(10, 7), peer(1000, 3)).permit,
        "tenants are no operators"
    );
    assert!(!connect(peer(2, 7), peer(10, 3)).permit);
}

#[test]
fn a_group_may_stand_in_every_rule() {
    let bytes = image(&format!(
        "<socket_permission><source_ScID>operators</source_ScID><source_SnID>edge</source_SnID>\
         <target_ScID>tenants</target_ScID><grant>bind</grant></socket_permission>\
         <process_permission><source_ScID>default</source_ScID><target_ScID>everyone</target_ScID>\
         <grant>signal</grant></process_permission>\
         <system_permission><source_ScID>operators</source_ScID><source_SnID>edge</source_SnID>\
         <grant>net_admin</grant></system_permission>\
         <hosting><SnID>edge</SnID><ScID>operators</ScID></hosting>\
         {}{}",
        transition("operators", "tenants", "phonemania"),
        network(
            "outside",
            "tenants",
            "<target_SnID>edge</target_SnID><address>192.0.2.0/24</address><port>443</port><grant>connect</grant>"
        ),
    ));
    let image = Image::validate(&bytes).unwrap();
    let policy = image.policy();
    let node = |n| SnId::node(n).unwrap();
    for (snid, permit) in [(1, true), (8, true), (9, false)] {
        let socket = policy.socket(ScId(20), node(snid), ScId(1999), SocketPermission::Bind);
        let system = policy.system(ScId(10), node(snid), SystemPermission::NetAdmin);
        assert_eq!(
            (socket.permit, system.permit),
            (permit, permit),
            "node {snid}"
        );
        assert_eq!(policy.hosting(node(snid), ScId(10)).permit, permit);
        let remote = Remote {
            own_port: 443,
            ..SOMEWHERE
        };
        assert_eq!(
            policy
                .network_connect(Peer::OUTSIDE, peer(1234, snid), &remote)
                .permit,
            permit
        );
    }
    assert!(
        policy
            .process(ScId(2), node(1), ScId(1001), ProcessPermission::Signal)
            .permit
    );
    assert!(
        !policy
            .process(ScId(10), node(1), ScId(1001), ProcessPermission::Signal)
            .permit
    );
    assert!(
        policy.hosting(node(9), ScId(1000)).permit,
        "no rule restricts the tenants"
    );
    let became = policy.transition(ScId(20), ScId(1777));
    assert_eq!((became.decision.permit, became.scid), (true, ScId(10)));
    assert!(!policy.transition(ScId(20), ScId(10)).decision.permit);
}

#[test]
fn a_deny_of_one_zone_is_an_exception_to_its_group_and_the_same_things_contradict() {
    let all = network("everyone", "ringbell", "<grant>send</grant>");
    let bytes = image(&format!(
        "{all}{}",
        network("1500", "ringbell", "<deny>send</deny>")
    ));
    let image = Image::validate(&bytes).unwrap();
    let send = |scid| {
        image
            .policy()
            .network_datagram(peer(scid, 1), peer(20, 1), &SOMEWHERE)
    };
    assert!(send(1499).permit && send(1501).permit);
    assert_eq!((send(1500).permit, send(1500).rule), (false, 2));
    // A deny of the group also overrides a grant of one zone. The order and breadth of rules do not matter.
    let deny = network("everyone", "ringbell", "<deny>send</deny>");
    let one_granted = self::image(&format!(
        "{}{deny}",
        network("1500", "ringbell", "<grant>send</grant>")
    ));
    let one_granted = Image::validate(&one_granted).unwrap();
    let decision = one_granted
        .policy()
        .network_datagram(peer(1500, 1), peer(20, 1), &SOMEWHERE);
    assert_eq!((decision.permit, decision.rule), (false, 2));

    // A grant and a deny of the same zones contradict each other, even if they use different names for the zones.
    let rules = format!("{all}{}", network("everyone", "alone", "<deny>send</deny>"));
    let message = one(CONTEXTS, &rules, "grant-and-deny", "network_permission");
    assert!(message.contains("send is granted and denied"), "{message}");
    let node = |name: &str, said: &str| {
        format!(
            "<system_permission><source_ScID>10</source_ScID><source_SnID>{name}</source_SnID>{said}</system_permission>"
        )
    };
    let rules = format!(
        "{}{}",
        node("lone", "<grant>bpf</grant>"),
        node("1", "<deny>bpf</deny>")
    );
    one(CONTEXTS, &rules, "grant-and-deny", "system_permission");
    self::image(&format!(
        "{}{}",
        node("edge", "<grant>bpf</grant>"),
        node("1", "<deny>bpf</deny>")
    ));
}

#[test]
fn transitions_of_groups_contradict_wherever_they_overlap() {
    let everyone = transition("everyone", "ringbell", "ringbell");
    let rules = format!("{everyone}{}", transition("1500", "20", "phonemania"));
    let message = one(CONTEXTS, &rules, "two-transitions", "transition");
    assert!(message.contains("a process of ScID 1500"), "{message}");
    image(&format!(
        "{everyone}{}",
        transition("1500", "20", "ringbell")
    ));
    image(&format!(
        "{everyone}{}",
        transition("default", "20", "phonemania")
    ));
}

#[test]
fn a_group_cannot_contain_itself_and_its_members_must_be_declared() {
    let a = "<context ScID=\"10\" name=\"ten\"/><context ScID=\"20-29\" name=\"twenties\"/><context ScID=\"30\" name=\"thirty\"/>";
    let message = one(
        &format!(
            "{a}{}{}{}",
            group("x", "10 y"),
            group("y", "z"),
            group("z", "20 x")
        ),
        "",
        "group-cycle",
        "x",
    );
    assert!(
        message.contains("a group contains itself: x > y > z > x"),
        "{message}"
    );
    one(&group("x", "x default"), "", "group-cycle", "x");
    let message = one(
        &format!("{a}{}", group("x", "ten twentys")),
        "",
        "unknown-name",
        "twentys",
    );
    assert!(message.contains("did you mean twenties?"), "{message}");
    let message = one(
        &format!("{a}{}", group("x", "ten 15-25")),
        "",
        "undeclared-ScID",
        "15-25",
    );
    assert!(message.contains("15"), "{message}");
    one(
        &format!("{a}{}", group("x", "20-30 31")),
        "",
        "undeclared-ScID",
        "31",
    );
    one(
        &format!("{a}{}", group("x", "outside")),
        "",
        "outside-not-allowed",
        "outside",
    );
    one(&format!("{a}{}", group("x", "1")), "", "reserved-ScID", "1");
    let message = one(
        &format!("{a}{}", group("x", "29-20")),
        "",
        "range-reversed",
        "29-20",
    );
    assert!(message.contains("write 20-29"), "{message}");
    one(
        &format!("{a}{}", group("outside", "10")),
        "",
        "reserved-name",
        "outside",
    );
    one(
        &format!("{a}{}", group("ten", "10")),
        "",
        "redeclared",
        "ten",
    );
    one(&format!("{a}{}", group("x", "")), "", "empty", "group");
    // Neither a group that is included twice nor deep nesting is a cycle.
    let mut chain = format!(
        "{a}{}{}{}",
        group("x", "y z"),
        group("y", "z 20-30"),
        group("z", "default ten")
    );
    for n in 0..20_000 {
        chain += &group(&format!("g{n}"), &format!("g{}", n + 1));
    }
    chain += &group("g20000", "x");
    let dsp = Policy::parse("policy.xml", document(&chain, "").as_bytes())
        .unwrap_or_else(|f| panic!("{f}"));
    let first = dsp.groups.iter().find(|group| group.name == "g0").unwrap();
    assert_eq!(
        first.members.iter().map(|z| z.0).collect::<Vec<_>>(),
        [&[2, 10][..], &(20..=30).collect::<Vec<_>>()].concat()
    );
}

#[test]
fn groups_are_counted_as_they_are_copied() {
    let ids = |step: u32, count: u32| {
        let ids = (0..count).map(|n| (10_000 + n * step).to_string());
        ids.collect::<Vec<_>>().join(" ")
    };
    let all = "<context ScID=\"10000-90000\" name=\"all\"/>";
    let big = group("big", &ids(2, 20_000));
    // A member that a group names again is not copied again.
    let twice = group("x", &"big ".repeat(200_000));
    let text = document(&format!("{all}{big}{twice}"), "");
    let dsp = Policy::parse("policy.xml", text.as_bytes()).unwrap_or_else(|f| panic!("{f}"));
    assert_eq!(dsp.groups[1].members.count(), 20_000);
    // A group's ranges are copied into each group that includes it, and identical copies still count toward the limit.
    // Here one group includes 300 others.
    let names = |count: usize| {
        let groups: String = (0..count).map(|n| group(&format!("g{n}"), "big")).collect();
        let names: Vec<_> = (0..count).map(|n| format!("g{n}")).collect();
        format!("{all}{big}{groups}{}", group("x", &names.join(" ")))
    };
    let text = document(&names(90), "");
    Policy::parse("policy.xml", text.as_bytes()).unwrap_or_else(|f| panic!("{f}"));
    let faults = Policy::parse("policy.xml", document(&names(120), "").as_bytes()).unwrap_err();
    let codes: Vec<_> = faults.reports().map(|fault| fault.code).collect();
    assert_eq!(codes, ["groups-too-large"]);
}

#[test]
fn a_long_cycle_is_reported_only_in_part() {
    let mut chain = String::new();
    for n in 0..3000 {
        chain += &group(&format!("g{n}"), &format!("g0 g{} g0", n + 1));
    }
    chain += &group("g3000", "g0");
    let faults = Policy::parse("policy.xml", document(&chain, "").as_bytes()).unwrap_err();
    let mut before = 0;
    for fault in faults.reports() {
        let path = fault.message.strip_prefix("a group contains itself: ");
        let path = Vec::from_iter(path.unwrap().split(" > "));
        assert!(path.len() <= 16, "{path:?}");
        assert_eq!((path[0], path[path.len() - 1]), ("g0", "g0"));
        let line = document(&chain, "");
        let group = line[..fault.span.start].matches("<group").count();
        assert!(group > before, "one for each group that holds g0");
        before = group;
    }
    let message = diagnostics::render(&faults, false);
    assert!(message.contains("itself: g0 > g1 > g0\n"), "{message}");
    assert!(message.contains("g12 > ... > g50 > g0\n"), "{message}");
}

#[test]
fn a_range_declares_all_of_its_zones() {
    let dsp = Policy::parse("policy.xml", document(CONTEXTS, "").as_bytes()).unwrap();
    let names = dsp.names();
    assert!(names.declares(1500));
    assert_eq!(
        (names.context(1500), names.spell_context(1500)),
        (None, "1500".to_owned())
    );
    assert!(!names.declares(2000));
    let message = one(
        &format!("{CONTEXTS}<context ScID=\"1500-2500\" name=\"guests\"/>"),
        "",
        "overlapping-ScIDs",
        "1500-2500",
    );
    assert!(
        message.contains("ScID 1500 is already declared as tenants"),
        "{message}"
    );
    one(
        &format!("{CONTEXTS}<context ScID=\"1999\" name=\"guest\"/>"),
        "",
        "overlapping-ScIDs",
        "1999",
    );
    one(
        "<context ScID=\"2-5\" name=\"few\"/>",
        "",
        "overlapping-ScIDs",
        "2-5",
    );
    one(
        "<context ScID=\"9-5\" name=\"few\"/>",
        "",
        "range-reversed",
        "9-5",
    );
    one(
        "<context ScID=\"1-5\" name=\"few\"/>",
        "",
        "reserved-ScID",
        "1-5",
    );
    image(&transition("default", "1999", "1000"));
    // The greatest range there can be costs nothing as long as no rule names it.
    let all = "<context ScID=\"3-4294967294\" name=\"all\"/>";
    Policy::parse(
        "policy.xml",
        document(all, &transition("2", "4000000000", "3")).as_bytes(),
    )
    .unwrap();
}

#[test]
fn what_has_to_be_one_zone_cannot_be_a_group() {
    let message = one(
        CONTEXTS,
        &transition("default", "tenants", "tenants"),
        "several-zones",
        "tenants",
    );
    assert!(
        message.contains("expected one zone, but tenants has 1000"),
        "{message}"
    );
    image(&transition("default", "tenants", "1000"));
    image(&transition("default", "tenants", "alone"));
    let text = document(
        CONTEXTS,
        &network("operators", "tenants", "<grant>connect</grant>"),
    );
    let policy = Compiled::of(Policy::parse("policy.xml", text.as_bytes()).unwrap()).unwrap();
    let members = policy.queries("question", "operators network:connect 1500");
    assert_eq!(members.unwrap().len(), 2);
    let message = policy
        .queries("question", "edge host ringbell")
        .unwrap_err()
        .to_string();
    assert!(message.contains("one node, but edge has 3"), "{message}");
    let asked = access(&policy, "phonemania network:connect 1500");
    assert_eq!(policy.answer(&asked).verdict(), Verdict::Allowed);
    let refused = access(&policy, "1500 network:connect phonemania");
    assert_eq!(policy.answer(&refused).verdict(), Verdict::Denied);
    assert_eq!(
        policy.remedy(&refused).unwrap(),
        "<network_permission><source_ScID>1500</source_ScID><target_ScID>phonemania</target_ScID>\
         <grant>connect</grant></network_permission>"
    );
}

#[test]
fn an_oversized_rule_is_refused_before_it_is_expanded() {
    let contexts = "<context ScID=\"10-2009\" name=\"some\"/><context ScID=\"5000-4294967294\" name=\"rest\"/>";
    let message = one(
        contexts,
        &network(
            "rest",
            "rest",
            "<source_SnID>edge</source_SnID><grant>send</grant>",
        ),
        "too-many-entries",
        "network_permission",
    );
    assert!(
        message.contains("4294962295 x 3 x 4294962295 = "),
        "{message}"
    );
    assert!(message.contains("the limit is 33554432 bytes"), "{message}");
    // Each rule alone would fit, so the error names the rule that exceeds the limit. An oversized policy is not checked
    // for contradictions.
    let some = |permission: &str| {
        network(
            "some",
            "10",
            &format!("<target_SnID>edge</target_SnID><grant>{permission}</grant>"),
        )
    };
    let (first, second) = (
        network("some", "some", "<grant>send</grant>"),
        "<transition><parent_ScID>some</parent_ScID>\
        <binary_ScID>some</binary_ScID><new_ScID>10</new_ScID></transition>",
    );
    Policy::parse("policy.xml", document(contexts, &some("send")).as_bytes()).unwrap();
    one(
        &contexts.replace("2009", "1009"),
        &format!("{}{first}{}", some("connect"), second.repeat(5)),
        "too-many-entries",
        "transition",
    );
}
