// SPDX-License-Identifier: GPL-2.0

//! Hooks for packets that arrive and depart, with their fast paths.

use super::define::entries;
use super::errno::errno;
use crate::hooks::{arrival, departure, unix};
use crate::sys::net::{self, Departure, Ends, Incoming, LabelWords, Packet, SockRef};
use crate::sys::sync::ptrmap::Held;
use crate::sys::bindings;
use kernel::ffi::c_int;
use kernel::prelude::*;

/// A message of a process' to another one's netlink socket; of the kernel's own are most.
///
/// # Safety
///
/// The arguments are those of `socket_sock_rcv_skb`, which is running.
unsafe fn on_message(sk: *const bindings::sock, skb: *const bindings::sk_buff) -> c_int {
    // SAFETY: by the caller's promise.
    if unsafe { bindings::dsm_is_message(sk, skb) } {
        // SAFETY: as above.
        errno(unix::message(unsafe { SockRef::from_raw(sk) }), EACCES)
    } else {
        0
    }
}

entries! {
    fn dsm_known_segment(sk: *const bindings::sock) -> bool {
        // SAFETY: the socket lives while the hook runs. A TCP socket gets its segments from the IP layer,
        // which delivers them under the RCU read lock (ip_local_deliver_finish, ip6_input_finish).
        unsafe { arrival::is_believed(SockRef::from_raw(sk), &Held::assume()) }
    }

    fn dsm_known_arrival(sk: *const bindings::sock, headers: *const u8, len: usize) -> bool {
        // SAFETY: as above, of UDP.
        let (sock, held) = unsafe { (SockRef::from_raw(sk), Held::assume()) };
        // SAFETY: UDP has pulled its header into the packet's linear part, which also has all that is before it.
        let headers = unsafe { core::slice::from_raw_parts(headers, len) };
        arrival::is_known_datagram(sock, headers, &held)
    }

    fn dsm_known_bare(sk: *const bindings::sock) -> bool {
        // SAFETY: the socket is the packet's and lives while the hook runs; netfilter hooks run under
        // the RCU read lock.
        unsafe { departure::is_bare(SockRef::from_raw(sk), &Held::assume()) }
    }

    fn dsm_known_label(
        sk: *const bindings::sock,
        addrs: u64,
        ports: u32,
        label: *mut u64,
    ) -> bool {
        // SAFETY: the packet's socket lives while the hook runs; netfilter hooks run under the RCU read lock.
        let (sock, held) = unsafe { (SockRef::from_raw(sk), Held::assume()) };
        // SAFETY: the shim's buffer has room for three words.
        let write = move |words| unsafe { label.cast::<LabelWords>().write(words) };
        departure::known_label(sock, Ends { addrs, ports }, &held, write)
    }

    fn dsm_known_label6(sk: *const bindings::sock, header: *const u8, ports: u32, label: *mut u64) -> bool {
        // SAFETY: as above.
        let (sock, held) = unsafe { (SockRef::from_raw(sk), Held::assume()) };
        // SAFETY: the shim has found the fixed header in the packet's linear part.
        let addrs = net::addrs6_of(unsafe { &*header.cast() });
        let Some(words) = departure::known_label6(sock, addrs, ports, &held) else {
            return false;
        };
        // SAFETY: the shim's buffer has room for three words.
        unsafe { label.cast::<LabelWords>().write(words) };
        true
    }

    fn dsm_on_arrival(sk: *mut bindings::sock, skb: *mut bindings::sk_buff) -> c_int {
        let mut packet = bindings::dsm_packet::default();
        // SAFETY: the hook's arguments.
        let kind = unsafe { bindings::dsm_arrival(sk, skb, &mut packet) };
        if kind == bindings::DSM_ARRIVAL_FOREIGN {
            // SAFETY: the hook's arguments.
            return unsafe { on_message(sk, skb) };
        }
        // SAFETY: as above: none but packets of the IP layer's are not foreign.
        let held = unsafe { Held::assume() };
        // SAFETY: filled in above; the packet lives while the hook runs.
        let packet = unsafe { Packet::from_raw(&packet, kind == bindings::DSM_ARRIVAL_IPV4) };
        // SAFETY: the hook's arguments; RCU as above.
        let (sock, incoming) = unsafe { (SockRef::from_raw(sk), Incoming::from_raw(sk, skb)) };
        if packet.is_raw() && arrival::is_unchecked_raw(sock, &held) {
            // SAFETY: the hook's arguments. This may move the packet's data, and `packet` is not used again.
            unsafe { bindings::dsm_hide_label(sk, skb) };
            return 0;
        }
        errno(arrival::arrival(sock, &packet, &held, &incoming), EACCES)
    }

    fn dsm_may_stay(
        sk: *const bindings::sock,
        packet: *const bindings::dsm_packet,
        ipv4: bool,
    ) -> bool {
        // SAFETY: the shim filled the packet in, and holds its queue's lock.
        let packet = unsafe { Packet::from_raw(&*packet, ipv4) };
        // SAFETY: the shim's caller holds a reference on the socket, the shim the RCU read lock.
        let (sock, held) = unsafe { (SockRef::from_raw(sk), Held::assume()) };
        arrival::may_stay(sock, &packet, &held)
    }

    fn dsm_departure(
        sk: *const bindings::sock,
        packet: *const bindings::dsm_packet,
        label: *mut u64,
    ) -> u32 {
        // SAFETY: the shim filled the packet in, and it lives while the hook runs.
        let packet = unsafe { Packet::from_raw(&*packet, true) };
        // SAFETY: the socket, if there is one, is the packet's and lives while the hook runs.
        let sock = (!sk.is_null()).then(|| unsafe { SockRef::from_raw(sk) });
        // SAFETY: netfilter hooks run under the RCU read lock.
        let held = unsafe { Held::assume() };
        // SAFETY: a stream's socket is locked while it sends; only a stream's is asked.
        let peer_start = |sock: SockRef<'_>| unsafe { sock.peer_start() };
        match departure::departure(sock, &packet, &held, peer_start) {
            Departure::Bare => bindings::DSM_OUT_BARE,
            Departure::Drop => bindings::DSM_OUT_DROP,
            Departure::Refuse => bindings::DSM_OUT_REFUSE,
            Departure::Label(words) => {
                // SAFETY: the shim's buffer has room for three words.
                unsafe { label.cast::<LabelWords>().write(words) };
                bindings::DSM_OUT_LABEL
            }
        }
    }

    fn dsm_departure6(
        sk: *const bindings::sock,
        packet: *const bindings::dsm_packet,
        header: *mut u8,
    ) -> u32 {
        // SAFETY: the shim filled the packet in, and it lives while the hook runs.
        let packet = unsafe { Packet::from_raw(&*packet, false) };
        // SAFETY: the socket, if there is one, is the packet's and lives while the hook runs.
        let sock = (!sk.is_null()).then(|| unsafe { SockRef::from_raw(sk) });
        // SAFETY: netfilter hooks run under the RCU read lock.
        let held = unsafe { Held::assume() };
        // SAFETY: a stream's socket is locked while it sends; only a stream's is asked.
        let peer_start = |sock: SockRef<'_>| unsafe { sock.peer_start() };
        match departure::departure(sock, &packet, &held, peer_start) {
            Departure::Bare => bindings::DSM_OUT_BARE,
            Departure::Drop => bindings::DSM_OUT_DROP,
            Departure::Refuse => bindings::DSM_OUT_REFUSE,
            Departure::Label(words) => {
                // SAFETY: the shim's buffer has room for 24 bytes, and their alignment.
                unsafe { header.cast::<LabelWords>().write(words) };
                bindings::DSM_OUT_LABEL
            }
        }
    }
}
