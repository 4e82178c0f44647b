// SPDX-License-Identifier: GPL-2.0

//! State beside kernel objects, found by the object's address: LSM blobs cannot be had after
//! boot. Readers take no lock; writers lock one bucket for a few instructions, with
//! interrupts off, because objects are freed in any context.
//!
//! A map with a slab cache recycles an entry at once, so that the next object finds it in the processor's cache. A reader may
//! then be led into another chain. As in the kernel's `hlist_nulls`, each chain ends with its own mark, which shows that.

use super::size::Size;
use crate::sys::bindings;
use crate::sys::handover::{Entry, Record, Sink, Table};
use core::marker::PhantomData;
use core::mem::{needs_drop, size_of};
use core::ops::Range;
use core::ptr::{self, null_mut, NonNull};
use core::sync::atomic::{fence, AtomicPtr, AtomicUsize, Ordering};
use core::{iter, slice};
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
    pub(crate) fn key(&self) -> usize {
        self.0
    }
}

/// Whether the allocation may sleep.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Context {
    /// It may.
    Process = bindings::DSM_PROCESS as isize,
    /// It may not.
    Atomic = bindings::DSM_ATOMIC as isize,
    /// It may not, and uses no reserves. The caller can try again with [`Self::Process`].
    NoWait = bindings::DSM_NOWAIT as isize,
    /// It may, and is not charged to the running process.
    Replacement = bindings::DSM_REPLACEMENT as isize,
}

/// The slab cache for the entries of TCP sockets.
pub(crate) const TCP_CACHE: usize = bindings::DSM_TCP_CACHE as usize;
/// That for UDP sockets.
pub(crate) const UDP_CACHE: usize = bindings::DSM_UDP_CACHE as usize;
const KMALLOC: usize = 0;

#[repr(C)]
struct Node<E> {
    // struct rcu_head; first, where `dsm_free_rcu` expects it.
    rcu: [usize; 2],
    next: Link<E>,
    // 0 in a recycled node that is in no chain.
    key: AtomicUsize,
    value: E,
}

/// The bytes that an entry takes.
pub(crate) const fn entry_bytes<E>() -> usize {
    size_of::<Node<E>>()
}

/// A node; or at a chain's end null, or the address of the chain's first link with [`END`].
type Link<E> = AtomicPtr<Node<E>>;
const END: usize = 1;

#[inline(always)]
fn end_of<E>(first: &Link<E>) -> *mut Node<E> {
    (first.as_ptr() as usize | END) as *mut Node<E>
}

/// The node that a link's value points to.
#[inline(always)]
fn node_at<'a, E>(link: *mut Node<E>, _held: &'a Held<'_>) -> Option<&'a Node<E>> {
    if link as usize & END != 0 {
        return None;
    }
    // SAFETY: by the map's invariant, a node that was linked stays one while the read lock or its bucket's lock is held.
    unsafe { link.as_ref() }
}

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
/// after they were unlinked. A key is in one chain at most. With a `CACHE`, a node may become another key's within that time,
/// so its value is good only for a caller who keeps the object from being freed.
pub(crate) struct PtrMap<E, const BUCKETS: usize, const CACHE: usize = KMALLOC> {
    // In the map itself: one load less in each look-up.
    buckets: [Bucket<E>; BUCKETS],
    size: Size,
    // Memory for a predecessor's entries, chained by `next`. Only the module's init uses it.
    spare: Link<E>,
    owns: PhantomData<E>,
}

// SAFETY: readers share `&E` between CPUs; entries are freed without being dropped.
unsafe impl<E: Send + Sync, const BUCKETS: usize, const CACHE: usize> Sync
    for PtrMap<E, BUCKETS, CACHE>
{
}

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
fn nodes<'a, E>(first: &'a Link<E>, held: &'a Held<'_>) -> impl Iterator<Item = &'a Node<E>> {
    let mut link = first;
    iter::from_fn(move || {
        let node = node_at(link.load(Ordering::Acquire), held)?;
        link = &node.next;
        Some(node)
    })
}

/// A key's node in a chain. An error means that a recycled node has led elsewhere.
#[inline(always)]
fn search<'a, E>(
    first: &'a Link<E>,
    key: usize,
    held: &'a Held<'_>,
) -> Result<Option<&'a Node<E>>, ()> {
    let mut link = first.load(Ordering::Acquire);
    while let Some(node) = node_at(link, held) {
        if node.key() == key {
            return Ok(Some(node));
        }
        link = node.next.load(Ordering::Acquire);
    }
    if link.is_null() || link == end_of(first) {
        Ok(None)
    } else {
        Err(())
    }
}

