// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Queries of a policy without a cluster: `policy can`, `policy test` and `policy diff`, their exit codes, and the
//! deciding rule that each answer names.

use std::fs;

use crate::common::{Run, dsictl, example};
use serde_json::json;

const SHOP: &str = "outside.xml";
const OPERATORS: &str = "two-operators.xml";

/// The number of the first line in an example policy that contains `text`.
fn line_of(name: &str, text: &str) -> usize {
    let source = fs::read_to_string(example(name)).unwrap();
    source.lines().position(|line| line.contains(text)).unwrap() + 1
}

fn can(policy: &str, question: &[&str]) -> Run {
    let file = example(policy);
    dsictl(&[&["policy", "can", "--policy", &file], question].concat())
}

/// Tests a policy against expectations, and also returns the name of their file.
fn test(policy: &str, expectations: &str, json: bool) -> (Run, String) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("shop.expect");
    fs::write(&file, expectations).unwrap();
    let name = file.display().to_string();
    let mut arguments = vec!["policy", "test", "--policy", policy, &name];
    if json {
        arguments.insert(0, "--json");
    }
    (dsictl(&arguments), name)
}

#[test]
fn an_allowed_access_exits_with_0_and_names_its_rule() {
    let file = example(OPERATORS);
    let line = line_of(OPERATORS, "maintenance-ringbell");
    let rule = format!("network_permission \"maintenance-ringbell\" ({file}:{line})");
    // These queries describe the same datagrams, from either end and on any nodes.
    for question in [
        ["maintenance", "network:send", "ringbell"],
        ["30@7", "network:send", "20@1"],
        ["ringbell", "network:receive", "maintenance"],
    ] {
        let run = can(OPERATORS, &question).ends(0);
        assert!(run.stdout.starts_with("allowed: "), "{run:?}");
        assert!(
            run.stdout.contains(&format!("allowed by {rule}")),
            "{run:?}"
        );
    }
    let run = can(OPERATORS, &["default", "execute", "phonemania"]).ends(0);
    assert!(run.stdout.contains("becomes phonemania"), "{run:?}");
    let run = can(OPERATORS, &["default", "net_admin"]).ends(0);
    assert!(run.stdout.contains("no rule is needed"), "{run:?}");
    can(OPERATORS, &["65535", "host", "ringbell"]).ends(0);
}

#[test]
fn a_denied_access_exits_with_1_and_says_why() {
    let run = can(OPERATORS, &["phonemania@1", "network:send", "ringbell@2"]).ends(1);
    assert!(
        run.stdout
            .starts_with("denied: phonemania@1 network:send ringbell@2\n"),
        "{run:?}"
    );
    assert!(run.stdout.contains("no rule grants it"), "{run:?}");
    let remedy = "<source_ScID>phonemania</source_ScID><source_SnID>1</source_SnID><target_ScID>ringbell</target_ScID>\
                  <target_SnID>2</target_SnID><grant>send</grant>";
    assert!(run.stdout.contains(remedy), "{run:?}");

    let line = line_of(
        OPERATORS,
        "<source_ScID>10</source_ScID><target_ScID>20</target_ScID></socket",
    );
    let run = can(OPERATORS, &["phonemania", "bind", "ringbell"]).ends(1);
    let rule = format!(
        "denied by socket_permission ({}:{line})",
        example(OPERATORS)
    );
    assert!(run.stdout.contains(&rule), "{run:?}");
    assert!(
        !run.stdout.contains("would allow"),
        "deny beats grant: {run:?}"
    );

    can(OPERATORS, &["phonemania", "execute", "ringbell"]).ends(1);
    can(
        OPERATORS,
        &["default", "execute", "phonemania", "--becomes", "ringbell"],
    )
    .ends(1);
    can(OPERATORS, &["phonemania", "net_admin"]).ends(1);
}

const INSTANCES: &str = "two-instances.xml";

