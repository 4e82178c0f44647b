// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! YAML and JSON as a tree whose nodes know their line, with accessors that report a wrong type or field.

use std::{borrow::Cow, fmt};

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{NonFiniteFloatPolicy, Spanned, UserMessageFormatter};

use super::{File, ImportError, Location};
use dsi_engine::text::escape_unprintable;

/// The maximum number of values in a file, counting each use of an alias in full.
const MAX_NODES: usize = 1_000_000;
/// The maximum number of parser events that aliases may repeat. They cost more than other events, and only
/// hand-written files have aliases.
const MAX_REPEATED: usize = 100_000;

/// A YAML value and its line in the file. Equality ignores the line.
#[derive(Debug)]
pub(super) struct Node {
    line: u64,
    value: Value,
}

impl PartialEq for Node {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

#[derive(Debug, PartialEq)]
enum Value {
    Null,
    Boolean(bool),
    Integer(i128),
    Float(f64),
    Text(String),
    List(Vec<Node>),
    /// A mapping, sorted by key. Each value has the line number of its key.
    Map(Vec<(String, Node)>),
}

/// The documents of a file.
pub(super) fn parse(file: &File) -> Result<Vec<Node>, ImportError> {
    let text = decode(file)?;
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_nodes: MAX_NODES,
            max_events: 2 * MAX_NODES,
            max_documents: MAX_NODES,
            enforce_alias_anchor_ratio: false,
        },
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: MAX_REPEATED },
        // Kubernetes reads YAML 1.1, in which a leading zero means octal: 0443 is 291.
        legacy_octal_numbers: true,
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        emit_comments: false,
        with_snippet: false,
    };
    let text = text.trim_start_matches('\u{feff}');
    serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        let line = error.location().map_or(1, |at| at.line().max(1));
        let message = error.render_with_formatter(&UserMessageFormatter);
        let message: String = message.chars().take(300).collect();
        let hint = match text.lines().nth(line as usize - 1) {
            Some(source) if source.contains("{{") => {
                "; render a Helm chart with `helm template` first"
            }
            _ => "",
        };
        let message = format!("invalid YAML: {}{hint}", escape_unprintable(&message));
        invalid(&file.name, line, message)
    })
}

/// PowerShell redirects kubectl's output as UTF-16.
fn decode(file: &File) -> Result<Cow<'_, str>, ImportError> {
    dsp_schema::input::encoding::decode(&file.name, &file.bytes).map_err(|errors| {
        // The decoding error holds the text before the invalid byte, which gives the line number.
        let line = errors.source().text().matches('\n').count() as u64 + 1;
        let message = "not text; save the file as UTF-8".to_owned();
        invalid(&file.name, line, message)
    })
}

fn invalid(file: &str, line: u64, message: String) -> ImportError {
    let file = file.to_owned();
    let location = Location { file, line };
    ImportError::Invalid { location, message }
}

/// Quotes and shortens untrusted text for a message.
pub(super) fn quoted(text: &str) -> String {
    let short: String = text.chars().take(100).collect();
    let more = if short.len() < text.len() { "..." } else { "" };
    format!("`{}{more}`", escape_unprintable(&short))
}

/// A YAML node, with the file name and key that error messages need.
#[derive(Clone, Copy)]
pub(super) struct Field<'a> {
    file: &'a str,
    /// The YAML node's key, or the key of the list that contains it.
    pub name: &'a str,
    pub node: &'a Node,
}

impl<'a> Field<'a> {
    pub(crate) fn document(file: &'a File, node: &'a Node) -> Self {
        let (file, name) = (file.name.as_str(), "document");
        Self { file, name, node }
    }

    pub(crate) fn location(self) -> Location {
        let (file, line) = (self.file.to_owned(), self.node.line);
        Location { file, line }
    }

    pub(crate) fn error(self, message: impl Into<String>) -> ImportError {
        invalid(self.file, self.node.line, message.into())
    }

    fn mistyped(self, expected: &str) -> ImportError {
        let found = match self.node.value {
            Value::Null => "nothing",
            Value::Boolean(_) => "a boolean",
            Value::Integer(_) => "a number",
            Value::Float(_) => "a floating-point number",
            Value::Text(_) => "a string",
            Value::List(_) => "a list",
            Value::Map(_) => "a mapping",
        };
        let name = quoted(self.name);
        self.error(format!("{name}: expected {expected}, found {found}"))
    }

