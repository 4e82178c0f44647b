// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The connection to the leader. It gives every changing request an id, and sends it again if the response is lost.
//! The servers carry out a request only once, so the response is the true outcome.

use std::{
    future::poll_fn,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use dsi_api::roles::{self, Role};
use dsi_transport::{
    servers::{self, Leader},
    tls::ClientCredentials,
};
use http_body_util::{BodyExt as _, Full};
use tokio::time::{Instant, sleep};
use tonic::{
    Code, Status,
    body::Body,
    codegen::{BoxFuture, Service, http},
    metadata::MetadataValue,
};
use uuid::Uuid;

/// The most times that one request is sent to the leader.
pub(super) const ATTEMPTS: usize = 5;

/// How long to look for a leader before each further attempt. A single server may be restarting.
const SEARCH: Duration = Duration::from_secs(30);

/// The pause between searches for a leader grows in steps of this length.
const PAUSE: Duration = Duration::from_millis(100);

/// When a response takes longer than this, the other servers are asked whether one of them is now the leader.
const SUSPICION: Duration = Duration::from_millis(500);

/// The methods whose response is a stream. Any other response counts as lost unless all of it arrives.
const STREAMS: [&str; 18] = [
    "ApplyPolicy",
    "BackUp",
    "Capture",
    "ChangeAddresses",
    "ChangeNetwork",
    "ChangeSigners",
    "CheckPaths",
    "FollowFlows",
    "QuarantineZones",
    "ReadAudit",
    "ReadJournal",
    "RemoveNode",
    "RestoreZones",
    "RotateKeys",
    "SetPhase",
    "SetQuarantine",
    "TailAudit",
    "TakePolicyBack",
];

/// Marks an error that occurred although the servers have stored the requested change, or may have.
const INTERRUPTED: &str = "dsi-interrupted";

type Request = http::Request<Body>;
type Response = http::Response<Body>;

/// A connection that moves to the new leader when it repeats a request. Its clones move with it.
#[derive(Clone)]
pub struct Connection {
    leader: Arc<Mutex<Leader>>,
    credentials: Arc<ClientCredentials>,
}

impl Connection {
    /// Creates a connection to the current leader.
    pub fn new(leader: Leader, credentials: ClientCredentials) -> Self {
        Self {
            leader: Arc::new(Mutex::new(leader)),
            credentials: Arc::new(credentials),
        }
    }

    fn leader(&self) -> MutexGuard<'_, Leader> {
        self.leader.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the leader carries out a request only once, however often it is sent with its id.
    pub fn takes_request_ids(&self) -> bool {
        self.leader().takes_request_ids
    }

    /// Sends a request once. Every failure of the connection has the code `Unavailable`, also in the middle of a stream.
    async fn send(self, request: Request) -> Result<Response, Status> {
        let is_stream = STREAMS.contains(&method(&request));
        let mut channel = self.leader().channel.clone();
        let sent = async {
            poll_fn(|context| channel.poll_ready(context)).await?;
            channel.call(request).await
        };
        let response = sent.await;
        let response = response.map_err(|error| lost(Status::from_error(error.into())))?;
        let (head, body) = response.into_parts();
        let body = if is_stream {
            Body::new(body.map_err(lost))
        } else {
            Body::new(body.collect().await.map_err(lost)?)
        };
        Ok(Response::from_parts(head, body))
    }

    /// Like [`Self::send`], but gives up when another server has become the leader.
    async fn send_while_leading(&self, request: Request) -> Result<Response, Status> {
        let successor = self.leader().successor(self.credentials.clone());
        let replaced = async {
            sleep(SUSPICION).await;
            let successor = successor.await;
            // Waits briefly for the old leader's response, which comes at about this time if it has removed itself.
            sleep(PAUSE).await;
            successor
        };
        tokio::select! {
            biased;
            response = self.clone().send(request) => response,
            successor = replaced => {
                *self.leader() = successor;
                Err(Status::unavailable("another server has become the leader"))
            }
        }
    }

    /// Sends a request that changes nothing, and sends it again if the leader is lost or has stepped down.
    async fn read(self, request: Request) -> Result<Response, Status> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let mut attempt = 1;
        loop {
            let request = Request::from_parts(head.clone(), Body::new(Full::new(body.clone())));
            let result = self.send_while_leading(request).await;
            let is_answered = result.as_ref().is_ok_and(|response| {
                let status = Status::from_header_map(response.headers());
                status.is_none_or(|it| it.code() != Code::Unavailable)
            });
            let gives_up = attempt == ATTEMPTS || !self.leader().has_others();
            if is_answered || gives_up || !self.reconnect().await {
                return result;
            }
            attempt += 1;
        }
    }

    /// Sends a request that changes the cluster. With `repeats`, the request gets an ID and may be sent again.
    async fn change(self, request: Request, repeats: bool) -> Result<Response, Status> {
        let (mut head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        if repeats {
            let id = Uuid::new_v4().to_string().parse();
            (head.headers.entry(dsi_api::REQUEST_ID)).or_insert(id.expect("a UUID is ASCII"));
        }
        let mut attempt = 1;
        loop {
            let request = Request::from_parts(head.clone(), Body::new(Full::new(body.clone())));
            let sent = match repeats {
                true => self.send_while_leading(request).await,
                false => self.clone().send(request).await,
            };
            let error = match sent {
                Ok(response) => match Status::from_header_map(response.headers()) {
                    Some(status) if repeats && status.code() == Code::Unavailable => status,
                    Some(_) => return Ok(response),
                    // A server sends the headers of a successful response only after it has committed the change.
                    None => return Ok(response.map(|body| Body::new(body.map_err(stored)))),
                },
                Err(status) => status,
            };
            let found = repeats && attempt < ATTEMPTS && self.reconnect().await;
            if !found || !self.leader().takes_request_ids {
                let what = "lost contact with the leader, so the change may or may not be stored";
                return Err(interrupted(what, &error));
            }
            attempt += 1;
        }
    }

    /// Finds the leader again. Returns whether there is one.
    pub async fn reconnect(&self) -> bool {
        let known = self.leader().servers.clone();
        let until = Instant::now() + SEARCH;
        let mut attempt = 0;
        while Instant::now() < until {
            sleep(PAUSE * attempt.min(5)).await;
            attempt += 1;
            if let Ok(leader) = servers::connect_promptly(&known, &self.credentials).await {
                *self.leader() = leader;
                return true;
            }
        }
        false
    }
}

impl Service<Request> for Connection {
    type Response = Response;
    type Error = Status;
    type Future = BoxFuture<Response, Status>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let method = method(&request);
        let role = roles::needed(method);
        if matches!(method, "BackUp" | "Capture") {
            return Box::pin(self.clone().send(request));
        }
        if role == Some(Role::Read) {
            return Box::pin(self.clone().read(request));
        }
        // A submitted alarm is not in the servers' replicated state, so a repeated request would count it twice.
        let repeats = self.leader().takes_request_ids && role != Some(Role::Ids);
        Box::pin(self.clone().change(request, repeats))
    }
}

