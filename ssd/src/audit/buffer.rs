//! The audit log's state in memory: the ring of recent events, live subscribers, duplicate batches and the count of
//! denials.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use dsi_api::AUDIT_WINDOW;
use dsi_api::audit::{LIMIT, UNCONFINED};
use dsi_api::v1::{AuditEvent, TailAuditRequest};
use dsi_engine::Reason;
use tokio::sync::mpsc;

use crate::state::SnId;

/// Room in a subscriber's queue that only alarms may use.
pub(super) const ALARM_ROOM: usize = 1024;

/// The recent audit events, and the clients that follow them.
pub(super) struct EventBuffer {
    pub(super) limit: usize,
    pub(super) ring: VecDeque<AuditEvent>,
    pub(super) readers: Vec<Subscriber>,
    /// The stream id and sequence number of each node's newest batch of audit events.
    pub(super) newest: BTreeMap<SnId, (u64, u64)>,
    /// The filter for the denials that are counted, and their count.
    pub(super) counted: (DenialFilter, u64),
}

impl EventBuffer {
    /// Whether a node's batch, given as stream id and sequence number, is new. Records a new batch as seen.
    pub(super) fn is_new(&mut self, snid: SnId, batch: (u64, u64)) -> bool {
        let newest = self.newest.entry(snid).or_default();
        // A resent batch is within the window of unacknowledged batches. Older numbers count as new, or the events of a
        // node that was restored to an earlier state, sequence numbers included, would be dropped.
        let oldest = newest.1.saturating_sub(AUDIT_WINDOW as u64);
        let again = newest.0 == batch.0 && batch.1 > oldest && batch.1 <= newest.1;
        if !again {
            *newest = batch;
        }
        !again
    }

    /// Puts earlier events, given newest first, before those in the ring, as far as it has room.
    pub(super) fn prepend(&mut self, mut events: Vec<AuditEvent>) {
        let known: BTreeSet<_> = self.ring.iter().map(|event| &event.id).collect();
        events.retain(|event| !known.contains(&event.id));
        events.truncate(self.limit - self.ring.len());
        for event in events {
            self.ring.push_front(event);
        }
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
    /// The nodes whose denials are counted. An empty set means all nodes.
    pub(super) nodes: BTreeSet<SnId>,
}

impl DenialFilter {
    /// Whether the event is a denial by the policy. Staged rules and recorded activity deny nothing, and a quarantine is
    /// not the policy's.
    pub(super) fn has(&self, event: &AuditEvent) -> bool {
        let is_other = [
            Reason::StagedDeny,
            Reason::StagedGrant,
            Reason::Activity,
            Reason::Quarantined,
        ]
        .iter()
        .any(|reason| reason.name() == event.reason);
        let of_these = |snid| self.nodes.is_empty() || self.nodes.contains(&snid);
        let is_refusal = !is_other && event.reason != UNCONFINED && event.class != LIMIT;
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
    /// Queues the audit events that the subscriber wants. Returns whether it is still connected.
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
