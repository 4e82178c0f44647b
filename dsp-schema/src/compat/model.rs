// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The policy models of earlier releases. [`crate::policy`] has the current one.

pub use super::document::{FileRule, Files, Hosts, ProtocolRule, ProtocolRules, Scope, Scopes};
pub use super::dsp::{Dsp, Part, Rule, RuleBody};
#[doc(hidden)]
pub use crate::policy::ProcessFilter as Whose;
pub use crate::policy::{
    ContainerSelector, Context, Delegated, Ends, FilePath, Group, ListedPath, NamedSet, Network,
    Node, PathError, Permissions, Place, PortRange, ProcessFilter, ProgramDigest, Sets,
    spell_protocol,
};

/// Sets of zones and of nodes.
pub mod members {
    pub use crate::policy::{Nodes, Zones};
}

/// The names of a policy's zones, nodes and rules.
pub mod names {
    pub use crate::policy::{Names, RuleName};
}

/// The contents of `<workload>`, `<allow>` and `<deny>`.
pub mod short_form {
    pub use crate::compat::dsp::{Access, Traffic};
    pub use crate::policy::{Peers, Selector, cgroup_of_slice, is_program_path, is_socket_path};
}
