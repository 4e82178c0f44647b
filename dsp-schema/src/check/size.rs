// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks that the rules fit in an image, and that no pair of zones has more port ranges than the kernel scans.

use super::consent::stored;
use crate::diagnostics::{DiagnosticKind, Report};
use crate::policy::{
    Class, Extent, Permissions, Policy, Rule,
    expand::{Merged, Placed},
};
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::image::{MAX_BUCKET_LEN, MAX_LEN};

/// The error for the first rule that gives one source and target more port ranges than the kernel scans.
pub(super) fn crowded(policy: &Policy, rules: &[&Rule]) -> Option<Report> {
    let mut placed: [Merged<Placed>; 2] = Default::default();
    for rule in rules {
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
    let mut entries = placed.entries(Placed::words);
    let pair = |(placed, ..): &(Placed, Permissions, u32)| (placed.tuple, placed.network);
    entries.sort_unstable_by_key(|entry| (pair(entry), entry.2 & !CONDITIONAL));
    let (placed, _, rule) = entries
        .chunk_by(|a, b| pair(a) == pair(b))
        .filter_map(|same| same.get(MAX_BUCKET_LEN as usize))
        .min_by_key(|(.., rule)| rule & !CONDITIONAL)?;
    let names = policy.names();
    let kind = DiagnosticKind::TooManyPorts {
        source: names.spell_context(placed.tuple.source.0),
        target: names.spell_context(placed.tuple.target.0),
    };
    let rule = policy.rule(rule & !CONDITIONAL)?;
    Some(Report::of(kind, rule.span.clone()))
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
        let bytes = self.0.into_iter().find(|it| *it > MAX_LEN as u128)?;
        let factors = extent.factors.into_iter();
        let kind = DiagnosticKind::TooManyEntries {
            parts: factors.clone().filter(|factor| *factor > 1).collect(),
            combinations: factors.fold(1, |all: u128, it| all.saturating_mul(it.into())),
            bytes,
        };
        Some(Report::of(kind, rule.span.clone()))
    }

    /// Takes away a rule that was added.
    pub(crate) fn remove(&mut self, extent: &Extent) {
        self.0 = [0, 1].map(|n| self.0[n] - extent.bytes[n]);
    }
}
