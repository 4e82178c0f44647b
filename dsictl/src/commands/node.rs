// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl node`: tokens, list, numbers (SetNodeID of old).

use std::{
    io::{self, Write},
    path::Path,
    time::Duration,
};

use dsi_proto::{token::Joining, v1};
use serde::Serialize;
use tokio::time::Instant;

use super::{
    join_token::{self, Made, hand_over, ttl_seconds},
    phase::phase_of,
};
use crate::{
    cli,
    failure::Failure,
    output::{self, Output, Report, moment_ms},
    session::{self, Session},
};

/// A node as the server sees it.
#[derive(Serialize)]
pub struct NodeReport {
    name: String,
    snid: u32,
    addresses: Vec<String>,
    connected: bool,
    policy_version: u64,
    mode: String,
    module_version: String,
    /// The newest policy image version that it reads; absent if the server does not know.
    #[serde(skip_serializing_if = "Option::is_none")]
    image_format: Option<u32>,
    key_epoch: u32,
    /// Of its life.
    phase: String,
    /// RFC 3339, or `-`.
    last_seen: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_error: Option<String>,
    /// Why it is held off, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    quarantine: Option<Quarantine>,
    /// When its manager's certificate ends, RFC 3339; not there if the server does not know.
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate_ends: Option<String>,
    /// What is wrong with that, in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate_fault: Option<String>,
    /// Connected, and not at the newest policy; only where that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    lags: Option<bool>,
}

#[derive(Serialize)]
struct Quarantine {
    /// RFC 3339.
    since: String,
    by: String,
    reason: String,
}

impl From<v1::Quarantine> for Quarantine {
    fn from(held: v1::Quarantine) -> Self {
        Self {
            since: moment_ms(held.since_unix_ms),
            by: held.by,
            reason: held.reason,
        }
    }
}

impl std::fmt::Display for Quarantine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "in quarantine since {} by {}", self.since, self.by)?;
        match self.reason.as_str() {
            "" => Ok(()),
            reason => write!(f, ": {reason}"),
        }
    }
}

impl NodeReport {
    /// From the server's message. `newest`, if given, is the policy that it should have.
    pub fn new(node: v1::Node, newest: Option<u64>) -> Self {
        let ends = node.certificate_ends_unix_ms;
        let known = (ends != 0).then(|| moment_ms(ends));
        Self {
            certificate_fault: known.as_ref().and_then(|at| {
                match i64::try_from(output::now()).map_or(i64::MAX, |now| now.saturating_mul(1000))
                {
                    now if now >= ends => Some(format!("its certificate ended at {at}")),
                    now if now >= node.certificate_overdue_unix_ms => {
                        Some(format!("its certificate was not renewed, and ends at {at}"))
                    }
                    _ => None,
                }
            }),
            certificate_ends: known,
            phase: phase_of(&node),
            lags: newest.map(|version| node.connected && node.policy_version != version),
            name: node.name,
            snid: node.snid,
            addresses: node.addresses,
            connected: node.connected,
            policy_version: node.policy_version,
            mode: node.mode,
            module_version: node.module_version,
            image_format: Some(node.image_format).filter(|format| *format != 0),
            key_epoch: node.key_epoch,
            last_seen: moment_ms(node.last_seen_unix_ms),
            last_error: Some(node.last_error).filter(|error| !error.is_empty()),
            quarantine: node.quarantine.map(Quarantine::from),
        }
    }

    /// It is connected without the newest policy.
    pub fn lags(&self) -> bool {
        self.lags == Some(true)
    }

    /// It is connected.
    pub fn is_connected(&self) -> bool {
        self.connected
    }
}

/// The nodes as a table.
pub fn node_table(out: &mut dyn Write, nodes: &[NodeReport]) -> io::Result<()> {
    let or_dash = |text: &str| {
        if text.is_empty() {
            "-".to_owned()
        } else {
            text.to_owned()
        }
    };
    let rows: Vec<_> = nodes
        .iter()
        .map(|node| {
            let state = match (node.connected, node.lags()) {
                (true, false) => "connected",
                (true, true) => "LAGS",
                (false, _) if node.quarantine.is_some() => "QUARANTINE",
                (false, _) => "away",
            };
            let held = node.quarantine.as_ref().map(ToString::to_string);
            let faults = [&node.certificate_fault, &node.last_error];
            let faults: Vec<&str> = faults.into_iter().flatten().map(String::as_str).collect();
            vec![
                node.snid.to_string(),
                node.name.clone(),
                state.to_owned(),
                node.policy_version.to_string(),
                or_dash(&node.mode),
                node.key_epoch.to_string(),
                node.phase.clone(),
                or_dash(&node.module_version),
                node.last_seen.clone(),
                or_dash(&node.addresses.join(",")),
                held.unwrap_or_else(|| faults.join("; ")),
            ]
        })
        .collect();
    let heads = [
        "SnID",
        "NAME",
        "STATE",
        "POLICY",
        "MODE",
        "KEYS",
        "PHASE",
        "MODULE",
        "LAST SEEN",
        "ADDRESSES",
        "ERROR",
    ];
    output::table(out, &heads, &rows)
}

