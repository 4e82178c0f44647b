// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The operators of a policy, and the chains between them that a change adds.

use super::super::compiled::Compiled;
use super::files::covers_unlisted;
use super::graph::Vertex;
use super::{Chain, Reach, ReachQuestion};
use crate::policy::{Body, Class, FilePath, Policy, Rule, Zones};
use dsi_engine::ScId;
use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap, HashSet};

/// The zones of one operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operator {
    /// The name of its include, group or class.
    pub name: String,
    /// Its zones, without accounts.
    pub zones: Zones,
    /// Whether it is a class, each of whose accounts is an operator.
    pub is_class: bool,
}

impl Compiled {
    /// The operators: each `<include>`, each class, and each group that overlaps no earlier operator. A group that
    /// contains two separate groups, such as one of all customers, is none.
    pub fn operators(&self) -> Vec<Operator> {
        let model = &self.model;
        let declared = Zones::of(
            model
                .contexts
                .iter()
                .map(|context| (context.scid.0, context.last.0))
                .collect(),
        );
        let parts = model.parts.iter().map(|part| {
            let group = model
                .groups
                .iter()
                .find(|group| group.part == 0 && group.members == part.zones);
            (
                group.map_or(&part.name, |group| &group.name).clone(),
                part.zones.clone(),
                false,
            )
        });
        let classes = self.meta.accounts().ranges().map(|range| range.class());
        let classes =
            classes.map(|class| (self.names.spell_context(class.0), Zones::one(class), true));
        let sizes = Vec::from_iter(model.groups.iter().map(|group| group.members.count()));
        let joins_groups = |outer: &Zones| {
            let size = outer.count();
            let smaller = model
                .groups
                .iter()
                .zip(&sizes)
                .filter(|(_, other)| (1..size).contains(*other));
            let mut inner = smaller
                .map(|(group, _)| &group.members)
                .filter(|members| outer.covers(members));
            inner
                .next()
                .is_some_and(|first| inner.any(|other| first.intersection(other).is_empty()))
        };
        let groups = model
            .groups
            .iter()
            .filter(|group| !joins_groups(&group.members))
            .map(|group| (group.name.clone(), group.members.clone(), false));
        let mut taken = BTreeSet::from([ScId::DEFAULT]);
        let operators = parts
            .chain(classes)
            .chain(groups)
            .filter_map(|(name, zones, is_class)| {
                let is_free = !zones.contains(ScId::DEFAULT);
                let zones = zones.intersection(&declared);
                // A range may be huge, so only its ends stand for it.
                let marks = || {
                    zones
                        .runs()
                        .iter()
                        .flat_map(|&(first, last)| (first..last).take(1024).chain([last]).map(ScId))
                };
                if !is_free || zones.is_empty() || marks().any(|zone| taken.contains(&zone)) {
                    return None;
                }
                taken.extend(marks());
                Some(Operator {
                    name,
                    zones,
                    is_class,
                })
            });
        operators.collect()
    }
}

/// Whether two rules decide the same, wherever they stand.
fn is_alike(one: &Rule, other: &Rule) -> bool {
    one.condition == other.condition
        && match (&one.body, &other.body) {
            (Body::Files { zone: a, paths: x }, Body::Files { zone: b, paths: y }) => {
                let [x, y] = [x, y].map(|paths| paths.iter().map(|it| (it.role, &it.path)));
                a == b && x.eq(y)
            }
            (one, other) => one == other,
        }
}

/// The zones at the two ends of a rule. A rule about zones alone has them as the first.
fn ends_of(rule: &Rule) -> [Zones; 2] {
    let alone = |zones| [zones, Zones::default()];
    match &rule.body {
        Body::Access(it) => [&it.from, &it.to].map(|peers| {
            let outside = peers.has_outside().then_some(ScId::OUTSIDE);
            (peers.zones.clone().unwrap_or_default()).union(&Zones::from_iter(outside))
        }),
        Body::Permission(it) => [it.ends.source.clone(), it.ends.target.clone()],
        Body::Kernel(it) => alone(it.zones.clone()),
        Body::Transition { parent: zones, .. } | Body::Hosting { zones, .. } => {
            alone(zones.clone())
        }
        Body::Zone { zone, .. } | Body::Files { zone, .. } | Body::Workload { zone, .. } => {
            alone(Zones::one(*zone))
        }
        Body::SocketLabel { .. } | Body::Program { .. } | Body::Container { .. } => {
            alone(Zones::default())
        }
    }
}

