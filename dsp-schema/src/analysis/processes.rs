// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Classes of processes that transitions distinguish.
//!
//! A process's zone depends on its cgroup and user. There are infinitely many of those, but only the names and users in
//! a policy make a difference. So there are few classes, and one query to the engine answers for a whole class. This
//! module lists the classes and never computes their zones.

use super::claims::Claim;
use crate::model::Whose;
use dsi_engine::instance::{ANY_USER, Instance, Name};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Most processes that are asked about where conditions multiply: beyond it, no more units are put into slices, and of
/// users only those count whom a condition names together with the place.
const MOST: usize = 5000;

/// The conditions among claims about transitions; none where there is only a rule without.
pub(super) fn conditions<'c>(claims: impl Iterator<Item = &'c Claim>) -> Vec<&'c Whose> {
    let whose = claims.filter_map(|claim| Some(claim.transition()?.0));
    whose.filter(|whose| !whose.is_any()).collect()
}

/// A process that stands for all of its kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Job {
    cgroup: String,
    user: u32,
    /// The slice that it is told to be in.
    slice: String,
    /// The unit or cgroup that it is told to be in; empty: none that is named.
    name: String,
    /// Whether its user is none that is named.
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

/// One of each kind that the conditions of one policy, or of several, tell apart, of those that are asked about.
pub(super) fn jobs(policies: &[Vec<&Whose>], asked: &Whose) -> Vec<Job> {
    let names = Names::of(policies, asked);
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
    // Units in no slice that is named. Where these have the last word, no slice makes a difference.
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

/// What conditions say of one name.
#[derive(Default)]
struct Users {
    named: BTreeSet<u32>,
    /// How many policies have a transition for whatever user.
    any: usize,
}

/// All names that conditions have, and the one that is asked about.
struct Names<'w> {
    said: BTreeMap<&'w str, Users>,
    by_hash: HashMap<u64, Vec<&'w str>>,
    /// How many policies have conditions. In one without, all processes fare alike.
    policies: usize,
    /// A user whom none names.
    other: u32,
}

impl<'w> Names<'w> {
    fn of(policies: &[Vec<&'w Whose>], asked: &'w Whose) -> Self {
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

    /// The names that a process of this cgroup can be known by, the most telling one first.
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

/// Kinds of processes, as they are found.
struct Kinds<'a> {
    names: &'a Names<'a>,
    asked: &'a Whose,
    looked_at: usize,
    found: Vec<Job>,
}

/// What no name of a policy's has in it.
const UNNAMED: &str = "?";

impl Kinds<'_> {
    /// Adds the processes of a cgroup, one of each user who makes a difference there. Says whether conditions that name this
    /// cgroup have the last word: then it makes none within which slice it is.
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
            // What is less telling has no say after this one.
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

    /// The same for a unit, within a slice that is named or in none.
    fn add_unit(&mut self, slice: &str, unit: &str) -> bool {
        // An instance that is not named itself.
        let member = unit.replace('*', UNNAMED);
        // As systemd does, so that the name is not taken for one that it has done that to.
        let escape = if member.starts_with('_') { "_" } else { "" };
        // In a slice more: right here its cgroup may be named, too.
        let cgroup = format!("{slice}/{UNNAMED}.slice/{escape}{member}");
        self.add(&cgroup, slice, unit)
    }
}

/// The processes of each outcome in words, as few as tell them apart; none if there is one outcome only.
pub(super) fn told<K: Ord + Clone>(found: &[(Job, K)]) -> BTreeMap<K, Vec<String>> {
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
        // How all others fare, and who fares in another way.
        let of = |here: &[(&Job, &K)]| -> (Option<K>, BTreeMap<u32, K>) {
            let rest = here.iter().find(|(job, _)| job.others);
            let rest = rest.map(|(_, outcome)| (*outcome).clone());
            let apart = here.iter().filter(|(_, o)| Some(*o) != rest.as_ref());
            let apart = apart.map(|(job, outcome)| (job.user, (*outcome).clone()));
            (rest.clone(), apart.collect())
        };
        // A unit that fares alike in any slice is told of once.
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
        let told = here
            .iter()
            .filter(|(job, outcome)| job.others || rest.as_ref() != Some(*outcome));
        for (job, outcome) in told {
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
