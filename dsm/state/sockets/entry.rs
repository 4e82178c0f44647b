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

/// A frequent socket call whose permission the socket's entry caches.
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
    /// The owner's cached permissions: one bit for each allowed [`Use`], with the generation and
    /// local port for which they hold.
    uses: AtomicU64,
    /// The zones that last sent and last received on the socket; `ScId::KERNEL` if none has.
    pub(super) users: [AtomicU32; 2],
    /// The process, port and period that were last recorded as using the socket.
    pub(crate) recorded_user: AtomicU64,
    /// The last period in which the socket's connection got a flow record.
    recorded: AtomicU16,
    /// If the socket belongs to a proxy, the port of the server behind it; otherwise 0.
    pub(super) proxied: AtomicU16,
    /// The IP versions for which label space has been requested, whether or not that succeeded.
    pub(super) reserved: AtomicU8,
    /// Whether a sweep may take a reference on the socket. False while the kernel is still cloning
    /// it.
    pub(super) live: AtomicBool,
    /// The number of the last sweep that visited the socket.
    pub(super) swept: AtomicU8,
}

/// The entry of a TCP or MPTCP socket.
pub(crate) struct Tcp {
    pub(super) socket: Socket,
    /// The state of the socket's TCP connection.
    pub(crate) connection: Connection,
}

/// The entry of a UDP socket.
pub(crate) struct Udp {
    pub(super) socket: Socket,
    /// A unique ID that no other socket has had.
    pub(in crate::state) id: u64,
    /// The socket's kernel address.
    pub(in crate::state) key: usize,
    /// Whether the socket may have sent to a multicast or broadcast group.
    pub(in crate::state) has_groups: AtomicBool,
    /// Whether the socket may have flows in the shared flow table.
    pub(in crate::state) has_further: AtomicBool,
    /// The host-name pattern that allowed the socket's first flow.
    pub(super) host: AtomicU32,
    /// The flow with the socket's first peer, which for most clients is the only one. It is never
    /// evicted.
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

    /// Resets the connection state and the cached permissions, because the socket is about to
    /// connect or to listen.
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
            host: AtomicU32::new(0),
            first: Flow::default(),
        }
    }

    /// Returns the host-name pattern that allowed the flow with a peer. Only the socket's first
    /// flow remembers one.
    pub(crate) fn host(&self, peer: Endpoint) -> HostId {
        if self.first.state.is_with(peer) {
            HostId::new(self.host.load(Relaxed))
        } else {
            HostId::NONE
        }
    }

    /// Remembers the host-name pattern that allows the flow with a peer, if that is the socket's
    /// first flow.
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
            reserved: AtomicU8::new(0),
            live: AtomicBool::new(true),
            swept: AtomicU8::new(0),
        }
    }

    /// Returns the initial state for a socket cloned from this listener. It inherits the
    /// reservation flags, because IPv6 copies the listener's label space to the clone.
    #[inline(always)]
    pub(super) fn for_clone(&self) -> Self {
        Self {
            proxied: AtomicU16::new(self.proxied.load(Relaxed)),
            reserved: AtomicU8::new(self.reserved.load(Relaxed)),
            live: AtomicBool::new(false),
            ..Self::new(self.creator())
        }
    }

    /// Marks a cloned socket as complete, so that sweeps may visit it.
    pub(crate) fn set_live(&self) {
        self.live.store(true, Release);
    }

    pub(super) fn is_live(&self) -> bool {
        self.live.load(Acquire)
    }

    /// Returns the zone that owns the socket for the policy, which may count the kernel's sockets
    /// as the default zone's.
    #[inline(always)]
    pub(crate) fn owner(&self) -> ScId {
        match self.creator() {
            ScId::KERNEL if policy::kernel_as_default() => ScId::DEFAULT,
            owner => owner,
        }
    }

    /// Returns the ScID that created the socket, or to which it was later given.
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

    /// Marks the socket as a proxy for a server on `port`, so that rules match that port instead of
    /// its own. Accepted connections inherit this.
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

    /// Whether `subject` owns the socket and has this use cached as allowed, for this generation
    /// and local port.
    #[inline(always)]
    pub(crate) fn may(&self, subject: ScId, what: Use, generation: u64, port: u16) -> bool {
        self.uses.load(Relaxed) & (!7 | what as u64) == use_stamp(generation, port) | what as u64
            && subject == self.creator()
    }

    /// Records the zone that uses the socket, for revocation. Caches the permission only for the
    /// owner; other zones are checked on every call.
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

    /// Returns the zone that sends a datagram on this socket; see [`Borrowers::sending_zone`].
    #[inline(always)]
    pub(crate) fn sending_zone(
        &self,
        running: impl FnOnce() -> ScId,
        may: impl FnOnce(ScId) -> bool,
    ) -> Option<ScId> {
        self.borrowers.sending_zone(self.creator(), running, may)
    }

    /// Whether the socket's connection has a flow record in this period.
    #[inline(always)]
    pub(crate) fn is_recorded(&self) -> bool {
        self.recorded.load(Relaxed) == records::period()
    }

    /// Whether this packet must record the connection: it has no flow record in this period, and
    /// `is_recorder` agrees. If so, marks it as recorded.
    #[inline(always)]
    pub(crate) fn is_due(&self, is_recorder: impl FnOnce() -> bool) -> bool {
        let is_due = !self.is_recorded() && is_recorder();
        if is_due {
            self.recorded.store(records::period(), Relaxed);
        }
        is_due
    }

    /// Whether the caller must reserve label space for this IP version. Returns true only once,
    /// until the space is released.
    pub(crate) fn to_reserve(&self, family: Family) -> bool {
        let bit = family as u8;
        self.reserved.load(Relaxed) & bit == 0 && self.reserved.fetch_or(bit, Relaxed) & bit == 0
    }

    /// Whether the socket may have label space reserved.
    #[inline(always)]
    pub(crate) fn may_hold_room(&self) -> bool {
        self.reserved.load(Relaxed) != 0
    }

    /// Whether the caller must release the socket's label space. Returns true only once for each
    /// reservation.
    pub(crate) fn to_unreserve(&self) -> bool {
        self.reserved.swap(0, Relaxed) != 0
    }
}
