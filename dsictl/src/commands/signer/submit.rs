// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Describes a change of the signers, submits it once it has enough signatures, and follows it to the nodes.

use std::{
    io::{self, Write},
    path::Path,
    time::Duration,
};

use clap::Args;
use dsi_bundle::{
    signature::SignatureError,
    signers::{NamedSigner, Signers, SignersError},
};
use dsi_engine::SignerSet;
use dsi_storage::files;
use serde::Serialize;
use tonic::Code;

use super::{
    list::List,
    proposal::{GrantChange, Proposal},
};
use crate::{
    client::{
        progress::Change,
        session::{Client, Session},
    },
    failure::Failure,
    output::{Output, Report},
};

const CHANGING: &str = "changing the policy signers";

/// How long a command waits for the nodes to apply a change of signers.
#[derive(Debug, Args)]
pub struct WaitForNodes {
    /// How long to wait for the nodes. The server continues to update them after a timeout
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// The effect of a signer change, which is shown before it is signed.
#[derive(Serialize)]
pub struct Plan {
    added: Vec<String>,
    revoked: Vec<String>,
    /// The signers that get a new key under the same name.
    rotated: Vec<String>,
    needed_before: usize,
    /// What becomes of the recovery code's right to replace the signers.
    #[serde(skip_serializing_if = "Option::is_none")]
    recovery: Option<GrantChange>,
    #[serde(flatten)]
    list: List,
}

impl Plan {
    pub fn of(signers: &Signers, proposal: &Proposal, own: Option<&[u8]>) -> Result<Self, Failure> {
        let set = parse(&proposal.change.set)?;
        let (before, after) = (signers.list(), named(&set));
        let names = |list: &[NamedSigner], is: &dyn Fn(&NamedSigner) -> bool| {
            let these = list.iter().filter(|signer| is(signer));
            these.map(|signer| signer.name.clone()).collect::<Vec<_>>()
        };
        let has = |list: &[NamedSigner], name: &str| list.iter().any(|signer| signer.name == name);
        Ok(Self {
            added: names(&after, &|signer| !has(before, &signer.name)),
            revoked: names(before, &|signer| !has(&after, &signer.name)),
            rotated: names(&after, &|signer| {
                has(before, &signer.name) && !before.contains(signer)
            }),
            needed_before: signers.needed(),
            recovery: proposal.grant_change,
            list: List::of((set.version(), set.needed()), &after, own)?,
        })
    }
}

impl Report for Plan {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        for (what, names) in [
            ("is added as a signer", &self.added),
            ("is revoked", &self.revoked),
            ("gets a new key", &self.rotated),
        ] {
            for name in names {
                writeln!(out, "{name} {what}")?;
            }
        }
        if self.needed_before != self.list.needed {
            writeln!(
                out,
                "signatures previously required: {}",
                self.needed_before
            )?;
        }
        match self.recovery {
            Some(GrantChange::New) => {
                writeln!(out, "a new recovery code alone can replace all signers")?
            }
            Some(GrantChange::Kept) => {
                writeln!(out, "the recovery code alone can still replace all signers")?
            }
            Some(GrantChange::Ended) => writeln!(
                out,
                "no recovery code can replace the signers any more; `dsictl recovery create --replace \
                 --replaces-signers` proposes one that can"
            )?,
            None => {}
        }
        self.list.text(out)
    }
}

pub fn parse(set: &[u8]) -> Result<SignerSet<'_>, Failure> {
    SignerSet::parse(set).map_err(|fault| Failure::Signers(fault.into()))
}

pub fn named(set: &SignerSet<'_>) -> Vec<NamedSigner> {
    set.signers().map(NamedSigner::from).collect()
}

/// One step of a signer change, as one JSON line.
#[derive(Serialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum Step {
    /// The effect of the signer change.
    Plan(Plan),
    /// The signer change needs more signatures before it can be submitted.
    NeedsSignatures { why: String, file: String },
    /// The server has stored the signer change, and is sending it to the nodes.
    Stored {
        version: u64,
        known: Vec<String>,
        waiting: Vec<String>,
        away: Vec<String>,
    },
}

impl Report for Step {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        match self {
            Self::Plan(plan) => plan.text(out),
            Self::NeedsSignatures { why, file } => writeln!(
                out,
                "nothing has changed yet: {why}; ask the remaining signers to run `dsictl signer sign {file}`"
            ),
            Self::Stored {
                version,
                known,
                waiting,
                away,
            } => {
                write!(
                    out,
                    "signer set {version} is active on {} of {} connected nodes",
                    known.len(),
                    known.len() + waiting.len()
                )?;
                match away.as_slice() {
                    [] => writeln!(out),
                    away => writeln!(
                        out,
                        "; offline, will get it after reconnecting: {}",
                        away.join(", ")
                    ),
                }
            }
        }
    }
}

/// Sends a signer change that has all required signatures, and follows it to the nodes; otherwise writes it to a file
/// for the other signers. Returns whether it was sent.
pub async fn submit(
    session: &Session,
    client: &mut Client,
    proposal: &Proposal,
    file: &Path,
    waiting: &WaitForNodes,
    output: &Output,
) -> Result<bool, Failure> {
    match proposal.check() {
        Ok(()) => {}
        // Too few of the current signers, or of the new signers, have signed so far.
        Err(
            fault @ (SignersError::NotAuthorised(SignatureError::TooFew { .. })
            | SignersError::NotProven(
                SignatureError::TooFew { .. } | SignatureError::Foreign { .. },
            )),
        ) => {
            files::write_public(file, &proposal.to_file())?;
            output.line(&Step::NeedsSignatures {
                why: fault.to_string(),
                file: file.display().to_string(),
            })?;
            return Ok(false);
        }
        Err(fault) => return Err(Failure::Signers(fault)),
    }
    let call = async |request| client.change_signers(request).await;
    let change = match Change::store(session, CHANGING, proposal.to_request(), call).await {
        Err(Failure::Server { status, .. }) if status.code() == Code::PermissionDenied => {
            files::write_public(file, &proposal.to_file())?;
            return Err(Failure::NotSubmitted {
                noun: "signer",
                file: file.to_owned(),
                status,
            });
        }
        stored => stored?,
    };
    let last = change.follow(waiting.timeout, |report| {
        let step = Step::Stored {
            version: report.version,
            known: report.done.clone(),
            waiting: report.waiting.clone(),
            away: report.away.clone(),
        };
        output.line(&step).map(|()| false)
    });
    match last.await?.waiting {
        nodes if nodes.is_empty() => Ok(true),
        nodes => Err(Failure::SignersNotKnown { nodes }),
    }
}
