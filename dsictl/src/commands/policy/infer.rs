// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy infer`: a policy to begin with, from what is installed.

use std::io::{self, Write};

use dsi_proto::files;
use serde::Serialize;

use crate::{
    cli::PolicyInfer,
    failure::Failure,
    infer::{self, Left, Zone},
    output::{Output, Report},
};

#[derive(Serialize)]
struct Inferred {
    zones: Vec<Zone>,
    left: Vec<Left>,
    added_zones: usize,
    added_rules: usize,
    document: String,
    labels: String,
}

impl Report for Inferred {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(self.document.as_bytes())
    }
}

/// `dsictl policy infer`
pub fn infer(arguments: &PolicyInfer, output: &Output) -> Result<(), Failure> {
    let existing = match &arguments.existing {
        Some(file) => {
            let source = super::read(file)?;
            let dsp = super::parse(file, &source)?;
            Some((file, source, dsp))
        }
        None => None,
    };
    let dsp = existing.as_ref().map(|(_, _, dsp)| dsp);
    let proposal = infer::infer(&arguments.root, dsp, arguments.base)?;
    // The parser has accepted it, so it is text; of several files the main one is added to.
    let mut parts = existing.as_ref().map_or_else(Vec::new, |(_, source, _)| {
        dsp_schema::files::unpack("", source).unwrap_or_default()
    });
    let text = parts
        .first()
        .map(|main| String::from_utf8_lossy(&main.bytes).into_owned());
    let file = arguments.existing.as_deref();
    let written = infer::written(&proposal, file.zip(text.as_deref()))?;
    // What is printed is a policy, or nothing is printed.
    let mut whole = written.text.clone().into_bytes();
    if let Some(main) = parts.first_mut() {
        main.bytes = whole;
        whole = dsp_schema::files::pack(&parts);
    }
    dsp_schema::parse("the proposal", &whole)
        .map_err(|faults| Failure::Faults(Box::new(faults)))?;
    let labels = infer::labels(&proposal);
    if let Some(path) = &arguments.labels {
        files::write_public(path, labels.as_bytes())?;
    }
    let held_back = proposal
        .zones
        .iter()
        .filter(|zone| zone.held_back.is_some())
        .count();
    output.note(&format!(
        "{} zones with {} rules added; {} zones hold all services that have one, {held_back} of them without a label yet; \
         {} services stay in the default zone",
        written.zones,
        written.rules,
        proposal.zones.len(),
        proposal.left.len(),
    ));
    match &arguments.labels {
        Some(path) => output.note(&format!(
            "the labels, and why what has none: {}",
            path.display()
        )),
        None => {
            output.note("--labels FILE writes the script of the labels, with why what has none")
        }
    }
    if !output.is_json() {
        return output.raw(written.text.as_bytes());
    }
    output.report(&Inferred {
        zones: proposal.zones,
        left: proposal.left,
        added_zones: written.zones,
        added_rules: written.rules,
        document: written.text,
        labels,
    })
}
