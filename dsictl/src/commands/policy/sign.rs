// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy sign`: adds a signature to a policy that needs several. The last signature applies the policy.
//!
//! It signs nothing that it has not shown, and no new image that differs from what its source compiles to.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_advisor::policy::NamedPolicy;
use dsi_api::v1;
use dsi_bundle::{boot::BootPolicy, policy::MAX_MESSAGE_WITH_ROLLBACK, signers::add_signature};
use dsi_engine::text::escape_unprintable;
use dsp_schema::compile::with_version;
use prost::Message as _;
use serde::Serialize;

use super::{
    delivery::{Content, Sending, Waiting, next_version},
    diff::{Summary, differs, summary},
    lockout,
};
use crate::{
    client::{
        policies::{fetch_former, in_force, list, status},
        session::{Client, Session},
    },
    commands::boot,
    failure::Failure,
    input::{
        self,
        policy_file::{image, parse},
    },
    load_policy,
    output::{Output, Report},
};

const MISMATCH: &str =
    "the image does not match its source, as this release of dsictl compiles it for this cluster";

/// `dsictl policy sign`
#[derive(Debug, Args)]
pub struct PolicySign {
    /// The file with the policy, written by another signer's `dsictl policy` command, or the directory of a boot policy
    pub file: PathBuf,
    /// Show the changes, as `policy diff` does, without signing
    #[arg(long, conflicts_with = "force")]
    pub show: bool,
    /// Sign the policy even if it would put a login service in a zone, or cut off this SSH session or a fail-safe port
    #[arg(long)]
    pub force: bool,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: Waiting,
}

/// The policy that is about to be signed, as one JSON line.
#[derive(Serialize)]
struct Plan {
    step: &'static str,
    version: u64,
    comment: String,
    signed: Vec<String>,
    /// Whether the policy may cut off fail-safe ports.
    force: bool,
    /// The changes relative to the active policy; `None` if no policy is active.
    #[serde(skip_serializing_if = "Option::is_none")]
    changes: Option<Summary>,
}

impl Report for Plan {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        write!(out, "signing policy {}", self.version)?;
        if !self.comment.is_empty() {
            write!(out, " ({})", escape_unprintable(&self.comment))?;
        }
        writeln!(
            out,
            ", already signed by {}",
            escape_unprintable(&self.signed.join(", "))
        )?;
        if self.force {
            writeln!(
                out,
                "it was submitted with --force, so it may cut off fail-safe ports"
            )?;
        }
        match &self.changes {
            Some(changes) => changes.text(out),
            None => writeln!(out, "this is the cluster's first policy"),
        }
    }
}

/// The empty policy that a cluster's first policy is compared with.
fn empty() -> Result<NamedPolicy, Failure> {
    const NAME: &str = "an empty policy";
    let source = format!(
        "<DSP xmlns=\"{}\" mode=\"enforcing\"/>",
        dsp_schema::NAMESPACE
    );
    let document = parse(Path::new(NAME), source.as_bytes())?;
    Ok(NamedPolicy::of(NAME, source.into_bytes(), document)?)
}

/// Shows all that a boot policy allows, and signs it.
fn sign_boot_policy(
    arguments: &PolicySign,
    profile: &Path,
    output: &Output,
) -> Result<(), Failure> {
    const NAME: &str = "the boot policy";
    let nothing = |detail: String| Failure::NothingToSign {
        path: arguments.file.clone(),
        detail,
    };
    let policy = BootPolicy::read(&arguments.file)
        .map_err(|error| nothing(format!("not written by `dsictl boot policy`: {error}")))?;
    let name = Path::new(NAME);
    let document = parse(name, &policy.source)?;
    let cluster = Session::open(profile)?.profile.cluster.uuid;
    if boot::image(name, &document, cluster)? != policy.image {
        return Err(nothing(MISMATCH.to_owned()));
    }
    let shown = NamedPolicy::of(NAME, policy.source.clone(), document.clone())?;
    if arguments.show || !output.is_json() {
        output.line(&differs(&empty()?, &shown))?;
    }
    if arguments.show {
        return Ok(());
    }
    boot::sign(
        name,
        policy.source,
        &document,
        &arguments.file,
        profile,
        output,
    )
}

