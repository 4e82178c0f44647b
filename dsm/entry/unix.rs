// SPDX-License-Identifier: GPL-2.0

//! Hooks for AF_UNIX sockets, and for descriptors that are passed over them.

use super::define::entries;
use super::errno::errno;
use crate::engine::assumptions::check_unix_credentials;
use crate::engine::{userdb, ScId};
use crate::hooks::files::deputies;
use crate::hooks::sockets::unix;
use crate::state::features;
use crate::sys::net::{self, SockRef};
use crate::sys::task::CredRef;
use crate::sys::{bindings, errors};
use kernel::ffi::c_int;
use kernel::prelude::*;

entries! {
    fn dsm_hook_unix_stream_connect(
        sock: *mut bindings::sock,
        other: *mut bindings::sock,
        newsk: *mut bindings::sock,
    ) -> c_int {
        // SAFETY: the hook's arguments; the new socket is not shown to anybody yet.
        let [sock, other, newsk] = [sock, other, newsk].map(|sk| unsafe { SockRef::from_raw(sk) });
        errno(unix::connect(sock, other, newsk), EACCES)
    }

    fn dsm_hook_unix_may_send(
        sock: *mut bindings::socket,
        other: *mut bindings::socket,
    ) -> c_int {
        if other.is_null() {
            // It is being closed.
            return errors::connection_refused().to_errno();
        }
        // SAFETY: the hook's arguments.
        match unsafe { (net::sock_of(sock), net::sock_of(other)) } {
            (Some(own), Some(other)) => errno(unix::send(own, other), EACCES),
            _ => errors::connection_refused().to_errno(),
        }
    }

    fn dsm_demotes(server: *const bindings::sock, peer: *const bindings::cred) -> bool {
        // SAFETY: a hook's socket; the shim has a reference on the credentials.
        unsafe { deputies::demotes(SockRef::from_raw(server), (!peer.is_null()).then(|| CredRef::from_raw(peer))) }
    }

    fn dsm_on_unix_credentials(pid: u64, user: u32, group: u32) -> c_int {
        features::DEMOTION.require(check_unix_credentials(pid, user, group)).map_or(EACCES.to_errno(), |()| 0)
    }

    fn dsm_userdb_client(end: *const bindings::sock) -> u32 {
        // SAFETY: a hook's socket.
        unix::userdb_client(unsafe { SockRef::from_raw(end) }).map_or(0, |zone| zone.0)
    }

    fn dsm_is_user_lookup(bytes: *const u8, len: usize) -> bool {
        // SAFETY: the linear data of a queued buffer, which does not change. The shim holds the queue's lock.
        userdb::is_lookup(unsafe { core::slice::from_raw_parts(bytes, len) })
    }

    fn dsm_on_manager_call(zone: u32) -> c_int {
        errno(unix::call_manager(ScId(zone)), EACCES)
    }

    fn dsm_hook_file_receive(file: *mut bindings::file) -> c_int {
        // SAFETY: the hook's argument.
        let socket = unsafe { bindings::dsm_file_socket(file) };
        if socket.is_null() {
            return 0;
        }
        // SAFETY: the file holds its socket.
        match unsafe { net::sock_of(socket) } {
            Some(sock) => errno(unix::receive_socket(sock), EACCES),
            None => 0,
        }
    }
}
