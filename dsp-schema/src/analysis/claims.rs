// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! An image's entries as claims about sets of zones, nodes, addresses and ports.
//!
//! The compiler expands a rule about small groups and lists into one entry for each combination. This module factors those
//! entries into products again, so the cost of an analysis follows the number of rules, not of entries. It reads only the
//! image, so it cannot disagree with the compiler.

use super::hosts::opened;
use super::nodes::limit;
use super::operation::{DATAGRAMS, Family, reverse};
use super::protocols::ProtocolList;
use super::set::Set;
use super::space::{
    ADDRESS, DIMENSIONS, OWN_PORT, PHASE, REMOTE_PORT, SOURCE_NODE, Space, TARGET_NODE, TIME,
    address_of, network, numbers_of,
};
use crate::policy::ProcessFilter;
use dsi_engine::broad::{self, BroadPermission};
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::image::InstanceEntry;
use dsi_engine::image::OutsideEntry;
use dsi_engine::image::PortEntry;
use dsi_engine::image::UnixEntry;
use dsi_engine::image::{
    AccessEntry, HostingEntry, Image, Lane, NetworkEntry, NodeLimit, SetId, SystemEntry,
    TransitionEntry,
};
use dsi_engine::outside::{Address, MAX_PREFIX};
use dsi_engine::permission::{ASSOCIATE, Tuple};
use dsi_engine::{
    Accounts, Condition, Interface, NetworkPermission, Phase, ScId, SnId, SocketPermission,
    protocols,
};
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::OnceLock;

/// The socket path, host name or transition that a [`Claim`] is about, beside zones, nodes, addresses and ports.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Detail {
    /// The claim is about the AF_UNIX sockets with this path or abstract name.
    Path(String),
    /// The claim is about the addresses of the names that match this pattern.
    Host(String),
    /// A transition of the matching processes to a new zone.
    Transition(ProcessFilter, ScId),
}

/// What one rule grants and denies for each source zone with each target zone, on a set of nodes, addresses, ports,
/// phases and times.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    pub(super) family: Family,
    pub(super) sources: Set,
    pub(super) targets: Set,
    /// The values that the claim covers in each dimension of the decision space, such as nodes or ports; `None` for
    /// all.
    pub(super) sides: [Option<Set>; DIMENSIONS],
    pub(super) staged: bool,
    pub(super) allow: u16,
    pub(super) deny: u16,
    pub(super) rule: u32,
    pub(super) detail: Option<Box<Detail>>,
}

impl Claim {
    /// A claim that decides nothing, and only splits the decision space at these values of a dimension.
    pub(super) fn cut(dimension: usize, values: Set) -> Self {
        let mut sides = [const { None }; DIMENSIONS];
        sides[dimension] = Some(values);
        Self {
            family: Family::Network,
            sources: Set::default(),
            targets: Set::default(),
            sides,
            staged: false,
            allow: 0,
            deny: 0,
            rule: 0,
            detail: None,
        }
    }

    /// Whether the claim grants or denies any of these permission bits.
    pub(super) fn names(&self, bits: u16) -> bool {
        (self.allow | self.deny) & bits != 0
    }

    /// Whether the claim names the addresses of metadata services one by one. That grants more than a wider network does.
    pub(super) fn is_about_metadata(&self) -> bool {
        let is_metadata =
            |&(first, last): &(u128, u128)| first == last && address_of(first).is_metadata();
        let addresses = self.sides[ADDRESS].as_ref();
        addresses.is_some_and(|addresses| addresses.ranges().iter().all(is_metadata))
    }

    /// Whether the claim covers any point of a region.
    pub(super) fn overlaps(&self, space: &Space) -> bool {
        let mut sides = self.sides.iter().zip(&space.0);
        sides.all(|(side, set)| {
            side.as_ref()
                .is_none_or(|it| !it.intersection(set).is_empty())
        })
    }

    pub(super) fn path(&self) -> Option<&str> {
        match self.detail.as_deref()? {
            Detail::Path(path) => Some(path),
            _ => None,
        }
    }

    pub(super) fn host(&self) -> Option<&str> {
        match self.detail.as_deref()? {
            Detail::Host(pattern) => Some(pattern),
            _ => None,
        }
    }

    pub(super) fn transition(&self) -> Option<(&ProcessFilter, ScId)> {
        match self.detail.as_deref()? {
            Detail::Transition(whose, new) => Some((whose, *new)),
            _ => None,
        }
    }

    /// Swaps source and target. The ports of an outside endpoint remain the remote ports.
    pub(super) fn turned(&self) -> Self {
        let mut turned = self.clone();
        std::mem::swap(&mut turned.sources, &mut turned.targets);
        turned.sides.swap(SOURCE_NODE, TARGET_NODE);
        let outside = u128::from(ScId::OUTSIDE.0);
        if !self.sources.contains(outside) && !self.targets.contains(outside) {
            turned.sides.swap(REMOTE_PORT, OWN_PORT);
        }
        (turned.allow, turned.deny) = (reverse(self.allow), reverse(self.deny));
        turned
    }

    /// The claim's pair of zones, if it has only one.
    fn key(&self) -> Option<(Family, u128, u128)> {
        Some((self.family, self.sources.only()?, self.targets.only()?))
    }
}

/// All [`Claim`]s of an image: first those about several pairs of zones, then the others sorted by their pair of zones.
#[derive(Debug)]
pub(super) struct Claims {
    all: Vec<Claim>,
    accounts: Accounts,
    /// The index of the claims about several pairs, which the first look-up builds.
    wide: OnceLock<WideIndex>,
}

/// The positions of the claims about several pairs of zones.
#[derive(Debug, Default)]
struct WideIndex {
    /// Those of the claims about few pairs, once for each pair, sorted by source and target.
    by_pair: Vec<((u128, u128), usize)>,
    /// Those of the other claims.
    others: Vec<usize>,
}

