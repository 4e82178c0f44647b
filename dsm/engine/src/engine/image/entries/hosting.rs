// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Hostings, which limit the nodes that may send labels with a ScID.

use super::super::super::bytes::{array_at, u16_at, u32_at};
use super::super::super::ids::{ScId, SnId};
use super::super::layout::Kind;
use super::entry::{zone_fault, Entry};

/// Hosting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostingEntry {
    /// The ScID.
    pub scid: ScId,
    /// The node that may speak for it, or none for the mark that others may not.
    pub node: SnId,
    /// Zero.
    pub reserved: u16,
    /// Rule id.
    pub rule: u32,
}

impl HostingEntry {
    /// The words of a key.
    #[inline(always)]
    pub const fn words(node: SnId, scid: ScId) -> (u64, u64) {
        (
            scid.0 as u64,
            Kind::Hosting as u64 | (node.get() as u64) << 16,
        )
    }
}

impl Entry for HostingEntry {
    const LEN: usize = 12;
    const KIND: Kind = Kind::Hosting;

    #[inline(always)]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 12] = array_at(bytes, at);
        Self {
            scid: ScId(u32_at(&e, 0)),
            node: SnId::from_u16(u16_at(&e, 4)),
            reserved: u16_at(&e, 6),
            rule: u32_at(&e, 8),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(self.node, self.scid)
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        zone_fault(0, self.scid).or_else(|| {
            (self.reserved != 0).then_some((6, "zero in reserved bytes", self.reserved as u64))
        })
    }
}
