// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The unit, cgroup, user and program by which a transition or workload matches processes.

use dsi_engine::instance::{ANY_USER, MAX_NAME};
use dsi_engine::text::is_unprintable;
use dsi_engine::workload::user_slice;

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
    pub(crate) fn is_any(&self) -> bool {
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

/// The processes that a `<workload>` selects. All of its conditions must match, and it has at least one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Selector {
    /// The processes' unit or cgroup, and their user.
    pub whose: ProcessFilter,
    /// The absolute path of the processes' program; empty for any.
    pub path: String,
}

impl Selector {
    /// Whether a process can come to match it by taking a uid. A user's slice does not match root's processes.
    pub fn selects_a_user(&self) -> bool {
        let name = self.whose.name.as_bytes();
        self.path.is_empty()
            && (![0, ANY_USER].contains(&self.whose.user) || user_slice(name) == Some(name))
    }
}

/// Whether the `path` of a `<workload>` may be this text.
pub(crate) fn is_program_path(text: &str) -> bool {
    text.len() <= MAX_NAME && is_plain_path(text)
}

/// Whether a path is absolute and canonical: it has no `.`, `..` or empty component.
pub(super) fn is_plain_path(text: &str) -> bool {
    let is_name = |name| !matches!(name, "" | "." | "..");
    let names = text.strip_prefix('/').map(|rest| rest.split('/'));
    names.is_some_and(|mut names| names.all(is_name)) && is_literal(text)
}

/// Whether a path has only printable characters and no `*`, which its author would take for a pattern and the kernel
/// for an ordinary character.
pub(super) fn is_literal(text: &str) -> bool {
    !text.contains(|c| c == '*' || is_unprintable(c))
}

/// The cgroup path of a slice, which is nested in the slices that its name's prefixes denote; `None` if the name is not
/// a slice's.
pub fn cgroup_of_slice(name: &str) -> Option<String> {
    let stem = name
        .strip_suffix(".slice")
        .filter(|stem| !stem.is_empty())?;
    let ends = stem.match_indices('-').map(|(at, _)| at);
    let levels = ends.chain([stem.len()]);
    Some(
        levels
            .map(|end| format!("/{}.slice", &stem[..end]))
            .collect(),
    )
}
