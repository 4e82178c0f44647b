// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Builds the tables of an image from rules. A rule about groups becomes one entry for each combination, unless it is
//! broad. Each entry carries the rule's number.

use super::broad::BroadPieces;
use super::image::{Broad, ContainerRule, Draft, Named, UnixRule, Workload};
use crate::bloom;
use crate::check::Sides;
use crate::policy::{
    Body, Class, Defaults, Nodes, Permissions, Piece, Policy, ProcessFilter, Rule, Selector, Zones,
    expand::{Merged, Placed, accesses, tuples},
};
use dsi_engine::image::ConditionEntry;
use dsi_engine::image::OutsideEntry;
use dsi_engine::image::PortEntry;
use dsi_engine::image::{
    AccessEntry, Entry, HostingEntry, NetworkEntry, NodeLimit, ProgramEntry, SocketLabelEntry,
    SystemEntry, TransitionEntry,
};
use dsi_engine::instance::Name;
use dsi_engine::permission::{ASSOCIATE, BY_USER, ENCRYPT, PERMISSIVE, SCTP_SOCKETS, Tuple};
use dsi_engine::unix::ACTIVATION;
use dsi_engine::{Mode, ScId, SnId, SystemPermission};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

/// The newest system permission, which older modules do not know.
const CLOCK: u16 = SystemPermission::SetTime.bit();

/// The header fields of an image that do not come from the document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompileInput {
    /// UUID of the cluster that the policy is for.
    pub cluster_uuid: [u8; 16],
    /// Version of the policy, which must be above that of the active policy.
    pub version: u64,
}

/// The entries of a policy's image.
pub(super) fn draft<'d>(policy: &'d Policy, sides: &Sides<'_>, input: &CompileInput) -> Draft<'d> {
    let mut tables = Tables {
        rules: &policy.rules,
        has_safe_defaults: policy.defaults == Defaults::Safe,
        ..Tables::default()
    };
    for rule in &policy.rules {
        let number = rule.number();
        let mut broad = BroadPieces::default();
        sides.effects(rule, |piece| {
            tables.mark_sctp(rule, &piece);
            if piece.is_broad && piece.class != Class::Protocol {
                broad.add(&piece, number);
            } else {
                tables.add_piece(rule, number, &piece);
            }
        });
        tables.broad.extend(broad.finish());
        tables.add_rule(rule);
    }
    tables.finish(policy, input)
}

/// The entries that the rules so far expand to. A `u32` beside a zone is the number of the rule that gave it.
#[derive(Default)]
struct Tables<'d> {
    rules: &'d [Rule],
    has_safe_defaults: bool,
    /// Cache of [`Self::clock_is_granted`].
    clock_is_granted: OnceCell<bool>,
    /// The socket labels, by protocol, prefix length and first port.
    labels: BTreeMap<(u8, u8, u16), (ScId, u32)>,
    sockets: Merged<(ScId, SnId, ScId)>,
    networks: Merged<Tuple>,
    placed: Merged<Placed>,
    broad: Vec<Broad<'d>>,
    unix: Merged<(ScId, ScId, &'d str)>,
    /// The selectors, each with what keeps it apart from identical ones.
    workloads: BTreeMap<(Selector, Option<u32>), (ScId, u32)>,
    processes: Merged<(ScId, SnId, ScId)>,
    systems: Merged<(ScId, SnId, u16)>,
    /// The zones that [`Self::mark`] has given a bit, with that bit.
    marked: BTreeSet<(ScId, u16)>,
    transitions: Vec<TransitionEntry>,
    /// Transitions with a unit, cgroup or user, by parent and binary.
    instances: BTreeMap<(ScId, ScId, ProcessFilter), (ScId, u32)>,
    hostings: Vec<HostingEntry>,
    conditions: Vec<ConditionEntry>,
    limits: Vec<NodeLimit>,
}

impl<'d> Tables<'d> {
    /// Adds one piece of the rule `of`, whose entries have the number `rule`.
    fn add_piece(&mut self, of: &Rule, rule: u32, piece: &Piece<'d>) {
        let (ends, permissions) = (&piece.ends, piece.permissions);
        let (source, nodes, target) = (&ends.source, &ends.source_nodes, &ends.target);
        match (piece.class, piece.place) {
            (Class::Socket, _) => accesses(source, nodes, target, |key| {
                self.sockets.add(key, permissions, rule)
            }),
            (Class::Network, None) => {
                tuples(ends, |tuple| self.networks.add(tuple, permissions, rule))
            }
            (Class::Network, Some(place)) => {
                self.placed.add_placed(ends, &place, permissions, rule)
            }
            (Class::Process, _) => accesses(source, nodes, target, |key| match piece.path {
                Some(path) => {
                    let permissions = with_activation(permissions, of, key.2, path);
                    self.unix.add((key.0, key.2, path), permissions, rule);
                }
                None => self.processes.add(key, permissions, rule),
            }),
            (Class::System, _) => self.add_system(source, nodes, permissions, rule),
            (Class::Interface(page), _) => accesses(source, nodes, target, |(zone, node, _)| {
                self.systems.add((zone, node, page), permissions, rule)
            }),
            // The module `protocols` builds these entries.
            (Class::Protocol, _) => {}
        }
    }

