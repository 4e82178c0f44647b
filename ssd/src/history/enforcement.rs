// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The enforcement record, which is kept as facts and so outlives the flows (docs/internals/enforcement-record.md).

use dsi_api::peers::HistoryFact;
use dsi_api::v1::{EnforcementRecord, EnforcementSample, Watch};
use prost::Message as _;

use super::facts::{Facts, Kind};
use super::writer::Change;
use super::{History, HistoryError};

/// How long the record is kept: a yearly audit, and a margin.
const MAX_AGE_MS: i64 = 400 * 24 * 60 * 60 * 1000;

/// The most bytes of all samples, where each counts with [`OVERHEAD`] more.
const MAX_BYTES: usize = 16 << 20;
const OVERHEAD: usize = 128;

/// The time in the key of a sample or a watch.
fn time_of(key: &[u8]) -> i64 {
    key.last_chunk().copied().map_or(0, i64::from_be_bytes)
}

impl Facts {
    /// The keys of the samples and watches that exceed the limits.
    pub(super) fn excess_enforcement(&self, now_ms: i64) -> Vec<Vec<u8>> {
        let mut bytes = 0;
        let mut samples = self.all(Kind::Sample).rev();
        let first_excess = samples.find(|(_, fact)| {
            bytes += fact.value.len() + OVERHEAD;
            bytes > MAX_BYTES
        });
        let oldest = first_excess
            .map_or(0, |(_, fact)| fact.version)
            .max(now_ms - MAX_AGE_MS);
        let all = self.all(Kind::Sample).chain(self.all(Kind::Watch));
        all.filter(|(_, fact)| fact.version <= oldest)
            .map(|(key, _)| key.clone())
            .collect()
    }
}

impl History {
    /// Stores how far a watch has come, together with its newest sample.
    pub(crate) async fn store_enforcement(
        &self,
        sample: Option<EnforcementSample>,
        watch: Watch,
    ) -> Result<(), HistoryError> {
        let sample = sample.map(|sample| HistoryFact {
            key: Kind::Sample.key(&sample.unix_ms.to_be_bytes()),
            version: sample.unix_ms,
            value: sample.encode_to_vec(),
        });
        let watch = HistoryFact {
            key: Kind::Watch.key(&watch.from_unix_ms.to_be_bytes()),
            version: watch.until_unix_ms,
            value: Vec::new(),
        };
        // Other servers copy facts in this order, so none has a watch without its samples.
        let change = Change {
            merged: sample.into_iter().chain([watch]).collect(),
            ..Change::default()
        };
        self.store(change).await.map(drop)
    }

    /// Notes that the watch that began at one time has found no unstored change until another.
    pub(crate) fn note_watching(&self, from_unix_ms: i64, until_unix_ms: i64) {
        *self.0.watching.lock() = Watch {
            from_unix_ms,
            until_unix_ms,
        };
    }

    /// The record from a time on. This call blocks the thread.
    pub(crate) fn enforcement(&self, since_ms: i64) -> Result<EnforcementRecord, HistoryError> {
        let current = *self.0.watching.lock();
        let opened = self.opened()?;
        let facts = opened.facts.read();
        let mut samples = Vec::new();
        for (_, fact) in facts.all(Kind::Sample).rev() {
            let sample = EnforcementSample::decode(&*fact.value);
            let sample = sample.map_err(|error| HistoryError::Unavailable(error.to_string()))?;
            let is_first = sample.complete && sample.unix_ms <= since_ms;
            samples.push(sample);
            if is_first {
                break;
            }
        }
        // Changes mean nothing once the complete sample before them has expired.
        while samples.pop_if(|sample| !sample.complete).is_some() {}
        samples.reverse();
        let watches = facts.all(Kind::Watch).map(|(key, fact)| Watch {
            from_unix_ms: time_of(key),
            until_unix_ms: if time_of(key) == current.from_unix_ms {
                current.until_unix_ms.max(fact.version)
            } else {
                fact.version
            },
        });
        Ok(EnforcementRecord {
            samples,
            watches: watches.collect(),
            now_unix_ms: self.now_ms(),
        })
    }
}
