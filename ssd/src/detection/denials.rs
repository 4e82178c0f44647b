//! Detects patterns in audit events: bursts, forged labels, attempts to leave a zone, copied identities, and full tables.

use std::collections::HashMap;

use dsi_api::audit::{
    ACTIVITY, ADDRESS, CERTIFICATE, FLOWS_EVICTED, LIMIT, SOCKETS_FULL, UNCONFINED,
};
use dsi_api::v1::{AuditEvent, Severity};
use dsi_engine::{Interface, ScId};

use super::finding::{
    ADDRESS_REFUSED, DENIAL_BURST, DUPLICATE_IDENTITY, FORGED_LABEL, Finding, Subject, ZONE_ESCAPE,
};
use super::window::Threshold;
use crate::config::detection::DetectionSettings;
use crate::state::SnId;

pub struct Denials {
    /// Counts denials for each denying node, to detect bursts. A node's kernel counts suppressed events for the whole
    /// node, not by zone.
    bursts: Threshold<SnId>,
    /// The time of each node's previous audit event.
    previous_ms: HashMap<SnId, i64>,
    window_ms: u64,
    forgeries: Threshold<Subject>,
    /// Attempts to leave a zone, by zone, and for tracing also by the target zone.
    escapes: Threshold<(Subject, Option<u32>)>,
}

impl Denials {
    pub fn new(settings: &DetectionSettings) -> Self {
        Self {
            bursts: Threshold::new(settings.denial_burst, settings.window),
            previous_ms: HashMap::new(),
            window_ms: settings.window.as_secs() * 1000,
            forgeries: Threshold::new(settings.forged_label, settings.window),
            escapes: Threshold::new(settings.zone_escape, settings.window),
        }
    }

    pub fn observe(&mut self, event: &AuditEvent, now_ms: i64, found: &mut Vec<Finding>) {
        // Use the time at which the node recorded the event, because a manager sends its backlog at once after an
        // outage.
        let at_ms = (event.time_unix_ns / 1_000_000).min(now_ms);
        match event.class.as_str() {
            // Only a server creates events of these two classes.
            CERTIFICATE => found.push(copied_identity(event)),
            ADDRESS => found.push(refused_address(event)),
            LIMIT => found.extend(full_table(event)),
            _ if [ACTIVITY, UNCONFINED, "lost"].contains(&event.reason.as_str()) => {}
            _ => {
                found.extend(self.burst(event, at_ms));
                found.extend(self.forgery(event, at_ms));
                found.extend(self.escape(event, at_ms));
            }
        }
    }

    fn burst(&mut self, event: &AuditEvent, at_ms: i64) -> Option<Finding> {
        // The suppressed denials happened since the previous event, which may be many windows ago.
        let previous_ms = self.previous_ms.insert(event.node_snid, at_ms);
        let windows = previous_ms.map_or(1, |it| at_ms.abs_diff(it).div_ceil(self.window_ms));
        let count = (event.suppressed / windows.max(1)).saturating_add(1);
        (event.enforced && self.bursts.add(event.node_snid, count, at_ms)).then(|| Finding {
            kind: DENIAL_BURST,
            severity: Severity::Medium,
            subject: Subject::Node(event.node_snid),
            authenticated: true,
            reporter: None,
            predicate: format!(
                "denied {}; the latest is event {} ({})",
                self.bursts.describe("operations"),
                event.id,
                event.reason
            ),
        })
    }

