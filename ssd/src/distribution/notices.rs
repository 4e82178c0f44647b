//! Messages that are the same for all managers, sent when they connect and on every change. They are built once for all
//! managers.

use dsi_api::v1::to_manager::Body;
use dsi_api::v1::{ClusterDetails, Revocations, Servers};
use dsi_transport::tls::OwnCredentials;
use tokio::sync::{mpsc, watch};
use tonic::Status;

use super::encode::Encoded;
use super::snapshots::Placement;
use crate::identity::ca;
use crate::store::Store;

/// A receiver of the current notices, which are the messages that are the same for all managers.
pub type Notices = watch::Receiver<Vec<Body>>;

/// Rebuilds the messages that all managers share whenever the state, the CA or the snapshots' holders change.
pub(crate) async fn keep(
    store: &dyn Store,
    mut ca: ca::Current,
    mut placement: watch::Receiver<Placement>,
    notices: watch::Sender<Vec<Body>>,
) {
    let mut news = store.news();
    let mut revocations = None;
    loop {
        let now = ca.borrow_and_update().clone();
        let addresses = store
            .state()
            .servers()
            .addresses()
            .map(ToString::to_string)
            .collect();
        let mut bodies = vec![Body::Servers(Servers { addresses })];
        let roots = now.roots(store.state().roots());
        if !roots.ca_der.is_empty() {
            bodies.push(Body::Roots(roots));
        }
        let holders = placement.borrow_and_update().holders.clone();
        revoke(store, &placement, &now.credentials.own, &mut revocations);
        bodies.extend(revocations.clone().map(Body::Revocations));
        if *notices.borrow() != bodies {
            notices.send_replace(bodies);
        }
        tokio::select! {
            Ok(()) = ca.changed() => {}
            Ok(()) = news.changed() => {}
            Ok(_) = placement.wait_for(|placement| placement.holders != holders) => {}
            else => return,
        }
    }
}

/// Signs the list of revoked nodes again if it, its details or the server's certificate have changed.
fn revoke(
    store: &dyn Store,
    placement: &watch::Receiver<Placement>,
    server: &OwnCredentials,
    signed: &mut Option<Revocations>,
) {
    let (version, snids, details) = {
        let state = store.state();
        let credentials = state.credentials().into_iter();
        let details = ClusterDetails {
            restored: state.restored(),
            servers: state
                .servers()
                .addresses()
                .map(ToString::to_string)
                .collect(),
            holders: placement.borrow().described_holders(&state),
            journal_entry: state.journal().number,
            credentials: credentials.map(|listed| listed.fingerprint).collect(),
            grant: state.recovery().grant.clone(),
            quarantine: state.zone_quarantines().message(),
        };
        (state.node_map_version(), state.revoked(), details)
    };
    let is_known = signed.as_ref().is_some_and(|signed| {
        let known = ClusterDetails {
            journal_entry: details.journal_entry,
            ..signed.details()
        };
        signed.snids == snids
            && known == details
            && signed.certificate_der == server.certificate_der
    });
    if !is_known {
        match Revocations::sign(version, snids, &details, server) {
            Ok(revocations) => *signed = Some(revocations),
            Err(error) => {
                tracing::error!(%error, "failed to sign the revocation list that managers pass on")
            }
        }
    }
}

/// Sends the messages that all managers share to one manager, until it disconnects or the server stops.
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
