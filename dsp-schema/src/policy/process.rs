// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The unit, cgroup and user by which a transition or workload matches processes.

use dsi_engine::instance::ANY_USER;

/// The unit or cgroup, and the user, that a process must have to match.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProcessFilter {
    /// Name of a unit, as `shop.service`; of all instances of a template, as `shop@*.service`; or path of a cgroup, which
    /// stands for those below it too. Empty for any.
    pub name: String,
    /// The process's real uid; [`ANY_USER`] for any.
    pub user: u32,
}

impl ProcessFilter {
    /// The condition that matches every process.
    pub const ANY: Self = Self {
        name: String::new(),
        user: ANY_USER,
    };

    /// Whether the condition matches every process.
    pub fn is_any(&self) -> bool {
        *self == Self::ANY
    }
}

impl Default for ProcessFilter {
    fn default() -> Self {
        Self::ANY
    }
}

/// Whether a name is the cgroup or unit of the node's init process. No transition may name it.
pub(crate) fn is_of_init(name: &str) -> bool {
    let name = name.strip_prefix('/').unwrap_or(name);
    name.split('/').next() == Some("init.scope")
}
