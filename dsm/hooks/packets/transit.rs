// SPDX-License-Identifier: GPL-2.0

//! Checks a packet after NAT and routing. The packet may be queued until the destination node's key
//! arrives, be denied for bypassing a required WireGuard tunnel, or get a new label. Any context;
//! RCU is held.

use super::{hold, nat, plaintext};
use crate::engine::packet::{Unreadable, TCP, UDP};
use crate::sys::packet::label_option;
use crate::sys::skb::{Skb, Verdict};
use crate::sys::sync::ptrmap::Held;
use crate::sys::transit::{has_fetched, Fate, Passage, Wait};

/// Decides whether a routed or translated packet is passed on, dropped, or queued until the
/// destination node's key arrives. Also updates the packet's label.
#[inline(always)]
pub(crate) fn check_transit<'a>(
    passage: &Passage<'a>,
    mut skb: Skb<'a>,
    held: &Held<'_>,
) -> Verdict {
    let mut has_waited = false;
    if has_fetched() {
        match check_wait(passage, &mut skb, held) {
            Wait::No => {}
            Wait::Over => has_waited = true,
            Wait::For(snid) => match passage.hold(skb, snid) {
                Ok(()) => return Verdict::Held,
                Err(kept) => (skb, has_waited) = (kept, true),
            },
        }
    }
    let packet = match skb.packet() {
        Ok(packet) => packet,
        Err(Unreadable::Malformed) => return Verdict::Accept,
        Err(Unreadable::Short(_)) => return Verdict::Drop,
    };
    let (ip_len, protocol) = (packet.ip_len(), packet.protocol());
    if matches!(protocol, TCP | UDP) && !packet.has_transport() && !packet.is_fragment() {
        return Verdict::Accept;
    }
    let transit = passage.of(&packet);
    let has_label = packet.has_label(label_option());
    let mut fate = Fate::Keep;
    if transit.entered_in_plaintext() || transit.leaves_in_plaintext() {
        fate = plaintext::check_transit(passage.sock(), &packet, &transit, held);
        // The tunnel may be about to come up, as during boot. A refusal would fail `connect`,
        // whereas TCP sends a lost segment again.
        if matches!(fate, Fate::Drop) && protocol == TCP {
            return Verdict::Deny;
        }
    }
    if matches!(fate, Fate::Keep) && !packet.is_fragment() {
        if has_label && (has_waited || transit.is_translated()) {
            fate = nat::reseal(&packet, &transit, held);
        } else if !has_label && transit.opens() {
            fate = super::unmapped::check_forwarded(&packet, &transit, held);
        }
    }
    match fate {
        Fate::Drop if transit.is_forwarded() => Verdict::Deny,
        Fate::Drop => Verdict::refusal(protocol),
        Fate::Seal(label) if has_label => Verdict::of(skb.replace_label(ip_len, label)),
        Fate::Blank if has_label => Verdict::of(skb.blank_label(ip_len)),
        Fate::Remove => Verdict::of(skb.remove_label()),
        Fate::Keep | Fate::Seal(_) | Fate::Blank => Verdict::Accept,
    }
}

/// Decides whether a labelled packet to another node must wait for that node's key.
#[inline(never)]
fn check_wait(passage: &Passage<'_>, skb: &mut Skb<'_>, held: &Held<'_>) -> Wait {
    let Some(packet) = skb
        .packet()
        .ok()
        .filter(|packet| packet.has_label(label_option()) && !packet.is_fragment())
    else {
        return Wait::No;
    };
    match passage.of(&packet) {
        transit if transit.is_delivered() => Wait::No,
        transit => hold::check_wait(&packet, &transit, held),
    }
}