#[test]
fn a_transition_is_answered_for_each_class_of_processes() {
    let execute = ["default", "execute", "postgres"];
    let run = can(INSTANCES, &execute).ends(1);
    for case in [
        "depends: default execute postgres\n",
        "unit postgres@phonemania.service: allowed by transition \"phonemania-job\"",
        "unit postgres@ringbell.service: allowed by transition \"ringbell-job\"",
        "cgroup /dumps.slice, user 900: allowed by transition \"dump-job\"",
        "any other; cgroup /dumps.slice, any other user: denied: no transition matches this unit",
    ] {
        assert!(run.stdout.contains(case), "{case}: {}", run.stdout);
    }
    let of = |whose: &[&str]| can(INSTANCES, &[&execute[..], whose].concat());
    let run = of(&["--unit", "postgres@ringbell.service"]).ends(0);
    assert!(run.stdout.contains("becomes ringbell"), "{run:?}");
    let run = of(&["--unit", "postgres@other.service", "--user", "26"]).ends(1);
    let remedy = "this would allow it: <transition unit=\"postgres@other.service\" user=\"26\"><parent_ScID>default";
    assert!(run.stdout.contains(remedy), "{run:?}");
    of(&["--cgroup", "/dumps.slice/dump.service", "--user", "900"]).ends(0);
    // No transition can name the unit of the node's init process.
    let run = of(&["--unit", "init.scope"]).ends(1);
    assert!(!run.stdout.contains("would allow"), "{run:?}");
    // A unit or user can be given only in a query about executing a program.
    let run = can(
        INSTANCES,
        &["dumps", "connect", "ringbell", "--user", "900"],
    )
    .ends(2);
    assert!(run.stderr.contains("unexpected user"), "{run:?}");
}

#[test]
fn a_difference_names_the_processes_that_change_zone() {
    let before = example(INSTANCES);
    let text = fs::read_to_string(&before).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let after = directory.path().join("after.xml");
    let moved = text.replace(
        "unit=\"postgres@ringbell.service\"",
        "unit=\"postgres@*.service\"",
    );
    fs::write(&after, moved).unwrap();
    let run = dsictl(&["policy", "diff", &before, &after.display().to_string()]).ends(1);
    for line in [
        "+ default (unit postgres@*.service; unit postgres@*.service in /dumps.slice, any other user) that executes a binary \
         of postgres now becomes ringbell (transition)\n",
        "~ default (unit postgres@*.service in /dumps.slice, user 900) that executes a binary of postgres now becomes \
         ringbell instead of dumps (transition)\n",
        "1 allowed, 0 denied, 1 changed otherwise",
    ] {
        assert!(run.stdout.contains(line), "{line}: {}", run.stdout);
    }
}

#[test]
fn a_permission_of_two_classes_is_answered_for_each() {
    let run = can(OPERATORS, &["phonemania", "send", "phonemania"]).ends(0);
    for class in ["socket:send: allowed", "network:send: allowed"] {
        assert!(run.stdout.contains(class), "{run:?}");
    }
    let run = can(OPERATORS, &["maintenance", "send", "ringbell"]).ends(1);
    for class in ["depends: ", "socket:send: denied", "network:send: allowed"] {
        assert!(run.stdout.contains(class), "{run:?}");
    }
}

#[test]
fn omitted_values_are_evaluated_over_their_whole_range() {
    let run = can(SHOP, &["outside", "connect", "shop"]).ends(1);
    for case in [
        "depends: outside connect shop\n",
        "outside (any but 198.51.100.0/24) -> shop port 443: allowed by network_permission \"customers\"",
        "outside:198.51.100.0/24 -> shop: denied by network_permission \"banned\"",
    ] {
        assert!(run.stdout.contains(case), "{case}: {run:?}");
    }
    for (from, exit) in [
        ("192.0.2.7", 0),
        ("2001:db8::7", 0),
        ("198.51.100.7", 1),
        ("198.51.100.0/24", 1),
    ] {
        let subject = format!("outside:{from}");
        can(SHOP, &[&subject, "connect", "shop", "--port", "443"]).ends(exit);
    }
    can(
        SHOP,
        &["outside:192.0.2.7", "connect", "shop", "--port", "443-444"],
    )
    .ends(1);

    let found = dsictl(&[
        "--json",
        "policy",
        "can",
        "--policy",
        &example(SHOP),
        "outside",
        "connect",
        "shop",
        "--port",
        "443",
    ])
    .ends(1)
    .json();
    assert_eq!(found["verdict"], "depends");
    let cases = &found["answers"][0]["cases"];
    assert_eq!(
        cases[0]["addresses"],
        json!({ "any_but": ["198.51.100.0/24"] })
    );
    assert_eq!(
        cases[1]["addresses"],
        json!({ "only": ["198.51.100.0/24"] })
    );
    assert_eq!(cases[0]["findings"][0]["rule"]["id"], "customers");
    assert_eq!(
        cases[1]["findings"][0]["rule"]["line"],
        line_of(SHOP, "id=\"banned\"")
    );
}

