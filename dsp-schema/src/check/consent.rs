// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The effect of grants between parts. Access between two parts is granted if both of their files grant it, or if the
//! main document does. Two conditional grants match only if their conditions are equal. An unconditional grant matches
//! any.
//!
//! A grant that the other part does not match is not an error, because an operator must be able to withdraw a grant
//! unilaterally. It has no effect and causes a warning.

use super::size::Size;
use crate::diagnostics::Report;
use crate::policy::{Body, Class, Ends, Nodes, Permissions, Piece, Place, Policy, Rule, Zones};
use dsi_engine::permission::REQUEST;
use dsi_engine::{Condition, NetworkPermission, SnId};
use std::collections::{BTreeMap, HashMap};

const SEND: u16 = NetworkPermission::Send.bit();
const RECEIVE: u16 = NetworkPermission::Receive.bit();

/// First and last port of the target; `None` for any.
type Ports = Option<(u16, u16)>;

/// The grants of each part to other parts, indexed to find the matching grant.
pub(crate) struct Sides<'d> {
    policy: &'d Policy,
    owners: Owners,
    granted: HashMap<Side<'d>, (United, Places)>,
}

/// The number of a part, and the class, condition and socket path of some of its rules, and whether they have node limits.
type Side<'d> = (usize, Class, Condition, Option<&'d str>, bool);

impl<'d> Sides<'d> {
    fn without_grants(policy: &'d Policy) -> Self {
        Self {
            policy,
            owners: Owners::of(policy),
            granted: HashMap::new(),
        }
    }

    /// The error for the first broad rule whose grants to other parts are too many to match. The index has each pair of zones,
    /// so these count as if they were expanded.
    pub(super) fn unmatchable(policy: &'d Policy) -> Option<Report> {
        let sides = Self::without_grants(policy);
        let mut size = Size::default();
        let mut overflow = None;
        for rule in policy.rules.iter().filter(|rule| rule.body.is_broad()) {
            rule.body.pieces(|mut piece| {
                if overflow.is_none() && !sides.met(rule, &piece).is_empty() {
                    piece.is_broad = false;
                    overflow = size.add(rule, &stored(rule, piece).extent());
                }
            });
        }
        overflow
    }

    pub(crate) fn of(policy: &'d Policy) -> Self {
        let mut this = Self::without_grants(policy);
        if policy.parts.is_empty() {
            return this;
        }
        let mut sides: HashMap<Side<'d>, United> = HashMap::new();
        for rule in &policy.rules {
            rule.body.pieces(|piece| {
                if !this.met(rule, &piece).is_empty() {
                    let key = (
                        rule.part,
                        piece.class,
                        rule.condition,
                        piece.path,
                        rule.is_limited(),
                    );
                    sides.entry(key).or_default().consent(piece);
                }
            });
        }
        this.granted.extend(sides.into_iter().map(|(key, side)| {
            let places = Places::of(&side, key.4);
            (key, (side, places))
        }));
        this
    }

    /// Calls `each` with the effective pieces of a rule, as the image stores them. The main document's rules, and a part's rules about its own
    /// zones, apply as written. On another part's zones, a part grants only what that part grants too.
    #[inline]
    pub(crate) fn effects<'r>(&self, rule: &'r Rule, mut each: impl FnMut(Piece<'r>)) {
        let mut each = |piece| each(stored(rule, piece));
        rule.body.pieces(|piece| match self.met(rule, &piece) {
            met if met.is_empty() => each(piece),
            met => self.narrow(rule, &piece, &met, &mut each),
        });
    }

