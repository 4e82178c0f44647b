// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Rules and their components: permissions, endpoints, addresses and ports.

use super::container::ContainerSelector;
use super::members::{Nodes, Zones};
use super::process::ProcessFilter;
use super::program::ProgramDigest;
use super::short_form::{Access, Selector};
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::{Condition, ScId};
use std::net::IpAddr;
use std::ops::Range;

/// A rule and its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The rule's position in the document, from 1. Decisions and the audit refer to the rule by it.
    pub id: u32,
    /// The file that contains the rule: 0 is the main document, and 1 the first part.
    pub part: usize,
    /// The rule's `id` attribute.
    pub xml_id: Option<String>,
    /// The rule's `comment` attribute.
    pub comment: Option<String>,
    /// The line of the rule's start tag.
    pub line: usize,
    /// The column of the rule's start tag.
    pub column: usize,
    /// The location of the name in the rule's start tag, as a range of the document's bytes.
    pub span: Range<usize>,
    /// When the rule applies, and whether it is enforced.
    pub condition: Condition,
    /// Whether the rule's zones must use the tunnel between nodes. Only a grant between zones can require that.
    pub encrypted: bool,
    /// The rule's kind and values.
    pub body: RuleBody,
}

impl Rule {
    /// The rule's id as image entries store it, with the conditional bit if the rule has conditions.
    pub(crate) fn number(&self) -> u32 {
        match self.condition.is_none() {
            true => self.id,
            false => self.id | CONDITIONAL,
        }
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

/// Addresses outside of the cluster, and the ports of a rule's target. Between two zones it has ports only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Place {
    /// The network's first address and prefix length; `None` for any address.
    pub network: Option<(IpAddr, u8)>,
    /// The first and last port; `None` for any port.
    pub ports: Option<(u16, u16)>,
}

impl Place {
    /// Combines a network and ports; `None` if both are absent.
    pub(crate) fn of(network: Option<(IpAddr, u8)>, ports: Option<(u16, u16)>) -> Option<Self> {
        (network.is_some() || ports.is_some()).then_some(Self { network, ports })
    }

    /// The number of address families that the addresses cover.
    pub(super) fn families(&self) -> u64 {
        if self.network.is_some() { 1 } else { 2 }
    }
}

/// The sources and targets of a network permission. It applies to each source with each target.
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
    /// Whether the source or the target is outside the cluster.
    pub fn has_outside(&self) -> bool {
        self.source.is_outside() || self.target.is_outside()
    }
}

/// The contents of a rule. A rule with several zones or nodes applies to each combination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleBody {
    /// A socket label: sockets that are bound to a port in a range get a ScID.
    SocketLabel {
        /// IP protocol number.
        protocol: u8,
        /// First port.
        first: u16,
        /// Last port.
        last: u16,
        /// ScID of the sockets.
        new: ScId,
    },
    /// What processes may do with sockets.
    SocketPermission {
        /// Zones of the processes.
        source: Zones,
        /// The nodes that the processes run on.
        source_nodes: Nodes,
        /// ScIDs of the sockets.
        target: Zones,
        /// The granted and denied permissions.
        permissions: Permissions,
    },
    /// What network traffic a zone may exchange with another.
    NetworkPermission {
        /// The source and target zones, with their nodes.
        ends: Ends,
        /// The addresses and ports that the rule is limited to.
        place: Option<Place>,
        /// The granted and denied permissions.
        permissions: Permissions,
    },
    /// What processes may do to processes of another zone on their node.
    ProcessPermission {
        /// Zones of the processes.
        source: Zones,
        /// The nodes that the processes run on.
        source_nodes: Nodes,
        /// Zones of the target processes.
        target: Zones,
        /// The granted and denied permissions.
        permissions: Permissions,
    },
    /// Which system-wide operations processes may perform with their capabilities.
    SystemPermission {
        /// Zones of the processes.
        source: Zones,
        /// The nodes that the processes run on.
        source_nodes: Nodes,
        /// The granted and denied permissions.
        permissions: Permissions,
    },
    /// The zone that a process enters when it executes a labelled binary.
    Transition {
        /// The ScIDs that the process may have before the transition.
        parent: Zones,
        /// ScIDs of the binary.
        binary: Zones,
        /// The process's ScID after the transition.
        new: ScId,
        /// The unit, cgroup and user that the transition is limited to.
        whose: ProcessFilter,
    },
    /// Only the named nodes may host these zones, that is, send with their ScIDs.
    Hosting {
        /// The nodes that may host the zones.
        nodes: Nodes,
        /// The hosted zones.
        zones: Zones,
    },
    /// A `<zone>`: what an ordinary service needs to run in it.
    Zone {
        /// The zone's ScID.
        zone: ScId,
        /// The nodes that host the zone; any node if it names none.
        nodes: Nodes,
        /// Whether the zone has `programs="signed"`.
        signed: bool,
    },
    /// A `<program>`: a program that its zone pins.
    Program {
        /// The zone that pins the program.
        zone: ScId,
        /// The SHA-256 of the program's file.
        sha256: ProgramDigest,
    },
    /// A `<workload>`: processes of `default` that enter a zone when they execute a program.
    Workload {
        /// The zone that the processes enter.
        zone: ScId,
        /// The conditions that select the processes.
        selector: Box<Selector>,
    },
    /// A `<workload>` that selects containers.
    Container {
        /// The zone that the containers enter.
        zone: ScId,
        /// The conditions that select the containers.
        selector: Box<ContainerSelector>,
    },
    /// An `<allow>` or a `<deny>`.
    Access(Box<Access>),
}

impl RuleBody {
    /// The name of the rule's element.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::SocketLabel { .. } => "socket_label",
            Self::SocketPermission { .. } => "socket_permission",
            Self::NetworkPermission { .. } => "network_permission",
            Self::ProcessPermission { .. } => "process_permission",
            Self::SystemPermission { .. } => "system_permission",
            Self::Transition { .. } => "transition",
            Self::Hosting { .. } => "hosting",
            Self::Zone { .. } => "zone",
            Self::Workload { .. } | Self::Container { .. } => "workload",
            Self::Program { .. } => "program",
            Self::Access(access) if access.allow => "allow",
            Self::Access(_) => "deny",
        }
    }

    /// Whether the rule is in the short form.
    pub const fn is_short(&self) -> bool {
        matches!(
            self,
            Self::Zone { .. }
                | Self::Workload { .. }
                | Self::Container { .. }
                | Self::Program { .. }
                | Self::Access(_)
        )
    }
}
