// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of learning file rules, from events to the document and the remarks.

use dsp_schema::{
    Policy,
    input::files::{self, File},
};

use super::{LearnReport, Learner, Options, Widening, file_rules::MAX_PATHS, remarks};
use crate::{
    event::{denial::Denial, process::Process},
    policy::NamedPolicy,
    rule_text::{ReplaceError, texts, without},
};

const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" files="audit">
  <zone name="web" ScID="10"/>
  <zone name="db" ScID="20">
    <files id="data" private="/var/lib/db" write="/run/db /tmp/db" read="/var/lib/db/fixed"/>
  </zone>
  <contexts><context ScID="30" name="old"/></contexts>
  <allow id="queries" from="web" to="db" tcp="5432"/>
</DSP>
"#;

pub(super) fn named(name: &str, source: &[u8]) -> NamedPolicy {
    NamedPolicy::of(name, source.to_vec(), Policy::parse(name, source).unwrap()).unwrap()
}

/// An event from a line such as `10 write inode_create /run/a`.
pub(super) fn event(line: &str) -> Denial {
    let words: Vec<&str> = line.split(' ').collect();
    Denial {
        reason: "no-permission".into(),
        class: "file".into(),
        sscid: words[0].parse().unwrap(),
        permission: words[1].into(),
        hook: words[2].into(),
        path: words[3].into(),
        pid: 4711,
        comm: "webd".into(),
        ..Denial::default()
    }
}

fn learned_from(source: &[u8], events: impl IntoIterator<Item = Denial>) -> LearnReport {
    let base = named("p.xml", source);
    let mut learner = Learner::new(
        &base,
        Options {
            dangerous: true,
            root: "/nonexistent".into(),
            ..Options::default()
        },
    );
    events.into_iter().for_each(|it| learner.take(&it));
    LearnReport::new("p.xml", learner.make().unwrap(), Widening::default(), true)
}

fn learned(lines: &[&str]) -> LearnReport {
    learned_from(POLICY.as_bytes(), lines.iter().map(|it| event(it)))
}

/// Each rule up to its comment, with `!` in front if it has a warning.
pub(super) fn rules(report: &LearnReport) -> Vec<String> {
    let json = serde_json::to_value(report).unwrap();
    let short = |rule: &serde_json::Value| {
        let (start, comment) = rule["xml"]
            .as_str()
            .unwrap()
            .split_once(" comment=\"")
            .unwrap();
        assert_eq!(
            comment.starts_with("WARNING: "),
            rule["warning"].is_string()
        );
        start.replace(
            "<files ",
            if rule["warning"].is_string() { "!" } else { "" },
        )
    };
    json["rules"]
        .as_array()
        .unwrap()
        .iter()
        .map(short)
        .collect()
}

#[track_caller]
pub(super) fn remarks_have(report: &LearnReport, text: &str) {
    let all = remarks(report).join("\n");
    assert!(all.contains(text), "{all}");
}

#[test]
fn a_file_is_widened_to_a_sensible_directory() {
    for (access, path) in [
        ("file_open /var/log/web/a/access.log", "/var/log/web"),
        ("inode_mkdir /run/web", "/run/web"),
        ("file_open /var/lib/private/web/a", "/var/lib/private/web"),
        ("inode_create /opt/web/data/a/b", "/opt/web/data"),
        ("inode_rename /data/web/a", "/data/web"),
        ("file_open /data/web/a", "/data/web/a"),
        ("inode_create /run/web.pid", "/run/web.pid"),
        (
            "inode_create /run/NetworkManager.pid",
            "/run/NetworkManager.pid",
        ),
        ("inode_create /run/lock/web", "/run/lock/web"),
        ("inode_unlink /etc/web.state", "/etc/web.state"),
        ("file_open /dev/net/tun", "/dev/net/tun"),
        // Another zone has this directory.
        ("file_open /run/db/shared", "/run/db/shared"),
        (
            r#"file_open /data/a\x20*"<\xc3\xa9"#,
            r"/data/a\x20\x2a\x22\x3c\xc3\xa9",
        ),
    ] {
        let report = learned(&[&format!("10 write {access}")]);
        assert_eq!(rules(&report), [format!("write=\"{path}\"")]);
    }
}

