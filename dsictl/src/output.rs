// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Prints results and errors, as text or as JSON. Only results go to standard output, and everything else goes to standard
//! error. All but a redirected document passes through the [filter](terminal).

pub mod terminal;

use std::{
    cell::{Cell, RefCell},
    io::{self, BufWriter, IsTerminal, Write},
};

use dsi_advisor::lockout::Warning;
use dsi_engine::text::escape_unprintable;
use serde::Serialize;
use serde_json::{Map, Value};

use self::terminal::{Filter, is_filtered};
use crate::{exit::Exit, failure::Failure};

/// A command's result. `Serialize` gives the JSON form, and `text` gives the same facts as text.
pub trait Report: Serialize {
    /// Writes the result as text.
    fn text(&self, out: &mut dyn Write) -> io::Result<()>;
}

/// The printer of results, warnings and errors, as text or as JSON.
pub struct Output {
    json: bool,
    /// Warnings that the next JSON line will carry.
    pending: RefCell<Vec<Warning>>,
    /// Other keys that the next JSON line will carry.
    attached: RefCell<Map<String, Value>>,
    /// Whether the command goes on if standard output cannot be written.
    is_optional: Cell<bool>,
    /// Whether a write has failed, and the command has gone on.
    is_lost: Cell<bool>,
}

#[derive(Serialize)]
struct Warned<'a, R> {
    #[serde(flatten)]
    report: &'a R,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    cluster_warnings: Vec<Warning>,
    #[serde(flatten)]
    attached: Map<String, Value>,
}

