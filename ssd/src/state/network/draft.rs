//! A working copy of the network state, and the changes that turn the current state into that copy.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;

use super::{Claim, Network, NodeNetwork};
use crate::state::{Change, Node, Outcome, SnId, State};

/// The network state while a command is decided.
pub(super) struct Draft<'a> {
    state: &'a State,
    pub(super) network: Network,
    pub(super) members: BTreeMap<SnId, Member<'a>>,
}

/// A node in a [`Draft`].
pub(super) struct Member<'a> {
    pub(super) node: Cow<'a, Node>,
    pub(super) addresses: Vec<IpAddr>,
    pub(super) record: NodeNetwork,
}

impl<'a> Member<'a> {
    fn new(state: &State, node: Cow<'a, Node>) -> Self {
        Self {
            addresses: node.addresses.clone(),
            record: state.node_network(&node).into_owned(),
            node,
        }
    }

    pub(super) fn has(&self, net: IpNet) -> bool {
        self.record.has(&self.addresses, net)
    }

    pub(super) fn is_quarantined(&self) -> bool {
        self.node.quarantine.is_some()
    }

    /// The addresses and networks that the node claims, except those covered by its pinned ones.
    pub(super) fn open_claims(&self) -> impl Iterator<Item = &Claim> {
        let is_pinned = |net| self.record.pinned.iter().any(|pin| pin.contains(net));
        let claims = self.record.claims.iter();
        claims.filter(move |claim| !is_pinned(&claim.net))
    }

    /// Whether the node's entry in the node map differs from what it was with the record `old`.
    fn changes_map(&self, old: &NodeNetwork) -> bool {
        let listed = |record: &NodeNetwork, addresses| {
            let key = record.tunnel.map(|it| (it.public_key, it.generation));
            (key, record.seen_from(addresses), addresses)
        };
        old.routed != self.record.routed
            || old.unlisted != self.record.unlisted
            || old.link_local != self.record.link_local
            || listed(old, &self.node.addresses) != listed(&self.record, &self.addresses)
    }
}

impl<'a> Draft<'a> {
    /// A draft of the current state; none if the network state is not enabled.
    pub(super) fn of(state: &'a State) -> Option<Self> {
        let network = state.network.clone()?;
        let member = |node: &'a Node| (node.snid, Member::new(state, Cow::Borrowed(node)));
        Some(Self {
            state,
            network,
            members: state.nodes.values().map(member).collect(),
        })
    }

    /// The changes that turn the state into this draft.
    pub(super) fn finish(self) -> (Outcome, Vec<Change>) {
        let state = self.state;
        let mut changes_map = state.network().is_none_or(|old| {
            old.settings != self.network.settings || old.blocked != self.network.blocked
        });
        let (mut changes, mut refused) = (Vec::new(), Vec::new());
        if state.network() != Some(&self.network) {
            changes.push(Change::Network(self.network));
        }
        for (snid, member) in self.members {
            let old = state.node_network(&member.node);
            let is_renumbered = member.addresses != member.node.addresses;
            if *old == member.record && !is_renumbered {
                continue;
            }
            changes_map |= member.changes_map(&old);
            let refusals = member.record.refused.iter();
            let new = refusals.filter(|(net, _)| !old.refused.contains_key(net));
            refused.extend(new.map(|(net, refusal)| (snid, *net, *refusal)));
            if is_renumbered {
                changes.push(Change::PutNode(Node {
                    addresses: member.addresses,
                    ..member.node.into_owned()
                }));
            }
            let record = Some(Box::new(member.record));
            changes.push(Change::NodeNetwork { snid, record });
        }
        let node_map_version = state.node_map_version + u64::from(changes_map);
        if changes_map {
            changes.push(Change::NodeMapVersion(node_map_version));
        }
        let outcome = Outcome::NetworkChanged {
            node_map_version,
            refused,
        };
        (outcome, changes)
    }
}

impl State {
    /// Adds to a join, a removal or a quarantine the resulting changes to the nodes' addresses and tunnel keys.
    pub(in crate::state) fn with_network_changes(
        &self,
        (outcome, mut changes): (Outcome, Vec<Change>),
    ) -> (Outcome, Vec<Change>) {
        let matters = changes.iter().any(|change| self.affects_network(change));
        let Some(mut draft) = matters.then(|| Draft::of(self)).flatten() else {
            return (outcome, changes);
        };
        let mut dropped = Vec::new();
        for change in &changes {
            match change {
                Change::PutNode(node) => {
                    let member = draft.members.entry(node.snid);
                    let member = member.or_insert_with(|| Member::new(self, Cow::Borrowed(node)));
                    member.node = Cow::Borrowed(node);
                    if member.is_quarantined()
                        && let Some(tunnel) = member.record.tunnel.take()
                    {
                        member.record.revoked_key = Some(tunnel.public_key);
                    }
                }
                &Change::DropNode { snid } => {
                    draft.members.remove(&snid);
                    dropped.push(Change::NodeNetwork { snid, record: None });
                }
                Change::Network(network) => draft.network = network.clone(),
                _ => {}
            }
        }
        draft.assign();
        let (_, more) = draft.finish();
        // The draft has taken such a change over.
        changes.retain(|change| !matches!(change, Change::Network(_)));
        changes.extend(dropped.into_iter().chain(more));
        (outcome, changes)
    }

    /// Whether a change affects the network state. A new node does so only if its address is blocked, or if
    /// another node has a refused claim to it. This keeps a mass join cheap.
    fn affects_network(&self, change: &Change) -> bool {
        match change {
            Change::PutNode(node) if !self.nodes.contains_key(&node.snid) => {
                let records = self.node_networks.values();
                let mut refused = records.flat_map(|record| record.refused.keys());
                refused.any(|net| node.addresses.iter().any(|address| net.contains(address)))
                    || self.network().is_some_and(|network| network.blocks(node))
            }
            Change::PutNode(_) | Change::DropNode { .. } => true,
            _ => false,
        }
    }
}
