// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds rules that contradict each other. Each error is reported at the later rule and points to the earlier one.

use super::{containers, nodes, workloads};
use crate::diagnostics::{Collector, DiagnosticKind, Report};
use crate::policy::members::Zones;
use crate::policy::{Permissions, Rule, RuleBody, View};
use dsi_engine::{NetworkPermission, ProcessPermission, SocketPermission, SystemPermission};
use std::collections::{HashMap, HashSet};
use std::hash::Hash;

const OTHER: &str = "the other rule";

/// A 128-bit key that is equal for any two rules that contradict each other or count toward the same limit of ports,
/// and for few others.
#[inline]
pub(crate) fn topic(body: &RuleBody) -> (u64, u64) {
    let first = |zones: &Zones| zones.first().map_or(0, |zone| u64::from(zone.0));
    match body {
        RuleBody::SocketLabel { .. } => (0, 0),
        RuleBody::Transition { .. } => (0, 1),
        RuleBody::Zone { .. }
        | RuleBody::Workload { .. }
        | RuleBody::Container { .. }
        | RuleBody::Program { .. } => (0, 7),
        RuleBody::Access(_) | RuleBody::NetworkPermission { place: Some(_), .. } => (0, 8),
        RuleBody::Hosting { zones, .. } => (first(zones), 2),
        RuleBody::SystemPermission { source, .. } => (first(source), 3),
        RuleBody::SocketPermission { source, target, .. } => {
            (first(source) << 32 | first(target), 4)
        }
        RuleBody::ProcessPermission { source, target, .. } => {
            (first(source) << 32 | first(target), 5)
        }
        RuleBody::NetworkPermission { ends, .. } => {
            (first(&ends.source) << 32 | first(&ends.target), 6)
        }
    }
}

/// Reports all contradictions among a document's rules. Two rules can contradict each other only if they are in one
/// file and cover exactly the same zones and nodes, by whatever names, under the same conditions. A narrower rule is an
/// exception instead. Between two files, a deny overrides a grant as usual, so that no author can make another's file
/// invalid.
pub(super) fn contradictions(view: View<'_>, rules: &[&Rule], faults: &mut Collector) {
    transitions(rules, faults);
    labels(view, rules, faults);
    workloads::ties(view, rules, faults);
    containers::ties(view, rules, faults);
    nodes::ties(view, rules, faults);
    accesses(view, rules, faults);

    let of_sockets = rules.iter().filter_map(|&rule| match &rule.body {
        RuleBody::SocketPermission {
            source,
            source_nodes,
            target,
            permissions,
        } => Some((
            (rule.part, rule.condition, source, source_nodes, target),
            *permissions,
            rule,
        )),
        _ => None,
    });
    permissions(of_sockets, SocketPermission::NAMED, faults);

    let of_networks = rules.iter().filter_map(|&rule| match &rule.body {
        RuleBody::NetworkPermission {
            ends,
            place,
            permissions,
        } => Some((
            (rule.part, rule.condition, ends, *place, view.scope(rule)),
            *permissions,
            rule,
        )),
        _ => None,
    });
    permissions(of_networks, NetworkPermission::NAMED, faults);

    let of_processes = rules.iter().filter_map(|&rule| match &rule.body {
        RuleBody::ProcessPermission {
            source,
            source_nodes,
            target,
            permissions,
        } => Some((
            (rule.part, rule.condition, source, source_nodes, target),
            *permissions,
            rule,
        )),
        _ => None,
    });
    permissions(of_processes, ProcessPermission::NAMED, faults);

    let of_systems = rules.iter().filter_map(|&rule| match &rule.body {
        RuleBody::SystemPermission {
            source,
            source_nodes,
            permissions,
        } => Some((
            (rule.part, rule.condition, source, source_nodes),
            *permissions,
            rule,
        )),
        _ => None,
    });
    permissions(of_systems, SystemPermission::NAMED, faults);
}

/// Reports an `<allow>` and a `<deny>` with the same lists. If any list differs, the `<deny>` is an exception.
fn accesses(view: View<'_>, rules: &[&Rule], faults: &mut Collector) {
    let mut seen = HashMap::new();
    for &rule in rules {
        let RuleBody::Access(access) = &rule.body else {
            continue;
        };
        let written = view.protocols.get(&rule.id);
        let access = written.map_or(&**access, |it| &it.access);
        let key = (
            rule.part,
            rule.condition,
            &access.from,
            &access.to,
            &access.traffic,
            written.map(|it| &it.protocols),
            view.scope(rule),
        );
        let (allow, first) = *seen.entry(key).or_insert((access.allow, rule));
        if allow != access.allow {
            let fault = Report::of(DiagnosticKind::AllowAndDeny, rule.span.clone());
            faults.push(fault.with(first.span.clone(), OTHER));
        }
    }
}

/// Reports permissions that are both granted and denied for the same zones and nodes, with the first rule that grants
/// each and the first rule that denies it.
fn permissions<'r, K: Hash + Eq>(
    rules: impl Iterator<Item = (K, Permissions, &'r Rule)>,
    names: &[(&'static str, u16)],
    faults: &mut Collector,
) {
    let all = names.iter().fold(0, |bits, (_, bit)| bits | bit);
    // Reserves room for all rules, because most have a unique key and a growing table rehashes repeatedly.
    let most = rules.size_hint().1.unwrap_or_default();
    let mut seen: HashMap<K, Vec<(Permissions, &'r Rule)>> = HashMap::with_capacity(most);
    for (key, permissions, rule) in rules {
        let own = Permissions {
            grant: permissions.grant,
            deny: permissions.deny,
        };
        let earlier = seen.entry(key).or_default();
        // Checks the rule against itself first, and then against each earlier rule that added a permission.
        for (other, other_rule) in std::iter::once((own, rule)).chain(earlier.iter().copied()) {
            let both = own.grant & other.deny | own.deny & other.grant;
            if both == 0 {
                continue;
            }
            let permissions = names
                .iter()
                .filter(|(_, bit)| both & bit != 0)
                .map(|(name, _)| *name)
                .collect();
            let empty = |p: Permissions| p.grant == 0 && p.deny == all;
            let kind = DiagnosticKind::GrantAndDeny {
                permissions,
                empty: empty(own) || empty(other),
            };
            let mut fault = Report::of(kind, rule.span.clone());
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
        let RuleBody::Transition {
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
                    let kind = DiagnosticKind::TwoTransitions {
                        parent: parent.0,
                        binary: binary.0,
                        new: new.0,
                        other,
                    };
                    faults
                        .push(Report::of(kind, rule.span.clone()).with(first.span.clone(), OTHER));
                }
            }
        }
    }
}

/// Reports port ranges that overlap with different ScIDs. In the order of first ports, a range conflicts if it starts
/// within the furthest-reaching range so far, or within the furthest-reaching range of another ScID.
fn labels(view: View<'_>, rules: &[&Rule], faults: &mut Collector) {
    for (protocol, name) in [(6, "tcp"), (17, "udp")] {
        let mut ranges = Vec::new();
        for &rule in rules {
            if matches!(rule.body, RuleBody::SocketLabel { protocol: own, .. } if own == protocol) {
                view.pieces(rule, |piece, _| {
                    if let RuleBody::SocketLabel {
                        first, last, new, ..
                    } = *piece
                    {
                        ranges.push((first, last, new.0, rule));
                    }
                });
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
                let kind = DiagnosticKind::TwoLabels {
                    protocol: name,
                    port: first,
                    new,
                    other,
                };
                faults.push(Report::of(kind, later.span.clone()).with(earlier.span.clone(), OTHER));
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
