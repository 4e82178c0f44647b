//! The addresses that the module should have, with their lifetimes and quotas.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::{Duration, SystemTime};

use dsi_engine::host::{HostId, KnownHost, MAX_ADDRESSES, MAX_PATTERNS};
use dsi_engine::outside::Address;

/// The most addresses of one zone.
pub(super) const QUOTA: usize = 16_384;
/// How long an address lasts after its last answer or use. The TTL plays no part, because many programs ignore it.
pub(super) const LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);

/// An address has matched a pattern.
#[derive(Clone, Copy)]
pub(super) struct Match {
    pub(super) pattern: HostId,
    /// The time of its last answer or use.
    pub(super) seen: SystemTime,
}

#[derive(Default)]
struct Zone {
    addresses: HashMap<Address, Vec<Match>>,
    /// The addresses of each pattern, those that were seen longest ago first.
    by_age: HashMap<HostId, BTreeSet<(SystemTime, Address)>>,
}

#[derive(Default)]
pub(super) struct Table {
    zones: HashMap<u32, Zone>,
    len: usize,
    /// The entries in which the module differs.
    changed: HashSet<(u32, Address)>,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn matches(&self, zone: u32, address: Address) -> &[Match] {
        let found = self
            .zones
            .get(&zone)
            .and_then(|it| it.addresses.get(&address));
        found.map_or(&[], Vec::as_slice)
    }

    /// Adds or renews a match. Returns how many others have made room for it.
    pub(super) fn add(&mut self, zone: u32, address: Address, mut new: Match) -> u64 {
        let known = self.matches(zone, address);
        let same = known.iter().find(|it| it.pattern == new.pattern).copied();
        let oldest = known.iter().min_by_key(|it| it.seen).copied();
        let replaced = same.or(oldest.filter(|_| known.len() == MAX_PATTERNS));
        if let Some(same) = same {
            new.seen = new.seen.max(same.seen);
        }
        let of_zone = self.zones.entry(zone).or_default();
        if let Some(old) = replaced {
            self.len -= usize::from(of_zone.remove(address, old));
        }
        let matches = of_zone.addresses.entry(address).or_default();
        self.len += usize::from(matches.is_empty());
        matches.reserve_exact(1);
        matches.push(new);
        let by_age = of_zone.by_age.entry(new.pattern).or_default();
        by_age.insert((new.seen, address));
        if same.is_none() {
            self.changed.insert((zone, address));
        }
        let mut evicted = 0;
        while self.crowded(zone).and_then(|it| self.evict(it)).is_some() {
            evicted += 1;
        }
        evicted
    }

    /// The zone that must give up an address, after this one has got one.
    fn crowded(&self, zone: u32) -> Option<u32> {
        let size = |zone: &u32| self.zones.get(zone).map_or(0, |it| it.addresses.len());
        match size(&zone) {
            ..=QUOTA if self.len <= MAX_ADDRESSES => None,
            ..=QUOTA => self.zones.keys().copied().max_by_key(size),
            _ => Some(zone),
        }
    }

    /// Removes the oldest match of the zone's largest pattern, so that one name with many addresses displaces no other.
    fn evict(&mut self, zone: u32) -> Option<()> {
        let largest = self
            .zones
            .get(&zone)?
            .by_age
            .iter()
            .max_by_key(|(_, it)| it.len());
        let (pattern, (_, address)) = largest.and_then(|(id, it)| Some((*id, *it.first()?)))?;
        let old = *self
            .matches(zone, address)
            .iter()
            .find(|it| it.pattern == pattern)?;
        self.remove(zone, address, old);
        Some(())
    }

    fn remove(&mut self, zone: u32, address: Address, old: Match) {
        if let Some(of_zone) = self.zones.get_mut(&zone) {
            self.len -= usize::from(of_zone.remove(address, old));
            self.changed.insert((zone, address));
        }
    }

    pub(super) fn expire(&mut self, now: SystemTime) {
        let mut expired = Vec::new();
        for (zone, address, matches) in self.entries() {
            let ended = matches.iter().filter(|it| it.seen + LIFETIME <= now);
            expired.extend(ended.map(|it| (zone, address, *it)));
        }
        for (zone, address, old) in expired {
            self.remove(zone, address, old);
        }
        self.zones.retain(|_, it| !it.addresses.is_empty());
    }

    pub(super) fn clear(&mut self) {
        let all = Vec::from_iter(self.entries().map(|(zone, address, _)| (zone, address)));
        self.changed.extend(all);
        (self.zones, self.len) = Default::default();
    }

    fn entries(&self) -> impl Iterator<Item = (u32, Address, &[Match])> {
        let zones = self.zones.iter();
        zones.flat_map(|(zone, it)| it.addresses.iter().map(|(at, all)| (*zone, *at, &**all)))
    }

    /// Adopts the module's entries that no manager has removed, each with its last use, and has all entries sent that the
    /// module lacks.
    pub(super) fn reconcile(&mut self, loaded: &[(KnownHost, SystemTime)]) {
        let is_removed = |it: &KnownHost| self.changed.contains(&(it.zone, it.address));
        let kept = Vec::from_iter(loaded.iter().filter(|(it, _)| !is_removed(it)));
        for &(entry, seen) in kept {
            for pattern in entry.patterns.into_iter().filter(|it| it.is_pattern()) {
                let known = self.matches(entry.zone, entry.address);
                if known
                    .iter()
                    .all(|it| it.pattern != pattern || it.seen < seen)
                {
                    self.add(entry.zone, entry.address, Match { pattern, seen });
                }
            }
        }
        let all = Vec::from_iter(self.entries().map(|(zone, address, _)| (zone, address)));
        self.changed.extend(all);
        for (entry, _) in loaded {
            if *entry == self.entry(entry.zone, entry.address) {
                self.changed.remove(&(entry.zone, entry.address));
            }
        }
    }

    fn entry(&self, zone: u32, address: Address) -> KnownHost {
        let patterns = self.matches(zone, address).iter().map(|it| it.pattern);
        KnownHost::new(zone, address, BTreeSet::from_iter(patterns))
    }

    /// Passes the changes to `load`: first the removals, which make room. They stay pending if that fails.
    pub(super) fn flush<E>(
        &mut self,
        mut load: impl FnMut(&[KnownHost]) -> Result<(), E>,
    ) -> Result<(), E> {
        let entries = self.changed.iter().map(|(zone, at)| self.entry(*zone, *at));
        let (kept, removed): (Vec<_>, Vec<_>) = entries.partition(|it| it.patterns[0].is_pattern());
        load(&removed)?;
        load(&kept)?;
        self.changed = HashSet::new();
        Ok(())
    }
}

impl Zone {
    /// Returns whether that was the address's last match.
    fn remove(&mut self, address: Address, old: Match) -> bool {
        if let Some(by_age) = self.by_age.get_mut(&old.pattern) {
            by_age.remove(&(old.seen, address));
            if by_age.is_empty() {
                self.by_age.remove(&old.pattern);
            }
        }
        let Some(matches) = self.addresses.get_mut(&address) else {
            return false;
        };
        matches.retain(|it| it.pattern != old.pattern);
        matches.is_empty() && self.addresses.remove(&address).is_some()
    }
}
