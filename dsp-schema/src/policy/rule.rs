// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A rule, with all its attributes.

use super::access::Access;
use super::container::ContainerSelector;
use super::files::ListedPath;
use super::kernel::KernelRule;
use super::members::{Nodes, Zones};
use super::permission::{Class, Permission, Permissions};
use super::process::{ProcessFilter, Selector};
use super::program::ProgramDigest;
use super::sets::PortRange;
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::image::{AccountRange, FileRole, NodeLimit};
use dsi_engine::{Condition, Mode, ScId};
use std::ops::Range;
use std::sync::Arc;

/// The codes of the warnings that a correct rule can cause, and that its attribute `accept` can therefore name.
pub const ACCEPTABLE: [&str; 8] = [
    "across-parts",
    "execute-writable",
    "foreign-data",
    "interpreter",
    "public-suffix",
    "selects-nothing",
    "stops-node-ports",
    "way-out",
];

/// A rule and its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The rule's position in [`Policy::rules`](super::Policy::rules), from 1. Decisions and the audit refer to the rule
    /// by it.
    pub id: u32,
    /// The file that contains the rule: 0 is the main document, and 1 the first part.
    pub part: usize,
    /// The rule's `id` attribute.
    pub xml_id: Option<String>,
    /// The rule's `comment` attribute.
    pub comment: Option<String>,
    /// The warnings that its `accept` attribute names, as a bit for each of [`ACCEPTABLE`].
    pub accepted: u8,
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
    pub body: Body,
}

impl Rule {
    /// A rule without a number, a location or conditions.
    pub const fn of(body: Body) -> Self {
        Self {
            id: 0,
            part: 0,
            xml_id: None,
            comment: None,
            accepted: 0,
            line: 0,
            column: 0,
            span: 0..0,
            condition: Condition::NONE,
            encrypted: false,
            body,
        }
    }

    /// Whether the rule's author has acknowledged the warning with this code.
    pub fn accepts(&self, code: &str) -> bool {
        let bit = ACCEPTABLE.iter().position(|it| *it == code);
        bit.is_some_and(|bit| self.accepted >> bit & 1 == 1)
    }

    /// Whether the rule is a `<workload>`, an `<allow>` or a `<deny>` that names nodes.
    pub fn is_limited(&self) -> bool {
        self.node_limits().next().is_some()
    }

    /// The image's records of those nodes, in their order.
    pub(crate) fn node_limits(&self) -> impl Iterator<Item = NodeLimit> {
        let (source, target) = self.body.limits();
        // A SnID has 16 bits.
        let of = |end| {
            move |&(first, last): &(u32, u32)| NodeLimit {
                rule: self.id,
                end,
                first: first as u16,
                last: last as u16,
            }
        };
        let source = source.iter().map(of(NodeLimit::SOURCE));
        source.chain(target.iter().map(of(NodeLimit::TARGET)))
    }

    /// What keeps a selector apart from identical ones: its rule's id if it names nodes.
    pub(crate) fn apart(&self) -> Option<u32> {
        self.is_limited().then_some(self.id)
    }

    /// The rule's id as its image entries store it. A permission that names nodes is conditional too.
    pub(crate) fn number(&self) -> u32 {
        match self.body {
            Body::Access(_) if self.is_limited() => self.id | CONDITIONAL,
            _ => self.number_on_all_nodes(),
        }
    }

    /// The same for an entry that ignores the rule's nodes.
    pub(crate) fn number_on_all_nodes(&self) -> u32 {
        match self.condition.is_none() {
            true => self.id,
            false => self.id | CONDITIONAL,
        }
    }
}