/// `dsictl policy sign`
pub fn sign(arguments: &PolicySign, profile: &Path, output: &Output) -> Result<(), Failure> {
    let file = arguments.file.as_path();
    if file.is_dir() {
        return sign_boot_policy(arguments, profile, output);
    }
    let nothing = |detail: &str| Failure::NothingToSign {
        path: file.to_owned(),
        detail: detail.to_owned(),
    };
    let bytes = input::read(file, MAX_MESSAGE_WITH_ROLLBACK as u64)?;
    let mut request = v1::ApplyPolicyRequest::decode(bytes.as_slice())
        .map_err(|_| nothing("not a file that `dsictl policy apply` wrote for other signers"))?;
    let session = Session::open(profile)?;
    session.with_leader(async |mut client| {
        let signers = session.signers(&mut client).await?;
        let bundle = request.policy.clone().unwrap_or_default();
        let content = Content::again(bundle.clone())?;
        let cluster = session.profile.cluster.uuid;
        let compiled = image(Path::new(&content.name), &content.document, bundle.version, cluster)?;
        if compiled != bundle.image && !is_stored(&session, &mut client, &bundle).await? {
            return Err(nothing(MISMATCH));
        }
        let status = status(&mut client).await?;
        if bundle.version != next_version(&status, request.force || arguments.force)? {
            return Err(nothing(
                "the version is out of date because another policy was applied after this file was written; apply the \
                 policy again",
            ));
        }
        let before = in_force(&session, &mut client).await?;
        if let Some(rollback) = &request.way_back {
            // The rollback policy is signed too, without being shown, so it must have exactly the content of the active
            // policy.
            if !before.as_ref().is_some_and(|active| is_copy(rollback, active.bundle()))
                || Some(rollback.version) != bundle.version.checked_add(1)
            {
                return Err(nothing(
                    "the rollback policy does not match the active policy, or does not have the next version; apply \
                     the policy again",
                ));
            }
        }
        let before = before.map(load_policy::signed).transpose()?;
        let after = content.analysed()?;
        let signed = signers.who_signed(&bundle.image, &bundle.signature);
        output.line(&Plan {
            step: "plan",
            version: bundle.version,
            comment: request.comment.clone(),
            signed: signed.into_iter().map(str::to_owned).collect(),
            force: request.force,
            changes: before.as_ref().map(|before| summary(before, &after)),
        })?;
        if arguments.show {
            let before = before.map_or_else(empty, Ok)?;
            return output.line(&differs(&before, &after));
        }
        let signer = session.signer()?;
        let own = signer.certificate_der();
        if !signers.list().iter().any(|named| named.certificate_der == own) {
            return Err(Failure::not_a_signer(signers));
        }
        request.force |= arguments.force;
        let (force, rolls_back) = (request.force, request.way_back.is_some());
        let asked = (&after, status.policy_version);
        lockout::check(&session, &mut client, asked, force, rolls_back, output).await?;
        for bundle in request.policy.iter_mut().chain(&mut request.way_back) {
            add_signature(&mut bundle.signature, &signer, &bundle.image)
                .map_err(Failure::Signing)?;
        }
        let sending = Sending {
            stored: content.stored(&bundle),
            request: request.clone(),
            before: status.policy_version,
            waiting: &arguments.waiting,
            output,
        };
        sending.run(&session, &mut client, file).await
    })
}

/// Whether a policy is a stored one under another version.
fn is_copy(bundle: &v1::PolicyBundle, stored: &v1::PolicyBundle) -> bool {
    bundle.source == stored.source && bundle.image == with_version(&stored.image, bundle.version)
}

/// Whether a policy restores one that the signers have signed before, perhaps with an earlier release's compiler.
async fn is_stored(
    session: &Session,
    client: &mut Client,
    bundle: &v1::PolicyBundle,
) -> Result<bool, Failure> {
    for info in list(client).await? {
        if info.image_bytes == bundle.image.len() as u64
            && let Ok((_, stored)) = fetch_former(session, client, Some(info.version)).await
            && is_copy(bundle, stored.bundle())
        {
            return Ok(true);
        }
    }
    Ok(false)
}
