// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Follows a stored change until the nodes have it, also when another server becomes the leader meanwhile.

use std::{collections::BTreeSet, time::Duration};

use dsi_api::v1;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Request, Response, Status, Streaming, metadata::AsciiMetadataValue};

use super::session::Session;
use crate::failure::Failure;

/// The pause before a new leader is asked again whether the nodes have connected to it.
const PAUSE: Duration = Duration::from_secs(1);

/// A server's response to a change.
pub type Reports<M> = Result<Response<Streaming<M>>, Status>;

/// A server's report on how far a change has come.
pub trait Progress {
    /// Whether no report follows.
    fn is_finished(&self) -> bool;
    /// The nodes that are not connected to the leader.
    fn offline(&self) -> &[String];
}

macro_rules! progress {
    ($($report:ident.$finished:ident),*) => {$(
        impl Progress for v1::$report {
            fn is_finished(&self) -> bool {
                self.$finished
            }

            fn offline(&self) -> &[String] {
                &self.away
            }
        }
    )*};
}

progress!(
    ChangeSignersProgress.finished,
    NetworkProgress.finished,
    RemoveNodeProgress.done,
    RotateKeysProgress.finished,
    SetPhaseProgress.finished,
    SetQuarantineProgress.finished,
    ZoneQuarantineProgress.finished
);

/// A change that the servers have stored.
pub struct Change<R, F, M> {
    action: &'static str,
    request: R,
    /// The servers carry out a request only once for each id. Without an id, it cannot be repeated.
    id: Option<AsciiMetadataValue>,
    call: F,
    reports: Streaming<M>,
}

impl<R: Clone, F: AsyncFnMut(Request<R>) -> Reports<M>, M: Progress> Change<R, F, M> {
    /// Sends `request` through `call`. `action` names it in an error. Call it only inside [`Session::with_leader`].
    pub async fn store(
        session: &Session,
        action: &'static str,
        request: R,
        mut call: F,
    ) -> Result<Self, Failure> {
        let id = session.request_id();
        let answer = call(with_id(&request, id.as_ref())).await;
        Ok(Self {
            reports: answer.map_err(Failure::server(action))?.into_inner(),
            action,
            request,
            id,
            call,
        })
    }

    /// Waits until the change is finished or `timeout` has passed, and returns the last report.
    pub async fn finish(self, timeout: Duration) -> Result<M, Failure> {
        self.follow(timeout, |_| Ok(false)).await
    }

    /// Like [`Self::finish`], and passes each report to `is_enough`, which may end the wait.
    pub async fn follow(
        mut self,
        timeout: Duration,
        mut is_enough: impl FnMut(&M) -> Result<bool, Failure>,
    ) -> Result<M, Failure> {
        let deadline = Instant::now() + timeout;
        let mut last: Option<M> = None;
        // A new leader counts the nodes as offline that have not found it yet. These were offline before.
        let mut were_offline: Option<BTreeSet<String>> = None;
        loop {
            // The first report is awaited even after the deadline, because the administrator must learn the outcome.
            let next = match last {
                Some(_) => timeout_at(deadline, self.reports.message()).await,
                None => Ok(self.reports.message().await),
            };
            let has_time = Instant::now() + PAUSE < deadline;
            let misses_nodes = |report: &M| {
                let mut offline = report.offline().iter();
                (were_offline.as_ref()).is_some_and(|were| offline.any(|it| !were.contains(it)))
            };
            match next
                .unwrap_or(Ok(None))
                .map_err(Failure::server(self.action))
            {
                Ok(Some(report)) if misses_nodes(&report) && has_time => {
                    last = Some(report).filter(|report| !report.is_finished());
                    if let Some(report) = &last {
                        // It shows the progress, but cannot end the wait.
                        is_enough(report)?;
                    } else {
                        sleep(PAUSE).await;
                        self.repeat().await?;
                    }
                }
                Ok(Some(report)) if is_enough(&report)? || report.is_finished() => {
                    return Ok(report);
                }
                Ok(Some(report)) => last = Some(report),
                Ok(None) => {
                    let detail = format!("{}: no result was reported", self.action);
                    return last.ok_or(Failure::Protocol { detail });
                }
                Err(lost) if lost.is_lost_connection() && self.id.is_some() && has_time => {
                    let offline = last.iter().flat_map(M::offline).cloned();
                    were_offline.get_or_insert_with(|| offline.collect());
                    self.repeat().await?;
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Asks the leader for a new stream of reports.
    async fn repeat(&mut self) -> Result<(), Failure> {
        let answer = (self.call)(with_id(&self.request, self.id.as_ref())).await;
        self.reports = answer.map_err(Failure::server(self.action))?.into_inner();
        Ok(())
    }
}

fn with_id<R: Clone>(request: &R, id: Option<&AsciiMetadataValue>) -> Request<R> {
    let mut request = Request::new(request.clone());
    if let Some(id) = id {
        (request.metadata_mut()).insert(dsi_api::REQUEST_ID, id.clone());
    }
    request
}
