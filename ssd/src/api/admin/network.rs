//! Shows and changes the network settings and the nodes' addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;

use dsi_api::{network, v1};
use ipnet::IpNet;
use tonic::{Request, Response, Status};

use super::progress::{ResponseStream, having, report};
use super::service::AdminService;
use crate::api::addresses;
use crate::api::authz::AdminAction;
use crate::api::status::{invalid, status_of_rejection, unexpected};
use crate::distribution::format_check::listed;
use crate::state::network::{
    Network, NetworkCommand, NetworkEdit, NetworkRejection, Settings, SettingsEdit, Transport,
};
use crate::state::{Command, Node, Outcome, Rejection, SnId, State, format};

/// The maximum number of addresses or networks in one list of a request.
const MAX_ENTRIES: usize = 1024;

/// The maximum number of refused addresses that the status shows for one node.
const MAX_REFUSED: usize = 8;

/// Why a change of the network settings or the policy could cut a node off.
#[derive(Clone, Copy)]
pub(super) enum Obstacle {
    NoTunnel,
    Offline,
    NeedsTunnel,
}

impl Obstacle {
    fn problem_and_fix(self) -> (&'static str, &'static str) {
        match self {
            Self::NoTunnel => (
                "these nodes cannot set up the tunnel",
                "`dsictl status` shows why, and --force continues without them",
            ),
            Self::Offline => (
                "these nodes are offline",
                "wait for them, or use --force, which may cut them off until they reconnect",
            ),
            Self::NeedsTunnel => (
                "these nodes have paths that need the tunnel or have failed",
                "`dsictl status` shows why; repair the network, or use --force, which cuts these paths even under a \
                 permissive policy",
            ),
        }
    }
}

/// Whether a node has a path on which labels do not arrive directly. The node's report gives a reason for such a path.
fn has_indirect_path(report: &v1::TransportReport) -> bool {
    report.failed > 0 || report.paths.iter().any(|path| !path.reason.is_empty())
}

fn rejected(rejection: NetworkRejection) -> Status {
    status_of_rejection(&rejection.into())
}

/// The cluster's network state. Fails until the leader has added it to a store of the first release.
pub(super) fn enabled(state: &State) -> Result<&Network, Status> {
    let network = state.network();
    network.ok_or_else(|| rejected(NetworkRejection::NotEnabled))
}

/// Looks up a node by name, or fails with `NoSuchNode`.
pub(super) fn member<'a>(state: &'a State, name: &str) -> Result<&'a Node, Status> {
    state.node_named(name).ok_or_else(|| {
        let name = name.to_owned();
        status_of_rejection(&Rejection::NoSuchNode { name })
    })
}

fn parse(texts: &[String]) -> Result<Vec<IpNet>, Status> {
    if texts.len() > MAX_ENTRIES {
        return Err(invalid(format!(
            "more than {MAX_ENTRIES} addresses or networks; use several commands"
        )));
    }
    let nets = texts.iter().map(|text| network::parse(text));
    nets.collect::<Result<_, _>>().map_err(invalid)
}

impl AdminService {
    pub(super) fn handle_get_network(&self) -> Result<Response<v1::GetNetworkResponse>, Status> {
        let state = self.context.store.state();
        let network = enabled(&state)?;
        let floating = |address: &IpAddr| {
            let owner = state.owners((*address).into()).next();
            v1::FloatingAddress {
                address: address.to_string(),
                node: owner.map(|node| node.name.clone()).unwrap_or_default(),
            }
        };
        Ok(Response::new(v1::GetNetworkResponse {
            settings: Some(network.settings.into()),
            accepted: network.accepted.iter().map(ToString::to_string).collect(),
            floating: network.floating.iter().map(floating).collect(),
            blocked: addresses::blocked(&state),
        }))
    }

    pub(super) async fn handle_change_network(
        &self,
        request: Request<v1::ChangeNetworkRequest>,
    ) -> Result<Response<ResponseStream<v1::NetworkProgress>>, Status> {
        let (_, act) = AdminAction::of(&request)?;
        let request = request.into_inner();
        let transport = request.transport.map(v1::Transport::try_from).transpose();
        let transport =
            transport.map_err(|_| invalid("this server does not know the transport"))?;
        let transport = transport.map(Transport::from);
        let act = act
            .with_argument(
                "transport",
                transport.map(|it| it.to_string()).unwrap_or_default(),
            )
            .with_argument("label_option", request.label_option())
            .with_argument("tunnel_port", request.tunnel_port())
            .with_argument("probe_port", request.probe_port())
            .with_argument("force", request.force)
            .with_argument("accept", request.accept.join(", "))
            .with_argument("unaccept", request.unaccept.join(", "))
            .with_argument("float", request.add_floating.join(", "))
            .with_argument("unfloat", request.remove_floating.join(", "))
            .with_argument("unblock", request.unblock.join(", "));
        let edit = NetworkEdit {
            settings: SettingsEdit {
                transport,
                label_option: request.label_option,
                tunnel_port: request.tunnel_port,
                probe_port: request.probe_port,
            },
            accept: parse(&request.accept)?,
            unaccept: parse(&request.unaccept)?,
            float: parse(&request.add_floating)?,
            unfloat: parse(&request.remove_floating)?,
            unblock: parse(&request.unblock)?,
        };
        self.check_support(&edit.settings, request.force)?;
        self.change_network_state(act, NetworkCommand::Edit(edit))
            .await
    }

    pub(super) fn handle_list_addresses(
        &self,
        request: &v1::ListAddressesRequest,
    ) -> Result<Response<v1::ListAddressesResponse>, Status> {
        let state = self.context.store.state();
        enabled(&state)?;
        let addresses = addresses::all(&state, member(&state, &request.name)?);
        Ok(Response::new(v1::ListAddressesResponse { addresses }))
    }

