// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Incremental parsing: parses a changed document and reuses the rules whose text is unchanged.
//!
//! **Invariant.** The result is always that of [`parse`](crate::parse()). Otherwise a signer could show one text and
//! have another enforced. So this module trusts no edit, parses no XML itself and reports no error. When in doubt, it
//! parses the whole document.
//!
//! A *cut* extends from the `<` of one rule of the previous document to the `<` of a later one, its *anchor*. It
//! consists of whole rules, comments and white space. Where the new document has the same bytes, they are removed, and
//! the ordinary reader parses the rest. If a rule then starts exactly where a cut was, the XML parser is between two
//! children of `<rules>` at that point. It would parse the cut as before and be in the same state after it. The cut's
//! rules therefore keep their meaning if their [`Setting`] is the same. Limits and checks that cover the whole document
//! are applied again.
//!
//! Only children of `<rules>` in UTF-8 are cut. The short form is interleaved with declarations and is always parsed
//! again. A document with rules or sets that a [`Dsp`] cannot hold is parsed whole.

use super::document::{Draft, Edition, Setting, checked, draft};
use super::reader::Declared;
use crate::Document;
use crate::bloom::BloomFilter;
use crate::check;
use crate::diagnostics::{Collector, Diagnostics, Id, Position};
use crate::input::encoding;
use crate::input::files::{self, File};
use crate::input::xml::Tally;
use crate::language::MAX_SOURCE_LEN;
use crate::policy::{Dsp, Files, Rule, RuleBody, View};
use dsi_engine::{Condition, ScId};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::ops::Range;

/// The placeholder in a slot of the rule list until a rule is moved there.
const VACANT: Rule = Rule {
    id: 0,
    part: 0,
    xml_id: None,
    comment: None,
    line: 0,
    column: 0,
    span: 0..0,
    condition: Condition::NONE,
    encrypted: false,
    body: RuleBody::SocketLabel {
        protocol: 0,
        first: 0,
        last: 0,
        new: ScId::DEFAULT,
    },
};

/// A document's model, with the state needed to parse its next version incrementally.
#[derive(Debug)]
pub struct IncrementalParser {
    document: Document,
    edition: Edition,
    setting: Setting,
    /// The counts toward the XML limits, for each file.
    tallies: Vec<Tally>,
    /// Bytes of the document.
    len: usize,
    partial: bool,
}

impl IncrementalParser {
    /// Reads and checks a document, as [`parse`](crate::parse()) does.
    pub fn new(name: &str, bytes: &[u8]) -> Result<Self, Diagnostics> {
        Self::first(name, bytes, Edition::Released)
    }

    /// Reads and checks a document, as [`Document::parse`] does. The later ones may have file rules too.
    pub fn of_document(name: &str, bytes: &[u8]) -> Result<Self, Diagnostics> {
        Self::first(name, bytes, Edition::Current)
    }

    fn first(name: &str, bytes: &[u8], edition: Edition) -> Result<Self, Diagnostics> {
        let mut reading = Self::whole(name, bytes, edition)?;
        reading.document.dsp.source_sha256 = Sha256::digest(bytes).into();
        Ok(reading)
    }

    /// The model of the current document, without its file rules.
    pub const fn dsp(&self) -> &Dsp {
        &self.document.dsp
    }

    /// The model of the current document.
    pub const fn document(&self) -> &Document {
        &self.document
    }

    /// Parses the next document, `bytes`, and returns the same model or errors as [`parse`](crate::parse()).
    ///
    /// Each of `edits` gives the numbers of bytes that are kept, removed and inserted; all bytes after the last edit
    /// are kept. The edits are only hints, and wrong ones cost nothing but time. The caller must guarantee that
    /// `former` is the bytes that `self` was parsed from, and that `sha256` is the hash of `bytes`.
    pub fn change(
        self,
        name: &str,
        former: &[u8],
        bytes: &[u8],
        edits: &[[u32; 3]],
        sha256: [u8; 32],
    ) -> Result<Self, Diagnostics> {
        let edition = self.edition;
        let mut reading = match self.partly(name, former, bytes, edits) {
            Some(reading) => reading,
            None => Self::whole(name, bytes, edition)?,
        };
        reading.document.dsp.source_sha256 = sha256;
        Ok(reading)
    }

    /// Whether the last parse was incremental, that is, it reused at least one rule of the previous model.
    pub const fn was_partial(&self) -> bool {
        self.partial
    }

    fn whole(name: &str, bytes: &[u8], edition: Edition) -> Result<Self, Diagnostics> {
        let (document, setting) = checked(name, bytes, edition)?;
        // Locating the packed files cannot fail, because the document has just been unpacked.
        let files = files::places(name, bytes).unwrap_or_default().into_iter();
        Ok(Self {
            document,
            edition,
            setting,
            tallies: files.map(|(_, place)| Tally::of(&bytes[place])).collect(),
            len: bytes.len(),
            partial: false,
        })
    }

