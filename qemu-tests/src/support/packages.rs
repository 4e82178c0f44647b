//! The steps of docs/getting-started/install.md, for suites whose nodes run systemd and install DSI's Debian packages.

use crate::support::machines::in_parallel;
use dsi_harness::cluster::address6;
use dsi_harness::fault::Failure;
use dsi_harness::images::GUEST_PACKAGES;
use dsi_harness::node::{Node, PATIENCE};
use dsi_harness::suite::TestResult;

/// How the file name of the package with smd, ssd and dsictl begins.
pub const PROGRAMS: &str = "dsi_";
/// How that of the module's package begins.
pub const MODULE: &str = "dsi-module-";

/// Installs DSI's packages whose file names begin with `prefix`.
pub fn install(node: &Node, prefix: &str) -> TestResult {
    let script = format!("dpkg --install {GUEST_PACKAGES}/{prefix}*.deb");
    // depmod unpacks all modules of the kernel, and those for real machines have thousands.
    let install = node.command(&["sh", "-c", &script]).timeout(PATIENCE * 4);
    install.run()?.ok().map(drop)
}

/// The same on several nodes at once.
pub fn install_all(nodes: &[Node], prefix: &str) -> TestResult {
    let script = format!("dpkg --install {GUEST_PACKAGES}/{prefix}*.deb");
    let scripts: Vec<_> = nodes.iter().map(|node| (node, script.as_str())).collect();
    in_parallel(&scripts)
}

/// Enrols a node, with its index as its SnID and an address of each family. Its manager is not started.
pub fn join(administrator: &Node, node: &Node) -> TestResult {
    let snid = node.index.to_string();
    let token = ["dsictl", "node", "join-token", &node.name, "--snid", &snid];
    let token = administrator.run(&token)?.ok()?;
    node.write_mode("/root/join.token", token.stdout, 0o600)?;
    let [v4, v6] = [node.ip.to_string(), address6(node.index).to_string()];
    let join = ["smd", "join", "--token-file", "/root/join.token"];
    node.run(&[&join[..], &["--address", &v4, "--address", &v6]].concat())?
        .ok()
        .map(drop)
}

/// A property of a systemd unit.
pub fn show(node: &Node, unit: &str, property: &str) -> Result<String, Failure> {
    let output = node
        .run(&["systemctl", "show", "--value", "--property", property, unit])?
        .ok()?;
    Ok(output.stdout.trim().to_owned())
}