/// The rules of one policy that another lacks.
fn missing<'p>(one: &'p Policy, other: &Policy) -> Vec<&'p Rule> {
    // Most rules follow the same rule in both policies.
    let (mut unmatched, mut next) = (Vec::new(), 0);
    let by_ends = LazyCell::new(|| {
        let mut by_ends: HashMap<[Zones; 2], Vec<usize>> = HashMap::new();
        for (index, rule) in other.rules.iter().enumerate() {
            by_ends.entry(ends_of(rule)).or_default().push(index);
        }
        by_ends
    });
    for rule in &one.rules {
        let is_twin = |index: &usize| other.rules.get(*index).is_some_and(|it| is_alike(rule, it));
        let elsewhere = || by_ends.get(&ends_of(rule))?.iter().copied().find(is_twin);
        match Some(next).filter(is_twin).or_else(elsewhere) {
            Some(index) => next = index + 1,
            None => unmatched.push(rule),
        }
    }
    unmatched
}

/// Where a change of a policy can add links.
#[derive(Default)]
struct Touched {
    /// The zones that may have a new link with any zone, as ranges.
    zones: Vec<(u32, u32)>,
    /// The lists of zones between which there may be new links.
    pairs: Vec<[Zones; 2]>,
}

impl Touched {
    fn between(before: &Policy, after: &Reach<'_>) -> Self {
        let (multicast, after) = (after.grants.multicast_zones(), &after.policy.model);
        let settings = |it: &Policy| (it.default_allow, it.general_file_mode(), it.defaults);
        let (added, removed) = (missing(after, before), missing(before, after));
        let opened = Vec::from_iter(removed.iter().flat_map(|rule| match &rule.body {
            Body::Files { paths, .. } => &paths[..],
            _ => &[],
        }));
        let opened = opened.into_iter().filter(|listed| listed.role.closes());
        let opened: HashSet<&FilePath> = opened.map(|listed| &listed.path).collect();
        let mut touched = Self::default();
        if settings(before) != settings(after) || opened.iter().copied().any(covers_unlisted) {
            touched.zones.push((0, u32::MAX));
            return touched;
        }
        for (rules, is_added) in [(added, true), (removed, false)] {
            for rule in rules {
                touched.add_rule(rule, is_added, &multicast);
            }
        }
        // A path that is no longer private may link any zone that lists a path above or below it.
        if !opened.is_empty() {
            let above: HashSet<FilePath> = opened.iter().flat_map(|it| it.ancestors()).collect();
            let near = after.paths().filter(|(.., listed)| {
                above.contains(&listed.path)
                    || listed.path.ancestors().any(|it| opened.contains(&it))
            });
            touched.zones.extend(near.map(|(_, it, _)| (it.0, it.0)));
        }
        let modes = before.file_modes.keys().chain(after.file_modes.keys());
        let modes = modes.filter(|zone| before.file_mode_of(**zone) != after.file_mode_of(**zone));
        touched.zones.extend(modes.map(|zone| (zone.0, zone.0)));
        // A zone of the long form has no rule of its own.
        let [old, new] = [before, after].map(|policy| {
            let contexts = policy.contexts.iter();
            Zones::of(contexts.map(|it| (it.scid.0, it.last.0)).collect())
        });
        touched.zones.extend(new.minus(&old).runs());
        touched
    }

