// SPDX-License-Identifier: GPL-2.0

//! The table of node addresses and keys: it tells which node an address belongs to, and which keys
//! authenticate the packets to and from that node.
//!
//! Packet hooks only read the table, without locks or allocation. Netlink commands build whole new
//! entries, and publish nothing until every allocation for the change has succeeded.

pub(crate) mod handover;

use super::pods::{self, Pods};
use super::{snid_map::SnIdMap, snid_set::SnIdSet};
use crate::engine::netlink::numbers as attr;
use crate::engine::{label, Peer, ScId, SnId};
use crate::refusal::Refusal;
use crate::state::keys::{Key, Keys, Ring};
use crate::state::networks::{self, Kind, List, Networks};
use crate::sys::sync::lock::{self, Guarded};
use crate::sys::sync::{
    ptrmap::Held,
    rcu::{Prepared, RcuMap, Writer},
};
use crate::sys::{prf::KernelPrf, secret::Secret};
use crate::text::Text;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use core::sync::atomic::{AtomicU16, Ordering};
use kernel::{
    alloc::{AllocError, KVVec, KVec},
    prelude::*,
    sync::Arc,
};

/// The addresses and keys of all nodes, and the local node's identity; `None` before the module is
/// set up.
pub(crate) static MAP: Guarded<lock::NODES, Option<Map>> = Guarded::new(&lock::NODES, None);

/// The most nodes that the module can keep track of.
pub(crate) const MOST_NODES: usize = SnId::MAX as usize;
/// The most addresses that one node can have.
pub(crate) const MOST_ADDRESSES: usize = crate::engine::network::ENTRY_ADDRESSES;

/// 127.0.0.1. The table of node addresses uses this one entry for all of 127.0.0.0/8.
const LOOPBACK: u32 = 0x7F00_0001;

/// Maps IPv4 addresses, in host byte order, to nodes. Packet hooks read this table under RCU.
static BY_V4: RcuMap<u32, Arc<Node>> = RcuMap::empty();
/// Maps IPv6 addresses to nodes.
static BY_V6: RcuMap<[u64; 2], Arc<Node>> = RcuMap::empty();
/// Maps SnIDs to nodes.
static BY_ID: RcuMap<u32, Arc<Node>> = RcuMap::empty();
/// The local node's ID, or 0 if the node has not joined a cluster.
static OWN: AtomicU16 = AtomicU16::new(0);
/// The nodes that labelled test packets from the manager have reached, which shows that the network
/// does not drop labels on the way.
pub(super) static VERIFIED: SnIdSet = SnIdSet::empty();

struct PairKey {
    epoch: u8,
    key: Secret,
}

/// A node's SnID, and the keys with which packet hooks label packets to that node and verify
/// packets from it.
pub(crate) struct Node {
    snid: SnId,
    // Whether the whole cluster knows this entry's addresses as the node's. This is false for
    // addresses that only the local node knows, such as loopback.
    listed: bool,
    tx: Option<PairKey>,
    rx: [Option<PairKey>; 2],
}

impl Node {
    /// Returns the node's SnID. It is `SnId::NONE` only for the local node before enrolment.
    #[inline]
    pub(crate) fn snid(&self) -> SnId {
        self.snid
    }

    /// Returns the key for labelling packets to this node, and the low eight bits of the key's
    /// epoch (rotation number), which the label carries.
    #[inline]
    pub(crate) fn tx(&self) -> Option<(u8, &[u8; 16])> {
        self.tx.as_ref().map(|tx| (tx.epoch, tx.key.bytes()))
    }

    /// Returns the key that verifies labels sent by this node, given the key epoch (rotation
    /// number) that the label carries.
    #[inline]
    pub(crate) fn rx(&self, epoch: u8) -> Option<&[u8; 16]> {
        self.rx
            .iter()
            .flatten()
            .find(|rx| rx.epoch == epoch)
            .map(|rx| rx.key.bytes())
    }
}

#[inline(always)]
fn key_of(address: u32) -> u32 {
    if address >> 24 == 127 {
        LOOPBACK
    } else {
        address
    }
}

#[inline(always)]
fn key6_of(address: Ipv6Addr) -> [u64; 2] {
    let bits = address.to_bits();
    [(bits >> 64) as u64, bits as u64]
}

