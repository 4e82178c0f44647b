// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Bounds where two policies can decide differently, so that a comparison takes time in proportion to the change.

use super::claims::Claim;
use super::operation::Family;
use super::partition::Held;
use super::set::Set;
use super::space::{ADDRESS, DIMENSIONS, Space};
use dsi_engine::ScId;

/// Sources, targets and a box of the decision space that contain some changed claims.
struct Bounds {
    sources: Set,
    targets: Set,
    space: Space,
}

/// Where the claims of one family differ between two policies. Traffic between zones, from `outside` and to it has separate
/// bounds, because a change that concerns `outside` names the same zones as sources and as targets.
pub(super) struct Extent([Bounds; 4]);

fn everything() -> Set {
    Set::range(0, u128::MAX)
}

/// Which bounds apply to a pair of zones.
fn direction(is_from_outside: bool, is_to_outside: bool) -> usize {
    2 * usize::from(is_from_outside) + usize::from(is_to_outside)
}

impl Extent {
    /// Every pair of zones, and the whole decision space.
    pub(super) fn unbounded() -> Self {
        Self(std::array::from_fn(|_| Bounds {
            sources: everything(),
            targets: everything(),
            space: Space(std::array::from_fn(|_| everything())),
        }))
    }

    /// The extent of the claims that only one of the policies makes, by whatever rule.
    pub(super) fn of(claims: &[Held<'_>]) -> Self {
        let mut claims = claims.to_vec();
        claims.sort_unstable_by(|(_, a), (_, b)| content(a).cmp(&content(b)));
        let mut changed: [Vec<(&Claim, Set)>; 4] = Default::default();
        for alike in claims.chunk_by(|(_, a), (_, b)| content(a) == content(b)) {
            let addresses = differing_addresses(alike);
            if addresses.is_empty() {
                continue;
            }
            let (_, claim) = alike[0];
            for is_from_outside in kinds_of(&claim.sources) {
                for is_to_outside in kinds_of(&claim.targets) {
                    changed[direction(is_from_outside, is_to_outside)]
                        .push((claim, addresses.clone()));
                }
            }
        }
        Self(changed.map(|changed| Bounds::around(&changed)))
    }

    /// Whether a claim can take part in a decision within the extent.
    pub(super) fn meets(&self, claim: &Claim) -> bool {
        self.0.iter().any(|bounds| {
            !claim.sources.intersection(&bounds.sources).is_empty()
                && !claim.targets.intersection(&bounds.targets).is_empty()
                && claim.overlaps(&bounds.space)
        })
    }

    /// The box outside which the policies decide alike for a pair of zones; `None` if they always do.
    pub(super) fn between(&self, source: ScId, target: ScId) -> Option<&Space> {
        let bounds = &self.0[direction(source == ScId::OUTSIDE, target == ScId::OUTSIDE)];
        let has_pair =
            bounds.sources.contains(source.0.into()) && bounds.targets.contains(target.0.into());
        has_pair.then_some(&bounds.space)
    }
}

impl Bounds {
    fn around(changed: &[(&Claim, Set)]) -> Self {
        // Only a network permission has no effect beyond its own box. A zone's first hosting rule excludes all other nodes.
        let side = |(claim, addresses): &(&Claim, Set), dimension: usize| match dimension {
            _ if claim.family != Family::Network => everything(),
            ADDRESS => addresses.clone(),
            _ => claim.sides[dimension].clone().unwrap_or_else(everything),
        };
        let sides: [Set; DIMENSIONS] = std::array::from_fn(|dimension| {
            changed.iter().map(|one| side(one, dimension)).collect()
        });
        Self {
            sources: changed
                .iter()
                .map(|(claim, _)| claim.sources.clone())
                .collect(),
            targets: changed
                .iter()
                .map(|(claim, _)| claim.targets.clone())
                .collect(),
            space: Space(sides),
        }
    }
}

/// Yields `true` if an end has `outside`, and `false` if it has a zone.
fn kinds_of(end: &Set) -> impl Iterator<Item = bool> {
    let outside = u128::from(ScId::OUTSIDE.0);
    let has_zone = end.first() != Some(outside);
    let kinds = [
        end.contains(outside).then_some(true),
        has_zone.then_some(false),
    ];
    kinds.into_iter().flatten()
}

/// All that a claim says, apart from its addresses and its rule.
fn content(claim: &Claim) -> impl Ord {
    (
        (&claim.sources, &claim.targets),
        (
            claim.allow,
            claim.deny,
            claim.staged,
            claim.is_about_metadata(),
        ),
        (&claim.sides[..ADDRESS], &claim.sides[ADDRESS + 1..]),
        &claim.detail,
    )
}

/// The addresses that only one policy has in some claims with the same [`content`].
fn differing_addresses(alike: &[Held<'_>]) -> Set {
    // Such a claim does not show what it says.
    let (_, first) = alike[0];
    if first.family == Family::Association && !first.names(u16::MAX) {
        return everything();
    }
    if let [(one, a), (other, b)] = alike
        && one != other
        && a.sides[ADDRESS] == b.sides[ADDRESS]
    {
        return Set::default();
    }
    let [old, new] = [0, 1].map(|policy| {
        let claims = alike.iter().filter(|(held, _)| *held == policy);
        Set::from_iter(
            claims.map(|(_, claim)| claim.sides[ADDRESS].clone().unwrap_or_else(everything)),
        )
    });
    old.minus(&new).union(&new.minus(&old))
}
