// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Processes that run outside their zones, as `status` and `policy apply` report them.

use std::io::{self, Write};

use dsi_api::v1::{self, UnconfinedCause};
use dsi_engine::text::escape_unprintable;
use serde::Serialize;

use crate::{
    client::{names::NameCache, session::Client},
    failure::Failure,
};

/// What one node found when it scanned for processes that run outside their zones.
#[derive(Serialize)]
pub struct Unconfined {
    pub node: String,
    /// The policy version under which the node scanned.
    policy_version: u64,
    /// The total number of unconfined processes; `units` is bounded and may list fewer.
    pub processes: u32,
    pub units: Vec<Unit>,
    /// Why the node's process scan failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
}

#[derive(Serialize)]
pub struct Unit {
    /// The processes' systemd unit; empty for processes outside of any unit.
    unit: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    container: Option<v1::Container>,
    /// The PID of the oldest of these unconfined processes.
    pid: u32,
    comm: String,
    pub processes: u32,
    zone: String,
    scid: u32,
    current_zone: String,
    current_scid: u32,
    rule: u32,
    cause: &'static str,
    /// Why the processes run outside their zone, in words.
    why: &'static str,
    pub fix: String,
}

impl Unit {
    /// Describes which unconfined processes run in which zone, and why.
    pub fn describe(&self) -> String {
        let mut who = format!("{}[{}]", self.comm, self.pid);
        if self.processes > 1 {
            who = format!("{who} and {} more", self.processes - 1);
        }
        if let Some(container) = &self.container {
            who = format!("{container} ({who})");
        } else if !self.unit.is_empty() {
            who = format!("{} ({who})", self.unit);
        }
        if self.current_scid == self.scid {
            return format!(
                "{who} will leave {} at its next start: {}",
                self.zone, self.why
            );
        }
        format!(
            "{who} runs in {} instead of {}: {}",
            self.current_zone, self.zone, self.why
        )
    }
}

impl Unconfined {
    /// The process scans of those nodes whose scan found a problem.
    pub async fn of<'a>(
        client: &Client,
        nodes: impl Iterator<Item = &'a v1::Node>,
    ) -> Result<Vec<Self>, Failure> {
        let scans = nodes.filter_map(|node| Some((node, node.scan.as_ref()?)));
        let scans: Vec<_> = scans.filter(|(_, scan)| !scan.is_clean()).collect();
        let mut all = Vec::new();
        if scans.is_empty() {
            return Ok(all);
        }
        let mut naming = NameCache::fetch(client.clone()).await?;
        for (node, scan) in scans {
            let names = naming.policy(scan.policy_version).await?;
            let zone = |scid: u32| names.zone(scid).unwrap_or_else(|| format!("ScID {scid}"));
            let units = scan.units.iter().map(|unit| Unit {
                unit: unit.unit.clone(),
                container: unit.container.as_deref().cloned(),
                pid: unit.pid,
                comm: unit.comm.clone(),
                processes: unit.processes,
                zone: zone(unit.scid),
                scid: unit.scid,
                current_zone: zone(unit.current_scid),
                current_scid: unit.current_scid,
                rule: unit.rule,
                cause: unit.cause().name(),
                why: why(unit.cause()),
                fix: match unit.cause() {
                    UnconfinedCause::OtherName | UnconfinedCause::AfterExec => {
                        "select the unit by the name shown here".to_owned()
                    }
                    UnconfinedCause::Unselected => {
                        let restart = unit
                            .container
                            .as_deref()
                            .map_or_else(|| fix(&unit.unit), restart);
                        format!("add a workload for it, or {restart}, which takes its rights away")
                    }
                    _ => unit
                        .container
                        .as_deref()
                        .map_or_else(|| fix(&unit.unit), restart),
                },
            });
            all.push(Self {
                node: node.name.clone(),
                policy_version: scan.policy_version,
                processes: scan.processes,
                units: units.collect(),
                error: scan.error.clone(),
            });
        }
        Ok(all)
    }

    /// Writes one line for each systemd unit with unconfined processes.
    pub fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let node = &self.node;
        if !self.error.is_empty() {
            let error = escape_unprintable(&self.error);
            writeln!(
                out,
                "{node}: cannot check for unconfined processes: {error}"
            )?;
        }
        let mut unlisted = self.processes;
        for unit in &self.units {
            unlisted = unlisted.saturating_sub(unit.processes);
            let line = format!("{node}: UNCONFINED: {}; {}", unit.describe(), unit.fix);
            writeln!(out, "{}", escape_unprintable(&line))?;
        }
        match unlisted {
            0 => Ok(()),
            count => writeln!(out, "{node}: UNCONFINED: {count} more processes"),
        }
    }
}

