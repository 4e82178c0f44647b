// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows what a part can and cannot do. It decides about its own zones, but never alone about another part's. Errors
//! name their file. Adding, removing or reordering files gives another policy. Each refused case is paired with an
//! accepted one.

use crate::support::documents::{access, verdict};
use dsp_schema::analysis::{Compiled, Verdict};
use dsp_schema::input::files::{File, pack};
use dsp_schema::{Diagnostics, Policy, diagnostics};

const MAIN: &str = "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\">\n\
    <includes><include href=\"a.xml\" contexts=\"10-19\"/><include href=\"parts/b.xml\" contexts=\"bee 21\" reach=\"outside\"/></includes>\n\
    <contexts><context ScID=\"5\" name=\"main\"/><context ScID=\"20\" name=\"bee\"/></contexts>\n\
    <nodes><group name=\"some\">1-3</group></nodes>\n<rules>RULES</rules></DSP>";

fn part(rules: &str) -> String {
    format!("<part xmlns=\"urn:dsi:dsp:1\">\n<rules>{rules}</rules></part>")
}

/// The included file of operator A, which declares the zone `ay`.
fn a(rules: &str) -> String {
    part(rules).replace(
        "<rules>",
        "<contexts><context ScID=\"10\" name=\"ay\"/><group name=\"ays\">ay</group></contexts>\n<rules>",
    )
}

fn packed(main: &str, a: &str, b: &str) -> Vec<u8> {
    let file = |name: &str, text: &str| File {
        name: name.to_owned(),
        bytes: text.as_bytes().to_vec(),
    };
    pack(&[
        file("main.xml", main),
        file("a.xml", a),
        file("parts/b.xml", b),
    ])
}

fn policy(main: &str, a_rules: &str, b_rules: &str) -> Result<Compiled, Diagnostics> {
    let bytes = packed(&MAIN.replace("RULES", main), &a(a_rules), &part(b_rules));
    Policy::parse("dir/main.xml", &bytes).map(|dsp| Compiled::of(dsp).unwrap())
}

fn accepted(main: &str, a: &str, b: &str) -> Compiled {
    policy(main, a, b).unwrap_or_else(|faults| panic!("{faults}"))
}

#[track_caller]
fn asks(policy: &Compiled, question: &str, expected: Verdict) {
    assert_eq!(verdict(policy, question), expected, "{question}");
}

/// Asserts that B's rules have exactly one error with this code, and returns the rendered error.
#[track_caller]
fn refused(b: &str, code: &str) -> String {
    let faults = policy("", "", b)
        .err()
        .unwrap_or_else(|| panic!("accepted: {b}"));
    let codes: Vec<_> = faults.reports().map(|fault| fault.code).collect();
    assert_eq!(codes, [code], "{faults}");
    let rendered = diagnostics::render(&faults, false);
    assert!(rendered.contains("dir/parts/b.xml:2:"), "{rendered}");
    rendered
}

fn rule(kind: &str, source: &str, target: &str, said: &str) -> String {
    format!(
        "<{kind}><source_ScID>{source}</source_ScID><target_ScID>{target}</target_ScID>{said}</{kind}>"
    )
}

fn network(source: &str, target: &str, said: &str) -> String {
    rule("network_permission", source, target, said)
}

#[test]
fn a_part_decides_about_its_own_zones() {
    let b = format!(
        "{}{}<transition><parent_ScID>bee</parent_ScID><binary_ScID>bee</binary_ScID><new_ScID>20</new_ScID></transition>\
         <system_permission><source_ScID>bee</source_ScID><deny>bpf</deny></system_permission>",
        network(
            "bee",
            "bee",
            "<target_SnID>some</target_SnID><grant>connect</grant>"
        ),
        network("outside", "bee", "<port>443</port><grant>connect</grant>"),
    );
    let policy = accepted("", "", &b);
    asks(&policy, "bee@7 network:connect bee@3", Verdict::Allowed);
    asks(&policy, "bee@7 network:connect bee@4", Verdict::Denied);
    asks(&policy, "outside connect bee port 443", Verdict::Allowed);
    let names = policy.model().names();
    assert_eq!(
        names.explain_rule(1),
        "network_permission, parts/b.xml line 2"
    );
    assert!(
        policy
            .rule_in_words(1, "dir/main.xml")
            .contains("(dir/parts/b.xml:2)")
    );
}

