// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Accounts and groups in `policy can`, `test`, `diff`, `learn` and `exposure`, in `explain` and `flows`, and in the check
//! for stranded processes.

use std::{fs, os::unix::fs::MetadataExt as _, time::UNIX_EPOCH};

use dsi_advisor::lockout::stranding::{Fate, ZoneChange, may_strand};
use dsi_api::v1::{self, FlowVerdict, from_manager::Body};
use dsp_schema::{Policy, analysis::Compiled};
use serde_json::{Value, json};

use crate::{
    common::{
        Run, dsictl,
        world::{Temper, World},
    },
    files::{Directory, shows},
};

const RANGE: &str = r#"users="2000-9999" ScID="102000""#;
const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" encryption="optional">
  <accounts name="customers" users="2000-9999" ScID="102000"><files own="/home /srv/www" execute="/home"/></accounts>
  <zone name="web" ScID="10"><files read="/srv/www"/></zone>
  <zone name="db" ScID="20"/>
  <contexts><group name="servers">web db</group></contexts>
  <allow from="default" to="servers" tcp="80"/>
  <allow id="databases" from="customers" to="db" tcp="3306"/>
</DSP>
"#;
const ANNA: u32 = 102_001;
const BERT: u32 = 102_002;

/// Runs a command with [`POLICY`] as its `--policy`.
fn run(words: &[&str]) -> Run {
    let directory = Directory::new();
    dsictl(&[words, &["--policy", &directory.write("policy.xml", POLICY)]].concat())
}

fn connection(source: u32, target: u32, port: u32) -> Value {
    let reason = if target == BERT {
        "denied-by-rule"
    } else {
        "no-permission"
    };
    json!({
        "class": "network", "permission": "connect", "reason": reason, "hook": "socket_sock_rcv_skb", "protocol": "tcp",
        "sscid": source, "tscid": target, "source_port": 40000, "target_port": port,
    })
}

fn bind(port: u32) -> Value {
    json!({
        "class": "socket", "permission": "bind", "reason": "denied-by-rule", "protocol": "tcp",
        "sscid": ANNA, "tscid": ANNA, "target_port": port,
    })
}

fn file(permission: &str, path: &str, owner: u32) -> Value {
    let (reason, rule) = if owner == 0 {
        ("no-permission", 0)
    } else {
        ("denied-by-rule", 5)
    };
    json!({
        "class": "file", "permission": permission, "reason": reason, "rule": rule, "hook": "file_open",
        "sscid": ANNA, "tscid": owner, "path": path,
    })
}

#[test]
fn can_and_test_answer_for_accounts_owners_and_groups() {
    for (question, code, text) in [
        ("customers/2001 connect db --port 3306", 0, "databases"),
        (
            "customers connect customers --port 80",
            1,
            "one account never reaches another",
        ),
        (
            "customers/2001 read /home/a/b",
            1,
            "if the account owns the file: allowed",
        ),
        (
            "customers write /home/a/b",
            1,
            "if another uid owns it: denied",
        ),
        (
            "customers/2001 execute /home/a/b --owner 2001",
            0,
            "allowed by files",
        ),
        (
            "customers/2001 execute /home/a/b --owner 2002",
            1,
            "only what its uid owns",
        ),
        ("customers/2001 read /home", 0, "allowed by files"),
        ("servers read /srv/www/a", 1, "web, file:read: allowed"),
        ("servers read /home/a", 1, "private to customers, by"),
        ("default start", 1, "users 2000-9999"),
    ] {
        let words = Vec::from_iter(["policy", "can"].into_iter().chain(question.split(' ')));
        let run = run(&words).ends(code);
        shows(&run, &[text]);
        assert!(
            !question.starts_with("customers") || !run.stdout.contains("would allow"),
            "{run:?}"
        );
    }
    let directory = Directory::new();
    let test = |line| run(&["policy", "test", &directory.write("a.expect", line)]);
    test("deny servers write /srv/www/a").ends(0);
    shows(
        &test("deny servers read /srv/www/a").ends(1),
        &["for web:", "1 passed, 1 failed"],
    );
}

