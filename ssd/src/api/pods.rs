//! The `PodAddresses` gRPC service: a manager's stream to the directory of pods' addresses.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use dsi_api::v1::pod_addresses_server::PodAddresses;
use dsi_api::v1::{
    PodAddress, PodChanges, PodOutcome, PodReport, PodUpdate, pod_report, pod_update,
};
use dsi_engine::network::MAX_PODS;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::status::invalid;
use super::zones::{admitted, has_stream};
use crate::context::Context;
use crate::distribution::pods::{Broadcast, Subscription};
use crate::state::SnId;
use crate::state::network::is_usable;

/// How often a stream checks whether the nodes that it has named as lagging have caught up.
const RECHECK: Duration = Duration::from_secs(1);

pub(crate) struct PodService {
    pub(crate) context: Context,
    pub(crate) shutdown: CancellationToken,
}

#[tonic::async_trait]
impl PodAddresses for PodService {
    type SyncPodsStream = ReceiverStream<Result<PodUpdate, Status>>;

    async fn sync_pods(
        &self,
        request: Request<Streaming<PodReport>>,
    ) -> Result<Response<Self::SyncPodsStream>, Status> {
        let (snid, peer) = admitted(&self.context, &request)?;
        let (updates, stream) = mpsc::channel(1);
        let mut session = Session {
            subscription: self.context.pods.lock().connect(snid),
            context: self.context.clone(),
            snid,
            peer,
            updates,
            sent: None,
            loaded: 0,
        };
        let shutdown = self.shutdown.clone();
        tokio::spawn(async move {
            let served = shutdown.run_until_cancelled(session.run(request.into_inner()));
            if let Some(Err(status)) = served.await {
                // The manager connects again, with or without the reason.
                let _ = session.updates.try_send(Err(status));
            }
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

struct Session {
    context: Context,
    snid: SnId,
    peer: SocketAddr,
    subscription: Subscription,
    updates: mpsc::Sender<Result<PodUpdate, Status>>,
    /// The version that the manager is loading. Later changes wait, and so are merged.
    sent: Option<u64>,
    /// The version that the manager has confirmed.
    loaded: u64,
}

impl Drop for Session {
    fn drop(&mut self) {
        let id = self.subscription.id;
        self.context.pods.lock().disconnect(self.snid, id);
    }
}

fn ended() -> Status {
    Status::unavailable("the manager's stream has ended")
}

fn usable(bytes: &[u8]) -> Option<IpAddr> {
    dsi_api::pods::address(bytes).filter(|address| is_usable((*address).into()))
}

impl Session {
    async fn run(&mut self, mut reports: Streaming<PodReport>) -> Result<(), Status> {
        let mut waiting: Option<(u64, PodOutcome)> = None;
        let mut answer = PodOutcome::default();
        let mut answered_version = 0;
        let mut rechecks = interval(RECHECK);
        rechecks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.send_changes(None).await?;
        loop {
            let (needed, follows) = (waiting.as_ref().map(|it| it.0), &mut self.subscription);
            // Other managers may be skipped, but never the pod's own. Its node must deny what the skipped ones send.
            let has_loaded = needed.is_some_and(|version| version <= self.loaded);
            let confirmed = async {
                let is_due = |it: &u64| Some(*it) >= needed;
                follows.confirmed.wait_for(is_due).await.is_ok()
            };
            tokio::select! {
                report = reports.message() => match report? {
                    Some(report) => self.take(report)?,
                    None => return Ok(()),
                },
                next = follows.changes.recv(), if self.sent.is_none() => match next {
                    Err(RecvError::Closed) => return Err(ended()),
                    next => self.send_changes(next.ok().flatten()).await?,
                },
                changed = follows.outcome.changed(), if needed.is_none() => {
                    changed.map_err(|_| ended())?;
                    waiting = Some(self.subscription.outcome.borrow_and_update().clone());
                }
                is_confirmed = confirmed, if has_loaded => {
                    (answered_version, answer) = waiting.take().filter(|_| is_confirmed).ok_or_else(ended)?;
                    answer.lagging = self.context.pods.lock().lagging(self.snid, answered_version);
                    self.send(pod_update::Body::Outcome(answer.clone())).await?;
                }
                _ = rechecks.tick(), if needed.is_none() && !answer.lagging.is_empty() => {
                    let is_shorter = self.context.pods.lock().keep_lagging(&mut answer.lagging, answered_version);
                    if is_shorter {
                        self.send(pod_update::Body::Outcome(answer.clone())).await?;
                    }
                }
            }
        }
    }

    /// A node that is removed or quarantined loses its other stream.
    fn check(&self) -> Result<(), Status> {
        let is_admitted = has_stream(&self.context, self.snid, self.peer);
        is_admitted.then_some(()).ok_or_else(ended)
    }

    fn take(&mut self, report: PodReport) -> Result<(), Status> {
        self.check()?;
        let (snid, id) = (self.snid, self.subscription.id);
        match report.body {
            Some(pod_report::Body::Claims(claims)) => {
                let read = |bytes: &Vec<u8>| usable(bytes);
                let all: Option<BTreeSet<_>> = claims.addresses.iter().map(read).collect();
                let all = all.filter(|it| it.len() <= MAX_PODS);
                let all = all.ok_or_else(|| invalid("too many or invalid addresses of pods"))?;
                self.context.pods.lock().claim(snid, id, all);
            }
            Some(pod_report::Body::Table(table)) => {
                let read = |pod: &PodAddress| Some((usable(&pod.address)?, pod.snid));
                let part = table.addresses.iter().filter_map(read).collect();
                self.context.pods.lock().witness(snid, part);
            }
            Some(pod_report::Body::Loaded(_)) => {
                if let Some(version) = self.sent.take() {
                    self.loaded = version;
                    self.context.pods.lock().loaded(snid, id, version);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Sends these changes with all that wait behind them, or the whole directory.
    async fn send_changes(&mut self, first: Broadcast) -> Result<(), Status> {
        let queue = &mut self.subscription.changes;
        let mut merged = first.map(|(version, it)| (version, PodChanges::clone(&it)));
        while let Some((version, all)) = &mut merged {
            match queue.try_recv() {
                Ok(Some((next, changes))) => {
                    all.cleared.extend(&changes.cleared);
                    all.addresses.extend_from_slice(&changes.addresses);
                    *version = next;
                }
                Ok(None) | Err(TryRecvError::Lagged(_)) => merged = None,
                Err(_) => break,
            }
        }
        let whole = || {
            let mut directory = self.context.pods.lock();
            *queue = queue.resubscribe();
            directory.snapshot(self.snid)
        };
        let Some((version, changes)) = merged.or_else(whole) else {
            return Ok(());
        };
        self.sent = Some(version);
        self.send(pod_update::Body::Changes(changes)).await
    }

    async fn send(&mut self, body: pod_update::Body) -> Result<(), Status> {
        self.check()?;
        self.updates
            .send(Ok(body.into()))
            .await
            .map_err(|_| ended())
    }
}
