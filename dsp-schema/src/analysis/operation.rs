// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The operations that the engine decides, access requests between two zones, and their outcomes.

use super::paths::WORKLOAD_SOCKET;
use super::set::Set;
use super::space::{ADDRESS, OWN_PORT, Point, REMOTE_PORT, SOURCE_NODE, Space, TARGET_NODE};
use dsi_engine::permission::{CHROOT, CLOSED, REQUEST};
use dsi_engine::{
    Condition, Decision, Interface, NetworkPermission, Peer, Phase, Policy, ProcessPermission,
    Reason, Remote, ScId, SnId, SocketPermission, SystemPermission,
};
use std::hash::Hash;

/// The network permission bits on which the decisions about datagrams and their replies depend.
pub(super) const DATAGRAMS: u16 =
    NetworkPermission::Send.bit() | NetworkPermission::Receive.bit() | REQUEST;

/// Shifts datagram permission bits to where a claim stores those of a rule in the opposite direction, from the claim's
/// target to its source. The bits of an image end below them.
pub(super) const fn reverse(bits: u16) -> u16 {
    (bits & DATAGRAMS) << 9
}

/// An operation that a permission controls. Each is one kind of query to the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    /// An operation of a process on a socket.
    Socket(SocketPermission),
    /// An operation of a process on another process.
    Process(ProcessPermission),
    /// An operation of a process on the machine.
    System(SystemPermission),
    /// A datagram from one zone to another: the source's `send`, or the target's `receive`.
    Datagram,
    /// A TCP connection that a zone opens to another.
    Connection,
    /// A datagram to a multicast group. One end is outside.
    Multicast,
    /// A reply datagram: it reverses the addresses and ports of a datagram that its receiver has sent.
    Reply,
    /// A process changes its root directory. `sys_admin` and `<zone>` allow it.
    Chroot,
    /// A process uses an interface of the kernel.
    Interface(Interface),
}

impl Operation {
    /// The permission bits of a claim on which this operation depends.
    pub(super) fn bits(self) -> u16 {
        match self {
            Self::Socket(permission) => permission.bit(),
            Self::Process(permission) => permission.bit() | CLOSED,
            // If no rule names `set_time`, `sys_admin` decides who may set the clock.
            Self::System(SystemPermission::SetTime) => {
                SystemPermission::SetTime.bit() | SystemPermission::SysAdmin.bit()
            }
            Self::System(permission) => permission.bit(),
            Self::Interface(interface) => interface.bit(),
            Self::Chroot => SystemPermission::SysAdmin.bit() | CHROOT,
            Self::Datagram => {
                NetworkPermission::Send.bit() | REQUEST | reverse(NetworkPermission::Receive.bit())
            }
            Self::Reply => DATAGRAMS | reverse(DATAGRAMS),
            Self::Connection => NetworkPermission::Connect.bit(),
            Self::Multicast => NetworkPermission::Multicast.bit(),
        }
    }

    /// The more general operation that also decides this operation, such as `sys_admin` for `chroot`, unless a rule has
    /// one of the returned permission bits.
    pub(super) fn follows(self) -> Option<(Self, u16)> {
        match self {
            Self::Reply => Some((Self::Datagram, REQUEST | reverse(REQUEST))),
            Self::Chroot => Some((Self::System(SystemPermission::SysAdmin), CHROOT)),
            _ => None,
        }
    }

    /// Whether the operation acts on the machine, and so has no target.
    pub fn is_system(self) -> bool {
        matches!(self.family(), Family::System | Family::Interface(_))
    }

    /// Whether the operation concerns packets.
    pub fn is_network(self) -> bool {
        self.family() == Family::Network
    }

    /// Whether the operation concerns an AF_UNIX socket, which may have a path.
    pub fn is_unix(self) -> bool {
        use ProcessPermission::{UnixConnect, UnixSend};
        matches!(self, Self::Process(UnixConnect | UnixSend))
    }

    pub(super) fn family(self) -> Family {
        match self {
            Self::Socket(_) => Family::Socket,
            Self::Process(_) => Family::Process,
            Self::System(_) | Self::Chroot => Family::System,
            Self::Interface(interface) => Family::Interface(interface.page()),
            Self::Datagram | Self::Connection | Self::Multicast | Self::Reply => Family::Network,
        }
    }

