// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The operators of a policy, and the chains between them that a change adds.

use super::super::compiled::Compiled;
use super::graph::Vertex;
use super::{Chain, Reach, ReachQuestion};
use crate::policy::{Body, Policy, Rule, Zones};
use dsi_engine::ScId;
use std::collections::{BTreeSet, HashSet};

/// The most new links for which a chain between operators is searched.
const MAX_NEW_LINKS: usize = 256;

/// The zones of one operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operator {
    /// The name of its include, group or class.
    pub name: String,
    /// Its zones, without accounts.
    pub zones: Zones,
    /// Whether it is a class, each of whose accounts is an operator.
    pub is_class: bool,
}

impl Compiled {
    /// The operators: each `<include>`, each class, and each group that overlaps no earlier operator.
    pub fn operators(&self) -> Vec<Operator> {
        let model = &self.model;
        let declared = Zones::of(
            model
                .contexts
                .iter()
                .map(|context| (context.scid.0, context.last.0))
                .collect(),
        );
        let parts = model.parts.iter().map(|part| {
            let group = model
                .groups
                .iter()
                .find(|group| group.part == 0 && group.members == part.zones);
            (
                group.map_or(&part.name, |group| &group.name).clone(),
                part.zones.clone(),
                false,
            )
        });
        let classes = self.meta.accounts().ranges().map(|range| range.class());
        let classes =
            classes.map(|class| (self.names.spell_context(class.0), Zones::one(class), true));
        let groups = model
            .groups
            .iter()
            .map(|group| (group.name.clone(), group.members.clone(), false));
        let mut taken = BTreeSet::from([ScId::DEFAULT]);
        let operators = parts
            .chain(classes)
            .chain(groups)
            .filter_map(|(name, zones, is_class)| {
                let is_free = !zones.contains(ScId::DEFAULT);
                let zones = zones.intersection(&declared);
                // A range may be huge, so only its ends stand for it.
                let marks = || {
                    zones
                        .runs()
                        .iter()
                        .flat_map(|&(first, last)| (first..last).take(1024).chain([last]).map(ScId))
                };
                if !is_free || zones.is_empty() || marks().any(|zone| taken.contains(&zone)) {
                    return None;
                }
                taken.extend(marks());
                Some(Operator {
                    name,
                    zones,
                    is_class,
                })
            });
        operators.collect()
    }
}

/// What a rule decides, without its location.
fn content(rule: &Rule) -> String {
    match &rule.body {
        Body::Files { zone, paths } => {
            let paths = Vec::from_iter(paths.iter().map(|listed| (listed.role, &listed.path)));
            format!("{:?}", (rule.condition, zone, paths))
        }
        body => format!("{:?}", (rule.condition, body)),
    }
}

/// The zones that a rule links or separates.
fn zones_of(rule: &Rule) -> Vec<(u32, u32)> {
    let runs = |zones: &[&Zones]| {
        zones
            .iter()
            .flat_map(|zones| zones.runs())
            .copied()
            .collect()
    };
    match &rule.body {
        Body::Access(access) => runs(&Vec::from_iter(
            access.from.zones.iter().chain(&access.to.zones),
        )),
        Body::Permission(permission) => runs(&[&permission.ends.source, &permission.ends.target]),
        Body::Kernel(kernel) => runs(&[&kernel.zones]),
        Body::Transition { parent: zones, .. } | Body::Hosting { zones, .. } => runs(&[zones]),
        Body::Zone { zone, .. } | Body::Files { zone, .. } => vec![(zone.0, zone.0)],
        Body::SocketLabel { .. }
        | Body::Program { .. }
        | Body::Workload { .. }
        | Body::Container { .. } => Vec::new(),
    }
}