    /// Calls `each` with the effects of a piece that needs the consent of the parts in `met`.
    fn narrow<'r>(
        &self,
        rule: &Rule,
        piece: &Piece<'r>,
        met: &[usize],
        each: &mut dyn FnMut(Piece<'r>),
    ) {
        let mut add = |ends, ports, grant, deny| {
            let (place, permissions) = (Place::of(&[], ports), Permissions { grant, deny });
            each(Piece {
                ends,
                place,
                permissions,
                ..*piece
            });
        };
        let Permissions { grant, deny } = piece.permissions;
        // Denies hold without anybody's consent.
        if deny != 0 {
            add(piece.ends.clone(), piece.ports(), 0, deny);
        }
        let alone = |zones: &Zones| {
            met.iter().fold(zones.clone(), |zones, n| {
                zones.minus(&self.policy.parts[n - 1].zones)
            })
        };
        let ends = Ends {
            source: alone(&piece.ends.source),
            target: alone(&piece.ends.target),
            ..piece.ends.clone()
        };
        if !ends.source.is_empty() && !ends.target.is_empty() {
            add(ends, piece.ports(), grant, 0);
        }
        for part in met {
            for (ends, grants) in self.agreements(rule, piece, *part, false).said {
                for (ports, grant) in grants {
                    add(ends.clone(), ports, grant, 0);
                }
            }
        }
    }

    /// The numbers of the other parts on whose zones a piece of a part's rule grants something, in ascending order.
    #[inline]
    fn met(&self, rule: &Rule, piece: &Piece<'_>) -> Vec<usize> {
        let grants = rule.part != 0 && piece.permissions.grant != 0;
        match grants && piece.class != Class::System && !piece.ends.has_outside() {
            true => self.owners.met(rule.part, &piece.ends),
            false => Vec::new(),
        }
    }

    /// The permission bits that a part's rule grants on another part's zones without consent, by the other part's
    /// number and the class.
    pub(crate) fn unanswered(&self, rule: &Rule) -> BTreeMap<(usize, Class), u16> {
        let mut unanswered = BTreeMap::new();
        rule.body.pieces(|piece| {
            for part in self.met(rule, &piece) {
                let agreed = self.agreements(rule, &piece, part, true).said;
                let grants = agreed.iter().flat_map(|(_, grants)| grants.values());
                let bits = grants.fold(piece.permissions.grant, |bits, grant| bits & !grant);
                if bits != 0 {
                    *unanswered.entry((part, piece.class)).or_default() |= bits;
                }
            }
        });
        unanswered
    }

    /// What both a piece of a part's rule and the rules of another part grant.
    ///
    /// If only the other rule has node limits, its own entries grant all of that. This rule would need an entry for each
    /// pair of nodes, so such *mirrored* grants are left out unless they are asked for.
    fn agreements(
        &self,
        rule: &Rule,
        piece: &Piece<'_>,
        part: usize,
        with_mirrored: bool,
    ) -> United {
        let mut agreed = United::default();
        // A grant without a condition matches any condition, and a grant without a path matches any path.
        let own = Some(rule.condition).filter(|condition| !condition.is_none());
        let conditions = std::iter::once(Condition::NONE).chain(own);
        let paths = || std::iter::once(None).chain(piece.path.map(Some));
        let keys = conditions.flat_map(|c| paths().map(move |path| (c, path)));
        let keys =
            keys.flat_map(|(c, path)| [false, true].map(|it| (part, piece.class, c, path, it)));
        let is_limited = rule.is_limited();
        let sought = indexed(&piece.ends, is_limited);
        let mirror = (part, piece.class, rule.condition, piece.path, true);
        for (key, (theirs, places)) in keys.filter_map(|key| Some((key, self.granted.get(&key)?))) {
            let is_mirrored = key == mirror && rule.body.is_short() && !is_limited;
            if is_mirrored && !with_mirrored {
                continue;
            }
            for (ends, grants) in places.near(&sought).into_iter().map(|n| &theirs.said[n]) {
                // An image entry with an AF_UNIX socket path has no nodes but those of its rule.
                let fits = |ends: &Ends| {
                    piece.path.is_none()
                        || is_mirrored
                        || ends.source_nodes == piece.ends.source_nodes
                };
                let Some(ends) = both(&piece.ends, ends).filter(fits) else {
                    continue;
                };
                for (ports, grant) in grants {
                    if let Some(ports) = common_ports(piece.ports(), *ports) {
                        agreed.add(&ends, ports, grant & piece.permissions.grant);
                    }
                }
            }
        }
        agreed
    }
}

