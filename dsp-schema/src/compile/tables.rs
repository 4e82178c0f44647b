// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Builds the tables of an image from rules. A rule about groups becomes one entry for each combination, and each entry
//! carries the rule's number.

use super::image::{ContainerRule, Draft, Named, UnixRule, Workload};
use crate::bloom;
use crate::check::Sides;
use crate::policy::expand::{Merged, Placed, accesses, tuples};
use crate::policy::members::{Nodes, Zones};
use crate::policy::short_form::Selector;
use crate::policy::{Permissions, ProcessFilter, Rule, RuleBody, View};
use dsi_engine::image::ConditionEntry;
use dsi_engine::image::OutsideEntry;
use dsi_engine::image::PortEntry;
use dsi_engine::image::{
    AccessEntry, Entry, HostingEntry, NetworkEntry, ProgramEntry, SocketLabelEntry, SystemEntry,
    TransitionEntry,
};
use dsi_engine::instance::Name;
use dsi_engine::permission::{ENCRYPT, PERMISSIVE, Tuple};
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
pub(super) fn draft<'d>(view: View<'d>, input: &CompileInput) -> Draft<'d> {
    let dsp = view.dsp;
    let mut tables = Tables {
        rules: &dsp.rules,
        ..Tables::default()
    };
    let sides = Sides::of(view);
    for rule in &dsp.rules {
        if !rule.condition.is_none() {
            tables
                .conditions
                .push(ConditionEntry::of(rule.id, &rule.condition));
        }
        sides.effects(rule, |piece, path| tables.add(view, rule, piece, path));
        if rule.encrypted {
            tables.add_encryption(rule);
        }
        if let RuleBody::Zone { zone, .. } = rule.body
            && view
                .scope(rule)
                .is_some_and(|it| it.mode == Some(Mode::Permissive))
        {
            tables.mark(zone, PERMISSIVE, rule);
        }
    }
    tables.finish(view, input)
}

/// The entries that the rules so far expand to. A `u32` beside a zone is the number of the rule that gave it.
#[derive(Default)]
struct Tables<'d> {
    rules: &'d [Rule],
    /// Cache of [`Self::clock_is_granted`].
    clock_is_granted: OnceCell<bool>,
    /// The socket labels, by protocol, prefix length and first port.
    labels: BTreeMap<(u8, u8, u16), (ScId, u32)>,
    sockets: Merged<(ScId, SnId, ScId)>,
    networks: Merged<Tuple>,
    placed: Merged<Placed>,
    unix: Merged<(ScId, ScId, &'d str)>,
    /// The selectors, each with what keeps it apart from identical ones.
    workloads: BTreeMap<(Selector, Option<u32>), (ScId, u32)>,
    processes: Merged<(ScId, SnId, ScId)>,
    systems: Merged<(ScId, SnId)>,
    /// The zones that have an entry with the bit [`ENCRYPT`].
    encrypted: BTreeSet<ScId>,
    transitions: Vec<TransitionEntry>,
    /// Transitions with a unit, cgroup or user, by parent and binary.
    instances: BTreeMap<(ScId, ScId, ProcessFilter), (ScId, u32)>,
    hostings: Vec<HostingEntry>,
    conditions: Vec<ConditionEntry>,
}