    /// Gives SCTP sockets to the zones at both ends of a grant of associations.
    fn mark_sctp(&mut self, rule: &Rule, piece: &Piece<'_>) {
        if piece.class == Class::Network && piece.permissions.grant & ASSOCIATE != 0 {
            let zones = piece.ends.source.iter().chain(piece.ends.target.iter());
            for zone in zones.filter(|zone| *zone != ScId::OUTSIDE) {
                self.mark(zone, SCTP_SOCKETS, rule);
            }
        }
    }

    /// Adds what a rule says beside its pieces.
    fn add_rule(&mut self, rule: &Rule) {
        if !rule.condition.is_none() {
            self.conditions
                .push(ConditionEntry::of(rule.id, &rule.condition));
        }
        self.limits.extend(rule.node_limits());
        if rule.encrypted {
            self.add_encryption(rule);
        }
        let number = rule.number();
        match &rule.body {
            Body::SocketLabel {
                protocol,
                ports,
                new,
            } => {
                for (prefix, port) in ports.iter().flat_map(|it| prefixes(it.0, it.1)) {
                    self.labels
                        .entry((*protocol, prefix, port))
                        .or_insert((*new, number));
                }
            }
            Body::Transition {
                parent,
                binary,
                new,
                whose,
            } => self.add_transition(parent, binary, *new, whose, number),
            Body::Hosting { nodes, zones } => self.add_hosting(nodes, zones, number),
            Body::Zone {
                zone,
                nodes,
                mode,
                accounts,
                ..
            } => {
                if accounts.is_some() {
                    self.mark(*zone, BY_USER, rule);
                }
                if !nodes.is_any() {
                    self.add_hosting(nodes, &Zones::one(*zone), number);
                }
                if *mode == Some(Mode::Permissive) {
                    self.mark(*zone, PERMISSIVE, rule);
                }
            }
            Body::Workload { zone, selector, .. } => {
                if self.has_safe_defaults && selector.selects_a_user() {
                    self.mark(*zone, BY_USER, rule);
                }
                self.workloads
                    .entry(((**selector).clone(), rule.apart()))
                    .or_insert((*zone, number));
            }
            Body::Permission(_) | Body::Access(_) | Body::Kernel(_) => {}
            // `programs`, `containers` and the module `files` build the entries of these rules.
            Body::Program { .. } | Body::Container { .. } | Body::Files { .. } => {}
        }
    }

    fn add_system(
        &mut self,
        source: &Zones,
        source_nodes: &Nodes,
        mut permissions: Permissions,
        rule: u32,
    ) {
        // A rule that denies everything denies `sys_admin`, which covers the clock if no rule grants `set_time`.
        // Dropping that bit lets older modules accept the image.
        if permissions.deny == SystemPermission::MASK && !self.clock_is_granted() {
            permissions.deny &= !CLOCK;
        }
        for source in source.iter() {
            for node in source_nodes.iter() {
                self.systems.add((source, node, 0), permissions, rule);
            }
        }
    }

    /// Requires the tunnel for both ends of a rule. A sender does not know the receiver's zone, so the requirement covers
    /// whole zones.
    fn add_encryption(&mut self, rule: &Rule) {
        let ends = rule.body.granted_ends().unwrap_or_default();
        for zone in ends.into_iter().flatten().flat_map(Zones::iter) {
            self.mark(zone, ENCRYPT, rule);
        }
    }

    /// Gives a zone a bit that is stored among its system permissions. It ignores conditions, so one entry suffices.
    fn mark(&mut self, zone: ScId, grant: u16, rule: &Rule) {
        if self.marked.insert((zone, grant)) {
            let permissions = Permissions { grant, deny: 0 };
            self.systems.add(
                (zone, SnId::NONE, 0),
                permissions,
                rule.number_on_all_nodes(),
            );
        }
    }

    /// Whether any rule grants the permission to set the clock.
    fn clock_is_granted(&self) -> bool {
        *self.clock_is_granted.get_or_init(|| {
            let mut bodies = self.rules.iter().map(|rule| &rule.body);
            bodies.any(|body| body.system_permissions().grant & CLOCK != 0)
        })
    }

