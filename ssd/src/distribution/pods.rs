//! The leader's directory of pods' addresses (docs/internals/pods.md).
//!
//! It is not stored. A new leader learns the owners from several managers' tables, and decides no claim until then.

mod rules;
#[cfg(test)]
mod tests;
mod witnesses;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use dsi_api::v1::{KubernetesSettings, PodAddress, PodChanges, PodOutcome};
use dsi_engine::network::MAX_PODS;
use ipnet::IpNet;
use tokio::sync::{broadcast, watch};

pub(crate) use self::rules::Rules;
use self::witnesses::Witnesses;
use crate::state::SnId;
use crate::state::network::Refusal;

/// The ticks for which new pods wait for a manager that does not confirm a change.
const PATIENCE: usize = 5;
/// The ticks for which a skipped manager is reported at least.
const NOTICE: u64 = 3;
/// The same as [`PATIENCE`] for a manager that has not connected to a new leader. After an outage, it may try only every 30 seconds.
const RECONNECTION: u64 = 35;
/// An address that is no longer reported stays for one to two such numbers of ticks, unless another node takes it. Late
/// packets to it then do not count as traffic with `outside`, and many removals share one change.
const LINGER: u64 = 30;
/// The ticks for which a node keeps the addresses of its pods from other nodes after its manager has disconnected.
const GRACE: u64 = 60;
/// The changes that a stream may be behind before it gets the whole directory again.
const QUEUE: usize = 1024;
/// The most refusals in one outcome.
const NAMED: usize = 3;

/// Changes for all managers, with the version that they lead to. `None`: they need the whole directory.
pub(crate) type Broadcast = Option<(u64, Arc<PodChanges>)>;

/// What one manager's stream follows.
pub(crate) struct Subscription {
    pub(crate) id: u64,
    pub(crate) changes: broadcast::Receiver<Broadcast>,
    /// The answer to the node's claims, and the version that all must have before it is sent.
    pub(crate) outcome: watch::Receiver<(u64, PodOutcome)>,
    /// The version that all have.
    pub(crate) confirmed: watch::Receiver<u64>,
}

struct Stream {
    id: u64,
    has_reported: bool,
    outcome: watch::Sender<(u64, PodOutcome)>,
}

#[derive(Default)]
struct Node {
    /// Whether the node has reported to this leader.
    is_known: bool,
    claims: BTreeSet<IpAddr>,
    /// The addresses that the node has, each with the tick since which it no longer claims it.
    held: BTreeMap<IpAddr, Option<u64>>,
    stream: Option<Stream>,
    /// The version that its manager has confirmed.
    loaded: u64,
    /// The tick at which its manager connected, until it has confirmed a version. Connecting again does not change it.
    arrived: Option<u64>,
    /// The tick at which its last stream ended.
    left: u64,
    /// The last tick at which new pods stopped waiting for its manager.
    skipped: Option<u64>,
}

impl Node {
    /// Whether one of its pods may still have this address.
    fn uses(&self, address: IpAddr, ticks: u64) -> bool {
        self.claims.contains(&address) && (self.stream.is_some() || ticks < self.left + GRACE)
    }
}

/// Which node has each pod's address, and which managers know that.
pub(crate) struct Directory {
    /// None until the leader has read them.
    rules: Option<Rules>,
    /// None once the leader has learned the owners.
    witnesses: Option<Witnesses>,
    owners: BTreeMap<IpAddr, SnId>,
    nodes: BTreeMap<SnId, Node>,
    /// The nodes that claim an address that another node has.
    rivals: BTreeSet<SnId>,
    /// The connected managers that new pods do not wait for, and since which tick.
    missing: BTreeMap<SnId, u64>,
    /// Numbers versions and streams.
    serial: u64,
    version: u64,
    ticks: u64,
    /// The version at each of the last ticks.
    recent: VecDeque<u64>,
    /// The nodes whose managers have connected to this leader.
    seen: BTreeSet<SnId>,
    /// Whether all managers have connected to this leader, or have had the time for it.
    is_complete: bool,
    /// The nodes that new pods wait for, by the version that they have loaded.
    awaited: BTreeSet<(u64, SnId)>,
    changes: broadcast::Sender<Broadcast>,
    confirmed: watch::Sender<u64>,
}

