// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl flows`: shows who connects to whom, from the servers' history or live.

mod containers;
mod zones;

use std::{
    io::{self, Write},
    path::Path,
};

use clap::{
    Args,
    builder::{PossibleValuesParser, TypedValueParser},
};
use dsi_advisor::text::{PROTOCOLS, protocol_text};
use dsi_api::v1::{self, FlowVerdict};
use dsi_engine::ScId;
use dsi_engine::protocols::from_name;
use dsi_engine::text::escape_unprintable;
use dsp_schema::Names;
use serde::Serialize;

use self::{
    containers::{Legend, Selection},
    zones::Zones,
};
use super::shared::flows::{self, Gaps, Loss, NamedFlow, parse_time, verdict_name};
use super::shared::hosts::HostNames;
use crate::{
    client::{names::NameCache, session::Session},
    failure::Failure,
    output::{Output, Report, table},
};

/// `dsictl flows`
#[derive(Debug, Args)]
pub struct Flows {
    /// Only flows with this zone at either end, by name or ScID; a group or a class of accounts selects its members
    #[arg(long, value_delimiter = ',', value_name = "ZONE")]
    pub zone: Vec<String>,
    /// Only flows from this zone
    #[arg(long, value_delimiter = ',', value_name = "ZONE")]
    pub from: Vec<String>,
    /// Only flows to this zone
    #[arg(long, value_delimiter = ',', value_name = "ZONE")]
    pub to: Vec<String>,
    /// Only flows with this node at either end, by name or SnID
    #[arg(long, value_delimiter = ',', value_name = "NODE")]
    pub node: Vec<String>,
    /// Only flows of the zone and node in which this container or pod runs now; `*` matches any characters
    #[arg(long, value_delimiter = ',', value_name = "NAME", conflicts_with_all = ["zone", "by_zone"])]
    pub container: Vec<String>,
    /// Only flows of the zones and nodes in which a container of this image runs now
    #[arg(long, value_delimiter = ',', value_name = "IMAGE", conflicts_with_all = ["zone", "by_zone"])]
    pub image: Vec<String>,
    /// Only flows to this server port
    #[arg(long, value_delimiter = ',', value_name = "PORT")]
    pub port: Vec<u16>,
    /// Only flows of this IP protocol: tcp, udp, icmp, icmpv6, a name such as sctp or vrrp, or a number
    #[arg(long, value_delimiter = ',', value_parser = parse_protocol)]
    pub protocol: Vec<u32>,
    /// Only flows with this verdict
    #[arg(long, value_delimiter = ',', value_parser = verdict_parser())]
    pub verdict: Vec<FlowVerdict>,
    /// Start of the period: a duration before now, or a time in UTC
    #[arg(long, default_value = "1h", value_parser = parse_time, value_name = "TIME")]
    pub since: i64,
    /// End of the period; the default is now
    #[arg(long, value_parser = parse_time, value_name = "TIME")]
    pub until: Option<i64>,
    /// Also show the allowed replies of UDP servers
    #[arg(long)]
    pub replies: bool,
    /// Sum up flows that differ only in their nodes or addresses
    #[arg(long)]
    pub by_zone: bool,
    /// Show at most this many rows, those with the highest counts; 0 means the server's maximum
    #[arg(long, default_value_t = 1000, value_name = "N")]
    pub limit: u32,
    /// Print flows as the nodes report them, instead of the history
    #[arg(short, long, conflicts_with_all = ["since", "until", "by_zone", "limit"])]
    pub follow: bool,
}

fn parse_protocol(text: &str) -> Result<u32, &'static str> {
    let named = PROTOCOLS.iter().find(|it| it.0.eq_ignore_ascii_case(text));
    (named.map(|it| it.1))
        .or_else(|| from_name(text).or(text.parse().ok()).map(u32::from))
        .ok_or(
            "expected tcp, udp, icmp, icmpv6, a name such as sctp or vrrp, or a number up to 255",
        )
}