#[test]
fn a_zone_gets_one_rule_and_the_rest_of_the_text_stays() {
    let events = [
        "10 write inode_create /data/web/a/b",
        "10 write inode_mkdir /data/web/a",
        "10 write file_open /var/log/web/a",
        "20 write file_open /var/log/db/a",
        "20 write file_open /var/lib/db/a",
        "20 write file_open /tmp/db/a",
    ];
    let report = learned(&events);
    let web = "\"10\">\n    <files write=\"/data/web /var/log/web\" comment=\"learned: seen 3 times, by webd\"/>\n  </zone>";
    let db =
        "fixed\"/>\n    <files write=\"/var/log/db\" comment=\"learned: seen once, by webd\"/>";
    let expected = POLICY.replace("\"10\"/>", web).replace("fixed\"/>", db);
    assert_eq!(report.document.as_ref(), Some(&expected));
    assert_eq!(report.seen.allowed, 2);
    let mut text = Vec::new();
    report.write_text(&mut text).unwrap();
    assert!(text.ends_with(b"/>  <!-- in zone db -->\n"));
    let again = learned_from(expected.as_bytes(), events.map(event));
    assert_eq!((again.rules.len(), again.seen.allowed), (0, 6));
}

#[test]
fn a_dangerous_path_gets_a_rule_of_its_own_with_a_warning() {
    for (access, rule, reason) in [
        (
            "write inode_create /var/spool/cron/crontabs/web",
            "write=\"/var/spool/cron/crontabs/web\"",
            "cron",
        ),
        (
            "write file_open /srv/web/.ssh/keys",
            "write=\"/srv/web/.ssh/keys\"",
            "log in",
        ),
        ("write file_open /dev/sda", "write=\"/dev/sda\"", "disk"),
        (
            "read file_open /etc/shadow",
            "read=\"/etc/shadow\"",
            "secrets",
        ),
        (
            "read file_open /etc/dsi/admin/signer.key",
            "read=\"/etc/dsi/admin/signer.key\"",
            "DSI's own",
        ),
        (
            "read file_open /var/lib/docker/volumes/a",
            "read=\"/var/lib/docker/volumes/a\"",
            "engine",
        ),
        (
            "read file_open /var/lib/db/a/b",
            "read=\"/var/lib/db/a/b\"",
            "private to another",
        ),
    ] {
        let report = learned(&[&format!("10 {access}"), "10 write file_open /srv/web/a"]);
        assert_eq!(
            rules(&report),
            ["write=\"/srv/web\"".to_owned(), format!("!{rule}")]
        );
        remarks_have(&report, reason);
    }
}

#[test]
fn a_device_that_is_read_gets_a_rule_and_a_swap_file_none() {
    let report = learned(&["10 read syslog /dev/kmsg", "10 read file_open /swapfile"]);
    assert_eq!(rules(&report), ["read=\"/dev/kmsg\""]);
    assert!(
        serde_json::to_string(&report)
            .unwrap()
            .contains("active swap file")
    );
}

#[test]
fn a_temporary_sibling_never_widens_a_rule_to_a_shared_directory() {
    let replace = |temporary: &str, file: &str| {
        learned(&[
            &format!("10 write inode_create {temporary}"),
            &format!("10 write inode_rename {file}"),
        ])
    };
    for (temporary, file) in [
        ("/run/web.sock.4711.new", "/run/web.sock"),
        ("/run/web.sock.7.new", "/run/web.sock"),
        ("/etc/.web.conf.abcdef", "/etc/web.conf"),
        ("/etc/sedXy3kPq", "/etc/web.conf"),
    ] {
        let report = replace(temporary, file);
        assert_eq!(rules(&report), [format!("write=\"{file}\"")]);
        remarks_have(&report, &format!("write {temporary}: the name varies"));
    }
    assert_eq!(
        rules(&replace("/run/web.pid.tmp", "/run/web.pid")),
        ["write=\"/run/web.pid /run/web.pid.tmp\""]
    );
    assert_eq!(
        rules(&replace("/run/web/a.4711", "/run/web/a")),
        ["write=\"/run/web\""]
    );
}

