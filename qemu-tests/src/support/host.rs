//! Programs that run on the host, because emulation would make them too slow, and the nodes' link to them.

use std::fs::File;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use dsi_harness::{Failure, Node, TestResult, check};

/// The host's loopback address, as a node sees it.
pub const HOST: &str = "10.0.2.2";

/// QEMU's options for a node with a second interface, which reaches [`HOST`], and with a monitor.
#[macro_export]
macro_rules! linked_to_host {
    ($name:literal) => {
        &[
            "-netdev",
            "user,id=host,ipv6=off",
            "-device",
            "virtio-net-pci,netdev=host,romfile=",
            "-qmp",
            concat!("unix:", $name, "/monitor,server=on,wait=off"),
        ]
    };
}

/// The address of a node's second interface.
pub fn address_of(node: &Node) -> String {
    format!("10.0.2.{}", 20 + node.index)
}

/// Configures a node's second interface.
pub fn link(node: &Node) -> TestResult {
    let address = address_of(node);
    let script = format!("ip link set eth1 up && ip address add {address}/24 dev eth1");
    node.sh(&script)?.ok().map(drop)
}

/// A port on the host's loopback address that is free now.
pub fn free_port() -> Result<u16, Failure> {
    let address = TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr());
    Ok(address.map_err(failure)?.port())
}

/// The failure of a step on the host.
pub fn failure(error: impl std::fmt::Display) -> Failure {
    Failure::new(format!("on the host: {error}"))
}

/// Runs a program, and returns whether it succeeded and all that it printed.
pub fn attempt(command: &mut Command) -> Result<(bool, String), Failure> {
    let output = command.stdin(Stdio::null()).output().map_err(failure)?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Ok((output.status.success(), text))
}

/// Runs a program that must succeed, and returns all that it printed.
pub fn run(command: &mut Command) -> Result<String, Failure> {
    let (succeeded, text) = attempt(command)?;
    check!(succeeded, "{command:?} failed:\n{text}");
    Ok(text)
}

/// A program that runs until this is dropped.
pub struct Daemon(Child);

impl Daemon {
    /// Starts it, with its output in a file.
    pub fn start(command: &mut Command, log: &Path) -> Result<Self, Failure> {
        let log = File::create(log).map_err(failure)?;
        let command = command
            .stdout(log.try_clone().map_err(failure)?)
            .stderr(log);
        Ok(Self(command.stdin(Stdio::null()).spawn().map_err(failure)?))
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
