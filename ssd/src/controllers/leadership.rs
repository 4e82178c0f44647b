//! Restricts work to the leader: only it serves managers and administrators, and runs the controllers.

use std::future::Future;
use std::time::Duration;

use tokio::sync::watch;
use tonic::Status;

use crate::context::Context;
use crate::store::Standing;

/// How often a follower disconnects managers that connected just as it lost the leadership.
const DISCONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// Refuses a caller if this server is not the leader.
///
/// # Errors
/// UNAVAILABLE, with the leader's address if it is known.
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

/// Runs `work` while this server is the leader, and restarts it each time the server becomes the leader again.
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

/// Disconnects all managers while this server is not the leader, so that they reconnect to the leader.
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
            context.managers.close();
        }
        led = leads;
        tokio::select! {
            changed = standing.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(DISCONNECT_INTERVAL), if !leads => {}
        }
    }
}
