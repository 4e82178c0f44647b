// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of `files="..."` and `<files>`: errors, warnings, delegation, the image, and the analysis.

use crate::support::documents::decide_alike;
use crate::support::xmllint;
use dsi_engine::ScId;
use dsi_engine::files::FileMode;
use dsi_engine::image::{FileEntry, Image};
use dsp_schema::analysis::{
    Compiled, FileAnalysis, FileSubject, PolicyChange, PolicyDifference, Topic,
};
use dsp_schema::input::files::{File, pack};
use dsp_schema::{Defaults, Diagnostics, IncrementalPolicy, NAMESPACE, Policy};
use sha2::{Digest, Sha256};

const NAME: &str = "policy.xml";
/// A time in the summer of 2026.
const NOW: u64 = 1_782_000_000;
const CONFINED: &str = "files='confined'";

/// A document with the zone web on line 2, and db on line 3.
pub fn document(attributes: &str, web: &str, db: &str) -> String {
    format!(
        "<DSP xmlns='{NAMESPACE}' mode='enforcing' {attributes}>\n<zone name='web' ScID='10'>{web}</zone>\n\
         <zone name='db' ScID='20'>{db}</zone>\n</DSP>"
    )
}

#[track_caller]
fn read(source: impl AsRef<[u8]>) -> Policy {
    Policy::parse(NAME, source.as_ref()).unwrap_or_else(|faults| panic!("{faults}"))
}

/// Each diagnostic as `CODE@LINE`.
pub fn places(found: Option<Diagnostics>) -> String {
    let each = found.iter().flat_map(|found| {
        let line = |at| found.source().position(at).line;
        found
            .reports()
            .map(move |it| format!("{}@{}", it.code, line(it.span.start)))
    });
    Vec::from_iter(each).join(" ")
}

fn errors(source: impl AsRef<[u8]>) -> String {
    places(Policy::parse(NAME, source.as_ref()).err())
}

fn warnings(text: &str) -> String {
    places(read(text).warnings(NAME, text.as_bytes(), NOW))
}

#[test]
fn an_invalid_path_is_an_error_on_its_line() {
    let (longest, deepest) = (format!("/{}", "a".repeat(254)), "/a".repeat(24));
    for (valid, invalid) in [
        ("/var/lib/db", "var/lib/db"),
        (r"/var/log/\x2a.log", "/var/log/*.log"),
        ("/a/..b", "/a/../b"),
        (r"/a\x5cb", r"/a\b"),
        (r"/a\x01", r"/a\x00"),
        ("/process", "/proc/sys"),
        (&longest, &format!("{longest}a")),
        (&deepest, &format!("{deepest}/a")),
    ] {
        for role in ["private", "write", "read"] {
            let text = |path| document("", "", &format!("<files {role}='/srv {path}'/>"));
            assert_eq!(errors(text(valid)), "", "{valid}");
            assert_eq!(errors(text(invalid)), "bad-path@3", "{invalid}");
        }
    }
    assert_eq!(errors(document("", "<files id='a'/>", "")), "empty@2");
}

#[test]
fn a_private_path_is_one_zones_and_no_system_directory() {
    let with = |db| errors(document("", "<files private='/run/a'/>", db));
    assert_eq!(with("<files private='/var/run//a/'/>"), "private-twice@3");
    assert_eq!(with("<files private='/run/a/b' write='/run/a'/>"), "");
    for path in ["/", "/etc", "/usr", "/run", "/var/lib", "/var/log", "/dev"] {
        let rule = format!("<files private='{path}'/>");
        assert_eq!(
            errors(document("", "", &rule)),
            "private-system@3",
            "{path}"
        );
    }
    assert_eq!(with("<files private='/etc/db /var/log/db'/>"), "");
}

#[test]
fn the_number_of_paths_is_limited_to_what_an_image_holds() {
    let text = |count: usize| {
        let paths = Vec::from_iter((0..count).map(|n| format!("/srv/{n}")));
        document(
            CONFINED,
            &format!("<files write='{}'/>", paths.join(" ")),
            "",
        )
    };
    let policy = Compiled::of(read(text(FileEntry::MAX_COUNT - 1))).unwrap();
    assert_eq!(policy.policy().files().count(), FileEntry::MAX_COUNT);
    assert_eq!(errors(text(FileEntry::MAX_COUNT)), "too-many@1");
}

#[test]
fn the_total_length_of_paths_is_limited() {
    let text = |count: usize| {
        let paths = Vec::from_iter((0..count).map(|n| format!("/{n:0>254}")));
        document("", &format!("<files write='{}'/>", paths.join(" ")), "")
    };
    let most = (3 << 20) / 255;
    assert_eq!(errors(text(most)), "");
    assert_eq!(errors(text(most + 1)), "too-many@1");
}

