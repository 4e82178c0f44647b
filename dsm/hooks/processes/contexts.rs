// SPDX-License-Identifier: GPL-2.0

//! Records which processes use which ports, so that the manager can name the process behind
//! reported traffic even after that process has exited. Makes no access decision.

use crate::engine::counting::{Age, Seen};
use crate::engine::records::process;
use crate::engine::ScId;
use crate::state::records;
use crate::state::sockets::Socket;
use crate::sys::records::{self as sys, Identity};
use crate::sys::sync::ptrmap::Held;
use core::sync::atomic::Ordering;

/// The processes that have already been recorded for the manager's reports. The set keeps a process
/// from being recorded more than about once a minute.
static RECORDED: Seen<{ 1 << 11 }> = Seen::new();

/// Returns the values that tell the running process from all others, such as its PID and start
/// time, and a hash of those values and `zone`. Returns `None` if the kernel itself is acting.
#[inline(always)]
fn identify(zone: ScId) -> Option<(Identity, u64)> {
    let identity = sys::identity()?;
    Some((
        identity,
        records::hash(&[identity.pid_uid, identity.instance, zone.0.into()]),
    ))
}

/// Whether the running process has been recorded for the manager's reports in the current recording
/// period (about a minute).
#[inline(always)]
pub(in crate::hooks) fn is_recorded(zone: ScId) -> bool {
    identify(zone).is_some_and(|(_, hash)| RECORDED.get(hash, records::period()).0 == Age::Current)
}

/// Records the running process's details for the manager's reports, about once a minute at most.
/// Must not be called from packet hooks, because reading the process's file paths may take locks.
pub(in crate::hooks) fn process(zone: ScId, held: &Held<'_>) {
    if let Some((identity, hash)) =
        identify(zone).filter(|(_, hash)| RECORDED.get(*hash, records::period()).0 != Age::Current)
    {
        if describe(identity, zone.0.into(), held) {
            RECORDED.set(hash, records::period(), false);
        }
    }
}

#[cold]
#[inline(never)] // Keeps the process record out of the caller's stack frame.
fn describe(identity: Identity, scid: u64, held: &Held<'_>) -> bool {
    let mut words = [0; process::WORDS];
    let [first, second, ..] = &mut words;
    (*first, *second) = (identity.pid_uid, scid);
    sys::describe_process(&mut words);
    records::add_process(&words, held)
}

/// Records for the manager's traffic reports that the running process uses a socket's port. Returns
/// false outside process context, or if this use was already recorded in the current recording
/// period (about a minute). Any context.
#[inline]
pub(in crate::hooks) fn uses_port(
    socket: &Socket,
    protocol: u8,
    port: u16,
    held: &Held<'_>,
) -> bool {
    let pid = sys::pid();
    let is_new = pid != 0 && socket.recorded_user.load(Ordering::Relaxed) != user(pid, port);
    if is_new && records::add_port(pid, protocol, port, held) {
        socket
            .recorded_user
            .store(user(pid, port), Ordering::Relaxed);
    }
    is_new
}

/// Whether the running process is the latest user of this socket that was recorded for the
/// manager's reports, and that record is from the current recording period (about a minute).
#[inline(always)]
pub(in crate::hooks) fn is_user(socket: &Socket) -> bool {
    socket.recorded_user.load(Ordering::Relaxed) & !0xFFFF_0000 == user(sys::pid(), 0)
}

/// Stores in the socket's state that the running process uses the socket, which has no port yet.
/// The caller must ensure that [`process()`] has already recorded this process for the manager's
/// reports.
#[inline(always)]
pub(in crate::hooks) fn set_user(socket: &Socket) {
    socket
        .recorded_user
        .store(user(sys::pid(), 0), Ordering::Relaxed);
}

#[inline(always)]
fn user(pid: u32, port: u16) -> u64 {
    u64::from(pid) << 32 | u64::from(port) << 16 | u64::from(records::period())
}
