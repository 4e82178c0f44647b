// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The number of image bytes that a rule expands to, computed without expanding it, and which rules are too broad to expand.

use super::access::{Access, Peers};
use super::lower::Piece;
use super::members::{Nodes, Zones};
use super::permission::{Class, Ends};
use super::rule::{Body, Rule};
use dsi_engine::ScId;
use dsi_engine::image::{
    Anchor, BroadEntry, ContainerEntry, Entry, HostingEntry, InstanceEntry, NetworkEntry,
    NodeLimit, OutsideEntry, PortEntry, ProcessEntry, ProgramEntry, SocketEntry, Span, SystemEntry,
    TransitionEntry, UnixEntry, WorkloadEntry,
};

/// The most combinations of zones, nodes and networks that a rule is expanded to if it can be broad. Up to here, a hash
/// table answers faster and takes little room.
const MOST_EXPANDED: u128 = 256;
/// The most zones at one end of a broad rule. Checks and analyses may visit each of them.
const MOST_ZONES: u64 = 1 << 20;

/// How large a rule or a piece is in the image.
pub(crate) struct Extent {
    /// The lengths of the lists that multiply.
    pub(crate) factors: [u64; 6],
    /// The bytes of the entries. Those for protocols are counted apart, because the count far exceeds what they take.
    pub(crate) bytes: [u128; 2],
}

impl Extent {
    /// `len` bytes for each combination of the lists.
    #[inline]
    fn of<const N: usize>(lists: [u64; N], len: usize) -> Self {
        let factors = std::array::from_fn(|n| lists.get(n).copied().unwrap_or(1));
        let bytes = lists
            .iter()
            .fold(len as u128, |bytes, it| bytes.saturating_mul((*it).into()));
        Self {
            factors,
            bytes: [bytes, 0],
        }
    }

    /// That of permissions with so many networks and ranges of ports; 0 for any.
    #[inline]
    fn of_permission(class: Class, ends: &Ends, [networks, ports]: [usize; 2]) -> Self {
        let len = match class {
            Class::Socket | Class::Process => SocketEntry::LEN,
            Class::System | Class::Interface(_) => SystemEntry::LEN,
            _ if networks + ports == 0 => NetworkEntry::LEN,
            _ if !ends.has_outside() => PortEntry::LEN,
            // Any address needs one entry for IPv4 and one for IPv6.
            _ if networks == 0 => 2 * OutsideEntry::LEN,
            _ => OutsideEntry::LEN,
        };
        let [networks, ports] = [networks, ports].map(|len| len.max(1) as u64);
        let (source, target) = (ends.source.count(), ends.target.count());
        let (from, to) = (ends.source_nodes.count(), ends.target_nodes.count());
        Self::of([source, from, target, to, networks, ports], len)
    }

    /// The least that a broad entry between these zones takes, without its sets, which rules share.
    fn of_broad(source: &Zones, target: &Zones) -> Self {
        let is_near = |end: &Zones, other: &Zones| {
            other.is_outside() || !end.is_outside() && end.count() <= other.count()
        };
        let near = if is_near(source, target) {
            source
        } else {
            target
        };
        let mut extent = Self::of([near.runs().len() as u64], Anchor::LEN);
        extent.bytes[0] += BroadEntry::LEN as u128;
        extent
    }

    /// Each hosted zone also has an entry that marks it as having hosting rules.
    fn of_hosting(nodes: &Nodes, zones: u64) -> Self {
        Self::of([nodes.count(), zones], 2 * HostingEntry::LEN)
    }
}

impl Piece<'_> {
    pub(crate) fn extent(&self) -> Extent {
        let lists = [self.networks().len(), self.ports().iter().len()];
        let mut extent = if self.is_broad {
            Extent::of_broad(&self.ends.source, &self.ends.target)
        } else {
            Extent::of_permission(self.class, &self.ends, lists)
        };
        if let Some(path) = self.path {
            extent = Extent::of(extent.factors, UnixEntry::LEN + path.len());
        }
        if self.class == Class::Protocol {
            extent.bytes.reverse();
        }
        extent
    }
}

impl Rule {
    #[inline]
    pub(crate) fn extent(&self) -> Extent {
        let mut extent = self.body.extent();
        // Each zone of such a rule gets a mark. Beside the entries of an expanded rule, these do not matter.
        let has_sctp =
            matches!(&self.body, Body::Access(access) if !access.traffic.sctp.is_empty());
        if self.body.is_broad() && (self.encrypted || has_sctp) {
            let ends = self.body.granted_ends().unwrap_or_default();
            let zones: u64 = ends.into_iter().flatten().map(Zones::count).sum();
            extent.bytes[0] += u128::from(zones) * SystemEntry::LEN as u128;
        }
        extent
    }

    /// About how many bytes the rule takes, if no other has the same networks.
    pub(crate) fn weight(&self) -> u128 {
        let networks = match &self.body {
            Body::Access(access) if access.is_broad => {
                access.from.networks.len() + access.to.networks.len()
            }
            Body::Permission(permission) if permission.is_broad => permission.networks.len(),
            _ => 0,
        };
        self.extent().bytes[0].saturating_add((networks * Span::LEN) as u128)
    }
}

