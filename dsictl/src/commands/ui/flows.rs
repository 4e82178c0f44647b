// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Flows for the page: summed up as the edges of the map, and listed for one edge or zone.

use std::collections::{BTreeMap, BTreeSet};

use dsi_advisor::time::now;
use dsi_api::v1::{self, FlowVerdict};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::zones::{ZoneId, Zones};
use crate::{
    client::session::{Client, Session},
    commands::shared::hosts::HostNames,
    failure::Failure,
};

/// Groups of verdicts, each with its own query of the flow history. The server returns the highest counts first, so in
/// a single query busy services or a port scan would push out a rare denial.
const GROUPS: [&[Verdict]; 3] = [
    &[Verdict::Denied, Verdict::WouldDeny],
    &[Verdict::Allowed],
    &[Verdict::Closed, Verdict::Filtered],
];
/// The most flows of each verdict group in the page's flow list.
const MAX_LISTED: u32 = 100;
/// The most ports that an edge of the flow map names.
const MAX_PORTS: usize = 3;

/// What happened to a flow.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    Denied,
    WouldDeny,
    Allowed,
    Closed,
    Filtered,
}

impl Verdict {
    const ALL: [(Self, FlowVerdict); 5] = [
        (Self::Denied, FlowVerdict::Denied),
        (Self::WouldDeny, FlowVerdict::WouldDeny),
        (Self::Allowed, FlowVerdict::Allowed),
        (Self::Closed, FlowVerdict::Closed),
        (Self::Filtered, FlowVerdict::Filtered),
    ];

    fn reached_a_socket(self) -> bool {
        !matches!(self, Self::Closed | Self::Filtered)
    }
}

/// An edge or a zone that is selected on the flow map, and a period that ends now.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Selection {
    pub seconds: u32,
    /// Selects the flows that have this zone at either end.
    zone: Option<ZoneId>,
    source: Option<ZoneId>,
    target: Option<ZoneId>,
    /// Selects only the flows that reached no socket.
    no_socket: bool,
}

impl Selection {
    /// One of the selected zones.
    pub fn any_zone(&self) -> Option<ZoneId> {
        self.zone.or(self.source).or(self.target)
    }

    /// Whether it selects a record with these ends.
    pub fn has(&self, source: ZoneId, target: ZoneId) -> bool {
        self.zone
            .is_none_or(|zone| zone == source || zone == target)
            && self.source.is_none_or(|zone| zone == source)
            && self.target.is_none_or(|zone| zone == target)
    }
}

/// A flow in the web page's list. The page sends it back to have it explained.
#[derive(Serialize, Deserialize)]
pub struct Row {
    pub verdict: Verdict,
    pub source: ZoneId,
    pub source_node: u32,
    /// `None` if the flow reached no socket.
    pub target: Option<ZoneId>,
    pub target_node: u32,
    pub node: u32,
    pub protocol: String,
    pub port: u32,
    pub address: String,
    /// The names that the zone has looked up for the address.
    #[serde(default)]
    pub hosts: Vec<String>,
    pub reply: bool,
    pub multicast: bool,
    pub reason: String,
    pub rule: u32,
    pub policy_version: u64,
    pub count: u64,
    pub first: i64,
    pub last: i64,
}

impl Row {
    /// Leaves out allowed replies, which would mirror every UDP edge of the flow map.
    fn of(flow: v1::Flow, source: ZoneId, target: ZoneId, hosts: &HostNames) -> Option<Self> {
        let (verdict, _) = Verdict::ALL.into_iter().find(|it| it.1 == flow.verdict())?;
        (verdict != Verdict::Allowed || !flow.reply).then(|| Self {
            verdict,
            hosts: hosts.of(&flow).to_vec(),
            source,
            source_node: flow.ssnid,
            target: verdict.reached_a_socket().then_some(target),
            target_node: flow.tsnid,
            node: flow.node_snid,
            protocol: match dsi_advisor::text::protocol_name(flow.protocol) {
                number if number.parse::<u32>().is_ok() => format!("protocol {number}"),
                name => name,
            },
            port: flow.port,
            address: flow.address,
            reply: flow.reply,
            multicast: flow.multicast,
            reason: flow.reason,
            rule: flow.rule,
            policy_version: flow.policy_version,
            count: flow.count,
            first: flow.first_unix_ms,
            last: flow.last_unix_ms,
        })
    }
}