#[test]
fn default_cannot_be_given_file_rules() {
    for zone in ["name='default' ScID='2'", "name='other' ScID='2'"] {
        let text = format!(
            "<DSP xmlns='{NAMESPACE}' mode='enforcing'><zone {zone} files='confined'/></DSP>"
        );
        assert_ne!(errors(text), "", "{zone}");
    }
}

/// A main document that delegates `paths` to a part, whose zone is on line 2.
fn with_part(paths: &str, attributes: &str, rules: &str) -> Vec<u8> {
    let main = format!(
        "<DSP xmlns='{NAMESPACE}' mode='enforcing' files='audit'><includes>\
         <include href='a.xml' contexts='100' {paths}/></includes>\
         <zone name='db' ScID='20'><files private='/srv/a/db'/></zone></DSP>"
    );
    let part = format!(
        "<part xmlns='{NAMESPACE}'>\n<zone name='a' ScID='100' {attributes}>{rules}</zone></part>"
    );
    pack(&[(NAME, main), ("a.xml", part)].map(|(name, text)| File {
        name: name.to_owned(),
        bytes: text.into(),
    }))
}

#[test]
fn a_part_lists_only_what_is_delegated_to_it() {
    for (delegated, path, expected) in [
        ("paths='/srv/a'", "/srv/a", ""),
        ("paths='/srv/a'", "/srv/a/b", ""),
        ("", "/srv/a", "not-delegated@2"),
        ("paths='/srv/a'", "/srv", "not-delegated@2"),
        ("paths='/srv/a'", "/srv/ab", "not-delegated@2"),
        ("paths='/srv/a'", "/srv/a/db/x", "not-delegated@2"),
        ("paths='/srv/a/db/x'", "/srv/a/db/x", ""),
        ("paths='/etc'", "/etc/shadow", "not-delegated@2"),
        ("paths='/etc/shadow'", "/etc/shadow", ""),
        ("paths='/etc'", "/etc/dsi-like", ""),
        ("paths='/etc'", "/etc/dsi", "not-delegated@2"),
        (
            "paths='/etc/dsi/admin'",
            "/etc/dsi/admin",
            "not-delegated@2",
        ),
    ] {
        let source = with_part(delegated, "", &format!("<files read='{path}'/>"));
        assert_eq!(errors(source), expected, "{delegated} {path}");
    }
}

#[test]
fn a_path_is_delegated_to_one_part() {
    let with = |second: &str, present: usize| {
        let main = format!(
            "<DSP xmlns='{NAMESPACE}' mode='enforcing'><includes>\n<include href='1.xml' contexts='100' paths='{second}'/>\n\
             <include href='2.xml' contexts='200' paths='/srv/a'/></includes></DSP>"
        );
        let part = || format!("<part xmlns='{NAMESPACE}'/>");
        let files = [(NAME, main), ("1.xml", part()), ("2.xml", part())].map(|(name, text)| File {
            name: name.to_owned(),
            bytes: text.into(),
        });
        errors(pack(&files[..=present]))
    };
    assert_eq!(with("/srv/b", 2), "");
    assert_eq!(with("/srv/a/b", 2), "delegated-twice@2");
    assert_eq!(with("/srv/a", 2), "delegated-twice@3");
    assert_ne!(with("/srv/a/b", 1), "", "a missing part is an error too");
}

#[test]
fn a_part_can_only_tighten_the_mode() {
    assert_eq!(errors(with_part("", "files='open'", "")), "not-delegated@2");
    let policy = read(with_part("", CONFINED, ""));
    let modes = [20, 100].map(|zone| policy.file_mode_of(ScId(zone)));
    assert_eq!(modes, [FileMode::Audit, FileMode::Confined]);
}

#[test]
fn file_rules_are_numbered_after_all_others() {
    let document = read(with_part(
        "paths='/srv/a'",
        "",
        "<files id='own' write='/srv/a'/>",
    ));
    let last = document.rules.len() as u32;
    let ids = Vec::from_iter(
        document
            .rules
            .iter()
            .filter(|rule| rule.body.kind() == "files")
            .map(|rule| rule.id),
    );
    assert_eq!(ids, [last - 1, last]);
    let policy = Compiled::of(document).unwrap();
    assert_eq!(
        policy.rule_in_words(last, "dir/main.xml"),
        "files \"own\" (dir/a.xml:2)"
    );
}

