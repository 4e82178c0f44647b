// SPDX-License-Identifier: GPL-2.0

//! Caches the labels of datagrams whose MAC was recomputed because NAT changed their addresses or
//! ports. A node that only forwards such datagrams has no socket in which to cache the labels.

use crate::engine::packet::LabelWords;
use crate::sys::sync::seqcell::SeqCell;

const LINES: usize = 1 << 9;

static RESEALED: [SeqCell<17>; LINES] = [const { SeqCell::new() }; LINES];

/// The key under which a datagram's label after NAT is cached: the label before NAT, the generation
/// counter, the datagram's route through the node, and the ports and addresses before and after
/// NAT.
pub(crate) struct Translation(pub(crate) [u64; 14]);

impl Translation {
    #[inline(always)]
    fn line(&self) -> &'static SeqCell<17> {
        // Hash only the label that the datagram had before NAT, because its MAC already differs
        // between flows. The shift keeps the index within the table.
        let [a, b, c, ..] = self.0;
        &RESEALED[((a ^ b ^ c).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - LINES.ilog2()))
            as usize]
    }

    /// Returns the label that the datagram must carry after NAT, if that label is cached.
    #[inline(always)]
    pub(crate) fn label(&self) -> Option<LabelWords> {
        self.line().behind(&self.0)
    }

    /// Caches the label that a datagram must carry after NAT. The caller must have verified the
    /// label that the datagram had before NAT.
    pub(crate) fn note(&self, label: LabelWords) {
        self.line().set_both(self.0, label);
    }
}
