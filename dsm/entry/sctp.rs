// SPDX-License-Identifier: GPL-2.0

//! Hooks for the packets and associations of SCTP sockets.

use super::define::entries;
use super::errno::errno;
use super::packet::of_packet;
use crate::engine::assumptions::{self, SctpFamily};
use crate::engine::flow::tcp::Role;
use crate::engine::packet::Tuple;
use crate::engine::protocols::SCTP;
use crate::hooks::packets::sctp::{arrival, association};
use crate::state::features;
use crate::sys::bindings;
use crate::sys::packet::Incoming;
use kernel::ffi::c_int;
use kernel::prelude::*;

entries! {
    fn dsm_on_sctp_family(found: *const bindings::dsm_sctp_family, ipv6: bool, with_label: bool) -> u16 {
        // SAFETY: the shim has filled it in, and keeps it during the call.
        let bindings::dsm_sctp_family { ref symbol, family, address_len, header_len, is_constant } = *unsafe { &*found };
        let len = SctpFamily { symbol: &symbol.text, family, address_len, header_len, is_constant }.new_header_len(ipv6, with_label);
        // Without a label the module is being unloaded, and has nothing left to refuse.
        let len = if with_label { features::SCTP.require(len) } else { len.ok() };
        len.unwrap_or(0)
    }

    fn dsm_on_sctp_overhead(overhead: u32, header_len: u16) {
        features::SCTP.require(assumptions::check_sctp_overhead(overhead, header_len));
    }

    fn dsm_on_sctp_timer(handler: *const bindings::dsm_symbol) -> bool {
        // SAFETY: the shim has filled it in, and keeps it during the call.
        features::SCTP.require(assumptions::check_sctp_timer(unsafe { &(*handler).text })).is_some()
    }

    fn dsm_on_sctp_arrival(sk: *mut bindings::sock, skb: *mut bindings::sk_buff, read: *const bindings::dsm_incoming) -> c_int {
        // SAFETY: a hook's arguments, and what the shim has read of the packet, under the RCU read lock.
        let ((sock, held), packet) = unsafe { (of_packet(sk), Incoming::from_raw(sk, skb, &*read)) };
        errno(arrival::check_incoming(sock, &packet, &held), EACCES)
    }

    fn dsm_on_association(sk: *mut bindings::sock, skb: *mut bindings::sk_buff, read: *const bindings::dsm_incoming, is_server: bool) -> c_int {
        // SAFETY: as above.
        let ((sock, held), packet) = unsafe { (of_packet(sk), Incoming::from_raw(sk, skb, &*read)) };
        errno(arrival::establish(sock, &packet, if is_server { Role::Passive } else { Role::Active }, &held), EACCES)
    }

    fn dsm_association_may_stay(sk: *const bindings::sock, path: *const bindings::dsm_tuple, ipv4: bool, tag: u32) -> bool {
        // SAFETY: the shim holds a reference on the socket and the RCU read lock, and has filled the tuple in.
        let ((sock, held), path) = unsafe { (of_packet(sk), Tuple::from(*path)) };
        association::may_stay(sock, &path.flow(ipv4, SCTP), tag, &held)
    }
}
