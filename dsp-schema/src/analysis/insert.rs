// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Inserts proposed rules into a document's text, and leaves the rest of the text unchanged.

use super::grant::Grant;
use super::question::Question;
use crate::language::NAMESPACE;
use roxmltree::Node;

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
            let (place, inserted) = at_end(text, parent, &lines)?;
            whole.replace_range(place, &inserted);
        }
    }
    Some((whole, made))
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
) -> Option<(std::ops::Range<usize>, String)> {
    let range = parent.range();
    let element = text.get(range.clone())?;
    let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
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
