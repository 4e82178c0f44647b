//! The `[history]` table of `ssd.toml`.

use std::time::Duration;

use serde::{Deserialize, Deserializer, de::Error as _};

use crate::history::HistoryLimits;

/// The smallest size limit that the history can be given, in bytes. Each kind of record then has room for a few blocks.
const SMALLEST: u64 = 1 << 20;

/// The limits of the history.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct HistorySection {
    /// The room in bytes for records in `history.redb`, at least `1048576`. Flows get 75 % of it. When a share is full,
    /// the oldest records of the nodes that use the most expire. Default: `1073741824` (1 GiB).
    #[serde(deserialize_with = "size")]
    max_bytes: u64,
    /// The age at which flows, events and acknowledged alarms expire, as a duration of at least `"1m"`. Default:
    /// `"30d"`.
    #[serde(deserialize_with = "age")]
    max_age: Duration,
}

fn size<'de, D: Deserializer<'de>>(value: D) -> Result<u64, D::Error> {
    match u64::deserialize(value)? {
        bytes @ SMALLEST.. => Ok(bytes),
        _ => Err(D::Error::custom(format!(
            "`max_bytes` must be at least {SMALLEST}"
        ))),
    }
}

fn age<'de, D: Deserializer<'de>>(value: D) -> Result<Duration, D::Error> {
    let rule = "`max_age` must be at least 1 minute";
    super::duration(value, Duration::from_secs(60).., "30d", rule)
}

impl Default for HistorySection {
    fn default() -> Self {
        let limits = HistoryLimits::default();
        Self {
            max_bytes: limits.max_bytes,
            max_age: limits.max_age,
        }
    }
}

impl From<HistorySection> for HistoryLimits {
    fn from(section: HistorySection) -> Self {
        Self {
            max_bytes: section.max_bytes,
            max_age: section.max_age,
        }
    }
}
