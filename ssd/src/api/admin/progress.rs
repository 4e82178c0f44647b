//! Streams the progress of a change to the client, until the nodes have it.

use std::pin::Pin;
use std::time::{Duration, Instant};

use tokio::sync::{broadcast, mpsc};
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use super::service::AdminService;
use crate::context::Context;
use crate::state::SnId;
use crate::store::Standing;

/// The minimum pause between progress reports. A report names all nodes, so one report per node would be quadratic.
const BETWEEN_REPORTS: Duration = Duration::from_millis(20);

/// The maximum pause. A report that the scheduler interrupted seems expensive, and must not delay the next for long.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// The response of a streaming call.
pub(super) type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl AdminService {
    /// Streams the progress of the stored change `what`. If the server stops, or stops leading, the error says
    /// that the change is stored.
    pub(super) fn follow<T, F>(
        &self,
        what: &'static str,
        report: impl FnOnce(Context, mpsc::Sender<Result<T, Status>>) -> F,
    ) -> Response<ResponseStream<T>>
    where
        T: Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        self.stream(format!("{what} has been stored"), report)
    }

    /// Streams what `report` sends. If the server stops, or stops leading, the client gets `advice` with the error.
    pub(super) fn stream<T, F>(
        &self,
        advice: String,
        report: impl FnOnce(Context, mpsc::Sender<Result<T, Status>>) -> F,
    ) -> Response<ResponseStream<T>>
    where
        T: Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let ((answers, answered), (reports, mut reported)) = (mpsc::channel(16), mpsc::channel(1));
        let (shutdown, mut standing) = (self.shutdown.clone(), self.context.store.standing());
        let reporting = tokio::spawn(report(self.context.clone(), reports));
        tokio::spawn(async move {
            let why = loop {
                tokio::select! {
                    // Both disconnect the managers. A report made after that would count them as offline, and be finished.
                    biased;
                    () = shutdown.cancelled() => break "is shutting down",
                    true = async { standing.wait_for(|it| *it != Standing::Leads).await.is_ok() } => break "is no longer the leader",
                    () = answers.closed() => return,
                    report = reported.recv() => match report {
                        Some(report) => drop(answers.send(report).await),
                        None => return,
                    },
                }
            };
            reporting.abort();
            // The client may have disconnected already.
            let _ = answers
                .send(Err(Status::unavailable(format!(
                    "the server {why}; {advice}"
                ))))
                .await;
        });
        Response::new(Box::pin(ReceiverStream::new(answered)))
    }
}

/// The names of the nodes outside quarantine that the predicate `is` selects, in three lists: those whose kernels have
/// this node map version, those that are connected but lack it, and those that are offline.
pub(super) fn having(
    context: &Context,
    node_map_version: u64,
    is: impl Fn(SnId) -> bool,
) -> [Vec<String>; 3] {
    let connected = context.managers.connected();
    let [mut done, mut waiting, mut away] = [const { Vec::new() }; 3];
    let state = context.store.state();
    for member in state.admitted().filter(|node| is(node.snid)) {
        let list = match connected.get(&member.snid) {
            Some(report) if report.node_map_version >= node_map_version => &mut done,
            Some(_) => &mut waiting,
            None => &mut away,
        };
        list.push(member.name.clone());
    }
    [done, waiting, away]
}

/// Streams the progress of a change whenever a node's report alters it, until the change is done.
pub(super) async fn report<P: Clone + PartialEq>(
    how_far: impl Fn() -> P,
    is_done: impl Fn(&P) -> bool,
    mut changes: broadcast::Receiver<SnId>,
    answers: mpsc::Sender<Result<P, Status>>,
) {
    let mut last_sent = None;
    loop {
        // Discard the queued notifications: the report below covers them.
        changes = changes.resubscribe();
        let began = Instant::now();
        let progress = how_far();
        // In a large cluster a progress report is expensive, so pause in proportion to the time that it took.
        let pause = 20 * began.elapsed();
        let done = is_done(&progress);
        if last_sent.as_ref() != Some(&progress) {
            last_sent = Some(progress.clone());
            if answers.send(Ok(progress)).await.is_err() {
                return;
            }
        }
        if done {
            return;
        }
        tokio::time::sleep(pause.clamp(BETWEEN_REPORTS, LONGEST_PAUSE)).await;
        tokio::select! {
            changed = changes.recv() => if let Err(broadcast::error::RecvError::Closed) = changed { return },
            () = answers.closed() => return,
        }
    }
}
