// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl node remove`, `quarantine` and `restore`. Each waits until the other nodes have applied the change.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use dsi_api::v1;
use dsi_storage::files::AtomicFile;
use serde::Serialize;
use tokio::time::Instant;

use super::{
    blocked,
    release::{self, Released},
};
use crate::{
    client::session::{self, Session},
    failure::Failure,
    output::{Output, Report},
};

/// `dsictl node remove`
#[derive(Debug, Args)]
pub struct RemoveNode {
    /// Name of the node
    pub name: String,
    /// Also sign a release, with which `smd leave` returns the node to an ordinary machine, and write it to this file
    #[arg(long, value_name = "FILE")]
    pub release: Option<PathBuf>,
    /// How long to wait until the other nodes deny its traffic. The server continues to update them after a timeout
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// `dsictl node remove`
pub fn remove(arguments: &RemoveNode, profile: &Path, output: &Output) -> Result<(), Failure> {
    let request = v1::RemoveNodeRequest {
        name: arguments.name.clone(),
        released: arguments.release.is_some(),
    };
    let session = Session::open(profile)?;
    // What can be checked for the release is checked before the removal, which is permanent.
    let signing = arguments.release.as_deref().map(|file| {
        AtomicFile::private(file)?;
        let signers = session.with_leader(async |mut client| session.signers(&mut client).await)?;
        Ok::<_, Failure>((release::signer_among(&session, Some(signers))?, file))
    });
    let signing = signing.transpose()?;
    let removed = session.with_leader(async |mut client| {
        let deadline = Instant::now() + arguments.timeout;
        let answer = client.remove_node(request).await;
        session::last("removing the node", answer, deadline, |m| m.done).await
    })?;
    if removed.left_open {
        output.warn(blocked::left_open(&arguments.name));
    }
    let mut removed = Removed::from(removed);
    let released =
        signing.map(|(signer, file)| release::of_removed(&session, removed.snid, &signer, file));
    // The removal is reported even if its release has failed, because `node release` needs the SnID.
    let released = released.transpose().map(|it| removed.release = it);
    output.report(&removed)?;
    released?;
    require_confirmed(
        removed.name,
        "is removed, but not yet rejected",
        removed.waiting,
    )
}

#[derive(Serialize)]
struct Removed {
    name: String,
    snid: u32,
    refused_by: Vec<String>,
    /// Connected nodes that have not yet confirmed that they reject the removed node.
    waiting: Vec<String>,
    /// Offline nodes. They reject the removed node when they reconnect.
    away: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    release: Option<Released>,
}

impl From<v1::RemoveNodeProgress> for Removed {
    fn from(progress: v1::RemoveNodeProgress) -> Self {
        let node = progress.node.unwrap_or_default();
        Self {
            name: node.name,
            snid: node.snid,
            refused_by: progress.refusing,
            waiting: progress.waiting,
            away: progress.away,
            release: None,
        }
    }
}

impl Report for Removed {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let (refusing, waiting) = (self.refused_by.len(), self.waiting.len());
        writeln!(
            out,
            "{}: SnID {} is removed, and rejected by {refusing} of {} connected nodes",
            self.name,
            self.snid,
            refusing + waiting
        )?;
        write_offline(out, "will reject it", &self.away)?;
        self.release.iter().try_for_each(|it| it.text(out))
    }
}

