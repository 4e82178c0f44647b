// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the XML of a policy's rules, to show a rule or to remove it.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    ops::Range,
};

use dsi_engine::Condition;
use dsi_engine::text::escape_unprintable;
use dsp_schema::{
    input::{encoding, files},
    policy::{Body, Class, Rule},
};
use roxmltree::{Document, Node};

use crate::policy::NamedPolicy;

/// Why a rule cannot be replaced.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplaceError {
    /// No rule of the policy's main document has this `id` or line number, or several rules are on that line.
    #[error("`{0}` is not the id or line number of exactly one rule in the main document")]
    Unknown(String),
    /// The rule does more than grant network access, and recorded flows cannot show what else it is needed for.
    #[error(
        "rule `{0}` does more than grant network access, so flows cannot replace it; edit it in the file, and pass that \
         with --policy"
    )]
    NotOnlyFlows(String),
    /// The rule is conditional, but the learned rules would always apply.
    #[error("rule `{0}` has `until`, `phase` or nodes, which the rules that replace it would lose")]
    Conditional(String),
}

/// The text of one file, and the place of each of its rules by number. `part` is 0 for the main document.
fn places(policy: &NamedPolicy, part: usize, bytes: &[u8]) -> (String, Vec<(u32, Range<usize>)>) {
    let text = encoding::decode(&policy.name, bytes).unwrap_or_default();
    let Ok(document) = Document::parse(&text) else {
        return Default::default();
    };
    // XML elements of the same name appear in the same order as the rules that were parsed from them.
    let mut elements: HashMap<&str, VecDeque<Range<usize>>> = HashMap::new();
    let top = || document.root_element().children();
    let nested = top().flat_map(|parent| parent.children());
    let is_listed =
        |node: &Node<'_, '_>| !["workload", "program"].contains(&node.tag_name().name());
    for node in top()
        .chain(nested)
        .filter(Node::is_element)
        .filter(is_listed)
    {
        let same = elements.entry(node.tag_name().name()).or_default();
        same.push_back(node.range());
    }
    let rules = policy.policy.model().rules.iter();
    let places = rules
        .filter(|rule| rule.part == part)
        .filter_map(|rule| Some((rule.id, elements.get_mut(rule.body.kind())?.pop_front()?)));
    let places = places.collect();
    (text.to_string(), places)
}

/// The XML of each rule on one line, by rule number. Workload rules are left out.
pub fn texts(policy: &NamedPolicy) -> BTreeMap<u32, String> {
    let parts = &policy.policy.model().parts;
    let mut texts = BTreeMap::new();
    let files = files::unpack(&policy.name, &policy.source).unwrap_or_default();
    for (n, file) in files.iter().enumerate() {
        let included = parts.iter().position(|part| part.name == file.name);
        let part = match included {
            _ if n == 0 => 0,
            Some(index) => index + 1,
            None => continue,
        };
        let (text, places) = places(policy, part, &file.bytes);
        for (id, place) in places {
            let words: Vec<&str> = text[place].split_whitespace().collect();
            texts.insert(id, escape_unprintable(&words.join(" ")));
        }
    }
    texts
}

/// Whether recorded flows show all that a rule does.
fn only_grants_flows(rule: &Rule) -> bool {
    !rule.encrypted
        && match &rule.body {
            // Flows of `protocols` need not show which end opens an association, nor that a zone needs its sockets.
            Body::Access(it) => {
                it.allow
                    && !it.has_names()
                    && it.traffic.unix.is_empty()
                    && it.traffic.protocols.is_empty()
            }
            Body::Permission(it) => it.class == Class::Network && it.permissions.deny == 0,
            _ => false,
        }
}

/// A policy's source without some network grants of its main document, each named by its `id` or its line.
pub fn without(policy: &NamedPolicy, names: &[String]) -> Result<Vec<u8>, ReplaceError> {
    let mut files = files::unpack(&policy.name, &policy.source).unwrap_or_default();
    let Some(main) = files.first_mut() else {
        return Ok(policy.source.clone());
    };
    let (mut text, places) = places(policy, 0, &main.bytes);
    let mut removed = BTreeMap::new();
    for name in names {
        let is_named =
            |rule: &Rule| rule.xml_id.as_deref() == Some(name) || name.parse() == Ok(rule.line);
        let mut file_rules = policy.policy.model().paths().map(|(rule, ..)| rule);
        if file_rules.any(|rule| rule.part == 0 && is_named(rule)) {
            return Err(ReplaceError::NotOnlyFlows(escape_unprintable(name)));
        }
        let mut named = places.iter().filter_map(|(id, place)| {
            let rule = policy.policy.model().rule(*id)?;
            is_named(rule).then_some((rule, place))
        });
        let (Some((rule, place)), None) = (named.next(), named.next()) else {
            return Err(ReplaceError::Unknown(escape_unprintable(name)));
        };
        if !only_grants_flows(rule) {
            return Err(ReplaceError::NotOnlyFlows(escape_unprintable(name)));
        }
        if rule.is_limited()
            || !rule.condition.covers(&Condition {
                staged: true,
                ..Condition::NONE
            })
        {
            return Err(ReplaceError::Conditional(escape_unprintable(name)));
        }
        removed.insert(place.start, place.end);
    }
    for (start, end) in removed.into_iter().rev() {
        // If the rule shares its lines with nothing else, remove the whole lines.
        let before = text[..start].trim_end_matches([' ', '\t']);
        let after = text[end..].trim_start_matches([' ', '\t', '\r']);
        let place = match (before.ends_with('\n'), after.strip_prefix('\n')) {
            (true, Some(rest)) => before.len()..text.len() - rest.len(),
            _ => start..end,
        };
        text.replace_range(place, "");
    }
    main.bytes = encoding::encode(&main.bytes, &text);
    Ok(files::pack(&files))
}
