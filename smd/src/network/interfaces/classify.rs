//! Decides which addresses a node reports, and which networks are private to it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use dsi_api::network::is_host;
use dsi_api::v1::AddressReport;
use dsi_engine::network::{
    MAX_LINK_LOCAL, MAX_NETWORKS, MAX_UNLISTED, TUNNEL_PREFIX, is_link_local,
};
use dsi_node::config::AddressSettings;
use ipnet::IpNet;
use netlink_packet_route::address::AddressHeaderFlags;

use crate::network::interfaces::rtnetlink::{Address, Link, Route, is_global};

/// The bridges of pods, as the CNI plugin `bridge` (also under flannel), kubenet and kube-router name them.
const POD_BRIDGES: [&str; 3] = ["cni0", "cbr0", "kube-bridge"];

/// The range from which Amazon's plugin gives the pods of every node a second address, for translated IPv6 traffic.
const AMAZON_EGRESS: IpNet = IpNet::new_assert(
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0xac, 0)),
    118,
);

/// The device on which kube-proxy in IPVS mode puts the address of every Service.
const SERVICE_DEVICE: &str = "kube-ipvs0";

/// The device that Cilium creates on every node.
const CILIUM_DEVICE: &str = "cilium_host";

/// A device that Calico's eBPF data plane has by default.
const CALICO_BPF_DEVICE: &str = "bpfin.cali";

const CALICO_BPF: &str = "this node runs Calico's eBPF data plane, which DSI does not support: rules between zones may not apply \
    to its pods' traffic; switch Calico to its iptables or nftables data plane, with kube-proxy";

const CILIUM: &str = "this node runs Cilium, which DSI does not support: rules between zones may not apply to its pods' traffic; \
    use another network plugin";

const NO_POD_NETWORK: &str = "cannot find this node's pod network, so other nodes treat its pods as `outside`; list the node's pod \
    range in `routed_networks` in smd.toml, and run `systemctl reload smd`";

const NO_SERVICE_RANGE: &str = "traffic from this node's pods to Kubernetes Services is treated as `outside`, because the \
    Service range is unknown; run `dsictl net kubernetes`";

/// How the cluster treats the addresses of a network device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// Other nodes may reach the device's addresses, so they are reported to the server.
    Reported,
    /// The addresses exist only inside this node, like the containers behind the device.
    Private,
    /// The device connects virtual machines, which count neither as this node nor as other nodes.
    Guests,
}

/// This node's devices and addresses at one moment.
pub(super) struct Inventory {
    links: BTreeMap<u32, (Link, Role)>,
    addresses: Vec<Address>,
    /// Whether pods that have a route each are claimed one by one, and not reported for the node map.
    pub(crate) lists_pods: bool,
    /// Whether the leader has granted all of those. They then are no private networks, whose changes invalidate all caches.
    pub(crate) knows_pods: bool,
    pub(crate) has_calico_maps: bool,
}

impl Inventory {
    /// Assigns each device its role. A device with one of the `known` addresses is reported, whatever its kind.
    pub(crate) fn new(links: Vec<Link>, addresses: Vec<Address>, known: &[IpAddr]) -> Self {
        let mut ports: BTreeMap<u32, Vec<&Link>> = BTreeMap::new();
        for link in &links {
            if let Some(controller) = link.controller {
                ports.entry(controller).or_default().push(link);
            }
        }
        let bridges = links.iter().filter(|link| link.kind == "bridge");
        let bridges: BTreeSet<u32> = bridges.map(|link| link.index).collect();
        let with_role = |link: &Link| {
            let ports = ports.get(&link.index).map_or(&[][..], Vec::as_slice);
            let is_bridge_port = link.controller.is_some_and(|it| bridges.contains(&it));
            let role = match link.kind.as_str() {
                "bridge" => bridge_role(ports),
                "veth" | "netkit" if link.leaves_namespace && !is_bridge_port => Role::Private,
                // kube-proxy and node-local-dns put the same addresses on every node, on a dummy that stays down.
                "dummy" if !link.is_up || link.name == SERVICE_DEVICE => Role::Private,
                _ => Role::Reported,
            };
            (link.index, (link.clone(), role))
        };
        let mut inventory = Self {
            links: links.iter().map(with_role).collect(),
            addresses,
            lists_pods: false,
            knows_pods: false,
            has_calico_maps: false,
        };
        let is_known = |it: &&Address| known.contains(&it.address.addr());
        for address in inventory.addresses.iter().filter(is_known) {
            // A service's external address on kube-ipvs0 may be the node's own.
            match inventory.links.get_mut(&address.interface) {
                // The gateway of pods may have the address of an earlier plugin's overlay.
                Some((link, _)) if POD_BRIDGES.contains(&link.name.as_str()) => {}
                Some((link, role)) if link.kind != "dummy" => *role = Role::Reported,
                _ => {}
            }
        }
        inventory
    }

