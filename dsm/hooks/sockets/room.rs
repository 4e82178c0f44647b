// SPDX-License-Identifier: GPL-2.0

//! Reserves space for a label in the headers of a socket's packets. A full-sized packet would
//! otherwise exceed the MTU when the label is added. Also releases the space, for example when a
//! TCP connection stops labelling its segments after the handshake. Process context; sleeps.

use crate::state::sockets::{self, Socket};
use crate::state::{self, nodes, policy};
use crate::sys::net::{Destination, Family, Sleeper, SockView};
use crate::sys::sync::ptrmap::{self, Held};
use core::net::IpAddr;

/// Whether packets to this address get labels: the address belongs to a cluster node, and the local
/// node has been given its node ID.
pub(super) fn is_labelling(address: IpAddr, held: &Held<'_>) -> bool {
    !nodes::own().is_none() && nodes::get(address, held).is_some()
}

/// Before a socket connects or sends, reserves or releases the header space for labels in its
/// packets as needed.
#[inline(always)]
pub(super) fn adjust(view: &SockView<'_>) {
    let is_idle = match view.is_stream() {
        true => policy::handshake() && !view.has_room(),
        false => !view.is_strict(),
    };
    if view.is_large() || !is_idle {
        change(view);
    }
}

#[inline(never)]
fn change(view: &SockView<'_>) {
    let Destination::Ip(address) = view.destination() else {
        return;
    };
    let (sock, family, labels_each) = (
        view.sock(),
        Family::of(address),
        view.is_stream() && !policy::handshake(),
    );
    let state = ptrmap::read(|held| sockets::tcp(sock, held).map(|tcp| tcp.connection.state()))
        .unwrap_or_default();
    let enter_if = |is_due: &dyn Fn(&Socket, &Held<'_>) -> bool| {
        ptrmap::read(|held| {
            sockets::get(sock, held)
                .filter(|socket| !state::is_closing() && is_due(socket, held))
                .map(|_| Sleeper::enter())
        })
    };
    if view.is_strict() || view.is_stream() && !labels_each && state.is_bare() {
        if let Some(sleeper) = enter_if(&|socket, _| socket.to_unreserve()) {
            sock.unreserve(sleeper);
        }
    } else if (labels_each || view.is_large()) && !view.reserved(family) {
        let is_labelled = |held: &Held<'_>| is_labelling(address, held) || state.is_translated();
        let sleeper = enter_if(&|socket, held| {
            is_labelled(held) && !socket.owner().is_exempt() && socket.to_reserve(family)
        });
        if sleeper.is_some_and(|sleeper| sock.reserve(family, sleeper).is_err()) {
            kernel::pr_warn_once!("out of memory reserving room for labels; inserting them into each packet instead\n");
        }
    }
}
