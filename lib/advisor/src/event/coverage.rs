// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The period that a series of events covers, and how many denials are missing from it.

use serde::{Serialize, Serializer};

use super::denial::Denial;
use crate::time::moment_ns;

/// How complete a series of recorded events is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Coverage {
    /// The time of the earliest event, in nanoseconds since 1970. It is serialized as a timestamp.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "moment")]
    first: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "moment")]
    last: Option<i64>,
    /// The number of denials without an event, because a kernel, manager or reader suppressed or lost them.
    pub missing: u64,
}

fn moment<S: Serializer>(time: &Option<i64>, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&moment_ns(time.unwrap_or_default().into()))
}

impl Coverage {
    /// Adds one event to the period and to the count of missing denials.
    pub(crate) fn note(&mut self, refusal: &Denial) {
        self.missing = self.missing.saturating_add(refusal.suppressed);
        let at = refusal.time_unix_ns;
        if at > 0 && refusal.reason != "lost" {
            self.first = Some(self.first.map_or(at, |first| first.min(at)));
            self.last = self.last.max(Some(at));
        }
    }

    /// Whether the first and the last event are at least this far apart.
    pub(crate) fn spans(&self, least: std::time::Duration) -> bool {
        let span = self
            .first
            .zip(self.last)
            .map(|(first, last)| last.abs_diff(first));
        span.is_some_and(|it| u128::from(it) >= least.as_nanos())
    }

    /// The period from the first event to the last, as text; `None` if no event has a timestamp.
    pub(crate) fn period(&self) -> Option<String> {
        let [first, last] = [self.first?, self.last?].map(|at| moment_ns(at.into()));
        Some(format!("from {first} to {last}"))
    }
}