impl Default for Directory {
    fn default() -> Self {
        Self {
            rules: None,
            witnesses: Some(Witnesses::default()),
            owners: BTreeMap::new(),
            nodes: BTreeMap::new(),
            rivals: BTreeSet::new(),
            missing: BTreeMap::new(),
            serial: 1,
            version: 1,
            ticks: 0,
            recent: VecDeque::new(),
            seen: BTreeSet::new(),
            is_complete: false,
            awaited: BTreeSet::new(),
            changes: broadcast::Sender::new(QUEUE),
            confirmed: watch::Sender::default(),
        }
    }
}

impl Directory {
    /// Forgets everything and ends the streams, when this server stops leading.
    pub(crate) fn reset(&mut self) {
        let serial = self.serial;
        *self = Self {
            serial,
            ..Self::default()
        };
    }

    pub(crate) fn addresses(&self) -> usize {
        self.owners.len()
    }

    /// Whether the leader does not know yet which addresses pods have.
    pub(crate) fn is_learning(&self) -> bool {
        self.witnesses.is_some()
    }

    /// Those of the `connected` managers that have just been skipped or are still behind since then, and those that every call
    /// has found without a stream, for longer than it takes to open one and catch up.
    pub(crate) fn not_following(&mut self, connected: impl Iterator<Item = SnId>) -> Vec<SnId> {
        let follows = |it: &Node| it.stream.is_some() && it.loaded >= self.overdue();
        let skipped = |snid: &SnId| self.nodes.get(snid)?.skipped;
        // A manager that catches up at once is named long enough for an alarm.
        let is_recent = |snid: &SnId| skipped(snid).is_some_and(|tick| self.ticks <= tick + NOTICE);
        let missing =
            connected.filter(|it| is_recent(it) || !self.nodes.get(it).is_some_and(follows));
        let since = |snid| (snid, *self.missing.get(&snid).unwrap_or(&self.ticks));
        self.missing = missing.map(since).collect();
        let lasting = self.missing.iter().filter(|&(snid, &since)| {
            self.ticks > since + 2 * PATIENCE as u64
                || skipped(snid).is_some_and(|tick| since <= tick + NOTICE)
        });
        lasting.map(|it| *it.0).collect()
    }

    /// Registers a manager's stream in place of its earlier one.
    pub(crate) fn connect(&mut self, snid: SnId) -> Subscription {
        self.serial += 1;
        let (id, (sender, outcome)) = (self.serial, watch::channel(Default::default()));
        let stream = Stream {
            id,
            has_reported: false,
            outcome: sender,
        };
        self.seen.insert(snid);
        let node = self.nodes.entry(snid).or_default();
        node.stream = Some(stream);
        node.arrived.get_or_insert(self.ticks);
        self.awaited
            .remove(&(std::mem::take(&mut node.loaded), snid));
        self.awaited.insert((0, snid));
        Subscription {
            id,
            changes: self.changes.subscribe(),
            outcome,
            confirmed: self.confirmed.subscribe(),
        }
    }

    /// Another node whose pod has an address in this network.
    pub(crate) fn rival(&self, snid: SnId, net: IpNet) -> Option<SnId> {
        let uses =
            |address, owner| (self.nodes.get(owner)).is_some_and(|it| it.uses(address, self.ticks));
        let mut within = self.owners.range(net.network()..=net.broadcast());
        within.find_map(|(address, owner)| {
            (*owner != snid && uses(*address, owner)).then_some(*owner)
        })
    }

    /// The node keeps its addresses, and new pods still wait for it, because its manager may only be restarting.
    pub(crate) fn disconnect(&mut self, snid: SnId, id: u64) {
        if let Some(node) = self.nodes.get_mut(&snid)
            && node.stream.take_if(|it| it.id == id).is_some()
        {
            node.left = self.ticks;
        }
    }

    fn stream(&mut self, snid: SnId, id: u64) -> Option<&mut Stream> {
        let stream = self.nodes.get_mut(&snid)?.stream.as_mut();
        stream.filter(|it| it.id == id)
    }

