//! The networks of the NAT and WireGuard configurations. Each is the same with and without the module, and uses the
//! addresses that the workload expects.

use std::fs::{self, File};
use std::io::Write;
use std::net::{IpAddr, Ipv6Addr};

use crate::peers::{load, load_all, tool};
use crate::twin::{Failure, expect};
use crate::veth::ip;

/// The masqueraded container's network.
pub const CONTAINERS: &str = "172.17.0.0/24";

/// The IPv6 addresses of the tunnel's two ends.
pub const TUNNEL_IPV6: [IpAddr; 2] = [
    IpAddr::V6(Ipv6Addr::new(0xfd09, 0, 0, 0, 0, 0, 0, 1)),
    IpAddr::V6(Ipv6Addr::new(0xfd09, 0, 0, 0, 0, 0, 0, 2)),
];

/// Packets that the workload sends each way over one path, at least: two operations of 22 batches of 200.
pub const PACKETS: u64 = 2 * 22 * 200;

/// What lies between the workload's clients and servers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Path {
    /// The initial namespace translates a service address, and masquerades a container.
    Nat,
    /// A WireGuard tunnel over a veth pair.
    WireGuard,
}

impl Path {
    /// Sets up the path that the kernel's command line names, if any.
    pub fn make() -> Result<Option<Self>, Failure> {
        match std::env::var("dsi_bench_path").as_deref() {
            Err(_) => Ok(None),
            Ok("nat") => nat().map(|()| Some(Self::Nat)),
            Ok("wireguard") => wireguard().map(|()| Some(Self::WireGuard)),
            Ok(other) => Err(format!("dsi_bench_path={other} is not a path").into()),
        }
    }

    /// Checks that the traffic took this path, and not loopback.
    pub fn prove(self, answer: &mut File) -> Result<(), Failure> {
        let devices: &[&str] = match self {
            Self::Nat => &["near", "host"],
            Self::WireGuard => &["dsi0", "dsi1", "wire0", "wire1"],
        };
        for device in devices {
            let file = format!("/sys/class/net/{device}/statistics/rx_packets");
            let packets: u64 = fs::read_to_string(file)?.trim().parse()?;
            writeln!(answer, "fact {device} {packets} packets received")?;
            expect(packets >= PACKETS, || {
                format!("{device} received {packets} packets, expected at least {PACKETS}")
            })?;
        }
        Ok(())
    }
}

/// Nobody has the service address, and the servers have no route to the container, so nothing works without NAT.
fn nat() -> Result<(), Failure> {
    crate::veth::make()?;
    load_all("nat")?;
    fs::write("/proc/sys/net/ipv4/ip_forward", "1")?;
    ip(&[
        "route add 10.96.0.0/24 dev near",
        "netns add container",
        "link add host up type veth peer name eth0 netns container",
        "address add 172.17.0.1/24 dev host",
        "-n container address add 172.17.0.2/24 dev eth0",
        "-n container link set eth0 up",
        "-n container route add default via 172.17.0.1",
    ])?;
    tool("nft", &["-f", "/peers/nat.nft"])
}

/// The module accepts only a tunnel of the initial namespace, so both ends are there. A routing rule sends packets for
/// the other end through the devices, although its address is local.
fn wireguard() -> Result<(), Failure> {
    load("veth")?;
    load_all("wireguard")?;
    ip(&[
        "rule add pref 10 iif lo lookup 10",
        "rule add pref 20 lookup local",
        "rule delete pref 0",
        "-6 rule add pref 10 iif lo lookup 10",
        "-6 rule add pref 20 lookup local",
        "-6 rule delete pref 0",
        "link add wire0 type veth peer name wire1",
    ])?;
    for (end, here, there) in [(0, 1, 2), (1, 2, 1)] {
        let tunnel = format!("dsi{end}");
        ip(&[&format!("link add {tunnel} type wireguard")])?;
        tool(
            "wg",
            &["setconf", &tunnel, &format!("/peers/{tunnel}.conf")],
        )?;
        for (device, net) in [(format!("wire{end}"), "10.9.1"), (tunnel.clone(), "10.9.0")] {
            ip(&[
                &format!("address add {net}.{here}/32 dev {device}"),
                &format!("link set {device} up"),
                &format!("route add {net}.{there} dev {device} src {net}.{here} table 10"),
            ])?;
        }
        ip(&[
            &format!("address add fd09::{here}/128 dev {tunnel} nodad"),
            &format!("route add fd09::{there} dev {tunnel} src fd09::{here} table 10"),
        ])?;
    }
    Ok(())
}
