// SPDX-License-Identifier: GPL-2.0

//! Caches the labels of datagrams that were resealed after NAT. A node that only forwards them has
//! no socket in which to cache them.

use crate::engine::packet::LabelWords;
use crate::sys::sync::seqcell::SeqCell;

const LINES: usize = 1 << 9;

static RESEALED: [SeqCell<17>; LINES] = [const { SeqCell::new() }; LINES];

/// The cache key for a translated datagram's new label: the old label, the generation, the route
/// through the node, and the ports and addresses before and after NAT.
pub(crate) struct Translation(pub(crate) [u64; 14]);

impl Translation {
    #[inline(always)]
    fn line(&self) -> &'static SeqCell<17> {
        // The old label's MAC differs between flows, so it serves as the hash. The shift keeps the
        // index within the table.
        let [a, b, c, ..] = self.0;
        &RESEALED[((a ^ b ^ c).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - LINES.ilog2()))
            as usize]
    }

    /// Returns the translated datagram's new label, if it is cached.
    #[inline(always)]
    pub(crate) fn label(&self) -> Option<LabelWords> {
        self.line().behind(&self.0)
    }

    /// Caches a translated datagram's new label. The caller must have verified the old one.
    pub(crate) fn note(&self, label: LabelWords) {
        self.line().set_both(self.0, label);
    }
}
