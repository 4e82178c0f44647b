// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Inserts proposed rules into a document's text, and leaves the rest of the text unchanged.

use super::grant::Grant;
use super::question::Question;
use crate::language::NAMESPACE;
use crate::policy::FilePath;
use crate::text::attribute;
use dsi_engine::image::FileRole;
use roxmltree::Node;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// A rule to be added.
#[derive(Clone, Debug)]
pub struct Addition {
    /// The rule's contents.
    pub grant: Grant,
    /// The rule's `comment` attribute.
    pub comment: Option<String>,
    /// The accesses that the rule is for. It may change these decisions and no others.
    pub about: Vec<Question>,
}

/// Returns the document with the rules added, and the rules' text; nothing else changes. Long-form rules go to the end
/// of `<rules>`, which is added if it is missing, and short-form rules to the end of the document. `None` if the text
/// is not XML.
pub fn with_rules(text: &str, additions: &[Addition]) -> Option<(String, Vec<String>)> {
    let document = roxmltree::Document::parse(text).ok()?;
    let root = document.root_element();
    let rules = root
        .children()
        .find(|node| node.has_tag_name((NAMESPACE, "rules")));
    let (mut made, mut short, mut long) = (Vec::new(), Vec::new(), Vec::new());
    for Addition { grant, comment, .. } in additions {
        let (parent, list) = match grant.is_short() {
            true => (root, &mut short),
            false => (rules.unwrap_or(root), &mut long),
        };
        let xml = grant.xml(prefix(text, parent)?, comment.as_deref());
        list.push(xml.clone());
        made.push(xml);
    }
    if rules.is_none() && !long.is_empty() {
        let prefix = prefix(text, root)?;
        short.push(format!("<{prefix}rules>"));
        short.extend(long.iter().map(|rule| format!("  {rule}")));
        short.push(format!("</{prefix}rules>"));
    }
    // Inserts at the later offset first, so that the earlier offset stays valid.
    let mut whole = text.to_owned();
    for (parent, lines) in [(Some(root), short), (rules, long)] {
        if let Some(parent) = parent.filter(|_| !lines.is_empty()) {
            let (place, inserted) = at_end(text, parent, &lines, newline(text))?;
            whole.replace_range(place, &inserted);
        }
    }
    Some((whole, made))
}

/// What to add to a `<zone>`.
#[derive(Clone, Debug, Default)]
pub struct FileAddition {
    /// The zone's name.
    pub zone: String,
    /// Whether the zone gets the attribute `files="confined"`.
    pub confines: bool,
    /// Whether that attribute has the value `strict` instead.
    pub is_strict: bool,
    /// The paths of its new `<files>`, apart from those in `execute`.
    pub paths: BTreeMap<FilePath, FileRole>,
    /// The paths in `execute`. The zone may write some of them too.
    executed: BTreeSet<FilePath>,
    /// The `comment` attribute of that rule.
    pub comment: Option<String>,
    /// Whether that rule is added as an XML comment, so that it has no effect.
    pub is_commented: bool,
}

/// A rule as an XML comment, which cannot hold two hyphens in a row. Without the comment's marks, it is the rule again.
pub fn commented(rule: &str) -> String {
    format!("<!-- {} -->", rule.replace("--", "-&#45;"))
}

impl FileAddition {
    /// Nothing yet, for the zone with this name.
    pub fn to(zone: &str) -> Self {
        Self {
            zone: zone.to_owned(),
            ..Self::default()
        }
    }

    /// Whether it has any path. Without one, the zone gets no `<files>`.
    pub fn has_paths(&self) -> bool {
        !self.paths.is_empty() || !self.executed.is_empty()
    }

    /// Adds a path. Only the paths remain that give more than one above them.
    pub fn add(&mut self, path: FilePath, role: FileRole) {
        if role == FileRole::Execute {
            if !path.ancestors().any(|it| self.executed.contains(&it)) {
                self.executed.retain(|below| !below.is_within(&path));
                self.executed.insert(path);
            }
            return;
        }
        let covers = |above| self.paths.get(&above).is_some_and(|had| *had <= role);
        if !path.ancestors().any(covers) {
            self.paths
                .retain(|below, had| *had < role || !below.is_within(&path));
            self.paths.insert(path, role);
        }
    }

    /// The `<files>` element, with a namespace prefix such as `dsp:`.
    pub fn xml(&self, prefix: &str) -> String {
        let mut xml = format!("<{prefix}files");
        for (role, name) in FileRole::ATTRIBUTES {
            let executed = self.executed.iter().map(|it| (it, &FileRole::Execute));
            let paths = self
                .paths
                .iter()
                .chain(executed)
                .filter(|(_, it)| *it == role);
            let paths: Vec<String> = paths.map(|(path, _)| ascii(path)).collect();
            if !paths.is_empty() {
                xml += &format!(" {name}=\"{}\"", paths.join(" "));
            }
        }
        if let Some(comment) = &self.comment {
            xml += &format!(" comment=\"{}\"", attribute(comment));
        }
        xml + "/>"
    }
}

