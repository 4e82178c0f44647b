// SPDX-License-Identifier: GPL-2.0

//! Sockets of this node: AF_UNIX names, and what it takes to give a socket to another zone.

use super::bindings;
use super::files::Dentry;
use super::net::{HeldSock, SockRef};
use super::sync::ptrmap::Held;
use crate::engine::instance::{MAX_LEVELS, MAX_PATH};
use core::net::Ipv4Addr;

/// The name that an AF_UNIX socket is bound to.
pub(crate) struct UnixName {
    bytes: [u8; bindings::DSM_UNIX_PATH as usize],
    len: usize,
}

impl UnixName {
    /// A path, or `@` and an abstract name; empty if the socket has none.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.bytes.get(..self.len).unwrap_or_default()
    }

    /// Replaces it by a path, if that is not too long for a name.
    pub(crate) fn replace(&mut self, path: &[u8]) {
        if path.len() <= self.bytes.len() {
            self.bytes
                .iter_mut()
                .zip(path)
                .for_each(|(to, from)| *to = *from);
            self.len = path.len();
        }
    }
}

impl SockRef<'_> {
    /// Its name, if it is an AF_UNIX socket; an accepted one has its listener's.
    pub(crate) fn unix_name(self) -> UnixName {
        let mut bytes = [0; bindings::DSM_UNIX_PATH as usize];
        // SAFETY: the socket is not freed meanwhile, by the type's promise; there is room for the longest name.
        let len = unsafe { bindings::dsm_unix_name(self.as_raw(), bytes.as_mut_ptr()) };
        UnixName { bytes, len }
    }

    /// The file that has this name.
    pub(crate) fn unix_file<'h>(self, _held: &'h Held<'_>) -> Option<Dentry<'h>> {
        // SAFETY: the socket is not freed meanwhile, by the type's promise.
        let file = unsafe { bindings::dsm_unix_file(self.as_raw()) };
        // SAFETY: the socket held the dentry under the RCU read lock, which keeps it.
        (!file.is_null()).then(|| unsafe { Dentry::from_raw(file) })
    }

    /// Its family, type and protocol, as `socket()` takes them.
    pub(crate) fn arguments(self) -> [i32; 3] {
        let mut arguments = [0; 3];
        // SAFETY: the socket is not freed meanwhile, by the type's promise; there is room for three.
        unsafe { bindings::dsm_sock_arguments(self.as_raw(), arguments.as_mut_ptr()) };
        arguments
    }

    /// Whether it is an AF_UNIX socket that is connected to this one.
    pub(crate) fn is_connected_to(self, other: SockRef<'_>) -> bool {
        // SAFETY: the socket is not freed meanwhile, by the type's promise.
        unsafe { bindings::dsm_unix_is_connected(self.as_raw(), other.as_raw()) }
    }

    /// The other end of its AF_UNIX connection. Process context.
    pub(crate) fn unix_peer(self) -> Option<HeldSock> {
        // SAFETY: the socket is not freed meanwhile, by the type's promise.
        let peer = unsafe { bindings::dsm_unix_peer(self.as_raw()) };
        // SAFETY: the shim has taken a reference for the caller.
        (!peer.is_null()).then(|| unsafe { HeldSock::from_raw(peer) })
    }

    /// Shuts this end of an AF_UNIX connection down.
    pub(crate) fn unix_shut_down(self) {
        // SAFETY: the socket is not freed meanwhile, by the type's promise.
        unsafe { bindings::dsm_unix_shut_down(self.as_raw()) };
    }

    /// Whether PID 1 set up this AF_UNIX listener, or the one that this client has connected to.
    pub(crate) fn init_listens(self) -> bool {
        // SAFETY: the socket is not freed meanwhile, by the type's promise.
        unsafe { bindings::dsm_init_listens(self.as_raw()) }
    }

    /// Whether it can be given to another zone: it has no connection.
    pub(crate) fn is_movable(self) -> bool {
        // SAFETY: the socket is not freed meanwhile, by the type's promise.
        unsafe { bindings::dsm_sock_movable(self.as_raw()) }
    }

    /// Whether it is a TCP listener, or a UDP socket that has a port and no peer.
    pub(crate) fn is_server(self) -> bool {
        // SAFETY: the socket is not freed meanwhile, by the type's promise.
        unsafe { bindings::dsm_sock_is_server(self.as_raw()) }
    }

    /// Whether it is an MPTCP socket, which is never movable.
    pub(crate) fn is_mptcp(self) -> bool {
        // SAFETY: the socket is not freed meanwhile, by the type's promise.
        unsafe { bindings::dsm_sock_is_mptcp(self.as_raw()) }
    }

    /// Whether it is bound to this address, in another network namespace than the initial one.
    pub(crate) fn is_bound_in_namespace(self, address: Ipv4Addr) -> bool {
        // SAFETY: the socket is not freed meanwhile, by the type's promise.
        unsafe { bindings::dsm_sock_bound_in_netns(self.as_raw(), address.to_bits()) }
    }

    /// Whether the kernel made it for its own use, even before the module was loaded.
    pub(crate) fn is_kernels(self) -> bool {
        // SAFETY: the socket is not freed meanwhile, by the type's promise.
        unsafe { bindings::dsm_sock_is_kernels(self.as_raw()) }
    }

    /// Whether it is a TCP or UDP socket.
    pub(crate) fn is_mediated(self) -> bool {
        // SAFETY: the socket is not freed meanwhile, by the type's promise.
        unsafe { bindings::dsm_sock_mediated(self.as_raw()) }
    }

    /// The path of the cgroup in which it was created.
    pub(crate) fn cgroup(self, path: &mut [u8; MAX_PATH]) -> &[u8] {
        let (to, size) = (path.as_mut_ptr(), path.len());
        // SAFETY: the socket is not freed meanwhile, by the type's promise; the path has as much room as is said.
        let len = unsafe { bindings::dsm_sock_cgroup(self.as_raw(), to, size, MAX_LEVELS as u32) };
        path.get(..len).unwrap_or_default()
    }
}
