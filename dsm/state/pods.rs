// SPDX-License-Identifier: GPL-2.0

//! Records which node has each address of a pod (docs/internals/pods.md).
//!
//! Pods come and go all day, so a change must not invalidate the cached verdicts unless one of them
//! may depend on it. Each lookup therefore marks its address, and a change checks that mark.

use crate::counters::{self, Event};
use crate::engine::netlink::numbers as attr;
use crate::engine::network::MAX_CLUSTER_PODS;
use crate::engine::outside::Address;
use crate::engine::SnId;
use crate::refusal::Refusal;
use crate::sys::handover::{kind, Sink};
use crate::sys::sync::ptrmap::{resched, Held};
use crate::sys::sync::rcu::{Key as _, Prepared, RcuMap, Writer};
use core::net::IpAddr;
use core::sync::atomic::{fence, AtomicBool, AtomicU64, Ordering};
use kernel::{alloc::KVVec, prelude::*};

type Key = [u64; 2];

/// The size of an entry of the netlink command `pods-set`: an address and an SnID.
const ENTRY: usize = 18;
const MARK_BITS: u32 = 18;

#[derive(Clone, Copy)]
struct Owner {
    snid: SnId,
    /// The stamp of the last command that set the address.
    stamp: u32,
}

static OWNERS: RcuMap<Key, Owner> = RcuMap::empty();
/// Whether the table has ever had an entry. Until then, lookups skip it and mark nothing.
static IS_USED: AtomicBool = AtomicBool::new(false);
/// A bit for each hash of an address. It is set if such an address was looked up, whether it was
/// found or not, since a change of this table last invalidated the caches.
static MARKS: [AtomicU64; 1 << (MARK_BITS - 6)] =
    [const { AtomicU64::new(0) }; 1 << (MARK_BITS - 6)];

fn key(address: IpAddr) -> Key {
    let Address(high, low) = Address::of(address);
    [high, low]
}

fn mark_of(key: Key) -> Option<(&'static AtomicU64, u64)> {
    let index = (key.hash() >> (u32::BITS - MARK_BITS)) as usize;
    Some((MARKS.get(index / 64)?, 1 << (index % 64)))
}

fn is_marked(key: Key) -> bool {
    mark_of(key).is_some_and(|(word, bit)| word.load(Ordering::Relaxed) & bit != 0)
}

/// Returns the node that has a pod with this address. Any context.
#[inline(always)]
pub(super) fn owner(address: IpAddr, held: &Held<'_>) -> Option<SnId> {
    // The generation, which the caller has read before, orders this.
    match IS_USED.load(Ordering::Relaxed) {
        true => look_up(key(address), held),
        false => None,
    }
}

#[inline(never)]
fn look_up(key: Key, held: &Held<'_>) -> Option<SnId> {
    if !is_marked(key) {
        let (word, bit) = mark_of(key)?;
        word.fetch_or(bit, Ordering::Relaxed);
    }
    // Pairs with the fence in `Pods::set`: either this finds the change, or that finds the mark.
    fence(Ordering::SeqCst);
    OWNERS.get(key, held).map(|owner| owner.snid)
}

/// The handle through which netlink commands change the table.
pub(crate) struct Pods(Writer<Key, Owner>);

impl Pods {
    pub(super) fn new() -> Result<Self> {
        Writer::new(&OWNERS).map(Self)
    }

    /// Adds, moves or removes the addresses in `entries`. With `prunes`, it first removes all that
    /// have another stamp. Returns whether a node has lost an address.
    pub(crate) fn set(
        &mut self,
        entries: &[u8],
        stamp: u32,
        prunes: bool,
    ) -> Result<bool, Refusal> {
        let attr = attr::pods::ENTRIES;
        // Each address with its new node, and with its entry unless it is removed.
        let mut changes = KVVec::new();
        if prunes {
            self.0.try_for_each(|key, owner| {
                resched();
                match owner.stamp == stamp {
                    true => Ok(()),
                    false => changes.push((key, SnId::NONE, None), GFP_KERNEL),
                }
            })?;
        }
        let mut found = self.0.len();
        for (index, entry) in entries.chunks(ENTRY).enumerate() {
            let Some((&octets, &[a, b])) = entry.split_first_chunk::<16>() else {
                return Err(Refusal::NetworkInvalid { attr, index });
            };
            let (key, snid) = (
                key(octets.into()),
                SnId::from_u16(u16::from_ne_bytes([a, b])),
            );
            let entry = (!snid.is_none()).then(|| Prepared::new(key, Owner { snid, stamp }));
            found += usize::from(entry.is_some() && self.0.get(key).is_none());
            changes.push((key, snid, entry.transpose()?), GFP_KERNEL)?;
        }
        if found > MAX_CLUSTER_PODS {
            let most = MAX_CLUSTER_PODS;
            return Err(Refusal::Networks { attr, found, most });
        }
        let mut is_stale = found > 0 && !IS_USED.swap(true, Ordering::Relaxed);
        let mut is_lost = false;
        for (key, snid, entry) in changes {
            resched();
            let before = self.0.get(key).map_or(SnId::NONE, |owner| owner.snid);
            match entry {
                Some(entry) => self.0.put(entry),
                None => _ = self.0.remove(key),
            }
            fence(Ordering::SeqCst);
            is_stale |= before != snid && is_marked(key);
            is_lost |= before != snid && !before.is_none();
        }
        if is_stale {
            // A lookup under the new generation finds the marks cleared, and sets its own again.
            for word in &MARKS {
                word.store(0, Ordering::Relaxed);
            }
            super::changed();
            counters::add(Event::PodInvalidation);
        }
        Ok(is_lost)
    }

    /// Writes the table for the new module during an upgrade.
    pub(super) fn export(&self, sink: &mut Sink) -> Result {
        self.0.try_for_each(|[high, low], owner| {
            let (address, snid) = (
                u128::from(high) << 64 | u128::from(low),
                owner.snid.get() as u16,
            );
            let mut entry = [0; ENTRY];
            // The kernel's own crate has another `chain` in its prelude.
            let bytes = Iterator::chain(address.to_be_bytes().into_iter(), snid.to_ne_bytes());
            entry
                .iter_mut()
                .zip(bytes)
                .for_each(|(to, from)| *to = from);
            sink.put(kind::POD, &[owner.stamp.into()], &entry);
            Ok(())
        })
    }
}
