// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! After a change of policy: restarts the units that are in the wrong ScID, and reports where the nodes differ from the zones.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
    time::Duration,
};

use dsi_advisor::lockout::Warning;
use dsi_api::v1;
use dsi_engine::text::escape_unprintable;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::stranding::{Stranded, agrees, first_few};
use crate::{
    client::session::{Client, Session},
    commands::shared::zones::{fetch, idle_workloads, on_nodes, shortened},
    failure::Failure,
    output::{Output, Report},
};

/// How long to wait for a zone report, which a node sends at about the same time as its state.
const REPORT_PATIENCE: Duration = Duration::from_secs(5);

/// The outcome for a unit that was to be restarted.
#[derive(Serialize)]
struct Restart {
    node: String,
    unit: String,
    restarted: bool,
    /// Why it was not restarted.
    #[serde(skip_serializing_if = "String::is_empty")]
    why: String,
    /// Whether the command fails because of it.
    #[serde(skip)]
    is_failure: bool,
}

impl Report for Restart {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self {
            node, unit, why, ..
        } = self;
        let line = match self.restarted {
            true => format!("{node}: restarted {unit}"),
            false => format!("{node}: did not restart {unit}: {why}"),
        };
        writeln!(out, "{}", escape_unprintable(&line))
    }
}

/// How the restarts have ended.
pub struct Restarts {
    /// The node and the name of each unit that has restarted.
    pub done: Vec<(String, String)>,
    /// The units that should have restarted and have not, each with its node.
    pub failed: Vec<String>,
}

/// The steps that follow the activation of a policy.
pub struct ZoneSteps<'a> {
    pub session: &'a Session,
    /// The stranded units to restart.
    pub restart: Vec<Stranded>,
    /// Whether to restart the services that run outside their zones without asking.
    pub may_restart: bool,
    /// When to stop waiting for the nodes.
    pub deadline: Instant,
}

/// A node's report under the policy `version`. The server leaves out a report without findings.
fn report_of<'a>(
    reports: &'a v1::ZoneFindings,
    node: &str,
    version: u64,
) -> Option<&'a v1::ZoneReport> {
    reports
        .nodes
        .get(node)
        .filter(|it| it.policy_version == version)
}

