//! Handles a manager's messages: its status, its audit events, its network reports, its contacts, and deltas that it could not use.

use dsi_api::v1::{self, FromManager, from_manager, to_manager};
use dsi_api::{AUDIT_BATCH, AUDIT_WINDOW};
use tokio::sync::{mpsc, watch};
use tonic::{Code, Status, Streaming};

use crate::audit::Received;
use crate::context::Context;
use crate::distribution::contacts::Contacts;
use crate::distribution::encode::Encoded;
use crate::distribution::inspection::Replies;
use crate::distribution::network_reports::Reporter;
use crate::distribution::presence::Stream;
use crate::distribution::registry::Session;
use crate::state::SnId;

/// Handles a manager's messages until the stream ends. On a protocol violation, returns the cause by which the metrics
/// count it and the status to send to the manager.
pub(super) async fn receive(
    context: &Context,
    (session, reporter, replies, contacts): (&Session, &Reporter, &Replies, &Contacts),
    (snid, presence): (SnId, &Stream),
    name: &str,
    incoming: &mut Streaming<FromManager>,
    audit: mpsc::Sender<Box<Received>>,
    missed: watch::Sender<u64>,
) -> Result<(), (&'static str, Status)> {
    loop {
        let message = incoming.message().await;
        if let Ok(Some(_)) = &message {
            presence.note_answer();
        }
        match message {
            Ok(Some(FromManager { body: Some(body) })) => match body {
                from_manager::Body::Inspection(reply) => {
                    if !replies.take(reply) {
                        let why = "too many unacknowledged inspection replies";
                        return Err(("protocol", Status::invalid_argument(why)));
                    }
                }
                from_manager::Body::State(state) => {
                    if !state.error.is_empty() {
                        tracing::warn!(
                            node = name,
                            snid,
                            error = state.error,
                            "node reports an error"
                        );
                    }
                    // Keep the stream open: a node may really have a newer policy than the server, if the server was
                    // restored from an old backup.
                    if state.policy_version > context.store.state().highest_policy() {
                        context.managers.count_bad_input("policy-never-sent");
                    }
                    session.report(&state, context.clock.unix_ms());
                }
                // Audit batches are queued, so that a manager's status reports do not wait behind a slow disk.
                from_manager::Body::Audit(batch) => {
                    let is_one = batch.events.len() <= AUDIT_BATCH && batch.sequence > 0;
                    let received = is_one.then(|| context.audit.receive(snid, batch));
                    let received =
                        received.map(|it| it.without_unknown_rules(&context.store.state()));
                    if received.is_none_or(|it| audit.try_send(Box::new(it)).is_err()) {
                        let why = format!(
                            "invalid audit batch: it has no sequence number, has more than {AUDIT_BATCH} events, or \
                             exceeds the limit of {AUDIT_WINDOW} unacknowledged batches"
                        );
                        return Err(("protocol", Status::invalid_argument(why)));
                    }
                }
                from_manager::Body::DeltaUnusable(v1::DeltaUnusable { version, why }) => {
                    tracing::info!(
                        node = name,
                        snid,
                        version,
                        why,
                        "node could not use a policy delta; sending the full policy"
                    );
                    missed.send_replace(version);
                }
                from_manager::Body::Contacts(v1::Contacts { snids }) => {
                    contacts.request(&snids);
                    context.introductions.introduce(snid, &snids);
                }
                from_manager::Body::Quarantine(report) => {
                    session.report_quarantine(report, context.clock.unix_ms());
                }
                from_manager::Body::Heartbeat(_) => context.managers.count_heartbeat(),
                from_manager::Body::Addresses(report) => {
                    if !reporter.addresses(&report) {
                        context.managers.count_bad_input("address-report");
                        tracing::warn!(
                            node = name,
                            snid,
                            "ignored malformed or excess entries of an address report"
                        );
                    }
                }
                from_manager::Body::Transport(report) => {
                    if !reporter.transport(report) {
                        context.managers.count_bad_input("tunnel-key");
                    }
                }
                from_manager::Body::Hello(_) => {
                    return Err((
                        "protocol",
                        Status::invalid_argument("unexpected second Hello"),
                    ));
                }
            },
            // Ignore a kind of message that only a newer manager knows.
            Ok(Some(FromManager { body: None })) => {}
            Ok(None) => return Ok(()),
            Err(status) if status.code() == Code::OutOfRange => return Err(("too-long", status)),
            Err(status) => {
                tracing::debug!(node = name, snid, %status, "manager stream failed");
                return Ok(());
            }
        }
    }
}

/// Stores a manager's audit batches, and acknowledges each one once it is written.
pub(super) async fn audited(
    context: &Context,
    name: &str,
    mut batches: mpsc::Receiver<Box<Received>>,
    outgoing: &mpsc::Sender<Result<Encoded, Status>>,
) {
    while let Some(batch) = batches.recv().await {
        let sequence = batch.sequence();
        // Box this future, like the audit batches, so that an idle session does not hold its memory.
        if Box::pin(context.audit.store(name, *batch)).await.is_err() {
            return;
        }
        let taken = to_manager::Body::AuditTaken(v1::AuditTaken { sequence });
        if outgoing.send(Ok(Encoded::message(taken))).await.is_err() {
            return;
        }
    }
}
