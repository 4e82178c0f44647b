// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The nodes that a rule is limited to, as ranges. A rule between two large groups of nodes then needs no entry for each pair.

use super::super::super::bytes::{array_at, u16_at, u32_at};

/// One range of the nodes that one end of a rule must be on. An end without such a record may be on any node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeLimit {
    /// Rule id, without the conditional bit.
    pub rule: u32,
    /// [`Self::SOURCE`] or [`Self::TARGET`].
    pub end: u32,
    /// The first SnID.
    pub first: u16,
    /// The last SnID.
    pub last: u16,
}

impl NodeLimit {
    /// Bytes of a record.
    pub const LEN: usize = 12;
    /// The client of a permission, or the process that a selector matches.
    pub const SOURCE: u32 = 0;
    /// The server of a permission.
    pub const TARGET: u32 = 1;

    /// The `n`th record of the section.
    pub(crate) fn read(section: &[u8], n: usize) -> Self {
        let e: [u8; Self::LEN] = array_at(section, n.wrapping_mul(Self::LEN));
        Self {
            rule: u32_at(&e, 0),
            end: u32_at(&e, 4),
            first: u16_at(&e, 8),
            last: u16_at(&e, 10),
        }
    }
}
