// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The entries of each section: their byte layout, key, order and valid values.

mod access;
mod accounts;
mod broad;
mod condition;
mod container;
mod entry;
mod file;
mod host;
mod hosting;
mod network;
mod node_limit;
mod program;
mod socket_label;
mod transition;
mod unix;
mod workload;

pub use access::{AccessEntry, ProcessEntry, SocketEntry, SystemEntry};
pub use accounts::{AccountRange, ReservedPorts};
pub use broad::{filter_bit, Anchor, BroadEntry, Lane, SetId, Span};
pub use condition::ConditionEntry;
pub use container::ContainerEntry;
pub use entry::{Entry, Text};
pub use file::{FileEntry, FileRole};
pub use host::{HostGrant, Resolver};
pub use hosting::HostingEntry;
pub use network::{NetworkEntry, OutsideEntry, PortEntry};
pub use node_limit::NodeLimit;
pub use program::ProgramEntry;
pub use socket_label::{port_mask, SocketLabelEntry};
pub(crate) use transition::name_of;
pub use transition::{InstanceEntry, TransitionEntry};
pub use unix::UnixEntry;
pub use workload::WorkloadEntry;

use super::layout::Kind;

impl Kind {
    /// Bytes of an entry.
    #[inline]
    pub const fn entry_len(self) -> usize {
        match self {
            Self::SocketLabel => SocketLabelEntry::LEN,
            Self::SocketPermission => SocketEntry::LEN,
            Self::NetworkPermission => NetworkEntry::LEN,
            Self::Transition => TransitionEntry::LEN,
            Self::Hosting => HostingEntry::LEN,
            Self::ProcessPermission => ProcessEntry::LEN,
            Self::SystemPermission => SystemEntry::LEN,
            Self::OutsidePermission => OutsideEntry::LEN,
            Self::Condition => ConditionEntry::LEN,
            Self::Instance => InstanceEntry::LEN,
            Self::PortPermission => PortEntry::LEN,
            Self::Workload => WorkloadEntry::LEN,
            Self::UnixPermission => UnixEntry::LEN,
            Self::Program => ProgramEntry::LEN,
            Self::Container => ContainerEntry::LEN,
        }
    }
}
