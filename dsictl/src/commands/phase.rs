// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl phase`: sets and shows the lifecycle phase of nodes.

use std::{
    io::{self, Write},
    path::Path,
    time::Duration,
};

use clap::{Args, Subcommand};
use dsi_api::v1;
use serde::Serialize;

use crate::{
    client::{progress::Change, session::Session},
    commands::shared::network::write_offline,
    failure::Failure,
    output::{self, Output, Report},
};

/// `dsictl phase`
#[derive(Debug, Subcommand)]
pub enum PhaseCommand {
    /// Set the phase of nodes, and wait until their kernels have applied it
    ///
    /// Access that the policy allows only in other phases ends, including established connections. A node keeps its
    /// phase across restarts. New nodes start in the execution phase.
    #[command(
        after_help = "Examples:\n  dsictl phase set installation --node munster\n  dsictl phase set execution --all"
    )]
    Set(SetPhase),
    /// Show the phase of each node
    #[command(
        after_help = "Examples:\n  dsictl phase show\n  dsictl --json phase show | jq -r '.nodes[] | select(.phase != \"execution\").name'"
    )]
    Show,
}

/// `dsictl phase set`
#[derive(Debug, Args)]
pub struct SetPhase {
    /// The new phase
    #[arg(value_parser = clap::builder::PossibleValuesParser::new(dsi_engine::Phase::ALL.iter().map(|phase| phase.name())))]
    pub phase: String,
    /// Name of a node; can be repeated
    #[arg(
        long = "node",
        value_name = "NODE",
        required_unless_present = "all",
        conflicts_with = "all"
    )]
    pub nodes: Vec<String>,
    /// Set the phase of all current nodes
    #[arg(long)]
    pub all: bool,
    /// How long to wait for the nodes
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// Runs a `dsictl phase` command.
pub fn run(command: PhaseCommand, profile: &Path, output: &Output) -> Result<(), Failure> {
    match command {
        PhaseCommand::Set(arguments) => set(&arguments, profile, output),
        PhaseCommand::Show => show(profile, output),
    }
}

#[derive(Serialize)]
struct Set {
    phase: String,
    /// Nodes whose kernels are in the new phase.
    done: Vec<String>,
    /// Connected nodes that have not confirmed the phase.
    waiting: Vec<String>,
    /// Offline nodes. They enter the phase when they reconnect.
    away: Vec<String>,
}

impl Report for Set {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { phase, .. } = self;
        let (done, all) = (self.done.len(), self.done.len() + self.waiting.len());
        writeln!(out, "{done} of {all} connected nodes are in phase {phase}")?;
        write_offline(out, "will enter the phase", &self.away)
    }
}

/// `dsictl phase set`
fn set(arguments: &SetPhase, profile: &Path, output: &Output) -> Result<(), Failure> {
    let request = v1::SetPhaseRequest {
        phase: arguments.phase.clone(),
        names: arguments.nodes.clone(),
    };
    let session = Session::open(profile)?;
    let set = session.with_leader(async |mut client| {
        let call = async |request| client.set_phase(request).await;
        let change = Change::store(&session, "setting the phase", request, call).await?;
        change.finish(arguments.timeout).await
    })?;
    let set = Set {
        phase: arguments.phase.clone(),
        done: set.done,
        waiting: set.waiting,
        away: set.away,
    };
    output.report(&set)?;
    if set.waiting.is_empty() {
        return Ok(());
    }
    Err(Failure::NotInPhaseYet {
        phase: set.phase,
        nodes: set.waiting,
    })
}

#[derive(Serialize)]
struct Phases {
    nodes: Vec<InPhase>,
}

#[derive(Serialize)]
struct InPhase {
    name: String,
    snid: u32,
    phase: String,
}

impl Report for Phases {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let row =
            |node: &InPhase| vec![node.snid.to_string(), node.name.clone(), node.phase.clone()];
        let rows: Vec<_> = self.nodes.iter().map(row).collect();
        output::table(out, &["SnID", "NAME", "PHASE"], &rows)
    }
}

/// `dsictl phase show`
fn show(profile: &Path, output: &Output) -> Result<(), Failure> {
    let nodes = Session::open(profile)?.nodes()?;
    let nodes = nodes.into_iter().map(|node| InPhase {
        phase: node.phase.clone(),
        name: node.name,
        snid: node.snid,
    });
    output.report(&Phases {
        nodes: nodes.collect(),
    })
}
