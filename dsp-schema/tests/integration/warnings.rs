// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows which valid documents cause warnings. Each warning is paired with a similar document that causes none, and no
//! example causes any.

use dsp_schema::input::files::{File, pack};
use dsp_schema::{Policy, diagnostics};

/// A time in the summer of 2026.
const NOW: u64 = 1_782_000_000;

fn warnings_of(bytes: &[u8]) -> Vec<(&'static str, String)> {
    let document = Policy::parse("policy.xml", bytes);
    let dsp = document.unwrap_or_else(|faults| panic!("{faults}"));
    let Some(found) = dsp.warnings("policy.xml", bytes, NOW) else {
        return Vec::new();
    };
    let text = diagnostics::render(&found, false);
    assert!(
        text.contains("warning[") && !text.contains("error["),
        "{text}"
    );
    let source = found.source();
    found
        .reports()
        .map(|fault| (fault.code, source.text()[fault.span.clone()].to_owned()))
        .collect()
}

fn document(contexts: &str, rules: &str) -> String {
    format!(
        "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\"><contexts><context ScID=\"10\" name=\"ten\"/>\
         <context ScID=\"20\" name=\"twenty\"/><group name=\"both\">ten twenty</group>{contexts}</contexts>\
         <rules>{rules}<hosting><SnID>1</SnID><ScID>both</ScID></hosting></rules></DSP>"
    )
}

#[track_caller]
fn warned(contexts: &str, rules: &str, code: &str, text: &str) {
    let found = warnings_of(document(contexts, rules).as_bytes());
    assert_eq!(found, [(code, text.to_owned())]);
}

#[track_caller]
fn silent(contexts: &str, rules: &str) {
    assert_eq!(warnings_of(document(contexts, rules).as_bytes()), []);
}

fn network(source: &str, target: &str, said: &str) -> String {
    format!(
        "<network_permission><source_ScID>{source}</source_ScID><target_ScID>{target}</target_ScID>{said}</network_permission>"
    )
}

#[test]
fn unused_names_cause_warnings() {
    warned(
        "<context ScID=\"30\" name=\"idle\"/>",
        "",
        "unused-context",
        "idle",
    );
    warned(
        "<group name=\"idle\">10</group>",
        "",
        "unused-group",
        "idle",
    );
    silent(
        "<context ScID=\"30-39\" name=\"few\"/>",
        &network("35", "ten", "<grant>send</grant>"),
    );
    let outer = network("outer", "ten", "<grant>send</grant>");
    silent(
        "<group name=\"inner\">10</group><group name=\"outer\">inner 20</group>",
        &outer,
    );
}

#[test]
fn a_repeated_rule_is_found_behind_thousands_for_other_addresses() {
    let rule = |n: u32| {
        let address = std::net::Ipv4Addr::from_bits(0x1700_0000 + 2 * n);
        let said = format!("<address>{address}</address><grant>connect</grant>");
        network("ten", "outside", &said)
    };
    let rules = String::from_iter((0..4000).map(rule));
    silent("", &rules);
    warned(
        "",
        &(rules + &rule(3999)),
        "repeated-rule",
        "network_permission",
    );
}

#[test]
fn rules_that_decide_nothing() {
    let (grant, deny) = ("<grant>send connect</grant>", "<deny>send connect</deny>");
    let rules = network("both", "10", deny) + &network("20", "ten", grant);
    warned("", &rules, "shadowed-grant", "network_permission");
    // Only one of the two permissions is denied, or only one of the two zones: it is an exception.
    silent(
        "",
        &(network("both", "10", "<deny>send</deny>") + &network("20", "ten", grant)),
    );
    silent(
        "",
        &(network("20", "10", deny) + &network("both", "ten", grant)),
    );
    let rules = network("both", "10", grant) + &network("20", "ten", "<grant>send</grant>");
    warned("", &rules, "repeated-rule", "network_permission");
    silent(
        "",
        &(network("20", "ten", "<grant>send</grant>") + &network("both", "10", grant)),
    );
    let on = |node: u32, said: &str| {
        network(
            "10",
            "20",
            &format!("<source_SnID>{node}</source_SnID>{said}"),
        )
    };
    warned("", &on(2, grant), "unhosted", "network_permission");
    silent("", &on(1, grant));
    // A zone may receive on a node that may not host it.
    silent("", &on(2, "<grant>receive</grant>"));
}

