//! Makes a manager's events safe to store and show: they get the sender's identity, and bounded, printable text.

use std::time::SystemTime;

use dsi_api::audit::{ADDRESS, CERTIFICATE};
use dsi_api::v1::{AuditBatch, AuditEvent, ProcessContext};
use dsi_engine::ScId;
use dsi_engine::text::is_unprintable;

use crate::state::SnId;

/// The most characters of a text in an audit event. The kernel's texts are shorter.
pub(super) const MAX_TEXT: usize = 96;

/// Longest path in an event: the 108 bytes of an AF_UNIX name, each escaped as `\xNN`. The module shortens a file's
/// path to fit.
const MAX_PATH: usize = 4 * 108;

/// Longest program path or unit name.
const MAX_NAME: usize = 256;

/// The events of a batch as the history keeps them. If the manager has dropped any, a last event counts those.
pub(super) fn sanitize(snid: SnId, name: &str, batch: AuditBatch) -> Vec<AuditEvent> {
    let AuditBatch {
        flows: _,
        mut events,
        dropped,
        stream,
        sequence,
    } = batch;
    if dropped > 0 {
        let mut loss = loss(format!("{snid}-lost-{stream:016x}-{sequence}"), dropped);
        // In a backlog, the present time would put the loss ahead of all the events that follow.
        if let Some(last) = events.last() {
            loss.time_unix_ns = last.time_unix_ns;
        }
        events.push(loss);
    }
    for event in &mut events {
        event.node_snid = snid;
        event.node_name = name.to_owned();
        // Only servers raise these classes of event. Rename them, or a node's event could pass for a server's alarm.
        if [ADDRESS, CERTIFICATE].contains(&event.class.as_str()) {
            event.class = format!("claimed-{}", event.class);
        }
        for text in [
            &mut event.id,
            &mut event.reason,
            &mut event.class,
            &mut event.permission,
            &mut event.protocol,
            &mut event.source_address,
            &mut event.target_address,
            &mut event.comm,
            &mut event.hook,
            &mut event.phase,
        ] {
            sanitize_text(text, MAX_TEXT);
        }
        sanitize_text(&mut event.path, MAX_PATH);
        for (process, scid, node) in [
            (&mut event.source_process, event.sscid, event.ssnid),
            (&mut event.target_process, event.tscid, event.tsnid),
        ] {
            // A node knows only its own processes, so its manager may not name a process on another node.
            process.take_if(|_| ![0, snid].contains(&node) || scid == ScId::OUTSIDE.0);
            process.iter_mut().for_each(sanitize_process);
        }
    }
    events
}

/// Gives sanitized events the form of the audit file and of `audit tail`: the first event counts those that the manager
/// has dropped, and the loss is an event of its own only if there is no other.
pub(super) fn fold_loss(events: &mut Vec<AuditEvent>, dropped: u64) {
    if let [first, .., _] = &mut events[..]
        && dropped > 0
    {
        first.suppressed = first.suppressed.saturating_add(dropped);
        events.pop();
    }
}

/// An event that reports lost events. Their number is in `suppressed`.
fn loss(id: String, suppressed: u64) -> AuditEvent {
    AuditEvent {
        id,
        suppressed,
        reason: "lost".to_owned(),
        time_unix_ns: dsi_time::nanos(SystemTime::now()),
        ..AuditEvent::default()
    }
}

/// Bounds the texts of a process. Command lines may hold secrets, and are not stored.
pub(super) fn sanitize_process(process: &mut ProcessContext) {
    sanitize_text(&mut process.comm, MAX_TEXT);
    sanitize_text(&mut process.user, MAX_TEXT);
    sanitize_text(&mut process.program, MAX_NAME);
    sanitize_text(&mut process.unit, MAX_NAME);
    for text in process.container.iter_mut().flat_map(|it| it.texts_mut()) {
        sanitize_text(text, MAX_NAME);
    }
    process.command = String::new();
}

/// Truncates untrusted text to `longest` characters, and replaces those that could control an administrator's terminal.
pub(super) fn sanitize_text(text: &mut String, longest: usize) {
    // No text has more characters than bytes.
    if text.len() > longest || text.chars().any(is_unprintable) {
        *text = text
            .chars()
            .take(longest)
            .map(|c| if is_unprintable(c) { '\u{fffd}' } else { c })
            .collect();
    }
}
