// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Infers a policy from what is installed: the services of the packages, their programs, their ports, and the system
//! permissions that they need.
//!
//! ```text
//! root ─packages─▶ units ─▶ services ─┐
//!      ─ports────▶ listeners ─────────┴─propose─▶ zones, rules ─document─▶ a new policy, or an extended one
//! ```
//!
//! Running containers get their zones after those of the services (`containers`). The paths that each zone writes are found
//! by `installed` and `in_use`, and become `<files>` in `files`.
//!
//! Inference only reads, and uses neither the service manager nor the network. The same installation gives the same
//! text: versions, process IDs and ephemeral ports are left out.

mod containers;
mod document;
mod error;
mod existing;
mod files;
mod in_use;
mod installed;
mod labels;
mod package;
mod packages;
mod ports;
mod propose;
mod root;
mod rpm;
mod units;

use std::path::Path;

use dsi_engine::ScId;
use dsp_schema::analysis::Compiled;

use self::{existing::Existing, packages::Packages, root::Root};

pub use self::{
    containers::Describe,
    document::{Written, written, written_with_files},
    error::InferError,
    files::FileProposal,
    labels::labels,
    ports::Port,
    propose::{Allow, Left, Proposal, Zone},
};

/// Proposes zones and rules for the system under a root directory, as additions to an existing policy if there is
/// one. New zones get ScIDs from `base` on. `label_of` reads a file's label.
pub fn infer(
    root: &Path,
    existing: Option<&Compiled>,
    base: u32,
    label_of: fn(&Path) -> Option<ScId>,
) -> Result<Proposal, InferError> {
    infer_with_containers(root, existing, base, label_of, &|_, _| None)
}

/// The same as [`infer`], with zones for the running containers that `describe` finds.
pub fn infer_with_containers(
    root: &Path,
    existing: Option<&Compiled>,
    base: u32,
    label_of: fn(&Path) -> Option<ScId>,
    describe: Describe<'_>,
) -> Result<Proposal, InferError> {
    infer_with_files(root, existing, base, label_of, describe).map(|(proposal, _)| proposal)
}

/// The same as [`infer_with_containers`], with the zones' file rules.
pub fn infer_with_files(
    root: &Path,
    existing: Option<&Compiled>,
    base: u32,
    label_of: fn(&Path) -> Option<ScId>,
    describe: Describe<'_>,
) -> Result<(Proposal, FileProposal), InferError> {
    let root = Root::open(root)?;
    let packages = Packages::read(&root)?;
    let services = units::services(&root, &packages)?;
    let listening = ports::listening(&root);
    let existing = existing.map(|policy| Existing::new(policy, &root, label_of));
    let mut needs = files::of_services(&root, &packages, &services, &listening, existing.as_ref())?;
    let mut proposal = propose::propose(services, &listening, existing.as_ref(), base)?;
    let running = containers::running(&root, describe);
    needs.extend(running.iter().map(|it| it.mounts(&root)));
    containers::propose(&mut proposal, running, existing.as_ref(), base)?;
    let files = files::propose(&proposal, &needs, existing.as_ref());
    Ok((proposal, files))
}
