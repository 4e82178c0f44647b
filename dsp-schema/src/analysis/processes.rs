// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Classes of processes that transitions distinguish.
//!
//! A process's zone depends on its cgroup and user. There are infinitely many of those, but only the names and users in
//! a policy make a difference. So there are few classes, and one query to the engine answers for a whole class. This
//! module lists the classes and never computes their zones.

use super::claims::Claim;
use crate::policy::ProcessFilter;
use dsi_engine::instance::{ANY_USER, Instance, Name};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The most processes that are evaluated when conditions on units, slices and users multiply. Beyond this limit, no
/// more units are combined with slices, and only users that a condition names together with the unit or cgroup count.
const MOST: usize = 5000;

/// The process conditions in claims about transitions; empty if no transition has one.
pub(super) fn conditions<'c>(claims: impl Iterator<Item = &'c Claim>) -> Vec<&'c ProcessFilter> {
    let whose = claims.filter_map(|claim| Some(claim.transition()?.0));
    whose.filter(|whose| !whose.is_any()).collect()
}

/// A process that represents a whole class of processes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Job {
    cgroup: String,
    user: u32,
    /// The systemd slice that the description of this class of processes names.
    slice: String,
    /// The unit or cgroup that the description of the class names; empty if no condition names it.
    name: String,
    /// Whether the process's user stands for all users that no transition's condition names.
    others: bool,
}

impl Job {
    pub(super) fn instance(&self) -> Instance<'_> {
        Instance {
            cgroup: self.cgroup.as_bytes(),
            user: self.user,
        }
    }
}

/// One process from each class that the conditions of the policies distinguish, among the processes in `asked`.
pub(super) fn jobs(policies: &[Vec<&ProcessFilter>], asked: &ProcessFilter) -> Vec<Job> {
    let names = Selectors::of(policies, asked);
    let (cgroups, units): (Vec<&str>, Vec<&str>) = names
        .said
        .keys()
        .copied()
        .filter(|name| !name.is_empty())
        .partition(|name| name.starts_with('/'));
    let is_slice = |path: &&str| path.split('/').skip(1).all(|name| name.ends_with(".slice"));
    let slices = || cgroups.iter().copied().filter(is_slice);
    let mut kinds = Kinds {
        names: &names,
        asked,
        looked_at: 0,
        found: Vec::new(),
    };
    kinds.add("/", "", "");
    for cgroup in &cgroups {
        kinds.add(cgroup, "", cgroup);
    }
    // Adds the systemd units outside any named slice first. If the conditions that name a unit always decide its zone,
    // the unit need not be combined with slices.
    let mut rest = units.clone();
    rest.retain(|unit| !kinds.add_unit("", unit));
    for slice in slices().filter(|slice| *slice == asked.name) {
        for unit in &units {
            kinds.add_unit(slice, unit);
        }
    }
    for slice in slices().filter(|slice| *slice != asked.name) {
        for unit in &rest {
            if kinds.looked_at >= MOST {
                return kinds.found;
            }
            kinds.add_unit(slice, unit);
        }
    }
    kinds.found
}

/// The users that conditions name together with one unit or cgroup.
#[derive(Default)]
struct Users {
    named: BTreeSet<u32>,
    /// How many of the analysed policies have a transition for this unit or cgroup that applies to any user.
    any: usize,
}

/// The units and cgroups that conditions name, and the one in the question.
struct Selectors<'w> {
    said: BTreeMap<&'w str, Users>,
    by_hash: HashMap<u64, Vec<&'w str>>,
    /// How many of the analysed policies have conditions on processes. A policy without any treats all processes alike.
    policies: usize,
    /// A user that no condition names.
    other: u32,
}

impl<'w> Selectors<'w> {
    fn of(policies: &[Vec<&'w ProcessFilter>], asked: &'w ProcessFilter) -> Self {
        let mut said: BTreeMap<&str, Users> = BTreeMap::new();
        said.entry("").or_default();
        said.entry(&asked.name).or_default();
        for whose in policies.iter().flatten() {
            let users = said.entry(&whose.name).or_default();
            match whose.user {
                ANY_USER => users.any += 1,
                user => _ = users.named.insert(user),
            }
        }
        let mut by_hash: HashMap<u64, Vec<&str>> = HashMap::new();
        for name in said.keys() {
            let hash = Name::whole(name.as_bytes()).hash();
            by_hash.entry(hash).or_default().push(name);
        }
        let named: BTreeSet<u32> = said.values().flat_map(|u| &u.named).copied().collect();
        Self {
            said,
            by_hash,
            policies: policies.iter().filter(|all| !all.is_empty()).count(),
            other: (0..).find(|user| !named.contains(user)).unwrap_or(ANY_USER),
        }
    }

    /// The unit and cgroup names in conditions that match a process in `cgroup`, the most specific first.
    fn fitting(&self, cgroup: &str) -> Vec<&'w str> {
        let mut fitting = Vec::new();
        let user = ANY_USER;
        let cgroup = cgroup.as_bytes();
        Instance { cgroup, user }.each_name(|name| {
            let alike = self.by_hash.get(&name.hash()).into_iter().flatten();
            fitting.extend(alike.filter(|known| name.is(known.as_bytes())));
        });
        fitting.reverse();
        fitting
    }
}

