// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Parses Calico's selector language.
//!
//! ```text
//! any  = all { "||" all }
//! all  = term { "&&" term }
//! term = "!" term | "(" any ")" | "all()" | "global()" | "has(" KEY ")" | KEY OPERATOR STRING | KEY ["not"] "in" SET
//! ```

use std::collections::BTreeSet;

use crate::import::{
    ImportError,
    yaml::{Field, quoted},
};

/// The maximum length of a selector in bytes, and the maximum depth of its parentheses and negations.
const MAX_LEN: usize = 16 << 10;
const MAX_DEPTH: usize = 32;

#[derive(Debug)]
pub(super) enum Expression<'a> {
    Any(Vec<Self>),
    All(Vec<Self>),
    Not(Box<Self>),
    /// `all()`
    Everything,
    /// `global()`
    Global,
    Label(&'a str, Test<'a>),
}

/// A test of a label. An absent label fails each.
#[derive(Debug)]
pub(super) enum Test<'a> {
    Has,
    In(BTreeSet<&'a str>),
    Contains(&'a str),
    StartsWith(&'a str),
    EndsWith(&'a str),
}

impl Test<'_> {
    pub(crate) fn accepts(&self, value: Option<&str>) -> bool {
        value.is_some_and(|value| match self {
            Self::Has => true,
            Self::In(values) => values.contains(value),
            Self::Contains(text) => value.contains(text),
            Self::StartsWith(text) => value.starts_with(text),
            Self::EndsWith(text) => value.ends_with(text),
        })
    }
}

pub(super) fn parse(field: Field<'_>) -> Result<Expression<'_>, ImportError> {
    let text = field.text()?;
    if text.len() > MAX_LEN {
        return Err(field.error(format!("the selector is longer than {MAX_LEN} bytes")));
    }
    let mut parser = Parser(text.trim());
    if parser.0.is_empty() {
        return Ok(Expression::Everything);
    }
    let expected = match parser.any(0) {
        Ok(expression) if parser.0.is_empty() => return Ok(expression),
        Ok(_) => "`&&` or `||`",
        Err(expected) => expected,
    };
    let place = match parser.0.trim_start() {
        "" => "its end".to_owned(),
        rest => quoted(rest),
    };
    Err(field.error(format!("invalid selector: expected {expected} at {place}")))
}

/// The text that is not parsed yet. An error says what was expected at its start.
struct Parser<'a>(&'a str);

type Parsed<T> = Result<T, &'static str>;

impl<'a> Parser<'a> {
    fn any(&mut self, depth: usize) -> Parsed<Expression<'a>> {
        let all = |it: &mut Self| it.separated("&&", |it| it.term(depth)).map(Expression::All);
        self.separated("||", all).map(Expression::Any)
    }

    fn separated<T>(
        &mut self,
        mark: &str,
        item: impl Fn(&mut Self) -> Parsed<T>,
    ) -> Parsed<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.take(mark) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn term(&mut self, depth: usize) -> Parsed<Expression<'a>> {
        let inner = if depth > MAX_DEPTH {
            return Err("fewer nested parentheses and negations");
        } else if self.take("!") {
            return Ok(Expression::Not(self.term(depth + 1)?.into()));
        } else if self.take("(") {
            self.any(depth + 1)?
        } else if self.take("all(") {
            Expression::Everything
        } else if self.take("global(") {
            Expression::Global
        } else if self.take("has(") {
            Expression::Label(self.word().ok_or("a label")?, Test::Has)
        } else {
            return self.comparison();
        };
        self.take(")").then_some(inner).ok_or("`)`")
    }

    fn comparison(&mut self) -> Parsed<Expression<'a>> {
        let key = self.word().ok_or("a label, `has(`, `all()`, `!` or `(`")?;
        let operator = self.0;
        let (negated, test) = if self.take("==") || self.take("!=") {
            let negated = operator.trim_start().starts_with('!');
            (negated, Test::In([self.string()?].into()))
        } else {
            match (self.word(), self.word()) {
                (Some("in"), None) => (false, self.set()?),
                (Some("not"), Some("in")) | (Some("notin"), None) => (true, self.set()?),
                (Some("contains"), None) => (false, Test::Contains(self.string()?)),
                (Some("starts"), Some("with")) => (false, Test::StartsWith(self.string()?)),
                (Some("ends"), Some("with")) => (false, Test::EndsWith(self.string()?)),
                _ => {
                    self.0 = operator;
                    return Err(
                        "`==`, `!=`, `in`, `not in`, `contains`, `starts with` or `ends with`",
                    );
                }
            }
        };
        let label = Expression::Label(key, test);
        Ok(if negated {
            Expression::Not(label.into())
        } else {
            label
        })
    }

    fn set(&mut self) -> Parsed<Test<'a>> {
        self.take("{").then_some(()).ok_or("`{`")?;
        let mut values = BTreeSet::new();
        while !self.take("}") {
            values.insert(self.string()?);
            if !self.take(",") && !self.0.starts_with('}') {
                return Err("`,` or `}`");
            }
        }
        Ok(Test::In(values))
    }

    /// A string has no escapes.
    fn string(&mut self) -> Parsed<&'a str> {
        let quote = ["'", "\""].into_iter().find(|it| self.take(it));
        let quote = quote.ok_or("a string in quotes")?;
        let (text, rest) = self.0.split_once(quote).ok_or("a closing quote")?;
        self.0 = rest;
        Ok(text)
    }

    fn word(&mut self) -> Option<&'a str> {
        let text = self.0.trim_start();
        self.0 = text.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "_./-".contains(c));
        Some(&text[..text.len() - self.0.len()]).filter(|it| !it.is_empty())
    }

    fn take(&mut self, mark: &str) -> bool {
        self.0 = self.0.trim_start();
        let rest = self.0.strip_prefix(mark);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }
}
