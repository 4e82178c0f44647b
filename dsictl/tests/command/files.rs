// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! File rules in `policy can`, `test`, `diff`, `rollback` and `unused`, in the audit, and in `explain`.

use std::{fs, time::UNIX_EPOCH};

use dsi_api::v1::{self, from_manager::Body};
use serde_json::json;
use tempfile::TempDir;

use crate::common::{
    Run, dsictl,
    world::{Temper, World, refusal},
};

/// The zones are rules 1 to 4, and the file rules 5 to 9.
const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" files="confined">
  <zone name="web" ScID="10"><files id="logs" write="/var/log/nginx /home/web"/></zone>
  <zone name="db" ScID="20"><files id="data" private="/var/lib/postgresql"/></zone>
  <zone name="backup" ScID="30"><files read="/var/lib/postgresql" until="2100-01-01T00:00:00Z"/>
    <files write="/opt" phase="installation"/><files write="/srv" stage="audit"/></zone>
  <zone name="new" ScID="40" files="audit"/>
</DSP>
"#;

pub struct Directory(TempDir);

impl Directory {
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub fn write(&self, name: &str, text: &str) -> String {
        let path = self.0.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    }
}

#[track_caller]
pub fn shows(run: &Run, texts: &[&str]) {
    for text in texts {
        assert!(run.stdout.contains(text), "{text}\nin\n{}", run.stdout);
    }
}