#[test]
fn hosting_is_checked_before_the_permission() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("hosted.xml").display().to_string();
    let rules = "<rules>\n<hosting id=\"home\"><SnID>munster</SnID><ScID>20</ScID></hosting>";
    let text = fs::read_to_string(example(OPERATORS)).unwrap().replacen(
        "<rules>",
        &format!("<nodes><node SnID=\"1\" name=\"munster\"/></nodes>{rules}"),
        1,
    );
    fs::write(&file, text).unwrap();
    let ask =
        |question: &[&str]| dsictl(&[&["policy", "can", "--policy", &file], question].concat());
    let run = ask(&["ringbell@munster", "network:send", "ringbell@9"]).ends(0);
    assert!(
        run.stdout.contains("may host ringbell by hosting \"home\""),
        "{run:?}"
    );
    let run = ask(&["ringbell@9", "network:send", "ringbell@munster"]).ends(1);
    assert!(
        run.stdout
            .contains("denied: only other nodes may host ringbell"),
        "{run:?}"
    );
    let run = ask(&["ringbell", "network:send", "ringbell"]).ends(1);
    assert!(
        run.stdout.contains("ringbell@munster -> ringbell: "),
        "{run:?}"
    );
    ask(&["munster", "host", "ringbell"]).ends(0);
    ask(&["9", "host", "ringbell"]).ends(1);
}

#[test]
fn an_invalid_question_exits_with_2_and_says_where() {
    let run = can(
        SHOP,
        &["shopp", "conect", "outside:1.2.3", "--port", "70000"],
    )
    .ends(2);
    assert!(run.stdout.is_empty(), "{run:?}");
    for fault in [
        "did you mean shop?",
        "did you mean connect?",
        "1.2.3 is not an IP address",
        "70000 is neither a port",
    ] {
        assert!(run.stderr.contains(fault), "{fault}: {run:?}");
    }
    for (question, fault) in [
        (&["shop", "connect"][..], "the object is missing"),
        (
            &["1", "connect", "shop"],
            "ScID 1 is reserved for management",
        ),
        (&["7", "connect", "shop"], "ScID 7 is not declared"),
        (
            &["outside", "connect", "outside"],
            "at least one end must be a zone",
        ),
        (&["outside", "create", "shop"], "cannot be outside"),
        (
            &["outside@1", "connect", "shop"],
            "a peer outside the cluster cannot have a node",
        ),
        (
            &["shop", "multicast", "shop"],
            "multicast applies only between a zone and outside",
        ),
        (
            &["shop", "signal", "shop", "--port", "1"],
            "does not depend on a port",
        ),
        (
            &["outside", "connect", "shop", "--from-port", "1"],
            "not checked by source port",
        ),
        (&["shop", "signal", "shop@1"], "on its own node"),
        (&["shop", "net_admin", "shop"], "unexpected shop"),
        (&["shop", "sockets:send", "shop"], "did you mean socket?"),
        (
            &["shop", "signal", "shop", "--becomes", "shop"],
            "unexpected becomes",
        ),
    ] {
        let run = can(SHOP, question).ends(2);
        assert!(run.stderr.contains(fault), "{fault}: {run:?}");
    }
    // A missing policy gives no answer either. Exit code 1 means only a negative answer.
    let missing = dsictl(&[
        "policy",
        "can",
        "--policy",
        "/nonexistent.xml",
        "a",
        "connect",
        "b",
    ])
    .ends(2);
    assert!(missing.stderr.contains("/nonexistent.xml"), "{missing:?}");
    dsictl(&["policy", "can", "a", "connect", "b"]).ends(2);
}

