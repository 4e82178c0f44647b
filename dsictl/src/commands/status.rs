// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl status`: reports the state of the cluster, or of the local module.

pub(super) mod network;

use std::{
    io::{self, Write},
    path::Path,
};

use clap::Args;
use dsi_advisor::time::moment_ms;
use dsi_api::v1;
use dsi_netlink::Netlink;
use serde::Serialize;
use uuid::Uuid;

use self::network::NodeNetwork;
use super::shared::{
    network::Settings,
    nodes::{NodeReport, node_table},
    recovery::RecoveryReport,
    unconfined::Unconfined,
    zones::{self, ZoneFinding},
};
use crate::{
    client::session::Session,
    failure::Failure,
    output::{Output, Report, left_in_words, seconds},
};

/// `dsictl status`
#[derive(Debug, Args)]
pub struct Status {
    /// Query this node's kernel module instead of the server
    #[arg(long)]
    pub local: bool,
}

/// The status of the cluster, as the leader reports it.
#[derive(Serialize)]
pub(super) struct ClusterStatus {
    cluster: String,
    uuid: String,
    servers: Vec<String>,
    server_version: String,
    /// When the server started, in RFC 3339.
    server_started: String,
    pub policy_version: u64,
    pub mode: String,
    /// The zones of an enforcing policy that have `mode="permissive"`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub permissive_zones: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    zone_quarantines: Vec<super::zone::QuarantineReport>,
    /// The zones that the administrator is limited to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    limited_to: Vec<String>,
    /// The policy that awaits confirmation. It is the active policy, unless it has a canary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unconfirmed: Option<Unconfirmed>,
    /// Set while the active policy has the defaults of a release before 2.0.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub former_defaults: Option<dsi_advisor::lockout::Warning>,
    key_epoch: u32,
    /// The key epoch that is being distributed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_key_epoch: Option<u32>,
    /// Number and hash of the journal's last entry.
    #[serde(skip_serializing_if = "String::is_empty")]
    journal: String,
    /// The network settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    network: Option<Settings>,
    /// The recovery code and its snapshots; none from a server of release 1.1.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryReport>,
    connected: usize,
    lagging: usize,
    pub nodes: Vec<NodeReport>,
    /// By node, the processes that run outside their zones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unconfined: Vec<Unconfined>,
    /// Workloads that select nothing, and what the zones do not cover on each node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub zone_findings: Vec<ZoneFinding>,
    /// What will stop working unless an administrator acts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub concerns: Vec<Concern>,
    /// By node, refused addresses, tunnel errors, and paths that are tunnelled under `auto` or have failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub node_networks: Vec<NodeNetwork>,
}

#[derive(Serialize)]
pub(super) struct Unconfirmed {
    pub version: u64,
    pub left_seconds: u64,
    way_back: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    canary: Option<Canary>,
}

/// An unconfirmed policy that only the canary nodes have. The other nodes keep the active policy.
#[derive(Serialize)]
struct Canary {
    nodes: Vec<String>,
    /// The number of denials that were reported under the canary's policy.
    refusals: u64,
    /// The number of denials that triggers a rollback.
    #[serde(skip_serializing_if = "Option::is_none")]
    abandon_after: Option<u64>,
}

impl Unconfirmed {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let left = left_in_words(self.left_seconds * 1000);
        let Some(canary) = &self.canary else {
            return writeln!(
                out,
                "; unconfirmed, {left} left until rollback to policy {}",
                self.way_back
            );
        };
        write!(
            out,
            "\ncanary   {} on {}: {} denials",
            self.version,
            canary.nodes.join(", "),
            canary.refusals
        )?;
        if let Some(most) = canary.abandon_after {
            write!(out, " (rollback at {most})")?;
        }
        writeln!(
            out,
            "; {left} left until rollback to policy {}",
            self.way_back
        )
    }
}

/// See [`v1::Concern`].
#[derive(Serialize)]
pub struct Concern {
    pub code: &'static str,
    pub subject: String,
    pub message: String,
    pub fix: String,
    pub urgent: bool,
}

impl From<v1::Concern> for Concern {
    fn from(it: v1::Concern) -> Self {
        Self {
            code: it.code(),
            subject: it.subject,
            message: it.message,
            fix: it.fix,
            urgent: it.is_urgent,
        }
    }
}

