// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The links through files that one zone writes and another reads or runs.

use super::super::compiled::Compiled;
use super::super::files::{FileAnalysis, FileCause, FileOwner, FileQuestion};
use super::super::question::When;
use super::graph::{Products, declared};
use super::links::way;
use super::{Reach, Way};
use crate::policy::{FilePath, Hazard, Owners};
use dsi_engine::ScId;
use dsi_engine::files::{AREAS, Access, Area, Creator, FileMode, Object, is_system};
use std::collections::HashMap;
use std::sync::LazyLock;

/// The paths that stand for what no rule lists: the system paths that a grant can cover from above, and places for data.
static UNLISTED: LazyLock<Vec<FilePath>> = LazyLock::new(|| {
    let paths = "/usr/bin /etc /opt /run/systemd/resolve /run/systemd/userdb /run/userdb /var/cache/fontconfig \
        /var/lib/extrausers /var/lib/sss/mc /var/lib/sss/pubconf /var/lib /srv /mnt";
    let paths = paths.split(' ').map(FilePath::parse);
    paths.flatten().collect()
});

/// Whether a path is at or above one that stands for what no rule lists.
pub(super) fn covers_unlisted(path: &FilePath) -> bool {
    UNLISTED.iter().any(|it| it.is_within(path))
}

/// Whether every zone may read something at or below a path, unless it is private.
fn is_read_by_all(path: &FilePath) -> bool {
    let mut covered = UNLISTED.iter().filter(|it| it.is_within(path));
    is_system(path.as_bytes()) || covered.any(|it| is_system(it.as_bytes()))
}

/// Whether a path is in a place such as `/tmp`, where every zone has files of its own.
fn is_in_shared_place(path: &FilePath) -> bool {
    let mut places = AREAS.iter().filter(|(_, area)| *area == Area::Shared);
    places.any(|(place, _)| path.is_within(place))
}

/// A path, and then each directory above it.
fn upward(path: &FilePath) -> impl Iterator<Item = &[u8]> {
    std::iter::successors(Some(path.as_bytes()), |path| {
        let slash = path.iter().rposition(|byte| *byte == b'/')?;
        (path.len() > 1).then(|| &path[..slash.max(1)])
    })
}

/// The paths that one zone lists.
#[derive(Default)]
struct Listing<'p> {
    /// In the order of their bytes.
    all: Vec<&'p FilePath>,
    written: Vec<&'p FilePath>,
    in_shared_places: Vec<&'p FilePath>,
}

impl<'p> Listing<'p> {
    /// Those at and below a directory.
    fn within(&self, directory: &[u8]) -> impl Iterator<Item = &'p FilePath> {
        let start = self.all.partition_point(|it| it.as_bytes() < directory);
        let later = self.all[start..].iter().copied();
        let alike = later.take_while(move |it| it.as_bytes().starts_with(directory));
        alike.filter(move |it| it.is_within(directory))
    }
}

/// The zones that may use one listed path.
#[derive(Default)]
struct Users {
    /// Whether a rule without conditions makes it private. Grants above it then end here.
    is_closed: bool,
    listers: Vec<ScId>,
    writers: Vec<ScId>,
    /// The zones that list a path at or below it, with nothing private between.
    listers_below: Vec<ScId>,
    writers_below: Vec<ScId>,
}

/// A policy's file rules, by zone.
pub(super) struct Listings<'p> {
    by_zone: HashMap<ScId, Listing<'p>>,
    /// The first grant by which each zone could leave its confinement.
    ways_out: HashMap<ScId, Way>,
}