    /// The class of the operation's permission, as the audit names it.
    pub fn class(self) -> &'static str {
        match self.family() {
            Family::Socket => "socket",
            Family::Process => "process",
            Family::System | Family::Interface(_) => "system",
            Family::Network | Family::Association => "network",
            Family::Transition => "transition",
            Family::Hosting => "hosting",
        }
    }

    /// The permission's name in the policy language; for a datagram, the sender's permission.
    pub fn permission(self) -> &'static str {
        match self {
            Self::Socket(permission) => permission.name(),
            Self::Process(permission) => permission.name(),
            Self::System(permission) => permission.name(),
            Self::Datagram => NetworkPermission::Send.name(),
            Self::Connection => NetworkPermission::Connect.name(),
            Self::Multicast => NetworkPermission::Multicast.name(),
            Self::Reply => "reply",
            Self::Chroot => "chroot",
            Self::Interface(interface) => interface.name(),
        }
    }
}

/// A family of decisions, such as socket or network permissions, whose entries lie in the same sections of the image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Family {
    Socket,
    Process,
    System,
    /// The kernel's interfaces on one page of the image.
    Interface(u16),
    Network,
    Transition,
    Hosting,
    /// SCTP associations, on which entries of several sections decide.
    Association,
}

impl Family {
    pub(super) fn operations(self) -> Vec<Operation> {
        match self {
            Self::Socket => SocketPermission::ALL
                .iter()
                .copied()
                .map(Operation::Socket)
                .collect(),
            Self::Process => ProcessPermission::ALL
                .iter()
                .copied()
                .map(Operation::Process)
                .collect(),
            Self::System => SystemPermission::ALL
                .iter()
                .copied()
                .map(Operation::System)
                .chain([Operation::Chroot])
                .collect(),
            Self::Interface(page) => Interface::of_page(page).map(Operation::Interface).collect(),
            Self::Network => vec![
                Operation::Datagram,
                Operation::Connection,
                Operation::Multicast,
                Operation::Reply,
            ],
            Self::Transition | Self::Hosting | Self::Association => Vec::new(),
        }
    }
}

/// The outcome of an operation if the policy is enforced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// The operation is denied.
    Denied,
    /// The operation is allowed and audited, because only a staged rule decides it.
    Told,
    /// The operation is allowed.
    Allowed,
}

impl Outcome {
    /// The outcome of an engine decision.
    pub fn of(decision: &Decision) -> Self {
        match decision {
            decision if decision.is_refusal() => Self::Denied,
            decision if decision.is_staged() => Self::Told,
            _ => Self::Allowed,
        }
    }

    /// Whether the operation is allowed, with or without an audit record.
    pub const fn is_allowed(self) -> bool {
        !matches!(self, Self::Denied)
    }

    /// The outcome as one word.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Denied => "denied",
            Self::Told => "told",
            Self::Allowed => "allowed",
        }
    }
}

/// An operation by a source on a target. The target of a system permission is the machine, ScID 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AccessRequest {
    /// The requested operation.
    pub deed: Operation,
    /// The zone that performs the operation.
    pub source: ScId,
    /// The zone that the operation acts on.
    pub target: ScId,
}

impl AccessRequest {
    /// Whether a kernel ever makes this request. It checks only packets that a zone sends or receives, and multicast
    /// only if the other end is outside.
    pub fn is_asked(&self) -> bool {
        let outside = [self.source, self.target].map(|end| end == ScId::OUTSIDE);
        match self.deed {
            Operation::Datagram | Operation::Connection | Operation::Reply => {
                outside != [true, true]
            }
            Operation::Multicast => outside == [true, false] || outside == [false, true],
            _ => true,
        }
    }

    /// Whether this is traffic of permissive zones, which is only logged if no rule covers it.
    pub(super) fn is_relaxed(&self, policy: &Policy<'_>) -> bool {
        (self.deed.is_network() || self.deed.is_unix())
            && policy.relaxes([self.source, self.target])
    }

    /// Whether this operation on the socket at `path` is a zone's request for its identity.
    pub(super) fn asks_identity(&self, path: &str) -> bool {
        self.deed == Operation::Process(ProcessPermission::UnixConnect)
            && self.target == ScId::DEFAULT
            && self.source != ScId::DEFAULT
            && path == WORKLOAD_SOCKET
    }

