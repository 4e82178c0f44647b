// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks of container selectors against each other: ties, their number, and what a part may select.
//!
//! A selector's *scope* is its namespace, or else its container name. A part's selectors must have a scope within its
//! delegation, and delegations are disjoint, so selectors of two parts never match the same container. A selector of
//! the main document whose scope lies within a delegation keeps its containers: the part cannot outrank or tie it.

use crate::diagnostics::{Collector, Problem, shown};
use crate::policy::{Body, ContainerSelector, Part, Policy, Rule};
use dsi_engine::ScId;
use dsi_engine::container::pattern::{matches, overlap};
use dsi_engine::container::{Requirement, Selector};
use dsi_engine::image::ContainerEntry;
use std::collections::HashMap;

/// The maximum number of container selectors in a policy.
pub(crate) const MAX_SELECTORS: usize = ContainerEntry::MAX_COUNT as usize;
/// The maximum number of patterns in all `containers` lists, and in all `k8s_namespaces` lists. Every pair of patterns
/// is compared.
const MAX_DELEGATED: usize = 4096;
/// The units of well-known container engines.
const ENGINES: [&str; 10] = [
    "containerd.service",
    "docker.service",
    "k0scontroller.service",
    "k0sworker.service",
    "k3s-agent.service",
    "k3s.service",
    "podman-restart.service",
    "podman.service",
    "rke2-agent.service",
    "rke2-server.service",
];

fn selector(rule: &Rule) -> Option<(&Rule, ScId, &ContainerSelector)> {
    match &rule.body {
        Body::Container { zone, selector, .. } => Some((rule, *zone, selector)),
        _ => None,
    }
}

fn too_many(what: &str, most: usize) -> Problem {
    let message = format!("the policy has more than {most} {what}");
    Problem::new("too-many", message, "merge them into patterns with *")
}

/// Reports identical selectors in two zones, and the first selector beyond the limit.
pub(super) fn ties(rules: &[&Rule], faults: &mut Collector) {
    let mut seen = HashMap::new();
    for (rule, zone, selector) in rules.iter().filter_map(|rule| selector(rule)) {
        let (other, first) = *seen.entry((selector, rule.apart())).or_insert((zone, rule));
        if other != zone {
            let message = "two zones select the same containers";
            let help =
                "remove one of the two, or distinguish them by container, image or k8s_labels";
            let tie = Problem::new("workload-tie", message, help).at(rule.span.clone());
            faults.push(tie.with(first.span.clone(), "the other workload"));
        }
        if seen.len() > MAX_SELECTORS {
            return faults
                .push(too_many("container selectors", MAX_SELECTORS).at(rule.span.clone()));
        }
    }
}

/// Warns of a workload that selects an engine's unit, in a policy with container selectors.
pub(super) fn engines(policy: &Policy, found: &mut Collector) {
    if !policy.rules.iter().any(|rule| selector(rule).is_some()) {
        return;
    }
    for rule in &policy.rules {
        if let Body::Workload { selector, .. } = &rule.body
            && let name = selector.whose.name.trim_start_matches("/system.slice/")
            && let Some(unit) = ENGINES.into_iter().find(|unit| *unit == name)
        {
            let message =
                format!("containers that {unit} starts inherit this zone, whatever selects them");
            let help = "remove this workload; container selectors apply only if the engine runs in default";
            found.push(Problem::new("engine-in-zone", message, help).at(rule.span.clone()));
        }
    }
}

/// Warns of a container selector that is repeated within its zone.
pub(super) fn repeated(policy: &Policy, found: &mut Collector) {
    let mut seen = HashMap::new();
    for (rule, _, selector) in policy.rules.iter().filter_map(selector) {
        let first = *seen.entry((selector, rule.body.limits())).or_insert(rule);
        if first.id != rule.id {
            let warning = Problem::repeated_rule().at(rule.span.clone());
            found.push(warning.with(first.span.clone(), "the earlier rule"));
        }
    }
}