impl<E> Node<E> {
    #[inline(always)]
    fn key(&self) -> usize {
        self.key.load(Ordering::Acquire)
    }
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
        self.first.load(Ordering::Relaxed).is_null()
            && self.branch.load(Ordering::Relaxed) & !LOCKED == 0
    }

    /// With `is_sure`, it looks again under the lock if a recycled node has misled it.
    #[inline(always)]
    fn find<'a>(&'a self, key: usize, is_sure: bool, held: &'a Held<'_>) -> Option<&'a Node<E>> {
        // SAFETY: as in `node_at`. A first link is never an end mark.
        match unsafe { self.first.load(Ordering::Acquire).as_ref() } {
            Some(node) if node.key() == key => return Some(node),
            _ => unlikely(),
        }
        if !is_sure {
            let in_chain = |first| nodes(first, held).find(|node| node.key() == key);
            return in_chain(&self.first).or_else(|| in_chain(self.branch(held)?.chain(key)));
        }
        let found = match (search(&self.first, key, held), self.branch(held)) {
            (Ok(None), Some(branch)) => search(branch.chain(key), key, held),
            (found, _) => found,
        };
        // SAFETY: the node was linked while the read lock was held.
        found.unwrap_or_else(|()| unsafe { self.find_locked(key).as_ref() })
    }

    #[cold]
    #[inline(never)]
    fn find_locked(&self, key: usize) -> *const Node<E> {
        self.locked(|bucket| {
            bucket
                .link_to(key)
                .map_or(null_mut(), |(link, _)| link.load(Ordering::Relaxed))
        })
    }

    /// Runs `f` with its lock held and interrupts off.
    #[inline(always)]
    fn locked<R>(&self, f: impl FnOnce(&Locked<'_, E>) -> R) -> R {
        // SAFETY: unlocked below; `f` does not sleep. Only a flow's bucket is held while another, a socket's, is locked.
        let flags = unsafe { bindings::dsm_lock(self.branch.as_ptr()) };
        let result = f(&Locked(self, Held(PhantomData)));
        // SAFETY: locked above, with these flags.
        unsafe { bindings::dsm_unlock(self.branch.as_ptr(), flags) };
        result
    }

    /// Gives it a branch, unless it has one. Without memory, its chain grows instead.
    #[cold]
    fn grow(&self, context: Context) {
        let Ok(branch) = allocate::<Branch<E>>(KMALLOC, context) else {
            return;
        };
        // SAFETY: fresh memory of a branch's size, for which zeros are valid.
        unsafe { branch.write_bytes(0, 1) };
        // INVARIANT: from `dsm_alloc`, under the lock.
        let link = |_: &Locked<'_, E>| {
            self.branch.compare_exchange(
                LOCKED,
                branch as usize | LOCKED,
                Ordering::Release,
                Ordering::Relaxed,
            )
        };
        if self.locked(link).is_err() {
            // SAFETY: allocated above and never published.
            unsafe { bindings::dsm_free(KMALLOC, branch.cast()) };
        }
    }
}

/// A bucket whose lock is held. Like the read lock, that keeps its nodes from being freed.
struct Locked<'a, E>(&'a Bucket<E>, Held<'a>);

