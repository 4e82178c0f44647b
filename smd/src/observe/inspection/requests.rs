//! Runs the requests of one connection, and sends their replies as fast as the server acknowledges them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dsi_api::inspection::{MAX_REQUESTS, WINDOW};
use dsi_api::v1::{
    self, FromManager, from_manager, inspection_reply as reply, inspection_request::Body,
};
use dsi_node::inspection::{Inspect, processes_and_containers, sockets};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{AbortHandle, spawn_blocking};
use tokio::time::timeout;

use crate::observe::inspection::{InspectError, Inspector, PART, capture};

/// The most inspection replies that wait for the server's acknowledgements. This absorbs a burst of about 4 MiB of
/// captured packets.
const QUEUE: usize = 64;

/// The most bytes of a process's command line that are sent to the server.
const MAX_COMMAND: usize = 4096;

/// How long a capture waits for the previous one, which may have been stopped a moment ago.
const HANDOVER: Duration = Duration::from_secs(3);

/// The open requests of a connection. Dropping it stops them.
#[derive(Default)]
pub(crate) struct Requests(HashMap<u64, Open>);

struct Open {
    task: AbortHandle,
    /// One permit for each reply that may be sent.
    window: Arc<Semaphore>,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Requests {
    /// Takes a message from the server, without waiting.
    pub(crate) fn take(
        &mut self,
        v1::InspectionRequest { id, body }: v1::InspectionRequest,
        inspector: &Inspector,
        server: &mpsc::Sender<FromManager>,
    ) {
        self.0.retain(|_, open| !open.task.is_finished());
        match body {
            Some(Body::Stop(_)) => drop(self.0.remove(&id)),
            Some(Body::Acknowledge(_)) => {
                if let Some(open) = self.0.get(&id) {
                    open.window.add_permits(1);
                }
            }
            // The server keeps at most `MAX_REQUESTS` requests open. Twice as many are allowed here, because the server
            // may see a request end before its task has ended.
            _ if self.0.len() >= 2 * MAX_REQUESTS => {
                tracing::warn!("ignored an inspection request, because too many are open");
            }
            body => {
                let window = Arc::new(Semaphore::new(WINDOW));
                let replies = Replies {
                    id,
                    window: window.clone(),
                    server: server.clone(),
                };
                let task = tokio::spawn(replies.answer(inspector.clone(), body)).abort_handle();
                self.0.insert(id, Open { task, window });
            }
        }
    }
}

/// Where the replies to one request go.
struct Replies {
    id: u64,
    window: Arc<Semaphore>,
    server: mpsc::Sender<FromManager>,
}

impl Replies {
    async fn answer(self, inspector: Inspector, request: Option<Body>) {
        let result = match request {
            Some(Body::AwaitLevels(_)) => inspector.levels.apply().await,
            Some(Body::Processes(_)) => self.stream(&inspector, send_processes).await,
            Some(Body::Sockets(_)) => self.stream(&inspector, send_sockets).await,
            Some(Body::Capture(request)) => self.capture(&inspector, request).await,
            _ => Err(InspectError::Unknown),
        };
        self.send(v1::InspectionReply {
            last: true,
            error: result.err().map(|it| it.to_string()).unwrap_or_default(),
            ..v1::InspectionReply::default()
        })
        .await;
    }

    async fn capture(
        &self,
        inspector: &Inspector,
        request: v1::StartCapture,
    ) -> Result<(), InspectError> {
        let capture_permit = timeout(HANDOVER, inspector.capturing.clone().acquire_owned()).await;
        let capture_permit = capture_permit.map_err(|_| InspectError::Capturing)?;
        self.stream(inspector, move |module, replies| {
            let _capture_permit = capture_permit;
            capture::run(module, &request, replies)
        })
        .await
    }

    /// Runs `work` on a blocking thread, and sends what it queues. The queue closes when the request is stopped.
    async fn stream(
        &self,
        inspector: &Inspector,
        work: impl FnOnce(&mut dyn Inspect, &Queue) -> Result<(), InspectError> + Send + 'static,
    ) -> Result<(), InspectError> {
        let (queue, mut queued) = mpsc::channel(QUEUE);
        let access = inspector.access.clone();
        let working = spawn_blocking(move || work(&mut *access.inspect()?, &queue));
        while let Some(body) = queued.recv().await {
            self.send(v1::InspectionReply {
                body: Some(body),
                ..v1::InspectionReply::default()
            })
            .await;
        }
        working.await.unwrap_or(Err(InspectError::Crashed))
    }

    async fn send(&self, reply: v1::InspectionReply) {
        if let Ok(permit) = self.window.acquire().await {
            permit.forget();
        }
        let id = self.id;
        let body = from_manager::Body::Inspection(v1::InspectionReply { id, ..reply });
        // The send fails only if the connection has closed, and then this task is about to be dropped.
        let _ = self.server.send(FromManager { body: Some(body) }).await;
    }
}

type Queue = mpsc::Sender<reply::Body>;

fn send_processes(module: &mut dyn Inspect, queue: &Queue) -> Result<(), InspectError> {
    let mut processes = processes_and_containers(module)?;
    for v1::ProcessContext { command, .. } in &mut processes {
        if let Some(end) = (MAX_COMMAND..command.len()).find(|at| command.is_char_boundary(*at)) {
            command.replace_range(end.., "…");
        }
    }
    send_in_parts(processes, queue, |processes| {
        reply::Body::Processes(v1::ProcessList { processes })
    });
    Ok(())
}

fn send_sockets(module: &mut dyn Inspect, queue: &Queue) -> Result<(), InspectError> {
    send_in_parts(sockets(module)?, queue, |sockets| {
        reply::Body::Sockets(v1::SocketList { sockets })
    });
    Ok(())
}

fn send_in_parts<T: prost::Message>(all: Vec<T>, queue: &Queue, body: fn(Vec<T>) -> reply::Body) {
    let mut rest = all.into_iter().peekable();
    while rest.peek().is_some() {
        let (mut part, mut bytes) = (Vec::new(), 0);
        while let Some(entry) = rest.next_if(|_| bytes < PART) {
            bytes += entry.encoded_len();
            part.push(entry);
        }
        if queue.blocking_send(body(part)).is_err() {
            return;
        }
    }
}
