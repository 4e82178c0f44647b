// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the claims from an image.
//!
//! The compiler expands a rule about small groups and lists into one entry for each combination. This module factors those
//! entries into products again, so the cost of an analysis follows the number of rules, not of entries. It reads only the
//! image, so it cannot disagree with the compiler.

use super::{Claim, Detail};
use crate::analysis::hosts::opened;
use crate::analysis::nodes::limit;
use crate::analysis::operation::Family;
use crate::analysis::protocols::ProtocolList;
use crate::analysis::set::Set;
use crate::analysis::space::{
    ADDRESS, DIMENSIONS, OWN_PORT, PHASE, REMOTE_PORT, SOURCE_NODE, TARGET_NODE, TIME, network,
    numbers_of,
};
use crate::policy::ProcessFilter;
use dsi_engine::broad::{self, BroadPermission};
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::image::{
    AccessEntry, HostingEntry, Image, InstanceEntry, Lane, NetworkEntry, NodeLimit, OutsideEntry,
    PortEntry, SetId, SystemEntry, TransitionEntry, UnixEntry,
};
use dsi_engine::outside::{Address, MAX_PREFIX};
use dsi_engine::permission::Tuple;
use dsi_engine::{Condition, Interface, Phase, ScId, SnId, protocols};
use std::collections::HashMap;
use std::hash::Hash;

/// The claims whose source and target both satisfy `zones`, apart from those about host names and protocols.
pub(super) fn claims(image: &Image<'_>, zones: &dyn Fn(ScId) -> bool) -> Vec<Claim> {
    let mut reader = Reader::new(image, zones);
    reader.accesses::<false>(Family::Socket);
    reader.accesses::<true>(Family::Process);
    reader.unix();
    reader.systems();
    reader.networks();
    reader.outside();
    reader.broad();
    reader.transitions();
    reader.hostings();
    reader.claims
}

/// The same for the grants by host name.
pub(super) fn host_claims(image: &Image<'_>, zones: &dyn Fn(ScId) -> bool) -> Vec<Claim> {
    let mut reader = Reader::new(image, zones);
    reader.hosts();
    reader.claims
}

/// The entries of `protocols` for SCTP, each as a claim about its zone alone.
pub(super) fn sctp_claims(image: &Image<'_>) -> Vec<Claim> {
    let mut reader = Reader::new(image, &|_| true);
    reader.sctp_as_protocol();
    reader.claims
}

/// The axes along which entries are factored: source, target, their nodes, network, range of ports.
const AXES: usize = 6;
const NETWORK: usize = 4;
const PORTS: usize = 5;
const ANY_PORT: u32 = ports(0, u16::MAX);

const fn ports(first: u16, last: u16) -> u32 {
    (first as u32) << 16 | last as u32
}

/// One image entry of any kind, in a uniform layout.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    /// The fields that all image entries of a claim share: the rule, the granted and denied bits, and the number of the
    /// [`Detail`].
    head: (u32, u16, u16, u32),
    at: [u32; AXES],
}

impl Row {
    fn new(tuple: Tuple, allow: u16, deny: u16, rule: u32) -> Self {
        let (from, to) = (tuple.source_node.get(), tuple.target_node.get());
        Self {
            head: (rule, allow, deny, 0),
            at: [tuple.source.0, tuple.target.0, from, to, 0, ANY_PORT],
        }
    }
}

/// The key of an access within one node: a source zone on the node, and a target zone on the same node.
fn local(source: ScId, source_node: SnId, target: ScId) -> Tuple {
    Tuple {
        source,
        source_node,
        target,
        target_node: SnId::NONE,
    }
}

/// Gives each distinct value a number from 1, so that a [`Row`] can hold the small number instead of the value.
struct Numbered<T> {
    numbers: HashMap<T, u32>,
    values: Vec<T>,
}

impl<T: Copy + Eq + Hash> Numbered<T> {
    fn new() -> Self {
        Self {
            numbers: HashMap::new(),
            values: Vec::new(),
        }
    }

    fn number(&mut self, value: T) -> u32 {
        *self.numbers.entry(value).or_insert_with(|| {
            self.values.push(value);
            // The number of values fits in a `u32`, because an image has fewer than 2^32 bytes.
            self.values.len() as u32
        })
    }
}

impl Numbered<(Address, u8)> {
    /// The addresses of each network.
    fn sets(self) -> Vec<Set> {
        let networks = self.values.into_iter();
        networks
            .map(|(address, prefix)| network(address, prefix))
            .collect()
    }
}

/// The value of a number from [`Numbered`]; `None` for 0.
fn numbered<T>(values: &[T], number: u32) -> Option<&T> {
    values.get(number.checked_sub(1)? as usize)
}

