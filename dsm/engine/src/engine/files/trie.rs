// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A tree whose edges are words, kept in one hash table. A node's number is the index of the edge that leads to it.

use core::ops::DerefMut;

/// Where tables are allocated. The engine has no allocator of its own.
pub trait Memory {
    /// An allocated slice.
    type Slice<T: Copy + Send + Sync>: DerefMut<Target = [T]> + Send + Sync;

    /// `len` copies of a value; `None` if memory is short.
    fn filled<T: Copy + Send + Sync>(len: usize, value: T) -> Option<Self::Slice<T>>;
}

/// The node that has no parent.
pub(super) const ROOT: u32 = 0;
/// The parent of the root.
pub(super) const NO_PARENT: u32 = u32::MAX - 1;
/// The parent in a slot that is not in use.
const VACANT: u32 = u32::MAX;
/// The logarithm of the most slots in a table.
const MAX_BITS: u32 = 22;

#[derive(Clone, Copy)]
pub(super) struct Slot<T> {
    word: u64,
    parent: u32,
    value: T,
}

/// The table has no room for another edge.
pub(super) struct Full;

/// # Invariants
///
/// The number of slots is a power of two, and at least half of them are vacant. Every search therefore ends.
pub(super) struct Trie<T: Copy + Send + Sync, M: Memory> {
    slots: M::Slice<Slot<T>>,
    used: usize,
}

/// Calls `build` with ever larger logarithms of a table's size, from that of `least`, until the contents fit. `None` if memory is short.
pub(super) fn with_room<R>(
    least: usize,
    mut build: impl FnMut(u32) -> Option<Result<R, Full>>,
) -> Option<R> {
    for bits in (least | 1 << 8).ilog2().min(MAX_BITS)..=MAX_BITS {
        if let Ok(built) = build(bits)? {
            return Some(built);
        }
    }
    None
}

impl<T: Copy + Send + Sync, M: Memory> Trie<T, M> {
    /// A tree that has only its root, in 2^`bits` slots.
    pub(super) fn new(bits: u32, root: T) -> Option<Self> {
        let vacant = Slot {
            word: 0,
            parent: VACANT,
            value: root,
        };
        let mut slots = M::filled(1 << bits, vacant)?;
        slots.first_mut()?.parent = NO_PARENT;
        Some(Self { slots, used: 1 })
    }

    /// Both halves of the product are used, so that every byte of the word reaches the low bits.
    #[inline(always)]
    fn home(parent: u32, word: u64) -> usize {
        let product = u128::from(word ^ u64::from(parent) << 32) * 0x9E37_79B9_7F4A_7C15;
        (product >> 64) as usize ^ product as usize
    }

    /// The children of a node that are reached by a word.
    #[inline(always)]
    pub(super) fn children(&self, parent: u32, word: u64) -> impl Iterator<Item = (u32, &T)> {
        let slots = &*self.slots;
        let mut next = Self::home(parent, word);
        core::iter::from_fn(
            #[inline(always)]
            move || loop {
                let at = next & slots.len().wrapping_sub(1);
                let slot = slots.get(at)?;
                next = at.wrapping_add(1);
                if slot.word == word && slot.parent == parent {
                    return Some((at as u32, &slot.value));
                }
                if slot.parent == VACANT {
                    return None;
                }
            },
        )
    }

    /// Adds a child, even if the word already leads to one.
    pub(super) fn add(&mut self, parent: u32, word: u64, value: T) -> Result<u32, Full> {
        let len = self.slots.len();
        if 2 * self.used >= len {
            return Err(Full);
        }
        let home = Self::home(parent, word) & (len - 1);
        for at in (home..home + len).map(|at| at & (len - 1)) {
            if let Some(slot) = self.slots.get_mut(at).filter(|it| it.parent == VACANT) {
                *slot = Slot {
                    word,
                    parent,
                    value,
                };
                self.used += 1;
                return Ok(at as u32);
            }
        }
        Err(Full)
    }

    /// The child that a word leads to. If there is none, it is added with this value.
    pub(super) fn child_or(&mut self, parent: u32, word: u64, value: T) -> Result<u32, Full> {
        let child = self.children(parent, word).next().map(|(child, _)| child);
        child.map_or_else(|| self.add(parent, word, value), Ok)
    }

    #[inline(always)]
    pub(super) fn get(&self, node: u32) -> Option<&T> {
        self.slots.get(node as usize).map(|slot| &slot.value)
    }

    pub(super) fn update(&mut self, node: u32, change: impl FnOnce(&mut T)) {
        if let Some(slot) = self.slots.get_mut(node as usize) {
            change(&mut slot.value);
        }
    }

    /// A node and its ancestors, from the node to the root.
    #[inline(always)]
    pub(super) fn upward(&self, mut node: u32) -> impl Iterator<Item = (u32, &T)> {
        let slots = &*self.slots;
        core::iter::from_fn(move || {
            let slot = slots.get(node as usize)?;
            Some((core::mem::replace(&mut node, slot.parent), &slot.value))
        })
    }
}
