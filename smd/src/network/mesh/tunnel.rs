//! Configures the kernel as a plan says: WireGuard keys, device and peers, routes, routing rules and verified paths.
//! Calls block.
//!
//! Each pass reads what the kernel has and changes only the difference, so the same code sets up, updates and repairs.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dsi_api::v1;
use dsi_engine::network::MARK_DIRECT;
use dsi_netlink::Netlink;
use dsi_node::routes::{Channel, DEVICE};
use ipnet::IpNet;
use netlink_sys::protocols::NETLINK_ROUTE;

use crate::network::mesh::addresses::Addresses;
use crate::network::mesh::endpoint::Endpoint;
use crate::network::mesh::error::MeshError;
use crate::network::mesh::keys::Keys;
use crate::network::mesh::path::{Family, Setup};
use crate::network::mesh::routing::{self, PROBE_TABLE, Route, Routes, TABLE};
use crate::network::mesh::rules::{self, Selection};
use crate::network::mesh::settings::Settings;
use crate::network::mesh::sockets::underlay;
use crate::network::mesh::vrf;
use crate::network::mesh::wireguard::{self, Device, Key, Peer, SINK, Wireguard};
use crate::peers::{NodeMap, Peers};

/// WireGuard's overhead over IPv6. Over IPv4 it is less, but an endpoint may change its family.
const OVERHEAD: u32 = 80;
const DEFAULT_MTU: u32 = 1500 - OVERHEAD;
const IPV6_MIN_MTU: u32 = 1280;
const KEEPALIVE_SECONDS: u16 = 25;
/// WireGuard discards a session this long after its handshake.
const SESSION: Duration = Duration::from_secs(180);

/// The tunnel configuration that the kernel should have.
pub(super) struct Plan {
    pub(super) peers: Arc<Peers>,
    pub(super) settings: Settings,
    pub(super) setups: Vec<(u16, Setup)>,
    /// TCP ports that stay outside the tunnel.
    pub(super) management_ports: Vec<u16>,
    pub(super) private_networks: Vec<IpNet>,
    /// The addresses of each peer's pods.
    pub(super) pods: HashMap<u16, Vec<IpNet>>,
    /// The [blocks](block) of all pods.
    pub(super) blocks: BTreeSet<IpNet>,
}

/// The network that stands for a pod in the routing rules, so that most new pods need no rule.
pub(super) fn block(pod: IpAddr) -> IpNet {
    IpNet::new_assert(pod, if pod.is_ipv4() { 24 } else { 80 }).trunc()
}

/// Adds each pod to its peer's list, and returns the blocks of all pods. `nodes` are the addresses in the node map.
pub(super) fn assign_pods(
    pods: impl Iterator<Item = (IpAddr, u16)>,
    nodes: &HashSet<&IpAddr>,
    peers: &mut HashMap<u16, Vec<IpNet>>,
) -> BTreeSet<IpNet> {
    let mut blocks = BTreeSet::new();
    for (address, snid) in pods {
        // A pod is also in the node map if its node reported it before the leader had answered any claim.
        blocks.insert(block(address));
        // The node map decides whose an address is, because a new node may have that of a dead node's pod.
        if let Some(list) = peers.get_mut(&snid).filter(|_| !nodes.contains(&address)) {
            list.push(address.into());
        }
    }
    blocks
}

impl Plan {
    /// Everything that belongs to a peer.
    fn prefixes(&self, snid: u16) -> impl Iterator<Item = IpNet> {
        let pods = self.pods.get(&snid).into_iter().flatten().copied();
        self.peers.map.prefixes(snid.into()).chain(pods)
    }
}

/// How the last pass has configured a peer, for its new pods.
#[derive(Default)]
struct Carrier {
    key: Key,
    keepalive: u16,
    /// The routes of IPv6 and of IPv4.
    routes: [Option<Route>; 2],
}

