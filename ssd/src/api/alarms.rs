//! Alarms that the server raises itself, when a client has a node's token or key but is not that node, and when a
//! node reports an address that it may not take.
//!
//! Only a client that has presented one of them causes an alarm, and each kind is rate-limited, so an unauthenticated
//! peer cannot fill the audit log.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use dsi_api::v1::AuditEvent;
use ipnet::IpNet;
use parking_lot::Mutex;

use super::addresses;
use crate::audit::Audit;
use crate::clock::Clock;
use crate::context::Context;
use crate::state::network::{Refusal, text};
use crate::state::{SnId, State};

/// The minimum interval between two alarms for the same node and reason.
const PAUSE: Duration = Duration::from_secs(10 * 60);

/// The key by which alarms are rate-limited: a node and a reason.
type Kind = (SnId, &'static str);

/// Writes the server's own alarms to the audit log, and rate-limits them.
pub struct Alarms {
    audit: Audit,
    clock: Clock,
    /// For each kind of alarm: when it was last raised, and how many alarms were suppressed since.
    recent: Mutex<HashMap<Kind, (Instant, u64)>>,
}

impl Alarms {
    /// Creates an instance that writes to this server's audit log.
    pub fn new(context: &Context) -> Self {
        Self {
            audit: context.audit.clone(),
            clock: context.clock.clone(),
            recent: Mutex::default(),
        }
    }

    /// Reports that a node has tried to take an address or network. Nodes' address reports are already rate-limited, so
    /// these alarms need no limit of their own.
    pub fn refuse_address(&self, state: &State, snid: SnId, net: IpNet, refusal: Refusal) {
        static SERIAL: AtomicU32 = AtomicU32::new(0);
        let Some(node) = state.nodes().get(&snid) else {
            return;
        };
        let address = text(net);
        let why = addresses::reason(state, node, net, refusal);
        tracing::error!(node = node.name, snid, address, "refused an address: {why}");
        let (reason, tsnid) = match refusal {
            Refusal::Taken(owner) => ("address-taken", owner),
            Refusal::Named(_) => ("address-in-rule", 0),
            Refusal::NotAccepted | Refusal::Bound => ("address-not-accepted", 0),
            Refusal::TooMany => ("address-limit", 0),
        };
        let time_unix_ns = self.clock.unix_ms().saturating_mul(1_000_000);
        let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
        self.audit.note(AuditEvent {
            id: format!("{snid}-address-{time_unix_ns:016x}-{serial}"),
            node_snid: snid,
            node_name: node.name.clone(),
            time_unix_ns,
            enforced: true,
            reason: reason.to_owned(),
            class: dsi_api::audit::ADDRESS.to_owned(),
            permission: "claim".to_owned(),
            ssnid: snid,
            tsnid,
            source_address: address,
            ..AuditEvent::default()
        });
    }

    /// Reports that a client at `from` claimed to be this node and was refused.
    pub fn raise(&self, reason: &'static str, (name, snid): (&str, SnId), from: &str) {
        let suppressed = {
            let mut recent = self.recent.lock();
            if let Some((raised_at, skipped)) = recent.get_mut(&(snid, reason))
                && raised_at.elapsed() < PAUSE
            {
                *skipped += 1;
                return;
            }
            let former = recent.insert((snid, reason), (Instant::now(), 0));
            former.map_or(0, |(_, skipped)| skipped)
        };
        tracing::error!(
            node = name,
            snid,
            from,
            reason,
            "rejected a client that claimed to be this node; the node's key or token may have been copied"
        );
        let time_unix_ns = self.clock.unix_ms().saturating_mul(1_000_000);
        self.audit.note(AuditEvent {
            id: format!("{snid}-certificate-{time_unix_ns:016x}"),
            node_snid: snid,
            node_name: name.to_owned(),
            time_unix_ns,
            enforced: true,
            reason: reason.to_owned(),
            class: dsi_api::audit::CERTIFICATE.to_owned(),
            permission: "connect".to_owned(),
            protocol: "tcp".to_owned(),
            source_address: from.to_owned(),
            suppressed,
            ..AuditEvent::default()
        });
    }
}
