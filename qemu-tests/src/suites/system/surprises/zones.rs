//! Zones that are not what their author thinks.

use super::super::services::denials::denied;
use super::super::tutorial::zone_of;
use super::{PAGE, WEB, enforce, machines, poll, run, write};
use crate::support::machines::{DEFAULT, Processes};
use dsi_harness::check_eq;
use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;

const TO_DEFAULT: &str = r#"<allow from="outside" to="default" tcp="80"/>"#;

pub fn selects_nothing(cluster: &mut Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    run(colby, "systemctl start postfix")?;
    let zone = r#"<zone name="mail" ScID="30"><workload unit="postfix@*.service"/></zone>"#;
    // nginx is stopped, which is no mistake.
    let applied = enforce(munster, &format!("{zone}{WEB}"))?;
    let status = poll(munster, "dsictl status", "selects nothing")?;
    for output in [applied, status, munster.sh("dsictl doctor")?] {
        let output = output.says(r#"unit="postfix@*.service" of zone mail selects nothing"#)?;
        output.says("postfix.service")?.says_not("nginx")?;
    }
    run(colby, "systemctl stop postfix").map(drop)
}

/// certbot stops nginx, and starts the program itself.
pub fn outside_its_unit(cluster: &mut Cluster) -> TestResult {
    let [munster, ..] = machines(cluster)?;
    let start = "systemd-run --unit certbot --service-type forking /usr/sbin/nginx";
    enforce(munster, WEB)?;
    run(munster, start)?;
    // Scans are minutes apart on a slow machine.
    run(
        munster,
        "until dsictl alarms | grep outside-unit; do sleep 5; done",
    )?;
    let status = munster.sh("dsictl status")?;
    status.says("runs /usr/sbin/nginx in default")?;
    run(munster, "systemctl stop certbot")?;

    run(munster, "dsictl policy infer --unit nginx.service")?.says(r#"user="0""#)?;
    let by_path = r#"<workload path="/usr/sbin/nginx" user="0"/><files"#;
    enforce(munster, &WEB.replace("<files", by_path))?;
    run(munster, start)?;
    check_eq!(zone_of(munster, "certbot")?, 10, "zone of nginx");
    run(munster, "systemctl stop certbot").map(drop)
}

pub fn removed(cluster: &mut Cluster) -> TestResult {
    let [munster, _, gateway] = machines(cluster)?;
    enforce(munster, WEB)?;
    run(munster, "systemctl start nginx")?;
    let named = "munster: nginx.service, whose zone web";
    enforce(munster, TO_DEFAULT)?
        .says(named)?
        .says("--restart")?;
    let mark = munster.kernel_mark();
    gateway.sh("curl -sS -m 3 munster")?.says_not(PAGE)?;
    denied(munster, mark, "outside", 10)?;
    poll(munster, "dsictl status", "STRANDED")?.says("nginx.service")?;
    poll(munster, "dsictl alarms", "stranded")?;

    enforce(munster, WEB)?;
    let apply = write(munster, "enforcing", TO_DEFAULT)?;
    run(munster, &format!("{apply} --restart"))?.says("munster: restarted nginx.service")?;
    run(gateway, "curl -sS munster")?.says(PAGE)?;
    run(munster, "systemctl stop nginx").map(drop)
}

/// The running service is moved at once. The policy is not confirmed, so the nodes return to one without its zone.
pub fn rolled_back(cluster: &mut Cluster) -> TestResult {
    let [munster, _, gateway] = machines(cluster)?;
    enforce(munster, TO_DEFAULT)?;
    let apply = write(munster, "enforcing", WEB)?;
    let script = format!("systemctl start nginx; {apply} --confirm-within 1h");
    run(munster, &script)?;
    check_eq!(zone_of(munster, "nginx")?, 10, "zone of nginx");
    // This ends the wait as its deadline would.
    run(munster, "dsictl policy rollback")?;
    poll(gateway, "curl -sS -m 5 munster", PAGE)?;
    let zones = Processes::of(munster)?.zones("nginx");
    check_eq!(zones, [DEFAULT], "zones of nginx");
    run(munster, "systemctl stop nginx").map(drop)
}

/// A client holds a connection to nginx while its zone is applied.
pub fn busy(cluster: &mut Cluster) -> TestResult {
    let [munster, _, gateway] = machines(cluster)?;
    enforce(munster, TO_DEFAULT)?;
    run(munster, "systemctl start nginx")?;
    // nginx closes an idle connection after a minute, and the client then opens another.
    let hold = "while :; do socat -u TCP:munster:80 -; done";
    let client = gateway.spawn("client", &["sh", "-c", hold])?;
    poll(munster, "ss -tnp state established", "nginx")?;
    let apply = write(munster, "enforcing", &format!("{WEB}{TO_DEFAULT}"))?;
    munster
        .sh(&apply)?
        .exits_with(6)?
        .says("does not confine nginx.service on munster")?;
    run(gateway, "curl -sS munster")?.says(PAGE)?;

    run(munster, &format!("{apply} --if-changed --restart"))?
        .says("munster: restarted nginx.service")?;
    check_eq!(zone_of(munster, "nginx")?, 10, "zone of nginx");
    let mark = munster.kernel_mark();
    gateway.sh("curl -sS -m 3 munster")?.says_not(PAGE)?;
    denied(munster, mark, "outside", 10)?;
    client.stop()?;
    run(munster, "systemctl stop nginx").map(drop)
}

pub fn agents(cluster: &mut Cluster) -> TestResult {
    let [munster, ..] = machines(cluster)?;
    let zone = |unit| format!(r#"<zone name="agent" ScID="40"><workload unit="{unit}"/></zone>"#);
    let apply = write(munster, "enforcing", &zone("qemu-guest-agent.service"))?;
    munster
        .sh(&apply)?
        .says("--force")?
        .says("qemu-guest-agent")?;

    // An agent that no list has, and that runs the administrator's commands.
    let unit = "[Service]\nExecStart=/usr/bin/socat -t 500 UNIX-LISTEN:/run/agent.sock,fork EXEC:/bin/sh,stderr\n";
    munster.write("/etc/systemd/system/agent.service", unit)?;
    run(
        munster,
        "systemctl daemon-reload; systemctl start agent; until [ -S /run/agent.sock ]; do sleep 1; done",
    )?;
    let through_agent = |command: &str| {
        run(
            munster,
            &format!("echo '{command}; echo exit $?' | socat -t 500 - UNIX:/run/agent.sock"),
        )
    };
    through_agent("dsictl policy infer --all")?
        .says(r#"unit="nginx.service""#)?
        .says_not(r#"agent.service"/>"#)?;
    let apply = write(munster, "enforcing", &zone("agent.service"))?;
    through_agent(&apply)?
        .says("confine the process that applies it")?
        .says_not("exit 0")?;
    through_agent(&write(munster, "enforcing", WEB)?)?.says("exit 0")?;
    run(munster, "systemctl stop agent").map(drop)
}
