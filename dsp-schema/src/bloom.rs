// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A Bloom filter, which rules out most keys before a slower, exact lookup.
//!
//! It never decides a result. Keys that are chosen to collide only cause the exact lookup for all of them.

use dsi_engine::image::hash;

/// The Bloom filter's number of bits for each key. At most one in this many absent keys is a false positive.
const BITS_EACH: usize = 16;
/// The Bloom filter's minimum number of bits, because a filter that holds few keys may be probed with many keys.
const LEAST_BITS: usize = 1 << 16;

/// A set of 128-bit keys with false positives and no false negatives.
pub(crate) struct BloomFilter(Vec<u64>);

impl BloomFilter {
    /// Creates an empty filter for this number of keys.
    pub(crate) fn new(keys: usize) -> Self {
        let bits = (keys * BITS_EACH).max(LEAST_BITS).next_power_of_two();
        Self(vec![0; bits / 64])
    }

    /// Adds a key, and returns whether it may have been present.
    pub(crate) fn add(&mut self, key: (u64, u64)) -> bool {
        let (word, bit) = self.place(key);
        let before = self.0[word];
        self.0[word] |= bit;
        before & bit != 0
    }

    /// Whether a key may be present; always true for a key that was added.
    pub(crate) fn may_have(&self, key: (u64, u64)) -> bool {
        let (word, bit) = self.place(key);
        self.0[word] & bit != 0
    }

    fn place(&self, (a, b): (u64, u64)) -> (usize, u64) {
        // Truncating the hash to a `usize` is intended.
        let hash = hash(0, a, b) as usize;
        ((hash / 64) & (self.0.len() - 1), 1 << (hash % 64))
    }
}

/// The key and index of each item that shares its key with another, and of a few false positives, sorted. `words`
/// should distinguish most keys.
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
    // The indexes fit in 32 bits, because there are no more items than an image has bytes.
    let places = items.iter().map(key).zip(0..);
    let mut alike: Vec<_> = places
        .filter(|(key, _)| twice.may_have(words(key)))
        .collect();
    alike.sort_unstable();
    alike
}
