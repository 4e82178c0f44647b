// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares the file rules of two policies.
//!
//! Beyond the modes, a decision can differ only at or below a path whose rules differ: for the zones of those rules, and
//! for all zones if the path is private, or if its writers decide what strict zones run. Zones without a rule for a path are
//! compared through one zone of each mode.

use super::answer::{FileAnalysis, FileOwner, FileQuestion, always, periods};
use crate::analysis::partition::Parts;
use crate::analysis::{Compiled, Outcome, PolicyChange, PolicyDifference, Space};
use crate::policy::FilePath;
use dsi_engine::files::{Access, FileMode};
use dsi_engine::image::FileRole;
use dsi_engine::{Condition, ScId};
use std::collections::{BTreeMap, BTreeSet};

/// A comparison evaluates at most this many combinations of a zone, a path and a period, which takes about a second.
const STEPS: usize = 500_000;

/// A changed value of `files`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ModeChange {
    /// The zone; `None` for the attribute of `<DSP>`, which applies to all zones without their own.
    pub zone: Option<ScId>,
    /// The mode in the old policy.
    pub before: FileMode,
    /// The mode in the new policy.
    pub after: FileMode,
}

/// Whose access changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileSubject {
    /// A zone that has a rule for the path or a directory above it, in either policy.
    Zone(ScId),
    /// All other zones that have one of these modes in the new policy; any mode if the set is empty.
    Others(BTreeSet<FileMode>),
}

/// A change of the access to some listed paths, and to what lies below them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileChange {
    /// Whose access changes.
    pub subject: FileSubject,
    /// Whether the change concerns only the files that each account owns.
    pub is_own: bool,
    /// The accesses that change.
    pub accesses: Vec<Access>,
    /// The old and the new outcome. `None` if the zone's rules for the paths differ, but not its access to a new file
    /// there. That still matters for links, and for the files of other zones in a shared place.
    pub outcomes: Option<[Outcome; 2]>,
    /// The phases and times at which the access changes.
    pub space: Space,
    /// The deciding rules of the old and of the new policy.
    pub rules: [BTreeSet<u32>; 2],
    /// The paths, sorted. None stands for the programs that a zone does not list.
    pub paths: Vec<FilePath>,
    /// All phases and times, of which `space` is a part.
    pub whole: Space,
}

/// What one zone's rules say about one path in each policy, with the rules' numbers.
type Marks = [BTreeMap<(FileRole, Condition), u32>; 2];

/// The rules of both policies for one path.
#[derive(Default)]
struct Listing {
    zones: BTreeMap<ScId, Marks>,
    /// The zones whose rules differ.
    changed: BTreeSet<ScId>,
    /// Whether it differs to whom, or when, the path is private, or whether a confined zone can write it.
    affects_all: bool,
}

fn listings<'p>(
    policies: [&'p Compiled; 2],
    sides: &[FileAnalysis<'_>; 2],
) -> BTreeMap<&'p FilePath, Listing> {
    let mut all: BTreeMap<_, Listing> = BTreeMap::new();
    for (side, policy) in policies.into_iter().enumerate() {
        for (rule, zone, listed) in policy.model.paths() {
            let zones = &mut all.entry(&listed.path).or_default().zones;
            let marks = &mut zones.entry(zone).or_default()[side];
            marks
                .entry((listed.role, rule.condition))
                .or_insert(rule.id);
        }
    }
    let is_private = |mark: &&(FileRole, Condition)| mark.0.closes();
    let has_strict_zones = sides.iter().any(|it| it.tree.has_strict_zones());
    for listing in all.values_mut() {
        let is_written = |side: usize| {
            listing.zones.iter().any(|(zone, marks)| {
                sides[side].tree.mode(*zone) != FileMode::Open
                    && marks[side].keys().any(|(role, _)| role.grants_write())
            })
        };
        listing.affects_all = has_strict_zones && is_written(0) != is_written(1);
        for (zone, [old, new]) in &listing.zones {
            if !old.keys().eq(new.keys()) {
                listing.changed.insert(*zone);
                listing.affects_all |= !old
                    .keys()
                    .filter(is_private)
                    .eq(new.keys().filter(is_private));
            }
        }
    }
    all
}

/// Adds the differences between the file rules of two policies.
pub(crate) fn compare(before: &Compiled, after: &Compiled, found: &mut PolicyDifference) {
    let policies = [before, after];
    let mut comparison = Comparison {
        sides: policies.map(FileAnalysis::new),
        whole: always(),
        steps: 0,
        found: BTreeMap::new(),
    };
    // Only a zone with a rule or a mode of its own can differ from one that neither policy mentions.
    let own = policies.iter().flat_map(|it| it.model.file_modes.keys());
    let own: BTreeSet<ScId> = own.copied().collect();
    let with_rules = policies.iter().flat_map(|it| it.model.paths());
    let with_rules: BTreeSet<ScId> = with_rules.map(|(_, zone, _)| zone).collect();
    let mut zones = (ScId::DEFAULT.0 + 1..).map(ScId);
    let is_account = |zone: ScId| policies.iter().any(|it| it.is_of_accounts(zone));
    let unmentioned =
        zones.find(|zone| !own.contains(zone) && !with_rules.contains(zone) && !is_account(*zone));
    let mut classes = BTreeMap::<_, Vec<_>>::new();
    for zone in unmentioned.into_iter().chain(own) {
        let [before, after] = comparison.modes(zone);
        classes.entry([before, after]).or_default().push(zone);
        if before != after {
            found.extend([PolicyChange::FileMode(ModeChange {
                zone: (Some(zone) != unmentioned).then_some(zone),
                before,
                after,
            })]);
        }
    }
    let listings = listings(policies, &comparison.sides);
    for (path, listing) in &listings {
        let above = Vec::from_iter(path.ancestors().filter_map(|it| listings.get(&it)));
        let affects_all = above.iter().any(|it| it.affects_all);
        let zones: BTreeSet<&ScId> = match affects_all {
            true => above.iter().flat_map(|it| it.zones.keys()).collect(),
            false => above.iter().flat_map(|it| &it.changed).collect(),
        };
        for zone in &zones {
            comparison.zone(**zone, path, listing);
        }
        if affects_all {
            let classes = classes.values();
            let others = classes.filter_map(|class| class.iter().find(|it| !zones.contains(it)));
            comparison.others(others.copied(), path);
        }
        if comparison.steps > STEPS {
            break;
        }
    }
    let changes = comparison.found.into_iter();
    found.extend(changes.map(|(change, paths)| PolicyChange::File(FileChange { paths, ..change })));
    found.extend(super::programs::changes(policies).map(PolicyChange::File));
    found.incomplete |= comparison.steps > STEPS;
}

