// SPDX-License-Identifier: GPL-2.0

//! Stores the addresses that each zone's DNS lookups have returned, for the rules that allow
//! outside hosts by name. Only the manager adds and removes addresses, so none expires while the
//! manager is stopped.
//!
//! Cached access decisions stay valid when the addresses change: adding an address never causes a
//! denial, and open connections may continue after their address is removed.

use super::records;
use crate::engine::host::{HostId, KnownHost, MAX_ADDRESSES, MAX_PATTERNS};
use crate::engine::outside::Address;
use crate::engine::{self, ScId};
use crate::refusal::Refusal;
use crate::sys::handover::{kind, Record, Sink};
use crate::sys::sync::lock::{self, Guarded};
use crate::sys::sync::ptrmap::Held;
use crate::sys::sync::rcu::{self, Prepared, RcuMap, Writer};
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

type Patterns = [HostId; MAX_PATTERNS];

static KNOWN: RcuMap<Key, Patterns> = RcuMap::empty();
/// The write handle for [`KNOWN`], the RCU table of the addresses that zones' DNS lookups have
/// returned; `None` until the table is first changed.
static WRITER: Guarded<lock::HOSTS, Option<Writer<Key, Patterns>>> =
    Guarded::new(&lock::HOSTS, None);

/// Returns the IDs of the policy's host-name patterns, such as `*.example.com`, for which a DNS
/// lookup by `zone` has returned `address`. Any context.
#[inline(always)]
pub(crate) fn patterns<'a>(
    zone: ScId,
    address: Address,
    held: &'a Held<'_>,
) -> impl Iterator<Item = HostId> + 'a {
    KNOWN
        .get(Key(address, zone.0), held)
        .map_or(&[][..], |all| all)
        .iter()
        .copied()
        .take_while(|it| *it != HostId::NONE)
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
    )
}

/// Adds, replaces or removes entries in the table of the addresses that zones' DNS lookups have
/// returned. An entry without host-name patterns removes its address. On an error, nothing changes.
fn apply(entries: impl Iterator<Item = KnownHost>) -> Result<(), Refusal> {
    let mut writer = WRITER.lock();
    let writer = match &mut *writer {
        Some(writer) => writer,
        none => none.insert(Writer::new(&KNOWN).map_err(|_| Refusal::NoMemory)?),
    };
    let (mut changes, mut count) = (KVVec::new(), writer.len());
    for it in entries {
        let (key, is_kept) = (Key(it.address, it.zone), it.patterns[0] != HostId::NONE);
        count += usize::from(is_kept && writer.get(key).is_none());
        changes.push(
            (
                key,
                is_kept
                    .then(|| Prepared::new(key, it.patterns))
                    .transpose()?,
            ),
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

fn for_each(mut f: impl FnMut(&[u64]) -> Result) -> Result {
    let each = |Key(address, zone), patterns: &Patterns| {
        f(&KnownHost::new(zone, address, *patterns).encode())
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

/// Imports one resolved address from the previous module.
pub(crate) fn import(record: &Record<'_>) -> Result<(), Refusal> {
    apply(core::iter::once(KnownHost::decode(record.first())))
}

/// Frees the table of the addresses that zones' DNS lookups have returned. Called at unload.
pub(crate) fn clear() {
    *WRITER.lock() = None;
}
