// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The pairs of zones that may be linked. It must have every pair that is; `links` decides on each.

use super::super::claims::Claim;
use super::super::compiled::Compiled;
use super::super::operation::Family;
use super::super::set::Set;
use crate::policy::{Body, FilePath, Hazard, Owners, Zones};
use dsi_engine::files::{FileMode, is_system};
use dsi_engine::{Accounts, ScId, SocketPermission};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// Of a range of zones that no rule names, only so many are vertices. Nothing but `default` is linked with any of them.
const MAX_UNNAMED: usize = 1 << 16;

/// The index of a zone in [`Graph::zones`].
pub(super) type Vertex = usize;

/// How far a zone's files are shared without a rule that names them.
#[derive(Clone, Copy, Default)]
struct Openness {
    /// It is linked with every zone, or may be.
    to_all: bool,
    /// It writes a path that is not private.
    writes_publicly: bool,
    /// It reads what is not private.
    reads_publicly: bool,
}

pub(super) struct Graph<'p> {
    /// In ascending order. The first account of each class stands for another account than the one that acts.
    pub(super) zones: Vec<ScId>,
    accounts: Accounts,
    /// The candidates that rules name, from and to each vertex.
    after: Vec<Vec<Vertex>>,
    pub(super) before: Vec<Vec<Vertex>>,
    openness: Vec<Openness>,
    /// Whether there are candidates that no rule names.
    pub(super) is_dense: bool,
    /// Every listed path with its zones, in the order of the paths' bytes.
    paths: BTreeMap<&'p [u8], (&'p FilePath, Vec<ScId>)>,
    /// The paths that each zone lists for writing.
    pub(super) written: HashMap<ScId, Vec<&'p FilePath>>,
    /// The first path by which each zone could leave its confinement, with the rule and the reason.
    pub(super) ways_out: HashMap<ScId, (&'p FilePath, u32, &'static str)>,
    /// The labels of the binaries by which one zone may enter another.
    pub(super) binaries: HashMap<(ScId, ScId), Vec<ScId>>,
    /// The zones that have a grant of each other IP protocol.
    pub(super) protocols: BTreeMap<u8, BTreeSet<ScId>>,
}

fn members(set: &Set) -> impl Iterator<Item = ScId> {
    let numbers = set.ranges().iter().flat_map(|(first, last)| *first..=*last);
    numbers.filter_map(|number| number.try_into().ok().map(ScId))
}

impl<'p> Graph<'p> {
    pub(super) fn of(policy: &'p Compiled) -> Self {
        let mut graph = Self {
            zones: Vec::new(),
            accounts: *policy.meta.accounts(),
            after: Vec::new(),
            before: Vec::new(),
            openness: Vec::new(),
            is_dense: false,
            paths: BTreeMap::new(),
            written: HashMap::new(),
            ways_out: HashMap::new(),
            binaries: HashMap::new(),
            protocols: BTreeMap::new(),
        };
        let mut pairs = graph.read_claims(policy);
        pairs.extend(graph.read_protocols(policy));
        pairs.extend(graph.read_files(policy));
        let declared = policy
            .model
            .contexts
            .iter()
            .flat_map(|context| (context.scid.0..=context.last.0).take(MAX_UNNAMED));
        let named = pairs.iter().flat_map(|&(from, to)| [from, to]);
        let second_accounts = graph.accounts.ranges().map(|range| range.first_zone);
        let zones = declared.map(ScId).chain(named).chain(second_accounts);
        graph.zones = zones.chain([ScId::DEFAULT, ScId::OUTSIDE]).collect();
        graph.zones.sort_unstable();
        graph.zones.dedup();
        pairs.extend(graph.zones.iter().map(|zone| (ScId::DEFAULT, *zone)));
        graph.connect(pairs);
        graph.read_openness(policy);
        graph
    }

    pub(super) fn vertex(&self, zone: ScId) -> Option<Vertex> {
        self.zones.binary_search(&zone).ok()
    }

