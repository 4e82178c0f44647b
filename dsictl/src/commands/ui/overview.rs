// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What the web page refreshes: the flow map, and the lists of nodes, alarms and policies.

use dsi_api::v1;
use dsi_engine::ScId;
use serde_json::{Value, json};

use super::{Problem, flows, policies::Policies, zones::Zones};
use crate::{
    client::{
        policies,
        session::{Client, Session},
    },
    commands::{policy::history::Stored, shared::nodes::NodeReport, zone::QuarantineReport},
    failure::Failure,
};

/// Builds the overview. A part that fails is null and has an entry in `problems`.
pub async fn overview(
    session: &Session,
    client: &mut Client,
    cache: &mut Policies,
    zones: &mut Zones,
    seconds: u32,
) -> Result<Value, Failure> {
    let status = policies::status(client).await?;
    let mut problems = Vec::new();
    let mut part = |result: Result<Value, Failure>| {
        result.unwrap_or_else(|failure| {
            problems.push(Problem::from(failure));
            Value::Null
        })
    };
    let updated = cache.update(session, client, &status).await;
    part(updated.map(|()| Value::Null));
    zones.update(client, status.policy_version).await?;
    let map = part(flows::map(session, client, zones, seconds).await);
    let history = policies::list(client).await;
    let applied = history.as_deref().unwrap_or_default();
    let alarms = part(alarms(session, client, zones, applied).await);
    let history = part(history.map(|list| list.into_iter().map(policy).collect()));
    let quarantines = status
        .zone_quarantines
        .into_iter()
        .map(QuarantineReport::from);
    let active = Some(status.policy_version);
    let nodes = status.nodes.into_iter();
    Ok(json!({
        "cluster": status.cluster_name,
        "policy_version": status.policy_version,
        "mode": status.mode,
        "limited_to": status.limited_to,
        "zones": zones.describe(),
        "operators": cache.operators,
        "quarantines": Vec::from_iter(quarantines),
        "file_modes": file_modes(cache),
        "map": map,
        "nodes": nodes.map(|node| NodeReport::new(node, active)).collect::<Vec<_>>(),
        "alarms": alarms,
        "policies": history,
        "problems": problems,
    }))
}

/// The ScIDs of the active policy's zones, each with its value of `files`.
fn file_modes(cache: &Policies) -> Value {
    let active = cache.active().into_iter();
    let modes = active.flat_map(|active| {
        let zones = active.policy.names().contexts();
        zones.map(|(scid, _)| (scid, active.policy.model().file_mode_of(ScId(scid)).name()))
    });
    modes.map(|mode| json!(mode)).collect()
}

fn policy(info: v1::PolicyInfo) -> Value {
    let unused = info.unused;
    let stored = Stored::from(info);
    let mut policy = json!(stored);
    policy["unused"] = unused.into();
    policy["state"] = stored.state_text().into();
    policy["comment"] = stored.comment_text().into();
    policy
}

/// `applied` has the stored policies, newest first.
async fn alarms(
    session: &Session,
    client: &Client,
    zones: &mut Zones,
    applied: &[v1::PolicyInfo],
) -> Result<Value, Failure> {
    let request = v1::ListAlarmsRequest {
        acknowledged_too: true,
    };
    let answer = session.alarms().list_alarms(request).await;
    let answer = answer.map_err(Failure::server("listing the alarms"))?;
    let mut alarms = Vec::new();
    for alarm in answer.into_inner().alarms {
        let policy = applied
            .iter()
            .find(|policy| !policy.unused && policy.applied_unix_ms <= alarm.last_unix_ms);
        let zone = zones
            .id(
                client,
                policy.map_or(0, |policy| policy.version),
                alarm.scid,
            )
            .await?;
        alarms.push(json!({
            "id": alarm.id,
            "kind": alarm.kind,
            "severity": alarm.severity,
            "summary": alarm.summary,
            "snid": alarm.snid,
            "zone": zone,
            "address": alarm.address,
            "authenticated": alarm.authenticated,
            "last": alarm.last_unix_ms,
            "count": alarm.count,
            "submitted_by": alarm.submitted_by,
            "acknowledged_by": alarm.acknowledged_by,
            "comment": alarm.comment,
        }));
    }
    Ok(alarms.into())
}