impl<E> Locked<'_, E> {
    fn chains(&self) -> impl Iterator<Item = &Link<E>> {
        let more = self
            .0
            .branch(&self.1)
            .map_or(&[][..], |branch| &branch.chains);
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
                if node.key() == key {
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
    unsafe fn add(&self, node: *mut Node<E>, key: usize) -> bool {
        // SAFETY: by the caller's promise.
        let new = unsafe { &*node };
        let branch = self.0.branch(&self.1);
        let first = branch.map_or(&self.0.first, |branch| branch.chain(key));
        let next = first.load(Ordering::Relaxed);
        new.next.store(
            if next.is_null() { end_of(first) } else { next },
            Ordering::Release,
        );
        new.key.store(key, Ordering::Release);
        // INVARIANT: by the caller's promise.
        first.store(node, Ordering::Release);
        branch.is_none() && !next.is_null() && self.is_crowded()
    }

    /// Unlinks its branch if that is empty and not needed.
    #[inline(always)]
    fn shrink(&self) -> *mut Branch<E> {
        let is_unused = |branch: &Branch<E>| {
            branch
                .chains
                .iter()
                .all(|chain| chain.load(Ordering::Relaxed).is_null())
        };
        match self.0.branch(&self.1).is_some_and(is_unused) && !self.is_crowded() {
            true => (self.0.branch.swap(LOCKED, Ordering::Relaxed) & !LOCKED) as *mut Branch<E>,
            false => null_mut(),
        }
    }
}

#[inline(always)]
fn allocate<T>(cache: usize, context: Context) -> Result<*mut T> {
    // SAFETY: the caller said whether this may sleep. The memory is aligned to at least a pointer's size.
    let memory = unsafe { bindings::dsm_alloc(cache, size_of::<T>(), context as u32) };
    NonNull::new(memory.cast())
        .map(NonNull::as_ptr)
        .ok_or(ENOMEM)
}

impl<E: Sync, const BUCKETS: usize, const CACHE: usize> PtrMap<E, BUCKETS, CACHE> {
    /// An empty map, whose entries are counted there.
    pub(crate) const fn new(size: Size) -> Self {
        const { assert!(!needs_drop::<E>() && BUCKETS.is_power_of_two() && BUCKETS > 1) };
        const { assert!(CACHE == KMALLOC || size_of::<Node<E>>() <= CACHE) };
        Self {
            buckets: [const {
                Bucket {
                    first: AtomicPtr::new(null_mut()),
                    branch: AtomicUsize::new(0),
                }
            }; BUCKETS],
            size,
            spare: AtomicPtr::new(null_mut()),
            owns: PhantomData,
        }
    }

    #[inline(always)]
    fn bucket(&self, key: usize) -> &Bucket<E> {
        // The index is below their number, which the compiler sees.
        &self.buckets[self.index(key)]
    }

    /// The index of a key's bucket.
    #[inline(always)]
    pub(crate) fn index(&self, key: usize) -> usize {
        (hash(key) >> (u64::BITS - BUCKETS.trailing_zeros())) as usize
    }

    /// The entry of an object. Any context.
    #[inline(always)]
    pub(crate) fn get<'a>(&'a self, object: usize, held: &'a Held<'_>) -> Option<&'a E> {
        self.bucket(object)
            .find(object, CACHE != KMALLOC, held)
            .map(|node| &node.value)
    }

    /// The same without any lock or call. With a `CACHE`, it may miss the entry.
    #[inline(always)]
    pub(crate) fn peek<'a>(&'a self, object: usize, held: &'a Held<'_>) -> Option<&'a E> {
        self.bucket(object)
            .find(object, false, held)
            .map(|node| &node.value)
    }

    /// Reads from the entry of an object that may be freed meanwhile. Returns `None` if the entry was recycled during `read`.
    #[inline(always)]
    pub(crate) fn sample<R>(
        &self,
        object: usize,
        held: &Held<'_>,
        read: impl FnOnce(&E) -> R,
    ) -> Option<R> {
        let entry = self.get(object, held)?;
        let result = read(entry);
        // Pairs with the fence in `put`: if `read` saw the next object's value, this lookup sees the removal.
        fence(Ordering::Acquire);
        self.get(object, held)
            .is_some_and(|now| ptr::eq(now, entry))
            .then_some(result)
    }

    /// Puts an entry in, unless the object has one.
    #[inline(always)]
    pub(crate) fn insert(
        &self,
        object: usize,
        context: Context,
        value: impl FnOnce() -> E,
    ) -> Result {
        self.put(object, context, value, false).map(drop)
    }

    /// The same in any context. Returns the entry that is there now; `None` without memory.
    #[inline(always)]
    pub(crate) fn get_or_insert<'a>(
        &'a self,
        key: usize,
        value: impl FnOnce() -> E,
        held: &'a Held<'_>,
    ) -> Option<&'a E> {
        Some(&node_at(self.put(key, Context::Atomic, value, false).ok()?, held)?.value)
    }

    /// Puts an entry in, in place of the one that the object has, if any. A reader finds the old
    /// entry or the new one, never neither. On failure the old one stays.
    pub(crate) fn replace(
        &self,
        object: usize,
        context: Context,
        value: impl FnOnce() -> E,
    ) -> Result {
        const { assert!(CACHE == KMALLOC) };
        self.put(object, context, value, true).map(drop)
    }

    /// Returns the key's node.
    #[inline(always)]
    fn put(
        &self,
        key: usize,
        context: Context,
        value: impl FnOnce() -> E,
        replaces: bool,
    ) -> Result<*mut Node<E>> {
        let node = allocate::<Node<E>>(CACHE, context)?;
        if CACHE != KMALLOC {
            // Orders a recycled node's removal before its new value, for `sample`. Neither the unlock nor the allocator does.
            fence(Ordering::Release);
        }
        // SAFETY: memory of the node's size. A reader that still has it as a recycled node reads only its key and link, which are
        // atomic, and valid with any bits, or discards what it has read (`sample`).
        let (next, new_key) = unsafe {
            (&raw mut (*node).value).write(value());
            (&(*node).next, &(*node).key)
        };
        let bucket = self.bucket(key);
        let added = bucket.locked(
            #[inline(always)]
            |bucket| match bucket.link_to(key) {
                // SAFETY: just made.
                None => Ok(unsafe { bucket.add(node, key) }),
                Some((link, old)) if replaces => {
                    next.store(old.next.load(Ordering::Relaxed), Ordering::Relaxed);
                    new_key.store(key, Ordering::Relaxed);
                    // INVARIANT: from `dsm_alloc`, under the lock.
                    Err([link.swap(node, Ordering::Release), node])
                }
                Some((link, _)) => Err([node, link.load(Ordering::Relaxed)]),
            },
        );
        match added {
            Ok(is_crowded) => {
                self.size.add(1);
                if is_crowded {
                    bucket.grow(context);
                }
                Ok(node)
            }
            Err([unused, kept]) => {
                // SAFETY: from `dsm_alloc`, in no chain, and this caller's alone.
                unsafe { Self::free(unused) };
                Ok(kept)
            }
        }
    }

    /// # Safety
    ///
    /// The node is from `dsm_alloc`, in no chain, and the caller's alone.
    #[inline(always)]
    unsafe fn free(node: *mut Node<E>) {
        // SAFETY: by the caller's promise; it starts with its rcu_head.
        unsafe {
            match CACHE {
                KMALLOC => bindings::dsm_free_rcu(node.cast()),
                _ => bindings::dsm_free(CACHE, node.cast()),
            }
        }
    }

    /// Takes an object's entry out, and returns whether it had one. Any context.
    #[inline(always)]
    pub(crate) fn remove(&self, object: usize) -> bool {
        // Most objects that go have no entry, or nobody changes it at the same time.
        if self.bucket(object).is_empty() {
            return false;
        }
        match CACHE {
            KMALLOC => self.remove_if(object, |_| true),
            // A map has a cache because its entries come and go often.
            _ => self.take_out(object, |_| true),
        }
    }

    /// The same, if `is_due` accepts the entry under its bucket's lock.
    #[inline(never)]
    pub(crate) fn remove_if(&self, object: usize, is_due: impl FnOnce(&E) -> bool) -> bool {
        self.take_out(object, is_due)
    }

    #[inline(always)]
    fn take_out(&self, object: usize, is_due: impl FnOnce(&E) -> bool) -> bool {
        let unlinked = self.bucket(object).locked(|bucket| {
            let (link, node) = bucket
                .link_to(object)
                .filter(|(_, node)| is_due(&node.value))?;
            let old = link.load(Ordering::Relaxed);
            let next = node.next.load(Ordering::Relaxed);
            link.store(
                if next == end_of(link) {
                    null_mut()
                } else {
                    next
                },
                Ordering::Release,
            );
            if CACHE != KMALLOC {
                node.key.store(0, Ordering::Relaxed);
            }
            Some((old, bucket.shrink()))
        });
        let Some((node, branch)) = unlinked else {
            return false;
        };
        self.size.add(-1);
        // SAFETY: from `dsm_alloc`, unlinked by this caller alone; each starts with its rcu_head.
        unsafe {
            Self::free(node);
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
                    f(&Object(node.key(), PhantomData), &node.value);
                }
            });
        }
    }

    /// The same for all buckets. Sleeps between them.
    pub(crate) fn for_each(&self, mut f: impl FnMut(&Object<'_>, &E)) {
        let choose = |object: &Object<'_>, entry: &E| {
            f(object, entry);
            None
        };
        self.pick(0..BUCKETS, choose, |()| ());
    }

    /// Calls `choose` as [`Self::with_bucket`] does, and then `take` with each result, without the lock. After `take`, `choose`
    /// must no longer accept that entry. Sleeps.
    pub(crate) fn pick<T>(
        &self,
        buckets: Range<usize>,
        mut choose: impl FnMut(&Object<'_>, &E) -> Option<T>,
        mut take: impl FnMut(T),
    ) {
        for index in buckets {
            let mut is_due = self
                .buckets
                .get(index)
                .is_some_and(|bucket| !bucket.is_empty());
            while is_due {
                let (mut batch, mut len) = ([const { None }; 16], 0);
                self.with_bucket(index, |object, entry| {
                    if let Some(slot) = batch.get_mut(len) {
                        *slot = choose(object, entry);
                        len += usize::from(slot.is_some());
                    }
                });
                is_due = len == batch.len();
                batch.into_iter().flatten().for_each(&mut take);
            }
            if index % 64 == 0 {
                resched();
            }
        }
    }

    /// Frees everything. After the last hook has returned, and a grace period after that.
    pub(crate) fn destroy(&self) {
        for bucket in &self.buckets {
            // Nobody else uses the bucket any more, which is as good as its lock.
            for first in Locked(bucket, Held(PhantomData)).chains() {
                let mut at = first.swap(null_mut(), Ordering::AcqRel);
                while !at.is_null() && at as usize & END == 0 {
                    // SAFETY: a node in a chain, which nobody else sees any more.
                    let next = unsafe { &*at }.next.load(Ordering::Relaxed);
                    // SAFETY: from `dsm_alloc`.
                    unsafe { bindings::dsm_free(CACHE, at.cast()) };
                    at = next;
                }
            }
            let branch = bucket.branch.swap(0, Ordering::AcqRel);
            if branch != 0 {
                // SAFETY: from `dsm_alloc`, and unlinked.
                unsafe { bindings::dsm_free(KMALLOC, branch as *mut _) };
            }
        }
    }
}