#[test]
fn conditional_grants_match_equal_conditions_or_unconditional_grants() {
    let connect = |conditions: &str| {
        network("bee", "ay", "<grant>connect</grant>").replacen('>', &format!(" {conditions}>"), 1)
    };
    let (always, installs) = (connect(""), connect("phase=\"installation\""));
    let ends = connect("until=\"2027-01-01T00:00:00Z\"");
    let (question, open) = ("bee network:connect ay", Verdict::Depends);
    for (a, b, verdict) in [
        (&always, &installs, open),
        (&installs, &always, open),
        (&installs, &installs, open),
        (&installs, &ends, Verdict::Denied),
    ] {
        asks(&accepted("", a, b), question, verdict);
    }
    let policy = accepted("", &always, &installs);
    for (phase, verdict) in [
        ("installation", Verdict::Allowed),
        ("execution", Verdict::Denied),
    ] {
        let question = format!("{question} phase {phase}");
        asks(&policy, &question, verdict);
    }
}

#[test]
fn what_passes_between_parts_is_granted_by_both_or_by_the_main_document() {
    let connect = network("bee", "ay", "<grant>connect</grant>");
    let question = "bee network:connect ay";
    asks(&accepted("", "", &connect), question, Verdict::Denied);
    asks(&accepted("", &connect, ""), question, Verdict::Denied);
    asks(
        &accepted("", &connect, &connect),
        question,
        Verdict::Allowed,
    );
    asks(&accepted(&connect, "", ""), question, Verdict::Allowed);
    // Both parts must grant the same access. Another permission, direction or class does not match.
    for other in [
        network("bee", "ay", "<grant>send</grant>"),
        network("ay", "bee", "<grant>connect</grant>"),
        rule("socket_permission", "bee", "ay", "<grant>connect</grant>"),
    ] {
        asks(&accepted("", &other, &connect), question, Verdict::Denied);
    }
    // One part's `send` matches the other part's `receive`.
    let (send, receive) = (
        network("bee", "ay", "<grant>send</grant>"),
        network("ay", "bee", "<grant>receive</grant>"),
    );
    asks(
        &accepted("", &receive, &send),
        "bee network:send ay",
        Verdict::Allowed,
    );
    asks(
        &accepted("", &receive, &send),
        "ay network:send bee",
        Verdict::Denied,
    );
    // The grant applies only on the nodes that both parts name.
    let from = |node: u32, said: &str| {
        network(
            "bee",
            "ay",
            &format!("<source_SnID>{node}</source_SnID>{said}"),
        )
    };
    let to = network(
        "bee",
        "ays",
        "<target_SnID>some</target_SnID><grant>connect</grant>",
    );
    let policy = accepted("", &to, &from(9, "<grant>connect</grant>"));
    asks(&policy, "bee@9 network:connect ay@2", Verdict::Allowed);
    asks(&policy, "bee@9 network:connect ay@4", Verdict::Denied);
    asks(&policy, "bee@8 network:connect ay@2", Verdict::Denied);
    // A rule about a group with zones of both parts applies to the part's own zones without consent.
    let all = network("bee", "5", "<deny>send</deny>");
    let main = MAIN
        .replace(
            "<context ScID=\"5\"",
            "<group name=\"both\">bee ay</group><context ScID=\"5\"",
        )
        .replace("RULES", "");
    let b = part(&(network("bee", "both", "<grant>connect</grant>") + &all));
    let policy = Compiled::of(
        Policy::parse("main.xml", &packed(&main, &a(""), &b)).unwrap_or_else(|f| panic!("{f}")),
    )
    .unwrap();
    asks(&policy, "bee network:connect bee", Verdict::Allowed);
    asks(&policy, question, Verdict::Denied);
}

