//! The module's commands that inspection uses, for which tests substitute a fake, and the lists that they give.

mod lists;

use std::time::Duration;

use dsi_netlink::{Capture, CapturedPacket, Level, Netlink, NetlinkError, SocketEntry, TaskEntry};

pub use self::lists::{processes, processes_and_containers, sockets};

/// An open connection to the module. Calls block.
pub trait Inspect: Send {
    /// The processes outside the default zone.
    fn tasks(&mut self) -> Result<Vec<TaskEntry>, NetlinkError>;
    /// The TCP, UDP and SCTP sockets.
    fn sockets(&mut self) -> Result<Vec<SocketEntry>, NetlinkError>;
    /// Sets which flows are recorded.
    fn set_levels(&mut self, level: Level, zones: &[(u32, Level)]) -> Result<(), NetlinkError>;
    /// Starts to capture a zone's packets.
    fn capture(&mut self, scid: u32, snap_length: u32) -> Result<Box<dyn Packets>, NetlinkError>;
}

/// A running capture. Dropping it ends the capture.
pub trait Packets: Send {
    /// The next packet; none if there was none in time.
    fn receive(&mut self, timeout: Duration) -> Result<Option<CapturedPacket>, NetlinkError>;
    /// The packets that the module has lost since the start. Fails once the module is unloaded.
    fn lost(&mut self) -> Result<u64, NetlinkError>;
}

impl Inspect for Netlink {
    fn tasks(&mut self) -> Result<Vec<TaskEntry>, NetlinkError> {
        self.task_list()
    }

    fn sockets(&mut self) -> Result<Vec<SocketEntry>, NetlinkError> {
        self.socket_list()
    }

    fn set_levels(&mut self, level: Level, zones: &[(u32, Level)]) -> Result<(), NetlinkError> {
        self.levels_set(level, zones)
    }

    fn capture(&mut self, scid: u32, snap_length: u32) -> Result<Box<dyn Packets>, NetlinkError> {
        Ok(Box::new(Netlink::capture(scid, snap_length)?))
    }
}

impl Packets for Capture {
    fn receive(&mut self, timeout: Duration) -> Result<Option<CapturedPacket>, NetlinkError> {
        Capture::receive(self, timeout)
    }

    fn lost(&mut self) -> Result<u64, NetlinkError> {
        Capture::lost(self)
    }
}
