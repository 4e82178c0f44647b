// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Rules and their components: permissions, endpoints, addresses and ports.

use super::container::ContainerSelector;
use super::members::{Nodes, Zones};
use super::process::Whose;
use super::program::ProgramDigest;
use super::short_form::{Access, Selector};
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::{Condition, ScId};
use std::net::IpAddr;
use std::ops::Range;

/// A rule and its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// Place in the order of the rules, from 1: what decisions and the audit call it.
    pub id: u32,
    /// The file that it stands in: 0 is the main document, 1 the first part.
    pub part: usize,
    /// What the author calls it: its `id` attribute.
    pub xml_id: Option<String>,
    /// Its `comment` attribute.
    pub comment: Option<String>,
    /// Line of its start tag.
    pub line: usize,
    /// Column of its start tag.
    pub column: usize,
    /// The name in its start tag, as a range of the document's bytes.
    pub span: Range<usize>,
    /// When it holds, and whether it is enforced.
    pub condition: Condition,
    /// Whether the zones that it names must use the tunnel between nodes. Only a grant between zones can require that.
    pub encrypted: bool,
    /// What it says.
    pub body: RuleBody,
}

impl Rule {
    /// Its id as entries have it: with the bit of conditions if it has any.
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
    /// Granted.
    pub grant: u16,
    /// Denied.
    pub deny: u16,
}

/// Addresses outside of the cluster, and the ports of a rule's target. Between two zones it has ports only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Place {
    /// The first address and the number of its bits that count; none is any address.
    pub network: Option<(IpAddr, u8)>,
    /// First and last port; none is any port.
    pub ports: Option<(u16, u16)>,
}

impl Place {
    /// `None` if neither limits a rule.
    pub(crate) fn of(network: Option<(IpAddr, u8)>, ports: Option<(u16, u16)>) -> Option<Self> {
        (network.is_some() || ports.is_some()).then_some(Self { network, ports })
    }

    /// In how many families of addresses it is.
    pub(super) fn families(&self) -> u64 {
        if self.network.is_some() { 1 } else { 2 }
    }
}

/// Who and whom a network permission is about: each source with each target.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ends {
    /// Source zones.
    pub source: Zones,
    /// Their nodes.
    pub source_nodes: Nodes,
    /// Target zones.
    pub target: Zones,
    /// Their nodes.
    pub target_nodes: Nodes,
}

impl Ends {
    /// Whether one of them is outside the cluster.
    pub fn has_outside(&self) -> bool {
        self.source.is_outside() || self.target.is_outside()
    }
}

/// What a rule says. Where it names several zones or nodes, it says it of each combination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleBody {
    /// Sockets bound to these ports get a ScID.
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
        /// Their nodes.
        source_nodes: Nodes,
        /// ScIDs of the sockets.
        target: Zones,
        /// What they may and may not do.
        permissions: Permissions,
    },
    /// What a zone may do to another one.
    NetworkPermission {
        /// Which ones to which ones.
        ends: Ends,
        /// The addresses and ports that it is limited to.
        place: Option<Place>,
        /// What it may and may not do.
        permissions: Permissions,
    },
    /// What processes may do to processes of another zone on their node.
    ProcessPermission {
        /// Zones of the processes.
        source: Zones,
        /// Their nodes.
        source_nodes: Nodes,
        /// Zones of the others.
        target: Zones,
        /// What they may and may not do.
        permissions: Permissions,
    },
    /// What of the machine processes may use with their capabilities.
    SystemPermission {
        /// Zones of the processes.
        source: Zones,
        /// Their nodes.
        source_nodes: Nodes,
        /// What they may and may not do.
        permissions: Permissions,
    },
    /// What a process becomes that executes a labelled binary.
    Transition {
        /// ScIDs of the process before.
        parent: Zones,
        /// ScIDs of the binary.
        binary: Zones,
        /// ScID of the process after.
        new: ScId,
        /// Whose processes.
        whose: Whose,
    },
    /// Nodes may speak for ScIDs, and no node that is not named may.
    Hosting {
        /// The nodes.
        nodes: Nodes,
        /// The ScIDs.
        zones: Zones,
    },
    /// A `<zone>`: what an ordinary service needs to run in it.
    Zone {
        /// Its ScID.
        zone: ScId,
        /// The nodes that host it; any if it names none.
        nodes: Nodes,
        /// Whether it has `programs="signed"`.
        signed: bool,
    },
    /// A `<program>`: a program that its zone pins.
    Program {
        /// The zone.
        zone: ScId,
        /// The SHA-256 of the program's file.
        sha256: ProgramDigest,
    },
    /// A `<workload>`: processes of `default` that enter a zone when they execute a program.
    Workload {
        /// The zone.
        zone: ScId,
        /// The processes.
        selector: Box<Selector>,
    },
    /// A `<workload>` that selects containers.
    Container {
        /// The zone.
        zone: ScId,
        /// The containers.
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

    /// Whether it is of the short form.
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
