// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The model of a checked policy: names are resolved, values are in range, and no rule contradicts another.

mod access;
mod container;
mod declarations;
mod defaults;
pub(crate) mod expand;
pub(crate) mod files;
mod hazard;
mod hosts;
mod kernel;
mod lower;
pub(crate) mod members;
mod names;
mod permission;
mod process;
mod program;
mod rule;
mod scope;
mod sets;
mod size;
mod summary;
mod whole;

pub use access::{Access, Peers, Traffic, is_socket_path, spell_protocol};
pub use container::ContainerSelector;
pub use declarations::{Context, Delegated, Group, Node, Part};
pub use defaults::Defaults;
pub use files::{FilePath, ListedPath, PathError};
pub use hazard::{Hazard, Owners};
pub(crate) use hosts::host_pattern;
pub use kernel::{KernelRight, KernelRule};
pub(crate) use lower::Piece;
pub use members::{Nodes, Zones};
pub use names::{Names, RuleName};
pub(crate) use permission::Place;
pub use permission::{Class, Ends, Permission, Permissions};
pub(crate) use process::is_of_init;
pub(crate) use process::is_program_path;
pub use process::{ProcessFilter, Selector, cgroup_of_slice};
pub use program::ProgramDigest;
pub use rule::{ACCEPTABLE, Body, Rule};
pub use scope::{FOREIGN, Scope, View};
pub use sets::{NamedSet, Network, PortRange, Sets};
pub(crate) use size::Extent;
pub use whole::Policy;
