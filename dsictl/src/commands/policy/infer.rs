// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy infer`: prints the policy that [`dsi_advisor::infer`] proposes for what is installed.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::{Args, builder::PossibleValuesParser};
use dsi_advisor::{
    container::{COMPOSE_LABELS, Container},
    infer::{self, Left, Zone},
};
use dsi_node::containers::Runtime;
use dsi_storage::files;
use dsp_schema::input::encoding;
use serde::Serialize;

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
    /// Also propose zones for services that are installed, but neither running nor enabled
    #[arg(long, conflicts_with = "unit")]
    pub all: bool,
    /// Propose no zones for running containers
    #[arg(long)]
    pub no_containers: bool,
    /// Propose zones only for these services, and none for containers. An instance, such as fpm@shop, gets its own zone
    #[arg(long, value_name = "NAME", num_args = 1..)]
    pub unit: Vec<String>,
    /// The value of `files` for new zones, unless that attribute of the existing policy confines them. With `confined`,
    /// no path is listed for reading
    #[arg(long, value_name = "MODE", default_value = "strict", value_parser = ["strict", "confined"])]
    pub files: String,
    /// Print what `infer` adds for a well-known service, and inspect nothing
    #[arg(
        long,
        value_name = "NAME",
        value_parser = PossibleValuesParser::new(infer::RECIPES.iter().map(|it| it.0)),
        conflicts_with_all = ["root", "existing", "base", "labels", "all", "no_containers", "unit", "files"]
    )]
    pub recipe: Option<String>,
}

#[derive(Serialize)]
struct Recipe {
    name: &'static str,
    recipe: &'static str,
}

impl Report for Recipe {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(self.recipe.as_bytes())
    }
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
    notes: Vec<String>,
    document: String,
    labels: String,
}

impl Report for Inferred {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(self.document.as_bytes())
    }
}

fn container(pid: u32, cgroup: &str) -> Option<Container> {
    let found = dsi_node::containers::describe(pid, cgroup)?;
    let labels = found.pod.as_ref().map(|pod| pod.labels.clone());
    let compose = found.compose.clone().map(<[String; 2]>::from);
    let compose = COMPOSE_LABELS
        .map(str::to_owned)
        .into_iter()
        .zip(compose.into_iter().flatten());
    Some(Container {
        names: (&*found).into(),
        digests: found.digests.clone(),
        labels: labels.unwrap_or_else(|| compose.collect()),
        // Compose labels are read only from Docker, so only a Docker container is known to be standalone.
        is_standalone: found.runtime == Runtime::Docker && found.compose.is_none(),
    })
}

/// `dsictl policy infer`
pub fn infer(arguments: &PolicyInfer, output: &Output) -> Result<(), Failure> {
    let mut recipes = infer::RECIPES.iter();
    if let Some(&(name, recipe)) = recipes.find(|it| Some(it.0) == arguments.recipe.as_deref()) {
        return output.report(&Recipe { name, recipe });
    }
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
    let mut inference = infer::inspect(
        (arguments.files == "strict", arguments.all),
        root,
        policy,
        arguments.base,
        label_of,
        &describe,
        &arguments.unit,
    )?;
    if let Some(name) = inference.unknown_unit {
        return Err(Failure::UnknownService { name });
    }
    let invalid = |faults| Failure::Diagnostics(Box::new(faults));
    // New rules go into the policy's main file. The parser has accepted the policy's files, so unpacking cannot fail.
    let mut parts = existing.as_ref().map_or_else(Vec::new, |asked| {
        dsp_schema::input::files::unpack("", &asked.source).unwrap_or_default()
    });
    let text = parts
        .first()
        .map(|main| encoding::decode(&main.name, &main.bytes));
    let text = text.transpose().map_err(invalid)?;
    let written = inference.written(file.zip(text.as_deref()))?;
    let (proposal, paths, notes) = (inference.proposal, inference.files, inference.notes);
    let (bytes, whole) = match parts.first_mut() {
        Some(main) => {
            main.bytes = encoding::encode(&main.bytes, &written.text);
            (main.bytes.clone(), dsp_schema::input::files::pack(&parts))
        }
        None => (written.text.clone().into(), written.text.clone().into()),
    };
    // Prints the proposal only if it is a valid policy.
    dsp_schema::Policy::parse("the proposal", &whole).map_err(invalid)?;
    let labels = infer::labels(&proposal);
    if let Some(path) = &arguments.labels {
        files::write_public(path, labels.as_bytes())?;
    }
    for reason in proposal
        .zones
        .iter()
        .flat_map(|zone| &zone.held_back)
        .chain(&paths.notes)
        .chain(&notes)
    {
        output.note(reason);
    }
    if let Some(note) = proposal.container_note() {
        output.note(note);
    }
    let scope = if arguments.unit.is_empty() {
        ""
    } else {
        "of the named "
    };
    output.note(&format!(
        "added {} zones and {} rules; {} {scope}services stay in the default zone (--json lists them with the reason)",
        written.zones,
        written.rules,
        proposal.left.len(),
    ));
    if !output.is_json() {
        return output.raw(&bytes);
    }
    let rules = paths.additions.iter().filter(|it| it.has_paths());
    output.report(&Inferred {
        zones: proposal.zones,
        left: proposal.left,
        added_zones: written.zones,
        added_rules: written.rules,
        files: rules.map(|it| (it.zone.clone(), it.xml(""))).collect(),
        file_notes: paths.notes,
        notes,
        document: written.text,
        labels,
    })
}
