// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the runs of rules that two versions of a document have byte for byte.

use crate::input::{encoding, files, stored};
use crate::policy::{Body, Rule};
use std::ops::Range;

/// The bytes of a document, and its files in them.
pub(super) struct Packed<'b> {
    bytes: &'b [u8],
    pub(super) files: Vec<(&'b str, Range<usize>)>,
    /// The span offset of each file's start in the [`Source`](crate::Source), which has one byte between two files.
    bases: Vec<usize>,
}

impl<'b> Packed<'b> {
    pub(super) fn of(name: &'b str, bytes: &'b [u8]) -> Option<Self> {
        let files = files::places(name, bytes).ok()?;
        // Spans are offsets in the text, and cuts are made in the bytes.
        let mut contents = files.iter().map(|(_, place)| &bytes[place.clone()]);
        if !contents.all(|file| encoding::is_utf8(file) && stored::missing_mark(file).is_none()) {
            return None;
        }
        let bases = files.iter().scan(0, |next, (_, place)| {
            Some(std::mem::replace(next, *next + place.len() + 1))
        });
        Some(Self {
            bytes,
            bases: bases.collect(),
            files,
        })
    }

    /// A file's bytes without some ranges, which must lie within it, ascending and disjoint.
    pub(super) fn without<'r>(
        &self,
        file: usize,
        ranges: impl Iterator<Item = &'r Range<usize>>,
    ) -> Vec<u8> {
        let Range { mut start, end } = self.files[file].1;
        let mut rest = Vec::new();
        for range in ranges {
            rest.extend_from_slice(&self.bytes[start..range.start]);
            start = range.end;
        }
        rest.extend_from_slice(&self.bytes[start..end]);
        rest
    }
}

/// A run of rules that the previous and the new document have byte for byte, in the file of the same number.
pub(super) struct Cut {
    pub(super) file: usize,
    /// Whether its rules are children of the root; otherwise they are in `<rules>`.
    pub(super) is_short: bool,
    /// The indexes of the cut's rules in the previous model; the anchor is the next rule.
    pub(super) rules: Range<usize>,
    /// The cut's range in the previous document's bytes.
    pub(super) old: Range<usize>,
    /// The cut's range in the new document's bytes.
    pub(super) new: Range<usize>,
    /// The span offset of the cut's start in the new document.
    pub(super) start: usize,
}

/// Whether a rule declares nothing, and is in no declaration.
pub(super) fn is_cuttable(rule: &Rule) -> bool {
    !rule.body.is_short() || matches!(rule.body, Body::Access(_))
}

/// Splits some rules at the `borders` between them, and returns the runs that can have a cut and its anchor.
fn runs(rules: &[Rule], within: Range<usize>, borders: &[usize]) -> Vec<Range<usize>> {
    let (mut runs, mut first) = (Vec::new(), within.start);
    while first < within.end {
        let next = borders.partition_point(|at| *at < rules[first].span.start);
        let border = borders.get(next).copied().unwrap_or(usize::MAX);
        let len = rules[first..within.end].partition_point(|rule| rule.span.start <= border);
        if len > 1 && is_cuttable(&rules[first]) {
            runs.push(first..first + len);
        }
        first += len;
    }
    runs
}

/// The cuts that the edits suggest and that the bytes confirm, ascending and disjoint in both documents.
pub(super) fn cuts(
    rules: &[Rule],
    borders: &[usize],
    old: &Packed<'_>,
    new: &Packed<'_>,
    edits: &[[u32; 3]],
) -> Option<Vec<Cut>> {
    let mut cuts = Vec::new();
    let (mut from, mut to) = (0_usize, 0_usize);
    for edit in edits.iter().map(Some).chain([None]) {
        let [stay, go, come] = match edit {
            Some(edit) => edit.map(|count| count as usize),
            None => [old.bytes.len().checked_sub(from)?, 0, 0],
        };
        let end = from.checked_add(stay)?;
        let first = old.files.partition_point(|(_, place)| place.end <= from);
        let files = (first..).zip(&old.files[first..]);
        for (file, (_, place)) in files.take_while(|(_, (_, place))| place.start < end) {
            let base = old.bases[file];
            let spanned = |at: usize| base + (at.clamp(place.start, place.end) - place.start);
            // A rule's span begins after its `<`. The element name of the rule after the cut, and the byte that ends
            // that name, must be unchanged.
            let first = rules.partition_point(|rule| rule.span.start <= spanned(from));
            let behind = rules.partition_point(|rule| rule.span.end < spanned(end));
            let begin = |n: usize| place.start + (rules[n].span.start - 1 - base);
            for run in runs(rules, first..behind, borders) {
                let was = begin(run.start)..begin(run.end - 1);
                let is = to.checked_add(was.start - from)?..to.checked_add(was.end - from)?;
                if let Some((_, place)) = new.files.get(file)
                    && place.start <= is.start
                    && is.end <= place.end
                    && old.bytes[was.clone()] == new.bytes[is.clone()]
                {
                    cuts.push(Cut {
                        file,
                        is_short: rules[run.start].body.is_short(),
                        rules: run.start..run.end - 1,
                        start: new.bases[file] + (is.start - place.start),
                        old: was,
                        new: is,
                    });
                }
            }
        }
        from = end.checked_add(go)?;
        to = to.checked_add(stay)?.checked_add(come)?;
    }
    Some(cuts)
}

/// The span offset of each cut in the document with all cuts removed.
pub(super) fn seams(cuts: &[Cut]) -> impl Iterator<Item = usize> {
    cuts.iter().scan(0, |taken, cut| {
        Some(cut.start - std::mem::replace(taken, *taken + cut.new.len()))
    })
}
