//! The `[identity]` table of smd.toml.

use std::path::PathBuf;
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

/// The settings of the zones' identities.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct IdentitySettings {
    /// The lifetime of a zone's certificates (X509-SVIDs), from `"2s"` to `"7days"`. They are renewed at half of it.
    /// Default: `"1h"`.
    #[serde(deserialize_with = "lifetime")]
    pub certificate_lifetime: Duration,
    /// The lifetime of a zone's tokens (JWT-SVIDs), from `"2s"` to `"7days"`. Default: `"5min"`.
    #[serde(deserialize_with = "lifetime")]
    pub token_lifetime: Duration,
    /// The path of the Workload API's socket. The module lets zones connect only to the default path, so another one is
    /// useful only in tests. Default: `"/run/dsi/workload.sock"`.
    pub socket: Option<PathBuf>,
}

impl Default for IdentitySettings {
    fn default() -> Self {
        Self {
            certificate_lifetime: Duration::from_secs(60 * 60),
            token_lifetime: Duration::from_secs(5 * 60),
            socket: None,
        }
    }
}

fn lifetime<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let text = String::deserialize(deserializer)?;
    match humantime::parse_duration(&text) {
        Ok(time) if (2..=7 * 24 * 60 * 60).contains(&time.as_secs()) => Ok(time),
        _ => Err(D::Error::custom(format!(
            "`{text}` is not a time from 2s to 7days, such as \"1h\""
        ))),
    }
}