#[inline(always)]
fn exact<'a>(address: IpAddr, held: &'a Held<'_>) -> Option<&'a Node> {
    match address {
        IpAddr::V4(address) => BY_V4.get(key_of(address.to_bits()), held),
        IpAddr::V6(address) => BY_V6.get(key6_of(address), held),
    }
    .map(|node| &**node)
}

/// Returns the node that an address belongs to. Loopback, and the addresses of local interfaces and
/// of local networks such as a container bridge, belong to the local node. Any context.
#[inline(always)]
pub(crate) fn get<'a>(address: IpAddr, held: &'a Held<'_>) -> Option<&'a Node> {
    exact(address, held).or_else(|| by_network(address, held))
}

#[inline(never)]
fn by_network<'a>(address: IpAddr, held: &'a Held<'_>) -> Option<&'a Node> {
    let private = || networks::owner(Kind::Private, address, held).map(|_| own());
    by_id(routed_to(address, held).or_else(private)?, held)
}

/// The node that has a pod with this address, or a routed network around it.
#[inline(always)]
fn routed_to(address: IpAddr, held: &Held<'_>) -> Option<SnId> {
    pods::owner(address, held).or_else(|| networks::owner(Kind::Routed, address, held))
}

/// Looks up a node, which may be the local one, by its SnID. Any context.
#[inline]
pub(crate) fn by_id<'a>(snid: SnId, held: &'a Held<'_>) -> Option<&'a Node> {
    BY_ID.get(snid.get(), held).map(|node| &**node)
}

/// Whether the whole cluster knows an address as a node's, so that every node labels the packets
/// that it sends there. This is false for loopback, for example. Any context.
pub(crate) fn is_listed(address: IpAddr, held: &Held<'_>) -> bool {
    exact(address, held).is_some_and(|node| node.listed) || routed_to(address, held).is_some()
}

/// Whether an address belongs to no node. Any context.
#[inline]
pub(crate) fn is_unmapped(address: IpAddr, held: &Held<'_>) -> bool {
    !address.is_loopback() && get(address, held).is_none()
}

/// Whether an address is a quarantined or removed node's, and no member has it now. Any context.
#[inline]
pub(crate) fn is_blocked(address: IpAddr, held: &Held<'_>) -> bool {
    networks::owner(Kind::Blocked, address, held).is_some() && is_unmapped(address, held)
}

/// Whether another node has an address that the map does not list for it: a link-local one, or one
/// that the server has not accepted. Any context.
pub(crate) fn is_peers_unlisted(address: IpAddr, held: &Held<'_>) -> bool {
    networks::owner(Kind::Unlisted, address, held).is_some_and(|snid| snid != own())
        && is_unmapped(address, held)
}

/// An entry that maps an address or a node ID to a node. It is allocated in advance, so that
/// inserting it into its lookup table cannot fail.
enum Entry {
    V4(Prepared<u32, Arc<Node>>),
    V6(Prepared<[u64; 2], Arc<Node>>),
    Id(Prepared<u32, Arc<Node>>),
}

impl Entry {
    fn new(address: IpAddr, node: Arc<Node>) -> Result<Self, AllocError> {
        Ok(match address {
            IpAddr::V4(address) => Self::V4(Prepared::new(address.to_bits(), node)?),
            IpAddr::V6(address) => Self::V6(Prepared::new(key6_of(address), node)?),
        })
    }
}

/// The handles through which netlink commands change the RCU tables that look nodes up by IPv4
/// address, IPv6 address and SnID.
struct Table {
    v4: Writer<u32, Arc<Node>>,
    v6: Writer<[u64; 2], Arc<Node>>,
    ids: Writer<u32, Arc<Node>>,
}

impl Table {
    fn get(&self, address: IpAddr) -> Option<&Arc<Node>> {
        match address {
            IpAddr::V4(address) => self.v4.get(address.to_bits()),
            IpAddr::V6(address) => self.v6.get(key6_of(address)),
        }
    }

    fn put(&mut self, entry: Entry) {
        match entry {
            Entry::V4(entry) => self.v4.put(entry),
            Entry::V6(entry) => self.v6.put(entry),
            Entry::Id(entry) => self.ids.put(entry),
        }
    }

    fn remove(&mut self, address: IpAddr) {
        match address {
            IpAddr::V4(address) => self.v4.remove(address.to_bits()),
            IpAddr::V6(address) => self.v6.remove(key6_of(address)),
        };
    }
}

