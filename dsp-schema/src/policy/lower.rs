// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Lowers the rules that grant or deny permissions to *pieces*, which the checks and the compiler work on.

use super::access::{Access, Peers, Traffic};
use super::kernel::KernelRule;
use super::members::{Zones, join};
use super::permission::{Class, Ends, Permission, Permissions, Place};
use super::rule::Body;
use super::sets::{Network, PortRange};
use dsi_engine::permission::{ASSOCIATE, CHROOT, CLOSED, REQUEST};
use dsi_engine::unix::{UNIX_MASK, ZONE_SOCKETS};
use dsi_engine::{NetworkPermission, ProcessPermission, ScId, SocketPermission};
use std::collections::BTreeMap;

const CONNECT: u16 = NetworkPermission::Connect.bit();
/// The port of packets that have none.
const PING: PortRange = (0, 0);

/// Permissions of one class for at most one list of networks, range of ports and socket path. A piece can say a little more than
/// the long form can: it may hold the bits [`REQUEST`], [`ASSOCIATE`], [`CHROOT`] and [`CLOSED`], and port 0.
#[derive(Clone, Debug)]
pub(crate) struct Piece<'r> {
    pub(crate) class: Class,
    pub(crate) ends: Ends,
    /// For [`Class::Protocol`], the ports are the numbers of protocols.
    pub(crate) place: Option<Place<'r>>,
    /// The AF_UNIX socket that a process permission is limited to.
    pub(crate) path: Option<&'r str>,
    pub(crate) permissions: Permissions,
    /// Whether the image stores the piece's sets, and not their combinations.
    pub(crate) is_broad: bool,
}

impl<'r> Piece<'r> {
    const fn new(class: Class, ends: Ends, permissions: Permissions) -> Self {
        Self {
            class,
            ends,
            place: None,
            path: None,
            permissions,
            is_broad: false,
        }
    }

    /// The networks outside; empty for any address.
    pub(crate) fn networks(&self) -> &'r [Network] {
        self.place.map_or(&[], |place| place.networks)
    }

    /// The target's ports; `None` for any.
    pub(crate) fn ports(&self) -> Option<PortRange> {
        self.place?.ports
    }
}

impl Body {
    /// Calls `each` with every piece of the rule. A rule with `names` has none, because it covers no address by itself.
    ///
    /// Lists multiply, so the rule must have passed the size check.
    #[inline]
    pub(crate) fn pieces<'r>(&'r self, mut each: impl FnMut(Piece<'r>)) {
        match self {
            Self::Permission(permission) => permission.pieces(each),
            Self::Zone { zone, .. } => implied(*zone, &mut each),
            Self::Access(access) if !access.has_names() => access.pieces(&mut each),
            Self::Kernel(rule) => rule.pieces(&mut each),
            _ => {}
        }
    }
}

impl Permission {
    #[inline]
    fn pieces<'r>(&'r self, mut each: impl FnMut(Piece<'r>)) {
        for networks in places(&self.networks, self.networks.is_empty(), self.is_broad) {
            for ports in members_or_any(&self.ports) {
                let piece = Piece::new(self.class, self.ends.clone(), self.permissions);
                each(Piece {
                    place: Place::of(networks, ports),
                    is_broad: self.is_broad,
                    ..piece
                });
            }
        }
    }
}

/// The networks of each piece: all at once for a broad rule, and otherwise one by one. An empty list stands for any address.
fn places(networks: &[Network], has_any: bool, is_broad: bool) -> impl Iterator<Item = &[Network]> {
    let len = if is_broad { networks.len().max(1) } else { 1 };
    networks.chunks(len).chain(has_any.then_some(&[][..]))
}

/// The members of a list, or one `None` if it is empty.
fn members_or_any<T: Copy>(members: &[T]) -> impl Iterator<Item = Option<T>> {
    let any = members.is_empty().then_some(None);
    members.iter().copied().map(Some).chain(any)
}

/// What a `<zone>` grants.
fn implied<'r>(zone: ScId, each: &mut dyn FnMut(Piece<'r>)) {
    let [own, default, machine] = [zone, ScId::DEFAULT, ScId::KERNEL].map(Zones::one);
    let grant = |class, source, target, grant| {
        Piece::new(
            class,
            Ends::between(source, target),
            Permissions { grant, deny: 0 },
        )
    };
    let sockets = SocketPermission::MASK & !SocketPermission::CreateUnmediated.bit();
    each(grant(Class::Socket, &own, &own, sockets));
    each(grant(Class::System, &own, &machine, CHROOT));
    each(grant(Class::Network, &own, &own, CONNECT | REQUEST));
    each(grant(
        Class::Process,
        &default,
        &own,
        ProcessPermission::Signal.bit(),
    ));
    for path in ZONE_SOCKETS {
        each(Piece {
            path: Some(path),
            ..grant(Class::Process, &own, &default, UNIX_MASK)
        });
    }
}

