//! The process scan: finds processes that should be in a zone and are not, moves those for which that is safe, and reports the
//! others. Its zone report (`survey`) adds the workloads that select nothing, daemons outside their units, users' processes
//! and cron jobs outside their zones, and processes whose zone has been removed.
//!
//! The kernel assigns zones at exec, so a process that is older than the policy is in the wrong one. The scan runs on a thread
//! and a netlink socket of its own: reading `/proc` can block on a dead file server, and must not delay the next policy.

mod containers;
mod crontabs;
mod daemons;
mod plan;
mod process;
mod publisher;
mod restarts;
mod scanner;
mod stranded;
mod survey;
mod system;
mod users;
mod worker;
mod workloads;

pub use self::process::{Listeners, Process, Processes, ScanError};
pub(crate) use self::scanner::{Scanner, ZoneLink};
pub(crate) use self::system::ProcFs;
pub(crate) use self::worker::ScanTarget;
pub(crate) use self::worker::Scanned;
