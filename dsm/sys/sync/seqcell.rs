// SPDX-License-Identifier: GPL-2.0

//! A few words that are read and written as one, without a lock: what a socket remembers of its
//! last decision. A reader that meets a writer sees nothing, a writer that meets a writer gives
//! up; both are then as if nothing had been remembered.

use core::sync::atomic::{fence, AtomicU64, Ordering};

/// `N` words, all zero at first.
pub(crate) struct SeqCell<const N: usize> {
    // Odd while somebody writes. As wide as a word, so that there is no gap: what has one is copied when it is made.
    sequence: AtomicU64,
    words: [AtomicU64; N],
}

impl<const N: usize> SeqCell<N> {
    /// All zero.
    pub(crate) const fn new() -> Self {
        Self {
            sequence: AtomicU64::new(0),
            words: [const { AtomicU64::new(0) }; N],
        }
    }

    /// Whether the first words are these.
    #[inline(always)]
    pub(crate) fn is<const M: usize>(&self, words: &[u64; M]) -> bool {
        self.behind::<M, 0>(words).is_some()
    }

    /// What follows behind the first words, if they are these.
    #[inline(always)]
    pub(crate) fn behind<const M: usize, const L: usize>(
        &self,
        words: &[u64; M],
    ) -> Option<[u64; L]> {
        const { assert!(M + L <= N) };
        let before = self.sequence.load(Ordering::Acquire);
        let (first, rest) = self.words.split_at(M);
        // One by one, because a comparison of arrays is a call. The last words differ most often.
        for (word, cell) in words.iter().zip(first).rev() {
            if cell.load(Ordering::Relaxed) != *word {
                return None;
            }
        }
        if before & 1 != 0 {
            return None;
        }
        let mut found = [0; L];
        for (word, cell) in found.iter_mut().zip(rest) {
            *word = cell.load(Ordering::Relaxed);
        }
        fence(Ordering::Acquire);
        (self.sequence.load(Ordering::Relaxed) == before).then_some(found)
    }

    /// Stores a key and its value for [`Self::behind`]. Does nothing during a concurrent write.
    #[inline(always)]
    pub(crate) fn set_both<const M: usize, const L: usize>(&self, words: [u64; M], rest: [u64; L]) {
        const { assert!(M + L <= N) };
        let before = self.sequence.load(Ordering::Relaxed) & !1;
        if self
            .sequence
            .compare_exchange(before, before | 1, Ordering::Acquire, Ordering::Relaxed)
            .is_err()
        {
            return;
        }
        fence(Ordering::Release);
        for (cell, word) in self.words.iter().zip(words) {
            cell.store(word, Ordering::Relaxed);
        }
        for (cell, word) in self.words.split_at(M).1.iter().zip(rest) {
            cell.store(word, Ordering::Relaxed);
        }
        self.sequence
            .store(before.wrapping_add(2), Ordering::Release);
    }
}

impl<const N: usize> Default for SeqCell<N> {
    #[inline(always)]
    fn default() -> Self {
        Self::new()
    }
}
