// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Strict zones in `policy can`, `test`, `diff`, `learn` and `exposure`, and in `explain`.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
};

use serde_json::json;

use crate::{
    common::dsictl,
    files::{Directory, shows},
};

const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" files="strict">
  <zone name="web" ScID="10"><files private="/var/lib/web" read="/srv/www"/><program path="/usr/sbin/webd"/></zone>
  <zone name="app" ScID="11" files="strict-audit"><files private="/var/lib/app" execute="/var/lib/app/bin"/></zone>
</DSP>
"#;

#[test]
fn an_answer_says_what_a_strict_zone_lacks() {
    let directory = Directory::new();
    let policy = directory.write("policy.xml", POLICY);
    for (question, code, text) in [
        ("web read /etc/passwd", 0, "a system path"),
        ("web read /srv/www/index.html", 0, "allowed by files"),
        (
            "web read /var/backups/a",
            1,
            r#"<files read="/var/backups/a"/>"#,
        ),
        ("web execute /usr/sbin/webd", 0, "a system path"),
        (
            "web execute /usr/bin/id",
            1,
            r#"<program path="/usr/bin/id"/>"#,
        ),
        ("web execute /var/lib/web/a", 1, "a confined zone can write"),
        ("web execute /tmp/a.so", 1, r#"<files execute="/tmp"/>"#),
        ("app execute /var/lib/app/bin/a", 0, "allowed by files"),
        (
            "app read /var/backups/a",
            0,
            r#"because of files="strict-audit""#,
        ),
        ("app write /var/backups/a", 1, "lists the path for writing"),
    ] {
        let words = Vec::from_iter(question.split(' '));
        let run = dsictl(&[&["policy", "can", "--policy", &policy], &words[..]].concat());
        shows(&run.ends(code), &[text]);
    }
    let expectations = directory.write(
        "a.expect",
        "deny web execute /tmp/a\nallow web file:execute /usr/sbin/webd\n",
    );
    dsictl(&["policy", "test", "--policy", &policy, &expectations]).ends(0);
}

#[test]
fn diff_reports_every_loosening() {
    let directory = Directory::new();
    let old = directory.write("old.xml", POLICY);
    let program = r#"<program path="/usr/sbin/webd"/>"#;
    for (from, to, text) in [
        (
            r#"files="strict">"#,
            r#"files="strict-audit">"#,
            "! files is strict-audit, was strict",
        ),
        (
            r#""strict-audit""#,
            r#""audit""#,
            r#"+ app now has files="audit""#,
        ),
        (
            "/srv/www",
            "/srv/www /etc/web.key",
            "+ web may now read and execute /etc/web.key",
        ),
        (
            r#""/srv/www""#,
            r#""/srv/www" execute="/var/lib/web""#,
            "+ web may now execute /var/lib/web",
        ),
        (
            "/usr/sbin/webd",
            "/usr/sbin",
            "+ web may now execute /usr/sbin (file)",
        ),
        (
            program,
            "",
            "+ web may now execute programs that it does not list",
        ),
    ] {
        let new = directory.write("new.xml", &POLICY.replace(from, to));
        shows(&dsictl(&["policy", "diff", &old, &new]).ends(1), &[text]);
    }
    let pin = format!(r#"<program sha256="{}"/>"#, "1".repeat(64));
    let pinned = directory.write("pinned.xml", &POLICY.replace(program, &pin));
    let both = directory.write("both.xml", &POLICY.replace(program, &(pin + program)));
    shows(
        &dsictl(&["policy", "diff", &pinned, &both]).ends(1),
        &["+ web may now execute /usr/sbin/webd"],
    );
}

#[test]
fn diff_reports_what_a_zone_may_run_once_no_confined_zone_writes_it() {
    let directory = Directory::new();
    let with = |name, zone: &str| {
        directory.write(name, &POLICY.replace("</DSP>", &format!("{zone}</DSP>")))
    };
    let zone = r#"<zone name="deploy" ScID="12" files="confined"><files write="/srv/www"/></zone>"#;
    let old = with("old.xml", zone);
    for (from, to) in [("write=", "read="), ("confined", "open")] {
        let new = with("new.xml", &zone.replace(from, to));
        shows(
            &dsictl(&["policy", "diff", &old, &new]).ends(1),
            &["+ web may now execute /srv/www"],
        );
        shows(
            &dsictl(&["policy", "diff", &new, &old]).ends(1),
            &["- web may no longer execute /srv/www"],
        );
    }
}

#[test]
fn learn_proposes_a_directory_only_where_that_is_safe() {
    let directory = Directory::new();
    let policy = directory.write("policy.xml", POLICY);
    let event = |(permission, path): (&str, &str)| {
        let event = json!({
            "snid": 1, "class": "file", "permission": permission, "hook": "file_open", "reason": "no-permission",
            "sscid": 10, "tscid": 0, "path": path, "enforced": false,
        });
        format!("{event}\n")
    };
    let events = [
        ("read", "/etc/web/conf.d/a.conf"),
        ("read", "/etc/app.env"),
        ("read", "/etc/ssl/private/web.key"),
        ("read", "/var/www/shop/images/a.png"),
        ("read", "/var/backups/a.sql"),
        ("read", "/home/anna/notes"),
        ("read", "/home/anna/.aws/credentials"),
        ("read", "/home/bert"),
        ("read", "/etc/letsencrypt/archive/shop/privkey3.pem"),
        ("read", "/run/secrets/database"),
        ("read", "/srv/keys/web.key"),
        ("execute", "/var/lib/web/.cache/JNA/jna123456.tmp"),
        ("read", "/home"),
        ("execute", "/data/tools/bin/a"),
        ("execute", "/var/lib/web/plugin.so"),
        ("execute", "/tmp/a.so"),
        ("program", "/usr/bin/id"),
        ("process", "/proc"),
    ];
    let events = directory.write("events.jsonl", &String::from_iter(events.map(event)));
    let run = dsictl(&["policy", "learn", "--policy", &policy, &events]).ends(0);
    let read = "read=\"/data/tools/bin /etc/app.env /etc/letsencrypt/archive/shop /etc/ssl/private/web.key /etc/web \
                /home/anna/.aws/credentials /home/anna/notes /run/secrets/database /srv/keys/web.key \
                /var/backups/a.sql /var/www/shop\"";
    shows(
        &run,
        &[
            read,
            r#"<files execute="/var/lib/web/plugin.so" comment="WARNING"#,
            r#"<files execute="/var/lib/web/.cache/JNA" comment="WARNING"#,
            r#"<files read="/home/bert" comment="WARNING"#,
        ],
    );
    for advice in [
        r#"execute="/tmp""#,
        "<program path>",
        "its own processes",
        "the whole system shares",
    ] {
        assert!(run.stderr.contains(advice), "{advice}\nin\n{}", run.stderr);
    }
    assert!(!run.stdout.contains("trace"), "{}", run.stdout);
}

#[test]
fn exposure_lists_places_missing_paths_and_secrets() {
    // Not in /tmp, which is a shared place.
    let top = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let top = top.path().canonicalize().unwrap().display().to_string();
    for name in [
        "web/a",
        "www/v1/index.html",
        "www/v1/.env",
        "www/v1/db/key.pem",
        "other/.env",
    ] {
        let path = std::path::PathBuf::from(format!("{top}/{name}"));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(
            &path,
            if name.ends_with(".env") {
                "TOKEN=hunter22"
            } else {
                ""
            },
        )
        .unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
    }
    symlink("v1", format!("{top}/www/current")).unwrap();
    let policy = format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" files="strict">
             <zone name="web" ScID="10"><files private="{top}/web" read="{top}/www/current {top}/gone"/></zone>
             <zone name="db" ScID="11"><files private="{top}/www/v1/db"/></zone></DSP>"#
    );
    let directory = Directory::new();
    let policy = directory.write("policy.xml", &policy);
    let exposure =
        |more: &[&str]| dsictl(&[&["policy", "exposure", "--policy", &policy], more].concat());
    let found = exposure(&["--json", "web", &top]).ends(0).json();
    let place = |name, [read, write, execute]: [bool; 3], files| json!({"path": format!("{top}/{name}"), "read": read, "write": write, "execute": execute, "files": files});
    let places = [
        place("web", [true, true, false], 2),
        place("www/v1", [true, false, true], 3),
        place("www/v1/db", [false; 3], 2),
    ];
    assert_eq!(found["places"], json!(places));
    assert_eq!(found["missing"], json!([format!("{top}/gone")]));
    assert_eq!(
        found["secrets"],
        json!([{"path": format!("{top}/www/v1/.env"), "reason": "a password or token"}])
    );
    let run = exposure(&["web", &top]).ends(0);
    shows(&run, &["read write    2", "look like secrets"]);
    assert!(
        run.stderr.contains("examining") && !run.stdout.contains("hunter22"),
        "{}",
        run.stderr
    );
    assert!(exposure(&["wbe", &top]).ends(2).stderr.contains("web"));
}
