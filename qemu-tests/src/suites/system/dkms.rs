//! A Debian 13 machine that boots its own kernel through GRUB, from `apt install dsi` to a reboot into the next kernel.
//!
//! munster is both server and node. It runs nginx and memcached, which the inferred policy puts into a zone each.

pub mod rpm;

use std::time::Duration;

use dsi_harness::cluster::NodeSpec;
use dsi_harness::firmware::prepare_with_grub;
use dsi_harness::images::program_dir;
use dsi_harness::{Cluster, Failure, Node, Output, Suite, TestResult, check, check_eq, tests};

use super::services::denials::denied;
use super::tutorial::zone_of;
use crate::support::deployment::wait_connected;
use crate::support::machines::{SETTLE, apply};
use crate::support::packages::show;
use crate::support::policies::kept;

/// The suite, with the kernel flavour `cloud-amd64`.
pub const SUITE: Suite = Suite {
    name: "dkms",
    proves: "on Debian 13's own kernel, apt install dsi gives a node without a reboot, and upgrades keep it enforcing",
    nodes: &[NodeSpec::new("munster")
        .grub()
        .memory_mib(1536)
        // A plain processor is quicker to emulate.
        .qemu_args(&["-cpu", "qemu64,+rdrand"])],
    needs: &[],
    setup: |c| setup(c, "cloud-amd64"),
    tests: tests! {
        "apt-install-builds-the-module-for-the-running-kernel-ok" => install,
        "node-confines-its-services-without-a-reboot-zone-denied-default-ok" => confine,
        "upgrade-of-dsi-dkms-replaces-the-module-zone-denied-default-ok" => upgrade_module,
        "prebuilt-module-takes-over-and-hands-back-zone-denied-default-ok" => both_kinds,
        "apt-upgrade-builds-the-module-for-the-next-kernel-ok" => upgrade_kernel,
        "next-kernel-enforces-from-boot-zone-denied-default-ok" => reboot,
    },
};

/// The same with the flavour `amd64`.
pub const AMD64: Suite = Suite {
    name: "dkms-amd64",
    proves: "the same as dkms, with Debian's generic kernel",
    setup: |c| setup(c, "amd64"),
    ..SUITE
};

/// How long a command that compiles the module may take on a busy host.
const SLOW: Duration = Duration::from_secs(7200);
const REPLACED: &str = "dsi: replaced the running module";

/// The release that the machine starts with, and the one that it upgrades to.
struct Kernels {
    old: String,
    new: String,
}

/// Runs a shell script in root's home directory, and fails unless it succeeds.
fn run(node: &Node, script: &str) -> Result<Output, Failure> {
    let command = node.command(&["sh", "-ec", script]).cwd("/root");
    let command = command.env("DEBIAN_FRONTEND", "noninteractive");
    command.timeout(SLOW).run()?.ok()
}

fn setup(cluster: &mut Cluster, flavour: &str) -> TestResult {
    let programs = program_dir()?;
    let args = [flavour, &programs.to_string_lossy()];
    let printed = prepare_with_grub(cluster.node("munster")?, &args)?;
    let (old, new) = (printed.trim().split_once(' '))
        .ok_or_else(|| Failure::new(format!("no kernel releases in '{printed}'")))?;
    let (old, new) = (old.to_owned(), new.to_owned());
    cluster.kept = Some(Box::new(Kernels { old, new }));
    cluster.power_on("munster")?;
    run(cluster.node("munster")?, SETTLE).map(drop)
}

fn install(cluster: &mut Cluster) -> TestResult {
    let (munster, Kernels { old, .. }) = (cluster.node("munster")?, kept(cluster)?);
    run(munster, "apt update && apt install -y dsi")?;
    check_eq!(run(munster, "uname -r")?.stdout.trim(), old, "the kernel");
    let installed = run(munster, "ls /lib/modules")?.stdout;
    check_eq!(installed.trim(), old, "the installed kernels");
    module_is(munster, "/updates/dkms/dsm.ko")
}

fn module_is(node: &Node, path: &str) -> TestResult {
    run(node, "modinfo -n dsm")?.says(path).map(drop)
}

/// nginx answers `default`, and memcached's zone is denied the same request.
fn enforces(munster: &Node) -> TestResult {
    const CURL: &str = "curl -sS http://munster/";
    let (web, cache) = (zone_of(munster, "nginx")?, zone_of(munster, "memcached")?);
    munster.poll(&["sh", "-c", CURL], "nginx")?;
    let mark = munster.kernel_mark();
    let in_zone = format!("dsictl run --scid memcached --policy /root/policy.xml -- {CURL}");
    let output = munster.sh(&format!("{in_zone} --max-time 30"))?;
    check!(output.code != Some(0), "{}", output.describe());
    denied(munster, mark, cache, web).map(drop)
}

/// The steps of docs/getting-started/first-policy.md, on one machine.
fn confine(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    run(
        munster,
        "dsictl cluster init shop --server munster
         systemctl start ssd
         dsictl node join-token munster --out munster.token
         smd join --token-file munster.token
         systemctl restart smd",
    )?;
    wait_connected(munster, "munster")?;
    // The tests' agent stands for the administrator's shell, so it stays in `default`.
    let infer = "dsictl policy infer --all | grep -v dsi-agent.service > policy.xml";
    run(munster, infer)?;
    apply(munster, "/root/policy.xml")?;
    run(munster, "systemctl restart nginx memcached")?;
    let enforce = r#"sed -i 's/mode="permissive"/mode="enforcing"/' policy.xml"#;
    run(munster, enforce)?;
    apply(munster, "/root/policy.xml")?;
    enforces(munster)
}

/// Runs a command that must replace the running module, while nginx keeps its process and its zone.
fn replaces(munster: &Node, command: &str, path: &str) -> TestResult {
    let before = show(munster, "nginx", "MainPID")?;
    run(munster, command)?.says(REPLACED)?;
    module_is(munster, path)?;
    check_eq!(show(munster, "nginx", "MainPID")?, before, "nginx");
    enforces(munster)
}

fn upgrade_module(cluster: &mut Cluster) -> TestResult {
    let upgrade = "apt install -y /srv/dsi-dkms-later.deb";
    replaces(cluster.node("munster")?, upgrade, "/updates/dkms/dsm.ko")
}

fn both_kinds(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let package = "dsi-module-$(uname -r)";
    let [install, remove] = ["install", "remove"].map(|verb| format!("apt {verb} -y {package}"));
    replaces(munster, &install, "/updates/dsm.ko")?;
    replaces(munster, &remove, "/updates/dkms/dsm.ko")
}

fn upgrade_kernel(cluster: &mut Cluster) -> TestResult {
    let (munster, Kernels { new, .. }) = (cluster.node("munster")?, kept(cluster)?);
    run(
        munster,
        "echo 'deb [trusted=yes] file:/srv/kernels/new ./' >>/etc/apt/sources.list
         apt update
         apt upgrade -y",
    )?;
    run(munster, &format!("modinfo -k {new} -F vermagic dsm"))?.says(new)?;
    enforces(munster)
}

fn reboot(cluster: &mut Cluster) -> TestResult {
    cluster.reboot("munster")?;
    let (munster, Kernels { new, .. }) = (cluster.node("munster")?, kept(cluster)?);
    run(munster, SETTLE)?;
    check_eq!(run(munster, "uname -r")?.stdout.trim(), new, "the kernel");
    // The guard runs only if there is no policy yet when the services are about to start.
    run(munster, "test ! -e /run/dsi/guard-has-run")?;
    enforces(munster)?;
    wait_connected(munster, "munster")
}
