//! The format of the audit file: one JSON object a line.

use std::borrow::Cow;

use dsi_api::v1::{AuditEvent, Container, ProcessContext};
use serde::{Deserialize, Serialize};

/// One line of the audit file.
#[derive(Serialize, Deserialize)]
pub(super) struct EventRecord<'a> {
    #[serde(borrow)]
    id: Cow<'a, str>,
    #[serde(borrow)]
    node: Cow<'a, str>,
    node_snid: u32,
    time_unix_ns: i64,
    enforced: bool,
    #[serde(borrow)]
    reason: Cow<'a, str>,
    #[serde(borrow)]
    class: Cow<'a, str>,
    #[serde(borrow)]
    permission: Cow<'a, str>,
    sscid: u32,
    ssnid: u32,
    tscid: u32,
    tsnid: u32,
    #[serde(borrow)]
    protocol: Cow<'a, str>,
    #[serde(borrow)]
    source_address: Cow<'a, str>,
    source_port: u32,
    #[serde(borrow)]
    target_address: Cow<'a, str>,
    target_port: u32,
    pid: u32,
    #[serde(borrow)]
    comm: Cow<'a, str>,
    rule: u32,
    policy_version: u64,
    suppressed: u64,
    #[serde(borrow)]
    hook: Cow<'a, str>,
    /// This field is missing in the lines of the audit file that earlier releases wrote.
    #[serde(borrow, default)]
    phase: Cow<'a, str>,
    #[serde(borrow, default, skip_serializing_if = "str::is_empty")]
    path: Cow<'a, str>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    source_process: Option<ProcessRecord<'a>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    target_process: Option<ProcessRecord<'a>>,
}

/// The process at one end of an event.
#[derive(Serialize, Deserialize)]
struct ProcessRecord<'a> {
    pid: u32,
    comm: Cow<'a, str>,
    program: Cow<'a, str>,
    unit: Cow<'a, str>,
    uid: u32,
    user: Cow<'a, str>,
    scid: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    container: Option<Cow<'a, Container>>,
}

impl<'a> From<&'a ProcessContext> for ProcessRecord<'a> {
    fn from(process: &'a ProcessContext) -> Self {
        Self {
            pid: process.pid,
            comm: process.comm.as_str().into(),
            program: process.program.as_str().into(),
            unit: process.unit.as_str().into(),
            uid: process.uid,
            user: process.user.as_str().into(),
            scid: process.scid,
            container: process.container.as_deref().map(Cow::Borrowed),
        }
    }
}

impl From<ProcessRecord<'_>> for ProcessContext {
    fn from(process: ProcessRecord<'_>) -> Self {
        Self {
            pid: process.pid,
            comm: process.comm.into_owned(),
            program: process.program.into_owned(),
            unit: process.unit.into_owned(),
            uid: process.uid,
            user: process.user.into_owned(),
            scid: process.scid,
            command: String::new(),
            container: process.container.map(|it| Box::new(it.into_owned())),
        }
    }
}

impl<'a> From<&'a AuditEvent> for EventRecord<'a> {
    fn from(event: &'a AuditEvent) -> Self {
        Self {
            id: event.id.as_str().into(),
            node: event.node_name.as_str().into(),
            node_snid: event.node_snid,
            time_unix_ns: event.time_unix_ns,
            enforced: event.enforced,
            reason: event.reason.as_str().into(),
            class: event.class.as_str().into(),
            permission: event.permission.as_str().into(),
            sscid: event.sscid,
            ssnid: event.ssnid,
            tscid: event.tscid,
            tsnid: event.tsnid,
            protocol: event.protocol.as_str().into(),
            source_address: event.source_address.as_str().into(),
            source_port: event.source_port,
            target_address: event.target_address.as_str().into(),
            target_port: event.target_port,
            pid: event.pid,
            comm: event.comm.as_str().into(),
            rule: event.rule,
            policy_version: event.policy_version,
            suppressed: event.suppressed,
            hook: event.hook.as_str().into(),
            phase: event.phase.as_str().into(),
            path: event.path.as_str().into(),
            source_process: event.source_process.as_ref().map(Into::into),
            target_process: event.target_process.as_ref().map(Into::into),
        }
    }
}

impl From<EventRecord<'_>> for AuditEvent {
    fn from(line: EventRecord<'_>) -> Self {
        Self {
            source_process: line.source_process.map(Into::into),
            target_process: line.target_process.map(Into::into),
            id: line.id.into_owned(),
            node_name: line.node.into_owned(),
            node_snid: line.node_snid,
            time_unix_ns: line.time_unix_ns,
            enforced: line.enforced,
            reason: line.reason.into_owned(),
            class: line.class.into_owned(),
            permission: line.permission.into_owned(),
            sscid: line.sscid,
            ssnid: line.ssnid,
            tscid: line.tscid,
            tsnid: line.tsnid,
            protocol: line.protocol.into_owned(),
            source_address: line.source_address.into_owned(),
            source_port: line.source_port,
            target_address: line.target_address.into_owned(),
            target_port: line.target_port,
            pid: line.pid,
            comm: line.comm.into_owned(),
            rule: line.rule,
            policy_version: line.policy_version,
            suppressed: line.suppressed,
            hook: line.hook.into_owned(),
            phase: line.phase.into_owned(),
            path: line.path.into_owned(),
        }
    }
}
