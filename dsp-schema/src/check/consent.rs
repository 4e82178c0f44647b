// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The effect of grants between parts. Access between two parts is granted if both of their files grant it, or if the
//! main document does. Two conditional grants match only if their conditions are equal. An unconditional grant matches
//! any.
//!
//! A grant that the other part does not match is not an error, because an operator must be able to withdraw a grant
//! unilaterally. It has no effect and causes a warning.

use crate::policy::members::{Nodes, Zones};
use crate::policy::{Dsp, Ends, Permissions, Place, Rule, RuleBody, View};
use dsi_engine::permission::REQUEST;
use dsi_engine::{Condition, NetworkPermission, SnId};
use std::collections::{BTreeMap, HashMap};

const SEND: u16 = NetworkPermission::Send.bit();
const RECEIVE: u16 = NetworkPermission::Receive.bit();

/// First and last port of the target; `None` for any.
type Ports = Option<(u16, u16)>;

/// The grants of each part to other parts, indexed to find the matching grant.
pub(crate) struct Sides<'d> {
    view: View<'d>,
    owners: Owners,
    granted: HashMap<Side<'d>, (United, Places)>,
}

/// The number of a part, and the kind, condition and socket path of some of its rules, and whether they have node limits.
type Side<'d> = (usize, Kind, Condition, Option<&'d str>, bool);

impl<'d> Sides<'d> {
    pub(crate) fn of(view: View<'d>) -> Self {
        let dsp = view.dsp;
        let owners = Owners::of(dsp);
        let mut sides: HashMap<_, United> = HashMap::new();
        // The main document's rules come before those of the parts in the rule list.
        let main = dsp.rules.partition_point(|rule| rule.part == 0);
        for rule in &dsp.rules[main..] {
            view.pieces(rule, |piece, path| {
                let Some(said) = Said::of(piece, path) else {
                    return;
                };
                // A grant among a part's own zones needs no consent.
                if said.permissions.grant != 0 && !owners.met(rule.part, &said.ends).is_empty() {
                    let is_limited = view.limited(rule).is_some();
                    let key = (rule.part, said.kind, rule.condition, path, is_limited);
                    sides.entry(key).or_default().consent(said);
                }
            });
        }
        let placed = |(key, side): (Side<'d>, United)| {
            let places = Places::of(&side, key.4);
            (key, (side, places))
        };
        Self {
            view,
            owners,
            granted: sides.into_iter().map(placed).collect(),
        }
    }

    /// Calls `each` with the effective pieces of a rule, as the image stores them. The main document's rules, and a part's rules about its own
    /// zones, apply as written. On another part's zones, a part grants only what that part grants too.
    #[inline]
    pub(crate) fn effects<'r>(
        &self,
        rule: &'r Rule,
        mut each: impl FnMut(&RuleBody, Option<&'r str>),
    ) {
        let dsp = self.view.dsp;
        let mut each = |piece: &RuleBody, path| each(&self.view.stored(rule, piece), path);
        self.view.pieces(rule, |piece, path| {
            match dsp
                .part(rule)
                .and_then(|_| self.narrowed(dsp, rule, piece, path))
            {
                Some(effects) => effects.iter().for_each(|effect| each(effect, path)),
                None => each(piece, path),
            }
        });
    }

    /// The effect of a piece that needs another part's consent; `None` if the piece applies as written.
    fn narrowed(
        &self,
        dsp: &Dsp,
        rule: &Rule,
        piece: &RuleBody,
        path: Option<&str>,
    ) -> Option<Vec<RuleBody>> {
        let said = Said::of(piece, path)?;
        let met = self.met(rule, &said);
        if met.is_empty() {
            return None;
        }
        let mut effects = Vec::new();
        let Permissions { grant, deny } = said.permissions;
        // Denies hold without anybody's consent.
        if deny != 0 {
            effects.push(said.with(
                said.ends.clone(),
                said.ports,
                Permissions { grant: 0, deny },
            ));
        }
        let alone = |zones: &Zones| {
            met.iter().fold(zones.clone(), |zones, n| {
                zones.minus(&dsp.parts[n - 1].zones)
            })
        };
        let ends = Ends {
            source: alone(&said.ends.source),
            target: alone(&said.ends.target),
            ..said.ends.clone()
        };
        if !ends.source.is_empty() && !ends.target.is_empty() {
            effects.push(said.with(ends, said.ports, Permissions { grant, deny: 0 }));
        }
        for part in met {
            for (ends, grants) in self.agreements(rule, &said, part, false).said {
                for (ports, grant) in grants {
                    effects.push(said.with(ends.clone(), ports, Permissions { grant, deny: 0 }));
                }
            }
        }
        Some(effects)
    }

    /// The numbers of the other parts on whose zones a part's rule grants something, in ascending order.
    fn met(&self, rule: &Rule, said: &Said<'_>) -> Vec<usize> {
        match said.permissions.grant {
            0 => Vec::new(),
            _ => self.owners.met(rule.part, &said.ends),
        }
    }

    /// The permission bits that a part's rule grants on another part's zones without consent, by the other part's
    /// number and the long-form element.
    pub(crate) fn unanswered(&self, rule: &Rule) -> BTreeMap<(usize, &'static str), u16> {
        let mut unanswered = BTreeMap::new();
        self.view.pieces(rule, |piece, path| {
            let Some(said) = Said::of(piece, path) else {
                return;
            };
            for part in self.met(rule, &said) {
                let agreed = self.agreements(rule, &said, part, true).said;
                let grants = agreed.iter().flat_map(|(_, grants)| grants.values());
                let bits = grants.fold(said.permissions.grant, |bits, grant| bits & !grant);
                if bits != 0 {
                    *unanswered.entry((part, piece.kind())).or_default() |= bits;
                }
            }
        });
        unanswered
    }

