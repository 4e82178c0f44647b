// SPDX-License-Identifier: GPL-2.0

//! Records which IP networks, such as pod subnets, belong to which node. To find the network that
//! contains an address, a lookup tries each prefix length in use, longest first.

use super::snid_map::SnIdMap;
use crate::engine::network::{
    MAX_BLOCKED, MAX_LINK_LOCAL, MAX_NETWORKS, MAX_PRIVATE, MAX_UNLISTED,
};
use crate::engine::outside::{Address, IPV4_PREFIX, MAX_PREFIX};
use crate::engine::SnId;
use crate::refusal::Refusal;
use crate::sys::handover::{kind, Sink};
use crate::sys::sync::ptrmap::Held;
use crate::sys::sync::rcu::{Prepared, RcuMap, Writer};
use core::net::IpAddr;
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::{alloc::KVVec, prelude::*};

/// Whether a node's IP network is known to the whole cluster, exists only inside the local node, is
/// only claimed by the node, or is blocked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Every node of the cluster knows that the network belongs to this node.
    Routed,
    /// The network exists only inside the local node, like a container bridge.
    Private,
    /// A node claims the network, but the server has not registered it for that node, or it is a
    /// link-local address. Its addresses do not count as the node's, and no rule for a host name
    /// allows them.
    Unlisted,
    /// The network is a quarantined or removed node's.
    Blocked,
}

/// The hash table key of an IP network: two words of address, and one word with the network's
/// [`Kind`] and prefix length.
type Key = [u64; 3];

/// Maps each IP network to the node that owns it. A private or blocked network
/// maps to `SnId::NONE`.
static OWNERS: RcuMap<Key, SnId> = RcuMap::empty();

/// Bitmaps of the prefix lengths that have been used, for each kind of network and IP version. Bit
/// n stands for the length n + 1.
static LENGTHS: [[AtomicU64; 2]; 8] = [const { [const { AtomicU64::new(0) }; 2] }; 8];

fn lengths(kind: Kind, address: Address) -> Option<&'static [AtomicU64; 2]> {
    LENGTHS.get(2 * kind as usize + usize::from(address.is_ipv4()))
}

fn key(kind: Kind, address: Address, bits: u8) -> Key {
    let Address(high, low) = address.first(bits);
    [high, low, (kind as u64) << 8 | u64::from(bits)]
}

/// Finds the IP network of the given kind that contains `address` and has the longest prefix, and
/// returns the node that it belongs to. Any context.
#[inline(always)]
pub(crate) fn owner(kind: Kind, address: IpAddr, held: &Held<'_>) -> Option<SnId> {
    let address = Address::of(address);
    let [low, high] = lengths(kind, address)?
        .each_ref()
        .map(|word| word.load(Ordering::Relaxed));
    // Most kinds have no network, and a new flow with a peer outside asks dozens of times.
    match u128::from(high) << 64 | u128::from(low) {
        0 => None,
        all => search(kind, address, all, held),
    }
}

/// Tries the prefix lengths whose bits are set in `left`, longest first.
#[inline(never)]
fn search(kind: Kind, address: Address, mut left: u128, held: &Held<'_>) -> Option<SnId> {
    while left != 0 {
        let bits = MAX_PREFIX - left.leading_zeros() as u8;
        if let Some(snid) = OWNERS.get(key(kind, address, bits), held) {
            return Some(*snid);
        }
        left &= !(1 << (bits - 1));
    }
    None
}

/// A validated list of networks from the netlink command `networks-set` or `blocked-set`.
pub(crate) struct List(KVVec<(Kind, Address, u8)>);

impl List {
    /// Returns an empty list of networks.
    pub(crate) const fn new() -> Self {
        Self(KVVec::new())
    }

    /// Validates and appends the networks in `bytes`. An error names the netlink attribute `attr`.
    pub(crate) fn read(&mut self, kind: Kind, bytes: &[u8], attr: u16) -> Result<(), Refusal> {
        let most = match kind {
            Kind::Routed => MAX_NETWORKS,
            Kind::Private => MAX_PRIVATE,
            Kind::Unlisted => MAX_UNLISTED + MAX_LINK_LOCAL,
            Kind::Blocked => MAX_BLOCKED,
        };
        let entries = bytes.chunks(17);
        if entries.len() > most {
            let found = entries.len();
            return Err(Refusal::Networks { attr, found, most });
        }
        for (index, entry) in entries.enumerate() {
            let invalid = Refusal::NetworkInvalid { attr, index };
            let Some((&octets, &[bits])) = entry.split_first_chunk::<16>() else {
                return Err(invalid);
            };
            let address = Address::of(IpAddr::from(octets));
            let all = if address.is_ipv4() { IPV4_PREFIX } else { 0 };
            if bits <= all || bits > MAX_PREFIX || address.first(bits) != address {
                return Err(invalid);
            }
            self.0.push((kind, address, bits), GFP_KERNEL)?;
        }
        Ok(())
    }