/// The part of the kernel's configuration that the server is informed of.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Applied {
    /// Whether the plan was to use the tunnel on every path.
    pub(super) tunnels_all: bool,
    /// The peers that are routed into the tunnel, each with its MTU.
    pub(super) routed: HashMap<u16, u32>,
    /// A VRF that has one of this node's addresses.
    pub(super) vrf: Option<String>,
}

/// The result of one pass that applies a plan to the kernel.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) device: Option<NonZeroU32>,
    pub(super) announced: Option<v1::Tunnel>,
    pub(super) applied: Applied,
    /// Peers that need a new handshake.
    pub(super) reset: Vec<u16>,
    /// Peers that neither answer probes nor have a WireGuard session.
    pub(super) dead: Vec<u16>,
    pub(super) error: Option<MeshError>,
}

/// A WireGuard peer, with what the routes outside the tunnel say about it.
struct Link {
    snid: u16,
    setup: Setup,
    key: Key,
    /// The peer's addresses that have a route, each with that route's source address and MTU.
    underlay: Vec<(IpAddr, IpAddr, u32)>,
    /// The public address of the peer's NAT.
    seen_from: Option<IpAddr>,
}

impl Link {
    fn new(map: &NodeMap, snid: u16, setup: Setup, port: u16) -> Option<Self> {
        let tunnel = map.tunnels.get(&snid.into())?;
        let route = |to: &IpAddr| {
            let (source, mtu) = underlay((*to, port).into()).ok()?;
            Some((*to, source, mtu))
        };
        let mut underlay: Vec<_> = map
            .nodes
            .get(&snid.into())?
            .iter()
            .filter_map(route)
            .collect();
        // An address in another tunnel has a smaller MTU, and using it could cause a loop.
        underlay.sort_by_key(|it| std::cmp::Reverse(it.2));
        Some(Self {
            snid,
            setup,
            key: tunnel.public_key.as_slice().try_into().ok()?,
            underlay,
            seen_from: tunnel.seen_from.parse().ok(),
        })
    }

    /// The MTU inside the tunnel to this peer; `None` if it has no route.
    fn mtu(&self) -> Option<u32> {
        let (_, _, outer) = self.underlay.first()?;
        Some(outer.saturating_sub(OVERHEAD).max(IPV6_MIN_MTU))
    }

    fn endpoints(&self, port: u16) -> Vec<SocketAddr> {
        let addresses = self.underlay.iter().map(|it| it.0).chain(self.seen_from);
        addresses.map(|it| SocketAddr::new(it, port)).collect()
    }
}

pub(super) struct Tunnel {
    own: u16,
    module: Netlink,
    routing: Channel,
    keys: Keys,
    endpoints: HashMap<u16, Endpoint>,
    carriers: HashMap<u16, Carrier>,
    /// Whether the path to each node is verified, as last sent to the module.
    verified: HashMap<u16, bool>,
    /// The kernel is known to have no device, routes or rules.
    removed: bool,
    /// Identifies the load of the module under which the tunnel was opened.
    pub(super) instance: u64,
}

impl Tunnel {
    /// Connects to the module and to the kernel's routing tables. Also returns the prefixes that are already routed
    /// into the tunnel.
    pub(super) fn open(own: u16, directory: &Path) -> Result<(Self, HashSet<IpNet>), MeshError> {
        let mut module = Netlink::open()?;
        module.paths_set(&[own], true)?;
        let instance = module.status()?.instance;
        let mut routing = Channel::open(NETLINK_ROUTE).map_err(MeshError::Routing)?;
        let mut routes = routing::routes(&mut routing, TABLE).map_err(MeshError::Routing)?;
        routes.retain(|_, route| *route != Route::Throw);
        let tunnel = Self {
            own,
            module,
            instance,
            routing,
            keys: Keys::load(directory),
            endpoints: HashMap::new(),
            carriers: HashMap::new(),
            verified: HashMap::new(),
            removed: false,
        };
        Ok((tunnel, routes.into_keys().collect()))
    }

