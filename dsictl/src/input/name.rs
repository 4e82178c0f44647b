// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The name of an administrator or a signer on the command line.

use dsi_pki::check_name;

/// Accepts a name that a certificate can carry.
pub fn valid_name(text: &str) -> Result<String, String> {
    check_name(text).map_err(|error| error.to_string())?;
    Ok(text.to_owned())
}
