// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the declarations of zones, nodes and their groups, and checks that each name and number is declared once.

use super::elements::Value;
use super::groups::{self, Written};
use super::reader::Reader;
use super::values::{Numeral, numeral};
use crate::diagnostics::{Id, Problem};
use crate::policy::{Context, Group, Node as NamedNode};
use crate::policy::{Nodes, Zones};
use dsi_engine::{ScId, SnId};
use roxmltree::Node;
use std::collections::HashMap;
use std::ops::Range;

/// What a file declares.
#[derive(Default)]
pub(super) struct Read {
    pub(super) contexts: Vec<Context>,
    pub(super) groups: Vec<Written>,
}

impl Reader<'_> {
    /// The contexts and groups that the children of a file's root declare, in their order. Also declares its sets.
    pub(super) fn declarations(&mut self, children: &[Node<'_, '_>]) -> Read {
        let mut read = Read::default();
        // A second `<contexts>` has already been reported as an error.
        let section = children
            .iter()
            .find(|node| node.tag_name().name() == "contexts");
        for node in children {
            if node.tag_name().name() == "zone" {
                read.contexts.extend(self.zone_context(*node));
            } else if node.tag_name().name() == "accounts" {
                read.contexts.extend(self.class_context(*node));
            } else if Some(node) == section {
                self.contexts(*node, &mut read);
            }
        }
        self.sets(children);
        read
    }

    fn contexts(&mut self, section: Node<'_, '_>, read: &mut Read) {
        self.attributes(section, &[]);
        for node in self.elements(section, &["context", "group"]) {
            if node.tag_name().name() == "context" {
                let (name, number) = self.declaration(node, &["ScID", "name"]);
                read.contexts.extend(self.context(node, name, number));
            } else if let Some(group) = self.group(Id::ScId, node) {
                self.zone_name(&group.name);
                read.groups.push(group);
            }
        }
    }

    /// Declares the context of a `<context>` or a `<zone>`.
    pub(super) fn context(
        &mut self,
        node: Node<'_, '_>,
        name: Option<Value>,
        number: Option<Value>,
    ) -> Option<Context> {
        let mut numbers = std::mem::take(&mut self.numbers);
        let scids = number.and_then(|value| self.scids(&value, &mut numbers, self.tag(node)));
        self.numbers = numbers;
        let name = name.filter(|name| self.not_reserved(Id::ScId, name).is_some())?;
        let (first, last) = scids?;
        self.zone_name(&name);
        let context = Context {
            scid: ScId(first),
            last: ScId(last),
            name: name.text,
            span: name.span,
        };
        self.declared
            .zones_of
            .entry(context.name.clone())
            .or_insert_with(|| context.zones());
        self.declared
            .scids
            .insert(first, (last, context.name.clone()));
        Some(context)
    }

    /// Claims a name in the namespace that all files share for zones and their groups.
    pub(super) fn zone_name(&mut self, name: &Value) {
        let mut names = std::mem::take(&mut self.names);
        self.once(&mut names, name.text.clone(), "name", name.span.clone());
        self.names = names;
    }

    /// Reads the ScID of a context, or the bounds of its range. Each ScID may be declared only once.
    fn scids(
        &mut self,
        value: &Value,
        numbers: &mut HashMap<String, Range<usize>>,
        span: Range<usize>,
    ) -> Option<(u32, u32)> {
        let (first, last) = match groups::range_of(&value.text) {
            Some((first, last)) => self.bounds(Id::ScId, first, last, value)?,
            None => match numeral(&value.text) {
                Numeral::Number(found @ 0..=1) => {
                    return self.none(Problem::reserved_scid(found), value.span.clone());
                }
                other => {
                    let scid = self.in_range(Id::ScId, other, value)?;
                    (scid, scid)
                }
            },
        };
        let twice = numbers.contains_key(&value.text);
        self.once(numbers, value.text.clone(), "ScID", span);
        if twice {
            return Some((first, last));
        }
        let before = self.declared.scids.range(..=last).next_back();
        if let Some((start, (end, name))) = before
            && *end >= first
        {
            let problem = Problem::overlap(first.max(*start), name);
            return self.none(problem, value.span.clone());
        }
        if first != last && (first..=last).contains(&ScId::DEFAULT.0) {
            let problem = Problem::overlap(ScId::DEFAULT.0, "default");
            return self.none(problem, value.span.clone());
        }
        Some((first, last))
    }

    pub(super) fn nodes(&mut self, section: Node<'_, '_>) -> (Vec<NamedNode>, Vec<Written>) {
        self.attributes(section, &[]);
        let (mut nodes, mut groups) = (Vec::new(), Vec::new());
        let mut names: HashMap<String, Range<usize>> = HashMap::new();
        let mut numbers: HashMap<u32, Range<usize>> = HashMap::new();
        for node in self.elements(section, &["node", "group"]) {
            if node.tag_name().name() == "group" {
                if let Some(group) = self.group(Id::SnId, node) {
                    let span = group.name.span.clone();
                    self.once(&mut names, group.name.text.clone(), "name", span);
                    groups.push(group);
                }
                continue;
            }
            let (name, number) = self.declaration(node, &["SnID", "name"]);
            let snid = number
                .and_then(|value| self.in_range(Id::SnId, numeral(&value.text), &value))
                .and_then(SnId::node);
            if let Some(snid) = snid {
                self.once(&mut numbers, snid.get(), "SnID", self.tag(node));
            }
            if let (Some(name), Some(snid)) = (name, snid) {
                self.once(&mut names, name.text.clone(), "name", name.span.clone());
                self.declared
                    .nodes_of
                    .insert(name.text.clone(), Nodes::one(snid));
                nodes.push(NamedNode {
                    snid,
                    name: name.text,
                });
            }
        }
        (nodes, groups)
    }

    /// The name and number attributes of a declaration.
    fn declaration(
        &mut self,
        node: Node<'_, '_>,
        attributes: &'static [&'static str; 2],
    ) -> (Option<Value>, Option<Value>) {
        self.attributes(node, attributes);
        self.children::<0>(node, &[], []);
        let number = self.required_attribute(node, attributes[0]);
        let name = self
            .required_attribute(node, "name")
            .and_then(|name| self.name(name));
        (name, number)
    }

    /// Reports a reserved name, and returns `None` for it.
    pub(super) fn not_reserved(&mut self, id: Id, name: &Value) -> Option<()> {
        if id == Id::ScId && ["default", "outside"].contains(&name.text.as_str()) {
            let message = format!("the name {} is reserved", name.text);
            let help =
                "default is ScID 2 and outside is a peer without a label; choose another name";
            let problem = Problem::new("reserved-name", message, help);
            return self.none(problem, name.span.clone());
        }
        Some(())
    }

    /// `counts` has the number of groups in each file.
    pub(super) fn zone_groups(
        &mut self,
        written: &[Written],
        counts: &[usize],
    ) -> Vec<Group<Zones>> {
        let parts = counts.iter().enumerate();
        let parts = parts.flat_map(|(part, count)| std::iter::repeat_n(part, *count));
        let opened = self.open_zones(written);
        let mut groups = Vec::new();
        for ((group, members), part) in written.iter().zip(opened).zip(parts) {
            // An invalid group is still declared, so that the rules that name it cause no further errors.
            let members = members.unwrap_or_else(|| Zones::one(ScId::DEFAULT));
            let (name, span) = (group.name.text.clone(), group.name.span.clone());
            self.declared
                .zones_of
                .entry(name.clone())
                .or_insert(members.clone());
            groups.push(Group {
                name,
                members,
                part,
                span,
                used: false,
            });
        }
        groups
    }

    pub(super) fn node_groups(&mut self, written: Vec<Written>) -> Vec<Group<Nodes>> {
        let opened = self.open_nodes(&written);
        let mut groups = Vec::new();
        for (group, members) in written.into_iter().zip(opened) {
            let members = members.unwrap_or_else(Nodes::any);
            let (name, span) = (group.name.text, group.name.span);
            self.declared
                .nodes_of
                .entry(name.clone())
                .or_insert(members.clone());
            groups.push(Group {
                name,
                members,
                part: 0,
                span,
                used: false,
            });
        }
        groups
    }
}
