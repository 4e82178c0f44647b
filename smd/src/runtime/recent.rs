//! A bounded map that forgets the entries that were written longest ago.

use std::collections::HashMap;
use std::hash::Hash;

/// Holds at least the last `SIZE` keys that were written, and at most twice as many.
#[derive(Debug)]
pub(crate) struct Recent<K, V, const SIZE: usize> {
    new: HashMap<K, V>,
    old: HashMap<K, V>,
}

impl<K, V, const SIZE: usize> Default for Recent<K, V, SIZE> {
    fn default() -> Self {
        let (new, old) = Default::default();
        Self { new, old }
    }
}

impl<K: Eq + Hash, V, const SIZE: usize> Recent<K, V, SIZE> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.new.get(key).or_else(|| self.old.get(key))
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        if self.new.len() == SIZE && !self.new.contains_key(&key) {
            self.old = std::mem::take(&mut self.new);
        }
        self.old.remove(&key);
        self.new.insert(key, value);
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        self.new.remove(key).or_else(|| self.old.remove(key))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.old.iter().chain(&self.new)
    }

    /// Removes the entries that `keep` rejects, and frees their memory.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        for generation in [&mut self.new, &mut self.old] {
            generation.retain(&mut keep);
            generation.shrink_to(2 * generation.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewritten_key_stays_and_the_others_age_out() {
        let mut recent = Recent::<u32, u32, 4>::default();
        for key in 1..100 {
            recent.insert(key, key);
            recent.insert(0, key);
            assert!(recent.new.len() + recent.old.len() <= 8);
        }
        let found = [0, 1, 97].map(|key| recent.get(&key).copied());
        assert_eq!(found, [Some(99), None, Some(97)]);
    }
}