/// Returns the local node's ID, or `SnId::NONE` if the node has not joined a cluster. Any context.
#[inline]
pub(crate) fn own() -> SnId {
    SnId::from_u16(OWN.load(Ordering::Relaxed))
}

/// Returns the ID of this node's cluster, or an error if it has not been set. Sleeps.
pub(crate) fn cluster() -> Result<[u8; 16], Refusal> {
    MAP.lock()
        .as_ref()
        .and_then(|map| map.cluster)
        .ok_or(Refusal::NoCluster)
}

/// Returns the [`Peer`] that stands for the zone `scid` on the local node.
#[inline(always)]
pub(crate) fn local(scid: ScId) -> Peer {
    Peer { scid, snid: own() }
}

/// A node's addresses and keys, from which netlink commands build the lookup entries that packet
/// hooks read.
struct Record {
    addresses: KVec<IpAddr>,
    keys: Keys,
}

/// The arguments of the netlink command `node-set`, which adds a node or changes its addresses or
/// keys.
pub(crate) struct NodeSet {
    /// The node to add or change.
    pub(crate) snid: SnId,
    /// The node's complete list of addresses; `None` keeps the current list.
    pub(crate) addresses: Option<KVec<IpAddr>>,
    /// A new key for packets to the node.
    pub(crate) key: Option<Key>,
}

/// The addresses and keys of all nodes, and the local node's identity. Its methods also update the
/// RCU tables that packet hooks read. [`MAP`] holds the only instance under a lock.
pub(crate) struct Map {
    table: Table,
    networks: Networks,
    pub(crate) pods: Pods,
    nodes: SnIdMap<Record>,
    /// The addresses of this node's interfaces, and loopback, without duplicates.
    local: KVec<IpAddr>,
    snid: SnId,
    cluster: Option<[u8; 16]>,
    ring: Ring,
}

fn pair(epoch: u32, secret: &Secret, sender: SnId) -> PairKey {
    PairKey {
        epoch: epoch as u8,
        key: Secret::new(label::pair_key::<KernelPrf>(secret.bytes(), sender)),
    }
}

/// Builds the [`Node`] that packet hooks use for the node `snid`. The key for sending to another
/// node comes from `keys`, and the keys for receiving are derived from the local secrets in `ring`.
/// `keys` is `None` for local addresses that other nodes do not know, such as loopback.
fn build(own: SnId, ring: &Ring, snid: SnId, keys: Option<&Keys>) -> Node {
    let mut secrets = ring.secrets.iter();
    let mut rx = || secrets.next().map(|key| pair(key.epoch, &key.secret, snid));
    let tx = if snid.is_none() {
        None
    } else if snid == own {
        ring.secrets
            .best(ring.active)
            .map(|key| pair(key.epoch, &key.secret, own))
    } else {
        keys.and_then(|keys| keys.best(ring.active))
            .map(|key| PairKey {
                epoch: key.epoch as u8,
                key: key.secret.duplicate(),
            })
    };
    Node {
        snid,
        listed: keys.is_some(),
        tx,
        rx: [rx(), rx()],
    }
}

/// Allocates the table entries for a node's addresses and SnID, without publishing them.
fn prepare(addresses: &[IpAddr], node: Node, into: &mut KVVec<Entry>) -> Result<(), Refusal> {
    let node = Arc::new(node, GFP_KERNEL)?;
    if !node.snid.is_none() {
        into.push(
            Entry::Id(Prepared::new(node.snid.get(), node.clone())?),
            GFP_KERNEL,
        )?;
    }
    for address in addresses {
        into.push(Entry::new(*address, node.clone())?, GFP_KERNEL)?;
    }
    Ok(())
}

/// Whether an address can identify one node in the whole cluster: it is not unspecified, loopback,
/// multicast, IPv6 link-local or IPv4-mapped.
fn is_unicast(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => {
            let [first, ..] = address.octets();
            first != 0 && first != 127 && first < 224
        }
        IpAddr::V6(address) => {
            let [first, ..] = address.segments();
            !(address.is_unspecified()
                || address.is_loopback()
                || address.is_multicast()
                || first & 0xFFC0 == 0xFE80
                || address.to_ipv4_mapped().is_some())
        }
    }
}

