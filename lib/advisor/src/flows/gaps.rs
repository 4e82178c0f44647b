// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What the server's history is known to lack for a period.

use dsi_api::v1;
use serde::Serialize;

use crate::time::moment_ms;

/// A period of the history, and why results from it may be incomplete.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Gaps {
    /// The start of the period, in RFC 3339.
    pub since: String,
    /// Why the history could not be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unavailable: Option<String>,
    /// Whether the history is shorter than the period.
    pub short_history: bool,
    /// The start of the history, in RFC 3339; absent if it is empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub complete_since: Option<String>,
    /// The number of flows that happened but are missing from the history.
    pub lost: u64,
    /// The number of history records that did not fit into the server's answer.
    pub omitted: u64,
    /// Whether an audit level currently stops the recording of allowed flows in some part of the cluster.
    pub reduced_level: bool,
}

impl Gaps {
    /// The gaps that a server has reported for the period from `since_ms` on.
    pub fn new(since_ms: i64, complete_since_ms: i64, losses: &[v1::FlowLoss]) -> Self {
        Self {
            since: moment_ms(since_ms),
            short_history: complete_since_ms == 0 || complete_since_ms > since_ms,
            complete_since: (complete_since_ms > 0).then(|| moment_ms(complete_since_ms)),
            lost: (losses.iter()).fold(0, |all, loss| loss.flows.saturating_add(all)),
            ..Self::default()
        }
    }

    /// The gaps of a history that could not be read.
    pub fn unavailable(since_ms: i64, why: String) -> Self {
        Self {
            since: moment_ms(since_ms),
            unavailable: Some(why),
            ..Self::default()
        }
    }

    /// Whether the history was read, and no node has ever reported a flow to it.
    pub fn is_blank(&self) -> bool {
        self.unavailable.is_none() && self.complete_since.is_none() && self.lost == 0
    }

    /// All gaps of the history as one line of text; `None` if there are none.
    pub fn line(&self) -> Option<String> {
        if let Some(why) = &self.unavailable {
            return Some(format!("live flows were not checked: {why}"));
        }
        let mut gaps = Vec::new();
        if self.short_history {
            gaps.push(match &self.complete_since {
                Some(start) => format!("the history only goes back to {start}"),
                None => "the history is empty".to_owned(),
            });
        }
        if self.lost > 0 {
            gaps.push(format!("flows that were not recorded: {}", self.lost));
        }
        if self.omitted > 0 {
            gaps.push(format!("records beyond the query limit: {}", self.omitted));
        }
        if self.reduced_level {
            gaps.push("an audit level hides allowed flows".to_owned());
        }
        (!gaps.is_empty()).then(|| format!("the result may be incomplete: {}", gaps.join("; ")))
    }
}
