// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy compile`: writes a policy image and its signature, without a server.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_bundle::signature;
use dsi_storage::files;
use dsi_transport::profile::Profile;
use dsp_schema::Diagnostics;
use serde::Serialize;
use uuid::Uuid;

use super::validate::warn;
use crate::{
    failure::Failure,
    input::policy_file::{image, parse, read},
    output::{Output, Report},
    signing_key,
};

/// `dsictl policy compile`
#[derive(Debug, Args)]
pub struct PolicyCompile {
    /// The policy file (XML); - for standard input
    pub file: PathBuf,
    /// Output file for the policy image. The signature goes to the same path with .sig appended
    #[arg(long, value_name = "IMAGE")]
    pub out: PathBuf,
    /// Version number of the compiled policy
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub policy_version: u64,
    /// UUID of the cluster. Default: the profile's cluster
    #[arg(long, value_name = "UUID")]
    pub cluster: Option<Uuid>,
    /// Do not sign the image
    #[arg(long)]
    pub unsigned: bool,
}

#[derive(Serialize)]
struct Compiled {
    image: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    signature: Option<String>,
    version: u64,
    cluster: String,
    bytes: usize,
    rules: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    warnings: Option<Box<Diagnostics>>,
}

impl Report for Compiled {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "{}: {} bytes, {} rules, version {}",
            self.image, self.bytes, self.rules, self.version
        )?;
        match &self.signature {
            Some(signature) => writeln!(out, "{signature}: detached CMS signature"),
            None => Ok(()),
        }
    }
}

/// `dsictl policy compile`
pub fn compile(arguments: &PolicyCompile, profile: &Path, output: &Output) -> Result<(), Failure> {
    let source = read(&arguments.file)?;
    let document = parse(&arguments.file, &source)?;
    let cluster = match arguments.cluster {
        Some(uuid) => uuid,
        None => {
            let load = |source| Failure::Profile {
                directory: profile.to_owned(),
                source,
            };
            Profile::load(profile).map_err(load)?.cluster.uuid
        }
    };
    let image = image(
        &arguments.file,
        &document,
        arguments.policy_version,
        cluster,
    )?;
    let signature = match arguments.unsigned {
        true => None,
        false => Some(
            signature::sign_detached(&signing_key::signer(profile)?, &image)
                .map_err(Failure::Signing)?,
        ),
    };
    files::write_public(&arguments.out, &image)?;
    let signature_file = signature.as_deref().map(|signature| {
        let mut path = arguments.out.clone().into_os_string();
        path.push(".sig");
        let path = PathBuf::from(path);
        files::write_public(&path, signature).map(|()| path.display().to_string())
    });
    output.report(&Compiled {
        image: arguments.out.display().to_string(),
        signature: signature_file.transpose()?,
        version: arguments.policy_version,
        cluster: cluster.to_string(),
        bytes: image.len(),
        rules: document.rules.len(),
        warnings: warn(&arguments.file, &source, &document, output),
    })
}