    /// The whole directory and its version, for the manager of `receiver`; none before the rules are known.
    pub(crate) fn snapshot(&mut self, receiver: SnId) -> Option<(u64, PodChanges)> {
        let mut all = PodChanges {
            settings: self.rules.as_ref()?.settings(),
            ..Default::default()
        };
        if let Some(witnesses) = &mut self.witnesses {
            all.wants_table = witnesses.ask(receiver);
            return Some((self.version, all));
        }
        let is_set_up = all.settings.is_some();
        for (snid, node) in self.nodes.iter().filter(|_| is_set_up) {
            all.cleared.extend(node.is_known.then_some(*snid));
            let held = node.held.keys();
            all.addresses
                .extend(held.map(|it| PodAddress::new(*it, *snid)));
        }
        Some((self.version, all))
    }

    /// Takes a part of a manager's table.
    pub(crate) fn witness(&mut self, snid: SnId, part: Vec<(IpAddr, SnId)>) {
        if let Some(witnesses) = &mut self.witnesses {
            witnesses.add(snid, part);
        }
    }

    /// Restores the owners once enough managers have sent their tables, or have had the time for it. Then decides the claims.
    fn learn(&mut self) {
        let Some(rules) = &self.rules else { return };
        let is_due = |witnesses: &mut Witnesses| {
            self.ticks >= RECONNECTION || witnesses.are_enough(rules.members())
        };
        let Some(witnesses) = self.witnesses.take_if(is_due) else {
            return;
        };
        let owners = witnesses.owners().into_iter();
        for (address, snid) in owners.filter(|(_, snid)| rules.is_member(*snid)) {
            let node = self.nodes.entry(snid).or_default();
            // A node has at most as many lingering addresses as claimed ones.
            if node.held.len() < 2 * MAX_PODS {
                node.held.insert(address, None);
                node.claims.extend((!node.is_known).then_some(address));
                self.owners.insert(address, snid);
            }
        }
        self.serial += 1;
        self.version = self.serial;
        let _ = self.changes.send(None);
        self.settle_all();
    }

    /// The nodes without a manager that have an address which another machine may get.
    pub(crate) fn offline(&self) -> Vec<SnId> {
        let Some(rules) = &self.rules else {
            return Vec::new();
        };
        let is_offline = |node: &Node| {
            node.stream.is_none() && node.held.keys().any(|address| rules.is_shared(*address))
        };
        let offline = self.nodes.iter().filter(|(_, node)| is_offline(node));
        offline.map(|(snid, _)| *snid).collect()
    }

    /// Frees those addresses of a dead node that another machine may get. Returns their number.
    pub(crate) fn free(&mut self, snid: SnId) -> usize {
        let node = self.nodes.get_mut(&snid);
        let (Some(rules), Some(node)) = (&self.rules, node.filter(|node| node.stream.is_none()))
        else {
            return 0;
        };
        node.is_known = true;
        let mut changes = PodChanges::default();
        for (address, _) in node
            .held
            .extract_if(.., |address, _| rules.is_shared(*address))
        {
            self.owners.remove(&address);
            changes.addresses.push(PodAddress::new(address, 0));
        }
        // A refused claim must not be granted later either.
        node.claims
            .retain(|address| node.held.contains_key(address));
        let freed = changes.addresses.len();
        self.publish(changes);
        freed
    }

    /// The addresses of a node's pods that are `outside` to a node which does not know them.
    pub(crate) fn shared_pods(&self, snid: SnId) -> Vec<IpAddr> {
        let mut pods = Vec::new();
        if let Some(witnesses) = &self.witnesses {
            let owners = witnesses.owners().into_iter();
            pods.extend(owners.filter_map(|(address, owner)| (owner == snid).then_some(address)));
        } else if let Some(node) = self.nodes.get(&snid) {
            let held = node.held.iter();
            pods.extend(
                held.filter_map(|(address, released)| released.is_none().then_some(*address)),
            );
        }
        let rules = self.rules.as_ref();
        pods.retain(|address| rules.is_some_and(|rules| rules.is_shared(*address)));
        pods
    }

