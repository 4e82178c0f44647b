// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Adds the rules of the services' recipes to a proposal.
//!
//! A rule is proposed only together with a new zone that it names, so one that the administrator has deleted stays deleted.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use dsi_engine::ScId;
use dsp_schema::policy::FilePath;

use super::{
    existing::Existing,
    propose::{Allow, Proposal, Zone},
    recipe::{Match, Rule},
    root::Root,
    units::Service,
};

/// What recipes add to a new zone, beyond what a [`Zone`] can hold.
#[derive(Debug, Default)]
pub struct Extras {
    /// Comments for the administrator.
    pub notes: Vec<String>,
    /// The units of which only one program enters the zone, each with that program.
    pub programs: BTreeMap<String, String>,
    /// The programs that enter the zone wherever root starts them.
    pub daemons: BTreeSet<&'static str>,
    /// The rules with `protocols`, as XML.
    pub rules: Vec<String>,
}

/// A path that one service's recipe lets another service's zone write.
pub struct SharedPath {
    /// The name of the zone that writes.
    pub zone: String,
    /// The ScID of that zone.
    pub scid: ScId,
    /// The path.
    pub path: FilePath,
    /// Whether the zone of either service is new.
    pub is_new: bool,
}

/// A zone, and the recipe of a service in it.
struct Member<'a> {
    found: &'a Match,
    zone: String,
    scid: ScId,
    is_new: bool,
}

/// Applies the recipes. `services` includes those that the proposal leaves out, which may be in the existing policy.
pub(crate) fn apply(
    proposal: &mut Proposal,
    services: &[Service],
    existing: Option<&Existing<'_>>,
    root: &Root,
) -> (BTreeMap<String, Extras>, Vec<SharedPath>) {
    let mut extras: BTreeMap<String, Extras> = BTreeMap::new();
    let mut members: Vec<Member<'_>> = Vec::new();
    for service in services {
        let Some(found) = &service.recipe else {
            continue;
        };
        let mut zones = proposal.zones.iter().filter(|it| it.held_back.is_none());
        let proposed = zones.find(|it| it.units.contains(&service.unit));
        let proposed = proposed.map(|it| (it.name.clone(), ScId(it.scid), !it.known));
        let selected = || {
            existing?
                .selects(service)
                .map(|it| (it.name, it.scid, false))
        };
        let Some((zone, scid, is_new)) = proposed.or_else(selected) else {
            continue;
        };
        if is_new {
            let extras = extras.entry(zone.clone()).or_default();
            select_programs(extras, service, found, root);
        }
        let is_same =
            |it: &Member<'_>| it.scid == scid && it.found.recipe.name == found.recipe.name;
        if !members.iter().any(is_same) {
            members.push(Member {
                found,
                zone,
                scid,
                is_new,
            });
        }
    }

    let mut paths = Vec::new();
    for own in &members {
        let recipe = own.found.recipe;
        for rule in &recipe.rules {
            add_rule(proposal, &mut extras, own, rule, &members);
        }
        for other in members
            .iter()
            .filter(|it| it.found.recipe.name != recipe.name)
        {
            let listed = own.found.paths(other.found.recipe.name, &[]).into_iter();
            paths.extend(listed.map(|(path, _)| SharedPath {
                zone: other.zone.clone(),
                scid: other.scid,
                path,
                is_new: own.is_new || other.is_new,
            }));
        }
        if let Some(zone) = new_zone(proposal, &own.zone) {
            zone.system.extend(&recipe.system);
            zone.remarks.push(format!("recipe {}", recipe.name));
            let extras = extras.entry(own.zone.clone()).or_default();
            extras.notes.clone_from(&recipe.notes);
        }
    }
    (extras, paths)
}

fn new_zone<'p>(proposal: &'p mut Proposal, name: &str) -> Option<&'p mut Zone> {
    let mut zones = proposal.zones.iter_mut();
    zones.find(|it| !it.known && it.name == name)
}

/// Takes over a recipe's `path` attributes, unless the unit runs another program. They would then leave it in `default`.
fn select_programs(extras: &mut Extras, service: &Service, found: &Match, root: &Root) {
    let is_its =
        |path: &str| matches!(root.real(Path::new(path)), Ok(Some(it)) if it == service.program);
    if let Some(program) = found.program.clone().filter(|it| is_its(it)) {
        extras.programs.insert(service.unit.clone(), program);
    }
    extras
        .daemons
        .extend(found.daemons().filter(|it| is_its(it)));
}

/// The zones that one end of a rule stands for. If the recipe's own zone is not new, its peers have to be.
fn peers<'a>(names: &'a [String], own: &'a Member<'_>, members: &'a [Member<'_>]) -> Vec<&'a str> {
    let mut zones = Vec::new();
    for name in names {
        if name == own.found.recipe.name {
            zones.push(own.zone.as_str());
        } else if name == "default" || name == "outside" {
            zones.extend(own.is_new.then_some(name.as_str()));
        } else {
            for it in members.iter().filter(|it| it.found.recipe.name == name) {
                if (own.is_new || it.is_new) && !zones.contains(&it.zone.as_str()) {
                    zones.push(it.zone.as_str());
                }
            }
        }
    }
    zones
}

fn add_rule(
    proposal: &mut Proposal,
    extras: &mut BTreeMap<String, Extras>,
    own: &Member<'_>,
    rule: &Rule,
    members: &[Member<'_>],
) {
    let from = peers(&rule.from, own, members);
    let to = peers(&rule.to, own, members);
    if from.is_empty() || to.is_empty() {
        return;
    }
    // The rule is written below the recipe's own zone, or else below the new zone that causes it.
    let mut names = [own.zone.as_str()]
        .into_iter()
        .chain(from.iter().chain(&to).copied());
    let is_new = |name: &&str| members.iter().any(|it| it.is_new && it.zone == *name);
    let Some(zone) = names.find(is_new).and_then(|it| new_zone(proposal, it)) else {
        return;
    };
    let (from, to) = (from.join(" "), to.join(" "));
    if !rule.protocols.is_empty() {
        let protocols = rule.protocols.join(" ");
        let xml = format!("  <allow from=\"{from}\" to=\"{to}\" protocols=\"{protocols}\"/>\n");
        return extras.entry(zone.name.clone()).or_default().rules.push(xml);
    }
    match zone
        .allows
        .iter_mut()
        .find(|it| it.from == from && it.to == to)
    {
        Some(found) => {
            // Postfix and Dovecot have dozens of sockets, which one directory covers.
            found
                .unix
                .retain(|path| !rule.unix.iter().any(|it| covers(it, path)));
            found.unix.extend(rule.unix.iter().cloned());
            found.ports.extend(&rule.ports);
            found.ports.sort();
            found.ports.dedup();
        }
        None => zone.allows.push(Allow {
            from,
            to,
            ports: rule.ports.clone(),
            unix: rule.unix.clone(),
        }),
    }
}

/// Whether an item of a `unix` list covers a socket.
fn covers(item: &str, path: &str) -> bool {
    item.strip_suffix('*')
        .map_or(item == path, |it| path.starts_with(it))
}
