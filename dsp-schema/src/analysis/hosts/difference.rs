// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares what two policies allow by host name. Each pattern stands for the names that no narrower one matches.

use super::addresses::opened;
use super::answer::Matches;
use crate::analysis::operation::Family;
use crate::analysis::partition::{Held, Parts, agree, survey};
use crate::analysis::space::ADDRESS;
use crate::analysis::{
    AccessRequest, Compiled, Operation, Outcome, PolicyChange, PolicyDifference, Set, Space,
};
use dsi_engine::ScId;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

/// A comparison looks at no more than this many grants and claims, which takes a few seconds.
const STEPS: usize = 100_000_000;
/// What a claim counts for, beside a grant that is only matched against a name.
const CLAIM_STEPS: usize = 20;

/// A change of what some zones may do with the addresses of some names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostChange {
    /// A connection or a datagram.
    pub operation: Operation,
    /// The old and the new outcome. They are equal where only a name keeps what every address had.
    pub outcomes: [Outcome; 2],
    /// The nodes, addresses, ports, phases and times of the change.
    pub space: Space,
    /// The region that needs no mention, of which `space` is a part.
    pub whole: Space,
    /// The deciding rules of the old and of the new policy.
    pub rules: [BTreeSet<u32>; 2],
    /// The names and wildcards.
    pub patterns: Vec<String>,
    /// The zones.
    pub zones: Set,
}

/// Adds the differences between the rules with `names` of two policies.
pub(crate) fn compare(before: &Compiled, after: &Compiled, all: &mut PolicyDifference) {
    // For each zone, its patterns, and the number of its grants.
    let mut zones: BTreeMap<ScId, (BTreeSet<String>, usize)> = BTreeMap::new();
    for policy in [before.policy(), after.policy()] {
        for grant in policy.host_grants() {
            let (patterns, count) = zones.entry(grant.zone).or_default();
            patterns.insert(String::from_utf8_lossy(policy.host_pattern(&grant)).into_owned());
            *count += 1;
        }
    }
    let (mut found, steps) = (BTreeMap::<_, Vec<_>>::new(), Cell::new(0));
    for (zone, (patterns, count)) in zones {
        let mut of_zone = BTreeMap::<_, Vec<_>>::new();
        for pattern in patterns.into_iter().take_while(|_| steps.get() <= STEPS) {
            steps.set(steps.get() + count);
            for change in changes([before, after], zone, &pattern, &steps) {
                of_zone.entry(change).or_default().push(pattern.clone());
            }
        }
        for (change, patterns) in of_zone {
            let alike = found.entry(HostChange { patterns, ..change }).or_default();
            alike.push(Set::one(zone.0.into()));
        }
    }
    let changes = found.into_iter().map(|(change, zones)| HostChange {
        zones: zones.into_iter().collect(),
        ..change
    });
    all.extend(changes.map(PolicyChange::Host));
    all.incomplete |= steps.get() > STEPS;
}

/// How the decisions for one zone and pattern differ. The changes have no zones and patterns yet.
fn changes(
    policies: [&Compiled; 2],
    source: ScId,
    pattern: &str,
    steps: &Cell<usize>,
) -> Vec<HostChange> {
    let target = ScId::OUTSIDE;
    let access = |deed| AccessRequest {
        deed,
        source,
        target,
    };
    let matches = policies.map(|it| Matches::of(it, &access(Operation::Connection), &[pattern]));
    let mut claims: Vec<Held<'_>> = Vec::new();
    let mut unnamed = claims.clone();
    for (n, policy) in policies.iter().enumerate() {
        let general = policy.claims.between(Family::Network, source, target);
        unnamed.extend(general.map(|it| (n, it)));
        claims.extend(matches[n].claims.iter().map(|it| (n, *it)));
    }
    let named = claims.clone();
    claims.extend(&unnamed);
    let (public, addresses) = (opened(None), matches.each_ref().map(Matches::addresses));
    let addresses = addresses[0].union(&addresses[1]);
    // A private range is always mentioned.
    let regions = [
        (addresses.intersection(&public), public.clone()),
        (addresses.minus(&public), Set::range(0, u128::MAX)),
    ];
    let mut found = Vec::new();
    for access in [Operation::Connection, Operation::Datagram].map(access) {
        if agree(access.deed.bits(), &named, 0) && agree(access.deed.bits(), &unnamed, 0) {
            continue;
        }
        for (addresses, all) in &regions {
            let [mut domain, mut whole] = [access.domain(), access.domain()];
            (domain.0[ADDRESS], whole.0[ADDRESS]) = (addresses.clone(), all.clone());
            let mut parts = Parts::new(|all: &mut [BTreeSet<u32>; 2], [old, new]| {
                all[0].extend(old);
                all[1].extend(new);
            });
            let skip = |claims: &[Held<'_>], _| {
                steps.set(steps.get() + CLAIM_STEPS * claims.len());
                steps.get() > STEPS || claims.iter().all(|(_, it)| it.host().is_none())
            };
            survey(&claims, &domain, &skip, &mut |space, _| {
                let Some(at) = space.point() else { return };
                let decisions =
                    [0, 1].map(|n| matches[n].ask(&policies[n].policy(), &access, &at, ""));
                let outcomes = decisions.each_ref().map(Outcome::of);
                let general = policies.map(|it| Outcome::of(&access.ask(&it.policy(), &at)));
                let is_kept = general[0].is_allowed() && !general[1].is_allowed();
                if outcomes != general && (outcomes[0] != outcomes[1] || is_kept) {
                    let rule = |id| BTreeSet::from_iter((id != 0).then_some(id));
                    parts.push(outcomes, space, decisions.map(|it| rule(it.rule)));
                }
            });
            let change = |(outcomes, space, rules)| HostChange {
                operation: access.deed,
                outcomes,
                space,
                whole: whole.clone(),
                rules,
                patterns: Vec::new(),
                zones: Set::default(),
            };
            found.extend(parts.finish().into_iter().map(change));
        }
    }
    found
}
