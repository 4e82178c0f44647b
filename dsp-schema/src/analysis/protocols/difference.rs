// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares what the rules for protocols grant in two policies. A change of `create_unmediated` is an ordinary change.

use super::answer::{ProtocolAnalysis, regions};
use crate::analysis::files::always;
use crate::analysis::partition::Parts;
use crate::analysis::space::ADDRESS;
use crate::analysis::{Compiled, Outcome, PolicyChange, PolicyDifference, Set, Space};
use dsi_engine::ScId;
use dsi_engine::protocols::{Far, GRANTED, Opener, SCTP};
use std::collections::{BTreeMap, BTreeSet};

/// A comparison looks at no more than this many entries and regions, which takes about a second.
const STEPS: usize = 500_000;
/// So many networks of a list take about as long as one entry.
const RANGES_PER_STEP: usize = 64;

/// The far end of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProtocolPeer {
    /// Multicast groups. The same grant decides whether the zone may create sockets.
    Groups,
    /// All nodes.
    Nodes,
    /// Addresses outside.
    Outside,
}

/// A change of what some zones may do with a protocol.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProtocolChange {
    /// The number of the IP protocol.
    pub protocol: u8,
    /// The far end.
    pub peer: ProtocolPeer,
    /// For SCTP, the end that opens an association.
    pub opener: Opener,
    /// The old and the new outcome.
    pub outcomes: [Outcome; 2],
    /// The addresses, phases and times at which the outcome changes.
    pub space: Space,
    /// All addresses, phases and times, of which `space` is a part.
    pub whole: Space,
    /// The deciding rules of the old and of the new policy.
    pub rules: [BTreeSet<u32>; 2],
    /// The zones.
    pub zones: Set,
}

/// Adds the differences between the rules for protocols of two policies.
pub(crate) fn compare(before: &Compiled, after: &Compiled, all: &mut PolicyDifference) {
    let sides = [before, after].map(ProtocolAnalysis::new);
    // Without a grant in either policy, everything stays denied.
    let mut granted = BTreeSet::new();
    for (zone, entries) in sides.iter().flat_map(|side| &side.entries) {
        let grants = entries.iter().filter(|it| it.allow & GRANTED != 0);
        let protocols = grants.flat_map(|it| it.first..=it.last);
        granted.extend(protocols.filter_map(|it| Some((*zone, u8::try_from(it).ok()?))));
    }
    let with_sctp = sides.iter().flat_map(|side| side.with_sctp.keys());
    granted.extend(with_sctp.map(|zone| (*zone, SCTP)));
    let (mut found, mut steps) = (BTreeMap::<_, Vec<_>>::new(), 0);
    for (zone, protocol) in granted {
        let openers: &[Opener] = match protocol {
            SCTP => &[Opener::Zone, Opener::Far],
            _ => &[Opener::Unknown],
        };
        let peers = [ProtocolPeer::Nodes, ProtocolPeer::Outside].into_iter();
        let ends = peers.flat_map(|peer| openers.iter().map(move |opener| (peer, *opener)));
        for end in ends.chain([(ProtocolPeer::Groups, Opener::Unknown)]) {
            for change in changes(&sides, (zone, protocol), end, &mut steps) {
                found
                    .entry(change)
                    .or_default()
                    .push(Set::one(zone.0.into()));
            }
        }
    }
    let changes = found.into_iter().map(|(change, zones)| ProtocolChange {
        zones: zones.into_iter().collect(),
        ..change
    });
    all.extend(changes.map(PolicyChange::Protocol));
    all.incomplete |= steps > STEPS;
}

/// How the engine's decisions for a zone, a protocol and a far end differ. The changes have no zones yet.
fn changes(
    sides: &[ProtocolAnalysis<'_>; 2],
    (zone, protocol): (ScId, u8),
    (peer, opener): (ProtocolPeer, Opener),
    steps: &mut usize,
) -> Vec<ProtocolChange> {
    if *steps > STEPS {
        return Vec::new();
    }
    let mut whole = always();
    if peer == ProtocolPeer::Outside {
        whole.0[ADDRESS] = Set::range(0, u128::MAX);
    }
    let limits = Vec::from_iter(sides.iter().flat_map(|side| side.limits(zone, protocol)));
    *steps += limits
        .iter()
        .map(|(addresses, ..)| addresses.ranges().len().div_ceil(RANGES_PER_STEP))
        .sum::<usize>();
    let mut parts = Parts::new(|all: &mut [BTreeSet<u32>; 2], [old, new]| {
        all[0].extend(old);
        all[1].extend(new);
    });
    for space in regions(&whole, &limits) {
        *steps += 1;
        let Some(at) = space.point().filter(|_| *steps <= STEPS) else {
            break;
        };
        let far = match peer {
            ProtocolPeer::Groups => Far::Group,
            ProtocolPeer::Nodes => Far::Node,
            ProtocolPeer::Outside => Far::Outside(at.address),
        };
        let decisions = sides
            .each_ref()
            .map(|side| side.ask((zone, protocol), far, opener, &at));
        let outcomes = decisions.each_ref().map(Outcome::of);
        if outcomes[0] != outcomes[1] {
            let rules = decisions.map(|it| BTreeSet::from_iter((it.rule != 0).then_some(it.rule)));
            parts.push(outcomes, &space, rules);
        }
    }
    let change = |(outcomes, space, rules)| ProtocolChange {
        protocol,
        peer,
        opener,
        outcomes,
        space,
        whole: whole.clone(),
        rules,
        zones: Set::default(),
    };
    parts.finish().into_iter().map(change).collect()
}
