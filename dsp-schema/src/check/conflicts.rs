// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds rules that contradict each other. Each error is reported at the later rule and points to the earlier one.

use super::{containers, nodes, workloads};
use crate::diagnostics::{Collector, Problem};
use crate::policy::{Body, Class, Peers, Permissions, Rule, Zones};
use dsi_engine::{NetworkPermission, ProcessPermission, ScId, SocketPermission, SystemPermission};
use std::collections::{HashMap, HashSet};

const OTHER: &str = "the other rule";

/// Calls `each` with 128-bit keys. Two rules outside `<zone>` share a key if they contradict each other or count toward
/// the limits of one pair of zones, and few others do. The rule must have passed the size check.
#[inline]
pub(crate) fn topics(body: &Body, mut each: impl FnMut((u64, u64))) {
    const PAIR: u64 = u64::MAX;
    let pair = |source: ScId, target: ScId| u64::from(source.0) << 32 | u64::from(target.0);
    match body {
        // A broad rule counts toward no pair's limits, and can only contradict one with the same lists, which is broad too.
        _ if body.is_broad() => each((0, PAIR - 3)),
        Body::SocketLabel { .. } => each((0, PAIR - 1)),
        Body::Transition { .. } => each((0, PAIR - 2)),
        Body::Permission(it) if it.is_placed() => {
            let (sources, targets) = (&it.ends.source, &it.ends.target);
            sources.each(|source| targets.each(|target| each((pair(source, target), PAIR))));
        }
        Body::Permission(it) => {
            let first = |zones: &Zones| zones.first().unwrap_or(ScId::KERNEL);
            each((pair(first(&it.ends.source), first(&it.ends.target)), 0));
        }
        // No `<deny>` has names, and names have limits of their own.
        Body::Access(it) if !it.has_names() => {
            ends(&it.from, |source| {
                ends(&it.to, |target| each((pair(source, target), PAIR)))
            });
        }
        _ => {}
    }
}

/// Calls `each` with the zones of one end of a rule, and with `outside` if it has any peer there.
#[inline]
fn ends(peers: &Peers, mut each: impl FnMut(ScId)) {
    if let Some(zones) = &peers.zones {
        zones.each(&mut each);
    }
    if peers.has_outside() {
        each(ScId::OUTSIDE);
    }
}

/// Reports all contradictions among a document's rules. Two rules can contradict each other only if they are in one
/// file and cover exactly the same zones and nodes, by whatever names, under the same conditions. A narrower rule is an
/// exception instead. Between two files, a deny overrides a grant as usual, so that no author can make another's file
/// invalid.
pub(super) fn contradictions(rules: &[&Rule], faults: &mut Collector) {
    transitions(rules, faults);
    labels(rules, faults);
    workloads::ties(rules, faults);
    containers::ties(rules, faults);
    nodes::ties(rules, faults);
    accesses(rules, faults);
    kernel_rules(rules, faults);
    permissions(rules, faults);
}

/// Reports an `<allow>` and a `<deny>` with the same lists. If any list differs, the `<deny>` is an exception.
fn accesses(rules: &[&Rule], faults: &mut Collector) {
    // A growing table would hash each long list again and again.
    let count = rules
        .iter()
        .filter(|rule| matches!(rule.body, Body::Access(_)))
        .count();
    let mut seen = HashMap::with_capacity(count);
    for &rule in rules {
        let Body::Access(it) = &rule.body else {
            continue;
        };
        let lists = (
            &it.from,
            &it.to,
            &it.from_nodes,
            &it.to_nodes,
            &it.names,
            &it.traffic,
        );
        let (allow, first) = *seen
            .entry((rule.part, rule.condition, lists))
            .or_insert((it.allow, rule));
        if allow != it.allow {
            let message = "contradictory rules: the same traffic is allowed and denied";
            let help = "remove one of the two, or narrow the <deny> to make it an exception";
            let fault = Problem::new("grant-and-deny", message, help).at(rule.span.clone());
            faults.push(fault.with(first.span.clone(), OTHER));
        }
    }
}

/// Reports an item of `kernel` that is allowed and denied to the same zones.
fn kernel_rules(rules: &[&Rule], faults: &mut Collector) {
    let mut seen = HashMap::new();
    for &rule in rules {
        let Body::Kernel(it) = &rule.body else {
            continue;
        };
        let against = it.rights.iter().find_map(|right| {
            let key = (rule.part, rule.condition, &it.zones, &it.nodes, right);
            let (allow, first) = *seen.entry(key).or_insert((it.allow, rule));
            (allow != it.allow).then_some((right.name(), first))
        });
        if let Some((name, first)) = against {
            let message = format!("contradictory rules: {name} is allowed and denied");
            let help = "remove it from one of the two";
            let fault = Problem::new("grant-and-deny", message, help).at(rule.span.clone());
            faults.push(fault.with(first.span.clone(), OTHER));
        }
    }
}

/// The names of a class's permissions, with their bits.
pub(super) const fn named(class: Class) -> &'static [(&'static str, u16)] {
    match class {
        Class::Protocol | Class::Network => NetworkPermission::NAMED,
        Class::Process => ProcessPermission::NAMED,
        Class::Socket => SocketPermission::NAMED,
        Class::System => SystemPermission::NAMED,
        Class::Interface(_) => &[],
    }
}

