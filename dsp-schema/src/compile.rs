// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! From the model to the image: rules of groups become entries of each combination, all with the number of their rule.
//! Deterministic: nothing but the model and the input goes in.

use crate::delegation;
use crate::image::{Contents, Named, WriteError};
use crate::members::{Nodes, Zones};
use crate::model::{Dsp, Ends, Permissions, Place, RuleBody, Whose};
use crate::sieve;
use dsi_engine::condition::{CONDITIONAL, ConditionEntry};
use dsi_engine::image::{
    AccessEntry, Entry, HostingEntry, NetworkEntry, SocketLabelEntry, SystemEntry, TransitionEntry,
};
use dsi_engine::outside::{Address, IPV4_PREFIX, OutsideEntry};
use dsi_engine::policy::Tuple;
use dsi_engine::{Mode, ScId, SnId, SystemPermission};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The youngest permission, that older modules do not know.
const CLOCK: u16 = SystemPermission::SetTime.bit();

/// What an image says that its document does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompileInput {
    /// UUID of the cluster that the policy is for.
    pub cluster_uuid: [u8; 16],
    /// Version of the policy: above that of the one in force.
    pub version: u64,
}

/// Why a document gives no image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    /// Versions start at 1.
    #[error("policy version 0 is not possible; versions start at 1")]
    VersionZero,
    /// The image cannot be written.
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// The image of a policy, ready to be signed.
pub fn compile(dsp: &Dsp, input: &CompileInput) -> Result<Vec<u8>, CompileError> {
    if input.version == 0 {
        return Err(CompileError::VersionZero);
    }
    Ok(contents(dsp, input).write()?)
}

fn contents(dsp: &Dsp, input: &CompileInput) -> Contents {
    let mut labels: BTreeMap<(u8, u8, u16), (ScId, u32)> = BTreeMap::new();
    let mut sockets = Merged::default();
    let mut networks = Merged::default();
    let mut outsides = Merged::default();
    let mut processes = Merged::default();
    let mut systems = Merged::default();
    let mut transitions = Vec::new();
    let mut instances: BTreeMap<(ScId, ScId, Whose), (ScId, u32)> = BTreeMap::new();
    let mut hostings = Vec::new();
    let clock_is_granted = LazyCell::new(|| {
        dsp.rules.iter().any(|rule| {
        matches!(&rule.body, RuleBody::SystemPermission { permissions, .. } if permissions.grant & CLOCK != 0)
    })
    });
    let mut conditions = Vec::new();
    let mut add = |rule: u32, body: &RuleBody| {
        match body {
            RuleBody::SocketLabel {
                protocol,
                first,
                last,
                new,
            } => {
                for (prefix, port) in prefixes(*first, *last) {
                    labels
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
                    sockets.add(key, *permissions, rule)
                });
            }
            RuleBody::NetworkPermission {
                ends,
                place: None,
                permissions,
            } => {
                tuples(ends, |tuple| networks.add(tuple, *permissions, rule));
            }
            RuleBody::NetworkPermission {
                ends,
                place: Some(place),
                permissions,
            } => {
                let ports = place.ports.unwrap_or((0, u16::MAX));
                tuples(ends, |tuple| {
                    for network in networks_of(place) {
                        outsides.add((tuple, network, ports), *permissions, rule);
                    }
                });
            }
            RuleBody::ProcessPermission {
                source,
                source_nodes,
                target,
                permissions,
            } => {
                accesses(source, source_nodes, target, |key| {
                    processes.add(key, *permissions, rule)
                });
            }
            RuleBody::SystemPermission {
                source,
                source_nodes,
                permissions,
            } => {
                let mut permissions = *permissions;
                // Who denies everything denies `sys_admin`, which decides where none says who may set the clock. Modules that
                // are older than that permission take the image then.
                if permissions.deny == SystemPermission::MASK && !*clock_is_granted {
                    permissions.deny &= !CLOCK;
                }
                for source in source.iter() {
                    for node in source_nodes.iter() {
                        systems.add((source, node), permissions, rule);
                    }
                }
            }
            RuleBody::Transition {
                parent,
                binary,
                new,
                whose,
            } => {
                for parent in parent.iter() {
                    for binary in binary.iter() {
                        if whose.is_any() {
                            transitions.push(TransitionEntry {
                                parent,
                                binary,
                                new: *new,
                                rule,
                            });
                        } else {
                            let key = (parent, binary, whose.clone());
                            instances.entry(key).or_insert((*new, rule));
                        }
                    }
                }
            }
            RuleBody::Hosting { nodes, zones } => {
                for scid in zones.iter() {
                    for node in std::iter::once(SnId::NONE).chain(nodes.iter()) {
                        hostings.push(HostingEntry {
                            scid,
                            node,
                            reserved: 0,
                            rule,
                        });
                    }
                }
            }
        }
    };
    for (rule, bodies) in delegation::effects(dsp) {
        let mut number = rule.id;
        if !rule.condition.is_none() {
            number |= CONDITIONAL;
            conditions.push(ConditionEntry::of(rule.id, &rule.condition));
        }
        bodies.iter().for_each(|body| add(number, body));
    }
    Contents {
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
        labels: labels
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
        sockets: sockets.access(),
        networks: networks
            .entries(NetworkEntry::words)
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
            .collect(),
        outsides: outsides
            .entries(|(tuple, (address, _), (port, _))| {
                let (a, b) = NetworkEntry::words(tuple);
                (
                    a ^ address.0,
                    b ^ address.1.rotate_left(16) ^ u64::from(*port),
                )
            })
            .into_iter()
            .map(
                |((tuple, (address, prefix), (first, last)), p, rule)| OutsideEntry {
                    source: tuple.source,
                    target: tuple.target,
                    node: if tuple.source == ScId::OUTSIDE {
                        tuple.target_node
                    } else {
                        tuple.source_node
                    },
                    allow: p.grant,
                    deny: p.deny,
                    prefix,
                    reserved: 0,
                    address,
                    first,
                    last,
                    rule,
                },
            )
            .collect(),
        transitions: firsts(transitions),
        hostings: firsts(hostings),
        processes: processes.access(),
        systems: systems
            .entries(|(subject, node)| SystemEntry::words(*subject, *node))
            .into_iter()
            .map(|((subject, node), p, rule)| SystemEntry {
                subject,
                node,
                allow: p.grant,
                deny: p.deny,
                reserved: 0,
                rule,
            })
            .collect(),
        conditions,
        instances: instances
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
    }
}

