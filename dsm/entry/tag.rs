// SPDX-License-Identifier: GPL-2.0

//! The fast paths for packets over loopback. Each `headers` points to an IP header and a transport header, which are linear.

use super::define::entries;
use super::packet::of_packet;
use crate::engine::tag::{Tag, Traits};
use crate::engine::ScId;
use crate::hooks::packets::{labels, tag};
use crate::sys::bindings;
use crate::sys::packet::Route;
use core::slice;

const _: () = {
    assert!(Traits::USER_NAMESPACE == bindings::DSM_LOCAL_USER_NAMESPACE);
    assert!(Traits::TUNNEL == bindings::DSM_LOCAL_TUNNEL);
    assert!(Traits::IPSEC == bindings::DSM_LOCAL_IPSEC);
    assert!(Traits::OVERSIZED == bindings::DSM_LOCAL_OVERSIZED);
    assert!(Traits::ROUTE_MTU == bindings::DSM_LOCAL_ROUTE_MTU);
    assert!(Traits::NAT == bindings::DSM_LOCAL_NAT);
    assert!(Traits::IPVS == bindings::DSM_LOCAL_IPVS);
};

/// The word of the tag that `make` returns, if the packet may have one. Otherwise 0.
#[inline(always)]
fn word_of(traits: u32, make: impl FnOnce() -> Option<Tag>) -> u64 {
    Traits(traits)
        .may_tag()
        .then(make)
        .flatten()
        .map_or(0, Tag::word)
}

entries! {
    fn dsm_tag_datagram4(sk: *const bindings::sock, headers: *const u8, traits: u32) -> u64 {
        // SAFETY: called in LOCAL_OUT.
        let ((sock, held), headers) = unsafe { (of_packet(sk), &*headers.cast()) };
        word_of(traits, || tag::of_datagram::<true, 28>(sock, headers, &held))
    }

    fn dsm_tag_datagram6(sk: *const bindings::sock, headers: *const u8, traits: u32) -> u64 {
        // SAFETY: as above.
        let ((sock, held), headers) = unsafe { (of_packet(sk), &*headers.cast()) };
        word_of(traits, || tag::of_datagram::<false, 48>(sock, headers, &held))
    }

    fn dsm_tag_segment4(sk: *const bindings::sock, headers: *const u8, traits: u32, listeners: bool, peer_start: u32) -> u64 {
        // SAFETY: as above.
        let ((sock, held), headers) = unsafe { (of_packet(sk), slice::from_raw_parts(headers, 20 + 20)) };
        word_of(traits, || labels::tag::<true>(sock, headers, (listeners, peer_start), &held))
    }

    fn dsm_tag_segment6(sk: *const bindings::sock, headers: *const u8, traits: u32, listeners: bool, peer_start: u32) -> u64 {
        // SAFETY: as above.
        let ((sock, held), headers) = unsafe { (of_packet(sk), slice::from_raw_parts(headers, 40 + 20)) };
        word_of(traits, || labels::tag::<false>(sock, headers, (listeners, peer_start), &held))
    }

    fn dsm_tagged_datagram4(sk: *const bindings::sock, headers: *const u8, scid: u32, skb: *const bindings::sk_buff) -> bool {
        // SAFETY: called by the receive hook, with its packet.
        let ((sock, held), headers, route) = unsafe { (of_packet(sk), &*headers.cast(), Route::of(skb)) };
        tag::accept_datagram::<true, 28>(sock, (headers, ScId(scid)), route, &held).is_some()
    }

    fn dsm_tagged_datagram6(sk: *const bindings::sock, headers: *const u8, scid: u32, skb: *const bindings::sk_buff) -> bool {
        // SAFETY: as above.
        let ((sock, held), headers, route) = unsafe { (of_packet(sk), &*headers.cast(), Route::of(skb)) };
        tag::accept_datagram::<false, 48>(sock, (headers, ScId(scid)), route, &held).is_some()
    }

    fn dsm_tagged_segment4(sk: *const bindings::sock, headers: *const u8, word: u64, len: u32, listening: bool, opening: bool) -> bool {
        // SAFETY: as above.
        let ((sock, held), headers) = unsafe { (of_packet(sk), slice::from_raw_parts(headers, 20 + 20)) };
        tag::accept_segment::<true>(sock, (headers, len as usize), Tag::from_word(word), (listening, opening), &held).is_some()
    }

    fn dsm_tagged_segment6(sk: *const bindings::sock, headers: *const u8, word: u64, len: u32, listening: bool, opening: bool) -> bool {
        // SAFETY: as above.
        let ((sock, held), headers) = unsafe { (of_packet(sk), slice::from_raw_parts(headers, 40 + 20)) };
        tag::accept_segment::<false>(sock, (headers, len as usize), Tag::from_word(word), (listening, opening), &held).is_some()
    }

    fn dsm_show_tag(read: *mut bindings::dsm_incoming, word: u64) {
        let (mut shown, tag) = ([0; bindings::DSM_SHOWN_LEN as usize], Tag::from_word(word));
        // SAFETY: the shim has set these fields, and the IP header is linear. No reference covers the fields that are unset.
        unsafe {
            let packet = (slice::from_raw_parts((*read).ip, (*read).ip_len as usize), (*read).protocol);
            let len = match (*read).ipv4 {
                true => tag::show::<true>(packet, tag, &mut shown[..40]).map(|()| 40),
                false => tag::show::<false>(packet, tag, &mut shown).map(|()| 64),
            };
            if let Some(len) = len {
                (*read).shown = shown;
                ((*read).ip, (*read).ip_len) = ((&raw const (*read).shown).cast(), len);
            }
        }
    }
}
