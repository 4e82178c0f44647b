//! The scan's view of a node's processes. Tests replace the implementation.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::PathBuf;

use dsi_engine::ScId;
use dsi_netlink::NetlinkError;
use dsi_node::containers::Membership;
use dsi_node::processes::unit_of;

/// Why the processes cannot be inspected.
#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    /// The module does not report the processes' zones.
    #[error(transparent)]
    Module(#[from] NetlinkError),
    /// `/proc` cannot be read.
    #[error("cannot read /proc (smd needs CAP_SYS_PTRACE): {0}")]
    Proc(#[from] procfs::ProcError),
}

/// A running process.
#[derive(Clone, Debug)]
pub struct Process {
    /// The process ID.
    pub pid: u32,
    /// The parent's process ID.
    pub parent: u32,
    /// When the process started, in clock ticks since boot.
    pub started: u64,
    /// The process's short name, which it can choose.
    pub comm: String,
    /// Path of its cgroup in the unified hierarchy.
    pub cgroup: String,
    /// The process's real UID.
    pub user: u32,
    /// The process's current zone.
    pub zone: ScId,
    /// Whether a debugger is attached.
    pub traced: bool,
}

/// The oldest process of each unit, which for a service is its main process.
pub(super) fn oldest_by_unit(processes: &[Process]) -> BTreeMap<&str, &Process> {
    let mut youngest_first: Vec<_> = processes.iter().collect();
    youngest_first.sort_by_key(|it| std::cmp::Reverse((it.started, it.pid)));
    let mut oldest = BTreeMap::new();
    oldest.extend(
        youngest_first
            .into_iter()
            .map(|it| (unit_of(&it.cgroup), it)),
    );
    oldest
}

/// By network namespace, the inodes of the sockets that wait for clients, as far as one scan has read them.
#[derive(Default)]
pub struct Listeners(pub(super) HashMap<Vec<u8>, HashSet<u64>>);

/// The processes of a node. Tests replace it. Calls block.
pub trait Processes: Send {
    /// All processes except kernel threads, PID 1, zombies, the management and systemd's launcher.
    fn list(&mut self) -> Result<Vec<Process>, ScanError>;
    /// The file names by which a process may have been started.
    fn file_names(&self, process: &Process) -> Vec<Vec<u8>>;
    /// Whether a path leads to the program or script that a process runs.
    fn runs(&self, process: &Process, path: &[u8]) -> bool;
    /// The aliases of the node's units: each with the unit that it stands for.
    fn aliases(&self) -> Vec<(String, String)>;
    /// The container of a process.
    fn membership(&self, process: &Process) -> Membership;
    /// Whether a process that is [`Membership::Unmanaged`] is in a container, and not in a snap or an engine's plugin.
    fn is_in_container(&self, process: &Process) -> bool;
    /// The file label of a process's executable.
    fn label(&self, process: &Process) -> Option<ScId>;
    /// Whether any of these processes holds an established TCP connection.
    fn any_connected(&self, processes: &[&Process]) -> Result<bool, ScanError>;
    /// Moves a process from `default` into a zone.
    fn adopt(&mut self, process: &Process, zone: ScId) -> Result<(), NetlinkError>;
    /// The ScIDs that have processes. This can be cheaper than [`Self::list`].
    fn zones(&mut self) -> Result<BTreeSet<ScId>, ScanError>;
    /// The root directory in which the node's units and programs are installed; `None` if it is not accessible.
    fn root(&self) -> Option<PathBuf>;
    /// The path of a process's executable.
    fn program(&self, process: &Process) -> Option<String>;
    /// Whether a process holds a socket on which it waits for clients.
    fn listens(&self, process: &Process, known: &mut Listeners) -> bool;
    /// Restarts a unit if it runs, and no other unit with it. Returns when it has started, or with why it has not.
    fn restart(&self, unit: &str) -> Result<(), String>;
}
