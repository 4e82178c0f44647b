//! Streams audit events and the journal.

use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::{self, AuditEvent};
use dsp_schema::policy::Scope;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::progress::ResponseStream;
use super::service::AdminService;
use crate::audit::{HistoryError, TooManyReaders};
use crate::history::Scopes as _;
use crate::scope::{Limit, Redact as _};
use crate::store::Store;

/// The number of audit events or journal entries that are queued for a client.
const READ_AHEAD: usize = 64;

/// How long a client that reads no events keeps its place among the readers.
const MAX_STALL: Duration = Duration::from_secs(60);

/// The number of journal entries that are read from the store at once.
const JOURNAL_PAGE: usize = 256;

impl AdminService {
    pub(super) async fn handle_tail_audit(
        &self,
        request: Request<v1::TailAuditRequest>,
    ) -> Result<Response<ResponseStream<AuditEvent>>, Status> {
        let limit = Limit::of(&request);
        let request = request.into_inner();
        let full = |error: TooManyReaders| Status::resource_exhausted(error.to_string());
        let Some(limit) = limit else {
            let events = self.context.audit.subscribe(request).map_err(full)?;
            return Ok(Response::new(Box::pin(ReceiverStream::new(events).map(Ok))));
        };
        // The filters apply to what the administrator sees, or they would reveal the ScIDs that are hidden.
        let unfiltered = v1::TailAuditRequest {
            replay: request.replay,
            ..v1::TailAuditRequest::default()
        };
        let shown = move |event: AuditEvent, scope: &Scope| {
            event.redact(scope).filter(|event| request.wants(event))
        };
        let scope = limit.current().await;
        let is_replayed = |event: &AuditEvent| {
            (scope.owns(event.sscid) || scope.owns(event.tscid))
                && shown(event.clone(), &scope).is_some()
        };
        let events = self
            .context
            .audit
            .subscribe_replaying(unfiltered, is_replayed);
        let events = ReceiverStream::new(events.map_err(full)?).then(move |event| {
            let limit = limit.clone();
            async move { (limit.scope(event.policy_version).await, event) }
        });
        let events = events.filter_map(move |(scope, event)| shown(event, &scope).map(Ok));
        Ok(Response::new(Box::pin(events)))
    }

    pub(super) fn handle_read_audit(
        &self,
        request: Request<v1::ReadAuditRequest>,
    ) -> Result<Response<ResponseStream<AuditEvent>>, Status> {
        let limit = Limit::of(&request);
        let request = request.into_inner();
        let (events, receiver) = mpsc::channel(READ_AHEAD);
        let audit = self.context.audit.clone();
        let runtime = Handle::current();
        tokio::task::spawn_blocking(move || {
            // One operator must not take all of the readers' places.
            let turn = limit.as_ref().map(|limit| limit.reading.blocking_lock());
            let shown = |event: AuditEvent| {
                let event = match &limit {
                    Some(limit) => {
                        let scope = limit.scope_blocking(event.policy_version);
                        event.redact(&scope)?
                    }
                    None => event,
                };
                request.wants(&event).then_some(event)
            };
            let status = |error| match error {
                HistoryError::Busy => Status::resource_exhausted(error.to_string()),
                HistoryError::File(_) => Status::internal(error.to_string()),
            };
            let id = &request.id;
            let last = if id.is_empty() {
                // Goes on while the client is connected.
                let mut is_stalled = false;
                let read = audit.read(|event| match shown(event) {
                    Some(event) => {
                        is_stalled = events.try_send(Ok(event)).is_err_and(|refused| {
                            runtime
                                .block_on(events.send_timeout(refused.into_inner(), MAX_STALL))
                                .is_err()
                        });
                        !is_stalled
                    }
                    None => !events.is_closed(),
                });
                match read {
                    Err(error) => Err(status(error)),
                    Ok(_) if is_stalled => Err(Status::aborted(
                        "the events were not read for a minute; write them to a file",
                    )),
                    Ok(_) => return,
                }
            } else {
                let found = audit
                    .recent(id)
                    .map_or_else(|| audit.find(id), |event| Ok(Some(event)));
                found.map_err(status).and_then(|found| {
                    let missing = || {
                        Status::not_found(format!("audit event `{id}` not found on this server"))
                    };
                    found.and_then(shown).ok_or_else(missing)
                })
            };
            drop(turn);
            // A failed send only means that the client has disconnected.
            let _ = events.blocking_send(last);
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    pub(super) fn handle_read_journal(
        &self,
        request: Request<v1::ReadJournalRequest>,
    ) -> Result<Response<ResponseStream<v1::JournalEntry>>, Status> {
        let from = request.into_inner().from;
        let (entries, receiver) = mpsc::channel(READ_AHEAD);
        let store = self.context.store.clone();
        tokio::spawn(send_entries(store, from, entries));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}

/// Sends the journal entries from number `from` up to the newest entry at the time of the call.
pub async fn send_entries(
    store: Arc<dyn Store>,
    mut from: u64,
    entries: mpsc::Sender<Result<v1::JournalEntry, Status>>,
) {
    let newest = store.state().journal().number;
    while from <= newest {
        let lines = match store.journal(from, JOURNAL_PAGE).await {
            Ok(lines) => lines,
            Err(error) => {
                // A failed send only means that the client has disconnected.
                let _ = entries.send(Err(Status::internal(error.to_string()))).await;
                return;
            }
        };
        let Some(last) = lines.last() else {
            return;
        };
        from = last.number + 1;
        for line in lines {
            let entry = v1::JournalEntry { line: line.text };
            if entries.send(Ok(entry)).await.is_err() {
                return;
            }
        }
    }
}
