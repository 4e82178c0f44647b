// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads `<addresses>` and `<ports>`, and resolves their names.
//!
//! A file may use its own sets and the main document's. Otherwise its author could change what another file's rules cover.

use super::elements::Value;
use super::reader::{NameKind, Reader};
use super::values::is_name;
use crate::diagnostics::{Id, MAX_ERRORS, Problem, nearest};
use crate::language::MAX_GROUPED;
use crate::policy::members::join;
use crate::policy::{NamedSet, Network, PortRange, Sets};
use roxmltree::Node;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// What a set can hold.
pub(super) trait Member: Copy + Ord {
    /// The element that declares such a set.
    const ELEMENT: &'static str;
    const KIND: NameKind;

    fn read(reader: &mut Reader<'_>, value: &Value) -> Option<Self>;

    fn sets(all: &mut Sets) -> &mut BTreeMap<String, NamedSet<Self>>;

    /// Sorts members, and drops repetitions.
    fn canonical(members: Vec<Self>) -> Vec<Self>;
}

impl Member for Network {
    const ELEMENT: &'static str = "addresses";
    const KIND: NameKind = NameKind::Addresses;

    fn read(reader: &mut Reader<'_>, value: &Value) -> Option<Self> {
        reader.listed_network(value)
    }

    fn sets(all: &mut Sets) -> &mut BTreeMap<String, NamedSet<Self>> {
        &mut all.addresses
    }

    fn canonical(mut members: Vec<Self>) -> Vec<Self> {
        members.sort_unstable();
        members.dedup();
        members
    }
}

impl Member for PortRange {
    const ELEMENT: &'static str = "ports";
    const KIND: NameKind = NameKind::Ports;

    fn read(reader: &mut Reader<'_>, value: &Value) -> Option<Self> {
        reader.ports(value)
    }

    fn sets(all: &mut Sets) -> &mut BTreeMap<String, NamedSet<Self>> {
        &mut all.ports
    }

    fn canonical(members: Vec<Self>) -> Vec<Self> {
        let ranges = members.into_iter().map(|(a, b)| (a.into(), b.into()));
        // Merging port ranges creates no new bounds, so the bounds still fit in a `u16`.
        let ranges = join(ranges.collect()).into_iter();
        ranges.map(|(a, b)| (a as u16, b as u16)).collect()
    }
}

/// A set as it was written.
struct Written<T> {
    name: Value,
    members: Vec<T>,
    /// The names of the sets in it.
    nested: Vec<Value>,
}

impl Reader<'_> {
    /// Declares the sets among the children of a file's root. The main document must be read first.
    pub(super) fn sets(&mut self, children: &[Node<'_, '_>]) {
        self.sets_of::<Network>(children);
        self.sets_of::<PortRange>(children);
    }

    fn sets_of<T: Member>(&mut self, children: &[Node<'_, '_>]) {
        let nodes = children.iter();
        let nodes = nodes.filter(|node| node.tag_name().name() == T::ELEMENT);
        let written = Vec::from_iter(nodes.filter_map(|node| self.declare::<T>(*node)));
        // Until a set is expanded, it has only its own members. The walk below needs no more.
        let nested: HashMap<&str, &[Value]> =
            HashMap::from_iter(written.iter().map(|it| (&*it.name.text, &*it.nested)));
        for name in written.iter().flat_map(|it| &it.nested) {
            self.set::<T>(name);
        }
        let expanded = Vec::from_iter(written.iter().map(|it| self.expand(it, &nested)));
        for (set, members) in written.iter().zip(expanded) {
            if let Some(set) = T::sets(&mut self.declared.sets).get_mut(&set.name.text) {
                set.members = T::canonical(members).into();
            }
        }
    }

    /// Declares a set with its own members. An invalid set is declared too, so that its uses cause no further errors.
    fn declare<T: Member>(&mut self, node: Node<'_, '_>) -> Option<Written<T>> {
        self.attributes(node, &["name"]);
        let name = self.required_attribute(node, "name");
        let name = name.and_then(|name| self.name(name));
        let (mut members, mut nested) = (Vec::new(), Vec::new());
        if let Some(list) = self
            .list(node)
            .filter(|list| self.has_no_comment::<T>(list))
        {
            self.items(T::ELEMENT, &list, |reader, item| {
                match is_name(&item.text) {
                    true => nested.push(item.clone()),
                    false => members.push(T::read(reader, item)?),
                }
                Some(())
            });
        }
        let name = name?;
        let first = T::sets(&mut self.declared.sets).get(&name.text);
        if let Some(first) = first.map(|it| it.span.clone()) {
            let mut seen = HashMap::from([(&name.text, first)]);
            self.once(&mut seen, &name.text, "name", name.span.clone());
            return None;
        }
        // `from` and `to` list zones and addresses together.
        if T::ELEMENT == Network::ELEMENT {
            self.not_reserved(Id::ScId, &name)?;
            self.zone_name(&name);
        }
        let set = NamedSet {
            members: members.as_slice().into(),
            part: self.part,
            span: name.span.clone(),
            used: false,
        };
        T::sets(&mut self.declared.sets).insert(name.text.clone(), set);
        Some(Written {
            name,
            members,
            nested,
        })
    }