    pub(super) fn apply(&mut self, plan: &Plan) -> Outcome {
        let mut outcome = Outcome::default();
        // The module stops labelling packets to a peer before the peer's tunnel route is removed, and starts after the
        // route is added.
        let unverified = self.set_verified(plan, |it| it.verified == Some(false), false);
        let keys = self.follow_keys(plan);
        let tunnel = self.set_tunnel(plan, &mut outcome);
        let has_route = |it: &Setup| !it.routed || outcome.device.is_some();
        let verified =
            self.set_verified(plan, |it| it.verified == Some(true) && has_route(it), true);
        outcome.error = keys.and(tunnel).and(unverified).and(verified).err();
        outcome.announced = self.keys.announced();
        outcome.applied.tunnels_all = plan.settings.mode.tunnels_all();
        if outcome.applied.tunnels_all {
            let own: Vec<IpNet> = plan.peers.map.prefixes(self.own.into()).collect();
            match vrf::of_addresses(&mut self.routing, &own) {
                Ok(vrf) => outcome.applied.vrf = vrf,
                Err(error) => _ = outcome.error.get_or_insert(MeshError::Routing(error)),
            }
        }
        outcome
    }

    /// Gives the addresses of pods to their new nodes without reading the kernel's state, which grows with the cluster. The next
    /// pass takes those of no peer out of WireGuard.
    pub(super) fn move_pods(
        &mut self,
        device: NonZeroU32,
        pods: &[(IpAddr, Option<u16>)],
    ) -> std::io::Result<()> {
        let carrier = |snid: &Option<u16>| self.carriers.get(snid.as_ref()?);
        let added = pods.iter().filter_map(|(address, snid)| {
            let &Carrier { key, keepalive, .. } = carrier(snid)?;
            let peer = Peer {
                prefixes: [(*address).into()].into(),
                keepalive,
                ..Peer::default()
            };
            Some((key, Some(peer)))
        });
        Wireguard::open(DEVICE)?.change_peers(&Vec::from_iter(added), 0)?;
        pods.iter().try_for_each(|(address, snid)| {
            let (channel, prefix) = (&mut self.routing, IpNet::from(*address));
            match carrier(snid).and_then(|it| it.routes[usize::from(address.is_ipv4())]) {
                Some(route) => routing::add_route(channel, TABLE, prefix, route),
                None => routing::delete_route(
                    channel,
                    TABLE,
                    prefix,
                    Route::Device(device.get(), None, None),
                ),
            }
        })
    }

    fn set_verified(
        &mut self,
        plan: &Plan,
        selects: impl Fn(&Setup) -> bool,
        verified: bool,
    ) -> Result<(), MeshError> {
        // If a node that has left the map returns, its first packets have to wait for its path again.
        let nodes = &plan.peers.map.nodes;
        let gone =
            (self.verified.keys().copied()).filter(|it| !nodes.contains_key(&u32::from(*it)));
        let gone: Vec<u16> = gone.collect();
        self.module.paths_set(&gone, false)?;
        for snid in gone {
            self.verified.remove(&snid);
        }
        let setups = plan
            .setups
            .iter()
            .filter(|(snid, setup)| selects(setup) && self.verified.get(snid) != Some(&verified));
        let snids: Vec<u16> = setups.map(|it| it.0).collect();
        self.module.paths_set(&snids, verified)?;
        self.verified
            .extend(snids.into_iter().map(|snid| (snid, verified)));
        Ok(())
    }

    fn follow_keys(&mut self, plan: &Plan) -> Result<(), MeshError> {
        if !plan.settings.mode.has_tunnel() {
            return self.keys.clear();
        }
        let listed = plan.peers.map.tunnels.get(&self.own.into());
        let active = plan.peers.keys.iter().find(|keys| keys.active);
        let derive = |private: &Key| wireguard::public_key(&mut self.routing, private);
        self.keys.follow(
            listed,
            active.map_or(0..=0, |keys| keys.tunnel_epoch..=keys.epoch),
            derive,
        )
    }

