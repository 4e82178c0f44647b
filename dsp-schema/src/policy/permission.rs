// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The permission rules of the long form.

use super::members::{Nodes, Zones};
use super::sets::{Network, PortRange};
use dsi_engine::ScId;
use std::sync::Arc;

/// What some permissions are about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// IP protocols other than TCP, UDP and ICMP. Only an `<allow>` or a `<deny>` names them.
    Protocol,
    /// Traffic between two zones, or with `outside`.
    Network,
    /// The processes of a zone on the same node.
    Process,
    /// The sockets of a zone.
    Socket,
    /// The machine.
    System,
    /// The kernel's interfaces on one page of the image. Only an `<allow>` or a `<deny>` names them.
    Interface(u16),
}

impl Class {
    /// The name of the long form's element.
    pub(crate) const fn element(self) -> &'static str {
        match self {
            Self::Protocol | Self::Network => "network_permission",
            Self::Process => "process_permission",
            Self::Socket => "socket_permission",
            Self::System | Self::Interface(_) => "system_permission",
        }
    }
}

/// A permission rule of any class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    /// What the permissions are about.
    pub class: Class,
    /// The zones and their nodes. The target of a system permission is the machine, ScID 0.
    pub ends: Ends,
    /// The addresses outside that a network permission is limited to; empty for any.
    pub networks: Arc<[Network]>,
    /// The target's ports that a network permission is limited to; empty for any.
    pub ports: Arc<[PortRange]>,
    /// The granted and denied permissions.
    pub permissions: Permissions,
    /// Whether the rule is [broad](super::Body::is_broad).
    pub is_broad: bool,
}

impl Permission {
    /// A rule for any address and port.
    pub fn new(class: Class, ends: Ends, permissions: Permissions) -> Self {
        Self {
            class,
            ends,
            networks: Arc::default(),
            ports: Arc::default(),
            permissions,
            is_broad: false,
        }
    }

    /// Whether the rule is limited to some addresses or ports.
    pub(crate) fn is_placed(&self) -> bool {
        !self.networks.is_empty() || !self.ports.is_empty()
    }
}

/// Permissions that a rule grants and denies, as bits of the image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permissions {
    /// The granted permission bits.
    pub grant: u16,
    /// The denied permission bits.
    pub deny: u16,
}

impl Permissions {
    /// These bits, granted if `allow` and otherwise denied.
    pub(crate) const fn of(allow: bool, bits: u16) -> Self {
        let (grant, deny) = if allow { (bits, 0) } else { (0, bits) };
        Self { grant, deny }
    }
}

/// Addresses outside of the cluster, and the ports of a rule's target. Between two zones it has ports only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Place<'r> {
    /// The networks; empty for any address. Only a broad rule has several in one place.
    pub networks: &'r [Network],
    /// The first and last port; `None` for any port.
    pub ports: Option<(u16, u16)>,
}

impl<'r> Place<'r> {
    /// Combines networks and ports; `None` if both are absent.
    pub(crate) fn of(networks: &'r [Network], ports: Option<(u16, u16)>) -> Option<Self> {
        (!networks.is_empty() || ports.is_some()).then_some(Self { networks, ports })
    }
}

/// The sources and targets of a permission. It applies to each source with each target.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ends {
    /// Source zones.
    pub source: Zones,
    /// The nodes of the source zones.
    pub source_nodes: Nodes,
    /// Target zones.
    pub target: Zones,
    /// The nodes of the target zones.
    pub target_nodes: Nodes,
}

impl Ends {
    /// Zones on any nodes.
    pub fn between(source: &Zones, target: &Zones) -> Self {
        Self::local(source.clone(), Nodes::any(), target.clone())
    }

    /// The ends of an access within one node.
    pub(crate) fn local(source: Zones, source_nodes: Nodes, target: Zones) -> Self {
        Self {
            source,
            source_nodes,
            target,
            target_nodes: Nodes::any(),
        }
    }

    /// The ends of a system permission.
    pub(crate) fn of_system(source: Zones, source_nodes: Nodes) -> Self {
        Self::local(source, source_nodes, Zones::one(ScId::KERNEL))
    }

    /// Whether the source or the target is outside the cluster.
    pub(crate) fn has_outside(&self) -> bool {
        self.source.is_outside() || self.target.is_outside()
    }
}
