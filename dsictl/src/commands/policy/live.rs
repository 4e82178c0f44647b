// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads live flows from the server's history, for `diff`, `apply` and `learn`.

use std::{
    collections::{HashMap, hash_map::Entry},
    time::Duration,
};

use dsi_advisor::{
    flows::{
        cut_off::CutOffReport,
        gaps::Gaps,
        live::{LiveFlows, Renumbering},
    },
    lockout::Warning,
    policy::NamedPolicy,
};
use dsi_api::v1::{self, AuditLevel, FlowVerdict};
use dsi_engine::text::escape_unprintable;
use tonic::Status;

use crate::{
    client::{
        names::NameCache,
        policies::fetch_from,
        session::{Client, Session},
    },
    commands::shared::{flows, hosts::HostNames},
    failure::Failure,
    load_policy,
    output::Output,
};

/// How far back a flow counts as live, unless `--since` says otherwise.
const DEFAULT_PERIOD: Duration = Duration::from_secs(24 * 60 * 60);
/// The longest that a query of the flow history may delay `policy apply`.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// The verdicts of flows that were delivered.
pub const DELIVERED: &[FlowVerdict] = &[FlowVerdict::Allowed, FlowVerdict::WouldDeny];

/// The time that lies `period` before now, in milliseconds since 1970. It is at least 1, because 0 means no limit in a
/// flow filter.
pub fn ago_ms(period: Duration) -> i64 {
    let start = dsi_time::now().saturating_sub(period).as_millis();
    i64::try_from(start).unwrap_or(i64::MAX).max(1)
}

/// The value of `--since`, or its default.
pub fn start_ms(since: Option<i64>) -> i64 {
    since.unwrap_or_else(|| ago_ms(DEFAULT_PERIOD))
}

/// The flow records of a period.
pub struct Records {
    flows: Vec<v1::Flow>,
    hosts: HostNames,
    /// What is missing from the flow records, such as flows that nodes have lost.
    pub gaps: Gaps,
}

impl Records {
    /// Queries the flows with these verdicts.
    pub async fn fetch(
        session: &Session,
        since_ms: i64,
        verdicts: &[FlowVerdict],
        snid: Option<u32>,
    ) -> Result<Self, Failure> {
        let query = async |merge| {
            let request = v1::QueryFlowsRequest {
                filter: Some(v1::FlowFilter {
                    verdicts: verdicts.iter().map(|verdict| (*verdict).into()).collect(),
                    snids: Vec::from_iter(snid),
                    since_unix_ms: since_ms,
                    ..v1::FlowFilter::default()
                }),
                limit: 0,
                merge_nodes: merge,
                merge_addresses: merge,
            };
            flows::query(session, request).await
        };
        let mut answer = query(false).await?;
        if answer.omitted > 0 {
            add_remainders(&mut answer.flows, query(true).await?.flows);
        }
        let levels = v1::GetAuditLevelsRequest {};
        let levels = session.inspection().get_audit_levels(levels).await;
        let levels = levels.map(|answer| answer.into_inner().settings);
        let hides =
            |it: &v1::AuditLevelSetting| matches!(it.level(), AuditLevel::Off | AuditLevel::Denied);
        Ok(Self {
            gaps: Gaps {
                omitted: answer.omitted,
                reduced_level: levels.is_ok_and(|levels| levels.iter().any(hides)),
                ..Gaps::new(since_ms, answer.complete_since_unix_ms, &answer.losses)
            },
            hosts: HostNames::fetch(session, &answer.flows).await?,
            flows: answer.flows,
        })
    }

    /// Sums up the flow records by the ScIDs of `policy`. `version` is that policy's version, if the server holds it.
    pub async fn resolve(
        &self,
        client: &mut Client,
        policy: &NamedPolicy,
        version: Option<u64>,
    ) -> Result<LiveFlows, Failure> {
        let mut live = LiveFlows::new(crate::client::nodes::list(client).await?.nodes);
        let mut names = NameCache::fetch(client.clone()).await?;
        let mut by_version: HashMap<u64, Renumbering> =
            HashMap::from_iter(version.map(|version| (version, Renumbering::default())));
        for flow in &self.flows {
            let zones = match by_version.entry(flow.policy_version) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let recorded = names.policy(flow.policy_version).await?;
                    new.insert(Renumbering::between(recorded, policy.policy.names()))
                }
            };
            // Without a name, it may have had any pattern of the rule that allowed it, so each must stay allowed.
            let known = self.hosts.of(flow);
            let patterns = match known {
                [] if flow.rule != 0 && flow.outside_server().is_some() => names
                    .policy(flow.policy_version)
                    .await?
                    .hosts_of_rule(flow.rule),
                _ => &[],
            };
            for hosts in patterns
                .chunks(1)
                .chain(patterns.is_empty().then_some(known))
            {
                live.add(flow, hosts, zones);
            }
        }
        Ok(live)
    }
}

