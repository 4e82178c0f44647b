// SPDX-License-Identifier: GPL-2.0

//! What the audit needs of the kernel: rate limits, time and the current process.
//! Any context but NMI.

use super::bindings;
use crate::engine::{AuditClass, Peer, Phase, Reason, ScId, SnId};
use core::net::IpAddr;

/// Something that was, or in permissive mode would have been, refused.
pub(crate) struct Denial<'a> {
    /// Whether it was.
    pub(crate) enforced: bool,
    /// Why.
    pub(crate) reason: Reason,
    /// The class of the permission.
    pub(crate) class: AuditClass,
    /// Name of the permission that was asked for.
    pub(crate) permission: &'a str,
    /// Who acts: the process, or the sender of the packet.
    pub(crate) source: Peer,
    /// On what: the socket, the receiver, or the binary.
    pub(crate) target: Peer,
    /// IP protocol number, 0 if it is about no packet or socket.
    pub(crate) protocol: u8,
    /// Source address, unspecified if there is none.
    pub(crate) saddr: IpAddr,
    /// Destination address, likewise.
    pub(crate) daddr: IpAddr,
    /// Source port.
    pub(crate) sport: u16,
    /// Destination port.
    pub(crate) dport: u16,
    /// The process; 0 if it is not known, as in softirq.
    pub(crate) pid: u32,
    /// Its name.
    pub(crate) comm: Comm,
    /// Rule that decided, 0 if none did.
    pub(crate) rule: u32,
    /// Hook that asked.
    pub(crate) hook: &'a str,
    /// Name of the AF_UNIX socket or the file; empty if it is about none.
    pub(crate) path: &'a [u8],
    /// Number of the system call that needed a part of the machine; 0 if none did.
    pub(crate) call: u32,
    /// Whether those who listen can be told: it wakes them, and may signal a process group.
    pub(crate) heard: bool,
}

/// By what it was decided.
#[derive(Clone, Copy)]
pub(crate) struct By {
    /// Version of the policy in force, 0 if there is none.
    pub(crate) version: u64,
    /// Phase of the node's life.
    pub(crate) phase: Phase,
}

/// Where a denial is told.
#[derive(Clone, Copy)]
#[repr(u32)]
pub(crate) enum Channel {
    /// The kernel log.
    Log = bindings::DSM_AUDIT_LOG,
    /// The netlink group.
    Event = bindings::DSM_AUDIT_EVENT,
}

/// Whose budget a denial is told from.
#[derive(Clone, Copy)]
pub(crate) enum Origin {
    /// That of a ScID's processes on this node.
    Own(ScId),
    /// That of all who send packets and prove nothing.
    Strangers,
    /// That of a node whose label was proven.
    Node(SnId),
}

/// Name of a process, zero-padded.
pub(crate) type Comm = [u8; bindings::DSM_COMM_LEN as usize];

/// Sets up the rate limits. For the module's init, before anything is denied.
pub(crate) fn init() {
    // SAFETY: init is the only caller, and nothing asks yet.
    unsafe { bindings::dsm_audit_init() };
}

/// Whether one more denial of this kind, from there, is logged, and whether it is sent. It
/// [holds](hold) the denial for each channel that suppresses it. The first denial of an access has
/// a further budget of events.
#[inline(always)]
pub(crate) fn admit(
    origin: Origin,
    kind: u32,
    [may_log, may_send]: [bool; 2],
    is_first: bool,
) -> (bool, bool) {
    let (origin, scid) = match origin {
        Origin::Own(scid) => (bindings::DSM_AUDIT_OWN, scid.0),
        Origin::Strangers => (u32::MAX, 0),
        Origin::Node(snid) => (snid.get(), 0),
    };
    // SAFETY: any context but NMI.
    let outcome =
        unsafe { bindings::dsm_audit_admit(origin, scid, kind, may_log, may_send, is_first) };
    let has = |flag: u32| outcome & flag != 0;
    (
        has(bindings::DSM_AUDIT_IS_LOGGED),
        has(bindings::DSM_AUDIT_IS_SENT),
    )
}

/// Counts denials that a channel has left out, on this CPU.
pub(crate) fn hold(channel: Channel, count: u64) {
    // SAFETY: any context.
    unsafe { bindings::dsm_audit_hold(channel as u32, count) };
}

/// Their sum over all CPUs.
pub(crate) fn held(channel: Channel) -> u64 {
    // SAFETY: any context.
    unsafe { bindings::dsm_audit_held(channel as u32) }
}

/// Id and name of the current process.
pub(crate) fn current() -> (u32, Comm) {
    let mut comm = Comm::default();
    // SAFETY: `comm` holds DSM_COMM_LEN bytes.
    let pid = unsafe { bindings::dsm_audit_current(comm.as_mut_ptr()) };
    (pid, comm)
}

/// The time, in nanoseconds.
pub(crate) fn now() -> u64 {
    // SAFETY: any context.
    unsafe { bindings::dsm_audit_now() }
}
