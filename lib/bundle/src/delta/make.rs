//! The sender's side: computes the delta between two policies. It can take seconds for a million rules, but never
//! quadratic time.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use dsi_api::v1::{PolicyDelta, SectionDelta};
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::image::{BROAD_ENTRIES, MAGIC_SAFE_DEFAULTS, body, header};
use gix_imara_diff::{Algorithm, Diff, InternedInput, Token};

use super::apply::{Descriptor, apply, section_of, word};
use super::parts::Parts;
use crate::limits::MAX_SOURCE;

/// A line of a policy source with more bytes than this is compared tag by tag, and such a tag word by word.
const LONG_PIECE: usize = 1024;

/// The sections of broad rules are compared in pieces of this many bytes, which hold an anchor or an address.
const SECTION_PIECE: usize = 16;

/// The maximum number of rules, or of pieces of a source or section, that are compared for a delta.
const MAX_PIECES: usize = 1 << 20;

/// The diff algorithm: Myers' with git's heuristics, which give up on a minimal diff where it is expensive. For n
/// pieces it takes O(n) steps if pieces have changed, and O(n * sqrt(n)) if they have moved, which is a minute at
/// [`MAX_PIECES`]. The patience-style algorithms scan the whole remainder for each common piece, which is quadratic
/// if every second rule has changed.
const ALGORITHM: Algorithm = Algorithm::Myers;

/// The delta from `base` to `new`; `None` if none can be found. The delta is checked by applying it and comparing every byte.
pub fn make(base: Parts<'_>, new: Parts<'_>) -> Option<PolicyDelta> {
    if base.source.len().max(new.source.len()) > MAX_SOURCE {
        return None;
    }
    let sections = word(new.image, header::SECTIONS)? as usize;
    let header = new.image.get(..body(sections))?;
    let mut rules = InternedInput::default();
    rules.update_before(rules_of(base)?.into_iter());
    rules.update_after(rules_of(new)?.into_iter());
    let changes = Diff::compute(ALGORITHM, &rules);
    let mut behind = 0;
    let edits = changes.hunks().flat_map(|hunk| {
        let stay = hunk.before.start - behind;
        behind = hunk.before.end;
        [stay, hunk.before.len() as u32, hunk.after.len() as u32]
    });
    let (source, added_source) = edits_of_source(base.source, new.source)?;
    let delta = PolicyDelta {
        version: new.version,
        base_version: base.version,
        header: header.to_vec().into(),
        rules: edits.collect(),
        sections: section_deltas(base.image, new.image, &changes)?,
        source,
        added_source: added_source.into(),
        signature: new.signature.to_vec().into(),
    };
    let made = apply(base, &delta).ok()?;
    (made.image == new.image && made.source == new.source).then_some(delta)
}

/// For each rule, a hash of its entries that does not depend on the rule's id.
fn rules_of(policy: Parts<'_>) -> Option<Vec<u64>> {
    let rules = word(policy.image, header::RULES)? as usize;
    // Every rule takes space in the image or the source. A corrupt rule count must not cost more memory than their
    // length justifies.
    if rules > MAX_PIECES || rules > policy.image.len().saturating_add(policy.source.len()) {
        return None;
    }
    let mut numbers = vec![0_u64; rules];
    for section in Descriptor::all(policy.image) {
        let Some(kind) = section.kind() else {
            continue;
        };
        let len = kind.entry_len();
        for entry in section.entries(policy.image, len)?.chunks_exact(len) {
            let (rest, rule) = parted(entry)?;
            let mut hasher = DefaultHasher::new();
            (section.kind, rest, rule & CONDITIONAL).hash(&mut hasher);
            let number = numbers.get_mut(index(rule)?)?;
            // Sum the hashes, because the order of a rule's entries depends on the image's hash seed.
            *number = number.wrapping_add(hasher.finish());
        }
    }
    Some(numbers)
}

/// For each section, the entries of the new rules. Where `Descriptor::kind` gives no kind, the edits of its bytes, or all of them.
fn section_deltas(base: &[u8], image: &[u8], changes: &Diff) -> Option<Vec<SectionDelta>> {
    // A release that reads no such image knows no edits of sections.
    let may_edit = image.get(..header::TOTAL_LEN) >= Some(&MAGIC_SAFE_DEFAULTS);
    let delta_of = |section: Descriptor| {
        let mut delta = SectionDelta::default();
        let [old, new] = [base, image].map(|image| section_of(image, section.kind));
        if let Some(kind) = section.kind() {
            let len = kind.entry_len();
            let mut added = Vec::new();
            for entry in section.entries(image, len)?.chunks_exact(len) {
                let (_, rule) = parted(entry)?;
                if changes.is_added(index(rule)? as u32) {
                    added.extend_from_slice(entry);
                }
            }
            delta.added = added.into();
        } else if may_edit && let Some((edits, added)) = edits_of_section(section.kind, old, new) {
            delta.edits = edits;
            delta.added = added.into();
        } else {
            delta.whole = new.to_vec().into();
        }
        Some(delta)
    };
    Descriptor::all(image).map(delta_of).collect()
}

