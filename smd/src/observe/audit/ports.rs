//! The owners of ports. The module records a port without its address, and containers often use the same one, so the
//! address in an event decides between them. If it cannot, no process is named.

use std::collections::HashMap;
use std::fs;
use std::io::Read as _;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;

use dsi_api::v1::ProcessContext;

use crate::runtime::recent::Recent;

const PORTS: usize = 32_768;
/// The most owners that are kept for one port: first for a service's port, which replicas share, then for an ephemeral
/// port.
const OWNERS: [usize; 2] = [64, 4];
const FIRST_EPHEMERAL: u16 = 32_768;
/// This long after it was recorded, a port owner that has exited gives way to any other owner.
const STALE_MS: i64 = 10_000;
/// The most bytes of a kernel table. A container can fill its own with routes.
const MAX_TABLE: u64 = 1 << 20;

/// A protocol and a port.
pub(super) type Port = (u8, u16);

/// Answers whether a process is alive, and which addresses its network namespace has.
pub(super) trait Processes {
    fn is_alive(&self, pid: u32) -> bool;
    /// Whether the process's network namespace has an address; `None` if that is not known.
    fn has_address(&mut self, pid: u32, address: IpAddr) -> Option<bool>;
}

#[derive(Clone)]
struct Owner {
    process: Arc<ProcessContext>,
    recorded_ms: i64,
}

impl Owner {
    /// A port has one owner for each zone and container.
    fn place(&self) -> (u32, Option<&str>) {
        let container = self.process.container.as_ref();
        (self.process.scid, container.map(|it| &*it.id))
    }
}

#[derive(Default)]
pub(super) struct Ports {
    /// The owners of each port, newest last.
    owners: Recent<Port, Vec<Owner>, PORTS>,
    /// The time of the audit recorder's current pass, in milliseconds since 1970.
    pub(super) now_ms: i64,
}

impl Ports {
    pub(super) fn assign(&mut self, ports: &[Port], process: &Arc<ProcessContext>) {
        let new = Owner {
            process: process.clone(),
            recorded_ms: self.now_ms,
        };
        for port in ports {
            let earlier = self.owners.get(port).into_iter().flatten();
            let others = earlier.filter(|it| it.place() != new.place());
            let mut owners: Vec<_> = others.chain([&new]).cloned().collect();
            let room = OWNERS[usize::from(port.1 >= FIRST_EPHEMERAL)];
            owners.drain(..owners.len().saturating_sub(room));
            self.owners.insert(*port, owners);
        }
    }

    /// Removes the owners whose pid `keep` rejects.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(u32) -> bool) {
        self.owners.retain(|_, owners| {
            owners.retain(|it| keep(it.process.pid));
            !owners.is_empty()
        });
    }

    pub(super) fn has_owner_in(&self, port: Port, scid: u32) -> bool {
        let mut owners = self.owners.get(&port).into_iter().flatten();
        owners.any(|it| it.process.scid == scid)
    }

    /// The owner of a port at a local address, among the processes that `is_eligible` accepts.
    pub(super) fn owner(
        &self,
        (port, address): (Port, Option<IpAddr>),
        is_eligible: impl Fn(&ProcessContext) -> bool,
        system: &mut impl Processes,
    ) -> Option<Arc<ProcessContext>> {
        let owners = self.owners.get(&port)?.iter().rev();
        let mut owners: Vec<_> = owners.filter(|it| is_eligible(&it.process)).collect();
        if let Some(address) = address.map(|it| it.to_canonical()).filter(is_distinctive) {
            let mut possible = Vec::new();
            for owner in owners {
                let is_container = owner.process.container.is_some();
                let has = is_container.then(|| system.has_address(owner.process.pid, address));
                match has.flatten() {
                    Some(true) => return Some(owner.process.clone()),
                    Some(false) => {}
                    None => possible.push(owner),
                }
            }
            owners = possible;
        }
        if owners.len() > 1 {
            let is_recent = |it: &Owner| self.now_ms - it.recorded_ms <= STALE_MS;
            owners.retain(|it| is_recent(it) || system.is_alive(it.process.pid));
        }
        match owners[..] {
            [only] => Some(only.process.clone()),
            _ => None,
        }
    }
}

/// Whether an address can identify a network namespace: it is not loopback, unspecified, multicast or broadcast.
fn is_distinctive(address: &IpAddr) -> bool {
    let is_broadcast = matches!(address, IpAddr::V4(it) if it.is_broadcast());
    !(address.is_loopback() || address.is_unspecified() || address.is_multicast() || is_broadcast)
}

/// Reads `/proc`, and caches the addresses for one pass.
#[derive(Default)]
pub(super) struct Proc(HashMap<u32, Option<Vec<IpAddr>>>);

impl Processes for Proc {
    fn is_alive(&self, pid: u32) -> bool {
        is_alive(pid)
    }

    fn has_address(&mut self, pid: u32, address: IpAddr) -> Option<bool> {
        let addresses = self.0.entry(pid).or_insert_with(|| {
            // The host's own namespace is not read: its routing table can be huge, and its addresses identify no
            // container.
            let namespace = |of: &str| fs::read_link(format!("/proc/{of}/ns/net")).ok();
            let is_own = namespace(&pid.to_string())? != namespace("self")?;
            is_own
                .then(|| addresses(Path::new(&format!("/proc/{pid}/net"))))
                .flatten()
        });
        Some(addresses.as_ref()?.contains(&address))
    }
}

