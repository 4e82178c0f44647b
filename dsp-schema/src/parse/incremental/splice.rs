// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Joins the rules of the cuts with those that were parsed again, and gives all their places in the whole document.

use super::cuts::{Cut, seams};
use crate::bloom::BloomFilter;
use crate::check::{Size, topics};
use crate::diagnostics::Position;
use crate::language::MAX_GROUPED;
use crate::parse::reader::Declared;
use crate::policy::{Body, Policy, ProgramDigest, Rule};
use dsi_engine::ScId;
use std::collections::BTreeSet;
use std::ops::Range;

/// The placeholder in a slot of the rule list until a rule is moved there.
const VACANT: Rule = Rule::of(Body::Program {
    zone: ScId::DEFAULT,
    sha256: ProgramDigest([0; 32]),
});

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

/// The newly parsed rules at their positions in the whole document, and where the cuts' rules move.
pub(super) struct Placed {
    read: Vec<Rule>,
    /// The file rules, which have no numbers yet.
    file_rules: Vec<Rule>,
    moves: Vec<Move>,
}

/// Finds the positions of all rules. `former` are the previous model's.
pub(super) fn place(
    former: &[Rule],
    mut read: Vec<Rule>,
    mut file_rules: Vec<Rule>,
    cuts: &[Cut],
    anchors: &[usize],
) -> Placed {
    let mut moves = Vec::new();
    let mut cuts = cuts.iter().zip(anchors).peekable();
    // The displacement of the text after each cut so far.
    let mut behind: Vec<Shift> = Vec::new();
    for (n, rule) in read.iter_mut().enumerate() {
        let mut spot = behind.last().map_or(Spot::of(rule), |shift| shift.of(rule));
        while let Some((cut, _)) = cuts.next_if(|(_, anchor)| **anchor == n) {
            // The cut begins where its anchor was found in the shortened text.
            let shift = Shift {
                file: cut.file,
                from: Spot::of(&former[cut.rules.start]),
                to: spot,
            };
            spot = shift.of(&former[cut.rules.end]);
            moves.push((cut.rules.clone(), shift));
            behind.push(Shift {
                file: cut.file,
                from: Spot::of(rule),
                to: spot,
            });
        }
        spot.give(rule);
    }
    for rule in &mut file_rules {
        let passed = behind.partition_point(|shift| shift.from.offset < rule.span.start);
        let Some(shift) = behind[..passed].last() else {
            continue;
        };
        shift.of(rule).give(rule);
        if let Body::Files { paths, .. } = &mut rule.body {
            for path in paths {
                let separator = path.separator.iter_mut().map(|(_, span)| span);
                for span in separator.chain([&mut path.span]) {
                    let start = span.start - shift.from.offset + shift.to.offset;
                    *span = start..start + span.len();
                }
            }
        }
    }
    Placed {
        read,
        file_rules,
        moves,
    }
}

/// Gives the declarations and borders their offsets in the whole document. No cut lies within a declaration.
pub(super) fn place_declarations(policy: &mut Policy, borders: &mut [usize], cuts: &[Cut]) {
    let seams: Vec<usize> = seams(cuts).collect();
    // The bytes that were cut before an offset. An element that ends at a seam lies before that cut.
    let taken = |at: usize| {
        let last = seams.partition_point(|seam| *seam < at).checked_sub(1);
        last.map_or(0, |n| cuts[n].start + cuts[n].new.len() - seams[n])
    };
    let contexts = policy.contexts.iter_mut().map(|context| &mut context.span);
    let spans = contexts
        .chain(policy.groups.iter_mut().map(|group| &mut group.span))
        .chain(policy.node_groups.iter_mut().map(|group| &mut group.span))
        .chain(policy.sets.addresses.values_mut().map(|set| &mut set.span))
        .chain(policy.sets.ports.values_mut().map(|set| &mut set.span))
        .chain(policy.parts.iter_mut().map(|part| &mut part.span));
    for span in spans {
        let taken = taken(span.start);
        *span = span.start + taken..span.end + taken;
    }
    for border in borders {
        *border += taken(*border);
    }
}

/// Adds the uses of names in the cuts' rules to those in the newly parsed rules. `None` if a name or number in a cut
/// may have changed its meaning, or if too many members may have been copied.
pub(super) fn take_uses(mut old: Declared, new: &mut Declared, placed: &Placed) -> Option<()> {
    let Placed { read, moves, .. } = placed;
    // The cuts have copied no more than the whole previous document did.
    new.copied += old.copied;
    if new.copied > MAX_GROUPED || !new.numbered().covers(&old.numbered()) {
        return None;
    }
    for user in new.used.values_mut().flatten().filter(|user| **user != 0) {
        *user = read[*user as usize - 1].id;
    }
    for ((kind, name), mut users) in std::mem::take(&mut old.used) {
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
        if !old.agrees(new, kind, &name) {
            return None;
        }
        let all = new.used.entry((kind, name)).or_default();
        users.append(all);
        *all = users;
    }
    Some(())
}

/// Builds the new rule list in place, because the rules are too many to copy, and updates their `size`. `None` if an
/// `id` is repeated, or the rules are too large. It makes one pass, because fetching the rules from memory takes most of
/// the time.
///
/// Returns the ascending indexes of the rules to check: the newly parsed ones, and those that share a topic with one
/// that has come or gone. A rule that has gone matters because later rules may have repeated it, and now need entries.
pub(super) fn splice(rules: &mut Vec<Rule>, placed: Placed, size: &mut Size) -> Option<Vec<usize>> {
    let Placed {
        read,
        file_rules,
        moves,
    } = placed;
    let (mut changed, mut next) = (Vec::new(), 0);
    let kept = moves.iter().map(|(places, _)| places.clone());
    for places in kept.chain(std::iter::once(rules.len()..rules.len())) {
        for gone in &rules[next..places.start] {
            size.remove(&gone.extent());
            topics(&gone.body, |topic| changed.push(topic));
        }
        next = places.end;
    }
    let mut suspects = Vec::new();
    for rule in &read {
        size.add(rule, &rule.extent()).is_none().then_some(())?;
        topics(&rule.body, |topic| changed.push(topic));
        suspects.push(Spot::of(rule).index);
    }
    let mut filter = BloomFilter::new(changed.len());
    for topic in changed {
        filter.add(topic);
    }
    let ids = read.iter().chain(&file_rules);
    let ids =
        BTreeSet::from_iter(ids.filter_map(|rule| Some((rule.part, rule.xml_id.as_deref()?))));

    let len = read.len() + moves.iter().map(|(rules, _)| rules.len()).sum::<usize>();
    rules.resize(len.max(rules.len()), VACANT);
    let mut put = |n: usize, shift: &Shift| {
        let rule = &mut rules[n];
        let spot = shift.of(rule);
        if rule
            .xml_id
            .as_deref()
            .is_some_and(|id| ids.contains(&(rule.part, id)))
        {
            return None;
        }
        let mut is_suspect = false;
        topics(&rule.body, |topic| is_suspect |= filter.may_have(topic));
        if is_suspect {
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
    // A document has fewer rules than bytes, and those are bounded far below 2^32.
    let numbered = (len as u32 + 1..).zip(file_rules);
    rules.extend(numbered.map(|(id, rule)| Rule { id, ..rule }));
    suspects.sort_unstable();
    Some(suspects)
}