impl Report for ClusterStatus {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "cluster  {} ({})", self.cluster, self.uuid)?;
        writeln!(
            out,
            "server   {}, ssd {}, since {}",
            self.servers.join(", "),
            self.server_version,
            self.server_started
        )?;
        match self.policy_version {
            0 => write!(out, "policy   none")?,
            version => write!(out, "policy   {version}, {}", self.mode)?,
        }
        match &self.unconfirmed {
            Some(unconfirmed) => unconfirmed.text(out)?,
            None => writeln!(out)?,
        }
        if !self.permissive_zones.is_empty() {
            writeln!(
                out,
                "zones    permissive: {}",
                self.permissive_zones.join(", ")
            )?;
        }
        if !self.zone_quarantines.is_empty() {
            let zones = Vec::from_iter(self.zone_quarantines.iter().map(|held| held.zone.as_str()));
            writeln!(out, "zones    in quarantine: {}", zones.join(", "))?;
        }
        if !self.limited_to.is_empty() {
            writeln!(out, "view     limited to {}", self.limited_to.join(", "))?;
        }
        write!(out, "keys     epoch {}", self.key_epoch)?;
        match self.next_key_epoch {
            None => writeln!(out)?,
            Some(next) => writeln!(out, ", distributing epoch {next}")?,
        }
        if let Some(network) = &self.network {
            writeln!(out, "network  {network}")?;
        }
        if !self.journal.is_empty() {
            writeln!(out, "journal  {}", self.journal)?;
        }
        if let Some(recovery) = &self.recovery {
            recovery.text(out)?;
        }
        write!(
            out,
            "nodes    {} of {} connected",
            self.connected,
            self.nodes.len()
        )?;
        match self.lagging {
            0 => writeln!(out)?,
            lagging => writeln!(out, ", {lagging} without the newest policy")?,
        }
        for it in &self.concerns {
            let line = format!("{} {}; {}", it.subject, it.message, it.fix);
            writeln!(out, "{}", dsi_engine::text::escape_unprintable(&line))?;
        }
        if self.nodes.is_empty() {
            return Ok(());
        }
        writeln!(out)?;
        node_table(out, &self.nodes)?;
        let found = zones::shortened(&self.zone_findings);
        if !self.unconfined.is_empty() || !self.node_networks.is_empty() || !found.is_empty() {
            writeln!(out)?;
        }
        self.node_networks
            .iter()
            .try_for_each(|node| node.text(out))?;
        self.unconfined.iter().try_for_each(|node| node.text(out))?;
        found.iter().try_for_each(|it| it.text(out))
    }
}

/// `dsictl status`
pub fn cluster(profile: &Path, output: &Output) -> Result<(), Failure> {
    output.report(&fetch(&Session::open(profile)?)?)
}

/// Fetches the status of the cluster.
pub(super) fn fetch(session: &Session) -> Result<ClusterStatus, Failure> {
    let (status, unconfined, zone_findings, permissive_zones, concerns) =
        session.with_leader(async |mut client| {
            let status = crate::client::nodes::status(&mut client, "fetching the status").await?;
            let unconfined = Unconfined::of(&client, status.nodes.iter()).await?;
            let reports =
                zones::fetch(session, status.policy_version, status.mode == "enforcing").await?;
            let mut found = zones::on_nodes(&client, &reports).await?;
            found
                .extend(zones::idle_workloads(&mut client, &reports, status.policy_version).await?);
            let permissive =
                zones::permissive(&mut client, &reports, status.policy_version).await?;
            Ok((status, unconfined, found, permissive, reports.concerns))
        })?;
    let former_defaults = super::policy::defaults::Transition::reported(&status).warning();
    let node_networks = NodeNetwork::of(status.node_networks, &status.nodes);
    let newest = status.policy_version;
    // Canary nodes should have another policy version than the other nodes.
    let canary = status.pending.as_ref().filter(|p| !p.canary.is_empty());
    let due = |node: &v1::Node| match canary {
        Some(pending) if pending.canary.contains(&node.name) => pending.version,
        _ => newest,
    };
    let nodes: Vec<_> = status
        .nodes
        .into_iter()
        .map(|node| {
            let due = due(&node);
            NodeReport::new(node, Some(due))
        })
        .collect();
    Ok(ClusterStatus {
        cluster: status.cluster_name,
        zone_quarantines: status
            .zone_quarantines
            .into_iter()
            .map(Into::into)
            .collect(),
        limited_to: status.limited_to,
        uuid: Uuid::from_slice(&status.cluster_uuid)
            .map_or_else(|_| "-".to_owned(), |uuid| uuid.to_string()),
        servers: session
            .profile
            .cluster
            .servers
            .iter()
            .map(ToString::to_string)
            .collect(),
        server_version: status.server_version,
        server_started: moment_ms(status.started_unix_ms),
        policy_version: newest,
        unconfirmed: status.pending.map(|pending| Unconfirmed {
            version: pending.version,
            canary: (!pending.canary.is_empty()).then_some(Canary {
                nodes: pending.canary,
                refusals: pending.refusals,
                abandon_after: Some(pending.abandon_after).filter(|most| *most > 0),
            }),
            left_seconds: seconds(pending.left_ms),
            way_back: pending.way_back,
        }),
        mode: status.mode,
        permissive_zones,
        former_defaults,
        key_epoch: status.key_epoch,
        next_key_epoch: Some(status.next_key_epoch).filter(|next| *next != 0),
        journal: status.journal_head,
        connected: nodes.iter().filter(|node| node.is_connected()).count(),
        lagging: nodes.iter().filter(|node| node.lags()).count(),
        nodes,
        unconfined,
        zone_findings,
        recovery: status.recovery.map(RecoveryReport::from),
        concerns: concerns.into_iter().map(Concern::from).collect(),
        network: status.network.map(Settings::from),
        node_networks,
    })
}