/// Each process zone, on each node, with each target.
#[inline]
fn accesses(
    source: &Zones,
    nodes: &Nodes,
    target: &Zones,
    mut each: impl FnMut((ScId, SnId, ScId)),
) {
    source.each(|source| nodes.each(|node| target.each(|target| each((source, node, target)))));
}

/// Each source, on each of its nodes, with each target on each of its.
#[inline]
fn tuples(ends: &Ends, mut each: impl FnMut(Tuple)) {
    accesses(
        &ends.source,
        &ends.source_nodes,
        &ends.target,
        |(source, source_node, target)| {
            ends.target_nodes.each(|target_node| {
                each(Tuple {
                    source,
                    source_node,
                    target,
                    target_node,
                })
            });
        },
    );
}

/// Permissions of tuples, each said by the first rule that says it: what later rules repeat takes no room and no
/// time of a look-up. What a rule with conditions says, the others have to say all the same.
struct Merged<K>(Vec<(K, Permissions, u32)>);

impl<K> Default for Merged<K> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<K: Ord + Copy> Merged<K> {
    /// `rule` has the bit of conditions if it has any. All of a rule comes before anything of the next.
    fn add(&mut self, key: K, permissions: Permissions, rule: u32) {
        self.0.push((key, permissions, rule));
    }

    /// What is new of all that was added, in that order. `words` should tell most keys apart.
    fn entries(self, words: impl Fn(&K) -> (u64, u64)) -> Vec<(K, Permissions, u32)> {
        const NOTHING: Permissions = Permissions { grant: 0, deny: 0 };
        let mut entries = self.0;
        let alike = sieve::alike(&entries, |(key, ..)| *key, words);
        for same in alike.chunk_by(|(key, _), (other, _)| key == other) {
            // What is said without conditions, and what that and the latest rule with conditions say.
            let mut always = NOTHING;
            let mut conditionally = (0, NOTHING);
            for (_, n) in same {
                let (_, permissions, rule) = &mut entries[*n as usize];
                let said = if *rule & CONDITIONAL == 0 {
                    &mut always
                } else {
                    if conditionally.0 != *rule {
                        conditionally = (*rule, always);
                    }
                    &mut conditionally.1
                };
                permissions.grant &= !said.grant;
                permissions.deny &= !said.deny;
                said.grant |= permissions.grant;
                said.deny |= permissions.deny;
            }
        }
        entries.retain(|(_, permissions, _)| *permissions != NOTHING);
        entries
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

/// Of the entries of each key the first one.
fn firsts<E: Entry>(mut entries: Vec<E>) -> Vec<E> {
    let mut repeated = vec![false; entries.len()];
    for pair in sieve::alike(&entries, E::key, |key| *key).windows(2) {
        repeated[pair[1].1 as usize] = pair[0].0 == pair[1].0;
    }
    let mut repeated = repeated.into_iter();
    entries.retain(|_| repeated.next() == Some(false));
    entries
}

/// Networks as the image keeps them; of no network, the two that are all addresses of a family.
fn networks_of(place: &Place) -> Vec<(Address, u8)> {
    match place.network {
        Some((address @ IpAddr::V4(_), bits)) => vec![(Address::of(address), IPV4_PREFIX + bits)],
        Some((address, bits)) => vec![(Address::of(address), bits)],
        None => vec![
            (Address::of(Ipv4Addr::UNSPECIFIED.into()), IPV4_PREFIX),
            (Address::of(Ipv6Addr::UNSPECIFIED.into()), 0),
        ],
    }
}

/// The fewest prefixes (number of bits, first port) that cover a range of ports and nothing else.
fn prefixes(first: u16, last: u16) -> BTreeSet<(u8, u16)> {
    let mut found = BTreeSet::new();
    let (mut next, last) = (u32::from(first), u32::from(last));
    while next <= last {
        // The largest aligned block that starts here and does not reach beyond the end.
        let aligned = if next == 0 { 16 } else { next.trailing_zeros() };
        let fitting = (last - next + 1).ilog2();
        let block = aligned.min(fitting).min(16);
        // Both fit: the block has at most 16 bits, and next is at most last, a port.
        found.insert(((16 - block) as u8, next as u16));
        next += 1 << block;
    }
    found
}
