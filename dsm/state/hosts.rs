// SPDX-License-Identifier: GPL-2.0

//! Stores the addresses that each zone's DNS lookups have returned, for the rules that allow
//! outside hosts by name. Only the manager adds and removes addresses, so none expires while the
//! manager is stopped. The module records when each was last used.
//!
//! Cached access decisions stay valid when the addresses change: adding an address never causes a
//! denial, and open connections may continue after their address is removed.

use super::{policy, records};
use crate::engine::host::{HostId, KnownHost, MAX_ADDRESSES, MAX_PATTERNS};
use crate::engine::outside::Address;
use crate::engine::{self, ScId};
use crate::refusal::Refusal;
use crate::sys::clock;
use crate::sys::handover::{kind, Record, Sink};
use crate::sys::net::SockRef;
use crate::sys::sync::lock::{self, Guarded};
use crate::sys::sync::ptrmap::Held;
use crate::sys::sync::rcu::{self, Prepared, RcuMap, Writer};
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::{alloc::KVVec, prelude::*};

/// The lookup key in [`KNOWN`]: an address that a DNS lookup has returned, and the ID of the zone
/// that made the lookup.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Key(Address, u32);

impl rcu::Key for Key {
    /// Hashes the address and zone with a secret seed, because the owner of a DNS name chooses its
    /// addresses and could otherwise force collisions.
    #[inline(always)]
    fn hash(self) -> u32 {
        let Self(Address(high, low), zone) = self;
        (records::hash(&[high, low, zone.into()]) >> 32) as u32
    }
}

/// What the module knows about one address of one zone.
pub(crate) struct Known {
    patterns: [HostId; MAX_PATTERNS],
    /// When the address was added or last allowed something, in seconds since 1970.
    used: AtomicU64,
}

impl Known {
    /// The IDs of the policy's host-name patterns, such as `*.example.com`, that the address has
    /// matched.
    #[inline(always)]
    pub(crate) fn patterns(&self) -> impl Iterator<Item = HostId> + '_ {
        let all = self.patterns.iter().copied();
        all.take_while(|it| *it != HostId::NONE)
    }

    /// Records a use. It writes at most once a minute, because all CPUs read the entry.
    #[inline(always)]
    pub(crate) fn note_use(&self) {
        let now = policy::moment().time;
        if now.wrapping_sub(self.used()) >= 60 {
            self.used.store(now, Ordering::Relaxed);
        }
    }

    #[inline(always)]
    fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }
}

impl Clone for Known {
    fn clone(&self) -> Self {
        Self {
            patterns: self.patterns,
            used: AtomicU64::new(self.used()),
        }
    }
}

static KNOWN: RcuMap<Key, Known> = RcuMap::empty();
/// The write handle for [`KNOWN`], the RCU table of the addresses that zones' DNS lookups have
/// returned; `None` until the table is first changed.
static WRITER: Guarded<lock::HOSTS, Option<Writer<Key, Known>>> = Guarded::new(&lock::HOSTS, None);

/// Returns the entry of an address that a DNS lookup by `zone` has returned. Any context.
#[inline(always)]
pub(crate) fn get<'a>(zone: ScId, address: Address, held: &'a Held<'_>) -> Option<&'a Known> {
    KNOWN.get(Key(address, zone.0), held)
}

/// The number by which the manager tells a socket's DNS replies from those of others. It includes
/// the port, because a client's next socket often gets the memory of its last one.
pub(crate) fn stream_id(sock: SockRef<'_>) -> u64 {
    records::hash(&[sock.key() as u64, sock.port().into()])
}

/// Handles the netlink command `hosts-set`: adds, replaces or removes resolved addresses.
pub(crate) fn set(bytes: &[u8]) -> Result<(), Refusal> {
    const LEN: usize = 8 * KnownHost::WORDS;
    if bytes.len() % LEN != 0 {
        return Err(Refusal::HostsLength {
            found: bytes.len(),
            each: LEN,
        });
    }
    let word = |entry: &[u8], n: usize| {
        entry
            .get(8 * n..)
            .and_then(<[u8]>::first_chunk)
            .copied()
            .map_or(0, u64::from_ne_bytes)
    };
    apply(
        bytes
            .chunks(LEN)
            .map(|entry| KnownHost::decode(core::array::from_fn(|n| word(entry, n)))),
        clock::now(),
    )
}

/// Adds, replaces or removes entries in the table of the addresses that zones' DNS lookups have
/// returned. An entry without host-name patterns removes its address. A new address counts as used
/// at `added`. On an error, nothing changes.
fn apply(entries: impl Iterator<Item = KnownHost>, added: u64) -> Result<(), Refusal> {
    let mut writer = WRITER.lock();
    let writer = match &mut *writer {
        Some(writer) => writer,
        none => none.insert(Writer::new(&KNOWN).map_err(|_| Refusal::NoMemory)?),
    };
    let (mut changes, mut count) = (KVVec::new(), writer.len());
    for it in entries {
        let (key, is_kept) = (Key(it.address, it.zone), it.patterns[0] != HostId::NONE);
        let used = writer.get(key).map(Known::used);
        count += usize::from(is_kept && used.is_none());
        let known = Known {
            patterns: it.patterns,
            used: AtomicU64::new(used.unwrap_or(added)),
        };
        changes.push(
            (key, is_kept.then(|| Prepared::new(key, known)).transpose()?),
            GFP_KERNEL,
        )?;
    }
    if count > MAX_ADDRESSES {
        return Err(Refusal::Hosts {
            most: MAX_ADDRESSES,
        });
    }
    for (key, entry) in changes {
        match entry {
            Some(entry) => writer.put(entry),
            None => drop(writer.remove(key)),
        }
    }
    Ok(())
}

/// Calls `f` with the words of each entry, followed by the time of its last use.
fn for_each(mut f: impl FnMut(&[u64]) -> Result) -> Result {
    let each = |Key(address, zone), known: &Known| {
        let entry = KnownHost::new(zone, address, known.patterns).encode();
        let word = |n| entry.get(n).copied().unwrap_or(known.used());
        f(&core::array::from_fn::<_, { KnownHost::WORDS + 1 }, _>(
            word,
        ))
    };
    WRITER
        .lock()
        .as_ref()
        .map_or(Ok(()), |writer| writer.try_for_each(each))
}

/// Handles the netlink command `hosts-get`: lists all resolved addresses.
pub(crate) fn list() -> Result<KVVec<u64>> {
    let mut reply = KVVec::new();
    for_each(|words| records::push(&mut reply, engine::records::kind::HOST, [words, &[]]))?;
    Ok(reply)
}

/// Writes the addresses that zones' DNS lookups have returned, for the new module during an
/// upgrade.
pub(crate) fn export(sink: &mut Sink) -> Result {
    for_each(|words| {
        sink.put(kind::HOST, words, &[]);
        Ok(())
    })
}

/// Imports one resolved address from the previous module. That of release 1.0 omits the last use.
pub(crate) fn import(record: &Record<'_>) -> Result<(), Refusal> {
    let used = record.words.get(KnownHost::WORDS).copied();
    let entry = core::iter::once(KnownHost::decode(record.first()));
    apply(entry, used.unwrap_or_else(clock::now))
}

/// Frees the table of the addresses that zones' DNS lookups have returned. Called at unload.
pub(crate) fn clear() {
    *WRITER.lock() = None;
}
