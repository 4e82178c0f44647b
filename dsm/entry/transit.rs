// SPDX-License-Identifier: GPL-2.0

//! Hooks for packets after NAT and routing.

use super::define::entries;
use crate::engine::SnId;
use crate::hooks::{hold, nat, plaintext};
use crate::state::fetching;
use crate::sys::bindings::{self, dsm_packet, dsm_transit};
use crate::sys::net::{LabelWords, Packet, SockRef};
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::transit::{Fate, Transit, Wait};

fn number(fate: &Fate) -> u32 {
    match fate {
        Fate::Keep => bindings::DSM_FATE_KEEP,
        Fate::Seal(_) => bindings::DSM_FATE_SEAL,
        Fate::Blank => bindings::DSM_FATE_BLANK,
        Fate::Remove => bindings::DSM_FATE_REMOVE,
        Fate::Drop => bindings::DSM_FATE_DROP,
    }
}

entries! {
    fn dsm_on_translated(packet: *const dsm_packet, transit: *const dsm_transit, label: *mut u64) -> u32 {
        // SAFETY: the shim has filled both in, and the packet lives while the hook runs, under the RCU read lock.
        let (packet, transit, held) = unsafe { (Packet::from_raw(&*packet, (*transit).ipv4), &*transit, Held::assume()) };
        let fate = nat::translated(&packet, &Transit::new(transit, packet.flow()), &held);
        if let Fate::Seal(words) = fate {
            // SAFETY: the shim's buffer has room for three words.
            unsafe { label.cast::<LabelWords>().write(words) };
        }
        number(&fate)
    }

    fn dsm_is_exempt_datagram(sk: *const bindings::sock) -> bool {
        // SAFETY: the socket is the packet's and lives while the hook runs, under the RCU read lock.
        unsafe { plaintext::is_exempt_datagram(SockRef::from_raw(sk), &Held::assume()) }
    }

    fn dsm_on_plaintext(sk: *const bindings::sock, packet: *const dsm_packet, transit: *const dsm_transit) -> u32 {
        // SAFETY: as above.
        let (packet, transit, held) = unsafe { (Packet::from_raw(&*packet, (*transit).ipv4), &*transit, Held::assume()) };
        // SAFETY: the socket, if there is one, is the packet's and lives while the hook runs.
        let sock = (!sk.is_null()).then(|| unsafe { SockRef::from_raw(sk) });
        number(&plaintext::passes(sock, &packet, &Transit::new(transit, packet.flow()), &held))
    }

    fn dsm_on_leaving(packet: *const dsm_packet, transit: *const dsm_transit, translated: bool) -> u32 {
        // SAFETY: the shim has filled both in, and the packet lives while the hook runs, under the RCU read lock.
        let (packet, transit, held) = unsafe { (Packet::from_raw(&*packet, (*transit).ipv4), &*transit, Held::assume()) };
        match hold::leaving(&packet, &Transit::new(transit, packet.flow()), translated, &held) {
            Wait::No => bindings::DSM_WAIT_NO,
            Wait::For(snid) => snid.get(),
            Wait::Over => bindings::DSM_WAIT_OVER,
        }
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