/// Names unconfined processes and their node, for an error message.
pub fn unit_on_node(unit: &v1::UnconfinedUnit, node: &v1::Node) -> String {
    let who = match &unit.container {
        Some(container) => container.to_string(),
        None if unit.unit.is_empty() => format!("{}[{}]", unit.comm, unit.pid),
        None => unit.unit.clone(),
    };
    escape_unprintable(&format!("{who} on {}", node.name))
}

fn why(cause: UnconfinedCause) -> &'static str {
    match cause {
        UnconfinedCause::Connected => "it has established TCP connections",
        UnconfinedCause::Traced => "it is being traced",
        UnconfinedCause::PartlySelected => {
            "the policy selects only some processes of the unit (select the unit if a restart does not help)"
        }
        UnconfinedCause::NotAService => "it is selected by path and is not a system service",
        UnconfinedCause::Label => "its file label did not apply when it started",
        UnconfinedCause::OtherZone => "processes are never moved between zones",
        UnconfinedCause::Unconfirmed => "a rollback could not undo its move",
        UnconfinedCause::Refused => "the kernel refused to move it",
        UnconfinedCause::OtherName => {
            "the policy names the unit by another name, which selects nothing"
        }
        UnconfinedCause::AfterExec => "it changes its user or loads its script after the exec",
        UnconfinedCause::Unselected => "no workload selects it, and it is older than the policy",
        UnconfinedCause::Unspecified => "it was not moved",
    }
}

/// The names of units and containers come from the node. A name appears in a suggested command only if it is safe to
/// paste into a shell.
fn is_safe(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "@:._-".contains(c);
    !name.is_empty() && name.chars().all(is_plain) && !name.starts_with('-')
}

/// How to restart a container, as advice.
pub fn restart(container: &v1::Container) -> String {
    match container {
        it if !it.namespace.is_empty() => "recreate the pod".to_owned(),
        it if ["docker", "podman"].contains(&&*it.runtime) && is_safe(&it.name) => {
            format!("run `{} restart {}`", it.runtime, it.name)
        }
        _ => "restart the container".to_owned(),
    }
}

/// How to restart the processes of a unit, as advice.
pub fn fix(unit: &str) -> String {
    match unit.ends_with(".service") && !unit.starts_with("user@") {
        true if is_safe(unit) => format!("run `systemctl restart {unit}`"),
        true => "restart the unit".to_owned(),
        false => "restart the process".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_service_name_appears_in_a_command() {
        assert_eq!(fix("db@1.service"), "run `systemctl restart db@1.service`");
        assert_eq!(fix("a;reboot;.service"), "restart the unit");
        assert_eq!(fix("-Hhost.service"), "restart the unit");
        assert_eq!(fix("session-3.scope"), "restart the process");
    }

    #[test]
    fn only_a_plain_container_name_appears_in_a_command() {
        let fix = |runtime: &str, name: &str, namespace: &str| {
            restart(&v1::Container {
                runtime: runtime.into(),
                name: name.into(),
                namespace: namespace.into(),
                ..v1::Container::default()
            })
        };
        assert_eq!(fix("podman", "web", ""), "run `podman restart web`");
        assert_eq!(fix("docker", "a;reboot", ""), "restart the container");
        assert_eq!(fix("reboot;", "web", ""), "restart the container");
        assert_eq!(fix("containerd", "web", "shop"), "recreate the pod");
    }
}
