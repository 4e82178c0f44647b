// SPDX-License-Identifier: GPL-2.0

//! The kernel's services, with the ordering that the kernel guarantees for them.
#![allow(non_camel_case_types, reason = "C's names")]

use loom::sync::{MutexGuard, RwLockReadGuard};
use runtime::execution::{allocate, lock_at, rcu, recycle, reuse};
use runtime::sync::atomic::{AtomicUsize, Ordering::Relaxed, Ordering::Release};
use std::cell::RefCell;
use std::ffi::c_void;

pub const DSM_PROCESS: u32 = 0;
pub const DSM_ATOMIC: u32 = 1;
pub const DSM_NOWAIT: u32 = 2;
pub const DSM_REPLACEMENT: u32 = 3;
pub const DSM_TCP_CACHE: u32 = 128;
pub const DSM_UDP_CACHE: u32 = 256;
pub const DSM_SIZE_FLOWS: u32 = 0;
pub const DSM_SIZE_TASKS: u32 = 1;
pub const DSM_SIZE_SOCKETS: u32 = 2;
pub const DSM_SIZE_OTHER_SOCKETS: u32 = 3;
pub const DSM_SIZE_ASSOCIATIONS: u32 = 4;
pub const DSM_SIZE_OTHERS: u32 = 5;

pub unsafe extern "C" fn stand_in_kmalloc(size: usize) -> *mut c_void {
    allocate(size).cast()
}

pub use stand_in_kmalloc as stand_in_kvmalloc;

pub unsafe fn stand_in_kvfree(_: *mut c_void) {}

pub unsafe fn dsm_alloc(cache: usize, size: usize, _context: u32) -> *mut c_void {
    let recycled = if cache == 0 { None } else { reuse() };
    recycled.unwrap_or_else(|| allocate(size)).cast()
}

pub unsafe fn dsm_free(cache: usize, object: *mut c_void) {
    if cache != 0 {
        recycle(object.cast());
    }
}

pub unsafe fn dsm_free_rcu(_: *mut c_void) {}

/// A bit spinlock. A mutex does the waiting and the acquire, because loom cannot bound a spin.
pub unsafe fn dsm_lock(word: *mut usize) -> MutexGuard<'static, ()> {
    let guard = lock_at(word as usize).lock().unwrap();
    // SAFETY: the pointer is from `AtomicUsize::as_ptr`.
    unsafe { &*word.cast::<AtomicUsize>() }.fetch_add(1, Relaxed);
    guard
}

pub unsafe fn dsm_unlock(word: *mut usize, _guard: MutexGuard<'static, ()>) {
    // SAFETY: as in `dsm_lock`.
    let word = unsafe { &*word.cast::<AtomicUsize>() };
    word.store(word.load(Relaxed) & !1, Release);
}

thread_local! {
    /// The guards are interchangeable, so all threads of a model share this stack.
    static READERS: RefCell<Vec<std::mem::ManuallyDrop<RwLockReadGuard<'static, ()>>>> = const { RefCell::new(Vec::new()) };
}

pub unsafe fn dsm_rcu_lock() {
    let guard = std::mem::ManuallyDrop::new(rcu().read().unwrap());
    READERS.with_borrow_mut(|readers| readers.push(guard));
}

pub unsafe fn dsm_rcu_unlock() {
    let guard = READERS.with_borrow_mut(Vec::pop).unwrap();
    drop(std::mem::ManuallyDrop::into_inner(guard));
}

pub unsafe fn synchronize_rcu() {
    drop(rcu().write());
}

pub use synchronize_rcu as dsm_synchronize;

#[derive(Default)]
pub struct callback_head {
    _words: [usize; 2],
}

pub unsafe fn call_rcu(
    head: *mut callback_head,
    callback: Option<unsafe extern "C" fn(*mut callback_head)>,
) {
    // SAFETY: the caller passes a callback that takes this pointer after a grace period.
    unsafe {
        synchronize_rcu();
        callback.unwrap()(head);
    }
}

pub unsafe fn rcu_barrier() {}
pub unsafe fn dsm_sleepers_wait() {}
pub unsafe fn dsm_resched() {}
pub unsafe fn dsm_size_add(_size: u32, _entries: i32) {}

pub unsafe fn dsm_size_sum(_size: u32) -> u64 {
    0
}

pub use dsm_size_sum as dsm_size_estimate;

pub unsafe fn dsm_sockets_estimate() -> u64 {
    0
}
