use crate::network::interfaces::classify::*;

/// A host under construction. It has `eth0` with 10.0.0.5/24.
struct Host {
    links: Vec<Link>,
    addresses: Vec<Address>,
    routes: Vec<Route>,
    known: Vec<IpAddr>,
    settings: AddressSettings,
}

impl Host {
    fn new() -> Self {
        let mut host = Self {
            links: Vec::new(),
            addresses: Vec::new(),
            routes: Vec::new(),
            known: vec![[10, 0, 0, 5].into()],
            settings: AddressSettings::default(),
        };
        host.device("eth0", "", &["10.0.0.5/24"]);
        host
    }

    /// Adds a device with these addresses and their connected routes.
    fn device(&mut self, name: &str, kind: &str, addresses: &[&str]) -> &mut Link {
        let index = self.links.len() as u32 + 1;
        self.links.push(Link {
            index,
            name: name.into(),
            kind: kind.into(),
            is_up: true,
            controller: None,
            leaves_namespace: kind == "veth",
        });
        for text in addresses {
            self.addresses.push(Address {
                interface: index,
                address: text.parse().unwrap(),
                flags: AddressHeaderFlags::empty(),
                is_host_scope: false,
            });
            self.route(index, text, false);
        }
        self.links.last_mut().unwrap()
    }

    fn bridge(&mut self, address: &str, ports: &[&str]) -> u32 {
        let index = self.device("br", "bridge", &[address]).index;
        for kind in ports {
            self.device("port", kind, &[]).controller = Some(index);
        }
        index
    }

    fn route(&mut self, interface: u32, destination: &str, has_gateway: bool) {
        self.routes.push(Route {
            interface,
            destination: destination.parse::<IpNet>().unwrap().trunc(),
            has_gateway,
            is_main_table: true,
        });
    }

    /// Checks what the host reports besides eth0's address, and its private networks.
    #[track_caller]
    fn has(&self, reported: &[&str], private: &[&str]) {
        let mut inventory = Inventory::new(self.links.clone(), self.addresses.clone(), &self.known);
        let devices = inventory.routed_devices();
        let mut routes = self.routes.clone();
        routes.retain(|route| devices.contains(&route.interface));
        let (report, found) = inventory.classify(&routes, &self.settings, false);
        assert_eq!(report.addresses, [&["10.0.0.5/24"], reported].concat());
        assert_eq!(report.interfaces.len(), report.addresses.len());
        let found: Vec<_> = found.iter().map(ToString::to_string).collect();
        assert_eq!(found, private);
    }
}

#[test]
fn devices_that_other_machines_reach_are_reported() {
    let kinds = "vlan bond vrf ipvlan macvlan vxlan wireguard dummy tun";
    for kind in kinds.split(' ') {
        let mut host = Host::new();
        host.device("x0", kind, &["10.1.0.1/32", "fd01::1/64"]);
        host.has(&["10.1.0.1/32", "fd01::1/64"], &[]);
    }
}

#[test]
fn ports_decide_a_bridge_s_role() {
    let has = |ports: &[&str], reported: &[&str], private: &[&str]| {
        let mut host = Host::new();
        host.bridge("172.17.0.1/16", ports);
        host.has(reported, private);
    };
    has(&[], &[], &["172.17.0.0/16"]);
    has(&["veth", "veth"], &[], &["172.17.0.0/16"]);
    has(&["tun"], &[], &[]);
    has(&["tun", "veth"], &[], &[]);
    has(&["veth", "tun", ""], &["172.17.0.1/16"], &[]);
}

#[test]
fn device_routes_to_containers_are_private_and_gateway_routes_are_not() {
    let mut host = Host::new();
    let veth = host.device("cali1", "veth", &[]).index;
    host.route(veth, "10.244.1.7/32", false);
    host.route(veth, "fe80::/64", false);
    host.route(veth, "128.0.0.0/1", false);
    host.route(veth, "192.168.0.0/16", true);
    host.has(&[], &["10.244.1.7/32"]);
}

#[test]
fn join_address_or_default_route_makes_a_device_reported() {
    let mut host = Host::new();
    let veth = host.device("eth1", "veth", &["10.2.0.2/24"]).index;
    host.has(&[], &["10.2.0.0/24"]);
    host.known.push([10, 2, 0, 2].into());
    host.has(&["10.2.0.2/24"], &[]);
    host.known.pop();
    host.route(veth, "0.0.0.0/0", true);
    host.has(&["10.2.0.2/24"], &[]);
}