#[test]
fn an_expired_rule_causes_a_warning() {
    let until = |time: &str| {
        let rule = network("10", "20", "<grant>send</grant>");
        rule.replacen('>', &format!(" until=\"{time}\">"), 1)
    };
    let first = "network_permission";
    warned("", &until("2026-06-21T00:00:00Z"), "ended-rule", first);
    silent("", &until("2026-06-21T00:00:01Z"));
}

#[test]
fn what_passes_between_operators() {
    let file = |name: &str, text: &str| File {
        name: name.to_owned(),
        bytes: text.as_bytes().to_vec(),
    };
    let policy = |main: &str, a: &str, b: &str| {
        let part =
            |rules: &str| format!("<part xmlns=\"urn:dsi:dsp:1\"><rules>{rules}</rules></part>");
        let text = document("", main).replacen(
            "<contexts>",
            "<includes><include href=\"a.xml\" contexts=\"10\"/><include href=\"b.xml\" contexts=\"20\"/></includes><contexts>",
            1,
        );
        warnings_of(&pack(&[
            file("policy.xml", &text),
            file("a.xml", &part(a)),
            file("b.xml", &part(b)),
        ]))
    };
    let rule = network("10", "20", "<grant>connect</grant>");
    let codes = |found: Vec<(&'static str, String)>| {
        found.into_iter().map(|(code, _)| code).collect::<Vec<_>>()
    };
    assert_eq!(codes(policy(&rule, "", "")), ["across-parts"]);
    assert_eq!(
        codes(policy(
            &network("both", "both", "<grant>connect</grant>"),
            "",
            ""
        )),
        ["across-parts"]
    );
    assert_eq!(
        codes(policy(
            &network("10", "10", "<grant>connect</grant>"),
            "",
            ""
        )),
        [""; 0]
    );
    assert_eq!(
        codes(policy(&network("10", "20", "<deny>connect</deny>"), "", "")),
        [""; 0]
    );
    assert_eq!(codes(policy("", &rule, "")), ["unanswered-grant"]);
    assert_eq!(codes(policy("", "", &rule)), ["unanswered-grant"]);
    assert_eq!(codes(policy("", &rule, &rule)), [""; 0]);
}

#[test]
fn the_examples_cause_no_warnings() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/");
    let read = |name: &str| std::fs::read(format!("{directory}{name}")).unwrap();
    for name in [
        "outside",
        "two-operators",
        "two-operators-changed",
        "two-operators-permissive",
    ] {
        assert_eq!(warnings_of(&read(&format!("{name}.xml"))), [], "{name}");
    }
    let files = ["main.xml", "phonemania.xml", "ringbell.xml", "tenderly.xml"].map(|name| File {
        name: name.to_owned(),
        bytes: read(&format!("three-operators/{name}")),
    });
    assert_eq!(warnings_of(&pack(&files)), []);
}

#[test]
fn the_policy_of_the_article_is_short() {
    let text = include_str!("../../examples/two-operators.xml");
    assert!(text.lines().count() < 60);
}

#[test]
fn a_rule_covers_another_only_where_and_when_it_holds() {
    let when = |condition: &str, said: &str| {
        network("10", "20", said).replacen('>', &format!(" {condition}>"), 1)
    };
    let (grant, deny) = ("<grant>send</grant>", "<deny>send</deny>");
    let (always, staged) = (network("10", "both", deny), "stage=\"audit\"");
    let until = |year| format!("until=\"{year}-01-01T00:00:00Z\"");
    let first = "network_permission";
    warned(
        "",
        &format!("{always}{}", when(staged, grant)),
        "shadowed-grant",
        first,
    );
    silent(
        "",
        &format!("{}{}", when(staged, deny), network("10", "20", grant)),
    );
    let repeated = format!("{}{}", network("10", "20", grant), when(staged, grant));
    warned("", &repeated, "repeated-rule", first);
    silent(
        "",
        &format!("{}{}", when(staged, grant), network("10", "20", grant)),
    );
    let later = format!("{}{}", when(&until(2028), grant), when(&until(2027), grant));
    warned("", &later, "repeated-rule", first);
    silent(
        "",
        &format!("{}{}", when(&until(2027), grant), when(&until(2028), grant)),
    );
    let phases = ["phase=\"execution\"", "phase=\"installation execution\""];
    silent(
        "",
        &format!("{}{}", when(phases[0], grant), when(phases[1], grant)),
    );
}
