// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks that the rules fit in an image, and that no pair of zones has more port ranges than the kernel scans.

use super::consent::stored;
use crate::diagnostics::{Problem, Report};
use crate::policy::{
    Class, Defaults, Extent, Permissions, Policy, Rule,
    expand::{Merged, Placed},
};
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::image::{MAX_BUCKET_LEN, MAX_LEN, MAX_PORT_BUCKET_LEN};
use dsi_engine::permission::ASSOCIATE;
use dsi_engine::{NetworkPermission, ScId};

/// The most ranges of ports of one source and target. A hash bucket has room for several such pairs.
pub(crate) const MAX_PORT_RANGES: usize = MAX_PORT_BUCKET_LEN as usize / 4;
/// The most combinations of a network and a range of ports that broad rules may give a node's packet filter.
pub(crate) const MAX_OPENINGS: usize = 1_000_000;
/// The most bytes that are expanded. Repeated permissions are dropped afterwards, so such a policy may still fit.
const MOST_EXPANDED: u128 = 2 * MAX_LEN as u128;

/// The error for the first rule that gives one source and target more port ranges than the kernel scans.
pub(super) fn crowded(policy: &Policy, rules: &[&Rule]) -> Option<Report> {
    let mut placed: [Merged<Placed>; 2] = Default::default();
    for rule in rules.iter().filter(|rule| !rule.body.is_broad()) {
        rule.body.pieces(|piece| {
            if let Some(place) = piece.place {
                let piece = stored(rule, piece);
                let placed = &mut placed[usize::from(piece.class == Class::Protocol)];
                placed.add_placed(&piece.ends, &place, piece.permissions, rule.number());
            }
        });
    }
    placed.into_iter().find_map(|it| fullest(policy, it))
}

fn fullest(policy: &Policy, placed: Merged<Placed>) -> Option<Report> {
    let limit = match policy.defaults {
        Defaults::Former => MAX_BUCKET_LEN as usize,
        Defaults::Safe => MAX_PORT_RANGES,
    };
    let mut entries = placed.entries(Placed::words);
    let pair = |(placed, ..): &(Placed, Permissions, u32)| (placed.tuple, placed.network);
    entries.sort_unstable_by_key(|entry| (pair(entry), entry.2 & !CONDITIONAL));
    let (placed, _, rule) = entries
        .chunk_by(|a, b| pair(a) == pair(b))
        .filter_map(|same| same.get(limit))
        .min_by_key(|(.., rule)| rule & !CONDITIONAL)?;
    let names = policy.names();
    let message = format!(
        "with this rule, {} -> {} has more than {limit} port ranges",
        names.spell_context(placed.tuple.source.0),
        names.spell_context(placed.tuple.target.0)
    );
    let help = "join the pair's rules into one, where adjacent ports count once, and use ranges like 8000-8099";
    let problem = Problem::new("too-many-ports", message, help);
    let rule = policy.rule(rule & !CONDITIONAL)?;
    Some(problem.at(rule.span.clone()))
}

/// The error for the first broad rule that gives a packet filter too many networks. The boot guard lists the rules of `default`,
/// and a closed perimeter the grants of all zones.
pub(super) fn oversized_filter(policy: &Policy) -> Option<Report> {
    let mut count = 0;
    let rule = policy.rules.iter().find(|rule| {
        if rule.body.is_broad() {
            rule.body.pieces(|piece| {
                let Permissions { grant, deny } = piece.permissions;
                let ends = &piece.ends;
                let is_of_default =
                    ends.source.contains(ScId::DEFAULT) || ends.target.contains(ScId::DEFAULT);
                let bits = if is_of_default {
                    grant | deny
                } else if policy.perimeter {
                    grant
                } else {
                    0
                };
                let answers = NetworkPermission::Receive.bit() | ASSOCIATE;
                if bits != 0 && (ends.source.is_outside() || bits & answers != 0) {
                    count += piece.networks().len();
                }
            });
        }
        count > MAX_OPENINGS
    })?;
    let message = format!(
        "with this rule, a node's packet filter has {count} combinations of a network and a range of ports, and the limit is {MAX_OPENINGS}"
    );
    let help = "merge ports into ranges like 8000-8099, or addresses into networks";
    Some(Problem::new("too-many-entries", message, help).at(rule.span.clone()))
}

/// The total of [`Extent::bytes`] for some rules.
#[derive(Debug, Default)]
pub(crate) struct Size([u128; 2]);

impl Size {
    /// Adds a rule or a piece of it, and returns an error if the image has no room for it. A few lines with groups or
    /// lists can expand beyond any memory, so this is checked before anything is expanded.
    #[inline]
    pub(crate) fn add(&mut self, rule: &Rule, extent: &Extent) -> Option<Report> {
        self.0 = [0, 1].map(|n| self.0[n].saturating_add(extent.bytes[n]));
        let bytes = self.0.into_iter().find(|it| *it > MOST_EXPANDED)?;
        let factors = extent.factors.into_iter();
        let parts = factors.clone().filter(|factor| *factor > 1);
        let parts = Vec::from_iter(parts.map(|factor| factor.to_string()));
        let combinations = factors.fold(1, |all: u128, it| all.saturating_mul(it.into()));
        let product = match parts.as_slice() {
            [] | [_] => combinations.to_string(),
            parts => format!("{} = {combinations}", parts.join(" x ")),
        };
        let message = format!(
            "the rule expands to {product} combinations, which would grow the image to {bytes} bytes"
        );
        let help = format!(
            "the limit is {MAX_LEN} bytes; name fewer zones or nodes, or omit the nodes where any node \
             is acceptable",
        );
        Some(Problem::new("too-many-entries", message, help).at(rule.span.clone()))
    }

    /// Takes away a rule that was added.
    pub(crate) fn remove(&mut self, extent: &Extent) {
        self.0 = [0, 1].map(|n| self.0[n] - extent.bytes[n]);
    }
}