impl Map {
    /// Creates the table of node addresses, with only the loopback addresses in it.
    pub(crate) fn new() -> Result<Self> {
        let mut map = Self {
            table: Table {
                v4: Writer::new(&BY_V4)?,
                v6: Writer::new(&BY_V6)?,
                ids: Writer::new(&BY_ID)?,
            },
            networks: Networks::new()?,
            pods: Pods::new()?,
            nodes: SnIdMap::new(),
            local: KVec::new(),
            snid: SnId::NONE,
            cluster: None,
            ring: Ring::none(),
        };
        let loopback = IpAddr::V4(Ipv4Addr::from_bits(LOOPBACK));
        map.local.push(loopback, GFP_KERNEL)?;
        let loopback = IpAddr::V6(Ipv6Addr::LOCALHOST);
        map.local.push(loopback, GFP_KERNEL)?;
        map.republish().map_err(|refusal| refusal.errno())?;
        Ok(map)
    }

    /// Returns the cluster's ID, if it has been set.
    pub(crate) fn cluster(&self) -> Option<&[u8; 16]> {
        self.cluster.as_ref()
    }

    /// Sets the cluster's ID.
    pub(crate) fn set_cluster(&mut self, cluster: [u8; 16]) {
        self.cluster = Some(cluster);
    }

    /// Returns the number of nodes that the manager has registered with the module.
    pub(crate) fn count(&self) -> usize {
        self.nodes.len()
    }

    /// Wipes the secrets from which this node derives its keys for verifying labels. Packet hooks
    /// keep using the keys that are already derived.
    pub(crate) fn forget_keys(&mut self) {
        self.ring = Ring::none();
    }

    /// Returns the epoch (rotation number) of the keys for outgoing labels, or 0 if no epoch is
    /// active.
    pub(crate) fn key_epoch(&self) -> u32 {
        self.ring.active.unwrap_or(0)
    }

    /// Returns the node for which the manager has registered an address, or `None` if it has not.
    /// Being on a local interface does not count as being registered.
    fn owner(&self, address: IpAddr) -> Option<SnId> {
        let snid = self.table.get(address)?.snid;
        self.nodes
            .get(snid)
            .filter(|record| record.addresses.contains(&address))
            .map(|_| snid)
    }

    /// Allocates new lookup entries for all nodes and local addresses, but does not yet insert them
    /// into the tables that packet hooks read. `own` is the local node's ID, and `ring` holds the
    /// secrets from which keys are derived.
    fn prepare_all(&self, own: SnId, ring: &Ring) -> Result<KVVec<Entry>, Refusal> {
        let mut all = KVVec::new();
        let mut mine = KVec::new();
        for address in self.local.iter() {
            if self.owner(*address).is_none() {
                mine.push(*address, GFP_KERNEL)?;
            }
        }
        prepare(&mine, build(own, ring, own, None), &mut all)?;
        for (snid, record) in self.nodes.iter() {
            let node = build(own, ring, snid, Some(&record.keys));
            prepare(&record.addresses, node, &mut all)?;
        }
        Ok(all)
    }

    fn put_all(&mut self, entries: KVVec<Entry>) {
        for entry in entries {
            self.table.put(entry);
        }
    }

    fn republish(&mut self) -> Result<(), Refusal> {
        let entries = self.prepare_all(self.snid, &self.ring)?;
        self.put_all(entries);
        Ok(())
    }

    /// Sets the local node's ID. Changing the ID discards all keys and all registered nodes,
    /// because they were set up for the old ID.
    pub(crate) fn set_snid(&mut self, snid: SnId) -> Result<(), Refusal> {
        if snid == self.snid {
            return Ok(());
        }
        let mut entries = KVVec::new();
        prepare(
            &self.local,
            build(snid, &Ring::none(), snid, None),
            &mut entries,
        )?;
        for (id, record) in self.nodes.iter() {
            for address in record.addresses.iter() {
                self.table.remove(*address);
            }
            self.table.ids.remove(id.get());
            self.networks.remove(id);
            VERIFIED.set(id, false);
        }
        self.table.ids.remove(self.snid.get());
        self.nodes = SnIdMap::new();
        self.ring = Ring::none();
        self.snid = snid;
        OWN.store(snid.get() as u16, Ordering::Relaxed);
        self.put_all(entries);
        Ok(())
    }