    pub(crate) fn text(self) -> Result<&'a str, ImportError> {
        match &self.node.value {
            Value::Text(text) => Ok(text),
            Value::List(_) | Value::Map(_) => Err(self.mistyped("a string")),
            _ => Err(self.mistyped("a string (put it in quotes)")),
        }
    }

    pub(crate) fn integer(self) -> Result<i128, ImportError> {
        match self.node.value {
            Value::Integer(number) => Ok(number),
            _ => Err(self.mistyped("a whole number")),
        }
    }

    pub(crate) fn number(self) -> Result<f64, ImportError> {
        match self.node.value {
            Value::Integer(number) => Ok(number as f64),
            Value::Float(number) if number.is_finite() => Ok(number),
            _ => Err(self.mistyped("a finite number")),
        }
    }

    pub(crate) fn boolean(self) -> Result<bool, ImportError> {
        match self.node.value {
            Value::Boolean(value) => Ok(value),
            _ => Err(self.mistyped("true or false")),
        }
    }

    /// The meaning of a string that must be one of some words. `what` is their name in the error.
    pub(crate) fn one_of<T: Copy>(self, what: &str, words: &[(&str, T)]) -> Result<T, ImportError> {
        let text = self.text()?;
        let found = words.iter().find(|(word, _)| *word == text);
        found.map(|(_, meaning)| *meaning).ok_or_else(|| {
            let words: Vec<_> = words.iter().map(|(word, _)| *word).collect();
            let (others, last) = words.split_at(words.len() - 1);
            self.error(format!(
                "unknown {what} {}; expected {} or {}",
                quoted(text),
                others.join(", "),
                last[0]
            ))
        })
    }

    /// The field of a mapping that must have exactly one of `known`.
    pub(crate) fn choice(self, known: &[&str]) -> Result<Self, ImportError> {
        self.only(known)?;
        let mut given = known.iter().filter_map(|name| self.get(name));
        match (given.next(), given.next()) {
            (Some(field), None) => Ok(field),
            _ => Err(self.error(format!(
                "{} needs exactly one of {}",
                quoted(self.name),
                known.join(", ")
            ))),
        }
    }

    pub(crate) fn entries(self) -> Result<impl Iterator<Item = Self>, ImportError> {
        match &self.node.value {
            Value::Map(map) => {
                Ok((map.iter()).map(move |(name, node)| Self { name, node, ..self }))
            }
            _ => Err(self.mistyped("a mapping")),
        }
    }

    /// Requires a mapping with no fields other than `known`. A misspelt field would otherwise widen its rule.
    pub(crate) fn only(self, known: &[&str]) -> Result<Self, ImportError> {
        match self.entries()?.find(|field| !known.contains(&field.name)) {
            None => Ok(self),
            Some(field) => Err(field.error(format!(
                "unknown field {} in {}; expected one of {}",
                quoted(field.name),
                quoted(self.name),
                known.join(", ")
            ))),
        }
    }

    /// A field of a mapping. As in Kubernetes, null is the same as absent.
    pub(crate) fn get(self, name: &str) -> Option<Self> {
        let mut fields = self.entries().ok()?;
        fields.find(|field| field.name == name && field.node.value != Value::Null)
    }

    pub(crate) fn require(self, name: &str) -> Result<Self, ImportError> {
        let missing = || self.error(format!("{} lacks the field `{name}`", quoted(self.name)));
        self.entries()
            .and_then(|_| self.get(name).ok_or_else(missing))
    }

    /// The items of a field that is a list; none if it is absent.
    pub(crate) fn list(self, name: &str) -> Result<Vec<Self>, ImportError> {
        self.get(name).map_or(Ok(Vec::new()), Self::items)
    }

    pub(crate) fn items(self) -> Result<Vec<Self>, ImportError> {
        match &self.node.value {
            Value::List(items) => Ok(items.iter().map(|node| Self { node, ..self }).collect()),
            _ => Err(self.mistyped("a list")),
        }
    }

    /// The items of a list that must not be empty.
    pub(crate) fn some_items(self) -> Result<Vec<Self>, ImportError> {
        let items = Some(self.items()?).filter(|items| !items.is_empty());
        items.ok_or_else(|| self.error(format!("{} needs at least one item", quoted(self.name))))
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let spanned = Spanned::<Value>::deserialize(deserializer)?;
        let (line, value) = (spanned.defined.line(), spanned.value);
        Ok(Self { line, value })
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Boolean(value))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Integer(number.into()))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Value, E> {
        Ok(Value::Integer(number.into()))
    }

    // Kubernetes reads a number beyond 64 bits as a floating-point one.
    fn visit_i128<E: de::Error>(self, number: i128) -> Result<Value, E> {
        Ok(Value::Float(number as f64))
    }

    fn visit_u128<E: de::Error>(self, number: u128) -> Result<Value, E> {
        Ok(Value::Float(number as f64))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Value, E> {
        Ok(Value::Float(number))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Value, E> {
        Ok(Value::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element()? {
            items.push(item);
        }
        Ok(Value::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut entries = Vec::new();
        while let Some((key, value)) = map.next_entry::<Spanned<String>, Value>()? {
            let line = key.defined.line();
            entries.push((key.value, Node { line, value }));
        }
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(Value::Map(entries))
    }
}
