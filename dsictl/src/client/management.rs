// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Takes the management ScID (1) on a node that runs DSI, so that no policy can cut off the connection to the server.

use dsi_engine::ScId;
use dsi_netlink::{Netlink, NetlinkError};

/// The process's zone and node before it took the management ScID.
#[derive(Clone, Copy, Debug, Default)]
pub struct Place {
    /// The process's ScID; `None` if no module reports it.
    pub scid: Option<u32>,
    /// The node's SnID; `None` if no module reports it, or the node is not enrolled.
    pub snid: Option<u32>,
    /// The UUID of the node's cluster.
    pub cluster: Option<[u8; 16]>,
}

/// Whether connections to the server are exempt from the policy.
#[derive(Debug)]
pub enum Management {
    /// The module is not loaded, or this process has the management ScID: no policy blocks its connections.
    Ready,
    /// The module is loaded and did not grant the management ScID: the policy may refuse the connection.
    Without(NetlinkError),
}

/// Takes the management ScID if the module is loaded. Call it before the process opens its first socket.
pub fn assume() -> (Management, Place) {
    let mut place = Place::default();
    let taken = Netlink::open().and_then(|mut module| {
        place.scid = module.task_get(None).ok().map(|task| task.scid);
        if let Ok(status) = module.status() {
            place.snid = Some(status.snid).filter(|snid| *snid != 0);
            place.cluster = status.cluster;
        }
        module.task_set(None, ScId::MANAGEMENT.0)
    });
    let management = match taken {
        Ok(()) | Err(NetlinkError::ModuleNotLoaded) => Management::Ready,
        Err(error) => Management::Without(error),
    };
    (management, place)
}