fn method(request: &Request) -> &str {
    request.uri().path().rsplit('/').next().unwrap_or_default()
}

fn lost(cause: Status) -> Status {
    Status::unavailable(cause.message())
}

fn stored(cause: Status) -> Status {
    interrupted(
        "the change is stored, but the connection was then lost",
        &cause,
    )
}

fn interrupted(what: &str, cause: &Status) -> Status {
    let mut status = Status::unavailable(format!("{what} (last error: {})", cause.message()));
    status
        .metadata_mut()
        .insert(INTERRUPTED, MetadataValue::from_static("1"));
    status
}

/// Whether the servers have stored the requested change, or may have, in spite of this error.
pub fn is_interrupted(status: &Status) -> bool {
    status.metadata().contains_key(INTERRUPTED)
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs};

    use super::*;

    #[test]
    fn list_of_streams_is_that_of_the_services() {
        let mut streams = BTreeSet::new();
        for file in fs::read_dir("../proto/dsi/v1").unwrap() {
            let text = fs::read_to_string(file.unwrap().path()).unwrap();
            let methods = text.lines().filter(|line| line.contains("returns (stream"));
            let names =
                methods.filter_map(|line| line.trim().strip_prefix("rpc ")?.split_once('('));
            streams.extend(names.map(|(name, _)| name.to_owned()));
        }
        streams.retain(|name| dsi_api::roles::needed(name).is_some());
        assert_eq!(Vec::from_iter(streams), STREAMS);
    }
}
