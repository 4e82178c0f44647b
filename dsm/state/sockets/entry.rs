// SPDX-License-Identifier: GPL-2.0

//! The entries of TCP and UDP sockets.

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

/// A call that a socket gets again and again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    /// It sends.
    Send = 1,
    /// It receives.
    Receive = 2,
    /// It accepts a connection.
    Accept = 4,
}

/// What both kinds of entry have.
pub(crate) struct Socket {
    owner: AtomicU32,
    pub(super) borrowers: Borrowers,
    /// The generation and local port for which its owner has been allowed a [`Use`], and their bits.
    uses: AtomicU64,
    /// The zones that last sent and received; the kernel if none has.
    pub(super) users: [AtomicU32; 2],
    /// The process, port and period that were last recorded for it.
    pub(crate) recorded_user: AtomicU64,
    /// The last period in which its connection was recorded.
    recorded: AtomicU16,
    /// The server's port, if it is a proxy's socket for one; otherwise 0.
    pub(super) proxied: AtomicU16,
    /// The families that room for labels has been asked for, successfully or not.
    pub(super) reserved: AtomicU8,
    /// Whether a reference may be taken: not while a clone is being made.
    pub(super) live: AtomicBool,
    /// The last sweep that has visited it.
    pub(super) swept: AtomicU8,
}

/// The entry of a TCP or MPTCP socket.
pub(crate) struct Tcp {
    pub(super) socket: Socket,
    /// Its connection.
    pub(crate) connection: Connection,
}

/// The entry of a UDP socket.
pub(crate) struct Udp {
    pub(super) socket: Socket,
    /// No other socket has ever had it.
    pub(in crate::state) id: u64,
    /// The socket's address.
    pub(in crate::state) key: usize,
    /// Whether it may have sent to a group.
    pub(in crate::state) has_groups: AtomicBool,
    /// Whether it may have flows in the table.
    pub(in crate::state) has_further: AtomicBool,
    /// The pattern by which its first flow was allowed.
    pub(super) host: AtomicU32,
    /// The flow with its first peer, which is the only peer of most clients. Nothing evicts it.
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

    /// It is about to connect or to listen.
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

    /// The pattern by which its flow with a peer was allowed. Only the first flow has one.
    pub(crate) fn host(&self, peer: Endpoint) -> HostId {
        if self.first.state.is_with(peer) {
            HostId::new(self.host.load(Relaxed))
        } else {
            HostId::NONE
        }
    }

    /// Records that.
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

    /// What a listener's clone starts with. IPv6 hands the listener's room for labels down.
    #[inline(always)]
    pub(super) fn for_clone(&self) -> Self {
        Self {
            proxied: AtomicU16::new(self.proxied.load(Relaxed)),
            reserved: AtomicU8::new(self.reserved.load(Relaxed)),
            live: AtomicBool::new(false),
            ..Self::new(self.creator())
        }
    }

    /// A clone is complete.
    pub(crate) fn set_live(&self) {
        self.live.store(true, Release);
    }

    pub(super) fn is_live(&self) -> bool {
        self.live.load(Acquire)
    }

    /// The zone whose socket it is to the policy, which may count the kernel's as the default zone's.
    #[inline(always)]
    pub(crate) fn owner(&self) -> ScId {
        match self.creator() {
            ScId::KERNEL if policy::kernel_as_default() => ScId::DEFAULT,
            owner => owner,
        }
    }

    /// The ScID of the process that made it, or that it was given to.
    #[inline(always)]
    pub(crate) fn creator(&self) -> ScId {
        ScId(self.owner.load(Relaxed))
    }

    /// Whether the kernel made it for its own use, as for an NFS mount.
    #[inline(always)]
    pub(crate) fn is_kernel(&self) -> bool {
        self.creator() == ScId::KERNEL
    }

    /// Gives it to another zone.
    pub(crate) fn give_to(&self, owner: ScId) {
        self.owner.store(owner.0, Relaxed);
    }

    /// Makes it a proxy's socket for a server with this port, which rules then name. Its connections inherit that.
    pub(crate) fn set_proxied_port(&self, port: u16) {
        self.proxied.store(port, Relaxed);
    }

    /// The port that rules name for it, if it has this one.
    #[inline(always)]
    pub(crate) fn ruled_port(&self, port: u16) -> u16 {
        match self.proxied.load(Relaxed) {
            0 => port,
            proxied => proxied,
        }
    }

    /// Whether a zone is its owner, and has been allowed this use in a generation, on this local port.
    #[inline(always)]
    pub(crate) fn may(&self, subject: ScId, what: Use, generation: u64, port: u16) -> bool {
        self.uses.load(Relaxed) & (!7 | what as u64) == use_stamp(generation, port) | what as u64
            && subject == self.creator()
    }

    /// Records who uses it, for a revocation, and caches that the owner may. Another zone asks each time.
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

    /// Invalidates that cache.
    pub(crate) fn forget_uses(&self) {
        self.uses.store(0, Relaxed);
    }

    /// The zones that last sent and received through it; the kernel if none has.
    pub(crate) fn users(&self) -> [ScId; 2] {
        self.users.each_ref().map(|user| ScId(user.load(Relaxed)))
    }

    /// A process of a zone has been allowed to send through it, and is about to.
    #[inline(always)]
    pub(crate) fn sends_for(&self, subject: ScId) {
        self.borrowers.note(self.creator(), subject);
    }

    /// Whether another zone has been allowed that.
    #[inline(always)]
    pub(crate) fn is_lent(&self) -> bool {
        !self.borrowers.is_empty()
    }

    /// As [`Borrowers::speaker`].
    #[inline(always)]
    pub(crate) fn sending_zone(
        &self,
        running: impl FnOnce() -> ScId,
        may: impl FnOnce(ScId) -> bool,
    ) -> Option<ScId> {
        self.borrowers.sending_zone(self.creator(), running, may)
    }

    /// Whether its connection has been recorded in this period.
    #[inline(always)]
    pub(crate) fn is_recorded(&self) -> bool {
        self.recorded.load(Relaxed) == records::period()
    }

    /// Whether its connection has yet to be recorded in this period, and `is_recorder` says that this packet does it.
    /// Afterwards it has been.
    #[inline(always)]
    pub(crate) fn is_due(&self, is_recorder: impl FnOnce() -> bool) -> bool {
        let is_due = !self.is_recorded() && is_recorder();
        if is_due {
            self.recorded.store(records::period(), Relaxed);
        }
        is_due
    }

    /// Whether room for labels of a family has to be asked for; says so once.
    pub(crate) fn to_reserve(&self, family: Family) -> bool {
        let bit = family as u8;
        self.reserved.load(Relaxed) & bit == 0 && self.reserved.fetch_or(bit, Relaxed) & bit == 0
    }

    /// Whether it may hold room for labels.
    #[inline(always)]
    pub(crate) fn may_hold_room(&self) -> bool {
        self.reserved.load(Relaxed) != 0
    }

    /// The same, but says so once.
    pub(crate) fn to_unreserve(&self) -> bool {
        self.reserved.swap(0, Relaxed) != 0
    }
}