    pub(super) async fn handle_change_addresses(
        &self,
        request: Request<v1::ChangeAddressesRequest>,
    ) -> Result<Response<ResponseStream<v1::NetworkProgress>>, Status> {
        let (_, act) = AdminAction::of(&request)?;
        let v1::ChangeAddressesRequest { name, add, remove } = request.into_inner();
        let act = act
            .with_argument("name", &name)
            .with_argument("add", add.join(", "))
            .with_argument("remove", remove.join(", "));
        let snid = member(&self.context.store.state(), &name)?.snid;
        let is_quarantined = self.context.store.state().admitted_node(snid).is_none();
        let mut command = NetworkCommand::EditNode {
            name,
            add: parse(&add)?,
            remove: parse(&remove)?,
            offline: !self.context.managers.is_connected(snid),
        };
        if is_quarantined && self.context.store.usable_format() >= format::BLOCKING {
            command = NetworkCommand::InQuarantine(Box::new(command));
        }
        self.change_network_state(act, command).await
    }

    async fn change_network_state(
        &self,
        act: AdminAction,
        command: NetworkCommand,
    ) -> Result<Response<ResponseStream<v1::NetworkProgress>>, Status> {
        // Subscribe before the change is stored, or a fast node's answer would be missed.
        let changes = self.context.managers.changes();
        let command = act.command(Command::Network(command));
        let outcome = self.context.store.propose(command, None).await?;
        let Outcome::NetworkChanged {
            node_map_version, ..
        } = outcome
        else {
            return Err(unexpected(&outcome));
        };
        tracing::info!(node_map_version, "network settings or addresses changed");
        Ok(self.follow("the change", |context, answers| {
            let how_far = move || {
                let [done, waiting, away] = having(&context, node_map_version, |_| true);
                v1::NetworkProgress {
                    finished: waiting.is_empty(),
                    done,
                    waiting,
                    away,
                }
            };
            report(how_far, |progress| progress.finished, changes, answers)
        }))
    }

    /// Refuses settings that would cut a node off, or leave its traffic outside the tunnel.
    fn check_support(&self, edit: &SettingsEdit, force: bool) -> Result<(), Status> {
        let transports = self.context.reports.transports();
        let state = self.context.store.state();
        let old = enabled(&state)?.settings;
        let new = old.edited(edit).map_err(rejected)?;
        let new_option = ![old.label_option, Settings::LABEL_OPTION].contains(&new.label_option);
        let switches_to = |transport| new.transport == transport && old.transport != transport;
        let new_tunnel = switches_to(Transport::Wireguard);
        let mut obstacles = Vec::new();
        if new_tunnel && !force {
            obstacles.push(Obstacle::NoTunnel);
        }
        if (new_option || new_tunnel) && !force {
            obstacles.push(Obstacle::Offline);
        }
        if switches_to(Transport::Direct) && !force {
            obstacles.push(Obstacle::NeedsTunnel);
        }
        let checked = self.check_nodes(&state, &transports, &obstacles);
        checked.map_err(Status::failed_precondition)
    }

    /// Fails if any node has one of these obstacles to a network change. The error names the nodes and the fixes.
    pub(super) fn check_nodes(
        &self,
        state: &State,
        transports: &BTreeMap<SnId, v1::TransportReport>,
        obstacles: &[Obstacle],
    ) -> Result<(), String> {
        let has = |node: &Node, obstacle| {
            let report = transports.get(&node.snid);
            match obstacle {
                Obstacle::NoTunnel => report.is_some_and(|it| !it.error.is_empty()),
                Obstacle::Offline => !self.context.managers.is_connected(node.snid),
                Obstacle::NeedsTunnel => report.is_some_and(has_indirect_path),
            }
        };
        let problem = |&obstacle: &Obstacle| {
            let nodes = state.admitted().filter(|node| has(node, obstacle));
            let names: Vec<String> = nodes.map(|node| node.name.clone()).collect();
            let (problem, fix) = obstacle.problem_and_fix();
            (!names.is_empty())
                .then(|| format!("{problem}: {}; {fix}", listed(&names, "`dsictl status`")))
        };
        let problems: Vec<String> = obstacles.iter().filter_map(problem).collect();
        match problems.is_empty() {
            true => Ok(()),
            false => Err(problems.join("; ")),
        }
    }

    /// The nodes whose addresses, tunnel or paths need an administrator's attention.
    pub(super) fn node_networks(&self, state: &State) -> Vec<v1::NodeNetworkStatus> {
        if state.network().is_none() {
            return Vec::new();
        }
        let mut transports = self.context.reports.transports();
        let status = |node: &Node| {
            let mut transport = transports.remove(&node.snid);
            if let Some(report) = &mut transport
                && let Some(error) = key_error(state, node, report.tunnel.take())
            {
                report.error = error;
            }
            let is_notable = transport.as_ref().is_some_and(|report| {
                report.failed > 0 || !report.paths.is_empty() || !report.error.is_empty()
            });
            let mut refused = addresses::refused(state, node);
            refused.truncate(MAX_REFUSED);
            (is_notable || !refused.is_empty()).then_some(v1::NodeNetworkStatus {
                snid: node.snid,
                refused,
                transport,
            })
        };
        state.admitted().filter_map(status).collect()
    }
}

/// Why the WireGuard key that a node reports is not in the node map.
fn key_error(state: &State, node: &Node, reported: Option<v1::Tunnel>) -> Option<String> {
    let key: [u8; 32] = reported?.public_key.try_into().ok()?;
    let stored = state.node_network(node).tunnel;
    if stored.is_some_and(|stored| stored.public_key == key) {
        return None;
    }
    Some(state.key_refusal(node.snid, &key)?.to_string())
}
