//! Classification of audit events as alarms, and the filters of an audit subscription.

use dsi_netlink::Reason;

use crate::v1::{AuditEvent, TailAuditRequest};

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

impl AuditEvent {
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
    }
}