/// Collects the claims from an image's tables.
struct Reader<'r, 'i> {
    image: &'r Image<'i>,
    zones: &'r dyn Fn(ScId) -> bool,
    claims: Vec<Claim>,
}

impl<'r, 'i> Reader<'r, 'i> {
    fn new(image: &'r Image<'i>, zones: &'r dyn Fn(ScId) -> bool) -> Self {
        Self {
            image,
            zones,
            claims: Vec::new(),
        }
    }

    fn accesses<const PROCESS: bool>(&mut self, family: Family) {
        let entries = self.image.entries::<AccessEntry<PROCESS>>();
        let rows =
            entries.map(|e| Row::new(local(e.subject, e.node, e.target), e.allow, e.deny, e.rule));
        self.add(family, self.kept(rows), &[], &[]);
    }

    fn unix(&mut self) {
        let mut paths = Numbered::new();
        let rows = self.kept(self.image.entries::<UnixEntry>().map(|e| {
            let tuple = local(e.subject, SnId::NONE, e.target);
            let mut row = Row::new(tuple, e.allow, e.deny, e.rule);
            row.head.3 = paths.number(self.image.text(e.path));
            row
        }));
        let detail = |path| Detail::Path(String::from_utf8_lossy(path).into_owned());
        let details: Vec<Detail> = paths.values.into_iter().map(detail).collect();
        self.add(Family::Process, rows, &[], &details);
    }

    fn systems(&mut self) {
        let interfaces = (1..=Interface::PAGES).map(|page| (page, Family::Interface(page)));
        for (page, family) in interfaces.chain([(0, Family::System)]) {
            let entries = self.image.entries::<SystemEntry>();
            let rows = entries.filter(|e| e.page == page).map(|e| {
                let tuple = local(e.subject, e.node, ScId::KERNEL);
                Row::new(tuple, e.allow, e.deny, e.rule)
            });
            self.add(family, self.kept(rows), &[], &[]);
        }
    }

    fn networks(&mut self) {
        let any_port = self.image.entries::<NetworkEntry>().map(|e| {
            let tuple = Tuple {
                target_node: e.target_node,
                ..local(e.source, e.source_node, e.target)
            };
            Row::new(tuple, e.allow, e.deny, e.rule)
        });
        let some_ports = self.image.entries::<PortEntry>().map(|e| {
            let mut row = Row::new(e.tuple(), e.allow, e.deny, e.rule);
            row.at[PORTS] = ports(e.first, e.last);
            row
        });
        let rows = self.kept(any_port.chain(some_ports));
        self.add(Family::Network, rows, &[], &[]);
    }

    fn outside(&mut self) {
        let mut networks = Numbered::new();
        let entries = self.image.entries::<OutsideEntry>();
        let entries = entries.filter(|e| (e.allow | e.deny) & !protocols::MASK != 0);
        let rows = self.kept(entries.map(|e| {
            let mut tuple = local(e.source, SnId::NONE, e.target);
            match e.target {
                ScId::OUTSIDE => tuple.source_node = e.node,
                _ => tuple.target_node = e.node,
            }
            let mut row = Row::new(tuple, e.allow, e.deny, e.rule);
            // Keeps metadata services apart from the rule's other networks. No detail has this number.
            row.head.3 = u32::from(e.prefix == MAX_PREFIX && e.address.is_metadata());
            row.at[NETWORK] = networks.number((e.address, e.prefix));
            row.at[PORTS] = ports(e.first, e.last);
            row
        }));
        self.add(Family::Network, rows, &networks.sets(), &[]);
    }

    /// The entries of broad rules, apart from those for protocols. Each is a product already.
    fn broad(&mut self) {
        let policy = self.image.policy();
        for BroadPermission {
            entry,
            sources,
            targets,
        } in broad::permissions(policy)
        {
            if (entry.allow | entry.deny) & protocols::MASK != 0 {
                continue;
            }
            let mut sides: [Option<Set>; DIMENSIONS] = Default::default();
            sides[SOURCE_NODE] = numbers_of(&policy, entry.source_nodes);
            sides[TARGET_NODE] = numbers_of(&policy, entry.target_nodes);
            let ports = if entry.lane == Lane::OUTBOUND {
                REMOTE_PORT
            } else {
                OWN_PORT
            };
            sides[ports] = numbers_of(&policy, entry.ports);
            let claim = Claim {
                family: if entry.lane.is_of_processes() {
                    Family::Process
                } else {
                    Family::Network
                },
                sources: Set::of_runs(sources),
                targets: Set::of_runs(targets),
                sides,
                staged: false,
                allow: entry.allow,
                deny: entry.deny,
                rule: entry.rule,
                detail: None,
            };
            if !entry.lane.has_outside() || entry.far == SetId::ANY {
                self.push(claim);
                continue;
            }
            // Keeps metadata services apart from the other networks.
            for is_metadata in [false, true] {
                let spans = policy.spans(entry.far);
                let spans = spans.filter(|span| {
                    is_metadata == (span.first == span.last && span.first.is_metadata())
                });
                let addresses =
                    Set::from_iter(spans.map(|span| network(span.first, span.prefix())));
                if !addresses.is_empty() {
                    let mut claim = claim.clone();
                    claim.sides[ADDRESS] = Some(addresses);
                    self.push(claim);
                }
            }
        }
    }

