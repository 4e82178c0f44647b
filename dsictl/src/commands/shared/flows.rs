// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Queries the flow history, and resolves the zone and node names in its flows and gaps.

use std::time::SystemTime;

use dsi_advisor::{text::protocol_name, time::moment_ms};
use dsi_api::v1::{self, FlowVerdict};
use serde::Serialize;

use super::hosts::HostNames;
use crate::{
    client::{names::NameCache, session::Session},
    failure::Failure,
};

/// Queries the history. Call it only inside [`Session::with_leader`].
pub async fn query(
    session: &Session,
    request: v1::QueryFlowsRequest,
) -> Result<v1::QueryFlowsResponse, Failure> {
    let response = session.flows().query_flows(request).await;
    Ok(response
        .map_err(Failure::server("reading the flows"))?
        .into_inner())
}

/// Parses a time on the command line into milliseconds since 1970: a duration before now, or a time in UTC.
pub fn parse_time(text: &str) -> Result<i64, &'static str> {
    let ago = |age| {
        SystemTime::now()
            .checked_sub(age)
            .unwrap_or(dsi_time::from_seconds(0))
    };
    let time = (humantime::parse_duration(text).map(ago).ok())
        .or_else(|| humantime::parse_rfc3339_weak(text).ok())
        .ok_or(
            "expected a duration such as 15m or 2d, or a time in UTC such as 2026-11-21T23:00:00Z",
        )?;
    // The result is at least 1, because 0 means no limit in a flow filter.
    Ok(dsi_time::millis(time).max(1))
}

/// The name of a verdict on the command line and in JSON.
pub fn verdict_name(verdict: FlowVerdict) -> &'static str {
    match verdict {
        FlowVerdict::Allowed => "allowed",
        FlowVerdict::Denied => "denied",
        FlowVerdict::WouldDeny => "would-deny",
        FlowVerdict::Closed => "closed",
        FlowVerdict::Filtered => "filtered",
        FlowVerdict::Unspecified => "unknown",
    }
}

/// One end of a flow.
#[derive(Clone, Debug, Serialize)]
pub struct FlowEnd {
    /// The ScID; 0 if the packet reached no socket.
    pub scid: u32,
    /// The zone's name.
    pub zone: Option<String>,
    /// The SnID; 0 if this end of the flow is `outside`, or if the flows of all nodes were summed.
    pub snid: u32,
    /// The node's name.
    pub node: Option<String>,
}

impl FlowEnd {
    /// `zone@node`, with numbers for missing names. Control characters are not escaped.
    pub fn text(&self) -> String {
        let zone = match (&self.zone, self.scid) {
            (Some(name), _) => name.clone(),
            (None, 0) => "-".to_owned(),
            (None, scid) => scid.to_string(),
        };
        match (&self.node, self.snid) {
            (Some(node), _) => format!("{zone}@{node}"),
            (None, 0) => zone,
            (None, snid) => format!("{zone}@{snid}"),
        }
    }
}

/// A [`v1::Flow`] with the names that its policy version and the cluster give. Control characters in its texts are not
/// escaped.
#[derive(Clone, Debug, Serialize)]
pub struct NamedFlow {
    /// When the flow was first seen, in RFC 3339.
    pub first: String,
    /// When the flow was last seen, in RFC 3339.
    pub last: String,
    /// The sending end of the flow.
    pub source: FlowEnd,
    /// The receiving end of the flow.
    pub target: FlowEnd,
    /// The flow's protocol; see [`protocol_name`].
    pub protocol: String,
    /// The port of the flow's server side.
    pub port: u32,
    /// The flow's verdict; see [`verdict_name`].
    pub verdict: &'static str,
    /// The number of new flows in this record; 0 if only older flows were still active.
    pub count: u64,
    /// The reason of a denial or a staged rule.
    pub reason: Option<String>,
    /// The number of the policy rule that decided the flow; 0 if there is none.
    pub rule: u32,
    /// The deciding rule's kind, ID and line.
    pub rule_text: Option<String>,
    /// The version of the policy that decided the flow.
    pub policy_version: u64,
    /// The remote address, if it was recorded.
    pub address: Option<String>,
    /// The names that the zone has looked up for that address, the newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// The client's port, if it was recorded.
    pub client_port: Option<u32>,
    /// Whether the flow's packets are replies, from its server side to its client.
    pub reply: bool,
    /// The destination is a multicast or broadcast address.
    pub multicast: bool,
}