fn verdict_parser() -> impl TypedValueParser<Value = FlowVerdict> {
    use FlowVerdict::{Allowed, Closed, Denied, Filtered, WouldDeny};
    const ALL: [FlowVerdict; 5] = [Allowed, Denied, WouldDeny, Closed, Filtered];
    PossibleValuesParser::new(ALL.map(verdict_name)).map(|name| {
        let named = ALL.into_iter().find(|it| verdict_name(*it) == name);
        named.unwrap_or_default()
    })
}

impl Flows {
    async fn zones(&self, cache: &mut NameCache) -> Result<[Zones; 3], Failure> {
        let names = match [&self.zone, &self.from, &self.to].map(Vec::is_empty) {
            [true, true, true] => Names::default(),
            _ => cache.newest_policy().await?,
        };
        Ok([
            Zones::of("--zone", &self.zone, &names)?,
            Zones::of("--from", &self.from, &names)?,
            Zones::of("--to", &self.to, &names)?,
        ])
    }

    fn filter(
        &self,
        [either, from, to]: &[Zones; 3],
        cache: &NameCache,
    ) -> Result<v1::FlowFilter, Failure> {
        let node = |text: &String| {
            let snid = cache.node_number(text).or_else(|| text.parse().ok());
            snid.ok_or_else(|| Failure::Filter {
                option: "--node",
                problem: format!(
                    "there is no node `{text}`; use a name from `dsictl node list`, or a SnID"
                ),
            })
        };
        Ok(v1::FlowFilter {
            scids: either.listed(),
            source_scids: from.listed(),
            target_scids: to.listed(),
            snids: self.node.iter().map(node).collect::<Result<_, _>>()?,
            ports: self.port.iter().copied().map(u32::from).collect(),
            protocols: self.protocol.clone(),
            verdicts: self.verdict.iter().copied().map(i32::from).collect(),
            since_unix_ms: if self.follow { 0 } else { self.since },
            until_unix_ms: self.until.unwrap_or(0),
        })
    }

    fn shows(&self, flow: &v1::Flow, selection: Option<&Selection>) -> bool {
        (self.replies || !flow.reply || flow.verdict() != FlowVerdict::Allowed)
            && selection.is_none_or(|it| it.has(flow))
    }
}

const HEADS: [&str; 7] = [
    "LAST", "SOURCE", "TARGET", "PORT", "VERDICT", "COUNT", "RULE",
];

/// A flow's table cells, in the order of [`HEADS`].
fn row(flow: &NamedFlow) -> [String; 7] {
    let (mut source, mut target) = (flow.source.text(), flow.target.text());
    if let Some(address) = &flow.address {
        // The receiving node records a flow, so the remote address is the source's, unless the flow leaves the cluster.
        let remote = match flow.target.scid == ScId::OUTSIDE.0 {
            true => &mut target,
            false => &mut source,
        };
        let names = flow.hosts.iter().map(|name| format!("{name}, "));
        *remote += &format!(" ({}{address})", String::from_iter(names));
    }
    let mut port = match flow.port {
        0 => protocol_text(&flow.protocol),
        port => format!("{}/{port}", flow.protocol),
    };
    port.extend(flow.client_port.map(|port| format!(" client {port}")));
    port.extend(flow.reply.then_some(" reply"));
    port.extend(flow.multicast.then_some(" multicast"));
    let count = match flow.count {
        0 => "active".to_owned(),
        count => count.to_string(),
    };
    let why: Vec<_> = (flow.reason.iter().chain(&flow.rule_text).cloned()).collect();
    let rule = match why.is_empty() {
        true => "-".to_owned(),
        false => format!("{}, policy {}", why.join(": "), flow.policy_version),
    };
    let (last, verdict) = (flow.last.clone(), flow.verdict.to_owned());
    [last, source, target, port, verdict, count, rule]
}

#[derive(Serialize)]
struct History {
    flows: Vec<NamedFlow>,
    #[serde(flatten)]
    gaps: Gaps,
    #[serde(flatten)]
    legend: Legend,
}

impl Report for History {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let rows: Vec<_> = self.flows.iter().map(|it| row(it).into()).collect();
        match rows.is_empty() {
            true => writeln!(out, "no recorded flow matches")?,
            false => table(out, &HEADS, &rows)?,
        }
        self.legend.text(out)?;
        let mut gaps = (self.gaps.sentences().into_iter()).chain(self.legend.note.clone());
        gaps.try_for_each(|gap| writeln!(out, "note: {}", escape_unprintable(&gap)))
    }
}

