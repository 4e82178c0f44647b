// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl recovery`: creates, replaces and checks the recovery code.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, Subcommand};
use dsi_api::v1;
use dsi_recovery::Code;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{
    shared::recovery::{CodeSource, KEEP_CODE, RecoveryReport},
    signer::{
        proposal::Proposal,
        submit::{Plan, Step, WaitForNodes, submit},
    },
};
use crate::{
    client::{
        policies::status,
        session::{Client, Session},
    },
    exit::Exit,
    failure::{Failure, RecoveryError},
    output::{Output, Report},
    signing_key::anchor,
};

const POLL: Duration = Duration::from_millis(250);

/// `dsictl recovery`
#[derive(Debug, Subcommand)]
pub enum RecoveryCommand {
    /// Create a recovery code for a cluster that has none, or replace it
    ///
    /// The code is printed once. It needs the role security-officer, and a signing key unless a policy needs several
    /// signatures.
    #[command(
        after_help = "Examples:\n  dsictl recovery create\n  dsictl recovery create --replace\n  dsictl recovery create --replace --replaces-signers"
    )]
    Create(Create),
    /// Check that a code is the cluster's, and that a node holds a snapshot for it. It changes nothing
    #[command(
        after_help = "Examples:\n  dsictl recovery check\n  dsictl recovery check --code-file code.txt"
    )]
    Check(CodeSource),
}

/// `dsictl recovery create`
#[derive(Debug, Args)]
pub struct Create {
    /// Replace the existing code, which then opens no new snapshot and replaces no signer
    #[arg(long)]
    replace: bool,
    /// Ask the signers to agree that the code alone can replace them, although a policy needs several signatures
    #[arg(long)]
    replaces_signers: bool,
    #[command(flatten)]
    waiting: WaitForNodes,
}

/// Runs a `dsictl recovery` command.
pub fn run(command: RecoveryCommand, profile: &Path, output: &Output) -> Result<Exit, Failure> {
    match command {
        RecoveryCommand::Create(arguments) => create(&arguments, profile, output),
        RecoveryCommand::Check(source) => check(&source.read()?, profile, output),
    }
}

#[derive(Serialize)]
struct Created {
    step: &'static str,
    recovery_code: String,
}

impl Report for Created {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "recovery {}", self.recovery_code)
    }
}

async fn recovery_status(client: &mut Client) -> Result<v1::RecoveryStatus, Failure> {
    Ok(status(client)
        .await?
        .recovery
        .ok_or(RecoveryError::OldServer)?)
}

fn create(arguments: &Create, profile: &Path, output: &Output) -> Result<Exit, Failure> {
    let session = Session::open(profile)?;
    session.with_leader(async |mut client| {
        let before = status(&mut client).await?;
        let recovery = before.recovery.ok_or(RecoveryError::OldServer)?;
        if !recovery.code_id.is_empty() && !arguments.replace {
            return Err(RecoveryError::HasCode.into());
        }
        let code = Code::generate();
        let key = code
            .key(session.profile.cluster.uuid, &anchor(session.directory())?)
            .map_err(Failure::Signing)?;
        let signers = session.signers(&mut client).await?;
        let is_granted = signers.needed() == 1 || arguments.replaces_signers;
        // A change that keeps the signers makes the former code's grant void, and carries the new one.
        let mut proposal = None;
        if is_granted || session.grant(&mut client).await?.is_some() {
            if let Some(pending) = before.pending {
                return Err(RecoveryError::Unconfirmed(pending.version).into());
            }
            let signer = session.signer()?;
            let own = signer.certificate_der();
            if !signers
                .list()
                .iter()
                .any(|named| named.certificate_der == own)
            {
                return Err(Failure::not_a_signer(signers));
            }
            let same =
                Proposal::new(&session, &mut client, signers.needed(), signers.list()).await?;
            let change = proposal.insert(same.granting(is_granted.then_some(&key.certificate_der)));
            change.sign(&signer)?;
            output.line(&Step::Plan(Plan::of(signers, change, Some(own))?))?;
        }
        // Print first, so that the cluster never has a code that nobody has seen.
        output.line(&Created {
            step: "code",
            recovery_code: code.to_text().to_string(),
        })?;
        let stored = session.recovery().set_recovery_key(key).await;
        stored.map_err(Failure::server("storing the recovery code"))?;
        output.note(KEEP_CODE);
        if let Some(proposal) = &proposal {
            let file = PathBuf::from(format!("signers-{}.unsigned", signers.version() + 1));
            if !submit(
                &session,
                &mut client,
                proposal,
                &file,
                &arguments.waiting,
                output,
            )
            .await?
            {
                return Ok(Exit::NeedsSignatures);
            }
        }
        let deadline = Instant::now() + arguments.waiting.timeout;
        let has_nodes = before.nodes.iter().any(|node| node.connected);
        while has_nodes && recovery_status(&mut client).await?.holders.is_empty() {
            if Instant::now() >= deadline {
                return Err(RecoveryError::NotHeld.into());
            }
            sleep(POLL).await;
        }
        Ok(Exit::Ok)
    })
}

fn check(code: &Code, profile: &Path, output: &Output) -> Result<Exit, Failure> {
    let session = Session::open(profile)?;
    let status = session.with_leader(async |mut client| recovery_status(&mut client).await)?;
    if status.code_id.is_empty() {
        return Err(RecoveryError::NoCode.into());
    }
    if status.code_id != code.id() {
        return Err(RecoveryError::OtherCode.into());
    }
    if status.holders.is_empty() {
        return Err(RecoveryError::Useless.into());
    }
    output.report(&RecoveryReport::from(status))?;
    output.note("this is the cluster's recovery code");
    Ok(Exit::Ok)
}