    fn keys(&self) -> impl Iterator<Item = Key> + '_ {
        self.0
            .iter()
            .map(|&(kind, address, bits)| key(kind, address, bits))
    }
}

/// Each node's list of IP networks, and the write handle for [`OWNERS`], the table that maps a
/// network to its node.
pub(super) struct Networks {
    owners: Writer<Key, SnId>,
    lists: SnIdMap<List>,
    blocked: List,
}

impl Networks {
    pub(super) fn new() -> Result<Self> {
        Ok(Self {
            owners: Writer::new(&OWNERS)?,
            lists: SnIdMap::new(),
            blocked: List::new(),
        })
    }

    /// Replaces the list of IP networks, such as pod subnets, whose addresses count as a node's.
    /// With `SnId::NONE`, sets the networks that exist only inside the local node. Returns whether
    /// a network was removed from this node or taken from another.
    pub(super) fn set(&mut self, snid: SnId, list: List) -> Result<bool, Refusal> {
        let is_taken = |key| self.owners.get(key).is_some_and(|owner| *owner != snid);
        let lost = list.keys().any(is_taken);
        if self.lists.get(snid).is_none() {
            self.lists.insert(snid, List::new())?;
        }
        self.publish(snid, &list)?;
        Ok(self.replace(snid, list) || lost)
    }

    /// Replaces the blocked networks. Returns whether one of them is new.
    pub(super) fn set_blocked(&mut self, list: List) -> Result<bool, Refusal> {
        let has_new = list.keys().any(|key| self.owners.get(key).is_none());
        self.publish(SnId::NONE, &list)?;
        withdraw(&mut self.owners, SnId::NONE, &self.blocked, &list);
        self.blocked = list;
        Ok(has_new)
    }

    /// Adds all of a node's networks to the lookup table, or none if memory runs out.
    fn publish(&mut self, snid: SnId, list: &List) -> Result<(), Refusal> {
        let mut entries = KVVec::with_capacity(list.0.len(), GFP_KERNEL)?;
        for key in list.keys() {
            entries.push(Prepared::new(key, snid)?, GFP_KERNEL)?;
        }
        for &(kind, address, bits) in list.0.iter() {
            let bit = usize::from(bits - 1);
            if let Some(word) = lengths(kind, address).and_then(|words| words.get(bit / 64)) {
                word.fetch_or(1 << (bit % 64), Ordering::Relaxed);
            }
        }
        for entry in entries {
            self.owners.put(entry);
        }
        Ok(())
    }

    /// Writes each node's IP networks for the new module during an upgrade, in the format of the
    /// netlink command `networks-set`. The networks that a node claims without the server's
    /// approval come last in its list, and the record states at which byte they begin.
    pub(super) fn export(&self, sink: &mut Sink) -> Result {
        for (snid, list) in self.lists.iter() {
            let (mut bytes, mut listed) = (KVVec::new(), 0);
            for &(kind, address, bits) in list.0.iter() {
                // Skip a network that is still in this node's list, but now belongs to another
                // node.
                if self
                    .owners
                    .get(key(kind, address, bits))
                    .is_some_and(|owner| *owner == snid)
                {
                    append(&mut bytes, address, bits)?;
                    if kind != Kind::Unlisted {
                        listed = bytes.len() as u64;
                    }
                }
            }
            sink.put(kind::NETWORKS, &[snid.get().into(), listed], &bytes);
        }
        let mut bytes = KVVec::new();
        for &(_, address, bits) in self.blocked.0.iter() {
            append(&mut bytes, address, bits)?;
        }
        sink.put(kind::BLOCKED, &[], &bytes);
        Ok(())
    }

    /// Removes the networks of a node.
    pub(super) fn remove(&mut self, snid: SnId) {
        self.replace(snid, List::new());
        self.lists.remove(snid);
    }

    /// Stores a node's new list of networks, and [withdraws](withdraw) its others. Returns whether
    /// any network was removed.
    fn replace(&mut self, snid: SnId, new: List) -> bool {
        let Some(list) = self.lists.get_mut(snid) else {
            return false;
        };
        let lost = withdraw(&mut self.owners, snid, list, &new);
        *list = new;
        lost
    }
}

/// Removes a node's `old` networks from the lookup table, except those in `new` and those that
/// another node has taken over. Returns whether any network was removed.
fn withdraw(owners: &mut Writer<Key, SnId>, snid: SnId, old: &List, new: &List) -> bool {
    let mut lost = false;
    for key in old.keys() {
        if owners.get(key) == Some(&snid) && !new.keys().any(|kept| kept == key) {
            lost |= owners.remove(key);
        }
    }
    lost
}

/// Appends a network in the format that [`List::read`] reads.
fn append(bytes: &mut KVVec<u8>, address: Address, bits: u8) -> Result {
    bytes.extend_from_slice(&address.0.to_be_bytes(), GFP_KERNEL)?;
    bytes.extend_from_slice(&address.1.to_be_bytes(), GFP_KERNEL)?;
    Ok(bytes.push(bits, GFP_KERNEL)?)
}
