// SPDX-License-Identifier: GPL-2.0

//! State beside kernel objects, found by the object's address: LSM blobs cannot be had after
//! boot. Readers take no lock; writers lock one bucket for a few instructions, with
//! interrupts off, because objects are freed in any context.

use super::size::Size;
use crate::sys::bindings;
use crate::sys::handover::{Entry, Record, Sink, Table};
use core::{iter, slice};
use core::marker::PhantomData;
use core::mem::{needs_drop, size_of};
use core::ptr::{null_mut, NonNull};
use core::sync::atomic::{AtomicPtr, AtomicUsize, Ordering};
use kernel::prelude::*;

/// Shows that entries seen now are not freed: the RCU read lock is held.
pub(crate) struct Held<'a>(PhantomData<(&'a (), *mut ())>);

impl Held<'_> {
    /// # Safety
    ///
    /// The RCU read lock is held for as long as the value lives.
    #[inline(always)]
    pub(crate) unsafe fn assume() -> Self {
        Self(PhantomData)
    }
}

/// Runs `f` under the RCU read lock; `f` must not sleep.
#[inline(always)]
pub(crate) fn read<R>(f: impl FnOnce(&Held<'_>) -> R) -> R {
    // SAFETY: unlocked below; `f` cannot unwind, as the kernel does not.
    unsafe { bindings::dsm_rcu_lock() };
    let result = f(&Held(PhantomData));
    // SAFETY: locked above.
    unsafe { bindings::dsm_rcu_unlock() };
    result
}

/// Waits until everybody who reads now has done, and all who sleep in a hook. Sleeps.
pub(crate) fn synchronize() {
    // SAFETY: process context, no RCU read lock is held.
    unsafe {
        bindings::dsm_synchronize();
        bindings::dsm_sleepers_wait();
    }
}

/// Waits until everybody who reads now has done. Sleeps.
pub(crate) fn wait_for_readers() {
    // SAFETY: process context, no RCU read lock is held.
    unsafe { bindings::dsm_synchronize() };
}

/// Lets others run, if it is their turn. Sleeps.
pub(crate) fn resched() {
    // SAFETY: process context, no lock is held.
    unsafe { bindings::dsm_resched() };
}

/// An object whose entry is in the map, while its bucket is locked: the object has not been freed,
/// because freeing it takes the entry out first.
pub(crate) struct Object<'a>(usize, PhantomData<&'a ()>);

impl Object<'_> {
    /// Its address.
    pub(in crate::sys) fn key(&self) -> usize {
        self.0
    }
}

/// Whether the allocation may sleep.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Context {
    /// It may.
    Process,
    /// It may not.
    Atomic,
}

#[repr(C)]
struct Node<E> {
    // struct rcu_head; first, where `dsm_free_rcu` expects it.
    rcu: [usize; 2],
    next: Link<E>,
    key: usize,
    value: E,
}

/// The bytes that an entry takes.
pub(crate) const fn entry_bytes<E>() -> usize {
    size_of::<Node<E>>()
}

type Link<E> = AtomicPtr<Node<E>>;

/// The entries from which a bucket gets a [`Branch`].
const CROWDED: usize = 3;
/// With the `rcu_head`, 256 bytes.
const BRANCH_CHAINS: usize = 30;

/// More chains for a crowded bucket. The table grows by these, one bucket at a time, so no entry ever moves under a reader.
#[repr(C)]
struct Branch<E> {
    // As in `Node`.
    rcu: [usize; 2],
    chains: [Link<E>; BRANCH_CHAINS],
}

struct Bucket<E> {
    first: Link<E>,
    // The address of its branch, or 0. The lowest bit is the bucket's lock, which thus needs no cache line of its own.
    branch: AtomicUsize,
}

const LOCKED: usize = 1;

/// Entries by address.
///
/// # Invariants
///
/// Nodes and branches come from `dsm_alloc`. They are linked and unlinked under their bucket's lock, and freed a grace period
/// after they were unlinked. A key is in one chain at most.
pub(crate) struct PtrMap<E, const BUCKETS: usize> {
    // In the map itself: one load less in each look-up.
    buckets: [Bucket<E>; BUCKETS],
    size: Size,
    // Memory for a predecessor's entries, chained by `next`. Only the module's init uses it.
    spare: Link<E>,
    owns: PhantomData<E>,
}

// SAFETY: readers share `&E` between CPUs; entries are freed without being dropped.
unsafe impl<E: Send + Sync, const BUCKETS: usize> Sync for PtrMap<E, BUCKETS> {}

