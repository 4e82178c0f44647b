// SPDX-License-Identifier: GPL-2.0

//! Tracks which zones send on a socket that another zone owns. Also defines the state that the
//! module keeps for sockets that are neither TCP nor UDP.

use crate::engine::ScId;
use core::sync::atomic::{AtomicU32, AtomicU64, AtomicU8, Ordering};

/// The zones other than the owner that have ever been allowed to send on a socket: one ScID,
/// [`Self::NONE`] or [`Self::MANY`].
pub(super) struct Borrowers(pub(super) AtomicU32);

impl Borrowers {
    /// Means that only the owning zone has sent on the socket. The kernel's ScID can serve as this
    /// value, because a kernel thread's packets count as the owner's.
    const NONE: u32 = ScId::KERNEL.0;
    const MANY: u32 = u32::MAX;

    pub(super) const fn none() -> Self {
        Self(AtomicU32::new(Self::NONE))
    }

    #[inline(always)]
    pub(super) fn is_empty(&self) -> bool {
        self.0.load(Ordering::Relaxed) == Self::NONE
    }

    /// Records that the zone `subject` has been allowed to send on the socket. Does nothing if
    /// `subject` is the socket's owner or the kernel.
    #[inline(always)]
    pub(super) fn note(&self, owner: ScId, subject: ScId) {
        if subject != owner
            && subject != ScId::KERNEL
            && self.0.load(Ordering::Relaxed) != subject.0
        {
            let alone = self.0.compare_exchange(
                Self::NONE,
                subject.0,
                Ordering::Relaxed,
                Ordering::Relaxed,
            );
            if alone.is_err_and(|other| other != subject.0) {
                self.0.store(Self::MANY, Ordering::Relaxed);
            }
        }
    }

    /// Returns the zone to which an outgoing datagram is attributed. That is the socket's owner if
    /// no other zone has sent on the socket, or if the kernel itself is sending, as in softirq.
    /// Otherwise it is the running process's zone, provided that this zone is a known sender on the
    /// socket; if several zones share the socket, `may` decides that.
    ///
    /// Returns `None` for any other running zone, as when a packet that was queued to a user-space
    /// filter continues in the filter's process.
    #[inline(always)]
    pub(super) fn sending_zone(
        &self,
        owner: ScId,
        running: impl FnOnce() -> ScId,
        may: impl FnOnce(ScId) -> bool,
    ) -> Option<ScId> {
        let borrower = self.0.load(Ordering::Relaxed);
        if borrower == Self::NONE {
            return Some(owner);
        }
        match running() {
            ScId::KERNEL => Some(owner),
            scid => (scid == owner || scid.0 == borrower || borrower == Self::MANY && may(scid))
                .then_some(scid),
        }
    }
}

/// The entry of a socket that is neither TCP nor UDP.
pub(crate) struct Other {
    /// The zone that owns the socket.
    pub(crate) owner: ScId,
    pub(super) borrowers: Borrowers,
    /// Whether code that iterates over all sockets may take a reference on this one. False for a
    /// socket that was recorded while the kernel was still building it, as for a clone, because its
    /// reference count may not be valid. Raw and ICMP sockets are never cloned, so they are always
    /// visited.
    pub(super) is_live: bool,
    /// The number of the last iteration over all sockets that visited this one, so that no
    /// iteration visits it twice.
    pub(super) swept: AtomicU8,
    /// Caches that the owning zone may send on this AF_UNIX connection. Holds the generation
    /// counter at the time of the check, and is valid until that counter changes.
    pub(crate) allowed: AtomicU64,
}

impl Other {
    pub(super) const fn new(owner: ScId, is_live: bool) -> Self {
        Self {
            owner,
            borrowers: Borrowers::none(),
            is_live,
            swept: AtomicU8::new(0),
            allowed: AtomicU64::new(0),
        }
    }

    /// Records that a zone has been allowed to send on the socket, and is about to.
    pub(crate) fn sends_for(&self, subject: ScId) {
        self.borrowers.note(self.owner, subject);
    }

    /// Returns the zone to which a packet on this socket is attributed, given that the current
    /// process is in the zone `running`; `None` if the sender is unknown.
    pub(crate) fn sending_zone(&self, running: ScId) -> Option<ScId> {
        self.borrowers
            .sending_zone(self.owner, || running, |_| true)
    }
}
