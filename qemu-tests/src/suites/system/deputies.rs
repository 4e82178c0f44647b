//! Checks that systemd does not act for a zone, through the files that it opens for a unit or through its sockets.
//!
//! The node runs systemd and the module, but no manager. Each test writes the unit `web.service`, whose zone may write
//! `/srv/web`.

use crate::support::enrol::{enrol, in_zone, load, status, tell};
use crate::support::policies::kept;
use crate::support::signer::{Signer, anchor_request, cluster_uuid, install};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check_eq, tests};
use dsp_schema::{CompileInput, Defaults, Policy};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "deputies",
    proves: "systemd opens no file, takes no process and answers no call for a zone beyond the zone's own rights",
    nodes: &[NodeSpec::new("munster").installed().memory_mib(768)],
    needs: &[Need::Module],
    setup,
    tests: tests! {
        "file-of-a-unit-through-a-link-out-of-the-zone-denied-within-it-ok" => files,
        "file-of-a-unit-through-a-link-to-roots-link-denied-roots-link-ok" => borrowed_link,
        "program-through-a-link-out-of-the-zone-ok" => program,
        "pid-file-for-a-process-outside-the-unit-denied-own-ok" => pid_file,
        "call-of-the-manager-on-the-userdb-socket-denied-look-up-ok" => userdb,
    },
};

const WEB: u32 = 10;
const USERDB: &str = "/run/systemd/userdb/io.systemd.DynamicUser";

fn setup(cluster: &mut Cluster) -> TestResult {
    let signer = Signer::new(cluster.dir(), "policy")?;
    let node = cluster.node("munster")?;
    load(node, &[])?;
    enrol(cluster, &["munster"], 1)?;
    tell(node, &[anchor_request(&signer)?])?.ok()?;
    node.sh("mkdir -p /srv/web /srv/other")?.ok()?;
    cluster.kept = Some(Box::new(signer));
    Ok(())
}

/// Enforces a policy with further rules. It has the former defaults, because stored policies are protected too.
fn enforce<'a>(cluster: &'a Cluster, rules: &str) -> Result<&'a Node, Failure> {
    let node = cluster.node("munster")?;
    let document = format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" unload="permit" files="confined">
           <zone name="web" ScID="{WEB}"><workload unit="web.service"/><files write="/srv/web"/></zone>{rules}</DSP>"#
    );
    let policy = Policy::parse_with("suite", document.as_bytes(), Defaults::Former)
        .map_err(|errors| Failure::new(errors.to_string()))?;
    let input = CompileInput {
        cluster_uuid: cluster_uuid(),
        version: status(node)?["policy-version"].as_u64().unwrap_or_default() + 1,
    };
    let image = policy
        .compile(&input)
        .map_err(|error| Failure::new(error.to_string()))?;
    install(node, &image, &kept::<Signer>(cluster)?.sign(&image)?)?.ok()?;
    Ok(node)
}

/// Writes a service with these settings, and starts it with these options of `systemctl`.
fn start(node: &Node, unit: &str, settings: &str, options: &str) -> Result<Output, Failure> {
    let text = format!("[Unit]\nStartLimitIntervalSec=0\n[Service]\n{settings}\n");
    node.write(&format!("/run/systemd/system/{unit}.service"), text)?;
    Ok(node.sh(&format!(
        "systemctl daemon-reload && systemctl {options} start {unit}"
    ))?)
}

/// Runs a script as `web.service` with one more setting. The script's output goes to `/srv/web/seen`.
fn run_with(node: &Node, setting: &str, script: &str) -> Result<Output, Failure> {
    node.write(
        "/run/script",
        format!("echo OUTPUT=written; exec >/srv/web/seen; {script}"),
    )?;
    node.sh("rm -f /srv/web/seen")?.ok()?;
    let settings = format!("Type=oneshot\nExecStart=/bin/sh /run/script\n{setting}");
    start(node, "web", &settings, "")
}

/// Has the zone make `/srv/web/link`.
fn plant(node: &Node, target: &str) -> TestResult {
    let script = format!("ln -sfn {target} /srv/web/link");
    node.sh(&in_zone(WEB, &script))?.ok().map(drop)
}

fn files(cluster: &mut Cluster) -> TestResult {
    let node = enforce(cluster, "")?;
    for (setting, script) in [
        ("StandardOutput=append:/srv/web/link", "cat /srv/web/own"),
        ("StandardInput=file:/srv/web/link", "cat"),
        ("OpenFile=/srv/web/link", "cat <&3"),
        (
            "LoadCredential=key:/srv/web/link",
            "cat $CREDENTIALS_DIRECTORY/key",
        ),
        ("EnvironmentFile=/srv/web/link", "env"),
        (
            "BindPaths=/srv/web/link:/srv/web/point",
            "cat /srv/web/point",
        ),
    ] {
        node.sh(
            "echo KEY=own >/srv/web/own; echo KEY=other >/srv/other/file; touch /srv/web/point",
        )?
        .ok()?;
        plant(node, "own")?;
        run_with(node, setting, script)?.ok()?;
        node.run(&["cat", "/srv/web/seen"])?.says("KEY=own")?;

        plant(node, "/srv/other/file")?;
        let mark = node.kernel_mark();
        run_with(node, setting, script)?.exits_with(1)?;
        node.wait_kernel_line(mark, " perm=follow ")?;
        let traces = node.sh("cat /srv/other/file /srv/web/seen")?.stdout;
        check_eq!(traces, "KEY=other\n", "the files after {setting}");
    }
    Ok(())
}