#[test]
fn expectations_that_are_met_exit_with_0() {
    let expectations = "\
# Who comes to the door.
allow outside:192.0.2.7 connect shop port 443
deny  outside:198.51.100.0/24 connect shop   # banned
deny  outside connect shop port 444

allow shop@3 network:send outside:192.0.2.53 port 53 from port 1024-65535
allow outside:192.0.2.53 network:send shop from port 53
allow shop network:receive outside:192.0.2.53 port 53
allow default execute shop becomes shop\r
deny  shop load_module
allow 4 host shop
";
    let (run, _) = test(&example(SHOP), expectations, false);
    let run = run.ends(0);
    assert_eq!(
        run.stdout,
        format!("{}: 9 passed, 0 failed\n", example(SHOP))
    );
}

#[test]
fn expectations_that_are_not_met_exit_with_1_and_name_the_rule() {
    let expectations = "deny outside:192.0.2.7 connect shop port 443\nallow shop socket:send shop\nallow outside connect shop port 443\nallow shop net_admin\n";
    let (run, file) = test(&example(SHOP), expectations, false);
    let run = run.ends(1);
    let customers = format!(
        "\"customers\" ({}:{})",
        example(SHOP),
        line_of(SHOP, "id=\"customers\"")
    );
    for said in [
        &format!(
            "FAILED {file}:1: deny outside:192.0.2.7 connect shop port 443\n  allowed by network_permission {customers}"
        ),
        &format!("FAILED {file}:3: allow outside connect shop port 443\n  it depends:\n"),
        &format!(
            "FAILED {file}:4: allow shop net_admin\n  denied: no rule grants it\n  this would allow it: <system_permission>"
        ),
        "1 passed, 3 failed\n",
    ] {
        assert!(run.stdout.contains(said), "{said}\nin\n{}", run.stdout);
    }
    let (run, file) = test(&example(SHOP), expectations, true);
    let found = run.ends(1).json();
    assert_eq!((&found["passed"], &found["failed"]), (&json!(1), &json!(3)));
    let first = &found["expectations"][0];
    assert_eq!(first["file"], json!(file));
    assert_eq!(
        (&first["line"], &first["met"], &first["verdict"]),
        (&json!(1), &json!(false), &json!("allowed"))
    );
    assert_eq!(first["cases"][0]["findings"][0]["rule"]["id"], "customers");
}

#[test]
fn all_errors_in_expectations_are_reported_and_nothing_is_tested() {
    let expectations = "alow shop socket:send shop\nallow shop send shop\ndeny shop network:sned\n# fine\nallow nobody signal shop\n";
    let (run, file) = test(&example(SHOP), expectations, false);
    let run = run.ends(2);
    assert!(run.stdout.is_empty(), "{run:?}");
    for fault in [
        "did you mean allow?",
        "send is a permission of several classes: socket, network",
        "write socket:send or network:send",
        "did you mean send?",
        "unknown zone nobody",
    ] {
        assert!(run.stderr.contains(fault), "{fault}: {}", run.stderr);
    }
    for place in ["1:1", "2:12", "3:19", "5:7"] {
        assert!(
            run.stderr.contains(&format!("{file}:{place}")),
            "{place}: {}",
            run.stderr
        );
    }
    let (run, _) = test(&example(SHOP), expectations, true);
    let error = run.ends(2).error_json();
    assert_eq!(
        (&error["exit"], &error["errors"][1]["line"]),
        (&json!(2), &json!(2))
    );
    // A file without expectations is an error, because every policy would pass it.
    let (run, _) = test(&example(SHOP), "# later\n", false);
    assert!(run.ends(2).stderr.contains("the expectation is missing"));
}

#[test]
fn permissive_mode_is_noted_beside_the_answer() {
    let run = can(
        "two-operators-permissive.xml",
        &["phonemania", "bind", "ringbell"],
    )
    .ends(1);
    assert!(run.stderr.contains("permissive"), "{run:?}");
    assert!(
        can(OPERATORS, &["phonemania", "bind", "ringbell"])
            .ends(1)
            .stderr
            .is_empty()
    );
}

