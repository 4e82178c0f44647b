//! Clients in containers and on machines, and checks of what they reach.

use super::super::services::denials;
use crate::support::policies::until;
use dsi_harness::check;
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output};
use dsi_harness::suite::TestResult;

/// How long a client waits for a reply that must come.
const ALLOWED_MS: u32 = 60_000;
/// How long it waits for one that must not.
pub const DENIED_MS: u32 = 2000;

/// Where a client runs.
#[derive(Clone, Copy)]
pub enum Client<'a> {
    /// In the container of this name.
    Container(&'a Node, &'a str),
    /// On a node, in this zone.
    Zone(&'a Node, &'a str),
    /// On a machine outside the cluster.
    Outside(&'a Node),
}

impl Client<'_> {
    /// Runs a script. A container does not report the exit code.
    pub fn sh(self, script: &str) -> Result<Output, Failure> {
        Ok(match self {
            Self::Container(node, name) => {
                let job = r#"cd "/run/jobs/$0" && echo "$1" >in && cat out"#;
                node.run(&["sh", "-c", job, name, script])?
            }
            Self::Zone(node, zone) => {
                node.run(&["dsictl", "run", "--scid", zone, "--", "sh", "-c", script])?
            }
            Self::Outside(node) => node.sh(script)?,
        })
    }

    /// Sends three messages to an echo server. Over TCP, each fills several segments.
    pub fn send(self, protocol: &str, to: &str, timeout_ms: u32) -> Result<Output, Failure> {
        let size = if protocol == "tcp" { 20_000 } else { 1000 };
        self.sh(&format!(
            "dsi-traffic {protocol}-client --to '{to}' --count 3 --size {size} --timeout-ms {timeout_ms}"
        ))
    }

    /// Waits until TCP works to each address, after a change to the network.
    pub fn wait_for(self, addresses: &[String]) -> TestResult {
        addresses.iter().try_for_each(|to| {
            until(&format!("a reply from {to}"), || {
                Ok(is_answered(&self.send("tcp", to, DENIED_MS)?))
            })
        })
    }

    /// TCP and UDP work to each address.
    pub fn reaches(self, addresses: &[String]) -> TestResult {
        each(addresses, |protocol, to| {
            self.send(protocol, to, ALLOWED_MS)?
                .says("result=ok")
                .map(drop)
        })
    }

    /// TCP and UDP fail to each address, and `node` logs that no rule allows `source` to reach `target`.
    pub fn is_denied(
        self,
        addresses: &[String],
        node: &Node,
        [source, target]: [&str; 2],
    ) -> TestResult {
        each(addresses, |protocol, to| {
            let mark = node.kernel_mark();
            self.send(protocol, to, DENIED_MS)?.says("answered=0")?;
            let line = node.wait_kernel_line(mark, "dsm: denied ")?;
            let zones = [format!(" sscid={source} "), format!(" tscid={target} ")];
            let is_expected = |line: &String| {
                zones.iter().all(|zone| line.contains(zone))
                    && (line.contains(" reason=no-permission ") || target == "outside")
            };
            check!(
                denials::since(node, mark).iter().any(is_expected),
                "expected a denial of {source} to {target}: {line}"
            );
            Ok(())
        })
    }
}

fn is_answered(output: &Output) -> bool {
    output.stdout.contains("result=ok")
}

/// Runs a check for both protocols and each address, and reports all that fail.
fn each(addresses: &[String], check: impl Fn(&str, &str) -> TestResult) -> TestResult {
    let mut failures = Vec::new();
    for to in addresses {
        for protocol in ["tcp", "udp"] {
            if let Err(failure) = check(protocol, to) {
                failures.push(format!("{protocol} to {to}: {failure}"));
            }
        }
    }
    check!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
