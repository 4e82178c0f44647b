// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy diff`: lists every decision in which two policies differ, with the deciding rules.

mod accounts;
mod compare;
mod files;
mod hosts;
mod protocols;
mod report;
mod sentences;

use std::path::{Path, PathBuf};

use clap::Args;
use dsi_advisor::{flows::cut_off::CutOffReport, impact::ImpactCounter, policy::NamedPolicy};
use dsp_schema::analysis::PolicyDifference;

use self::compare::{Pair, compare};
use super::{
    live::{self, DELIVERED, Records},
    recorded,
};
use crate::{
    client::session::Session, commands::shared::flows::parse_time, exit::Exit, failure::Failure,
    load_policy, output::Output,
};

pub use self::{
    compare::{differs, summary},
    report::{DiffReport, Summary},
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
    /// For each change, count the denied flows in the server's audit log that it would have affected
    #[arg(long)]
    pub recorded: bool,
    /// Like --recorded, but read the events from a file written by `audit tail --json`; - for standard input
    #[arg(long, value_name = "FILE", conflicts_with = "recorded")]
    pub events: Vec<PathBuf>,
    /// List the live flows that the new policy would cut off; needs the server. The default with --in-force
    #[arg(long)]
    pub flows: bool,
    /// Like --flows, with the start of the period: a duration before now, or a time in UTC. Default: 24h
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub since: Option<i64>,
    /// Do not check live flows
    #[arg(long, conflicts_with_all = ["flows", "since"])]
    pub no_flows: bool,
}

/// `dsictl policy diff`
pub fn diff(arguments: &PolicyDiff, profile: &Path, output: &Output) -> Result<Exit, Failure> {
    // If only one policy file is given, the active policy is the old side of the comparison.
    let before = arguments.second.as_ref().map(|_| arguments.first.as_path());
    let after = arguments.second.as_deref().unwrap_or(&arguments.first);
    let (before, after) = (
        load_policy::open(before, profile)?,
        load_policy::open(Some(after), profile)?,
    );
    let found = PolicyDifference::between(&before.policy, &after.policy);
    let (mut hits, mut recorded) = (Vec::new(), None);
    if arguments.recorded || !arguments.events.is_empty() {
        let decisions = found.decisions();
        let mut traffic = ImpactCounter::between(&before.policy, &after.policy, &decisions);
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
        live_flows: live_flows(arguments, &before, &after, profile)?,
        new_chains: super::reach::new_chains(&before, &after),
        ..compare(&pair, &found)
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

/// What the command prints for two policies, without recorded and live flows.
pub fn between(before: &NamedPolicy, after: &NamedPolicy) -> DiffReport {
    DiffReport {
        new_chains: super::reach::new_chains(before, after),
        ..differs(before, after)
    }
}

/// The live flows that the change would cut off. An unreadable history is an error only if flows were requested.
fn live_flows(
    arguments: &PolicyDiff,
    before: &NamedPolicy,
    after: &NamedPolicy,
    profile: &Path,
) -> Result<Option<CutOffReport>, Failure> {
    let requested = arguments.flows || arguments.since.is_some();
    if arguments.no_flows || !(requested || arguments.in_force) {
        return Ok(None);
    }
    let since_ms = live::start_ms(arguments.since);
    let session = Session::open(profile)?;
    let report = session.with_leader(async |mut client| {
        let records = Records::fetch(&session, since_ms, DELIVERED, None).await?;
        let live = records.resolve(&mut client, before, None).await?;
        Ok(CutOffReport::new(&live, before, after, records.gaps))
    });
    match report {
        Err(failure) if !requested => Ok(Some(live::unchecked(after, since_ms, &failure))),
        report => report.map(Some),
    }
}