#[test]
fn an_answer_names_the_rule_or_the_reason() {
    let directory = Directory::new();
    let policy = directory.write("policy.xml", POLICY);
    let can = |words: &[&str]| dsictl(&[&["policy", "can", "--policy", &policy], words].concat());
    for (question, code, text) in [
        (
            "web file:write /var/log/nginx/error.log",
            0,
            "allowed by files \"logs\" (",
        ),
        (
            "web write /var/log/a",
            1,
            "in the zone: <files write=\"/var/log/a\"/>",
        ),
        (
            "web write /etc/cron.d/a",
            1,
            "WARNING: /etc/cron.d/a is a way out: cron",
        ),
        ("web read /etc/passwd", 0, "neither private nor secret"),
        ("web read /etc/shadow", 1, "a secret of the machine"),
        (
            "web read /var/lib/docker",
            1,
            "a container engine's storage",
        ),
        (
            "web read /var/lib/postgresql/a",
            1,
            "private to db, by files \"data\"",
        ),
        (
            "db write /var/lib/postgresql/a",
            0,
            "allowed by files \"data\"",
        ),
        ("new read /etc/dsi/admin", 1, "one of DSI's own"),
        ("default write /etc/dsi/admin", 0, "do not apply to default"),
        ("web write /tmp/a", 0, "shared place"),
        ("web write /dev/null", 0, "no rule is needed"),
        ("web write /home/web/.ssh/a", 1, "names this .ssh directory"),
        (
            "new write /var/log/a",
            0,
            "logged, because of files=\"audit\"",
        ),
        ("backup write /srv", 0, "logged by the staged files"),
        (
            "backup read /var/lib/postgresql",
            1,
            "from 2100-01-01T00:00:00Z on: denied",
        ),
        (
            "backup read /var/lib/postgresql --at 2099-01-01T00:00:00Z",
            0,
            "allowed by files",
        ),
        ("backup write /opt", 1, "in phase installation: allowed"),
        (
            "backup write /opt --phase installation",
            0,
            "allowed by files",
        ),
    ] {
        shows(
            &can(&Vec::from_iter(question.split(' '))).ends(code),
            &[text],
        );
    }
    shows(
        &can(&["web", "write", "/a \"b"]).ends(1),
        &[r#"write="/a\x20\x22b""#],
    );
    let json = can(&["web", "read", "/var/lib/postgresql", "--json"]).json();
    let finding = &json["answers"][0]["cases"][0]["findings"][0];
    assert_eq!(
        json!([
            finding["cause"],
            finding["owner"],
            finding["rule"]["kind"],
            finding["rule"]["line"]
        ]),
        json!(["private", 20, "files", 3])
    );
    for (question, error) in [
        ("web write", "the path is missing"),
        ("web write db", "not absolute"),
        ("web wirte /a", "file permission"),
        ("web read /a --user 1", "unexpected user"),
        ("outside read /a", "outside"),
    ] {
        let run = can(&Vec::from_iter(question.split(' '))).ends(2);
        assert!(run.stderr.contains(error), "{run:?}");
    }
}

#[test]
fn expectations_about_files_stand_beside_others() {
    let directory = Directory::new();
    let policy = directory.write("policy.xml", POLICY);
    let test = |text| {
        dsictl(&[
            "policy",
            "test",
            "--policy",
            &policy,
            &directory.write("expect", text),
        ])
    };
    let only_files =
        "allow backup read /var/lib/postgresql at 2099-01-01T00:00:00Z\ndeny web write /etc";
    shows(&test(only_files).ends(0), &["2 passed, 0 failed"]);
    let run = test("allow web write /etc\nallow web bpf\nallow web read /etc").ends(1);
    shows(&run, &["1 passed, 2 failed"]);
    assert!(
        run.stdout
            .lines()
            .next()
            .unwrap()
            .ends_with(":1: allow web write /etc")
    );
    test("perhaps web read /etc").ends(2);
}

#[test]
fn policies_that_differ_only_in_files_are_different() {
    let directory = Directory::new();
    let old = directory.write("old.xml", POLICY);
    let diff = |from, to, flags: &[&str]| {
        let new = directory.write("new.xml", &POLICY.replace::<&str>(from, to));
        dsictl(&[&["policy", "diff", &old, &new], flags].concat())
    };
    diff("/var/log/nginx /home/web", "/home/web/ /var/log/nginx", &[]).ends(0);
    for (from, to, text) in [
        (
            "\"confined\"",
            "\"open\"",
            "! files is open, was confined: ",
        ),
        (
            " files=\"audit\"",
            "",
            "- new now has files=\"confined\" instead of \"audit\"",
        ),
        (
            " /home/web",
            "",
            "- web may no longer write /home/web (file)",
        ),
        (
            "/home/web",
            "/home/web /a /b",
            "+ web may now write /a, /b (file)",
        ),
        (
            "/home/web",
            "/home/web /etc/dsi",
            "+ web may now read and write /etc/dsi",
        ),
        (
            "/home/web",
            "/home/web /tmp",
            "~ web has different rules for /tmp",
        ),
        (
            "\"logs\" write",
            "\"logs\" private",
            "- other zones may no longer read /home/web, /var/log/nginx",
        ),
        (
            "2100",
            "2101",
            "+ backup may now read /var/lib/postgresql from 2100-01-01T00:00:00Z until 2101",
        ),
        (
            " stage=\"audit\"",
            "",
            "~ backup may still write /srv, which is no longer logged",
        ),
    ] {
        shows(&diff(from, to, &[]).ends(1), &[text]);
    }
    let change = &diff(" /home/web", "", &["--json"]).ends(1).json()["changes"][0];
    assert_eq!(
        json!([
            change["kind"],
            change["zone"]["name"],
            change["paths"],
            change["now"],
            change["before"][0]["id"]
        ]),
        json!(["file", "web", ["/home/web"], "denied", "logs"])
    );
}

fn event(serial: u32, permission: &str, path: &str, (tscid, rule): (u32, u32)) -> v1::AuditEvent {
    let reason = match (tscid, rule) {
        (1, _) | (_, 1..) => "denied-by-rule",
        _ => "no-permission",
    };
    v1::AuditEvent {
        id: format!("2-0badcafe-{serial}"),
        time_unix_ns: refusal(serial).time_unix_ns,
        enforced: true,
        reason: reason.to_owned(),
        class: "file".to_owned(),
        permission: permission.to_owned(),
        sscid: 10,
        ssnid: 2,
        tscid,
        tsnid: 2,
        rule,
        policy_version: 1,
        hook: "file_open".to_owned(),
        path: path.to_owned(),
        ..v1::AuditEvent::default()
    }
}

#[test]
fn an_event_reaches_the_audit_whole_and_is_explained() {
    let (world, directory) = (World::start(), Directory::new());
    let colby = world.join("colby", 2, Temper::Willing);
    world
        .dsictl(&["policy", "apply", &directory.write("policy.xml", POLICY)])
        .ends(0);
    let longest = format!("?/aa{}", r"\x1b".repeat(107));
    let cases: [(_, &str, _, &[&str]); 10] = [
        (
            "write",
            "/etc/cron.d/*",
            (0, 0),
            &[
                "whom   file /etc/cron.d/*\n",
                "with this rule in <zone name=\"web\">:\n         <files write=\"/etc/cron.d/\\x2a\"/>",
                "WARNING: cron and at run commands from it",
            ],
        ),
        (
            "read",
            "/var/lib/postgresql/a",
            (20, 6),
            &[
                "/a, private to db (ScID 20)",
                "by files \"data\" (policy 1:3)",
                "<files read=\"/var/lib/postgresql/a\"/>",
            ],
        ),
        (
            "read",
            "/etc/dsi/admin",
            (1, 0),
            &["DSI's own keys", "main document", "WARNING"],
        ),
        (
            "write",
            &longest,
            (0, 0),
            &["PID 1 has no path", "no rule can be proposed"],
        ),
        (
            "write",
            "/tmp/a",
            (0, 0),
            &[
                "restart the service, or remove the old file",
                "no rule can be proposed",
            ],
        ),
        (
            "read",
            "/tmp/a",
            (20, 0),
            &[
                "created by db",
                "would still deny it",
                "<files read=\"/tmp/a\"/>",
            ],
        ),
        (
            "ipc",
            "",
            (20, 0),
            &[
                "a System V object, created by db",
                "<files write=\"/dev/shm\"/>",
            ],
        ),
        (
            "set_id",
            "/home/web/a",
            (0, 0),
            &["set-id bits", "no file rule grants this permission"],
        ),
        (
            "follow",
            "/srv/a",
            (30, 0),
            &["writable by backup", "use the real path"],
        ),
        (
            "write",
            "/var/log/nginx/a",
            (0, 0),
            &["another path", "now    policy 1 would allow it"],
        ),
    ];
    for (serial, (permission, path, target, _)) in (1..).zip(cases) {
        colby.refused(&world, event(serial, permission, path, target));
    }
    let tail = world
        .dsictl(&["audit", "tail", "--replay", "10", "--count", "10"])
        .ends(0);
    shows(
        &tail,
        &[
            "file write, 10 (web)@colby, file /etc/cron.d/*, no-permission: no rule, policy 1",
            "-> 20 (db)@colby, file /var/lib/postgresql/a, denied-by-rule: files \"data\", line 3",
            "denied-by-rule: DSI's own files",
            &format!("file {longest}, "),
        ],
    );
    for (serial, (.., texts)) in (1..).zip(cases) {
        let run = world.poll(&["explain", &format!("2-0badcafe-{serial}")], |run| {
            run.code == 0
        });
        shows(&run, texts);
        assert!(
            !run.stdout.contains("kernel") && !run.stdout.contains("socket"),
            "{run:?}"
        );
    }

    // A rule for another class is verified against the whole policy.
    colby.refused(&world, refusal(11));
    let run = world.poll(&["explain", "2-0badcafe-11"], |run| run.code == 0);
    shows(&run, &["<allow from=\"web\" to=\"db\" udp=\"9001\"/>"]);
}

#[test]
fn unused_and_rollback_follow_file_rules_across_versions() {
    let (world, directory) = (World::start(), Directory::new());
    let colby = world.join("colby", 2, Temper::Willing);
    let second = POLICY.replace(
        "<files id=\"logs\"",
        "<files write=\"/a\"/><files id=\"logs\"",
    );
    for text in [POLICY, &second] {
        world
            .dsictl(&["policy", "apply", &directory.write("policy.xml", text)])
            .ends(0);
    }
    let used = v1::RuleUse {
        policy_version: 1,
        rule: 5,
        last_unix_ms: UNIX_EPOCH.elapsed().unwrap().as_millis() as i64,
    };
    let batch = v1::AuditBatch {
        flows: Some(v1::FlowReport {
            rules: vec![used],
            ..v1::FlowReport::default()
        }),
        stream: 1,
        sequence: 1,
        ..v1::AuditBatch::default()
    };
    colby.send(&world, Body::Audit(batch));
    let run = world.poll(&["policy", "unused"], |run| {
        run.stdout.contains("5 unused, 1 used")
    });
    shows(
        &run,
        &[
            "line 2: <files write=\"/a\"/>\n    younger",
            "line 3: <files id=\"data\" private=\"/var/lib/postgresql\"/>\n    it still keeps other zones out",
        ],
    );
    assert!(!run.stdout.contains("logs"), "{run:?}");
    shows(
        &world.dsictl(&["policy", "rollback", "1"]).ends(0),
        &["0 allowed, 1 denied"],
    );
}
