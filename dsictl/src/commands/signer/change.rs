// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl signer add`, `revoke`, `require` and `sign`: propose a change of the signers, or sign one.

use std::path::{Path, PathBuf};

use clap::Args;
use dsi_api::v1;
use dsi_bundle::signers::NamedSigner;
use dsi_storage::files;
use prost::Message as _;

use super::{
    proposal::{GrantChange, Proposal},
    submit::{Plan, Step, WaitForNodes, named, parse, submit},
};
use crate::{
    client::session::Session,
    failure::{Failure, RecoveryError},
    input::name::valid_name,
    output::Output,
    signing_key,
};

/// The size limit of a signer change file. It fits the largest set with a signature from each signer.
const MAX_FILE: u64 = 256 << 10;

/// `dsictl signer add`
#[derive(Debug, Args)]
pub struct SignerAdd {
    /// Name of the signer
    #[arg(value_parser = valid_name)]
    pub name: String,
    /// The signer's X.509 certificate (PEM or DER), with an ECDSA P-256 key
    pub certificate: PathBuf,
    /// Number of signatures that a policy needs after this change. Default: unchanged
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=8))]
    pub signatures: Option<u8>,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: WaitForNodes,
}

/// `dsictl signer add`
pub fn add(arguments: &SignerAdd, profile: &Path, output: &Output) -> Result<(), Failure> {
    let path = &arguments.certificate;
    let certificate_der = signing_key::certificate(path, &files::read(path, MAX_FILE)?)?;
    let edit = |list: &mut Vec<NamedSigner>| {
        let name = arguments.name.clone();
        if list.iter().any(|signer| signer.name == name) {
            return Err(Failure::SignerNamed { name });
        }
        list.push(NamedSigner {
            name,
            certificate_der,
        });
        Ok(())
    };
    let (needed, waiting) = (arguments.signatures, &arguments.waiting);
    change(profile, needed, waiting, output, edit)
}

/// `dsictl signer revoke`
#[derive(Debug, Args)]
pub struct SignerRevoke {
    /// Name of the signer
    pub name: String,
    /// Number of signatures that a policy needs after this change. Default: unchanged
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=8))]
    pub signatures: Option<u8>,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: WaitForNodes,
}

/// `dsictl signer revoke`
pub fn revoke(arguments: &SignerRevoke, profile: &Path, output: &Output) -> Result<(), Failure> {
    let edit = |list: &mut Vec<NamedSigner>| {
        let known: Vec<_> = list.iter().map(|signer| signer.name.clone()).collect();
        list.retain(|signer| signer.name != arguments.name);
        if list.len() == known.len() {
            let name = arguments.name.clone();
            return Err(Failure::UnknownSigner { name, known });
        }
        Ok(())
    };
    let (needed, waiting) = (arguments.signatures, &arguments.waiting);
    change(profile, needed, waiting, output, edit)
}

/// `dsictl signer require`
#[derive(Debug, Args)]
pub struct SignerRequire {
    /// Number of signatures that a policy needs
    #[arg(value_name = "N", value_parser = clap::value_parser!(u8).range(1..=8))]
    pub signatures: u8,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: WaitForNodes,
}

/// `dsictl signer require`
pub fn require(arguments: &SignerRequire, profile: &Path, output: &Output) -> Result<(), Failure> {
    let needed = Some(arguments.signatures);
    change(profile, needed, &arguments.waiting, output, |_| Ok(()))
}

/// Changes the signer set, and signs the change with the profile's key.
fn change(
    profile: &Path,
    needed: Option<u8>,
    waiting: &WaitForNodes,
    output: &Output,
    edit: impl FnOnce(&mut Vec<NamedSigner>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    let signer = session.signer()?;
    session.with_leader(async |mut client| {
        let signers = session.signers(&mut client).await?;
        let mut list = signers.list().to_vec();
        edit(&mut list)?;
        let needed = needed.map_or(signers.needed(), usize::from);
        let mut proposal = Proposal::new(&session, &mut client, needed, &list).await?;
        let own = Some(signer.certificate_der());
        output.line(&Step::Plan(Plan::of(signers, &proposal, own)?))?;
        proposal.sign(&signer)?;
        let file = PathBuf::from(format!("signers-{}.unsigned", signers.version() + 1));
        submit(&session, &mut client, &proposal, &file, waiting, output)
            .await
            .map(drop)
    })
}

/// `dsictl signer sign`
#[derive(Debug, Args)]
pub struct SignerSign {
    /// The file with the change, written by another signer's `dsictl signer` command
    pub file: PathBuf,
    /// Show the change without signing it
    #[arg(long)]
    pub show: bool,
    /// Agree that a new recovery code alone can replace all signers, although a policy needs several signatures
    #[arg(long)]
    pub allow_recovery_code: bool,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: WaitForNodes,
}

/// `dsictl signer sign`
pub fn agree(arguments: &SignerSign, profile: &Path, output: &Output) -> Result<(), Failure> {
    let file = arguments.file.as_path();
    let saved = v1::SignerProposal::decode(files::read(file, MAX_FILE)?.as_slice());
    let saved = saved.map_err(|_| Failure::NothingToSign {
        path: file.to_owned(),
        detail: "not a signer change file written by `dsictl signer`".to_owned(),
    })?;
    let session = Session::open(profile)?;
    session.with_leader(async |mut client| {
        let signers = session.signers(&mut client).await?;
        let set = parse(&saved.set)?;
        let (needed, list) = (set.needed(), named(&set));
        // A signer change also holds the hash of a policy image that stays trusted. That hash is not shown and would be
        // unreadable, so it is checked here.
        let expected = Proposal::new(&session, &mut client, needed, &list).await?;
        let mut proposal = expected.resume(saved.clone()).ok_or_else(|| Failure::NothingToSign {
            path: file.to_owned(),
            detail: "the change is not based on the current signers and the active policy; start the change again"
                .to_owned(),
        })?;
        let own = session.own_certificate();
        let plan = Plan::of(signers, &proposal, own.as_deref())?;
        output.line(&Step::Plan(plan))?;
        if arguments.show {
            return Ok(());
        }
        // Submitting a fully signed signer change needs an administrator's role, but no signing key.
        if proposal.check().is_err() {
            let is_new_grant = proposal.grant_change == Some(GrantChange::New);
            if is_new_grant && needed > 1 && !arguments.allow_recovery_code {
                return Err(RecoveryError::NotAgreed.into());
            }
            let signer = session.signer()?;
            let own = signer.certificate_der();
            let mut concerned = signers.list().iter().chain(&list);
            if !concerned.any(|named| named.certificate_der == own) {
                return Err(Failure::not_a_signer(signers));
            }
            proposal.sign(&signer)?;
        }
        submit(&session, &mut client, &proposal, file, &arguments.waiting, output)
        .await
        .map(drop)
    })
}
