// SPDX-License-Identifier: GPL-2.0

//! Decides whether a labelled packet is queued until this node has fetched the key for its receiver
//! (see `state/fetching.rs`). Any context; RCU is held.

use super::{nat, seal};
use crate::state::{fetching, nodes};
use crate::sys::packet::Packet;
use crate::sys::sync::ptrmap::Held;
use crate::sys::transit::{Transit, Wait};

/// Decides whether a packet that leaves its network namespace must be queued until this node has
/// fetched the key for the destination node. A packet that this node only routes is never queued.
pub(crate) fn check_wait(packet: &Packet<'_>, transit: &Transit<'_>, held: &Held<'_>) -> Wait {
    let Ok(Some(found)) = seal::find(packet) else {
        return Wait::No;
    };
    let is_provisional = fetching::provisional_key(&found.label, held).is_some();
    if found.label.scid.is_exempt() || !is_provisional && !transit.is_translated() {
        return Wait::No;
    }
    let is_genuine = || nat::verifies(&found, &transit.before(), packet, transit, held);
    match nodes::get(packet.daddr(), held) {
        Some(node) if fetching::must_wait(node, is_genuine) => Wait::For(node.snid()),
        _ if is_provisional => Wait::Over,
        _ => Wait::No,
    }
}
