// SPDX-License-Identifier: GPL-2.0

//! The node map: which node an address belongs to, and the keys for packets to and from it.
//! The packet path only looks up, without lock or allocation; commands build whole new entries,
//! and nothing becomes visible before all of a change has been allocated.

pub(crate) mod handover;

use super::{snid_map::SnIdMap, snid_set::SnIdSet};
use crate::engine::{label, Peer, ScId, SnId};
use crate::refusal::Refusal;
use crate::state::keys::{Key, Keys, Ring};
use crate::state::networks::{self, Kind, List, Networks};
use crate::sys::sync::lock::{self, Guarded};
use crate::sys::sync::{
    ptrmap::Held,
    rcu::{Prepared, RcuMap, Writer},
};
use crate::sys::{
    audit,
    genl::{self, attribute},
    prf::KernelPrf,
    secret::Secret,
};
use crate::text::Text;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use core::sync::atomic::{AtomicU32, Ordering};
use kernel::{
    alloc::{AllocError, KVVec, KVec},
    prelude::*,
    sync::Arc,
};

/// Node map, identity and keys; none while the module is not set up.
pub(crate) static MAP: Guarded<lock::NODES, Option<Map>> = Guarded::new(&lock::NODES, None);

/// Most nodes of a map.
pub(crate) const MOST_NODES: usize = SnId::MAX as usize;
/// Most addresses of a node.
pub(crate) const MOST_ADDRESSES: usize = genl::MOST_ADDRESSES;
const _: () = assert!(MOST_ADDRESSES == crate::engine::network::ENTRY_ADDRESSES);

/// All of 127.0.0.0/8 stands under this one.
const LOOPBACK: u32 = 0x7F00_0001;

/// IPv4 addresses, in host order, to nodes: what the packet path reads.
static BY_V4: RcuMap<u32, Arc<Node>> = RcuMap::empty();
/// IPv6 addresses to nodes.
static BY_V6: RcuMap<[u64; 2], Arc<Node>> = RcuMap::empty();
/// SnIDs to nodes.
static BY_ID: RcuMap<u32, Arc<Node>> = RcuMap::empty();
/// This node's SnID, 0 before enrolment.
static OWN: AtomicU32 = AtomicU32::new(0);
/// The nodes that the manager's probes have reached with labels.
pub(super) static VERIFIED: SnIdSet = SnIdSet::empty();

struct PairKey {
    epoch: u8,
    key: Secret,
}

/// A node as the packet path sees it.
pub(crate) struct Node {
    snid: SnId,
    // Whether the other nodes know the addresses of this entry too.
    listed: bool,
    tx: Option<PairKey>,
    rx: [Option<PairKey>; 2],
}

impl Node {
    /// Its id; none only for this node itself before enrolment.
    #[inline]
    pub(crate) fn snid(&self) -> SnId {
        self.snid
    }

    /// Key epoch (as a label carries it) and pair key to stamp packets to it with.
    #[inline]
    pub(crate) fn tx(&self) -> Option<(u8, &[u8; 16])> {
        self.tx.as_ref().map(|tx| (tx.epoch, tx.key.bytes()))
    }