impl<E: Sync, const BUCKETS: usize, const CACHE: usize> PtrMap<E, BUCKETS, CACHE> {
    /// A node of which only `next` is initialized.
    fn take_spare(&self) -> Option<*mut Node<E>> {
        let node = NonNull::new(self.spare.load(Ordering::Relaxed))?.as_ptr();
        self.spare.store(
            // SAFETY: `reserve` has allocated it, and has written this field.
            unsafe { (*node).next.load(Ordering::Relaxed) },
            Ordering::Relaxed,
        );
        Some(node)
    }

    /// As [`Table::reserve`].
    pub(crate) fn reserve(&self, count: u64) -> Result {
        while let Some(node) = self.take_spare() {
            // SAFETY: from `dsm_alloc`, and in no chain.
            unsafe { bindings::dsm_free(CACHE, node.cast()) };
        }
        for _ in 0..count {
            let node = allocate::<Node<E>>(CACHE, Context::Replacement)?;
            // SAFETY: fresh memory of the node's size.
            unsafe {
                (&raw mut (*node).next)
                    .write(AtomicPtr::new(self.spare.swap(node, Ordering::Relaxed)))
            };
        }
        // Imports cannot allocate. The branches that they leave empty are freed afterwards.
        for bucket in &self.buckets {
            if count > (BUCKETS * CROWDED) as u64 {
                bucket.grow(Context::Replacement);
            } else if let Some(unused) = NonNull::new(bucket.locked(|bucket| bucket.shrink())) {
                // SAFETY: as in `remove_if`.
                unsafe { bindings::dsm_free_rcu(unused.as_ptr().cast()) };
            }
        }
        Ok(())
    }

    /// Adds a predecessor's entry, in memory that was reserved.
    pub(crate) fn adopt(&self, key: usize, value: E) -> Result {
        let node = self.take_spare().ok_or(ENOMEM)?;
        // SAFETY: memory of the node's size, from `dsm_alloc`, that nobody else sees. A predecessor passes each key once.
        unsafe {
            node.write(Node {
                rcu: [0; 2],
                next: AtomicPtr::new(null_mut()),
                key: AtomicUsize::new(0),
                value,
            });
            self.bucket(key).locked(|bucket| bucket.add(node, key));
        }
        self.size.add(1);
        Ok(())
    }
}

impl<E: Entry, const BUCKETS: usize, const CACHE: usize> Table for PtrMap<E, BUCKETS, CACHE> {
    fn reserve(&self, count: u64) -> Result {
        Self::reserve(self, count)
    }

    fn export(&self, kind: u32, sink: &mut Sink) {
        (0..BUCKETS).for_each(|index| {
            self.with_bucket(index, |object, entry| {
                entry.export(kind, object.0 as u64, sink)
            })
        });
    }

    fn import(&self, record: &Record<'_>) -> Result {
        self.adopt(record.first::<1>()[0] as usize, E::import(record))
    }
}