    /// Evaluates the request with the engine at one point.
    pub fn ask(&self, policy: &Policy<'_>, at: &Point) -> Decision {
        self.ask_of_path(policy, at, "")
    }

    /// The source, the target, and their address and ports at one point.
    pub(super) fn ends_at(&self, at: &Point) -> (Peer, Peer, Remote) {
        let end = |scid: ScId, snid: SnId| match scid {
            ScId::OUTSIDE => Peer::OUTSIDE,
            scid => Peer { scid, snid },
        };
        let remote = Remote {
            address: at.address,
            port: at.remote_port,
            own_port: at.own_port,
        };
        let source = end(self.source, at.source_node);
        (source, end(self.target, at.target_node), remote)
    }

    /// Like [`Self::ask`], for the AF_UNIX socket at `path`. The empty path matches no rule's path.
    pub fn ask_of_path(&self, policy: &Policy<'_>, at: &Point, path: &str) -> Decision {
        let policy = policy.at(at.moment);
        let (source, target, remote) = self.ends_at(at);
        match self.deed {
            Operation::Socket(permission) => {
                policy.socket(self.source, at.source_node, self.target, permission)
            }
            Operation::Process(permission) if self.asks_identity(path) => {
                let (zone, node) = (self.source, at.source_node);
                let identity = policy.identity(zone, node);
                let by_rule = policy.unix(zone, node, self.target, permission, path.as_bytes());
                // Whether the node may host the zone is a separate check, as for packets. The engine checks hosting
                // last.
                match identity.reason {
                    Reason::NotHosted if by_rule.is_refusal() => Decision::PERMIT,
                    Reason::NotHosted => by_rule,
                    _ => identity,
                }
            }
            Operation::Process(permission) if !path.is_empty() => {
                let path = path.as_bytes();
                policy.unix(self.source, at.source_node, self.target, permission, path)
            }
            Operation::Process(permission) => {
                policy.process(self.source, at.source_node, self.target, permission)
            }
            Operation::System(permission) => policy.system(self.source, at.source_node, permission),
            Operation::Datagram => policy.network_datagram(source, target, &remote),
            Operation::Connection => policy.network_connect(source, target, &remote),
            Operation::Multicast => policy.network_multicast(source, target, &remote),
            Operation::Reply => policy.network_reply(source, target, &remote),
            Operation::Chroot => policy.chroot(self.source, at.source_node),
            Operation::Interface(interface) => {
                policy.interface_with_permission(self.source, at.source_node, interface)
            }
        }
    }

    /// The nodes, addresses, ports, phases and times on which the decision about the access request can depend. A
    /// dimension that the decision does not depend on has the single value 0.
    pub fn domain(&self) -> Space {
        let nodes = || Set::range(1, u128::from(SnId::MAX));
        let nothing = || Set::one(0);
        // Port 0 stands for a packet without ports, such as a ping. A TCP connection always has ports.
        let ports = || match self.deed {
            Operation::Connection => Set::range(1, 0xFFFF),
            _ => Set::range(0, 0xFFFF),
        };
        let mut space = Space([
            nodes(),
            nothing(),
            nothing(),
            nothing(),
            nothing(),
            Set::range(0, Phase::ALL.len() as u128 - 1),
            Set::range(0, u128::from(Condition::FOREVER) - 1),
        ]);
        if self.deed.family() != Family::Network {
            return space;
        }
        let datagram = matches!(self.deed, Operation::Datagram | Operation::Reply);
        if self.source == ScId::OUTSIDE {
            space.0[SOURCE_NODE] = nothing();
        }
        if self.target != ScId::OUTSIDE {
            space.0[TARGET_NODE] = nodes();
        }
        if self.source == ScId::OUTSIDE || self.target == ScId::OUTSIDE {
            space.0[ADDRESS] = Set::range(0, u128::MAX);
        }
        // Rules name the port of their target. For a datagram both ports count, because a rule may cover its replies.
        let [source_port, target_port] = self.port_dimensions();
        space.0[target_port] = ports();
        if datagram {
            space.0[source_port] = ports();
        }
        space
    }

    /// The dimensions of the source's port and of the target's.
    pub(super) fn port_dimensions(&self) -> [usize; 2] {
        match self.target {
            ScId::OUTSIDE => [OWN_PORT, REMOTE_PORT],
            _ => [REMOTE_PORT, OWN_PORT],
        }
    }
}
