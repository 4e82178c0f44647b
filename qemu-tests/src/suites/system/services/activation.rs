//! Services that systemd starts on demand: by a socket, or by a timer.

use super::catalogue::{BEANSTALKD, MICRO_HTTPD, UUIDD};
use super::denials::denied;
use super::{CLIENT, machines, policy_with};
use crate::support::machines::{DEFAULT, Processes, apply_before_restarts};
use crate::support::packages::show;
use crate::support::policies::until;
use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;

use dsi_harness::{check, check_eq};

/// A refused client does not even start the service. A TCP socket belongs to the zone by then, an AF_UNIX socket to systemd.
pub fn first_connection(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    for (service, owner) in [(BEANSTALKD, BEANSTALKD.zone), (UUIDD, DEFAULT)] {
        let name = service.name();
        let script =
            format!("systemctl stop {name}.service {name}.socket && systemctl start {name}.socket");
        colby.sh(&script)?.ok()?;
        service.refuses_as(cluster, owner)?;
        check_eq!(show(colby, name, "ActiveState")?, "inactive", "{name}");
        service.serves(cluster)?;
        service.is_confined(&Processes::of(colby)?)?;
    }
    Ok(())
}

/// A restart of the service is enough when its zone gets another ScID, is no longer selected, or is selected again.
pub fn changed_zone(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let renumbered = r#"s/ScID="32"/ScID="62"/; s/ScID="34"/ScID="64"/"#;
    let unselected = r#"s/beanstalkd.service/a.service/; s/uuidd.service/b.service/; s/to="queue"/to="default"/; s/to="uuids"/to="default"/"#;
    for change in [renumbered, unselected, ""] {
        colby.sh("systemctl start beanstalkd uuidd")?.ok()?;
        apply_before_restarts(munster, policy_with(munster, change)?)?;
        colby.sh("systemctl restart beanstalkd uuidd")?.ok()?;
        // systemctl returns before the programs are executed.
        for service in [BEANSTALKD, UUIDD] {
            until(service.unit, || Ok(service.serves(cluster).is_ok()))?;
        }
    }
    UUIDD.refuses(cluster)
}

/// `Accept=yes`: systemd accepts the connection, and starts an instance for it.
pub fn instance(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let run = ["dsictl", "run", "--scid", &CLIENT.to_string(), "--"];
    // It sends nothing, so the instance waits.
    let _client = munster.spawn("nc", &[&run[..], &["nc", "-d", "colby", "80"]].concat())?;
    until("an instance in its zone", || {
        Ok(Processes::of(colby)?.zones("micro-httpd@") == [MICRO_HTTPD.zone])
    })
}

/// A script that is selected by its path may be a hardened unit's command. Such a unit's unprivileged process may not start
/// it, because its environment would control the interpreter.
pub fn script_of_a_hardened_unit(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    let start = "systemd-run --quiet --collect --property DynamicUser=yes";
    let mark = colby.kernel_mark();
    colby
        .sh(&format!("{start} --wait sh -c /usr/local/bin/serve"))?
        .exits_with(126)?;
    let denial = denied(colby, mark, DEFAULT, 49)?;
    check!(denial.contains("unsafe-exec"), "{denial}");
    let processes = Processes::of(colby)?;
    check_eq!(processes.zones("by-script"), [49], "the unit's command");
    Ok(())
}

/// The job fetches a page from the web server, which its zone may reach, and then from the balancer.
pub fn timer(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let mark = munster.kernel_mark();
    colby.run(&["systemctl", "start", "report.timer"])?.ok()?;
    denied(munster, mark, 50, 22)?;
    let journal = ["journalctl", "--no-pager", "--unit", "report.service"];
    colby
        .poll(&journal, "Failed to connect to munster port 8080")?
        .says("hello from the web server")
        .map(drop)
}