#[test]
fn what_parts_agree_on_is_counted_once_for_each_rule() {
    // Each part has 2,000 identical rules. Counting each matching pair would give 96 MB, but the image holds one entry
    // for each rule.
    let side = |count: usize| network("bee", "ay", "<grant>connect</grant>").repeat(count);
    let main = MAIN.replace("RULES", "");
    let same = packed(&main, &a(&side(2000)), &part(&side(2000)));
    Policy::parse("main.xml", &same).unwrap_or_else(|faults| panic!("{faults}"));
    let few = accepted("", &side(20), &side(20));
    asks(&few, "bee network:connect ay", Verdict::Allowed);
    // If the two parts' rules name different nodes, each matching pair of rules has its own image entries. Too many
    // entries are refused before they are created.
    let on = |end: &str, count: u32| -> String {
        let nodes = (1..=count).map(|first| {
            let node = format!("<{end}_SnID>{first}</{end}_SnID><grant>connect</grant>");
            network("bee", "ay", &node)
        });
        nodes.collect()
    };
    accepted("", &on("source", 30), &on("target", 30));
    let faults = policy("", &on("source", 2000), &on("target", 2000)).unwrap_err();
    let codes: Vec<_> = faults.reports().map(|fault| fault.code).collect();
    assert_eq!(codes, ["too-many-entries"]);
}

#[test]
fn a_deny_of_either_holds_without_consent_and_is_no_contradiction_between_files() {
    let grant = network("bee", "ay", "<grant>connect</grant>");
    let deny = network("bee", "ay", "<deny>connect</deny>");
    asks(
        &accepted(&grant, &deny, ""),
        "bee network:connect ay",
        Verdict::Denied,
    );
    asks(
        &accepted(&grant, "", &deny),
        "bee network:connect ay",
        Verdict::Denied,
    );
    asks(
        &accepted(&grant, "", ""),
        "bee network:connect ay",
        Verdict::Allowed,
    );
    let faults = policy("", "", &format!("{grant}{deny}")).unwrap_err();
    assert_eq!(faults.reports().next().unwrap().code, "grant-and-deny");
    // A rule's `id` need only be unique within its file.
    let named = |rule: &str| {
        rule.replace(
            "<network_permission>",
            "<network_permission id=\"peering\">",
        )
    };
    accepted(&named(&grant), &named(&grant), &named(&grant));
}

#[test]
fn a_part_reaches_no_further_than_it_was_given() {
    let rendered = refused(&network("ay", "5", "<grant>send</grant>"), "not-own");
    assert!(
        rendered.contains("ScID 10 is not delegated to parts/b.xml"),
        "{rendered}"
    );
    assert!(
        rendered.contains("dir/main.xml:2:"),
        "what it was given is shown: {rendered}"
    );
    refused(&network("ay", "ay", "<deny>send</deny>"), "not-own");
    let rendered = refused(
        &network("bee", "default", "<grant>connect</grant>"),
        "out-of-reach",
    );
    assert!(
        rendered.contains("default belongs to the main document"),
        "{rendered}"
    );
    refused(
        &network("5", "bee", "<grant>connect</grant>"),
        "out-of-reach",
    );
    for (source, target) in [("bee", "5"), ("default", "bee")] {
        for kind in ["process_permission", "socket_permission"] {
            let said = if kind == "process_permission" {
                "<grant>signal</grant>"
            } else {
                "<grant>send</grant>"
            };
            refused(&rule(kind, source, target, said), "out-of-reach");
        }
        accepted("", "", &network(source, target, "<deny>send</deny>"));
    }
    // The `<include>` of part B has `outside` in its `reach`, and that of part A does not.
    let outside = |zone: &str| network("outside", zone, "<grant>connect</grant>");
    accepted("", "", &outside("bee"));
    let faults = policy("", &outside("ay"), "").unwrap_err();
    assert!(faults.to_string().starts_with("dir/a.xml:3:"), "{faults}");
    for (rule, code) in [
        (
            "<socket_label><protocol>udp</protocol><port>80</port><new_ScID>20</new_ScID></socket_label>",
            "not-delegated",
        ),
        (
            "<hosting><SnID>1</SnID><ScID>bee</ScID></hosting>",
            "not-delegated",
        ),
        (
            "<system_permission><source_ScID>bee</source_ScID><grant>bpf</grant></system_permission>",
            "not-delegated",
        ),
        (
            "<system_permission><source_ScID>ay</source_ScID><deny>bpf</deny></system_permission>",
            "not-own",
        ),
        (
            "<transition><parent_ScID>default</parent_ScID><binary_ScID>20</binary_ScID><new_ScID>20</new_ScID></transition>",
            "not-own",
        ),
        (
            "<transition><parent_ScID>20</parent_ScID><binary_ScID>10</binary_ScID><new_ScID>20</new_ScID></transition>",
            "not-own",
        ),
        (
            "<transition><parent_ScID>20</parent_ScID><binary_ScID>20</binary_ScID><new_ScID>10</new_ScID></transition>",
            "not-own",
        ),
    ] {
        refused(rule, code);
        accepted(rule, "", "");
    }
}

