// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl key`: rotates the keys that authenticate labels.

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
    failure::Failure,
    output::{Output, Report},
};

/// `dsictl key`
#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Rotate the label keys of all nodes without packet loss
    ///
    /// Labels made with the previous keys stay valid until the next rotation starts. A rotation is refused while a node
    /// still depends on keys that it would retire.
    #[command(
        after_help = "Examples:\n  dsictl key rotate\n  dsictl key rotate --timeout 10m\n  dsictl --json key rotate | jq '.waiting'"
    )]
    Rotate(RotateKeys),
}

/// `dsictl key rotate`
#[derive(Debug, Args)]
pub struct RotateKeys {
    /// Do not wait for lagging nodes: finish the rotation in progress, or start one even if a node has not completed
    /// the last. Such a node is cut off until it reconnects
    #[arg(long)]
    pub force: bool,
    /// How long to wait for the nodes. The rotation continues after a timeout
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// Runs a `dsictl key` command.
pub fn run(command: KeyCommand, profile: &Path, output: &Output) -> Result<(), Failure> {
    match command {
        KeyCommand::Rotate(arguments) => rotate(&arguments, profile, output),
    }
}

const ROTATING: &str = "rotating the keys";

/// The progress of a key rotation, as one JSON line.
#[derive(Serialize)]
struct Step {
    epoch: u32,
    /// The rotation's step. `handing-out`: nodes get the new secrets for verifying labels; `in-use`: nodes send with
    /// the new keys.
    step: &'static str,
    done: Vec<String>,
    waiting: Vec<String>,
    away: Vec<String>,
    finished: bool,
}

impl From<v1::RotateKeysProgress> for Step {
    fn from(progress: v1::RotateKeysProgress) -> Self {
        Self {
            epoch: progress.epoch,
            step: if progress.active {
                "in-use"
            } else {
                "handing-out"
            },
            done: progress.done,
            waiting: progress.waiting,
            away: progress.away,
            finished: progress.finished,
        }
    }
}

impl Report for Step {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { epoch, .. } = self;
        let (done, all) = (self.done.len(), self.done.len() + self.waiting.len());
        if self.finished {
            write!(
                out,
                "keys of epoch {epoch} are in use on all {done} connected nodes"
            )?;
            return if self.away.is_empty() {
                writeln!(out)
            } else {
                let away = self.away.join(", ");
                writeln!(
                    out,
                    "; traffic to these offline nodes uses the previous keys until they reconnect: {away}"
                )
            };
        }
        let verb = if self.step == "in-use" {
            "send with"
        } else {
            "verify with"
        };
        write!(
            out,
            "epoch {epoch}: {done} of {all} nodes {verb} the new keys"
        )?;
        if self.waiting.is_empty() && self.step == "in-use" {
            writeln!(out, "; waiting for the nodes to connect to the new leader")
        } else if self.waiting.is_empty() {
            writeln!(out)
        } else {
            writeln!(out, "; waiting for {}", self.waiting.join(", "))
        }
    }
}

/// `dsictl key rotate`
fn rotate(arguments: &RotateKeys, profile: &Path, output: &Output) -> Result<(), Failure> {
    let request = v1::RotateKeysRequest {
        force: arguments.force,
    };
    let session = Session::open(profile)?;
    let last = session.with_leader(async |mut client| {
        let call = async |request| client.rotate_keys(request).await;
        let change = Change::store(&session, ROTATING, request, call).await?;
        let show = |report: &v1::RotateKeysProgress| {
            output.line(&Step::from(report.clone())).map(|()| false)
        };
        change.follow(arguments.timeout, show).await
    })?;
    let mut waiting = last.waiting;
    if last.finished {
        return Ok(());
    }
    if waiting.is_empty() {
        // No node is pending, so the key rotation is between two steps.
        waiting.push("any node".to_owned());
    }
    Err(Failure::KeysNotInUse { nodes: waiting })
}
