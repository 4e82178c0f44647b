// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl signer rotate`: replaces the profile's signing key. It can be interrupted anywhere and run again.

use std::path::{Path, PathBuf};

use clap::Args;
use dsi_api::v1;
use dsi_bundle::{signature::Signer, signers::NamedSigner};

use super::{
    create::{made, write},
    submit::{Plan, Step, WaitForNodes, next, sign, submit},
};
use crate::{
    client::session::Session,
    failure::Failure,
    output::Output,
    signing_key::{self, SIGNER, SIGNER_KEY},
};

/// The suffix of the files of a key that is not active yet.
const NEXT: &str = ".next";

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

/// `dsictl signer rotate`: replaces the key and keeps the name. The new files stay beside the old ones until the new
/// key is active, so that no interruption loses a key.
pub fn rotate(arguments: &SignerRotate, profile: &Path, output: &Output) -> Result<(), Failure> {
    // Rotating another key would overwrite the profile's key, which stays active and would be lost.
    if signing_key::signs_with_another() {
        return Err(Failure::OtherKey);
    }
    let session = Session::open(profile)?;
    let at = |name: &str| session.directory().join(name);
    let next_at = |name: &str| at(&format!("{name}{NEXT}"));
    let put = |name: &str| {
        std::fs::rename(next_at(name), at(name)).map_err(|source| Failure::System {
            action: "replacing the old key with the new one",
            source,
        })
    };
    let done = "the new key is in the profile, and the old one is revoked";
    // An earlier run was interrupted after it moved the key into place, and before it moved the certificate.
    if !next_at(SIGNER_KEY).exists()
        && next_at(SIGNER).exists()
        && signing_key::signer_at(&at(SIGNER_KEY), &next_at(SIGNER)).is_ok()
    {
        put(SIGNER)?;
        output.note(done);
        return Ok(());
    }
    let old = session.signer()?;
    session.with_leader(async |mut client| {
        let signers = session.signers(&mut client).await?;
        let new = if next_at(SIGNER).exists() {
            signing_key::signer_at(&next_at(SIGNER_KEY), &next_at(SIGNER))?
        } else {
            if arguments.key.is_none() && old.is_held() {
                return Err(Failure::KeyInToken);
            }
            // Removes a leftover key, which is useless without its certificate.
            let _ = std::fs::remove_file(next_at(SIGNER_KEY));
            let name = old.info().subject;
            let name = name.strip_prefix("CN=").unwrap_or(&name);
            let new = made(name, arguments.key.as_deref())?;
            write(session.directory(), NEXT, &new)?;
            new
        };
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
            let set = next(&session, &mut client, signers.needed(), &list).await?;
            output.line(&Step::Plan(Plan::of(
                signers,
                &set,
                Some(new.certificate_der()),
            )?))?;
            let change = v1::SignerChange {
                signature: [sign(&old, &set)?, sign(&new, &set)?].concat(),
                set,
            };
            let file = PathBuf::from(format!("signers-{}.unsigned", signers.version() + 1));
            let waiting = &arguments.waiting;
            let sent = submit(&session, &mut client, change, &file, waiting, output).await;
            // The servers have stored the signer change even if a node has not confirmed it.
            in_force = matches!(sent, Ok(true) | Err(Failure::SignersNotKnown { .. }));
            if !in_force {
                return sent.map(|_| {
                    output.note("run `dsictl signer rotate` again after they have signed")
                });
            }
        }
        put(SIGNER_KEY)?;
        put(SIGNER)?;
        output.note(done);
        Ok(())
    })
}
