// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Lowers the short form to *pieces*: bodies of the long form, which the checks, delegation and the compiler work on.
//!
//! Pieces can say a little more than the long form can. They may hold the bits [`REQUEST`] and [`CHROOT`] and port 0, and a
//! process permission may come with the path of an AF_UNIX socket, which limits it to that socket.

use super::members::{Nodes, Zones};
use super::rule::{Ends, Permissions, Place, RuleBody};
use super::short_form::{Access, Peers, Traffic, ZONE_SOCKETS};
use dsi_engine::image::OutsideEntry;
use dsi_engine::image::PortEntry;
use dsi_engine::image::{Entry, NetworkEntry};
use dsi_engine::permission::{CHROOT, REQUEST};
use dsi_engine::{NetworkPermission, ProcessPermission, ScId, SocketPermission};
use dsi_engine::{image::UnixEntry, unix::UNIX_MASK};
use std::collections::BTreeMap;

const CONNECT: u16 = NetworkPermission::Connect.bit();
/// The port of packets that have none.
const PING: (u16, u16) = (0, 0);

/// Calls `each` with every piece of a rule, and with its socket path if it has one. A `<workload>`, a `<program>` and a
/// rule of the long form are their own only piece.
///
/// Lists multiply, so a rule must have passed the size check.
#[inline]
pub(crate) fn pieces<'r>(body: &'r RuleBody, mut each: impl FnMut(&RuleBody, Option<&'r str>)) {
    match body {
        RuleBody::Zone { zone, nodes, .. } => implied(*zone, nodes, &mut each),
        RuleBody::Access(access) => access.pieces(&mut each),
        _ => each(body, None),
    }
}

/// What a `<zone>` grants.
fn implied<'r>(zone: ScId, nodes: &Nodes, each: &mut dyn FnMut(&RuleBody, Option<&'r str>)) {
    let (own, default) = (Zones::one(zone), Zones::one(ScId::DEFAULT));
    let grant = |grant| Permissions { grant, deny: 0 };
    let sockets = RuleBody::SocketPermission {
        source: own.clone(),
        source_nodes: Nodes::any(),
        target: own.clone(),
        permissions: grant(SocketPermission::MASK & !SocketPermission::CreateUnmediated.bit()),
    };
    let chroot = RuleBody::SystemPermission {
        source: own.clone(),
        source_nodes: Nodes::any(),
        permissions: grant(CHROOT),
    };
    let itself = network(&own, &own, None, grant(CONNECT | REQUEST));
    let signal = process(&default, &own, grant(ProcessPermission::Signal.bit()));
    for body in [sockets, chroot, itself, signal] {
        each(&body, None);
    }
    let local = process(&own, &default, grant(UNIX_MASK));
    for path in ZONE_SOCKETS {
        each(&local, Some(path));
    }
    if !nodes.is_any() {
        let nodes = nodes.clone();
        each(&RuleBody::Hosting { nodes, zones: own }, None);
    }
}

impl Access {
    fn pieces<'r>(&'r self, each: &mut dyn FnMut(&RuleBody, Option<&'r str>)) {
        let permissions = |bits| match self.allow {
            true => Permissions {
                grant: bits,
                deny: 0,
            },
            false => Permissions {
                grant: 0,
                deny: bits,
            },
        };
        let services = self.traffic.services();
        if let (Some(from), Some(to)) = (&self.from.zones, &self.to.zones) {
            for (ports, bits) in &services {
                let place = Place::of(None, *ports);
                each(&network(from, to, place, permissions(*bits)), None);
            }
            let local = process(from, to, permissions(UNIX_MASK));
            for path in &self.traffic.unix {
                each(&local, Some(path));
            }
        }
        let outside = Zones::one(ScId::OUTSIDE);
        let outbound = (self.from.zones.as_ref()).map(|from| (from, &outside, &self.to));
        let inbound = (self.to.zones.as_ref()).map(|to| (&outside, to, &self.from));
        for (from, to, remote) in outbound.into_iter().chain(inbound) {
            let networks = remote.networks.iter().copied().map(Some);
            for addresses in networks.chain(remote.outside.then_some(None)) {
                for (ports, bits) in &services {
                    // A UDP rule also covers multicast groups and broadcasts, which always count as `outside`.
                    let is_udp = bits & REQUEST != 0 && *ports != Some(PING);
                    let multicast = u16::from(is_udp) * NetworkPermission::Multicast.bit();
                    let place = Place::of(addresses, *ports);
                    each(
                        &network(from, to, place, permissions(bits | multicast)),
                        None,
                    );
                }
            }
        }
    }

    /// The lengths of the three lists that multiply: clients, servers and services.
    pub(crate) fn factors(&self) -> [u64; 3] {
        let peers = |peers: &Peers| {
            let zones = peers.zones.as_ref().map_or(0, Zones::count);
            zones + u64::from(peers.outside) + peers.networks.len() as u64
        };
        let services = self.traffic.services().len() + self.traffic.unix.len();
        [peers(&self.from), peers(&self.to), services as u64]
    }

    /// The size in bytes of the rule's image entries, computed without expanding it.
    pub(crate) fn bytes(&self) -> u128 {
        let zones = |peers: &Peers| u128::from(peers.zones.as_ref().map_or(0, Zones::count));
        let services = self.traffic.services().len() as u128;
        let [network, port, outside] =
            [NetworkEntry::LEN, PortEntry::LEN, OutsideEntry::LEN].map(|len| len as u128);
        let (between_zones, anywhere) = match self.traffic.is_all() {
            true => (network, network),
            // With `outside`, each service needs two image entries, one for IPv4 and one for IPv6.
            false => (services * port, services * 2 * outside),
        };
        let paths = self.traffic.unix.iter();
        let paths: usize = paths.map(|path| UnixEntry::LEN + path.len()).sum();
        let remote = |peers: &Peers| {
            u128::from(peers.outside) * anywhere + peers.networks.len() as u128 * services * outside
        };
        let (from, to) = (zones(&self.from), zones(&self.to));
        from * to * (between_zones + paths as u128)
            + from * remote(&self.to)
            + to * remote(&self.from)
    }
}

impl Traffic {
    /// The network permissions for each range of ports, or for any port.
    pub(crate) fn services(&self) -> BTreeMap<Option<(u16, u16)>, u16> {
        if self.is_all() {
            return BTreeMap::from([(None, CONNECT | REQUEST)]);
        }
        let tcp = self.tcp.iter().map(|ports| (*ports, CONNECT));
        let udp = self.udp.iter().map(|ports| (*ports, REQUEST));
        let mut services = BTreeMap::new();
        for (ports, bit) in tcp.chain(udp).chain(self.echo.then_some((PING, REQUEST))) {
            *services.entry(Some(ports)).or_default() |= bit;
        }
        services
    }
}

fn network(from: &Zones, to: &Zones, place: Option<Place>, permissions: Permissions) -> RuleBody {
    RuleBody::NetworkPermission {
        ends: Ends {
            source: from.clone(),
            source_nodes: Nodes::any(),
            target: to.clone(),
            target_nodes: Nodes::any(),
        },
        place,
        permissions,
    }
}

fn process(source: &Zones, target: &Zones, permissions: Permissions) -> RuleBody {
    RuleBody::ProcessPermission {
        source: source.clone(),
        source_nodes: Nodes::any(),
        target: target.clone(),
        permissions,
    }
}
