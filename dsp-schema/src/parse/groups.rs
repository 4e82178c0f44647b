// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Expands nested groups into sets of zones or nodes. A group may be declared before its members, so all groups are
//! read before the first is expanded. Nothing here recurses.

use super::elements::Value;
use super::reader::Reader;
use super::values::{Numeral, is_name, numeral};
use crate::diagnostics::{Id, Problem, Report, shown};
use crate::language::{MAX_GROUPED, UNSELECTED};
use crate::policy::{Nodes, Zones};
use dsi_engine::ScId;
use roxmltree::Node;
use std::collections::{HashMap, HashSet};
use std::ops::Range;

/// The most names that an error lists for a cycle. There may be as many cycles as words, each as long as the number of
/// groups.
const MAX_CYCLE: usize = 16;

/// Ranges of ScIDs or SnIDs, each as its first and last number.
type Runs = Vec<(u32, u32)>;

/// A member as it was written, before names are looked up.
pub(super) enum Member {
    Run(u32, u32),
    /// Any declared name, or `default` among zones.
    Named,
}

/// A group as it was written.
pub(super) struct Written {
    pub(super) name: Value,
    members: Vec<(Member, Value)>,
}

impl Reader<'_> {
    /// Reads a `<group>`; its members are looked up later.
    pub(super) fn group(&mut self, id: Id, node: Node<'_, '_>) -> Option<Written> {
        self.attributes(node, &["name"]);
        let name = self
            .required_attribute(node, "name")
            .and_then(|name| self.name(name));
        let value = self.list(node)?;
        let mut members = Vec::new();
        let mut whole = true;
        // A member that is repeated in a group adds nothing, and is skipped so that it is not expanded again.
        let mut had = HashSet::new();
        for (word, span) in self.words(&value) {
            if !had.insert(word) {
                continue;
            }
            let value = Value {
                text: word.to_owned(),
                span,
            };
            match self.member(id, &value) {
                Some(member) => members.push((member, value)),
                None => whole = false,
            }
        }
        let name = name?;
        self.not_reserved(id, &name)?;
        whole.then_some(Written { name, members })
    }

    fn member(&mut self, id: Id, value: &Value) -> Option<Member> {
        if let Some((first, last)) = range_of(&value.text) {
            let (first, last) = self.bounds(id, first, last, value)?;
            return Some(Member::Run(first, last));
        }
        match numeral(&value.text) {
            Numeral::Not if is_name(&value.text) || value.text == UNSELECTED => Some(Member::Named),
            Numeral::Not => {
                let found = shown(&value.text);
                self.none(Problem::bad_id(id, &found), value.span.clone())
            }
            Numeral::Number(found @ 0..=1) if id == Id::ScId => {
                self.none(Problem::reserved_scid(found), value.span.clone())
            }
            number => {
                let number = self.in_range(id, number, value)?;
                Some(Member::Run(number, number))
            }
        }
    }

    /// First and last of a range of ScIDs or SnIDs.
    pub(super) fn bounds(
        &mut self,
        id: Id,
        first: &str,
        last: &str,
        value: &Value,
    ) -> Option<(u32, u32)> {
        let mut bound = |text: &str| match numeral(text) {
            Numeral::Number(found @ 0..=1) if id == Id::ScId => {
                self.none(Problem::reserved_scid(found), value.span.clone())
            }
            number => self.in_range(id, number, value),
        };
        let (first, last) = (bound(first), bound(last));
        let (first, last) = (first?, last?);
        if first > last {
            return self.none(Problem::range_reversed(first, last), value.span.clone());
        }
        Some((first, last))
    }

    /// The zones of each group, in document order. Reports groups that contain themselves.
    pub(super) fn open_zones(&mut self, groups: &[Written]) -> Vec<Option<Zones>> {
        let runs = self.open(Id::ScId, groups);
        runs.into_iter().map(|runs| runs.map(Zones::of)).collect()
    }

    /// The nodes of each group, in document order.
    pub(super) fn open_nodes(&mut self, groups: &[Written]) -> Vec<Option<Nodes>> {
        let runs = self.open(Id::SnId, groups);
        runs.into_iter().map(|runs| runs.map(Nodes::of)).collect()
    }

    fn open(&mut self, id: Id, groups: &[Written]) -> Vec<Option<Runs>> {
        let of: HashMap<&str, usize> = groups
            .iter()
            .enumerate()
            .rev()
            .map(|(n, group)| (group.name.text.as_str(), n))
            .collect();
        let declared = match id {
            Id::ScId => self.declared.numbered(),
            Id::SnId => Zones::of(Vec::new()),
        };
        let mut opened: Vec<State> = groups.iter().map(|_| State::New).collect();
        // Ranges are counted as they are copied, so that an oversized document is refused before it uses more memory or
        // time.
        let mut copied = 0_usize;
        for start in 0..groups.len() {
            // The stack of groups that are being expanded, each with the index of its next member.
            let mut path: Vec<(usize, usize, Runs)> = Vec::new();
            if matches!(opened[start], State::New) {
                opened[start] = State::Open(0);
                path.push((start, 0, Vec::new()));
            }
            while let Some((n, next, mut runs)) = path.pop() {
                let Some((member, value)) = groups[n].members.get(next) else {
                    // Merges the ranges at once, so that repetitions take no memory.
                    opened[n] = State::Done(Zones::of(runs).runs().to_vec());
                    continue;
                };
                if matches!(member, Member::Named) {
                    self.declared.note_use(id, &value.text);
                }
                let named;
                let members: &[(u32, u32)] = match (member, of.get(value.text.as_str())) {
                    (Member::Run(first, last), _) => {
                        if id == Id::ScId
                            && let Some(found) = declared.first_missing(*first, *last)
                        {
                            self.fault(Problem::undeclared(found), value.span.clone());
                        }
                        &[(*first, *last)]
                    }
                    (Member::Named, Some(inner)) => match &opened[*inner] {
                        State::Done(members) => members,
                        State::New => {
                            opened[*inner] = State::Open(path.len() + 1);
                            path.push((n, next, runs));
                            path.push((*inner, 0, Vec::new()));
                            continue;
                        }
                        State::Open(depth) => {
                            let between = path[*depth..].iter().map(|(n, ..)| *n);
                            self.faults.push(cycle(groups, between, (n, *inner), value));
                            &[]
                        }
                    },
                    (Member::Named, None) => {
                        named = self.named_runs(id, value);
                        &named
                    }
                };
                copied += members.len();
                if copied > MAX_GROUPED {
                    self.fault(Problem::groups_too_large(), groups[n].name.span.clone());
                    return groups.iter().map(|_| None).collect();
                }
                runs.extend_from_slice(members);
                path.push((n, next + 1, runs));
            }
        }
        opened
            .into_iter()
            .map(|state| match state {
                State::Done(runs) if !runs.is_empty() => Some(runs),
                _ => None,
            })
            .collect()
    }

    /// The ranges that a name other than a group's stands for; empty if the name is invalid.
    fn named_runs(&mut self, id: Id, value: &Value) -> Vec<(u32, u32)> {
        match id {
            Id::ScId if value.text == "default" => vec![(ScId::DEFAULT.0, ScId::DEFAULT.0)],
            Id::ScId if value.text == "outside" => {
                self.fault(Problem::outside_not_allowed("group"), value.span.clone());
                Vec::new()
            }
            Id::ScId => match self.declared.zones_of.get(&value.text) {
                Some(zones) => zones.runs().to_vec(),
                None => self.unknown_name(id, value).unwrap_or_default(),
            },
            Id::SnId => match self.declared.nodes_of.get(&value.text) {
                Some(nodes) => nodes.runs().to_vec(),
                None => self.unknown_name(id, value).unwrap_or_default(),
            },
        }
    }

    /// Reports a ScID that is not declared.
    pub(super) fn declared(&mut self, found: u32, span: Range<usize>) {
        let context = self.declared.scids.range(..=found).next_back();
        let declared = context.is_some_and(|(_, (last, _))| *last >= found);
        if found != ScId::DEFAULT.0 && !declared {
            self.fault(Problem::undeclared(found), span);
        }
    }
}