#[inline(always)]
fn hash(key: usize) -> u64 {
    (key as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

/// Keeps the code after it out of the usual path.
#[cold]
#[inline]
const fn unlikely() {}

/// The nodes of a chain.
#[inline(always)]
fn nodes<'a, E>(first: &'a Link<E>, _held: &'a Held<'_>) -> impl Iterator<Item = &'a Node<E>> {
    let mut link = first;
    iter::from_fn(move || {
        // SAFETY: by the map's invariant, a linked node lives while the read lock or its bucket's lock is held.
        let node = unsafe { link.load(Ordering::Acquire).as_ref() }?;
        link = &node.next;
        Some(node)
    })
}

impl<E> Branch<E> {
    #[inline(always)]
    fn chain(&self, key: usize) -> &Link<E> {
        // The highest bits have chosen the bucket. The index is below the number of chains.
        &self.chains[(hash(key) >> 16) as u32 as usize % BRANCH_CHAINS]
    }
}

impl<E> Bucket<E> {
    #[inline(always)]
    fn branch<'a>(&self, _held: &'a Held<'_>) -> Option<&'a Branch<E>> {
        // SAFETY: as for a node.
        unsafe { ((self.branch.load(Ordering::Acquire) & !LOCKED) as *const Branch<E>).as_ref() }
    }

    #[inline(always)]
    fn is_empty(&self) -> bool {
        self.first.load(Ordering::Relaxed).is_null() && self.branch.load(Ordering::Relaxed) & !LOCKED == 0
    }

    #[inline(always)]
    fn find<'a>(&'a self, key: usize, held: &'a Held<'_>) -> Option<&'a Node<E>> {
        match nodes(&self.first, held).next() {
            Some(node) if node.key == key => return Some(node),
            _ => unlikely(),
        }
        if let Some(node) = nodes(&self.first, held).find(move |node| node.key == key) {
            return Some(node);
        }
        nodes(self.branch(held)?.chain(key), held).find(move |node| node.key == key)
    }

    /// Runs `f` with its lock held and interrupts off.
    #[inline(always)]
    fn locked<R>(&self, f: impl FnOnce(&Locked<'_, E>) -> R) -> R {
        // SAFETY: unlocked below; `f` takes no other lock and does not sleep.
        let flags = unsafe { bindings::dsm_lock(self.branch.as_ptr()) };
        let result = f(&Locked(self, Held(PhantomData)));
        // SAFETY: locked above, with these flags.
        unsafe { bindings::dsm_unlock(self.branch.as_ptr(), flags) };
        result
    }

    /// Gives it a branch, unless it has one. Without memory, its chain grows instead.
    #[cold]
    fn grow(&self, context: Context) {
        let Ok(branch) = allocate::<Branch<E>>(context) else {
            return;
        };
        // SAFETY: fresh memory of a branch's size, for which zeros are valid.
        unsafe { branch.write_bytes(0, 1) };
        // INVARIANT: from `dsm_alloc`, under the lock.
        let link = |_: &Locked<'_, E>| self.branch.compare_exchange(LOCKED, branch as usize | LOCKED, Ordering::Release, Ordering::Relaxed);
        if self.locked(link).is_err() {
            // SAFETY: allocated above and never published.
            unsafe { bindings::dsm_free(branch.cast()) };
        }
    }
}

/// A bucket whose lock is held. Like the read lock, that keeps its nodes from being freed.
struct Locked<'a, E>(&'a Bucket<E>, Held<'a>);

impl<E> Locked<'_, E> {
    fn chains(&self) -> impl Iterator<Item = &Link<E>> {
        let more = self.0.branch(&self.1).map_or(&[][..], |branch| &branch.chains);
        [slice::from_ref(&self.0.first), more].into_iter().flatten()
    }

    #[inline(always)]
    fn is_crowded(&self) -> bool {
        nodes(&self.0.first, &self.1).nth(CROWDED - 1).is_some()
    }

    /// The link to a key's node, and that node.
    #[inline(always)]
    fn link_to(&self, key: usize) -> Option<(&Link<E>, &Node<E>)> {
        let in_chain = |mut link| {
            for node in nodes(link, &self.1) {
                if node.key == key {
                    return Some((link, node));
                }
                link = &node.next;
            }
            None
        };
        in_chain(&self.0.first).or_else(|| in_chain(self.0.branch(&self.1)?.chain(key)))
    }

    /// Adds a node whose key it lacks. Returns whether the bucket needs a branch.
    ///
    /// # Safety
    ///
    /// The node is from `dsm_alloc`, initialized, and in no chain.
    #[inline(always)]
    unsafe fn add(&self, node: *mut Node<E>) -> bool {
        // SAFETY: by the caller's promise.
        let new = unsafe { &*node };
        let branch = self.0.branch(&self.1);
        let first = branch.map_or(&self.0.first, |branch| branch.chain(new.key));
        new.next.store(first.load(Ordering::Relaxed), Ordering::Relaxed);
        // INVARIANT: by the caller's promise.
        first.store(node, Ordering::Release);
        branch.is_none() && self.is_crowded()
    }

    /// Unlinks its branch if that is empty and not needed.
    #[inline(always)]
    fn shrink(&self) -> *mut Branch<E> {
        let is_unused = |branch: &Branch<E>| branch.chains.iter().all(|chain| chain.load(Ordering::Relaxed).is_null());
        match self.0.branch(&self.1).is_some_and(is_unused) && !self.is_crowded() {
            true => (self.0.branch.swap(LOCKED, Ordering::Relaxed) & !LOCKED) as *mut Branch<E>,
            false => null_mut(),
        }
    }
}

