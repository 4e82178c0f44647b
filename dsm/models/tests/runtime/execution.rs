// SPDX-License-Identifier: GPL-2.0

//! The memory, the atomics and the locks of one execution of a model. References to them are valid until it ends.

use loom::sync::atomic::{AtomicU64, Ordering};
use loom::sync::{Mutex, RwLock};
use std::cell::RefCell;

/// Objects that are assigned to addresses on first use. They are created before any thread starts, because loom treats
/// the creation as a write.
struct Pool<T> {
    objects: Vec<T>,
    addresses: Vec<usize>,
}

impl<T> Pool<T> {
    fn new(len: usize, new: impl FnMut() -> T) -> Self {
        Self {
            objects: std::iter::repeat_with(new).take(len).collect(),
            addresses: Vec::new(),
        }
    }

    fn at(&mut self, address: usize) -> *const T {
        let known = self.addresses.iter().position(|it| *it == address);
        let index = known.unwrap_or_else(|| {
            self.addresses.push(address);
            self.addresses.len() - 1
        });
        self.objects.get(index).expect("the pool is too small")
    }
}

struct Execution {
    words: Pool<[AtomicU64; 2]>,
    locks: Pool<Mutex<()>>,
    rcu: RwLock<()>,
    memory: Vec<Vec<u64>>,
    slab: Vec<*mut u8>,
}

thread_local! {
    static CURRENT: RefCell<Option<Execution>> = const { RefCell::new(None) };
}

fn with<R>(f: impl FnOnce(&mut Execution) -> R) -> R {
    CURRENT.with_borrow_mut(|current| f(current.as_mut().expect("no model is running")))
}

/// Runs `f` with every choice of stale values, in every schedule with up to 2 preemptions, or `LOOM_MAX_PREEMPTIONS`.
pub fn model(f: impl Fn() + Send + Sync + 'static) {
    let mut builder = loom::model::Builder::new();
    builder.preemption_bound.get_or_insert(2);
    builder.check(move || {
        CURRENT.set(Some(Execution {
            words: Pool::new(48, Default::default),
            locks: Pool::new(2, || Mutex::new(())),
            rcu: RwLock::new(()),
            memory: Vec::new(),
            slab: Vec::new(),
        }));
        f();
    });
}

/// The loom atomic for one access to an address.
pub(crate) fn word_at(address: usize) -> &'static AtomicU64 {
    // SAFETY: the pool does not move its objects, and lives until the next execution.
    let [word, conflict] = unsafe { &*with(|it| it.words.at(address)) };
    // Loom remembers only the last access to an atomic. If a writer loads before it stores, loom forgets another thread's
    // earlier load and never tries the other order. This store makes all accesses conflict, and orders nothing.
    conflict.store(0, Ordering::Relaxed);
    word
}

/// The lock for an address.
pub fn lock_at(address: usize) -> &'static Mutex<()> {
    // SAFETY: as in `word_at`.
    unsafe { &*with(|it| it.locks.at(address)) }
}

/// The lock that stands for RCU. A grace period takes it for writing.
pub fn rcu() -> &'static RwLock<()> {
    // SAFETY: it stays in place until the next execution.
    unsafe { &*with(|it| &raw const it.rcu) }
}

/// Zeroed memory, aligned to 8 bytes, whose address is not reused in this execution.
pub fn allocate(size: usize) -> *mut u8 {
    let mut memory = vec![0_u64; size.div_ceil(8)];
    let pointer = memory.as_mut_ptr().cast();
    with(|it| it.memory.push(memory));
    pointer
}

/// Puts an object on the slab cache's free list. The list orders nothing, so only one thread may use it.
pub fn recycle(object: *mut u8) {
    with(|it| it.slab.push(object));
}

/// The object that was recycled last, with its contents.
pub fn reuse() -> Option<*mut u8> {
    with(|it| it.slab.pop())
}

/// Moves a value to where all threads can borrow it. It is never dropped.
pub fn share<T>(value: T) -> &'static T {
    const { assert!(align_of::<T>() <= 8) };
    let memory = allocate(size_of::<T>()).cast::<T>();
    // SAFETY: the memory is new, and has the size and the alignment of `T`.
    unsafe {
        memory.write(value);
        &*memory
    }
}
