// SPDX-License-Identifier: GPL-2.0

//! Tracks the zones other than its owner that send on a socket, and defines the entry for sockets
//! that are neither TCP nor UDP.

use crate::engine::ScId;
use core::sync::atomic::{AtomicU32, AtomicU64, AtomicU8, Ordering};

/// The zones other than the owner that have ever been allowed to send on a socket: one ScID,
/// [`Self::NONE`] or [`Self::MANY`].
pub(super) struct Borrowers(pub(super) AtomicU32);

impl Borrowers {
    /// No other zone has sent. The kernel's ScID is free for this, because a kernel thread sends as
    /// the owner.
    const NONE: u32 = ScId::KERNEL.0;
    const MANY: u32 = u32::MAX;

    pub(super) const fn none() -> Self {
        Self(AtomicU32::new(Self::NONE))
    }

    #[inline(always)]
    pub(super) fn is_empty(&self) -> bool {
        self.0.load(Ordering::Relaxed) == Self::NONE
    }

    /// Records that `subject` has been allowed to send on the socket, if it is another zone than
    /// the owner.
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

    /// Returns the zone that sends a datagram: the running zone if it may use the socket, or the
    /// owner if only the owner does or the kernel runs. `None` if the sender is unknown, as when a
    /// packet that was queued to a user-space filter continues in the filter's process. If many
    /// zones use the socket, `may` checks the running one.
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
    /// Whether a sweep may take a reference on the socket. Raw and ICMP sockets always allow it,
    /// because they are never cloned.
    pub(super) is_live: bool,
    /// The number of the last sweep that visited the socket.
    pub(super) swept: AtomicU8,
    /// The last generation in which the owner was allowed to send on this AF_UNIX connection.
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

    /// Returns the zone that sends a packet on this socket while a process of `running` runs;
    /// `None` if the sender is unknown.
    pub(crate) fn sending_zone(&self, running: ScId) -> Option<ScId> {
        self.borrowers
            .sending_zone(self.owner, || running, |_| true)
    }
}
