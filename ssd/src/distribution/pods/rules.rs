//! Which addresses a node's pods may have. They are those that the node itself could report.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use dsi_api::v1::KubernetesSettings;
use ipnet::IpNet;

use crate::state::network::{PrefixMap, Refusal};
use crate::state::{SnId, State};

/// What the directory needs of the cluster's state and policy.
#[derive(Default)]
pub(crate) struct Rules {
    /// None unless the cluster is set up for Kubernetes. The other fields are then empty.
    pub(super) services: Option<Vec<IpNet>>,
    /// The networks in which only pods have addresses.
    pub(super) exclusive: Vec<IpNet>,
    pub(super) accepted: PrefixMap<()>,
    /// The networks that the policy names for `outside`.
    pub(super) named: Arc<PrefixMap<()>>,
    pub(super) mapped: PrefixMap<SnId>,
    /// The nodes of the map, and whether a token has fixed their addresses.
    pub(super) members: BTreeMap<SnId, bool>,
    pub(super) quarantined: BTreeSet<SnId>,
}

impl Rules {
    pub(crate) fn of(state: &State, named: Arc<PrefixMap<()>>) -> Self {
        let Some((settings, network)) = state.kubernetes().zip(state.network()) else {
            return Self::default();
        };
        let mut rules = Self {
            services: Some(settings.services.clone()),
            exclusive: state.pod_networks(),
            accepted: network.accepted.iter().copied().collect(),
            named,
            ..Self::default()
        };
        // A quarantined node keeps its addresses.
        for node in state.nodes().values() {
            let (record, own) = (state.node_network(node), node.addresses.iter());
            for net in own.copied().map(IpNet::from).chain(record.routed.clone()) {
                rules.mapped.insert(net, node.snid);
            }
            if state.admitted_node(node.snid).is_some() {
                rules.members.insert(node.snid, record.bound);
            } else {
                rules.quarantined.insert(node.snid);
            }
        }
        rules
    }

    pub(super) fn settings(&self) -> Option<KubernetesSettings> {
        self.services.as_deref().map(KubernetesSettings::new)
    }

    pub(super) fn members(&self) -> usize {
        self.members.len()
    }

    pub(super) fn is_member(&self, snid: SnId) -> bool {
        self.members.contains_key(&snid)
    }

    /// Whether a machine outside the cluster may get this address after its pod.
    pub(super) fn is_shared(&self, address: IpAddr) -> bool {
        !self.exclusive.iter().any(|net| net.contains(&address))
    }

    /// Why a node may not have an address, whatever the other nodes' pods have. A new rule for `outside` does not take
    /// away one that it `has`.
    pub(super) fn refusal(&self, snid: SnId, address: IpAddr, has: bool) -> Option<Refusal> {
        let net = IpNet::from(address);
        if let Some((_, owner)) = self.mapped.covering(net).next() {
            return (owner != snid).then_some(Refusal::Taken(owner));
        }
        let rule = self.named.covering(net).next().filter(|_| !has);
        let is_bound = self.members.get(&snid) == Some(&true);
        Refusal::of_claim(net, &self.accepted, rule.map(|it| it.0), is_bound)
    }
}

/// The reason for a refusal, and the fix.
pub(super) fn explain(refusal: Refusal) -> String {
    match refusal {
        Refusal::Taken(snid) => {
            format!("the node with SnID {snid} has it; if that machine is gone, run `dsictl node remove`")
        }
        Refusal::Named(net) => {
            format!("a rule for `outside` names {net}; let that rule cover all of the accepted network, or none")
        }
        Refusal::Bound => {
            "this node's token has fixed its addresses; add its pods' range with `dsictl node address add`".to_owned()
        }
        Refusal::NotAccepted | Refusal::TooMany => {
            "it is in no accepted network; run `dsictl net kubernetes`, or list its network in `private_networks` in smd.toml if \
             it exists only inside this node".to_owned()
        }
    }
}
