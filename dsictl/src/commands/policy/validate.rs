// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy validate`: checks that a policy parses and compiles.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_advisor::time;
use dsi_engine::text::escape_unprintable;
use dsp_schema::{Diagnostics, Policy};
use serde::Serialize;
use uuid::Uuid;

use crate::{
    failure::Failure,
    input::{
        self,
        policy_file::{check_separators, image, mode_name, parse, read},
    },
    output::{Output, Report},
};

/// `dsictl policy validate`
#[derive(Debug, Args)]
pub struct PolicyValidate {
    /// The policy file (XML); - for standard input
    pub file: PathBuf,
}

#[derive(Serialize)]
struct Valid {
    file: String,
    valid: bool,
    mode: String,
    default: &'static str,
    version_label: Option<String>,
    contexts: usize,
    nodes: usize,
    rules: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    warnings: Option<Box<Diagnostics>>,
}

impl Report for Valid {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "{}: valid, {}, {} rules, unmatched access is {}",
            escape_unprintable(&self.file),
            self.mode,
            self.rules,
            if self.default == "allow" {
                "allowed"
            } else {
                "denied"
            }
        )
    }
}

/// `dsictl policy validate`
pub fn validate(arguments: &PolicyValidate, output: &Output) -> Result<(), Failure> {
    let source = read(&arguments.file)?;
    let document = parse(&arguments.file, &source)?;
    check_separators(&arguments.file, &source, &document, None)?;
    // A valid document can still fail to compile. Reporting that here is better than at `policy apply`.
    image(&arguments.file, &document, 1, Uuid::nil())?;
    let warnings = document.review(&input::name(&arguments.file), &source, time::now());
    warnings.iter().for_each(|found| output.warnings(found));
    output.report(&Valid {
        file: input::name(&arguments.file),
        valid: true,
        mode: mode_name(&document),
        default: if document.default_allow {
            "allow"
        } else {
            "deny"
        },
        version_label: document.version_label.as_deref().map(str::to_owned),
        contexts: document.contexts.len() - usize::from(document.unselected_zone().is_some()),
        nodes: document.nodes.len(),
        rules: document.rules.len(),
        warnings: warnings.map(Box::new),
    })
}

/// Prints a policy's warnings in text mode, and returns them for the JSON report.
pub fn warn(
    file: &Path,
    source: &[u8],
    document: &Policy,
    output: &Output,
) -> Option<Box<Diagnostics>> {
    let name = input::name(file);
    let found = document.warnings(&name, source, time::now())?;
    output.warnings(&found);
    Some(Box::new(found))
}
