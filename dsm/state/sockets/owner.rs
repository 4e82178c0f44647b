// SPDX-License-Identifier: GPL-2.0

//! Which zones beside its owner send through a socket, and the entry of a socket that is neither TCP nor UDP.

use crate::engine::ScId;
use core::sync::atomic::{AtomicU32, AtomicU64, AtomicU8, Ordering};

/// The other zones that have ever been allowed to send through a socket: one, [`Self::NONE`] or [`Self::MANY`].
pub(super) struct Borrowers(pub(super) AtomicU32);

impl Borrowers {
    /// A kernel thread sends for the owner.
    const NONE: u32 = ScId::KERNEL.0;
    const MANY: u32 = u32::MAX;

    pub(super) const fn none() -> Self {
        Self(AtomicU32::new(Self::NONE))
    }

    #[inline(always)]
    pub(super) fn is_empty(&self) -> bool {
        self.0.load(Ordering::Relaxed) == Self::NONE
    }

    /// A process of a zone has been allowed to send, and is about to.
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

    /// The zone that a datagram is sent for, while a process of `running` runs. `None` if nobody knows: a packet that was
    /// queued to a filter in user space goes on in the filter's process. `may`: whether one of many may still send.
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
    /// Its zone.
    pub(crate) owner: ScId,
    pub(super) borrowers: Borrowers,
    /// Whether a reference may be taken. No raw or ICMP socket is a clone.
    pub(super) is_live: bool,
    /// The last sweep that has visited it.
    pub(super) swept: AtomicU8,
    /// The last generation in which its owner was allowed to send on its AF_UNIX connection.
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

    /// A process of a zone has been allowed to send through it, and is about to.
    pub(crate) fn sends_for(&self, subject: ScId) {
        self.borrowers.note(self.owner, subject);
    }

    /// The zone that its packet is sent for, while a process of `running` runs; `None` if nobody knows.
    pub(crate) fn sending_zone(&self, running: ScId) -> Option<ScId> {
        self.borrowers
            .sending_zone(self.owner, || running, |_| true)
    }
}
