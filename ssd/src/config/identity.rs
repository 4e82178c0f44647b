//! The `[identity]` table of `ssd.toml`.

use std::time::Duration;

use dsi_pki::zone::{CA_VALIDITY, ROOT_VALIDITY};
use serde::{Deserialize, Deserializer};

const HOUR: u64 = 60 * 60;
const DAY: u64 = 24 * HOUR;

/// The lifetimes of the zones' CAs, and the pace of their rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct IdentitySettings {
    /// How long a rotation distributes a zone's new root before it issues under it, as a duration from `"1s"` to
    /// `"7d"`. Default: `"1h"`.
    #[serde(deserialize_with = "delay")]
    pub trust_delay: Duration,
    /// How long a rotation then keeps the old root, as a duration from `"1s"` to `"7d"`. It must exceed the nodes'
    /// `identity.certificate_lifetime`. Default: `"2h"`.
    #[serde(deserialize_with = "delay")]
    pub retire_delay: Duration,
    /// The lifetime of a node's CA for a zone, as a duration from `"1h"` to `"3650d"`. A manager renews it after half
    /// of this time, so it can issue for at least that long without a server. Default: `"28d"`.
    #[serde(deserialize_with = "lifetime")]
    pub ca_lifetime: Duration,
    /// The lifetime of a zone's root, as a duration from `"1h"` to `"3650d"`. The servers rotate a root after two
    /// thirds of it. Default: `"1825d"`.
    #[serde(deserialize_with = "lifetime")]
    pub root_lifetime: Duration,
    /// Whether new CAs of nodes also constrain URIs, for verifiers that merge all bundles into one store. Python's
    /// `cryptography` and rustls reject such chains. Default: `false`.
    pub uri_constraints: bool,
}

impl Default for IdentitySettings {
    fn default() -> Self {
        Self {
            trust_delay: Duration::from_secs(HOUR),
            retire_delay: Duration::from_secs(2 * HOUR),
            ca_lifetime: CA_VALIDITY,
            root_lifetime: ROOT_VALIDITY,
            uri_constraints: false,
        }
    }
}

fn delay<'de, D: Deserializer<'de>>(value: D) -> Result<Duration, D::Error> {
    let range = Duration::from_secs(1)..=Duration::from_secs(7 * DAY);
    super::duration(value, range, "2h", "must be between 1 second and 7 days")
}

fn lifetime<'de, D: Deserializer<'de>>(value: D) -> Result<Duration, D::Error> {
    let range = Duration::from_secs(HOUR)..=Duration::from_secs(3650 * DAY);
    super::duration(value, range, "2h", "must be between 1 hour and 3650 days")
}

#[cfg(test)]
mod tests {
    use super::super::{CONFIG, Config, Overrides};

    #[test]
    fn bad_setting_is_named_with_its_line() {
        let load = |line: &str| {
            let directory = tempfile::tempdir().unwrap();
            let text = format!("[identity]\n{line}\n");
            std::fs::write(directory.path().join(CONFIG), text).unwrap();
            Config::load(directory.path(), None, &Overrides::default())
        };
        let good = load("trust_delay = \"3s\"").unwrap();
        assert_eq!(good.identity.trust_delay.as_secs(), 3);
        for line in [
            "trust_delay = \"0s\"",
            "retire_delay = \"soon\"",
            "ca_lifetime = \"59m\"",
            "root_lifetime = \"3651d\"",
            "uri_constraint = true",
        ] {
            let error = load(line).unwrap_err().to_string();
            let key = line.split(' ').next().unwrap();
            assert!(error.contains(key) && error.contains("line 2"), "{error}");
        }
    }
}