    /// The class of an account, and any other zone itself.
    pub(super) fn class_of(&self, zone: ScId) -> ScId {
        self.accounts.class_of(zone)
    }

    /// The vertex that stands for another account of a class.
    pub(super) fn second_account(&self, class: ScId) -> Option<Vertex> {
        self.vertex(self.accounts.class_or_range_of(class)?.first_zone)
    }

    /// The vertices of some zones, where each account counts as its class.
    pub(super) fn vertices(&self, zones: &Zones) -> BTreeSet<Vertex> {
        let has_account = |first: ScId, last: ScId| {
            !zones
                .intersection(&Zones::of(vec![(first.0, last.0)]))
                .is_empty()
        };
        let classes = self
            .accounts
            .ranges()
            .filter(|range| has_account(range.first_zone, range.last_zone()));
        let own = zones.runs().iter().flat_map(|&(first, last)| {
            self.zones.partition_point(|zone| zone.0 < first)
                ..self.zones.partition_point(|zone| zone.0 <= last)
        });
        let own = own.filter(|vertex| self.accounts.range_of(self.zones[*vertex]).is_none());
        own.chain(classes.filter_map(|range| self.vertex(range.class())))
            .collect()
    }

    /// The vertices with which one may be linked. Some may occur twice.
    pub(super) fn candidates(&self, from: Vertex) -> impl Iterator<Item = Vertex> {
        let own = self.openness[from];
        let unnamed = (0..if self.is_dense { self.zones.len() } else { 0 }).filter(move |to| {
            let other = self.openness[*to];
            own.to_all
                || other.to_all
                || (own.writes_publicly && other.reads_publicly)
                || (own.reads_publicly && other.writes_publicly)
        });
        self.after[from]
            .iter()
            .copied()
            .chain(unnamed)
            .filter(move |to| *to != from)
    }

    /// The listed paths at and below one.
    pub(super) fn paths_within(
        &self,
        directory: &FilePath,
    ) -> impl Iterator<Item = &(&'p FilePath, Vec<ScId>)> {
        let start = directory.as_bytes();
        let later = self
            .paths
            .range::<[u8], _>((std::ops::Bound::Included(start), std::ops::Bound::Unbounded));
        let alike = later.take_while(move |(path, _)| path.starts_with(start));
        alike
            .map(|(_, listed)| listed)
            .filter(move |(path, _)| path.is_within(directory))
    }

    fn read_claims(&mut self, policy: &Compiled) -> Vec<(ScId, ScId)> {
        let is_implied = |claim: &Claim| {
            matches!(
                policy.model.rule(claim.rule).map(|rule| &rule.body),
                Some(Body::Zone { .. })
            )
        };
        let families = [
            Family::Network,
            Family::Process,
            Family::Socket,
            Family::System,
            Family::Transition,
        ];
        let claims = families
            .into_iter()
            .flat_map(|family| policy.claims.of_family(family));
        let mut pairs = Vec::new();
        for claim in claims.chain(policy.host_claims.of_family(Family::Network)) {
            if (claim.allow == 0 && claim.transition().is_none()) || is_implied(claim) {
                continue;
            }
            let is_unmediated = claim.family == Family::Socket
                && claim.allow & SocketPermission::CreateUnmediated.bit() != 0;
            for source in members(&claim.sources) {
                if claim.family == Family::System || is_unmediated {
                    pairs.push((source, ScId::DEFAULT));
                }
                if let Some((_, new)) = claim.transition() {
                    self.binaries
                        .entry((source, new))
                        .or_default()
                        .extend(members(&claim.targets));
                    pairs.push((source, new));
                    continue;
                }
                for target in members(&claim.targets).filter(|target| !target.is_exempt()) {
                    pairs.push((source, target));
                    pairs.extend((source != ScId::DEFAULT).then_some((target, source)));
                }
            }
        }
        pairs.retain(|(from, to)| !from.is_exempt() && !to.is_exempt());
        pairs
    }

