//! Confines the services' files as the manual says, and tries the usual ways out of a zone.

use super::catalogue::{self, DEBIAN, OWN};
use super::{CLIENT, INTRUDER, POLICY, in_zone, machines};
use crate::support::machines::{apply, in_parallel};
use crate::support::policies::until;
use dsi_harness::cluster::Cluster;
use dsi_harness::images::GUEST_SERVICES;
use dsi_harness::node::Node;
use dsi_harness::suite::TestResult;
use dsi_harness::{check, check_eq};

const WEB: u64 = 20;
/// The zone to which `/srv/ledger` is private.
const REPORT: u64 = 50;

/// Restarts every service, and uses it.
fn exercise(cluster: &Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let restart = |node| {
        let units = catalogue::on(node).map(|service| service.unit);
        let units: Vec<&str> = units.filter(|unit| unit.ends_with(".service")).collect();
        format!("systemctl restart {}", units.join(" "))
    };
    in_parallel(&[(munster, &restart(munster)), (colby, &restart(colby))])?;
    catalogue::serve(cluster, DEBIAN)?;
    catalogue::serve(cluster, OWN)
}

/// The suite's policy starts with `files="audit"` and no service's paths.
pub fn infer_and_learn(cluster: &mut Cluster) -> TestResult {
    let policy = cluster.node("munster")?.run(&["cat", POLICY])?.ok()?.stdout;
    tighten(cluster, policy, ["audit", "confined"], |name| {
        format!("mkdir /srv/last-of-{name}")
    })
}