#[test]
fn service_addresses_are_private_except_the_node_s_own() {
    let mut host = Host::new();
    let addresses = ["10.96.0.1/32", "10.0.0.5/32"];
    host.device("kube-ipvs0", "dummy", &addresses).is_up = false;
    host.has(&[], &["10.96.0.1/32"]);
    host.settings.private_networks = vec!["10.96.0.0/12".parse().unwrap()];
    host.device("lo", "", &["10.96.0.9/32"]);
    host.has(&[], &["10.96.0.0/12"]);
}

#[test]
fn link_local_addresses_that_other_nodes_can_reach_are_reported_apart() {
    let mut host = Host::new();
    host.device("eth1", "", &["fe80::1/64", "169.254.7.7/16"]);
    host.device("eth1.5", "vlan", &["fe80::1/64"]);
    host.device("cali1", "veth", &["fe80::2/64"]);
    let bridge = host.bridge("fe80::3/64", &[""]);
    host.device("veth1", "veth", &["fe80::4/64"]).controller = Some(bridge);
    host.has(&[], &[]);
    let mut inventory = Inventory::new(host.links, host.addresses, &host.known);
    let (report, _) = inventory.classify(&[], &host.settings, false);
    assert_eq!(report.link_local, ["169.254.7.7", "fe80::1", "fe80::3"]);
}

#[test]
fn link_local_address_is_private_on_a_private_device_and_never_claimed() {
    let mut host = Host::new();
    let cache = ["169.254.20.10/32"];
    host.device("nodelocaldns", "dummy", &cache).is_up = false;
    host.device("eth1", "", &["169.254.7.7/16"]);
    host.has(&[], &cache);
    // The rest of 169.254.0.0/16, which has the clouds' metadata services, stays `outside`.
    host.device("veth0", "veth", &["169.254.8.8/16"]);
    host.has(&[], &["169.254.8.8/32", "169.254.20.10/32"]);
}

#[test]
fn excluded_and_down_devices_and_the_tunnel_are_not_reported() {
    let mut host = Host::new();
    host.device("tailscale0", "tun", &["100.64.0.1/32"]);
    host.device("eth1", "", &["10.1.0.1/24"]).is_up = false;
    host.device("dsi0", "wireguard", &["10.2.0.1/32"]);
    host.has(&["100.64.0.1/32"], &[]);
    host.settings.exclude_interfaces = vec!["tailscale".into()];
    host.has(&["100.64.0.1/32"], &[]);
    host.settings.exclude_interfaces = vec!["tail*".into()];
    host.has(&[], &[]);
}

#[test]
fn temporary_addresses_come_last() {
    let mut host = Host::new();
    host.device("eth1", "", &["fd01::1/64", "fd01::2/64", "fd01::3/64"]);
    host.addresses[1].flags = AddressHeaderFlags::Secondary | AddressHeaderFlags::Deprecated;
    host.addresses[2].flags = AddressHeaderFlags::Secondary;
    host.addresses[3].flags = AddressHeaderFlags::Deprecated;
    host.has(&["fd01::3/64", "fd01::2/64", "fd01::1/64"], &[]);
}

/// A node with a pod bridge, Docker's bridge, and two pods on veths of their own.
fn node_with_pods() -> Host {
    let mut host = Host::new();
    host.device("cni0", "bridge", &["10.244.1.1/24", "fd44:1::1/64"]);
    host.device("docker0", "bridge", &["172.17.0.1/16"]);
    host.device("kube-ipvs0", "dummy", &["10.96.0.1/32"]);
    for pod in ["10.245.0.6/32", "10.245.0.7/32"] {
        let veth = host.device("cali1", "veth", &[]).index;
        host.route(veth, pod, false);
        host.route(veth, "fe80::/64", false);
    }
    host
}

fn routed(host: &Host, has_kubelet: bool) -> Vec<String> {
    let mut inventory = Inventory::new(host.links.clone(), host.addresses.clone(), &host.known);
    let (report, _) = inventory.classify(&host.routes, &host.settings, has_kubelet);
    assert_eq!(report.addresses, ["10.0.0.5/24"]);
    report.routed
}

#[test]
fn pod_networks_are_routed_only_on_a_node_with_a_kubelet() {
    let host = node_with_pods();
    let pods = ["10.244.1.0/24", "10.245.0.6/31", "fd44:1::/64"];
    assert_eq!(routed(&host, true), pods);
    assert!(routed(&host, false).is_empty());
}

