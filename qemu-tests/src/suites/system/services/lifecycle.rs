//! Tests that services are in their zones after the first policy, a package reinstall and a reboot.

use super::catalogue::{self, DEBIAN, OWN, REDIS};
use super::{POLICY, denials, machines, policy_with, system};
use crate::support::deployment::wait_connected;
use crate::support::machines::{
    DEFAULT, Processes, SETTLE, apply, apply_before_restarts, in_parallel,
};
use crate::support::packages::show;
use crate::support::policies::kept;
use dsi_harness::cluster::Cluster;
use dsi_harness::node::Output;
use dsi_harness::suite::TestResult;

use dsi_harness::{check, check_eq};

/// Installs the packages again that the image has kept, which restarts their services.
const REINSTALL: &str = "cd /var/cache/reinstall; dpkg --install";

/// Every service was running when the first policy was applied. It is in its zone now, or `apply` and `status` name it, and
/// it is in its zone after a restart.
pub fn older_than_the_policy(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let applied = kept::<Output>(cluster)?;
    let status = munster.run(&["dsictl", "status"])?;
    for node in machines(cluster)? {
        let processes = Processes::of(node)?;
        // No connection has started the services of socket units yet.
        for service in catalogue::on(node).filter(|service| service.unit.ends_with(".service")) {
            if service.is_confined(&processes).is_err() {
                applied.clone().says(service.name())?;
                status.clone().says(service.name())?;
                node.run(&["systemctl", "restart", service.unit])?.ok()?;
                service.is_confined(&Processes::of(node)?)?;
            }
        }
    }
    // chronyd polls so often that it may do so between the first policy and the scan that moves it.
    denials::only(
        cluster,
        &[0, 0],
        &[&["sscid=2 ", "comm=chronyd ", "policy=1 "]],
    )
}

/// `redis.service` is an alias, and `postgresql.service` only starts the template's instances.
pub fn other_names(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let change = r"s/redis-server.service/redis.service/; s/postgresql@\*/postgresql/";
    apply_before_restarts(munster, policy_with(munster, change)?)?
        .exits_with(6)?
        .says("postgresql@")?;
    let restart = "systemctl restart redis postgresql";
    in_parallel(&[(colby, restart)])?;
    for unit in [
        "UNCONFINED: redis-server.service",
        "UNCONFINED: postgresql@",
    ] {
        munster
            .poll(&["sh", "-c", "dsictl status; true"], unit)?
            .says("another name")?;
    }
    apply_before_restarts(munster, POLICY)?;
    in_parallel(&[(colby, restart)])?;
    REDIS.is_confined(&Processes::of(colby)?)
}

/// Every service of Debian's serves and refuses, and logins and mounts work.
fn all_is_well(cluster: &mut Cluster) -> TestResult {
    catalogue::serve(cluster, DEBIAN)?;
    catalogue::refuse(cluster, DEBIAN)?;
    system::logins_and_mounts(cluster)
}

/// dpkg replaces the programs of four services, as an upgrade does.
pub fn reinstall(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    // HAProxy's package reloads it instead: its master executes the new program and keeps its pid.
    let services = [
        (munster, "nginx"),
        (colby, "redis-server"),
        (colby, "memcached"),
    ];
    let pids = || services.map(|(node, unit)| show(node, unit, "MainPID"));
    let before = pids();
    in_parallel(&[
        (munster, &format!("{REINSTALL} nginx_* haproxy_*")),
        (colby, &format!("{REINSTALL} redis-* memcached_*")),
    ])?;
    for (((_, unit), before), after) in services.iter().zip(before).zip(pids()) {
        check!(before? != after?, "{unit} was not restarted");
    }
    all_is_well(cluster)
}

