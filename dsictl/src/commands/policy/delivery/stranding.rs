// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Before a change of policy, names the running processes that it would strand, and offers to restart their units.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, IsTerminal as _},
    time::Duration,
};

use dsi_advisor::lockout::{
    Warning,
    stranding::{Fate, ZoneChange, may_strand},
};
use dsi_api::v1;
use dsi_engine::text::escape_unprintable;
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::{Instant, timeout, timeout_at},
};

use crate::{
    client::{
        policies::status,
        session::{Client, Session},
    },
    commands::shared::zones::bundle,
    failure::Failure,
    output::Output,
};

/// How long the active policy may take to arrive, and then the nodes' process lists. A node that hangs must not hold up
/// the policy that deals with it.
const PATIENCE: Duration = Duration::from_secs(15);

/// How many nodes are asked at once.
const CONCURRENCY: usize = 64;

/// The most units or nodes that a message names.
const LISTED: usize = 20;

/// A unit or container whose processes a change would strand.
pub struct Stranded {
    pub node: String,
    /// Its systemd unit; empty for none.
    pub unit: String,
    pub scid: u32,
    /// The new policy still has its zone, so a restart must lead into a zone.
    pub keeps_zone: bool,
    /// The new policy gives its ScID to another zone.
    pub is_handed_over: bool,
    line: String,
}

/// What a change of policy would strand, on the connected nodes that get it.
#[derive(Default)]
pub struct Stranding {
    policy: u64,
    pub units: Vec<Stranded>,
}

/// Shortens a list for a message.
pub fn first_few(mut items: Vec<String>) -> Vec<String> {
    if items.len() > LISTED {
        let more = format!("and {} more", items.len() - LISTED);
        items.truncate(LISTED);
        items.push(more);
    }
    items
}

fn listed(items: Vec<String>, separator: &str) -> String {
    first_few(items).join(separator)
}

impl Stranding {
    /// Compares `new` with the policy `old`, or else with the active one. `canary` has the nodes that get it, or is empty
    /// for all. What cannot be checked is noted, because the nodes report it after the change anyway.
    pub async fn find(
        session: &Session,
        client: &mut Client,
        (old, new): (Option<u64>, &v1::PolicyBundle),
        canary: &[String],
        output: &Output,
    ) -> Result<Self, Failure> {
        let status = status(client).await?;
        let old = old.unwrap_or(status.policy_version);
        if old == 0 || status.nodes.is_empty() {
            return Ok(Self::default());
        }
        let change = match timeout(PATIENCE, bundle(client, old)).await {
            Ok(Ok(old)) if !may_strand(&old.image, &new.image) => return Ok(Self::default()),
            Ok(Ok(old)) => {
                let models = crate::load_policy::model(&old).zip(crate::load_policy::model(new));
                models.map(|(old, new)| ZoneChange::between(&old, &new))
            }
            _ => None,
        };
        let Some(change) = change else {
            output.note(&format!(
                "cannot read policy {old} to check for stranded processes"
            ));
            return Ok(Self::default());
        };
        if !change.strands_any() {
            return Ok(Self::default());
        }
        let nodes = status.nodes.into_iter().map(|node| node.name);
        let nodes = nodes.filter(|name| canary.is_empty() || canary.contains(name));
        let mut unchecked: BTreeSet<String> = nodes.collect();
        let mut waiting = unchecked.clone().into_iter();
        let (mut asking, deadline) = (JoinSet::new(), Instant::now() + PATIENCE);
        let mut units = BTreeMap::new();
        loop {
            for node in waiting.by_ref().take(CONCURRENCY - asking.len()) {
                let mut client = session.inspection();
                let request = v1::InspectRequest { node: node.clone() };
                asking.spawn(async move { (node, client.list_processes(request).await) });
            }
            let Ok(Some(answer)) = timeout_at(deadline, asking.join_next()).await else {
                break;
            };
            let Ok((node, Ok(list))) = answer else {
                continue;
            };
            unchecked.remove(&node);
            for process in list.into_inner().processes {
                let Some(fate) = change.fate(process.scid) else {
                    continue;
                };
                let who = match &process.container {
                    Some(container) => container.to_string(),
                    None if process.unit.is_empty() => process.comm,
                    None => process.unit.clone(),
                };
                let zone = change.name(process.scid);
                let line = format!("{node}: {who}, whose zone {zone} {}", fate.in_words());
                units.entry(line.clone()).or_insert_with(|| Stranded {
                    node: node.clone(),
                    unit: process.unit,
                    scid: process.scid,
                    keeps_zone: fate == Fate::Renumbered,
                    is_handed_over: change.hands_over(process.scid),
                    line: escape_unprintable(&line),
                });
            }
        }
        if !unchecked.is_empty() {
            let nodes = listed(unchecked.into_iter().collect(), ", ");
            output.note(&format!(
                "not checked for processes of removed zones, because they are offline, have failed or are too slow: {nodes}"
            ));
        }
        Ok(Self {
            policy: new.version,
            units: units.into_values().collect(),
        })
    }

    /// Fails if processes would run on with the rights of another zone. No node can tell them from that zone's own.
    pub fn refuse_handover(&self) -> Result<(), Failure> {
        let units = self.units.iter().filter(|it| it.is_handed_over);
        let lines: Vec<_> = units.map(|it| it.line.clone()).collect();
        match lines.is_empty() {
            true => Ok(()),
            false => Err(Failure::ReusesScId {
                units: listed(lines, "\n  "),
            }),
        }
    }

    /// Names the units, if there are any.
    pub fn warn(&self, help: &str, output: &Output) {
        if self.units.is_empty() {
            return;
        }
        let lines = self.units.iter().map(|it| it.line.clone()).collect();
        output.warn(Warning {
            code: "strands",
            message: format!(
                "policy {} strands running processes, which keep their old ScID until they restart:\n  {}",
                self.policy,
                listed(lines, "\n  ")
            ),
            help: help.to_owned(),
        });
    }

    /// Names the units, and returns those to restart: all with `--restart`, or if the administrator agrees on a terminal.
    pub async fn offer(self, restart: bool, may_ask: bool, output: &Output) -> Vec<Stranded> {
        let help = match restart {
            true => "the system services among them will be restarted",
            false => {
                "--restart restarts the system services among them; those that no zone selects then run in `default`"
            }
        };
        self.warn(help, output);
        let has_service = self.units.iter().any(|it| it.unit.ends_with(".service"));
        let question = "Restart these services once the policy is active?";
        if restart || (may_ask && has_service && agrees(question, output).await) {
            return self.units;
        }
        Vec::new()
    }
}

/// Asks the administrator. Without a terminal, the answer is no.
pub async fn agrees(question: &str, output: &Output) -> bool {
    if output.is_json() || !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return false;
    }
    eprint!("{question} [y/N] ");
    // The connection to the leader must stay alive while the administrator thinks.
    let answer = spawn_blocking(|| io::stdin().lines().next()?.ok()).await;
    let answer = answer.ok().flatten();
    answer.is_some_and(|it| ["y", "yes"].contains(&it.trim().to_lowercase().as_str()))
}
