// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl node list`: the nodes, and those that wait for approval.

use std::{
    io::{self, Write},
    path::Path,
};

use dsi_advisor::time::moment_ms;
use dsi_api::v1;
use serde::Serialize;

use crate::{
    client::session::Session,
    commands::shared::nodes::{NodeReport, node_table},
    failure::Failure,
    output::{Output, Report},
};

#[derive(Serialize)]
struct Nodes {
    nodes: Vec<NodeReport>,
    /// Machines that await an administrator's approval.
    newcomers: Vec<Newcomer>,
}

#[derive(Serialize)]
struct Newcomer {
    name: String,
    snid: u32,
    /// SHA-256 of the machine's public key.
    key: String,
    from: String,
    /// When the machine asked to join, in RFC 3339.
    since: String,
}

impl Report for Nodes {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        node_table(out, &self.nodes)?;
        for Newcomer {
            name,
            key,
            from,
            since,
            ..
        } in &self.newcomers
        {
            writeln!(
                out,
                "\n{name} has been awaiting approval since {since}, from {from}. If `smd join` on that node shows this \
                 key, approve it:\n  dsictl node approve {name} --key {key}"
            )?;
        }
        Ok(())
    }
}

/// `dsictl node list`
pub fn list(profile: &Path, output: &Output) -> Result<(), Failure> {
    let v1::ListNodesResponse {
        nodes, newcomers, ..
    } = Session::open(profile)?.list_nodes()?;
    let nodes = nodes.into_iter().map(|node| NodeReport::new(node, None));
    let newcomers = newcomers.into_iter().map(|newcomer| Newcomer {
        name: newcomer.name,
        snid: newcomer.snid,
        key: newcomer.key,
        from: newcomer.from,
        since: moment_ms(newcomer.since_unix_ms),
    });
    output.report(&Nodes {
        nodes: nodes.collect(),
        newcomers: newcomers.collect(),
    })
}
