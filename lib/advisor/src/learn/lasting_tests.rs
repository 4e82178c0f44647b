// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests that learned rules last, take nothing away, and leave out what is dangerous. The policies are strict.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use dsi_engine::{ScId, files::Access};
use dsp_schema::{
    analysis::{FileAnalysis, FileQuestion, Verdict, When},
    policy::FilePath,
};

use super::{
    LearnReport, Learner, Options, Widening,
    file_tests::{event, named, remarks_have, rules},
    remarks,
};
use crate::{
    event::denial::Denial,
    explain::{Context, explain_denial},
};

/// A policy in which `app` (10) and `deploy` (20) have these `<files>` attributes, and `anne` (30) a private home.
fn policy(app: &str, deploy: &str) -> String {
    let files = |it: &str| {
        if it.is_empty() {
            String::new()
        } else {
            format!("<files {it}/>")
        }
    };
    format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <zone name="app" ScID="10">{}</zone>
  <zone name="deploy" ScID="20">{}</zone>
  <zone name="anne" ScID="30"><workload user="1000"/><files private="/home/anne"/></zone>
</DSP>"#,
        files(app),
        files(deploy)
    )
}

/// A machine with these files. One whose name begins with `!` is a program.
fn machine(files: &[&str]) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for file in files {
        let path = root.path().join(file.trim_start_matches(['!', '/']));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let is_program = file.starts_with('!');
        fs::write(&path, if is_program { "\x7fELF" } else { "text" }).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    root
}

/// Events from lines as for [`event`], which may end with the name of the process.
fn events(lines: &[&str]) -> Vec<Denial> {
    let with_name = |line: &&str| Denial {
        comm: line.split(' ').nth(4).unwrap_or("appd").to_owned(),
        ..event(line)
    };
    lines.iter().map(with_name).collect()
}

fn learn_with(policy: &str, events: &[Denial], options: Options) -> LearnReport {
    let base = named("p.xml", policy.as_bytes());
    let mut learner = Learner::new(&base, options);
    events.iter().for_each(|it| learner.take(it));
    LearnReport::new("p.xml", learner.make().unwrap(), Widening::default(), true)
}

fn on(root: &Path, dangerous: bool) -> Options {
    Options {
        root: root.canonicalize().unwrap(),
        dangerous,
        ..Options::default()
    }
}

fn learn(policy: &str, files: &[&str], lines: &[&str]) -> LearnReport {
    learn_with(policy, &events(lines), on(machine(files).path(), false))
}

/// Whether a policy allows each access, which is given as in `10 write /srv/a`.
fn allowed(policy: &str, accesses: &[impl AsRef<str>]) -> Vec<bool> {
    let policy = named("p.xml", policy.as_bytes());
    let analysis = FileAnalysis::new(&policy.policy);
    let answer = |line: &str| {
        let words = Vec::from_iter(line.split(' '));
        let access = [Access::Read, Access::Write, Access::Execute]
            .into_iter()
            .find(|it| it.name() == words[1]);
        let question = FileQuestion::new(
            ScId(words[0].parse().unwrap()),
            access.unwrap(),
            FilePath::parse(words[2]).unwrap(),
        );
        analysis.answer(&question, &When::default()).verdict() == Verdict::Allowed
    };
    accesses.iter().map(|it| answer(it.as_ref())).collect()
}

/// The learned policy allows these accesses, and denies those that begin with `!`.
#[track_caller]
fn decides(report: &LearnReport, accesses: &[&str]) {
    let document = report.document.as_deref().unwrap();
    for access in accesses {
        let found = allowed(document, &[access.trim_start_matches('!')]);
        assert_eq!(
            found,
            [!access.starts_with('!')],
            "{access}:\n{document}\n{:#?}",
            remarks(report)
        );
    }
}

const WIKI: &[&str] = &[
    "!/srv/wiki/venv/bin/gunicorn",
    "!/srv/wiki/venv/lib/python3.13/site-packages/a/b.so",
    "/srv/wiki/wsgi.py",
];