    fn sctp_as_protocol(&mut self) {
        let mut networks = Numbered::new();
        let entries = self.image.entries::<OutsideEntry>().filter(|e| {
            (e.allow | e.deny) & protocols::MASK != 0
                && (e.first..=e.last).contains(&protocols::SCTP.into())
        });
        let rows = Vec::from_iter(entries.map(|e| {
            // The other end is outside, which has the highest ScID.
            let tuple = local(e.source.min(e.target), SnId::NONE, ScId::KERNEL);
            // The networks of another bit or direction must not join these, so both are part of the row's head.
            let is_server = u16::from(e.source == ScId::OUTSIDE);
            let mut row = Row::new(tuple, e.allow | e.deny, is_server, e.rule);
            row.at[NETWORK] = networks.number((e.address, e.prefix));
            row
        }));
        self.add(Family::Association, rows, &networks.sets(), &[]);
        for list in ProtocolList::all(self.image.policy()) {
            if list.protocols.contains(protocols::SCTP.into()) {
                self.push(Claim {
                    family: Family::Association,
                    sources: list.zones,
                    targets: Set::one(ScId::KERNEL.0.into()),
                    rule: list.rule,
                    ..Claim::cut(ADDRESS, list.addresses)
                });
            }
        }
    }

    fn hosts(&mut self) {
        let (policy, mut networks, mut patterns) =
            (self.image.policy(), Numbered::new(), Numbered::new());
        let rows = self.kept(policy.host_grants().map(|it| {
            let mut row = Row::new(
                local(it.zone, SnId::NONE, ScId::OUTSIDE),
                it.allow,
                0,
                it.rule,
            );
            row.head.3 = patterns.number(policy.host_pattern(&it));
            row.at[NETWORK] = networks.number(it.network);
            row.at[PORTS] = ports(it.ports.0, it.ports.1);
            row
        }));
        let networks = Vec::from_iter(networks.values.into_iter().map(opened));
        let detail = |pattern| Detail::Host(String::from_utf8_lossy(pattern).into_owned());
        let details = Vec::from_iter(patterns.values.into_iter().map(detail));
        self.add(Family::Network, rows, &networks, &details);
    }

    fn transitions(&mut self) {
        let image = self.image;
        let of_all = image.entries::<TransitionEntry>().map(|e| {
            let detail = (&b""[..], ProcessFilter::ANY.user, e.new);
            (e.parent, e.binary, detail, e.rule)
        });
        let of_some = image.entries::<InstanceEntry>().map(|e| {
            let detail = (image.name(&e), e.user, e.new);
            (e.parent, e.binary, detail, e.rule)
        });
        let mut details = Numbered::new();
        let rows = self.kept(of_all.chain(of_some).map(|(parent, binary, detail, rule)| {
            let mut row = Row::new(local(parent, SnId::NONE, binary), 0, 0, rule);
            row.head.3 = details.number(detail);
            row
        }));
        let detail = |(name, user, new)| {
            let name = String::from_utf8_lossy(name).into_owned();
            Detail::Transition(ProcessFilter { name, user }, new)
        };
        let details: Vec<Detail> = details.values.into_iter().map(detail).collect();
        self.add(Family::Transition, rows, &[], &details);
    }

    fn hostings(&mut self) {
        let entries = self.image.entries::<HostingEntry>();
        let rows = entries
            .filter(|e| !e.node.is_none())
            .map(|e| Row::new(local(e.scid, e.node, ScId::KERNEL), 0, 0, e.rule));
        self.add(Family::Hosting, self.kept(rows), &[], &[]);
    }

    fn kept(&self, rows: impl Iterator<Item = Row>) -> Vec<Row> {
        let is_kept = |scid: &u32| *scid == ScId::KERNEL.0 || (self.zones)(ScId(*scid));
        rows.filter(|row| row.at[..2].iter().all(is_kept)).collect()
    }