#[test]
fn an_invalid_policy_has_no_answers() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("broken.xml").display().to_string();
    fs::write(&file, "<DSP/>").unwrap();
    dsictl(&["policy", "can", "--policy", &file, "a", "connect", "b"]).ends(4);
    assert_eq!(test(&file, "allow 2 connect 2", false).0.code, 4);
}

/// Writes a copy of an example policy, with some of its text replaced, to a temporary file.
fn changed(name: &str, replaced: &[(&str, &str)]) -> (tempfile::TempDir, String) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("changed.xml").display().to_string();
    let mut text = fs::read_to_string(example(name)).unwrap();
    for (from, to) in replaced {
        assert!(text.contains(from), "{from}");
        text = text.replacen(from, to, 1);
    }
    fs::write(&file, text).unwrap();
    (directory, file)
}

#[test]
fn policies_that_decide_alike_have_no_difference() {
    let file = example(SHOP);
    let run = dsictl(&["policy", "diff", &file, &file]).ends(0);
    assert_eq!(
        run.stdout,
        format!("no decision differs between {file} and {file}\n")
    );
    // Different text and rules with the same decisions: one rule in place of two, and a grant that is denied anyway.
    let (_directory, other) = changed(
        SHOP,
        &[
            ("version_label=\"shop\"", "version_label=\"another\""),
            (
                "<port>443</port><grant>connect",
                "<port>443</port><grant>connect</grant></network_permission><network_permission><source_ScID>outside</source_ScID><target_ScID>shop</target_ScID><address>198.51.100.7</address><port>80</port><grant>connect",
            ),
            (
                "<grant>create bind connect listen accept send receive</grant>",
                "<grant>receive send accept listen connect bind create</grant>",
            ),
        ],
    );
    dsictl(&["policy", "diff", &file, &other]).ends(0);
}

#[test]
fn every_changed_decision_is_listed_with_the_rules_of_both_policies() {
    let (old, new) = (example(OPERATORS), example("two-operators-changed.xml"));
    let run = dsictl(&["policy", "diff", &old, &new]).ends(1);
    let rule = format!(
        "network_permission \"maintenance-ringbell\" ({old}:{})",
        line_of(OPERATORS, "maintenance-ringbell")
    );
    for (source, target) in [("maintenance", "ringbell"), ("ringbell", "maintenance")] {
        let line = format!(
            "- {source} may no longer send datagrams to {target} (network)\n    before: {rule}\n    after:  no rule\n"
        );
        assert!(run.stdout.contains(&line), "{line}\nin\n{}", run.stdout);
    }
    assert!(
        run.stdout
            .ends_with(": 0 allowed, 2 denied, 0 changed otherwise, 0 settings\n"),
        "{run:?}"
    );

    let back = dsictl(&["--json", "policy", "diff", &new, &old])
        .ends(1)
        .json();
    assert_eq!(back["settings"], json!([]));
    assert_eq!(back["changes"].as_array().unwrap().len(), 2);
    let change = &back["changes"][1];
    assert_eq!(
        change["source"],
        json!({ "scid": 30, "name": "maintenance" })
    );
    assert_eq!(change["target"], json!({ "scid": 20, "name": "ringbell" }));
    assert_eq!(
        (&change["permission"], &change["now"]),
        (&json!("send"), &json!("allowed"))
    );
    assert_eq!(
        (&change["before"], &change["after"][0]["id"]),
        (&json!([]), &json!("maintenance-ringbell"))
    );
}