    /// Reports the first comment in a pasted list of addresses. Each of its words would cause a misleading error.
    fn has_no_comment<T: Member>(&mut self, list: &Value) -> bool {
        let mut words = self
            .words(list)
            .take_while(|_| T::ELEMENT == Network::ELEMENT);
        let Some((_, span)) = words.find(|(word, _)| word.contains(['#', ';'])) else {
            return true;
        };
        let message = "a list of addresses cannot have comments with # or ;";
        let help = "keep only the addresses, as with: sed 's/[#;].*//' LIST | awk '{print $1}'";
        self.fault(Problem::new("bad-address", message, help), span);
        false
    }

    /// The members of a set and of all sets in it. `nested` has the names in each set of the current file.
    fn expand<T: Member>(&mut self, set: &Written<T>, nested: &HashMap<&str, &[Value]>) -> Vec<T> {
        let (mut members, mut seen) = (set.members.clone(), HashSet::new());
        let mut pending = Vec::from_iter(&set.nested);
        while let Some(name) = pending.pop() {
            if name.text == set.name.text {
                let message = format!("the set {} contains itself", name.text);
                let help = "remove it from this set";
                let report = Problem::new("set-cycle", message, help).at(name.span.clone());
                self.faults
                    .push(report.with(set.name.span.clone(), "the set"));
                break;
            }
            let inner = T::sets(&mut self.declared.sets).get(&name.text);
            let Some(inner) = inner.filter(|_| seen.insert(&name.text)) else {
                continue;
            };
            let names = nested.get(&*name.text).copied().unwrap_or_default();
            let inner = Arc::clone(&inner.members);
            if self.copy(inner.len() + names.len(), &set.name).is_none() {
                break;
            }
            members.extend_from_slice(&inner);
            pending.extend(names);
        }
        members
    }

    /// Counts members that are about to be copied out of a set or group. A short name can stand for very many.
    pub(super) fn copy(&mut self, count: usize, at: &Value) -> Option<()> {
        self.declared.copied += count;
        if self.declared.copied <= MAX_GROUPED {
            return Some(());
        }
        if self.declared.sets.is_empty() {
            return self.none(Problem::groups_too_large(), at.span.clone());
        }
        let message =
            format!("the uses of sets and groups add up to more than {MAX_GROUPED} members");
        let help = "merge the rules that name a large set, or its addresses into networks";
        let problem = Problem::new("groups-too-large", message, help);
        self.fault(problem, at.span.clone());
        None
    }

    /// The members of the set with this name; `None` after an error.
    pub(super) fn set<T: Member>(&mut self, name: &Value) -> Option<Arc<[T]>> {
        let (part, may_suggest) = (self.part, self.faults.len() <= MAX_ERRORS);
        let (found, element) = (&name.text, T::ELEMENT);
        let sets = T::sets(&mut self.declared.sets);
        let report = match sets.get(found) {
            Some(set) if set.part == 0 || set.part == part => {
                let members = Arc::clone(&set.members);
                self.declared.note_use(T::KIND, found);
                return Some(members);
            }
            Some(set) => Problem::new(
                "foreign-set",
                format!("the set {found} belongs to another included file"),
                "declare it in the main document, whose sets every file may use",
            )
            .at(name.span.clone())
            .with(set.span.clone(), "the set"),
            None => {
                let names = sets.keys().map(String::as_str);
                let help = match may_suggest.then(|| nearest(found, names)).flatten() {
                    Some(name) => format!("did you mean {name}?"),
                    None => format!("declare it: <{element} name=\"{found}\">...</{element}>"),
                };
                let message = format!("unknown set of {element} {found}");
                Problem::new("unknown-set", message, help).at(name.span.clone())
            }
        };
        self.faults.push(report);
        None
    }

    /// Whether a word is meant as the name of a set. In a policy without such sets, it is a malformed member.
    pub(super) fn names_set<T: Member>(&mut self, word: &str) -> bool {
        is_name(word) && !T::sets(&mut self.declared.sets).is_empty()
    }

    /// One member, or the members of a set. There is at least one.
    pub(super) fn members<T: Member>(
        &mut self,
        value: &Value,
        read: fn(&mut Self, &Value) -> Option<T>,
    ) -> Option<Arc<[T]>> {
        if !self.names_set::<T>(&value.text) {
            return read(self, value).map(|one| [one].into());
        }
        // Only a set with errors is empty.
        let members = self.set::<T>(value).filter(|it| !it.is_empty())?;
        self.copy(members.len(), value)?;
        Some(members)
    }
}
