// SPDX-License-Identifier: GPL-2.0

//! Hooks for packets after NAT and routing.

use super::define::entries;
use crate::engine::packet::{address, Tuple};
use crate::engine::SnId;
use crate::hooks::packets::{plaintext, transit};
use crate::state::fetching;
use crate::sys::bindings;
use crate::sys::net::SockRef;
use crate::sys::skb::Skb;
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::transit::Passage;

entries! {
    fn dsm_on_passage(raw: *const bindings::dsm_passage) -> u32 {
        // SAFETY: the shim has filled it in, in a netfilter hook.
        let ((passage, skb), held) = unsafe { (Passage::from_raw(&*raw), Held::assume()) };
        transit::check_transit(&passage, skb, &held) as u32
    }

    fn dsm_read_tuple(skb: *mut bindings::sk_buff, data: bindings::dsm_data, ipv4: bool, tuple: *mut bindings::dsm_tuple) -> bool {
        // SAFETY: a netfilter hook's packet, and the shim's buffer.
        let (mut skb, tuple) = unsafe { (Skb::from_raw(skb, data, ipv4), &mut *tuple) };
        let Ok(Tuple { saddr, daddr, ports }) = skb.packet().map(|packet| packet.tuple()) else {
            return false;
        };
        *tuple = bindings::dsm_tuple { saddr, daddr, ports };
        true
    }

    fn dsm_is_exempt_datagram(sk: *const bindings::sock) -> bool {
        // SAFETY: the socket is the packet's and lives while the hook runs, under the RCU read lock.
        unsafe { plaintext::is_exempt_datagram(SockRef::from_raw(sk), &Held::assume()) }
    }

    fn dsm_is_peer_address(ipv4: bool, high: u64, low: u64) -> bool {
        // SAFETY: called by the receive hook for a packet of the IP layer, which holds the RCU read lock.
        plaintext::is_peer_address(address(ipv4, [high, low]), &unsafe { Held::assume() })
    }

    fn dsm_hold_take_news() -> bool {
        fetching::take_news()
    }

    fn dsm_hold_wanted(list: *mut u16, room: usize) -> usize {
        // SAFETY: the worker's buffer has this size, and nothing else uses it.
        let list = unsafe { core::slice::from_raw_parts_mut(list, room) };
        ptrmap::read(|held| fetching::wanted(list, held))
    }

    fn dsm_hold_refresh(snid: u32, overdue: bool) {
        ptrmap::read(|held| fetching::refresh(SnId::from_u16(snid as u16), overdue, held));
    }

    fn dsm_hold_is_awaited(snid: u32) -> bool {
        fetching::is_awaited(SnId::from_u16(snid as u16))
    }
}
