// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Generates docs/reference/policy.md from the schema and its annotations. Shows that the page is current, and that the
//! schema documents everything. `make reference` writes the page.

use roxmltree::{Document, Node};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/policy.md");

#[test]
fn the_reference_page_says_what_the_schema_says() {
    let schema = Document::parse(dsp_schema::XSD).unwrap();
    let page = Schema::of(&schema).page();
    if std::env::var_os("DSP_REFERENCE").is_some() {
        fs::write(PAGE, page).unwrap();
        return;
    }
    assert!(
        fs::read_to_string(PAGE).is_ok_and(|there| there == page),
        "docs/reference/policy.md does not say what dsp-schema/dsp.xsd says: run `make reference`"
    );
}

#[test]
fn everything_in_the_schema_has_its_documentation() {
    let schema = Document::parse(dsp_schema::XSD).unwrap();
    let missing: Vec<String> = schema
        .descendants()
        .filter(|node| {
            let named = node.has_attribute("name") || node.has_attribute("value");
            let kinds = ["element", "attribute", "enumeration", "simpleType"];
            named && kinds.contains(&node.tag_name().name()) && documentation(*node).is_empty()
        })
        .map(|node| {
            let at = schema.text_pos_at(node.range().start);
            format!(
                "dsp.xsd:{}: {}",
                at.row,
                dsp_schema::XSD[node.range()].lines().next().unwrap()
            )
        })
        .collect();
    assert!(
        missing.is_empty(),
        "no <xs:documentation>:\n{}",
        missing.join("\n")
    );
}

/// The documentation of a schema node, in one line.
fn documentation(node: Node<'_, '_>) -> String {
    let annotation = node.children().find(|n| n.has_tag_name((XS, "annotation")));
    let text = annotation.and_then(|node| node.first_element_child()?.text());
    text.unwrap_or("")
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

/// An element that has child elements, attributes, or both.
struct Element<'d> {
    name: &'d str,
    /// The first parent in which the element occurs.
    parent: &'d str,
    content: Node<'d, 'd>,
    documentation: String,
}

struct Schema<'d> {
    root: Node<'d, 'd>,
    elements: Vec<Element<'d>>,
    /// The named value types that are in use, by their offsets in the schema.
    values: BTreeMap<usize, Node<'d, 'd>>,
}

impl<'d> Schema<'d> {
    fn of(document: &'d Document<'d>) -> Self {
        let mut schema = Self {
            root: document.root_element(),
            elements: Vec::new(),
            values: BTreeMap::new(),
        };
        for root in document
            .root_element()
            .children()
            .filter(|n| n.has_tag_name((XS, "element")))
        {
            schema.enter(root, "");
        }
        schema
    }

    fn global(&self, kind: &str, name: &str) -> Option<Node<'d, 'd>> {
        let named = |node: &Node<'d, 'd>| {
            node.tag_name().name() == kind && node.attribute("name") == Some(name)
        };
        self.root.children().find(named)
    }

    /// The type that a node names or holds.
    fn type_of(&self, node: Node<'d, 'd>) -> Option<Node<'d, 'd>> {
        let inner = node
            .children()
            .find(|n| n.tag_name().name().ends_with("Type"));
        let name = node.attribute("type").or(node.attribute("base"));
        inner.or_else(|| {
            let name = name?;
            self.global("complexType", name)
                .or_else(|| self.global("simpleType", name))
        })
    }

    /// Records an element and all its possible descendants, each type once.
    fn enter(&mut self, element: Node<'d, 'd>, parent: &'d str) {
        let Some(content) = self.type_of(element) else {
            return;
        };
        if content.tag_name().name() == "simpleType" {
            return self.note(content);
        }
        if self.elements.iter().any(|known| known.content == content) {
            return;
        }
        let name = element.attribute("name").unwrap();
        self.elements.push(Element {
            name,
            parent,
            content,
            documentation: documentation(element),
        });
        for attribute in self.attributes(content) {
            if let Some(value) = self.type_of(attribute) {
                self.note(value);
            }
        }
        if let Some(text) = self.text(content).and_then(|text| self.type_of(text)) {
            self.note(text);
        }
        for child in children(content) {
            self.enter(child, name);
        }
    }

