// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The model of an `<allow>` or a `<deny>` with the attribute `kernel`.

use super::members::{Nodes, Zones};
use super::permission::Class;
use dsi_engine::interface::Interface;
use dsi_engine::{SocketPermission, SystemPermission};
use std::collections::BTreeSet;

/// An item of the attribute `kernel`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KernelRight {
    /// A system permission.
    System(SystemPermission),
    /// The socket permission `create_unmediated`, for the zone's own sockets.
    Unmediated,
    /// An interface of the kernel.
    Interface(Interface),
}

impl KernelRight {
    /// All of them.
    pub fn all() -> impl Iterator<Item = Self> {
        let permissions = SystemPermission::ALL.iter().copied().map(Self::System);
        let interfaces = Interface::ALL.iter().copied().map(Self::Interface);
        permissions.chain([Self::Unmediated]).chain(interfaces)
    }

    /// Its name in the policy language.
    pub const fn name(self) -> &'static str {
        match self {
            Self::System(permission) => permission.name(),
            Self::Unmediated => SocketPermission::CreateUnmediated.name(),
            Self::Interface(interface) => interface.name(),
        }
    }

    /// The class and the bit of its entries.
    pub(crate) const fn place(self) -> (Class, u16) {
        match self {
            Self::System(permission) => (Class::System, permission.bit()),
            Self::Unmediated => (Class::Socket, SocketPermission::CreateUnmediated.bit()),
            Self::Interface(interface) => (Class::Interface(interface.page()), interface.bit()),
        }
    }
}

/// An `<allow>` or a `<deny>` with `kernel`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KernelRule {
    /// Whether the rule is an `<allow>`; otherwise it is a `<deny>`.
    pub allow: bool,
    /// The zones in `from`.
    pub zones: Zones,
    /// The nodes on which the rule applies.
    pub nodes: Nodes,
    /// What it opens or closes.
    pub rights: BTreeSet<KernelRight>,
}