    fn forgery(&mut self, event: &AuditEvent, at_ms: i64) -> Option<Finding> {
        if event.class != "network" {
            return None;
        }
        let (subject, authenticated) = match event.reason.as_str() {
            // Anyone can send invalid labels, so the alarm is about the receiving node and not the node that the label
            // names.
            "bad-label" | "bad-mac" | "wrong-source" | "kernel-label" => {
                (Subject::Node(event.node_snid), false)
            }
            "not-hosted" if event.enforced => (Subject::Zone(event.ssnid, event.sscid), true),
            _ => return None,
        };
        if !self.forgeries.add(subject, 1, at_ms) {
            return None;
        }
        let packets = self.forgeries.describe("packets");
        let predicate = match authenticated {
            true => format!("sent {packets}, but that node may not host the zone"),
            false => format!(
                "received {packets} with invalid labels; the sender is unknown, and the latest ({}) claims to be from {}",
                event.reason, event.source_address
            ),
        };
        Some(Finding {
            kind: FORGED_LABEL,
            severity: Severity::High,
            subject,
            authenticated,
            reporter: Some(event.node_snid),
            predicate,
        })
    }

    fn escape(&mut self, event: &AuditEvent, at_ms: i64) -> Option<Finding> {
        let is_confined = event.sscid > ScId::DEFAULT.0 && event.sscid != ScId::OUTSIDE.0;
        if !event.enforced || !is_confined || event.reason == "no-memory" {
            return None;
        }
        let target = match (event.class.as_str(), event.permission.as_str()) {
            // Count tracing by target zone: `ps` is denied once for each other zone, and the kernel does not log that
            // denial again for ten minutes.
            ("process", "trace") => Some(event.tscid),
            // Ordinary daemons try these capabilities and continue without them.
            ("system", "net_admin" | "set_time") => return None,
            // So do programs that try an interface of the kernel, which leads out of no zone by itself.
            ("system", name) if Interface::from_name(name).is_some() => return None,
            ("transition" | "system", _) | ("process", "use_credentials") => None,
            _ => return None,
        };
        let subject = Subject::Zone(event.node_snid, event.sscid);
        let is_reached = self.escapes.add((subject, target), 1, at_ms);
        is_reached.then(|| Finding {
            kind: ZONE_ESCAPE,
            severity: Severity::High,
            subject,
            authenticated: true,
            reporter: None,
            predicate: format!(
                "tried to leave its zone {}; the latest is event {} ({} {} by {})",
                self.escapes.describe("times"),
                event.id,
                event.class,
                event.permission,
                event.comm
            ),
        })
    }
}

/// The client has proved that it has the node's key or token, so one event is enough to raise an alarm.
fn copied_identity(event: &AuditEvent) -> Finding {
    Finding {
        kind: DUPLICATE_IDENTITY,
        severity: match event.reason.as_str() {
            "replaced-certificate" | "copied-certificate" => Severity::Critical,
            _ => Severity::High,
        },
        subject: Subject::Node(event.node_snid),
        authenticated: true,
        reporter: None,
        predicate: format!(
            "may have been copied: a client at {} presented its key or token and was rejected ({})",
            event.source_address, event.reason
        ),
    }
}

/// The alarm's kind is the name of the module's counter.
fn full_table(event: &AuditEvent) -> Option<Finding> {
    let (kind, predicate) = match event.reason.as_str() {
        FLOWS_EVICTED => (
            FLOWS_EVICTED,
            "has too many UDP flows, so replies may be denied: raise /sys/module/dsm/parameters/flows on it",
        ),
        SOCKETS_FULL => (
            SOCKETS_FULL,
            "has too many sockets, and refuses new ones: stop the program that holds them, or raise the module \
             parameter `sockets` and reboot",
        ),
        _ => return None,
    };
    Some(Finding {
        kind,
        severity: Severity::High,
        subject: Subject::Node(event.node_snid),
        authenticated: true,
        reporter: None,
        predicate: predicate.to_owned(),
    })
}

fn refused_address(event: &AuditEvent) -> Finding {
    Finding {
        kind: ADDRESS_REFUSED,
        severity: match event.reason.as_str() {
            "address-taken" | "address-in-rule" => Severity::High,
            _ => Severity::Low,
        },
        subject: Subject::Node(event.node_snid),
        authenticated: true,
        reporter: None,
        predicate: format!(
            "reported {}, which it may not have ({})",
            event.source_address, event.reason
        ),
    }
}
