// SPDX-License-Identifier: GPL-2.0

//! The calls for rules by host name.

use super::define::entries;
use crate::hooks::packets::incoming;
use crate::sys::bindings;
use crate::sys::net::SockRef;
use crate::sys::packet::Incoming;
use crate::sys::sync::ptrmap::Held;

entries! {
    fn dsm_on_dns_reply(sk: *mut bindings::sock, skb: *mut bindings::sk_buff, read: *const bindings::dsm_incoming, reply: *mut bindings::dsm_reply) -> bool {
        // SAFETY: the receive hook's arguments, and what the shim has read of them; `reply` is the shim's alone. The IP layer
        // holds the RCU read lock.
        let (sock, packet, reply, held) = unsafe { (SockRef::from_raw(sk), Incoming::from_raw(sk, skb, &*read), &mut *reply, Held::assume()) };
        incoming::dns_reply(sock, &packet.packet(), &held).map(|ends| *reply = ends.0).is_some()
    }
}
