// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks of the rules that are limited to some nodes.

use crate::diagnostics::{Collector, Problem, Report};
use crate::policy::{Body, Class, Policy, Rule};
use dsi_engine::ScId;
use dsi_engine::image::MAX_BUCKET_LEN;
use std::collections::{BTreeMap, HashMap};

/// The most limited rules with one key. The rest of a hash bucket is left for rules without nodes.
const MOST_ALIKE: u32 = MAX_BUCKET_LEN * 3 / 4;

/// Reports selectors that are identical and share a node, but belong to different zones.
pub(super) fn ties(rules: &[&Rule], faults: &mut Collector) {
    let mut ranges: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for &rule in rules {
        let (zone, selector, nodes) = match &rule.body {
            Body::Workload {
                zone,
                selector,
                nodes,
            } => (*zone, Ok(selector), nodes),
            Body::Container {
                zone,
                selector,
                nodes,
            } => (*zone, Err(selector), nodes),
            _ => continue,
        };
        for &(first, last) in nodes.runs() {
            ranges
                .entry(selector)
                .or_default()
                .push((first, last, zone, rule));
        }
    }
    for mut ranges in ranges.into_values() {
        ranges.sort_by_key(|(first, ..)| *first);
        // If any ranges of two zones overlap, then some range overlaps the earlier one that reaches furthest.
        let mut furthest = ranges[0];
        for range @ (first, last, zone, rule) in ranges {
            if first <= furthest.1 && zone != furthest.2 {
                let message = format!("two zones have this selector on node {first}");
                let help = "list each node in only one of them";
                let report = Problem::new("workload-tie", message, help).at(rule.span.clone());
                faults.push(report.with(furthest.3.span.clone(), "the other workload"));
                break;
            }
            if last > furthest.1 {
                furthest = range;
            }
        }
    }
}

/// Warns of rules that stop NodePorts for a zone. Without Kubernetes, few nodes forward between others.
pub(super) fn node_ports(policy: &Policy, found: &mut Collector) {
    let selects_pods = |rule: &Rule| {
        matches!(&rule.body, Body::Container { selector, .. }
            if !selector.namespace.is_empty() || !selector.labels.is_empty())
    };
    if !policy.rules.iter().any(selects_pods) {
        return;
    }
    let names = policy.names();
    for rule in policy
        .rules
        .iter()
        .filter(|it| !it.accepts("stops-node-ports"))
    {
        let ends = match &rule.body {
            Body::Access(it) if it.traffic.is_all() || !it.traffic.services().is_empty() => {
                let zones = it.from.zones.as_ref().zip(it.to.zones.as_ref());
                zones.map(|(from, to)| [(from, &it.from_nodes), (to, &it.to_nodes)])
            }
            Body::Permission(it) if it.class == Class::Network && !it.ends.has_outside() => Some([
                (&it.ends.source, &it.ends.source_nodes),
                (&it.ends.target, &it.ends.target_nodes),
            ]),
            _ => None,
        };
        let mut named = ends.into_iter().flatten().filter(|(_, on)| !on.is_any());
        if let Some(zone) = named.find_map(|(zones, _)| zones.first()) {
            let zone = names.spell_context(zone.0);
            let message = format!(
                "this rule names nodes of {zone}, so no node forwards that zone's traffic between two others"
            );
            let help = "instead of a NodePort, use a ClusterIP or externalTrafficPolicy: Local; or give these nodes \
                        their own zone";
            found.push(Problem::new("stops-node-ports", message, help).at(rule.span.clone()));
        }
    }
}

/// The error for the first selector or pair of zones that has more limited rules than the kernel scans.
pub(super) fn crowded(policy: &Policy, rules: &[&Rule]) -> Option<Report> {
    let report = |what: String, rule: &Rule| {
        let message = format!("more than {MOST_ALIKE} {what} name nodes");
        let help = "merge them by listing their nodes together";
        Problem::new("too-many-node-rules", message, help).at(rule.span.clone())
    };
    let (mut selectors, mut counts) = (HashMap::new(), HashMap::<_, u32>::new());
    for rule in rules.iter().filter(|rule| rule.is_limited()) {
        if let Body::Workload { selector, .. } = &rule.body
            && *selectors
                .entry(selector)
                .and_modify(|n| *n += 1)
                .or_insert(1)
                > MOST_ALIKE
        {
            return Some(report("workloads with this selector".to_owned(), rule));
        }
        let Body::Access(access) = &rule.body else {
            continue;
        };
        if access.has_names() || access.is_broad {
            continue;
        }
        let [sources, targets] = [&access.from, &access.to].map(|end| {
            let outside = (end.outside && access.traffic.is_all()).then_some(ScId::OUTSIDE);
            Vec::from_iter(end.zones.iter().flat_map(|it| it.iter()).chain(outside))
        });
        for (source, target) in sources
            .iter()
            .flat_map(|a| targets.iter().map(move |b| (a, b)))
        {
            let count = counts.entry((*source, *target)).or_default();
            *count += 1;
            if *count > MOST_ALIKE {
                let names = policy.names();
                let [source, target] = [source, target].map(|it| names.spell_context(it.0));
                return Some(report(format!("rules from {source} to {target}"), rule));
            }
        }
    }
    None
}
