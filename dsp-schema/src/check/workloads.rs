// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks of `<workload>` selectors against each other: ties, and what a part may select.
//!
//! A unit or cgroup belongs to the part that it is delegated to, unless a workload of the main document names it. A part's
//! selector is accepted if the claim with the highest precedence among those that contain it is the part's own. So no
//! selector of a part outranks a claim of another file.

use crate::diagnostics::{Collector, Problem, Report};
use crate::policy::{Body, Part, Policy, Rule, Selector};
use dsi_engine::ScId;
use dsi_engine::instance::{ANY_USER, Instance, Name};
use std::collections::{HashMap, HashSet};

/// The selector of a rule that is a `<workload>`.
fn workload(rule: &Rule) -> Option<(&Rule, ScId, &Selector)> {
    match &rule.body {
        Body::Workload { zone, selector, .. } => Some((rule, *zone, selector)),
        _ => None,
    }
}

/// Reports identical selectors in two zones. Precedence orders all others.
pub(crate) fn ties(rules: &[&Rule], faults: &mut Collector) {
    let mut seen = HashMap::new();
    for (rule, zone, selector) in rules.iter().filter_map(|rule| workload(rule)) {
        let (other, first) = *seen.entry((selector, rule.apart())).or_insert((zone, rule));
        if other != zone {
            let message = "two zones select the same processes";
            let help = "remove one of the two, or distinguish them by user or path";
            let fault = Problem::new("workload-tie", message, help).at(rule.span.clone());
            faults.push(fault.with(first.span.clone(), "the other workload"));
        }
    }
}

/// Warns of a workload selector that is repeated within its zone.
pub(crate) fn repeated(policy: &Policy, found: &mut Collector) {
    let mut seen = HashMap::new();
    for (rule, _, selector) in policy.rules.iter().filter_map(workload) {
        let first = *seen.entry((selector, rule.body.limits())).or_insert(rule);
        if first.id != rule.id {
            let fault = Problem::repeated_rule().at(rule.span.clone());
            found.push(fault.with(first.span.clone(), "the earlier rule"));
        }
    }
}

/// Reports what is delegated to two parts, and selectors of a part beyond what is delegated to it.
pub(crate) fn delegated(policy: &Policy, faults: &mut Collector) {
    let mut claims = Claims::default();
    for (number, part) in (1..).zip(&policy.parts) {
        for name in &part.workloads.names {
            claims.add(name, number);
        }
    }
    shared_names(&policy.parts, &claims, faults);
    shared_users(&policy.parts, faults);

    // The main document's rules come before those of the parts in the rule list.
    let mut main_users = HashSet::new();
    for (rule, _, Selector { whose, .. }) in policy.rules.iter().filter_map(workload) {
        let Some(part) = policy.part(rule) else {
            if whose.name.is_empty() {
                main_users.insert(whose.user);
            } else {
                claims.add(&whose.name, 0);
            }
            continue;
        };
        let (is_own, found) = if !whose.name.is_empty() {
            let owner = claims.containing(&whose.name).pop();
            (owner == Some(rule.part), whose.name.clone())
        } else if whose.user != ANY_USER {
            let is_own = part.workloads.has_user(whose.user) && !main_users.contains(&whose.user);
            (is_own, format!("user {}", whose.user))
        } else {
            (false, "a path alone".to_owned())
        };
        if !is_own {
            let message = format!("{} may not select processes by {found}", part.name);
            let help = "a part selects by a unit, cgroup or user that its <include> lists in units, cgroups or \
                        users, and that no other file claims; add it there, or move the <zone> to the main document";
            let fault = Problem::new("not-delegated", message, help).at(rule.span.clone());
            faults.push(fault.with(part.span.clone(), "the part's delegation"));
        }
    }
}

fn shared_names(parts: &[Part], claims: &Claims<'_>, faults: &mut Collector) {
    for (number, part) in (1..).zip(parts) {
        for name in &part.workloads.names {
            let mut owners = claims.containing(name).into_iter();
            if let Some(other) = owners.find(|owner| *owner != number) {
                faults.push(shared(name.clone(), part, &parts[other - 1]));
            }
        }
    }
}

fn shared_users(parts: &[Part], faults: &mut Collector) {
    let mut ranges: Vec<((u32, u32), &Part)> = Vec::new();
    for part in parts {
        ranges.extend(part.workloads.users.iter().map(|range| (*range, part)));
    }
    ranges.sort_by_key(|(range, _)| *range);
    // If any two of the sorted uid ranges overlap, two neighbouring ranges do. The ranges of one part never overlap.
    for (((_, last), other), ((first, _), part)) in ranges.iter().zip(ranges.iter().skip(1)) {
        if first <= last {
            faults.push(shared(format!("user {first}"), part, other));
        }
    }
}

fn shared(found: String, part: &Part, other: &Part) -> Report {
    let fault = Problem::delegated_twice(&found).at(part.span.clone());
    fault.with(other.span.clone(), "the other part")
}

/// Units, templates and cgroups by their hash, each with the number of the file that claims it; 0 is the main document.
#[derive(Default)]
struct Claims<'d>(HashMap<u64, Vec<(&'d str, usize)>>);

impl<'d> Claims<'d> {
    /// Records that a file claims a unit, template or cgroup. Replaces an earlier claim of the same name.
    fn add(&mut self, name: &'d str, file: usize) {
        let same_hash = self.0.entry(Name::whole(name.as_bytes()).hash());
        let claims = same_hash.or_default();
        claims.retain(|(other, _)| *other != name);
        claims.push((name, file));
    }

    /// The files whose claims contain all processes of a unit, template or cgroup, in rising precedence.
    fn containing(&self, name: &str) -> Vec<usize> {
        // A unit's slice is unknown here, so the unit gets a made-up cgroup path that no slice selector matches.
        let (cgroup, is_unit) = match name.starts_with('/') {
            true => (name.to_owned(), false),
            false => (format!("/_{name}"), true),
        };
        let who = Instance {
            cgroup: cgroup.as_bytes(),
            user: ANY_USER,
        };
        let mut files = Vec::new();
        who.each_name(|name| {
            let claims = self.0.get(&name.hash()).into_iter().flatten();
            let own = claims.filter(|(claim, _)| {
                name.is(claim.as_bytes()) && !(is_unit && claim.starts_with('/'))
            });
            files.extend(own.map(|(_, file)| *file));
        });
        files
    }
}
