// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy infer`: a policy to begin with, from what is installed.

use std::{
    io::{self, Write},
    path::Path,
};

use dsi_proto::files;
use dsp_schema::encoding;
use serde::Serialize;

use super::Asked;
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
    let file = arguments.existing.as_deref();
    let existing = file.map(|file| Asked::open(Some(file), Path::new("")));
    let existing = existing.transpose()?;
    let policy = existing.as_ref().map(|asked| &asked.policy);
    let proposal = infer::infer(&arguments.root, policy, arguments.base)?;
    let invalid = |faults| Failure::Faults(Box::new(faults));
    // Of several files the main one is added to. The parser has accepted them, so they unpack.
    let mut parts = existing.as_ref().map_or_else(Vec::new, |asked| {
        dsp_schema::files::unpack("", &asked.source).unwrap_or_default()
    });
    let text = parts
        .first()
        .map(|main| encoding::decode(&main.name, &main.bytes));
    let text = text.transpose().map_err(invalid)?;
    let written = infer::written(&proposal, file.zip(text.as_deref()))?;
    let (bytes, whole) = match parts.first_mut() {
        Some(main) => {
            main.bytes = encoding::encode(&main.bytes, &written.text);
            (main.bytes.clone(), dsp_schema::files::pack(&parts))
        }
        None => (written.text.clone().into(), written.text.clone().into()),
    };
    // What is printed is a valid policy, or nothing is printed.
    dsp_schema::parse("the proposal", &whole).map_err(invalid)?;
    let labels = infer::labels(&proposal);
    if let Some(path) = &arguments.labels {
        files::write_public(path, labels.as_bytes())?;
    }
    for reason in proposal.zones.iter().flat_map(|zone| &zone.held_back) {
        output.note(reason);
    }
    output.note(&format!(
        "added {} zones and {} rules; {} services stay in the default zone (--json lists them with the reason)",
        written.zones,
        written.rules,
        proposal.left.len(),
    ));
    if !output.is_json() {
        return output.raw(&bytes);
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