#[derive(Serialize)]
struct Nodes {
    nodes: Vec<NodeReport>,
    /// They wait for an administrator's approval.
    newcomers: Vec<Newcomer>,
}

#[derive(Serialize)]
struct Newcomer {
    name: String,
    snid: u32,
    /// SHA-256 of its public key.
    key: String,
    from: String,
    /// RFC 3339.
    since: String,
}

impl Report for Nodes {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        node_table(out, &self.nodes)?;
        for Newcomer {
            name,
            key,
            from,
            since,
            ..
        } in &self.newcomers
        {
            writeln!(
                out,
                "\n{name} waits to join since {since}, from {from}. If `smd join` shows this key on it, let it in:\n  \
                 dsictl node approve {name} --key {key}"
            )?;
        }
        Ok(())
    }
}

/// `dsictl node list`
pub fn list(profile: &Path, output: &Output) -> Result<(), Failure> {
    let v1::ListNodesResponse { nodes, newcomers } = Session::open(profile)?.list_nodes()?;
    let nodes = nodes.into_iter().map(|node| NodeReport::new(node, None));
    let newcomers = newcomers.into_iter().map(|newcomer| Newcomer {
        name: newcomer.name,
        snid: newcomer.snid,
        key: newcomer.key,
        from: newcomer.from,
        since: moment_ms(newcomer.since_unix_ms),
    });
    output.report(&Nodes {
        nodes: nodes.collect(),
        newcomers: newcomers.collect(),
    })
}

/// `dsictl node approve`
pub fn approve(arguments: &cli::Approve, profile: &Path, output: &Output) -> Result<(), Failure> {
    let request = v1::ApproveNodeRequest {
        name: arguments.name.clone(),
        key: arguments.key.clone(),
    };
    let answer = Session::open(profile)?.talk(async |mut client| {
        let answer = client.approve_node(request).await;
        Ok(answer
            .map_err(Failure::server("approving the node"))?
            .into_inner())
    })?;
    output.report(&Numbered {
        name: arguments.name.clone(),
        snid: answer.snid,
    })
}

/// `dsictl node set-id`
pub fn set_id(arguments: &cli::SetId, profile: &Path, output: &Output) -> Result<(), Failure> {
    let request = v1::SetNodeIdRequest {
        name: arguments.name.clone(),
        snid: arguments.snid,
    };
    let answer = Session::open(profile)?.talk(async |mut client| {
        let answer = client.set_node_id(request).await;
        Ok(answer
            .map_err(Failure::server("numbering the node"))?
            .into_inner())
    })?;
    let node = answer.node.ok_or_else(|| Failure::Protocol {
        detail: "it names no node".to_owned(),
    })?;
    output.report(&Numbered {
        name: node.name,
        snid: node.snid,
    })
}

#[derive(Serialize)]
struct Numbered {
    name: String,
    snid: u32,
}

impl Report for Numbered {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}: SnID {}", self.name, self.snid)
    }
}

/// `dsictl node remove`
pub fn remove(arguments: &cli::RemoveNode, profile: &Path, output: &Output) -> Result<(), Failure> {
    let request = v1::RemoveNodeRequest {
        name: arguments.name.clone(),
    };
    let removed = Session::open(profile)?.talk(async |mut client| {
        let deadline = Instant::now() + arguments.timeout;
        let answer = client.remove_node(request).await;
        session::last("expelling the node", answer, deadline, |m| m.done).await
    })?;
    let removed = Removed::from(removed);
    output.report(&removed)?;
    told(
        removed.name,
        "is expelled, and not refused yet",
        removed.waiting,
    )
}

#[derive(Serialize)]
struct Removed {
    name: String,
    snid: u32,
    refused_by: Vec<String>,
    /// Connected, and have not said that they refuse it.
    waiting: Vec<String>,
    /// Not connected; they refuse it when they are back.
    away: Vec<String>,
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
        }
    }
}

impl Report for Removed {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let (refusing, waiting) = (self.refused_by.len(), self.waiting.len());
        writeln!(
            out,
            "{}: SnID {} is expelled, and refused by {refusing} of {} connected nodes",
            self.name,
            self.snid,
            refusing + waiting
        )?;
        absent(out, "will refuse it", &self.away)
    }
}

/// `dsictl node quarantine`
pub fn quarantine(
    arguments: &cli::Quarantine,
    profile: &Path,
    output: &Output,
) -> Result<(), Failure> {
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
    told(
        held.name,
        "is in quarantine, and not refused yet",
        held.waiting,
    )
}