    /// Records a value type, and the types that it is built from.
    fn note(&mut self, value: Node<'d, 'd>) {
        if value.has_attribute("name") && self.values.insert(value.range().start, value).is_some() {
            return;
        }
        for node in value.descendants() {
            let members = node
                .attribute("memberTypes")
                .unwrap_or("")
                .split_whitespace();
            for name in members.chain(node.attribute("itemType")) {
                if let Some(member) = self.global("simpleType", name) {
                    self.note(member);
                }
            }
        }
    }

    fn attributes(&self, content: Node<'d, 'd>) -> Vec<Node<'d, 'd>> {
        content
            .descendants()
            .skip(1)
            // Leaves out the schema nodes that belong to nested element declarations.
            .filter(|node| {
                node.ancestors()
                    .take_while(|n| *n != content)
                    .all(|n| !n.has_tag_name((XS, "element")))
            })
            .flat_map(|node| match node.tag_name().name() {
                "attribute" => vec![node],
                "attributeGroup" => {
                    let group = self
                        .global("attributeGroup", node.attribute("ref").unwrap())
                        .unwrap();
                    self.attributes(group)
                }
                _ => Vec::new(),
            })
            .collect()
    }

    /// The schema node that gives the type of an element's text, if it has text.
    fn text(&self, content: Node<'d, 'd>) -> Option<Node<'d, 'd>> {
        let simple = content
            .children()
            .find(|n| n.has_tag_name((XS, "simpleContent")))?;
        simple.first_element_child()
    }

    fn page(&self) -> String {
        let mut page = "# The policy language: reference\n\n\
            Every element, attribute and value of a distributed security policy, with its default and its limits. \
            [zones.md](../policy/zones.md) and [long-form.md](../policy/long-form.md) explain the rules and show examples. Generated from `dsp-schema/dsp.xsd` by \
            `make reference`; change that file, not this one.\n\n\
            The namespace is `urn:dsi:dsp:1`. Elements may be in any order. White space around values is ignored, and any \
            white space separates the words of a list. There is no DTD. This is the canonical form; \
            [other spellings](../policy/long-form.md#accepted-spellings) are accepted too.\n\n## Elements\n"
            .to_owned();
        for element in &self.elements {
            self.element(&mut page, element);
        }
        page += "\n## Values\n";
        for value in self.values.values() {
            self.value(&mut page, *value);
        }
        page += "\n## Limits\n\nThey apply to all files of a policy together.\n\n| what | limit |\n|---|---|\n";
        for (what, most) in dsp_schema::LIMITS {
            writeln!(page, "| {what} | {most} |").unwrap();
        }
        page
    }

    /// An element's title, which distinguishes it from other elements of the same name.
    fn title(&self, element: &Element<'_>) -> String {
        let same = self
            .elements
            .iter()
            .filter(|other| other.name == element.name);
        match same.count() {
            1 => format!("`<{}>`", element.name),
            _ => format!("`<{}>` in `<{}>`", element.name, element.parent),
        }
    }

    fn element(&self, page: &mut String, element: &Element<'d>) {
        write!(
            page,
            "\n### {}\n\n{}\n",
            self.title(element),
            element.documentation
        )
        .unwrap();
        if let Some(text) = self.text(element.content) {
            write!(page, "\nIts text is a {}.\n", self.kind(text)).unwrap();
        }
        let attributes = self.attributes(element.content);
        if !attributes.is_empty() {
            *page += "\n| attribute | value | default | meaning |\n|---|---|---|---|\n";
        }
        for attribute in attributes {
            let without = match (attribute.attribute("use"), attribute.attribute("default")) {
                (Some("required"), _) => "required".to_owned(),
                (_, Some(default)) => format!("`{default}`"),
                _ => String::new(),
            };
            let (name, kind) = (attribute.attribute("name").unwrap(), self.kind(attribute));
            writeln!(
                page,
                "| `{name}` | {kind} | {without} | {} |",
                documentation(attribute)
            )
            .unwrap();
        }
        let children = children(element.content);
        if !children.is_empty() {
            *page += "\n| element | how many | value | meaning |\n|---|---|---|---|\n";
        }
        for child in children {
            let (name, kind) = (child.attribute("name").unwrap(), self.kind(child));
            writeln!(
                page,
                "| `<{name}>` | {} | {kind} | {} |",
                times(child),
                documentation(child)
            )
            .unwrap();
        }
    }

