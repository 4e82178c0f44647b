// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy diff`: lists every decision in which two policies differ, with the deciding rules.

mod compare;
mod report;
mod sentences;

use std::path::{Path, PathBuf};

use clap::Args;
use dsi_advisor::impact::ImpactCounter;
use dsp_schema::analysis::difference;

use self::{
    compare::{Pair, compare},
    report::DiffReport,
};
use super::recorded;
use crate::{exit::Exit, failure::Failure, load_policy, output::Output};

pub use self::{
    compare::{differs, summary},
    report::Summary,
};

/// `dsictl policy diff`
#[derive(Debug, Args)]
pub struct PolicyDiff {
    /// The old policy (XML), or the new one with --in-force
    #[arg(value_name = "A")]
    pub first: PathBuf,
    /// The new policy (XML)
    #[arg(
        value_name = "B",
        required_unless_present = "in_force",
        conflicts_with = "in_force"
    )]
    pub second: Option<PathBuf>,
    /// Use the newest policy on the server as the old policy
    #[arg(long)]
    pub in_force: bool,
    /// For each change, count the flows in the server's audit log that it would have affected
    #[arg(long)]
    pub recorded: bool,
    /// Like --recorded, but read the events from a file written by `audit tail --json`; - for standard input
    #[arg(long, value_name = "FILE", conflicts_with = "recorded")]
    pub events: Vec<PathBuf>,
}

/// `dsictl policy diff`
pub fn diff(arguments: &PolicyDiff, profile: &Path, output: &Output) -> Result<Exit, Failure> {
    // With one file, the policy before is the one in force.
    let before = arguments.second.as_ref().map(|_| arguments.first.as_path());
    let after = arguments.second.as_deref().unwrap_or(&arguments.first);
    let (before, after) = (
        load_policy::open(before, profile)?,
        load_policy::open(Some(after), profile)?,
    );
    let found = difference(&before.policy, &after.policy);
    let (mut hits, mut recorded) = (Vec::new(), None);
    if arguments.recorded || !arguments.events.is_empty() {
        let mut traffic = ImpactCounter::between(&before.policy, &after.policy, &found.changes);
        recorded::each(&arguments.events, None, profile, &mut |refusal| {
            traffic.take(refusal);
        })?;
        let (counted, all) = traffic.counted();
        (hits, recorded) = (counted, Some(all));
    }
    let pair = Pair {
        before: &before,
        after: &after,
        hits,
    };
    let differs = DiffReport {
        recorded,
        ..compare(&pair, found)
    };
    output.report(&differs)?;
    Ok(
        if differs.settings.is_empty() && differs.changes.is_empty() {
            Exit::Ok
        } else {
            Exit::Failed
        },
    )
}