/// Adds a record for the flows that are in the totals over all nodes and addresses but not in the detailed records, so
/// that a rare flow is not lost behind the many clients of a busy service.
fn add_remainders(detailed: &mut Vec<v1::Flow>, summed: Vec<v1::Flow>) {
    let key = |it: &v1::Flow| {
        let service = (
            it.sscid,
            it.tscid,
            it.protocol,
            it.port,
            it.reply,
            it.multicast,
        );
        (
            service,
            it.verdict,
            it.reason.clone(),
            it.rule,
            it.policy_version,
        )
    };
    let mut counted: HashMap<_, u64> = HashMap::new();
    for flow in detailed.iter() {
        let count = counted.entry(key(flow)).or_default();
        *count = count.saturating_add(flow.count);
    }
    for mut flow in summed {
        let known = counted.get(&key(&flow)).copied();
        flow.count = flow.count.saturating_sub(known.unwrap_or(0));
        if known.is_none() || flow.count > 0 {
            detailed.push(flow);
        }
    }
}

/// The report on live flows when the flow history could not be read.
pub fn unchecked(after: &NamedPolicy, since_ms: i64, failure: &Failure) -> CutOffReport {
    let why = escape_unprintable(&failure.to_string());
    CutOffReport::empty(after, Gaps::unavailable(since_ms, why))
}

/// Reports the live flows that `policy apply` would cut off. It fails only if `strict`.
pub async fn check(
    session: &Session,
    client: &mut Client,
    (after, active): (&NamedPolicy, u64),
    since_ms: i64,
    strict: bool,
    output: &Output,
) -> Result<(), Failure> {
    let evaluate = async {
        let records = Records::fetch(session, since_ms, DELIVERED, None).await?;
        if records.flows.is_empty() {
            return Ok(CutOffReport::empty(after, records.gaps));
        }
        let before = load_policy::signed(fetch_from(session, client, Some(active)).await?.1)?;
        let live = records.resolve(client, &before, Some(active)).await?;
        Ok(CutOffReport::new(&live, &before, after, records.gaps))
    };
    let late = || {
        Failure::server("reading the flows")(Status::deadline_exceeded(
            "the server did not answer in time",
        ))
    };
    let evaluated = tokio::time::timeout(APPLY_TIMEOUT, evaluate).await;
    let report = match evaluated.unwrap_or_else(|_| Err(late())) {
        Ok(report) => report,
        Err(failure) if strict => return Err(failure),
        Err(failure) => unchecked(after, since_ms, &failure),
    };
    output.attach("live_flows", &report);
    // Prints nothing, because a cluster whose nodes record no flows would get the same remark with every policy.
    if report.gaps.is_blank() && !strict {
        return Ok(());
    }
    match report.text() {
        Some(flows) if report.enforcing && !report.is_empty() => match strict {
            true => return Err(Failure::CutsOffFlows { flows }),
            false => output.warn(Warning {
                code: "cuts-off-flows",
                message: flows,
                help: "`dsictl policy rollback` restores the previous policy; --keep-flows refuses such a policy"
                    .to_owned(),
            }),
        },
        Some(text) => output.note(&text),
        None => {}
    }
    if let Some(gaps) = report.gaps.line() {
        if strict && (report.gaps.is_blank() || report.gaps.reduced_level) {
            return Err(Failure::UncheckedFlows { gaps });
        }
        output.note(&gaps);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flows_beyond_the_limit_are_added_without_nodes_and_addresses() {
        let flow = |port, address: &str, count| v1::Flow {
            port,
            address: address.to_owned(),
            count,
            ..v1::Flow::default()
        };
        let detailed = [flow(443, "192.0.2.1", 7), flow(53, "192.0.2.53", 2)];
        let mut all = detailed.to_vec();
        let summed = vec![flow(443, "", 10), flow(53, "", 2), flow(22, "", 0)];
        add_remainders(&mut all, summed);
        assert_eq!(
            all,
            [detailed, [flow(443, "", 3), flow(22, "", 0)]].concat()
        );
    }

    #[test]
    fn unavailable_history_gets_one_line() {
        let why = Failure::server("reading the flows")(Status::internal("disk full")).to_string();
        let line = Gaps::unavailable(1, why).line().unwrap();
        assert!(line.starts_with("live flows were not checked: "), "{line}");
        assert!(line.contains("disk full") && !line.contains('\n'), "{line}");
    }
}
