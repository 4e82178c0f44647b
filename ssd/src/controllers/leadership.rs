//! Restricts work to the leader: only it serves managers and administrators, and runs the controllers.

use std::future::Future;
use std::time::Duration;

use tokio::sync::watch;
use tonic::Status;

use crate::distribution::context::Context;
use crate::store::Standing;

/// How often managers that have come between are sent on.
const LOOK: Duration = Duration::from_secs(1);

/// Refuses a caller if this server does not lead.
///
/// # Errors
/// UNAVAILABLE, and the one that does lead is named.
pub fn require(standing: &watch::Receiver<Standing>) -> Result<(), Status> {
    match &*standing.borrow() {
        Standing::Leads => Ok(()),
        Standing::Follows(Some(leader)) => Err(Status::unavailable(format!(
            "this server is not the leader; the leader is {leader}"
        ))),
        Standing::Follows(None) => Err(Status::unavailable(
            "this server is not the leader, and no leader is known",
        )),
        Standing::Failed => Err(Status::unavailable("this server's store has failed")),
    }
}

/// Does something as long as this server leads, and begins again when it does again.
pub async fn while_leading<F: Future<Output = ()>>(
    mut standing: watch::Receiver<Standing>,
    work: impl Fn() -> F,
) {
    loop {
        let leads = standing.wait_for(|standing| *standing == Standing::Leads);
        if leads.await.is_err() {
            return;
        }
        tokio::select! {
            () = work() => return,
            lost = standing.wait_for(|standing| *standing != Standing::Leads) => {
                if lost.is_err() {
                    return;
                }
            }
        }
    }
}

/// Sends the managers on when this server does not lead any more.
pub async fn send_on(context: Context) {
    let mut standing = context.store.standing();
    let mut led = false;
    loop {
        let now = standing.borrow_and_update().clone();
        let leads = now == Standing::Leads;
        if leads && !led {
            tracing::info!("this server is now the leader");
        }
        if !leads {
            if led {
                tracing::warn!("this server is no longer the leader");
            }
            context.hub.close();
        }
        led = leads;
        tokio::select! {
            changed = standing.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(LOOK), if !leads => {}
        }
    }
}