/// Reports what is delegated to two parts, and selectors of a part beyond what is delegated to it.
pub(super) fn delegated(policy: &Policy, faults: &mut Collector) {
    let names = are_disjoint(policy, "containers", |it| &it.workloads.containers, faults);
    let namespaces = are_disjoint(
        policy,
        "k8s_namespaces",
        |it| &it.workloads.namespaces,
        faults,
    );
    if !names || !namespaces {
        return;
    }
    let all: Vec<_> = policy.rules.iter().filter_map(selector).collect();
    // The main document's rules come first, and those of each part are adjacent.
    let (main, others) = all.split_at(all.partition_point(|(rule, ..)| rule.part == 0));
    for own in others.chunk_by(|a, b| a.0.part == b.0.part) {
        let Some(part) = policy.part(own[0].0) else {
            continue;
        };
        let kept = main.iter().filter(|(.., it)| is_within(it, part));
        let kept: Vec<_> = kept
            .map(|(rule, _, it)| (rule, it.view(), it.view().rank()))
            .collect();
        for (rule, _, selector) in own {
            let view = selector.view();
            let rank = view.rank();
            if !is_within(selector, part) {
                let message = format!(
                    "{} may not select containers by {}",
                    part.name,
                    scope(selector)
                );
                let help = "a part needs a k8s_namespace within the k8s_namespaces of its <include>, or else a \
                            container within its containers; add it there, or move the <zone> to the main document";
                let beyond = Problem::new("not-delegated", message, help).at(rule.span.clone());
                faults.push(beyond.with(part.span.clone(), "the part's delegation"));
            } else if let Some((other, ..)) = kept
                .iter()
                .find(|(_, other, its)| rank >= *its && may_overlap(&view, other))
            {
                let message = format!(
                    "{} may not select containers that the main document selects",
                    part.name
                );
                let help =
                    "narrow this workload so that it excludes them, or remove the main document's";
                let outranks = Problem::new("not-delegated", message, help).at(rule.span.clone());
                faults.push(outranks.with(other.span.clone(), "the main document's workload"));
            }
        }
    }
}

/// Whether no name matches patterns of two parts in one attribute of their `<include>`s. Reports those that overlap.
fn are_disjoint(
    policy: &Policy,
    attribute: &'static str,
    patterns: fn(&Part) -> &Vec<String>,
    faults: &mut Collector,
) -> bool {
    let mut earlier: Vec<(&String, &Part)> = Vec::new();
    let mut are_disjoint = true;
    for part in &policy.parts {
        if earlier.len() + patterns(part).len() > MAX_DELEGATED {
            faults.push(
                too_many("delegated patterns of one kind", MAX_DELEGATED).at(part.span.clone()),
            );
            return false;
        }
        for own in patterns(part) {
            if let Some((theirs, other)) = earlier.iter().find(|(theirs, _)| overlap(own, theirs)) {
                let [theirs, own] = [theirs, own].map(|pattern| shown(pattern));
                let message = format!("the {attribute} of two parts overlap: {theirs} and {own}");
                let help = "narrow the patterns so that no name matches both";
                let problem = Problem::new("delegated-twice", message, help);
                faults.push(
                    problem
                        .at(part.span.clone())
                        .with(other.span.clone(), "the other part"),
                );
                are_disjoint = false;
            }
        }
        earlier.extend(patterns(part).iter().map(|pattern| (pattern, part)));
    }
    are_disjoint
}

/// Whether every container that a selector matches is delegated to a part.
fn is_within(selector: &ContainerSelector, part: &Part) -> bool {
    let (scope, delegated) = match selector.namespace.is_empty() {
        true => (&selector.name, &part.workloads.containers),
        false => (&selector.namespace, &part.workloads.namespaces),
    };
    !scope.is_empty() && delegated.iter().any(|pattern| matches(pattern, scope))
}

/// A selector's scope, for a message.
fn scope(selector: &ContainerSelector) -> String {
    match (selector.namespace.as_str(), selector.name.as_str()) {
        ("", "") => "an image alone".to_owned(),
        ("", name) => format!("the name {name}"),
        (namespace, _) => format!("the namespace {namespace}"),
    }
}

/// Whether one container may match both selectors. Images are not compared, because one image has many names.
fn may_overlap(a: &Selector<'_>, b: &Selector<'_>) -> bool {
    a.namespace.is_empty() == b.namespace.is_empty()
        && overlap(a.namespace, b.namespace)
        && (a.name.is_empty() || b.name.is_empty() || overlap(a.name, b.name))
        && !a.requirements().any(|one| {
            b.requirements()
                .any(|other| exclude_each_other(&one, &other))
        })
}

/// Whether no pod meets both requirements.
pub(crate) fn exclude_each_other(a: &Requirement<'_>, b: &Requirement<'_>) -> bool {
    let [of_a, of_b] = [a, b].map(|it| it.value.unwrap_or("*"));
    a.key == b.key
        && match (a.negated, b.negated) {
            (false, false) => !overlap(of_a, of_b),
            (true, false) => matches(of_a, of_b),
            (false, true) => matches(of_b, of_a),
            (true, true) => false,
        }
}
