// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Where the nodes differ from the policy's zones, as `status`, `doctor` and `policy apply` report it.

use std::{
    collections::BTreeMap,
    io::{self, Write},
};

use dsi_api::v1::{self, ZoneUnitKind};
use dsi_engine::instance::ANY_USER;
use dsi_engine::text::escape_unprintable;
use dsp_schema::{Names, policy::Body};
use serde::Serialize;

use super::unconfined;
use crate::{
    client::{
        names::NameCache,
        session::{Client, Session},
    },
    failure::Failure,
};

/// The code of a workload that selects nothing.
pub const SELECTS_NOTHING: &str = "selects-nothing";

/// The code of a container that no workload selects.
pub const UNSELECTED: &str = v1::UnselectedContainer::CODE;

/// The most workloads or containers that a text report lists.
const LISTED: usize = 10;

/// A workload that selects nothing, or something on a node that its zones do not cover.
#[derive(Clone, Default, Serialize)]
pub struct ZoneFinding {
    /// `selects-nothing`, `stranded`, `outside-unit`, `path-lapsed` or `unselected-container`.
    pub code: &'static str,
    /// Absent for a workload, which concerns all nodes.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    scid: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    nearest: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    unit: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pid: Option<u32>,
    pub message: String,
    pub fix: String,
}

/// Fetches the nodes' combined reports.
pub async fn fetch(
    session: &Session,
    version: u64,
    with_permissive: bool,
) -> Result<v1::ZoneFindings, Failure> {
    let mut request = v1::GetZoneFindingsRequest::default();
    (request.policy_version, request.permissive_zones) = (version, with_permissive);
    let answer = session.zones().get_zone_findings(request).await;
    Ok(answer
        .map_err(Failure::server("fetching the nodes' zone reports"))?
        .into_inner())
}

/// Fetches a policy without checking its signature, so only for messages.
pub async fn bundle(client: &mut Client, version: u64) -> Result<v1::PolicyBundle, Failure> {
    let answer = client.get_policy(v1::GetPolicyRequest { version }).await;
    let answer = answer.map_err(Failure::server("fetching the policy"))?;
    Ok(answer.into_inner().policy.unwrap_or_default())
}

/// The names of a policy's permissive zones.
pub async fn permissive(
    client: &mut Client,
    reports: &v1::ZoneFindings,
    version: u64,
) -> Result<Vec<String>, Failure> {
    if reports.permissive_zones.is_empty() {
        return Ok(Vec::new());
    }
    let document = crate::load_policy::model(&bundle(client, version).await?);
    let names = document.map(|it| it.names()).unwrap_or_default();
    let zones = reports.permissive_zones.iter();
    Ok(zones.map(|zone| names.spell_context(*zone)).collect())
}