    fn read_protocols(&mut self, policy: &Compiled) -> Vec<(ScId, ScId)> {
        for (_, access) in policy.model.accesses().filter(|(_, access)| access.allow) {
            for protocol in &access.traffic.protocols {
                let zones = access
                    .from
                    .zones
                    .iter()
                    .chain(&access.to.zones)
                    .flat_map(Zones::iter);
                self.protocols
                    .entry(*protocol)
                    .or_default()
                    .extend(zones.chain([ScId::OUTSIDE]));
            }
        }
        let pairs = self.protocols.values().flat_map(|zones| {
            zones
                .iter()
                .flat_map(move |from| zones.iter().map(move |to| (*from, *to)))
        });
        pairs.collect()
    }

    fn read_files(&mut self, policy: &'p Compiled) -> Vec<(ScId, ScId)> {
        let owners = Owners::of(&policy.model);
        for (rule, zone, listed) in policy.model.paths() {
            let path = &listed.path;
            self.paths
                .entry(path.as_bytes())
                .or_insert((path, Vec::new()))
                .1
                .push(zone);
            if listed.role.grants_write() {
                self.written.entry(zone).or_default().push(path);
            }
            if let Some(Hazard::WayOut(reason)) = owners.hazard(zone, path, listed.role) {
                self.ways_out.entry(zone).or_insert((path, rule.id, reason));
            }
        }
        let mut pairs = Vec::from_iter(self.ways_out.keys().map(|zone| (*zone, ScId::DEFAULT)));
        for (&writer, paths) in &self.written {
            for path in paths {
                let above = path
                    .ancestors()
                    .filter_map(|above| self.paths.get(above.as_bytes()));
                let others = above
                    .chain(self.paths_within(path))
                    .flat_map(|(_, zones)| zones);
                pairs.extend(others.flat_map(|other| [(writer, *other), (*other, writer)]));
            }
        }
        pairs
    }

    fn connect(&mut self, mut pairs: Vec<(ScId, ScId)>) {
        pairs.sort_unstable();
        pairs.dedup();
        self.after = vec![Vec::new(); self.zones.len()];
        self.before = self.after.clone();
        for (from, to) in pairs {
            let Some(from) = self.vertex(from) else {
                continue;
            };
            let ends = [self.vertex(to), self.second_account(to)];
            for to in ends.into_iter().flatten().filter(|to| *to != from) {
                self.after[from].push(to);
                self.before[to].push(from);
            }
        }
    }

    fn read_openness(&mut self, policy: &Compiled) {
        let model = &policy.model;
        let closed = model
            .paths()
            .filter(|(rule, _, listed)| listed.role.closes() && rule.condition.is_none());
        let closed: HashSet<&FilePath> = closed.map(|(.., listed)| &listed.path).collect();
        let is_public = |path: &FilePath| !path.ancestors().any(|above| closed.contains(&above));
        let permissive = policy.permissive_zones();
        let openness = self.zones.iter().map(|zone| {
            let zone = self.class_of(*zone);
            let is_confined = zone != ScId::DEFAULT && zone != ScId::OUTSIDE;
            let mode = model.file_mode_of(zone);
            let public = Vec::from_iter(
                self.written
                    .get(&zone)
                    .into_iter()
                    .flatten()
                    .filter(|path| is_public(path)),
            );
            // A path above the system's, such as `/`, may be written where strict zones read.
            let is_read_by_all =
                |path: &&&FilePath| is_system(path.as_bytes()) || path.ancestors().count() <= 2;
            let writes_for_all = matches!(mode, FileMode::Open | FileMode::Audit)
                || public.iter().any(is_read_by_all);
            Openness {
                to_all: model.default_allow
                    || permissive.contains(&zone)
                    || (is_confined && writes_for_all),
                writes_publicly: !public.is_empty(),
                reads_publicly: is_confined && mode != FileMode::Strict,
            }
        });
        self.openness = openness.collect();
        let any = |has: fn(&Openness) -> bool| self.openness.iter().any(has);
        self.is_dense = any(|zone| zone.to_all)
            || (any(|zone| zone.writes_publicly) && any(|zone| zone.reads_publicly));
    }
}