#[test]
fn a_part_declares_its_own_zones_only() {
    let declares = |contexts: &str| {
        let b = part("").replace(
            "<rules>",
            &format!("<contexts>{contexts}</contexts><rules>"),
        );
        Policy::parse("main.xml", &packed(&MAIN.replace("RULES", ""), &a(""), &b))
    };
    declares("<context ScID=\"21\" name=\"more\"/><group name=\"bees\">more bee</group>").unwrap();
    for (contexts, code) in [
        ("<context ScID=\"22\" name=\"more\"/>", "not-own"),
        ("<context ScID=\"11\" name=\"more\"/>", "not-own"),
        ("<group name=\"bees\">bee ay</group>", "not-own"),
        ("<group name=\"bees\">default</group>", "not-own"),
        ("<context ScID=\"20\" name=\"again\"/>", "redeclared"),
        ("<context ScID=\"21\" name=\"ay\"/>", "redeclared"),
    ] {
        let faults = declares(contexts).unwrap_err();
        let codes: Vec<_> = faults.reports().map(|fault| fault.code).collect();
        assert_eq!(codes, [code], "{faults}");
        assert!(faults.to_string().starts_with("parts/b.xml:2:"), "{faults}");
    }
}

#[test]
fn a_zone_is_delegated_once_and_only_by_the_main_document() {
    let given = |contexts: &str| {
        let main = MAIN.replace("bee 21", contexts).replace("RULES", "");
        Policy::parse("main.xml", &packed(&main, &a(""), &part("")))
    };
    for fine in ["20", "bee", "20-40 50", "main"] {
        given(fine).unwrap_or_else(|faults| panic!("{faults}"));
    }
    for (contexts, code) in [
        ("15", "not-grantable"),
        ("default", "not-grantable"),
        ("outside", "not-grantable"),
        // Part A declares the names `ay` and `ays`, so it could use them to choose what is delegated to part B.
        ("ay", "not-grantable"),
        ("ays", "not-grantable"),
        ("1", "reserved-ScID"),
        ("bea", "unknown-name"),
        ("30-20", "range-reversed"),
    ] {
        let faults = given(contexts).unwrap_err();
        assert!(
            faults.reports().any(|fault| fault.code == code),
            "{contexts}: {faults}"
        );
        assert!(faults.to_string().starts_with("main.xml:2:"), "{faults}");
    }
}

#[test]
fn no_part_chooses_what_a_group_of_the_main_document_gives() {
    let given = |groups: &str, of_a: &str, include: (&str, &str)| {
        let main = MAIN
            .replace(include.0, include.1)
            .replace(
                "<context ScID=\"5\"",
                &format!(
                    "<context ScID=\"100-150\" name=\"many\"/><context ScID=\"200\" name=\"names\"/>{groups}<context ScID=\"5\""
                ),
            )
            .replace("RULES", "");
        let a = a("").replace("<group", &format!("{of_a}<group"));
        let parsed = Policy::parse("main.xml", &packed(&main, &a, &part("")));
        parsed.map_err(|faults| {
            let codes: Vec<_> = faults.reports().map(|fault| fault.code).collect();
            codes.join(" ")
        })
    };
    let a_is_given = ("contexts=\"10-19\"", "contexts=\"10-19 a-zones\"");
    let b_reaches = ("reach=\"outside\"", "reach=\"a-zones\"");
    let own = "<group name=\"a-own\">100-150 names</group>";
    for direct in [
        "<group name=\"a-zones\">a-own</group>",
        "<group name=\"a-zones\">100 inner</group><group name=\"inner\">a-own</group>",
    ] {
        let refused = given(direct, own, a_is_given).unwrap_err();
        assert!(refused.contains("not-grantable"), "{refused}");
        assert!(
            given(direct, "<group name=\"a-own\">ay</group>", b_reaches)
                .unwrap_err()
                .contains("not-grantable")
        );
        let refused = given(direct, own, b_reaches).unwrap_err();
        assert!(refused.contains("not-grantable"), "{refused}");
        // A delegation may name the same groups if the main document declares all of them.
        let all = format!("{direct}{own}");
        let dsp = given(&all, "", a_is_given).unwrap();
        assert!(dsp.parts[0].zones.contains(dsi_engine::ScId(200)));
        let dsp = given(&all, "", b_reaches).unwrap();
        let reach = dsp.parts[1].reach.as_ref().unwrap();
        assert!(reach.contains(dsi_engine::ScId(200)));
    }
}