    /// Parses incrementally; `None` if the whole document must be parsed.
    fn partly(self, name: &str, former: &[u8], bytes: &[u8], edits: &[[u32; 3]]) -> Option<Self> {
        // A cut would lose the scopes of its rules.
        let has_sets = !self.document.sets.is_empty();
        if former.len() != self.len || bytes.len() > MAX_SOURCE_LEN || has_sets {
            return None;
        }
        let (old, new) = (Packed::of(name, former)?, Packed::of(name, bytes)?);
        let mut cuts = cuts(&self.document.dsp.rules, &old, &new, edits)?;
        let mut rest = Rest::read(name, &new, &cuts, self.edition)?;
        if rest.anchors.contains(&None) {
            // No rule starts where some cuts were, as when their rules are now commented out. Parses again with the
            // text of those cuts included.
            let mut anchors = rest.anchors.iter();
            cuts.retain(|_| anchors.next().is_some_and(Option::is_some));
            rest = Rest::read(name, &new, &cuts, self.edition)?;
        }
        let Rest {
            mut dsp,
            files,
            mut setting,
            mut tallies,
            anchors,
        } = rest;
        let anchors: Vec<usize> = anchors.into_iter().collect::<Option<_>>()?;

        for cuts in cuts.chunk_by(|a, b| a.file == b.file) {
            let file = cuts[0].file;
            if self.setting.namespaces.get(file)? != setting.namespaces.get(file)? {
                return None;
            }
            let gone = old.without(file, cuts.iter().map(|cut| &cut.old));
            let kept = self.tallies.get(file)?.minus(Tally::of(&gone));
            tallies[file] = tallies[file].plus(kept?);
        }
        if !Tally::are_within_bounds(&tallies) {
            return None;
        }

        let mut read = std::mem::take(&mut dsp.rules);
        let moves = place(&self.document.dsp.rules, &mut read, &cuts, &anchors);
        take_uses(self.setting.declared, &mut setting.declared, &read, &moves)?;
        setting.declared.mark_used(&mut dsp);
        place_declarations(&mut dsp, &cuts);
        dsp.rules = self.document.dsp.rules;
        let suspects = splice(&mut dsp.rules, read, &moves)?;
        let mut faults = Collector::default();
        let suspects = suspects.iter().map(|n| &dsp.rules[*n]);
        check::expanded(View::of(&dsp), suspects, &mut faults);
        check::files::errors(&dsp, &files, &mut faults);
        faults.is_empty().then_some(Self {
            document: Document {
                files,
                ..dsp.into()
            },
            edition: self.edition,
            setting,
            tallies,
            len: bytes.len(),
            partial: true,
        })
    }
}

/// The bytes of a document, and its files in them.
struct Packed<'b> {
    bytes: &'b [u8],
    files: Vec<(&'b str, Range<usize>)>,
    /// The span offset of each file's start in the [`Source`](crate::Source), which has one byte between two files.
    bases: Vec<usize>,
}

impl<'b> Packed<'b> {
    fn of(name: &'b str, bytes: &'b [u8]) -> Option<Self> {
        let files = files::places(name, bytes).ok()?;
        // Spans are offsets in the text, and cuts are made in the bytes.
        let mut places = files.iter().map(|(_, place)| place.clone());
        places
            .all(|place| encoding::is_utf8(&bytes[place]))
            .then_some(())?;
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
    fn without<'r>(&self, file: usize, ranges: impl Iterator<Item = &'r Range<usize>>) -> Vec<u8> {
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
struct Cut {
    file: usize,
    /// The indexes of the cut's rules in the previous model; the anchor is the next rule.
    rules: Range<usize>,
    /// The cut's range in the previous document's bytes.
    old: Range<usize>,
    /// The cut's range in the new document's bytes.
    new: Range<usize>,
    /// The span offset of the cut's start in the new document.
    start: usize,
}

/// The cuts that the edits suggest and that the bytes confirm, ascending and disjoint in both documents.
fn cuts(
    rules: &[Rule],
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
            // A file has one `<rules>`, so its rules of the long form are adjacent.
            let short = |rule: &&Rule| rule.body.is_short();
            let stay = rules.get(first..behind).unwrap_or_default();
            let first = first + stay.iter().take_while(short).count();
            let behind = behind - stay.iter().rev().take_while(short).count();
            if first + 1 >= behind {
                continue;
            }
            let begin = |n: usize| place.start + (rules[n].span.start - 1 - base);
            let was = begin(first)..begin(behind - 1);
            let is = to.checked_add(was.start - from)?..to.checked_add(was.end - from)?;
            if let Some((_, place)) = new.files.get(file)
                && place.start <= is.start
                && is.end <= place.end
                && old.bytes[was.clone()] == new.bytes[is.clone()]
            {
                cuts.push(Cut {
                    file,
                    rules: first..behind - 1,
                    start: new.bases[file] + (is.start - place.start),
                    old: was,
                    new: is,
                });
            }
        }
        from = end.checked_add(go)?;
        to = to.checked_add(stay)?.checked_add(come)?;
    }
    Some(cuts)
}