#[test]
fn data_beside_a_virtualenv_leaves_its_code_read_only_and_running() {
    let code = [
        "10 execute /srv/wiki/venv/lib/python3.13/site-packages/a/b.so",
        "!10 write /srv/wiki/venv/bin/gunicorn",
    ];
    let base = policy(r#"read="/srv/wiki""#, "");
    for (line, later) in [
        (
            "10 write inode_create /srv/wiki/data/db.sqlite3-journal",
            [
                "10 write /srv/wiki/data/other",
                "!10 write /srv/wiki/wsgi.py",
            ],
        ),
        (
            "10 write file_open /srv/wiki/db.sqlite3",
            [
                "10 write /srv/wiki/db.sqlite3-wal",
                "!10 write /srv/wiki/wsgi.py",
            ],
        ),
        (
            "10 write inode_create /srv/wiki/.state.Xy3kPq",
            [
                "10 write /srv/wiki/.state.aB9cDe",
                "!10 execute /srv/wiki/dropped",
            ],
        ),
    ] {
        let cache = "10 write inode_create /srv/wiki/venv/lib/python3.13/site-packages/a/__pycache__/x.pyc.139771584301360";
        let report = learn(&base, WIKI, &[line, cache]);
        decides(&report, &[code, later].concat());
        remarks_have(&report, "Python works without this cache");
        let document = report.document.unwrap();
        let warnings =
            named("p.xml", document.as_bytes())
                .policy
                .model()
                .warnings("", document.as_bytes(), 0);
        assert_eq!(warnings.map(|it| it.to_string()), None);
    }
}

#[test]
fn a_program_that_replaces_itself_still_starts() {
    let update = |temporary| [temporary, "10 write inode_rename /opt/sync/sync sync"];
    // The second machine lacks the program, so only the process's name shows it.
    for files in [&["!/opt/sync/sync"][..], &[]] {
        for temporary in [
            "10 write inode_create /opt/sync/sync.new sync",
            "10 write inode_create /opt/sync/sync481516234 sync",
        ] {
            let report = learn(&policy("", ""), files, &update(temporary));
            decides(
                &report,
                &[
                    "10 execute /opt/sync/sync",
                    "10 write /opt/sync/sync",
                    "!20 execute /opt/sync/sync",
                ],
            );
            remarks_have(&report, "WARNING: the zone can write there");
        }
    }
}

#[test]
fn an_uploaded_program_gets_no_execute_and_is_named() {
    let base = policy(r#"read="/srv/share""#, "");
    let report = learn(
        &base,
        &["!/srv/share/uploads/tool"],
        &["10 write inode_create /srv/share/uploads/a"],
    );
    decides(
        &report,
        &[
            "10 write /srv/share/uploads/b/c",
            "!10 execute /srv/share/uploads/tool",
        ],
    );
    remarks_have(
        &report,
        "CHECK: app will no longer run the programs in /srv/share/uploads, such as /srv/share/uploads/tool",
    );
}

#[test]
fn names_that_change_are_replaced_by_their_directory() {
    for (line, later, apart) in [
        (
            "write inode_create /var/www/blog/wp-content/uploads/2027/01/a.jpg",
            "write /var/www/blog/wp-content/uploads/2028/02/b.jpg",
            "write /var/www/blog/index.php",
        ),
        (
            "write inode_mkdir /var/lib/wiki/data/cache/4",
            "write /var/lib/wiki/data/pages/a",
            "write /var/lib/wiki/lib/plugins/a.php",
        ),
        (
            "write inode_create /data/shop/invoices/2027-01/a.pdf",
            "write /data/shop/invoices/2027-02/b.pdf",
            "write /data/shop/a",
        ),
        (
            "write file_open /data/shop/queue/000017/state",
            "write /data/shop/queue/000018/state",
            "write /data/shop/a",
        ),
        (
            "read file_open /data/shop/shop-1.2.3/lib/a.jar",
            "read /data/shop/shop-1.3.0/lib/a.jar",
            "read /data/other",
        ),
        (
            "read file_open /home/bert/app/releases/7/a.js",
            "read /home/bert/app/releases/8/b/c.js",
            "read /home/bert/mail",
        ),
        (
            "read file_open /home/bert/app/node_modules/a/b.js",
            "read /home/bert/app/node_modules/c/d.js",
            "read /home/bert/app/.env",
        ),
        (
            "read file_open /etc/letsencrypt/archive/shop/privkey1.pem",
            "read /etc/letsencrypt/archive/shop/privkey2.pem",
            "write /etc/letsencrypt/archive/blog",
        ),
        (
            "write inode_create /var/spool/postfix/maildrop/5A1B2C3D4E",
            "write /var/spool/postfix/maildrop/6F",
            "read /var/spool/postfix/deferred/1",
        ),
    ] {
        let report = learn(&policy("", ""), &[], &[&format!("10 {line}")]);
        decides(&report, &[&format!("10 {later}"), &format!("!10 {apart}")]);
        assert!(report.withheld.is_empty(), "{line}");
    }
}

#[test]
fn a_numbered_directory_is_not_widened_to_those_of_other_customers() {
    let lines = [
        "10 write inode_create /data/customers/1001/a",
        "20 write inode_create /data/customers/1002/a",
    ];
    let report = learn(&policy("", ""), &[], &lines);
    decides(
        &report,
        &[
            "10 write /data/customers/1001/b",
            "!10 read /data/customers/1002/a",
        ],
    );
    remarks_have(
        &report,
        "CHECK: app: a name in /data/customers/1001 looks as if it changes",
    );
}

#[test]
fn a_site_gets_nothing_of_its_neighbours_or_of_its_own_source() {
    let base = policy("", r#"write="/srv/www/blog /var/www/vhosts/blog""#);
    let files = [
        "/srv/www/shop/index.php",
        "/srv/www/blog/index.php",
        "/var/www/shop/public/index.php",
    ];
    for (line, later, apart) in [
        (
            "write inode_create /srv/www/shop/lib/a.php git",
            "write /srv/www/shop/b/c.php",
            "read /srv/www/blog/index.php",
        ),
        (
            "read file_open /srv/www/blog/lib/a.php",
            "read /srv/www/blog/b/c.php",
            "read /srv/www/shop/index.php",
        ),
        (
            "write inode_create /var/www/vhosts/conf-2026.example.org/uploads/a",
            "write /var/www/vhosts/conf-2026.example.org/uploads/b/c",
            "read /var/www/vhosts/blog/a",
        ),
        (
            "write inode_create /var/www/shop/public/uploads/a",
            "write /var/www/shop/public/uploads/b/c",
            "write /var/www/shop/public/index.php",
        ),
        (
            "write inode_create /var/www/wiki/images/a/ab/Foo.png",
            "write /var/www/wiki/images/c/cd/Bar.png",
            "write /var/www/wiki/index.php",
        ),
        (
            "read file_open /home/bert/.local/lib/python3.13/site-packages/a.py",
            "read /home/bert/.local/lib/python3.13/site-packages/b/c.py",
            "read /home/bert/.local/share/keyrings",
        ),
    ] {
        let report = learn(&base, &files, &[&format!("10 {line}")]);
        decides(&report, &[&format!("10 {later}"), &format!("!10 {apart}")]);
    }
}

#[test]
fn a_link_gets_a_directory_in_which_the_module_allows_it() {
    let learned = |lines| rules(&learn(&policy("", ""), &["/data/shop/releases/1/a"], lines));
    let swap = [
        "10 write inode_symlink /data/shop/next",
        "10 write inode_rename /data/shop/current",
    ];
    assert_eq!(learned(&swap), [r#"write="/data/shop""#]);
    let delivery = [
        "10 write inode_link /data/mail/anne/new/m",
        "10 write inode_link /data/mail/anne/incoming/m",
    ];
    assert_eq!(learned(&delivery), [r#"write="/data/mail/anne""#]);
}

#[test]
fn explain_proposes_the_path_that_learn_does() {
    let base = policy("", "");
    for line in [
        "10 read file_open /etc/letsencrypt/archive/shop/privkey1.pem",
        "10 write inode_create /var/www/blog/uploads/2027/01/a.jpg",
    ] {
        let context = Context {
            newest: Some(named("p.xml", base.as_bytes())),
            ..Context::default()
        };
        let explained = serde_json::to_value(explain_denial(event(line), &context)).unwrap();
        let learned = format!("<files {}/>", rules(&learn(&base, &[], &[line]))[0]);
        assert_eq!(explained["allow"]["rules"], serde_json::json!([learned]));
    }
}

#[test]
fn a_deployment_by_git_covers_the_whole_virtualenv() {
    let lines = [
        "10 write inode_create /srv/wiki.git/objects/4a/tmp_obj_Xy3kPq git",
        "10 execute bprm_creds_from_file /srv/wiki.git/hooks/post-receive git",
        "10 write inode_create /srv/wiki/wsgi.py git",
        "10 execute bprm_creds_from_file /srv/wiki/venv/bin/gunicorn",
    ];
    let report = learn(
        &policy("", ""),
        &[WIKI, &["!/srv/wiki.git/hooks/post-receive"]].concat(),
        &lines,
    );
    decides(
        &report,
        &[
            "10 execute /srv/wiki.git/hooks/post-receive",
            "!10 write /srv/wiki.git/hooks/post-receive",
            "10 write /srv/wiki.git/refs/heads/main",
            "10 write /srv/wiki/new/module.py",
            "10 write /srv/wiki/venv/lib/python3.13/site-packages/new/c.so",
            "10 execute /srv/wiki/venv/lib/python3.13/site-packages/new/c.so",
            "!10 execute /srv/wiki/dropped",
        ],
    );
}

#[test]
fn writing_the_code_of_another_zone_waits_for_the_administrator() {
    let (base, root) = (policy(r#"read="/srv/wiki""#, ""), machine(WIKI));
    let lines = events(&["20 write inode_create /srv/wiki/venv/bin/new pip"]);
    let runs = "10 execute /srv/wiki/venv/bin/gunicorn";
    let report = learn_with(&base, &lines, on(root.path(), false));
    decides(&report, &[runs, "!20 write /srv/wiki/venv/bin/new"]);
    remarks_have(&report, "LEFT OUT: another zone runs the code there");
    decides(
        &learn_with(&base, &lines, on(root.path(), true)),
        &[runs, "20 write /srv/wiki/venv/bin/new"],
    );
}

#[test]
fn a_dangerous_rule_is_a_comment_that_does_not_come_back() {
    let other = |class: &str, permission: &str, path: &str| Denial {
        class: class.into(),
        tscid: if class == "system" { 0 } else { 2 },
        ssnid: 1,
        ..event(&format!("10 {permission} hook {path}"))
    };
    let private = Denial {
        reason: "denied-by-rule".into(),
        tscid: 30,
        rule: 1,
        ..event("10 read file_open /home/anne/a--b")
    };
    let root = machine(&[]);
    for (event, rule) in [
        (
            private,
            r#"<files read="/home/anne/a-&#45;b" comment="WARNING: it is private to another zone"#,
        ),
        (
            event("10 write inode_create /var/spool/cron/crontabs/tmp.ewEDIm"),
            r#"<files write="/var/spool/cron/crontabs" "#,
        ),
        (
            event("10 write inode_create /var/spool/exim4/input/1tVb2c-000AbC-1x-D"),
            "everybody's mail",
        ),
        (
            other("system", "sys_admin", ""),
            r#"<allow from="app" kernel="sys_admin" "#,
        ),
        (
            other("process", "trace", ""),
            "<grant>trace</grant></process_permission> -->",
        ),
        (
            other("process", "unix_connect", "/run/systemd/private"),
            r#"unix="/run/systemd/private" "#,
        ),
    ] {
        let (base, events) = (policy("", ""), [event]);
        let report = learn_with(&base, &events, on(root.path(), false));
        let document = report.document.as_deref().unwrap();
        assert!(document.contains(rule), "{document}");
        assert_eq!(
            (report.rules.len(), report.withheld.len()),
            (0, 1),
            "{document}"
        );

        let again = learn_with(document, &events, on(root.path(), true));
        assert_eq!(again.document.as_deref(), Some(document));
        remarks_have(&again, "the policy has its rule as a comment");

        // `validate` warns of the same rule, until it is accepted.
        let taken = document.replace("<!--", "").replace("-->", "");
        assert_eq!(
            learn_with(&taken, &events, on(root.path(), false))
                .seen
                .allowed,
            1,
            "{taken}"
        );
        let warnings = |text: &str| {
            let found =
                named("p.xml", text.as_bytes())
                    .policy
                    .model()
                    .warnings("", text.as_bytes(), 0);
            found.map_or(0, |it| it.reports().len())
        };
        let accepted = taken.replace(
            " comment=",
            r#" accept="way-out foreign-data: it is needed" comment="#,
        );
        assert_eq!((warnings(&taken), warnings(&accepted)), (1, 0), "{taken}");
    }
}

#[test]
fn a_rule_that_somebody_has_disabled_does_not_hide_the_narrower_ones() {
    let base = policy("", "").replace(r#""10">"#, r#""10"><!-- <files write="/srv"/> -->"#);
    let report = learn(&base, &[], &["10 write file_open /srv/app/a"]);
    assert_eq!(rules(&report), [r#"write="/srv/app""#]);
}

#[test]
fn a_socket_with_a_random_name_gets_its_directory_or_no_rule() {
    let learned = |path: &str| {
        let event = Denial {
            class: "process".into(),
            tscid: 20,
            ssnid: 1,
            ..event(&format!("10 unix_connect hook {path}"))
        };
        learn_with(&policy("", ""), &[event], on(machine(&[]).path(), false))
    };
    assert_eq!(
        rules(&learned("/run/deploy/job-Xy3kPq.sock")),
        [r#"<allow from="app" to="deploy" unix="/run/deploy/*""#]
    );
    let report = learned("@388dc5fabf3a053/bus/systemctl/");
    assert!(report.rules.is_empty() && report.withheld.is_empty());
    remarks_have(&report, "name is different each time");
}

#[test]
fn a_check_for_another_process_is_said_to_fail() {
    let says = |line| {
        remarks(&learn(&policy("", ""), &[], &[line]))
            .concat()
            .contains("so its check will fail")
    };
    assert!(says("10 process file_open /proc keepalived"));
    assert!(!says("10 process file_open /proc java"));
}

#[test]
fn learning_can_be_limited_to_zones_and_a_period_and_says_if_that_is_short() {
    const HOUR: i64 = 3_600_000;
    let at = |hour: i64, line| Denial {
        time_unix_ns: hour * HOUR * 1_000_000,
        ..event(line)
    };
    let events = [
        at(1, "10 write file_open /srv/early/a"),
        at(30, "10 write file_open /srv/late/a"),
        at(31, "20 write file_open /srv/other/a"),
    ];
    let root = machine(&[]);
    let learned = |options| {
        let report = learn_with(&policy("", ""), &events, options);
        (
            rules(&report).join(" "),
            remarks(&report).concat().contains("less than a day"),
        )
    };
    let (all, zones) = (on(root.path(), false), [ScId(10)].into());
    assert_eq!(
        learned(Options {
            zones,
            ..all.clone()
        }),
        (r#"write="/srv/early /srv/late""#.into(), false)
    );
    let (since, until) = (Some(2 * HOUR), Some(31 * HOUR));
    assert_eq!(
        learned(Options {
            since,
            until,
            ..all
        }),
        (r#"write="/srv/late""#.into(), true)
    );
}

/// For random trees, policies and logs, the learned policy allows all that was seen, and runs every program that ran before,
/// or names its directory. Without the dangerous rules, it still takes nothing away.
#[test]
fn learning_allows_what_was_seen_and_takes_nothing_away() {
    const TOPS: [&str; 5] = ["/srv/a", "/srv/b", "/opt/a", "/var/lib/a", "/var/www/a"];
    const NAMES: [&str; 10] = [
        "venv",
        "node_modules",
        "bin",
        "lib",
        "data",
        "uploads",
        "2027",
        "17",
        "a.git",
        "x",
    ];
    const FILES: [&str; 5] = ["f", "app.py", "db.sqlite3", "log.1", "tmp.Xy3kPq"];
    for seed in 0..300 {
        let mut random = fastrand::Rng::with_seed(seed);
        let directory = |random: &mut fastrand::Rng| {
            let names =
                (0..random.usize(..3)).map(|_| format!("/{}", NAMES[random.usize(..NAMES.len())]));
            let names = String::from_iter(names);
            format!("{}{names}", TOPS[random.usize(..TOPS.len())])
        };
        let programs = Vec::from_iter((0..4).map(|n| format!("{}/p{n}", directory(&mut random))));
        let [app, deploy] = [(); 2].map(|()| format!("read=\"{}\"", directory(&mut random)));
        let (mut lines, mut seen) = (Vec::new(), Vec::new());
        for _ in 0..random.usize(1..8) {
            let (zone, program) = ([10, 20][random.usize(..2)], &programs[random.usize(..4)]);
            let file = format!(
                "{}/{}",
                directory(&mut random),
                FILES[random.usize(..FILES.len())]
            );
            let (access, hook, path, name) = match random.usize(..7) {
                0 => ("read", "file_open", &file, "appd"),
                1 => ("execute", "mmap_file", program, "appd"),
                2 => ("write", "inode_rename", program, "appd"),
                3 => ("write", "inode_create", &file, "git"),
                4 => ("write", "file_open", &file, "appd"),
                _ => ("write", "inode_create", &file, "appd"),
            };
            lines.push(format!("{zone} {access} {hook} {path} {name}"));
            seen.push(format!("{zone} {access} {path}"));
        }
        let marked = Vec::from_iter(programs.iter().map(|it| format!("!{it}")));
        let root = machine(&Vec::from_iter(marked.iter().map(String::as_str)));
        let (base, events) = (
            policy(&app, &deploy),
            events(&Vec::from_iter(lines.iter().map(String::as_str))),
        );
        for dangerous in [true, false] {
            let report = learn_with(&base, &events, on(root.path(), dangerous));
            let (document, notes) = (
                report.document.as_deref().unwrap(),
                remarks(&report).join("\n"),
            );
            let case = format!("seed {seed}: {lines:#?} {programs:#?}\n{document}\n{notes}");
            if report.withheld.is_empty() {
                assert!(!allowed(document, &seen).contains(&false), "{case}");
            }
            // Any strict zone can run what is in /opt. It counts as used by those that list it.
            let in_use = programs
                .iter()
                .flat_map(|it| [(10, &app, it), (20, &deploy, it)]);
            for (zone, _, program) in in_use
                .filter(|(_, rule, it)| it.starts_with(&format!("{}/", &rule[6..rule.len() - 1])))
            {
                let is_named = report.checks.iter().any(|it| {
                    let top = it
                        .split_once("no longer run the programs in ")
                        .and_then(|it| it.1.split_once(','));
                    top.is_some_and(|(top, _)| program.starts_with(top))
                });
                let kept = allowed(
                    document,
                    &[
                        format!("{zone} read {program}"),
                        format!("{zone} execute {program}"),
                    ],
                );
                assert!(
                    kept[0] && (kept[1] || is_named),
                    "{zone} loses {program}; {case}"
                );
            }
        }
    }
}
