//! The inspection service: applies the audit levels, and answers the server's requests for processes, sockets and packets.
//!
//! It runs beside the state machine, on netlink sockets of its own, so it never delays a policy.

mod capture;
mod levels;
mod requests;

use std::sync::Arc;

use dsi_netlink::NetlinkError;
use tokio::sync::Semaphore;

use self::levels::Levels;
pub(crate) use self::requests::Requests;
use crate::kernel::KernelAccess;

/// An inspection reply is sent once it has this many bytes. Even with the entry that crosses this size, it stays well
/// below the server's message size limit.
const PART: usize = 64 << 10;

/// Why an inspection request fails.
#[derive(Debug, thiserror::Error)]
enum InspectError {
    #[error(transparent)]
    Module(#[from] NetlinkError),
    #[error("another capture is running on it")]
    Capturing,
    #[error("the capture exceeds its manager's limits")]
    Limits,
    #[error("its manager does not support the request; upgrade its dsi package")]
    Unknown,
    #[error("the request crashed; this is a bug in smd")]
    Crashed,
}

/// The state that all inspection requests share, across connections to servers.
#[derive(Clone)]
pub(crate) struct Inspector {
    access: Arc<dyn KernelAccess>,
    pub(crate) levels: Arc<Levels>,
    /// A lock that is held during a packet capture, because the module runs only one at a time.
    capturing: Arc<Semaphore>,
}

impl Inspector {
    pub(crate) fn new(access: Arc<dyn KernelAccess>) -> Self {
        Self {
            levels: Arc::new(Levels::new(access.clone())),
            access,
            capturing: Arc::new(Semaphore::new(1)),
        }
    }
}