/// `None` if two ranges are disjoint.
fn common_ports(a: Ports, b: Ports) -> Option<Ports> {
    let (Some(a), Some(b)) = (a, b) else {
        return Some(a.or(b));
    };
    let (first, last) = (a.0.max(b.0), a.1.min(b.1));
    (first <= last).then_some(Some((first, last)))
}

/// The owner of each delegated zone: the first and last ScID of each range, and the part's number, in ascending order.
struct Owners(Vec<(u32, u32, usize)>);

impl Owners {
    fn of(policy: &Policy) -> Self {
        let parts = (1..).zip(&policy.parts);
        let runs =
            parts.flat_map(|(n, part)| part.zones.runs().iter().map(move |run| (run.0, run.1, n)));
        let mut runs: Vec<_> = runs.collect();
        runs.sort_unstable();
        Self(runs)
    }

    /// The numbers of the other parts that own a zone of these ends, in ascending order.
    fn met(&self, part: usize, ends: &Ends) -> Vec<usize> {
        let mut met = Vec::new();
        for (first, last) in ends.source.runs().iter().chain(ends.target.runs()) {
            let from = self.0.partition_point(|(_, end, _)| end < first);
            let within = self.0[from..]
                .iter()
                .take_while(|(start, ..)| start <= last);
            met.extend(within.map(|(.., n)| *n).filter(|n| *n != part));
        }
        met.sort_unstable();
        met.dedup();
        met
    }
}

/// An index of grants, which finds those that overlap a rule without scanning the others. For each zone and node that a
/// grant names, it holds the source, the target, their nodes (0 for any) and the grant's number. It is no larger than
/// an image.
struct Places {
    /// The index entries, sorted with the source's node before the target's node.
    by_source: Vec<[u32; 5]>,
    /// The index entries, sorted with the target's node before the source's node.
    by_target: Vec<[u32; 5]>,
}

impl Places {
    fn of(grants: &United, is_limited: bool) -> Self {
        let (mut by_source, mut by_target) = (Vec::new(), Vec::new());
        for (n, (ends, _)) in (0..).zip(&grants.said) {
            let ends = &indexed(ends, is_limited);
            for (source, target) in pairs(ends) {
                for from in ends.source_nodes.iter() {
                    for to in ends.target_nodes.iter() {
                        by_source.push([source, target, from.get(), to.get(), n]);
                        by_target.push([source, target, to.get(), from.get(), n]);
                    }
                }
            }
        }
        by_source.sort_unstable();
        by_target.sort_unstable();
        Self {
            by_source,
            by_target,
        }
    }

    /// The numbers of the grants that share a zone and node at each end with these ends, in ascending order.
    fn near(&self, ends: &Ends) -> Vec<usize> {
        let nodes = |nodes: &Nodes| -> Vec<u32> {
            // A grant for any node, stored as 0, matches every node.
            let named = nodes.iter().map(SnId::get).filter(|node| *node != 0);
            std::iter::once(0).chain(named).collect()
        };
        let (from, to) = (nodes(&ends.source_nodes), nodes(&ends.target_nodes));
        let mut near = Vec::new();
        let mut take =
            |places: &[[u32; 5]]| near.extend(places.iter().map(|place| place[4] as usize));
        for (source, target) in pairs(ends) {
            match (ends.source_nodes.is_any(), ends.target_nodes.is_any()) {
                (true, true) => take(within(&self.by_source, &[source, target])),
                (false, true) => from
                    .iter()
                    .for_each(|from| take(within(&self.by_source, &[source, target, *from]))),
                (true, false) => to
                    .iter()
                    .for_each(|to| take(within(&self.by_target, &[source, target, *to]))),
                (false, false) => from.iter().for_each(|from| {
                    for to in &to {
                        take(within(&self.by_source, &[source, target, *from, *to]));
                    }
                }),
            }
        }
        near.sort_unstable();
        near.dedup();
        near
    }
}

