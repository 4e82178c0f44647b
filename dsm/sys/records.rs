// SPDX-License-Identifier: GPL-2.0

//! What the records need of the kernel: the running process, a socket's ends, and the packets that reach no socket.

use super::bindings;
use super::net::HeldSock;
use super::sync::ptrmap::Object;
use crate::engine::records::process;
use kernel::{alloc::KVVec, prelude::*};

/// The running process' id; 0 where the kernel itself acts. Any context.
#[inline(always)]
pub(crate) fn pid() -> u32 {
    // SAFETY: any context.
    unsafe { bindings::dsm_acting_pid() }
}

/// What tells a process from others, and from itself before an `execve`.
#[derive(Clone, Copy)]
pub(crate) struct Identity {
    /// `pid << 32 | real uid`.
    pub(crate) pid_uid: u64,
    /// Depends on when it started, and on how often it has executed a program.
    pub(crate) instance: u64,
}

/// That of the running process; `None` where the kernel itself acts. Any context.
#[inline(always)]
pub(crate) fn identity() -> Option<Identity> {
    let mut instance = 0;
    // SAFETY: any context; the pointer is valid for the call.
    let pid_uid = unsafe { bindings::dsm_acting_process(&mut instance) };
    (pid_uid != 0).then_some(Identity { pid_uid, instance })
}

/// Writes the running process' texts into a record that has zeros there. Does not sleep.
pub(crate) fn describe_process(words: &mut [u64; process::WORDS]) {
    const TEXT: usize = bindings::DSM_PROCESS_TEXT as usize / 8;
    const {
        assert!(process::COMM.end - process::COMM.start == bindings::DSM_COMM_LEN as usize / 8);
        assert!(
            process::PROGRAM.start == process::COMM.end
                && process::PROGRAM.end == process::CGROUP.start
        );
        assert!(
            process::CGROUP.start - process::PROGRAM.start == TEXT
                && process::WORDS - process::CGROUP.start == TEXT
        );
    }
    // SAFETY: from `COMM.start` on, the record has the layout and the size of the C struct, as asserted above.
    unsafe { bindings::dsm_describe_process(words.as_mut_ptr().add(process::COMM.start).cast()) };
}

/// The ends and the state of a socket of the socket table.
pub(crate) fn describe_socket(socket: &Object<'_>) -> bindings::dsm_socket_info {
    let mut info = bindings::dsm_socket_info::default();
    // SAFETY: an object of the socket table is a TCP or UDP socket, and by its type's promise not freed.
    unsafe { bindings::dsm_describe_socket(socket.key() as *const bindings::sock, &mut info) };
    info
}

/// Describes the addresses and associations of an SCTP socket. Each sleep while a process has the socket locked costs one
/// of `sleeps`; without any, its associations are left out.
pub(crate) fn describe_sctp(
    sock: &HeldSock,
    sleeps: &mut u32,
) -> Result<KVVec<bindings::dsm_socket_info>> {
    let (mut rows, mut room) = (KVVec::new(), 4);
    if !sock.sock().is_sctp() {
        return Err(EINVAL);
    }
    loop {
        rows.resize(room as usize, Default::default(), GFP_KERNEL)?;
        let sk = sock.as_raw().cast_mut();
        // SAFETY: a reference is held on an SCTP socket, and `rows` has `room` elements, which is not 0.
        let count = unsafe { bindings::dsm_sctp_describe(sk, rows.as_mut_ptr(), room, sleeps) };
        if count <= room {
            rows.truncate(count as usize);
            return Ok(rows);
        }
        // It at least doubles, which ends the loop.
        room = count.checked_mul(2).ok_or(ENOMEM)?;
    }
}

/// The bytes of records, in the machine's order.
pub(crate) fn as_bytes(words: &[u64]) -> &[u8] {
    // SAFETY: the same memory, borrowed for the same time. Integers have no padding, and bytes need no alignment.
    unsafe { core::slice::from_raw_parts(words.as_ptr().cast(), size_of_val(words)) }
}

guard! {
    /// While it lives, `dsm_on_unanswered` is called for dropped packets. It needs the node map.
    DropWatch: dsm_drops_watch, dsm_drops_unwatch
}
