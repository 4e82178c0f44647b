// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy infer` gives well-known services the rules of their recipes, and leaves administrators' agents alone.

use dsi_advisor::infer::RECIPES;

use super::{Document, LOOPBACK, System, install_with_rpm, left, zone};
use crate::common::dsictl;

impl System {
    /// Installs a service whose program has another name than its unit.
    fn runs(&self, name: &str, program: &str) {
        self.write(&program[1..], "\x7fELF...");
        self.service(name, &format!("ExecStart=\nExecStart={program}\n"));
    }

    fn extended(&self, policy: &Document, more: &[&str]) -> Document {
        let arguments = [&["--existing", policy.arg()], more].concat();
        Document::of(self.infer(&arguments).ends(0).stdout)
    }
}

impl Document {
    /// Requires each question, given as one line, to be allowed or denied.
    #[track_caller]
    fn decides(&self, allowed: &[&str], denied: &[&str]) {
        for (code, questions) in [(0, allowed), (1, denied)] {
            for question in questions {
                self.answers(code, &Vec::from_iter(question.split(' ')));
            }
        }
    }

    #[track_caller]
    fn has(&self, part: &str) {
        assert!(self.text.contains(part), "{part}: {}", self.text);
    }
}

#[test]
fn all_recipes_together_give_a_policy_without_a_warning() {
    let system = System::new();
    for (name, text) in RECIPES {
        let printed = dsictl(&["policy", "infer", "--recipe", name]).ends(0);
        assert_eq!(printed.stdout, *text);
        let unit = text.split("unit=\"").nth(1).unwrap();
        let unit = unit.split(['*', '.']).next().unwrap();
        system.service(&unit.replace("VERSION", "8.4"), "");
    }
    let json = system.json();
    assert_eq!(json["added_zones"], RECIPES.len());
    assert_eq!(json["file_notes"], serde_json::json!([]));
    let policy = system.document();
    for (name, _) in RECIPES {
        policy.has(&format!("; recipe {name} -->"));
    }
    policy.has(r#"<allow from="keepalived" to="keepalived outside" protocols="vrrp"/>"#);
    let valid = dsictl(&["policy", "validate", policy.arg()]).ends(0);
    assert!(!valid.stderr.contains("warning"), "{valid:?}");
    assert_eq!(system.extended(&policy, &[]).text, policy.text);
    let unknown = dsictl(&["policy", "infer", "--recipe", "exim"]).ends(2);
    assert!(unknown.stderr.contains("postfix"), "{unknown:?}");
}

#[test]
fn a_mail_server_gets_its_spool_its_mailboxes_and_its_peers() {
    let system = System::new();
    for name in ["postfix", "dovecot", "other"] {
        system.service(name, "");
    }
    system.write("etc/passwd", "anne:x:1000:1000::/home/anne:/bin/sh\n");
    system.write("etc/pam.d/dovecot", "@include common-session\n");
    system.process(321, "postfix.service", &[11]);
    system.link("/var/spool/postfix", "proc/321/cwd");
    system.write("var/spool/postfix/public/showq", "");
    let socket = "0000000000000000: 00000002 00000000 00010000 0001 01 11 public/showq";
    system.write("proc/net/unix", &format!("Num\n{socket}\n"));
    let policy = system.document();
    policy.has(r#"<allow from="default" to="postfix" unix="/var/spool/postfix/*"/>"#);
    policy.has("<!-- If users log in with system accounts");
    policy.decides(
        &[
            "postfix network:connect outside --port 25",
            "postfix network:send outside --port 53",
            "postfix write /var/mail/anne.lock",
            "postfix unix_connect dovecot --path /var/spool/postfix/private/auth",
            "dovecot write /var/mail/anne",
            "dovecot write /home/anne/mail/Sent",
            "dovecot write /var/spool/postfix/private/auth",
            "dovecot write /var/spool/postfix/maildrop/1",
            "dovecot unix_connect postfix --path /var/spool/postfix/public/pickup",
        ],
        &[
            "postfix network:connect outside --port 80",
            "postfix unix_connect dovecot --path /run/dovecot/config",
            "dovecot write /var/spool/postfix/active/1",
            "dovecot unix_connect postfix --path /var/spool/postfix/private/local",
            "dovecot read /etc/shadow",
            "dovecot write /home/anne/.profile",
            "other write /var/spool/postfix/maildrop/1",
        ],
    );
}

#[test]
fn a_path_selects_only_roots_daemon_and_only_if_the_unit_runs_it() {
    let system = System::new();
    system.service("nginx", "");
    system.runs("php8.4-fpm", "/usr/sbin/php-fpm8.4");
    system.runs("php8.2-fpm", "/opt/php/wrapper");
    system.runs("haproxy", "/opt/haproxy");
    system.runs("second", "/usr/sbin/nginx");
    let policy = system.document();
    policy.has(r#"<workload unit="nginx.service"/><workload path="/usr/sbin/nginx" user="0"/>"#);
    policy.has(r#"<workload unit="php8.4-fpm.service" path="/usr/sbin/php-fpm8.4"/>"#);
    assert!(policy.selects("php8.2-fpm", "php8.2-fpm.service"));
    assert_eq!(policy.text.matches(" path=").count(), 2, "{}", policy.text);
    // The unit's own zone takes precedence over that of its program.
    let again = system.infer(&["--json", "--existing", policy.arg()]);
    assert_eq!(zone(&again.ends(0).json(), "second")["known"], true);
}

#[test]
fn services_are_linked_when_the_second_of_them_gets_its_zone() {
    let system = System::new();
    for name in ["nginx", "php8.4-fpm", "mariadb", "postfix"] {
        system.service(name, "");
    }
    let links = [
        "web unix_connect php8.4-fpm --path /run/php/php8.4-fpm.sock",
        "php8.4-fpm unix_connect mariadb --path /run/mysqld/mysqld.sock",
        "php8.4-fpm unix_connect postfix --path /var/spool/postfix/public/pickup",
        "php8.4-fpm write /var/spool/postfix/maildrop/1",
    ];
    let first = system
        .infer(&["--unit", "nginx.service", "mariadb"])
        .ends(0);
    assert!(first.stderr.contains("added 2 zones"), "{first:?}");
    let first = Document::of(first.stdout.replace("\"nginx\"", "\"web\""));
    let second = system.extended(&first, &["--unit", "php8.4-fpm"]);
    second.decides(&links[..2], &links[3..]);
    let third = system.extended(&second, &[]);
    let unlinked = [
        "web unix_connect mariadb --path /run/mysqld/mysqld.sock",
        "web write /var/spool/postfix/maildrop/1",
        "web read /var/lib/php/sessions/sess_1",
    ];
    third.decides(&links, &unlinked);
    // A link that the administrator has deleted is not proposed again.
    let lines = third.text.lines().filter(|it| !it.contains("from=\"web\""));
    let cut = Document::of(lines.collect::<Vec<_>>().join("\n"));
    cut.decides(&[], &links[..1]);
    assert_eq!(system.extended(&cut, &[]).text, cut.text);
}

#[test]
fn a_running_service_overrides_the_address_of_its_socket_unit() {
    let system = System::new();
    system.service("db", "");
    system.write(
        "etc/systemd/system/db.socket",
        "[Socket]\nListenStream=3306\n",
    );
    let [inside, outside] =
        ["default", "outside"].map(|it| format!("{it} network:connect db --port 3306"));
    system.document().decides(&[&inside, &outside], &[]);
    system.process(321, "db.service", &[11]);
    system.sockets("tcp", &[(LOOPBACK, 3306, "0A", 11)]);
    system.document().decides(&[&inside], &[&outside]);
}

#[test]
fn a_one_shot_unit_gets_a_zone_only_if_it_is_named() {
    let system = System::new();
    system.service("report", "Type=oneshot\nStateDirectory=report\n");
    system.service("dump@", "Type=oneshot\n");
    system.service("setup", "RemainAfterExit=yes\n");
    system.service("shell", "Type=oneshot\nPAMName=login\n");
    let local = "[Service]\nType=oneshot\nExecStart=/usr/sbin/report\n";
    system.write("etc/systemd/system/backup.service", local);
    assert!(!system.document().text.contains("<workload"));
    let run = system.infer(&[
        "--unit",
        "report",
        "dump@daily",
        "setup",
        "shell",
        "backup.service",
    ]);
    let run = run.ends(0);
    assert!(
        run.stderr
            .contains("shell.service stays in the default zone: it is a login"),
        "{run:?}"
    );
    let document = Document::of(run.stdout);
    for (zone, unit) in [
        ("report", "report"),
        ("dump-daily", "dump@daily"),
        ("setup", "setup"),
        ("backup", "backup"),
    ] {
        assert!(
            document.selects(zone, &format!("{unit}.service")),
            "{}",
            document.text
        );
    }
    assert!(document.text.contains(r#"private="/var/lib/report""#));
}

#[test]
fn chosen_units_get_a_zone_or_a_reason() {
    let system = System::new();
    system.write("bin/true", "");
    system.service("db", "Type=oneshot\nExecStart=\nExecStart=/bin/true\n");
    system.service("db@", "");
    system.service("other", "");
    for name in ["db", "db.service", "db@", "db@*.service"] {
        let run = system.infer(&["--unit", name]).ends(0);
        assert!(
            run.stdout.contains("db@*.service") && !run.stdout.contains("other"),
            "{run:?}"
        );
        let reason = "db.service stays in the default zone: it is a one-shot service";
        assert_eq!(run.stderr.contains(reason), !name.contains('@'), "{run:?}");
    }
    let run = system.infer(&["--unit", "other", "bd"]).ends(1);
    assert!(
        run.stderr.contains("no installed service is called `bd`"),
        "{run:?}"
    );
}

#[test]
fn agents_and_the_own_unit_stay_in_the_default_zone_and_local_units_are_marked() {
    let system = System::new();
    system.service("qemu-guest-agent", "");
    system.service("polkit", "BusName=org.freedesktop.PolicyKit1\n");
    system.write("opt/program", "\x7fELF");
    for name in ["runner@", "shop"] {
        let unit = format!("[Unit]\nDescription=Our {name}\n[Service]\nExecStart=/opt/program\n");
        system.write(&format!("etc/systemd/system/{name}.service"), &unit);
    }
    zone(&system.json(), "runner");
    system.process(77, "system-runner.slice/runner@1.service", &[]);
    system.link("77", "proc/self");
    let run = system.infer(&[]).ends(0);
    for note in [
        "qemu-guest-agent.service stays in the default zone: it is a login service or an agent",
        "runner@.service stays in the default zone: this command runs in it",
        "delete that of any that runs administrators' commands: shop.service\n",
        "added 1 zones",
    ] {
        assert!(run.stderr.contains(note), "{note}: {run:?}");
    }
    Document::of(run.stdout).has("REVIEW: local unit \"Our shop\", runs as root");
    assert!(left(&system.json(), "polkit.service").contains("system bus"));
}

#[test]
fn enterprise_linux_gets_its_own_units_paths_and_system_services() {
    // dpkg's database is there too, and empty.
    let system = System::new();
    for (package, name) in [
        ("nginx", "nginx"),
        ("php-fpm", "php-fpm"),
        ("mariadb-server", "mariadb"),
        ("postgresql-server", "postgresql"),
        ("samba", "smb"),
        ("sssd-common", "sssd"),
        ("libvirt-daemon-driver-qemu", "virtqemud"),
    ] {
        let program = format!("usr/sbin/{name}");
        let unit = format!("usr/lib/systemd/system/{name}.service");
        install_with_rpm(&system, package, &[&program, &unit]);
        system.write(&program, "\x7fELF...");
        system.write(&unit, &format!("[Service]\nExecStart=/{program}\n"));
    }
    system.write("etc/pam.d/samba", "session include password-auth\n");
    let json = system.json();
    for unit in ["sssd.service", "virtqemud.service"] {
        assert!(left(&json, unit).contains("operating system"), "{json}");
    }
    system.document().decides(
        &[
            "nginx unix_connect php-fpm --path /run/php-fpm/www.sock",
            "php-fpm unix_connect mariadb --path /var/lib/mysql/mysql.sock",
            "php-fpm write /var/lib/php/session/sess_1",
            "mariadb write /var/log/mariadb/mariadb.log",
            "postgresql write /var/lib/pgsql/data/PG_VERSION",
            "samba write /var/lib/samba/registry.tdb",
        ],
        &[
            "nginx unix_connect php-fpm --path /run/php/php-fpm.sock",
            "nginx unix_connect mariadb --path /var/lib/mysql/mysql.sock",
            "nginx read /var/lib/php/session/sess_1",
            "mariadb write /run/mysqld/mysqld.pid",
        ],
    );
}
