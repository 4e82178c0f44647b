//! Classification of audit events as alarms, and the filters of an audit subscription.

use dsi_netlink::Reason;

use crate::v1::{AuditEvent, TailAuditRequest};

/// The class of a server's alarms about copied keys and tokens.
pub const CERTIFICATE: &str = "certificate";

/// The class of a server's alarms about addresses that a node reports and may not take.
pub const ADDRESS: &str = "address";

/// The reason of a manager's alarm about a process that runs outside its zone. It is not a denial.
pub const UNCONFINED: &str = "unconfined";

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
    /// Whether the event reports a forged label, a copied key or token, a refused address, or an unconfined process.
    pub fn is_alarm(&self) -> bool {
        self.class == CERTIFICATE
            || self.class == ADDRESS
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
