// SPDX-License-Identifier: GPL-2.0

//! Tags the packets that stay on this machine, and shows the receiver a label for each tag
//! (docs/internals/loopback.md). Any context; RCU is held.

use super::{admit, known, labels};
use crate::engine::flow::tcp::Verified;
use crate::engine::header6::DESTINATION;
use crate::engine::packet::{rewrite, Ends, Headers, LabelWords, Tuple, FIXED4, FIXED6, TCP, UDP};
use crate::engine::seal::Seal;
use crate::engine::tag::{self, Secret, Tag};
use crate::engine::{Reason, ScId, Start};
use crate::state::sockets::{self, is_tagged, Datagram, Udp, TAGGED};
use crate::state::{self, nodes, udp};
use crate::sys::net::SockRef;
use crate::sys::packet::{label_option, Route};
use crate::sys::sync::ptrmap::Held;
use crate::sys::{prf, transit};
use core::sync::atomic::{AtomicU64, Ordering};

/// No cache outlives the module, so a successor need not have the same.
static SECRET: AtomicU64 = AtomicU64::new(0);

/// Chooses the secret. Call this before any hook runs.
pub(crate) fn init() {
    SECRET.store(prf::random(), Ordering::Relaxed);
}

#[inline(always)]
fn secret() -> Secret {
    Secret::new(SECRET.load(Ordering::Relaxed))
}

/// Writes a tagged packet's first bytes as they would be with its label.
#[inline(always)]
pub(crate) fn show<const IPV4: bool>(
    (headers, protocol): (&[u8], u8),
    tag: Tag,
    room: &mut [u8],
) -> Option<()> {
    let label = tag.seal(nodes::own(), secret());
    tag::show::<IPV4>(headers, label.words(IPV4, label_option(), protocol), room)
}

/// The headers of a tagged packet that has reached no socket, with its label. They are written into `room`.
pub(crate) fn show_dropped<'a>(
    ipv4: bool,
    packet @ (bytes, _): (&[u8], u8),
    tag: Tag,
    room: &'a mut [u8],
) -> Option<Headers<'a>> {
    let len = room.len().min(bytes.len() + rewrite::label_len(ipv4));
    let room = room.get_mut(..len)?;
    match ipv4 {
        true => show::<true>(packet, tag, room),
        false => show::<false>(packet, tag, room),
    }?;
    Headers::parse(ipv4, room, len).ok()
}

/// What a flow caches in place of the label of a zone's tagged datagrams. It is quicker to make.
#[inline(always)]
fn cached(scid: ScId) -> LabelWords {
    [SECRET.load(Ordering::Relaxed), scid.0.into(), 0]
}

/// The headers of a datagram, and its key in a flow's cache.
#[inline(always)]
fn parse<const IPV4: bool, const LEN: usize>(bytes: &[u8; LEN]) -> Option<(Headers<'_>, Datagram)> {
    let datagram = match IPV4 {
        true => Datagram::V4(Ends::of_plain_datagram(bytes)?),
        false => Datagram::V6(Tuple::of_plain_datagram6(bytes)?, DESTINATION),
    };
    let (ip, transport) = bytes.split_at_checked(LEN - 8)?;
    Some((Headers::new(IPV4, ip, UDP, transport), datagram))
}

/// The tag of an outgoing datagram; `None` if it needs the full check.
#[inline(always)]
pub(crate) fn of_datagram<const IPV4: bool, const LEN: usize>(
    sock: SockRef<'_>,
    bytes: &[u8; LEN],
    held: &Held<'_>,
) -> Option<Tag> {
    let udp = sockets::peek_udp(sock, held).filter(|udp| !udp.is_lent())?;
    let (headers, datagram) = parse::<IPV4, LEN>(bytes)?;
    // Only the key of IPv4 includes the peer.
    match (IPV4 || udp.first.state.is_with(headers.destination()))
        && udp
            .first
            .label(state::generation(), datagram)
            .is_some_and(is_tagged)
    {
        true => Some(()),
        false => check_further_flow::<IPV4, LEN>(udp, bytes, held),
    }
    .map(|()| Tag::new(udp.creator(), None))
}

