// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl signer create`: writes a signer's key and certificate.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_bundle::signature::{self, Signer};
use dsi_storage::files;
use serde::Serialize;

use crate::{
    failure::Failure,
    input::name::valid_name,
    output::{Output, Report},
    signing_key::{self, SIGNER, SIGNER_KEY, SignerKey},
};

/// `dsictl signer create`
#[derive(Debug, Args)]
pub struct SignerCreate {
    /// Name of the signer
    #[arg(value_parser = valid_name)]
    pub name: String,
    /// Directory for the key and the certificate. Default: the profile
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Use an existing key: a file, or the pkcs11: URI of a key that stays in a hardware token
    #[arg(long, value_name = "KEY")]
    pub key: Option<String>,
}

#[derive(Serialize)]
struct Created {
    key: String,
    certificate: String,
}

impl Report for Created {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}: private key; do not share it", self.key)?;
        writeln!(
            out,
            "{}: certificate; ask a signer to run `dsictl signer add NAME {}`",
            self.certificate, self.certificate
        )
    }
}

/// Writes a signer's files. The key comes first, because a certificate is useless without it.
pub fn write(directory: &Path, suffix: &str, signer: &Signer) -> Result<[PathBuf; 2], Failure> {
    let at = |name: &str| directory.join(format!("{name}{suffix}"));
    let paths = [at(SIGNER_KEY), at(SIGNER)];
    if let Some(path) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        return Err(Failure::InTheWay { path: path.clone() });
    }
    files::write_private(&paths[0], signer.key_pem().as_bytes())?;
    let pem = dsi_pki::certificate_pem(signer.certificate_der());
    files::write_public(&paths[1], pem.as_bytes())?;
    Ok(paths)
}

/// Creates a signer, with a new key unless `key` names one.
pub fn made(name: &str, key: Option<&str>) -> Result<Signer, Failure> {
    match key {
        Some(key) => signing_key::certify(name, SignerKey::named(key)?),
        None => signature::generate_signer(name).map_err(Failure::Signing),
    }
}

/// `dsictl signer create`
pub fn create(arguments: &SignerCreate, profile: &Path, output: &Output) -> Result<(), Failure> {
    let signer = made(&arguments.name, arguments.key.as_deref())?;
    let directory = arguments.out.as_deref().unwrap_or(profile);
    files::create_private_directory(directory)?;
    let [key, certificate] = write(directory, "", &signer)?;
    output.report(&Created {
        key: key.display().to_string(),
        certificate: certificate.display().to_string(),
    })
}
