// SPDX-License-Identifier: GPL-2.0

//! The kernel's mutexes as statics. They hold no data: dsm keeps that beside them.

use crate::bindings;
use core::cell::UnsafeCell;
use core::ffi::CStr;
use core::marker::PhantomData;

/// The type that [`global_lock!`](crate::global_lock) declares for one lock.
pub trait GlobalLockBackend: 'static {
    /// The lock's name in lockdep's reports.
    const NAME: &'static CStr;
}

/// A mutex in a static.
///
/// # Invariants
///
/// [`Self::init`] has returned before any other method is called.
pub struct GlobalLock<B: GlobalLockBackend> {
    mutex: UnsafeCell<bindings::stand_in_mutex>,
    _backend: PhantomData<fn() -> B>,
}

// SAFETY: only the kernel's mutex functions reach the cell, and any thread may call them.
unsafe impl<B: GlobalLockBackend> Sync for GlobalLock<B> {}

impl<B: GlobalLockBackend> GlobalLock<B> {
    /// An uninitialized lock.
    ///
    /// # Safety
    ///
    /// [`Self::init`] must have returned before any other method is called.
    pub const unsafe fn new() -> Self {
        Self {
            mutex: UnsafeCell::new([0; 32]),
            _backend: PhantomData,
        }
    }

    /// Initializes the lock.
    ///
    /// # Safety
    ///
    /// It must be called only once.
    pub unsafe fn init(&'static self) {
        // SAFETY: nothing uses the mutex yet. It and its name are static, as lockdep requires.
        unsafe { bindings::stand_in_mutex_init(self.mutex.get(), B::NAME.as_ptr().cast()) };
    }

    /// Takes the lock. Sleeps.
    pub fn lock(&'static self) -> GlobalGuard<B> {
        // SAFETY: by the invariant, the mutex is initialized.
        unsafe { bindings::stand_in_mutex_lock(self.mutex.get()) };
        // INVARIANT: this thread has just locked it.
        GlobalGuard(self, PhantomData)
    }
}

/// Holds a [`GlobalLock`] until it is dropped. It is not `Send`, because only a mutex's owner may unlock it.
///
/// # Invariants
///
/// The thread that has the guard holds the lock.
#[must_use = "the lock is released at once if the guard is not kept"]
pub struct GlobalGuard<B: GlobalLockBackend>(&'static GlobalLock<B>, PhantomData<*mut ()>);

impl<B: GlobalLockBackend> Drop for GlobalGuard<B> {
    fn drop(&mut self) {
        // SAFETY: by the invariant, this thread holds the mutex.
        unsafe { bindings::stand_in_mutex_unlock(self.0.mutex.get()) };
    }
}

/// Declares a static mutex, and a type of the same name that stands for it.
///
/// With `unsafe(uninit)`, the caller promises to call [`GlobalLock::init`] before the first use.
#[macro_export]
macro_rules! global_lock {
    ($(#[$meta:meta])* $visibility:vis unsafe(uninit) static $name:ident: Mutex<()> = ();) => {
        #[doc = ::core::concat!("The type of the lock `", ::core::stringify!($name), "`.")]
        #[allow(non_camel_case_types, clippy::upper_case_acronyms, reason = "it has the static's name")]
        $visibility enum $name {}

        impl $crate::sync::GlobalLockBackend for $name {
            const NAME: &'static ::core::ffi::CStr =
                match ::core::ffi::CStr::from_bytes_with_nul(::core::concat!(::core::stringify!($name), "\0").as_bytes()) {
                    Ok(name) => name,
                    Err(_) => ::core::unreachable!(),
                };
        }

        $(#[$meta])*
        $visibility static $name: $crate::sync::GlobalLock<$name> = {
            // SAFETY: the caller has promised to initialize it first.
            unsafe { $crate::sync::GlobalLock::new() }
        };
    };
}