impl ZoneSteps<'_> {
    fn services(&self) -> impl Iterator<Item = &Stranded> {
        self.restart
            .iter()
            .filter(|it| it.unit.ends_with(".service"))
    }

    /// Polls the reports until `is_done` or the deadline.
    async fn until(
        &self,
        version: u64,
        deadline: Instant,
        is_done: impl Fn(&v1::ZoneFindings) -> bool,
    ) -> Result<v1::ZoneFindings, Failure> {
        let mut pause = Duration::from_millis(10);
        loop {
            let reports = fetch(self.session, version, false).await?;
            if is_done(&reports) || Instant::now() >= deadline {
                return Ok(reports);
            }
            sleep(pause).await;
            pause = (pause * 2).min(Duration::from_millis(500));
        }
    }

    /// Runs the steps for the policy `version`. A canary's workloads are not checked, because most nodes lack it.
    /// `unconfined` names the nodes that have processes outside their zones.
    pub async fn run(
        &mut self,
        client: &mut Client,
        (version, is_canary): (u64, bool),
        unconfined: &[&str],
        output: &Output,
    ) -> Result<Restarts, Failure> {
        let soon = self.deadline.min(Instant::now() + REPORT_PATIENCE);
        let reports = self.until(version, soon, |it| it.pending == 0).await?;
        // A restart cannot be ordered without its node's report.
        let has_all = |it: &v1::ZoneFindings| {
            let stranded = self.services().map(|unit| unit.node.as_str());
            let mut nodes = stranded.chain(unconfined.iter().copied());
            it.pending == 0 || nodes.all(|node| report_of(it, node, version).is_some())
        };
        let reports = match has_all(&reports) {
            true => reports,
            false => self.until(version, self.deadline, has_all).await?,
        };
        let (mut request, mut outcomes) = self.orders(&reports, version);
        self.order_unconfined(&reports, version, &mut request, output)
            .await;
        let ordered = request.nodes.iter();
        let ordered = ordered.flat_map(|(node, it)| it.units.iter().map(move |unit| (node, unit)));
        if !request.nodes.is_empty() {
            let answer = self.session.zones().restart_units(request.clone()).await;
            answer.map_err(Failure::server("restarting units"))?;
        }
        // After a rollback, the nodes restart units without an order.
        let results = |reports: &v1::ZoneFindings| {
            let begun = ordered
                .clone()
                .map(|(node, unit)| ((node.clone(), unit.clone()), None));
            let mut all: BTreeMap<_, Option<String>> = begun.collect();
            for (node, report) in reports
                .nodes
                .iter()
                .filter(|(_, it)| it.policy_version == version)
            {
                all.extend(report.restarts.iter().map(|it| {
                    (
                        (node.clone(), it.unit.clone()),
                        it.finished.then(|| it.error.clone()),
                    )
                }));
            }
            all
        };
        let is_done = |reports: &v1::ZoneFindings| results(reports).values().all(Option::is_some);
        let reports = match is_done(&reports) {
            true => reports,
            false => self.until(version, self.deadline, is_done).await?,
        };
        let failed = outcomes.iter().filter(|it| it.is_failure);
        let mut failed: Vec<_> = failed
            .map(|it| format!("{} on {}", it.unit, it.node))
            .collect();
        for ((node, unit), error) in results(&reports) {
            let why = error.unwrap_or_else(|| "it has not finished in time".to_owned());
            let order = request.nodes.get(&node);
            let is_failure =
                !why.is_empty() && order.is_some_and(|order| order.units.contains(&unit));
            if is_failure {
                failed.push(format!("{unit} on {node}"));
            }
            outcomes.push(Restart {
                node,
                unit,
                restarted: why.is_empty(),
                why,
                is_failure,
            });
        }
        let mut found = on_nodes(client, &reports).await?;
        if !is_canary {
            found.extend(idle_workloads(client, &reports, version).await?);
        }
        if !output.is_json() {
            outcomes.iter().try_for_each(|it| output.line(it))?;
            found = shortened(&found);
        } else if !outcomes.is_empty() {
            output.attach("restarts", &outcomes);
        }
        for it in found {
            let message = match it.node.as_str() {
                "" => it.message,
                node => format!("{node}: {}", it.message),
            };
            output.warn(Warning {
                code: it.code,
                message: escape_unprintable(&message),
                help: escape_unprintable(&it.fix),
            });
        }
        let done = outcomes.into_iter().filter(|outcome| outcome.restarted);
        let done = done.map(|outcome| (outcome.node, outcome.unit)).collect();
        Ok(Restarts { done, failed })
    }

    /// Adds orders for the services that a restart would put into their zones, if the administrator allows that.
    async fn order_unconfined(
        &mut self,
        reports: &v1::ZoneFindings,
        version: u64,
        request: &mut v1::RestartUnitsRequest,
        output: &Output,
    ) {
        let mut services = BTreeSet::new();
        for (node, report) in &reports.nodes {
            let order = request.nodes.get(node);
            let waiting = report.units.iter().filter(|unit| {
                report.policy_version == version
                    && unit.next_scid != 0
                    && unit.is_restartable()
                    && !report.has_tried(&unit.unit)
                    && !order.is_some_and(|order| order.units.contains(&unit.unit))
            });
            services.extend(waiting.map(|unit| (node, &unit.unit)));
        }
        if services.is_empty() {
            return;
        }
        if !self.may_restart {
            let lines = services
                .iter()
                .map(|(node, unit)| escape_unprintable(&format!("{node}: {unit}")));
            let question = format!(
                "These services enter their zones only when they restart:\n  {}\nRestart them now?",
                first_few(lines.collect()).join("\n  ")
            );
            let asked = Instant::now();
            if !agrees(&question, output).await {
                return;
            }
            self.deadline += asked.elapsed();
        }
        for (node, unit) in services {
            let order = request.nodes.entry(node.clone()).or_default();
            order.policy_version = version;
            order.units.push(unit.clone());
        }
    }

    /// The orders for the nodes, and the outcomes for the services that are left alone.
    fn orders(
        &self,
        reports: &v1::ZoneFindings,
        version: u64,
    ) -> (v1::RestartUnitsRequest, Vec<Restart>) {
        let (mut request, mut refused) = (v1::RestartUnitsRequest::default(), Vec::new());
        let is_complete =
            reports.checked > 0 && reports.unchecked == 0 && reports.unlisted_nodes == 0;
        for stranded in self.services() {
            let report = report_of(reports, &stranded.node, version);
            let is_missing = report.is_none() && !is_complete;
            let mut units = report.iter().flat_map(|it| &it.units);
            let unit = units.find(|it| (&it.unit, it.scid) == (&stranded.unit, stranded.scid));
            let why = match unit {
                None if is_missing => "its node's report is missing; restart it yourself",
                None => {
                    "its manager does not report it as stranded; restart it yourself if it still runs"
                }
                Some(unit) if !unit.is_restartable() => &unit.obstacle,
                Some(unit) if stranded.keeps_zone && unit.next_scid == 0 => {
                    "its zone still exists, but no workload would select it again"
                }
                Some(_) => {
                    let order = request.nodes.entry(stranded.node.clone()).or_default();
                    order.policy_version = version;
                    order.units.push(stranded.unit.clone());
                    continue;
                }
            };
            refused.push(Restart {
                node: stranded.node.clone(),
                unit: stranded.unit.clone(),
                restarted: false,
                why: why.to_owned(),
                is_failure: is_missing || stranded.is_handed_over,
            });
        }
        // A service can have processes in several ScIDs, and only that of its main process counts.
        refused.retain(|it| {
            !request
                .nodes
                .get(&it.node)
                .is_some_and(|order| order.units.contains(&it.unit))
        });
        (request, refused)
    }
}
