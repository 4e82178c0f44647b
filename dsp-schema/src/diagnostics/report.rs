// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A diagnostic with its location, and the bounded, sorted list of a document's diagnostics.

use super::source::Source;
use dsi_engine::text::escape_unprintable;
use std::fmt;
use std::ops::Range;

/// The most errors that one parse reports; further errors are only counted.
pub(crate) const MAX_ERRORS: usize = 100;

/// Another location that a diagnostic refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Related {
    /// Range of the document's bytes.
    pub span: Range<usize>,
    /// A note on what is at this location.
    pub note: &'static str,
}

/// An error or warning, with its location.
#[derive(Clone, Debug, PartialEq, Eq)]

pub struct Report {
    /// A short name that never changes, for scripts.
    pub code: &'static str,
    /// What is wrong. Unprintable characters of the document are escaped.
    pub message: String,
    /// How to fix it.
    pub help: String,
    /// Range of the document's bytes.
    pub span: Range<usize>,
    /// The other locations that it refers to.
    pub related: Vec<Related>,
}

/// An error or warning that has no location yet.
pub(crate) struct Problem {
    code: &'static str,
    message: String,
    help: String,
}

impl Problem {
    pub(crate) fn new(code: &'static str, message: impl AsRef<str>, help: impl AsRef<str>) -> Self {
        Self {
            code,
            message: escape_unprintable(message.as_ref()),
            help: escape_unprintable(help.as_ref()),
        }
    }

    pub(crate) fn at(self, span: Range<usize>) -> Report {
        Report {
            code: self.code,
            message: self.message,
            help: self.help,
            span,
            related: Vec::new(),
        }
    }
}

impl Report {
    pub(crate) fn with(mut self, span: Range<usize>, note: &'static str) -> Self {
        self.related.push(Related { span, note });
        self
    }
}

/// Collects diagnostics in any order. It keeps only the first [`MAX_ERRORS`] of the document, so a document that is full
/// of errors needs no more memory than any other.
#[derive(Clone, Debug, Default)]
pub(crate) struct Collector {
    faults: Vec<Report>,
    omitted: usize,
}

impl Collector {
    pub(crate) fn push(&mut self, fault: Report) {
        self.faults.push(fault);
        if self.faults.len() >= 10 * MAX_ERRORS {
            self.settle();
        }
    }

    /// The number of diagnostics found so far.
    pub(crate) fn len(&self) -> usize {
        self.faults.len() + self.omitted
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.faults.is_empty()
    }

    fn settle(&mut self) {
        self.faults
            .sort_by_key(|fault| (fault.span.start, fault.span.end));
        self.omitted += self.faults.len().saturating_sub(MAX_ERRORS);
        self.faults.truncate(MAX_ERRORS);
    }
}

impl From<Vec<Report>> for Collector {
    fn from(faults: Vec<Report>) -> Self {
        Self { faults, omitted: 0 }
    }
}

/// All errors, or all warnings, of a document in source order. `Display` prints one line each,
/// [`render`](super::render) underlines the text, and `Serialize` gives JSON.
#[derive(Clone, Debug)]
pub struct Diagnostics {
    source: Box<Source>,
    faults: Vec<Report>,
    omitted: usize,
    warnings: bool,
}

impl Diagnostics {
    pub(crate) fn new(source: Source, found: impl Into<Collector>) -> Self {
        let mut found: Collector = found.into();
        found.settle();
        Self {
            source: Box::new(source),
            faults: found.faults,
            omitted: found.omitted,
            warnings: false,
        }
    }

    /// Builds the list of warnings about a document without errors.
    pub(crate) fn warnings(source: Source, found: Collector) -> Self {
        Self {
            warnings: true,
            ..Self::new(source, found)
        }
    }

    /// Whether the diagnostics are only warnings.
    pub(crate) fn are_warnings(&self) -> bool {
        self.warnings
    }

    /// The text of the document that the diagnostics refer to.
    pub fn source(&self) -> &Source {
        &self.source
    }

    /// Iterates over all diagnostics; there is at least one.
    pub fn reports(&self) -> impl ExactSizeIterator<Item = Report> {
        self.faults.iter().cloned()
    }

    /// The number of further diagnostics that were only counted.
    pub fn omitted(&self) -> usize {
        self.omitted
    }
}

impl fmt::Display for Diagnostics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, fault) in self.reports().enumerate() {
            let at = self.source.position(fault.span.start);
            if n > 0 {
                writeln!(f)?;
            }
            write!(
                f,
                "{}:{}:{}: {}",
                escape_unprintable(self.source.file(fault.span.start)),
                at.line,
                at.column,
                fault.message
            )?;
            for related in &fault.related {
                let at = self.source.position(related.span.start);
                write!(
                    f,
                    "; {} at {}:{}:{}",
                    related.note,
                    escape_unprintable(self.source.file(related.span.start)),
                    at.line,
                    at.column
                )?;
            }
            write!(f, "; {}", fault.help)?;
        }
        if self.omitted > 0 {
            write!(
                f,
                "\n{}: {} more errors",
                escape_unprintable(self.source.name()),
                self.omitted
            )?;
        }
        Ok(())
    }
}

impl std::error::Error for Diagnostics {}