    /// The nodes that lack this version, and so may take a pod of `snid` for `outside`. A quarantined node is among them,
    /// because it may be restored while it is offline.
    pub(crate) fn lagging(&self, snid: SnId, version: u64) -> Vec<SnId> {
        let mut lagging = Vec::new();
        if let Some(rules) = &self.rules
            && !self.shared_pods(snid).is_empty()
        {
            lagging.extend(rules.members.keys().chain(&rules.quarantined));
            self.keep_lagging(&mut lagging, version);
        }
        lagging
    }

    /// Takes the nodes out of `lagging` that have this version by now, or were removed. Returns whether there were any.
    pub(crate) fn keep_lagging(&self, lagging: &mut Vec<SnId>, version: u64) -> bool {
        let count = lagging.len();
        if let Some(rules) = &self.rules {
            lagging.retain(|snid| {
                (self.nodes.get(snid)).is_none_or(|node| node.loaded < version)
                    && (rules.is_member(*snid) || rules.quarantined.contains(snid))
            });
        }
        lagging.len() < count
    }

    /// Notes that a node enforces this version.
    pub(crate) fn loaded(&mut self, snid: SnId, id: u64, version: u64) {
        if self.stream(snid, id).is_none() {
            return;
        }
        let node = self.nodes.entry(snid).or_default();
        node.arrived = None;
        let before = std::mem::replace(&mut node.loaded, version);
        self.awaited.remove(&(before, snid));
        if version >= self.overdue() {
            self.awaited.insert((version, snid));
        }
        if let Some(witnesses) = &mut self.witnesses {
            witnesses.finish(snid);
        }
        self.learn();
        self.confirm();
    }

    /// Replaces a node's claims.
    pub(crate) fn claim(&mut self, snid: SnId, id: u64, claims: BTreeSet<IpAddr>) {
        let Some(stream) = self.stream(snid, id) else {
            return;
        };
        let is_first = !std::mem::replace(&mut stream.has_reported, true);
        let node = self.nodes.entry(snid).or_default();
        (node.is_known, node.claims) = (true, claims);
        self.settle(snid, is_first);
        self.settle_rivals();
    }

    /// Decides all claims again.
    pub(crate) fn set_rules(&mut self, rules: Rules) {
        let settings = Some(rules.settings());
        if self.rules.replace(rules).map(|it| it.settings()) != settings {
            let _ = self.changes.send(None);
        }
        self.settle_all();
        self.learn();
        self.confirm();
    }

    /// Lets a second pass. Returns the number of managers that new pods no longer wait for.
    pub(crate) fn tick(&mut self) -> usize {
        self.ticks += 1;
        self.learn();
        self.recent.push_front(self.version);
        self.recent.truncate(PATIENCE + 1);
        let overdue = self.overdue();
        let awaited = self.awaited.split_off(&(overdue, 0));
        let behind = std::mem::replace(&mut self.awaited, awaited);
        // A manager that has just connected has confirmed nothing, and gets as much time as for a change.
        let has_just_arrived = |(_, snid): &&(u64, SnId)| {
            let arrived = self.nodes.get(snid).and_then(|node| node.arrived);
            arrived.is_some_and(|tick| self.ticks <= tick + PATIENCE as u64)
        };
        let arrivals = behind.range(..(1, 0)).filter(has_just_arrived);
        self.awaited.extend(arrivals);
        let mut skipped = 0;
        for (_, snid) in behind.difference(&self.awaited) {
            if let Some(node) = self.nodes.get_mut(snid) {
                node.skipped = Some(self.ticks);
                skipped += 1;
            }
        }
        if self.ticks.is_multiple_of(LINGER) {
            let (mut changes, last) = (PodChanges::default(), self.ticks - LINGER);
            let rules = self.rules.as_ref();
            self.nodes.retain(|snid, node| {
                let stays = node.stream.is_some() || rules.is_none_or(|it| it.is_member(*snid));
                node.held.retain(|address, released| {
                    let is_kept = stays && released.is_none_or(|at| at >= last);
                    if !is_kept {
                        self.owners.remove(address);
                        changes.addresses.push(PodAddress::new(*address, 0));
                    }
                    is_kept
                });
                stays
            });
            self.publish(changes);
        }
        self.settle_rivals();
        self.confirm();
        skipped
    }

