// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl node remove`, `quarantine` and `restore`. Each waits until the other nodes have applied the change.

use std::{
    collections::BTreeSet,
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use dsi_api::v1;
use dsi_storage::files::AtomicFile;
use serde::Serialize;

use super::release::{self, Released};
use crate::{
    client::{
        nodes,
        progress::Change,
        session::{Client, Session},
    },
    commands::shared::{
        network::write_offline,
        quorum::{Quorum, missed},
    },
    failure::Failure,
    output::{Output, Report},
};

/// How error messages name the action of `node quarantine` and `node restore`.
const CHANGING_QUARANTINE: &str = "changing the node's quarantine state";

/// How long `node remove` and `node quarantine` wait, and for how many nodes.
#[derive(Debug, Args)]
pub struct Rejection {
    /// How long to wait until the other nodes deny its traffic. The server continues to update them after a timeout
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
    /// Succeed as soon as this many of the other nodes deny its traffic, and exit with 6 with fewer. A percentage such as
    /// 95% includes offline nodes. Default: all, apart from offline members of pools
    #[arg(long, value_name = "N|N%")]
    pub quorum: Option<Quorum>,
}

/// The names of the other nodes, by whether they reject a node.
struct Peers<'a> {
    rejecting: &'a [String],
    /// Those that are connected, and have not confirmed it yet.
    waiting: &'a [String],
    offline: &'a [String],
    gaps: Option<&'a v1::BlockingGaps>,
}

impl<'a> Peers<'a> {
    fn of_removal(progress: &'a v1::RemoveNodeProgress) -> Self {
        Self {
            rejecting: &progress.refusing,
            waiting: &progress.waiting,
            offline: &progress.away,
            gaps: progress.gaps.as_ref(),
        }
    }

    fn of_quarantine(progress: &'a v1::SetQuarantineProgress) -> Self {
        Self {
            rejecting: &progress.done,
            waiting: &progress.waiting,
            offline: &progress.away,
            gaps: progress.gaps.as_ref(),
        }
    }

    /// Those that reject the node's labels, but are too old to block its addresses.
    fn not_blocking(&self) -> impl Iterator<Item = &String> {
        let old_nodes = self.gaps.into_iter().flat_map(|gaps| &gaps.old_nodes);
        let rejecting = BTreeSet::from_iter(self.rejecting);
        old_nodes.filter(move |name| rejecting.contains(name))
    }

    fn blocking(&self) -> usize {
        self.rejecting.len() - self.not_blocking().count()
    }

    fn needed(&self, quorum: Quorum) -> usize {
        quorum.of(self.rejecting.len() + self.waiting.len() + self.offline.len())
    }
}

impl Rejection {
    /// Whether the quorum, if there is one, rejects the node.
    fn has_quorum(&self, peers: &Peers<'_>) -> bool {
        (self.quorum).is_some_and(|quorum| peers.blocking() >= peers.needed(quorum))
    }

    /// Fails unless the quorum rejects the node, or else every node that must.
    async fn require(
        &self,
        change: &str,
        peers: Peers<'_>,
        session: &Session,
        client: &mut Client,
    ) -> Result<(), Failure> {
        let change = change.to_owned();
        if let Some(gaps) = peers.gaps.filter(|gaps| !gaps.addresses.is_empty()) {
            let addresses = gaps.addresses.clone();
            return Err(Failure::StillOutside { change, addresses });
        }
        if let Some(quorum) = self.quorum {
            let needed = peers.needed(quorum);
            let found = peers.blocking();
            if found < needed {
                return Err(Failure::RejectedByTooFew {
                    change,
                    needed,
                    found,
                });
            }
            return Ok(());
        }
        let mut nodes = peers.waiting.to_vec();
        let old_nodes = peers.not_blocking();
        nodes.extend(old_nodes.map(|name| format!("{name} (not upgraded)")));
        if !peers.offline.is_empty() {
            let listing = async {
                let all = nodes::list(client).await?.nodes;
                let offline = all.iter().filter(|node| peers.offline.contains(&node.name));
                missed(session, &Vec::from_iter(offline)).await
            };
            let offline = listing.await.map_err(Failure::after_storing(&change))?;
            nodes.extend(offline.iter().map(|name| format!("{name} (offline)")));
        }
        if nodes.is_empty() {
            return Ok(());
        }
        Err(Failure::NotRejected { change, nodes })
    }
}

/// `dsictl node remove`
#[derive(Debug, Args)]
pub struct RemoveNode {
    /// Name of the node
    pub name: String,
    /// Also sign a release, with which `smd leave` returns the node to an ordinary machine, and write it to this file
    #[arg(long, value_name = "FILE")]
    pub release: Option<PathBuf>,
    /// How long to wait for the other nodes
    #[command(flatten)]
    pub rejection: Rejection,
}

