// SPDX-License-Identifier: GPL-2.0

//! Tests error numbers, the log, locks, and loading and unloading.

use crate::helpers::{LOG, OUT_OF_MEMORY};
use kernel::error::to_result;
use kernel::prelude::*;
use std::sync::atomic::{AtomicU32, Ordering};

pub(crate) struct Example(KBox<u8>);

impl kernel::Module for Example {
    fn init(_: &'static ThisModule) -> Result<Self> {
        Ok(Self(KBox::new(7, GFP_KERNEL)?))
    }
}

impl Drop for Example {
    fn drop(&mut self) {
        pr_info!("unloading {}\n", *self.0);
    }
}

#[test]
fn a_module_lives_from_a_successful_load_to_its_unload() {
    extern "C" {
        fn stand_in_load() -> c_int;
        fn stand_in_unload();
    }
    // SAFETY: only this test calls them.
    unsafe {
        OUT_OF_MEMORY.set(true);
        assert_eq!(stand_in_load(), -libc::ENOMEM);
        OUT_OF_MEMORY.set(false);
        assert_eq!(stand_in_load(), 0);
        assert_eq!(LOG.take(), []);
        stand_in_unload();
    }
    assert_eq!(LOG.take(), [(6, b"example: unloading 7".to_vec())]);
}

#[test]
fn error_numbers_are_those_of_linux() {
    macro_rules! compare {
        ($($code:ident)*; $($number:ident)*) => {
            $(assert_eq!($code.to_errno(), -libc::$code);)*
            $(assert_eq!(kernel::bindings::$number, libc::$number.unsigned_abs());)*
        };
    }
    compare!(
        EPERM ENOENT ESRCH EAGAIN ENOMEM EACCES EBUSY EEXIST EINVAL EFBIG ENOSPC;
        ECHILD EXDEV ENODATA EBADMSG ENOPROTOOPT EOPNOTSUPP ECONNABORTED ECONNREFUSED
    );
    assert_eq!([0, 1, -1].map(to_result), [Ok(()), Ok(()), Err(EPERM)]);
    assert_eq!(Error::from_errno(-4095).to_errno(), -4095);
    assert_eq!([0, 1, -4096].map(Error::from_errno), [EINVAL; 3]);
}

#[test]
fn lines_have_their_level_and_are_cut_to_what_the_kernel_keeps() {
    pr_err!("%s {}\n", 1);
    for _ in 0..2 {
        kernel::pr_warn_once!("once\n");
    }
    pr_notice!("{}\n", "x".repeat(5000));
    let long = format!("example: {}", "x".repeat(1015));
    let expected = [(3, "example: %s 1"), (4, "example: once"), (5, &long)];
    assert_eq!(LOG.take(), expected.map(|(level, it)| (level, it.into())));
}

#[test]
fn a_lock_is_held_as_long_as_its_guard() {
    kernel::sync::global_lock! {
        // SAFETY: it is initialized below, before the threads start.
        unsafe(uninit) static LOCK: Mutex<()> = ();
    }
    // SAFETY: this is the only call.
    unsafe { LOCK.init() };
    let count = AtomicU32::new(0);
    let add = || {
        for _ in 0..50 {
            let _guard = LOCK.lock();
            let before = count.load(Ordering::Relaxed);
            std::thread::yield_now();
            count.store(before + 1, Ordering::Relaxed);
        }
    };
    std::thread::scope(|scope| drop([scope.spawn(add), scope.spawn(add)]));
    assert_eq!(count.into_inner(), 100);
}
