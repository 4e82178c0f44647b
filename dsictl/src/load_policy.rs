// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Loads a policy for analysis, from a file or from the server.

use std::path::Path;

use dsi_advisor::policy::NamedPolicy;
use dsi_api::v1::PolicyBundle;
use dsi_bundle::policy::VerifiedPolicy;

use crate::{
    client::policies::fetch,
    failure::Failure,
    input::{
        self,
        policy_file::{parse, read},
    },
};

/// Loads the policy in `file`. Without a file, it loads the server's newest policy with its signed image.
pub fn open(file: Option<&Path>, profile: &Path) -> Result<NamedPolicy, Failure> {
    match file {
        Some(file) => {
            let source = read(file)?;
            let document = parse(file, &source)?;
            Ok(NamedPolicy::of(&input::name(file), source, document)?)
        }
        None => version(profile, None),
    }
}

/// A policy that the server holds, the newest if no version is given.
pub fn version(profile: &Path, version: Option<u64>) -> Result<NamedPolicy, Failure> {
    let (_, policy) = fetch(profile, version)?;
    signed(policy)
}

/// Prepares a policy from the server for analysis. It uses the signed image, and does not compile again.
pub fn signed(policy: VerifiedPolicy) -> Result<NamedPolicy, Failure> {
    of_bundle(policy.into_bundle())
}

/// The model of a stored policy, for its names and rules; `None` if this release cannot parse it.
pub fn model(bundle: &PolicyBundle) -> Option<dsp_schema::Policy> {
    dsp_schema::Policy::parse_stored("policy", &bundle.source, &bundle.image).ok()
}

/// As [`signed`], for a policy whose signature was checked before it was stored.
pub fn of_bundle(bundle: PolicyBundle) -> Result<NamedPolicy, Failure> {
    let name = format!("policy {}", bundle.version);
    let document = dsp_schema::Policy::parse_stored(&name, &bundle.source, &bundle.image)
        .map_err(|faults| Failure::Diagnostics(Box::new(faults)))?;
    NamedPolicy::of_signed(name, bundle.source, document, bundle.image).map_err(Failure::from)
}
