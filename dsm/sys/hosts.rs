// SPDX-License-Identifier: GPL-2.0

//! The copying of DNS replies to the manager, and the wait until it has read them.

use super::bindings;
use super::net::Sleeper;
use crate::engine::outside::Address;
use crate::engine::{Peer, ScId};

/// The ends of a reply that is copied.
pub(crate) struct Reply(pub(crate) bindings::dsm_reply);

pub(super) fn octets(Address(high, low): Address) -> [u8; 16] {
    (u128::from(high) << 64 | u128::from(low)).to_be_bytes()
}

impl Reply {
    /// One from a sender at an address, to a zone's socket. `stream` tells that from all others.
    pub(crate) fn new(sender: Peer, address: Address, zone: ScId, stream: u64) -> Self {
        let (sscid, ssnid, outside) = (sender.scid.0, sender.snid.get(), sender == Peer::OUTSIDE);
        Self(bindings::dsm_reply {
            stream,
            address: octets(address),
            scid: zone.0,
            sscid,
            ssnid,
            outside,
        })
    }
}

/// Starts or stops copying.
pub(crate) fn watch(watch: bool) {
    // SAFETY: any context.
    unsafe { bindings::dsm_hosts_watch(watch) };
}

/// Waits until the manager has loaded what it knows about a zone's address. Sleeps, for up to 3 seconds.
pub(crate) fn ask_manager(zone: ScId, address: Address, _inside: Sleeper) {
    // SAFETY: called in process context, with 16 bytes. The module stays loaded meanwhile, since the caller is counted among
    // those that sleep.
    unsafe { bindings::dsm_hosts_ask(zone.0, octets(address).as_ptr()) };
}

/// Wakes the process that waits for the answer to a question, if one does.
pub(crate) fn answer(id: u64) {
    // SAFETY: called in process context.
    unsafe { bindings::dsm_hosts_answer(id) };
}
