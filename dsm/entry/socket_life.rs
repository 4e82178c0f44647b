// SPDX-License-Identifier: GPL-2.0

//! Hooks for the life of a socket: creation, cloning for a new connection, and release.

use super::define::entries;
use super::errno::{errno, status};
use super::interface::on_interface;
use super::socket_call::call;
use crate::engine::{packet, Interface};
use crate::hooks::packets::{plaintext, protocols::Kind};
use crate::hooks::sockets::{create, known_calls, lifecycle};
use crate::state::{handshakes::Handshake, sockets, tasks};
use crate::sys::bindings;
use crate::sys::net::{self, SockRef};
use crate::sys::sync::ptrmap::Held;
use crate::sys::task::TaskRef;
use kernel::ffi::c_int;
use kernel::prelude::*;

/// A socket that the module mediates.
///
/// # Safety
///
/// `sk` is a socket that is not freed while the value lives.
unsafe fn mediated<'a>(sk: *const bindings::sock) -> Option<SockRef<'a>> {
    // SAFETY: by the caller's promise.
    Some(unsafe { SockRef::from_raw(sk) }).filter(|sock| sock.is_mediated())
}

entries! {
    fn dsm_hook_sk_free_security(sk: *mut bindings::sock) {
        // SAFETY: the socket is freed only after the hook.
        sockets::forget(unsafe { SockRef::from_raw(sk) });
    }

    fn dsm_hook_inet_conn_request(
        sk: *const bindings::sock,
        skb: *mut bindings::sk_buff,
        req: *mut bindings::request_sock,
    ) -> c_int {
        // SAFETY: the hook's argument, which is in no table yet.
        unsafe { bindings::dsm_request_prepare(req) };
        // SAFETY: the hook's argument.
        let listener = unsafe { SockRef::from_raw(sk) };
        // SAFETY: the hook's arguments; the IP layer holds the RCU read lock.
        let is_from_tunnel = || unsafe { bindings::dsm_is_from_tunnel(sk, skb) };
        if let Some(mark) = plaintext::connection_mark(listener, is_from_tunnel) {
            // SAFETY: the hook's argument, which is in no table yet.
            unsafe { bindings::dsm_request_mark(req, mark) };
        }
        status(sockets::may_accept(listener))
    }

    fn dsm_hook_sk_clone_security(sk: *const bindings::sock, newsk: *mut bindings::sock) {
        if !newsk.is_null() {
            // SAFETY: both live while one is cloned from the other, and the clone is its maker's alone.
            let (parent, is_mediated, child) = unsafe { (SockRef::from_raw(sk), mediated(sk).is_some(), net::Cloned::from_raw(newsk)) };
            lifecycle::cloned(parent, is_mediated, &child);
        }
    }

    fn dsm_hook_sctp_sk_clone(_association: *mut bindings::sctp_association, sk: *mut bindings::sock, newsk: *mut bindings::sock) {
        // SAFETY: the hook's arguments; the new socket is not shown to any process yet, and has no association.
        let (parent, child) = unsafe { (SockRef::from_raw(sk), net::Cloned::from_raw(newsk)) };
        lifecycle::branched(parent, &child);
    }

    fn dsm_hook_inet_csk_clone(
        newsk: *mut bindings::sock,
        req: *const bindings::request_sock,
    ) {
        // SAFETY: the socket has just been made and is not shown to anybody yet.
        if let Some(child) = unsafe { mediated(newsk) } {
            let mut tuple = bindings::dsm_tuple::default();
            // SAFETY: the request is the socket's and lives while the hook runs.
            let ipv4 = unsafe { bindings::dsm_request_tuple(req, &mut tuple) };
            // The subflows of an MPTCP socket send for it.
            let from = (!child.is_mptcp()).then(|| packet::address(ipv4, tuple.saddr));
            let (mut theirs, mut ours) = (0, 0);
            // SAFETY: as above; it is a TCP request.
            unsafe { bindings::dsm_request_starts(req, &mut theirs, &mut ours) };
            let of = Handshake {
                tuple: tuple.into(),
                starts: [ours, theirs],
            };
            // SAFETY: as above; the socket takes its options from it after this hook.
            let reserve = || unsafe { bindings::dsm_reserve_child(req) };
            // SAFETY: as above; it is a TCP socket.
            let part = unsafe { bindings::dsm_is_part(newsk) };
            lifecycle::accepted(child, from, part, &of, reserve);
        }
    }

    fn dsm_hook_mptcp_add_subflow(sk: *mut bindings::sock, ssk: *mut bindings::sock) -> c_int {
        // SAFETY: both live while one becomes a part of the other.
        let (whole, part) = unsafe { (SockRef::from_raw(sk), SockRef::from_raw(ssk)) };
        // SAFETY: a part is a TCP socket, and locked by the hook's caller.
        let reserve = |sleeper| unsafe { part.reserve_locked(sleeper) };
        status(lifecycle::adopt_part(whole, part, reserve))
    }

    fn dsm_known_create(family: c_int, kind: c_int, protocol: c_int, task: *const bindings::task_struct) -> bool {
        // SAFETY: the running task; the shim holds the RCU read lock.
        let (task, held) = unsafe { (TaskRef::from_raw(task), Held::assume()) };
        known_calls::may_create(task, &held) && Interface::of_socket(family, kind, protocol).is_none()
    }

    fn dsm_on_create(family: c_int, kind: c_int, protocol: c_int) -> c_int {
        let interface = Interface::of_socket(family, kind, protocol);
        match on_interface(interface, "socket_create") {
            0 => errno(create::create(interface, || Kind::of(family, kind, protocol)), EACCES),
            refusal => refusal,
        }
    }

    fn dsm_known_new_socket(sk: *const bindings::sock, task: *const bindings::task_struct, stream: bool) -> bool {
        // SAFETY: the new socket and the running task; the shim holds the RCU read lock.
        let (sock, task, held) = unsafe { call(sk, task) };
        sockets::insert_at_once(sock, stream, tasks::scid(task, &held))
    }

    fn dsm_on_new_socket(sock: *mut bindings::socket, kern: bool) -> c_int {
        // SAFETY: the hook's argument, whose socket has just been made.
        unsafe { net::sock_of(sock) }.map_or(0, |sock| status(lifecycle::created(sock, sock.is_mediated(), kern)))
    }
}
