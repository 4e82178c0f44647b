// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl node release` and `sign`, and `node remove --release`: sign the release with which a node unloads its module.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_bundle::{
    release::{ReleaseFileError, SignedRelease},
    signature::Signer,
    signers::Signers,
};
use dsi_engine::{SnId, release::Release};
use serde::Serialize;

use super::blocked;
use crate::{
    client::{nodes, session::Session},
    failure::Failure,
    output::{Output, Report},
};

/// `dsictl node release`
#[derive(Debug, Args)]
pub struct NodeRelease {
    /// SnID of the node; `smd leave` on the node prints it
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub snid: u16,
    /// File to write the release to
    #[arg(long, value_name = "FILE")]
    pub out: PathBuf,
    /// Contact no server, so check neither that the node is removed nor who has to sign
    #[arg(long, requires = "policy_version")]
    pub offline: bool,
    /// With --offline: the version of the node's policy; `smd leave` on the node prints it
    #[arg(long, value_name = "N", requires = "offline")]
    pub policy_version: Option<u64>,
}

/// `dsictl node sign`
#[derive(Debug, Args)]
pub struct NodeSign {
    /// The file with the release, written by another signer's `dsictl node` command
    pub file: PathBuf,
    /// Show the release without signing it
    #[arg(long)]
    pub show: bool,
    /// Contact no server, so check neither that the node is removed nor who has to sign
    #[arg(long)]
    pub offline: bool,
}

/// A release, and how far it is signed.
#[derive(Serialize)]
pub struct Released {
    file: String,
    snid: u32,
    /// The newest policy under which the release is valid.
    policy_version: u64,
    /// The signers who have signed it; absent with `--offline`, like `needed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    signed: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    needed: Option<usize>,
}

impl Released {
    /// Whether it is known to have enough signatures.
    fn is_complete(&self) -> bool {
        let counts = self.signed.as_ref().zip(self.needed);
        counts.is_some_and(|(signed, needed)| signed.len() >= needed)
    }
}

impl Report for Released {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let (file, snid, version) = (&self.file, self.snid, self.policy_version);
        writeln!(out, "{file} releases SnID {snid}, up to policy {version}")?;
        let (sign, leave) = ("dsictl node sign", "smd leave --release");
        match self.signed.as_ref().map(Vec::len).zip(self.needed) {
            Some((count, needed)) if count < needed => writeln!(
                out,
                "it has {count} of {needed} required signatures; ask the remaining signers to run `{sign} {file}`"
            ),
            Some(_) => writeln!(out, "copy it to the node, and run `{leave} {file}` there"),
            None => writeln!(
                out,
                "if a policy needs several signatures, ask the other signers to run `{sign} --offline {file}`; then \
                 run `{leave} {file}` on the node"
            ),
        }
    }
}

/// What the servers know about a node's release.
struct Cluster {
    signers: Signers,
    /// The highest version that was signed, which includes canaries and rollback policies.
    policy_version: u64,
}

impl Cluster {
    /// Fails if the node is still a member, so that a mistyped SnID releases no other node.
    fn without(session: &Session, snid: SnId) -> Result<Self, Failure> {
        session.with_leader(async |mut client| {
            let status = nodes::status(&mut client, "looking up the node").await?;
            if let Some(node) = status.nodes.iter().find(|node| node.snid == snid.get()) {
                return Err(Failure::StillAMember {
                    name: node.name.clone(),
                    snid: node.snid,
                });
            }
            Ok(Self {
                signers: session.signers(&mut client).await?.clone(),
                policy_version: status.highest_policy_version.max(status.policy_version),
            })
        })
    }
}

/// The profile's signer, who must be one of these.
pub fn signer_among(session: &Session, signers: Option<&Signers>) -> Result<Signer, Failure> {
    let signer = session.signer()?;
    let own = signer.certificate_der();
    match signers {
        Some(signers) if !signers.list().iter().any(|it| it.certificate_der == own) => {
            Err(Failure::not_a_signer(signers))
        }
        _ => Ok(signer),
    }
}

