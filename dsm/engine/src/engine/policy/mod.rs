// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Look-ups in a validated image, each of bounded length. They report which rules match; `decide` turns that into a
//! decision.

mod broad;
mod container;
mod hosts;
mod interface;
mod nodes;
mod ports;
mod program;
mod unix;
mod workload;

pub use program::ProgramRule;

use super::condition::{Condition, Moment, CONDITIONAL};
use super::host::HostId;
use super::ids::{ScId, SnId};
use super::image::{
    flags, name_of, port_mask, AccessEntry, ConditionEntry, Entry, FileEntry, HostingEntry, Image,
    InstanceEntry, NetworkEntry, OutsideEntry, PolicyMeta, PortEntry, SocketLabelEntry,
    SystemEntry, Table, Text, TransitionEntry, REFUSE_ALL,
};
use super::instance::{Instance, Name, ANY_USER};
use super::outside::Remote;
use super::permission::{SocketPermission, Tuple};
use super::quarantine::Quarantine;

/// What the rules say about one permission: the first rule that grants it and the first that denies it, 0 for none.
/// Staged ones, which have the bit [`CONDITIONAL`], only if none that is enforced does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) grant: u32,
    pub(super) deny: u32,
}

/// The one of two rules that decides.
#[inline(always)]
const fn first(a: u32, b: u32) -> u32 {
    let is_enforced = a != 0 && a & CONDITIONAL == 0;
    if is_enforced || b == 0 || (a != 0 && b & CONDITIONAL != 0) {
        a
    } else {
        b
    }
}

impl Finding {
    /// A deny by this rule; nothing for 0.
    #[inline(always)]
    pub(super) const fn denied(deny: u32) -> Self {
        Self { grant: 0, deny }
    }

    /// Takes what an entry says, if its rule holds.
    #[inline(always)]
    pub(super) fn note(&mut self, policy: &Policy<'_>, bit: u16, allow: u16, deny: u16, rule: u32) {
        if (allow | deny) & bit == 0 {
            return;
        }
        let rule = if rule & CONDITIONAL == 0 {
            rule
        } else {
            policy.as_it_holds(rule)
        };
        if allow & bit != 0 {
            self.grant = first(self.grant, rule);
        }
        if deny & bit != 0 {
            self.deny = first(self.deny, rule);
        }
    }

    /// Whether an enforced rule grants it.
    #[inline(always)]
    pub(super) const fn is_granted(&self) -> bool {
        self.grant != 0 && self.grant & CONDITIONAL == 0
    }

    /// Whether an enforced rule says anything.
    pub(super) const fn is_enforced(&self) -> bool {
        self.is_granted() || (self.deny != 0 && self.deny & CONDITIONAL == 0)
    }

    /// What two questions found about the same act.
    #[inline]
    pub(super) const fn with(self, other: Self) -> Self {
        Self {
            grant: first(self.grant, other.grant),
            deny: first(self.deny, other.deny),
        }
    }
}

impl Image<'_> {
    /// The view that answers questions.
    pub fn policy(&self) -> Policy<'_> {
        Policy::from_validated(self.bytes, &self.meta).on(self.node)
    }
}

/// A policy that can be asked. A few words; made anew from bytes and meta wherever it is needed.
#[derive(Clone, Copy, Debug)]
pub struct Policy<'a> {
    bytes: &'a [u8],
    meta: &'a PolicyMeta,
    moment: Moment,
    /// The nodes of the source and the target, which node limits are held against.
    nodes: [SnId; 2],
    /// The pattern that the address outside has matched.
    host: HostId,
    quarantine: Quarantine<'a>,
}

impl<'a> Policy<'a> {
    /// The view of bytes that validation accepted, with what it learned of them.
    ///
    /// Meta of other bytes is a fault of the caller's and can at worst give wrong answers, never a read outside of
    /// `bytes`; bytes of another length give a policy that refuses everything.
    #[inline(always)]
    pub fn from_validated(bytes: &'a [u8], meta: &'a PolicyMeta) -> Self {
        let (bytes, meta) = if bytes.len() == meta.len() {
            (bytes, meta)
        } else {
            (&[][..], &REFUSE_ALL)
        };
        Self {
            bytes,
            meta,
            moment: Moment::FIRST,
            nodes: [SnId::NONE; 2],
            host: HostId::NONE,
            quarantine: Quarantine::NONE,
        }
    }

    /// The same policy with these zones in quarantine.
    #[inline(always)]
    pub fn under(self, quarantine: Quarantine<'a>) -> Self {
        Self { quarantine, ..self }
    }

