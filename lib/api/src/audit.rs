//! Classification of audit events as alarms, and the filters of an audit subscription.

use dsi_netlink::Reason;

use crate::v1::{AuditEvent, ReadAuditRequest, TailAuditRequest, ZoneRange};

/// The class of a server's alarms about copied keys and tokens.
pub const CERTIFICATE: &str = "certificate";

/// The class of a server's alarms about addresses that a node reports and may not take.
pub const ADDRESS: &str = "address";

/// The reason of a manager's alarm about a process that runs outside its zone. It is not a denial.
pub const UNCONFINED: &str = "unconfined";

/// The class of a manager's alarms about a full table of the module. Their reason is the name of the counter that rose.
pub const LIMIT: &str = "limit";

/// The module's counter of UDP flows that it forgot early, or did not record, near its limit.
pub const FLOWS_EVICTED: &str = "flows-evicted";

/// The module's counter of sockets that it refused at its limit.
pub const SOCKETS_FULL: &str = "sockets-full";

/// The denial reasons for packets that claim an identity which the sender cannot prove or may not have. All other
/// denials are routine policy enforcement.
const ALARMING: [Reason; 5] = [
    Reason::BadLabel,
    Reason::BadMac,
    Reason::WrongSource,
    Reason::NotHosted,
    Reason::KernelLabel,
];

/// The reason of an event about an access that the audit level `activity` records. It is not a denial.
pub const ACTIVITY: &str = "activity";

impl AuditEvent {
    /// Whether the source or the target is one of these zones, if any are given.
    fn is_among(&self, zones: &[ZoneRange]) -> bool {
        let has = |scid| {
            zones
                .iter()
                .any(|range| (range.first..=range.last).contains(&scid))
        };
        zones.is_empty() || has(self.sscid) || has(self.tscid)
    }

    /// Whether the event reports a forged label, a copied key or token, a refused address, an unconfined process, or a
    /// full table.
    pub fn is_alarm(&self) -> bool {
        self.class == CERTIFICATE
            || self.class == ADDRESS
            || self.class == LIMIT
            || self.reason == UNCONFINED
            || ALARMING
                .iter()
                .any(|reason| reason.to_string() == self.reason)
    }
}

impl TailAuditRequest {
    /// Whether an event passes all of the subscription's filters.
    pub fn wants(&self, event: &AuditEvent) -> bool {
        [0, event.node_snid].contains(&self.node_snid)
            && self
                .scid
                .is_none_or(|scid| [event.sscid, event.tscid].contains(&scid))
            && (!self.alarms || event.is_alarm())
            && event.is_among(&self.zones)
    }
}

impl ReadAuditRequest {
    /// Whether an event passes all filters but the ID.
    pub fn wants(&self, event: &AuditEvent) -> bool {
        let unix_ms = event.time_unix_ns / 1_000_000;
        [0, event.node_snid].contains(&self.node_snid)
            && (self.since_unix_ms == 0 || self.since_unix_ms <= unix_ms)
            && (self.until_unix_ms == 0 || unix_ms <= self.until_unix_ms)
            && (self.classes.is_empty() || self.classes.contains(&event.class))
            && event.is_among(&self.zones)
    }
}
