//! Passes inspection requests and audit levels to the managers, and their replies to the client.
//!
//! A manager sends at most [`WINDOW`] replies to a request before the server acknowledges one. A slow client therefore
//! slows down only its own request, and the session never waits for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dsi_api::inspection::{MAX_REQUESTS, WINDOW};
use dsi_api::v1::{self, inspection_reply, inspection_request::Body, to_manager};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tonic::Status;

use super::encode::Encoded;
use super::registry::one_line;
use crate::state::SnId;
use crate::store::Store;

/// The maximum length of the error text that is kept from a manager's inspection reply.
const MAX_ERROR: usize = 300;

/// Why a node does not answer an inspection request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InspectError {
    /// The node is not connected, or has disconnected.
    #[error("it is offline")]
    Offline,
    /// The node has the maximum number of open inspection requests.
    #[error("it is busy with other requests; try again")]
    Busy,
    /// The manager's reply does not fit the inspection request.
    #[error("its manager sent an invalid reply")]
    Invalid,
    /// The manager reports an error.
    #[error("{0}")]
    Failed(String),
}

/// An inspection request is boxed, because each session's channel allocates room for 32 of them.
type Request = Box<v1::InspectionRequest>;

/// The connected managers' open inspection requests.
#[derive(Default)]
pub struct Inspections {
    links: Mutex<BTreeMap<SnId, Arc<Link>>>,
    serial: AtomicU64,
}

/// One session's open inspection requests.
struct Link {
    requests: mpsc::Sender<Request>,
    open: Mutex<BTreeMap<u64, mpsc::Sender<v1::InspectionReply>>>,
}

impl Inspections {
    /// Registers a manager's session. Returns where its replies go, and the requests for [`send`].
    pub fn connect(self: &Arc<Self>, snid: SnId) -> (Replies, mpsc::Receiver<Request>) {
        let (requests, to_send) = mpsc::channel(MAX_REQUESTS * (WINDOW + 2));
        let link = Arc::new(Link {
            requests,
            open: Mutex::default(),
        });
        self.links.lock().insert(snid, link.clone());
        let replies = Replies {
            inspections: self.clone(),
            snid,
            link,
        };
        (replies, to_send)
    }

    /// Whether a node's manager is connected.
    pub fn check(&self, snid: SnId) -> Result<(), InspectError> {
        self.links
            .lock()
            .get(&snid)
            .map(drop)
            .ok_or(InspectError::Offline)
    }

    /// Sends an inspection request to a node's manager.
    pub fn request(&self, snid: SnId, body: Body) -> Result<OpenRequest, InspectError> {
        // Hold the lock to the end, so that a session that is closing sees this request.
        let links = self.links.lock();
        let link = links.get(&snid).ok_or(InspectError::Offline)?;
        let mut open = link.open.lock();
        if open.len() >= MAX_REQUESTS {
            return Err(InspectError::Busy);
        }
        let id = self.serial.fetch_add(1, Ordering::Relaxed) + 1;
        let stop = link.requests.clone().try_reserve_owned();
        let stop = stop.map_err(|_| InspectError::Busy)?;
        let sent = link.requests.try_send(message(id, body));
        sent.map_err(|_| InspectError::Busy)?;
        let (sender, replies) = mpsc::channel(WINDOW);
        open.insert(id, sender);
        Ok(OpenRequest {
            link: link.clone(),
            id,
            replies,
            stop: Some(stop),
            owes_acknowledgement: false,
        })
    }
}

fn message(id: u64, body: Body) -> Request {
    let body = Some(body);
    Box::new(v1::InspectionRequest { id, body })
}

/// Takes the inspection replies of one manager's session. Dropping it fails the session's open requests.
pub struct Replies {
    inspections: Arc<Inspections>,
    snid: SnId,
    link: Arc<Link>,
}

impl Replies {
    /// Passes a manager's reply on to the client, without waiting. Returns false if the manager has sent more than
    /// [`WINDOW`] unacknowledged replies.
    pub fn take(&self, reply: v1::InspectionReply) -> bool {
        // Ignore a reply to a request that has ended: the manager may have sent it before it got the message to stop.
        let open = self.link.open.lock();
        let sent = open.get(&reply.id).map(|to| to.try_send(reply).is_ok());
        sent.unwrap_or(true)
    }
}

impl Drop for Replies {
    fn drop(&mut self) {
        let mut links = self.inspections.links.lock();
        let current = links.get(&self.snid);
        if current.is_some_and(|link| Arc::ptr_eq(link, &self.link)) {
            links.remove(&self.snid);
        }
        self.link.open.lock().clear();
    }
}

/// An inspection request that a manager is answering. Dropping it stops the manager's work.
pub struct OpenRequest {
    link: Arc<Link>,
    id: u64,
    replies: mpsc::Receiver<v1::InspectionReply>,
    /// A reserved queue slot for the message that tells the manager to stop; `None` after the last reply.
    stop: Option<mpsc::OwnedPermit<Request>>,
    owes_acknowledgement: bool,
}

impl OpenRequest {
    /// Acknowledges the manager's previous reply and returns the next; none after the last.
    pub async fn next(&mut self) -> Result<Option<inspection_reply::Body>, InspectError> {
        if self.stop.is_none() {
            return Ok(None);
        }
        if self.owes_acknowledgement {
            let acknowledge = message(self.id, Body::Acknowledge(true));
            // A closed session is detected below, after the replies that it has delivered.
            let _ = self.link.requests.send(acknowledge).await;
            self.owes_acknowledgement = false;
        }
        let reply = self.replies.recv().await.ok_or(InspectError::Offline)?;
        self.owes_acknowledgement = true;
        if reply.last {
            self.stop = None;
        }
        if !reply.error.is_empty() {
            return Err(InspectError::Failed(one_line(&reply.error, MAX_ERROR)));
        }
        match reply.body {
            None if !reply.last => Err(InspectError::Invalid),
            body => Ok(body),
        }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.link.open.lock().remove(&self.id);
        if let Some(stop) = self.stop.take() {
            stop.send(message(self.id, Body::Stop(true)));
        }
    }
}

/// Sends a manager its audit levels whenever they change, and its inspection requests. A request never overtakes a
/// change of levels.
pub async fn send(
    store: &dyn Store,
    snid: SnId,
    mut requests: mpsc::Receiver<Request>,
    outgoing: &mpsc::Sender<Result<Encoded, Status>>,
) {
    let mut news = store.news();
    let (mut sent, mut request) = (None, None);
    loop {
        news.mark_unchanged();
        let levels = store.state().audit_levels_of(snid);
        let changed = (sent.as_ref() != Some(&levels)).then(|| sent.insert(levels).clone());
        let changed = changed.map(to_manager::Body::AuditLevels);
        let next = request.take().map(to_manager::Body::Inspection);
        for body in changed.into_iter().chain(next) {
            if outgoing.send(Ok(Encoded::message(body))).await.is_err() {
                return;
            }
        }
        tokio::select! {
            changed = news.changed() => if changed.is_err() { return },
            Some(next) = requests.recv() => request = Some(*next),
        }
    }
}
