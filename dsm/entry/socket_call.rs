// SPDX-License-Identifier: GPL-2.0

//! Hooks for system calls on a socket, with the fast paths for sending and receiving.

use super::define::entries;
use super::errno::errno;
use super::interface::on_interface;
use crate::engine::{outside::Address, Interface};
use crate::hooks::sockets::{calls, create, known_calls, option, unix};
use crate::hooks::Verdict;
use crate::state::sockets;
use crate::sys::net::{self, SockRef, SockView};
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::task::TaskRef;
use crate::sys::{bindings, errors};
use core::ptr::null;
use kernel::ffi::c_int;
use kernel::prelude::*;

/// A call on a socket, with an address or none; other sockets than TCP's and UDP's pass.
///
/// # Safety
///
/// The pointers are those of a socket hook that is running; `address` may be null.
#[inline(always)]
unsafe fn on_socket(
    sock: *const bindings::socket,
    address: (*const bindings::sockaddr, c_int),
    error: Error,
    ask: impl FnOnce(&SockView<'_>) -> Verdict,
) -> c_int {
    // SAFETY: by the caller's promise.
    match ptrmap::read(|held| unsafe { SockView::from_raw(sock, (null(), 0), address, held) }) {
        Some(view) => errno(ask(&view), error),
        None => 0,
    }
}

/// The same for a call that takes a permission on sockets that cannot be labelled, too.
///
/// # Safety
///
/// As [`on_socket`].
#[inline(always)]
unsafe fn on_any_socket(
    sock: *const bindings::socket,
    address: (*const bindings::sockaddr, c_int),
    hook: &'static str,
    ask: impl FnOnce(&SockView<'_>) -> Verdict,
) -> c_int {
    // SAFETY: by the caller's promise.
    match ptrmap::read(|held| unsafe { SockView::from_raw(sock, (null(), 0), address, held) }) {
        Some(view) => errno(ask(&view), EACCES),
        // SAFETY: by the caller's promise.
        None => unsafe { on_other(sock, false, hook) },
    }
}

/// A call on a socket that is neither TCP nor UDP.
///
/// # Safety
///
/// The socket is that of a hook that is running.
unsafe fn on_other(sock: *const bindings::socket, sends: bool, hook: &'static str) -> c_int {
    // SAFETY: by the caller's promise.
    let (Some(sock), is_unmediated) = (unsafe { (net::sock_of(sock), net::is_unmediated(sock)) })
    else {
        return 0;
    };
    errno(create::on_other(sock, is_unmediated, sends, hook), EACCES)
}

/// A message on a socket that is neither TCP nor UDP.
///
/// # Safety
///
/// The socket is that of `socket_sendmsg`, which is running.
unsafe fn on_other_message(sock: *const bindings::socket) -> c_int {
    const HOOK: &str = "socket_sendmsg";
    // On the rt flavour the socket's lock sleeps: unloading waits for a reader.
    // SAFETY: by the caller's promise.
    let own = unsafe { net::sock_of(sock) };
    ptrmap::read(|_| match (own, own.and_then(|own| own.unix_peer())) {
        (Some(own), Some(peer)) => errno(
            unix::check_send_on_connection(own, peer.sock(), HOOK),
            EACCES,
        ),
        (own, _) => {
            // SAFETY: by the caller's promise.
            let answer = unsafe { on_other(sock, true, HOOK) };
            if let (Some(own), 0) = (own, answer) {
                create::sends_other(own);
            }
            answer
        }
    })
}

/// No address.
const NOWHERE: (*const bindings::sockaddr, c_int) = (null(), 0);

/// May the process receive through a socket? `errors`: what it is told of it, and not what has come.
///
/// # Safety
///
/// The socket is that of a hook that is running.
unsafe fn on_receive(sock: *const bindings::socket, hook: &'static str, errors: bool) -> c_int {
    let mut ended = false;
    let ask = |view: &SockView<'_>| calls::receive(view, hook).map(|is_ended| ended = is_ended);
    // SAFETY: by the caller's promise.
    let answer = unsafe { on_any_socket(sock, NOWHERE, hook, ask) };
    if ended && !errors {
        errors::connection_aborted().to_errno()
    } else {
        answer
    }
}

/// What a call or packet is asked by: a socket and who acts.
///
/// # Safety
///
/// The socket is that of a hook that is running, the task the one that runs, and the RCU read lock is
/// held until the hook is through with the values.
#[inline(always)]
pub(super) unsafe fn call<'a>(
    sk: *const bindings::sock,
    task: *const bindings::task_struct,
) -> (SockRef<'a>, TaskRef<'a>, Held<'a>) {
    // SAFETY: by the caller's promise.
    unsafe {
        (
            SockRef::from_raw(sk),
            TaskRef::from_raw(task),
            Held::assume(),
        )
    }
}

entries! {
    fn dsm_hook_socket_setsockopt(
        sock: *mut bindings::socket,
        level: c_int,
        optname: c_int,
    ) -> c_int {
        // SAFETY: the hook's argument.
        if unsafe { net::is_ping(sock) } {
            return errno(option::set_bare(level, optname), EPERM);
        }
        if let interface @ Some(_) = Interface::of_socket_option(level, optname) {
            return on_interface(interface, "socket_setsockopt");
        }
        if option::maps_ring(level, optname) {
            // SAFETY: the hook's argument.
            return unsafe { on_other(sock, false, "socket_setsockopt") };
        }
        // SAFETY: the hook's arguments.
        unsafe {
            on_socket(sock, NOWHERE, EPERM, |view| {
                option::set(view, level, optname)
            })
        }
    }

    fn dsm_on_getsockopt(
        sock: *mut bindings::socket,
        level: c_int,
        optname: c_int,
    ) -> c_int {
        if option::receives(level, optname) {
            // SAFETY: the hook's argument.
            return unsafe { on_receive(sock, "socket_getsockopt", false) };
        }
        // SAFETY: the hook's arguments.
        unsafe {
            on_socket(sock, NOWHERE, errors::no_such_option(), |view| {
                option::get(view, level, optname)
            })
        }
    }

    fn dsm_hook_socket_bind(
        sock: *mut bindings::socket,
        address: *mut bindings::sockaddr,
        len: c_int,
    ) -> c_int {
        // SAFETY: the hook's arguments; the address is the kernel's copy.
        unsafe { on_any_socket(sock, (address, len), "socket_bind", calls::bind) }
    }

    fn dsm_on_connect(
        sock: *mut bindings::socket,
        address: *mut bindings::sockaddr,
        len: c_int,
    ) -> c_int {
        // SAFETY: the hook's arguments; the address is the kernel's copy.
        unsafe { on_any_socket(sock, (address, len), "socket_connect", calls::connect) }
    }

    fn dsm_hook_socket_listen(sock: *mut bindings::socket, _backlog: c_int) -> c_int {
        // SAFETY: the hook's arguments.
        unsafe { on_any_socket(sock, NOWHERE, "socket_listen", calls::listen) }
    }

    fn dsm_on_accept(sock: *mut bindings::socket) -> c_int {
        // SAFETY: the hook's arguments.
        unsafe { on_any_socket(sock, NOWHERE, "socket_accept", calls::accept) }
    }

    fn dsm_known_connect(sk: *const bindings::sock, task: *const bindings::task_struct, stream: bool, high: u64, low: u64) -> bool {
        // SAFETY: the call's socket and the running task; the shim holds the RCU read lock.
        let (sock, task, held) = unsafe { call(sk, task) };
        known_calls::may_connect(sock, stream, task, Address(high, low), &held)
    }

    fn dsm_known_accept(sk: *const bindings::sock, task: *const bindings::task_struct, port: u16) -> bool {
        // SAFETY: as above.
        let (sock, task, held) = unsafe { call(sk, task) };
        known_calls::may_accept(sock, task, port, &held)
    }

    fn dsm_known_stream(sk: *const bindings::sock, task: *const bindings::task_struct, port: u16) -> bool {
        // SAFETY: as above.
        let (sock, task, held) = unsafe { call(sk, task) };
        known_calls::may_stream(sock, task, port, &held)
    }

    fn dsm_known_datagram(sk: *const bindings::sock, task: *const bindings::task_struct, port: u16, dport: u16, high: u64, low: u64) -> bool {
        // SAFETY: as above.
        let (sock, task, held) = unsafe { call(sk, task) };
        known_calls::may_send(sock, task, port, (Address(high, low), dport), &held)
    }

    fn dsm_known_local(sk: *const bindings::sock, task: *const bindings::task_struct, peer: *const bindings::sock) -> bool {
        // SAFETY: as above.
        let (sock, task, held) = unsafe { call(sk, task) };
        unix::is_send_cached(sock, peer as usize, task, &held)
    }

    fn dsm_known_receiver(sk: *const bindings::sock, task: *const bindings::task_struct, port: u16) -> bool {
        // SAFETY: as above.
        let (sock, task, held) = unsafe { call(sk, task) };
        known_calls::may_receive(sockets::peek_udp(sock, &held).map(|udp| &**udp), task, port, &held)
    }

    fn dsm_known_stream_receiver(sk: *const bindings::sock, task: *const bindings::task_struct, port: u16) -> bool {
        // SAFETY: as above.
        let (sock, task, held) = unsafe { call(sk, task) };
        known_calls::may_receive(sockets::peek_tcp(sock, &held).map(|tcp| &**tcp), task, port, &held)
    }

    fn dsm_known_sctp(sk: *const bindings::sock, task: *const bindings::task_struct) -> bool {
        // SAFETY: as above.
        let (sock, task, held) = unsafe { call(sk, task) };
        known_calls::may_use_sctp(sock, task, &held)
    }

    fn dsm_on_sendmsg(
        sock: *mut bindings::socket,
        msg: *mut bindings::msghdr,
        size: c_int,
    ) -> c_int {
        // SAFETY: the hook's arguments; the message's address is the kernel's copy.
        match ptrmap::read(|held| unsafe { SockView::from_raw(sock, (msg, size), NOWHERE, held) }) {
            Some(view) => errno(calls::send(&view), EACCES),
            // SAFETY: the hook's argument.
            None => unsafe { on_other_message(sock) },
        }
    }

    fn dsm_on_recvmsg(sock: *const bindings::socket, errors: bool) -> c_int {
        // SAFETY: the hook's argument.
        unsafe { on_receive(sock, "socket_recvmsg", errors) }
    }

    fn dsm_on_errors(more: bool) -> c_int {
        match create::may_read_quotes(more) {
            Ok(true) => bindings::DSM_ERRORS_WHOLE as c_int,
            Ok(false) => bindings::DSM_ERRORS_BARE as c_int,
            Err(_) => EACCES.to_errno(),
        }
    }

    fn dsm_on_file_read(sock: *const bindings::socket) -> c_int {
        // SAFETY: the file holds its socket.
        unsafe { on_receive(sock, "file_permission", false) }
    }
}
