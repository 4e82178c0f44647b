// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads elements, attributes and text with their locations. It knows the structure of XML and nothing about policies.

use super::reader::Reader;
use crate::diagnostics::{Problem, namespace_help, nearest, shown};
use crate::language::NAMESPACE;
use crate::text::{is_blank, is_separator, is_space};
use roxmltree::Node;
use std::ops::Range;

const XSI: &str = "http://www.w3.org/2001/XMLSchema-instance";

/// The trimmed text of an element or attribute, and its location.
#[derive(Clone)]
pub(crate) struct Value {
    pub(crate) text: String,
    pub(crate) span: Range<usize>,
}

impl Reader<'_> {
    /// The text of an element that holds nothing else.
    pub(super) fn value(&mut self, node: Node<'_, '_>) -> Option<Value> {
        self.attributes(node, &[]);
        self.list(node)
    }

    /// Like [`Self::value`], for an element whose attributes are checked elsewhere.
    pub(super) fn list(&mut self, node: Node<'_, '_>) -> Option<Value> {
        let mut text = String::new();
        let mut span: Option<Range<usize>> = None;
        let mut pieces = 0;
        for child in node.children() {
            if child.is_element() {
                let problem = Problem::unknown_element(
                    &shown(child.tag_name().name()),
                    node.tag_name().name(),
                    None,
                    &[],
                );
                return self.none(problem, self.tag(child));
            }
            if child.is_text() {
                pieces += 1;
                text.push_str(child.text().unwrap_or(""));
                let range = self.place(child.range());
                span = Some(span.map_or(range.start, |s| s.start)..range.end);
            }
        }
        let trimmed = text.trim_matches(is_blank).to_owned();
        if trimmed.chars().all(is_separator) {
            let element = node.tag_name().name();
            return self.none(Problem::empty_element(element), self.tag(node));
        }
        let span = span.unwrap_or_else(|| self.tag(node));
        let span = if pieces == 1 { self.trim(span) } else { span };
        Some(Value {
            text: trimmed,
            span,
        })
    }

    pub(super) fn attribute(&mut self, node: Node<'_, '_>, name: &str) -> Option<Value> {
        let attribute = node.attribute_node(name)?;
        let text = attribute.value().trim_matches(is_blank).to_owned();
        Some(Value {
            text,
            span: self.trim(self.place(attribute.range_value())),
        })
    }

    pub(super) fn required_attribute(
        &mut self,
        node: Node<'_, '_>,
        name: &'static str,
    ) -> Option<Value> {
        let value = self.attribute(node, name);
        if value.is_none() {
            self.missing_attribute(node, name);
        }
        value
    }

    pub(super) fn missing_attribute(&mut self, node: Node<'_, '_>, name: &'static str) {
        let element = node.tag_name().name();
        let message = format!("<{element}> has no attribute {name}");
        let help = match name {
            "mode" => {
                "write mode=\"enforcing\", or mode=\"permissive\" to log denials without enforcing them"
            }
            name => &format!("write <{element} {name}=\"...\">"),
        };
        let problem = Problem::new("missing-attribute", message, help);
        self.fault(problem, self.tag(node));
    }

    pub(super) fn keyword_attribute(
        &mut self,
        node: Node<'_, '_>,
        name: &str,
        known: &[&'static str],
    ) -> Option<&'static str> {
        let value = self.attribute(node, name)?;
        self.keyword(&value, name, known)
    }

    /// Reports unknown attributes. The schema's location may be given on any element.
    pub(super) fn attributes(&mut self, node: Node<'_, '_>, known: &'static [&'static str]) {
        for attribute in node.attributes() {
            let name = attribute.name();
            let fine = match attribute.namespace() {
                None => known.contains(&name),
                Some(XSI) => ["schemaLocation", "noNamespaceSchemaLocation"].contains(&name),
                Some(_) => false,
            };
            if !fine {
                let message = format!(
                    "unknown attribute {} of <{}>",
                    shown(name),
                    node.tag_name().name()
                );
                let help = match nearest(name, known.iter().copied()) {
                    Some(name) => format!("did you mean {name}?"),
                    None if known.is_empty() => "remove it: this element has no attributes".into(),
                    None => format!("expected one of: {}", known.join(", ")),
                };
                let problem = Problem::new("unknown-attribute", message, help);
                self.fault(problem, self.place(attribute.range_qname()));
            }
        }
    }

    /// The child elements with known names. Other elements, and text, are reported as errors.
    pub(super) fn elements<'a, 'i>(
        &mut self,
        parent: Node<'a, 'i>,
        known: &'static [&'static str],
    ) -> Vec<Node<'a, 'i>> {
        let mut found = Vec::new();
        let parent_name = parent.tag_name().name();
        for child in parent.children() {
            if child.is_element() {
                let name = child.tag_name().name();
                if !known.contains(&name) {
                    let nearest = nearest(name, known.iter().copied());
                    self.meant.extend(nearest);
                    let problem =
                        Problem::unknown_element(&shown(name), parent_name, nearest, known);
                    self.fault(problem, self.tag(child));
                } else if child.tag_name().namespace() != Some(NAMESPACE) {
                    let message = format!("element <{}> is in the wrong namespace", shown(name));
                    let problem = Problem::new("wrong-namespace", message, namespace_help());
                    self.fault(problem, self.tag(child));
                } else {
                    found.push(child);
                }
            } else if child.is_text() && self.has_content(child) {
                let span = self.trim(self.place(child.range()));
                let message =
                    format!("unexpected text in <{parent_name}>, which may contain only elements");
                let help = "remove it, or make it a comment: <!-- ... -->";
                self.fault(Problem::new("stray-text", message, help), span);
            }
        }
        found
    }

    /// Whether a text between elements is anything other than literal white space.
    fn has_content(&self, text: Node<'_, '_>) -> bool {
        let end = text
            .next_sibling()
            .or(text.parent())
            .map(|node| node.range());
        let end = end.map_or(0, |range| {
            if text.next_sibling().is_some() {
                range.start
            } else {
                range.end
            }
        });
        let written = self.place(text.range().start..end.max(text.range().start));
        !text.text().unwrap_or("").trim_matches(is_blank).is_empty()
            || self.source.text()[written].contains("<![CDATA[")
    }

    /// The child elements of known names, each at most once, in the order of `known`.
    pub(super) fn children<'a, 'i, const N: usize>(
        &mut self,
        parent: Node<'a, 'i>,
        known: &'static [&'static str],
        required: [bool; N],
    ) -> [Option<Node<'a, 'i>>; N] {
        let parent_name = parent.tag_name().name();
        self.meant.clear();
        let children = self.elements(parent, known);
        let slots = self.slots(parent, &children, known);
        for (n, name) in known.iter().enumerate() {
            let missing = required.get(n) == Some(&true) && slots.get(n) == Some(&None);
            if missing && !self.meant.contains(name) {
                let message = format!("<{parent_name}> has no <{name}>");
                let help = format!("add <{name}>...</{name}> to the <{parent_name}>");
                let problem = Problem::new("missing-element", message, help);
                self.fault(problem, self.tag(parent));
            }
        }
        slots
    }

    /// The children that have the first `N` of the known names, each at most once.
    pub(super) fn slots<'a, 'i, const N: usize>(
        &mut self,
        parent: Node<'a, 'i>,
        children: &[Node<'a, 'i>],
        known: &[&str],
    ) -> [Option<Node<'a, 'i>>; N] {
        let mut slots = [None; N];
        let parent_name = parent.tag_name().name();
        for &child in children {
            let name = child.tag_name().name();
            let slot = known
                .iter()
                .position(|k| *k == name)
                .and_then(|n| slots.get_mut(n));
            if let Some(slot) = slot {
                if let Some(first) = *slot {
                    let message = format!("duplicate <{name}> in <{parent_name}>");
                    let help = format!(
                        "keep one <{name}>; for a second value write a second <{parent_name}>"
                    );
                    let problem = Problem::new("repeated-element", message, help);
                    let first = self.tag(first);
                    self.faults
                        .push(problem.at(self.tag(child)).with(first, "the first one"));
                } else {
                    *slot = Some(child);
                }
            }
        }
        slots
    }

    // The methods below compute locations in the document's text.

    /// Converts a range of the current file to a range of the concatenated text.
    pub(super) fn place(&self, range: Range<usize>) -> Range<usize> {
        self.base + range.start..self.base + range.end
    }

    /// The name in an element's start tag.
    pub(super) fn tag(&self, node: Node<'_, '_>) -> Range<usize> {
        let start = self.place(node.range()).start + 1;
        let rest = self.source.text().get(start..).unwrap_or("");
        let len = rest
            .find(|c: char| is_space(c) || c == '>' || c == '/')
            .unwrap_or(rest.len());
        start..start + len
    }

    /// A range without the white space at its ends.
    pub(super) fn trim(&self, span: Range<usize>) -> Range<usize> {
        let Some(text) = self.source.text().get(span.clone()) else {
            return span;
        };
        let start = span.start + (text.len() - text.trim_start_matches(is_blank).len());
        let end = start + text.trim_matches(is_blank).len();
        if start < end { start..end } else { span }
    }

    pub(crate) fn fault(&mut self, problem: Problem, span: Range<usize>) {
        self.faults.push(problem.at(span));
    }

    pub(crate) fn none<T>(&mut self, problem: Problem, span: Range<usize>) -> Option<T> {
        self.fault(problem, span);
        None
    }
}