#[test]
fn the_files_are_those_that_the_document_includes() {
    let main = MAIN.replace("RULES", "");
    let file = |name: &str, text: &str| File {
        name: name.to_owned(),
        bytes: text.as_bytes().to_vec(),
    };
    let all = [
        file("main.xml", &main),
        file("a.xml", &a("")),
        file("parts/b.xml", &part("")),
    ];
    let policy = Policy::parse("main.xml", &pack(&all)).unwrap();
    let code = |files: &[File]| {
        let faults = Policy::parse("main.xml", &pack(files)).unwrap_err();
        let codes: Vec<_> = faults.reports().map(|fault| fault.code).collect();
        (codes.join(" "), faults.to_string())
    };
    let [one, two, three] = all.clone();
    assert_eq!(code(std::slice::from_ref(&one)).0, "no-file no-file");
    let (codes, rendered) = code(&[one.clone(), three.clone()]);
    assert_eq!(codes, "no-file");
    assert!(
        rendered.starts_with("main.xml:2:26: included file a.xml not found"),
        "{rendered}"
    );
    assert_eq!(
        code(&[one.clone(), three.clone(), two.clone()]).0,
        "no-file"
    );
    assert_eq!(
        code(&[
            one.clone(),
            two.clone(),
            three.clone(),
            file("c.xml", &part(""))
        ])
        .0,
        "bad-files"
    );
    assert_eq!(
        code(&[one.clone(), two.clone(), file("parts/b.xml", &main)]).0,
        "wrong-part"
    );
    assert_eq!(code(&[file("main.xml", &part(""))]).0, "part-alone");
    let (codes, rendered) = code(&[
        one.clone(),
        file("a.xml", "<part"),
        file("parts/b.xml", "\n</x>"),
    ]);
    assert_eq!(codes, "syntax syntax");
    assert!(
        rendered.contains("a.xml:1:") && rendered.contains("parts/b.xml:2:"),
        "{rendered}"
    );
    let nested = part("").replace("<rules>", "<includes/><rules>");
    assert_eq!(
        code(&[one, two, file("parts/b.xml", &nested)]).0,
        "unknown-element"
    );
    // A comment or a space more in any file is another policy; the same bytes are the same.
    let with = |n: usize| {
        let mut files = all.clone();
        files[n].bytes.push(b' ');
        Policy::parse("main.xml", &pack(&files))
            .unwrap()
            .source_sha256
    };
    let hashes = [policy.source_sha256, with(0), with(1), with(2)];
    for (n, hash) in hashes.iter().enumerate() {
        assert!(!hashes[..n].contains(hash));
    }
    assert_eq!(
        Policy::parse("elsewhere.xml", &pack(&all))
            .unwrap()
            .source_sha256,
        policy.source_sha256
    );
}