    fn set_tunnel(&mut self, plan: &Plan, outcome: &mut Outcome) -> Result<(), MeshError> {
        let (map, port) = (&plan.peers.map, plan.settings.tunnel_port);
        self.carriers.clear();
        let wanted = plan.setups.iter().filter(|(_, setup)| setup.peer);
        let links: Vec<_> = wanted
            .filter_map(|(snid, setup)| Link::new(map, *snid, *setup, port))
            .collect();
        let key = self.keys.current().filter(|_| !links.is_empty()).cloned();
        let Some((key, private)) = key.as_ref().and_then(|key| Some((key, key.private()?))) else {
            return self.remove();
        };
        self.removed = false;
        wireguard::create(&mut self.routing, DEVICE).map_err(MeshError::of_device)?;
        let mut wireguard = Wireguard::open(DEVICE).map_err(MeshError::Configure)?;
        let device = wireguard.read().map_err(MeshError::Configure)?;
        let port_error = |error: std::io::Error| match error.kind() {
            std::io::ErrorKind::AddrInUse => MeshError::Port(port, error),
            _ => MeshError::Configure(error),
        };
        let changes = self.peer_changes(plan, &links, &device, outcome);
        let peers = wireguard
            .change_peers(&changes, links.len())
            .map_err(MeshError::Configure);
        if (&device.public_key[..], device.port, device.mark)
            != (&key.public[..], port, MARK_DIRECT)
        {
            wireguard.configure(private, port).map_err(port_error)?;
            outcome.reset = links.iter().map(|link| link.snid).collect();
        }
        // Routes limit the peers whose paths have a smaller MTU.
        let mtu = links
            .iter()
            .filter_map(Link::mtu)
            .max()
            .unwrap_or(DEFAULT_MTU);
        // The addresses come first. A peer may send as soon as the device is up, and until it has an IPv4 address the
        // reverse path filter drops those packets.
        let own: Vec<IpNet> = map.prefixes(self.own.into()).collect();
        let addresses =
            Addresses::read(&mut self.routing, device.index).map_err(MeshError::Routing)?;
        let locals = [true, false].into_iter().filter_map(|ipv4| {
            let direct = links.iter().flat_map(|link| &link.underlay).map(|it| it.1);
            addresses.choose(ipv4, &own, direct)
        });
        let locals: Vec<IpAddr> = locals.collect();
        let addressed = addresses.set(&mut self.routing, &locals);
        wireguard::bring_up(&mut self.routing, mtu).map_err(port_error)?;
        outcome.device = NonZeroU32::new(device.index);
        let routes = self.set_routing(plan, &links, (device.index, mtu), &locals);
        let routes = peers.and(addressed.and(routes).map_err(MeshError::Routing))?;
        let routed = links.iter().filter(|link| link.setup.routed);
        outcome.applied.routed = routed
            .map(|link| (link.snid, link.mtu().unwrap_or(mtu)))
            .collect();
        // One address of each family shows a rule that precedes DSI's for all peers, such as a VPN's.
        for ipv4 in [true, false] {
            let peers = links.iter().flat_map(|link| &link.underlay).map(|it| it.0);
            let mut routed = peers.filter(|it| {
                it.is_ipv4() == ipv4
                    && matches!(routes.get(&IpNet::from(*it)), Some(Route::Device(..)))
            });
            // An unreachable address is reported by its probes.
            if let Some(to) = routed.next()
                && let Ok(Some(false)) =
                    dsi_node::routes::uses_device(&mut self.routing, to, device.index)
            {
                return Err(MeshError::Diverted(to));
            }
        }
        Ok(())
    }