/// `dsictl node quarantine`
#[derive(Debug, Args)]
pub struct Quarantine {
    /// Name of the node
    pub name: String,
    /// Reason for the quarantine, shown by `dsictl node list`
    #[arg(long, default_value = "", hide_default_value = true)]
    pub reason: String,
    /// How long to wait until the other nodes deny its traffic. The server continues to update them after a timeout
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// `dsictl node quarantine`
pub fn quarantine(arguments: &Quarantine, profile: &Path, output: &Output) -> Result<(), Failure> {
    let request = v1::SetQuarantineRequest {
        name: arguments.name.clone(),
        held: true,
        reason: arguments.reason.clone(),
    };
    let progress = set_quarantine(request, arguments.timeout, profile)?;
    let node = progress.node.unwrap_or_default();
    let held = Held {
        name: node.name,
        snid: node.snid,
        refused_by: progress.done,
        waiting: progress.waiting,
        away: progress.away,
    };
    output.report(&held)?;
    require_confirmed(
        held.name,
        "is quarantined, but not yet rejected",
        held.waiting,
    )
}

/// `dsictl node restore`
#[derive(Debug, Args)]
pub struct Restore {
    /// Name of the node
    pub name: String,
    /// How long to wait until the other nodes accept it again. The server continues to update them after a timeout
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// `dsictl node restore`
pub fn restore(arguments: &Restore, profile: &Path, output: &Output) -> Result<(), Failure> {
    let request = v1::SetQuarantineRequest {
        name: arguments.name.clone(),
        ..v1::SetQuarantineRequest::default()
    };
    let progress = set_quarantine(request, arguments.timeout, profile)?;
    let node = progress.node.unwrap_or_default();
    let restored = Restored {
        name: node.name,
        snid: node.snid,
        known_to: progress.done,
        waiting: progress.waiting,
        away: progress.away,
    };
    output.report(&restored)?;
    require_confirmed(
        restored.name,
        "is restored, but still rejected",
        restored.waiting,
    )
}

fn set_quarantine(
    request: v1::SetQuarantineRequest,
    timeout: Duration,
    profile: &Path,
) -> Result<v1::SetQuarantineProgress, Failure> {
    Session::open(profile)?.with_leader(async |mut client| {
        let deadline = Instant::now() + timeout;
        let answer = client.set_quarantine(request).await;
        session::last(
            "changing the node's quarantine state",
            answer,
            deadline,
            |m| m.finished,
        )
        .await
    })
}

/// Fails if some connected nodes have not yet confirmed a node's removal, quarantine or restoration.
fn require_confirmed(
    name: String,
    standing: &'static str,
    nodes: Vec<String>,
) -> Result<(), Failure> {
    if nodes.is_empty() {
        return Ok(());
    }
    Err(Failure::NodesPending {
        name,
        standing,
        nodes,
    })
}

#[derive(Serialize)]
struct Held {
    name: String,
    snid: u32,
    refused_by: Vec<String>,
    /// Connected nodes that have not yet confirmed that they reject the quarantined node.
    waiting: Vec<String>,
    /// Offline nodes. They reject the quarantined node when they reconnect.
    away: Vec<String>,
}

impl Report for Held {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let (refusing, waiting) = (self.refused_by.len(), self.waiting.len());
        let (name, snid, connected) = (&self.name, self.snid, refusing + waiting);
        writeln!(
            out,
            "{name}: SnID {snid} is quarantined, and rejected by {refusing} of {connected} connected nodes"
        )?;
        write_offline(out, "will reject it", &self.away)
    }
}

#[derive(Serialize)]
struct Restored {
    name: String,
    snid: u32,
    known_to: Vec<String>,
    /// Connected nodes that have not yet confirmed that they accept the restored node again.
    waiting: Vec<String>,
    /// Offline nodes. They accept the restored node again when they reconnect.
    away: Vec<String>,
}

impl Report for Restored {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let (knowing, waiting) = (self.known_to.len(), self.waiting.len());
        let (name, snid, connected) = (&self.name, self.snid, knowing + waiting);
        writeln!(
            out,
            "{name}: SnID {snid} is restored, and accepted by {knowing} of {connected} connected nodes"
        )?;
        write_offline(out, "will accept it", &self.away)
    }
}

/// Lists the offline nodes, and what they will do when they reconnect.
fn write_offline(out: &mut dyn Write, will: &str, away: &[String]) -> io::Result<()> {
    match away {
        [] => Ok(()),
        away => writeln!(
            out,
            "offline, {will} after reconnecting: {}",
            away.join(", ")
        ),
    }
}
