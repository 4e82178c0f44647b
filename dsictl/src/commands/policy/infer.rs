// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy infer`: prints the policy that [`dsi_advisor::infer`] proposes for what is installed.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_advisor::{
    container::Container,
    infer::{self, Left, Zone},
};
use dsi_storage::files;
use dsp_schema::input::encoding;
use serde::Serialize;
use smd::containers::Runtime;

use crate::{
    failure::Failure,
    file_label::LabelledFile,
    load_policy,
    output::{Output, Report},
};

/// `dsictl policy infer`
#[derive(Debug, Args)]
pub struct PolicyInfer {
    /// Root directory of the system to inspect. Containers, and the listening ports of running services, are read only for /
    #[arg(long, default_value = "/", value_name = "DIR")]
    pub root: PathBuf,
    /// Existing policy file (XML) to extend
    #[arg(long, value_name = "FILE")]
    pub existing: Option<PathBuf>,
    /// First ScID for new zones
    #[arg(long, default_value_t = 1000, value_name = "SCID", value_parser = clap::value_parser!(u32).range(3..=4_294_967_294))]
    pub base: u32,
    /// Write a script that labels the programs for which the existing policy has transitions
    #[arg(long, value_name = "FILE")]
    pub labels: Option<PathBuf>,
    /// Propose no zones for running containers
    #[arg(long)]
    pub no_containers: bool,
}

#[derive(Serialize)]
struct Inferred {
    zones: Vec<Zone>,
    left: Vec<Left>,
    added_zones: usize,
    added_rules: usize,
    /// The new `<files>`, by zone.
    files: BTreeMap<String, String>,
    file_notes: BTreeSet<String>,
    document: String,
    labels: String,
}

impl Report for Inferred {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(self.document.as_bytes())
    }
}

fn container(pid: u32, cgroup: &str) -> Option<Container> {
    let found = smd::containers::describe(pid, cgroup)?;
    let labels = found.pod.as_ref().map(|pod| pod.labels.clone());
    Some(Container {
        names: (&*found).into(),
        digests: found.digests.clone(),
        labels: labels.unwrap_or_default(),
        // Compose labels are read only from Docker, so only a Docker container is known to be standalone.
        is_standalone: found.runtime == Runtime::Docker && found.compose.is_none(),
    })
}

/// `dsictl policy infer`
pub fn infer(arguments: &PolicyInfer, output: &Output) -> Result<(), Failure> {
    let file = arguments.existing.as_deref();
    let existing = file.map(|file| load_policy::open(Some(file), Path::new("")));
    let existing = existing.transpose()?;
    let policy = existing.as_ref().map(|asked| &asked.policy);
    let label_of = |path: &Path| {
        LabelledFile::open(path, false)
            .and_then(|file| file.get())
            .ok()
    };
    let root = &arguments.root;
    let is_this_machine = root.canonicalize().is_ok_and(|it| it == Path::new("/"));
    let reads_containers = is_this_machine && !arguments.no_containers;
    let describe = |pid, cgroup: &str| reads_containers.then(|| container(pid, cgroup)).flatten();
    let (proposal, mut paths) =
        infer::infer_with_files(root, policy, arguments.base, label_of, &describe)?;
    let invalid = |faults| Failure::Diagnostics(Box::new(faults));
    // New rules go into the policy's main file. The parser has accepted the policy's files, so unpacking cannot fail.
    let mut parts = existing.as_ref().map_or_else(Vec::new, |asked| {
        dsp_schema::input::files::unpack("", &asked.source).unwrap_or_default()
    });
    let text = parts
        .first()
        .map(|main| encoding::decode(&main.name, &main.bytes));
    let text = text.transpose().map_err(invalid)?;
    let written = infer::written_with_files(&proposal, &mut paths, file.zip(text.as_deref()))?;
    let (bytes, whole) = match parts.first_mut() {
        Some(main) => {
            main.bytes = encoding::encode(&main.bytes, &written.text);
            (main.bytes.clone(), dsp_schema::input::files::pack(&parts))
        }
        None => (written.text.clone().into(), written.text.clone().into()),
    };
    // Prints the proposal only if it is a valid policy.
    dsp_schema::Document::parse("the proposal", &whole).map_err(invalid)?;
    let labels = infer::labels(&proposal);
    if let Some(path) = &arguments.labels {
        files::write_public(path, labels.as_bytes())?;
    }
    for reason in proposal
        .zones
        .iter()
        .flat_map(|zone| &zone.held_back)
        .chain(&paths.notes)
    {
        output.note(reason);
    }
    if let Some(note) = proposal.container_note() {
        output.note(note);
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
    let rules = paths.additions.iter().filter(|it| !it.paths.is_empty());
    output.report(&Inferred {
        zones: proposal.zones,
        left: proposal.left,
        added_zones: written.zones,
        added_rules: written.rules,
        files: rules.map(|it| (it.zone.clone(), it.xml(""))).collect(),
        file_notes: paths.notes,
        document: written.text,
        labels,
    })
}