    /// The WireGuard peers to remove, followed by those to add or change.
    fn peer_changes(
        &mut self,
        plan: &Plan,
        links: &[Link],
        device: &Device,
        outcome: &mut Outcome,
    ) -> Vec<(Key, Option<Peer>)> {
        let (map, now) = (&plan.peers.map, Instant::now());
        let own = map.tunnels.get(&self.own.into());
        let translated = own.is_some_and(|own| !own.seen_from.is_empty());
        // Index the learned endpoints by the peer's address, so that they are still found after the peer's WireGuard
        // key changes.
        let peers = device.peers.values();
        let learned: HashMap<_, _> = peers
            .filter_map(|it| Some((it.prefixes.first()?, it.endpoint?)))
            .collect();
        let mut earlier = std::mem::take(&mut self.endpoints);
        let (mut wanted, mut sink) = (BTreeMap::new(), Peer::default());
        for link in links {
            // Skip a peer that has this node's own WireGuard public key, which the kernel would ignore. If two peers
            // have the same public key, only the first in `links` is configured.
            if wanted.contains_key(&link.key) || own.is_some_and(|own| own.public_key == link.key) {
                continue;
            }
            let present = device.peers.get(&link.key);
            let handshake = present.and_then(|peer| peer.last_handshake);
            let expired = handshake.is_none_or(|at| at.elapsed().is_ok_and(|age| age > SESSION));
            let dead = present.is_some() && expired && link.setup.failing;
            outcome.dead.extend(dead.then_some(link.snid));
            outcome.reset.extend(present.is_none().then_some(link.snid));
            let mut peer = Peer {
                prefixes: plan.prefixes(link.snid).collect(),
                keepalive: u16::from(translated || link.setup.keepalive) * KEEPALIVE_SECONDS,
                ..Peer::default()
            };
            let previous = peer
                .prefixes
                .first()
                .and_then(|first| learned.get(first).copied());
            let current = present.map_or(previous, |peer| peer.endpoint);
            let mut endpoint = earlier.remove(&link.snid).unwrap_or_default();
            let chosen = endpoint.choose(
                link.endpoints(plan.settings.tunnel_port),
                current,
                dead,
                link.setup.detour,
                now,
            );
            peer.endpoint = chosen.or(current.filter(|_| present.is_none()));
            self.endpoints.insert(link.snid, endpoint);
            let carrier = self.carriers.entry(link.snid).or_default();
            (carrier.key, carrier.keepalive) = (link.key, peer.keepalive);
            if let Some(present) = present {
                sink.prefixes
                    .extend(present.prefixes.difference(&peer.prefixes));
                peer.prefixes = &peer.prefixes - &present.prefixes;
            }
            let same = |it: &Peer| peer.prefixes.is_empty() && it.keepalive == peer.keepalive;
            let changed = peer.endpoint.is_some() || !present.is_some_and(same);
            wanted.insert(link.key, changed.then_some(peer));
        }
        let removed = device.peers.keys().filter(|key| !wanted.contains_key(*key));
        let mut changes: Vec<_> = removed.map(|key| (*key, None)).collect();
        for moved in wanted.values().flatten().flat_map(|it| &it.prefixes) {
            sink.prefixes.remove(moved);
        }
        changes.extend(wanted.into_iter().filter(|(_, peer)| peer.is_some()));
        if !sink.prefixes.is_empty() {
            changes.extend([(SINK, Some(sink)), (SINK, None)]);
        }
        changes
    }