/// Collects the classes of processes.
struct Kinds<'a> {
    names: &'a Selectors<'a>,
    asked: &'a ProcessFilter,
    looked_at: usize,
    found: Vec<Job>,
}

/// A placeholder that occurs in no unit or cgroup name of a policy.
const UNNAMED: &str = "?";

impl Kinds<'_> {
    /// Adds one process in a cgroup for each user that makes a difference there. Returns whether the conditions that
    /// name this cgroup always decide, in which case its slice does not matter.
    fn add(&mut self, cgroup: &str, slice: &str, name: &str) -> bool {
        self.looked_at += 1;
        let fitting = self.names.fitting(cgroup);
        let mut users = BTreeSet::new();
        let mut is_settled = false;
        for (n, fits) in fitting.iter().enumerate() {
            if n > 0 && self.looked_at >= MOST {
                break;
            }
            let said = &self.names.said[fits];
            users.extend(&said.named);
            // Less specific unit or cgroup names cannot override a name that has a rule for any user.
            if said.any == self.names.policies {
                is_settled = !fits.is_empty();
                break;
            }
        }
        if !self.asked.name.is_empty() && !fitting.contains(&self.asked.name.as_str()) {
            return is_settled;
        }
        let mut add = |user, others| {
            self.looked_at += 1;
            self.found.push(Job {
                cgroup: cgroup.to_owned(),
                user,
                slice: slice.to_owned(),
                name: name.to_owned(),
                others,
            });
        };
        if self.asked.user == ANY_USER {
            users.into_iter().for_each(|user| add(user, false));
            add(self.names.other, true);
        } else {
            add(self.asked.user, false);
        }
        is_settled
    }

    /// Like [`Self::add`] for a unit, within a named slice or in none.
    fn add_unit(&mut self, slice: &str, unit: &str) -> bool {
        // A unit template such as `shop@*.service` is represented by an instance that no condition names.
        let member = unit.replace('*', UNNAMED);
        // Escapes a leading underscore as systemd does, so that the name is not mistaken for an escaped one.
        let escape = if member.starts_with('_') { "_" } else { "" };
        // Nests the unit in one more slice, because a condition may also name its cgroup directly below this slice.
        let cgroup = format!("{slice}/{UNNAMED}.slice/{escape}{member}");
        self.add(&cgroup, slice, unit)
    }
}

/// Describes the processes of each outcome, in as few words as distinguish them. The descriptions are empty if there is
/// only one outcome.
pub(super) fn describe_outcomes<K: Ord + Clone>(found: &[(Job, K)]) -> BTreeMap<K, Vec<String>> {
    let mut outcomes: BTreeMap<K, Vec<String>> = BTreeMap::new();
    for (_, outcome) in found {
        outcomes.entry(outcome.clone()).or_default();
    }
    if outcomes.len() < 2 {
        return outcomes;
    }
    let mut places: BTreeMap<(&str, &str), Vec<(&Job, &K)>> = BTreeMap::new();
    for (job, outcome) in found {
        let place = (job.slice.as_str(), job.name.as_str());
        places.entry(place).or_default().push((job, outcome));
    }
    for ((slice, name), here) in &places {
        // The outcome for the users that no condition names, and the users whose outcome differs from theirs.
        let of = |here: &[(&Job, &K)]| -> (Option<K>, BTreeMap<u32, K>) {
            let rest = here.iter().find(|(job, _)| job.others);
            let rest = rest.map(|(_, outcome)| (*outcome).clone());
            let apart = here.iter().filter(|(_, o)| Some(*o) != rest.as_ref());
            let apart = apart.map(|(job, outcome)| (job.user, (*outcome).clone()));
            (rest.clone(), apart.collect())
        };
        // A unit that has the same outcome in every slice is listed once.
        let anywhere = places.get(&("", *name)).filter(|_| !slice.is_empty());
        if anywhere.is_some_and(|anywhere| of(anywhere) == of(here)) {
            continue;
        }
        let place = match (*name, *slice) {
            ("", _) => String::new(),
            (name, _) if name.starts_with('/') => format!("cgroup {name}"),
            (name, "") => format!("unit {name}"),
            (name, slice) => format!("unit {name} in {slice}"),
        };
        let alike = here.iter().all(|(_, outcome)| *outcome == here[0].1);
        let (rest, _) = of(here);
        let described = here
            .iter()
            .filter(|(job, outcome)| job.others || rest.as_ref() != Some(*outcome));
        for (job, outcome) in described {
            let user = match (alike, job.others) {
                (true, _) => String::new(),
                (false, true) => "any other user".to_owned(),
                (false, false) => format!("user {}", job.user),
            };
            let words: Vec<&str> = [place.as_str(), user.as_str()]
                .into_iter()
                .filter(|word| !word.is_empty())
                .collect();
            let text = match words.as_slice() {
                [] => "any other".to_owned(),
                words => words.join(", "),
            };
            outcomes.entry((*outcome).clone()).or_default().push(text);
        }
    }
    outcomes
}
