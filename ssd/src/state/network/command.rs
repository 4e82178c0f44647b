//! The commands that change the network state, and why they are rejected.

use dsi_engine::network::MAX_NETWORKS;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::draft::{Draft, Member};
use super::{Network, NodeReport, Transport, is_host, is_usable, text};
use crate::state::nodes::MAX_ADDRESSES_OF_OLD_SERVERS;
use crate::state::{Change, Outcome, Rejection, State, format};

/// A request to change the network state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkCommand {
    /// Creates the network state of an upgraded cluster, which keeps the direct transport. The leader proposes it only
    /// when every server supports it.
    Enable,
    /// Records what managers have reported.
    Report {
        /// At most one report for each node.
        reports: Vec<NodeReport>,
        /// The current time, ms since 1970.
        now_unix_ms: i64,
    },
    /// Changes the network configuration that applies to all nodes.
    Edit(NetworkEdit),
    /// Changes a node's addresses and routed networks.
    EditNode {
        /// The node's name.
        name: String,
        /// The addresses and networks that the node gets regardless of its reports.
        add: Vec<IpNet>,
        /// The addresses and networks to take from the node.
        remove: Vec<IpNet>,
        /// Whether the node is offline, so that its last report can be edited.
        offline: bool,
    },
    /// Carries out a command that changes the addresses of a quarantined node. Managers block those, so they get a new
    /// node map.
    InQuarantine(Box<Self>),
}

impl NetworkCommand {
    /// The oldest store format that has this command.
    pub(in crate::state) fn format(&self) -> u32 {
        let is_for_blocking =
            |report: &NodeReport| report.link_local.is_some() || report.pods.is_some();
        match self {
            Self::Report { reports, .. } if reports.iter().any(is_for_blocking) => format::BLOCKING,
            Self::Edit(edit) if !edit.unblock.is_empty() => format::BLOCKING,
            Self::InQuarantine(_) => format::BLOCKING,
            _ => format::NETWORK,
        }
    }
}

/// New network settings. A field that is none stays unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsEdit {
    /// How labelled packets travel.
    pub transport: Option<Transport>,
    /// The IPv4 option number of labels.
    pub label_option: Option<u32>,
    /// The first of the WireGuard tunnel's two UDP ports.
    pub tunnel_port: Option<u32>,
    /// The UDP port on which managers answer probes.
    pub probe_port: Option<u32>,
}

/// An administrator's change of the [`Network`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkEdit {
    /// The network settings to change.
    pub settings: SettingsEdit,
    /// Networks to add to those in which nodes may take addresses.
    pub accept: Vec<IpNet>,
    /// Networks to remove from those in which nodes may take addresses.
    pub unaccept: Vec<IpNet>,
    /// Addresses to declare floating, so that they can move between nodes.
    pub float: Vec<IpNet>,
    /// Addresses that may no longer move between nodes.
    pub unfloat: Vec<IpNet>,
    /// Addresses and networks of removed nodes that are `outside` from now on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unblock: Vec<IpNet>,
}

/// Why a [`NetworkCommand`] is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NetworkRejection {
    /// The network state does not exist yet.
    #[error(
        "network settings are not available until every server has been upgraded and is reachable; see `dsictl \
         server list`"
    )]
    NotEnabled,
    /// Older servers would reject a join with this many addresses.
    #[error(
        "a node can have at most {MAX_ADDRESSES_OF_OLD_SERVERS} addresses until every server has been upgraded"
    )]
    TooManyForOldServers,
    /// The address or network is not usable for a node.
    #[error("a node cannot have {}: it must be unicast, and neither loopback, link-local nor wider than /8", text(*.0))]
    Unusable(IpNet),
    /// A network was declared floating, but only single addresses can move between nodes.
    #[error("{0} is a network; only single addresses can float")]
    NotAnAddress(IpNet),
    /// Labels cannot use this IPv4 option number.
    #[error("invalid label option {0}: must be 153 to 255")]
    LabelOption(u32),
    /// The tunnel and probe ports are out of range or overlap.
    #[error(
        "invalid tunnel port {tunnel_port} or probe port {probe_port}: the tunnel also uses the next port, and all \
         three must differ and be 1 to 65535"
    )]
    Ports {
        /// The tunnel's first port.
        tunnel_port: u32,
        /// The UDP port on which managers answer probes.
        probe_port: u32,
    },
    /// The network is not in the list of accepted networks.
    #[error("{0} is not an accepted network; see `dsictl net show`")]
    NotAccepted(IpNet),
    /// The address is not in the list of floating addresses.
    #[error("{} is not a floating address; see `dsictl net show`", text(*.0))]
    NotFloating(IpNet),
    /// The address or network is not blocked as a removed node's.
    #[error("{} is not a blocked address of a removed node; see `dsictl net show`", text(*.0))]
    NotBlocked(IpNet),
    /// The node neither has nor claims the address or network.
    #[error("node `{name}` does not have {}; see `dsictl node address ls {name}`", text(*.net))]
    NotOnNode {
        /// The node's name.
        name: String,
        /// The address or network.
        net: IpNet,
    },
    /// The address or network overlaps one of another node.
    #[error("{} overlaps an address or network of node `{owner}`; see `dsictl node address ls {owner}`", text(*.net))]
    Taken {
        /// The address or network.
        net: IpNet,
        /// The other node's name.
        owner: String,
    },
    /// The node's next report would bring the address or network back.
    #[error(
        "node `{name}` still reports {}; remove it on the node, or remove its network with `dsictl net unaccept`",
        text(*.net)
    )]
    StillReported {
        /// The node's name.
        name: String,
        /// The address or network.
        net: IpNet,
    },
    /// The node would have no address.
    #[error("node `{0}` would have no address left; add another one first")]
    LastAddress(String),
    /// The node would have too many addresses and networks.
    #[error(
        "node `{0}` would have more than {MAX_NETWORKS} addresses and networks; combine some into a network"
    )]
    TooMany(String),
}

