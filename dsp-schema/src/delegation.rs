// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What the file of a part may say, and what comes of it. A part can give away what is its own and nothing else: what
//! passes between two parts is granted if the files of both grant it, or the main document does. Of two grants with
//! conditions these have to be the same; one without answers any.
//!
//! A grant that lacks the other part's is no fault, as an operator has to be able to withdraw his without asking: it has
//! no effect, and a warning tells.

use crate::fault::{Fault, FaultKind};
use crate::members::{Nodes, Zones};
use crate::model::{Dsp, Ends, Part, Permissions, Rule, RuleBody};
use dsi_engine::{Condition, NetworkPermission, ScId, SnId};
use std::borrow::Cow;
use std::collections::HashMap;

/// Faults of rules that go beyond what their part was given.
pub(crate) fn faults(dsp: &Dsp) -> Vec<Fault> {
    let mut faults = Vec::new();
    let parts = dsp.parts.iter().flat_map(|part| part.zones.runs());
    let given = Zones::of(parts.copied().collect());
    for rule in &dsp.rules {
        let Some(part) = dsp.part(rule) else { continue };
        if let Some(kind) = beyond(&given, part, &rule.body) {
            let granted = part.span.clone();
            faults.push(Fault::new(kind, rule.span.clone()).with(granted, "what it was given"));
        }
    }
    faults
}

/// `given` is what all parts were given.
fn beyond(given: &Zones, part: &Part, body: &RuleBody) -> Option<FaultKind> {
    let own = &part.zones;
    let not_own = |zones: &Zones| {
        zones.minus(own).first().map(|found| FaultKind::NotOwn {
            found: found.0,
            part: part.name.clone(),
        })
    };
    match body {
        RuleBody::SocketLabel { .. } | RuleBody::Hosting { .. } => Some(FaultKind::NotDelegated {
            what: format!("a <{}>", body.kind()),
        }),
        RuleBody::SystemPermission {
            source,
            permissions,
            ..
        } => not_own(source).or_else(|| {
            (permissions.grant != 0).then(|| FaultKind::NotDelegated {
                what: "a grant of system permissions".to_owned(),
            })
        }),
        RuleBody::Transition {
            parent,
            binary,
            new,
            ..
        } => not_own(parent)
            .or_else(|| not_own(binary))
            .or_else(|| not_own(&Zones::one(*new))),
        RuleBody::SocketPermission {
            source,
            target,
            permissions,
            ..
        }
        | RuleBody::ProcessPermission {
            source,
            target,
            permissions,
            ..
        } => between(given, part, source, target, permissions, false),
        RuleBody::NetworkPermission {
            ends, permissions, ..
        } => between(given, part, &ends.source, &ends.target, permissions, true),
    }
}

/// A rule of two ends: one has to be the part's own, and a grant to zones of no part has to be within its reach.
fn between(
    given: &Zones,
    part: &Part,
    source: &Zones,
    target: &Zones,
    permissions: &Permissions,
    network: bool,
) -> Option<FaultKind> {
    let own = &part.zones;
    let other = match (own.covers(source), own.covers(target)) {
        (true, true) => return None,
        (true, false) => target,
        (false, true) => source,
        (false, false) => {
            let found = source.minus(own).first().unwrap_or(ScId::DEFAULT);
            return Some(FaultKind::NotOwn {
                found: found.0,
                part: part.name.clone(),
            });
        }
    };
    if permissions.grant == 0 {
        return None;
    }
    let mut main = other.minus(given);
    if network && let Some(reach) = &part.reach {
        main = main.minus(reach);
    }
    main.first().map(|found| FaultKind::OutOfReach {
        found: found.0,
        network,
    })
}

/// What the rules of a document come to: those of the main document what they say, those of parts what they say of
/// their own, and of zones of other parts what the other part says too. Made one rule after the other as they are asked
/// for, so that whoever counts them can stop.
pub(crate) fn effects(dsp: &Dsp) -> impl Iterator<Item = (&Rule, Cow<'_, [RuleBody]>)> {
    let sides = Sides::of(dsp);
    dsp.rules.iter().map(move |rule| {
        let whole = Cow::Borrowed(std::slice::from_ref(&rule.body));
        let narrowed = dsp.part(rule).and_then(|_| narrowed(dsp, &sides, rule));
        (rule, narrowed.map_or(whole, Cow::Owned))
    })
}

