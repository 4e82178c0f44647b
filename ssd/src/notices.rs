//! What all managers are told alike, when they connect and when it changes. Made once for all of them.

use dsi_proto::v1::to_manager::Body;
use tokio::sync::{mpsc, watch};
use tonic::Status;

use crate::ca;
use crate::outgoing::Encoded;
use crate::store::Store;

/// The newest messages.
pub type Notices = watch::Receiver<Vec<Body>>;

/// Keeps them up to date.
pub async fn keep(store: &dyn Store, mut ca: ca::Current, notices: watch::Sender<Vec<Body>>) {
    let mut news = store.news();
    loop {
        let now = ca.borrow_and_update().clone();
        let mut bodies = Vec::new();
        if !store.state().roots().is_empty() {
            bodies.push(Body::Roots(now.roots()));
        }
        if *notices.borrow() != bodies {
            notices.send_replace(bodies);
        }
        tokio::select! {
            Ok(()) = ca.changed() => {}
            Ok(()) = news.changed() => {}
            else => return,
        }
    }
}

/// Sends them to one manager, until it or the server is gone.
pub async fn send(mut notices: Notices, outgoing: &mpsc::Sender<Result<Encoded, Status>>) {
    notices.mark_changed();
    while notices.changed().await.is_ok() {
        let bodies = notices.borrow_and_update().clone();
        for body in bodies {
            if outgoing.send(Ok(Encoded::message(body))).await.is_err() {
                return;
            }
        }
    }
}
