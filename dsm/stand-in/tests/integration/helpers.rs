// SPDX-License-Identifier: GPL-2.0

//! The functions of `helpers.c` for the host. Memory has only the alignment that the kernel promises, and can be made to fail.

use std::alloc::{alloc, dealloc, Layout};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::Mutex;
use std::thread::{self, ThreadId};

static LIVE: Mutex<BTreeMap<usize, (Layout, ThreadId)>> = Mutex::new(BTreeMap::new());

thread_local! {
    /// Whether this thread's allocations fail.
    pub(crate) static OUT_OF_MEMORY: Cell<bool> = const { Cell::new(false) };
    /// The levels and lines that this thread has logged.
    pub(crate) static LOG: RefCell<Vec<(i32, Vec<u8>)>> = const { RefCell::new(Vec::new()) };
}

/// How many of this thread's allocations have not been freed.
pub(crate) fn live() -> usize {
    let (live, me) = (LIVE.lock().unwrap(), thread::current().id());
    live.values().filter(|(_, owner)| *owner == me).count()
}

#[no_mangle]
extern "C" fn stand_in_kmalloc(size: usize) -> *mut u8 {
    assert_ne!(
        size, 0,
        "kmalloc would return a pointer that is not aligned"
    );
    if OUT_OF_MEMORY.get() || size > 1 << 30 {
        return std::ptr::null_mut();
    }
    let layout = Layout::from_size_align(size, 1 << size.trailing_zeros().min(12)).unwrap();
    // SAFETY: the size is not zero.
    let memory = unsafe { alloc(layout) };
    let entry = (layout, thread::current().id());
    LIVE.lock().unwrap().insert(memory.addr(), entry);
    memory
}

#[no_mangle]
extern "C" fn stand_in_kvmalloc(size: usize) -> *mut u8 {
    stand_in_kmalloc(size)
}

#[no_mangle]
pub(crate) unsafe extern "C" fn stand_in_kvfree(memory: *mut u8) {
    let entry = LIVE.lock().unwrap().remove(&memory.addr());
    let (layout, _) = entry.expect("only live memory is freed");
    // SAFETY: it is a live allocation with this layout. The poison makes a later read fail its test.
    unsafe {
        memory.write_bytes(0x6b, layout.size());
        dealloc(memory, layout);
    }
}

const UNLOCKED: u64 = 1;
const LOCKED: u64 = 2;

#[no_mangle]
extern "C" fn stand_in_mutex_init(mutex: &AtomicU64, _name: *const u8) {
    mutex.store(UNLOCKED, Ordering::Release);
}

#[no_mangle]
extern "C" fn stand_in_mutex_lock(mutex: &AtomicU64) {
    while mutex.swap(LOCKED, Ordering::Acquire) != UNLOCKED {
        thread::yield_now();
    }
}

#[no_mangle]
extern "C" fn stand_in_mutex_unlock(mutex: &AtomicU64) {
    assert_eq!(mutex.swap(UNLOCKED, Ordering::Release), LOCKED);
}

#[no_mangle]
unsafe extern "C" fn stand_in_print(level: i32, text: *const u8, len: usize) {
    // SAFETY: the stand-in passes a slice.
    let text = unsafe { std::slice::from_raw_parts(text, len) };
    LOG.with_borrow_mut(|log| log.push((level, text.to_vec())));
}
