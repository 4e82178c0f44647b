// SPDX-License-Identifier: GPL-2.0

//! The three tables of sockets, by address. A hook holds its socket, so the entries of TCP and UDP are recycled at once.

use super::entry::{Tcp, Udp};
use super::owner::Other;
use crate::sys::sync::ptrmap::{PtrMap, TCP_CACHE, UDP_CACHE};
use crate::sys::sync::size::Size;

pub(super) static STREAMS: PtrMap<Tcp, { 1 << 15 }, TCP_CACHE> = PtrMap::new(Size::Sockets);
pub(super) static DATAGRAMS: PtrMap<Udp, { 1 << 14 }, UDP_CACHE> = PtrMap::new(Size::Sockets);
pub(super) static OTHERS: PtrMap<Other, { 1 << 12 }> = PtrMap::new(Size::OtherSockets);

/// Frees them; no hook runs any more.
pub(crate) fn exit() {
    STREAMS.destroy();
    DATAGRAMS.destroy();
    OTHERS.destroy();
}