    /// A stream that lacks this version has been behind for too long.
    fn overdue(&self) -> u64 {
        self.recent.get(PATIENCE).copied().unwrap_or(0)
    }

    fn confirm(&mut self) {
        let members = self.rules.as_ref().map_or(usize::MAX, Rules::members);
        self.is_complete |= self.ticks >= RECONNECTION || self.seen.len() >= members;
        if self.is_complete {
            let version = self.awaited.first().map_or(self.version, |it| it.0);
            self.confirmed
                .send_if_modified(|it| std::mem::replace(it, version) != version);
        }
    }

    fn publish(&mut self, mut changes: PodChanges) {
        changes.settings = self.settings();
        if !changes.cleared.is_empty() || !changes.addresses.is_empty() {
            self.serial += 1;
            self.version = self.serial;
            // It fails only without a stream.
            let _ = self.changes.send(Some((self.version, Arc::new(changes))));
        }
    }

    fn settings(&self) -> Option<KubernetesSettings> {
        self.rules.as_ref()?.settings()
    }

    fn settle_all(&mut self) {
        for snid in Vec::from_iter(self.nodes.keys().copied()) {
            self.settle(snid, false);
        }
    }

    fn settle_rivals(&mut self) {
        for snid in std::mem::take(&mut self.rivals) {
            self.settle(snid, false);
        }
    }

    /// Gives a node the claimed addresses that it may have, and tells the managers. With `is_whole`, they forget all
    /// others that they know as the node's.
    fn settle(&mut self, snid: SnId, is_whole: bool) {
        let (Some(rules), None) = (&self.rules, &self.witnesses) else {
            return;
        };
        let Some(mut node) = self.nodes.remove(&snid) else {
            return;
        };
        let (mut changes, mut outcome) = (PodChanges::default(), PodOutcome::default());
        let mut dropped = Vec::new();
        for (address, released) in &mut node.held {
            if rules.refusal(snid, *address, true).is_some() {
                dropped.push(*address);
            }
            let since = released.unwrap_or(self.ticks);
            *released = (!node.claims.contains(address)).then_some(since);
        }
        // A node that claims ever new addresses must not fill the directory with those that linger.
        let lingering = node.held.iter().filter(|(_, released)| released.is_some());
        dropped.extend(lingering.skip(MAX_PODS).map(|(address, _)| *address));
        for address in dropped {
            node.held.remove(&address);
            self.owners.remove(&address);
            changes.addresses.push(PodAddress::new(address, 0));
        }
        for &address in &node.claims {
            if let Entry::Vacant(vacant) = node.held.entry(address) {
                let owner = self.owners.get(&address).copied();
                let holder = owner.and_then(|it| self.nodes.get_mut(&it));
                let is_used = holder
                    .as_ref()
                    .is_some_and(|it| it.uses(address, self.ticks));
                let taken = owner.filter(|_| is_used);
                let refusal = rules.refusal(snid, address, false);
                if let Some(refusal) = refusal.or(taken.map(Refusal::Taken)) {
                    self.rivals.extend(taken.map(|_| snid));
                    if outcome.refused.len() < NAMED {
                        let reason = rules::explain(refusal);
                        outcome.refused.insert(address.to_string(), reason);
                    }
                    continue;
                }
                if let Some(holder) = holder {
                    holder.held.remove(&address);
                    holder.claims.remove(&address);
                }
                self.owners.insert(address, snid);
                vacant.insert(None);
                changes.addresses.push(PodAddress::new(address, snid));
            }
            outcome.ready.push(dsi_api::pods::bytes(address));
        }
        if is_whole {
            changes.cleared.push(snid);
            let held = node.held.keys();
            changes
                .addresses
                .extend(held.map(|it| PodAddress::new(*it, snid)));
        }
        self.publish(changes);
        if let Some(stream) = node.stream.as_ref().filter(|it| it.has_reported) {
            stream.outcome.send_if_modified(|it| {
                let is_new = is_whole || it.0 == 0 || it.1 != outcome;
                if is_new {
                    *it = (self.version, outcome);
                }
                is_new
            });
        }
        self.nodes.insert(snid, node);
        self.confirm();
    }
}
