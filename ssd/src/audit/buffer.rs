//! The events in memory: the ring of recent ones, live subscribers, duplicate batches and the count of denials.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use dsi_api::AUDIT_WINDOW;
use dsi_api::audit::UNCONFINED;
use dsi_api::v1::{AuditEvent, TailAuditRequest};
use dsi_engine::Reason;
use tokio::sync::mpsc;

use crate::state::SnId;

/// Room in a subscriber's queue that only alarms may use.
pub(super) const ALARM_ROOM: usize = 1024;

/// The recent events, and the clients that follow them.
pub(super) struct EventBuffer {
    pub(super) limit: usize,
    pub(super) ring: VecDeque<AuditEvent>,
    pub(super) readers: Vec<Subscriber>,
    /// Stream and number of each node's newest batch.
    pub(super) newest: BTreeMap<SnId, (u64, u64)>,
    /// What refusals are counted of, and how many there were.
    pub(super) counted: (DenialFilter, u64),
}

impl EventBuffer {
    /// Whether a batch of a node, of this stream and number, is one that was not taken yet; it is from now on.
    pub(super) fn is_news(&mut self, snid: SnId, batch: (u64, u64)) -> bool {
        let newest = self.newest.entry(snid).or_default();
        // What is sent again is not older than what may be unanswered. Else a node that was set back to an earlier
        // state, numbers and all, would not be heard.
        let oldest = newest.1.saturating_sub(AUDIT_WINDOW as u64);
        let again = newest.0 == batch.0 && batch.1 > oldest && batch.1 <= newest.1;
        if !again {
            *newest = batch;
        }
        !again
    }

    pub(super) fn publish(&mut self, events: &[AuditEvent]) {
        self.readers.retain_mut(|reader| reader.offer(events));
        for event in events {
            self.counted.1 += u64::from(self.counted.0.has(event));
            if self.ring.len() == self.limit {
                self.ring.pop_front();
            }
            self.ring.push_back(event.clone());
        }
    }
}

/// Which denials are counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DenialFilter {
    pub(super) policy_version: u64,
    /// By whom they are told; all, if none is named.
    pub(super) nodes: BTreeSet<SnId>,
}

impl DenialFilter {
    /// What a staged rule tells of went ahead.
    pub(super) fn has(&self, event: &AuditEvent) -> bool {
        let is_staged = [Reason::StagedDeny, Reason::StagedGrant]
            .iter()
            .any(|staged| staged.name() == event.reason);
        let of_these = |snid| self.nodes.is_empty() || self.nodes.contains(&snid);
        let is_refusal = !is_staged && event.reason != UNCONFINED;
        event.policy_version == self.policy_version && is_refusal && of_these(event.node_snid)
    }
}

/// A client that follows the events live.
pub(super) struct Subscriber {
    pub(super) request: TailAuditRequest,
    pub(super) queue: mpsc::Sender<AuditEvent>,
    pub(super) missed: u64,
}

impl Subscriber {
    /// Whether the reader is still there.
    fn offer(&mut self, events: &[AuditEvent]) -> bool {
        for event in events.iter().filter(|event| self.request.wants(event)) {
            if self.queue.capacity() <= ALARM_ROOM && !event.is_alarm() {
                self.missed += 1;
                continue;
            }
            let mut event = event.clone();
            event.suppressed = event.suppressed.saturating_add(self.missed);
            match self.queue.try_send(event) {
                Ok(()) => self.missed = 0,
                Err(mpsc::error::TrySendError::Full(_)) => self.missed += 1,
                Err(mpsc::error::TrySendError::Closed(_)) => return false,
            }
        }
        !self.queue.is_closed()
    }
}
