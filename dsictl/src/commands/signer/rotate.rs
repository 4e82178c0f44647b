// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl signer rotate`: replaces the profile's signing key. It can be interrupted anywhere and run again.

use std::path::{Path, PathBuf};

use clap::Args;
use dsi_bundle::{signature::Signer, signers::NamedSigner};

use super::{
    create::{made, write},
    proposal::Proposal,
    submit::{Plan, Step, WaitForNodes, submit},
};
use crate::{
    client::session::Session,
    failure::Failure,
    output::Output,
    signing_key::{self, SIGNER, SIGNER_KEY},
};

/// The suffix of the files of a key that is not active yet.
const NEXT: &str = ".next";

/// The files of a profile's next signing key. They stay beside the old ones until the new key is a signer's, so that no
/// interruption loses a key.
pub struct NextKey<'a>(pub &'a Path);

impl NextKey<'_> {
    fn path(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}{NEXT}"))
    }

    fn put(&self, name: &str) -> Result<(), Failure> {
        std::fs::rename(self.path(name), self.0.join(name)).map_err(|source| Failure::System {
            action: "replacing the old key with the new one",
            source,
        })
    }

    /// The key of an earlier run, or else a new one, which it stores.
    pub fn load_or(
        &self,
        make: impl FnOnce() -> Result<Signer, Failure>,
    ) -> Result<Signer, Failure> {
        if self.path(SIGNER).exists() {
            return signing_key::signer_at(&self.path(SIGNER_KEY), &self.path(SIGNER));
        }
        // Removes a leftover key, which is useless without its certificate.
        let _ = std::fs::remove_file(self.path(SIGNER_KEY));
        let new = make()?;
        write(self.0, NEXT, &new)?;
        Ok(new)
    }

    /// Makes the next key the profile's key.
    pub fn activate(&self) -> Result<(), Failure> {
        self.put(SIGNER_KEY)?;
        self.put(SIGNER)
    }

    /// Completes [`Self::activate`] if it was interrupted between the key and the certificate, and returns whether it was.
    pub fn finish_activation(&self) -> Result<bool, Failure> {
        let is_interrupted = !self.path(SIGNER_KEY).exists()
            && self.path(SIGNER).exists()
            && signing_key::signer_at(&self.0.join(SIGNER_KEY), &self.path(SIGNER)).is_ok();
        if is_interrupted {
            self.put(SIGNER)?;
        }
        Ok(is_interrupted)
    }
}

/// `dsictl signer rotate`
#[derive(Debug, Args)]
pub struct SignerRotate {
    /// Use an existing key: a file, or the pkcs11: URI of a key that stays in a hardware token
    #[arg(long, value_name = "KEY")]
    pub key: Option<String>,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: WaitForNodes,
}

/// `dsictl signer rotate`: replaces the key and keeps the name.
pub fn rotate(arguments: &SignerRotate, profile: &Path, output: &Output) -> Result<(), Failure> {
    // Rotating another key would overwrite the profile's key, which stays active and would be lost.
    if signing_key::signs_with_another() {
        return Err(Failure::OtherKey);
    }
    let session = Session::open(profile)?;
    let done = "the new key is in the profile, and the old one is revoked";
    let next = NextKey(session.directory());
    if next.finish_activation()? {
        output.note(done);
        return Ok(());
    }
    let old = session.signer()?;
    session.with_leader(async |mut client| {
        let signers = session.signers(&mut client).await?;
        let new = next.load_or(|| {
            if arguments.key.is_none() && old.is_held() {
                return Err(Failure::KeyInToken);
            }
            let name = old.info().subject;
            made(
                name.strip_prefix("CN=").unwrap_or(&name),
                arguments.key.as_deref(),
            )
        })?;
        let is = |signer: &Signer, named: &NamedSigner| {
            named.certificate_der == signer.certificate_der()
        };
        // The other signers may have approved the new key since the last run.
        let mut in_force = signers.list().iter().any(|named| is(&new, named));
        if !in_force {
            let mut list = signers.list().to_vec();
            let own = list.iter_mut().find(|named| is(&old, named));
            let own = own.ok_or_else(|| Failure::not_a_signer(signers))?;
            own.certificate_der = new.certificate_der().to_vec();
            let mut proposal =
                Proposal::new(&session, &mut client, signers.needed(), &list).await?;
            let plan = Plan::of(signers, &proposal, Some(new.certificate_der()))?;
            output.line(&Step::Plan(plan))?;
            proposal.sign(&old)?;
            proposal.sign(&new)?;
            let file = PathBuf::from(format!("signers-{}.unsigned", signers.version() + 1));
            let waiting = &arguments.waiting;
            let sent = submit(&session, &mut client, &proposal, &file, waiting, output).await;
            // The servers have stored the signer change even if a node has not confirmed it.
            in_force = matches!(sent, Ok(true) | Err(Failure::SignersNotKnown { .. }));
            if !in_force {
                return sent.map(|_| {
                    output.note("run `dsictl signer rotate` again after they have signed")
                });
            }
        }
        next.activate()?;
        output.note(done);
        Ok(())
    })
}
