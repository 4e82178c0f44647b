// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl boot`: signs the policy that nodes enforce until they have the cluster's policy.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use dsi_bundle::{
    boot::BootPolicy,
    signers::{Signers, add_signature},
};
use dsi_engine::signers::signatures;
use dsi_engine::text::escape_unprintable;
use dsp_schema::{Diagnostics, Policy, policy::Body};
use serde::Serialize;
use uuid::Uuid;

use super::policy::validate::warn;
use crate::{
    client::session::Session,
    failure::Failure,
    input::policy_file::{mode_name, parse, read},
    output::{Output, Report},
    signing_key::anchor,
};

/// `dsictl boot`
#[derive(Debug, Subcommand)]
pub enum BootCommand {
    /// Compile and sign the boot policy, which a node enforces from its initramfs until it has the cluster's policy
    ///
    /// Copy the directory to /etc/dsi/boot on each node, and run `update-initramfs -u -k all` there, or on Enterprise Linux
    /// `dracut --force --regenerate-all`. If the cluster requires several signatures, the other signers first add theirs
    /// with `dsictl policy sign DIR`. Repeat this after a signer is revoked.
    #[command(
        after_help = "Examples:\n  dsictl boot policy /usr/share/doc/dsi/examples/boot.xml --out boot"
    )]
    Policy(BootPolicyArguments),
}

/// `dsictl boot policy`
#[derive(Debug, Args)]
pub struct BootPolicyArguments {
    /// The policy file (XML); - for standard input
    pub file: PathBuf,
    /// Output directory; it is created if necessary
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
}

#[derive(Serialize)]
struct Written {
    directory: String,
    cluster: String,
    mode: String,
    rules: usize,
    signed: Vec<String>,
    needed: usize,
    /// Whether the boot policy passes traffic that no rule allows.
    open: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    warnings: Option<Box<Diagnostics>>,
}

impl Report for Written {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let directory = escape_unprintable(&self.directory);
        writeln!(
            out,
            "{directory}: boot policy, {}, {} rules, signed by {}",
            self.mode,
            self.rules,
            escape_unprintable(&self.signed.join(", "))
        )?;
        match self.signed.len() < self.needed {
            true => writeln!(
                out,
                "it needs {} signatures; another signer must run `dsictl policy sign {directory}`",
                self.needed
            ),
            false => writeln!(
                out,
                "copy it to /etc/dsi/boot on each node, and run `update-initramfs -u -k all` there, or on Enterprise Linux \
                 `dracut --force --regenerate-all`"
            ),
        }
    }
}

/// Runs a `dsictl boot` command.
pub fn run(command: BootCommand, profile: &Path, output: &Output) -> Result<(), Failure> {
    let BootCommand::Policy(BootPolicyArguments { file, out }) = command;
    let source = read(&file)?;
    let document = parse(&file, &source)?;
    sign(&file, source, &document, &out, profile, output)
}

/// Compiles a boot policy.
pub(super) fn image(file: &Path, document: &Policy, cluster: Uuid) -> Result<Vec<u8>, Failure> {
    if let Some(rule) = document.rules.iter().find(|it| it.is_limited()) {
        let (file, rule) = (file.to_owned(), document.names().explain_rule(rule.id));
        return Err(Failure::NodesAtBoot { file, rule });
    }
    document
        .compile_for_boot(cluster.into_bytes())
        .map_err(|source| {
            let file = file.to_owned();
            Failure::Compile { file, source }
        })
}

/// Writes the boot policy's directory with this administrator's signature, and keeps the signatures that it already
/// holds for the same image.
pub(super) fn sign(
    file: &Path,
    source: Vec<u8>,
    document: &Policy,
    directory: &Path,
    profile: &Path,
    output: &Output,
) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    let cluster = session.profile.cluster.uuid;
    let image = image(file, document, cluster)?;
    let signers =
        session.with_leader(async |mut client| session.signers(&mut client).await.cloned())?;
    let signer = session.signer()?;
    let own = signer.certificate_der();
    if !signers.list().iter().any(|it| it.certificate_der == own) {
        return Err(Failure::not_a_signer(&signers));
    }
    let mut signature = valid_signatures(directory, &image, &signers);
    add_signature(&mut signature, &signer, &image).map_err(Failure::Signing)?;
    let signed = signers.who_signed(&image, &signature);
    let report = Written {
        directory: directory.display().to_string(),
        cluster: cluster.to_string(),
        mode: mode_name(document),
        rules: document.rules.len(),
        signed: signed.into_iter().map(str::to_owned).collect(),
        needed: signers.needed(),
        open: document.default_allow
            || mode_name(document) != "enforcing"
            || document.rules.iter().any(|it| {
                matches!(
                    &it.body,
                    Body::Zone {
                        mode: Some(dsi_engine::Mode::Permissive),
                        ..
                    }
                )
            }),
        warnings: warn(file, &source, document, output),
    };
    std::fs::create_dir_all(directory).map_err(|source| Failure::System {
        action: "creating the output directory",
        source,
    })?;
    let policy = BootPolicy {
        cluster,
        anchor_der: anchor(profile)?,
        changes: signers.after(0).to_vec(),
        image,
        signature,
        source,
    };
    policy.write(directory)?;
    if report.open && !output.is_json() {
        eprintln!(
            "warning: the boot policy is permissive, even if only for a zone, or allows by default, so a booting node is unprotected\n\
             help: set mode=\"enforcing\" and default=\"deny\""
        );
    }
    output.report(&report)
}

/// The signatures in the boot policy's directory that current signers have made over this image.
fn valid_signatures(directory: &Path, image: &[u8], signers: &Signers) -> Vec<u8> {
    let existing = BootPolicy::read(directory).map(|it| it.signature);
    signatures(&existing.unwrap_or_default())
        .filter(|message| !signers.who_signed(image, message).is_empty())
        .flatten()
        .copied()
        .collect()
}