/// Reports permissions that are both granted and denied for the same zones and nodes, with the first rule that grants
/// each and the first rule that denies it.
fn permissions(rules: &[&Rule], faults: &mut Collector) {
    // Reserves room for all rules, because most have a unique key and a growing table rehashes repeatedly.
    let mut seen: HashMap<_, Vec<(Permissions, &Rule)>> = HashMap::with_capacity(rules.len());
    for &rule in rules {
        let Body::Permission(it) = &rule.body else {
            continue;
        };
        let (own, names) = (it.permissions, named(it.class));
        let all = names.iter().fold(0, |bits, (_, bit)| bits | bit);
        let key = (
            rule.part,
            rule.condition,
            it.class,
            &it.ends,
            &it.networks,
            &it.ports,
        );
        let earlier = seen.entry(key).or_default();
        // Checks the rule against itself first, and then against each earlier rule that added a permission.
        for (other, other_rule) in std::iter::once((own, rule)).chain(earlier.iter().copied()) {
            let both = own.grant & other.deny | own.deny & other.grant;
            if both == 0 {
                continue;
            }
            let permissions: Vec<_> = names
                .iter()
                .filter(|(_, bit)| both & bit != 0)
                .map(|(name, _)| *name)
                .collect();
            let empty = |p: Permissions| p.grant == 0 && p.deny == all;
            let message = format!(
                "contradictory rules: {} is granted and denied",
                permissions.join(", ")
            );
            let help = if empty(own) || empty(other) {
                "a rule without <grant> and <deny> denies every permission; remove that rule or the grant"
            } else {
                "remove the permission from the <grant> or from the <deny>"
            };
            let problem = Problem::new("grant-and-deny", message, help);
            let mut fault = problem.at(rule.span.clone());
            if other_rule.id != rule.id {
                fault = fault.with(other_rule.span.clone(), OTHER);
            }
            faults.push(fault);
        }
        let known = earlier
            .iter()
            .fold((0, 0), |(g, d), (p, _)| (g | p.grant, d | p.deny));
        let new = Permissions {
            grant: own.grant & !known.0,
            deny: own.deny & !known.1,
        };
        if new.grant | new.deny != 0 {
            earlier.push((new, rule));
        }
    }
}

/// Reports overlapping transitions of the same processes that disagree, because neither can be taken as the exception.
/// Each pair of rules gets one error.
fn transitions(rules: &[&Rule], faults: &mut Collector) {
    let mut seen: HashMap<_, (u32, &Rule)> = HashMap::new();
    for &rule in rules {
        let Body::Transition {
            parent,
            binary,
            new,
            whose,
        } = &rule.body
        else {
            continue;
        };
        let mut against = HashSet::new();
        for parent in parent.iter() {
            for binary in binary.iter() {
                let (other, first) = *seen.entry((parent, binary, whose)).or_insert((new.0, rule));
                if other != new.0 && against.insert(first.id) {
                    let message = format!(
                        "contradictory rules: a process of ScID {} that executes a binary of ScID {} becomes {} here \
                         and {other} elsewhere",
                        parent.0, binary.0, new.0
                    );
                    let help = "keep one of the two rules";
                    let problem = Problem::new("two-transitions", message, help);
                    faults.push(
                        problem
                            .at(rule.span.clone())
                            .with(first.span.clone(), OTHER),
                    );
                }
            }
        }
    }
}

/// Reports port ranges that overlap with different ScIDs. In the order of first ports, a range conflicts if it starts
/// within the furthest-reaching range so far, or within the furthest-reaching range of another ScID.
fn labels(rules: &[&Rule], faults: &mut Collector) {
    for (protocol, name) in [(6, "tcp"), (17, "udp")] {
        let mut ranges = Vec::new();
        for &rule in rules {
            if let Body::SocketLabel {
                protocol: own,
                ports,
                new,
            } = &rule.body
                && *own == protocol
            {
                ranges.extend(
                    ports
                        .iter()
                        .map(|&(first, last)| (first, last, new.0, rule)),
                );
            }
        }
        ranges.sort_by_key(|(first, _, _, rule)| (*first, rule.id));
        // The port range that reaches furthest so far, and the one that reaches furthest among those with a different
        // ScID.
        let mut furthest: Option<(u16, u32, &Rule)> = None;
        let mut second: Option<(u16, u32, &Rule)> = None;
        for (first, last, new, rule) in ranges {
            for (reach, other, other_rule) in [furthest, second].into_iter().flatten() {
                if other == new || reach < first {
                    continue;
                }
                let (later, earlier) = if rule.id > other_rule.id {
                    (rule, other_rule)
                } else {
                    (other_rule, rule)
                };
                let (new, other) = if rule.id > other_rule.id {
                    (new, other)
                } else {
                    (other, new)
                };
                let message = format!(
                    "contradictory rules: sockets of {name} port {first} get ScID {new} here and {other} elsewhere"
                );
                let help = "keep one of the two rules";
                let problem = Problem::new("two-labels", message, help);
                faults.push(
                    problem
                        .at(later.span.clone())
                        .with(earlier.span.clone(), OTHER),
                );
            }
            let this = (last, new, rule);
            match furthest {
                Some((reach, scid, _)) if scid == new => {
                    if last > reach {
                        furthest = Some(this);
                    }
                }
                Some((reach, ..)) if last > reach => {
                    second = furthest;
                    furthest = Some(this);
                }
                Some(_) => {
                    if second.is_none_or(|(reach, ..)| last > reach) {
                        second = Some(this);
                    }
                }
                None => furthest = Some(this),
            }
        }
    }
}
