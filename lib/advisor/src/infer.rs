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
//! by `installed`, `in_use` and `links`, and those that a strict zone reads by `reads`. They become `<files>` in `files`. What
//! the machine cannot show about a well-known service comes from its `recipe`. Customers' homes and pools become `accounts`.
//!
//! Inference only reads, and uses neither the service manager nor the network. The same installation gives the same
//! text: versions, process IDs and ephemeral ports are left out.

mod accounts;
mod closed;
mod containers;
mod document;
mod error;
mod existing;
mod files;
mod in_use;
mod installed;
mod labels;
mod links;
mod package;
mod packages;
mod ports;
mod propose;
mod reads;
mod recipe;
mod recipe_rules;
mod root;
mod rpm;
mod sctp;
mod system_pods;
mod units;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use dsi_engine::{ScId, files::FileMode, text::escape_unprintable};
use dsp_schema::analysis::Compiled;

use self::{
    existing::Existing, packages::Packages, recipe_rules::Extras, root::Root, units::Service,
};

pub use self::{
    containers::Describe,
    document::Written,
    error::InferError,
    files::FileProposal,
    labels::labels,
    ports::Port,
    propose::{Allow, Left, Proposal, Zone},
    recipe::RECIPES,
};

/// All that [`inspect`] proposes.
#[derive(Debug)]
pub struct Inference {
    /// The zones and their rules.
    pub proposal: Proposal,
    /// The zones' file rules.
    pub files: FileProposal,
    /// What the administrator should check.
    pub notes: Vec<String>,
    /// The first of the chosen units that is not installed.
    pub unknown_unit: Option<String>,
    extras: BTreeMap<String, Extras>,
    /// The proposed `<accounts>` as lines of the document; empty if there is none.
    accounts: String,
    /// The value of `files` in a new document.
    mode: FileMode,
}

/// Proposes zones and rules for the system under a root directory, as additions to an existing policy if there is one.
///
/// With `is_strict`, new zones are strict, unless they inherit `confined` or a stricter mode from the existing policy. They
/// get ScIDs from `base` on. `label_of` reads a file's label, and `describe` finds a process's container. If `chosen` names
/// units, only those get zones, and no container does. Otherwise those do that run or are enabled, or `with_idle` all.
pub fn inspect(
    (is_strict, with_idle): (bool, bool),
    root: &Path,
    existing: Option<&Compiled>,
    base: u32,
    label_of: fn(&Path) -> Option<ScId>,
    describe: Describe<'_>,
    chosen: &[String],
) -> Result<Inference, InferError> {
    let mode = if is_strict {
        FileMode::Strict
    } else {
        FileMode::Confined
    };
    let root = Root::open(root)?;
    let packages = Packages::read(&root)?;
    let existing = existing.map(|policy| Existing::new(policy, &root, label_of));
    let existing = existing.as_ref();
    let instances = separate_instances(&root, chosen, existing)?;
    let mut installed = units::services(&root, &packages, chosen, &instances)?;
    if chosen.is_empty() && !with_idle {
        units::leave_idle(&root, &mut installed)?;
    }
    let names = |name: &str, service: &Service| units::is_called(&service.unit, name);
    let is_chosen = |it: &&Service| chosen.is_empty() || chosen.iter().any(|name| names(name, it));
    let services: Vec<&Service> = installed.iter().filter(is_chosen).collect();
    let unknown_unit = chosen
        .iter()
        .find(|name| !services.iter().any(|it| names(name, it)));
    let listening = ports::listening(&root);
    let mut needs = files::of_services(&root, &packages, &services, &listening, existing)?;
    let mut proposal = propose::propose(&services, &listening, existing, base)?;
    let (extras, shared) = recipe_rules::apply(&mut proposal, &installed, existing, &root);
    sctp::connect(&mut proposal.zones, &listening, existing);
    let mut notes = notes(&proposal, &services, !chosen.is_empty());
    if chosen.is_empty() {
        let running = containers::running(&root, describe);
        needs.extend(running.iter().map(|it| it.mounts(&root)));
        containers::propose(&mut proposal, running, existing, base)?;
    }
    if let Some(existing) = existing {
        notes.extend(closed::keep_closed(&mut proposal.zones, existing));
    }
    let files = files::propose(&proposal, &needs, &shared, existing, mode);
    let accounts = match chosen {
        [] => accounts::propose(&root, (&proposal, &files), existing, &mut notes)?,
        _ => None,
    };
    Ok(Inference {
        files,
        accounts: accounts.unwrap_or_default(),
        proposal,
        notes,
        unknown_unit: unknown_unit.cloned(),
        extras,
        mode,
    })
}

/// The instances of templates that count as services of their own: those that are chosen by name, and the running or
/// enabled ones of a template whose instances the existing policy tells apart.
fn separate_instances(
    root: &Root,
    chosen: &[String],
    existing: Option<&Existing<'_>>,
) -> Result<BTreeSet<String>, InferError> {
    let mut names: BTreeSet<String> = chosen.iter().map(|name| units::full_name(name)).collect();
    if let Some(existing) = existing {
        let running = in_use::processes(root).into_iter().map(|(unit, _)| unit);
        let found = units::enabled(root)?.into_iter().chain(running);
        names.extend(found.filter(|unit| existing.names_instances_of(unit)));
    }
    names.retain(|name| units::instance_of(name).is_some());
    Ok(names)
}

/// Names the services that unexpectedly get no zone, and those whose zone may be a mistake.
fn notes(proposal: &Proposal, services: &[&Service], are_chosen: bool) -> Vec<String> {
    // Nobody expects a zone for the gettys.
    let is_systemds = |unit: &str| {
        let service = services.iter().find(|it| it.unit == unit);
        unit.contains('@') || service.is_some_and(|it| it.package.as_deref() == Some("systemd"))
    };
    let is_unexpected = |it: &&Left| {
        are_chosen
            || it.reason == units::OWN_UNIT
            || it.reason == propose::OTHER_INSTANCES
            || (it.reason == units::LOGIN && !is_systemds(&it.unit))
    };
    let left = proposal.left.iter().filter(is_unexpected);
    let mut notes: Vec<String> = left
        .map(|it| format!("{} stays in the default zone: {}", it.unit, it.reason))
        .collect();
    let has_new_zone = |unit: &String| {
        proposal
            .zones
            .iter()
            .any(|it| !it.known && it.units.contains(unit))
    };
    let unknown = services
        .iter()
        .filter(|it| it.is_unknown() && has_new_zone(&it.unit));
    let unknown: Vec<&str> = unknown.map(|it| it.unit.as_str()).collect();
    if !unknown.is_empty() {
        notes.push(format!(
            "review the zones of these local units, and delete that of any that runs administrators' commands: {}",
            unknown.join(" ")
        ));
    }
    notes.iter().map(|it| escape_unprintable(it)).collect()
}