#[derive(Serialize)]
struct FailureReport<'a> {
    error: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    help: Option<String>,
    exit: u8,
    #[serde(flatten)]
    detail: Detail<'a>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Detail<'a> {
    Faults(&'a dsp_schema::Diagnostics),
    Cause { cause: String },
    Nothing {},
}

impl Output {
    /// Creates a printer of JSON or of text.
    pub fn new(json: bool) -> Self {
        Self {
            json,
            pending: RefCell::default(),
            attached: RefCell::default(),
            is_optional: Cell::new(false),
            is_lost: Cell::new(false),
        }
    }

    /// Lets a command that changes the cluster go on if standard output is full or closed. Its exit code then still
    /// describes the change.
    pub fn make_optional(&self) {
        self.is_optional.set(true);
    }

    /// Whether the output is JSON.
    pub fn is_json(&self) -> bool {
        self.json
    }

    /// Prints the result of a command.
    pub fn report(&self, report: &impl Report) -> Result<(), Failure> {
        self.write(|out| {
            let out = &mut Filter::new(out, self.json);
            if self.json {
                serde_json::to_writer_pretty(&mut *out, report)?;
                writeln!(out)
            } else {
                report.text(out)
            }
        })
    }

    /// Prints the result to standard error, because standard output carries a document.
    pub fn aside(&self, report: &impl Report) {
        let err = &mut Filter::new(io::stderr(), self.json);
        let _ = match self.json {
            true => writeln!(err, "{}", serde_json::json!(report)),
            false => report.text(err),
        };
    }

    /// Prints one of many results as one line.
    pub fn line(&self, report: &impl Report) -> Result<(), Failure> {
        self.write(|out| {
            let out = &mut Filter::new(out, self.json);
            if self.json {
                match (self.pending.take(), self.attached.take()) {
                    (warnings, keys) if warnings.is_empty() && keys.is_empty() => {
                        serde_json::to_writer(&mut *out, report)
                    }
                    (cluster_warnings, attached) => serde_json::to_writer(
                        &mut *out,
                        &Warned {
                            report,
                            cluster_warnings,
                            attached,
                        },
                    ),
                }?;
                writeln!(out)
            } else {
                report.text(out)
            }
        })
    }

    /// Prints bytes as they are: for a document that the user redirects to a file. A terminal gets them filtered.
    pub fn raw(&self, bytes: &[u8]) -> Result<(), Failure> {
        if !io::stdout().is_terminal() {
            return self.write(|out| out.write_all(bytes));
        }
        let text = String::from_utf8_lossy(bytes).replace("\r\n", "\n");
        self.write(|out| Filter::new(out, false).write_all(text.as_bytes()))
    }

    /// Writes to standard output. A closed pipe is not a failure, because the reader has seen what it wanted.
    fn write(&self, print: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Result<(), Failure> {
        let mut out = BufWriter::new(io::stdout().lock());
        match print(&mut out).and_then(|()| out.flush()) {
            Err(error) if self.is_optional.get() => {
                if !self.is_lost.replace(true) && error.kind() != io::ErrorKind::BrokenPipe {
                    self.note(&format!("cannot write to standard output: {error}"));
                }
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
            written => written.map_err(|source| Failure::System {
                action: "writing the result",
                source,
            }),
        }
    }

    /// Prints a remark on standard error, in text mode only.
    pub fn note(&self, note: &str) {
        if !self.json {
            let _ = writeln!(Filter::new(io::stderr(), false), "note: {note}");
        }
    }

    /// Prints a warning. In JSON it becomes part of the next [line](Self::line), so that scripts see no new kind of line.
    pub fn warn(&self, warning: Warning) {
        if self.json {
            return self.pending.borrow_mut().push(warning);
        }
        let Warning {
            code,
            message,
            help,
        } = warning;
        let _ = writeln!(
            Filter::new(io::stderr(), false),
            "warning[{code}]: {message}\nhelp: {help}"
        );
    }

    /// Adds a key to the next JSON [line](Self::line).
    pub fn attach(&self, key: &str, value: &impl Serialize) {
        let value = serde_json::to_value(value).unwrap_or_default();
        self.attached.borrow_mut().insert(key.to_owned(), value);
    }

    /// Prints a policy's warnings in text mode. In JSON they are part of the result.
    pub fn warnings(&self, found: &dsp_schema::Diagnostics) {
        if !self.json {
            let _ = diagnostics(&mut io::stderr(), found);
        }
    }

    /// Prints why a command failed.
    pub fn failure(&self, failure: &Failure) {
        let mut err = io::stderr().lock();
        let exit = failure.exit();
        let failure = match failure {
            Failure::Unanswered(cause) => cause,
            other => other,
        };
        // If standard error is closed, the failure cannot be reported anywhere.
        let _ = if self.json {
            json_failure(&mut Filter::new(&mut err, true), failure, exit)
        } else {
            text_failure(&mut err, failure)
        };
    }
}

fn json_failure(err: &mut dyn Write, failure: &Failure, exit: Exit) -> io::Result<()> {
    let (error, detail) = match failure {
        Failure::Diagnostics(faults) => {
            ("the policy is invalid".to_owned(), Detail::Faults(faults))
        }
        Failure::Questions(faults) => (
            "the question is not understood".to_owned(),
            Detail::Faults(faults),
        ),
        Failure::NoLongerCompiles { cause, .. } => {
            let detail = match &**cause {
                Failure::Diagnostics(faults) => Detail::Faults(faults),
                other => Detail::Cause {
                    cause: other.to_string(),
                },
            };
            (failure.to_string(), detail)
        }
        other => (other.to_string(), Detail::Nothing {}),
    };
    let report = FailureReport {
        error,
        help: failure.help(),
        exit: exit as u8,
        detail,
    };
    serde_json::to_writer_pretty(&mut *err, &report)?;
    writeln!(err)
}

/// Whether to use colours on standard error.
fn color() -> bool {
    io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Prints errors or warnings with their source lines. Colours cannot pass the filter, so a report has them only if it
/// needs no filtering.
fn diagnostics(err: &mut dyn Write, faults: &dsp_schema::Diagnostics) -> io::Result<()> {
    let plain = dsp_schema::diagnostics::render(faults, false);
    if color() && !plain.contains(is_filtered) {
        return err.write_all(dsp_schema::diagnostics::render(faults, true).as_bytes());
    }
    Filter::new(err, false).write_all(plain.as_bytes())
}

fn text_failure(err: &mut dyn Write, failure: &Failure) -> io::Result<()> {
    if let Failure::Diagnostics(faults) | Failure::Questions(faults) = failure {
        return diagnostics(err, faults);
    }
    if let Failure::NoLongerCompiles { cause, .. } = failure {
        text_failure(err, cause)?;
    }
    let mut err = Filter::new(err, false);
    writeln!(err, "error: {failure}")?;
    match failure.help() {
        Some(help) => writeln!(err, "help: {help}"),
        None => Ok(()),
    }
}

/// Prints a table with aligned columns; the last column is not padded. A row is one line, whatever its cells contain.
pub fn table(out: &mut dyn Write, heads: &[&str], rows: &[Vec<String>]) -> io::Result<()> {
    let width = |column: usize| {
        let cells = rows
            .iter()
            .filter_map(|row| row.get(column))
            .map(|cell| cell.chars().count());
        cells
            .chain([heads[column].chars().count()])
            .max()
            .unwrap_or(0)
    };
    let widths: Vec<usize> = (0..heads.len()).map(width).collect();
    let heads = heads
        .iter()
        .map(|head| (*head).to_owned())
        .collect::<Vec<_>>();
    for row in [&heads].into_iter().chain(rows) {
        let (mut line, mut padding) = (String::new(), 0);
        for (cell, width) in row.iter().zip(&widths) {
            // Pads by hand, because the padding of `format!` panics at widths above 65,535 characters.
            line += &" ".repeat(padding);
            line += &escape_unprintable(cell);
            padding = width - cell.chars().count() + 2;
        }
        writeln!(out, "{}", line.trim_end())?;
    }
    Ok(())
}

/// Converts a remaining time from milliseconds to seconds, rounded up.
pub fn seconds(left_ms: u64) -> u64 {
    left_ms.div_ceil(1000)
}

/// The remaining time, in words.
pub fn left_in_words(left_ms: u64) -> String {
    let left = std::time::Duration::from_secs(seconds(left_ms));
    humantime::format_duration(left).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_may_be_very_long() {
        let (mut out, long) = (Vec::new(), "x".repeat(70_000));
        table(&mut out, &["A", "B"], &[vec![long.clone(); 2]]).unwrap();
        let expected = format!("A{} B\n{long}  {long}\n", " ".repeat(70_000));
        assert_eq!(out, expected.as_bytes());
    }

    #[test]
    fn columns_line_up_and_lines_have_no_tail() {
        let mut out = Vec::new();
        let rows = vec![
            vec!["1".to_owned(), "munster".to_owned(), String::new()],
            vec!["12".to_owned(), "x".to_owned(), "y".to_owned()],
        ];
        table(&mut out, &["SnID", "NAME", "ERROR"], &rows).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "SnID  NAME     ERROR\n1     munster\n12    x        y\n"
        );
    }
}
