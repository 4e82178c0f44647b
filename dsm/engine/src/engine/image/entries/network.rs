// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Network permissions: between two zones, limited to a range of the target's ports, or for addresses outside the
//! cluster.

use super::super::super::bytes::{array_at, u16_at, u32_at, u8_at};
use super::super::super::ids::{ScId, SnId};
use super::super::super::outside::{Address, MAX_PREFIX};
use super::super::super::permission::{NetworkPermission, Tuple, ASSOCIATE, REQUEST};
use super::super::super::protocols;
use super::super::layout::Kind;
use super::entry::{mask_fault, zone_fault, Entry};

/// The permissions of an entry that has ports.
const WITH_PORTS: u16 = NetworkPermission::MASK | REQUEST | ASSOCIATE;

/// Network permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkEntry {
    /// Source zone, or outside.
    pub source: ScId,
    /// Target zone, or outside.
    pub target: ScId,
    /// Node of the source, or none for any.
    pub source_node: SnId,
    /// Node of the target, or none for any.
    pub target_node: SnId,
    /// Permissions granted.
    pub allow: u16,
    /// Permissions denied.
    pub deny: u16,
    /// Rule id.
    pub rule: u32,
}

impl NetworkEntry {
    /// The words of a key.
    #[inline(always)]
    pub const fn words(tuple: &Tuple) -> (u64, u64) {
        (
            tuple.source.0 as u64 | (tuple.target.0 as u64) << 32,
            Kind::NetworkPermission as u64
                | (tuple.source_node.get() as u64) << 16
                | (tuple.target_node.get() as u64) << 32,
        )
    }
}

impl Entry for NetworkEntry {
    const LEN: usize = 20;
    const KIND: Kind = Kind::NetworkPermission;

    #[inline(always)]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 20] = array_at(bytes, at);
        Self {
            source: ScId(u32_at(&e, 0)),
            target: ScId(u32_at(&e, 4)),
            source_node: SnId::from_u16(u16_at(&e, 8)),
            target_node: SnId::from_u16(u16_at(&e, 10)),
            allow: u16_at(&e, 12),
            deny: u16_at(&e, 14),
            rule: u32_at(&e, 16),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(&Tuple {
            source: self.source,
            source_node: self.source_node,
            target: self.target,
            target_node: self.target_node,
        })
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        if self.source.is_exempt() {
            return Some((0, "a ScID from 2, or outside", self.source.0 as u64));
        }
        if self.target.is_exempt() {
            return Some((4, "a ScID from 2, or outside", self.target.0 as u64));
        }
        if self.source == ScId::OUTSIDE && !self.source_node.is_none() {
            return Some((
                8,
                "no node when the source is outside",
                self.source_node.get() as u64,
            ));
        }
        if self.target == ScId::OUTSIDE && !self.target_node.is_none() {
            return Some((
                10,
                "no node when the target is outside",
                self.target_node.get() as u64,
            ));
        }
        mask_fault(12, self.allow, self.deny, NetworkPermission::MASK | REQUEST)
    }
}

/// Network permission between two zones, for some ports of the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortEntry {
    /// Source zone.
    pub source: ScId,
    /// Target zone.
    pub target: ScId,
    /// Node of the source, or none for any.
    pub source_node: SnId,
    /// Node of the target, or none for any.
    pub target_node: SnId,
    /// Permissions granted.
    pub allow: u16,
    /// Permissions denied.
    pub deny: u16,
    /// First port of the target. Port 0 stands for packets without ports.
    pub first: u16,
    /// Last port of the target.
    pub last: u16,
    /// Rule id.
    pub rule: u32,
}

impl PortEntry {
    /// The zones and nodes that it is about.
    #[inline(always)]
    pub const fn tuple(&self) -> Tuple {
        Tuple {
            source: self.source,
            source_node: self.source_node,
            target: self.target,
            target_node: self.target_node,
        }
    }
}

impl Entry for PortEntry {
    const LEN: usize = 24;
    const KIND: Kind = Kind::PortPermission;

