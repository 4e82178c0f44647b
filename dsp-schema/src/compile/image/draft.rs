// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The input of the image writer: settings and the entries of each table.

use crate::policy::{ContainerSelector, Ends, Network, Permissions};
use dsi_engine::ScId;
use dsi_engine::image::ConditionEntry;
use dsi_engine::image::OutsideEntry;
use dsi_engine::image::PortEntry;
use dsi_engine::image::{
    AccountRange, FileEntry, HostGrant, HostingEntry, NetworkEntry, NodeLimit, ProcessEntry,
    ProgramEntry, ReservedPorts, Resolver, SocketEntry, SocketLabelEntry, SystemEntry,
    TransitionEntry,
};

/// The settings and table entries of an image.
#[derive(Clone, Debug, Default)]
pub struct Draft<'p> {
    /// Version of the policy, 1 or more.
    pub version: u64,
    /// UUID of the cluster.
    pub cluster: [u8; 16],
    /// SHA-256 of the XML.
    pub source_sha256: [u8; 32],
    /// Whether the policy has the safe defaults. That needs image format version 12.
    pub safe_defaults: bool,
    /// The zone for containers that no workload selects.
    pub unselected: Option<ScId>,
    /// Whether denials are enforced.
    pub enforcing: bool,
    /// Whether an access that no rule covers is allowed.
    pub default_allow: bool,
    /// Whether denied packets are answered with a rejection.
    pub reject: bool,
    /// The module may be unloaded while the policy is enforcing.
    pub unload: bool,
    /// Whether each TCP segment carries a label; otherwise only the handshake's segments do.
    pub every_packet: bool,
    /// Number of rules: the largest rule id.
    pub rules: u32,
    /// The socket label entries. No two have the same key.
    pub labels: Vec<SocketLabelEntry>,
    /// The socket permission entries. No two have the same key and rule.
    pub sockets: Vec<SocketEntry>,
    /// The network permission entries. No two have the same key and rule.
    pub networks: Vec<NetworkEntry>,
    /// The transition entries. No two have the same key.
    pub transitions: Vec<TransitionEntry>,
    /// The hosting entries. No two have the same key. Each ScID also has an entry for node 0.
    pub hostings: Vec<HostingEntry>,
    /// The process permission entries. No two have the same key and rule.
    pub processes: Vec<ProcessEntry>,
    /// The system permission entries. No two have the same key and rule.
    pub systems: Vec<SystemEntry>,
    /// Network permissions for addresses outside.
    pub outsides: Vec<OutsideEntry>,
    /// The conditions, one for each rule whose entries have the conditional bit.
    pub conditions: Vec<ConditionEntry>,
    /// Transitions with conditions, no two with the same parent, binary, name and user.
    pub instances: Vec<Named>,
    /// Network permissions between zones for some ports.
    pub ports: Vec<PortEntry>,
    /// Workload selectors, one for each rule at most.
    pub workloads: Vec<Workload>,
    /// Permissions on AF_UNIX sockets by name; no two with the same zones, path and rule.
    pub unix: Vec<UnixRule>,
    /// The kernel's own sockets count as the default zone's.
    pub kernel_as_default: bool,
    /// The entries that restrict a zone's programs or pin a program, none twice. Each zone with a pin also has a
    /// restriction. They need image format version 8.
    pub programs: Vec<ProgramEntry>,
    /// Container selectors in the order of their rules, one for each rule at most. They need image format version 9.
    pub containers: Vec<ContainerRule>,
    /// All traffic between nodes must use the tunnel.
    pub encrypt_all: bool,
    /// Whether each manager closes its node to machines that are not members of the cluster.
    pub perimeter: bool,
    /// The modes and paths of file rules, in the image's order. This list and those below need image format version 10.
    pub files: Vec<FileEntry<'p>>,
    /// The nodes that rules are limited to, in the image's order.
    pub limits: Vec<NodeLimit>,
    /// The grants by host name in the image's order, each with its pattern.
    pub hosts: Vec<(HostGrant, &'p str)>,
    /// The resolvers, in the image's order.
    pub resolvers: Vec<Resolver>,
    /// The ranges of accounts, in the order of their ScIDs. They need the safe defaults.
    pub accounts: Vec<AccountRange>,
    /// The ports that they may not bind, in the image's order.
    pub reserved_ports: Vec<ReservedPorts>,
    /// The permissions of broad rules. They need the safe defaults.
    pub broad: Vec<Broad<'p>>,
}

/// A permission for each combination of some zones, nodes, networks and ports, which the image stores as sets.
#[derive(Clone, Debug)]
pub struct Broad<'p> {
    /// Whether these are process permissions; otherwise they are network permissions.
    pub is_of_processes: bool,
    /// The zones and their nodes.
    pub ends: Ends,
    /// The networks of an end that is outside; empty for any address.
    pub networks: &'p [Network],
    /// The target's ports, as ascending ranges; empty for any.
    pub ports: Vec<(u32, u32)>,
    /// The granted and denied permissions.
    pub permissions: Permissions,
    /// The number of the rule that the entry comes from.
    pub rule: u32,
}

/// A transition with a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    /// The process's ScID before the transition.
    pub parent: ScId,
    /// ScID of the binary.
    pub binary: ScId,
    /// The process's ScID after the transition.
    pub new: ScId,
    /// Real uid of the process, or [`ANY_USER`](dsi_engine::instance::ANY_USER).
    pub user: u32,
    /// Unit, template or cgroup; empty for any.
    pub name: String,
    /// The number of the rule that the entry comes from.
    pub rule: u32,
}

/// A workload selector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workload {
    /// The zone of the processes that it selects.
    pub zone: ScId,
    /// The processes' real uid, or [`ANY_USER`](dsi_engine::instance::ANY_USER).
    pub user: u32,
    /// The processes' unit, template or cgroup; empty for any.
    pub name: String,
    /// The absolute path of the processes' program, of at most 512 bytes; empty for any.
    pub path: String,
    /// The number of the rule that the entry comes from.
    pub rule: u32,
}

/// A container selector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerRule {
    /// The zone of the containers that it selects.
    pub zone: ScId,
    /// The conditions that a container must meet.
    pub selector: ContainerSelector,
    /// The number of the rule that the entry comes from.
    pub rule: u32,
}

/// What a zone may do with the AF_UNIX sockets of one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnixRule {
    /// The client's zone.
    pub subject: ScId,
    /// The zone that owns the socket.
    pub target: ScId,
    /// An absolute path, a directory followed by `/*`, or `@` and an abstract name.
    pub path: String,
    /// Process permissions granted.
    pub allow: u16,
    /// Process permissions denied.
    pub deny: u16,
    /// The number of the rule that the entry comes from.
    pub rule: u32,
}