/// The workloads of a policy that select nothing, those with a nearest match first.
pub async fn idle_workloads(
    client: &mut Client,
    reports: &v1::ZoneFindings,
    version: u64,
) -> Result<Vec<ZoneFinding>, Failure> {
    if reports.selecting.len() >= reports.workloads as usize {
        return Ok(Vec::new());
    }
    let stored = bundle(client, version).await?;
    // A policy of a later release may not parse. Its own dsictl reports the workloads.
    let Some(document) = crate::load_policy::model(&stored) else {
        return Ok(Vec::new());
    };
    let names = document.names();
    let place = match reports.unchecked {
        0 => "any node".to_owned(),
        unchecked => {
            let nodes = reports.checked.saturating_add(unchecked);
            format!(
                "any node that has reported ({} of {nodes})",
                reports.checked
            )
        }
    };
    let rules = document.rules.iter();
    let idle = rules.filter(|rule| {
        reports.selecting.binary_search(&rule.id).is_err() && !rule.accepts(SELECTS_NOTHING)
    });
    let found = idle.filter_map(|rule| {
        let nearest = reports.nearest.get(&rule.id);
        // A node that is about to report may well have it.
        if reports.pending > 0 && nearest.is_none() {
            return None;
        }
        let (zone, attributes) = match &rule.body {
            Body::Workload { zone, selector, .. } => {
                let (name, user) = (&selector.whose.name, selector.whose.user);
                let kind = if name.starts_with('/') {
                    "cgroup"
                } else {
                    "unit"
                };
                let user = Some(user).filter(|it| *it != ANY_USER);
                let user = user.map(|it| it.to_string()).unwrap_or_default();
                let all = [(kind, name), ("path", &selector.path), ("user", &user)];
                (zone, attributes(&all))
            }
            // Nodes do not see stopped containers, so only a similar one that runs unconfined shows a mistake.
            Body::Container { zone, selector, .. } if nearest.is_some() => {
                let all = [
                    ("container", &selector.name),
                    ("image", &selector.image),
                    ("k8s_namespace", &selector.namespace),
                    ("k8s_labels", &selector.labels),
                ];
                (zone, attributes(&all))
            }
            _ => return None,
        };
        Some(ZoneFinding {
            code: SELECTS_NOTHING,
            scid: zone.0,
            rule: Some(rule.id),
            nearest: nearest.cloned(),
            message: format!(
                "{attributes} of zone {} selects nothing on {place} ({})",
                names.spell_context(zone.0),
                names.explain_rule(rule.id)
            ),
            fix: match nearest {
                Some(nearest) => format!("did you mean {nearest}?"),
                None => "correct the workload, or install what it names".to_owned(),
            },
            ..ZoneFinding::default()
        })
    });
    let mut found: Vec<_> = found.collect();
    found.sort_by_key(|it| it.nearest.is_none());
    Ok(found)
}

fn attributes(all: &[(&str, &String)]) -> String {
    let given = all.iter().filter(|(_, value)| !value.is_empty());
    let given: Vec<_> = given.map(|(name, it)| format!("{name}=\"{it}\"")).collect();
    given.join(" ")
}

/// All findings about nodes.
pub async fn on_nodes(
    client: &Client,
    reports: &v1::ZoneFindings,
) -> Result<Vec<ZoneFinding>, Failure> {
    let mut found = misplaced(client, reports).await?;
    for (node, report) in BTreeMap::from_iter(&reports.nodes) {
        let finding = |code, message, fix: &str| ZoneFinding {
            code,
            node: node.clone(),
            message,
            fix: fix.to_owned(),
            ..ZoneFinding::default()
        };
        let lapses = report.lapses.iter();
        found.extend(lapses.map(|it| finding(v1::PathLapse::CODE, it.message(), it.fix())));
        let unselected = report.unselected.iter();
        found.extend(unselected.map(|it| finding(UNSELECTED, it.message(), it.fix())));
    }
    found.extend((reports.more_unselected > 0).then(|| ZoneFinding {
        code: UNSELECTED,
        message: format!(
            "{} more containers are selected by no workload",
            reports.more_unselected
        ),
        fix: "see `journalctl -u smd` on the nodes".to_owned(),
        ..ZoneFinding::default()
    }));
    Ok(found)
}

/// The stranded processes, and the daemons, users and cron jobs outside their zones, in the order of their nodes' names.
async fn misplaced(
    client: &Client,
    reports: &v1::ZoneFindings,
) -> Result<Vec<ZoneFinding>, Failure> {
    let nodes = reports.nodes.iter().filter(|(_, it)| !it.units.is_empty());
    let (nodes, mut found) = (BTreeMap::from_iter(nodes), Vec::new());
    if nodes.is_empty() {
        return Ok(found);
    }
    let mut naming = NameCache::fetch(client.clone()).await?;
    let more = |node: &str, message| ZoneFinding {
        code: "stranded",
        node: node.to_owned(),
        message,
        fix: "fix the listed ones, and check again".to_owned(),
        ..ZoneFinding::default()
    };
    for (node, report) in nodes {
        let names = naming.policy(report.policy_version).await?;
        found.extend(
            report
                .units
                .iter()
                .filter_map(|it| describe(node, it, names)),
        );
        if report.unlisted > 0 {
            found.push(more(node, format!("{} more units", report.unlisted)));
        }
    }
    if reports.unlisted_nodes > 0 {
        let message = format!("{} more nodes are not listed", reports.unlisted_nodes);
        found.push(more("", message));
    }
    Ok(found)
}

