// SPDX-License-Identifier: GPL-2.0

//! Caches the labels of datagrams whose MAC was recomputed because NAT changed their addresses or
//! ports. A node that only forwards such datagrams has no socket in which to cache the labels.

use crate::engine::packet::LabelWords;
use crate::sys::sync::seqcell::SeqCell;

const LINES: usize = 1 << 9;

static RESEALED: [SeqCell<17>; LINES] = [const { SeqCell::new() }; LINES];

/// The key under which a datagram's label after NAT is cached. It holds the label before NAT, the
/// addresses and ports before and after NAT, and flags such as whether the datagram is a reply. It
/// also holds `state::generation()`, so that a change of policy or keys invalidates the cached
/// label.
pub(crate) struct Translation(pub(crate) [u64; 14]);

impl Translation {
    #[inline(always)]
    fn line(&self) -> &'static SeqCell<17> {
        // Choose the cache slot by the label before NAT alone, because that label's MAC already
        // differs between flows. The shift keeps the index within the table.
        let [a, b, c, ..] = self.0;
        &RESEALED[((a ^ b ^ c).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - LINES.ilog2()))
            as usize]
    }

    /// Returns the cached label for a datagram whose addresses or ports NAT has changed, if there
    /// is one.
    #[inline(always)]
    pub(crate) fn label(&self) -> Option<LabelWords> {
        self.line().behind(&self.0)
    }

    /// Caches the new label for a datagram whose addresses or ports NAT has changed. The caller
    /// must have verified the datagram's original label.
    pub(crate) fn note(&self, label: LabelWords) {
        self.line().set_both(self.0, label);
    }
}