/// Redis gets its zone from a file label instead of a workload.
pub fn file_label(cluster: &mut Cluster) -> TestResult {
    /// redis-server is a symbolic link to this.
    const PROGRAM: &str = "/usr/bin/redis-check-rdb";
    const TRANSITION: &str = "<transition><parent_ScID>default</parent_ScID><binary_ScID>redis</binary_ScID>\
                              <new_ScID>redis</new_ScID></transition>";
    let [munster, colby] = machines(cluster)?;
    for hardening in ["NoNewPrivileges", "PrivateUsers"] {
        check_eq!(show(colby, REDIS.unit, hardening)?, "yes", "{hardening}");
    }
    let change = format!(
        r#"s|<workload unit="{}"/>||; s|<rules>|&{TRANSITION}|"#,
        REDIS.unit
    );
    apply(munster, policy_with(munster, &change)?)?;
    let restart = format!("systemctl restart {}", REDIS.unit);
    colby.sh(&restart)?.ok()?;
    let zones = Processes::of(colby)?.zones(REDIS.name());
    check_eq!(zones, [DEFAULT], "zones of Redis without a label");

    let label = format!(
        "dsictl label set --scid {} {PROGRAM} && {restart}",
        REDIS.zone
    );
    let inode = || colby.run(&["stat", "--format=%i", PROGRAM])?.ok();
    colby.sh(&label)?.ok()?;
    REDIS.is_confined(&Processes::of(colby)?)?;
    let before = inode()?.stdout;
    colby.sh(&format!("{REINSTALL} redis-*"))?.ok()?;
    check!(inode()?.stdout != before, "dpkg did not replace {PROGRAM}");
    REDIS.is_confined(&Processes::of(colby)?)?;
    REDIS.serves(cluster)?;
    REDIS.refuses(cluster)?;

    colby.run(&["dsictl", "label", "rm", PROGRAM])?.ok()?;
    apply(munster, POLICY).map(drop)
}

/// Both machines shut down and boot, and every service starts under the policy.
pub fn reboot(cluster: &mut Cluster) -> TestResult {
    cluster.reboot("colby")?;
    cluster.reboot("munster")?;
    let [munster, colby] = machines(cluster)?;
    in_parallel(&[(munster, SETTLE), (colby, SETTLE)])?;
    for node in [munster, colby] {
        let failed = node.sh("systemctl --failed --no-legend")?.ok()?.stdout;
        check_eq!(failed, "", "failed units on {}", node.name);
        wait_connected(munster, &node.name)?;
    }
    catalogue::serve(cluster, OWN)?;
    catalogue::refuse(cluster, OWN)?;
    all_is_well(cluster)
}

/// The last segments of the connection that a manager had before the module was loaded. It has opened another one.
pub const OLDER_CONNECTION: &[&[&str]] = &[
    &[" sscid=outside ", " tscid=2 ", ":7430 -> "],
    &[" sscid=2 ", ":7430 perm=connect reason=plaintext "],
];

/// colby boots a kernel for which no module is installed.
pub fn without_module(cluster: &mut Cluster) -> TestResult {
    const MODULE: &str = "/usr/lib/modules/$(uname -r)/updates/dsm.ko";
    let hide = format!("mv {MODULE} /root/dsm.ko");
    cluster.node("colby")?.sh(&hide)?.ok()?;
    cluster.reboot("colby")?;
    let colby = cluster.node("colby")?;
    in_parallel(&[(colby, SETTLE)])?;
    check_eq!(show(colby, "ssh", "ActiveState")?, "active", "sshd");
    let list = "systemctl list-units --no-legend --plain --state=running,listening";
    let running = colby.sh(list)?.ok()?.stdout;
    for service in catalogue::on(colby) {
        let unit = running
            .lines()
            .find(|line| line.starts_with(service.name()));
        check_eq!(unit, None, "{} without the module", service.unit);
    }
    colby
        .run(&["systemctl", "--no-pager", "--full", "status", REDIS.unit])?
        .says("dsi-module")?;

    // What the module's package does when it is installed, and then what docs/operate/troubleshooting.md says.
    let restore = format!("mv /root/dsm.ko {MODULE} && modprobe dsm");
    colby.sh(&restore)?.ok()?;
    colby.poll(&["ls", "/run/dsi"], "policy-in-force")?;
    in_parallel(&[(colby, "systemctl start sockets.target multi-user.target")])?;
    wait_connected(cluster.node("munster")?, "colby")?;
    REDIS.is_confined(&Processes::of(colby)?)?;
    REDIS.serves(cluster)?;
    REDIS.refuses(cluster)
}