    /// The devices whose routes [`Self::classify`] needs.
    pub(crate) fn routed_devices(&self) -> BTreeSet<u32> {
        let links = self.links.values();
        let links = links.filter(|(link, role)| *role != Role::Reported && link.is_up);
        links.map(|(link, _)| link.index).collect()
    }

    /// Why rules would miss the traffic of this Kubernetes node's pods, and the fix. Call [`Self::classify`] first.
    pub(crate) fn kubernetes_warning(
        &self,
        routes: &[Route],
        settings: &AddressSettings,
    ) -> Option<&'static str> {
        let has_device = |name| self.links.values().any(|(link, _)| link.name == name);
        let has_routed =
            !settings.routed_networks.is_empty() || !self.pods(routes, settings).is_empty();
        if has_device(CILIUM_DEVICE) {
            Some(CILIUM)
        } else if has_device(CALICO_BPF_DEVICE) || self.has_calico_maps {
            Some(CALICO_BPF)
        } else if has_routed {
            let knows_services =
                has_device(SERVICE_DEVICE) || !settings.private_networks.is_empty();
            (!knows_services).then_some(NO_SERVICE_RANGE)
        } else {
            let is_found = self.pod_routes(routes, settings).next().is_some();
            (!is_found && self.has_containers(settings)).then_some(NO_POD_NETWORK)
        }
    }

    /// Whether a device that is not excluded leads to a container. A node whose pods all use the host's network has none.
    fn has_containers(&self, settings: &AddressSettings) -> bool {
        self.links.values().any(|(link, role)| {
            let controller = link.controller.and_then(|index| self.links.get(&index));
            matches!(link.kind.as_str(), "veth" | "netkit")
                && link.leaves_namespace
                && (*role == Role::Private || controller.is_some())
                && !settings.excludes(&link.name)
                && controller.is_none_or(|(it, _)| !settings.excludes(&it.name))
        })
    }

    /// Returns the address report for the server, and this node's private networks. `has_kubelet` says that this is a
    /// Kubernetes node.
    pub(crate) fn classify(
        &mut self,
        routes: &[Route],
        settings: &AddressSettings,
        has_kubelet: bool,
    ) -> (AddressReport, Vec<IpNet>) {
        let is_default = |it: &&Route| it.is_main_table && it.destination.prefix_len() == 0;
        for route in routes.iter().filter(is_default) {
            if let Some((_, role)) = self.links.get_mut(&route.interface) {
                *role = Role::Reported;
            }
        }
        let mut routed = settings.routed_networks.clone();
        if has_kubelet {
            routed.extend(self.pod_networks(routes, settings));
        }
        let reported = self.reported(settings, routed.len());
        let is_private = |index| matches!(self.links.get(&index), Some((_, Role::Private)));
        let claimed = self.knows_pods.then(|| self.pods(routes, settings));
        let claimed = BTreeSet::from_iter(claimed.into_iter().flatten().filter(|it| is_host(*it)));
        let routes = self.private_routes(routes);
        let routes = routes.filter(|it| !claimed.contains(&it.destination));
        let own: BTreeSet<IpAddr> = reported.iter().map(|it| it.address.addr()).collect();
        let addresses = self.addresses.iter().filter(|it| is_private(it.interface));
        let addresses = addresses.map(|it| it.address.addr());
        // Services such as NodeLocal DNSCache listen in 169.254.0.0/16. In IPv6, every veth has a link-local address.
        let addresses = addresses.filter(|address| address.is_ipv4() || !is_link_local(*address));
        let private: Vec<IpNet> = (routes.map(|route| route.destination))
            .chain(addresses.filter(|it| !own.contains(it)).map(IpNet::from))
            .chain(settings.private_networks.iter().copied())
            .collect();
        let report = AddressReport {
            addresses: reported.iter().map(|it| it.address.to_string()).collect(),
            interfaces: reported.iter().map(|it| it.interface).collect(),
            routed: routed.iter().map(ToString::to_string).collect(),
            link_local: self.link_local(settings),
        };
        (report, IpNet::aggregate(&private))
    }

    /// The routes that lead to this node's containers.
    fn private_routes<'a>(&self, routes: &'a [Route]) -> impl Iterator<Item = &'a Route> {
        routes.iter().filter(|route| {
            matches!(self.links.get(&route.interface), Some((_, Role::Private)))
                && !route.has_gateway
                // A VPN's routes for half of all addresses are default routes.
                && route.destination.prefix_len() > 1
                && is_global(route.destination.addr())
        })
    }

    /// The routes that lead to this node's pods.
    fn pod_routes<'a>(
        &self,
        routes: &'a [Route],
        settings: &AddressSettings,
    ) -> impl Iterator<Item = &'a Route> {
        self.private_routes(routes).filter(|route| {
            self.links.get(&route.interface).is_some_and(|(link, _)| {
                let is_for_pods = match link.kind.as_str() {
                    "bridge" => POD_BRIDGES.contains(&link.name.as_str()),
                    kind => matches!(kind, "veth" | "netkit"),
                };
                is_for_pods && !settings.excludes(&link.name)
            })
        })
    }

    /// The addresses and networks of pods that no setting covers. Call [`Self::classify`] first.
    pub(crate) fn pods(&self, routes: &[Route], settings: &AddressSettings) -> Vec<IpNet> {
        let configured = [
            &settings.private_networks[..],
            &settings.routed_networks,
            &[AMAZON_EGRESS],
        ]
        .concat();
        let found = self.pod_routes(routes, settings);
        (found.map(|route| route.destination))
            .filter(|network| !configured.iter().any(|it| it.contains(network)))
            .collect()
    }

    /// Those for the node map. Kubernetes routes them between nodes without NAT. Reporting them also makes the server raise
    /// an alarm until they are accepted.
    fn pod_networks(&self, routes: &[Route], settings: &AddressSettings) -> Vec<IpNet> {
        let mut found = self.pods(routes, settings);
        found.retain(|it| !(self.lists_pods && is_host(*it)));
        let mut networks = IpNet::aggregate(&found);
        // `MAX_NETWORKS` networks plus the node's own address already raise the server's alarm for too many addresses.
        networks.truncate(MAX_NETWORKS);
        networks
    }

    /// The device of an address that other nodes may reach; `None` for any other address.
    fn reporting_device(&self, address: &Address, settings: &AddressSettings) -> Option<&Link> {
        let Some((link, Role::Reported)) = self.links.get(&address.interface) else {
            return None;
        };
        let is_tunnel = link.kind == "wireguard" && link.name.starts_with(TUNNEL_PREFIX);
        let mut private = settings.private_networks.iter();
        let is_reported = link.is_up
            && !is_tunnel
            && !address.is_host_scope
            && !settings.excludes(&link.name)
            && !private.any(|network| network.contains(&address.address.addr()));
        is_reported.then_some(link)
    }

    /// The link-local addresses to report, those of the oldest devices first. The ports of a bridge or a bond receive
    /// nothing at theirs, and come and go with containers.
    fn link_local(&self, settings: &AddressSettings) -> Vec<String> {
        let is_port = |link: &Link| {
            let controller = link.controller.and_then(|index| self.links.get(&index));
            controller.is_some_and(|(controller, _)| controller.kind != "vrf")
        };
        let mut found = BTreeSet::new();
        for address in &self.addresses {
            let device = self.reporting_device(address, settings);
            if is_link_local(address.address.addr()) && device.is_some_and(|link| !is_port(link)) {
                found.insert((address.interface, address.address.addr()));
            }
        }
        // The VLANs of a device share its address.
        let mut seen = BTreeSet::new();
        let distinct = found
            .into_iter()
            .filter(|(_, address)| seen.insert(*address));
        let kept = distinct.take(MAX_LINK_LOCAL);
        kept.map(|(_, address)| address.to_string()).collect()
    }

    /// Temporary addresses are reported because programs send from them. They come last, so that a limit drops them first.
    fn reported(&self, settings: &AddressSettings, routed: usize) -> Vec<Address> {
        let is_reported = |address: &Address| {
            is_global(address.address.addr()) && self.reporting_device(address, settings).is_some()
        };
        let mut reported: Vec<_> = self.addresses.iter().copied().filter(is_reported).collect();
        reported.sort_by_key(|it| {
            let is_expiring =
                it.is_temporary() && it.flags.contains(AddressHeaderFlags::Deprecated);
            (it.is_temporary(), is_expiring, it.interface, it.address)
        });
        let mut seen = BTreeSet::new();
        reported.retain(|it| seen.insert(it.address.addr()));
        // The server reads at most `MAX_NETWORKS + MAX_UNLISTED` entries of a report, and those beyond its limit for
        // one node raise an alarm.
        let room = (MAX_NETWORKS + MAX_UNLISTED).saturating_sub(routed);
        reported.truncate(room);
        reported
    }
}

fn bridge_role(ports: &[&Link]) -> Role {
    let mut role = Role::Private;
    for port in ports {
        match port.kind.as_str() {
            "veth" | "netkit" | "dummy" => {}
            "tun" => role = Role::Guests,
            _ => return Role::Reported,
        }
    }
    role
}

#[cfg(test)]
mod tests;