#[test]
fn ways_out_and_expired_rules_cause_warnings() {
    assert_eq!(warnings(&document("", "", "")), "");
    assert_eq!(warnings(&document("files='open'", "", "")), "");
    for (attributes, expected) in [
        ("write='/etc/cron.d'", "way-out@3"),
        ("read='/etc/cron.d'", ""),
        ("write='/etc'", "way-out@3"),
        ("write='/etc/db'", ""),
        ("private='/home/anna/.ssh'", "way-out@3"),
        ("read='/etc/dsi/admin'", "way-out@3"),
        ("read='/etc/shadow'", "way-out@3"),
        ("write='/srv' until='2026-01-01T00:00:00Z'", "ended-rule@3"),
        ("write='/srv' until='2027-01-01T00:00:00Z'", ""),
    ] {
        let text = document(CONFINED, "", &format!("<files {attributes}/>"));
        assert_eq!(warnings(&text), expected, "{attributes}");
    }
}

#[test]
fn enterprise_linux_and_ubuntu_have_their_own_ways_out() {
    let ways_out = "/etc/sysconfig/sshd /etc/rc.d/rc.local /etc/yum.repos.d /etc/dnf/plugins /var/lib/rpm /etc/pki \
        /usr/lib/sysimage/rpm /usr/lib64 /usr/libexec /etc/authselect/system-auth /etc/crypto-policies/back-ends \
        /etc/dracut.conf.d /etc/kernel/install.d /etc/NetworkManager/dispatcher.d /etc/containers/systemd \
        /var/lib/sss/pipes /home/anna/.bashrc.d /root/.bashrc.d/a /etc/update-motd.d /var/lib/snapd";
    let harmless = "/etc/pki/nginx /etc/rclone /var/lib/rpm-mirror /var/lib/pgsql /var/snap/shop";
    for (paths, expected) in [(ways_out, "way-out@3"), (harmless, "")] {
        for path in paths.split(' ') {
            let text = document(CONFINED, "", &format!("<files write='{path}'/>"));
            assert_eq!(warnings(&text), expected, "{path}");
        }
    }
}

#[test]
fn incremental_parsing_equals_a_whole_parse() {
    let rules: String = (1..50)
        .map(|n| format!("<network_permission><source_ScID>web</source_ScID><target_ScID>db</target_ScID><port>{n}</port><grant>connect</grant></network_permission>\n"))
        .collect();
    let text = |mode, web| {
        document(mode, web, "").replace("</DSP>", &format!("<rules>{rules}</rules></DSP>"))
    };
    let mut former = text("", "");
    let mut parser = IncrementalPolicy::parse(NAME, former.as_bytes(), Defaults::Safe).unwrap();
    for next in [
        text(CONFINED, ""),
        text(CONFINED, "<files write='/a'/>"),
        text(CONFINED, "<files write='/b'/><workload unit='a.service'/>"),
        text("files='audit'", ""),
    ] {
        let kept = rules.len() + "</rules></DSP>".len();
        let edits = [[0, former.len() - kept, next.len() - kept].map(|n| n as u32)];
        let (old, new) = (former.as_bytes(), next.as_bytes());
        parser = parser
            .change(NAME, old, new, &edits, Sha256::digest(new).into())
            .unwrap();
        assert_eq!(parser.policy(), &read(&next));
        assert!(parser.was_partial(), "{next}");
        former = next;
    }
}

#[test]
fn the_schema_agrees_with_the_parser() {
    let rule = |attributes| document("", &format!("<files {attributes}/>"), "");
    let plain = document("", "", "");
    let cases = [
        (document(CONFINED, "", ""), true),
        (document("files='closed'", "", ""), false),
        (plain.replace("'10'", "'10' files='audit'"), true),
        (plain.replace("'10'", "'10' files=''"), false),
        (
            document(
                "",
                "<files read='/a'/><workload unit='a.service'/><files read='/b'/>",
                "",
            ),
            true,
        ),
        (
            rule("private='/a /b' write='/c' read='/d' id='a' comment='b'"),
            true,
        ),
        (
            rule("read='/a' stage='audit' phase='installation' until='2030-01-01T00:00:00Z'"),
            true,
        ),
        (rule("read=' '"), false),
        (rule("read='/a' append='/a'"), false),
        (rule("read='/a' encryption='required'"), false),
        (document("", "<files read='/a'>/b</files>", ""), false),
        (plain.replace("</DSP>", "<files read='/a'/></DSP>"), false),
    ];
    let verdicts = xmllint::verdicts(&cases.each_ref().map(|(text, _)| text.as_bytes()));
    for ((text, is_valid), by_schema) in cases.iter().zip(verdicts) {
        assert_eq!(
            [by_schema, errors(text).is_empty()],
            [*is_valid; 2],
            "{text}"
        );
    }
}

