// SPDX-License-Identifier: GPL-2.0

//! Carries the label of a TCP handshake's last segment over to the socket that the kernel then
//! creates in the same softirq.

use crate::engine::counting::Lane;
use crate::engine::flow::tcp::Verified;
use crate::engine::packet::Tuple;
use crate::engine::seal::Seal;
use crate::engine::{Label, ScId, SnId};
use crate::sys::count;
use crate::sys::sync::seqcell::SeqCell;

const LINES: usize = 1 << 9;

/// For each CPU, the label of the last received TCP segment that may be the final ACK of a
/// handshake. The label is kept here until the kernel has created the connection's socket.
static ENDED: [Lane<SeqCell<9>>; LINES] = [const { Lane(SeqCell::new()) }; LINES];

/// Identifies one TCP handshake.
pub(crate) struct Handshake {
    /// The connection's addresses and ports, as they appear in the client's packets.
    pub(crate) tuple: Tuple,
    /// The initial sequence numbers: the server's, then the client's.
    pub(crate) starts: [u32; 2],
}

impl Handshake {
    #[inline(always)]
    fn key(&self) -> [u64; 6] {
        let (
            Tuple {
                saddr: [a, b],
                daddr: [c, d],
                ports,
            },
            [ours, theirs],
        ) = (self.tuple, self.starts);
        [
            a,
            b,
            c,
            d,
            u64::from(ports),
            u64::from(ours) << 32 | u64::from(theirs),
        ]
    }

    #[inline(always)]
    fn line() -> &'static SeqCell<9> {
        // Cannot panic: the index is reduced modulo the table's length.
        &ENDED[count::processor() % LINES].0
    }

    /// Saves the verified label of what may be this TCP handshake's final ACK, for the socket that
    /// the kernel creates next. `generation` is the [cache generation](super::generation) at which
    /// the segment was allowed, or 0 if that decision must not be cached.
    #[inline(always)]
    pub(crate) fn set_label(&self, verified: &Verified, generation: u64) {
        let Label {
            stream,
            epoch,
            snid,
            scid,
            mac,
        } = verified.seal.label;
        let flags =
            u64::from(verified.is_translated) << 9 | u64::from(stream) << 8 | u64::from(epoch);
        Self::line().set_both(
            self.key(),
            [
                flags << 48 | u64::from(snid.get()) << 32 | u64::from(scid.0),
                mac,
                generation,
            ],
        );
    }

    /// Returns the client's label and the [cache generation](super::generation) that
    /// [`Self::set_label`] saved for this TCP handshake. The client's port is returned as 0,
    /// because no rule depends on it.
    #[inline(always)]
    pub(crate) fn label(&self) -> Option<(Verified, u64)> {
        let [word, mac, generation] = Self::line().behind(&self.key())?;
        let (scid, snid) = (ScId(word as u32), SnId::from_u16((word >> 32) as u16));
        let label = Label {
            stream: word >> 56 & 1 != 0,
            epoch: (word >> 48) as u8,
            snid,
            scid,
            mac,
        };
        Some((
            Verified::new(Seal { label, port: 0 }, word >> 57 != 0),
            generation,
        ))
    }
}