    /// Pair key to verify its packets of a key epoch with.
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

/// The node of an address. This node's own addresses, its private networks and loopback belong to itself. Any context.
#[inline(always)]
pub(crate) fn get<'a>(address: IpAddr, held: &'a Held<'_>) -> Option<&'a Node> {
    exact(address, held).or_else(|| by_network(address, held))
}

#[inline(never)]
fn by_network<'a>(address: IpAddr, held: &'a Held<'_>) -> Option<&'a Node> {
    let routed = networks::owner(Kind::Routed, address, held);
    let private = || networks::owner(Kind::Private, address, held).map(|_| own());
    by_id(routed.or_else(private)?, held)
}

/// A node of the map, or this one. Any context.
#[inline]
pub(crate) fn by_id<'a>(snid: SnId, held: &'a Held<'_>) -> Option<&'a Node> {
    BY_ID.get(snid.get(), held).map(|node| &**node)
}

/// Whether every node knows an address, and so labels its packets to it. Any context.
pub(crate) fn is_listed(address: IpAddr, held: &Held<'_>) -> bool {
    exact(address, held).is_some_and(|node| node.listed)
        || networks::owner(Kind::Routed, address, held).is_some()
}

/// Whether an address is no node's. Any context.
#[inline]
pub(crate) fn is_unmapped(address: IpAddr, held: &Held<'_>) -> bool {
    !address.is_loopback() && get(address, held).is_none()
}

/// An entry that is allocated and not visible yet.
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

/// What commands change of it.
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

/// This node's SnID, none before enrolment. Any context.
#[inline]
pub(crate) fn own() -> SnId {
    SnId::node(OWN.load(Ordering::Relaxed)).unwrap_or(SnId::NONE)
}

/// This node's cluster, if it has been set. Sleeps.
pub(crate) fn cluster() -> Result<[u8; 16], Refusal> {
    MAP.lock()
        .as_ref()
        .and_then(|map| map.cluster)
        .ok_or(Refusal::NoCluster)
}

/// A zone on this node.
#[inline(always)]
pub(crate) fn local(scid: ScId) -> Peer {
    Peer { scid, snid: own() }
}

/// What is known of a node beyond what packets need.
struct Record {
    addresses: KVec<IpAddr>,
    keys: Keys,
}

/// What `node-set` asks for.
pub(crate) struct NodeSet {
    /// Node.
    pub(crate) snid: SnId,
    /// All its addresses, or as before.
    pub(crate) addresses: Option<KVec<IpAddr>>,
    /// A key for packets to it.
    pub(crate) key: Option<Key>,
}

/// Node map, identity and keys: all that commands change. Lives in `sys::lock`.
pub(crate) struct Map {
    table: Table,
    networks: Networks,
    nodes: SnIdMap<Record>,
    /// Addresses of this node's interfaces, and loopback, each once.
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

/// A node's entry: the key to it out of `keys`, those from it derived from our own secrets. Without `keys`, it is the
/// entry for this node's addresses that are not in the map.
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

/// Entries for some addresses of one node, allocated and not visible yet.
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

/// Whether one single node can have the address, and no other on another link.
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
    /// A map that knows loopback and nothing else.
    pub(crate) fn new() -> Result<Self> {
        let mut map = Self {
            table: Table {
                v4: Writer::new(&BY_V4)?,
                v6: Writer::new(&BY_V6)?,
                ids: Writer::new(&BY_ID)?,
            },
            networks: Networks::new()?,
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

    /// The cluster, if it has been set.
    pub(crate) fn cluster(&self) -> Option<&[u8; 16]> {
        self.cluster.as_ref()
    }

    /// Sets the cluster.
    pub(crate) fn set_cluster(&mut self, cluster: [u8; 16]) {
        self.cluster = Some(cluster);
    }

    /// Nodes in the map.
    pub(crate) fn count(&self) -> usize {
        self.nodes.len()
    }

    /// Wipes this node's receive secrets. What packets are judged by has copies of its own.
    pub(crate) fn forget_keys(&mut self) {
        self.ring = Ring::none();
    }

    /// Epoch that is stamped with, 0 if none is.
    pub(crate) fn key_epoch(&self) -> u32 {
        self.ring.active.unwrap_or(0)
    }

    /// Who has an address by the map: not merely by an interface of ours.
    fn owner(&self, address: IpAddr) -> Option<SnId> {
        let snid = self.table.get(address)?.snid;
        self.nodes
            .get(snid)
            .filter(|record| record.addresses.contains(&address))
            .map(|_| snid)
    }

    /// Entries for all addresses, as identity and keys now are.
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

    /// Gives the node its id. Another id than before makes all keys and the map void: they were
    /// made for the old one.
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
        OWN.store(snid.get(), Ordering::Relaxed);
        self.put_all(entries);
        Ok(())
    }

    /// Checks the addresses that a node is to have.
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

    /// Adds a node, or changes its addresses or one of its keys; whether it has lost an address.
    pub(crate) fn set_node(&mut self, request: NodeSet) -> Result<bool, Refusal> {
        let snid = request.snid;
        if request.key.is_some() && snid == self.snid {
            return Err(Refusal::OwnKey);
        }
        let before = self.nodes.get(snid);
        let mut keys = before.map_or(Keys::none(), |record| record.keys.duplicate());
        if let Some(key) = request.key {
            keys.set(key, self.ring.active, attribute::NODE_KEY_EPOCH)?;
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

    /// Replaces the networks of a node, or without one the private networks. Returns whether any node has lost one.
    pub(crate) fn set_networks(&mut self, snid: SnId, list: List) -> Result<bool, Refusal> {
        if !snid.is_none() && self.nodes.get(snid).is_none() {
            return Err(Refusal::UnknownNode { snid: snid.get() });
        }
        self.networks.set(snid, list)
    }

    /// The addresses that a node loses; those that are an interface's of ours become our own.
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

    /// Takes a node and its keys out of the map.
    pub(crate) fn delete_node(&mut self, snid: SnId) -> Result<(), Refusal> {
        if self.nodes.get(snid).is_none() {
            return Err(Refusal::UnknownNode { snid: snid.get() });
        }
        let mut entries = KVVec::new();
        let gone = self.gone(snid, &[], &mut entries)?;
        if let Some(record) = self.nodes.get_mut(snid) {
            // In its place, for what is taken out of the tree is a copy.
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

    /// The node after `after` in the order of ids.
    pub(crate) fn next(&mut self, after: u32) -> Option<genl::Node> {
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
        let mut shown = genl::Node {
            snid: snid.get(),
            n_addresses: record.addresses.len().min(MOST_ADDRESSES) as u32,
            has_key: key.is_some(),
            key_epoch: key.map_or(0, |key| key.epoch),
            ..Default::default()
        };
        for (to, from) in shown.address.iter_mut().zip(record.addresses.iter()) {
            *to = audit::address(*from);
        }
        Some(shown)
    }

    /// Sets this node's receive secret of an epoch, or the epoch to stamp with, or both.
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
                ring.secrets.set(key, ring.active, attribute::KEY_EPOCH)?;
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

    /// An address came to an interface of this node.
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

    /// No interface of this node has an address any more.
    fn remove_local(&mut self, address: IpAddr) {
        if let Some(at) = self.local.iter().position(|local| *local == address) {
            // The position is a valid one.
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

/// Called when an IPv4 address of an interface comes or goes.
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

/// Called with all IPv6 addresses of this node's interfaces when any has come or gone.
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