/// The ends under which a grant is in the index. Node limits may cover any number of nodes, but few rules of one pair of
/// zones have them, so they count as any node.
fn indexed(ends: &Ends, is_limited: bool) -> Ends {
    match is_limited {
        true => Ends::between(&ends.source, &ends.target),
        false => ends.clone(),
    }
}

fn pairs(ends: &Ends) -> impl Iterator<Item = (u32, u32)> {
    let targets = || ends.target.iter().map(|target| target.0);
    ends.source
        .iter()
        .flat_map(move |source| targets().map(move |target| (source.0, target)))
}

/// The index entries that start with the prefix `begin`.
fn within<'p>(places: &'p [[u32; 5]], begin: &[u32]) -> &'p [[u32; 5]] {
    let first = places.partition_point(|place| place[..begin.len()] < *begin);
    let len = places[first..].partition_point(|place| place[..begin.len()] == *begin);
    &places[first..first + len]
}

/// A part's grants in their original order, with those for the same source and target merged.
#[derive(Default)]
struct United {
    said: Vec<(Ends, BTreeMap<Ports, u16>)>,
    place: HashMap<Ends, usize>,
}

impl United {
    fn add(&mut self, ends: &Ends, ports: Ports, grant: u16) {
        if grant == 0 {
            return;
        }
        let place = *self.place.entry(ends.clone()).or_insert_with(|| {
            self.said.push((ends.clone(), BTreeMap::new()));
            self.said.len() - 1
        });
        *self.said[place].1.entry(ports).or_default() |= grant;
    }

    /// Adds a grant, and the equivalent or narrower grants that it implies.
    fn consent(&mut self, piece: Piece<'_>) {
        let grant = piece.permissions.grant;
        if piece.class != Class::Network {
            return self.add(&piece.ends, piece.ports(), grant);
        }
        let has = |bits: u16, then: u16| if grant & bits == bits { then } else { 0 };
        // The request bit allows more than `send`, and less than `send` with `receive`.
        let request = has(SEND | RECEIVE, REQUEST);
        self.add(
            &piece.ends,
            piece.ports(),
            grant | request | has(REQUEST, SEND),
        );
        // The source's `send` equals the target's `receive`. Ports belong to the target, so a grant with ports cannot
        // be reversed.
        if piece.ports().is_none() {
            let turned = Ends {
                source: piece.ends.target,
                source_nodes: piece.ends.target_nodes,
                target: piece.ends.source,
                target_nodes: piece.ends.source_nodes,
            };
            let receive = has(SEND, RECEIVE) | has(REQUEST, RECEIVE);
            self.add(&turned, None, receive | has(RECEIVE, SEND) | request);
        }
    }
}

fn both(a: &Ends, b: &Ends) -> Option<Ends> {
    let ends = Ends {
        source: a.source.intersection(&b.source),
        source_nodes: a.source_nodes.intersection(&b.source_nodes)?,
        target: a.target.intersection(&b.target),
        target_nodes: a.target_nodes.intersection(&b.target_nodes)?,
    };
    (!ends.source.is_empty() && !ends.target.is_empty()).then_some(ends)
}

/// A piece of a rule as the image stores it: without the nodes that the records of the whole rule stand for.
#[inline]
pub(super) fn stored<'r>(rule: &Rule, mut piece: Piece<'r>) -> Piece<'r> {
    if let Body::Access(access) = &rule.body
        && rule.is_limited()
    {
        let ends = &mut piece.ends;
        if piece.class == Class::Process || ends.source_nodes == access.from_nodes {
            ends.source_nodes = Nodes::any();
        }
        if ends.target_nodes == access.to_nodes {
            ends.target_nodes = Nodes::any();
        }
    }
    piece
}
