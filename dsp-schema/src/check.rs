// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What is wrong with rules together: their size, and contradictions. Each of these names both places, at the later one of the two.

use crate::fault::{Fault, FaultKind, Found};
use crate::members::Zones;
use crate::merged::{Merged, Placed};
use crate::model::{Dsp, Permissions, Rule, RuleBody};
use crate::names::Names;
use crate::{delegation, lower, workloads};
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::image::{MAX_BUCKET_LEN, MAX_LEN};
use dsi_engine::{NetworkPermission, ProcessPermission, SocketPermission, SystemPermission};
use std::collections::{HashMap, HashSet};
use std::hash::Hash;

const OTHER: &str = "the other rule";

/// The faults of a policy as a whole.
pub(crate) fn policy(dsp: &Dsp, faults: &mut Found) {
    // What is too large to be expanded is looked at no further, as that would expand it.
    let mut size = Size::default();
    let mut rules = dsp.rules.iter();
    match rules.find_map(|rule| size.overflow(rule, &rule.body, None)) {
        Some(fault) => faults.push(fault),
        None => expanded(dsp, dsp.rules.iter(), faults),
    }
}

/// The same of one whose rules are not too large as they are said. Contradictions are looked for among `suspects`.
pub(crate) fn expanded<'d>(
    dsp: &'d Dsp,
    suspects: impl Iterator<Item = &'d Rule>,
    faults: &mut Found,
) {
    let suspects: Vec<&Rule> = suspects.collect();
    // First, because it also bounds the work of matching the grants of two parts.
    if let Some(fault) = crowded(dsp, &suspects) {
        return faults.push(fault);
    }
    // Without parts, rules come to what they say.
    if !dsp.parts.is_empty() {
        delegation::faults(dsp, faults);
        workloads::delegated(dsp, faults);
        let (sides, mut size) = (delegation::Sides::of(dsp), Size::default());
        for rule in &dsp.rules {
            let mut overflow = None;
            sides.effects(dsp, rule, |piece, path| {
                overflow = overflow.take().or_else(|| size.overflow(rule, piece, path));
            });
            if let Some(fault) = overflow {
                return faults.push(fault);
            }
        }
    }
    contradictions(&suspects, faults);
}

/// The first rule with which one pair of ends has more ranges of ports than the kernel scans.
fn crowded(dsp: &Dsp, rules: &[&Rule]) -> Option<Fault> {
    let mut placed = Merged::default();
    for rule in rules {
        lower::pieces(&rule.body, |piece, _| {
            if let RuleBody::NetworkPermission {
                ends,
                place: Some(place),
                permissions,
            } = piece
            {
                placed.add_placed(ends, place, *permissions, rule.number());
            }
        });
    }
    let mut entries = placed.entries(Placed::words);
    let pair = |(placed, ..): &(Placed, Permissions, u32)| (placed.tuple, placed.network);
    entries.sort_unstable_by_key(|entry| (pair(entry), entry.2 & !CONDITIONAL));
    let (placed, _, rule) = entries
        .chunk_by(|a, b| pair(a) == pair(b))
        .filter_map(|same| same.get(MAX_BUCKET_LEN as usize))
        .min_by_key(|(.., rule)| rule & !CONDITIONAL)?;
    let names = Names::of(dsp);
    let kind = FaultKind::TooManyPorts {
        source: names.spell_context(placed.tuple.source.0),
        target: names.spell_context(placed.tuple.target.0),
    };
    let id = rule & !CONDITIONAL;
    let rule = rules.iter().find(|rule| rule.id == id)?;
    Some(Fault::new(kind, rule.span.clone()))
}

/// Bytes of the entries of rules.
#[derive(Default)]
pub(crate) struct Size(u128);

impl Size {
    /// Adds a rule's, and says whether an image has room for all so far.
    #[inline]
    pub(crate) fn admits(&mut self, body: &RuleBody) -> bool {
        self.0 += body.size(None).1;
        self.0 <= MAX_LEN as u128
    }

    /// Adds a rule or a piece of it; a fault if the image has no room for it. A few lines that name groups or lists can say
    /// more than any memory holds, so this is asked before anything is expanded.
    #[inline]
    fn overflow(&mut self, rule: &Rule, body: &RuleBody, path: Option<&str>) -> Option<Fault> {
        let (factors, bytes) = body.size(path);
        self.0 += bytes;
        (self.0 > MAX_LEN as u128).then(|| {
            let kind = FaultKind::TooManyEntries {
                parts: factors.into_iter().filter(|factor| *factor > 1).collect(),
                combinations: factors.into_iter().map(u128::from).product(),
                bytes: self.0,
            };
            Fault::new(kind, rule.span.clone())
        })
    }
}