    fn add(&mut self, family: Family, mut rows: Vec<Row>, networks: &[Set], details: &[Detail]) {
        rows.sort_unstable();
        rows.dedup();
        for same in rows.chunk_by(|a, b| a.head == b.head) {
            let (rule, allow, deny, detail) = same[0].head;
            factor(same, 0, &mut Default::default(), &mut |product| {
                self.push(Claim {
                    family,
                    sources: numbers(&product[0]),
                    targets: numbers(&product[1]),
                    sides: sides(product, networks),
                    staged: false,
                    allow,
                    deny,
                    rule,
                    detail: numbered(details, detail).cloned().map(Box::new),
                });
            });
        }
    }

    /// Adds a claim whose rule is numbered as in an entry, within that rule's condition and node limits.
    fn push(&mut self, mut claim: Claim) {
        if claim.rule & CONDITIONAL != 0 {
            claim.rule &= !CONDITIONAL;
            let policy = self.image.policy();
            // An AF_UNIX socket has both ends on one node, and an entry for a protocol has only one zone.
            let dimensions: &[usize] = match claim.family {
                Family::Network => &[SOURCE_NODE, TARGET_NODE],
                Family::Process | Family::Association => &[SOURCE_NODE; 2],
                _ => &[],
            };
            for (end, &dimension) in [NodeLimit::SOURCE, NodeLimit::TARGET]
                .into_iter()
                .zip(dimensions)
            {
                if let Some(nodes) = limit(&policy, claim.rule, end) {
                    let side = claim.sides[dimension].get_or_insert_with(|| nodes.clone());
                    *side = side.intersection(&nodes);
                }
            }
            let condition = policy.condition(claim.rule).unwrap_or_default();
            claim.staged = condition.staged;
            if condition.phases != Condition::ANY_PHASE {
                let phases = Phase::ALL.iter().map(|phase| phase.number());
                let holding = phases.filter(|n| condition.phases >> n & 1 != 0);
                claim.sides[PHASE] = Some(holding.map(|n| Set::one(n.into())).collect());
            }
            if condition.until != Condition::FOREVER {
                claim.sides[TIME] = Some(Set::range(0, u128::from(condition.until) - 1));
            }
        }
        self.claims.push(claim);
    }
}

/// Image entries as a Cartesian product: the values along each axis, such as the source zones or the target zones.
type Product = [Vec<u32>; AXES];

/// Splits sorted image entries, which agree on the axes before `axis`, into Cartesian products.
fn factor(rows: &[Row], axis: usize, product: &mut Product, each: &mut dyn FnMut(&Product)) {
    if axis == AXES {
        return each(product);
    }
    fn rest(rows: &[Row], axis: usize) -> impl Iterator<Item = &[u32]> {
        rows.iter().map(move |row| &row.at[axis + 1..])
    }
    let mut by_value: Vec<&[Row]> = rows.chunk_by(|a, b| a.at[axis] == b.at[axis]).collect();
    by_value.sort_by(|a, b| rest(a, axis).cmp(rest(b, axis)));
    for alike in by_value.chunk_by(|a, b| rest(a, axis).eq(rest(b, axis))) {
        product[axis].clear();
        product[axis].extend(alike.iter().map(|rows| rows[0].at[axis]));
        factor(alike[0], axis + 1, product, each);
    }
}

/// Converts ascending numbers to a set.
fn numbers(numbers: &[u32]) -> Set {
    let runs = numbers.chunk_by(|a, b| a.checked_add(1) == Some(*b));
    let range = |run: &[u32]| (run[0].into(), run[run.len() - 1].into());
    Set::of(runs.map(range).collect())
}

fn sides(product: &Product, networks: &[Set]) -> [Option<Set>; DIMENSIONS] {
    let [_, targets, source_nodes, target_nodes, places, ranges] = product;
    let mut sides: [Option<Set>; DIMENSIONS] = Default::default();
    for (dimension, nodes) in [(SOURCE_NODE, source_nodes), (TARGET_NODE, target_nodes)] {
        sides[dimension] = (!nodes.contains(&SnId::NONE.get())).then(|| numbers(nodes));
    }
    if !networks.is_empty() {
        let places = places.iter().filter_map(|n| numbered(networks, *n));
        sides[ADDRESS] = Some(places.cloned().collect());
    }
    if !ranges.contains(&ANY_PORT) {
        // The ports in a rule are always those of the rule's target.
        let leaves = targets.contains(&ScId::OUTSIDE.0);
        let range = |ports: &u32| (u128::from(ports >> 16), u128::from(ports & 0xFFFF));
        sides[if leaves { REMOTE_PORT } else { OWN_PORT }] =
            Some(Set::of(ranges.iter().map(range).collect()));
    }
    sides
}
