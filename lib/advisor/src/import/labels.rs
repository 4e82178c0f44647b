// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Labels and label selectors. Their syntax is checked as Kubernetes checks it, so that none of them contains a character
//! with a meaning in `k8s_labels`, such as `*` or `,`.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    ImportError,
    yaml::{Field, quoted},
};

/// The label that holds a namespace's name.
pub(super) const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// Stands for a label value that is not known, and that no selector is expected to list.
pub(super) const UNTESTED: &str = "dsi_any_other_value";

/// A Kubernetes label selector: requirements on labels that must all be met.
pub(super) type Selector = Vec<Requirement>;

pub(super) type Labels = BTreeMap<String, String>;

/// Checks the key of a label, and returns it as the model spells it.
type ReadKey = fn(Field<'_>, &str) -> Result<String, ImportError>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Requirement {
    pub key: String,
    /// The label must have one of these values. If there are none, the label only has to exist.
    pub values: BTreeSet<String>,
    pub negated: bool,
}

impl Requirement {
    /// Whether this value of the label, or its absence, meets the requirement.
    pub(crate) fn accepts(&self, value: Option<&str>) -> bool {
        let is_listed = |value| self.values.is_empty() || self.values.contains(value);
        value.is_some_and(is_listed) != self.negated
    }

    /// Whether only the listed values meet the requirement.
    pub(crate) fn lists_values(&self) -> bool {
        !self.negated && !self.values.is_empty()
    }
}

pub(super) fn selector(field: Field<'_>) -> Result<Selector, ImportError> {
    selector_with(field, key)
}

/// A selector that matches everything if it is absent.
pub(super) fn optional(field: Option<Field<'_>>) -> Result<Selector, ImportError> {
    field.map_or(Ok(Vec::new()), selector)
}

pub(super) fn selector_with(field: Field<'_>, key: ReadKey) -> Result<Selector, ImportError> {
    field.only(&["matchLabels", "matchExpressions"])?;
    let mut selector = Vec::new();
    let labels = field.get("matchLabels").map(Field::entries).transpose()?;
    for entry in labels.into_iter().flatten() {
        selector.push(Requirement {
            key: key(entry, entry.name)?,
            values: BTreeSet::from([value(entry)?]),
            negated: false,
        });
    }
    for item in field.list("matchExpressions")? {
        selector.push(expression(item, key)?);
    }
    Ok(selector)
}

fn expression(field: Field<'_>, key: ReadKey) -> Result<Requirement, ImportError> {
    field.only(&["key", "operator", "values"])?;
    let (name, operator) = (field.require("key")?, field.require("operator")?);
    let (negated, needs_values) = match operator.text()? {
        "In" => (false, true),
        "NotIn" => (true, true),
        "Exists" => (false, false),
        "DoesNotExist" => (true, false),
        other => {
            return Err(operator.error(format!(
                "unknown operator {}; expected In, NotIn, Exists or DoesNotExist",
                quoted(other)
            )));
        }
    };
    let values = field.list("values")?;
    if values.is_empty() == needs_values {
        let verb = if needs_values { "needs" } else { "takes no" };
        return Err(operator.error(format!("the operator {} {verb} `values`", operator.text()?)));
    }
    Ok(Requirement {
        key: key(name, name.text()?)?,
        values: values.into_iter().map(value).collect::<Result<_, _>>()?,
        negated,
    })
}

pub(super) fn labels(field: Option<Field<'_>>) -> Result<Labels, ImportError> {
    let entries = field.map(Field::entries).transpose()?.into_iter().flatten();
    entries
        .map(|entry| Ok((key(entry, entry.name)?, value(entry)?)))
        .collect()
}

pub(super) fn is_key(text: &str) -> bool {
    match text.split_once('/') {
        Some((prefix, name)) => is_domain(prefix) && is_word(name),
        None => is_word(text),
    }
}

pub(super) fn is_value(text: &str) -> bool {
    text.is_empty() || is_word(text)
}

pub(super) fn key(field: Field<'_>, key: &str) -> Result<String, ImportError> {
    match is_key(key) {
        true => Ok(key.to_owned()),
        false => Err(field.error(format!(
            "{} is not a label key: expected an optional domain and `/`, then {WORD}",
            quoted(key)
        ))),
    }
}

fn value(field: Field<'_>) -> Result<String, ImportError> {
    match field.text()? {
        text if is_value(text) => Ok(text.to_owned()),
        text => Err(field.error(format!(
            "{} is not a label value: expected {WORD}",
            quoted(text)
        ))),
    }
}

const WORD: &str = "up to 63 letters, digits, `-`, `_` and `.`, with a letter or digit at each end";

fn is_word(text: &str) -> bool {
    let is_end = |c: char| c.is_ascii_alphanumeric();
    text.len() <= 63
        && text.starts_with(is_end)
        && text.ends_with(is_end)
        && text.chars().all(|c| is_end(c) || "-_.".contains(c))
}

fn is_dns_label(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    !text.is_empty() && text.trim_matches('-') == text && text.chars().all(is_allowed)
}

pub(super) fn is_domain(text: &str) -> bool {
    text.len() <= 253 && text.split('.').all(is_dns_label)
}

/// Whether Kubernetes accepts this as the name of a namespace.
pub fn is_namespace_name(text: &str) -> bool {
    text.len() <= 63 && is_dns_label(text)
}
