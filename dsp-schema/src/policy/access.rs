// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The model of `<allow>` and `<deny>`.

use super::members::{Nodes, Zones};
use super::process::{is_literal, is_plain_path};
use super::sets::{Network, PortRange};
use dsi_engine::protocols::name_of;
use dsi_engine::unix::MAX_SOCKET_PATH;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// An `<allow>` or a `<deny>`. Its lists are sorted and free of repetitions, so equal rules compare equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Access {
    /// Whether the rule is an `<allow>`; otherwise it is a `<deny>`.
    pub allow: bool,
    /// The clients.
    pub from: Peers,
    /// The servers.
    pub to: Peers,
    /// The nodes of the clients.
    pub from_nodes: Nodes,
    /// The nodes of the servers.
    pub to_nodes: Nodes,
    /// The host names and wildcards, in ASCII and in lower case. With names, `to` has no zones, and may have networks
    /// beside all of `outside`.
    pub names: Vec<String>,
    /// The protocols, ports and sockets.
    pub traffic: Traffic,
    /// Whether the rule is a `<deny>` without traffic attributes that also covers AF_UNIX sockets, processes and other
    /// IP protocols between its zones. Under the former defaults, none does.
    pub closes_all: bool,
    /// Whether the rule is [broad](super::Body::is_broad).
    pub is_broad: bool,
}

impl Access {
    /// Whether the rule covers only the addresses of some host names.
    pub const fn has_names(&self) -> bool {
        !self.names.is_empty()
    }
}

/// One end of an [`Access`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Peers {
    /// Zones of the cluster, `default` included.
    pub zones: Option<Zones>,
    /// Whether this end includes all of `outside`.
    pub outside: bool,
    /// Networks outside, as first address and prefix length. Empty if `outside` is set.
    pub networks: Vec<(IpAddr, u8)>,
}

impl Peers {
    /// Whether this end includes anything outside the cluster.
    pub(crate) fn has_outside(&self) -> bool {
        self.outside || !self.networks.is_empty()
    }

    /// The networks outside; `None` stands for all of `outside`.
    pub(crate) fn remotes(&self) -> impl Iterator<Item = Option<Network>> + Clone {
        let networks = self.networks.iter().copied().map(Some);
        networks.chain(self.outside.then_some(None))
    }

    /// The number of those.
    pub(crate) fn remote_count(&self) -> u64 {
        self.networks.len() as u64 + u64::from(self.outside)
    }

    /// The number of zones.
    pub(crate) fn zone_count(&self) -> u64 {
        self.zones.as_ref().map_or(0, Zones::count)
    }
}

/// The services that an [`Access`] covers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Traffic {
    /// Ranges of the server's TCP ports, neither overlapping nor adjacent.
    pub tcp: Vec<PortRange>,
    /// The same for UDP.
    pub udp: Vec<PortRange>,
    /// The same for SCTP.
    pub sctp: Vec<PortRange>,
    /// Whether the rule covers ping (ICMP echo).
    pub echo: bool,
    /// Names of AF_UNIX sockets, with `/var/run/` spelled `/run/`.
    pub unix: Vec<String>,
    /// The numbers of other IP protocols.
    pub protocols: BTreeSet<u8>,
}

impl Traffic {
    /// Whether the rule names no service, and so covers all TCP, UDP and ping.
    pub(crate) fn is_all(&self) -> bool {
        *self == Self::default()
    }
}

/// The name of a protocol in the policy language, or else its number.
pub fn spell_protocol(protocol: u8) -> String {
    name_of(protocol).map_or_else(|| protocol.to_string(), str::to_owned)
}

/// Whether this text may be an item of a `unix` list: an absolute path, a directory followed by `/*`, or `@` and an
/// abstract name.
pub fn is_socket_path(text: &str) -> bool {
    let is_named = match text.strip_prefix('@') {
        Some(name) => !name.is_empty() && is_literal(name),
        None => text == "/*" || is_plain_path(text.strip_suffix("/*").unwrap_or(text)),
    };
    is_named && text.len() <= MAX_SOCKET_PATH && !text.contains(crate::text::is_separator)
}
