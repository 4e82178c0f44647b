//! The manager's interface to the kernel module.

mod access;
pub mod operations;
pub(crate) mod thread;

pub use self::access::{Events, Kernel, KernelAccess, RunningKernel};