/// `dsictl node restore`
pub fn restore(arguments: &cli::Restore, profile: &Path, output: &Output) -> Result<(), Failure> {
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
    told(
        restored.name,
        "is out of quarantine, and still refused",
        restored.waiting,
    )
}

fn set_quarantine(
    request: v1::SetQuarantineRequest,
    timeout: Duration,
    profile: &Path,
) -> Result<v1::SetQuarantineProgress, Failure> {
    Session::open(profile)?.talk(async |mut client| {
        let deadline = Instant::now() + timeout;
        let answer = client.set_quarantine(request).await;
        session::last("the quarantine", answer, deadline, |m| m.finished).await
    })
}

/// Fails if connected nodes have not heard yet.
fn told(name: String, standing: &'static str, nodes: Vec<String>) -> Result<(), Failure> {
    if nodes.is_empty() {
        return Ok(());
    }
    Err(Failure::NotToldYet {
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
    /// Connected, and have not said that they refuse it.
    waiting: Vec<String>,
    /// Not connected; they refuse it when they are back.
    away: Vec<String>,
}

impl Report for Held {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let (refusing, waiting) = (self.refused_by.len(), self.waiting.len());
        let (name, snid, connected) = (&self.name, self.snid, refusing + waiting);
        writeln!(
            out,
            "{name}: SnID {snid} is in quarantine, and refused by {refusing} of {connected} connected nodes"
        )?;
        absent(out, "will refuse it", &self.away)
    }
}

#[derive(Serialize)]
struct Restored {
    name: String,
    snid: u32,
    known_to: Vec<String>,
    /// Connected, and have not said that they know it again.
    waiting: Vec<String>,
    /// Not connected; they know it again when they are back.
    away: Vec<String>,
}

impl Report for Restored {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let (knowing, waiting) = (self.known_to.len(), self.waiting.len());
        let (name, snid, connected) = (&self.name, self.snid, knowing + waiting);
        writeln!(
            out,
            "{name}: SnID {snid} is out of quarantine, and known again to {knowing} of {connected} connected nodes"
        )?;
        absent(out, "will know it again", &self.away)
    }
}

/// Those that are away, and what they will do.
fn absent(out: &mut dyn Write, will: &str, away: &[String]) -> io::Result<()> {
    match away {
        [] => Ok(()),
        away => writeln!(
            out,
            "not connected, {will} when they are back: {}",
            away.join(", ")
        ),
    }
}

/// What is asked of the node beside its token.
fn demands(arguments: &cli::JoinToken) -> Result<v1::Demands, Failure> {
    let machine = match (&arguments.tpm, &arguments.machine_ca) {
        (Some(tpm), _) => Some(v1::demands::Machine::Tpm(tpm.to_string())),
        (None, Some(path)) => Some(v1::demands::Machine::Certified(v1::Certified {
            ca_der: session::certificates(path)?,
            name: arguments
                .machine_name
                .as_ref()
                .unwrap_or(&arguments.name)
                .clone(),
        })),
        (None, None) => None,
    };
    Ok(v1::Demands {
        addresses: arguments.address.iter().map(ToString::to_string).collect(),
        from: arguments.from.iter().map(ToString::to_string).collect(),
        machine,
    })
}

/// `dsictl node join-token`
pub fn join_token(
    arguments: &cli::JoinToken,
    profile: &Path,
    output: &Output,
) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    let name = &arguments.name;
    let request = v1::CreateJoinTokenRequest {
        name: name.clone(),
        snid: arguments.snid.unwrap_or_default(),
        ttl_seconds: ttl_seconds(arguments.ttl),
        again: arguments.again,
        approval: arguments.approval,
        demands: Some(demands(arguments)?).filter(|demands| *demands != v1::Demands::default()),
    };
    let demands = request.demands.is_some();
    let answer = session.talk(async |mut client| {
        let answer = client.create_join_token(request).await;
        Ok(answer
            .map_err(Failure::server("making the token"))?
            .into_inner())
    })?;
    if demands && !answer.takes_demands {
        return Err(Failure::Protocol {
            detail:
                "it is of a release that binds a token to no address and no machine; upgrade it"
                    .to_owned(),
        });
    }
    let snid = answer.snid;
    let made = Made {
        secret: answer.token,
        expires_unix_ms: answer.expires_unix_ms,
        ca_der: answer.ca_der,
    };
    let node = join_token::Newcomer {
        name: name.clone(),
        snid: Some(snid),
        ..join_token::Newcomer::default()
    };
    let (who, out) = ((Joining::Node, node), arguments.out.as_deref());
    let expires = hand_over(&session, profile, who, made, out, output)?;
    let gets = if arguments.again { "keeps" } else { "gets" };
    output.note(&format!(
        "node {name} {gets} SnID {snid}; the token is good once, until {expires}: give it to smd on that node, over a safe way"
    ));
    Ok(())
}
