// SPDX-License-Identifier: GPL-2.0

//! The state that the module keeps for each TCP and UDP socket.

use super::flow::Flow;
use super::owner::Borrowers;
use crate::engine::flow::tcp::{Connection, Role};
use crate::engine::flow::udp::Endpoint;
use crate::engine::host::HostId;
use crate::engine::ScId;
use crate::state::{policy, records};
use crate::sys::net::Family;
use crate::sys::sockets::next_id;
use core::ops::Deref;
use core::sync::atomic::{
    AtomicBool, AtomicU16, AtomicU32, AtomicU64, AtomicU8, Ordering::Acquire, Ordering::Relaxed,
    Ordering::Release,
};

/// A frequent socket operation, for which the module caches per socket that the policy allows it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    /// Sending on the socket.
    Send = 1,
    /// Receiving on the socket.
    Receive = 2,
    /// Accepting a connection on the socket.
    Accept = 4,
}

/// The state that TCP and UDP sockets have in common.
pub(crate) struct Socket {
    owner: AtomicU32,
    pub(super) borrowers: Borrowers,
    /// Caches which operations the owning zone may perform on the socket, with one bit for each
    /// allowed [`Use`]. It also holds the local port and the value of `state::generation()` at the
    /// time of the check, and is valid only while both stay the same.
    uses: AtomicU64,
    /// The zones that last sent and last received on the socket; `ScId::KERNEL` if none has.
    pub(super) users: [AtomicU32; 2],
    /// Which process was last reported to the manager as using the socket: its PID, the local port
    /// and the minute of the report. This avoids reporting the same process on every system call.
    pub(crate) recorded_user: AtomicU64,
    /// The minute in which the socket's connection was last recorded for the manager, as a value of
    /// [`records::period`]. An active connection is recorded once a minute.
    recorded: AtomicU16,
    /// If the socket belongs to a proxy, the port of the server that the proxy forwards to, which
    /// rules then match instead of the socket's own port; otherwise 0.
    pub(super) proxied: AtomicU16,
    /// One bit each for IPv4 and IPv6. A bit is set once the module has tried to make the socket
    /// leave room for a label in its packets' headers, even if that failed. It is this wide so that
    /// the struct has no padding, or a new entry would be built on the stack and then copied.
    pub(super) reserved: AtomicU16,
    /// Whether code that iterates over all sockets may take a reference on this one. False while
    /// the kernel is still cloning the socket, because its reference count is not valid yet.
    pub(super) live: AtomicBool,
    /// The number of the last iteration over all sockets that visited this one, so that no
    /// iteration visits it twice.
    pub(super) swept: AtomicU8,
}

/// The state that the module keeps for a TCP or MPTCP socket.
pub(crate) struct Tcp {
    pub(super) socket: Socket,
    /// The state of the socket's TCP connection.
    pub(crate) connection: Connection,
}

/// The state that the module keeps for a UDP socket.
pub(crate) struct Udp {
    pub(super) socket: Socket,
    /// A unique ID that no other socket has had. Unlike the socket's address it is never reused, so
    /// the UDP flow table identifies the socket by it.
    pub(in crate::state) id: u64,
    /// The socket's kernel address.
    pub(in crate::state) key: usize,
    /// Whether the socket may have sent to a multicast or broadcast group.
    pub(in crate::state) has_groups: AtomicBool,
    /// Whether the socket may have entries in the shared UDP flow table, which stores every peer of
    /// a socket except the first.
    pub(in crate::state) has_further: AtomicBool,
    /// Whether a process has read the path's MTU from the socket.
    pub(super) has_read_mtu: AtomicBool,
    /// If a rule allowed traffic with the socket's first peer by host name, the ID of that name's
    /// pattern in the policy, such as `*.example.com`.
    pub(super) host: AtomicU32,
    /// The state of the socket's traffic with its first peer, which for most clients is the only
    /// peer. Unlike entries in the shared UDP flow table, it is never evicted.
    pub(crate) first: Flow,
}

impl Tcp {
    #[inline(always)]
    pub(super) fn new(socket: Socket) -> Self {
        Self {
            socket,
            connection: Connection::default(),
        }
    }

    /// Resets the socket's TCP connection state and its cached permissions to send, receive and
    /// accept, because the socket is about to connect or to listen.
    #[inline(always)]
    pub(crate) fn begin(&self, role: Role) {
        self.connection.begin(role);
        self.forget_uses();
    }
}

