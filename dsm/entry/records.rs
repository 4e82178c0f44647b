// SPDX-License-Identifier: GPL-2.0

//! The calls that feed the records and a capture.

use super::define::entries;
use crate::engine::packet::Headers;
use crate::engine::tag::Tag;
use crate::engine::ScId;
use crate::hooks::packets::{tag, unanswered};
use crate::state::{levels, sockets, tasks};
use crate::sys::bindings;
use crate::sys::net::SockRef;
use crate::sys::packet::Packet;
use crate::sys::sync::ptrmap::Held;

entries! {
    fn dsm_on_unanswered(skb: *const bindings::sk_buff, bytes: *const u8, len: u32, ipv4: bool, filtered: bool, word: u64) {
        // SAFETY: the shim's copy of the packet's first bytes outlives the call, and the shim holds the RCU read lock.
        let (bytes, held) = unsafe { (core::slice::from_raw_parts(bytes, len as usize), Held::assume()) };
        let has_version = bytes.first().is_some_and(|first| first >> 4 == if ipv4 { 4 } else { 6 });
        let mut shown = [0; bindings::DSM_SHOWN_LEN as usize + 20];
        let headers = match (has_version && !levels::is_off()).then(|| Headers::parse(ipv4, bytes, bytes.len())) {
            Some(Ok(plain)) if word != 0 => tag::show_dropped(ipv4, (bytes, plain.protocol()), Tag::from_word(word), &mut shown),
            parsed => parsed.and_then(Result::ok),
        };
        if let Some(headers) = headers {
            // SAFETY: the packet is freed after the call.
            unanswered::count(&unsafe { Packet::new(headers, skb) }, filtered, &held);
        }
    }

    fn dsm_is_of_zone(sk: *const bindings::sock, sends_datagram: bool, scid: u32) -> bool {
        // SAFETY: the socket is the packet's and lives while the hook runs; the shim holds the RCU read lock.
        let (sock, held) = unsafe { (SockRef::from_raw(sk), Held::assume()) };
        let zone = match sockets::get(sock, &held) {
            // Another zone may send through it. The datagram is then that zone's, as its label says.
            Some(socket) if sends_datagram => socket.sending_zone(|| tasks::current(&held), |_| true),
            _ if sock.is_sctp() && !sock.is_kernels() => sockets::owner(sock, &held),
            _ => sockets::creator(sock, &held),
        };
        zone == Some(ScId(scid))
    }
}