#[test]
fn pods_that_are_claimed_one_by_one_leave_the_node_map() {
    let host = node_with_pods();
    let mut inventory = Inventory::new(host.links.clone(), host.addresses.clone(), &host.known);
    inventory.lists_pods = true;
    let pod: IpNet = "10.245.0.6/31".parse().unwrap();
    let (report, private) = inventory.classify(&host.routes, &host.settings, true);
    assert!(private.contains(&pod));
    inventory.knows_pods = true;
    assert!(!(inventory.classify(&host.routes, &host.settings, true).1).contains(&pod));
    assert_eq!(report.routed, ["10.244.1.0/24", "fd44:1::/64"]);
    let pods = inventory.pods(&host.routes, &host.settings);
    assert_eq!(pods.into_iter().filter(|it| is_host(*it)).count(), 2);
}

#[test]
fn pods_bridge_is_found_although_the_node_map_has_its_address() {
    let mut host = node_with_pods();
    let expected = routed(&host, true);
    host.known.push("10.244.1.1".parse().unwrap());
    assert_eq!(routed(&host, true), expected);
}

#[test]
fn settings_override_detected_pod_networks() {
    let mut host = node_with_pods();
    host.settings.routed_networks = vec!["10.245.0.0/26".parse().unwrap()];
    host.settings.private_networks = vec!["10.244.0.0/16".parse().unwrap()];
    assert_eq!(routed(&host, true), ["10.245.0.0/26", "fd44:1::/64"]);
    host.settings.exclude_interfaces = vec!["cni*".into()];
    assert_eq!(routed(&host, true), ["10.245.0.0/26"]);
}

fn warning(host: &Host) -> Option<&'static str> {
    let mut inventory = Inventory::new(host.links.clone(), host.addresses.clone(), &host.known);
    inventory.classify(&host.routes, &host.settings, true);
    inventory.kubernetes_warning(&host.routes, &host.settings)
}

#[test]
fn pods_without_a_known_network_are_warned_of_until_it_is_set() {
    let mut host = Host::new();
    // Neither the uplink of a node that is itself a container nor an empty bridge leads to pods.
    let uplink = host.device("eth1", "veth", &["10.2.0.2/24"]).index;
    host.route(uplink, "0.0.0.0/0", true);
    host.bridge("172.17.0.1/16", &[]);
    assert_eq!(warning(&host), None);
    host.bridge("10.244.1.1/24", &["veth"]);
    assert_eq!(warning(&host), Some(NO_POD_NETWORK));
    host.settings.exclude_interfaces = vec!["br".into()];
    assert_eq!(warning(&host), None);
    host.settings.exclude_interfaces.clear();
    host.settings.routed_networks = vec!["10.244.1.0/24".parse().unwrap()];
    assert_eq!(warning(&host), Some(NO_SERVICE_RANGE));
    host.settings.private_networks = vec!["10.96.0.0/12".parse().unwrap()];
    assert_eq!(warning(&host), None);
}

#[test]
fn detected_pod_network_needs_only_the_service_range() {
    assert_eq!(warning(&node_with_pods()), None);
    let mut host = Host::new();
    let bridge = host.device("cni0", "bridge", &["10.244.1.1/24"]).index;
    host.device("veth0", "veth", &[]).controller = Some(bridge);
    assert_eq!(warning(&host), Some(NO_SERVICE_RANGE));
    host.settings.private_networks = vec!["10.244.0.0/16".parse().unwrap()];
    assert_eq!(warning(&host), None);
}

#[test]
fn data_planes_in_bpf_are_warned_of_whatever_the_settings() {
    let mut host = Host::new();
    host.device("lxc1", "veth", &[]);
    host.settings.routed_networks = vec!["10.244.1.0/24".parse().unwrap()];
    host.settings.private_networks = vec!["10.96.0.0/12".parse().unwrap()];
    assert_eq!(warning(&host), None);
    host.device("cilium_host", "veth", &[]).leaves_namespace = false;
    assert_eq!(warning(&host), Some(CILIUM));
    host.links.pop();
    host.device("bpfin.cali", "veth", &[]).leaves_namespace = false;
    assert_eq!(warning(&host), Some(CALICO_BPF));
}

#[test]
fn many_pod_addresses_leave_room_for_the_node_s_own() {
    let mut host = Host::new();
    let veth = host.device("cali1", "veth", &[]).index;
    for pod in 0..200 {
        host.route(veth, &format!("10.245.{pod}.1/32"), false);
    }
    assert_eq!(routed(&host, true).len(), MAX_NETWORKS);
}