/// One output line of `dsictl flows --follow`.
#[derive(Serialize)]
#[serde(untagged)]
enum Line {
    Flow(Box<NamedFlow>),
    Loss(Loss),
    Skipped { skipped_records: u64 },
}

impl Report for Line {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let line = match self {
            Self::Flow(flow) => {
                let [last, source, target, port, verdict, count, rule] = row(flow);
                format!("{last} {source} -> {target} {port} {verdict} ({count}) {rule}")
            }
            Self::Loss(loss) => format!("note: {}", loss.text()),
            Self::Skipped { skipped_records } => format!(
                "note: {skipped_records} records were skipped because this command reads too slowly"
            ),
        };
        writeln!(out, "{}", escape_unprintable(&line))
    }
}

/// `dsictl flows`
pub fn flows(arguments: &Flows, profile: &Path, output: &Output) -> Result<(), Failure> {
    if arguments.until.is_some_and(|until| until < arguments.since) {
        return Err(Failure::Filter {
            option: "--until",
            problem: "it is earlier than --since, whose default is 1h; set an earlier --since"
                .to_owned(),
        });
    }
    let session = Session::open(profile)?;
    session.with_leader(async |client| {
        let mut cache = NameCache::for_history(&session, client).await?;
        let zones = arguments.zones(&mut cache).await?;
        let mut filter = arguments.filter(&zones, &cache)?;
        let selection = Selection::of(arguments, &mut filter, (&session, &cache), output).await?;
        let shows = |flow: &v1::Flow| {
            zones::select(&zones, flow) && arguments.shows(flow, selection.as_ref())
        };
        if arguments.follow {
            return follow(shows, &session, filter, &mut cache, output).await;
        }
        // If the server cannot select the zones, the flows of other zones must not use up the limit.
        let limits_here = arguments.limit != 0 && zones.iter().any(Zones::are_too_many);
        let request = v1::QueryFlowsRequest {
            filter: Some(filter),
            limit: if limits_here { 0 } else { arguments.limit },
            merge_nodes: arguments.by_zone,
            merge_addresses: arguments.by_zone,
        };
        let mut response = flows::query(&session, request).await?;
        if limits_here {
            response.flows.retain(shows);
            let kept = response.flows.len().min(arguments.limit as usize);
            response.omitted += response.flows.drain(kept..).count() as u64;
        }
        let gaps = Gaps::new(&response, arguments.since, &cache);
        let hosts = HostNames::fetch(&session, &response.flows).await?;
        let mut flows = Vec::new();
        for flow in response.flows.into_iter().filter(shows) {
            flows.push(NamedFlow::new(flow, &mut cache, &hosts).await?);
        }
        let legend = Legend::of(&flows, selection, &session, &cache).await;
        output.report(&History {
            flows,
            gaps,
            legend,
        })
    })
}

async fn follow(
    shows: impl Fn(&v1::Flow) -> bool,
    session: &Session,
    filter: v1::FlowFilter,
    cache: &mut NameCache,
    output: &Output,
) -> Result<(), Failure> {
    let failure = |status| Failure::server("following the flows")(status);
    let stream = session.flows().follow_flows(filter).await;
    let mut stream = stream.map_err(&failure)?.into_inner();
    while let Some(response) = stream.message().await.map_err(&failure)? {
        if response.skipped > 0 {
            let skipped_records = response.skipped;
            output.line(&Line::Skipped { skipped_records })?;
        }
        for loss in &response.losses {
            output.line(&Line::Loss(Loss::new(loss, cache)))?;
        }
        let hosts = HostNames::fetch(session, &response.flows).await?;
        for flow in response.flows.into_iter().filter(&shows) {
            let flow = NamedFlow::new(flow, cache, &hosts).await?;
            output.line(&Line::Flow(Box::new(flow)))?;
        }
    }
    let closed = tonic::Status::unavailable("the server closed the stream");
    Err(failure(closed))
}
