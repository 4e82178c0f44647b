// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Permissions of broad rules, which name their zones, nodes, networks and ports as sets instead of listing each combination.
//!
//! A look-up starts at one end, the *near* one: [`Anchor`]s lead from its zones to the entries.

use super::super::super::bytes::{array_at, u16_at, u32_at, u64_at};
use super::super::super::ids::ScId;
use super::super::super::outside::Address;

/// What a broad entry is about, and which of its ends is the near one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane(pub u32);

impl Lane {
    /// Traffic between zones, found by its source.
    pub const FROM_ZONES: Self = Self(0);
    /// Traffic between zones, found by its target.
    pub const TO_ZONES: Self = Self(1);
    /// Traffic from zones to addresses outside.
    pub const OUTBOUND: Self = Self(2);
    /// Traffic from addresses outside to zones.
    pub const INBOUND: Self = Self(3);
    /// Process permissions, found by their subject.
    pub const FROM_PROCESSES: Self = Self(4);
    /// Process permissions, found by their target.
    pub const TO_PROCESSES: Self = Self(5);

    /// Whether the near end is the source.
    pub const fn is_of_source(self) -> bool {
        self.0 % 2 == 0
    }

    /// Whether the far end is outside the cluster.
    pub const fn has_outside(self) -> bool {
        matches!(self, Self::OUTBOUND | Self::INBOUND)
    }

    /// Whether the permissions are process permissions.
    pub const fn is_of_processes(self) -> bool {
        matches!(self, Self::FROM_PROCESSES | Self::TO_PROCESSES)
    }
}

/// The position of a set's first [`Span`] in the section of sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetId(pub u32);

impl SetId {
    /// No limit. The section starts with a head, so no set has this position.
    pub const ANY: Self = Self(0);
}

/// A permission for each combination of the members of some sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BroadEntry {
    /// What the entry is about.
    pub lane: Lane,
    /// Permissions granted.
    pub allow: u16,
    /// Permissions denied.
    pub deny: u16,
    /// The zones of the far end, or its networks if it is outside.
    pub far: SetId,
    /// The target's ports.
    pub ports: SetId,
    /// The source's nodes.
    pub source_nodes: SetId,
    /// The target's nodes.
    pub target_nodes: SetId,
    /// Rule id.
    pub rule: u32,
}

impl BroadEntry {
    /// Bytes of a record.
    pub const LEN: usize = 28;

    /// The `n`th record of the section.
    #[inline]
    pub(crate) fn read(section: &[u8], n: usize) -> Self {
        let record: [u8; Self::LEN] = array_at(section, n.wrapping_mul(Self::LEN));
        Self {
            lane: Lane(u32_at(&record, 0)),
            allow: u16_at(&record, 4),
            deny: u16_at(&record, 6),
            far: SetId(u32_at(&record, 8)),
            ports: SetId(u32_at(&record, 12)),
            source_nodes: SetId(u32_at(&record, 16)),
            target_nodes: SetId(u32_at(&record, 20)),
            rule: u32_at(&record, 24),
        }
    }
}

/// Some zones at the near end of a [`BroadEntry`]. Two anchors of a lane have the same zones, or none in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Anchor {
    /// The entry's lane.
    pub lane: Lane,
    /// The first zone.
    pub first: ScId,
    /// The last zone.
    pub last: ScId,
    /// The entry's position in its section.
    pub entry: u32,
}

impl Anchor {
    /// Bytes of a record.
    pub const LEN: usize = 16;
    /// The most anchors of one zone in one lane: the bound of a look-up.
    pub const MAX_COUNT: usize = 4096;

    /// The `n`th record of the section.
    #[inline]
    pub(crate) fn read(section: &[u8], n: usize) -> Self {
        let record: [u8; Self::LEN] = array_at(section, n.wrapping_mul(Self::LEN));
        Self {
            lane: Lane(u32_at(&record, 0)),
            first: ScId(u32_at(&record, 4)),
            last: ScId(u32_at(&record, 8)),
            entry: u32_at(&record, 12),
        }
    }
}

/// A range of a set's members. A ScID, SnID or port is stored as the address with that number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span {
    /// The first member.
    pub first: Address,
    /// The last member.
    pub last: Address,
}

impl Span {
    /// Bytes of a record.
    pub const LEN: usize = 32;
    const HEAD_MARK: Address = Address(u64::MAX, u64::MAX);

    /// A range of ScIDs, SnIDs or ports.
    pub const fn of_numbers(first: u32, last: u32) -> Self {
        Self {
            first: Address(0, first as u64),
            last: Address(0, last as u64),
        }
    }

    /// The addresses of a network.
    pub const fn of_network(address: Address, prefix: u8) -> Self {
        let mask = Address(u64::MAX, u64::MAX).first(prefix);
        Self {
            first: address.first(prefix),
            last: Address(address.0 | !mask.0, address.1 | !mask.1),
        }
    }

    /// The record before a set of `len` spans. No span ends before it starts, as this record does.
    pub const fn head(len: u32) -> Self {
        Self {
            first: Self::HEAD_MARK,
            last: Address(0, len as u64),
        }
    }

    /// The length of the set that follows, if this is a [head](Self::head).
    #[inline]
    pub(crate) fn len_of_set(&self) -> Option<usize> {
        let len = self.last.1 as u32;
        (*self == Self::head(len)).then_some(len as usize)
    }

    /// The first and last ScID, SnID or port.
    pub const fn numbers(&self) -> (u32, u32) {
        (self.first.1 as u32, self.last.1 as u32)
    }

    /// The length of the prefix that all members share.
    #[inline]
    pub const fn prefix(&self) -> u8 {
        match self.first.0 ^ self.last.0 {
            0 => 64 + (self.first.1 ^ self.last.1).leading_zeros() as u8,
            differing => differing.leading_zeros() as u8,
        }
    }

    /// The `n`th record of the section.
    #[inline]
    pub(crate) fn read(section: &[u8], n: usize) -> Self {
        let record: [u8; Self::LEN] = array_at(section, n.wrapping_mul(Self::LEN));
        Self {
            first: Address(u64_at(&record, 0), u64_at(&record, 8)),
            last: Address(u64_at(&record, 16), u64_at(&record, 24)),
        }
    }
}

/// The bit of an address in an address filter of `len` bytes. The bits of a network's addresses are consecutive.
#[inline(always)]
pub const fn filter_bit(address: Address, len: usize) -> usize {
    let leading = if address.is_ipv4() {
        address.1 & 0xFFFF_FFFF
    } else {
        address.0 >> 32
    };
    // 32 bits times the length of a section, which has fewer, cannot overflow.
    (leading.wrapping_mul(len as u64) >> 29) as usize
}
