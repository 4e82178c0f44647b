// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Questions about a policy, and expected answers.

use super::operation::{AccessRequest, Operation};
use super::paths::SocketPath;
use super::set::Set;
use super::sets::addresses_of;
use super::space::{ADDRESS, PHASE, SOURCE_NODE, Space, TARGET_NODE, TIME};
use crate::policy::ProcessFilter;
use dsi_engine::{Interface, Phase, ProcessPermission, ScId, SnId};
use std::net::IpAddr;

/// The source or the target of a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct End {
    /// The zone, or `outside`; 0 for the machine, and for anything without a zone.
    pub scid: ScId,
    /// The node; none for any node.
    pub node: SnId,
    /// For an end outside, its network as first address and prefix length; `None` for any address.
    pub network: Option<(IpAddr, u8)>,
    /// The first and last port; `None` for any port.
    pub ports: Option<(u16, u16)>,
}

impl End {
    /// A question's source or target that is a zone, on one node or on any node.
    pub const fn of(scid: ScId, node: SnId) -> Self {
        Self {
            scid,
            node,
            network: None,
            ports: None,
        }
    }

    /// The addresses of its network, if it has one.
    pub(super) fn addresses(&self) -> Option<Set> {
        Some(addresses_of(&[self.network?]))
    }
}

/// A question about a policy. What it leaves open, such as a node or an address, ranges over all values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Question {
    /// May the source perform an operation on the target?
    Permission {
        /// The requested operation.
        deed: Operation,
        /// Whether the question was phrased as the target's permission to receive.
        receive: bool,
        /// The end that performs the operation; for a datagram, the sender.
        source: End,
        /// The end that the operation acts on.
        target: End,
    },
    /// May a process execute a binary?
    Execute {
        /// ScID of the process.
        parent: ScId,
        /// Label of the binary.
        binary: ScId,
        /// The zone that the process must enter; `None` for any zone.
        becomes: Option<ScId>,
    },
    /// May a node host a zone?
    Host {
        /// The hosting node.
        node: SnId,
        /// The hosted zone.
        scid: ScId,
    },
    /// May a process connect or send to the AF_UNIX socket with this name?
    Unix {
        /// `unix_connect` or `unix_send`.
        permission: ProcessPermission,
        /// The zone and node of the process that connects or sends to the socket.
        source: End,
        /// The zone that owns the socket.
        target: ScId,
        /// The name that the server has bound.
        path: SocketPath,
    },
    /// Does a workload selector move a process of the default zone when it starts a program? [`When`] identifies the
    /// process.
    Start {
        /// The program that the process starts.
        program: Program,
        /// The zone that the process must enter; `None` for any zone that a selector gives.
        becomes: Option<ScId>,
    },
}

impl Question {
    /// For a question about a permission, its access request and its region of the decision space.
    pub fn scope(&self) -> Option<(AccessRequest, Space)> {
        let (deed, source, target) = match *self {
            Self::Permission {
                deed,
                source,
                target,
                ..
            } => (deed, source, target),
            Self::Unix {
                permission,
                source,
                target,
                ..
            } => (
                Operation::Process(permission),
                source,
                End::of(target, SnId::NONE),
            ),
            Self::Execute { .. } | Self::Host { .. } | Self::Start { .. } => return None,
        };
        let access = AccessRequest {
            deed,
            source: source.scid,
            target: match deed.is_system() {
                true => ScId::KERNEL,
                false => target.scid,
            },
        };
        let wanted = wanted(&access, &source, &target);
        Some((access, access.domain().intersection(&wanted)))
    }

    /// The interface of the kernel that the question is about.
    pub const fn interface(&self) -> Option<Interface> {
        match self {
            Self::Permission {
                deed: Operation::Interface(interface),
                ..
            } => Some(*interface),
            _ => None,
        }
    }

    /// The path of the AF_UNIX socket that the question is about.
    pub fn path(&self) -> Option<&str> {
        match self {
            Self::Unix { path, .. } => Some(path.as_str()),
            _ => None,
        }
    }
}

/// The phase, time and process that a question is limited to. What it leaves open ranges over all values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct When {
    /// The node's lifecycle phase.
    pub phase: Option<Phase>,
    /// The time, in seconds since 1970.
    pub time: Option<u64>,
    /// For a transition or workload, the process that executes the binary.
    pub whose: ProcessFilter,
}

impl When {
    pub(super) fn within(&self, mut space: Space) -> Space {
        if let Some(phase) = self.phase {
            space.0[PHASE] = Set::one(u128::from(phase.number()));
        }
        if let Some(time) = self.time {
            space.0[TIME] = Set::one(u128::from(time));
        }
        space
    }
}

/// The named sets or the host that a question is limited to, and the node on which a process starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Within {
    pub(super) addresses: Option<Set>,
    /// The ports of the subject and of the object.
    pub(super) ports: [Option<Set>; 2],
    pub(super) node: Option<SnId>,
    pub(super) hosts: Vec<String>,
}

impl Within {
    /// Makes the end outside an address that each of these names or wildcards has resolved to.
    pub fn of_hosts(hosts: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            hosts: hosts.into_iter().map(Into::into).collect(),
            ..Self::default()
        }
    }

    /// The host name, if the question has one and is limited by nothing else.
    pub fn only_host(&self) -> Option<&str> {
        let host = self.hosts.first()?;
        (*self == Self::of_hosts([host])).then_some(host)
    }

    /// Whether it leaves the question as it is.
    pub fn is_any(&self) -> bool {
        *self == Self::default()
    }

    /// Narrows the region of a question about an access.
    pub(super) fn narrow(
        &self,
        question: &Question,
        access: &AccessRequest,
        mut space: Space,
    ) -> Space {
        let mut ports = access.port_dimensions();
        if matches!(question, Question::Permission { receive: true, .. }) {
            ports.reverse();
        }
        let limits = ports.into_iter().zip(&self.ports);
        for (dimension, set) in limits.chain([(ADDRESS, &self.addresses)]) {
            if let Some(set) = set {
                space.0[dimension] = space.0[dimension].intersection(set);
            }
        }
        space
    }
}

/// The region of the decision space that the ends of a question select.
fn wanted(access: &AccessRequest, source: &End, target: &End) -> Space {
    let mut space = Space(std::array::from_fn(|_| Set::range(0, u128::MAX)));
    let [source_port, target_port] = access.port_dimensions();
    let ends = [
        (source, SOURCE_NODE, source_port),
        (target, TARGET_NODE, target_port),
    ];
    for (end, node, port) in ends {
        if !end.node.is_none() {
            space.0[node] = Set::one(u128::from(end.node.get()));
        }
        if let Some((first, last)) = end.ports {
            space.0[port] = Set::range(u128::from(first), u128::from(last));
        }
        if let Some(addresses) = end.addresses() {
            space.0[ADDRESS] = addresses;
        }
    }
    space
}

/// The program that a question about workloads is asked of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Program {
    /// Any program.
    Any,
    /// A program that no selector names.
    Other,
    /// A program that the policy names; see [`Compiled::program`](super::Compiled::program).
    Named(usize),
}
