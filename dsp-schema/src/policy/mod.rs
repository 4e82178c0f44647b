// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The model of a checked policy: names are resolved, values are in range, and no rule contradicts another. Only the
//! parser creates one.

mod container;
mod declarations;
pub(crate) mod expand;
pub(crate) mod files;
mod hazard;
mod hosts;
pub(crate) mod lower;
pub mod members;
pub mod names;
mod process;
mod program;
mod protocols;
mod rule;
mod scope;
mod sets;
pub mod short_form;
mod size;
mod view;

pub use container::ContainerSelector;
pub use declarations::{Context, Delegated, Dsp, Group, Node, Part};
pub use files::{FilePath, FileRule, Files, ListedPath, PathError};
pub use hosts::Hosts;
pub(crate) use hosts::host_pattern;
pub use process::ProcessFilter;
#[doc(hidden)]
pub use process::ProcessFilter as Whose;
pub(crate) use process::is_of_init;
pub use program::ProgramDigest;
pub(crate) use protocols::as_ports;
pub use protocols::{ProtocolRule, ProtocolRules, spell_protocol};
pub use rule::{Ends, Permissions, Place, Rule, RuleBody};
pub use scope::{Scope, Scopes};
pub use sets::{NamedSet, Network, PortRange, Sets};
pub(crate) use view::View;
