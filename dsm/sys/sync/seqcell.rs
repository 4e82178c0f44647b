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

    /// Rises by two with each write.
    #[inline(always)]
    pub(crate) fn writes(&self) -> u64 {
        self.sequence.load(Ordering::Relaxed)
    }

    /// The first words as they were at one moment.
    #[inline(always)]
    pub(crate) fn get<const M: usize>(&self) -> Option<[u64; M]> {
        const { assert!(M <= N) };
        let before = self.sequence.load(Ordering::Acquire);
        if before & 1 != 0 {
            return None;
        }
        let mut words = [0; M];
        for (word, cell) in words.iter_mut().zip(&self.words) {
            *word = cell.load(Ordering::Relaxed);
        }
        fence(Ordering::Acquire);
        (self.sequence.load(Ordering::Relaxed) == before).then_some(words)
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
        self.read(words, || true)
    }

    /// The same, if the cell's last word is `tag`.
    #[inline(always)]
    pub(crate) fn tagged<const M: usize, const L: usize>(&self, tag: u64, words: &[u64; M]) -> Option<[u64; L]> {
        const { assert!(M + L < N) };
        self.read(words, || self.words.last().is_some_and(|last| last.load(Ordering::Relaxed) == tag))
    }

    #[inline(always)]
    fn read<const M: usize, const L: usize>(&self, words: &[u64; M], is_wanted: impl FnOnce() -> bool) -> Option<[u64; L]> {
        let before = self.sequence.load(Ordering::Acquire);
        let (first, rest) = self.words.split_at(M);
        // One by one, because a comparison of arrays is a call. The last words differ most often.
        for (word, cell) in words.iter().zip(first).rev() {
            if cell.load(Ordering::Relaxed) != *word {
                return None;
            }
        }
        if before & 1 != 0 || !is_wanted() {
            return None;
        }
        let mut found = [0; L];
        for (word, cell) in found.iter_mut().zip(rest) {
            *word = cell.load(Ordering::Relaxed);
        }
        fence(Ordering::Acquire);
        (self.sequence.load(Ordering::Relaxed) == before).then_some(found)
    }

    /// Puts other words in the first places, unless somebody else is doing so.
    #[inline(always)]
    pub(crate) fn set<const M: usize>(&self, words: [u64; M]) {
        self.set_both(words, []);
    }

    /// The same, for [`Self::behind`].
    #[inline(always)]
    pub(crate) fn set_both<const M: usize, const L: usize>(&self, words: [u64; M], rest: [u64; L]) {
        const { assert!(M + L <= N) };
        self.write(words, rest, None);
    }

    /// The same, for [`Self::tagged`].
    #[inline(always)]
    pub(crate) fn set_tagged<const M: usize, const L: usize>(&self, tag: u64, words: [u64; M], rest: [u64; L]) {
        const { assert!(M + L < N) };
        self.write(words, rest, Some(tag));
    }

    #[inline(always)]
    fn write<const M: usize, const L: usize>(&self, words: [u64; M], rest: [u64; L], tag: Option<u64>) {
        let before = self.sequence.load(Ordering::Relaxed);
        if before & 1 != 0
            || self
                .sequence
                .compare_exchange(
                    before,
                    before.wrapping_add(1),
                    Ordering::Acquire,
                    Ordering::Relaxed,
                )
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
        if let (Some(cell), Some(tag)) = (self.words.last(), tag) {
            cell.store(tag, Ordering::Relaxed);
        }
        self.sequence
            .store(before.wrapping_add(2), Ordering::Release);
    }
}
