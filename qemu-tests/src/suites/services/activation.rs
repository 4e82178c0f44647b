//! Services that systemd starts on demand: by a socket, or by a timer.

use super::catalogue::{BEANSTALKD, MICRO_HTTPD, UUIDD};
use super::denials::denied;
use super::{CLIENT, machines};
use crate::cluster::Cluster;
use crate::installation::show;
use crate::machines::{DEFAULT, Processes};
use crate::regime::until;
use crate::suite::TestResult;
use crate::{check, check_eq};

/// The socket belongs to the zone before the service runs, so a refused client does not even start it.
pub fn first_connection(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    for service in [BEANSTALKD, UUIDD] {
        let name = service.name();
        let script =
            format!("systemctl stop {name}.service {name}.socket && systemctl start {name}.socket");
        colby.sh(&script)?.ok()?;
        service.refuses(cluster)?;
        check_eq!(show(colby, name, "ActiveState")?, "inactive", "{name}");
        service.serves(cluster)?;
        service.is_confined(&Processes::of(colby)?)?;
    }
    Ok(())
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