    /// The zones in quarantine.
    #[inline(always)]
    pub fn quarantine(&self) -> Quarantine<'a> {
        self.quarantine
    }

    /// The same policy, asked at a moment; without, at [`Moment::FIRST`].
    #[inline(always)]
    pub fn at(self, moment: Moment) -> Self {
        Self { moment, ..self }
    }

    /// The condition of a rule, by its number with or without [`CONDITIONAL`]; `None` if it has none.
    pub fn condition(&self, rule: u32) -> Option<Condition> {
        let rule = rule & !CONDITIONAL;
        let mut found = None;
        self.scan(
            &self.meta.conditions,
            ConditionEntry::words(rule),
            |e: &ConditionEntry| {
                let hit = e.rule == rule;
                if hit {
                    found = Some(e.condition());
                }
                hit
            },
        );
        found
    }

    /// A rule with conditions or node limits as a finding has it: 0 if it does not hold here and now, with its bit if it is staged.
    #[cold]
    fn as_it_holds(&self, rule: u32) -> u32 {
        let condition = self.condition(rule).unwrap_or(Condition::NONE);
        if !condition.holds(&self.moment) || !self.applies_here(rule) {
            0
        } else if condition.staged {
            rule
        } else {
            rule & !CONDITIONAL
        }
    }

    /// The first time after this one at which some rule ends to hold. Looks at all conditions.
    pub fn next_end(&self, after: u64) -> Option<u64> {
        let conditions = &self.meta.conditions;
        let mut next = None;
        let mut at = conditions.entries as usize;
        for _ in 0..conditions.count {
            let until = ConditionEntry::read(self.bytes, at).until;
            if until > after && until != Condition::FOREVER && next.is_none_or(|next| until < next)
            {
                next = Some(until);
            }
            at = at.wrapping_add(ConditionEntry::LEN);
        }
        next
    }

    /// The file rules: first the modes, then the paths in their order.
    pub fn files(&self) -> impl Iterator<Item = FileEntry<'a>> + Clone {
        let mut rest = self.meta.files.within(self.bytes, 0);
        core::iter::from_fn(move || {
            let entry;
            (entry, rest) = FileEntry::split_first(rest)?;
            Some(entry)
        })
    }

    /// What validation learned.
    #[inline(always)]
    pub fn meta(&self) -> &'a PolicyMeta {
        self.meta
    }

    /// The ScID under which rules name a zone: an account's class, and any other zone's own.
    #[inline(always)]
    pub fn class_of(&self, zone: ScId) -> ScId {
        self.meta.accounts.class_of(zone)
    }

    /// The bytes of a name or path that an entry refers to.
    pub(super) fn text(&self, text: Text) -> &'a [u8] {
        text.within(self.bytes, self.meta.texts)
    }

    /// Calls `f` with each entry of the bucket of a key until it says stop (true).
    #[inline(always)]
    pub(super) fn scan<E: Entry>(
        &self,
        table: &Table,
        words: (u64, u64),
        f: impl FnMut(&E) -> bool,
    ) {
        table.scan(self.bytes, self.meta.seed, words, f);
    }

    #[inline(always)]
    fn probe_access<const PROCESS: bool>(
        &self,
        table: &Table,
        subject: ScId,
        node: SnId,
        target: ScId,
        bit: u16,
        finding: &mut Finding,
    ) {
        self.scan(
            table,
            AccessEntry::<PROCESS>::words(subject, node, target),
            |e: &AccessEntry<PROCESS>| {
                if e.subject == subject && e.target == target && e.node == node {
                    finding.note(self, bit, e.allow, e.deny, e.rule);
                }
                false
            },
        );
    }

    /// What the socket permissions say: those for any node and those for this one.
    #[inline]
    pub(super) fn find_socket(
        &self,
        subject: ScId,
        node: SnId,
        target: ScId,
        permission: SocketPermission,
    ) -> Finding {
        let (subject, target) = match self.meta.accounts.classes(subject, target) {
            Ok(classes) => classes,
            Err(rule) => return Finding::denied(rule),
        };
        let mut finding = Finding::default();
        let bit = permission.bit();
        let table = &self.meta.sockets;
        self.probe_access::<false>(table, subject, SnId::NONE, target, bit, &mut finding);
        if self.meta.flags & flags::SOCKET_NODES != 0 && !node.is_none() {
            self.probe_access::<false>(table, subject, node, target, bit, &mut finding);
        }
        finding
    }

    /// What the process permissions say: those for any node and those for this one.
    pub(super) fn find_process(
        &self,
        subject: ScId,
        node: SnId,
        target: ScId,
        bits: u16,
    ) -> Finding {
        let (subject, target) = match self.meta.accounts.classes(subject, target) {
            Ok(classes) => classes,
            Err(rule) => return Finding::denied(rule),
        };
        let mut finding = Finding::default();
        let policy = self.on(node);
        let table = &self.meta.processes;
        policy.probe_access::<true>(table, subject, SnId::NONE, target, bits, &mut finding);
        if !node.is_none() {
            policy.probe_access::<true>(table, subject, node, target, bits, &mut finding);
        }
        policy.find_broad_process([subject, target], node, bits, &mut finding);
        finding
    }

    /// What the system permissions say: those for any node and those for this one.
    pub(super) fn find_system(&self, subject: ScId, node: SnId, bit: u16) -> Finding {
        self.find_on_page(subject, node, 0, bit)
    }

    /// The same on any [page](SystemEntry::page).
    fn find_on_page(&self, subject: ScId, node: SnId, page: u16, bit: u16) -> Finding {
        let (subject, mut finding) = (self.class_of(subject), Finding::default());
        let mut probe = |node| {
            let words = SystemEntry::words(subject, node, page);
            self.scan(&self.meta.systems, words, |e: &SystemEntry| {
                if (e.subject, e.node, e.page) == (subject, node, page) {
                    finding.note(self, bit, e.allow, e.deny, e.rule);
                }
                false
            });
        };
        probe(SnId::NONE);
        if !node.is_none() {
            probe(node);
        }
        finding
    }

    /// Whether a system permission of a zone has a bit that marks the zone, whatever the rule's conditions.
    pub(super) fn has_mark(&self, zone: ScId, bit: u16) -> bool {
        let (zone, mut found) = (self.class_of(zone), false);
        self.scan(
            &self.meta.systems,
            SystemEntry::words(zone, SnId::NONE, 0),
            |e: &SystemEntry| {
                found = e.subject == zone && e.marks(bit);
                found
            },
        );
        found
    }

    #[inline(always)]
    fn probe_network(&self, tuple: &Tuple, port: u16, bit: u16, finding: &mut Finding) {
        self.scan(
            &self.meta.networks,
            NetworkEntry::words(tuple),
            |e: &NetworkEntry| {
                if e.source == tuple.source
                    && e.target == tuple.target
                    && e.source_node == tuple.source_node
                    && e.target_node == tuple.target_node
                {
                    finding.note(self, bit, e.allow, e.deny, e.rule);
                }
                false
            },
        );
        if self.meta.ports.count != 0 {
            self.probe_ports(tuple, port, bit, finding);
        }
    }

    #[inline(never)]
    fn probe_ports(&self, tuple: &Tuple, port: u16, bit: u16, finding: &mut Finding) {
        let words = NetworkEntry::words(tuple);
        self.scan(&self.meta.ports, words, |e: &PortEntry| {
            if e.tuple() == *tuple && e.first <= port && port <= e.last {
                finding.note(self, bit, e.allow, e.deny, e.rule);
            }
            false
        });
    }

    /// What the network permissions say of any of these bits, at a port of the target: those for any node and those for
    /// these ones. One probe, and three more only where the policy names nodes.
    #[inline]
    pub(super) fn find_network(&self, tuple: &Tuple, port: u16, bit: u16) -> Finding {
        let mut finding = Finding::default();
        let any = Tuple {
            source_node: SnId::NONE,
            target_node: SnId::NONE,
            ..*tuple
        };
        self.probe_network(&any, port, bit, &mut finding);
        let by_source = self.meta.flags & flags::SOURCE_NODES != 0 && !tuple.source_node.is_none();
        let by_target = self.meta.flags & flags::TARGET_NODES != 0 && !tuple.target_node.is_none();
        if by_source {
            self.probe_network(
                &Tuple {
                    target_node: SnId::NONE,
                    ..*tuple
                },
                port,
                bit,
                &mut finding,
            );
        }
        if by_target {
            self.probe_network(
                &Tuple {
                    source_node: SnId::NONE,
                    ..*tuple
                },
                port,
                bit,
                &mut finding,
            );
        }
        if by_source && by_target {
            self.probe_network(tuple, port, bit, &mut finding);
        }
        self.find_broad(tuple, port, bit, &mut finding);
        finding
    }

    /// Adds what the network permissions for some addresses outside say of a tuple with one end outside. At most two
    /// probes for each length of prefix that is in the policy.
    pub(super) fn find_outside(
        &self,
        tuple: &Tuple,
        remote: &Remote,
        bit: u16,
        finding: &mut Finding,
    ) {
        self.find_outside_from(remote.address.family_prefix(), tuple, remote, bit, finding);
    }

    /// The same, of the rules whose prefixes have at least this length.
    #[inline(always)]
    pub(super) fn find_outside_from(
        &self,
        shortest: u8,
        tuple: &Tuple,
        remote: &Remote,
        bit: u16,
        finding: &mut Finding,
    ) {
        let (node, port) = if tuple.source == ScId::OUTSIDE {
            (tuple.target_node, remote.own_port)
        } else {
            (tuple.source_node, remote.port)
        };
        let mut next = shortest;
        while let Some(prefix) = self.meta.outside_prefixes.shortest_from(next) {
            // No prefix is longer than 128 bits.
            next = prefix.wrapping_add(1);
            let network = remote.address.first(prefix);
            let mut probe = |node: SnId| {
                self.scan(
                    &self.meta.outsides,
                    OutsideEntry::words(tuple.source, tuple.target, node, prefix, network),
                    |e: &OutsideEntry| {
                        if e.covers(tuple, node, (network, prefix), port) {
                            finding.note(self, bit, e.allow, e.deny, e.rule);
                        }
                        false
                    },
                );
            };
            probe(SnId::NONE);
            if !node.is_none() {
                probe(node);
            }
        }
        if self.may_be_broad(remote.address, bit) {
            self.find_broad_outside(shortest, tuple, remote, bit, finding);
        }
    }

    /// The ScID and rule that a parent's exec of a labelled binary leads to.
    pub(super) fn find_transition(&self, parent: ScId, binary: ScId) -> Option<(ScId, u32)> {
        let (parent, mut found) = (self.class_of(parent), None);
        self.scan(
            &self.meta.transitions,
            TransitionEntry::words(parent, binary),
            |e: &TransitionEntry| {
                let hit = e.parent == parent && e.binary == binary;
                if hit {
                    found = Some((e.new, e.rule));
                }
                hit
            },
        );
        found
    }

    /// The ScID and rule that the same leads to by whose the process is. Of several conditions that fit the one that names
    /// the innermost cgroup counts; of those a cgroup's before its unit's, a unit's before its template's, and of the same
    /// name one with a user before one without.
    pub(super) fn find_instance(
        &self,
        parent: ScId,
        binary: ScId,
        who: &Instance<'_>,
    ) -> Option<(ScId, u32)> {
        if self.meta.instances.count == 0 {
            return None;
        }
        let (parent, mut found) = (self.class_of(parent), None);
        who.each_name(|name| {
            for user in [ANY_USER, who.user] {
                found = self.probe_instance(parent, binary, &name, user).or(found);
            }
        });
        found
    }

    fn probe_instance(
        &self,
        parent: ScId,
        binary: ScId,
        name: &Name<'_>,
        user: u32,
    ) -> Option<(ScId, u32)> {
        let hash = name.hash();
        let mut found = None;
        self.scan(
            &self.meta.instances,
            InstanceEntry::words(parent, binary, hash, user),
            |e: &InstanceEntry| {
                let hit = e.parent == parent
                    && e.binary == binary
                    && e.user == user
                    && e.hash == hash
                    && name.is(name_of(self.bytes, self.meta.names, e));
                if hit {
                    found = Some((e.new, e.rule));
                }
                hit
            },
        );
        found
    }

    /// Whether there is an entry that lets this node, or with no node anybody named, speak for a ScID.
    #[inline]
    pub(super) fn has_hosting(&self, node: SnId, scid: ScId) -> bool {
        let (scid, mut found) = (self.class_of(scid), false);
        self.scan(
            &self.meta.hostings,
            HostingEntry::words(node, scid),
            |e: &HostingEntry| {
                found = e.scid == scid && e.node == node;
                found
            },
        );
        found
    }

    /// The ScID that the policy gives to a socket bound to a local port, and the rule; `None` leaves the socket its
    /// owner's ScID. Of nested port ranges the narrower prefix wins.
    pub fn socket_label(&self, protocol: u8, port: u16) -> Option<(ScId, u32)> {
        let mut found = None;
        // The lengths from 0 to 16 that the policy uses, longest first.
        let mut prefixes = self.meta.port_prefixes & 0x1_FFFF;
        while let (None, Some(prefix)) = (found, prefixes.checked_ilog2()) {
            prefixes ^= 1 << prefix;
            let prefix = prefix as u8;
            let base = port & port_mask(prefix);
            self.scan(
                &self.meta.labels,
                SocketLabelEntry::words(protocol, prefix, base),
                |e: &SocketLabelEntry| {
                    let hit = e.protocol == protocol && e.prefix == prefix && e.port == base;
                    if hit {
                        found = Some((e.scid, e.rule));
                    }
                    hit
                },
            );
        }
        found
    }
}