impl Udp {
    #[inline(always)]
    pub(super) fn new(socket: Socket, key: usize) -> Self {
        let (has_groups, has_further) = (AtomicBool::new(false), AtomicBool::new(false));
        Self {
            socket,
            id: next_id(),
            key,
            has_groups,
            has_further,
            has_read_mtu: AtomicBool::new(false),
            host: AtomicU32::new(0),
            first: Flow::default(),
        }
    }

    /// Whether a process has read the path's MTU from the socket.
    pub(crate) fn has_read_mtu(&self) -> bool {
        self.has_read_mtu.load(Relaxed)
    }

    /// Records that a process reads the path's MTU from the socket.
    pub(crate) fn record_mtu_read(&self) {
        self.has_read_mtu.store(true, Relaxed);
    }

    /// Returns the ID of the host-name pattern, such as `*.example.com`, by which the policy
    /// allowed this socket's traffic with `peer`. It is stored only for the first peer that the
    /// socket talked to; for any other, the result is `HostId::NONE`.
    pub(crate) fn host(&self, peer: Endpoint) -> HostId {
        if self.first.state.is_with(peer) {
            HostId::new(self.host.load(Relaxed))
        } else {
            HostId::NONE
        }
    }

    /// Stores the policy's host-name pattern that allows this socket's traffic with a peer. Does
    /// nothing unless the peer is the socket's first.
    pub(crate) fn set_host(&self, peer: Endpoint, host: HostId) {
        if self.first.state.is_with(peer) {
            self.host.store(host.get(), Relaxed);
        }
    }
}

impl Deref for Tcp {
    type Target = Socket;

    #[inline(always)]
    fn deref(&self) -> &Socket {
        &self.socket
    }
}

impl Deref for Udp {
    type Target = Socket;

    #[inline(always)]
    fn deref(&self) -> &Socket {
        &self.socket
    }
}

#[inline(always)]
fn use_stamp(generation: u64, port: u16) -> u64 {
    (generation << 16 | u64::from(port)) << 3
}

impl Socket {
    #[inline(always)]
    pub(super) fn new(owner: ScId) -> Self {
        Self {
            owner: AtomicU32::new(owner.0),
            borrowers: Borrowers::none(),
            uses: AtomicU64::new(0),
            users: [const { AtomicU32::new(ScId::KERNEL.0) }; 2],
            recorded_user: AtomicU64::new(0),
            recorded: AtomicU16::new(records::period()),
            proxied: AtomicU16::new(0),
            reserved: AtomicU16::new(0),
            live: AtomicBool::new(true),
            swept: AtomicU8::new(0),
        }
    }

    /// Returns the initial state for a socket that the kernel clones from this listener for a new
    /// connection. The clone counts as having room for a label in its packets if the listener does,
    /// because IPv6 copies the listener's space for options to the clone.
    #[inline(always)]
    pub(super) fn for_clone(&self) -> Self {
        Self {
            proxied: AtomicU16::new(self.proxied.load(Relaxed)),
            reserved: AtomicU16::new(self.reserved.load(Relaxed)),
            live: AtomicBool::new(false),
            ..Self::new(self.creator())
        }
    }

    /// Marks a cloned socket as fully initialized, so that code that iterates over all sockets may
    /// take a reference on it.
    pub(crate) fn set_live(&self) {
        self.live.store(true, Release);
    }

    pub(super) fn is_live(&self) -> bool {
        self.live.load(Acquire)
    }

    /// Returns the zone that the policy treats as the socket's owner. A socket of the kernel counts
    /// as the default zone's if the policy says so.
    #[inline(always)]
    pub(crate) fn owner(&self) -> ScId {
        match self.creator() {
            ScId::KERNEL if policy::kernel_as_default() => ScId::DEFAULT,
            owner => owner,
        }
    }

    /// Returns the ID of the zone that created the socket, or to which the socket was later
    /// transferred.
    #[inline(always)]
    pub(crate) fn creator(&self) -> ScId {
        ScId(self.owner.load(Relaxed))
    }

    /// Whether the kernel created the socket for its own use, as for an NFS mount.
    #[inline(always)]
    pub(crate) fn is_kernel(&self) -> bool {
        self.creator() == ScId::KERNEL
    }

    /// Makes another zone the socket's owner.
    pub(crate) fn give_to(&self, owner: ScId) {
        self.owner.store(owner.0, Relaxed);
    }

    /// Marks the socket as a proxy for a server on `port`, so that policy rules match `port`
    /// instead of the socket's local port. Accepted connections inherit the setting.
    pub(crate) fn set_proxied_port(&self, port: u16) {
        self.proxied.store(port, Relaxed);
    }

