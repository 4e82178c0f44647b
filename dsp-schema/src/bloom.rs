// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A Bloom filter, which rules out most keys before a slower, exact lookup.
//!
//! It never decides a result. Keys that are chosen to collide only cause the exact lookup for all of them.

use dsi_engine::image::hash;

/// Bits for each key: of so many other keys, one at most is taken for one of them.
const BITS_EACH: usize = 16;
/// Fewest bits: few keys are held against many.
const LEAST_BITS: usize = 1 << 16;

/// A set of 128-bit keys with false positives and no false negatives.
pub(crate) struct BloomFilter(Vec<u64>);

impl BloomFilter {
    /// An empty one for so many keys.
    pub(crate) fn new(keys: usize) -> Self {
        let bits = (keys * BITS_EACH).max(LEAST_BITS).next_power_of_two();
        Self(vec![0; bits / 64])
    }

    /// Adds a key, and says whether it may have been there.
    pub(crate) fn add(&mut self, key: (u64, u64)) -> bool {
        let (word, bit) = self.place(key);
        let before = self.0[word];
        self.0[word] |= bit;
        before & bit != 0
    }

    /// True of each key that was added.
    pub(crate) fn may_have(&self, key: (u64, u64)) -> bool {
        let (word, bit) = self.place(key);
        self.0[word] & bit != 0
    }

    fn place(&self, (a, b): (u64, u64)) -> (usize, u64) {
        // Truncation is the point.
        let hash = hash(0, a, b) as usize;
        ((hash / 64) & (self.0.len() - 1), 1 << (hash % 64))
    }
}

/// Key and place of each item whose key another one has, and of a few more, rising. `words` should tell most keys apart.
pub(crate) fn alike<T, K: Ord>(
    items: &[T],
    key: impl Fn(&T) -> K,
    words: impl Fn(&K) -> (u64, u64),
) -> Vec<(K, u32)> {
    let (mut once, mut twice) = (BloomFilter::new(items.len()), BloomFilter::new(items.len()));
    for item in items {
        let words = words(&key(item));
        if once.add(words) {
            twice.add(words);
        }
    }
    // There are no more than an image has bytes.
    let places = items.iter().map(key).zip(0..);
    let mut alike: Vec<_> = places
        .filter(|(key, _)| twice.may_have(words(key)))
        .collect();
    alike.sort_unstable();
    alike
}
