//! Containers: which container a process belongs to, and the answers to the module's questions about their zones.

use std::sync::Arc;

mod description;

pub use self::description::{Description, Pod, Runtime};

/// The container of the process `pid`, whose cgroup is `cgroup`; `None` if it is in none, or the container cannot be identified.
///
/// It blocks, but is cached, and cheap for processes outside containers. It also works shortly after the process has exited.
pub fn describe(_pid: u32, _cgroup: &str) -> Option<Arc<Description>> {
    None
}