/// The byte edits between two versions of a section; `None` if it is better sent whole. Only the sections of broad rules are
/// compared, because a small change moves or renumbers most entries of the others.
fn edits_of_section(kind: u32, old: &[u8], new: &[u8]) -> Option<(Vec<u32>, Vec<u8>)> {
    if new.is_empty() {
        return None;
    }
    if old == new {
        return Some((vec![0; 3], Vec::new()));
    }
    if kind < BROAD_ENTRIES || old.is_empty() {
        return None;
    }
    edits_of(old, new, |bytes| bytes.chunks(SECTION_PIECE))
}

/// Splits an entry into its content and its rule id.
fn parted(entry: &[u8]) -> Option<(&[u8], u32)> {
    let (rest, rule) = entry.split_last_chunk()?;
    Some((rest, u32::from_le_bytes(*rule)))
}

/// A rule's index in the sequence of rules.
fn index(rule: u32) -> Option<usize> {
    (rule & !CONDITIONAL)
        .checked_sub(1)
        .map(|index| index as usize)
}

/// The byte edits between two sources, and the bytes that they add; `None` if a source has too many pieces.
fn edits_of_source(base: &[u8], new: &[u8]) -> Option<(Vec<u32>, Vec<u8>)> {
    fn split_long<'s>(piece: &'s [u8], ends: &'static [u8]) -> impl Iterator<Item = &'s [u8]> {
        let is_long = piece.len() > LONG_PIECE;
        piece.split_inclusive(move |byte| is_long && ends.contains(byte))
    }
    edits_of(base, new, |source| {
        let lines = source.split_inclusive(|byte| *byte == b'\n');
        let tags = lines.flat_map(|line| split_long(line, b">"));
        tags.flat_map(|tag| split_long(tag, b" ,\t\r"))
    })
}

/// The same for any bytes, which `pieces` splits.
fn edits_of<'b, P: Iterator<Item = &'b [u8]>>(
    base: &'b [u8],
    new: &'b [u8],
    pieces: impl Fn(&'b [u8]) -> P,
) -> Option<(Vec<u32>, Vec<u8>)> {
    let mut input = InternedInput::default();
    input.update_before(pieces(base).take(MAX_PIECES));
    input.update_after(pieces(new).take(MAX_PIECES));
    if input.before.len().max(input.after.len()) >= MAX_PIECES {
        return None;
    }
    let len = |pieces: &[Token]| -> usize {
        let lens = pieces.iter().map(|piece| input.interner[*piece].len());
        lens.sum()
    };
    let (mut edits, mut added) = (Vec::new(), Vec::new());
    let (mut old, mut now, mut behind, mut stay) = (base, new, 0, 0);
    for hunk in Diff::compute(ALGORITHM, &input).hunks() {
        let (before, after) = (
            hunk.before.start as usize..hunk.before.end as usize,
            hunk.after.start as usize..hunk.after.end as usize,
        );
        let same = len(&input.before[behind..before.start]);
        behind = before.end;
        let (gone, rest) = old[same..].split_at(len(&input.before[before]));
        let (come, rest_now) = now[same..].split_at(len(&input.after[after]));
        (old, now) = (rest, rest_now);
        // Most of a changed line or tag is usually the same, so trim the common prefix and suffix.
        let first = alike(gone.iter(), come.iter());
        let last = alike(gone[first..].iter().rev(), come[first..].iter().rev());
        let come = &come[first..come.len() - last];
        let gone = gone.len() - first - last;
        // The casts are lossless, because the length of a source or image fits into 32 bits.
        edits.extend([stay + same + first, gone, come.len()].map(|number| number as u32));
        added.extend_from_slice(come);
        stay = last;
    }
    Some((edits, added))
}

/// The length of the common prefix of two byte sequences.
fn alike<'a>(one: impl Iterator<Item = &'a u8>, other: impl Iterator<Item = &'a u8>) -> usize {
    one.zip(other)
        .take_while(|(one, other)| one == other)
        .count()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of edits that change the sequence `0..before` into `after`.
    fn edits(before: u64, after: impl Iterator<Item = u64>) -> usize {
        let mut input = InternedInput::default();
        input.update_before(0..before);
        input.update_after(after);
        Diff::compute(ALGORITHM, &input).hunks().count()
    }

    /// A quadratic algorithm would take 10^12 steps here, and the test would run for hours.
    #[test]
    fn every_second_of_a_million_rules_is_changed_or_missing() {
        const MILLION: u64 = 1_000_000;
        let changed = (0..MILLION).map(|n| n + n % 2 * MILLION);
        assert_eq!(edits(MILLION, changed), MILLION as usize / 2);
        let missing = (0..MILLION).filter(|n| n % 2 == 0);
        assert_eq!(edits(MILLION, missing), MILLION as usize / 2);
    }

    #[test]
    fn reordered_rules_have_edits_too() {
        const MANY: u64 = 20_000;
        assert!(edits(MANY, (0..MANY).rev()) > 0);
        assert!(edits(MANY, (0..MANY).map(|n| n * 7919 % MANY)) > 0);
        assert!(edits(MANY, (0..MANY).map(|n| n ^ 1)) > 0);
    }

    #[test]
    fn source_of_more_pieces_than_are_compared_has_no_edits() {
        let most = vec![b'\n'; MAX_PIECES - 1];
        let (edits, added) = edits_of_source(&most[1..], &most).unwrap();
        assert_eq!((edits.len(), added.len()), (3, 1));
        let more = vec![b'\n'; MAX_PIECES];
        assert_eq!(edits_of_source(&more, &most), None);
        assert_eq!(edits_of_source(&most, &more), None);
    }
}
