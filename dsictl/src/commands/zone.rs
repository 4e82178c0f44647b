// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl zone`: quarantines zones, restores them, and lists the quarantines.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    path::Path,
};

use clap::{Args, Subcommand};
use dsi_advisor::time::moment_ms;
use dsi_api::v1;
use serde::Serialize;

use crate::{
    client::{nodes, progress::Change, session::Session},
    commands::shared::network::{Wait, write_offline},
    failure::Failure,
    output::{self, Output, Report},
};

/// `dsictl zone`
#[derive(Debug, Subcommand)]
pub enum ZoneCommand {
    /// Cut a zone off, and freeze its processes
    ///
    /// Its connections end, nothing enters it, and other zones can no longer use the files that it writes. Root on a node
    /// can still inspect it. This holds in permissive mode, through reboots and under later policies. It needs the role
    /// operate. Exits with 6 unless every node has the quarantine.
    #[command(
        after_help = "Examples:\n  dsictl zone quarantine shop --reason 'web shell, ticket 4711'\n  dsictl zone quarantine customers/2001 --node munster --reason 'sends spam'"
    )]
    Quarantine {
        #[command(flatten)]
        target: Target,
        /// Why, for the journal and for other administrators
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// End a quarantine, and thaw the zone's processes
    ///
    /// End the intruder's processes first. This needs the role security-officer.
    #[command(after_help = "Examples:\n  dsictl zone restore shop")]
    Restore {
        #[command(flatten)]
        target: Target,
        /// Why, for the journal
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// List the zones in quarantine
    #[command(visible_alias = "ls", after_help = "Examples:\n  dsictl zone list")]
    List,
}

/// The zones and nodes of a change.
#[derive(Debug, Args)]
pub struct Target {
    /// A zone, group, class, account or include of the active policy, or a ScID
    zone: String,
    /// Only on these nodes, by name. Default: all, including those that join later
    #[arg(long = "node", value_name = "NODE", value_delimiter = ',')]
    nodes: Vec<String>,
    #[command(flatten)]
    wait: Wait,
}

/// Runs a `dsictl zone` command.
pub fn run(command: ZoneCommand, profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    match command {
        ZoneCommand::Quarantine { target, reason } => {
            change(&session, target, reason, true, output)
        }
        ZoneCommand::Restore { target, reason } => {
            change(&session, target, reason.unwrap_or_default(), false, output)
        }
        ZoneCommand::List => {
            let status = session.with_leader(async |mut client| {
                nodes::status(&mut client, "fetching the status").await
            })?;
            output.report(&Quarantines {
                quarantines: status
                    .zone_quarantines
                    .into_iter()
                    .map(Into::into)
                    .collect(),
            })
        }
    }
}

#[derive(Serialize)]
struct Changed {
    zones: Vec<String>,
    quarantined: bool,
    /// The number of frozen processes.
    frozen: u64,
    done: Vec<String>,
    waiting: Vec<String>,
    away: Vec<String>,
    /// The nodes that have not applied all of the change, with the reasons.
    failed: BTreeMap<String, String>,
    /// The zones whose activity is not recorded.
    unrecorded: Vec<String>,
}

impl Report for Changed {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let zones = self.zones.join(", ");
        let done = self.done.len();
        let all = done + self.waiting.len() + self.away.len() + self.failed.len();
        if self.quarantined {
            writeln!(
                out,
                "{zones}: in quarantine on {done} of {all} nodes; frozen processes: {}",
                self.frozen
            )?;
        } else {
            writeln!(out, "{zones}: restored on {done} of {all} nodes")?;
        }
        for (node, why) in &self.failed {
            writeln!(out, "{node}: {why}")?;
        }
        write_offline(out, "will apply the change", &self.away)?;
        if !self.unrecorded.is_empty() {
            let zones = self.unrecorded.join(", ");
            writeln!(
                out,
                "no room to record the activity of {zones}; see `dsictl audit level`"
            )?;
        }
        Ok(())
    }
}

fn change(
    session: &Session,
    target: Target,
    reason: String,
    quarantined: bool,
    output: &Output,
) -> Result<(), Failure> {
    output.make_optional();
    let request = v1::ZoneQuarantineRequest {
        zones: target.zone,
        nodes: target.nodes,
        reason,
    };
    let last = session.with_leader(async |mut client| {
        let action = if quarantined {
            "quarantining the zone"
        } else {
            "restoring the zone"
        };
        let call = async |request| {
            if quarantined {
                client.quarantine_zones(request).await
            } else {
                client.restore_zones(request).await
            }
        };
        let change = Change::store(session, action, request, call).await?;
        change
            .finish(target.wait.timeout)
            .await
            .map_err(Failure::after_storing("the change"))
    })?;
    let lacking = last
        .waiting
        .iter()
        .chain(&last.away)
        .chain(last.failed.keys());
    let nodes = Vec::from_iter(lacking.cloned());
    output.report(&Changed {
        zones: last.zones,
        quarantined,
        frozen: last.frozen,
        done: last.done,
        waiting: last.waiting,
        away: last.away,
        failed: last.failed,
        unrecorded: last.unrecorded,
    })?;
    if nodes.is_empty() {
        Ok(())
    } else {
        Err(Failure::QuarantineNotInForce { nodes })
    }
}

/// A zone in quarantine.
#[derive(Serialize)]
pub struct QuarantineReport {
    pub zone: String,
    scid: u32,
    /// Empty for all nodes.
    pub nodes: Vec<String>,
    /// How many of them are offline, are too old, or have not applied all of it.
    unconfirmed: u32,
    /// In RFC 3339.
    pub since: String,
    pub by: String,
    pub reason: String,
}

impl From<v1::ZoneQuarantine> for QuarantineReport {
    fn from(held: v1::ZoneQuarantine) -> Self {
        let quarantine = held.quarantine.unwrap_or_default();
        Self {
            zone: held.zone,
            scid: held.scid,
            nodes: held.nodes,
            unconfirmed: held.unconfirmed,
            since: moment_ms(quarantine.since_unix_ms),
            by: quarantine.by,
            reason: quarantine.reason,
        }
    }
}

impl QuarantineReport {
    /// The nodes in words.
    pub fn place(&self) -> String {
        let nodes = if self.nodes.is_empty() {
            "all".to_owned()
        } else {
            self.nodes.join(", ")
        };
        match self.unconfirmed {
            0 => nodes,
            count => format!("{nodes} (not confirmed by {count})"),
        }
    }
}

#[derive(Serialize)]
struct Quarantines {
    quarantines: Vec<QuarantineReport>,
}

impl Report for Quarantines {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.quarantines.is_empty() {
            return writeln!(out, "no zone is in quarantine");
        }
        let rows = self.quarantines.iter().map(|held| {
            vec![
                held.zone.clone(),
                held.place(),
                held.since.clone(),
                held.by.clone(),
                held.reason.clone(),
            ]
        });
        output::table(
            out,
            &["ZONE", "NODES", "SINCE", "BY", "REASON"],
            &Vec::from_iter(rows),
        )
    }
}
