// SPDX-License-Identifier: GPL-2.0

//! Gives sockets their entries: when they are created, when they are cloned for a connection, and at the first call on one
//! that is older than the module. Cloning is in softirq, and the rest in process context.

use super::room::is_labelling;
use crate::counters::{self, Event};
use crate::engine::flow::tcp::Role;
use crate::engine::ScId;
use crate::state::handshakes::Handshake;
use crate::state::{self, nodes, policy, sockets, tasks};
use crate::sys::net::{Cloned, Family, Sleeper, SockRef};
use crate::sys::sync::ptrmap::{self, Context};
use core::net::IpAddr;
use kernel::prelude::*;

/// A socket has been made; the kernel's own are its own. `is_mediated`: it is a TCP or UDP socket. Sleeps.
pub(crate) fn created(sock: SockRef<'_>, is_mediated: bool, kern: bool) -> Result {
    let (_inside, owner) = ptrmap::read(|held| {
        (
            Sleeper::enter(),
            if kern {
                ScId::KERNEL
            } else {
                tasks::current(held)
            },
        )
    });
    match is_mediated {
        true => sockets::insert(sock, owner, Context::Process),
        false => sockets::own(sock, owner, Context::Process),
    }
}

/// A socket that is older than the module is the default zone's from its first call on. Sleeps.
#[cold]
pub(super) fn adopt(sock: SockRef<'_>) {
    let _inside = ptrmap::read(|_| Sleeper::enter());
    // Without memory it stays without entry, which says the same.
    if !sock.is_lost() && sockets::insert(sock, ScId::DEFAULT, Context::Process).is_ok() {
        counters::add(Event::Adopted);
    }
}

/// A socket has been cloned from another. If its owner cannot be kept, it is refused everything.
pub(crate) fn cloned(parent: SockRef<'_>, is_mediated: bool, child: &Cloned<'_>) {
    let kept = ptrmap::read(|held| match is_mediated {
        true => sockets::clone(parent, child.sock(), held),
        false => sockets::own(
            child.sock(),
            sockets::owner(parent, held).ok_or(ENOMEM)?,
            Context::Atomic,
        ),
    });
    if kept.is_err() {
        child.lose();
        counters::add(Event::Lost);
    }
}

/// An SCTP socket has been accepted or peeled off. Some kernels do not make it by cloning.
pub(crate) fn branched(parent: SockRef<'_>, child: &Cloned<'_>) {
    if ptrmap::read(|held| sockets::other(child.sock().key(), held).is_none()) {
        cloned(parent, false, child);
    }
}

/// A clone has become the passive end of a connection from an address. `reserve` makes room for labels, if each packet is to
/// have one, and in a `part` of another socket, which has nobody to ask for it before a large message.
#[inline(always)]
pub(crate) fn accepted(
    child: SockRef<'_>,
    from: Option<IpAddr>,
    part: bool,
    handshake: &Handshake,
    reserve: impl FnOnce() -> bool,
) {
    let by_handshake = policy::handshake();
    ptrmap::read(|held| {
        let Some(tcp) = sockets::tcp(child, held) else {
            return;
        };
        let needs_room = |from: &IpAddr| {
            (part || !by_handshake)
                && !state::is_closing()
                && !tcp.owner().is_exempt()
                && is_labelling(*from, held)
        };
        if let Some(from) = from.filter(needs_room).filter(|_| reserve()) {
            tcp.to_reserve(Family::of(from));
        }
        let label = handshake.label();
        let state = tcp.connection.accept(
            handshake.starts,
            label.as_ref().map(|(label, _)| label),
            by_handshake,
        );
        if let Some((label, generation)) = label.filter(|(label, _)| label.seal.label.stream) {
            counters::add(Event::FlowBound);
            // The listener was asked about that label as the socket would be.
            if generation != 0 {
                tcp.connection.allow_label(state, generation, &label.seal);
            }
        }
        tcp.set_live();
    });
}

/// A socket that the kernel has made is a part of a process' one. A part connects, unless it is seen to wait for connections.
/// `reserve` makes room for labels. Sleeps.
pub(crate) fn adopt_part(
    whole: SockRef<'_>,
    part: SockRef<'_>,
    reserve: impl FnOnce(Sleeper) -> Result,
) -> Result {
    let (owner, is_known) = ptrmap::read(|held| {
        (
            sockets::owner(whole, held),
            sockets::tcp(part, held).is_some(),
        )
    });
    let owner = owner.ok_or(ENOMEM)?;
    if !is_known {
        // It was made before that could be seen: hooks come and go one after the other.
        let _inside = ptrmap::read(|_| Sleeper::enter());
        sockets::insert(part, owner, Context::Process)?;
    }
    let sleeper = ptrmap::read(|held| {
        let part = sockets::tcp(part, held)?;
        part.give_to(owner);
        part.connection.begin(Role::Active);
        let needs_room = !owner.is_exempt() && !nodes::own().is_none() && !state::is_closing();
        Some(
            (needs_room && part.to_reserve(Family::V4) | part.to_reserve(Family::V6))
                .then(Sleeper::enter),
        )
    });
    sleeper.ok_or(ENOMEM)?.map_or(Ok(()), reserve)
}