/// The flows of a period, and what is missing from them.
#[derive(Default, Serialize)]
struct Found {
    flows: Vec<Row>,
    omitted: u64,
    /// Each node's SnID, with the number of flows that the node has lost.
    losses: Vec<(u32, u64)>,
    since: i64,
    complete_since: i64,
}

async fn find(
    session: &Session,
    client: &Client,
    zones: &mut Zones,
    selection: &Selection,
    for_map: bool,
) -> Result<Found, Failure> {
    let since = now().saturating_sub(selection.seconds.into());
    let mut found = Found {
        since: i64::try_from(since * 1000).unwrap_or(i64::MAX),
        ..Found::default()
    };
    for group in GROUPS {
        let is_wanted = match group[0].reached_a_socket() {
            true => !selection.no_socket,
            false => selection.target.is_none(),
        };
        if !is_wanted {
            continue;
        }
        let verdicts = Verdict::ALL.iter().filter(|it| group.contains(&it.0));
        let request = v1::QueryFlowsRequest {
            filter: Some(v1::FlowFilter {
                scids: Vec::from_iter(selection.zone.map(ZoneId::scid)),
                source_scids: Vec::from_iter(selection.source.map(ZoneId::scid)),
                target_scids: Vec::from_iter(selection.target.map(ZoneId::scid)),
                verdicts: verdicts.map(|it| it.1.into()).collect(),
                since_unix_ms: found.since,
                ..v1::FlowFilter::default()
            }),
            limit: if for_map { 0 } else { MAX_LISTED },
            merge_nodes: for_map,
            merge_addresses: for_map,
        };
        let answer = session.flows().query_flows(request).await;
        let answer = answer
            .map_err(Failure::server("querying the flows"))?
            .into_inner();
        let hosts = HostNames::fetch(session, &answer.flows).await?;
        for flow in answer.flows {
            let source = zones.id(client, flow.policy_version, flow.sscid).await?;
            let target = zones.id(client, flow.policy_version, flow.tscid).await?;
            if selection.has(source, target) {
                found.flows.extend(Row::of(flow, source, target, &hosts));
            }
        }
        found.omitted += answer.omitted;
        found.losses = answer.losses.iter().map(|it| (it.snid, it.flows)).collect();
        found.complete_since = answer.complete_since_unix_ms;
    }
    Ok(found)
}

/// The flows of an edge or a zone of the flow map, denied ones first.
pub async fn list(
    session: &Session,
    client: &Client,
    zones: &mut Zones,
    selection: &Selection,
) -> Result<Value, Failure> {
    Ok(json!(find(session, client, zones, selection, false).await?))
}

/// Builds the flow map's edges: one for each source, target and verdict.
pub async fn map(
    session: &Session,
    client: &Client,
    zones: &mut Zones,
    seconds: u32,
) -> Result<Value, Failure> {
    let everything = Selection {
        seconds,
        ..Selection::default()
    };
    let found = find(session, client, zones, &everything, true).await?;
    let mut edges = BTreeMap::<_, (u64, BTreeSet<_>)>::new();
    for flow in &found.flows {
        let verdict = flow.verdict.min(Verdict::Closed);
        let (count, ports) = edges
            .entry((verdict, flow.source, flow.target))
            .or_default();
        *count = count.saturating_add(flow.count);
        ports.insert((flow.port, &flow.protocol));
    }
    let edges = edges
        .into_iter()
        .map(|((verdict, source, target), (count, ports))| {
            json!({
                "verdict": verdict,
                "source": source,
                "target": target,
                "count": count,
                "port_count": ports.len(),
                "ports": Vec::from_iter(ports.into_iter().take(MAX_PORTS)),
            })
        });
    Ok(json!({
        "edges": Vec::from_iter(edges),
        "omitted": found.omitted,
        "losses": found.losses,
        "since": found.since,
        "complete_since": found.complete_since,
    }))
}
