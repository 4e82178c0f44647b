// SPDX-License-Identifier: GPL-2.0

//! Records which processes use which ports, so that the manager can name them after they have exited. Decides nothing.

use crate::engine::counting::{Age, Seen};
use crate::engine::records::process;
use crate::state::sockets::Socket;
use crate::state::{records, tasks};
use crate::sys::records::{self as sys, Identity};
use crate::sys::sync::ptrmap::Held;

/// The processes that have been recorded.
static RECORDED: Seen<{ 1 << 11 }> = Seen::new();

/// Records the running process, once in a period. Not for the packet path: reading its paths may take locks.
pub(super) fn process(held: &Held<'_>) {
    let Some(identity) = sys::identity() else {
        return;
    };
    let scid = u64::from(tasks::current(held).0);
    let hash = records::hash(&[identity.pid_uid, identity.instance, scid]);
    let period = records::period();
    if RECORDED.get(hash, period).0 != Age::Current && describe(identity, scid, held) {
        RECORDED.set(hash, period, false);
    }
}

#[cold]
#[inline(never)] // The record takes room on the stack.
fn describe(identity: Identity, scid: u64, held: &Held<'_>) -> bool {
    let mut words = [0; process::WORDS];
    let [first, second, ..] = &mut words;
    (*first, *second) = (identity.pid_uid, scid);
    sys::describe_process(&mut words);
    records::add_process(&words, held)
}

/// Records that the running process, if one runs, uses a socket's port. Returns false if that was recorded in this period
/// already. Any context.
#[inline]
pub(super) fn uses_port(socket: &Socket, protocol: u8, port: u16, held: &Held<'_>) -> bool {
    let pid = sys::pid();
    let word = u64::from(pid) << 32 | u64::from(port) << 16 | u64::from(records::period());
    let is_new = pid != 0 && socket.user() != word;
    if is_new && records::add_port(pid, protocol, port, held) {
        socket.set_user(word);
    }
    is_new
}
