// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The policy model of the first two releases.

use crate::analysis::rule_called;
use crate::policy::{
    ContainerSelector, Context, Delegated, Ends, Group, Node, Nodes, Peers, Permissions, Place,
    ProcessFilter, ProgramDigest, Selector, Zones,
};
use dsi_engine::{Condition, Mode, ScId};
use std::ops::Range;

/// A checked distributed security policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dsp {
    /// The author's label for this version of the policy.
    pub version_label: Option<String>,
    /// Permissive or enforcing.
    pub mode: Mode,
    /// Whether an access that no rule covers is allowed.
    pub default_allow: bool,
    /// Whether denied packets are answered with a rejection; otherwise they are dropped.
    pub reject: bool,
    /// Whether the module may be unloaded while the policy is enforcing.
    pub unload: bool,
    /// Whether each TCP segment carries a label; otherwise only the handshake's segments do.
    pub every_packet: bool,
    /// Whether a node is quarantined when a peer proves that it holds one of the node's former keys. Only the servers
    /// use this setting; it is not in the image.
    pub quarantine: bool,
    /// Whether the kernel's own sockets, such as those of NFS, are checked as `default`; otherwise they are exempt.
    pub kernel_as_default: bool,
    /// Whether all traffic between nodes must use the tunnel.
    pub encrypt_all: bool,
    /// Whether managers close their nodes to non-members.
    pub perimeter: bool,
    /// The zones that the policy declares, by `<context>` or by `<zone>`.
    pub contexts: Vec<Context>,
    /// Groups of zones.
    pub groups: Vec<Group<Zones>>,
    /// The nodes that the policy declares.
    pub nodes: Vec<Node>,
    /// Groups of nodes.
    pub node_groups: Vec<Group<Nodes>>,
    /// The rules in document order. Each rule's id is its position, from 1.
    pub rules: Vec<Rule>,
    /// The included files, which other operators write.
    pub parts: Vec<Part>,
    /// SHA-256 of the XML. For several files, that of the output of [`files::pack`](crate::input::files::pack).
    pub source_sha256: [u8; 32],
}

impl Dsp {
    /// Whether any file of the policy has a `<zone>`, an `<allow>` or a `<deny>`.
    pub fn uses_short_form(&self) -> bool {
        self.rules.iter().any(|rule| rule.body.is_short())
    }

    /// The part that contains a rule; `None` for a rule of the main document.
    pub fn part(&self, rule: &Rule) -> Option<&Part> {
        self.parts.get(rule.part.checked_sub(1)?)
    }

    /// The condition of the rule with this number; no condition if there is no such rule.
    pub fn condition(&self, id: u32) -> Condition {
        let at = id.checked_sub(1).and_then(|at| usize::try_from(at).ok());
        at.and_then(|at| self.rules.get(at))
            .map_or(Condition::NONE, |rule| rule.condition)
    }
}

/// An included file, and what is delegated to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The file's `href` in the `<include>`.
    pub name: String,
    /// The part's own zones, which no other part has.
    pub zones: Zones,
    /// The undelegated zones that the part's network permissions may name. They can include `outside`.
    pub reach: Option<Zones>,
    /// The processes that the part's workloads may select.
    pub workloads: Delegated,
    /// The location of the `href` in the main document, as a byte range.
    pub span: Range<usize>,
}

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
    /// Describes a rule by its element, ID, location and comment. `file` is the file that contains it.
    pub fn in_words(&self, file: &str) -> String {
        let (id, comment) = (self.xml_id.as_deref(), self.comment.as_deref());
        rule_called(self.body.kind(), id, (file, self.line), comment)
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

/// An `<allow>` or a `<deny>`. Its lists are sorted and free of repetitions, so equal rules compare equal.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Access {
    /// Whether the rule is an `<allow>`; otherwise it is a `<deny>`.
    pub allow: bool,
    /// The clients of the traffic, from the rule's `from` attribute.
    pub from: Peers,
    /// The servers of the traffic, from the rule's `to` attribute.
    pub to: Peers,
    /// The protocols, ports and sockets.
    pub traffic: Traffic,
}

/// The services that an [`Access`] covers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Traffic {
    /// Ranges of the server's TCP ports, neither overlapping nor adjacent.
    pub tcp: Vec<(u16, u16)>,
    /// Ranges of the server's UDP ports, neither overlapping nor adjacent.
    pub udp: Vec<(u16, u16)>,
    /// Whether the rule covers ping (ICMP echo).
    pub echo: bool,
    /// Names of AF_UNIX sockets, with `/var/run/` spelled `/run/`.
    pub unix: Vec<String>,
}

impl Traffic {
    /// Whether the rule names no service, and so covers all TCP, UDP and ping.
    pub fn is_all(&self) -> bool {
        self.tcp.is_empty() && self.udp.is_empty() && !self.echo && self.unix.is_empty()
    }
}