/// Checks that a datagram goes to this node, and caches that in its flow.
#[inline(never)]
fn check_further_flow<const IPV4: bool, const LEN: usize>(
    udp: &Udp,
    bytes: &[u8; LEN],
    held: &Held<'_>,
) -> Option<()> {
    let (generation, (headers, datagram)) = (state::generation(), parse::<IPV4, LEN>(bytes)?);
    let flow = udp::find(udp, headers.destination(), held);
    if !flow
        .and_then(|it| it.label(generation, datagram))
        .is_some_and(is_tagged)
    {
        labels::receiver_of_datagram(udp, &headers, generation, held)
            .filter(|it| it.snid() == nodes::own())?;
        if let Some(flow) = flow {
            flow.set_label(generation, datagram, TAGGED);
        }
    }
    Some(())
}

/// Accepts a tagged datagram by a cached verdict.
#[inline(always)]
pub(crate) fn accept_datagram<const IPV4: bool, const LEN: usize>(
    sock: SockRef<'_>,
    (bytes, scid): (&[u8; LEN], ScId),
    route: Route<'_>,
    held: &Held<'_>,
) -> Option<()> {
    let (udp, (headers, datagram)) = (sockets::peek_udp(sock, held)?, parse::<IPV4, LEN>(bytes)?);
    match (IPV4 || udp.first.state.is_with(headers.source()))
        && udp
            .first
            .may_arrive(state::generation(), datagram, cached(scid))
    {
        true => Some(()),
        false => accept_further::<IPV4, LEN>(udp, bytes, scid, route, held),
    }
}

#[inline(never)]
fn accept_further<const IPV4: bool, const LEN: usize>(
    udp: &Udp,
    bytes: &[u8; LEN],
    scid: ScId,
    route: Route<'_>,
    held: &Held<'_>,
) -> Option<()> {
    let (headers, datagram) = parse::<IPV4, LEN>(bytes)?;
    let flow = udp::find(udp, headers.source(), held);
    if known::is_cached_arrival(flow, datagram, cached(scid)) {
        return Some(());
    }
    let key = (state::generation(), datagram, cached(scid));
    let seal = seal_of(Tag::new(scid, None))?;
    verify(&seal, &headers, None, held).ok()?;
    admit::accept_verified::<IPV4>((udp, flow), (&headers, route), &seal, key, held)
}

/// Accepts a tagged segment as [`admit::accept_segment`] does a labelled one. `bytes` holds an IP
/// header without options, and a TCP header.
#[inline(always)]
pub(crate) fn accept_segment<const IPV4: bool>(
    sock: SockRef<'_>,
    (bytes, len): (&[u8], usize),
    tag: Tag,
    phase: (bool, bool),
    held: &Held<'_>,
) -> Option<()> {
    let (ip, transport) = bytes.split_at_checked(if IPV4 { FIXED4 } else { FIXED6 })?;
    let headers = Headers::new(IPV4, ip, TCP, transport);
    let seal = seal_of(tag)?;
    admit::accept_sealed(
        sock,
        (&headers, len),
        &seal,
        phase,
        held,
        #[inline(always)]
        |start| verify(&seal, &headers, start, held),
    )
}

/// The label that stands for a tag; `None` if no valid label could name its sender.
#[inline(always)]
fn seal_of(tag: Tag) -> Option<Seal> {
    let seal = tag.seal(nodes::own(), secret());
    (!seal.label.snid.is_none() && seal.label.scid != ScId::OUTSIDE).then_some(seal)
}

/// Whether a label was written by [`show`].
#[inline(always)]
pub(super) fn is_shown(seal: &Seal) -> bool {
    secret().marks(&seal.label)
}

/// Checks of such a label what a MAC and its key would prove.
#[inline(always)]
pub(super) fn verify(
    seal: &Seal,
    packet: &Headers<'_>,
    start: Option<Start>,
    held: &Held<'_>,
) -> Result<Verified, Reason> {
    let own = nodes::own();
    if seal.label.snid != own || seal.port != 0 || !secret().verifies(&seal.label, start) {
        return Err(Reason::BadMac);
    }
    if packet.saddr().is_loopback() {
        return Ok(Verified::new(*seal, false));
    }
    match nodes::get(packet.saddr(), held) {
        Some(node) if node.snid() == own => Ok(Verified::new(*seal, false)),
        // Source NAT follows the tagging of a flow's first packet.
        _ if transit::has_nat() => Ok(Verified::new(*seal, true)),
        Some(_) => Err(Reason::WrongSource),
        None => Err(Reason::UnknownNode),
    }
}
