// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the optional clauses after a question's object, such as `port`, `user` and `at`.

use super::tokens::part;
use crate::analysis::question::When;
use crate::diagnostics::{Problem, nearest, shown};
use crate::parse::{Reader, Value, Zone};
use dsi_engine::ScId;
use dsi_engine::instance::ANY_USER;
use std::ops::Range;
use std::slice::Iter;

/// The words that begin a clause.
pub(super) const KEYWORDS: [&str; 9] = [
    "port", "from", "becomes", "phase", "at", "unit", "cgroup", "user", "path",
];

/// The clauses after a question's object.
#[derive(Default)]
pub(super) struct Clauses {
    pub(super) port: Option<((u16, u16), Range<usize>)>,
    pub(super) from: Option<((u16, u16), Range<usize>)>,
    pub(super) becomes: Option<(Option<ScId>, Range<usize>)>,
    pub(super) path: Option<Value>,
    pub(super) when: When,
    /// The location of the first clause about the process.
    pub(super) whose: Option<Range<usize>>,
}

impl Reader<'_> {
    pub(super) fn tail(&mut self, words: &[Value], end: Range<usize>) -> Option<Clauses> {
        let mut tail = Clauses::default();
        let mut rest = words.iter();
        let mut whole = true;
        while let Some(word) = rest.next() {
            match word.text.to_ascii_lowercase().as_str() {
                "phase" => {
                    let Some(phase) = rest.next() else {
                        return self.none(Problem::missing_part("phase"), end);
                    };
                    if tail.when.phase.is_some() {
                        self.fault(Problem::repeated_part("phase"), word.span.clone());
                    }
                    tail.when.phase = self.phase(phase);
                }
                "at" => {
                    let Some(time) = rest.next() else {
                        return self.none(Problem::missing_part("time"), end);
                    };
                    if tail.when.time.is_some() {
                        self.fault(Problem::repeated_part("at"), word.span.clone());
                    }
                    tail.when.time = self.time(time);
                }
                found @ ("unit" | "cgroup" | "user") => {
                    self.process_clause(found, word, &mut rest, &end, &mut tail)?
                }
                "path" => {
                    let what = "path";
                    let Some(path) = rest.next() else {
                        return self.none(Problem::missing_part(what), end);
                    };
                    if tail.path.replace(part(path, 0..path.text.len())).is_some() {
                        self.fault(Problem::repeated_part(what), word.span.clone());
                    }
                }
                "becomes" => {
                    let Some(zone) = rest.next() else {
                        return self.none(Problem::missing_part("zone"), end);
                    };
                    if tail.becomes.is_some() {
                        self.fault(Problem::repeated_part("becomes"), word.span.clone());
                    }
                    let scid = self.scid_of(zone, Zone::Inside, "becomes");
                    tail.becomes = Some((scid, word.span.clone()));
                }
                found @ ("port" | "from") => {
                    whole &= self.port_clause(found == "from", word, &mut rest, &end, &mut tail)?
                }
                other => {
                    let problem = match nearest(other, KEYWORDS.into_iter()) {
                        Some(_) => Problem::bad_word("keyword in a question", other, &KEYWORDS),
                        None => Problem::stray_part(&shown(other)),
                    };
                    self.fault(problem, word.span.clone());
                }
            }
        }
        whole.then_some(tail)
    }

    /// Reads the clauses of a question that can have only `phase` and `at`.
    pub(super) fn only_when(&mut self, words: &[Value], end: Range<usize>) -> Option<When> {
        let tail = self.tail(words, end)?;
        self.reject_ports(&tail);
        self.reject_becomes(&tail);
        for span in tail.whose.into_iter().chain(tail.path.map(|it| it.span)) {
            let found = shown(&self.source.text()[span.clone()]);
            self.fault(Problem::stray_part(&found), span);
        }
        Some(tail.when)
    }

    /// Reads the value of a `unit`, `cgroup` or `user` clause.
    fn process_clause(
        &mut self,
        found: &str,
        word: &Value,
        rest: &mut Iter<'_, Value>,
        end: &Range<usize>,
        tail: &mut Clauses,
    ) -> Option<()> {
        let what = ["unit", "cgroup", "user"].into_iter().find(|w| *w == found);
        let what = what.unwrap_or_default();
        let Some(value) = rest.next() else {
            return self.none(Problem::missing_part(what), end.clone());
        };
        let whose = &mut tail.when.whose;
        let twice = match what {
            "user" => whose.user != ANY_USER,
            _ => !whose.name.is_empty(),
        };
        if twice {
            self.fault(Problem::repeated_part(what), word.span.clone());
        }
        match what {
            "unit" => whose.name = self.unit(value)?,
            "cgroup" => whose.name = self.cgroup(value)?,
            _ => whose.user = self.user(value)?,
        }
        tail.whose.get_or_insert(word.span.clone());
        Some(())
    }

    /// Reads the rest of a `port` or `from port` clause, and returns whether its ports are valid. `None` ends the question.
    fn port_clause(
        &mut self,
        from: bool,
        word: &Value,
        rest: &mut Iter<'_, Value>,
        end: &Range<usize>,
        tail: &mut Clauses,
    ) -> Option<bool> {
        let number = if from {
            match rest.next() {
                Some(port) if port.text.eq_ignore_ascii_case("port") => rest.next(),
                Some(other) => {
                    let problem =
                        Problem::bad_word("keyword in a question", &other.text, &["port"]);
                    return self.none(problem, other.span.clone());
                }
                None => None,
            }
        } else {
            rest.next()
        };
        let Some(number) = number else {
            return self.none(Problem::missing_part("port"), end.clone());
        };
        let slot = if from { &mut tail.from } else { &mut tail.port };
        let twice = slot.is_some();
        if twice {
            let what = if from { "from port" } else { "port" };
            self.fault(Problem::repeated_part(what), word.span.clone());
        }
        let ports = self.ports(number);
        let valid = ports.is_some();
        let ports = ports.map(|ports| (ports, word.span.clone()));
        if from {
            tail.from = ports;
        } else {
            tail.port = ports;
        }
        Some(valid)
    }
}
