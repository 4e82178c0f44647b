// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks that the rules fit in an image, and that no pair of zones has more port ranges than the kernel scans.

use crate::diagnostics::{DiagnosticKind, Report};
use crate::policy::expand::{Merged, Placed};
use crate::policy::names::Names;
use crate::policy::{Permissions, Rule, RuleBody, Scope, View};
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::image::{MAX_BUCKET_LEN, MAX_LEN};

/// The error for the first rule that gives one source and target more port ranges than the kernel scans.
pub(super) fn crowded(view: View<'_>, rules: &[&Rule]) -> Option<Report> {
    let mut placed = Merged::default();
    for rule in rules {
        view.pieces(rule, |piece, _| {
            if let RuleBody::NetworkPermission {
                ends,
                place: Some(place),
                permissions,
            } = &*view.stored(rule, piece)
            {
                placed.add_placed(ends, place, *permissions, view.number(rule));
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
    let names = Names::of(view.dsp);
    let kind = DiagnosticKind::TooManyPorts {
        source: names.spell_context(placed.tuple.source.0),
        target: names.spell_context(placed.tuple.target.0),
    };
    let id = rule & !CONDITIONAL;
    let rule = rules.iter().find(|rule| rule.id == id)?;
    Some(Report::of(kind, rule.span.clone()))
}

/// The total size in bytes of the image entries of some rules.
#[derive(Default)]
pub(crate) struct Size(u128);

impl Size {
    /// Adds a rule's entries, and returns whether the total still fits in an image.
    #[inline]
    pub(crate) fn admits(&mut self, body: &RuleBody) -> bool {
        self.0 += body.size(None).1;
        self.0 <= MAX_LEN as u128
    }

    /// Adds a rule or a piece of it, and returns an error if the image has no room for it. A few lines with groups or
    /// lists can expand beyond any memory, so this is checked before anything is expanded.
    #[inline]
    pub(super) fn overflow(
        &mut self,
        rule: &Rule,
        body: &RuleBody,
        path: Option<&str>,
        scope: Option<&Scope>,
    ) -> Option<Report> {
        let (factors, bytes) = body.size(path);
        let more = scope.into_iter().flat_map(Scope::factors);
        let times = |product: u128, factor: u64| product.saturating_mul(factor.into());
        self.0 = self.0.saturating_add(more.clone().fold(bytes, times));
        self.0 = self.0.saturating_add(scope.map_or(0, Scope::bytes) as u128);
        let factors = factors.into_iter().chain(more);
        (self.0 > MAX_LEN as u128).then(|| {
            let kind = DiagnosticKind::TooManyEntries {
                parts: factors.clone().filter(|factor| *factor > 1).collect(),
                combinations: factors.fold(1, times),
                bytes: self.0,
            };
            Report::of(kind, rule.span.clone())
        })
    }
}