impl NamedFlow {
    /// Looks up the names of a flow's zones and nodes.
    pub async fn new(
        flow: v1::Flow,
        cache: &mut NameCache,
        hosts: &HostNames,
    ) -> Result<Self, Failure> {
        let [source_node, target_node] =
            [flow.ssnid, flow.tsnid].map(|snid| cache.node_at(snid, flow.last_unix_ms));
        let names = cache.policy(flow.policy_version).await?;
        let end = |scid, snid, node: Option<String>| FlowEnd {
            scid,
            zone: names.zone(scid),
            snid,
            node: node.or_else(|| names.node(snid).map(str::to_owned)),
        };
        let mut target = end(flow.tscid, flow.tsnid, target_node);
        // As a flow's target, ScID 0 means that no socket was reached, and not the kernel.
        target.zone.take_if(|_| flow.tscid == 0);
        Ok(Self {
            hosts: hosts.of(&flow).to_vec(),
            first: moment_ms(flow.first_unix_ms),
            last: moment_ms(flow.last_unix_ms),
            source: end(flow.sscid, flow.ssnid, source_node),
            target,
            protocol: protocol_name(flow.protocol),
            port: flow.port,
            verdict: verdict_name(flow.verdict()),
            count: flow.count,
            reason: Some(flow.reason).filter(|it| !it.is_empty()),
            rule: flow.rule,
            rule_text: (flow.rule != 0).then(|| names.explain_rule(flow.rule)),
            policy_version: flow.policy_version,
            address: Some(flow.address).filter(|it| !it.is_empty()),
            client_port: Some(flow.client_port).filter(|it| *it != 0),
            reply: flow.reply,
            multicast: flow.multicast,
        })
    }
}

/// Flows that happened on a node and are not in the history.
#[derive(Clone, Debug, Serialize)]
pub struct Loss {
    /// The node's SnID.
    pub snid: u32,
    /// The node's name.
    pub node: Option<String>,
    /// The number of flows that were lost.
    pub lost_flows: u64,
}

impl Loss {
    /// Looks up the node's name.
    pub fn new(loss: &v1::FlowLoss, cache: &NameCache) -> Self {
        Self {
            snid: loss.snid,
            node: cache.node(loss.snid).map(str::to_owned),
            lost_flows: loss.flows,
        }
    }

    /// Describes the node's loss of flow records in one sentence.
    pub fn text(&self) -> String {
        let node = (self.node.clone()).unwrap_or_else(|| format!("node {}", self.snid));
        let flows = self.lost_flows;
        format!("{flows} flows on {node} were not recorded; they may or may not match")
    }
}

/// What the answer to a query of the flow history lacks.
#[derive(Clone, Debug, Serialize)]
pub struct Gaps {
    /// Whether the answer has all flows that match the query.
    pub complete: bool,
    /// Matching flow records that the query's limit has cut off.
    pub omitted_records: u64,
    /// The flows that each node has lost in the queried period.
    pub losses: Vec<Loss>,
    /// The history has all reported flows from this time on, in RFC 3339; none if the history is empty.
    pub complete_since: Option<String>,
    #[serde(skip)]
    begins_later: bool,
}

impl Gaps {
    /// The gaps of a response to a query for the flows since `since_unix_ms`.
    pub fn new(response: &v1::QueryFlowsResponse, since_unix_ms: i64, cache: &NameCache) -> Self {
        let start = Some(response.complete_since_unix_ms).filter(|ms| *ms != 0);
        let begins_later = start.is_none_or(|start| start > since_unix_ms);
        let losses = response.losses.iter().map(|it| Loss::new(it, cache));
        Self {
            complete: !begins_later && response.omitted == 0 && response.losses.is_empty(),
            omitted_records: response.omitted,
            losses: losses.collect(),
            complete_since: start.map(moment_ms),
            begins_later,
        }
    }

    /// One sentence for each gap in the flows that a query returned.
    pub fn sentences(&self) -> Vec<String> {
        let omitted = (self.omitted_records > 0).then(|| {
            let count = self.omitted_records;
            format!("{count} matching records with lower counts are omitted")
        });
        let start = self.begins_later.then(|| match &self.complete_since {
            Some(start) => format!("the history is complete only since {start}"),
            None => "the history has no flows yet".to_owned(),
        });
        let losses = self.losses.iter().map(Loss::text);
        omitted.into_iter().chain(losses).chain(start).collect()
    }
}