    /// Returns the routes to the peers. `locals` are the device's addresses.
    fn set_routing(
        &mut self,
        plan: &Plan,
        links: &[Link],
        (device, device_mtu): (u32, u32),
        locals: &[IpAddr],
    ) -> std::io::Result<Routes> {
        let map = &plan.peers.map;
        let own: Vec<IpNet> = map.prefixes(self.own.into()).collect();
        let mut routes = Routes::new();
        for link in links.iter().filter(|link| link.setup.routed) {
            let route = |to: IpAddr| {
                // Use the source address that the peer would see without the tunnel, if the peer's WireGuard accepts
                // that address from this node.
                let ipv4 = to.is_ipv4();
                let exact = link.underlay.iter().filter(|it| it.0 == to);
                let mut sources = exact.chain(&link.underlay).map(|it| it.1);
                let source = sources
                    .find(|it| it.is_ipv4() == ipv4 && own.iter().any(|own| own.contains(it)));
                // Without an address of this family in the map, the peer would drop this node's packets.
                let local = locals.iter().copied().find(|it| it.is_ipv4() == ipv4);
                let is_routed = link.setup.direct_family != Some(Family::of(to));
                let source = source.or(local).filter(|_| is_routed)?;
                Some(Route::Device(
                    device,
                    Some(source),
                    link.mtu().filter(|mtu| *mtu < device_mtu),
                ))
            };
            let prefixes = plan.prefixes(link.snid);
            routes.extend(prefixes.filter_map(|it| Some((it, route(it.addr())?))));
            if let Some(carrier) = self.carriers.get_mut(&link.snid) {
                carrier.routes = [false, true].map(|ipv4| route(routing::any(ipv4)));
            }
        }
        let all = map.nodes.keys().flat_map(|snid| map.prefixes(*snid));
        routing::exclude(
            &mut routes,
            all.chain(plan.private_networks.iter().copied()),
        );

        // This node may pass on another node's packets under its own address. Those of a tunnelled node arrive on the
        // tunnel device, which has a rule of its own.
        let direct = plan
            .setups
            .iter()
            .filter(|(_, it)| !it.routed || it.direct_family.is_some());
        let direct = direct.flat_map(|(snid, _)| map.prefixes((*snid).into()));
        let routed_here = map.networks.get(&self.own.into()).into_iter().flatten();
        let behind = routed_here
            .chain(&plan.private_networks)
            .chain(&plan.blocks)
            .copied();
        let selection = Selection {
            settings: plan.settings,
            management: &plan.management_ports,
            own: &own.iter().map(IpNet::addr).collect::<Vec<_>>(),
            sources: &behind.chain(direct).collect::<Vec<_>>(),
            strict: rules::is_rp_filter_strict(),
        };
        let (mut probe_routes, mut wanted) = (Routes::new(), Vec::new());
        for &source in locals {
            let default = IpNet::new_assert(routing::any(source.is_ipv4()), 0);
            probe_routes.insert(default, Route::Device(device, Some(source), None));
            wanted.extend(rules::rules(source.is_ipv4(), &selection));
        }
        rules::set_rules(&mut self.routing, &wanted)?;
        let probes = routing::set_routes(&mut self.routing, PROBE_TABLE, &probe_routes);
        let routed = routing::set_routes(&mut self.routing, TABLE, &routes);
        routed.and(probes).map(|()| routes)
    }

    fn remove(&mut self) -> Result<(), MeshError> {
        if !self.removed {
            rules::set_rules(&mut self.routing, &[]).map_err(MeshError::Routing)?;
            wireguard::delete(&mut self.routing, DEVICE).map_err(MeshError::Configure)?;
            routing::set_routes(&mut self.routing, TABLE, &Routes::new())
                .map_err(MeshError::Routing)?;
            self.endpoints.clear();
        }
        self.removed = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_in_the_node_map_keeps_its_block_but_gets_no_second_peer() {
        let [mapped, other] = ["10.244.9.2", "10.244.1.2"].map(|text| text.parse().unwrap());
        let mut peers = HashMap::from([(2, Vec::new())]);
        let pods = [(mapped, 2), (other, 2)].into_iter();
        let blocks = assign_pods(pods, &HashSet::from([&mapped]), &mut peers);
        assert_eq!(blocks, [block(mapped), block(other)].into());
        assert_eq!(peers[&2], [IpNet::from(other)]);
    }
}