pub(super) fn is_alive(pid: u32) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}

/// The local and broadcast addresses in a process's directory `net`; `None` if a table is too large.
fn addresses(net: &Path) -> Option<Vec<IpAddr>> {
    let table = |name| {
        let mut text = String::new();
        let mut file = fs::File::open(net.join(name)).ok()?.take(MAX_TABLE);
        file.read_to_string(&mut text).ok()?;
        (file.limit() > 0).then_some(text)
    };
    let (mut addresses, mut leaf) = (Vec::new(), None);
    // A leaf of the routing trie is followed by its routes.
    for line in table("fib_trie")?.lines().map(str::trim) {
        if let Some(address) = line.strip_prefix("|-- ") {
            leaf = address.parse::<IpAddr>().ok();
        } else if ["/32 host LOCAL", "/32 link BROADCAST"].contains(&line) {
            addresses.extend(leaf);
        }
    }
    // The file is missing if IPv6 is disabled.
    if !net.join("if_inet6").exists() {
        return Some(addresses);
    }
    for line in table("if_inet6")?.lines() {
        let bits = line
            .split(' ')
            .next()
            .map(|it| u128::from_str_radix(it, 16));
        let address = bits.and_then(Result::ok).map(Ipv6Addr::from_bits);
        addresses.extend(address.map(IpAddr::V6));
    }
    Some(addresses)
}

#[cfg(test)]
mod tests {
    use dsi_api::v1::Container;

    use super::*;

    const HTTP: Port = (6, 80);

    /// These processes are alive. Each has the address 10.0.0.PID, and process 1 is on the host.
    struct Alive(&'static [u32]);

    impl Processes for Alive {
        fn is_alive(&self, pid: u32) -> bool {
            self.0.contains(&pid)
        }

        fn has_address(&mut self, pid: u32, address: IpAddr) -> Option<bool> {
            (self.is_alive(pid)).then(|| address.to_string() == format!("10.0.0.{pid}"))
        }
    }

    fn ports(pids: &[u32]) -> Ports {
        let mut ports = Ports::default();
        for &pid in pids {
            let container = Container {
                id: pid.to_string(),
                ..Container::default()
            };
            let process = ProcessContext {
                pid,
                scid: 10,
                container: (pid != 1).then(|| container.into()),
                ..ProcessContext::default()
            };
            ports.assign(&[HTTP], &process.into());
        }
        ports
    }

    fn owner(ports: &Ports, address: &str, alive: &'static [u32]) -> Option<u32> {
        let place = (HTTP, address.parse().ok());
        Some(ports.owner(place, |_| true, &mut Alive(alive))?.pid)
    }

    #[test]
    fn address_decides_between_containers_and_the_host() {
        let all = ports(&[1, 2, 3]);
        let at = |address| owner(&all, address, &[1, 2, 3]);
        assert_eq!(at("10.0.0.2"), Some(2));
        assert_eq!(at("::ffff:10.0.0.3"), Some(3));
        assert_eq!(at("192.0.2.1"), Some(1));
        assert_eq!([at("127.0.0.1"), at("224.0.0.251"), at("")], [None; 3]);
        // The only known owner is not named for another container's address.
        assert_eq!(owner(&ports(&[2]), "10.0.0.3", &[2]), None);
        assert_eq!(owner(&ports(&[2]), "127.0.0.1", &[2]), Some(2));
    }

    #[test]
    fn exited_container_is_named_only_if_no_other_can_be_the_owner() {
        let mut both = ports(&[2, 3]);
        assert_eq!(owner(&both, "10.0.0.2", &[3]), Some(2));
        assert_eq!(owner(&both, "10.0.0.2", &[]), None);
        assert_eq!(owner(&both, "127.0.0.1", &[3]), None);
        both.now_ms += STALE_MS + 1;
        assert_eq!(owner(&both, "127.0.0.1", &[3]), Some(3));
    }

    #[test]
    fn addresses_are_read_from_tables_of_bounded_size() {
        const TRIE: &str = "Local:
  +-- 172.17.0.0/16 2 0 2
     |-- 172.17.0.0
        /16 link UNICAST
     |-- 172.17.0.2
        /32 host LOCAL
     |-- 172.17.255.255
        /32 link BROADCAST
";
        let net = tempfile::tempdir().unwrap();
        let with = |name, text: &str| {
            fs::write(net.path().join(name), text).unwrap();
            addresses(net.path()).map(|found| format!("{found:?}"))
        };
        assert_eq!(
            with("fib_trie", TRIE).unwrap(),
            "[172.17.0.2, 172.17.255.255]"
        );
        let found = with(
            "if_inet6",
            "fd000000000000000000000000000002 02 40 00 80     eth0\n",
        );
        assert_eq!(found.unwrap(), "[172.17.0.2, 172.17.255.255, fd00::2]");
        assert_eq!(with("fib_trie", &TRIE.repeat(10_000)), None);
        // The addresses of the manager's own network namespace are never read.
        let (own, loopback) = (std::process::id(), [127, 0, 0, 1].into());
        assert_eq!(Proc::default().has_address(own, loopback), None);
    }
}
