// SPDX-License-Identifier: GPL-2.0

//! Reads a packet's label, encodes one, and chooses the key for a label that is delivered on this node. Any context.

use crate::engine::packet::{Headers, LabelWords};
use crate::engine::seal::Seal;
use crate::engine::{LabelError, Reason, SnId};
use crate::state::nodes;
use crate::sys::packet::{label_option, Packet};
use crate::sys::sync::ptrmap::Held;
use crate::sys::transit;
use core::net::IpAddr;

/// The label of a packet, not verified.
#[inline(always)]
pub(super) fn find(packet: &Packet<'_>) -> Result<Option<Seal>, LabelError> {
    if packet.is_ipv4() {
        Seal::find(packet.options(), label_option())
    } else {
        Seal::find6(packet.next_header(), packet.options(), packet.protocol())
    }
}

/// A label as it is written into this packet.
#[inline(always)]
pub(super) fn words(seal: &Seal, headers: &Headers<'_>) -> LabelWords {
    seal.words(headers.is_ipv4(), label_option(), headers.protocol())
}

/// The key for a label of node `snid` that is delivered here from the address `source`, and the reason to give if the
/// label does not verify.
///
/// A node's key counts only for its own addresses. If NAT on this node gives the packet another source, such as a
/// service address, this node seals the label under its key to itself, which no other node has.
#[inline(always)]
pub(super) fn receive_key<'a>(
    (snid, epoch): (SnId, u8),
    source: IpAddr,
    held: &'a Held<'_>,
) -> Result<(&'a [u8; 16], Reason), Reason> {
    match nodes::get(source, held) {
        Some(node) if node.snid() == snid => {
            Ok((node.rx(epoch).ok_or(Reason::UnknownEpoch)?, Reason::BadMac))
        }
        other => {
            let reason = other.map_or(Reason::UnknownNode, |_| Reason::WrongSource);
            let is_possible = transit::has_nat() && nodes::by_id(snid, held).is_some();
            let own = nodes::by_id(nodes::own(), held).filter(|_| is_possible);
            Ok((own.and_then(|own| own.rx(epoch)).ok_or(reason)?, reason))
        }
    }
}
