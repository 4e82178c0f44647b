// SPDX-License-Identifier: GPL-2.0

//! `core` with loom's atomics. The models import this crate as `core`, so the module's source files need no change.

mod atomic;
pub mod execution;

pub use core::*;

pub mod sync {
    pub mod atomic {
        pub use crate::atomic::Atomic;
        pub use loom::sync::atomic::{fence, Ordering};

        pub type AtomicBool = Atomic<bool>;
        pub type AtomicPtr<T> = Atomic<*mut T>;
        pub type AtomicU32 = Atomic<u32>;
        pub type AtomicU64 = Atomic<u64>;
        pub type AtomicUsize = Atomic<usize>;
    }
}
