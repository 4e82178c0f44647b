// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Flows for the page: summed up as the edges of the map, and listed for one edge or zone.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dsi_advisor::time::now;
use dsi_api::v1::{self, FlowVerdict};
use dsi_engine::AuditClass;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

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
/// How many of a zone's recent events are searched, and how many are shown.
const SEARCHED_EVENTS: u32 = 200;
const SHOWN_EVENTS: usize = 5;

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
    seconds: u32,
    /// Selects the flows that have this zone at either end.
    zone: Option<u32>,
    source: Option<u32>,
    target: Option<u32>,
    /// Selects only the flows that reached no socket.
    no_socket: bool,
}

/// A flow in the web page's list. The page sends it back to have it explained.
#[derive(Serialize, Deserialize)]
pub struct Row {
    pub verdict: Verdict,
    pub source: u32,
    pub source_node: u32,
    /// The target's ScID; `None` if the flow reached no socket.
    pub target: Option<u32>,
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
    fn of(flow: v1::Flow, hosts: &HostNames) -> Option<Self> {
        let (verdict, _) = Verdict::ALL.into_iter().find(|it| it.1 == flow.verdict())?;
        (verdict != Verdict::Allowed || !flow.reply).then(|| Self {
            verdict,
            hosts: hosts.of(&flow).to_vec(),
            source: flow.sscid,
            source_node: flow.ssnid,
            target: verdict.reached_a_socket().then_some(flow.tscid),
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

async fn find(session: &Session, selection: &Selection, for_map: bool) -> Result<Found, Failure> {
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
                scids: Vec::from_iter(selection.zone),
                source_scids: Vec::from_iter(selection.source),
                target_scids: Vec::from_iter(selection.target),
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
        let rows = answer
            .flows
            .into_iter()
            .filter_map(|it| Row::of(it, &hosts));
        found.flows.extend(rows);
        found.omitted += answer.omitted;
        found.losses = answer.losses.iter().map(|it| (it.snid, it.flows)).collect();
        found.complete_since = answer.complete_since_unix_ms;
    }
    Ok(found)
}

/// The flows of an edge or a zone of the flow map, denied ones first.
pub async fn list(session: &Session, selection: &Selection) -> Result<Value, Failure> {
    Ok(json!(find(session, selection, false).await?))
}

/// Builds the flow map's edges: one for each source, target and verdict.
pub async fn map(session: &Session, seconds: u32) -> Result<Value, Failure> {
    let everything = Selection {
        seconds,
        ..Selection::default()
    };
    let found = find(session, &everything, true).await?;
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

/// The latest denials of an edge or a zone of the flow map that the leader has in memory. Unlike flows, they name the
/// processes.
pub async fn events(client: &mut Client, selection: &Selection) -> Result<Value, Failure> {
    const ACTION: &str = "reading the audit log";
    let request = v1::TailAuditRequest {
        replay: SEARCHED_EVENTS,
        scid: selection.zone.or(selection.source).or(selection.target),
        ..v1::TailAuditRequest::default()
    };
    let stream = client.tail_audit(request).await;
    let mut stream = stream.map_err(Failure::server(ACTION))?.into_inner();
    let since = now().saturating_sub(selection.seconds.into());
    let mut events = Vec::new();
    for _ in 0..SEARCHED_EVENTS {
        // The audit stream does not mark the end of its replay of past events, so a pause counts as the end.
        let next = tokio::time::timeout(Duration::from_millis(250), stream.message()).await;
        let Some(event) = next.unwrap_or(Ok(None)).map_err(Failure::server(ACTION))? else {
            break;
        };
        if selection.source.is_none_or(|scid| scid == event.sscid)
            && selection.target.is_none_or(|scid| scid == event.tscid)
            && u64::try_from(event.time_unix_ns / 1_000_000_000).is_ok_and(|time| time >= since)
        {
            events.push(event);
        }
    }
    events.sort_by_key(|event| Reverse(event.time_unix_ns));
    Ok(events.iter().take(SHOWN_EVENTS).map(event).collect())
}

fn event(event: &v1::AuditEvent) -> Value {
    let process = |it: &v1::ProcessContext| {
        let container = it.container.as_ref().map(ToString::to_string);
        let unit = dsi_advisor::event::process::shown_unit(&it.unit, container.is_some());
        json!({ "pid": it.pid, "comm": it.comm, "container": container, "program": it.program, "unit": unit, "user": it.user })
    };
    // An event about an arriving packet names no caller, because the running process is unrelated to the packet.
    let caller = (event.pid != 0 && event.hook != "socket_sock_rcv_skb")
        .then(|| json!({ "pid": event.pid, "comm": event.comm }));
    let is_unowned_file = event.class == AuditClass::File.name() && event.tscid == 0;
    json!({
        "id": event.id,
        "time": event.time_unix_ns / 1_000_000,
        "access": format!("{} {}", event.class, event.permission),
        "reason": event.reason,
        "source": event.sscid,
        "target": (!is_unowned_file).then_some(event.tscid),
        "path": event.path,
        "source_process": event.source_process.as_ref().map(process).or(caller),
        "target_process": event.target_process.as_ref().map(process),
    })
}
