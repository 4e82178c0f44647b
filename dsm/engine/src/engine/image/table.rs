// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The hash table of a section: a bucket index, followed by the entries sorted by bucket.

use super::super::bytes::{array_at, u32_at};
use super::entries::Entry;
use super::layout::FORMAT;

/// The hash of a key, given as two words; few instructions, and the compiler checks the length of each bucket.
#[inline(always)]
pub const fn hash(seed: u32, a: u64, b: u64) -> u64 {
    let x = (a ^ seed as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let x = (x ^ (x >> 32) ^ b).wrapping_mul(0xD6E8_FEB8_6659_FD93);
    x ^ (x >> 32)
}

/// Where a section's table lies. Offsets are from the start of the image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Table {
    pub(crate) index: u32,
    pub(crate) entries: u32,
    pub(crate) count: u32,
    pub(crate) mask: u32,
}

impl Table {
    pub(crate) const EMPTY: Self = Self {
        index: 0,
        entries: 0,
        count: 0,
        mask: 0,
    };

    /// Offset of the first entry and number of entries of the bucket that a key belongs to.
    #[inline(always)]
    fn bucket<E: Entry>(&self, bytes: &[u8], bucket: u32) -> (usize, u32) {
        let at = (self.index as usize).wrapping_add((bucket as usize).wrapping_mul(4));
        let bounds: [u8; 8] = array_at(bytes, at);
        let (start, end) = (u32_at(&bounds, 0), u32_at(&bounds, 4));
        let first = entry_at::<E>(self, start);
        let longest = const { E::KIND.max_bucket_len(FORMAT) };
        // Validation has seen to the bound; kept here so that no look-up is ever longer, whatever the bytes.
        (first, end.wrapping_sub(start).min(longest))
    }

    /// The bucket of a key.
    #[inline(always)]
    pub(crate) const fn bucket_of(&self, seed: u32, words: (u64, u64)) -> u32 {
        hash(seed, words.0, words.1) as u32 & self.mask
    }

    /// Calls `f` with each entry in the bucket of a key, until it returns true.
    #[inline(always)]
    pub(crate) fn scan<E: Entry>(
        &self,
        bytes: &[u8],
        seed: u32,
        words: (u64, u64),
        mut f: impl FnMut(&E) -> bool,
    ) {
        if self.count == 0 {
            return;
        }
        let (mut at, count) = self.bucket::<E>(bytes, self.bucket_of(seed, words));
        for _ in 0..count {
            if f(&E::read(bytes, at)) {
                return;
            }
            at = at.wrapping_add(E::LEN);
        }
    }
}

/// Where the `n`th entry of a table starts.
#[inline(always)]
pub(crate) fn entry_at<E: Entry>(table: &Table, n: u32) -> usize {
    (table.entries as usize).wrapping_add((n as usize).wrapping_mul(E::LEN))
}