impl Access {
    /// Calls `each` with the pieces that the rule has without its `names`.
    pub(crate) fn pieces<'r>(&'r self, each: &mut dyn FnMut(Piece<'r>)) {
        self.packets(Class::Network, &self.traffic.services(), each);
        self.packets(Class::Protocol, &self.traffic.protocol_ranges(), each);
        if let (Some(from), Some(to)) = (&self.from.zones, &self.to.zones) {
            if self.closes_all
                && let Some(nodes) = self.from_nodes.intersection(&self.to_nodes)
            {
                let ends = Ends::local(from.clone(), nodes, to.clone());
                each(Piece {
                    is_broad: self.is_broad,
                    ..Piece::new(Class::Process, ends, self.permissions(CLOSED))
                });
            }
            for path in &self.traffic.unix {
                // The parser has checked that the lists of a rule with `unix` share a node.
                let nodes = self.from_nodes.intersection(&self.to_nodes);
                let nodes = nodes.unwrap_or_else(|| self.from_nodes.clone());
                let ends = Ends::local(from.clone(), nodes, to.clone());
                let piece = Piece::new(Class::Process, ends, self.permissions(UNIX_MASK));
                each(Piece {
                    path: Some(path),
                    ..piece
                });
            }
        }
    }

    /// The pieces between the zones, to the peers outside, and from them.
    fn packets<'r>(&'r self, class: Class, services: &Services, each: &mut dyn FnMut(Piece<'r>)) {
        let mut add = |source: &Zones, target: &Zones, networks: &'r [Network]| {
            let ends = Ends {
                source: source.clone(),
                source_nodes: self.from_nodes.clone(),
                target: target.clone(),
                target_nodes: self.to_nodes.clone(),
            };
            for (ports, bits) in services {
                // A UDP rule also covers multicast groups and broadcasts, which always count as `outside`.
                let is_udp = bits & REQUEST != 0 && *ports != Some(PING);
                let multicast =
                    u16::from(is_udp && ends.has_outside()) * NetworkPermission::Multicast.bit();
                let piece = Piece::new(class, ends.clone(), self.permissions(bits | multicast));
                each(Piece {
                    place: Place::of(networks, *ports),
                    is_broad: self.is_broad,
                    ..piece
                });
            }
        };
        let (from, to, outside) = (&self.from.zones, &self.to.zones, Zones::one(ScId::OUTSIDE));
        if let (Some(from), Some(to)) = (from, to) {
            add(from, to, &[]);
        }
        let remotes = |end: &'r Peers| places(&end.networks, end.outside, self.is_broad);
        if let Some(from) = from {
            remotes(&self.to).for_each(|networks| add(from, &outside, networks));
        }
        if let Some(to) = to {
            remotes(&self.from).for_each(|networks| add(&outside, to, networks));
        }
    }

    pub(crate) const fn permissions(&self, bits: u16) -> Permissions {
        Permissions::of(self.allow, bits)
    }
}

impl KernelRule {
    /// The bits that the rule names in each class.
    pub(crate) fn classes(&self) -> BTreeMap<Class, u16> {
        let mut classes = BTreeMap::new();
        for (class, bit) in self.rights.iter().map(|it| it.place()) {
            *classes.entry(class).or_default() |= bit;
        }
        classes
    }

    fn pieces<'r>(&self, each: &mut dyn FnMut(Piece<'r>)) {
        for (class, bits) in self.classes() {
            let mut add = |ends| each(Piece::new(class, ends, Permissions::of(self.allow, bits)));
            match class {
                Class::Socket => self.zones.iter().map(Zones::one).for_each(|zone| {
                    add(Ends::local(zone.clone(), self.nodes.clone(), zone));
                }),
                _ => add(Ends::of_system(self.zones.clone(), self.nodes.clone())),
            }
        }
    }
}

/// The network permissions for each range of ports, or for any port.
type Services = BTreeMap<Option<PortRange>, u16>;

impl Traffic {
    /// The services of TCP, UDP, SCTP and ping.
    pub(crate) fn services(&self) -> Services {
        if self.is_all() {
            return BTreeMap::from([(None, CONNECT | REQUEST)]);
        }
        let tcp = self.tcp.iter().map(|ports| (*ports, CONNECT));
        let udp = self.udp.iter().map(|ports| (*ports, REQUEST));
        let sctp = self.sctp.iter().map(|ports| (*ports, ASSOCIATE));
        let ping = self.echo.then_some((PING, REQUEST));
        let mut services = BTreeMap::new();
        for (ports, bit) in tcp.chain(udp).chain(sctp).chain(ping) {
            *services.entry(Some(ports)).or_default() |= bit;
        }
        services
    }

    /// The other protocols, as if they were TCP ports. Size and consent are the same for both.
    pub(super) fn protocol_ranges(&self) -> Services {
        let numbers = self.protocols.iter().map(|it| u32::from(*it));
        let ranges = join(numbers.map(|it| (it, it)).collect()).into_iter();
        // The bounds are protocols, which have 8 bits.
        ranges
            .map(|(a, b)| (Some((a as u16, b as u16)), CONNECT))
            .collect()
    }
}