fn describe(node: &str, unit: &v1::ZoneUnit, names: &Names) -> Option<ZoneFinding> {
    let who = unit.label();
    let (code, message, fix) = match unit.kind() {
        // A policy can declare a zone without any rule on purpose. Only its source shows that.
        ZoneUnitKind::Stranded if !names.declares(unit.scid) => {
            let restart = match &unit.container {
                Some(container) => unconfined::restart(container),
                None if unit.is_restartable() => unconfined::fix(&unit.unit),
                None => "restart the process".to_owned(),
            };
            let next = match unit.next_scid {
                0 => "default".to_owned(),
                zone => format!("zone {}", names.spell_context(zone)),
            };
            (
                "stranded",
                format!(
                    "{who} runs in ScID {}, which is not in the policy",
                    unit.scid
                ),
                format!("{restart} to start it in {next}"),
            )
        }
        ZoneUnitKind::OutsideUnit => {
            let (program, home) = (&unit.program, &unit.home_unit);
            let zone = names.spell_context(unit.scid);
            (
                "outside-unit",
                format!("{who} runs {program} in default, outside {home} of zone {zone}"),
                format!(
                    "stop it and start the unit, or add <workload path={program:?} user=\"0\"/> to the zone"
                ),
            )
        }
        ZoneUnitKind::ForeignUser => {
            let [zone, own] = [unit.scid, unit.next_scid].map(|it| names.spell_context(it));
            let user = unit.user;
            let mut fix = "no process leaves its zone, so start the user's processes from default, such as in a unit with User=".to_owned();
            if unit.unit.ends_with(".service") {
                fix += &format!(
                    "; if it is intended, add <workload unit={:?} user=\"{user}\"/> to the zone",
                    unit.unit
                );
            }
            (
                "outside-unit",
                format!("{who} runs processes of uid {user} in zone {zone} instead of {own}"),
                fix,
            )
        }
        ZoneUnitKind::CronJob if unit.user == 0 => {
            let (crontab, zone) = (&unit.program, names.spell_context(unit.scid));
            (
                "outside-unit",
                format!("{who} runs a script of zone {zone} as root in default, from {crontab}"),
                "run the job as the zone's user, or move the script to where no zone can write"
                    .to_owned(),
            )
        }
        ZoneUnitKind::CronJob => {
            let (crontab, user) = (&unit.program, unit.user);
            let zone = names.spell_context(unit.scid);
            (
                "outside-unit",
                format!(
                    "{who} runs the jobs of uid {user} in {crontab} in default, outside zone {zone}"
                ),
                format!(
                    "add <workload unit={:?} user=\"{user}\"/> to the zone, or remove the jobs",
                    unit.unit
                ),
            )
        }
        // The process scan reports a process in another zone.
        _ => return None,
    };
    Some(ZoneFinding {
        code,
        node: node.to_owned(),
        scid: unit.scid,
        unit: unit.unit.clone(),
        pid: Some(unit.pid),
        message,
        fix,
        ..ZoneFinding::default()
    })
}

/// The findings for a text report, which lists only the first few containers and workloads.
pub fn shortened(found: &[ZoneFinding]) -> Vec<ZoneFinding> {
    let mut found = found.to_vec();
    for (code, what) in [
        (UNSELECTED, "findings about unselected containers"),
        (SELECTS_NOTHING, "workloads select nothing"),
    ] {
        let all: Vec<_> = found.extract_if(.., |it| it.code == code).collect();
        let more = all.len().saturating_sub(LISTED);
        found.extend(all.into_iter().take(LISTED));
        found.extend((more > 0).then(|| ZoneFinding {
            code,
            message: format!("{more} more {what}"),
            fix: "`dsictl --json status` lists all".to_owned(),
            ..ZoneFinding::default()
        }));
    }
    found
}

impl ZoneFinding {
    /// Writes the finding as a line of `dsictl status`.
    pub fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let subject = if self.node.is_empty() {
            "policy"
        } else {
            &self.node
        };
        let kind = self.code.to_uppercase();
        let line = format!("{subject}: {kind}: {}; {}", self.message, self.fix);
        writeln!(out, "{}", escape_unprintable(&line))
    }
}
