// SPDX-License-Identifier: GPL-2.0

//! The locks that commands take: what each guards, and in which order. The packet path takes none.
//!
//! Order: [`SIGNERS`] before [`INSTALL`] before [`NODES`]; [`INSTALL`] before [`LINKS`] before the locks of files before [`FILES`];
//! [`TRANSFERS`], [`SWEEP`], [`RECORDS`] and [`PROGRAMS`] alone. The kernel's rtnl may be held when
//! [`NODES`] is taken, so it must never be taken under one of these.
//!
//! The data lives with its owner, in a [`Guarded`] that names its lock.

use core::cell::UnsafeCell;
use core::ops::{Deref, DerefMut};
use core::sync::atomic::{AtomicBool, Ordering};
#[allow(unused_imports, reason = "the kernel's own `global_lock!` needs it")]
use kernel::prelude::*;
use kernel::sync::{GlobalGuard, GlobalLock, GlobalLockBackend};

kernel::sync::global_lock! {
    /// Node map, identity and keys.
    // SAFETY: `init` runs before any command, notifier or hook can.
    pub(crate) unsafe(uninit) static NODES: Mutex<()> = ();
}

kernel::sync::global_lock! {
    /// Who signs policies. Held from the verification of a policy to its installation, so that
    /// none comes into force whose signer was revoked before.
    // SAFETY: as for `NODES`.
    pub(crate) unsafe(uninit) static SIGNERS: Mutex<()> = ();
}

kernel::sync::global_lock! {
    /// Held from the comparison with the policy in force to the swap.
    // SAFETY: as for `NODES`.
    pub(crate) unsafe(uninit) static INSTALL: Mutex<()> = ();
}

kernel::sync::global_lock! {
    /// Images on their way in.
    // SAFETY: as for `NODES`.
    pub(crate) unsafe(uninit) static TRANSFERS: Mutex<()> = ();
}

kernel::sync::global_lock! {
    /// Held while sockets are visited after a change.
    // SAFETY: as for `NODES`.
    pub(crate) unsafe(uninit) static SWEEP: Mutex<()> = ();
}

kernel::sync::global_lock! {
    /// Held while the records are taken, or their levels are set.
    // SAFETY: as for `NODES`.
    pub(crate) unsafe(uninit) static RECORDS: Mutex<()> = ();
}

kernel::sync::global_lock! {
    /// The key that signs programs. An exec takes it to verify a signature.
    // SAFETY: as for `NODES`.
    pub(crate) unsafe(uninit) static PROGRAMS: Mutex<()> = ();
}

kernel::sync::global_lock! {
    /// Held while the links in listed paths are resolved.
    // SAFETY: as for `NODES`.
    pub(crate) unsafe(uninit) static LINKS: Mutex<()> = ();
}

kernel::sync::global_lock! {
    /// Held while the mounts are read. A hook takes it if they have changed.
    // SAFETY: as for `NODES`.
    pub(crate) unsafe(uninit) static FILES: Mutex<()> = ();
}

/// Makes the locks usable. Only the first call does anything.
pub(crate) fn init() {
    static DONE: AtomicBool = AtomicBool::new(false);
    if DONE.swap(true, Ordering::AcqRel) {
        return;
    }
    // SAFETY: once, by the swap; and the module's init is the only caller.
    unsafe {
        NODES.init();
        SIGNERS.init();
        INSTALL.init();
        TRANSFERS.init();
        SWEEP.init();
        RECORDS.init();
        PROGRAMS.init();
        LINKS.init();
        FILES.init();
    }
}

/// A value that is reachable only while the lock `B` is held.
pub(crate) struct Guarded<B: GlobalLockBackend + 'static, T> {
    lock: &'static GlobalLock<B>,
    value: UnsafeCell<T>,
}

// SAFETY: the lock gives the value to one thread at a time.
unsafe impl<B: GlobalLockBackend, T: Send> Sync for Guarded<B, T> {}

impl<B: GlobalLockBackend, T> Guarded<B, T> {
    /// Puts a value under a lock.
    pub(crate) const fn new(lock: &'static GlobalLock<B>, value: T) -> Self {
        Self {
            lock,
            value: UnsafeCell::new(value),
        }
    }

    /// Takes the lock. Sleeps.
    pub(crate) fn lock(&self) -> Guard<'_, B, T> {
        Guard {
            _held: self.lock.lock(),
            value: &self.value,
        }
    }
}

/// Access to a [`Guarded`] value. Dropping it releases the lock.
pub(crate) struct Guard<'a, B: GlobalLockBackend, T> {
    _held: GlobalGuard<B>,
    value: &'a UnsafeCell<T>,
}

impl<B: GlobalLockBackend, T> Deref for Guard<'_, B, T> {
    type Target = T;

    fn deref(&self) -> &T {
        // SAFETY: the value's lock is held, so this is its only guard.
        unsafe { &*self.value.get() }
    }
}

impl<B: GlobalLockBackend, T> DerefMut for Guard<'_, B, T> {
    fn deref_mut(&mut self) -> &mut T {
        // SAFETY: as in `deref`, and the guard is borrowed exclusively.
        unsafe { &mut *self.value.get() }
    }
}