/// What a rule of a part comes to that needs another part's consent; `None` of one that holds as it is said.
fn narrowed(dsp: &Dsp, sides: &Sides, rule: &Rule) -> Option<Vec<RuleBody>> {
    let said = Said::of(&rule.body)?;
    let met = sides.met(rule, &said);
    if met.is_empty() {
        return None;
    }
    let mut effects = Vec::new();
    // Denies hold without anybody's consent.
    if said.permissions.deny != 0 {
        let denies = Permissions {
            grant: 0,
            deny: said.permissions.deny,
        };
        effects.push(said.with(said.ends.clone(), denies));
    }
    let alone = |zones: &Zones| {
        met.iter().fold(zones.clone(), |zones, n| {
            zones.minus(&dsp.parts[n - 1].zones)
        })
    };
    let grants = Permissions {
        grant: said.permissions.grant,
        deny: 0,
    };
    let ends = Ends {
        source: alone(&said.ends.source),
        target: alone(&said.ends.target),
        ..said.ends.clone()
    };
    if grants.grant != 0 && !ends.source.is_empty() && !ends.target.is_empty() {
        effects.push(said.with(ends, grants));
    }
    for (ends, grant) in sides.agreements(rule, &said) {
        effects.push(said.with(ends, Permissions { grant, deny: 0 }));
    }
    Some(effects)
}

/// What the rules of each part grant to others, to be held against those of the parts that they meet.
pub(crate) struct Sides {
    owners: Owners,
    /// By the number of the part and the kind of its rules.
    granted: HashMap<(usize, Kind), (United, Places)>,
}

impl Sides {
    pub(crate) fn of(dsp: &Dsp) -> Self {
        let owners = Owners::of(dsp);
        let mut sides: HashMap<(usize, Kind), United> = HashMap::new();
        // Those of the main document come first.
        let main = dsp.rules.partition_point(|rule| rule.part == 0);
        for rule in &dsp.rules[main..] {
            let Some(said) = Said::of(&rule.body).filter(|said| said.permissions.grant != 0) else {
                continue;
            };
            // What stays among its own zones concerns nobody.
            if owners.met(rule.part, &said.ends).is_empty() {
                continue;
            }
            let side = sides.entry((rule.part, said.kind)).or_default();
            let grant = said.permissions.grant;
            if said.kind == Kind::Network {
                // That one sends to the other is that the other receives from it.
                let (send, receive) = (
                    NetworkPermission::Send.bit(),
                    NetworkPermission::Receive.bit(),
                );
                let turned = Ends {
                    source: said.ends.target.clone(),
                    source_nodes: said.ends.target_nodes.clone(),
                    target: said.ends.source.clone(),
                    target_nodes: said.ends.source_nodes.clone(),
                };
                let mut answered = 0;
                if grant & send != 0 {
                    answered |= receive;
                }
                if grant & receive != 0 {
                    answered |= send;
                }
                side.add((turned, rule.condition), answered);
            }
            side.add((said.ends, rule.condition), grant);
        }
        let placed = |(key, side): (_, United)| {
            let places = Places::of(&side.said);
            (key, (side, places))
        };
        Self {
            owners,
            granted: sides.into_iter().map(placed).collect(),
        }
    }

    /// Numbers of the other parts on whose zones a rule of a part grants something, rising.
    fn met(&self, rule: &Rule, said: &Said) -> Vec<usize> {
        match said.permissions.grant {
            0 => Vec::new(),
            _ => self.owners.met(rule.part, &said.ends),
        }
    }

