// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy infer` confines its zones, and lists the paths that each is known to write.

use serde_json::json;

use super::{Document, System};

impl System {
    /// Adds directories to a package's list of files.
    fn lists(&self, package: &str, paths: &str) {
        self.append(
            &format!("var/lib/dpkg/info/{package}.list"),
            &(paths.replace(' ', "\n") + "\n"),
        );
    }
}

#[test]
fn a_unit_declares_its_paths() {
    for (settings, expected) in [
        (
            "StateDirectory=a b:link\nCacheDirectory=%p\nLogsDirectory=a\nRuntimeDirectory=a/b",
            r#"private="/var/cache/webd /var/lib/a /var/lib/b" write="/run/a/b /var/log/a""#,
        ),
        (
            "DynamicUser=yes\nStateDirectory=a\nRuntimeDirectory=a",
            r#"private="/var/lib/private/a" write="/run/a""#,
        ),
        ("PIDFile=/var/run/a/a.pid", r#"write="/run/a""#),
        ("PIDFile=a.pid", r#"write="/run/a.pid""#),
        (
            "RootDirectory=/srv/jail\nReadWritePaths=-+/data \"/srv/a b\"\nBindPaths=-/srv/c:/c\nBindReadOnlyPaths=/srv/d",
            r#"write="/srv/a\x20b /srv/c /srv/jail/data""#,
        ),
        (
            "ExecStartPre=/bin/mkdir /run/webd\nEnvironment=\"A=-p /run/webd.pid\" DB=/run/db/socket",
            r#"write="/run/webd /run/webd.pid""#,
        ),
    ] {
        let system = System::new();
        system.service("webd", settings);
        assert_eq!(
            system.json()["files"]["webd"],
            format!("<files {expected}/>")
        );
    }
}

#[test]
fn packages_users_and_tmpfiles_give_only_the_services_own_directories() {
    let system = System::new();
    system.service("webd", "User=web\n");
    system.service("cgi", "User=www-data\n");
    let tmpfiles =
        "# d /run/no\nd /run/web 0755 web web\nd /run/lock 1777\nr /run/old\nd /etc/web\n";
    system.package(
        "webd-common",
        "",
        &[("usr/lib/tmpfiles.d/web.conf", tmpfiles)],
    );
    system.lists(
        "webd-common",
        "/var /var/lib /var/lib/webd /var/lib/webd/a /var/log/webd /var/lib/both /var/www/html",
    );
    system.lists("cgi", "/var/lib/both");
    system.write(
        "etc/passwd",
        "web:x:105:105::/var/lib/web/:/bin/false\nwww-data:x:33:33::/var/lib/www:/bin/false\n",
    );
    let rule = r#"<files private="/var/lib/web /var/lib/webd" write="/run/web /var/log/webd"/>"#;
    assert_eq!(system.json()["files"], json!({ "webd": rule }));
    let text = system.document().text;
    assert!(
        !text.contains(" files=") && text.contains(&format!("{rule}</zone>\n")),
        "{text}"
    );
}

#[test]
fn running_processes_give_their_written_files_their_sockets_and_their_instances() {
    let system = System::new();
    system.service("db@", "PIDFile=/run/db/%i.pid\nRuntimeDirectory=db-%i\n");
    system.link(
        "/lib/systemd/system/db@.service",
        "etc/systemd/system/a.target.wants/db@spare.service",
    );
    system.process(321, "db@main.service", &[11, 12]);
    for (number, path, flags) in [
        (5, "var/log/db.log", "0102001"),
        (6, "srv/tables/a/b", "02"),
        (7, "srv/read/a", "0100000"),
        (8, "tmp/a", "02"),
    ] {
        system.write(path, "");
        system.link(&format!("/{path}"), &format!("proc/321/fd/{number}"));
        system.write(
            &format!("proc/321/fdinfo/{number}"),
            &format!("pos:\t0\nflags:\t{flags}\n"),
        );
    }
    system.write("run/db.ctl", "");
    let line = |inode, path| {
        format!("0000000000000000: 00000002 00000000 00010000 0001 01 {inode} {path}\n")
    };
    system.write(
        "proc/net/unix",
        &format!(
            "Num\n{}{}",
            line(11, "/run/db.ctl"),
            line(12, "/run/db.sock.321.tmp")
        ),
    );
    let rule = r#"<files write="/run/db /run/db-main /run/db-spare /run/db.ctl /srv/tables/a /var/log/db.log"/>"#;
    assert_eq!(system.json()["files"]["db"], rule);
    let notes = system.infer(&[]).ends(0).stderr;
    assert!(
        notes.contains("db: it binds a socket under a temporary name in /run"),
        "{notes}"
    );
}

#[test]
fn no_path_is_private_twice_or_a_way_out() {
    let system = System::new();
    system.service(
        "a",
        "StateDirectory=shop\nReadWritePaths=/run /etc/cron.d /var/lib/dsi/node\n",
    );
    system.service("b", "StateDirectory=shop\n");
    let rules = json!({"a": r#"<files private="/var/lib/shop"/>"#, "b": r#"<files write="/var/lib/shop"/>"#});
    assert_eq!(system.json()["files"], rules);
    system.service("shop", "StateDirectory=shop\n");
    assert_eq!(system.json()["files"]["shop"], rules["a"]);
    let notes = system.infer(&[]).ends(0).stderr;
    for note in [
        "/run: the whole system",
        "/etc/cron.d: it is a way out",
        "/var/lib/dsi/node: it is a way out",
    ] {
        assert!(notes.contains(&format!("a: left out {note}")), "{notes}");
    }
}

#[test]
fn an_existing_policy_keeps_its_modes_and_its_file_rules() {
    let system = System::new();
    for name in ["open", "audited", "listed", "newd"] {
        system.service(name, &format!("StateDirectory={name} taken\n"));
    }
    let mine = r#"<DSP xmlns="urn:dsi:dsp:1" files="open" mode="permissive">
  <zone name="open" ScID="10"><workload unit="open.service"/></zone>
  <zone name="audited" ScID="11" files="audit"><workload unit="audited.service"/></zone>
  <zone name="listed" ScID="12" files="confined"><workload unit="listed.service"/><files private="/var/lib/taken"/></zone>
</DSP>"#;
    let extended = |text: &str| {
        system
            .infer(&["--existing", Document::of(text.to_owned()).arg()])
            .ends(0)
    };
    let more = extended(mine);
    let kept = mine.replace(
        "audited.service\"/>",
        "audited.service\"/><files private=\"/var/lib/audited\"/>",
    );
    assert!(
        more.stdout.starts_with(kept.trim_end_matches("</DSP>")),
        "{more:?}"
    );
    let new = r#"ScID="1000" files="strict"><workload unit="newd.service"/><files private="/var/lib/newd"/></zone>"#;
    assert!(more.stdout.contains(new), "{more:?}");
    assert!(
        more.stderr
            .contains("newd: left out /var/lib/taken: the rule on line 4"),
        "{more:?}"
    );
    assert_eq!(extended(&more.stdout).stdout, more.stdout);

    let confined = extended(&mine.replace("\"open\" mode=", "\"confined\" mode=")).stdout;
    assert!(
        confined.contains("ScID=\"1000\"><workload") && confined.contains("/var/lib/open"),
        "{confined}"
    );
}

#[test]
fn links_in_a_private_directory_add_only_targets_that_nothing_else_claims() {
    let system = System::new();
    system.service("db", "StateDirectory=db\nLogsDirectory=db\n");
    system.service("shop", "ReadWritePaths=/srv/shop\n");
    system.package("cache", "", &[("var/lib/cache/file", "")]);
    let left_out = [
        ("/etc/db", "it is the system's configuration"),
        ("/etc/cron.d", "it is a way out"),
        ("/home/anne/mail", "it is in a user's home"),
        ("/var/lib/cache", "it is another package's"),
        ("/srv/shop/orders", "another service uses it"),
        ("/srv", "the whole system shares it"),
    ];
    let others = [
        "/mnt/fast/wal",
        "/mnt/a:/space",
        "/var/log/db",
        "/usr/share/db",
    ];
    let targets = left_out.iter().map(|it| it.0).chain(others);
    for (number, target) in targets.enumerate() {
        system.write(&format!("{}/file", &target[1..]), "");
        system.link(target, &format!("var/lib/db/main/{number}"));
    }
    system.link("/mnt/missing", "var/lib/db/dangling");
    system.link("/mnt/fast", "var/log/db/not-private");
    let rule =
        r#"<files private="/mnt/a\x3a/space /mnt/fast/wal /var/lib/db" write="/var/log/db"/>"#;
    assert!(
        system.document().text.contains(rule),
        "{}",
        system.document().text
    );
    let notes = system.infer(&[]).ends(0).stderr;
    for (number, (target, reason)) in left_out.iter().enumerate() {
        let note = format!(
            "db: left out {target}, which the link /var/lib/db/main/{number} leads to: {reason}"
        );
        assert!(notes.contains(&note), "{note}: {notes}");
    }
    let listed = "db: listed /mnt/fast/wal, which the link /var/lib/db/main/6 leads to";
    assert!(
        notes.contains(listed) && !notes.contains("/usr/share"),
        "{notes}"
    );
}