    fn add_transition(
        &mut self,
        parent: &Zones,
        binary: &Zones,
        new: ScId,
        whose: &ProcessFilter,
        rule: u32,
    ) {
        for parent in parent.iter() {
            for binary in binary.iter() {
                if whose.is_any() {
                    self.transitions.push(TransitionEntry {
                        parent,
                        binary,
                        new,
                        rule,
                    });
                } else {
                    let key = (parent, binary, whose.clone());
                    self.instances.entry(key).or_insert((new, rule));
                }
            }
        }
    }

    fn add_hosting(&mut self, nodes: &Nodes, zones: &Zones, rule: u32) {
        for scid in zones.iter() {
            for node in std::iter::once(SnId::NONE).chain(nodes.iter()) {
                self.hostings.push(HostingEntry {
                    scid,
                    node,
                    reserved: 0,
                    rule,
                });
            }
        }
    }

    /// Drops repeated entries, and adds the policy's settings.
    fn finish(self, policy: &Policy, input: &CompileInput) -> Draft<'d> {
        let (ports, outsides) = self.placed.split();
        Draft {
            ports,
            broad: self.broad,
            workloads: self
                .workloads
                .into_iter()
                .map(|((Selector { whose, path }, _), (zone, rule))| Workload {
                    zone,
                    user: whose.user,
                    name: whose.name,
                    path,
                    rule,
                })
                .collect(),
            unix: self.unix.rules(),
            kernel_as_default: policy.kernel_as_default,
            programs: programs(&policy.rules),
            containers: containers(policy),
            safe_defaults: policy.defaults == Defaults::Safe,
            unselected: policy.unselected_zone(),
            encrypt_all: policy.encrypt_all,
            perimeter: policy.perimeter,
            version: input.version,
            cluster: input.cluster_uuid,
            source_sha256: policy.source_sha256,
            enforcing: policy.mode == Mode::Enforcing,
            default_allow: policy.default_allow,
            reject: policy.reject,
            unload: policy.unload,
            every_packet: policy.every_packet,
            // A document has fewer rules than bytes, and those are bounded far below 2^32.
            rules: policy.rules.len() as u32,
            labels: self
                .labels
                .into_iter()
                .map(
                    |((protocol, prefix, port), (scid, rule))| SocketLabelEntry {
                        protocol,
                        prefix,
                        port,
                        scid,
                        rule,
                    },
                )
                .collect(),
            sockets: self.sockets.access(),
            networks: self.networks.networks(),
            outsides,
            transitions: firsts(self.transitions),
            hostings: firsts(self.hostings),
            processes: self.processes.access(),
            systems: self.systems.systems(),
            conditions: self.conditions,
            limits: self.limits,
            instances: self
                .instances
                .into_iter()
                .map(|((parent, binary, whose), (new, rule))| Named {
                    parent,
                    binary,
                    new,
                    user: whose.user,
                    name: whose.name,
                    rule,
                })
                .collect(),
            ..Draft::default()
        }
    }
}

/// The image entries that restrict the programs of each `<zone>` that requires signatures or has a `<program>`, and
/// those of the pinned programs.
fn programs(rules: &[Rule]) -> Vec<ProgramEntry> {
    let mut entries = Vec::new();
    // The entry that would restrict the current zone's programs, held back until the zone needs it. The rules of a
    // `<zone>`'s child elements follow the zone's own rule.
    let mut pending = None;
    for rule in rules {
        let entry = |zone, role, sha256| ProgramEntry {
            zone,
            role,
            sha256,
            rule: rule.id,
        };
        match rule.body {
            Body::Zone {
                zone, signed: true, ..
            } => {
                pending = None;
                entries.push(entry(zone, ProgramEntry::SIGNED, [0; 32]));
            }
            Body::Zone { zone, .. } => {
                pending = Some(entry(zone, ProgramEntry::ONLY_PINNED, [0; 32]));
            }
            Body::Program { zone, sha256 } => {
                entries.extend(pending.take());
                entries.push(entry(zone, ProgramEntry::PIN, sha256.0));
            }
            _ => {}
        }
    }
    entries
}

/// The container selectors, without repetitions.
fn containers(policy: &Policy) -> Vec<ContainerRule> {
    let mut seen = BTreeSet::new();
    let selectors = policy.rules.iter().filter_map(|rule| match &rule.body {
        Body::Container { zone, selector, .. } if seen.insert((selector, rule.apart())) => {
            Some(ContainerRule {
                zone: *zone,
                selector: (**selector).clone(),
                rule: rule.id,
            })
        }
        _ => None,
    });
    selectors.collect()
}

/// Extends a grant on an AF_UNIX socket to the time when systemd holds the socket for a service that has not started.
/// The socket belongs to `default` until then, so only the main document may do that, and only for one exact path.
fn with_activation(permissions: Permissions, rule: &Rule, target: ScId, path: &str) -> Permissions {
    let activates =
        permissions.grant != 0 && rule.part == 0 && target != ScId::DEFAULT && !path.ends_with('*');
    Permissions {
        grant: permissions.grant | if activates { ACTIVATION } else { 0 },
        ..permissions
    }
}