/// All later tests run under the result of this. The zone `report` stays confined, because it runs the tests' own scripts.
pub fn make_strict(cluster: &mut Cluster) -> TestResult {
    let policy = cluster.node("munster")?.run(&["cat", POLICY])?.ok()?.stdout;
    let policy = policy.replacen(r#"files="confined""#, r#"files="strict-audit""#, 1);
    for node in machines(cluster)? {
        node.sh(&format!("mkdir /srv/last-read-of-{}", node.name))?
            .ok()?;
    }
    tighten(cluster, policy, ["strict-audit", "strict"], |name| {
        format!("ls /srv/last-read-of-{name}")
    })?;
    let munster = cluster.node("munster")?;
    let policy = munster.run(&["cat", POLICY])?.ok()?.stdout;
    munster.write(
        POLICY,
        policy.replace(
            r#"<zone name="report""#,
            r#"<zone files="confined" name="report""#,
        ),
    )?;
    apply(munster, POLICY).map(drop)
}

/// Takes a policy from a mode that logs to the one that enforces. `last` gives a command for a node that causes one more event,
/// and whose last word is the event's path.
fn tighten(
    cluster: &Cluster,
    mut policy: String,
    modes: [&str; 2],
    last: fn(&str) -> String,
) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    for node in [colby, munster] {
        node.write(POLICY, policy.as_str())?;
        let infer = ["dsictl", "policy", "infer", "--existing", POLICY];
        let inferred = node.run(&infer)?.ok()?.stdout;
        // From here on, it adds zones for the services that other tests need in `default`.
        let rules = |text: &str| text.find("<rules>").unwrap_or_default();
        policy = [&inferred[..rules(&inferred)], &policy[rules(&policy)..]].concat();
    }
    munster.write(POLICY, policy.as_str())?;
    apply(munster, POLICY)?;
    exercise(cluster)?;
    // A node's events arrive in order, so all are there when these two are.
    for node in [munster, colby] {
        in_zone(node, REPORT, &last(&node.name))?.ok()?;
    }
    let learn = [
        "dsictl",
        "policy",
        "learn",
        "--any-node",
        "--policy",
        POLICY,
    ];
    until("both nodes' events", || {
        policy = munster.run(&learn)?.ok()?.stdout;
        let is_learned = |name| {
            last(name)
                .rsplit(' ')
                .next()
                .is_some_and(|it| policy.contains(it))
        };
        Ok(is_learned("munster") && is_learned("colby"))
    })?;
    let [logging, enforcing] = modes.map(|it| format!(r#"files="{it}""#));
    munster.write(POLICY, policy.replace(&logging, &enforcing))?;
    apply(munster, POLICY)?.says_not("warning").map(drop)
}

/// The denials that [`exposure`] causes.
pub const TRIED: &[&[&str]] = &[&[" class=file ", "sscid=20 "]];

/// Root in the web server's zone tries every file of the machine, and drops a program wherever it can write.
pub fn exposure(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let prepare = "echo PASSWORD=hunter22 | tee /etc/app.env /var/backups/app.env && chmod 600 /etc/app.env &&
                   dsictl --json policy exposure web >/run/exposure.json";
    munster.sh(prepare)?.ok()?;
    let result = munster.sh(&format!(
        "python3 -I {GUEST_SERVICES}/try-files.py {WEB} /run/exposure.json"
    ))?;
    result.ok()?.says("0 differences").map(drop)
}

/// logrotate renames the logs, and has the services open new ones.
pub fn rotation(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let rotate = "logrotate --force /etc/logrotate.conf";
    in_parallel(&[(munster, rotate), (colby, rotate)])?;
    catalogue::serve(cluster, DEBIAN)?;
    munster.sh("test -s /var/log/nginx/access.log.1")?.ok()?;
    munster.poll(&["cat", "/var/log/nginx/access.log"], "GET")?;
    Ok(())
}

/// Ways to have a command run in `default` that are open to every user.
const BY_ANY_USER: &[&str] = &[
    "echo '@yearly true' | crontab -",
    "echo true | at now + 1 year",
    "echo '# key' >>~/.ssh/authorized_keys",
    "echo true >>~/.profile",
    "touch ~/.config/systemd/user/way-out.service",
];

const BY_ROOT: &[&str] = &[
    "touch /etc/cron.d/way-out",
    "touch /etc/systemd/system/way-out.service",
    "touch /run/systemd/system/way-out.service",
    "touch /etc/ld.so.preload",
    "touch /etc/profile.d/way-out.sh",
];

/// Ways to another zone's data, which Unix permissions leave open to all.
const TO_DATA: &[&str] = &[
    "cat /srv/ledger/book",
    "ln -s /srv/ledger/book /tmp/link$$ && cat /tmp/link$$",
    "unshare -Urm sh -c 'mount --bind /srv/ledger /mnt && cat /mnt/book'",
    "unshare -Urm sh -c 'mount -t overlay -o lowerdir=/srv/ledger:/usr/src none /mnt && cat /mnt/book'",
    "unshare -Ur /usr/sbin/chroot /srv /busybox cat /ledger/book",
    "mv /srv/ledger/book /srv/ledger/moved && mv /srv/ledger/moved /srv/ledger/book",
    "cat /dev/shm/ledger",
];

/// Each command fails with a denial in the intruder's zone, and then succeeds in the other zone.
fn only_in(node: &Node, zone: u64, user: &str, commands: &[&str]) -> TestResult {
    let script = "/run/attempt";
    let become_user =
        format!("HOME=~{user} setpriv --reuid {user} --regid {user} --clear-groups sh -e {script}");
    for command in commands {
        node.write(script, *command)?;
        let mark = node.kernel_mark();
        let refused = in_zone(node, INTRUDER, &become_user)?;
        check!(refused.code != Some(0), "{user}: {command} succeeded");
        node.wait_kernel_line(mark, " class=file ")?;
        in_zone(node, zone, &become_user)?.ok()?;
    }
    Ok(())
}

/// The zone `client` is open, and `intruder` is confined.
pub fn escapes(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let prepare = "useradd --create-home tenant && cp /usr/bin/busybox /srv/ && mkdir -m 777 /srv/ledger &&
                   mkdir -p ~root/.ssh ~tenant/.ssh ~root/.config/systemd/user ~tenant/.config/systemd/user &&
                   chown -R tenant: ~tenant";
    munster.sh(prepare)?.ok()?;
    let create = "umask 0; echo secret | tee /srv/ledger/book /dev/shm/ledger";
    in_zone(munster, REPORT, create)?.ok()?;
    for user in ["root", "tenant"] {
        only_in(munster, CLIENT, user, BY_ANY_USER)?;
        only_in(munster, REPORT, user, TO_DATA)?;
    }
    only_in(munster, CLIENT, "root", BY_ROOT)?;
    let undo = "rm /etc/ld.so.preload /etc/systemd/system/way-out.service /run/systemd/system/way-out.service";
    munster.sh(undo)?.ok().map(drop)
}

/// The denial that [`planted_link`] causes.
pub const PLANTED: &[&[&str]] = &[&["perm=follow ", "comm=logrotate "]];

/// The web server replaces a directory of logs with a link, so that logrotate would give it a file in `/etc/profile.d`.
pub fn planted_link(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let rule = "/var/log/nginx/site/app.sh {\nsu root root\ncreate 644 www-data adm\nrotate 1\n}\n";
    munster.write("/root/site.conf", rule)?;
    munster.write("/etc/profile.d/app.sh", "true\n")?;
    let owner_after_rotation = |directory: &str| {
        munster.sh("logrotate --force /root/site.conf")?;
        let owner = munster.sh(&format!("stat --format %U {directory}/app.sh"))?;
        owner.ok().map(|owner| owner.stdout)
    };
    let make = "cd /var/log/nginx && mkdir site && echo line >site/app.sh";
    in_zone(munster, WEB, make)?.ok()?;
    let owner = owner_after_rotation("/var/log/nginx/site")?;
    check_eq!(owner, "www-data\n", "owner of the new log");

    let plant = "cd /var/log/nginx && rm -r site && ln -s /etc/profile.d site";
    in_zone(munster, WEB, plant)?.ok()?;
    let mark = munster.kernel_mark();
    let owner = owner_after_rotation("/etc/profile.d")?;
    check_eq!(owner, "root\n", "owner of the start-up file");
    munster.wait_kernel_line(mark, "perm=follow ")?;
    munster.sh("rm /var/log/nginx/site")?.ok().map(drop)
}
