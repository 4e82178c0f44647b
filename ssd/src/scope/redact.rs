// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Removes from a record what a scope may not see. Each record is built again from the fields that are known to be
//! safe, so that a new field stays hidden.

use dsi_api::v1::{self, Alarm, AuditEvent, Host, ProcessContext, SocketInfo};
use dsi_engine::ScId;
use dsp_schema::policy::Scope;

/// The kinds of the server's alarms whose summaries name only their own zone.
const OWN_SUMMARIES: [&str; 4] = ["denial-burst", "port-scan", "zone-escape", "zone-scan"];

/// A record that may concern a scope.
pub(crate) trait Redact: Sized {
    /// What the scope may see of it; `None` if it concerns none of its zones.
    fn redact(self, scope: &Scope) -> Option<Self>;
}

/// Whether a ScID is a declared zone that is not the scope's own.
fn is_others(scope: &Scope, scid: u32) -> bool {
    ScId(scid).is_zone() && ScId(scid) != ScId::DEFAULT && !scope.owns(scid)
}

/// The text if `is_shown`, and otherwise none.
fn shown(is_shown: bool, text: String) -> String {
    if is_shown { text } else { String::new() }
}

impl Redact for AuditEvent {
    fn redact(self, scope: &Scope) -> Option<Self> {
        let is_own_source = scope.owns(self.sscid);
        if !is_own_source && !scope.owns(self.tscid) {
            return None;
        }
        let has_address = |scid| scope.owns(scid) || ScId(scid) == ScId::OUTSIDE;
        // The process that runs while a packet is handled may be any.
        let has_caller = is_own_source && self.class != "network";
        Some(Self {
            id: self.id,
            node_name: self.node_name,
            node_snid: self.node_snid,
            time_unix_ns: self.time_unix_ns,
            enforced: self.enforced,
            reason: self.reason,
            class: self.class,
            permission: self.permission,
            sscid: scope.shown(self.sscid),
            ssnid: self.ssnid,
            tscid: scope.shown(self.tscid),
            tsnid: self.tsnid,
            protocol: self.protocol,
            source_address: shown(has_address(self.sscid), self.source_address),
            source_port: self.source_port,
            target_address: shown(has_address(self.tscid), self.target_address),
            target_port: self.target_port,
            pid: if has_caller { self.pid } else { 0 },
            comm: shown(has_caller, self.comm),
            rule: self.rule,
            policy_version: self.policy_version,
            suppressed: self.suppressed,
            hook: self.hook,
            phase: self.phase,
            path: shown(is_own_source && !is_others(scope, self.tscid), self.path),
            source_process: self
                .source_process
                .and_then(|process| process.redact(scope)),
            target_process: self
                .target_process
                .and_then(|process| process.redact(scope)),
        })
    }
}

impl Redact for ProcessContext {
    fn redact(self, scope: &Scope) -> Option<Self> {
        scope.owns(self.scid).then_some(self)
    }
}

impl Redact for Host {
    fn redact(self, scope: &Scope) -> Option<Self> {
        scope.owns(self.scid).then_some(self)
    }
}

impl Redact for SocketInfo {
    fn redact(self, scope: &Scope) -> Option<Self> {
        let has_peer = scope.owns(self.peer_scid) || ScId(self.peer_scid) == ScId::OUTSIDE;
        let hidden_peer = shown(!self.peer_address.is_empty(), "hidden".to_owned());
        scope.owns(self.scid).then(|| Self {
            protocol: self.protocol,
            state: self.state,
            local_address: self.local_address,
            local_port: self.local_port,
            peer_address: if has_peer {
                self.peer_address
            } else {
                hidden_peer
            },
            peer_port: self.peer_port,
            scid: self.scid,
            peer_scid: scope.shown(self.peer_scid),
            peer_snid: self.peer_snid,
            process: self.process.and_then(|process| process.redact(scope)),
        })
    }
}

impl Redact for Alarm {
    fn redact(self, scope: &Scope) -> Option<Self> {
        let is_external = !self.submitted_by.is_empty();
        let summary = if !is_external && OWN_SUMMARIES.contains(&self.kind.as_str()) {
            self.summary
        } else {
            "ask the cluster's administrator for the details".to_owned()
        };
        scope.owns(self.scid).then(|| Self {
            id: self.id,
            kind: if is_external {
                "external".to_owned()
            } else {
                self.kind
            },
            severity: self.severity,
            summary,
            snid: self.snid,
            scid: self.scid,
            authenticated: self.authenticated,
            first_unix_ms: self.first_unix_ms,
            last_unix_ms: self.last_unix_ms,
            count: self.count,
            submitted_by: shown(is_external, "a detector".to_owned()),
            acknowledged_by: shown(
                !self.acknowledged_by.is_empty(),
                "an administrator".to_owned(),
            ),
            acknowledged_unix_ms: self.acknowledged_unix_ms,
            ..Self::default()
        })
    }
}

/// Every scope sees the nodes' names and states.
impl Redact for v1::Node {
    fn redact(self, scope: &Scope) -> Option<Self> {
        let own_units = |scan: v1::ProcessScan| {
            let units = scan
                .units
                .into_iter()
                .filter(|unit| scope.owns(unit.scid) && !is_others(scope, unit.current_scid));
            let units = Vec::from_iter(units);
            v1::ProcessScan {
                policy_version: scan.policy_version,
                processes: units
                    .iter()
                    .map(|unit| unit.processes)
                    .fold(0, u32::saturating_add),
                units,
                error: String::new(),
            }
        };
        Some(Self {
            scan: self.scan.map(own_units),
            snid: self.snid,
            name: self.name,
            connected: self.connected,
            policy_version: self.policy_version,
            mode: self.mode,
            last_seen_unix_ms: self.last_seen_unix_ms,
            phase: self.phase,
            quarantine: self.quarantine.map(anonymous),
            ..Self::default()
        })
    }
}

/// Every scope sees when each version was applied.
impl Redact for v1::PolicyInfo {
    fn redact(self, _: &Scope) -> Option<Self> {
        Some(Self {
            version: self.version,
            mode: self.mode,
            applied_by: "an administrator".to_owned(),
            applied_unix_ms: self.applied_unix_ms,
            way_back_of: self.way_back_of,
            unused: self.unused,
            unconfirmed_ms: self.unconfirmed_ms,
            confirms: self.confirms,
            taken_back_by: self.taken_back_by,
            confirmed_by: self.confirmed_by,
            ..Self::default()
        })
    }
}

impl Redact for v1::ZoneQuarantine {
    fn redact(self, scope: &Scope) -> Option<Self> {
        scope.owns_part_of(self.scid).then(|| Self {
            scid: self.scid,
            zone: self.zone,
            nodes: self.nodes,
            unconfirmed: self.unconfirmed,
            quarantine: self.quarantine.map(anonymous),
        })
    }
}

/// A quarantine without its author and its reason, which may name anybody.
fn anonymous(quarantine: v1::Quarantine) -> v1::Quarantine {
    v1::Quarantine {
        since_unix_ms: quarantine.since_unix_ms,
        by: "an administrator".to_owned(),
        reason: String::new(),
    }
}