impl Merged<Tuple> {
    /// The entries of network permissions without an address or port.
    fn networks(self) -> Vec<NetworkEntry> {
        self.entries(NetworkEntry::words)
            .into_iter()
            .map(|(tuple, p, rule)| {
                let Tuple {
                    source,
                    source_node,
                    target,
                    target_node,
                } = tuple;
                NetworkEntry {
                    source,
                    target,
                    source_node,
                    target_node,
                    allow: p.grant,
                    deny: p.deny,
                    rule,
                }
            })
            .collect()
    }
}

impl Merged<(ScId, SnId, u16)> {
    /// The entries of system permissions and interfaces.
    fn systems(self) -> Vec<SystemEntry> {
        self.entries(|(subject, node, page)| SystemEntry::words(*subject, *node, *page))
            .into_iter()
            .map(|((subject, node, page), p, rule)| SystemEntry {
                subject,
                node,
                allow: p.grant,
                deny: p.deny,
                page,
                rule,
            })
            .collect()
    }
}

impl Merged<Placed> {
    /// Splits network permissions into the image entries between two zones, and those whose source or target is
    /// outside.
    pub(super) fn split(self) -> (Vec<PortEntry>, Vec<OutsideEntry>) {
        let (mut ports, mut outsides) = (Vec::new(), Vec::new());
        for (placed, Permissions { grant, deny }, rule) in self.entries(Placed::words) {
            let Tuple {
                source,
                source_node,
                target,
                target_node,
            } = placed.tuple;
            let ((address, prefix), (first, last)) = (placed.network, placed.ports);
            if placed.network == Placed::INSIDE {
                ports.push(PortEntry {
                    source,
                    target,
                    source_node,
                    target_node,
                    allow: grant,
                    deny,
                    first,
                    last,
                    rule,
                });
            } else {
                outsides.push(OutsideEntry {
                    source,
                    target,
                    node: if source == ScId::OUTSIDE {
                        target_node
                    } else {
                        source_node
                    },
                    allow: grant,
                    deny,
                    prefix,
                    reserved: 0,
                    address,
                    first,
                    last,
                    rule,
                });
            }
        }
        (ports, outsides)
    }
}

impl Merged<(ScId, ScId, &str)> {
    /// The permissions on AF_UNIX sockets by path.
    fn rules(self) -> Vec<UnixRule> {
        self.entries(|(subject, target, path)| {
            let zones = u64::from(subject.0) << 32 | u64::from(target.0);
            (zones, Name::whole(path.as_bytes()).hash())
        })
        .into_iter()
        .map(|((subject, target, path), p, rule)| UnixRule {
            subject,
            target,
            path: path.to_owned(),
            allow: p.grant,
            deny: p.deny,
            rule,
        })
        .collect()
    }
}

impl Merged<(ScId, SnId, ScId)> {
    /// The entries of socket or of process permissions.
    fn access<const PROCESS: bool>(self) -> Vec<AccessEntry<PROCESS>> {
        self.entries(|(subject, node, target)| {
            AccessEntry::<PROCESS>::words(*subject, *node, *target)
        })
        .into_iter()
        .map(|((subject, node, target), p, rule)| AccessEntry {
            subject,
            target,
            node,
            allow: p.grant,
            deny: p.deny,
            reserved: 0,
            rule,
        })
        .collect()
    }
}

/// Keeps only the first entry for each key.
fn firsts<E: Entry>(mut entries: Vec<E>) -> Vec<E> {
    let mut repeated = vec![false; entries.len()];
    for pair in bloom::alike(&entries, E::key, |key| *key).windows(2) {
        repeated[pair[1].1 as usize] = pair[0].0 == pair[1].0;
    }
    let mut repeated = repeated.into_iter();
    entries.retain(|_| repeated.next() == Some(false));
    entries
}

/// The fewest prefixes (number of bits, first port) that cover a range of ports and nothing else.
fn prefixes(first: u16, last: u16) -> BTreeSet<(u8, u16)> {
    let mut found = BTreeSet::new();
    let (mut next, last) = (u32::from(first), u32::from(last));
    while next <= last {
        // The largest aligned block of ports that starts at `next` and does not reach beyond `last`.
        let aligned = if next == 0 { 16 } else { next.trailing_zeros() };
        let fitting = (last - next + 1).ilog2();
        let block = aligned.min(fitting).min(16);
        // Both casts are safe: the block has at most 16 bits, and `next` is at most `last`, which is a port.
        found.insert(((16 - block) as u8, next as u16));
        next += 1 << block;
    }
    found
}