/// A hosting rule for an include's name covers all delegated zones, not only those that the part puts in its own group.
#[test]
fn the_name_of_an_include_covers_all_its_delegated_zones() {
    let hosting = |zones: &str| format!("<hosting><SnID>1</SnID><ScID>{zones}</ScID></hosting>");
    // A zone that the part has not put into its group.
    let rogue = |text: &str| {
        text.replace(
            "<context ScID=\"10\" name=\"ay\"/>",
            "<context ScID=\"10\" name=\"ay\"/><context ScID=\"11\" name=\"rogue\"/>",
        )
    };
    let named = MAIN.replace("contexts=\"10-19\"", "contexts=\"10-19\" name=\"a-zones\"");
    for (zones, verdict) in [("a-zones", Verdict::Denied), ("ays", Verdict::Allowed)] {
        let main = named.replace("RULES", &hosting(zones));
        let bytes = packed(&main, &rogue(&a("")), &part(""));
        let dsp = Policy::parse("dir/main.xml", &bytes).unwrap_or_else(|faults| panic!("{faults}"));
        let policy = Compiled::of(dsp).unwrap();
        asks(&policy, "2 host rogue", verdict);
        asks(&policy, "1 host rogue", Verdict::Allowed);
        asks(&policy, "2 host ay", Verdict::Denied);
        assert!(
            policy
                .model()
                .groups
                .iter()
                .any(|group| group.name == "a-zones")
        );
    }
    for (name, code) in [
        ("ay", "redeclared"),
        ("main", "redeclared"),
        ("default", "reserved-name"),
        ("1x", "bad-name"),
    ] {
        let main = MAIN.replace("RULES", "").replace(
            "contexts=\"10-19\"",
            &format!("contexts=\"10-19\" name=\"{name}\""),
        );
        let faults = Policy::parse("dir/main.xml", &packed(&main, &a(""), &part(""))).err();
        let faults = faults.unwrap_or_else(|| panic!("accepted: {name}"));
        let codes: Vec<_> = faults.reports().map(|fault| fault.code).collect();
        assert_eq!(codes, [code], "{faults}");
    }
}

#[test]
fn the_example_of_three_operators_says_what_it_means_to() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/three-operators/");
    let names = ["main.xml", "phonemania.xml", "ringbell.xml", "tenderly.xml"];
    let files = names.map(|name| File {
        name: name.to_owned(),
        bytes: std::fs::read(format!("{directory}{name}")).unwrap(),
    });
    assert_eq!(
        dsp_schema::input::files::includes(&files[0].bytes),
        names[1..]
    );
    let dsp = Policy::parse("main.xml", &pack(&files)).unwrap_or_else(|faults| panic!("{faults}"));
    let policy = Compiled::of(dsp).unwrap();
    for (question, verdict) in [
        ("phonemania@5 network:send ringbell@5", Verdict::Allowed),
        ("phonemania@80 network:send ringbell@5", Verdict::Denied),
        ("phonemania@5 network:connect ringbell@5", Verdict::Denied),
        ("phonemania-db@5 network:send ringbell@5", Verdict::Denied),
        (
            "phonemania@11 network:connect phonemania-db@12",
            Verdict::Allowed,
        ),
        (
            "ringbell@45 network:connect phonemania-db@12",
            Verdict::Denied,
        ),
        ("outside connect phonemania@3 port 5060", Verdict::Allowed),
        ("outside connect phonemania@11 port 5060", Verdict::Denied),
        ("399@71 network:connect 300@100", Verdict::Allowed),
        ("399@71 network:connect ringbell@41", Verdict::Denied),
        ("215@41 network:send names@100", Verdict::Allowed),
        ("215@41 trace 214", Verdict::Denied),
        ("default signal 350", Verdict::Allowed),
        ("40 host phonemania", Verdict::Allowed),
        ("41 host phonemania", Verdict::Denied),
    ] {
        asks(&policy, question, verdict);
    }
}

#[test]
fn what_is_proposed_goes_to_the_main_document_of_several_files() {
    let main = MAIN.replace("RULES", "");
    let source = packed(&main, &a(""), &part(""));
    let policy = Compiled::of(Policy::parse("main.xml", &source).unwrap()).unwrap();
    let question = "bee network:connect ay";
    asks(&policy, question, Verdict::Denied);
    let questions = [access(&policy, question)];
    let proposal = policy
        .propose(&source, &questions)
        .unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(proposal.rules.len(), 1);
    assert!(proposal.main.starts_with("<DSP") && proposal.main.contains(&proposal.rules[0]));
    assert_eq!(proposal.source, packed(&proposal.main, &a(""), &part("")));
    asks(&proposal.policy, question, Verdict::Allowed);
}
