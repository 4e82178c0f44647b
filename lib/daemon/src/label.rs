//! The ScID of a management process: 1, so that no policy can cut it off.

use std::time::Duration;

use dsi_netlink::{Netlink, NetlinkError};
use tokio_util::sync::CancellationToken;

/// The ScID of DSI's own management processes.
pub const MANAGEMENT: u32 = 1;

/// How often a running daemon checks that it still has its ScID, because the module may be loaded or reloaded at any time.
const INTERVAL: Duration = Duration::from_secs(5);

/// Gives this process the management ScID, and returns whether it had another one. Call this before the first socket
/// is opened and before other threads run. It does nothing if the module is not loaded.
///
/// # Errors
/// The module is loaded, but rejects the request.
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

/// Claims the ScID again if the module is loaded after the daemon has started, and then cancels `run` so that the
/// daemon restarts. Sockets that are older than the module are in the default zone, and a policy may cut them off.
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
