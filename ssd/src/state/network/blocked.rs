//! The addresses of quarantined and removed nodes, which the other nodes deny whatever is open to `outside`.
//!
//! Those of a quarantined node follow from its records. Those of a removed node are kept in [`Network::blocked`].

use std::collections::BTreeSet;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::draft::Draft;
use super::{Network, PrefixMap, is_host};
use crate::state::{Change, Node, SnId, State};

/// The node that had a blocked address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerNode {
    /// Its name, which another node may have now.
    pub name: String,
    /// Its SnID.
    pub snid: SnId,
}

impl State {
    /// The addresses and networks of the quarantined nodes.
    pub(crate) fn blocked_by_quarantine(&self) -> impl Iterator<Item = (IpNet, &Node)> {
        let quarantined = self.nodes.values().filter(|node| node.quarantine.is_some());
        quarantined.flat_map(|node| {
            self.networks_of(node)
                .into_iter()
                .map(move |net| (net, node))
        })
    }

    /// The addresses of the quarantined nodes' pods in shared networks.
    pub(crate) fn pods_in_quarantine(&self) -> impl Iterator<Item = (IpNet, &Node)> {
        let quarantined = self.nodes.values().filter(|node| node.quarantine.is_some());
        quarantined.flat_map(|node| self.pods_on(node).map(move |net| (net, node)))
    }

    fn pods_on(&self, node: &Node) -> impl Iterator<Item = IpNet> {
        let record = self.node_networks.get(&node.snid).into_iter();
        record.flat_map(|record| record.pods.iter().copied().map(IpNet::from))
    }

    /// The addresses and networks of the removed nodes.
    pub(crate) fn blocked_by_removal(&self) -> impl Iterator<Item = (IpNet, &FormerNode)> {
        let blocked = self.network.iter().flat_map(|network| &network.blocked);
        blocked.map(|(net, node)| (*net, node))
    }

    /// Every address and network from which a node is known to send.
    fn networks_of(&self, node: &Node) -> BTreeSet<IpNet> {
        let record = self.node_network(node);
        let addresses = node.addresses.iter().chain(&record.link_local);
        let mut networks: BTreeSet<IpNet> = addresses.copied().map(IpNet::from).collect();
        networks.extend(&record.routed);
        // An address stays `outside` if a rule names exactly that address, and may belong to another node.
        let is_own = |net: &IpNet| {
            is_host(*net)
                && record.named.get(net) != Some(net)
                && self.owners(*net).next().is_none()
        };
        networks.extend(record.claims.iter().map(|claim| claim.net).filter(is_own));
        networks
    }

    /// The change that blocks the addresses of a node that is being removed.
    pub(in crate::state) fn block_addresses_of(&self, name: &str) -> Option<Change> {
        let node = self.node_named(name)?;
        let mut network = self.network.clone()?;
        let former = FormerNode {
            name: node.name.clone(),
            snid: node.snid,
        };
        for net in self.networks_of(node).into_iter().chain(self.pods_on(node)) {
            network.blocked.insert(net, former.clone());
        }
        Some(Change::Network(network))
    }
}

impl Network {
    /// Whether a node has an address that is blocked as a removed node's.
    pub(super) fn blocks(&self, node: &Node) -> bool {
        let mut addresses = node.addresses.iter().copied();
        addresses.any(|address| self.blocked.contains_key(&address.into()))
    }
}

impl Draft<'_> {
    /// Frees the blocked addresses and networks that members have now. `owners` has those that they are granted.
    pub(super) fn unblock_reused(&mut self, owners: &PrefixMap<SnId>) {
        let blocked = &mut self.network.blocked;
        blocked.retain(|net, _| owners.covering(*net).next().is_none());
        for member in self
            .members
            .values()
            .filter(|member| !member.is_quarantined())
        {
            for &address in member
                .record
                .link_local
                .iter()
                .chain(&member.record.unlisted)
            {
                blocked.remove(&address.into());
            }
        }
    }
}