impl WideIndex {
    /// The most pairs under which a claim is listed.
    const FEW_PAIRS: u128 = 16;

    fn of(claims: &[Claim]) -> Self {
        fn numbers(set: &Set) -> impl Iterator<Item = u128> {
            set.ranges().iter().flat_map(|&(first, last)| first..=last)
        }
        let mut index = Self::default();
        for (at, claim) in claims.iter().enumerate() {
            if claim.sources.count().saturating_mul(claim.targets.count()) > Self::FEW_PAIRS {
                index.others.push(at);
                continue;
            }
            for source in numbers(&claim.sources) {
                let pairs = numbers(&claim.targets).map(|target| ((source, target), at));
                index.by_pair.extend(pairs);
            }
        }
        index.by_pair.sort_unstable();
        index
    }

    /// The positions of the claims that may be about a pair, in ascending order.
    fn find(&self, pair: (u128, u128)) -> impl Iterator<Item = usize> {
        let later = &self.by_pair[self.by_pair.partition_point(|(it, _)| *it < pair)..];
        let listed = later.iter().take_while(move |(it, _)| *it == pair);
        let mut listed = listed.map(|(_, at)| *at).peekable();
        let mut others = self.others.iter().copied().peekable();
        std::iter::from_fn(move || match others.peek() {
            Some(&other) => listed.next_if(|at| *at < other).or_else(|| others.next()),
            None => listed.next(),
        })
    }
}

impl Claims {
    /// The claims of an image whose source and target both satisfy `zones`.
    pub(super) fn of(image: &Image<'_>, zones: impl Fn(ScId) -> bool) -> Self {
        let mut reader = Reader {
            image,
            zones: &zones,
            claims: Vec::new(),
        };
        reader.accesses::<false>(Family::Socket);
        reader.accesses::<true>(Family::Process);
        reader.unix();
        reader.systems();
        reader.networks();
        reader.outside();
        reader.broad();
        reader.transitions();
        reader.hostings();
        Self::indexed(reader.claims, image)
    }

    /// The same for its grants by host name.
    pub(super) fn of_hosts(image: &Image<'_>, zones: &dyn Fn(ScId) -> bool) -> Self {
        let claims = Vec::new();
        let mut reader = Reader {
            image,
            zones,
            claims,
        };
        reader.hosts();
        Self::indexed(reader.claims, image)
    }

    /// The claims that can decide on SCTP associations, given all other claims of the image.
    ///
    /// `protocols` and `create_unmediated` apply to one end, whatever the other is. Their claims have no bits, and only
    /// mark where a decision can change.
    pub(super) fn of_associations(&self, image: &Image<'_>) -> Self {
        let mut reader = Reader {
            image,
            zones: &|_| true,
            claims: Vec::new(),
        };
        reader.sctp_as_protocol();
        let sockets = self.of_family(Family::Socket);
        let sockets = sockets.filter(|it| it.names(SocketPermission::CreateUnmediated.bit()));
        let of_one_end = reader.claims.iter().chain(sockets).flat_map(|claim| {
            let claim = Claim {
                targets: Set::range(0, ScId::OUTSIDE.0.into()),
                allow: 0,
                deny: 0,
                ..claim.clone()
            };
            [claim.turned(), claim]
        });
        let of_both_ends = self.of_family(Family::Network).filter_map(|claim| {
            let has_ports = claim.sides[REMOTE_PORT].is_some() || claim.sides[OWN_PORT].is_some();
            let overriding = u16::from(!has_ports) * NetworkPermission::Connect.bit();
            let (allow, deny) = (
                claim.allow & ASSOCIATE,
                claim.deny & (ASSOCIATE | overriding),
            );
            (allow | deny != 0).then(|| Claim {
                allow,
                deny,
                ..claim.clone()
            })
        });
        let claims = of_one_end.chain(of_both_ends).map(|claim| Claim {
            family: Family::Association,
            ..claim
        });
        Self::indexed(claims.collect(), image)
    }

    fn indexed(mut claims: Vec<Claim>, image: &Image<'_>) -> Self {
        let datagrams = claims
            .iter()
            .filter(|claim| claim.family == Family::Network && claim.names(DATAGRAMS));
        claims.extend(datagrams.map(Claim::turned).collect::<Vec<_>>());
        claims.sort_by_cached_key(Claim::key);
        Self {
            all: claims,
            accounts: *image.meta().accounts(),
            wide: OnceLock::new(),
        }
    }

    pub(super) fn of_family(&self, family: Family) -> impl Iterator<Item = &Claim> {
        self.all.iter().filter(move |claim| claim.family == family)
    }

    /// The claims about one pair of zones, or about their classes. Claims about a single zone have the kernel as their target.
    pub(super) fn between(
        &self,
        family: Family,
        source: ScId,
        target: ScId,
    ) -> impl Iterator<Item = &Claim> {
        let [source, target] = [source, target].map(|it| u128::from(self.accounts.class_of(it).0));
        let key = Some((family, source, target));
        let (wide, single) = self
            .all
            .split_at(self.all.partition_point(|claim| claim.key().is_none()));
        let index = self.wide.get_or_init(|| WideIndex::of(wide));
        let wide = index.find((source, target)).map(|at| &wide[at]);
        let wide = wide.filter(move |claim| {
            claim.family == family
                && claim.sources.contains(source)
                && claim.targets.contains(target)
        });
        let single = &single[single.partition_point(|claim| claim.key() < key)..];
        wide.chain(single.iter().take_while(move |claim| claim.key() == key))
    }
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

impl Reader<'_, '_> {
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

    /// The entries of `protocols` for SCTP, each as a claim about its zone alone.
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
