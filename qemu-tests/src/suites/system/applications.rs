//! Tests that common applications go from `infer` to enforcing by the tutorial's steps, and then keep working.
//!
//! munster has a PHP site with MariaDB, colby has a mail server and a Compose project, and both run keepalived. gateway is
//! outside the cluster: their customer, and the smarthost. The machines' configuration is in `qemu-tests/guest/services`.

use std::sync::atomic::{AtomicU32, Ordering};

use super::services::denials;
use crate::support::deployment::wait_connected;
use crate::support::machines::{COLBY, DEFAULT, MUNSTER, Processes, SETTLE};
use crate::support::machines::{
    apply, apply_before_restarts, form_cluster, in_parallel, provisioning,
};
use crate::support::policies::until;
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::Node;
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, check_eq, tests};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "applications",
    proves: "a mail server, a PHP site, keepalived and Compose go from infer to enforcing, and survive jobs, an upgrade and a reboot",
    nodes: &[MUNSTER, COLBY, NodeSpec::new("gateway")],
    needs: &[Need::Packages, Need::Machine, Need::Programs],
    setup,
    tests: tests! {
        "infer-and-permissive-ok" => infer,
        "learn-and-enforcing-ok" => learn,
        "site-to-the-mail-and-to-cron-denied-its-own-files-ok" => escapes,
        "failover-ok" => |c| without_denials(c, failover),
        "daily-jobs-ok" => |c| without_denials(c, daily_jobs),
        "upgrade-ok" => |c| without_denials(c, upgrade),
        "reboot-ok" => |c| without_denials(c, reboot),
    },
};

const POLICY: &str = "/root/policy.xml";
const ON_MUNSTER: &str = "nginx php8.4-fpm mariadb keepalived";
const ON_COLBY: &str = "postfix dovecot keepalived";
/// The addresses that keepalived moves.
const FLOATING: [&str; 2] = ["10.77.0.100", "fd77::100"];

/// munster, colby and gateway.
fn machines(cluster: &Cluster) -> Result<[&Node; 3], Failure> {
    let node = |name| cluster.node(name);
    Ok([node("munster")?, node("colby")?, node("gateway")?])
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let [munster, colby, gateway] = machines(cluster)?;
    let timers = "systemctl enable --now cron";
    let script = |scripts| format!("{}\n{timers}", provisioning(scripts));
    in_parallel(&[
        (munster, &script("site router")),
        (colby, &script("storage mail router image compose")),
    ])?;
    form_cluster([munster, colby], "munster")?;
    let sink = [
        "smtp-sink",
        "-u",
        "nobody",
        "-D",
        "/tmp/relayed",
        ":25",
        "8",
    ];
    cluster.kept = Some(Box::new(gateway.spawn("smarthost", &sink)?));
    Ok(())
}

fn poll(node: &Node, script: &str, text: &str) -> TestResult {
    node.poll(&["sh", "-c", script], text).map(drop)
}

/// Waits until one node has both floating addresses, and the other has none.
fn has_addresses(owner: &Node, other: &Node) -> TestResult {
    until(&format!("only {} to have {FLOATING:?}", owner.name), || {
        let [own, others] = [owner, other].map(|node| node.run(&["ip", "-brief", "address"]));
        let (own, others) = (own?.stdout, others?.stdout);
        Ok((FLOATING.iter()).all(|it| own.contains(it) && !others.contains(it)))
    })
}

/// Uses every application as its customers and its administrator do.
fn exercise(cluster: &Cluster) -> TestResult {
    static ROUND: AtomicU32 = AtomicU32::new(0);
    let subject = format!("order-{}", ROUND.fetch_add(1, Ordering::Relaxed));
    let [munster, colby, gateway] = machines(cluster)?;
    has_addresses(munster, colby)?;
    for host in ["10.77.0.100", "[fd77::100]"] {
        poll(gateway, &format!("curl -sS {host}/order.php"), "orders: ")?;
    }
    for host in ["colby", "[fd77::2]"] {
        let page = format!("curl -sS {host}:8080/cgi-bin/stock");
        poll(gateway, &page, "in stock")?;
    }
    let send = format!(
        r"printf 'Subject: {subject}\r\n\r\nCheese.\r\n' |
          curl -sS smtp://colby --mail-from bob@example.org --mail-rcpt anne@shop.example -T - && echo sent"
    );
    poll(gateway, &send, "sent")?;
    let search =
        format!("curl -sSk -u anne:secret imaps://colby/INBOX -X 'SEARCH SUBJECT {subject}'");
    poll(gateway, &search, "* SEARCH ")?;
    let reply = format!("echo Thanks. | mail -s {subject} bob@example.org");
    colby.sh(&reply)?.ok()?;
    poll(gateway, "cat /tmp/relayed", &subject)?;
    poll(colby, "mailq", "Mail queue is empty")
}

/// Every application has processes, and none of them is in `default`.
fn are_confined(cluster: &Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    for (node, units) in [(munster, ON_MUNSTER), (colby, ON_COLBY), (colby, "docker-")] {
        let processes = Processes::of(node)?;
        for unit in units.split(' ') {
            let zones = processes.zones(unit);
            let is_confined = !zones.is_empty() && !zones.contains(&DEFAULT);
            check!(is_confined, "{unit} has the zones {zones:?}");
        }
    }
    Ok(())
}