/// Adds a signature and writes the file; without a signer, only describes the release.
fn finish(
    mut release: SignedRelease,
    signer: Option<&Signer>,
    signers: Option<&Signers>,
    file: &Path,
) -> Result<Released, Failure> {
    if let Some(signers) = signers {
        release.changes = signers.after(0).to_vec();
    }
    if let Some(signer) = signer {
        release.sign(signer).map_err(Failure::Signing)?;
        release.write(file)?;
    }
    let names = |signers| {
        release
            .signed_by(signers)
            .into_iter()
            .map(str::to_owned)
            .collect()
    };
    Ok(Released {
        file: file.display().to_string(),
        snid: release.release.snid.get(),
        policy_version: release.release.policy_version,
        signed: signers.map(names),
        needed: signers.map(Signers::needed),
    })
}

fn unsigned(session: &Session, snid: SnId, policy_version: u64) -> SignedRelease {
    let cluster = *session.profile.cluster.uuid.as_bytes();
    SignedRelease::new(Release::new(cluster, snid, policy_version))
}

/// Writes the release of a node that has just been removed, and so gets no newer policy.
pub fn of_removed(
    session: &Session,
    snid: u32,
    signer: &Signer,
    file: &Path,
) -> Result<Released, Failure> {
    let snid = SnId::node(snid).ok_or_else(|| Failure::Protocol {
        detail: format!("the removed node has the invalid SnID {snid}"),
    })?;
    let cluster = Cluster::without(session, snid)?;
    let release = unsigned(session, snid, cluster.policy_version);
    finish(release, Some(signer), Some(&cluster.signers), file)
}

/// `dsictl node release`
pub fn release(arguments: &NodeRelease, profile: &Path, output: &Output) -> Result<(), Failure> {
    let (session, snid) = (Session::open(profile)?, SnId::from_u16(arguments.snid));
    let (version, signers) = match arguments.policy_version {
        Some(version) => (version, None),
        None => Cluster::without(&session, snid).map(|it| (it.policy_version, Some(it.signers)))?,
    };
    let signer = signer_among(&session, signers.as_ref())?;
    let release = unsigned(&session, snid, version);
    let released = finish(release, Some(&signer), signers.as_ref(), &arguments.out)?;
    if released.is_complete() {
        blocked::unblock_released(&session, snid.get(), output);
    }
    output.report(&released)
}

/// `dsictl node sign`
pub fn sign(arguments: &NodeSign, profile: &Path, output: &Output) -> Result<(), Failure> {
    let file = arguments.file.as_path();
    let nothing = |detail: &str| Failure::NothingToSign {
        path: file.to_owned(),
        detail: detail.to_owned(),
    };
    let signed = SignedRelease::read(file).map_err(|error| match error {
        ReleaseFileError::File(error) => error.into(),
        _ => nothing("not a release that `dsictl node` wrote"),
    })?;
    let (session, release) = (Session::open(profile)?, signed.release);
    if release.cluster != *session.profile.cluster.uuid.as_bytes() {
        return Err(nothing("the release is for another cluster"));
    }
    let cluster = (!arguments.offline).then(|| Cluster::without(&session, release.snid));
    let cluster = cluster.transpose()?;
    if cluster
        .as_ref()
        .is_some_and(|it| release.policy_version > it.policy_version)
    {
        return Err(nothing(
            "the release would be valid under policies that do not exist yet; write it again with `dsictl node release`",
        ));
    }
    let signers = cluster.as_ref().map(|it| &it.signers);
    let signer = (!arguments.show).then(|| signer_among(&session, signers));
    let released = finish(signed, signer.transpose()?.as_ref(), signers, file)?;
    if released.is_complete() && !arguments.show {
        blocked::unblock_released(&session, released.snid, output);
    }
    output.report(&released)
}
