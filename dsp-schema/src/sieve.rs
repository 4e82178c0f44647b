// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tells quickly of most keys that they are not among some others, so that the exact and slower look is taken at few. Must
//! never decide anything: who chooses keys that collide gets the slower look at all of them, and nothing else.

use dsi_engine::image::hash;

/// Bits for each key: of so many other keys, one at most is taken for one of them.
const BITS_EACH: usize = 16;
/// Fewest bits: few keys are held against many.
const LEAST_BITS: usize = 1 << 16;

/// A set of keys of two words that may seem to have more than it was given.
pub(crate) struct Sieve(Vec<u64>);

impl Sieve {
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
    let (mut once, mut twice) = (Sieve::new(items.len()), Sieve::new(items.len()));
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