#[inline(always)]
fn allocate<T>(context: Context) -> Result<*mut T> {
    // SAFETY: the caller said whether this may sleep. kmalloc aligns to at least a pointer's size.
    let memory = unsafe { bindings::dsm_alloc(size_of::<T>(), context == Context::Atomic) };
    NonNull::new(memory.cast()).map(NonNull::as_ptr).ok_or(ENOMEM)
}

impl<E: Sync, const BUCKETS: usize> PtrMap<E, BUCKETS> {
    /// An empty map, whose entries are counted there.
    pub(crate) const fn new(size: Size) -> Self {
        const { assert!(!needs_drop::<E>() && BUCKETS.is_power_of_two() && BUCKETS > 1) };
        Self {
            buckets: [const { Bucket { first: AtomicPtr::new(null_mut()), branch: AtomicUsize::new(0) } }; BUCKETS],
            size,
            spare: AtomicPtr::new(null_mut()),
            owns: PhantomData,
        }
    }

    #[inline(always)]
    fn bucket(&self, key: usize) -> &Bucket<E> {
        // The index is below their number, which the compiler sees.
        &self.buckets[(hash(key) >> (u64::BITS - BUCKETS.trailing_zeros())) as usize]
    }

    /// The entry of an object. Any context.
    #[inline(always)]
    pub(crate) fn get<'a>(&'a self, object: usize, held: &'a Held<'_>) -> Option<&'a E> {
        self.bucket(object).find(object, held).map(|node| &node.value)
    }

    /// Allocates a node that is in no chain.
    #[inline(always)]
    fn new_node(object: usize, context: Context, value: impl FnOnce() -> E) -> Result<*mut Node<E>> {
        let node = allocate::<Node<E>>(context)?;
        // SAFETY: fresh memory of the node's size. Field by field, so that the value is not copied.
        unsafe {
            (&raw mut (*node).rcu).write([0; 2]);
            (&raw mut (*node).next).write(AtomicPtr::new(null_mut()));
            (&raw mut (*node).key).write(object);
            (&raw mut (*node).value).write(value());
        }
        Ok(node)
    }

    /// Puts an entry in, unless the object has one.
    #[inline(always)]
    pub(crate) fn insert(&self, object: usize, context: Context, value: impl FnOnce() -> E) -> Result {
        let node = Self::new_node(object, context, value)?;
        // SAFETY: just made.
        unsafe { self.put(node, context, false) };
        Ok(())
    }

    /// Puts an entry in, in place of the one that the object has, if any. A reader finds the old
    /// entry or the new one, never neither. On failure the old one stays.
    pub(crate) fn replace(&self, object: usize, context: Context, value: impl FnOnce() -> E) -> Result {
        let node = Self::new_node(object, context, value)?;
        // SAFETY: just made.
        unsafe { self.put(node, context, true) };
        Ok(())
    }

    /// # Safety
    ///
    /// The node is from `new_node`, and is given away.
    #[inline(always)]
    unsafe fn put(&self, node: *mut Node<E>, context: Context, replaces: bool) {
        // SAFETY: by the caller's promise.
        let new = unsafe { &*node };
        let bucket = self.bucket(new.key);
        let added = bucket.locked(|bucket| match bucket.link_to(new.key) {
            // SAFETY: by the caller's promise.
            None => Ok(unsafe { bucket.add(node) }),
            Some((link, old)) if replaces => {
                new.next.store(old.next.load(Ordering::Relaxed), Ordering::Relaxed);
                // INVARIANT: by the caller's promise.
                Err(link.swap(node, Ordering::Release))
            }
            Some(_) => Err(node),
        });
        match added {
            Ok(is_crowded) => {
                self.size.add(1);
                if is_crowded {
                    bucket.grow(context);
                }
            }
            // SAFETY: from `dsm_alloc`, in no chain, and this caller's alone; starts with its rcu_head.
            Err(unused) => unsafe { bindings::dsm_free_rcu(unused.cast()) },
        }
    }

    /// Takes an object's entry out, and returns whether it had one. Any context.
    #[inline(always)]
    pub(crate) fn remove(&self, object: usize) -> bool {
        // Most objects that go have no entry, or nobody changes it at the same time.
        !self.bucket(object).is_empty() && self.unlink(object)
    }

    #[inline(never)]
    fn unlink(&self, object: usize) -> bool {
        let unlinked = self.bucket(object).locked(|bucket| {
            let (link, node) = bucket.link_to(object)?;
            let old = link.load(Ordering::Relaxed);
            link.store(node.next.load(Ordering::Relaxed), Ordering::Release);
            Some((old, bucket.shrink()))
        });
        let Some((node, branch)) = unlinked else {
            return false;
        };
        self.size.add(-1);
        // SAFETY: from `dsm_alloc`, unlinked by this caller alone; each starts with its rcu_head.
        unsafe {
            bindings::dsm_free_rcu(node.cast());
            if !branch.is_null() {
                bindings::dsm_free_rcu(branch.cast());
            }
        }
        true
    }

    /// Calls `f` with each object and entry of one bucket, with the bucket locked: no object of
    /// it can be freed meanwhile. `f` must be short.
    pub(crate) fn with_bucket(&self, index: usize, mut f: impl FnMut(&Object<'_>, &E)) {
        if let Some(bucket) = self.buckets.get(index).filter(|bucket| !bucket.is_empty()) {
            bucket.locked(|bucket| {
                for node in bucket.chains().flat_map(|first| nodes(first, &bucket.1)) {
                    f(&Object(node.key, PhantomData), &node.value);
                }
            });
        }
    }

    /// Frees everything. After the last hook has returned, and a grace period after that.
    pub(crate) fn destroy(&self) {
        for bucket in &self.buckets {
            // Nobody else uses the bucket any more, which is as good as its lock.
            for first in Locked(bucket, Held(PhantomData)).chains() {
                let mut at = first.swap(null_mut(), Ordering::AcqRel);
                while !at.is_null() {
                    // SAFETY: a node in a chain, which nobody else sees any more.
                    let next = unsafe { &*at }.next.load(Ordering::Relaxed);
                    // SAFETY: from `dsm_alloc`.
                    unsafe { bindings::dsm_free(at.cast()) };
                    at = next;
                }
            }
            let branch = bucket.branch.swap(0, Ordering::AcqRel);
            if branch != 0 {
                // SAFETY: from `dsm_alloc`, and unlinked.
                unsafe { bindings::dsm_free(branch as *mut _) };
            }
        }
    }
}