#[test]
fn explain_proposes_only_rules_that_keep_accounts_apart() {
    let traced = json!({"class": "transition", "permission": "set_user", "reason": "unsafe-exec", "sscid": 2, "tscid": ANNA});
    for (event, text, has_rule) in [
        (
            connection(ANNA, 10, 80),
            r#"<allow from="customers" to="web" tcp="80"/>"#,
            true,
        ),
        (
            connection(ANNA, BERT, 80),
            "no rule can allow traffic between accounts",
            false,
        ),
        (bind(3306), "gives the port to another zone", false),
        (bind(3307), "would allow it", false),
        (
            file("read", "/home/bert/a", BERT),
            "another uid owns the file",
            false,
        ),
        (
            file("read", "/etc/a/b.key", 0),
            r#"in <accounts name="customers">"#,
            true,
        ),
        (
            file("follow", "/home/anna/a", BERT),
            "closed to that zone",
            false,
        ),
        (file("give", "/home/anna/a", 0), "to another uid", false),
        (traced, "a tracer", false),
    ] {
        let run = run(&["explain", &event.to_string()]).ends(0);
        shows(&run, &["customers/2001", text]);
        assert_eq!(
            run.stdout.contains("would allow it with"),
            has_rule,
            "{run:?}"
        );
    }
}

#[test]
fn learn_proposes_rules_for_the_class() {
    let events = [
        connection(ANNA, 10, 80),
        connection(BERT, 10, 443),
        connection(ANNA, BERT, 6379),
        bind(3306),
        file("read", "/home/bert/secret", BERT),
        file("execute", "/srv/www/anna/cgi", 0),
        file("write", "/var/lib/shop/a", 0),
    ];
    let directory = Directory::new();
    let events = directory.write(
        "events",
        &String::from_iter(events.map(|it| format!("{it}\n"))),
    );
    let run = run(&["policy", "learn", &events]).ends(0);
    shows(
        &run,
        &[
            r#"<allow from="customers" to="web" tcp="80 443""#,
            r#"<files execute="/srv/www""#,
            "all accounts would share it",
        ],
    );
    assert!(
        !run.stdout.contains("6379") && !run.stdout.contains("bert"),
        "{run:?}"
    );
    crate::common::shows(
        &run.stderr,
        &["between accounts", "may not bind", "another uid owns"],
    );
}

#[test]
fn diff_shows_ranges_and_whose_files_change() {
    let directory = Directory::new();
    let old = directory.write("old.xml", POLICY);
    let diff = |from, to| {
        let run = dsictl(&[
            "policy",
            "diff",
            &old,
            &directory.write("new.xml", &POLICY.replace(from, to)),
        ]);
        assert!(!run.stdout.contains("42948"), "{run:?}");
        run
    };
    diff("customers", "clients").ends(0);
    for (from, to, text) in [
        (
            "9999",
            "4999",
            "customers now has uids 2000-4999 with ScIDs from 102000 instead of uids 2000-9999",
        ),
        (
            "102000",
            "103000",
            "customers (ScIDs from 103000) may now send datagrams, connect to the same account",
        ),
        (
            r#"own="/home"#,
            r#"own="/data /home"#,
            "each account's own files in /data",
        ),
        (
            r#" /srv/www" execute"#,
            r#"" write="/srv/www" execute"#,
            "+ customers may now read and write /srv/www",
        ),
    ] {
        shows(&diff(from, to).ends(1), &[text]);
    }
}

