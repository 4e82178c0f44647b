// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The part of `dsictl status` about refused addresses, tunnel errors, and paths that are tunnelled or have failed.

use std::{
    collections::BTreeMap,
    io::{self, Write},
};

use dsi_api::v1;
use dsi_engine::text::escape_unprintable;
use serde::Serialize;

use crate::commands::shared::network::transport_of;

/// What needs attention in one node's network.
#[derive(Serialize)]
pub struct NodeNetwork {
    pub node: String,
    pub refused_addresses: Vec<v1::NodeAddress>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub tunnel_error: String,
    /// The numbers of direct, tunnelled and failed paths to peers.
    direct: u32,
    tunnelled: u32,
    pub failed: u32,
    /// The node's network paths to its peers; only the worst are listed.
    pub paths: Vec<Path>,
}

#[derive(Serialize)]
pub struct Path {
    pub to: String,
    pub transport: &'static str,
    pub reason: String,
}

impl NodeNetwork {
    /// Builds one report for each node that the server lists.
    pub fn of(statuses: Vec<v1::NodeNetworkStatus>, nodes: &[v1::Node]) -> Vec<Self> {
        let names: BTreeMap<_, _> = nodes.iter().map(|node| (node.snid, &node.name)).collect();
        let name = |snid| {
            let name = names.get(&snid);
            name.map_or_else(|| format!("SnID {snid}"), |name| (*name).clone())
        };
        let path = |path: v1::Path| Path {
            to: name(path.snid),
            transport: transport_of(&path),
            reason: path.reason,
        };
        let node = |status: v1::NodeNetworkStatus| {
            let report = status.transport.unwrap_or_default();
            Self {
                node: name(status.snid),
                refused_addresses: status.refused,
                tunnel_error: report.error,
                direct: report.direct,
                tunnelled: report.tunnelled,
                failed: report.failed,
                paths: report.paths.into_iter().map(path).collect(),
            }
        };
        statuses.into_iter().map(node).collect()
    }

    /// One line for each of the node's network problems.
    pub fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let node = &self.node;
        for it in &self.refused_addresses {
            writeln!(
                out,
                "{node}: ADDRESS REFUSED: {}: {}",
                it.address, it.reason
            )?;
        }
        if !self.tunnel_error.is_empty() {
            writeln!(
                out,
                "{node}: TUNNEL ERROR: {}",
                escape_unprintable(&self.tunnel_error)
            )?;
        }
        for path in &self.paths {
            let state = match path.transport {
                "failed" => "has FAILED",
                "wireguard" => "is tunnelled",
                "direct" => "is direct",
                _ => "is not verified",
            };
            let (to, reason) = (&path.to, escape_unprintable(&path.reason));
            writeln!(out, "{node}: the path to {to} {state}: {reason}")?;
        }
        let (failed, tunnelled) = (self.failed as usize, self.tunnelled as usize);
        let has_fallback = self.paths.iter().any(|path| path.transport == "wireguard");
        if failed + usize::from(has_fallback) * tunnelled > self.paths.len() {
            writeln!(
                out,
                "{node}: in all, {failed} paths have FAILED and {tunnelled} are tunnelled; see `dsictl net check {node}`"
            )?;
        }
        Ok(())
    }
}