    /// Permissions that a rule of a part grants on zones of another one, which that one does not grant: the other part,
    /// and the bits.
    pub(crate) fn unanswered<'d>(&self, dsp: &'d Dsp, rule: &Rule) -> Vec<(&'d Part, u16)> {
        let Some(said) = Said::of(&rule.body).filter(|_| rule.part != 0) else {
            return Vec::new();
        };
        let agreed = self.agreements(rule, &said);
        self.met(rule, &said)
            .into_iter()
            .map(|n| {
                let other = &dsp.parts[n - 1];
                let with = agreed
                    .iter()
                    .filter(|(ends, _)| {
                        other.zones.covers(&ends.source) || other.zones.covers(&ends.target)
                    })
                    .fold(0, |bits, (_, grant)| bits | grant);
                (other, said.permissions.grant & !with)
            })
            .filter(|(_, bits)| *bits != 0)
            .collect()
    }

    /// Who may do what to whom by a rule of a part and one of another part, both.
    fn agreements(&self, rule: &Rule, said: &Said) -> Vec<(Ends, u16)> {
        let mut agreed = United::default();
        for part in self.met(rule, said) {
            let Some((theirs, places)) = self.granted.get(&(part, said.kind)) else {
                continue;
            };
            for n in places.near(&said.ends) {
                let ((ends, condition), grant) = &theirs.said[n];
                let grant = grant & said.permissions.grant;
                let answers = condition.is_none() || *condition == rule.condition;
                if grant != 0
                    && answers
                    && let Some(ends) = both(&said.ends, ends)
                {
                    agreed.add((ends, Condition::NONE), grant);
                }
            }
        }
        let agreed = agreed.said.into_iter();
        agreed.map(|((ends, _), grant)| (ends, grant)).collect()
    }
}

/// Which part each zone was given to: first and last of each run, rising, and the part's number.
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

    /// Numbers of the parts other than this one that ends are of, rising.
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

/// Where each of many grants is, so that those which meet a rule are found without looking at the others: for each zone
/// and node that it names source, target, their nodes (0 for any) and its number. No larger than an image is.
struct Places {
    /// The source's node before the target's.
    by_source: Vec<[u32; 5]>,
    /// The target's node before the source's.
    by_target: Vec<[u32; 5]>,
}

impl Places {
    fn of(grants: &[((Ends, Condition), u16)]) -> Self {
        let (mut by_source, mut by_target) = (Vec::new(), Vec::new());
        for (n, ((ends, _), _)) in (0..).zip(grants) {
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

    /// Numbers of the grants that have a zone and node of either end in common with these ends, rising.
    fn near(&self, ends: &Ends) -> Vec<usize> {
        let nodes = |nodes: &Nodes| -> Vec<u32> {
            // A grant for any node is about each.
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

fn pairs(ends: &Ends) -> impl Iterator<Item = (u32, u32)> {
    let targets = || ends.target.iter().map(|target| target.0);
    ends.source
        .iter()
        .flat_map(move |source| targets().map(move |target| (source.0, target)))
}

/// The places that begin so.
fn within<'p>(places: &'p [[u32; 5]], begin: &[u32]) -> &'p [[u32; 5]] {
    let first = places.partition_point(|place| place[..begin.len()] < *begin);
    let len = places[first..].partition_point(|place| place[..begin.len()] == *begin);
    &places[first..first + len]
}

/// Grants, those of the same ends and conditions as one, in the order in which they came.
#[derive(Default)]
struct United {
    said: Vec<((Ends, Condition), u16)>,
    place: HashMap<(Ends, Condition), usize>,
}

impl United {
    fn add(&mut self, about: (Ends, Condition), grant: u16) {
        let place = *self.place.entry(about).or_insert_with_key(|about| {
            self.said.push((about.clone(), 0));
            self.said.len() - 1
        });
        self.said[place].1 |= grant;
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
struct Said {
    kind: Kind,
    ends: Ends,
    permissions: Permissions,
}

impl Said {
    fn of(body: &RuleBody) -> Option<Self> {
        let (kind, ends, permissions) = match body {
            RuleBody::NetworkPermission {
                ends,
                place: None,
                permissions,
            } => (Kind::Network, ends.clone(), permissions),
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
            permissions: *permissions,
        })
    }

    fn with(&self, ends: Ends, permissions: Permissions) -> RuleBody {
        let Ends {
            source,
            source_nodes,
            target,
            target_nodes: _,
        } = ends.clone();
        match self.kind {
            Kind::Network => RuleBody::NetworkPermission {
                ends,
                place: None,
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
