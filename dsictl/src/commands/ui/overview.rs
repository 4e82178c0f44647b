// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What the web page refreshes: the flow map, and the lists of nodes, alarms and policies.

use dsi_api::v1;
use dsi_engine::ScId;
use serde_json::{Value, json};

use super::{Problem, flows, policies::Policies};
use crate::{
    client::{
        policies,
        session::{Client, Session},
    },
    commands::{policy::history::Stored, shared::nodes::NodeReport},
    failure::Failure,
};

/// Builds the overview. A part that fails is null and has an entry in `problems`.
pub async fn overview(
    session: &Session,
    client: &mut Client,
    cache: &mut Policies,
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
    let zones = part(updated.map(|()| zones(cache)));
    let map = part(flows::map(session, seconds).await);
    let alarms = part(alarms(session).await);
    let history = policies::list(client).await;
    let history = part(history.map(|list| list.into_iter().map(policy).collect()));
    let active = Some(status.policy_version);
    let nodes = status.nodes.into_iter();
    Ok(json!({
        "cluster": status.cluster_name,
        "policy_version": status.policy_version,
        "mode": status.mode,
        "zones": zones,
        "file_modes": file_modes(cache),
        "accounts": accounts(cache),
        "map": map,
        "nodes": nodes.map(|node| NodeReport::new(node, active)).collect::<Vec<_>>(),
        "alarms": alarms,
        "policies": history,
        "problems": problems,
    }))
}

/// The ScIDs and names of the active policy's zones.
fn zones(cache: &Policies) -> Value {
    let active = cache.context().newest.iter();
    let zones = active.flat_map(|active| active.policy.names().contexts());
    zones.map(|zone| json!(zone)).collect()
}

/// The active policy's ranges of accounts. Their classes are among its zones.
fn accounts(cache: &Policies) -> Value {
    let active = cache.context().newest.as_ref();
    let accounts = active
        .map(|it| it.policy.names().accounts())
        .unwrap_or_default();
    let ranges = accounts.ranges().map(|it| {
        json!({ "class": it.class().0, "scid": it.first_zone.0, "user": it.first_user, "count": it.count })
    });
    ranges.collect()
}

/// The ScIDs of the active policy's zones, each with its value of `files`.
fn file_modes(cache: &Policies) -> Value {
    let active = cache.context().newest.iter();
    let modes = active.flat_map(|active| {
        let zones = active.policy.names().contexts();
        zones.map(|(scid, _)| (scid, active.policy.model().file_mode_of(ScId(scid)).name()))
    });
    modes.map(|mode| json!(mode)).collect()
}

fn policy(info: v1::PolicyInfo) -> Value {
    let stored = Stored::from(info);
    let mut policy = json!(stored);
    policy["state"] = stored.state_text().into();
    policy["comment"] = stored.comment_text().into();
    policy
}

async fn alarms(session: &Session) -> Result<Value, Failure> {
    let request = v1::ListAlarmsRequest {
        acknowledged_too: true,
    };
    let answer = session.alarms().list_alarms(request).await;
    let answer = answer.map_err(Failure::server("listing the alarms"))?;
    let alarm = |alarm: v1::Alarm| {
        json!({
            "id": alarm.id,
            "kind": alarm.kind,
            "severity": alarm.severity,
            "summary": alarm.summary,
            "snid": alarm.snid,
            "scid": alarm.scid,
            "address": alarm.address,
            "authenticated": alarm.authenticated,
            "last": alarm.last_unix_ms,
            "count": alarm.count,
            "submitted_by": alarm.submitted_by,
            "acknowledged_by": alarm.acknowledged_by,
            "comment": alarm.comment,
        })
    };
    Ok(answer.into_inner().alarms.into_iter().map(alarm).collect())
}