/// The span offset of each cut in the document with all cuts removed.
fn seams(cuts: &[Cut]) -> impl Iterator<Item = usize> {
    cuts.iter().scan(0, |taken, cut| {
        Some(cut.start - std::mem::replace(taken, *taken + cut.new.len()))
    })
}

/// The result of parsing a document without its cuts.
struct Rest {
    dsp: Dsp,
    files: Files,
    setting: Setting,
    tallies: Vec<Tally>,
    /// For each cut, the index of the rule that starts where the cut was.
    anchors: Vec<Option<usize>>,
}

impl Rest {
    /// Parses the document without its cuts. `None` if that has an error or exceeds a [`Dsp`], or if nothing was cut.
    fn read(name: &str, new: &Packed<'_>, cuts: &[Cut], edition: Edition) -> Option<Self> {
        if cuts.is_empty() {
            return None;
        }
        let files = new.files.iter().enumerate().map(|(file, (name, _))| {
            let own = cuts[cuts.partition_point(|cut| cut.file < file)..].iter();
            let own = own.take_while(|cut| cut.file == file);
            File {
                name: (*name).to_owned(),
                bytes: new.without(file, own.map(|cut| &cut.new)),
            }
        });
        let files: Vec<File> = files.collect();
        let Draft {
            document,
            setting,
            faults,
            ..
        } = draft(name, &files, edition).ok()?;
        let Document {
            dsp,
            files: file_rules,
            ..
        } = document.filter(|it| faults.is_empty() && !it.exceeds_dsp())?;
        let anchors = seams(cuts).map(|seam| {
            let found = dsp
                .rules
                .binary_search_by_key(&(seam + 1), |rule| rule.span.start);
            found.ok().filter(|n| !dsp.rules[*n].body.is_short())
        });
        Some(Self {
            anchors: anchors.collect(),
            tallies: files.iter().map(|file| Tally::of(&file.bytes)).collect(),
            dsp,
            files: file_rules,
            setting,
        })
    }
}

/// The position of a rule in the rule list and in the text.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Spot {
    /// The index in the rule list, from 0.
    index: usize,
    offset: usize,
    position: Position,
}

impl Spot {
    const fn of(rule: &Rule) -> Self {
        Self {
            index: rule.id as usize - 1,
            offset: rule.span.start,
            position: Position {
                line: rule.line,
                column: rule.column,
            },
        }
    }

    const fn give(self, rule: &mut Rule) {
        // A document has fewer rules than bytes, and those are bounded far below 2^32.
        rule.id = self.index as u32 + 1;
        rule.span = self.offset..self.offset + (rule.span.end - rule.span.start);
        (rule.line, rule.column) = (self.position.line, self.position.column);
    }
}

/// The displacement of a piece of text that begins with a rule.
#[derive(Clone, Copy)]
struct Shift {
    file: usize,
    from: Spot,
    to: Spot,
}

impl Shift {
    /// The new position of a rule in the displaced text.
    fn of(&self, rule: &Rule) -> Spot {
        let (from, to, was) = (self.from, self.to, Spot::of(rule));
        let mut position = was.position;
        // Each file counts its own lines, and each line its own columns.
        if rule.part == self.file {
            if position.line == from.position.line {
                position.column = position.column - from.position.column + to.position.column;
            }
            position.line = position.line - from.position.line + to.position.line;
        }
        Spot {
            index: was.index - from.index + to.index,
            offset: was.offset - from.offset + to.offset,
            position,
        }
    }
}

/// The indexes of a cut's rules in the previous model, and their displacement.
type Move = (Range<usize>, Shift);

/// Gives the newly parsed rules their positions in the whole document, and returns where the cuts' rules move.
fn place(former: &[Rule], read: &mut [Rule], cuts: &[Cut], anchors: &[usize]) -> Vec<Move> {
    let mut moves = Vec::new();
    let mut cuts = cuts.iter().zip(anchors).peekable();
    // The displacement of the text after the last cut so far.
    let mut behind: Option<Shift> = None;
    for (n, rule) in read.iter_mut().enumerate() {
        let mut spot = behind.map_or(Spot::of(rule), |shift| shift.of(rule));
        while let Some((cut, _)) = cuts.next_if(|(_, anchor)| **anchor == n) {
            // The cut begins where its anchor was found in the shortened text.
            let shift = Shift {
                file: cut.file,
                from: Spot::of(&former[cut.rules.start]),
                to: spot,
            };
            spot = shift.of(&former[cut.rules.end]);
            moves.push((cut.rules.clone(), shift));
            behind = Some(Shift {
                file: cut.file,
                from: Spot::of(rule),
                to: spot,
            });
        }
        spot.give(rule);
    }
    moves
}

