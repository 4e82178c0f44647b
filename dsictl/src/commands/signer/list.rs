// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl signer list`: the signers, and how many signatures a policy needs.

use std::{
    io::{self, Write},
    path::Path,
};

use dsi_bundle::signers::{NamedSigner, SignersError};
use serde::Serialize;

use crate::{
    client::session::Session,
    failure::Failure,
    output::{self, Output, Report},
};

#[derive(Serialize)]
struct Listed {
    name: String,
    subject: String,
    serial: String,
    /// Whether the signer's key is in this profile.
    own: bool,
}

#[derive(Serialize)]
pub struct List {
    /// The number of signer changes since the cluster was created.
    version: u64,
    /// Signatures that a policy, or a change of the signers, needs.
    pub(super) needed: usize,
    signers: Vec<Listed>,
}

impl List {
    pub(super) fn of(
        (version, needed): (u64, usize),
        signers: &[NamedSigner],
        own: Option<&[u8]>,
    ) -> Result<Self, Failure> {
        let listed = signers.iter().map(|signer| {
            let info = signer.info().map_err(|source| {
                let name = signer.name.clone();
                Failure::Signers(SignersError::Certificate { name, source })
            })?;
            Ok(Listed {
                name: signer.name.clone(),
                subject: info.subject,
                serial: info.serial,
                own: own == Some(&signer.certificate_der),
            })
        });
        Ok(Self {
            version,
            needed,
            signers: listed.collect::<Result<_, Failure>>()?,
        })
    }
}

impl Report for List {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let rows: Vec<_> = self
            .signers
            .iter()
            .map(|signer| {
                let own = if signer.own { "yours" } else { "" };
                vec![
                    signer.name.clone(),
                    signer.subject.clone(),
                    signer.serial.clone(),
                    own.to_owned(),
                ]
            })
            .collect();
        output::table(out, &["NAME", "SUBJECT", "SERIAL", "KEY"], &rows)?;
        writeln!(
            out,
            "a policy needs {} of {} signatures",
            self.needed,
            self.signers.len()
        )?;
        if self.needed > 1 && self.needed == self.signers.len() {
            writeln!(
                out,
                "warning: every signer must sign, so losing one key makes it impossible to change the policy or the \
                 signers; add another signer"
            )?;
        }
        Ok(())
    }
}

/// `dsictl signer list`
pub fn list(profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    let own = session.own_certificate();
    session.with_leader(async |mut client| {
        let signers = session.signers(&mut client).await?;
        let numbers = (signers.version(), signers.needed());
        output.report(&List::of(numbers, signers.list(), own.as_deref())?)
    })
}
