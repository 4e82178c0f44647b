//! Caches the containers that were identified last. Process lists and audit events read the cache. The module's
//! questions about containers only fill it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::description::Found;
use super::error::Unclassified;

/// The most entries in the cache. A further entry replaces the oldest.
pub(super) const CAPACITY: usize = 4096;

/// How long an entry is used before the engine's record is read again, for example to notice a new name.
const FRESH: Duration = Duration::from_secs(5);

/// How long a cache entry outlives its container, for audit events that are still on their way.
pub(super) const GRACE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Cgroup(String),
    /// A container without a cgroup of its own, by its monitor's pid.
    Monitor(u32),
}

#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// The identified container, or the error. Errors are cached too, so that a hanging container engine is not waited
    /// for again at once.
    pub result: Result<Found, Unclassified>,
    /// The pid of the container's monitor.
    pub monitor: u32,
    read: Instant,
    ended: Option<Instant>,
}

impl Entry {
    pub fn is_fresh(&self, now: Instant) -> bool {
        now < self.read + FRESH
    }
}

#[derive(Debug, Default)]
pub(super) struct Cache(BTreeMap<Key, Entry>);

impl Cache {
    pub fn get(&self, key: &Key) -> Option<Entry> {
        self.0.get(key).cloned()
    }

    pub fn insert(
        &mut self,
        key: Key,
        monitor: u32,
        result: Result<Found, Unclassified>,
        now: Instant,
    ) {
        let entry = Entry {
            result,
            monitor,
            read: now,
            ended: None,
        };
        self.0.insert(key, entry);
        if self.0.len() > CAPACITY
            && let Some((oldest, _)) = self.0.iter().min_by_key(|(_, entry)| entry.read)
        {
            self.0.remove(&oldest.clone());
        }
    }

    /// Removes the containers that have ended, and returns the number of remaining entries.
    pub fn sweep(&mut self, now: Instant, exists: impl Fn(&Key) -> bool) -> usize {
        self.0.retain(|key, entry| {
            entry.ended = (!exists(key)).then(|| entry.ended.unwrap_or(now));
            entry.ended.is_none_or(|ended| now < ended + GRACE)
        });
        self.0.len()
    }
}
