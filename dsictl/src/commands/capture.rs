// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl capture`: records one zone's packets on chosen nodes, as pcapng.

mod pcapng;
mod sink;

use std::{
    collections::BTreeSet,
    io::{self, Write},
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use clap::Args;
use dsi_api::v1;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};
use tonic::Streaming;

use self::sink::Sink;
use super::shared::inspection::{node_name, zone_number};
use crate::{
    client::{names::NameCache, session::Session},
    failure::Failure,
    input::scid::ScidArgument,
    output::{Output, Report},
};

/// `dsictl capture`
#[derive(Debug, Args)]
pub struct Capture {
    /// The zone whose packets to record, by name or ScID
    #[arg(long, value_name = "ZONE")]
    pub zone: ScidArgument,
    /// The nodes to record on, by name or SnID; at most 16
    #[arg(long = "node", value_name = "NODE", required = true, num_args = 1.., value_delimiter = ',')]
    pub nodes: Vec<String>,
    /// Stop after this time; at most 1h
    #[arg(long, default_value = "1m", value_parser = humantime::parse_duration)]
    pub duration: Duration,
    /// Stop when the packets of all nodes reach this size; at most 4GiB
    #[arg(long, default_value = "100MiB", value_name = "SIZE", value_parser = parse_size)]
    pub max_size: u64,
    /// Record only this many bytes of each packet; at most 65000, which is the default
    #[arg(long, value_name = "BYTES")]
    pub snap_length: Option<u32>,
    /// Why the capture is needed, for the journal
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
    /// The pcapng file to create, or - for standard output
    #[arg(short, long, value_name = "FILE")]
    pub output: PathBuf,
}

fn parse_size(text: &str) -> Result<u64, &'static str> {
    let size = byte_unit::Byte::parse_str(text, true).ok();
    size.and_then(byte_unit::Byte::as_u64_checked)
        .ok_or("expected a size such as 500kB or 100MiB")
}

/// Why a capture has ended.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "kebab-case")]
enum End {
    Duration,
    MaxSize,
    Interrupted,
    Failed,
}

#[derive(Serialize)]
struct NodeTotals {
    node: String,
    packets: u64,
    lost: u64,
}

#[derive(Serialize)]
struct Summary {
    /// The capture file; null for standard output.
    file: Option<String>,
    scid: u32,
    ended: End,
    nodes: Vec<NodeTotals>,
}

impl Report for Summary {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let why = match self.ended {
            End::Duration => "ended after its duration",
            End::MaxSize => "ended at its maximum size",
            End::Interrupted => "was interrupted",
            End::Failed => "is incomplete",
        };
        match &self.file {
            Some(file) => writeln!(out, "The capture {why}, and is in {file}.")?,
            None => writeln!(out, "The capture {why}.")?,
        }
        for it in &self.nodes {
            writeln!(out, "{}: {} packets, {} lost", it.node, it.packets, it.lost)?;
        }
        Ok(())
    }
}

/// `dsictl capture`
pub fn run(arguments: &Capture, profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    session.with_leader(async |client| {
        let mut cache = NameCache::fetch(client).await?;
        let names = cache.newest_policy().await?;
        let scid = zone_number(&names, &arguments.zone)?;
        let nodes = arguments.nodes.iter().map(|it| node_name(&cache, it));
        let nodes: BTreeSet<String> = nodes.collect::<Result<_, _>>()?;
        let request = v1::CaptureRequest {
            scid,
            nodes: nodes.iter().cloned().collect(),
            duration_ms: arguments
                .duration
                .as_millis()
                .try_into()
                .unwrap_or(u64::MAX),
            max_bytes: arguments.max_size,
            snap_length: arguments.snap_length.unwrap_or_default(),
            reason: arguments.reason.clone(),
        };
        let mut interrupted = pin!(interruption()?);
        let mut sink = Sink::open(&arguments.output)?;
        let mut client = session.inspection();
        let parts = tokio::select! {
            started = client.capture(request) => started.map_err(Failure::server("starting the capture"))?,
            () = &mut interrupted => return Err(Failure::System {
                action: "starting the capture",
                source: io::ErrorKind::Interrupted.into(),
            }),
        };

        let zone = names.spell_context(scid);
        let comment = format!("Zone {zone} (ScID {scid}). Reason: {}", arguments.reason);
        sink.write(&pcapng::header(&comment, nodes.iter().map(String::as_str)))?;
        let duration = humantime::format_duration(arguments.duration);
        output.note(&format!(
            "capturing zone {zone} for {duration}; Ctrl-C stops"
        ));
        let totals = nodes.into_iter().map(|node| NodeTotals {
            node,
            packets: 0,
            lost: 0,
        });
        let mut nodes: Vec<_> = totals.collect();
        let ended = tokio::select! {
            biased;
            () = interrupted => Ok(End::Interrupted),
            ended = record(parts.into_inner(), &mut sink, &mut nodes) => ended,
        };
        // After a failed write, the capture file's position is beyond its end, so no statistics are appended.
        if !matches!(ended, Err(Failure::System { .. })) {
            sink.write(&statistics(&nodes))?;
        }
        let summary = Summary {
            file: sink.path().map(|path| path.display().to_string()),
            scid,
            ended: *ended.as_ref().unwrap_or(&End::Failed),
            nodes,
        };
        match sink.path() {
            Some(_) => output.report(&summary)?,
            None => output.aside(&summary),
        }
        ended.map(drop)
    })
}

/// Takes over the signals that would end the process. The future completes when one arrives.
fn interruption() -> Result<impl Future<Output = ()>, Failure> {
    let listen = |kind| {
        signal(kind).map_err(|source| Failure::System {
            action: "installing a signal handler",
            source,
        })
    };
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

/// Writes the packets as they arrive. Whenever this function waits, the sink holds only whole blocks.
async fn record(
    mut parts: Streaming<v1::CapturedPackets>,
    sink: &mut Sink,
    nodes: &mut [NodeTotals],
) -> Result<End, Failure> {
    while let Some(part) = parts
        .message()
        .await
        .map_err(Failure::server("capturing"))?
    {
        let found = (0..).zip(&mut *nodes).find(|(_, it)| it.node == part.node);
        let (interface, totals) = found.ok_or_else(|| Failure::Protocol {
            detail: "the capture has packets of a node that was not requested".to_owned(),
        })?;
        let blocks = part.packets.iter().map(|it| pcapng::packet(interface, it));
        if !sink.write(&blocks.collect::<Vec<_>>().concat())? {
            return Ok(End::Interrupted);
        }
        totals.packets += part.packets.len() as u64;
        totals.lost = totals.lost.saturating_add(part.lost);
        if part.size_reached {
            return Ok(End::MaxSize);
        }
    }
    Ok(End::Duration)
}

fn statistics(nodes: &[NodeTotals]) -> Vec<u8> {
    let now = dsi_time::now().as_nanos() as u64;
    let blocks = (0..).zip(nodes);
    blocks
        .flat_map(|(interface, it)| pcapng::statistics(interface, now, it.packets, it.lost))
        .collect()
}
