//! Moves each `docker-proxy` into the zone of the container that it forwards to.
//!
//! Docker starts one for each published port and address family. It relays what NAT cannot, such as IPv6 clients of a
//! container that has only IPv4. In `default` it would hide the client from the container's rules. In the container's
//! zone, with its socket counted as the container's port, the same rule decides on both paths.

use std::net::{IpAddr, Ipv6Addr};

use dsi_netlink::NetlinkError;

use super::docker;
use super::host::Host;
use super::monitor::Monitor;

/// The name of the program.
pub const PROGRAM: &str = "docker-proxy";

/// The cgroup in which Docker's unit runs its proxies.
const DOCKER_UNIT: &str = "/system.slice/docker.service";

/// A proxy that root runs outside any container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proxy {
    /// The proxy's process.
    pub pid: u32,
    /// The container's address.
    address: IpAddr,
    /// The container's port.
    pub port: u16,
}

impl Proxy {
    /// `None` if the process is no such proxy. A container must not get a zone by posing as one.
    pub fn of(host: &Host, pid: u32) -> Option<Self> {
        let program = std::fs::read_link(host.entry(pid, "exe")).ok()?;
        let name = program.file_name()?.to_str()?;
        if name.strip_suffix(" (deleted)").unwrap_or(name) != PROGRAM {
            return None;
        }
        let status = host.read(pid, "status").ok()?;
        let users = status.lines().find_map(|line| line.strip_prefix("Uid:"))?;
        let is_shared = |link| host.has_own(pid, link).is_ok_and(|is_own| !is_own);
        let is_on_host = is_shared("root") && is_shared("ns/pid");
        if !is_on_host || !users.split_ascii_whitespace().eq(["0"; 4]) {
            return None;
        }
        let line = host.read(pid, "cmdline").ok()?;
        let after = |option| line.split('\0').skip_while(|it| *it != option).nth(1);
        Some(Self {
            pid,
            address: after("-container-ip")?.parse().ok()?,
            port: after("-container-port")?.parse().ok()?,
        })
    }
}

/// The addresses in the network namespace of a process.
fn addresses(host: &Host, pid: u32) -> Vec<IpAddr> {
    let [trie, inet6] = ["net/fib_trie", "net/if_inet6"].map(|it| host.read(pid, it));
    let (trie, inet6) = (trie.unwrap_or_default(), inet6.unwrap_or_default());
    let mut addresses = Vec::new();
    // Each leaf of the routing table is followed by its routes.
    let mut leaf = None;
    for line in trie.lines().map(str::trim) {
        match line.strip_prefix("|-- ") {
            Some(address) => leaf = address.parse::<IpAddr>().ok(),
            None if line == "/32 host LOCAL" => addresses.extend(leaf),
            None => {}
        }
    }
    let bits = (inet6.lines()).filter_map(|line| u128::from_str_radix(line.get(..32)?, 16).ok());
    addresses.extend(bits.map(|bits| IpAddr::from(Ipv6Addr::from_bits(bits))));
    addresses
}

/// Those of the proxies that forward to the container of this process. Its address alone proves nothing, because a
/// sidecar shares it and a user can give it to a namespace of their own.
pub(super) fn serving(host: &Host, proxies: &[Proxy], container: u32) -> Vec<Proxy> {
    if proxies.is_empty() {
        return Vec::new();
    }
    let addresses = addresses(host, container);
    let publishes = |port| {
        let monitor = Monitor::above(host, container).ok().flatten();
        monitor.is_some_and(|it| docker::publishes(host, &it, port))
    };
    let serves = |proxy: &&Proxy| addresses.contains(&proxy.address) && publishes(proxy.port);
    proxies.iter().filter(serves).copied().collect()
}

/// The proxies of a container whose first process this is. Docker has started them before it.
pub fn of_starting(host: &Host, pid: u32) -> Vec<Proxy> {
    let status = host.read(pid, "status").unwrap_or_default();
    let is_first = |line: &str| line.starts_with("NSpid:") && line.ends_with("\t1");
    if !status.lines().any(is_first) {
        return Vec::new();
    }
    let members = host.all_members(DOCKER_UNIT).into_iter();
    let proxies: Vec<Proxy> = members.filter_map(|it| Proxy::of(host, it)).collect();
    serving(host, &proxies, pid)
}

/// A proxy could not be moved.
#[derive(Debug, thiserror::Error)]
#[error(
    "{PROGRAM} (pid {pid}) stays in default, where it hides clients from its container's rules ({source}); set \
     \"userland-proxy\": false in /etc/docker/daemon.json"
)]
pub struct Unmoved {
    pub(super) pid: u32,
    pub(super) source: NetlinkError,
}