    /// What both a piece of a part's rule and the rules of another part grant.
    ///
    /// If only the other rule has node limits, its own entries grant all of that. This rule would need an entry for each
    /// pair of nodes, so such *mirrored* grants are left out unless they are asked for.
    fn agreements(&self, rule: &Rule, said: &Said<'_>, part: usize, with_mirrored: bool) -> United {
        let mut agreed = United::default();
        // A grant without a condition matches any condition, and a grant without a path matches any path.
        let own = Some(rule.condition).filter(|condition| !condition.is_none());
        let conditions = std::iter::once(Condition::NONE).chain(own);
        let paths = || std::iter::once(None).chain(said.path.map(Some));
        let keys = conditions.flat_map(|c| paths().map(move |path| (c, path)));
        let keys =
            keys.flat_map(|(c, path)| [false, true].map(|it| (part, said.kind, c, path, it)));
        let is_limited = self.view.limited(rule).is_some();
        let sought = indexed(&said.ends, is_limited);
        let mirror = (part, said.kind, rule.condition, said.path, true);
        for (key, (theirs, places)) in keys.filter_map(|key| Some((key, self.granted.get(&key)?))) {
            let is_mirrored = key == mirror && rule.body.is_short() && !is_limited;
            if is_mirrored && !with_mirrored {
                continue;
            }
            for (ends, grants) in places.near(&sought).into_iter().map(|n| &theirs.said[n]) {
                // An image entry with an AF_UNIX socket path has no nodes but those of its rule.
                let fits = |ends: &Ends| {
                    said.path.is_none()
                        || is_mirrored
                        || ends.source_nodes == said.ends.source_nodes
                };
                let Some(ends) = both(&said.ends, ends).filter(fits) else {
                    continue;
                };
                for (ports, grant) in grants {
                    if let Some(ports) = common_ports(said.ports, *ports) {
                        agreed.add(&ends, ports, grant & said.permissions.grant);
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
    fn of(dsp: &Dsp) -> Self {
        let parts = (1..).zip(&dsp.parts);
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
        true => local(&ends.source, &Nodes::any(), &ends.target),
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
    fn consent(&mut self, said: Said<'_>) {
        let grant = said.permissions.grant;
        if said.kind != Kind::Network {
            return self.add(&said.ends, said.ports, grant);
        }
        let has = |bits: u16, then: u16| if grant & bits == bits { then } else { 0 };
        // The request bit allows more than `send`, and less than `send` with `receive`.
        let request = has(SEND | RECEIVE, REQUEST);
        self.add(&said.ends, said.ports, grant | request | has(REQUEST, SEND));
        // The source's `send` equals the target's `receive`. Ports belong to the target, so a grant with ports cannot
        // be reversed.
        if said.ports.is_none() {
            let turned = Ends {
                source: said.ends.target,
                source_nodes: said.ends.target_nodes,
                target: said.ends.source,
                target_nodes: said.ends.source_nodes,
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

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Kind {
    Socket,
    Process,
    Network,
}

/// A rule between two zones of the cluster.
struct Said<'r> {
    kind: Kind,
    ends: Ends,
    ports: Ports,
    /// The AF_UNIX socket that a process permission is limited to.
    path: Option<&'r str>,
    permissions: Permissions,
}

impl<'r> Said<'r> {
    fn of(body: &RuleBody, path: Option<&'r str>) -> Option<Self> {
        let mut ports = None;
        let (kind, ends, permissions) = match body {
            RuleBody::NetworkPermission {
                ends,
                place,
                permissions,
            } if !ends.has_outside() => {
                ports = place.and_then(|place| place.ports);
                (Kind::Network, ends.clone(), permissions)
            }
            RuleBody::SocketPermission {
                source,
                source_nodes,
                target,
                permissions,
            } => (
                Kind::Socket,
                local(source, source_nodes, target),
                permissions,
            ),
            RuleBody::ProcessPermission {
                source,
                source_nodes,
                target,
                permissions,
            } => (
                Kind::Process,
                local(source, source_nodes, target),
                permissions,
            ),
            _ => return None,
        };
        Some(Self {
            kind,
            ends,
            ports,
            path,
            permissions: *permissions,
        })
    }

    fn with(&self, ends: Ends, ports: Ports, permissions: Permissions) -> RuleBody {
        let Ends {
            source,
            source_nodes,
            target,
            target_nodes: _,
        } = ends.clone();
        match self.kind {
            Kind::Network => RuleBody::NetworkPermission {
                ends,
                place: Place::of(None, ports),
                permissions,
            },
            Kind::Socket => RuleBody::SocketPermission {
                source,
                source_nodes,
                target,
                permissions,
            },
            Kind::Process => RuleBody::ProcessPermission {
                source,
                source_nodes,
                target,
                permissions,
            },
        }
    }
}

fn local(source: &Zones, source_nodes: &Nodes, target: &Zones) -> Ends {
    Ends {
        source: source.clone(),
        source_nodes: source_nodes.clone(),
        target: target.clone(),
        target_nodes: Nodes::any(),
    }
}
