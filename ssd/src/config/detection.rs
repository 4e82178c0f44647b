//! The `[detection]` table of `ssd.toml`.

use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Deserializer, de::Error as _};

/// The highest threshold that can be configured for a port scan or a zone scan. A detector keeps this many ports or
/// targets for each source.
const MAX_DISTINCT: u64 = 1000;

/// The thresholds of the detectors.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DetectionSettings {
    /// The period in which a threshold must be reached, as a duration from `"1s"` to `"1d"`. Default: `"1m"`.
    #[serde(deserialize_with = "period")]
    pub window: Duration,
    /// The number of different ports at which one source must fail to raise `port-scan`, up to 1000. 0 turns the
    /// detector off. Default: `30`.
    #[serde(deserialize_with = "distinct")]
    pub port_scan: u64,
    /// The number of different targets at which one source must fail to raise `zone-scan`, up to 1000. A target is a
    /// zone on a node, or an outside address. 0 turns the detector off. Default: `25`.
    #[serde(deserialize_with = "distinct")]
    pub zone_scan: u64,
    /// The number of denials on one node that raises `denial-burst`. 0 turns the detector off. Default: `500`.
    pub denial_burst: u64,
    /// The number of packets with invalid labels that raises `forged-label`. 0 turns the detector off. Default: `20`.
    pub forged_label: u64,
    /// The number of denied attempts to leave a zone that raises `zone-escape`. 0 turns the detector off. Default: `5`.
    pub zone_escape: u64,
    /// The number of times that a node's connection must be replaced by another with the same certificate to raise
    /// `duplicate-identity`. 0 turns this check off. Default: `10`.
    pub replaced_connections: u64,
    /// How long a node must be offline to raise `node-silent`, as a duration from `"1s"` to `"1d"`. Default: `"5m"`.
    #[serde(deserialize_with = "period")]
    pub silent_after: Duration,
    /// The outside networks that may scan, such as `["192.0.2.7/32"]` for your vulnerability scanner. Default: `[]`.
    pub scanner_networks: Vec<IpNet>,
    /// The ScIDs of the zones that may scan. Default: `[]`.
    pub scanner_zones: Vec<u32>,
}

impl Default for DetectionSettings {
    fn default() -> Self {
        Self {
            window: Duration::from_secs(60),
            port_scan: 30,
            zone_scan: 25,
            denial_burst: 500,
            forged_label: 20,
            zone_escape: 5,
            replaced_connections: 10,
            silent_after: Duration::from_secs(5 * 60),
            scanner_networks: Vec::new(),
            scanner_zones: Vec::new(),
        }
    }
}

fn period<'de, D: Deserializer<'de>>(value: D) -> Result<Duration, D::Error> {
    let range = Duration::from_secs(1)..=Duration::from_hours(24);
    super::duration(value, range, "1m", "must be between 1 second and 1 day")
}

fn distinct<'de, D: Deserializer<'de>>(value: D) -> Result<u64, D::Error> {
    match u64::deserialize(value)? {
        count @ 0..=MAX_DISTINCT => Ok(count),
        _ => Err(D::Error::custom(format!("must be at most {MAX_DISTINCT}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{CONFIG, Config, Overrides};
    use super::*;

    fn load(line: &str) -> Result<DetectionSettings, String> {
        let directory = tempfile::tempdir().unwrap();
        let text = format!("[detection]\n{line}\n");
        std::fs::write(directory.path().join(CONFIG), text).unwrap();
        let config = Config::load(directory.path(), None, &Overrides::default());
        config.map(|it| it.detection).map_err(|it| it.to_string())
    }

    #[test]
    fn bad_setting_is_named_with_its_line() {
        assert_eq!(load(""), Ok(DetectionSettings::default()));
        assert_eq!(load("port_scan = 1000").unwrap().port_scan, 1000);
        for line in [
            "port_scan = 1001",
            "zone_scan = \"many\"",
            "denial_burst = -1",
            "window = \"0s\"",
            "silent_after = \"soon\"",
            "scanner_networks = [\"here\"]",
            "portscan = 3",
        ] {
            let error = load(line).unwrap_err();
            let key = line.split(' ').next().unwrap();
            assert!(error.contains(key) && error.contains("line 2"), "{error}");
        }
    }
}