struct Comparison<'p> {
    sides: [FileAnalysis<'p>; 2],
    whole: Space,
    steps: usize,
    /// The paths of each change. The keys have none.
    found: BTreeMap<FileChange, Vec<FilePath>>,
}

impl Comparison<'_> {
    fn modes(&self, zone: ScId) -> [FileMode; 2] {
        self.sides.each_ref().map(|side| side.tree.mode(zone))
    }

    fn add(&mut self, change: FileChange, path: &FilePath) {
        self.found.entry(change).or_default().push(path.clone());
    }

    /// Compares a zone that has a rule at or above the path.
    fn zone(&mut self, zone: ScId, path: &FilePath, listing: &Listing) {
        let subject = FileSubject::Zone(zone);
        let mut changes = self.changes(zone, path, &subject);
        if changes.is_empty() && listing.changed.contains(&zone) {
            let marks = listing.zones[&zone].each_ref();
            changes.push(FileChange {
                subject,
                accesses: Vec::new(),
                is_own: false,
                outcomes: None,
                space: self.whole.clone(),
                whole: self.whole.clone(),
                rules: marks.map(|marks| marks.values().copied().collect()),
                paths: Vec::new(),
            });
        }
        for change in changes {
            self.add(change, path);
        }
    }

    /// Compares the zones without such a rule, of which `zones` has one for each pair of an old and a new mode.
    fn others(&mut self, zones: impl Iterator<Item = ScId>, path: &FilePath) {
        let (mut found, mut all) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeSet::new());
        for zone in zones {
            let [_, mode] = self.modes(zone);
            all.insert(mode);
            for change in self.changes(zone, path, &FileSubject::Others(BTreeSet::new())) {
                found.entry(change).or_default().insert(mode);
            }
        }
        for (mut change, modes) in found {
            if modes != all {
                change.subject = FileSubject::Others(modes);
            }
            self.add(change, path);
        }
    }

    /// How the engine's decisions for a zone and a path differ. The changes have no paths yet.
    fn changes(&mut self, zone: ScId, path: &FilePath, subject: &FileSubject) -> Vec<FileChange> {
        if self.steps > STEPS {
            return Vec::new();
        }
        let conditions = self
            .sides
            .each_ref()
            .map(|side| side.conditions(zone, path));
        let periods = periods(&self.whole, &conditions.concat());
        self.steps += periods.len();
        let [old_mode, new_mode] = self.modes(zone);
        let mut alike: BTreeMap<_, Vec<Access>> = BTreeMap::new();
        let is_class = self.sides.iter().any(|it| it.policy.is_of_accounts(zone));
        let is_strict = old_mode.is_strict() || new_mode.is_strict();
        for access in [Access::Read, Access::Write]
            .into_iter()
            .chain(is_strict.then_some(Access::Execute))
        {
            let question = |is_restricted, owner| FileQuestion {
                is_restricted,
                owner,
                is_library: true,
                ..FileQuestion::new(zone, access, path.clone())
            };
            let mut parts = Parts::new(|(), ()| ());
            for (space, moment) in &periods {
                let ask = |question| {
                    self.sides
                        .each_ref()
                        .map(|it| it.finding(&question, *moment))
                };
                // At a system path, a change may concern only the files that every user may read, or only the others.
                let [was, is] = match ask(question(false, FileOwner::Other)) {
                    [was, is] if is_strict && was.outcome == is.outcome => {
                        ask(question(true, FileOwner::Other))
                    }
                    findings => findings,
                };
                let is_own = is_class && was.outcome == is.outcome;
                let [was, is] = match is_own {
                    true => ask(question(false, FileOwner::Subject)),
                    false => [was, is],
                };
                let rules = [was.rule, is.rule];
                if was.outcome != is.outcome && (rules != [0, 0] || old_mode == new_mode) {
                    parts.push(([was.outcome, is.outcome], rules, is_own), space, ());
                }
            }
            for (result, space, ()) in parts.finish() {
                alike.entry((result, space)).or_default().push(access);
            }
        }
        let changes = alike.into_iter();
        let changes = changes.map(
            |(((outcomes, rules, is_own), space), accesses)| FileChange {
                subject: subject.clone(),
                is_own,
                accesses,
                outcomes: Some(outcomes),
                space,
                whole: self.whole.clone(),
                rules: rules.map(|rule| BTreeSet::from_iter((rule != 0).then_some(rule))),
                paths: Vec::new(),
            },
        );
        changes.collect()
    }
}