impl<'d> Tables<'d> {
    /// Adds one piece of the rule `of`, with its socket path if it has one.
    fn add(&mut self, view: View<'_>, of: &Rule, body: &RuleBody, path: Option<&'d str>) {
        let rule = view.number(of);
        match body {
            RuleBody::SocketLabel {
                protocol,
                first,
                last,
                new,
            } => {
                for (prefix, port) in prefixes(*first, *last) {
                    self.labels
                        .entry((*protocol, prefix, port))
                        .or_insert((*new, rule));
                }
            }
            RuleBody::SocketPermission {
                source,
                source_nodes,
                target,
                permissions,
            } => {
                accesses(source, source_nodes, target, |key| {
                    self.sockets.add(key, *permissions, rule)
                });
            }
            RuleBody::NetworkPermission {
                ends,
                place: None,
                permissions,
            } => {
                tuples(ends, |tuple| self.networks.add(tuple, *permissions, rule));
            }
            RuleBody::NetworkPermission {
                ends,
                place: Some(place),
                permissions,
            } => {
                self.placed.add_placed(ends, place, *permissions, rule);
            }
            RuleBody::ProcessPermission {
                source,
                source_nodes,
                target,
                permissions,
            } => {
                accesses(source, source_nodes, target, |key| match path {
                    Some(path) => {
                        let permissions = with_activation(*permissions, of, key.2, path);
                        self.unix.add((key.0, key.2, path), permissions, rule);
                    }
                    None => self.processes.add(key, *permissions, rule),
                });
            }
            RuleBody::SystemPermission {
                source,
                source_nodes,
                permissions,
            } => self.add_system(source, source_nodes, *permissions, rule),
            RuleBody::Transition {
                parent,
                binary,
                new,
                whose,
            } => self.add_transition(parent, binary, *new, whose, rule),
            RuleBody::Hosting { nodes, zones } => self.add_hosting(nodes, zones, rule),
            RuleBody::Workload { zone, selector } => {
                self.workloads
                    .entry(((**selector).clone(), view.apart(of)))
                    .or_insert((*zone, rule));
            }
            // `<zone>`, `<allow>` and `<deny>` rules arrive here already lowered to long-form pieces.
            RuleBody::Zone { .. } | RuleBody::Access(_) => {}
            // The functions `programs` and `containers` build the entries of these rules.
            RuleBody::Program { .. } | RuleBody::Container { .. } => {}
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
                self.systems.add((source, node), permissions, rule);
            }
        }
    }

    /// Requires the tunnel for both ends of a rule. A sender does not know the receiver's zone, so the requirement covers
    /// whole zones.
    fn add_encryption(&mut self, rule: &Rule) {
        let ends = match &rule.body {
            RuleBody::NetworkPermission { ends, .. } => [Some(&ends.source), Some(&ends.target)],
            RuleBody::Access(access) => [access.from.zones.as_ref(), access.to.zones.as_ref()],
            _ => [None; 2],
        };
        for zone in ends.into_iter().flatten().flat_map(Zones::iter) {
            if self.encrypted.insert(zone) {
                self.mark(zone, ENCRYPT, rule);
            }
        }
    }

    /// Gives a zone a bit that is stored among its system permissions.
    fn mark(&mut self, zone: ScId, grant: u16, rule: &Rule) {
        let permissions = Permissions { grant, deny: 0 };
        self.systems
            .add((zone, SnId::NONE), permissions, rule.number());
    }

    /// Whether any rule grants the permission to set the clock.
    fn clock_is_granted(&self) -> bool {
        *self.clock_is_granted.get_or_init(|| {
            self.rules.iter().any(|rule| {
                matches!(&rule.body, RuleBody::SystemPermission { permissions, .. } if permissions.grant & CLOCK != 0)
            })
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
    fn finish(self, view: View<'_>, input: &CompileInput) -> Draft<'d> {
        let dsp = view.dsp;
        let (ports, outsides) = self.placed.split();
        Draft {
            ports,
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
            kernel_as_default: dsp.kernel_as_default,
            programs: programs(&dsp.rules),
            containers: containers(view),
            encrypt_all: dsp.encrypt_all,
            perimeter: dsp.perimeter,
            version: input.version,
            cluster: input.cluster_uuid,
            source_sha256: dsp.source_sha256,
            enforcing: dsp.mode == Mode::Enforcing,
            default_allow: dsp.default_allow,
            reject: dsp.reject,
            unload: dsp.unload,
            every_packet: dsp.every_packet,
            // A document has fewer rules than bytes, and those are bounded far below 2^32.
            rules: dsp.rules.len() as u32,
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
            RuleBody::Zone {
                zone, signed: true, ..
            } => {
                pending = None;
                entries.push(entry(zone, ProgramEntry::SIGNED, [0; 32]));
            }
            RuleBody::Zone { zone, .. } => {
                pending = Some(entry(zone, ProgramEntry::ONLY_PINNED, [0; 32]));
            }
            RuleBody::Program { zone, sha256 } => {
                entries.extend(pending.take());
                entries.push(entry(zone, ProgramEntry::PIN, sha256.0));
            }
            _ => {}
        }
    }
    entries
}

/// The container selectors, without repetitions.
fn containers(view: View<'_>) -> Vec<ContainerRule> {
    let mut seen = BTreeSet::new();
    let selectors = view.dsp.rules.iter().filter_map(|rule| match &rule.body {
        RuleBody::Container { zone, selector } if seen.insert((selector, view.apart(rule))) => {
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

impl Merged<(ScId, SnId)> {
    /// The entries of system permissions.
    fn systems(self) -> Vec<SystemEntry> {
        self.entries(|(subject, node)| SystemEntry::words(*subject, *node))
            .into_iter()
            .map(|((subject, node), p, rule)| SystemEntry {
                subject,
                node,
                allow: p.grant,
                deny: p.deny,
                reserved: 0,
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