impl<'p> Listings<'p> {
    /// Reads the rules that have not expired at `now`, and adds the pairs that files may link.
    pub(super) fn of(
        policy: &'p Compiled,
        files: &FileAnalysis<'p>,
        now: u64,
        products: &mut Products,
    ) -> Self {
        let current = || (policy.model.paths()).filter(|(rule, ..)| now < rule.condition.until);
        let owners = Owners::of(&policy.model);
        let mut by_zone: HashMap<ScId, Listing<'p>> = HashMap::new();
        let mut ways_out = HashMap::new();
        let mut indexes: HashMap<&[u8], usize> = HashMap::new();
        let mut users: Vec<Users> = Vec::new();
        for (rule, zone, listed) in current() {
            let (path, writes) = (&listed.path, listed.role.grants_write());
            let listing = by_zone.entry(zone).or_default();
            listing.all.push(path);
            listing.written.extend(writes.then_some(path));
            (listing.in_shared_places).extend(is_in_shared_place(path).then_some(path));
            let index = *indexes.entry(path.as_bytes()).or_insert_with(|| {
                users.push(Users::default());
                users.len() - 1
            });
            users[index].is_closed |= listed.role.closes() && rule.condition.is_none();
            users[index].listers.push(zone);
            users[index].writers.extend(writes.then_some(zone));
            if let Some(Hazard::WayOut(reason)) = owners.hazard(zone, path, listed.role) {
                let verb = if writes { "writes" } else { "reads" };
                let action = || format!("{verb} {path}: {reason}");
                (ways_out.entry(zone)).or_insert_with(|| way("file", action(), [rule.id]));
            }
        }
        let all = Vec::from_iter(declared(policy));
        let with_mode = |has: fn(FileMode) -> bool| {
            Vec::from_iter(all.iter().copied().filter(|zone| has(files.mode(*zone))))
        };
        let unconfined = with_mode(|mode| mode <= FileMode::Audit);
        let (mut linked_with_all, mut public_writers) = (unconfined.clone(), Vec::new());
        for (_, zone, listed) in current() {
            let (path, writes) = (&listed.path, listed.role.grants_write());
            let mut above = upward(path).filter_map(|it| indexes.get(it));
            let is_private = above.any(|index| {
                users[*index].listers_below.push(zone);
                users[*index].writers_below.extend(writes.then_some(zone));
                users[*index].is_closed
            });
            if !is_private && (is_in_shared_place(path) || (writes && is_read_by_all(path))) {
                linked_with_all.push(zone);
            } else if !is_private && writes {
                public_writers.push(zone);
            }
        }
        for it in users {
            let first = it.listers[0];
            if it.listers_below.iter().any(|zone| *zone != first) || policy.is_of_accounts(first) {
                products.both_ways(it.listers, it.writers_below);
                products.both_ways(it.writers, it.listers_below);
            }
        }
        products.both_ways(public_writers, with_mode(|mode| mode != FileMode::Strict));
        products.both_ways(linked_with_all, all);
        let escaping = unconfined.into_iter().chain(ways_out.keys().copied());
        let mut escaping = Vec::from_iter(escaping);
        escaping.sort_unstable();
        products.both_ways(escaping, vec![ScId::DEFAULT]);
        for listing in by_zone.values_mut() {
            listing.all.sort_unstable();
        }
        Self { by_zone, ways_out }
    }
}

