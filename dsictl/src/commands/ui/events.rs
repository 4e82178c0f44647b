// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The latest denials for the page's side panel.

use std::{cmp::Reverse, time::Duration};

use dsi_advisor::time::now;
use dsi_api::v1;
use dsi_engine::AuditClass;
use serde_json::{Value, json};

use super::{
    flows::Selection,
    zones::{ZoneId, Zones},
};
use crate::{client::session::Client, failure::Failure};

/// How many of a zone's recent events are searched, and how many are shown.
const SEARCHED_EVENTS: u32 = 200;
const SHOWN_EVENTS: usize = 5;

/// The latest denials of an edge or a zone of the flow map that the leader has in memory. Unlike flows, they name the
/// processes.
pub async fn latest(
    client: &mut Client,
    zones: &mut Zones,
    selection: &Selection,
) -> Result<Value, Failure> {
    const ACTION: &str = "reading the audit log";
    let request = v1::TailAuditRequest {
        replay: SEARCHED_EVENTS,
        scid: selection.any_zone().map(ZoneId::scid),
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
        let source = zones.id(client, event.policy_version, event.sscid).await?;
        let target = zones.id(client, event.policy_version, event.tscid).await?;
        if selection.has(source, target)
            && event.reason != dsi_api::audit::ACTIVITY
            && u64::try_from(event.time_unix_ns / 1_000_000_000).is_ok_and(|time| time >= since)
        {
            events.push((event, source, target));
        }
    }
    events.sort_by_key(|(event, ..)| Reverse(event.time_unix_ns));
    Ok(events.iter().take(SHOWN_EVENTS).map(event).collect())
}

fn event((event, source, target): &(v1::AuditEvent, ZoneId, ZoneId)) -> Value {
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
        "verdict": if event.enforced { "denied" } else { "would-deny" },
        "source": source,
        "target": (!is_unowned_file).then_some(target),
        "path": event.path,
        "source_process": event.source_process.as_ref().map(process).or(caller),
        "target_process": event.target_process.as_ref().map(process),
    })
}