    /// `multicast` has the zones that may send it and those that may receive it.
    fn add_rule(&mut self, rule: &Rule, is_added: bool, multicast: &[Zones; 2]) {
        let [from, to] = ends_of(rule);
        let is_about_pairs = match &rule.body {
            Body::Access(it) if it.allow != is_added => return,
            // The other protocols are checked for each end alone, and some denies without traffic attributes cover them.
            Body::Access(it) => {
                let traffic = &it.traffic;
                traffic.protocols.is_empty()
                    && traffic.sctp.is_empty()
                    && (it.allow || !traffic.is_all())
            }
            Body::Permission(it) => matches!(it.class, Class::Network | Class::Process),
            _ => false,
        };
        if !is_about_pairs {
            self.zones.extend(from.runs().iter().chain(to.runs()));
            return;
        }
        let [senders, receivers] = multicast;
        if to.contains(ScId::OUTSIDE) {
            self.pairs.push([from.clone(), receivers.clone()]);
        }
        if from.contains(ScId::OUTSIDE) {
            self.pairs.push([senders.clone(), to.clone()]);
        }
        self.pairs.push([from, to]);
    }
}

/// The operators, arranged for searches.
struct Operators {
    each: Vec<Operator>,
    /// The zones of all of them.
    all: Zones,
    /// The index of each vertex's operator.
    of_vertex: Vec<Option<usize>>,
}

impl Operators {
    /// The zones of the operators other than that of a vertex. The accounts of a class are different operators.
    fn other_than(&self, vertex: Vertex) -> Zones {
        match self.of_vertex[vertex].map(|index| &self.each[index]) {
            Some(own) if !own.is_class => self.all.minus(&own.zones),
            _ => self.all.clone(),
        }
    }

    /// Whether both ends of a link have an operator, and if so, whether that is the same one.
    fn is_internal(&self, [from, to]: [Vertex; 2]) -> Option<bool> {
        let (from, to) = (self.of_vertex[from]?, self.of_vertex[to]?);
        Some(from == to && !self.each[from].is_class)
    }
}