    #[inline(always)]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 24] = array_at(bytes, at);
        Self {
            source: ScId(u32_at(&e, 0)),
            target: ScId(u32_at(&e, 4)),
            source_node: SnId::from_u16(u16_at(&e, 8)),
            target_node: SnId::from_u16(u16_at(&e, 10)),
            allow: u16_at(&e, 12),
            deny: u16_at(&e, 14),
            first: u16_at(&e, 16),
            last: u16_at(&e, 18),
            rule: u32_at(&e, 20),
        }
    }

    fn key(&self) -> (u64, u64) {
        NetworkEntry::words(&self.tuple())
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        zone_fault(0, self.source)
            .or_else(|| zone_fault(4, self.target))
            .or_else(|| mask_fault(12, self.allow, self.deny, WITH_PORTS))
            .or_else(|| {
                (self.first > self.last).then_some((
                    16,
                    "first port <= last port",
                    self.first as u64,
                ))
            })
    }
}

/// Network permission between a zone and some addresses outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutsideEntry {
    /// Source zone, or outside.
    pub source: ScId,
    /// Target zone, or outside: one of the two is.
    pub target: ScId,
    /// Node of the zone, or none for any.
    pub node: SnId,
    /// Permissions granted.
    pub allow: u16,
    /// Permissions denied.
    pub deny: u16,
    /// Bits of `address` that count.
    pub prefix: u8,
    /// Zero.
    pub reserved: u8,
    /// The addresses outside; the bits that do not count are zero.
    pub address: Address,
    /// First port of the target.
    pub first: u16,
    /// Last port of the target.
    pub last: u16,
    /// Rule id.
    pub rule: u32,
}

impl OutsideEntry {
    /// The words of a key.
    #[inline]
    pub const fn words(
        source: ScId,
        target: ScId,
        node: SnId,
        prefix: u8,
        address: Address,
    ) -> (u64, u64) {
        (
            (source.0 as u64 | (target.0 as u64) << 32)
                ^ address.0.rotate_left(17)
                ^ address.1.wrapping_mul(0x9E37_79B9_7F4A_7C15),
            Kind::OutsidePermission as u64 | (node.get() as u64) << 16 | (prefix as u64) << 32,
        )
    }

    /// Whether it is about this tuple and network, and about this port of the target.
    #[inline]
    pub(crate) fn covers(
        &self,
        tuple: &Tuple,
        node: SnId,
        (network, prefix): (Address, u8),
        port: u16,
    ) -> bool {
        self.source == tuple.source
            && self.target == tuple.target
            && self.node == node
            && self.prefix == prefix
            && self.address == network
            && self.first <= port
            && port <= self.last
    }
}

impl Entry for OutsideEntry {
    const LEN: usize = 40;
    const KIND: Kind = Kind::OutsidePermission;

    #[inline]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 40] = array_at(bytes, at);
        Self {
            source: ScId(u32_at(&e, 0)),
            target: ScId(u32_at(&e, 4)),
            node: SnId::from_u16(u16_at(&e, 8)),
            allow: u16_at(&e, 10),
            deny: u16_at(&e, 12),
            prefix: u8_at(&e, 14),
            reserved: u8_at(&e, 15),
            address: Address(
                u64::from_be_bytes(array_at(&e, 16)),
                u64::from_be_bytes(array_at(&e, 24)),
            ),
            first: u16_at(&e, 32),
            last: u16_at(&e, 34),
            rule: u32_at(&e, 36),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(
            self.source,
            self.target,
            self.node,
            self.prefix,
            self.address,
        )
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        let zone = |offset, scid: ScId| {
            (!scid.is_zone()).then_some((
                offset,
                "a zone's ScID when the other end is outside",
                scid.0 as u64,
            ))
        };
        let ends = match (self.source, self.target) {
            (ScId::OUTSIDE, ScId::OUTSIDE) => zone(4, self.target),
            (ScId::OUTSIDE, target) => zone(4, target),
            (source, ScId::OUTSIDE) => zone(0, source),
            (_, target) => Some((4, "outside as source or target", target.0 as u64)),
        };
        let known = WITH_PORTS | protocols::MASK;
        ends.or_else(|| mask_fault(10, self.allow, self.deny, known))
            .or_else(|| {
                (self.prefix > MAX_PREFIX).then_some((
                    14,
                    "a prefix of 0 to 128 bits",
                    self.prefix as u64,
                ))
            })
            .or_else(|| {
                (self.reserved != 0).then_some((
                    15,
                    "zero in the reserved byte",
                    self.reserved as u64,
                ))
            })
            .or_else(|| {
                (self.address != self.address.first(self.prefix)).then_some((
                    16,
                    "an address aligned to its prefix",
                    self.address.1,
                ))
            })
            .or_else(|| {
                (self.first > self.last).then_some((
                    32,
                    "first port <= last port",
                    self.first as u64,
                ))
            })
    }
}
