//! Describes a node's addresses to administrators: where each comes from, and why one is refused.

use dsi_api::v1;
use dsi_engine::network::MAX_NETWORKS;
use ipnet::IpNet;

use crate::state::network::{NodeNetwork, Refusal, is_host, text};
use crate::state::{Node, State};

/// Why a node does not get an address or network, and the fix.
pub(super) fn reason(state: &State, node: &Node, net: IpNet, refusal: Refusal) -> String {
    let it = text(net);
    let add = format!("`dsictl node address add {} {it}`", node.name);
    match refusal {
        Refusal::Taken(snid) => {
            let owner = state.nodes().get(&snid).map_or("?", |owner| &owner.name);
            match is_host(net) {
                true => format!(
                    "node {owner} has it; if it moves between nodes, run `dsictl net float {it}`, or if it has left \
                     that node, `dsictl node address remove {owner} {it}`"
                ),
                false => format!(
                    "it overlaps an address or network of node {owner}; see `dsictl node address ls {owner}`"
                ),
            }
        }
        Refusal::Named(rule) => format!(
            "a rule for `outside` names {}; change the rule, or run {add}",
            text(rule)
        ),
        Refusal::NotAccepted => format!(
            "it is outside the accepted networks; accept its network with `dsictl net accept`, or run {add}"
        ),
        Refusal::Bound => format!("the node's join token fixed its addresses; run {add}"),
        Refusal::TooMany => format!(
            "the node already has {MAX_NETWORKS} addresses and networks; add a network that covers them with `dsictl \
             node address add`"
        ),
    }
}

/// Describes all addresses and networks that a node has or claims.
pub(super) fn all(state: &State, node: &Node) -> Vec<v1::NodeAddress> {
    let record = state.node_network(node);
    let mut nets: Vec<IpNet> = node.addresses.iter().copied().map(IpNet::from).collect();
    nets.extend(&record.routed);
    let claims = record.claims.iter().map(|claim| claim.net);
    nets.extend(claims.filter(|net| !record.has(&node.addresses, *net)));
    let describe = |net| describe(state, node, &record, net);
    nets.into_iter().map(describe).collect()
}

/// Describes the addresses and networks that a node claims but was refused.
pub(super) fn refused(state: &State, node: &Node) -> Vec<v1::NodeAddress> {
    let Some(record) = state.node_networks().get(&node.snid) else {
        return Vec::new();
    };
    let describe = |net: &IpNet| describe(state, node, record, *net);
    record.refused.keys().map(describe).collect()
}

/// Describes the addresses and networks of quarantined and removed nodes.
pub(super) fn blocked(state: &State) -> Vec<v1::BlockedAddress> {
    let describe = |net, name: &str, snid, removed| v1::BlockedAddress {
        address: text(net),
        node: name.to_owned(),
        snid,
        removed,
    };
    let quarantined = state
        .blocked_by_quarantine()
        .chain(state.pods_in_quarantine());
    let quarantined = quarantined.map(|(net, node)| describe(net, &node.name, node.snid, false));
    let removed = state.blocked_by_removal();
    let removed = removed.map(|(net, node)| describe(net, &node.name, node.snid, true));
    quarantined.chain(removed).collect()
}

fn describe(state: &State, node: &Node, record: &NodeNetwork, net: IpNet) -> v1::NodeAddress {
    let source = match record.claims.iter().find(|claim| claim.net == net) {
        _ if is_host(net) && node.demands.addresses.contains(&net.addr()) => "token",
        _ if record.pinned.contains(&net) => "added",
        Some(claim) if claim.reported => "reported",
        Some(_) => "joined",
        None => "last",
    };
    let is_active =
        record.has(&node.addresses, net) || record.pinned.iter().any(|pin| pin.contains(&net));
    let (status, reason) = match record.refused.get(&net) {
        Some(&refusal) => {
            let is_unlisted = is_host(net) && record.unlisted.contains(&net.addr());
            let status = if is_unlisted { "unlisted" } else { "refused" };
            (status, reason(state, node, net, refusal))
        }
        None if is_active => ("active", String::new()),
        None => match state.owners(net).next() {
            Some(owner) => ("standby", format!("node {} has it", owner.name)),
            None => ("standby", "the node is quarantined".to_owned()),
        },
    };
    v1::NodeAddress {
        address: text(net),
        source: source.to_owned(),
        state: status.to_owned(),
        floating: state.network().is_some_and(|it| it.is_floating(net)),
        reason,
    }
}
