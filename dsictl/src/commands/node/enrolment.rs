// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl node join-token`, `approve` and `set-id` (SetNodeID): the steps before a node is a member.

use std::{
    io::{self, Write},
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use dsi_api::v1;
use dsi_enrolment::{attestation::Tpm, token::Joining};
use serde::Serialize;

use crate::{
    client::session::Session,
    commands::shared::join_token::{IssuedToken, Joiner, hand_over, ttl_seconds},
    failure::Failure,
    input,
    output::{Output, Report},
};

/// `dsictl node join-token`
#[derive(Debug, Args)]
pub struct JoinToken {
    /// Name of the node
    pub name: String,
    /// SnID of the node. Default: chosen by the server
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=65535))]
    pub snid: Option<u32>,
    /// Enrol an existing node again, after its certificate was lost or has expired. It keeps its SnID and all its
    /// settings
    #[arg(long, conflicts_with = "snid")]
    pub again: bool,
    /// Admit the node only after `dsictl node approve` has confirmed its key
    #[arg(long)]
    pub approval: bool,
    /// Assign this address to the node; can be repeated. The node cannot then claim other addresses
    #[arg(long, value_name = "ADDRESS", conflicts_with = "again")]
    pub address: Vec<IpAddr>,
    /// Accept the node's connections to the servers only from this address, when it joins and afterwards; can be
    /// repeated
    #[arg(long, value_name = "ADDRESS")]
    pub from: Vec<IpAddr>,
    /// Admit only the machine on which `smd tpm` printed this line, and only if its boot measurements are unchanged
    #[arg(long, value_name = "LINE", conflicts_with = "machine_ca")]
    pub tpm: Option<Tpm>,
    /// Admit only a machine that has a certificate from this CA (PEM) for the node's name
    #[arg(long, value_name = "FILE")]
    pub machine_ca: Option<PathBuf>,
    /// Host name in the machine's certificate, if it differs from the node's name
    #[arg(long, value_name = "HOST", requires = "machine_ca")]
    pub machine_name: Option<String>,
    /// Lifetime of the token, such as 10m or 2h; at most 30 days. Default: one hour
    #[arg(long, value_parser = humantime::parse_duration)]
    pub ttl: Option<Duration>,
    /// Write the token to a file that only its owner can read, instead of printing it
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

/// `dsictl node join-token`
pub fn join_token(arguments: &JoinToken, profile: &Path, output: &Output) -> Result<(), Failure> {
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
    let answer = session.call("creating the token", async |mut client| {
        client.create_join_token(request).await
    })?;
    let snid = answer.snid;
    let made = IssuedToken {
        secret: answer.token,
        expires_unix_ms: answer.expires_unix_ms,
        ca_der: answer.ca_der,
    };
    let node = Joiner {
        name: name.clone(),
        snid: Some(snid),
        ..Joiner::default()
    };
    let (who, out) = ((Joining::Node, node), arguments.out.as_deref());
    let expires = hand_over(&session, profile, who, made, out, output)?;
    let gets = if arguments.again { "keeps" } else { "gets" };
    output.note(&format!(
        "node {name} {gets} SnID {snid}; the token can be used once and expires at {expires}; send it to that node \
         over a secure channel, for `smd join`"
    ));
    Ok(())
}

/// The conditions that a joining node must meet besides presenting its token.
fn demands(arguments: &JoinToken) -> Result<v1::Demands, Failure> {
    let machine = match (&arguments.tpm, &arguments.machine_ca) {
        (Some(tpm), _) => Some(v1::demands::Machine::Tpm(tpm.to_string())),
        (None, Some(path)) => Some(v1::demands::Machine::Certified(v1::Certified {
            ca_der: input::certificates(path)?,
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

/// `dsictl node approve`
#[derive(Debug, Args)]
pub struct Approve {
    /// Name of the node
    pub name: String,
    /// The key fingerprint that `smd join` prints on the node, or at least its first 16 digits
    #[arg(long)]
    pub key: String,
}

/// `dsictl node approve`
pub fn approve(arguments: &Approve, profile: &Path, output: &Output) -> Result<(), Failure> {
    let request = v1::ApproveNodeRequest {
        name: arguments.name.clone(),
        key: arguments.key.clone(),
    };
    let answer = Session::open(profile)?.call("approving the node", async |mut client| {
        client.approve_node(request).await
    })?;
    output.report(&Numbered {
        name: arguments.name.clone(),
        snid: answer.snid,
    })
}

/// `dsictl node set-id`
#[derive(Debug, Args)]
pub struct SetId {
    /// Name of the node
    pub name: String,
    /// The new SnID
    #[arg(value_parser = clap::value_parser!(u32).range(1..=65535))]
    pub snid: u32,
}

/// `dsictl node set-id`
pub fn set_id(arguments: &SetId, profile: &Path, output: &Output) -> Result<(), Failure> {
    let request = v1::SetNodeIdRequest {
        name: arguments.name.clone(),
        snid: arguments.snid,
    };
    let answer = Session::open(profile)?.call("setting the node's SnID", async |mut client| {
        client.set_node_id(request).await
    })?;
    let node = answer.node.ok_or_else(|| Failure::Protocol {
        detail: "no node was returned".to_owned(),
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
