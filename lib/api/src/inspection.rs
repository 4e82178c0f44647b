//! The limits of inspection requests, which servers and managers both enforce.

use std::time::Duration;

pub use dsi_netlink::{MAX_SNAP_LENGTH, MAX_ZONE_LEVELS};

use crate::v1::CapturedPacket;

/// The maximum number of unacknowledged replies that a manager may send for one request.
pub const WINDOW: usize = 4;

/// The maximum number of requests that one manager handles at once.
pub const MAX_REQUESTS: usize = 8;

/// The maximum duration of a packet capture.
pub const MAX_CAPTURE_DURATION: Duration = Duration::from_secs(60 * 60);

/// The maximum size of a packet capture, in bytes.
pub const MAX_CAPTURE_BYTES: u64 = 4 << 30;

impl CapturedPacket {
    /// The bytes that the packet counts towards a capture's `max_bytes`: the size of its block in a pcapng file.
    pub fn stored_size(&self) -> u64 {
        44 + self.data.len().next_multiple_of(4) as u64
    }
}
