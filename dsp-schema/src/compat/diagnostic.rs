// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! [`Diagnostic`], which [`Report`](crate::diagnostics::Report) has replaced.

use crate::diagnostics::{DiagnosticKind, Diagnostics, Related};
use std::ops::Range;

/// An error or warning, with its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// What is wrong.
    pub kind: DiagnosticKind,
    /// Range of the document's bytes.
    pub span: Range<usize>,
    /// The other locations that the diagnostic refers to.
    pub related: Vec<Related>,
}

impl Diagnostics {
    /// Iterates over the diagnostics that have a [`DiagnosticKind`]. [`Self::reports`] has all.
    pub fn iter(&self) -> impl Iterator<Item = &Diagnostic> {
        let typed = || {
            Vec::from_iter(self.reports().filter_map(|report| {
                Some(Diagnostic {
                    kind: *report.kind?,
                    span: report.span,
                    related: report.related,
                })
            }))
        };
        self.derived.get(typed).iter()
    }
}
