// SPDX-License-Identifier: GPL-2.0

//! The labels of datagrams that were sealed again after NAT. A node that only forwards them has no socket to keep them in.

use crate::engine::packet::LabelWords;
use crate::sys::sync::seqcell::SeqCell;

const LINES: usize = 1 << 9;

static RESEALED: [SeqCell<17>; LINES] = [const { SeqCell::new() }; LINES];

/// All that a translated datagram's new label depends on: its old label, the generation, its way through the node, and its
/// ports and addresses before and after.
pub(crate) struct Translation(pub(crate) [u64; 14]);

impl Translation {
    #[inline(always)]
    fn line(&self) -> &'static SeqCell<17> {
        // The old label's MAC differs between flows. The index is below the table's length.
        let [a, b, c, ..] = self.0;
        &RESEALED[((a ^ b ^ c).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - LINES.ilog2()))
            as usize]
    }

    /// The new label, if it is cached.
    #[inline(always)]
    pub(crate) fn label(&self) -> Option<LabelWords> {
        self.line().behind(&self.0)
    }

    /// Caches the new label. The old one has been verified.
    pub(crate) fn note(&self, label: LabelWords) {
        self.line().set_both(self.0, label);
    }
}