/// Two words that are the same of any two rules that contradict each other or count toward one limit of ports, and of few
/// others.
#[inline]
pub(crate) fn topic(body: &RuleBody) -> (u64, u64) {
    let first = |zones: &Zones| zones.first().map_or(0, |zone| u64::from(zone.0));
    match body {
        RuleBody::SocketLabel { .. } => (0, 0),
        RuleBody::Transition { .. } => (0, 1),
        RuleBody::Zone { .. } | RuleBody::Workload { .. } => (0, 7),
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

/// All contradictions of a document's rules. Two rules contradict each other if they name exactly the same zones and
/// nodes, by whatever names, under the same conditions and in one file; where one says less than the other it is an
/// exception, and what two files say of the same is decided as ever, deny before grant: no author can make another's file
/// faulty.
fn contradictions(rules: &[&Rule], faults: &mut Found) {
    transitions(rules, faults);
    labels(rules, faults);
    workloads::ties(rules, faults);
    accesses(rules, faults);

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
            (rule.part, rule.condition, ends, *place),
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

/// An `<allow>` and a `<deny>` with the same lists. Where any list differs, the `<deny>` is an exception.
fn accesses(rules: &[&Rule], faults: &mut Found) {
    let mut seen = HashMap::new();
    for &rule in rules {
        let RuleBody::Access(access) = &rule.body else {
            continue;
        };
        let key = (
            rule.part,
            rule.condition,
            &access.from,
            &access.to,
            &access.traffic,
        );
        let (allow, first) = *seen.entry(key).or_insert((access.allow, rule));
        if allow != access.allow {
            let fault = Fault::new(FaultKind::AllowAndDeny, rule.span.clone());
            faults.push(fault.with(first.span.clone(), OTHER));
        }
    }
}

/// For each tuple and permission the first rule that grants and the first that denies it.
fn permissions<'r, K: Hash + Eq>(
    rules: impl Iterator<Item = (K, Permissions, &'r Rule)>,
    names: &[(&'static str, u16)],
    faults: &mut Found,
) {
    let all = names.iter().fold(0, |bits, (_, bit)| bits | bit);
    // Most rules name zones that no other one names together; a table that grows is filled again each time.
    let most = rules.size_hint().1.unwrap_or_default();
    let mut seen: HashMap<K, Vec<(Permissions, &'r Rule)>> = HashMap::with_capacity(most);
    for (key, permissions, rule) in rules {
        let own = Permissions {
            grant: permissions.grant,
            deny: permissions.deny,
        };
        let earlier = seen.entry(key).or_default();
        // Within the rule first, then against each earlier rule that said something new.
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
            let kind = FaultKind::GrantAndDeny {
                permissions,
                empty: empty(own) || empty(other),
            };
            let mut fault = Fault::new(kind, rule.span.clone());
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

/// Nothing says which of two transitions of the same processes is the exception, so they must agree wherever they overlap.
/// One fault for each two rules is enough.
fn transitions(rules: &[&Rule], faults: &mut Found) {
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
                    let kind = FaultKind::TwoTransitions {
                        parent: parent.0,
                        binary: binary.0,
                        new: new.0,
                        other,
                    };
                    faults
                        .push(Fault::new(kind, rule.span.clone()).with(first.span.clone(), OTHER));
                }
            }
        }
    }
}

/// Ranges that overlap with different ScIDs. Sorted by first port, a range contradicts if it starts within the one
/// that reaches furthest so far, or within the furthest one of another ScID.
fn labels(rules: &[&Rule], faults: &mut Found) {
    for (protocol, name) in [(6, "tcp"), (17, "udp")] {
        let mut ranges: Vec<_> = rules
            .iter()
            .filter_map(|&rule| match rule.body {
                RuleBody::SocketLabel {
                    protocol: p,
                    first,
                    last,
                    new,
                } if p == protocol => Some((first, last, new.0, rule)),
                _ => None,
            })
            .collect();
        ranges.sort_by_key(|(first, _, _, rule)| (*first, rule.id));
        // The furthest-reaching range, and the furthest-reaching one of any other ScID than its.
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
                let kind = FaultKind::TwoLabels {
                    protocol: name,
                    port: first,
                    new,
                    other,
                };
                faults.push(Fault::new(kind, later.span.clone()).with(earlier.span.clone(), OTHER));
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
