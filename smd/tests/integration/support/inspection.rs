//! The module's inspection commands without a module. dsictl's tests use this too.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use dsi_netlink::{CapturedPacket, Level, NetlinkError, SocketEntry, TaskEntry};
use dsi_node::inspection::{Inspect, Packets};

#[derive(Default)]
pub struct Contents {
    /// Whether the module refuses all commands but the list of tasks.
    pub refuses: bool,
    pub tasks: Vec<TaskEntry>,
    pub sockets: Vec<SocketEntry>,
    pub levels: Option<(Level, Vec<(u32, Level)>)>,
    /// The ScID and snap length of the running capture.
    pub capture: Option<(u32, u32)>,
    /// What a capture reads next, and what it has lost.
    pub packets: VecDeque<CapturedPacket>,
    pub lost: u64,
}

/// Clones are the same module.
#[derive(Clone, Default)]
pub struct FakeInspection(Arc<Mutex<Contents>>);

impl FakeInspection {
    pub fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap()
    }

    fn accepting(&self) -> Result<MutexGuard<'_, Contents>, NetlinkError> {
        let contents = Some(self.lock()).filter(|contents| !contents.refuses);
        contents.ok_or(NetlinkError::Refused {
            operation: "inspection",
            errno: rustix::io::Errno::NOMEM.raw_os_error(),
            message: None,
        })
    }
}

impl Inspect for FakeInspection {
    fn tasks(&mut self) -> Result<Vec<TaskEntry>, NetlinkError> {
        Ok(self.lock().tasks.clone())
    }

    fn sockets(&mut self) -> Result<Vec<SocketEntry>, NetlinkError> {
        Ok(self.accepting()?.sockets.clone())
    }

    fn set_levels(&mut self, level: Level, zones: &[(u32, Level)]) -> Result<(), NetlinkError> {
        self.accepting()?.levels = Some((level, zones.to_vec()));
        Ok(())
    }

    fn capture(&mut self, scid: u32, snap_length: u32) -> Result<Box<dyn Packets>, NetlinkError> {
        let previous = self.accepting()?.capture.replace((scid, snap_length));
        assert_eq!(previous, None, "a module has one capture");
        Ok(Box::new(Capture(self.clone())))
    }
}

struct Capture(FakeInspection);

impl Packets for Capture {
    fn receive(&mut self, timeout: Duration) -> Result<Option<CapturedPacket>, NetlinkError> {
        let packet = self.0.lock().packets.pop_front();
        if packet.is_none() {
            std::thread::sleep(timeout);
        }
        Ok(packet)
    }

    fn lost(&mut self) -> Result<u64, NetlinkError> {
        Ok(self.0.lock().lost)
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        self.0.lock().capture = None;
    }
}
