// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl net check`: has managers measure their network paths to other nodes, and prints the results.

use std::{
    io::{self, Write},
    time::Duration,
};

use clap::Args;
use dsi_api::v1;
use serde::Serialize;
use tokio::time::{Instant, timeout};

use crate::{
    client::session::{Client, Session},
    commands::shared::network::transport_of,
    failure::Failure,
    output::{self, Output, Report},
};

const ACTION: &str = "checking the paths";

/// How long the path check may make no progress before the pending nodes are listed.
const QUIET: Duration = Duration::from_secs(5);

/// How long the server may take to end the path check after its deadline.
const GRACE: Duration = Duration::from_secs(30);

/// `dsictl net check`
#[derive(Debug, Args)]
pub struct Check {
    /// The nodes whose paths to all other nodes are measured; at most 64. Default: all nodes
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    /// How long to wait for the nodes; at most 10m
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    timeout: Duration,
}

#[derive(Default, Serialize)]
struct Checked {
    paths: Vec<Path>,
    /// Nodes that measured none of their network paths.
    unchecked: Vec<Unchecked>,
    /// The number of paths that were not measured, because a large cluster checks only a sample.
    skipped: u64,
}

#[derive(Serialize)]
struct Path {
    from: String,
    to: String,
    /// How the path carries traffic: `direct`, `wireguard`, `failed` or `pending`.
    transport: &'static str,
    mtu: Option<u32>,
    sent: u32,
    lost: u32,
    reason: String,
}

#[derive(Serialize)]
struct Unchecked {
    node: String,
    reason: String,
    timed_out: bool,
}

impl From<v1::CheckedPath> for Path {
    fn from(checked: v1::CheckedPath) -> Self {
        let path = checked.path.unwrap_or_default();
        Self {
            from: checked.from,
            to: checked.to,
            transport: transport_of(&path),
            mtu: Some(path.mtu).filter(|mtu| *mtu != 0),
            sent: path.sent,
            lost: path.lost,
            reason: path.reason,
        }
    }
}

impl Report for Checked {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |path: &Path| {
            let loss = (100 * u64::from(path.lost)).checked_div(path.sent.into());
            vec![
                path.from.clone(),
                path.to.clone(),
                path.transport.replace("failed", "FAILED"),
                path.mtu
                    .map_or_else(|| "-".to_owned(), |mtu| mtu.to_string()),
                loss.map_or_else(|| "-".to_owned(), |loss| format!("{loss}%")),
                path.reason.clone(),
            ]
        };
        let rows: Vec<_> = self.paths.iter().map(row).collect();
        match rows.is_empty() {
            true => writeln!(out, "no path was measured")?,
            false => output::table(
                out,
                &["FROM", "TO", "TRANSPORT", "MTU", "LOSS", "REASON"],
                &rows,
            )?,
        }
        for Unchecked { node, reason, .. } in &self.unchecked {
            writeln!(out, "{node}: not checked: {reason}")?;
        }
        match self.skipped {
            0 => Ok(()),
            count => writeln!(
                out,
                "{count} more paths were not measured; name the nodes to check"
            ),
        }
    }
}

/// `dsictl net check`
pub fn check(arguments: Check, session: &Session, output: &Output) -> Result<(), Failure> {
    let mut checked =
        session.with_leader(async |client| collect(arguments, client, output).await)?;
    let paths = &mut checked.paths;
    paths.sort_by(|one, other| (&one.from, &one.to).cmp(&(&other.from, &other.to)));
    output.report(&checked)?;
    let failed = checked
        .paths
        .iter()
        .filter(|path| path.transport == "failed");
    let silent = checked.unchecked.into_iter().filter(|it| it.timed_out);
    match (failed.count(), silent.map(|it| it.node).collect::<Vec<_>>()) {
        (0, nodes) if nodes.is_empty() => Ok(()),
        (0, nodes) => Err(Failure::PathsUnanswered { nodes }),
        (count, _) => Err(Failure::PathsFailed { count }),
    }
}

async fn collect(
    arguments: Check,
    mut client: Client,
    output: &Output,
) -> Result<Checked, Failure> {
    let request = v1::CheckPathsRequest {
        names: arguments.nodes,
        timeout_ms: u64::try_from(arguments.timeout.as_millis()).unwrap_or(u64::MAX),
    };
    let began = Instant::now();
    let answer = client.check_paths(request).await;
    let mut stream = answer.map_err(Failure::server(ACTION))?.into_inner();
    let (mut checked, mut waiting) = (Checked::default(), Vec::new());
    while began.elapsed() < arguments.timeout.saturating_add(GRACE) {
        let Ok(next) = timeout(QUIET, stream.message()).await else {
            if !waiting.is_empty() {
                output.note(&format!("waiting for {}", waiting.join(", ")));
                waiting.clear();
            }
            continue;
        };
        let Some(progress) = next.map_err(Failure::server(ACTION))? else {
            break;
        };
        checked
            .paths
            .extend(progress.paths.into_iter().map(Path::from));
        checked
            .unchecked
            .extend(progress.unchecked.into_iter().map(|it| Unchecked {
                node: it.name,
                reason: it.reason,
                timed_out: it.timed_out,
            }));
        checked.skipped = progress.skipped;
        if progress.finished {
            return Ok(checked);
        }
        waiting = progress.waiting;
    }
    Err(Failure::Protocol {
        detail: format!("{ACTION}: the server did not finish the check"),
    })
}