/// A path as a document in any encoding can hold it.
fn ascii(path: &FilePath) -> String {
    let spell = |byte: u8| match byte.is_ascii() {
        true => char::from(byte).to_string(),
        false => format!("\\x{byte:02x}"),
    };
    path.to_string().bytes().map(spell).collect()
}

/// The `<zone>` and `<accounts>` elements of a file, with their names.
fn zones<'a, 't>(root: Node<'a, 't>) -> impl Iterator<Item = (&'a str, Node<'a, 't>)> {
    let zones = root.children().filter(|it| {
        ["zone", "accounts"]
            .iter()
            .any(|name| it.has_tag_name((NAMESPACE, *name)))
    });
    zones.filter_map(|zone| Some((zone.attribute("name")?.trim(), zone)))
}

/// The names of the zones that a file of a policy declares with `<zone>` or `<accounts>`. Only those can have a `<files>`.
pub fn zone_names(text: &str) -> Vec<String> {
    let Ok(document) = roxmltree::Document::parse(text) else {
        return Vec::new();
    };
    zones(document.root_element())
        .map(|(name, _)| name.to_owned())
        .collect()
}

/// Returns a file of a policy with the additions to the zones that it declares; nothing else changes. `None` if the text
/// is not XML.
pub fn with_files(text: &str, additions: &[FileAddition]) -> Option<String> {
    let document = roxmltree::Document::parse(text).ok()?;
    let newline = newline(text);
    let mut by_zone: HashMap<&str, Vec<&FileAddition>> = HashMap::new();
    for addition in additions {
        by_zone.entry(&addition.zone).or_default().push(addition);
    }
    let mut edits = Vec::new();
    for (name, zone) in zones(document.root_element()) {
        let own = || by_zone.get(name).into_iter().flatten().copied();
        if let Some(addition) = own().find(|it| it.confines) {
            let end = zone.attributes().next_back()?.range().end;
            let mode = if addition.is_strict {
                "strict"
            } else {
                "confined"
            };
            edits.push((end..end, format!(" files=\"{mode}\"")));
        }
        let (prefix, range) = (prefix(text, zone)?, zone.range());
        let rules = own().filter(|it| it.has_paths());
        let text_of = |it: &FileAddition| match it.is_commented {
            true => commented(&it.xml(prefix)),
            false => it.xml(prefix),
        };
        let rules: Vec<String> = rules.map(text_of).collect();
        // A zone stays on its one line, unless a comment would make that too long.
        let is_short = !text[range.clone()].contains('\n') && own().all(|it| it.comment.is_none());
        match text[range.clone()].rfind("</") {
            _ if rules.is_empty() => {}
            Some(at) if is_short => {
                edits.push((range.start + at..range.start + at, rules.concat()))
            }
            _ => edits.push(at_end(text, zone, &rules, newline)?),
        }
    }
    let mut whole = String::new();
    let mut copied = 0;
    for (place, inserted) in edits {
        whole += text.get(copied..place.start)?;
        whole += &inserted;
        copied = place.end;
    }
    Some(whole + &text[copied..])
}

/// The line ending of a document.
fn newline(text: &str) -> &'static str {
    if text.contains("\r\n") { "\r\n" } else { "\n" }
}

/// The namespace prefix of an element's name, such as `dsp:`.
fn prefix<'t>(text: &'t str, element: Node<'_, '_>) -> Option<&'t str> {
    let tag = text.get(element.range())?.strip_prefix('<')?;
    let name = tag.split([' ', '\t', '\r', '\n', '/', '>']).next()?;
    name.strip_suffix(element.tag_name().name())
}

/// The byte range to replace, and its replacement, so that the XML element `parent` ends with `lines`.
fn at_end(
    text: &str,
    parent: Node<'_, '_>,
    lines: &[String],
    newline: &str,
) -> Option<(std::ops::Range<usize>, String)> {
    let range = parent.range();
    let element = text.get(range.clone())?;
    let indent_at = |at: usize| {
        let before = text[..at].trim_end_matches([' ', '\t']);
        (before.is_empty() || before.ends_with('\n')).then(|| &text[before.len()..at])
    };
    let own = indent_at(range.start).unwrap_or("  ");
    let indent = parent
        .children()
        .filter(Node::is_element)
        .find_map(|child| indent_at(child.range().start))
        .map_or_else(|| format!("{own}  "), str::to_owned);
    let mut block = String::new();
    for line in lines {
        block += &format!("{indent}{line}{newline}");
    }
    if let Some(open) = element.strip_suffix("/>") {
        let (prefix, name) = (prefix(text, parent)?, parent.tag_name().name());
        let place = range.start + open.trim_end().len()..range.end;
        return Some((place, format!(">{newline}{block}{own}</{prefix}{name}>")));
    }
    // The end tag is the last thing in the element. The white space before it on its line is its indentation.
    let end = range.start + element.rfind("</")?;
    Some(match indent_at(end) {
        Some(lead) => (end - lead.len()..end - lead.len(), block),
        None => (end..end, format!("{newline}{block}{own}")),
    })
}