#[test]
fn exposure_counts_what_the_account_owns() {
    // Not in /tmp, which is a shared place.
    let top = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let top = top.path().canonicalize().unwrap().display().to_string();
    let path = format!("{top}/a");
    fs::write(&path, "").unwrap();
    // Root cannot be an account.
    if fs::metadata(&path).unwrap().uid() == 0 {
        std::os::unix::fs::chown(&path, Some(2000), None).unwrap();
    }
    let user = fs::metadata(&path).unwrap().uid();
    let policy = POLICY
        .replace("2000-9999", &format!("{user}-{}", user + 1))
        .replace("/home", &top);
    let directory = Directory::new();
    let policy = directory.write("policy.xml", &policy);
    for (zone, writes) in [
        (format!("customers/{user}"), true),
        (format!("customers/{}", user + 1), false),
        ("customers".to_owned(), false),
    ] {
        let found = dsictl(&[
            "--json", "policy", "exposure", "--policy", &policy, &zone, &path,
        ])
        .ends(0)
        .json();
        assert_eq!(
            (&found["zone"], found["places"][0]["write"] == true),
            (&json!(zone), writes)
        );
    }
    let group = dsictl(&[
        "--json", "policy", "exposure", "--policy", &policy, "servers", &path,
    ])
    .ends(0);
    assert_eq!(group.stdout.lines().count(), 2);
}

#[test]
fn a_changed_range_strands_the_accounts_that_lose_their_scid() {
    let compile = |range| {
        Compiled::of(Policy::parse("policy", POLICY.replace(RANGE, range).as_bytes()).unwrap())
            .unwrap()
    };
    let old = compile(RANGE);
    for (range, fate, strands) in [
        (r#"users="2000-19999" ScID="102000""#, None, false),
        (r#"users="2000-2001" ScID="102000""#, None, true),
        (r#"users="2000" ScID="102000""#, Some(Fate::Removed), true),
        (
            r#"users="2000-9999" ScID="202000""#,
            Some(Fate::Renumbered),
            true,
        ),
        (
            r#"users="3000-10999" ScID="102000""#,
            Some(Fate::Replaced("customers/3001".to_owned())),
            true,
        ),
    ] {
        let new = compile(range);
        let change = ZoneChange::between(old.model(), new.model());
        assert_eq!(change.fate(ANNA), fate, "{range}");
        assert_eq!(
            [may_strand(old.image(), new.image()), change.strands_any()],
            [strands; 2],
            "{range}"
        );
    }
}

#[test]
fn flows_are_selected_by_account_class_and_group() {
    let (world, directory) = (World::start(), Directory::new());
    let colby = world.join("colby", 1, Temper::Willing);
    world
        .dsictl(&["policy", "apply", &directory.write("policy.xml", POLICY)])
        .ends(0);
    let now = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let flow = |(sscid, tscid, count)| v1::Flow {
        first_unix_ms: now,
        last_unix_ms: now,
        sscid,
        ssnid: 1,
        tscid,
        tsnid: 1,
        protocol: 6,
        port: 80,
        verdict: FlowVerdict::Allowed.into(),
        policy_version: 1,
        count,
        ..v1::Flow::default()
    };
    let report = v1::FlowReport {
        flows: [(2, 10, 9), (ANNA, 20, 5), (BERT, BERT, 1)]
            .map(flow)
            .into(),
        ..v1::FlowReport::default()
    };
    let batch = v1::AuditBatch {
        flows: Some(report),
        stream: 1,
        sequence: 1,
        ..v1::AuditBatch::default()
    };
    colby.send(&world, Body::Audit(batch));
    world.poll(&["flows"], |run| {
        run.stdout.contains("customers/2001@colby")
    });
    for (options, sources) in [
        (
            "--zone customers",
            json!(["customers/2001", "customers/2002"]),
        ),
        ("--zone customers --limit 1", json!(["customers/2001"])),
        ("--from customers/2002", json!(["customers/2002"])),
        ("--to servers", json!(["default", "customers/2001"])),
    ] {
        let words = Vec::from_iter(["--json", "flows"].into_iter().chain(options.split(' ')));
        let found = world.dsictl(&words).ends(0).json();
        let flows = found["flows"].as_array().unwrap().iter();
        assert_eq!(
            Value::from_iter(flows.map(|it| it["source"]["zone"].clone())),
            sources,
            "{options}"
        );
    }
}