/// `dsictl node remove`
pub fn remove(arguments: &RemoveNode, profile: &Path, output: &Output) -> Result<(), Failure> {
    output.make_optional();
    let mut request = v1::RemoveNodeRequest {
        name: arguments.name.clone(),
        released: false,
    };
    let session = Session::open(profile)?;
    // What can be checked for the release is checked before the removal, which is permanent.
    let signing = arguments.release.as_deref().map(|file| {
        AtomicFile::private(file)?;
        let signers = session.with_leader(async |mut client| session.signers(&mut client).await)?;
        // The machine stays blocked until its release has all signatures.
        request.released = signers.needed() == 1;
        Ok::<_, Failure>((release::signer_among(&session, Some(signers))?, file))
    });
    let signing = signing.transpose()?;
    let change = format!("`{}` is removed", arguments.name);
    let rejection = &arguments.rejection;
    let (removed, rejected) = session.with_leader(async |mut client| {
        let call = async |request| client.remove_node(request).await;
        let stored = Change::store(&session, "removing the node", request, call).await?;
        // Only the leader that removes the node still knows its addresses.
        let mut gaps = None;
        let last = stored.follow(rejection.timeout, |progress| {
            let gaps = gaps.get_or_insert_with(|| progress.gaps.clone()).as_ref();
            Ok(rejection.has_quorum(&Peers {
                gaps,
                ..Peers::of_removal(progress)
            }))
        });
        let mut progress = last.await.map_err(Failure::after_storing(&change))?;
        progress.gaps = gaps.unwrap_or(progress.gaps);
        let peers = Peers::of_removal(&progress);
        let rejected = rejection
            .require(&change, peers, &session, &mut client)
            .await;
        Ok((progress, rejected))
    })?;
    let mut removed = Isolated::from(removed);
    let released =
        signing.map(|(signer, file)| release::of_removed(&session, removed.snid, &signer, file));
    // The removal is reported even if its release has failed, because `node release` needs the SnID.
    let released = released.transpose().map(|it| removed.release = it);
    output.report(&removed)?;
    released.map_err(Failure::after_storing(&change))?;
    rejected
}

/// A node that the others reject.
#[derive(Serialize)]
struct Isolated {
    /// `removed` or `quarantined`.
    #[serde(skip)]
    state: &'static str,
    name: String,
    snid: u32,
    refused_by: Vec<String>,
    /// Connected nodes that have not yet confirmed that they reject the node.
    waiting: Vec<String>,
    /// Offline nodes. They reject the node when they reconnect.
    away: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    release: Option<Released>,
}

impl From<v1::RemoveNodeProgress> for Isolated {
    fn from(progress: v1::RemoveNodeProgress) -> Self {
        let node = progress.node.unwrap_or_default();
        Self {
            state: "removed",
            name: node.name,
            snid: node.snid,
            refused_by: progress.refusing,
            waiting: progress.waiting,
            away: progress.away,
            release: None,
        }
    }
}

impl Report for Isolated {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let (refusing, waiting) = (self.refused_by.len(), self.waiting.len());
        writeln!(
            out,
            "{}: SnID {} is {}, and rejected by {refusing} of {} connected nodes",
            self.name,
            self.snid,
            self.state,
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
    /// How long to wait for the other nodes
    #[command(flatten)]
    pub rejection: Rejection,
}

/// `dsictl node quarantine`
pub fn quarantine(arguments: &Quarantine, profile: &Path, output: &Output) -> Result<(), Failure> {
    output.make_optional();
    let request = v1::SetQuarantineRequest {
        name: arguments.name.clone(),
        held: true,
        reason: arguments.reason.clone(),
    };
    let change = format!("`{}` is quarantined", arguments.name);
    let rejection = &arguments.rejection;
    let session = Session::open(profile)?;
    let (progress, rejected) = session.with_leader(async |mut client| {
        let call = async |request| client.set_quarantine(request).await;
        let stored = Change::store(&session, CHANGING_QUARANTINE, request, call).await?;
        let last = stored.follow(rejection.timeout, |progress| {
            Ok(rejection.has_quorum(&Peers::of_quarantine(progress)))
        });
        let progress = last.await.map_err(Failure::after_storing(&change))?;
        let peers = Peers::of_quarantine(&progress);
        let rejected = rejection
            .require(&change, peers, &session, &mut client)
            .await;
        Ok((progress, rejected))
    })?;
    let node = progress.node.unwrap_or_default();
    let held = Isolated {
        state: "quarantined",
        name: node.name,
        snid: node.snid,
        refused_by: progress.done,
        waiting: progress.waiting,
        away: progress.away,
        release: None,
    };
    output.report(&held)?;
    rejected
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
    output.make_optional();
    let request = v1::SetQuarantineRequest {
        name: arguments.name.clone(),
        ..v1::SetQuarantineRequest::default()
    };
    let session = Session::open(profile)?;
    let progress = session.with_leader(async |mut client| {
        let call = async |request| client.set_quarantine(request).await;
        let stored = Change::store(&session, CHANGING_QUARANTINE, request, call).await?;
        stored.finish(arguments.timeout).await
    })?;
    let node = progress.node.unwrap_or_default();
    let restored = Restored {
        name: node.name,
        snid: node.snid,
        known_to: progress.done,
        waiting: progress.waiting,
        away: progress.away,
    };
    output.report(&restored)?;
    if restored.waiting.is_empty() {
        return Ok(());
    }
    Err(Failure::StillRejected {
        name: restored.name,
        nodes: restored.waiting,
    })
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
