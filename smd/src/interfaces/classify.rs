//! Decides which addresses a node reports, and which networks are private to it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use dsi_api::v1::AddressReport;
use dsi_engine::network::{MAX_NETWORKS, MAX_UNLISTED, TUNNEL_PREFIX};
use ipnet::IpNet;
use netlink_packet_route::address::AddressHeaderFlags;

use super::rtnetlink::{Address, Link, Route, is_global};
use crate::config::AddressSettings;

/// What a device's addresses are to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// Other nodes may reach them.
    Reported,
    /// They exist only inside this node, like the containers behind the device.
    Private,
    /// They face virtual machines, which are neither this node nor other nodes' business.
    Guests,
}

/// This node's devices and addresses at one moment.
pub(super) struct Inventory {
    links: BTreeMap<u32, (Link, Role)>,
    addresses: Vec<Address>,
}

impl Inventory {
    /// A device with one of the addresses `known` is reported, whatever its kind.
    pub fn new(links: Vec<Link>, addresses: Vec<Address>, known: &[IpAddr]) -> Self {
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
                "dummy" if !link.is_up || link.name == "kube-ipvs0" => Role::Private,
                _ => Role::Reported,
            };
            (link.index, (link.clone(), role))
        };
        let mut inventory = Self {
            links: links.iter().map(with_role).collect(),
            addresses,
        };
        let is_known = |it: &&Address| known.contains(&it.address.addr());
        for address in inventory.addresses.iter().filter(is_known) {
            // A service's external address on kube-ipvs0 may be the node's own.
            match inventory.links.get_mut(&address.interface) {
                Some((link, role)) if link.kind != "dummy" => *role = Role::Reported,
                _ => {}
            }
        }
        inventory
    }

    /// The devices whose routes [`Self::classify`] needs.
    pub fn routed_devices(&self) -> BTreeSet<u32> {
        let links = self.links.values();
        let links = links.filter(|(link, role)| *role != Role::Reported && link.is_up);
        links.map(|(link, _)| link.index).collect()
    }

    /// The report and the private networks.
    pub fn classify(
        mut self,
        routes: &[Route],
        settings: &AddressSettings,
    ) -> (AddressReport, Vec<IpNet>) {
        let is_default = |it: &&Route| it.is_main_table && it.destination.prefix_len() == 0;
        for route in routes.iter().filter(is_default) {
            if let Some((_, role)) = self.links.get_mut(&route.interface) {
                *role = Role::Reported;
            }
        }
        let reported = self.reported(settings);
        let is_private = |index| matches!(self.links.get(&index), Some((_, Role::Private)));
        let routes = routes.iter();
        let routes = routes.filter(|it| is_private(it.interface) && !it.has_gateway);
        let own: BTreeSet<IpAddr> = reported.iter().map(|it| it.address.addr()).collect();
        let addresses = self.addresses.iter().filter(|it| is_private(it.interface));
        let addresses = addresses.map(|it| it.address.addr());
        let private: Vec<IpNet> = (routes.map(|route| route.destination))
            // A VPN's routes for half of all addresses are default routes.
            .filter(|network| network.prefix_len() > 1 && is_global(network.addr()))
            .chain(addresses.filter(|it| !own.contains(it)).map(IpNet::from))
            .chain(settings.private_networks.iter().copied())
            .collect();
        let routed = settings.routed_networks.iter();
        let report = AddressReport {
            addresses: reported.iter().map(|it| it.address.to_string()).collect(),
            interfaces: reported.iter().map(|it| it.interface).collect(),
            routed: routed.map(ToString::to_string).collect(),
        };
        (report, IpNet::aggregate(&private))
    }

    /// Temporary addresses are reported because programs send from them. They come last, so that a limit drops them first.
    fn reported(&self, settings: &AddressSettings) -> Vec<Address> {
        let is_reported = |address: &Address| {
            let Some((link, Role::Reported)) = self.links.get(&address.interface) else {
                return false;
            };
            let is_tunnel = link.kind == "wireguard" && link.name.starts_with(TUNNEL_PREFIX);
            let mut private = settings.private_networks.iter();
            link.is_up
                && !is_tunnel
                && !address.is_host_scope
                && !settings.excludes(&link.name)
                && !private.any(|network| network.contains(&address.address.addr()))
        };
        let mut reported: Vec<_> = self.addresses.iter().copied().filter(is_reported).collect();
        reported.sort_by_key(|it| {
            let is_expiring =
                it.is_temporary() && it.flags.contains(AddressHeaderFlags::Deprecated);
            (it.is_temporary(), is_expiring, it.interface, it.address)
        });
        let mut seen = BTreeSet::new();
        reported.retain(|it| seen.insert(it.address.addr()));
        // The server reads no more, and those beyond its limit for one node raise an alarm.
        let room = (MAX_NETWORKS + MAX_UNLISTED).saturating_sub(settings.routed_networks.len());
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
