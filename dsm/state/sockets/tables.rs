// SPDX-License-Identifier: GPL-2.0

//! The module's tables of TCP, UDP and other sockets, keyed by kernel address. Freed TCP and UDP
//! entries are reused without an RCU grace period. That is safe because a hook holds a reference on
//! the socket that it looks up, so that socket's entry cannot be freed meanwhile.

use super::entry::{Tcp, Udp};
use super::owner::Other;
use crate::sys::sync::ptrmap::{PtrMap, TCP_CACHE, UDP_CACHE};
use crate::sys::sync::size::Size;

pub(super) static STREAMS: PtrMap<Tcp, { 1 << 15 }, TCP_CACHE> = PtrMap::new(Size::Sockets);
pub(super) static DATAGRAMS: PtrMap<Udp, { 1 << 14 }, UDP_CACHE> = PtrMap::new(Size::Sockets);
pub(super) static OTHERS: PtrMap<Other, { 1 << 12 }> = PtrMap::new(Size::OtherSockets);

/// Frees the socket tables. Called at unload, after all hooks have stopped.
pub(crate) fn exit() {
    STREAMS.destroy();
    DATAGRAMS.destroy();
    OTHERS.destroy();
}