/// An administrator's link in the zone's directory works, but the zone cannot lead systemd to it.
fn borrowed_link(cluster: &mut Cluster) -> TestResult {
    let node = enforce(cluster, "")?;
    node.sh("echo KEY=other >/srv/other/file; ln -sfn /srv/other/file /srv/web/roots; touch /srv/web/point")?.ok()?;
    plant(node, "roots")?;
    for setting in [
        "EnvironmentFile=/srv/web/NAME",
        "BindPaths=/srv/web/NAME:/srv/web/point",
    ] {
        let script = "env; cat /srv/web/point";
        run_with(node, &setting.replace("NAME", "roots"), script)?.ok()?;
        node.run(&["cat", "/srv/web/seen"])?.says("KEY=other")?;
        let mark = node.kernel_mark();
        run_with(node, &setting.replace("NAME", "link"), script)?.exits_with(1)?;
        node.wait_kernel_line(mark, " perm=follow ")?;
    }
    Ok(())
}

/// As with `python` in a virtual environment that the service has made.
fn program(cluster: &mut Cluster) -> TestResult {
    let node = enforce(cluster, "")?;
    plant(node, "/usr/bin/dash")?;
    let settings =
        "Type=oneshot\nPrivateTmp=yes\nExecStart=/srv/web/link -c 'echo ran >/srv/web/seen'";
    start(node, "web", settings, "")?.ok()?;
    node.run(&["cat", "/srv/web/seen"])?.says("ran").map(drop)
}

fn main_pid(node: &Node, unit: &str) -> Result<String, Failure> {
    let shown = node.run(&["systemctl", "show", "--value", "--property=MainPID", unit])?;
    Ok(shown.ok()?.stdout.trim().to_owned())
}

fn pid_file(cluster: &mut Cluster) -> TestResult {
    let node = enforce(cluster, "")?;
    start(
        node,
        "other",
        "Type=exec\nExecStart=/bin/sleep infinity",
        "",
    )?
    .ok()?;
    let other = main_pid(node, "other")?;
    node.write("/srv/other/pid", other.as_str())?;
    let settings = "Type=forking\nPIDFile=/srv/web/pid\nExecStart=/bin/sh /run/script";
    let claim = |command: &str| node.write("/run/script", format!("sleep infinity & {command}"));

    claim("echo $! >/srv/web/pid")?;
    start(node, "web", settings, "")?.ok()?;
    check_eq!(
        main_pid(node, "web")?,
        node.run(&["cat", "/srv/web/pid"])?.stdout.trim(),
        "the main process"
    );
    node.sh("systemctl stop web")?.ok()?;

    for (command, denial) in [
        (format!("echo {other} >/srv/web/pid"), " perm=main_pid "),
        ("mkfifo /srv/web/pid".to_owned(), " perm=main_pid "),
        (
            "ln -s /srv/other/pid /srv/web/pid".to_owned(),
            " perm=follow ",
        ),
    ] {
        claim(&command)?;
        let mark = node.kernel_mark();
        // systemd waits for a PID file that it can use.
        start(node, "web", settings, "--no-block")?.ok()?;
        node.wait_kernel_line(mark, denial)?;
        check_eq!(
            main_pid(node, "web")?,
            "0",
            "the main process after '{command}'"
        );
        node.sh(&format!(
            "systemctl stop web; rm -f /srv/web/pid; kill -0 {other}"
        ))?
        .ok()?;
    }

    // No zone can write this file, so systemd trusts it.
    let adopting = "Type=forking\nPIDFile=/srv/other/pid\nExecStart=/bin/true";
    start(node, "adopting", adopting, "")?.ok()?;
    check_eq!(main_pid(node, "adopting")?, other, "the adopted process");
    node.sh("systemctl stop adopting other")?.ok().map(drop)
}

fn userdb(cluster: &mut Cluster) -> TestResult {
    let node = enforce(cluster, "")?;
    let dynamic = "Type=exec\nDynamicUser=yes\nExecStart=/bin/sleep infinity";
    start(node, "dynamic", dynamic, "")?.ok()?;
    let look_up = format!(
        r#"varlinkctl call {USERDB} io.systemd.UserDatabase.GetUserRecord '{{"userName": "dynamic", "service": "io.systemd.DynamicUser"}}'"#
    );
    node.sh(&in_zone(WEB, &look_up))?
        .ok()?
        .says("Dynamic User")?;

    // The guests' systemd has this method. It stands for those that later versions add.
    let call = format!("varlinkctl call {USERDB} org.varlink.service.GetInfo {{}}");
    node.sh(&call)?.ok()?.says("interfaces")?;
    let mark = node.kernel_mark();
    node.sh(&in_zone(WEB, &call))?.exits_with(1)?;
    node.wait_kernel_line(mark, "/run/systemd/io.systemd.Manager")?;

    let rule = r#"<allow from="web" to="default" unix="/run/systemd/io.systemd.Manager"/>"#;
    enforce(cluster, rule)?;
    node.sh(&in_zone(WEB, &call))?.ok()?.says("interfaces")?;
    node.sh("systemctl stop dynamic")?.ok().map(drop)
}