/// The zones of which at least one is an end of each link that differs between two policies.
fn touched(before: &Policy, after: &Policy) -> Zones {
    let settings = |policy: &Policy| {
        (
            policy.default_allow,
            policy.general_file_mode(),
            policy.defaults,
        )
    };
    let closed = |policy: &Policy| -> HashSet<String> {
        let private = policy.paths().filter(|(.., listed)| listed.role.closes());
        private
            .map(|(rule, zone, listed)| format!("{:?}", (rule.condition, zone, &listed.path)))
            .collect()
    };
    // A path that is no longer private may link any two zones.
    if settings(before) != settings(after) || !closed(before).is_subset(&closed(after)) {
        return Zones::of(vec![(0, u32::MAX)]);
    }
    let mut runs = Vec::new();
    for (one, other) in [(before, after), (after, before)] {
        let known: HashSet<String> = other.rules.iter().map(content).collect();
        runs.extend(
            one.rules
                .iter()
                .filter(|rule| !known.contains(&content(rule)))
                .flat_map(zones_of),
        );
        let modes = one
            .file_modes
            .iter()
            .filter(|(zone, mode)| other.file_modes.get(zone) != Some(mode));
        runs.extend(modes.map(|(zone, _)| (zone.0, zone.0)));
    }
    Zones::of(runs)
}

impl Reach<'_> {
    /// Up to `limit` chains between two operators that have a link which the policy `before` lacks.
    pub fn new_chains(&self, before: &Compiled, limit: usize) -> Vec<Chain> {
        let operators = self.policy.operators();
        if operators.len() < 2 && !operators.iter().any(|operator| operator.is_class) {
            return Vec::new();
        }
        let graph = &self.graph;
        let touched = touched(&before.model, &self.policy.model);
        let former = Reach::new(before, self.now);
        let was_linked = |ends: [ScId; 2]| {
            ends.iter().all(|end| former.graph.vertex(*end).is_some())
                && former.is_linked(ends[0], ends[1])
        };
        let acting = (0..graph.zones.len())
            .filter(|from| graph.class_of(graph.zones[*from]) == graph.zones[*from]);
        let links = acting.flat_map(|from| {
            BTreeSet::from_iter(graph.candidates(from))
                .into_iter()
                .map(move |to| [from, to])
        });
        let new = links.filter(|link| {
            let ends = link.map(|vertex| graph.zones[vertex]);
            let [from, to] = ends;
            let is_second_account = graph.class_of(to) != to;
            !ends.contains(&ScId::OUTSIDE)
                && (!is_second_account || graph.class_of(to) == from)
                && ends
                    .iter()
                    .any(|end| touched.contains(graph.class_of(*end)))
                && self.is_linked(from, to)
                && !was_linked(ends)
        });
        let mut paths = Vec::new();
        for path in new
            .take(MAX_NEW_LINKS)
            .filter_map(|link| self.path_through(link, &operators))
        {
            if !paths.contains(&path) {
                paths.push(path);
            }
        }
        paths.sort_by_key(Vec::len);
        paths
            .iter()
            .take(limit)
            .map(|path| self.chain(path))
            .collect()
    }

    /// A short chain from one operator to another that has this link.
    fn path_through(&self, [from, to]: [Vertex; 2], operators: &[Operator]) -> Option<Vec<Vertex>> {
        let zone = |vertex: Vertex| self.graph.class_of(self.graph.zones[vertex]);
        let operator_of = |vertex| {
            operators
                .iter()
                .find(|operator| operator.zones.contains(zone(vertex)))
        };
        let others_than = |own: Option<&Operator>| {
            let others = operators
                .iter()
                .filter(|other| other.is_class || Some(*other) != own);
            Zones::of(
                others
                    .flat_map(|other| other.zones.runs())
                    .copied()
                    .collect(),
            )
        };
        let all = others_than(None);
        let find = |from: Zones, to: Zones, except: Vertex| {
            let except = all.union(&Zones::one(zone(except)));
            self.search(&ReachQuestion { from, to, except }).shortest()
        };
        let tail = match operator_of(to) {
            Some(operator) if operator_of(from) == Some(operator) && !operator.is_class => {
                return None;
            }
            Some(_) => vec![to],
            None => find(Zones::one(zone(to)), others_than(operator_of(from)), from)?,
        };
        let head = match operator_of(from) {
            Some(_) => vec![from],
            None => find(
                others_than(operator_of(*tail.last()?)),
                Zones::one(zone(from)),
                to,
            )?,
        };
        Some([head, tail].concat())
    }
}
