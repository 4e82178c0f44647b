// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The number of image bytes that a rule expands to, computed without expanding it.

use super::access::{Access, Peers};
use super::lower::Piece;
use super::members::{Nodes, Zones};
use super::permission::{Class, Ends};
use super::rule::Body;
use dsi_engine::image::{
    ContainerEntry, Entry, HostingEntry, InstanceEntry, NetworkEntry, NodeLimit, OutsideEntry,
    PortEntry, ProcessEntry, ProgramEntry, SocketEntry, SystemEntry, TransitionEntry, UnixEntry,
    WorkloadEntry,
};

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

    /// Each hosted zone also has an entry that marks it as having hosting rules.
    fn of_hosting(nodes: &Nodes, zones: u64) -> Self {
        Self::of([nodes.count(), zones], 2 * HostingEntry::LEN)
    }
}

impl Piece<'_> {
    pub(crate) fn extent(&self) -> Extent {
        let lists = self
            .place
            .map_or([false; 2], |it| [it.network.is_some(), it.ports.is_some()]);
        let mut extent = Extent::of_permission(self.class, &self.ends, lists.map(usize::from));
        if let Some(path) = self.path {
            extent = Extent::of(extent.factors, UnixEntry::LEN + path.len());
        }
        if self.class == Class::Protocol {
            extent.bytes.reverse();
        }
        extent
    }
}

impl Body {
    #[inline]
    pub(crate) fn extent(&self) -> Extent {
        let mut extent = match self {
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
        let zones = |peers: &Peers| peers.zones.as_ref().map_or(0, Zones::count);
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
        let local = paths + usize::from(self.closes_all) * ProcessEntry::LEN;
        let peers = |peers: &Peers| zones(peers) + peers.remotes().count() as u64;
        let all = (services + protocols + self.traffic.unix.len()) as u64;
        Extent {
            factors: [peers(&self.from), peers(&self.to), all, 1, 1, 1],
            bytes: [
                bytes(services) + from * to * local as u128,
                bytes(protocols),
            ],
        }
    }
}