impl Reach<'_> {
    /// Up to `limit` chains between two operators that have a link which the policy `before` lacks.
    pub fn new_chains(&self, before: &Compiled, limit: usize) -> Vec<Chain> {
        let (graph, operators) = (&self.graph, self.arranged_operators());
        if operators.each.len() < 2 && !operators.each.iter().any(|it| it.is_class) {
            return Vec::new();
        }
        let touched = Touched::between(&before.model, self);
        let former = LazyCell::new(|| Reach::new(before, self.now));
        let was_linked = |[from, to]: [ScId; 2]| {
            [from, to]
                .iter()
                .all(|end| former.graph.vertex(*end).is_some())
                && former.is_linked(from, to)
        };
        let zones = Zones::of(touched.zones);
        let touched_vertices = Vec::from_iter(graph.own_vertices(&zones));
        // A zone that could write a system path was linked with every zone, which spares a check of each pair.
        let mut was_open = HashMap::new();
        let mut is_new = |link: [Vertex; 2]| {
            let [from, to] = link.map(|vertex| graph.zones[vertex]);
            let was_open = *was_open.entry(from).or_insert_with(|| {
                former.graph.vertex(from).is_some() && former.writable_system_path(from).is_some()
            });
            !(was_open && former.graph.vertex(to).is_some())
                && !was_linked([from, to])
                && self.is_linked(from, to)
        };
        let mut paths = Vec::new();
        let mut is_connected = HashMap::new();
        // The direct links between operators come first.
        'search: for is_internal in [Some(false), None] {
            let links = self.links_among(&touched_vertices, &touched.pairs);
            for link in links.filter(|link| operators.is_internal(*link) == is_internal) {
                if paths.len() >= limit {
                    break 'search;
                }
                // Many new links begin in a zone that no operator reaches, such as `default`.
                let mut is_reached = || {
                    let search = || self.head(operators.all.clone(), link[0], &[], &operators);
                    *is_connected
                        .entry(link[0])
                        .or_insert_with(|| search().is_some())
                };
                if is_new(link)
                    && is_reached()
                    && let Some(path) = self.path_through(link, &operators)
                    && !paths.contains(&path)
                {
                    paths.push(path);
                }
            }
        }
        paths.sort_by_key(Vec::len);
        paths.iter().map(|path| self.chain(path)).collect()
    }

    fn arranged_operators(&self) -> Operators {
        let each = self.policy.operators();
        let mut of_vertex = vec![None; self.graph.zones.len()];
        for (index, operator) in each.iter().enumerate() {
            let second = (operator.zones.only()).and_then(|it| self.graph.second_account(it));
            for vertex in self.graph.own_vertices(&operator.zones).chain(second) {
                of_vertex[vertex] = Some(index);
            }
        }
        let runs = each.iter().flat_map(|operator| operator.zones.runs());
        Operators {
            all: Zones::of(runs.copied().collect()),
            each,
            of_vertex,
        }
    }

    /// The candidates from and to some vertices, and those between some lists of zones. Some may occur twice.
    fn links_among(
        &self,
        vertices: &[Vertex],
        pairs: &[[Zones; 2]],
    ) -> impl Iterator<Item = [Vertex; 2]> {
        let graph = &self.graph;
        let around = vertices.iter().flat_map(move |&vertex| {
            let others = graph.predecessors(vertex);
            let others = others.filter(move |from| vertices.binary_search(from).is_err());
            let outgoing = graph.candidates(vertex).map(move |to| [vertex, to]);
            outgoing.chain(others.map(move |from| [from, vertex]))
        });
        let named = pairs.iter().flat_map(move |[ones, others]| {
            graph.own_vertices(ones).flat_map(move |one| {
                graph.own_vertices(others).flat_map(move |other| {
                    let second = (one == other).then(|| graph.second_account(graph.zones[one]));
                    [[one, second.flatten().unwrap_or(other)], [other, one]]
                })
            })
        });
        named.chain(around).filter(|link| {
            let [from, to] = link.map(|vertex| graph.zones[vertex]);
            from != to
                && ![from, to].contains(&ScId::OUTSIDE)
                && graph.class_of(from) == from
                && [to, from].contains(&graph.class_of(to))
        })
    }

    /// A shortest chain from one of some operators' zones to a vertex, or the vertex alone if it is in them.
    fn head(
        &self,
        from: Zones,
        to: Vertex,
        except: &[Vertex],
        operators: &Operators,
    ) -> Option<Vec<Vertex>> {
        let zone = self.graph.class_of(self.graph.zones[to]);
        match operators.of_vertex[to] {
            Some(_) => from.contains(zone).then(|| vec![to]),
            None => self.between(from, Zones::one(zone), except, operators),
        }
    }

    /// The same from a vertex to one of some operators' zones.
    fn tail(
        &self,
        from: Vertex,
        to: Zones,
        except: &[Vertex],
        operators: &Operators,
    ) -> Option<Vec<Vertex>> {
        let zone = self.graph.class_of(self.graph.zones[from]);
        match operators.of_vertex[from] {
            Some(_) => to.contains(zone).then(|| vec![from]),
            None => self.between(Zones::one(zone), to, except, operators),
        }
    }

    /// A shortest chain that has no operator's zone as a bridge.
    fn between(
        &self,
        from: Zones,
        to: Zones,
        except: &[Vertex],
        operators: &Operators,
    ) -> Option<Vec<Vertex>> {
        let except = Zones::from_iter(except.iter().map(|vertex| self.graph.zones[*vertex]));
        let except = except.union(&operators.all);
        self.search(&ReachQuestion { from, to, except }).shortest()
    }

    /// A short chain from one operator to another that has this link.
    fn path_through(&self, [from, to]: [Vertex; 2], operators: &Operators) -> Option<Vec<Vertex>> {
        let head = |zones| self.head(zones, from, &[to], operators);
        let tail = |zones| self.tail(to, zones, &[from], operators);
        let nearest = tail(operators.other_than(from))?;
        if let Some(head) = head(operators.other_than(*nearest.last()?)) {
            return Some([head, nearest].concat());
        }
        // At most the operator of the nearest end reaches the link, so the chain must end at another.
        let head = head(operators.all.clone())?;
        let tail = tail(operators.other_than(*head.first()?))?;
        Some([head, tail].concat())
    }
}
