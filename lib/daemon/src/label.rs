//! The ScID of a management process: 1, so that no policy can cut it off.

use std::time::Duration;

use dsi_netlink::{Netlink, NetlinkError};
use tokio_util::sync::CancellationToken;

/// ScID of the management's own processes.
pub const MANAGEMENT: u32 = 1;

/// How often a running daemon makes sure that it still has its ScID: the module may come, go and come again.
const INTERVAL: Duration = Duration::from_secs(5);

/// Gives this process the management's ScID. To be called before the first socket is opened and before other
/// threads run; where the module is not loaded there is nothing to do. Tells whether the process had another one.
///
/// # Errors
/// The module is there, but refuses.
pub fn claim() -> Result<bool, NetlinkError> {
    let mut netlink = match Netlink::open() {
        Err(NetlinkError::ModuleNotLoaded) => return Ok(false),
        other => other?,
    };
    let other = netlink.task_get(None)?.scid != MANAGEMENT;
    if other {
        netlink.task_set(None, MANAGEMENT)?;
        tracing::info!(scid = MANAGEMENT, "switched to the management ScID");
    }
    Ok(other)
}

/// Claims the ScID again when the module was loaded after the daemon had begun, and ends `run`, which has to begin anew then:
/// sockets that are older than the module are the default zone's, and a policy may cut them off.
pub async fn keep(run: CancellationToken) {
    let mut refused = false;
    while run
        .run_until_cancelled(tokio::time::sleep(INTERVAL))
        .await
        .is_some()
    {
        let claimed = tokio::task::spawn_blocking(claim).await;
        match claimed {
            Ok(Err(error)) if !refused => {
                refused = true;
                tracing::warn!(%error, "cannot switch to the management ScID; a policy may block this process");
            }
            Ok(Ok(true)) => run.cancel(),
            Ok(Ok(false)) => refused = false,
            _ => {}
        }
    }
}