    /// The type of an attribute, text or element, with a link to its description.
    fn kind(&self, node: Node<'d, 'd>) -> String {
        let Some(of) = self.type_of(node) else {
            return "text".to_owned();
        };
        if let Some(element) = self.elements.iter().find(|element| element.content == of) {
            return format!("[elements](#{})", anchor(&self.title(element)));
        }
        link(of.attribute("name").unwrap())
    }

    fn value(&self, page: &mut String, value: Node<'d, 'd>) {
        let name = value.attribute("name").unwrap();
        write!(page, "\n### {}\n\n{}", heading(name), documentation(value)).unwrap();
        let facet = |name: &str| {
            let mut facets = value.descendants().filter(|n| n.tag_name().name() == name);
            facets.next().and_then(|n| n.attribute("value"))
        };
        let members = |attribute: &str| {
            let named = value.descendants().find_map(|n| n.attribute(attribute));
            let links: Vec<String> = named.unwrap_or("").split_whitespace().map(link).collect();
            links.join(", ")
        };
        let words: Vec<Node<'_, '_>> = value
            .descendants()
            .filter(|n| n.has_tag_name((XS, "enumeration")))
            .collect();
        let is_list = value.descendants().any(|n| n.has_tag_name((XS, "list")));
        match (is_list, words.is_empty()) {
            (true, true) => write!(
                page,
                " One or more, each of one of these kinds: {}.",
                members("memberTypes")
            )
            .unwrap(),
            (true, false) => *page += " One or more of these words:",
            (false, true) if value.descendants().any(|n| n.has_tag_name((XS, "union"))) => {
                write!(page, " Of one of these kinds: {}.", members("memberTypes")).unwrap();
            }
            (false, _) => {}
        }
        let base = value
            .descendants()
            .find_map(|n| n.attribute("base"))
            .unwrap_or("");
        let most = match base {
            "xs:unsignedInt" => Some(facet("maxInclusive").unwrap_or("4294967295")),
            "xs:unsignedShort" => Some(facet("maxInclusive").unwrap_or("65535")),
            _ => None,
        };
        if let Some(most) = most {
            // The pattern of numbers forbids leading zeros.
            write!(
                page,
                " A whole number from {} to {most}, without leading zeros.",
                facet("minInclusive").unwrap_or("1")
            )
            .unwrap();
        } else if let Some(pattern) = facet("pattern").filter(|pattern| pattern.len() < 100) {
            write!(page, " Pattern: `{pattern}`.").unwrap();
        }
        if let Some(most) = facet("maxLength") {
            write!(page, " At most {most} characters.").unwrap();
        }
        *page += "\n";
        if !words.is_empty() {
            *page += "\n| word | meaning |\n|---|---|\n";
        }
        for word in words {
            writeln!(
                page,
                "| `{}` | {} |",
                word.attribute("value").unwrap(),
                documentation(word)
            )
            .unwrap();
        }
    }
}

const XS: &str = "http://www.w3.org/2001/XMLSchema";

/// The direct child elements of a content model.
fn children<'d>(content: Node<'d, 'd>) -> Vec<Node<'d, 'd>> {
    let groups = content
        .children()
        .filter(|n| ["all", "choice", "sequence"].contains(&n.tag_name().name()));
    groups
        .flat_map(|group| group.children().filter(|n| n.has_tag_name((XS, "element"))))
        .collect()
}

/// How often an element may occur.
fn times(element: Node<'_, '_>) -> String {
    let group = element.parent().unwrap();
    let of = |name: &str| {
        element
            .attribute(name)
            .or(group.attribute(name))
            .unwrap_or("1")
    };
    match (of("minOccurs"), of("maxOccurs")) {
        (least, "unbounded") => format!("{least} or more"),
        (least, most) if least == most => least.to_owned(),
        ("0", "1") => "0 or 1".to_owned(),
        (least, most) => format!("{least} to {most}"),
    }
}

fn heading(value: &str) -> String {
    format!("Value `{value}`")
}

fn link(value: &str) -> String {
    if value.starts_with("xs:") {
        return "text".to_owned();
    }
    format!("[{value}](#{})", anchor(&heading(value)))
}

/// The link anchor of a heading.
fn anchor(heading: &str) -> String {
    heading
        .to_lowercase()
        .chars()
        .filter(|c| c.is_alphanumeric() || [' ', '-', '_'].contains(c))
        .map(|c| if c == ' ' { '-' } else { c })
        .collect()
}
