//! What `mode="permissive"` on a `<zone>` lets pass, and what stays enforced.

use super::rules::{connect, denied_connect, greet, listen, request, serve};
use super::{APP, STRANGER, enforce, run, start};
use crate::support::policies::Denial;
use crate::support::probe::{ALLOWED_MS, EACCES, OUTSIDE, fails, nodes};
use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;

/// The units of the permissive zones 50 and 51.
const NEW: &str = "new.service";
const TRIAL: &str = "trial.service";
const ZONES: &str = r#"
    <zone name="new" ScID="50" mode="permissive"><workload unit="new.service"/></zone>
    <zone name="trial" ScID="51" mode="permissive"><workload unit="trial.service"/></zone>"#;

/// The deny covers the server's own requests, and not its replies.
pub(super) fn with_outside(cluster: &mut Cluster) -> TestResult {
    let deny = r#"<deny from="trial" to="outside"/>"#;
    enforce(cluster, &format!("{ZONES}{deny}"))?;
    let (munster, colby) = nodes(cluster)?;
    let mark = munster.kernel_mark();
    let _server = start(
        colby,
        STRANGER,
        &(listen(&[7000]) + " accept,c,7000 send,c,hello recv,c"),
    )?;
    let steps = connect(2, &format!("{OUTSIDE}:7000"), ALLOWED_MS) + " recv,s";
    run(munster, NEW, &steps)?.ok()?.says("hello")?;
    Denial::wait(munster, mark, "would-deny sscid=50 ssnid=1 tscid=outside")?;
    fails(run(munster, TRIAL, &steps)?, "connect", EACCES)?;

    let steps = format!("{} send,s,answer,{OUTSIDE}:4000", serve(2, "0.0.0.0"));
    let _server = start(munster, TRIAL, &steps)?;
    let steps = request(2, &format!("{}:53", munster.ip)).replace("0.0.0.0", OUTSIDE) + " recv,s";
    run(colby, STRANGER, &steps)?.ok()?.says("answer").map(drop)
}

pub(super) fn with_another(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, ZONES)?;
    let (munster, colby) = nodes(cluster)?;
    let mark = colby.kernel_mark();
    let _server = start(
        colby,
        TRIAL,
        &(listen(&[7000]) + " accept,c,7000 send,c,hello recv,c"),
    )?;
    let steps = connect(2, &format!("{}:7000", colby.ip), ALLOWED_MS) + " recv,s";
    run(munster, NEW, &steps)?.ok()?.says("hello")?;
    Denial::wait(
        colby,
        mark,
        "would-deny sscid=50 ssnid=1 tscid=51 tsnid=2 tcp",
    )?;

    let steps = format!("{} send,s,answer,{}:4000", serve(2, "0.0.0.0"), munster.ip);
    let _server = start(colby, TRIAL, &steps)?;
    let steps = request(2, &format!("{}:53", colby.ip)) + " recv,s";
    run(munster, NEW, &steps)?.ok()?.says("answer")?;

    let _server = start(munster, TRIAL, &greet(munster, "/run/trial.sock")?)?;
    let steps = "socket,s,1,1,0 connect,s,/run/trial.sock send,s,hi recv,s";
    run(munster, NEW, steps)?.ok()?.says("hello").map(drop)
}

pub(super) fn enforced(cluster: &mut Cluster) -> TestResult {
    let deny = r#"<deny from="new" to="trial" tcp="7000"/>"#;
    enforce(cluster, &format!("{ZONES}{deny}"))?;
    let (munster, colby) = nodes(cluster)?;
    for (port, (client, from), (server, to)) in [
        (7000, (NEW, 50), (TRIAL, 51)),
        (7001, (NEW, 50), (APP, 30)),
        (7002, (NEW, 50), ("", 2)),
        (7003, (APP, 30), (NEW, 50)),
    ] {
        let _server = start(colby, server, &(listen(&[port]) + " until,/tmp/never"))?;
        let steps = connect(2, &format!("{}:{port}", colby.ip), ALLOWED_MS);
        let head = format!("denied sscid={from} ssnid=1 tscid={to} ");
        denied_connect(munster, client, &steps, colby, &head)?;
    }
    let _server = start(munster, "", &greet(munster, "/run/trial.sock")?)?;
    let steps = "socket,s,1,1,0 connect,s,/run/trial.sock";
    fails(run(munster, NEW, steps)?, "connect", EACCES)
}

pub(super) fn ended(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, ZONES)?;
    let (munster, colby) = nodes(cluster)?;
    let _server = start(
        colby,
        STRANGER,
        &(listen(&[7000]) + " accept,c,7000 recv,c"),
    )?;
    let steps = connect(2, &format!("{OUTSIDE}:7000"), ALLOWED_MS);
    let client = start(
        munster,
        NEW,
        &format!("{steps} say,ready timeout,s,0 recv,s"),
    )?;
    let zones = ZONES.replace("permissive", "enforcing");
    enforce(cluster, &zones)?;
    client.wait_line("recv errno=")?;
    fails(run(munster, NEW, &steps)?, "connect", EACCES)
}