#[test]
fn a_change_is_listed_only_where_it_applies() {
    let (_directory, new) = changed(
        SHOP,
        &[
            (
                "<rules>",
                "<nodes><node SnID=\"3\" name=\"till\"/></nodes><rules><hosting><SnID>till</SnID><ScID>shop</ScID></hosting><system_permission><source_ScID>shop</source_ScID><source_SnID>till</source_SnID><grant>bpf net_admin</grant></system_permission>",
            ),
            ("198.51.100.0/24", "198.51.100.0/25"),
            (
                "<protocol>tcp</protocol><port>443",
                "<protocol>tcp</protocol><port>440-443",
            ),
            (
                "<new_ScID>shop</new_ScID></transition>",
                "<new_ScID>default</new_ScID></transition>",
            ),
            ("create bind connect", "create connect"),
        ],
    );
    let run = dsictl(&["policy", "diff", &example(SHOP), &new]).ends(1);
    for line in [
        "+ shop@till may now bpf, net_admin (system)\n",
        "- shop may no longer bind sockets of shop (socket)\n",
        "+ outside:198.51.100.128/25 may now connect to shop port 443 (network)\n",
        "~ sockets of tcp port 440, 441, 442 now belong to shop instead of the zone of their process (socket_label)\n",
        "~ default that executes a binary of shop now becomes default instead of shop (transition)\n",
        "- node any but till may no longer send as shop (hosting)\n",
        ": 2 allowed, 2 denied, 2 changed otherwise, 0 settings\n",
    ] {
        assert!(run.stdout.contains(line), "{line}\nin\n{}", run.stdout);
    }
}

#[test]
fn the_settings_of_a_policy_are_decisions_too() {
    let (_directory, new) = changed(
        SHOP,
        &[(
            "default=\"deny\"",
            "default=\"allow\" refusal=\"reject\" tcp_labels=\"every-packet\"",
        )],
    );
    let run = dsictl(&["policy", "diff", &example(SHOP), &new]).ends(1);
    for line in [
        "! default is allow, was deny: ",
        "! refusal is reject, was drop\n",
        "! tcp_labels is every-packet, was handshake\n",
        ": 0 allowed, 0 denied, 0 changed otherwise, 3 settings\n",
    ] {
        assert!(run.stdout.contains(line), "{line}\nin\n{}", run.stdout);
    }
    let (old, new) = (example(OPERATORS), example("two-operators-permissive.xml"));
    let found = dsictl(&["--json", "policy", "diff", &old, &new])
        .ends(1)
        .json();
    assert_eq!(
        found["settings"][0],
        json!({ "name": "mode", "before": "enforcing", "after": "permissive" })
    );
    assert_eq!(found["changes"], json!([]));
}

#[test]
fn a_name_that_moved_is_shown_with_its_number() {
    let (_directory, new) = changed(
        OPERATORS,
        &[
            (
                "ScID=\"10\" name=\"phonemania\"",
                "ScID=\"10\" name=\"ringbell\"",
            ),
            (
                "ScID=\"20\" name=\"ringbell\"",
                "ScID=\"20\" name=\"phonemania\"",
            ),
            (
                "<target_ScID>10</target_ScID><grant>signal",
                "<target_ScID>10</target_ScID><grant>trace",
            ),
        ],
    );
    let run = dsictl(&["policy", "diff", &example(OPERATORS), &new]).ends(1);
    for line in [
        "- default may no longer signal processes of ringbell (ScID 10, before: phonemania) (process)\n",
        "+ default may now trace processes of ringbell (ScID 10, before: phonemania) (process)\n",
    ] {
        assert!(run.stdout.contains(line), "{line}\nin\n{}", run.stdout);
    }
}

#[test]
fn a_failed_comparison_exits_above_1() {
    let file = example(SHOP);
    assert!(
        dsictl(&["policy", "diff", &file, "/nonexistent.xml"])
            .ends(2)
            .stdout
            .is_empty()
    );
    dsictl(&["policy", "diff", "--in-force", &file]).ends(2);
    let (_directory, broken) = changed(SHOP, &[("<rules>", "<rulez>")]);
    dsictl(&["policy", "diff", &file, &broken]).ends(4);
}

/// Makes the shop's rule for customers staged, and lets it expire in 2027.
const ENDS: &[(&str, &str)] = &[(
    "<network_permission id=\"customers\"",
    "<network_permission until=\"2027-01-01T00:00:00Z\" stage=\"audit\" id=\"customers\"",
)];