#[test]
fn a_damaged_section_of_file_rules_is_refused() {
    let text = document(CONFINED, "<files write='/srv/aa /srv/bb'/>", "");
    let image = crate::support::documents::former(text).image().to_vec();
    assert_eq!(Image::validate(&image).unwrap().meta().format(), 10);
    let path = image.windows(7).position(|it| it == b"/srv/bb").unwrap();
    let head = path - FileEntry::HEAD_LEN;
    let is_valid = |at: usize, byte| {
        let mut image = image.clone();
        image[at] = byte;
        Image::validate(&image).is_ok()
    };
    assert!(is_valid(path + 6, b'c'));
    for (what, at, byte) in [
        ("the zone default", head, 2),
        ("no rule", head + 4, 0),
        ("an unknown rule", head + 4, 99),
        ("a condition that the rule lacks", head + 7, 0x80),
        ("an unknown role", head + 8, 7),
        ("a mode with a path", head + 8, 6),
        ("a path beyond the section", head + 9, 200),
        ("bytes after the last path", head + 9, 6),
        ("a relative path", path, b's'),
        ("a trailing slash", path + 6, b'/'),
        ("a zero byte", path + 6, 0),
        ("the wrong order", path + 5, b'A'),
    ] {
        assert!(!is_valid(at, byte), "{what}");
    }
}

/// Shows that policies which the comparison finds equal decide alike, and that each changed decision is listed.
#[test]
fn a_difference_lists_every_changed_decision_at_a_listed_path() {
    const PATHS: [&str; 5] = ["/srv", "/srv/a", "/srv/a/b", "/tmp", "/etc/dsi"];
    let mut random = fastrand::Rng::with_seed(1);
    let mut policy = || loop {
        let mut rules = || {
            let each = (0..random.usize(..3)).map(|_| {
                let role = ["private", "write", "read"][random.usize(..3)];
                let condition =
                    ["", "", "stage='audit'", "phase='installation'"][random.usize(..4)];
                format!(
                    "<files {role}='{}' {condition}/>",
                    PATHS[random.usize(..PATHS.len())]
                )
            });
            String::from_iter(each)
        };
        let text = document(CONFINED, &rules(), &rules());
        let text = text.replace(
            "</DSP>",
            "<zone name='other' ScID='30' files='open'/></DSP>",
        );
        if let Ok(document) = Policy::parse(NAME, text.as_bytes()) {
            return Compiled::of(document).unwrap();
        }
    };
    for _ in 0..200 {
        let (before, after) = (policy(), policy());
        assert!(decide_alike(&before, &before));
        let found = PolicyDifference::between(&before, &after);
        let sides = [&before, &after].map(FileAnalysis::new);
        let listed = before.model().paths().chain(after.model().paths());
        for (.., listed) in listed {
            for asked in [
                "web read",
                "web write",
                "db read",
                "db write",
                "other read",
                "other write",
            ] {
                let text = format!("{asked} {} phase installation", listed.path);
                let query = after.queries("", &text).unwrap().remove(0);
                let Topic::File(question) = query.topic else {
                    panic!("{text}");
                };
                let outcomes = sides
                    .each_ref()
                    .map(|it| it.answer(&question, &query.when).cases[0].finding.outcome);
                let is_listed = found.changes.iter().any(|change| {
                    let PolicyChange::File(change) = change else {
                        return false;
                    };
                    let is_subject = match change.subject {
                        FileSubject::Zone(zone) => zone == question.zone,
                        _ => true,
                    };
                    is_subject
                        && change.outcomes == Some(outcomes)
                        && change.accesses.contains(&question.access)
                        && change.paths.contains(&question.path)
                });
                assert_eq!(is_listed, outcomes[0] != outcomes[1], "{text}\n{found:?}");
            }
        }
    }
}

#[test]
fn ten_thousand_paths_of_a_thousand_zones_are_compared_in_full() {
    let policy = |rules: &dyn Fn(u32) -> String| {
        let zones =
            (100..1100).map(|n| format!("<zone name='z{n}' ScID='{n}'>{}</zone>", rules(n)));
        let text = format!(
            "<DSP xmlns='{NAMESPACE}' mode='enforcing' {CONFINED}>{}</DSP>",
            String::from_iter(zones)
        );
        Compiled::of(read(text)).unwrap()
    };
    let private = |zone| {
        let paths = Vec::from_iter((0..10).map(|n| format!("/srv/{zone}/{n}")));
        format!("<files private='{}' write='/run/shared'/>", paths.join(" "))
    };
    let found = PolicyDifference::between(&policy(&|_| String::new()), &policy(&private));
    // Each zone may now write its paths, and the others may no longer read them.
    let of_paths = found
        .changes
        .iter()
        .filter(|change| matches!(change, PolicyChange::File(_)));
    assert_eq!((of_paths.count(), found.incomplete), (2000, false));
}
