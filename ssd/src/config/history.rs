//! The `[history]` table of `ssd.toml`.

use std::time::Duration;

use serde::Deserialize;

use super::no_time;
use crate::history::HistoryLimits;

/// The smallest size limit that the history can be given, in bytes. Each kind of record then has room for a few blocks.
const SMALLEST: u64 = 1 << 20;

/// The limits of the history.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct HistorySection {
    /// The room in bytes for records in `history.redb`, at least `1048576`. Flows get 75 % of it. When a share is full,
    /// the oldest records of the nodes that use the most expire. Default: `1073741824` (1 GiB).
    max_bytes: Size,
    /// The age at which flows, events and acknowledged alarms expire, as a duration of at least `"1m"`. Default:
    /// `"30d"`.
    max_age: Age,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "u64")]
struct Size(u64);

impl TryFrom<u64> for Size {
    type Error = String;

    fn try_from(bytes: u64) -> Result<Self, String> {
        let valid = (bytes >= SMALLEST).then_some(Self(bytes));
        valid.ok_or_else(|| format!("`max_bytes` must be at least {SMALLEST}"))
    }
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "String")]
struct Age(Duration);

impl TryFrom<String> for Age {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match humantime::parse_duration(&text) {
            Ok(age) if age >= Duration::from_secs(60) => Ok(Self(age)),
            Ok(_) => Err("`max_age` must be at least 1 minute".to_owned()),
            Err(error) => Err(no_time(&text, "30d", &error)),
        }
    }
}

impl Default for HistorySection {
    fn default() -> Self {
        let limits = HistoryLimits::default();
        Self {
            max_bytes: Size(limits.max_bytes),
            max_age: Age(limits.max_age),
        }
    }
}

impl From<HistorySection> for HistoryLimits {
    fn from(section: HistorySection) -> Self {
        Self {
            max_bytes: section.max_bytes.0,
            max_age: section.max_age.0,
        }
    }
}