impl Reach<'_> {
    /// The rule by which a zone may use a file; 0 if it needs none.
    fn may(&self, question: &FileQuestion) -> Option<u32> {
        let cases = self.files.answer(question, &When::default()).cases;
        let mut cases = cases.iter();
        let case =
            cases.find(|it| it.finding.outcome.is_allowed() && self.is_current(&it.space))?;
        // Another zone's staged private path is named too, but grants nothing.
        let is_listed = case.finding.cause == FileCause::Listed;
        Some(if is_listed { case.finding.rule } else { 0 })
    }

    /// The rules by which one zone can write, and another can read, the same file at a path.
    fn shares(&self, zones: [ScId; 2], path: &FilePath) -> Option<[u32; 2]> {
        // The last account acts for its class, because the first stands for another account.
        let accounts = self.policy.meta.accounts();
        let actors = zones.map(|zone| {
            let mut ranges = accounts.ranges();
            (ranges.find(|it| it.class() == zone)).map_or(zone, |range| range.last_zone())
        });
        // The file is that of either zone.
        let has_owner =
            is_in_shared_place(path) || actors.iter().any(|it| accounts.user_of(*it).is_some());
        actors[..1 + usize::from(has_owner)]
            .iter()
            .find_map(|&owner| {
                let question = |zone, access| FileQuestion {
                    creator: Creator::Zone(owner),
                    owner: (accounts.user_of(owner)).map_or(FileOwner::Other, FileOwner::User),
                    ..FileQuestion::new(zone, access, path.clone())
                };
                let reading = question(actors[1], Access::Read);
                // Devices such as `/dev/null` keep nothing.
                let read = self
                    .may(&reading)
                    .filter(|_| !reading.is_always_readable())?;
                Some([self.may(&question(actors[0], Access::Write))?, read])
            })
    }

    /// Paths that one zone can write and another can read, each with the two rules.
    ///
    /// A zone's access begins only at a path that it lists, or at one that needs no rule. So if the two share any path,
    /// they share one of these.
    fn shared_paths(&self, zones: [ScId; 2]) -> impl Iterator<Item = (&FilePath, [u32; 2])> {
        let [writer, reader] = zones.map(|it| self.listings.by_zone.get(&self.graph.class_of(it)));
        let written = writer.into_iter().flat_map(|it| &it.written).copied();
        let everything = self.is_unconfined(zones[0]).then_some(&b"/"[..]);
        let directories = written.clone().map(FilePath::as_bytes).chain(everything);
        let below = directories.flat_map(move |directory| {
            let listed = reader.into_iter().flat_map(move |it| it.within(directory));
            listed.chain(UNLISTED.iter().filter(move |it| it.is_within(directory)))
        });
        let listings = writer.into_iter().chain(reader);
        let temporary = listings.flat_map(|it| &it.in_shared_places).copied();
        let paths = written.chain(below).chain(temporary);
        paths.filter_map(move |path| Some((path, self.shares(zones, path)?)))
    }

    fn is_unconfined(&self, zone: ScId) -> bool {
        self.files.mode(zone) <= FileMode::Audit
    }

    /// A system path that a zone can write without a rule. Every other zone reads or runs what is there.
    pub(super) fn writable_system_path(&self, zone: ScId) -> Option<&'static FilePath> {
        let is_zone = zone.is_zone() && zone != ScId::DEFAULT;
        let paths = (is_zone && self.is_unconfined(zone)).then(|| UNLISTED.iter());
        paths.into_iter().flatten().find(|path| {
            let question = FileQuestion::new(zone, Access::Write, (*path).clone());
            is_system(path.as_bytes()) && self.may(&question) == Some(0)
        })
    }

    /// `default` can read every file, which counts only where it takes instructions from one.
    pub(super) fn by_files(&self, from: ScId, to: ScId) -> Vec<Way> {
        if !from.is_zone() || !to.is_zone() || from == ScId::DEFAULT {
            return Vec::new();
        }
        if to == ScId::DEFAULT {
            let system = self.writable_system_path(from).map(|path| {
                let action = format!("writes {path}, because its files are not confined");
                way("file", action, None)
            });
            let way_out = self.listings.ways_out.get(&from).cloned();
            return way_out.into_iter().chain(system).collect();
        }
        let other = self.name(to);
        let written = self.shared_paths([from, to]).next();
        let written = written
            .map(|(path, rules)| way("file", format!("writes {path}, which {other} reads"), rules));
        // A system path that neither zone lists holds nothing of the writer's.
        let mut read = self.shared_paths([to, from]);
        let read = read.find(|(path, rules)| *rules != [0, 0] || !is_system(path.as_bytes()));
        let read = read.map(|(path, [theirs, own])| {
            let action = format!("reads {path}, which {other} writes");
            way("file", action, [own, theirs])
        });
        written.into_iter().chain(read).collect()
    }
}
