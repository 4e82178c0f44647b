//! The manager's interface to the kernel module.

mod access;
pub(crate) mod key_requests;
mod node_map;
pub(crate) mod operations;
pub(crate) mod thread;

pub(crate) use self::access::check_release;
pub use self::access::{Events, Kernel, KernelAccess, RunningKernel};