#[derive(Serialize)]
struct LocalStatus {
    module_version: String,
    mode: String,
    /// The module's detailed state; absent unless the caller has the privilege to see it.
    #[serde(flatten)]
    details: Option<LocalDetails>,
}

#[derive(Serialize)]
struct LocalDetails {
    policy_version: u64,
    /// Whether the active policy is the boot policy, which has version 0.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    boot_policy: bool,
    policy_epoch: u64,
    snid: u32,
    cluster: Option<String>,
    key_epoch: u32,
    /// The node's lifecycle phase; a module of an earlier release reports none.
    #[serde(skip_serializing_if = "Option::is_none")]
    phase: Option<&'static str>,
    nodes: u32,
    tasks: u64,
    sockets: u64,
    anchor: bool,
    hooks: Vec<String>,
    counters: serde_json::Map<String, serde_json::Value>,
    /// 16 hex digits that change with each load of the module.
    instance: String,
}

impl Report for LocalStatus {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "module   dsm {}", self.module_version)?;
        writeln!(out, "mode     {}", self.mode)?;
        match &self.details {
            Some(details) => details.text(out),
            None => writeln!(
                out,
                "details and counters need CAP_MAC_ADMIN and, in a zone, the `label` permission"
            ),
        }
    }
}

impl LocalDetails {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        match self.policy_version {
            0 if self.boot_policy => writeln!(out, "policy   boot policy, no cluster policy yet")?,
            0 => writeln!(out, "policy   none")?,
            version => writeln!(
                out,
                "policy   {version} (install count {})",
                self.policy_epoch
            )?,
        }
        match (&self.cluster, self.snid) {
            (Some(cluster), snid) => writeln!(out, "node     SnID {snid} of cluster {cluster}")?,
            (None, _) => writeln!(out, "node     not enrolled")?,
        }
        if let Some(phase) = self.phase {
            writeln!(out, "phase    {phase}")?;
        }
        writeln!(
            out,
            "anchor   {}",
            if self.anchor {
                "loaded"
            } else {
                "none: no policy can be installed"
            }
        )?;
        writeln!(out, "keys     epoch {}", self.key_epoch)?;
        writeln!(
            out,
            "tables   {} nodes, {} tasks, {} sockets",
            self.nodes, self.tasks, self.sockets
        )?;
        writeln!(out, "hooks    {}", self.hooks.join(" "))?;
        counters(&self.counters, out)
    }
}

/// Writes the counters that are not zero. The JSON report has all.
fn counters(
    all: &serde_json::Map<String, serde_json::Value>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let counted: Vec<_> = all.iter().filter(|(_, value)| **value != 0).collect();
    let Some(width) = counted.iter().map(|(name, _)| name.chars().count()).max() else {
        return writeln!(out, "counters all zero");
    };
    for (number, (name, value)) in counted.iter().enumerate() {
        let head = if number == 0 { "counters" } else { "" };
        writeln!(out, "{head:8} {name:width$}  {value}")?;
    }
    Ok(())
}

/// `dsictl status --local`
pub fn local(output: &Output) -> Result<(), Failure> {
    let status = Netlink::open()?.status()?;
    output.report(&LocalStatus {
        module_version: status.module_version,
        mode: status.mode.to_string(),
        details: status.is_whole.then(|| LocalDetails {
            policy_version: status.policy_version,
            boot_policy: status.policy_version == 0 && status.policy_epoch > 0,
            policy_epoch: status.policy_epoch,
            snid: status.snid,
            cluster: status
                .cluster
                .map(|uuid| Uuid::from_bytes(uuid).to_string()),
            key_epoch: status.key_epoch,
            phase: status.phase.map(|phase| phase.name()),
            nodes: status.nodes,
            tasks: status.tasks,
            sockets: status.sockets,
            anchor: status.anchor,
            hooks: status.hooks,
            counters: status
                .counters
                .into_iter()
                .map(|counter| (counter.name, counter.value.into()))
                .collect(),
            instance: format!("{:016x}", status.instance),
        }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_omits_the_counters_that_are_zero() {
        let text = |all: serde_json::Value| {
            let mut out = Vec::new();
            counters(all.as_object().unwrap(), &mut out).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(text(serde_json::json!({"a": 0, "b": 7})), "counters b  7\n");
        assert_eq!(text(serde_json::json!({"a": 0})), "counters all zero\n");
    }
}