impl Body {
    /// Makes the rule [broad](Self::is_broad) if it can be, and has many combinations. Only the rule itself decides that, so
    /// that it can be reused when other rules change.
    pub(crate) fn choose_breadth(&mut self) {
        match self {
            Self::Access(access) if !access.has_names() => {
                let [from, to] = [&access.from, &access.to].map(Peers::zone_count);
                let combinations = u128::from(from) * u128::from(to + access.to.remote_count())
                    + u128::from(to) * u128::from(access.from.remote_count());
                access.is_broad = combinations > MOST_EXPANDED && from.max(to) <= MOST_ZONES;
            }
            Self::Permission(permission) if permission.class == Class::Network => {
                let ends = &permission.ends;
                let lists = [permission.networks.len(), 0];
                let factors = Extent::of_permission(Class::Network, ends, lists).factors;
                let combinations = factors
                    .into_iter()
                    .map(u128::from)
                    .fold(1, u128::saturating_mul);
                let zones = ends.source.count().max(ends.target.count());
                permission.is_broad = combinations > MOST_EXPANDED && zones <= MOST_ZONES;
            }
            _ => {}
        }
    }

    #[inline]
    fn extent(&self) -> Extent {
        let mut extent = match self {
            Self::Permission(permission) if permission.is_broad => {
                Extent::of_broad(&permission.ends.source, &permission.ends.target)
            }
            Self::Permission(it) => {
                Extent::of_permission(it.class, &it.ends, [it.networks.len(), it.ports.len()])
            }
            Self::Access(access) => access.extent(),
            Self::Kernel(it) => {
                let classes = it.classes().len() as u64;
                Extent::of(
                    [it.zones.count(), it.nodes.count(), classes],
                    SocketEntry::LEN,
                )
            }
            Self::Zone { nodes, signed, .. } => {
                let mut extent = Extent::of_hosting(nodes, u64::from(!nodes.is_any()));
                extent.factors[1] = 1;
                extent.bytes[0] += u128::from(*signed) * ProgramEntry::LEN as u128;
                self.pieces(|piece| extent.bytes[0] += piece.extent().bytes[0]);
                extent
            }
            Self::Program { .. } => Extent::of([], ProgramEntry::LEN),
            Self::Workload { selector, .. } => {
                let texts = selector.whose.name.len() + selector.path.len();
                Extent::of([], WorkloadEntry::LEN + texts)
            }
            Self::Container { selector, .. } => {
                let texts: usize = selector.texts().map(str::len).iter().sum();
                Extent::of([], ContainerEntry::LEN + texts)
            }
            // The labels of all ports always fit in an image, and file rules have a limit of their own.
            Self::SocketLabel { .. } | Self::Files { .. } => Extent::of([], 0),
            Self::Transition {
                parent,
                binary,
                whose,
                ..
            } => {
                let len = match whose.is_any() {
                    true => TransitionEntry::LEN,
                    false => InstanceEntry::LEN + whose.name.len(),
                };
                Extent::of([parent.count(), binary.count()], len)
            }
            Self::Hosting { nodes, zones } => Extent::of_hosting(nodes, zones.count()),
        };
        let (source, target) = self.limits();
        let limits = (source.len() + target.len()) * NodeLimit::LEN;
        extent.bytes[0] = extent.bytes[0].saturating_add(limits as u128);
        extent
    }
}

impl Access {
    fn extent(&self) -> Extent {
        // Rules with names have a limit of their own.
        if self.has_names() {
            return Extent::of([], 0);
        }
        let zones = Peers::zone_count;
        let [network, port, outside] =
            [NetworkEntry::LEN, PortEntry::LEN, OutsideEntry::LEN].map(|len| len as u128);
        let [from, to] = [&self.from, &self.to].map(|it| u128::from(zones(it)));
        let bytes = |services: usize| {
            let services = services as u128;
            let (between_zones, anywhere) = match self.traffic.is_all() {
                true => (services * network, services * network),
                // With `outside`, each service needs two entries, one for IPv4 and one for IPv6.
                false => (services * port, services * 2 * outside),
            };
            let remote = |peers: &Peers| {
                u128::from(peers.outside) * anywhere
                    + peers.networks.len() as u128 * services * outside
            };
            from * to * between_zones + from * remote(&self.to) + to * remote(&self.from)
        };
        let (services, protocols) = (
            self.traffic.services().len(),
            self.traffic.protocol_ranges().len(),
        );
        let paths = self.traffic.unix.iter();
        let paths: usize = paths.map(|path| UnixEntry::LEN + path.len()).sum();
        let peers = |peers: &Peers| zones(peers) + peers.remote_count();
        let all = (services + protocols + self.traffic.unix.len()) as u64;
        let [packets, of_protocols] = if self.is_broad {
            [
                self.broad_bytes(),
                (from + to) * protocols as u128 * outside,
            ]
        } else {
            let closed = usize::from(self.closes_all) * ProcessEntry::LEN;
            [
                bytes(services) + from * to * closed as u128,
                bytes(protocols),
            ]
        };
        Extent {
            factors: [peers(&self.from), peers(&self.to), all, 1, 1, 1],
            bytes: [packets + from * to * paths as u128, of_protocols],
        }
    }

    /// The least that the broad entries take: one between the zones, and one for each direction with `outside`.
    fn broad_bytes(&self) -> u128 {
        let outside = Zones::one(ScId::OUTSIDE);
        let [from, to] = [&self.from, &self.to].map(|end| end.zones.as_ref());
        let [from_outside, to_outside] =
            [&self.from, &self.to].map(|end| end.has_outside().then_some(&outside));
        let directions = [from.zip(to), from.zip(to_outside), from_outside.zip(to)];
        let directions = directions.into_iter().flatten();
        directions
            .map(|(source, target)| Extent::of_broad(source, target).bytes[0])
            .sum()
    }
}
