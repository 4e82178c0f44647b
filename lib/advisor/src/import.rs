// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Translates the network policies of Kubernetes, Cilium and Calico into the short form
//! (docs/integrations/network-policy.md).
//!
//! ```text
//! files ─yaml, objects, read─▶ ordered rules (model) ─scopes, classes─▶ pods that no selector tells apart
//!       ─traffic, blocks, outside─▶ ports between them ─zones─▶ names and selectors ─rules, document─▶ XML
//! ```
//!
//! **Invariant.** The document allows no TCP, UDP or SCTP that a translated policy denies, unless a [setting](Settings) asks
//! for it. Whatever it denies beyond the input is listed as a [`Gap`], unless the input has workloads and none has the
//! pod's combination of labels.

mod blocks;
mod classes;
mod document;
pub mod drift;
mod earlier;
mod error;
mod labels;
mod model;
mod named;
mod names;
mod networks;
mod objects;
mod origins;
mod outside;
mod partition;
mod ports;
mod read;
mod rules;
mod scopes;
mod sets;
mod settings;
#[cfg(test)]
mod tests;
mod traffic;
mod workload;
mod yaml;
mod zones;

use std::fmt;

use dsp_schema::analysis::Compiled;
use serde::Serialize;

use self::{earlier::Earlier, error::Budget};
pub use self::{error::ImportError, labels::is_namespace_name, settings::Settings, zones::Zone};

/// The maximum total size of all input files, in bytes. A pod takes up to about 40 KiB in kubectl's JSON.
pub const MAX_INPUT: u64 = 2 << 30;

/// A file of Kubernetes objects, in YAML or JSON.
#[derive(Debug)]
pub struct File {
    /// The file name to show in messages.
    pub name: String,
    /// The file's content, not yet decoded.
    pub bytes: Vec<u8>,
}

/// A line of the input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Location {
    /// The name of the input file.
    pub file: String,
    /// The line number, from 1.
    pub line: u64,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}:{}",
            dsi_engine::text::escape_unprintable(&self.file),
            self.line
        )
    }
}