impl State {
    pub(in crate::state) fn decide_network(
        &self,
        command: &NetworkCommand,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        let Some(mut draft) = Draft::of(self) else {
            if *command != NetworkCommand::Enable {
                return Err(NetworkRejection::NotEnabled.into());
            }
            let changes = vec![
                Change::Network(Network::new(Transport::Direct)),
                Change::NodeMapVersion(self.node_map_version + 1),
            ];
            return Ok((Outcome::Noted, changes));
        };
        match command {
            NetworkCommand::Enable => return Ok((Outcome::Noted, Vec::new())),
            NetworkCommand::Report {
                reports,
                now_unix_ms,
            } => draft.record(reports, *now_unix_ms),
            NetworkCommand::InQuarantine(command) => {
                let (_, mut changes) = self.decide_network(command)?;
                let node_map_version = self.node_map_version + 1;
                changes.push(Change::NodeMapVersion(node_map_version));
                let outcome = Outcome::NetworkChanged {
                    node_map_version,
                    refused: Vec::new(),
                };
                return Ok((outcome, changes));
            }
            NetworkCommand::Edit(edit) => draft.network.edit(edit)?,
            NetworkCommand::EditNode {
                name,
                add,
                remove,
                offline,
            } => {
                let snid = self.names.get(name);
                let member = snid.and_then(|snid| draft.members.get_mut(snid));
                let member = member.ok_or_else(|| Rejection::NoSuchNode { name: name.clone() })?;
                for &net in remove {
                    member.remove(net, *offline)?;
                }
                for &net in add {
                    member.add(self, net)?;
                }
            }
        }
        draft.assign();
        match draft.members.values().find(|it| it.addresses.is_empty()) {
            Some(bare) => Err(NetworkRejection::LastAddress(bare.node.name.clone()).into()),
            None => Ok(draft.finish()),
        }
    }
}

impl Network {
    fn edit(&mut self, edit: &NetworkEdit) -> Result<(), NetworkRejection> {
        self.settings = self.settings.edited(&edit.settings)?;
        let unknown = edit.unaccept.iter().find(|it| !self.accepted.contains(it));
        if let Some(&net) = unknown {
            return Err(NetworkRejection::NotAccepted(net));
        }
        self.accepted.retain(|net| !edit.unaccept.contains(net));
        self.accepted.extend(edit.accept.iter().map(IpNet::trunc));
        if let Some(&net) = edit.unfloat.iter().find(|net| !self.is_floating(**net)) {
            return Err(NetworkRejection::NotFloating(net));
        }
        for net in &edit.unfloat {
            self.floating.remove(&net.addr());
        }
        for &net in &edit.float {
            if !is_host(net) {
                return Err(NetworkRejection::NotAnAddress(net));
            }
            if !is_usable(net) {
                return Err(NetworkRejection::Unusable(net));
            }
            self.floating.insert(net.addr());
        }
        if let Some(&net) = edit
            .unblock
            .iter()
            .find(|net| !self.blocked.contains_key(net))
        {
            return Err(NetworkRejection::NotBlocked(net));
        }
        self.blocked.retain(|net, _| !edit.unblock.contains(net));
        Ok(())
    }
}

impl Member<'_> {
    fn add(&mut self, state: &State, net: IpNet) -> Result<(), NetworkRejection> {
        if !is_usable(net) || net != net.trunc() {
            return Err(NetworkRejection::Unusable(net));
        }
        if let Some(owner) = state.owners(net).find(|it| it.snid != self.node.snid) {
            let owner = owner.name.clone();
            return Err(NetworkRejection::Taken { net, owner });
        }
        self.record.pinned.insert(net);
        let held = self.addresses.iter().copied().map(IpNet::from);
        let held = held.chain(self.record.routed.iter().copied());
        let others = held.filter(|net| !self.record.pinned.contains(net));
        match others.count() + self.record.pinned.len() > MAX_NETWORKS {
            true => Err(NetworkRejection::TooMany(self.node.name.clone())),
            false => Ok(()),
        }
    }

    fn remove(&mut self, net: IpNet, offline: bool) -> Result<(), NetworkRejection> {
        let name = self.node.name.clone();
        let claim = self.record.claims.iter().find(|claim| claim.net == net);
        let is_link_local = is_host(net) && self.record.link_local.contains(&net.addr());
        let is_pod =
            is_host(net) && self.is_quarantined() && self.record.pods.contains(&net.addr());
        let is_known = claim.is_some() || self.has(net) || is_link_local || is_pod;
        let is_reported = (claim.is_some_and(|claim| claim.reported) || is_link_local) && !offline;
        match (self.record.pinned.remove(&net), is_reported) {
            // Once unpinned, the address or network follows the node's reports again.
            (true, true) => return Ok(()),
            (false, true) => return Err(NetworkRejection::StillReported { name, net }),
            (false, false) if !is_known => return Err(NetworkRejection::NotOnNode { name, net }),
            (_, false) => {}
        }
        self.record.claims.retain(|claim| claim.net != net);
        self.record
            .link_local
            .retain(|address| IpNet::from(*address) != net);
        self.record.pods.retain(|pod| IpNet::from(*pod) != net);
        self.record.routed.retain(|routed| *routed != net);
        self.addresses.retain(|it| IpNet::from(*it) != net);
        Ok(())
    }
}