#[test]
fn conditions_are_shown_by_can_checked_by_test_and_listed_by_diff() {
    let (_directory, limited) = changed(SHOP, ENDS);
    let customer = ["outside:192.0.2.7", "connect", "shop", "--port", "443"];
    let ask = |more: &[&str]| {
        let policy = ["policy", "can", "--policy", &limited];
        dsictl(&[&policy, &customer[..], more].concat())
    };
    let run = ask(&[]).ends(1);
    for text in [
        "depends: ",
        " until 2027-01-01T00:00:00Z: allowed and audited: only network_permission \"customers\"",
        " from 2027-01-01T00:00:00Z on: denied: no rule grants it",
    ] {
        assert!(run.stdout.contains(text), "{text}\nin\n{}", run.stdout);
    }
    ask(&["--at", "2026-12-31T23:59:59Z"]).ends(0);
    ask(&["--at", "2027-01-01T00:00:00Z"]).ends(1);
    let run = ask(&["--phase", "instalation"]).ends(2);
    assert!(run.stderr.contains("did you mean installation?"), "{run:?}");

    let expected = "allow outside:192.0.2.7 connect shop port 443 at 2026-06-01T00:00:00Z phase execution\n\
                    deny outside:192.0.2.7 connect shop port 443 at 2027-06-01T00:00:00Z\n";
    test(&limited, expected, false).0.ends(0);

    let run = dsictl(&["policy", "diff", &example(SHOP), &limited]).ends(1);
    for text in [
        "may no longer connect to shop port 443 from 2027-01-01T00:00:00Z on (network)",
        "may still connect to shop port 443 until 2027-01-01T00:00:00Z, which is now logged (network)",
    ] {
        assert!(run.stdout.contains(text), "{text}\nin\n{}", run.stdout);
    }
    assert!(
        run.stdout
            .ends_with(": 0 allowed, 1 denied, 1 changed otherwise, 0 settings\n"),
        "{run:?}"
    );
}

#[test]
fn a_difference_is_checked_against_recorded_traffic() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name).display().to_string();
    let text = fs::read_to_string(example(SHOP)).unwrap();
    let (closed, open) = (file("closed.xml"), file("open.xml"));
    fs::write(
        &closed,
        text.replace("<port>443</port>", "<port>444</port>"),
    )
    .unwrap();
    fs::write(&open, &text).unwrap();
    let event = |from: u32, to: u32| {
        json!({
            "reason": "no-label", "class": "network", "permission": "connect", "hook": "socket_sock_rcv_skb",
            "sscid": u32::MAX, "tscid": 10, "tsnid": 1, "protocol": "tcp", "source_address": "192.0.2.7",
            "source_port": from, "target_address": "10.0.0.1", "target_port": to, "suppressed": 2,
        })
    };
    let events: Vec<String> = [
        event(40000, 443),
        event(40000, 443),
        event(40001, 443),
        event(40000, 80),
    ]
    .iter()
    .map(ToString::to_string)
    .collect();
    let recorded = file("events.jsonl");
    fs::write(&recorded, events.join("\n")).unwrap();
    let run = dsictl(&["policy", "diff", &closed, &open, "--events", &recorded]).ends(1);
    for said in [
        "    recorded: 2 flows\n",
        "recorded denials: 3 flows: 2 now allowed, 0 now denied, 1 unchanged\n",
        "denials without an event: 8\n",
        "allowed traffic is not recorded",
    ] {
        assert!(run.stdout.contains(said), "{said}: {run:?}");
    }
    let json = dsictl(&[
        "--json", "policy", "diff", &closed, &open, "--events", &recorded,
    ])
    .ends(1)
    .json();
    assert_eq!(json["recorded"]["flows"], 3);
    let met = json["changes"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|change| change["kind"] == "permission" && change["flows"] == 2);
    assert_eq!(met.count(), 1, "{json}");
    // Without events, the output does not mention recorded traffic.
    let run = dsictl(&["policy", "diff", &closed, &open]).ends(1);
    assert!(!run.stdout.contains("recorded"), "{run:?}");
}

#[test]
fn a_port_between_zones_needs_no_class() {
    let shop = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../dsp-schema/examples/shop.xml"
    );
    for (port, exit) in [("5432", 0), ("5433", 1)] {
        let question = ["web", "connect", "db", "--port", port];
        dsictl(&[&["policy", "can", "--policy", shop], &question[..]].concat()).ends(exit);
    }
}
