//! The cluster's network settings, and each node's addresses and tunnel key.
//!
//! This state exists only once every server supports it ([`NetworkCommand::Enable`]). Until then all commands behave as
//! in releases without it.

mod assign;
mod blocked;
mod command;
mod draft;
mod prefixes;
mod report;
mod settings;

pub(crate) use blocked::FormerNode;
pub(crate) use command::{NetworkCommand, NetworkEdit, NetworkRejection, SettingsEdit};
pub(crate) use dsi_api::network::{Transport, is_host, text};
pub(crate) use prefixes::{PrefixMap, is_usable};
pub(crate) use report::{NodeReport, Reported, TunnelReport};
pub(crate) use settings::Settings;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{Node, SnId, State};

/// The network configuration that applies to all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// The network settings that managers get.
    pub settings: Settings,
    /// The networks in which nodes may take addresses.
    pub accepted: BTreeSet<IpNet>,
    /// The addresses that move to the node that reported them last.
    pub floating: BTreeSet<IpAddr>,
    /// The addresses and networks of removed nodes, until a member gets them or an administrator frees them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub blocked: BTreeMap<IpNet, FormerNode>,
}

impl Network {
    /// The default settings with this transport, and no networks.
    pub(crate) fn new(transport: Transport) -> Self {
        Self {
            settings: Settings::new(transport),
            accepted: BTreeSet::new(),
            floating: BTreeSet::new(),
            blocked: BTreeMap::new(),
        }
    }

    /// Whether this is a floating address.
    pub(crate) fn is_floating(&self, net: IpNet) -> bool {
        is_host(net) && self.floating.contains(&net.addr())
    }
}

/// An address or routed network that a node reports, or joined with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The claimed network. A single address has a full-length prefix.
    pub net: IpNet,
    /// Orders all nodes' claims by age. 0: the node joined with this address.
    pub serial: u64,
    /// False until the node first reports an address that it joined with. Such an address stays, because the node may be
    /// reached through it by NAT.
    pub reported: bool,
}

/// Why a node does not get an address or network that it claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The claim overlaps an address or network of the node with this SnID.
    Taken(SnId),
    /// A rule for `outside` names this network, which overlaps the claim.
    Named(IpNet),
    /// The claim is outside the accepted networks.
    NotAccepted,
    /// The node's join token fixed its addresses.
    Bound,
    /// The node already has the maximum number of addresses and networks.
    TooMany,
}

/// A node's end of the tunnel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tunnel {
    /// The node's WireGuard public key.
    pub public_key: [u8; 32],
    /// The generation number that the node's manager gave its WireGuard key.
    pub generation: u32,
    /// The source address of the manager's connection to the server.
    pub from: Option<IpAddr>,
}

/// A node's network record: the addresses and networks that it claims, and those that it has besides
/// [`Node::addresses`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeNetwork {
    /// Whether the node's join token fixed its addresses, so that it may claim no others.
    pub bound: bool,
    /// The addresses and networks that the node has regardless of its reports: from its join token, or added by an
    /// administrator.
    pub pinned: BTreeSet<IpNet>,
    /// The addresses and networks in the node's last report, and the addresses that it joined with and has never
    /// reported.
    pub claims: Vec<Claim>,
    /// For each claim that is not granted, the narrowest overlapping network of a rule for `outside`.
    pub named: BTreeMap<IpNet, IpNet>,
    /// Until when the node's subnets of the address family that it did not join with become accepted networks, in ms
    /// since 1970. Unset before the node reports an address that it joined with.
    pub learns_until_unix_ms: Option<i64>,
    /// The networks that are routed to the node.
    pub routed: Vec<IpNet>,
    /// The node's refused claims. A floating address that is on another node is not among them.
    pub refused: BTreeMap<IpNet, Refusal>,
    /// The node's refused addresses that the node map still lists, so that their traffic cannot bypass a deny rule.
    pub unlisted: Vec<IpAddr>,
    /// The link-local addresses in the node's last report. No node is given one, because another link may have the same.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub link_local: Vec<IpAddr>,
    /// The addresses in shared networks that the node's pods had just before its last quarantine, or its removal.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pods: Vec<IpAddr>,
    /// The node's end of the tunnel.
    pub tunnel: Option<Tunnel>,
    /// The tunnel key that the node had when it was last quarantined.
    pub revoked_key: Option<[u8; 32]>,
}

impl NodeNetwork {
    /// The record of a node that has reported nothing yet.
    fn joined(node: &Node) -> Self {
        let nets = node.addresses.iter().copied().map(IpNet::from);
        if !node.demands.addresses.is_empty() {
            return Self {
                bound: true,
                pinned: nets.collect(),
                ..Self::default()
            };
        }
        let claim = |net| Claim {
            net,
            serial: 0,
            reported: false,
        };
        Self {
            claims: nets.map(claim).collect(),
            ..Self::default()
        }
    }

    /// Whether the node with these `addresses` has exactly the address or network `net`.
    pub(crate) fn has(&self, addresses: &[IpAddr], net: IpNet) -> bool {
        match is_host(net) {
            true => addresses.contains(&net.addr()),
            false => self.routed.contains(&net),
        }
    }

    /// The source address of the manager's connection to the server; none if that is one of the node's own addresses.
    pub(crate) fn seen_from(&self, addresses: &[IpAddr]) -> Option<IpAddr> {
        let from = self.tunnel?.from?;
        let is_claimed = self.claims.iter().any(|claim| claim.net == from.into());
        (!is_claimed && !addresses.contains(&from)).then_some(from)
    }
}

/// Why a node's tunnel key is not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyRefusal {
    /// The WireGuard key was in use when its node was quarantined.
    #[error("its tunnel key was revoked by a quarantine; replace it with `dsictl key rotate`")]
    Revoked,
    /// Another node has the same WireGuard key.
    #[error(
        "its tunnel key is that of the node with SnID {0}; if one is a clone of the other, remove it and join it again"
    )]
    Taken(SnId),
}

impl State {
    /// The cluster's network configuration; none until every server supports it.
    pub(crate) fn network(&self) -> Option<&Network> {
        self.network.as_ref()
    }

    /// The stored network records of nodes. A node that has reported nothing may have none.
    pub(crate) fn node_networks(&self) -> &BTreeMap<SnId, NodeNetwork> {
        &self.node_networks
    }

    /// A node's network record.
    pub(crate) fn node_network(&self, node: &Node) -> Cow<'_, NodeNetwork> {
        match self.node_networks.get(&node.snid) {
            Some(record) => Cow::Borrowed(record),
            None => Cow::Owned(NodeNetwork::joined(node)),
        }
    }

    /// The members that have an address or network that overlaps this one.
    pub(crate) fn owners(&self, net: IpNet) -> impl Iterator<Item = &Node> {
        let by_address = self.addresses.range(net.network()..=net.broadcast());
        let overlaps = move |other: &IpNet| other.contains(&net) || net.contains(other);
        let records = self.node_networks.iter();
        let by_network = records.filter(move |(_, record)| record.routed.iter().any(overlaps));
        let snids = by_address.map(|(_, snid)| snid);
        let snids = snids.chain(by_network.map(|(snid, _)| snid));
        snids.filter_map(|snid| self.nodes.get(snid))
    }

    /// Why a node cannot have this tunnel key.
    pub(crate) fn key_refusal(&self, snid: SnId, key: &[u8; 32]) -> Option<KeyRefusal> {
        let records = self.node_networks.iter();
        report::key_refusal(records.map(|(snid, record)| (*snid, record)), snid, key)
    }
}