/// The tutorial's steps 2 and 3.
fn infer(cluster: &mut Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    exercise(cluster)?;
    colby.write(POLICY, munster.sh("dsictl policy infer")?.ok()?.stdout)?;
    let both = colby.sh(&format!("dsictl policy infer --existing {POLICY}"))?;
    munster.write(POLICY, both.ok()?.says_not(" files=")?.stdout)?;
    apply_before_restarts(munster, POLICY)?;
    let compose = "docker compose --project-directory /srv/shop restart";
    in_parallel(&[
        (munster, &format!("systemctl restart {ON_MUNSTER}")),
        (colby, &format!("systemctl restart {ON_COLBY}; {compose}")),
    ])?;
    are_confined(cluster)?;
    exercise(cluster)
}

/// Steps 4 and 5. The periodic jobs have not run yet.
fn learn(cluster: &mut Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    // A node's events arrive in order, so all are there when these two are.
    for node in [munster, colby] {
        let last = format!("dsictl run --scid 1000 -- mkdir /srv/last-of-{}", node.name);
        node.sh(&last)?.ok()?;
    }
    let mut policy = String::new();
    until("both nodes' events", || {
        let learn = format!("dsictl policy learn --policy {POLICY} --any-node --dangerous");
        policy = munster.sh(&learn)?.ok()?.stdout;
        Ok(policy.contains("last-of-munster") && policy.contains("last-of-colby"))
    })?;
    // Dovecot checks the passwords of system accounts, and opens their home directories.
    let needed = [r#"read="/etc/shadow""#, r#"read="/home/anne""#];
    let is_needless =
        |line: &&str| line.contains("WARNING") && !needed.iter().any(|it| line.contains(it));
    check_eq!(policy.lines().find(is_needless), None, "a way out");
    for unwanted in ["<grant>create_unmediated", "<grant>sys_admin"] {
        check!(!policy.contains(unwanted), "{unwanted} in:\n{policy}");
    }
    let enforcing = policy.replace(r#"mode="permissive""#, r#"mode="enforcing""#);
    munster.write(POLICY, enforcing)?;
    apply(munster, POLICY)?;
    without_denials(cluster, |_| Ok(()))
}

/// After `event`, everything works and is confined, and nothing has been denied.
fn without_denials(cluster: &mut Cluster, event: fn(&mut Cluster) -> TestResult) -> TestResult {
    let marks = cluster.console_marks();
    event(cluster)?;
    exercise(cluster)?;
    are_confined(cluster)?;
    for node in &machines(cluster)?[..2] {
        let failed = node.sh("systemctl --failed --no-legend")?.ok()?.stdout;
        check_eq!(failed, "", "failed units on {}", node.name);
    }
    denials::only(cluster, &marks, &[])
}

/// The policy does confine: even root in the zone of PHP reaches neither the mail server nor cron.
fn escapes(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let zone = super::tutorial::zone_of(munster, "php8.4-fpm")?;
    let as_php = |script: &str| munster.sh(&format!("dsictl run --scid {zone} -- {script}"));
    as_php("touch /var/lib/php/sessions/own")?.ok()?;
    for script in ["touch /etc/cron.d/job", "ls /var/lib/mysql"] {
        as_php(script)?.says("Permission denied")?;
    }
    let (colby, mark) = (cluster.node("colby")?, cluster.node("colby")?.kernel_mark());
    as_php("curl -sSk -m 3 imaps://colby")?.exits_with(28)?;
    let dovecot = super::tutorial::zone_of(colby, "dovecot")?;
    denials::denied(colby, mark, zone, dovecot).map(drop)
}

fn failover(cluster: &mut Cluster) -> TestResult {
    let [munster, colby, gateway] = machines(cluster)?;
    munster.sh("systemctl stop keepalived")?.ok()?;
    has_addresses(colby, munster)?;
    // Only keepalived's announcements change these entries: the gateway sends nothing meanwhile.
    let mac = colby.sh("cat /sys/class/net/eth0/address")?.ok()?.stdout;
    for address in FLOATING {
        poll(gateway, &format!("ip neighbour show {address}"), mac.trim())?;
    }
    munster.sh("systemctl start keepalived")?.ok().map(drop)
}

fn daily_jobs(cluster: &mut Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    let jobs = "systemctl start logrotate phpsessionclean dpkg-db-backup systemd-tmpfiles-clean
                run-parts /etc/cron.daily
                logrotate --force /etc/logrotate.conf";
    let reload = |units: &str| format!("{jobs}\nsystemctl try-reload-or-restart {units}");
    in_parallel(&[
        (munster, &reload("nginx php8.4-fpm keepalived")),
        (colby, &reload(ON_COLBY)),
    ])
}

/// dpkg replaces the programs, and their maintainer scripts restart them.
fn upgrade(cluster: &mut Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    let install = |packages| {
        format!(
            "cd /var/cache/reinstall; DEBIAN_FRONTEND=noninteractive dpkg --install keepalived_* {packages}"
        )
    };
    in_parallel(&[
        (munster, &install("nginx_* php*-fpm_* mariadb-server_*")),
        (colby, &install("postfix_* dovecot-core_*")),
    ])
}

fn reboot(cluster: &mut Cluster) -> TestResult {
    cluster.reboot("colby")?;
    cluster.reboot("munster")?;
    let [munster, colby, _] = machines(cluster)?;
    in_parallel(&[(munster, SETTLE), (colby, SETTLE)])?;
    wait_connected(munster, "colby")
}