/// Something in the imported NetworkPolicy objects that the generated policy does not express.
#[derive(Clone, Debug, Serialize)]
pub struct Gap {
    /// A code for the kind of gap, for scripts.
    pub code: &'static str,
    /// Where the gap is in the input; `None` if it follows from all NetworkPolicy objects together.
    #[serde(flatten)]
    pub location: Option<Location>,
    /// How the generated policy differs from the NetworkPolicy objects.
    pub message: String,
    /// What the user can do about the gap.
    pub help: &'static str,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.location {
            Some(location) => write!(f, "{location}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

/// Remarks that the user should read along with the generated document.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Remarks {
    /// What the NetworkPolicy objects say and the generated policy cannot express.
    pub not_expressed: Vec<Gap>,
    /// What the generated policy allows beyond the NetworkPolicy objects, because an import option asked for it.
    pub widened: Vec<String>,
    /// The assumptions that the import made, and the Kubernetes objects that it skipped.
    pub notes: Vec<String>,
}

/// The result of an import.
#[derive(Debug, Serialize)]
pub struct Imported {
    /// The number of policy objects.
    pub policies: usize,
    /// The zones of the generated policy.
    pub zones: Vec<Zone>,
    /// How the generated policy differs from the NetworkPolicy objects.
    #[serde(flatten)]
    pub remarks: Remarks,
    /// A complete, valid policy.
    pub document: String,
    /// The lines that add the new zones to the earlier import; empty unless all its zones remain.
    #[serde(skip)]
    additions: String,
}

/// Translates the policy objects of some files.
pub fn import(files: &[File], settings: &Settings) -> Result<Imported, ImportError> {
    translate(files, settings, None, |_| Ok(()))
}

/// Keeps the zones of an `earlier` import where it can. Also passes each Pod object to `on_pod`.
fn translate(
    files: &[File],
    settings: &Settings,
    earlier: Option<&Earlier>,
    mut on_pod: impl FnMut(yaml::Field<'_>) -> Result<(), ImportError>,
) -> Result<Imported, ImportError> {
    let mut remarks = Remarks::default();
    let mut budget = Budget::default();
    let input = {
        let mut others = objects::Others::new(settings, &mut on_pod);
        let parse = |file| yaml::parse(file, &mut |object, list| others.take(object, list));
        let documents: Vec<_> = files.iter().map(parse).collect::<Result<_, _>>()?;
        let objects = objects::find(files, &documents, &mut others, settings, &mut remarks)?;
        let workloads = others.workloads;
        read::all(&objects, workloads, settings, &mut remarks, &mut budget)?
    };
    let translation = Translation {
        scopes: scopes::Scopes::of(&input, &mut remarks, &mut budget)?,
        input: &input,
        settings,
        earlier: earlier.filter(|earlier| earlier.is_by_workloads),
        remarks,
        budget,
    };
    let has_workloads = !input.workloads.is_empty();
    if earlier.map_or(has_workloads, |earlier| earlier.is_by_workloads) {
        return translation.run(true);
    }
    match translation.run(false) {
        Err(_) if has_workloads => translation.run(true),
        Err(error @ (ImportError::TooLarge { .. } | ImportError::DoesNotCompile(_))) => {
            Err(ImportError::NeedsWorkloads(error.to_string()))
        }
        result => result,
    }
}

/// An input that has been read.
struct Translation<'a> {
    input: &'a model::Input,
    scopes: scopes::Scopes<'a>,
    settings: &'a Settings,
    earlier: Option<&'a Earlier>,
    remarks: Remarks,
    budget: Budget,
}

impl Translation<'_> {
    /// Makes the zones for the input's workloads, or else for all possible pods.
    fn run(&self, is_by_workloads: bool) -> Result<Imported, ImportError> {
        let Self {
            input,
            settings,
            earlier,
            ..
        } = *self;
        let mut remarks = self.remarks.clone();
        let budget = &mut self.budget.clone();
        let classes::Classes {
            all: classes,
            members,
            sets,
        } = if is_by_workloads {
            classes::existing(input, &self.scopes, earlier, &mut remarks, budget)?
        } else {
            classes::possible(input, &self.scopes, budget)?
        };
        let mut traffic =
            traffic::Traffic::of(input, &classes, &members, sets, &mut remarks, budget)?;
        let mut zones = if is_by_workloads {
            zones::separate(&classes, earlier)
        } else {
            zones::merged(&classes, &mut traffic, settings, budget)?
        };
        zones::add_policies(&mut zones, input, &members, &traffic.sets, budget)?;
        let rules = rules::Builder {
            input,
            classes: &classes,
            zones: &zones,
            traffic: &mut traffic,
            remarks: &mut remarks,
            budget,
        }
        .build(settings)?;
        if !is_by_workloads && zones.len() > rules::MAX_LISTED {
            let note = "every possible combination of labels has a zone; for only those that exist, add the output of \
                        `kubectl get deploy,sts,ds,cronjob,pod -A -o yaml` to the input";
            remarks.notes.push(note.to_owned());
        }
        let note = "kube-proxy and other system pods are denied net_admin and sys_admin; before you apply the policy, \
                    uncomment the <allow> at its end (see docs/integrations/kubernetes.md#system-pods)";
        remarks.notes.push(note.to_owned());
        let writer = document::Document {
            classes: &classes,
            zones: &zones,
            rules: &rules,
            is_by_workloads,
        };
        let document = writer.write(&mut remarks);
        let additions = match earlier {
            Some(earlier) if earlier.is_within(&zones) => {
                writer.additions(|zone| !earlier.has(zone))
            }
            _ => String::new(),
        };
        check(&document)?;
        Ok(Imported {
            policies: input.policies.len(),
            zones,
            remarks,
            document,
            additions,
        })
    }
}

/// Checks that the document compiles. The policy language has limits of its own, such as the length of `k8s_labels`.
fn check(document: &str) -> Result<(), ImportError> {
    let parsed = dsp_schema::Policy::parse("", document.as_bytes()).map_err(|errors| {
        let first = errors.reports().next().map(|error| error.message);
        ImportError::DoesNotCompile(first.unwrap_or_default())
    })?;
    match Compiled::of(parsed) {
        Ok(_) => Ok(()),
        Err(error) => Err(ImportError::DoesNotCompile(error.to_string())),
    }
}

/// Lists the first few names, for a message.
fn some_of<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> String {
    let mut names = names.into_iter();
    let first: Vec<T> = names.by_ref().take(5).collect();
    let first: Vec<&str> = first.iter().map(AsRef::as_ref).collect();
    match names.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
