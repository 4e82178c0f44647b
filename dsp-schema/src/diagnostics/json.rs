// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The JSON form of diagnostics.

use super::report::Diagnostics;
use super::source::Source;
use serde::ser::{Serialize, SerializeStruct, Serializer};
use std::ops::Range;

/// A location in the JSON form.
#[derive(serde::Serialize)]
struct Place {
    file: String,
    line: usize,
    column: usize,
    end_line: usize,
    end_column: usize,
}

impl Place {
    fn of(source: &Source, span: &Range<usize>) -> Self {
        let (start, end) = (source.position(span.start), source.position(span.end));
        Self {
            file: source.file(span.start).to_owned(),
            line: start.line,
            column: start.column,
            end_line: end.line,
            end_column: end.column,
        }
    }
}

#[derive(serde::Serialize)]
struct RelatedReport {
    note: &'static str,
    #[serde(flatten)]
    place: Place,
}

#[derive(serde::Serialize)]
struct DiagnosticReport {
    code: &'static str,
    message: String,
    help: String,
    #[serde(flatten)]
    place: Place,
    related: Vec<RelatedReport>,
}

impl Serialize for Diagnostics {
    /// `{"file", "errors" or "warnings": [{"code", "message", "help", "file", "line", "column", "end_line", "end_column", "related"}],
    /// "omitted"}`.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let errors: Vec<DiagnosticReport> = self
            .reports()
            .map(|fault| DiagnosticReport {
                code: fault.code,
                message: fault.message,
                help: fault.help,
                place: Place::of(self.source(), &fault.span),
                related: fault
                    .related
                    .iter()
                    .map(|r| RelatedReport {
                        note: r.note,
                        place: Place::of(self.source(), &r.span),
                    })
                    .collect(),
            })
            .collect();
        let mut out = serializer.serialize_struct("Faults", 3)?;
        out.serialize_field("file", self.source().name())?;
        out.serialize_field(
            if self.are_warnings() {
                "warnings"
            } else {
                "errors"
            },
            &errors,
        )?;
        out.serialize_field("omitted", &self.omitted())?;
        out.end()
    }
}