/// Gives the declarations their spans in the whole document. No cut lies within a declaration.
fn place_declarations(dsp: &mut Dsp, cuts: &[Cut]) {
    let seams: Vec<usize> = seams(cuts).collect();
    let contexts = dsp.contexts.iter_mut().map(|context| &mut context.span);
    let spans = contexts
        .chain(dsp.groups.iter_mut().map(|group| &mut group.span))
        .chain(dsp.node_groups.iter_mut().map(|group| &mut group.span))
        .chain(dsp.parts.iter_mut().map(|part| &mut part.span));
    for span in spans {
        let passed = seams.partition_point(|seam| *seam <= span.start);
        if let Some(n) = passed.checked_sub(1) {
            let taken = cuts[n].start + cuts[n].new.len() - seams[n];
            *span = span.start + taken..span.end + taken;
        }
    }
}

/// Adds the uses of names in the cuts' rules to those in the newly parsed rules. `None` if a name or number in a cut
/// may have changed its meaning.
fn take_uses(old: Declared, new: &mut Declared, read: &[Rule], moves: &[Move]) -> Option<()> {
    if !new.numbered().covers(&old.numbered()) {
        return None;
    }
    for user in new.used.values_mut().flatten().filter(|user| **user != 0) {
        *user = read[*user as usize - 1].id;
    }
    for ((id, name), mut users) in old.used {
        users.retain_mut(|user| {
            let kept = (*user as usize).checked_sub(1).and_then(|index| {
                let (rules, shift) =
                    moves.get(moves.partition_point(|(rules, _)| rules.end <= index))?;
                Some(index.checked_sub(rules.start)? + shift.to.index)
            });
            kept.map(|index| *user = index as u32 + 1).is_some()
        });
        if users.is_empty() {
            continue;
        }
        let same = match id {
            Id::ScId => old.zones_of.get(&name)? == new.zones_of.get(&name)?,
            Id::SnId => old.nodes_of.get(&name)? == new.nodes_of.get(&name)?,
        };
        if !same {
            return None;
        }
        let all = new.used.entry((id, name)).or_default();
        users.append(all);
        *all = users;
    }
    Some(())
}

/// Builds the new rule list in place, because the rules are too many to copy. Returns the ascending indexes of the
/// rules that may contradict another; two unchanged rules cannot, as they did not before. `None` if an `id` is
/// repeated, or the rules are too large. It makes one pass, because fetching the rules from memory takes most of the
/// time.
fn splice(rules: &mut Vec<Rule>, read: Vec<Rule>, moves: &[Move]) -> Option<Vec<usize>> {
    let len = read.len() + moves.iter().map(|(rules, _)| rules.len()).sum::<usize>();
    rules.resize(len.max(rules.len()), VACANT);
    let mut topics = BloomFilter::new(read.len());
    let mut ids = BTreeSet::new();
    let mut suspects = Vec::new();
    let mut size = check::Size::default();
    for rule in &read {
        size.admits(&rule.body).then_some(())?;
        topics.add(check::topic(&rule.body));
        ids.extend(rule.xml_id.as_deref().map(|id| (rule.part, id)));
        suspects.push(Spot::of(rule).index);
    }
    let mut put = |n: usize, shift: &Shift| {
        let rule = &mut rules[n];
        let spot = shift.of(rule);
        if let Some(id) = &rule.xml_id
            && ids.contains(&(rule.part, id))
        {
            return None;
        }
        size.admits(&rule.body).then_some(())?;
        if topics.may_have(check::topic(&rule.body)) {
            suspects.push(spot.index);
        }
        if shift.from != shift.to {
            spot.give(rule);
        }
        if spot.index != n {
            rules.swap(n, spot.index);
        }
        Some(())
    };
    // When the reused rules are moved in this order, no rule overwrites a rule that has yet to move.
    let goes_back = |(_, shift): &&Move| shift.to.index <= shift.from.index;
    for (places, shift) in moves.iter().filter(goes_back) {
        places.clone().try_for_each(|n| put(n, shift))?;
    }
    for (places, shift) in moves.iter().rev().filter(|one| !goes_back(one)) {
        places.clone().rev().try_for_each(|n| put(n, shift))?;
    }
    for rule in read {
        let index = Spot::of(&rule).index;
        rules[index] = rule;
    }
    rules.truncate(len);
    suspects.sort_unstable();
    Some(suspects)
}
