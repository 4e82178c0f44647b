// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The state of nodes, as `status` and `node list` report it.

use std::io::{self, Write};

use dsi_advisor::time::{self, moment_ms};
use dsi_api::v1;
use serde::Serialize;

use crate::output;

/// A node as the server sees it.
#[derive(Serialize)]
pub struct NodeReport {
    pub name: String,
    snid: u32,
    addresses: Vec<String>,
    /// The networks that are routed to the node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    networks: Vec<String>,
    /// Addresses that the node reports outside the accepted networks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unlisted: Vec<String>,
    connected: bool,
    pub policy_version: u64,
    pub mode: String,
    module_version: String,
    /// The newest policy image version that the node reads; absent if the server does not know.
    #[serde(skip_serializing_if = "Option::is_none")]
    image_format: Option<u32>,
    key_epoch: u32,
    /// The node's lifecycle phase.
    phase: String,
    /// When the node was last seen, in RFC 3339, or `-`.
    pub last_seen: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// Why the node is quarantined, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quarantine: Option<Quarantine>,
    /// When the manager's certificate expires, in RFC 3339; absent if the server does not know.
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate_ends: Option<String>,
    /// The problem with the manager's certificate, in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_fault: Option<String>,
    /// Whether the node is connected but lacks the newest policy; absent if that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    lags: Option<bool>,
}

#[derive(Serialize)]
pub struct Quarantine {
    /// When the quarantine began, in RFC 3339.
    since: String,
    by: String,
    reason: String,
}

impl From<v1::Quarantine> for Quarantine {
    fn from(held: v1::Quarantine) -> Self {
        Self {
            since: moment_ms(held.since_unix_ms),
            by: held.by,
            reason: held.reason,
        }
    }
}

impl std::fmt::Display for Quarantine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "quarantined since {} by {}", self.since, self.by)?;
        match self.reason.as_str() {
            "" => Ok(()),
            reason => write!(f, ": {reason}"),
        }
    }
}

impl NodeReport {
    /// Converts the server's message. `newest`, if given, is the policy version that the node should have.
    pub fn new(node: v1::Node, newest: Option<u64>) -> Self {
        let ends = node.certificate_ends_unix_ms;
        let known = (ends != 0).then(|| moment_ms(ends));
        Self {
            certificate_fault: known.as_ref().and_then(|at| {
                match i64::try_from(time::now()).map_or(i64::MAX, |now| now.saturating_mul(1000)) {
                    now if now >= ends => Some(format!("certificate expired at {at}")),
                    now if now >= node.certificate_overdue_unix_ms => {
                        Some(format!("certificate was not renewed and expires at {at}"))
                    }
                    _ => None,
                }
            }),
            certificate_ends: known,
            phase: node.phase.clone(),
            lags: newest.map(|version| node.connected && node.policy_version != version),
            name: node.name,
            snid: node.snid,
            addresses: node.addresses,
            networks: node.networks,
            unlisted: node.unlisted,
            connected: node.connected,
            policy_version: node.policy_version,
            mode: node.mode,
            module_version: node.module_version,
            image_format: Some(node.image_format).filter(|format| *format != 0),
            key_epoch: node.key_epoch,
            last_seen: moment_ms(node.last_seen_unix_ms),
            last_error: Some(node.last_error).filter(|error| !error.is_empty()),
            quarantine: node.quarantine.map(Quarantine::from),
        }
    }

    /// Whether the node is connected but lacks the newest policy.
    pub fn lags(&self) -> bool {
        self.lags == Some(true)
    }

    /// Whether the node is connected.
    pub fn is_connected(&self) -> bool {
        self.connected
    }
}

/// The nodes as a table.
pub fn node_table(out: &mut dyn Write, nodes: &[NodeReport]) -> io::Result<()> {
    let or_dash = |text: &str| {
        if text.is_empty() {
            "-".to_owned()
        } else {
            text.to_owned()
        }
    };
    let rows: Vec<_> = nodes
        .iter()
        .map(|node| {
            let state = match (node.connected, node.lags()) {
                (true, false) => "connected",
                (true, true) => "LAGS",
                (false, _) if node.quarantine.is_some() => "QUARANTINED",
                (false, _) => "offline",
            };
            let held = node.quarantine.as_ref().map(ToString::to_string);
            let faults = [&node.certificate_fault, &node.last_error];
            let faults: Vec<&str> = faults.into_iter().flatten().map(String::as_str).collect();
            vec![
                node.snid.to_string(),
                node.name.clone(),
                state.to_owned(),
                match (node.policy_version, node.mode.as_str()) {
                    (0, "enforcing" | "permissive") => "boot".to_owned(),
                    (version, _) => version.to_string(),
                },
                or_dash(&node.mode),
                node.key_epoch.to_string(),
                node.phase.clone(),
                or_dash(&node.module_version),
                node.last_seen.clone(),
                or_dash(&[&node.addresses[..], &node.networks].concat().join(",")),
                held.unwrap_or_else(|| faults.join("; ")),
            ]
        })
        .collect();
    let heads = [
        "SnID",
        "NAME",
        "STATE",
        "POLICY",
        "MODE",
        "KEYS",
        "PHASE",
        "MODULE",
        "LAST SEEN",
        "ADDRESSES",
        "ERROR",
    ];
    output::table(out, &heads, &rows)
}