/// The error for group `n`, whose member `value` is the group `inner` that contains it through the groups `between`.
fn cycle(
    groups: &[Written],
    between: impl ExactSizeIterator<Item = usize>,
    (n, inner): (usize, usize),
    value: &Value,
) -> Report {
    let name = |n: usize| groups[n].name.text.clone();
    let len = between.len();
    let mut path: Vec<String> = between.take(MAX_CYCLE - 3).map(name).collect();
    if path.len() < len {
        path.push("...".to_owned());
    }
    path.extend([name(n), name(inner)]);
    let first = groups[inner].name.span.clone();
    let message = format!("a group contains itself: {}", path.join(" > "));
    let help = "remove one of these groups from the other";
    Problem::new("group-cycle", message, help)
        .at(value.span.clone())
        .with(first, "the group")
}

enum State {
    New,
    /// The group is being expanded, at this depth of the stack.
    Open(usize),
    Done(Runs),
}

/// The names of the groups that consist only of numbers, `default`, `names`, and other such groups.
pub(super) fn of_themselves<'g, V>(
    groups: &'g [Written],
    names: &HashMap<&str, V>,
) -> Vec<&'g str> {
    let of: HashMap<&str, usize> = groups
        .iter()
        .enumerate()
        .map(|(n, group)| (group.name.text.as_str(), n))
        .collect();
    let mut within: Vec<Vec<usize>> = groups.iter().map(|_| Vec::new()).collect();
    let mut ok = vec![true; groups.len()];
    for (n, group) in groups.iter().enumerate() {
        let members = group.members.iter();
        for (_, value) in members.filter(|(member, _)| matches!(member, Member::Named)) {
            let name = value.text.as_str();
            match of.get(name) {
                Some(inner) => within[*inner].push(n),
                None => ok[n] &= name == "default" || names.contains_key(name),
            }
        }
    }
    // A group with a member that is not permitted also disqualifies the groups that contain it.
    let mut wrong: Vec<usize> = (0..groups.len()).filter(|n| !ok[*n]).collect();
    while let Some(n) = wrong.pop() {
        for outer in std::mem::take(&mut within[n]) {
            if std::mem::replace(&mut ok[outer], false) {
                wrong.push(outer);
            }
        }
    }
    let names = groups.iter().map(|group| group.name.text.as_str());
    names
        .zip(ok)
        .filter(|(_, ok)| *ok)
        .map(|(name, _)| name)
        .collect()
}

/// Splits a text that looks like a range of numbers into its bounds. A name never begins with a digit.
pub(super) fn range_of(text: &str) -> Option<(&str, &str)> {
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    text.split_once('-')
        .filter(|(first, last)| digits(first) && digits(last))
}