    /// Checks that a node's new addresses are unicast, distinct, and not owned by another node.
    fn check_addresses(&self, snid: SnId, addresses: &[IpAddr]) -> Result<(), Refusal> {
        for (i, address) in addresses.iter().enumerate() {
            let shown = *address;
            if !is_unicast(*address) {
                return Err(Refusal::AddressUnusable { address: shown });
            }
            if addresses.iter().take(i).any(|other| other == address) {
                return Err(Refusal::AddressTwice { address: shown });
            }
            match self.owner(*address) {
                Some(owner) if owner != snid => {
                    return Err(Refusal::AddressTaken {
                        address: shown,
                        snid: owner.get(),
                    })
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Adds a node, or changes its addresses or one of its keys. Returns whether the node has lost
    /// an address.
    pub(crate) fn set_node(&mut self, request: NodeSet) -> Result<bool, Refusal> {
        let snid = request.snid;
        if request.key.is_some() && snid == self.snid {
            return Err(Refusal::OwnKey);
        }
        let before = self.nodes.get(snid);
        let mut keys = before.map_or(Keys::none(), |record| record.keys.duplicate());
        if let Some(key) = request.key {
            keys.set(key, self.ring.active, attr::node::KEY_EPOCH)?;
        }
        let addresses = match (request.addresses, before) {
            (Some(addresses), _) => addresses,
            (None, Some(record)) => {
                let mut addresses = KVec::new();
                addresses.extend_from_slice(&record.addresses, GFP_KERNEL)?;
                addresses
            }
            (None, None) => return Err(Refusal::NewNodeWithoutAddress { snid: snid.get() }),
        };
        if before.is_none() && self.nodes.len() >= MOST_NODES {
            return Err(Refusal::Nodes { most: MOST_NODES });
        }
        self.check_addresses(snid, &addresses)?;
        let mut entries = KVVec::new();
        prepare(
            &addresses,
            build(self.snid, &self.ring, snid, Some(&keys)),
            &mut entries,
        )?;
        let gone = self.gone(snid, &addresses, &mut entries)?;
        let lost =
            before.is_some_and(|record| record.addresses.iter().any(|a| !addresses.contains(a)));
        let record = Record { addresses, keys };
        self.nodes.insert(snid, record)?;
        for address in gone {
            self.table.remove(address);
        }
        self.put_all(entries);
        Ok(lost)
    }

    /// Replaces the list of IP networks, such as pod subnets, whose addresses count as a node's.
    /// With `SnId::NONE`, sets the networks that exist only inside the local node. Returns whether
    /// a network was removed from this node or taken from another.
    pub(crate) fn set_networks(&mut self, snid: SnId, list: List) -> Result<bool, Refusal> {
        if !snid.is_none() && self.nodes.get(snid).is_none() {
            return Err(Refusal::UnknownNode { snid: snid.get() });
        }
        self.networks.set(snid, list)
    }

    /// Replaces the addresses and networks of quarantined and removed nodes. Returns whether one of
    /// them is new.
    pub(crate) fn set_blocked(&mut self, list: List) -> Result<bool, Refusal> {
        self.networks.set_blocked(list)
    }

    /// Returns the addresses that the node `snid` gives up if it keeps only those in `stay`, so
    /// that the caller can remove them from the lookup tables. An address that is on a local
    /// interface is left out, and an entry that assigns it to the local node is added to `entries`.
    fn gone(
        &self,
        snid: SnId,
        stay: &[IpAddr],
        entries: &mut KVVec<Entry>,
    ) -> Result<KVec<IpAddr>, Refusal> {
        let mut gone = KVec::new();
        let mut ours = KVec::new();
        if let Some(record) = self.nodes.get(snid) {
            for address in record.addresses.iter().filter(|a| !stay.contains(a)) {
                if self.local.contains(address) {
                    ours.push(*address, GFP_KERNEL)?;
                } else {
                    gone.push(*address, GFP_KERNEL)?;
                }
            }
        }
        prepare(
            &ours,
            build(self.snid, &self.ring, self.snid, None),
            entries,
        )?;
        Ok(gone)
    }

    /// Forgets a node, with its addresses, IP networks and keys.
    pub(crate) fn delete_node(&mut self, snid: SnId) -> Result<(), Refusal> {
        if self.nodes.get(snid).is_none() {
            return Err(Refusal::UnknownNode { snid: snid.get() });
        }
        let mut entries = KVVec::new();
        let gone = self.gone(snid, &[], &mut entries)?;
        if let Some(record) = self.nodes.get_mut(snid) {
            // Wipe the keys in place, because removing the record might drop only a copy of them.
            record.keys = Keys::none();
        }
        self.nodes.remove(snid);
        self.networks.remove(snid);
        if snid != self.snid {
            self.table.ids.remove(snid.get());
        }
        for address in gone {
            self.table.remove(address);
        }
        self.put_all(entries);
        Ok(())
    }

    /// The SnID, addresses and key epoch of the node with the lowest SnID above `after`, for a netlink dump.
    pub(crate) fn next(&mut self, after: u32) -> Option<(SnId, &[IpAddr], Option<u32>)> {
        let (snid, record) = self
            .nodes
            .iter_from(SnId::node(after.checked_add(1)?)?)
            .next()?;
        let keys = if snid == self.snid {
            &self.ring.secrets
        } else {
            &record.keys
        };
        let key = keys.best(self.ring.active);
        Some((snid, &record.addresses, key.map(|key| key.epoch)))
    }

    /// Performs one or both steps of a key rotation: stores the secret from which the keys for
    /// incoming labels of `epoch` are derived, and switches outgoing labels to the keys of `epoch`.
    pub(crate) fn set_key(
        &mut self,
        epoch: u32,
        secret: Option<Secret>,
        activate: bool,
    ) -> Result<(), Refusal> {
        let mut ring = Ring {
            secrets: self.ring.secrets.duplicate(),
            active: self.ring.active,
        };
        match secret {
            Some(secret) => {
                let key = Key { epoch, secret };
                ring.secrets.set(key, ring.active, attr::key::EPOCH)?;
            }
            None if !activate => return Err(Refusal::KeyWithoutEffect),
            None => {}
        }
        if activate {
            if ring.secrets.of(epoch).is_none() {
                return Err(Refusal::EpochUnknown { found: epoch });
            }
            ring.active = Some(epoch);
        }
        let entries = self.prepare_all(self.snid, &ring)?;
        self.ring = ring;
        self.put_all(entries);
        Ok(())
    }

    /// Records an address that was added to one of this node's interfaces.
    fn add_local(&mut self, address: IpAddr) -> Result<(), Refusal> {
        if self.local.contains(&address) {
            return Ok(());
        }
        let mut entries = KVVec::new();
        if self.owner(address).is_none() {
            let node = build(self.snid, &self.ring, self.snid, None);
            prepare(&[address], node, &mut entries)?;
        }
        self.local.push(address, GFP_KERNEL)?;
        self.put_all(entries);
        Ok(())
    }

    /// Forgets an address that none of this node's interfaces has any more.
    fn remove_local(&mut self, address: IpAddr) {
        if let Some(at) = self.local.iter().position(|local| *local == address) {
            // Cannot fail: the index was just found in this list.
            let _ = self.local.remove(at);
        }
        if self.owner(address).is_none() {
            self.table.remove(address);
        }
    }
}

impl Drop for Map {
    fn drop(&mut self) {
        OWN.store(0, Ordering::Relaxed);
    }
}

/// Updates the table of node addresses when an IPv4 address is added to a local interface (`here`
/// is true) or removed from it.
pub(crate) fn on_local_address(address: Ipv4Addr, here: bool) {
    let address = IpAddr::V4(address);
    if !is_unicast(address) {
        return;
    }
    let mut map = MAP.lock();
    let Some(map) = map.as_mut() else {
        return;
    };
    if here {
        note_local(map, address);
    } else {
        map.remove_local(address);
    }
    super::changed();
}

fn note_local(map: &mut Map, address: IpAddr) {
    if map.add_local(address).is_err() {
        pr_err!(
            "out of memory recording local address {}: its packets are treated as outside\n",
            Text::<45>::of(&address).as_str()
        );
    }
}

/// Updates the table of node addresses after a local IPv6 address has changed. `addresses` lists
/// all IPv6 addresses of the local interfaces.
pub(crate) fn on_local_addresses6(addresses: &[[u8; 16]]) {
    let mut map = MAP.lock();
    let Some(map) = map.as_mut() else {
        return;
    };
    let is_here = |address: &IpAddr| match address {
        IpAddr::V6(address) => addresses.contains(&address.octets()),
        IpAddr::V4(_) => true,
    };
    let gone = |map: &Map| {
        let mut local = map.local.iter().copied();
        local.find(|address| is_unicast(*address) && !is_here(address))
    };
    while let Some(address) = gone(map) {
        map.remove_local(address);
    }
    for address in addresses {
        let address = IpAddr::V6(Ipv6Addr::from(*address));
        if is_unicast(address) {
            note_local(map, address);
        }
    }
    super::changed();
}