/// The contents of a rule. A rule with several zones or nodes applies to each combination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// A socket label: sockets that are bound to one of the ports get a ScID.
    SocketLabel {
        /// IP protocol number.
        protocol: u8,
        /// The ports.
        ports: Arc<[PortRange]>,
        /// ScID of the sockets.
        new: ScId,
    },
    /// A socket, network, process or system permission.
    Permission(Permission),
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
    /// A `<zone>` or an `<accounts>`: what an ordinary service needs to run in it.
    Zone {
        /// The zone's ScID, or that of the accounts' class.
        zone: ScId,
        /// The accounts, without their rule's id.
        accounts: Option<AccountRange>,
        /// The nodes that host the zone; any node if it names none.
        nodes: Nodes,
        /// Whether the zone has `programs="signed"`.
        signed: bool,
        /// The attribute `mode`.
        mode: Option<Mode>,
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
        /// The nodes on which the selector applies.
        nodes: Nodes,
    },
    /// A `<workload>` that selects containers.
    Container {
        /// The zone that the containers enter.
        zone: ScId,
        /// The conditions that select the containers.
        selector: Box<ContainerSelector>,
        /// The nodes on which the selector applies.
        nodes: Nodes,
    },
    /// A `<files>`, or a `<program>` with a path.
    Files {
        /// The zone that contains the rule.
        zone: ScId,
        /// The items of its lists.
        paths: Vec<ListedPath>,
    },
    /// An `<allow>` or a `<deny>`.
    Access(Box<Access>),
    /// An `<allow>` or a `<deny>` with `kernel`.
    Kernel(Box<KernelRule>),
}

/// Ranges of SnIDs.
type Runs = [(u32, u32)];

impl Body {
    /// The name of the rule's element.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::SocketLabel { .. } => "socket_label",
            Self::Permission(it) => it.class.element(),
            Self::Transition { .. } => "transition",
            Self::Hosting { .. } => "hosting",
            Self::Zone { accounts: None, .. } => "zone",
            Self::Zone { .. } => "accounts",
            Self::Workload { .. } | Self::Container { .. } => "workload",
            Self::Program { .. } => "program",
            Self::Files { paths, .. } => match paths.as_slice() {
                [only] if matches!(only.role, FileRole::Program) => "program",
                _ => "files",
            },
            Self::Access(access) if access.allow => "allow",
            Self::Kernel(rule) if rule.allow => "allow",
            Self::Access(_) | Self::Kernel(_) => "deny",
        }
    }

    /// The system permissions that the rule grants and denies by name.
    pub(crate) fn system_permissions(&self) -> Permissions {
        match self {
            Self::Permission(it) if it.class == Class::System => it.permissions,
            Self::Kernel(it) => {
                let bits = it.classes().get(&Class::System).copied();
                Permissions::of(it.allow, bits.unwrap_or(0))
            }
            _ => Permissions::of(true, 0),
        }
    }

    /// Whether the rule has so many combinations of zones, nodes and networks that the image stores their sets instead. That
    /// needs the safe defaults, and applies to traffic and to what a `<deny>` closes, but not to the names of AF_UNIX sockets.
    pub const fn is_broad(&self) -> bool {
        match self {
            Self::Access(access) => access.is_broad,
            Self::Permission(permission) => permission.is_broad,
            _ => false,
        }
    }

    /// Whether the rule is in the short form, that is, outside `<rules>`.
    pub(crate) const fn is_short(&self) -> bool {
        !matches!(
            self,
            Self::SocketLabel { .. }
                | Self::Permission(_)
                | Self::Transition { .. }
                | Self::Hosting { .. }
        )
    }

    /// The source and target zones of a rule that grants something between zones or `outside`.
    pub fn granted_ends(&self) -> Option<[Option<&Zones>; 2]> {
        match self {
            Self::Access(it) if it.allow => Some([it.from.zones.as_ref(), it.to.zones.as_ref()]),
            Self::Permission(it) if it.permissions.grant != 0 => {
                Some([Some(&it.ends.source), Some(&it.ends.target)])
            }
            _ => None,
        }
    }

    /// The nodes that the source and the target of a short-form rule are limited to; empty for any.
    pub(crate) fn limits(&self) -> (&Runs, &Runs) {
        match self {
            Self::Workload { nodes, .. } | Self::Container { nodes, .. } => (nodes.runs(), &[]),
            Self::Access(it) => (it.from_nodes.runs(), it.to_nodes.runs()),
            _ => (&[], &[]),
        }
    }
}