impl<E: Entry, const BUCKETS: usize> PtrMap<E, BUCKETS> {
    /// A node of which only `next` is initialized.
    fn take_spare(&self) -> Option<*mut Node<E>> {
        let node = NonNull::new(self.spare.load(Ordering::Relaxed))?.as_ptr();
        // SAFETY: `reserve` has allocated it, and has written this field.
        self.spare.store(unsafe { (*node).next.load(Ordering::Relaxed) }, Ordering::Relaxed);
        Some(node)
    }
}

impl<E: Entry, const BUCKETS: usize> Table for PtrMap<E, BUCKETS> {
    fn count(&self) -> u64 {
        self.size.exact()
    }

    fn reserve(&self, count: u64) -> Result {
        while let Some(node) = self.take_spare() {
            // SAFETY: from `dsm_alloc`, and in no chain.
            unsafe { bindings::dsm_free(node.cast()) };
        }
        for _ in 0..count {
            let node = allocate::<Node<E>>(Context::Process)?;
            // SAFETY: fresh memory of the node's size.
            unsafe { (&raw mut (*node).next).write(AtomicPtr::new(self.spare.swap(node, Ordering::Relaxed))) };
        }
        // Imports cannot allocate. The branches that they leave empty are freed afterwards.
        for bucket in &self.buckets {
            if count > (BUCKETS * CROWDED) as u64 {
                bucket.grow(Context::Process);
            } else if let Some(unused) = NonNull::new(bucket.locked(|bucket| bucket.shrink())) {
                // SAFETY: as in `unlink`.
                unsafe { bindings::dsm_free_rcu(unused.as_ptr().cast()) };
            }
        }
        Ok(())
    }

    fn export(&self, kind: u32, sink: &mut Sink) {
        for index in 0..BUCKETS {
            self.with_bucket(index, |object, entry| entry.export(kind, object.0 as u64, sink));
        }
    }

    fn import(&self, record: &Record<'_>) -> Result {
        let [key] = record.first().map(|word| word as usize);
        let node = self.take_spare().ok_or(ENOMEM)?;
        // SAFETY: memory of the node's size, from `dsm_alloc`, that nobody else sees. A predecessor passes each key once.
        unsafe {
            node.write(Node { rcu: [0; 2], next: AtomicPtr::new(null_mut()), key, value: E::import(record) });
            self.bucket(key).locked(|bucket| bucket.add(node));
        }
        self.size.add(1);
        Ok(())
    }
}