    /// Returns the port that rules match for this socket: the proxied server's if there is one, and
    /// otherwise `port`.
    #[inline(always)]
    pub(crate) fn ruled_port(&self, port: u16) -> u16 {
        match self.proxied.load(Relaxed) {
            0 => port,
            proxied => proxied,
        }
    }

    /// Whether the zone `subject` owns the socket and has a cached permission for the operation
    /// `what`. The permission counts only if it was cached with the same local `port` and the same
    /// `generation`, a counter that increases whenever cached decisions are invalidated.
    #[inline(always)]
    pub(crate) fn may(&self, subject: ScId, what: Use, generation: u64, port: u16) -> bool {
        self.uses.load(Relaxed) & (!7 | what as u64) == use_stamp(generation, port) | what as u64
            && subject == self.creator()
    }

    /// Records that the zone `subject` was allowed an operation on the socket, so that a later
    /// policy change can recheck the last sender and receiver. Caches the permission only if
    /// `subject` owns the socket; other zones are checked on every call.
    #[inline(always)]
    pub(crate) fn allow(&self, subject: ScId, what: Use, generation: u64, port: u16) {
        if let Some(user) = self.users.get(what as usize - 1) {
            user.store(subject.0, Relaxed);
        }
        let (uses, stamp) = (self.uses.load(Relaxed), use_stamp(generation, port));
        let others = if uses & !7 == stamp {
            uses & !(what as u64)
        } else {
            stamp
        };
        self.uses.store(
            others
                | if subject == self.creator() {
                    what as u64
                } else {
                    0
                },
            Relaxed,
        );
    }

    /// Clears the owner's cached permissions on the socket.
    pub(crate) fn forget_uses(&self) {
        self.uses.store(0, Relaxed);
    }

    /// Returns the zones that last sent and last received on the socket; `ScId::KERNEL` if none
    /// has.
    pub(crate) fn users(&self) -> [ScId; 2] {
        self.users.each_ref().map(|user| ScId(user.load(Relaxed)))
    }

    /// Records that a zone has been allowed to send on the socket, and is about to.
    #[inline(always)]
    pub(crate) fn sends_for(&self, subject: ScId) {
        self.borrowers.note(self.creator(), subject);
    }

    /// Whether a zone other than the owner has ever been allowed to send on the socket.
    #[inline(always)]
    pub(crate) fn is_lent(&self) -> bool {
        !self.borrowers.is_empty()
    }

    /// Returns the zone that sends a datagram on this socket, which can differ from the owner if
    /// zones share the socket; `None` if unknown. [`Borrowers::sending_zone`] has the details.
    #[inline(always)]
    pub(crate) fn sending_zone(
        &self,
        running: impl FnOnce() -> ScId,
        may: impl FnOnce(ScId) -> bool,
    ) -> Option<ScId> {
        self.borrowers.sending_zone(self.creator(), running, may)
    }

    /// Whether the socket's connection has already been recorded for the manager in the current
    /// one-minute recording period.
    #[inline(always)]
    pub(crate) fn is_recorded(&self) -> bool {
        self.recorded.load(Relaxed) == records::period()
    }

    /// Whether the caller must record the socket's connection for the manager now. Returns true,
    /// and marks the connection as recorded, if it has no record in the current one-minute period
    /// and `is_recorder` returns true.
    #[inline(always)]
    pub(crate) fn is_due(&self, is_recorder: impl FnOnce() -> bool) -> bool {
        let is_due = !self.is_recorded() && is_recorder();
        if is_due {
            self.recorded.store(records::period(), Relaxed);
        }
        is_due
    }

    /// Whether the caller must reserve room for a label in the socket's packets of this IP version.
    /// Returns true only once, until the reservation is released.
    pub(crate) fn to_reserve(&self, family: Family) -> bool {
        let bit = family as u16;
        self.reserved.load(Relaxed) & bit == 0 && self.reserved.fetch_or(bit, Relaxed) & bit == 0
    }

    /// Whether the module may have made the socket leave room for a label in its packets' headers.
    #[inline(always)]
    pub(crate) fn may_hold_room(&self) -> bool {
        self.reserved.load(Relaxed) != 0
    }

    /// Whether the caller must release the room that was reserved for a label in the socket's
    /// packets. Returns true only once for each reservation.
    pub(crate) fn to_unreserve(&self) -> bool {
        self.reserved.swap(0, Relaxed) != 0
    }
}
