//! What a detector reports, and its wording as an alarm.

use std::net::IpAddr;

use dsi_api::v1::{Alarm, Severity};
use dsi_engine::ScId;
use dsp_schema::Names;

use crate::state::{SnId, State};

pub const PORT_SCAN: &str = "port-scan";
pub const ZONE_SCAN: &str = "zone-scan";
pub const DENIAL_BURST: &str = "denial-burst";
pub const FORGED_LABEL: &str = "forged-label";
pub const ZONE_ESCAPE: &str = "zone-escape";
pub const NODE_SILENT: &str = "node-silent";
pub const MODULE_LOST: &str = "module-lost";
pub const DUPLICATE_IDENTITY: &str = "duplicate-identity";
pub const ADDRESS_REFUSED: &str = "address-refused";
pub const STRANDED: &str = "stranded";
pub const OUTSIDE_UNIT: &str = "outside-unit";

/// What an alarm is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Subject {
    Node(SnId),
    /// A zone on a node.
    Zone(SnId, u32),
    /// A sender without a verified label, and its source address if that was recorded.
    Outside(Option<IpAddr>),
}

/// One occurrence of an attack pattern that a detector has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub kind: &'static str,
    pub severity: Severity,
    pub subject: Subject,
    pub authenticated: bool,
    /// The node that reported the latest evidence, if it may differ from the node that the alarm is about.
    pub reporter: Option<SnId>,
    /// What happened, worded as the rest of a sentence that begins with the alarm's subject.
    pub predicate: String,
}

impl Finding {
    pub fn into_alarm(self, state: &State, names: Option<&Names>) -> Alarm {
        let node = |snid| match state.nodes().get(&snid) {
            Some(node) => format!("node {}", node.name),
            None => format!("node {snid}"),
        };
        let mut alarm = Alarm {
            kind: self.kind.to_owned(),
            severity: self.severity.into(),
            authenticated: self.authenticated,
            ..Alarm::default()
        };
        let subject = match self.subject {
            Subject::Node(snid) => {
                alarm.snid = snid;
                node(snid)
            }
            Subject::Zone(snid, scid) => {
                (alarm.snid, alarm.scid) = (snid, scid);
                match names.and_then(|it| it.zone(scid)) {
                    Some(name) => format!("zone {name} on {}", node(snid)),
                    None => format!("zone {scid} on {}", node(snid)),
                }
            }
            Subject::Outside(Some(address)) => {
                alarm.address = address.to_string();
                format!("a sender with the source address {address}")
            }
            Subject::Outside(None) => {
                alarm.scid = ScId::OUTSIDE.0;
                "outside senders with unrecorded addresses".to_owned()
            }
        };
        if let Some(holder) = state.pools().holders.get(&alarm.snid) {
            alarm.first_unix_ms = holder.certified.saturating_mul(1000);
        }
        alarm.summary = format!("{subject} {}", self.predicate);
        if let Some(reporter) = self.reporter.filter(|snid| *snid != alarm.snid) {
            alarm.summary += &format!(" (reported by {})", node(reporter));
        }
        alarm
    }
}
