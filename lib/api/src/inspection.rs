//! The limits of inspection requests, which servers and managers both enforce.

use std::time::Duration;

pub use dsi_netlink::{MAX_SNAP_LENGTH, MAX_ZONE_LEVELS};

use crate::v1::CapturedPacket;

/// Replies to one request that a manager may have sent and the server has not acknowledged.
pub const WINDOW: usize = 4;

/// Requests that one manager works on at once.
pub const MAX_REQUESTS: usize = 8;

/// The longest capture.
pub const MAX_CAPTURE_DURATION: Duration = Duration::from_secs(60 * 60);

/// The largest capture.
pub const MAX_CAPTURE_BYTES: u64 = 4 << 30;

impl CapturedPacket {
    /// What it counts towards a capture's `max_bytes`: the size of its block in a pcapng file.
    pub fn stored_size(&self) -> u64 {
        44 + self.data.len().next_multiple_of(4) as u64
    }
}