#[test]
fn what_gets_no_rule_gets_a_fix() {
    for (line, fix) in [
        ("10 set_id inode_setattr /srv/web/a", "files=\"open\""),
        ("10 ipc ipc_permission ", "ipcrm"),
        ("10 link inode_link /srv/web/a", "copy the file"),
        ("2 follow inode_follow_link /run/db/a", "real path"),
        ("10 write file_open ?/a", "mount its file system"),
        ("10 write file_open /tmp/a", "shared place"),
        ("10 write inode_setattr /run", "one of its own"),
        ("20 write file_open /var/lib/db/fixed/a", "read-only"),
        (
            "30 write file_open /srv/old/a",
            "old <files write=\"/srv/old\"/>: only a <zone>",
        ),
    ] {
        let report = learned(&[line]);
        assert_eq!(report.document.as_deref(), Some(POLICY), "{line}");
        remarks_have(&report, fix);
    }
    let through_link = Denial {
        reason: "denied-by-rule".into(),
        tscid: 20,
        ..event("10 write file_open /srv/disk/db/a")
    };
    remarks_have(
        &learned_from(POLICY.as_bytes(), [through_link]),
        "symbolic link",
    );
    let many = (0..=MAX_PATHS).map(|n| event(&format!("10 write file_open /data/file{n}x")));
    remarks_have(&learned_from(POLICY.as_bytes(), many), "too many paths");
}

#[test]
fn a_zone_of_an_included_file_learns_only_delegated_paths() {
    let main = r#"<d:DSP xmlns:d="urn:dsi:dsp:1" mode="enforcing" files="audit"><d:zone name="web" ScID="10"/>
        <d:includes><d:include href="shop.xml" contexts="200-299" paths="/srv/shop"/></d:includes></d:DSP>"#;
    let part = r#"<part xmlns="urn:dsi:dsp:1"><zone name="shop" ScID="200"/></part>"#;
    let source = files::pack(
        &[("p.xml", main), ("shop.xml", part)].map(|(name, text)| File {
            name: name.to_owned(),
            bytes: text.into(),
        }),
    );
    let report = learned_from(
        &source,
        [
            "200 write file_open /srv/shop/a",
            "10 write file_open /srv/web/a",
        ]
        .map(event),
    );
    remarks_have(
        &report,
        "add to the included file shop.xml: <files write=\"/srv/shop\"",
    );
    assert!(
        report
            .document
            .unwrap()
            .contains("<d:files write=\"/srv/web\"")
    );
    let report = learned_from(&source, [event("200 write file_open /srv/other/a")]);
    assert!(report.rules.is_empty());
    remarks_have(&report, "/srv/other is not delegated to shop.xml");
}

#[test]
fn a_file_rule_has_its_text_and_cannot_be_replaced_by_flows() {
    let policy = named("p.xml", POLICY.as_bytes());
    let id = policy.policy.model().paths().next().unwrap().0.id;
    assert!(texts(&policy)[&id].starts_with("<files id=\"data\""));
    let replace = |name: &str| without(&policy, &[name.to_owned()]);
    assert_eq!(
        replace("data"),
        Err(ReplaceError::NotOnlyFlows("data".to_owned()))
    );
    assert_eq!(
        named("p.xml", &replace("queries").unwrap())
            .policy
            .model()
            .rules
            .iter()
            .filter(|rule| rule.body.kind() == "files")
            .count(),
        1
    );
}

#[test]
fn shadow_is_proposed_for_a_password_check_but_not_for_perl() {
    for (comm, program, is_proposed) in [
        ("auth", "/usr/lib/dovecot/auth", true),
        ("unix_chkpwd", "", true),
        ("backup", "/usr/bin/perl5.40.1", false),
        ("pg_ctlcluster", "", false),
    ] {
        let event = Denial {
            comm: comm.into(),
            source_process: Some(Process {
                program: program.into(),
                ..Process::default()
            }),
            ..event("10 read file_open /etc/shadow")
        };
        let report = learned_from(POLICY.as_bytes(), [event]);
        assert_eq!(rules(&report).len(), usize::from(is_proposed), "{comm}");
        let notes = remarks(&report).concat();
        assert_eq!(notes.contains("Perl reads it"), !is_proposed, "{notes}");
    }
}

#[test]
fn a_users_mail_directory_is_listed_whole_and_no_other_of_their_home() {
    let report = learned(&[
        "10 write file_open /home/anne/mail/.imap/INBOX/dovecot.index.log",
        "10 write file_open /home/anne/.local/share/index",
    ]);
    let rule = "write=\"/home/anne/.local/share/index /home/anne/mail\"";
    assert_eq!(rules(&report), [rule]);
}
