// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What file rules mean, without regard to speed: go up each of a file's paths, and look at every rule on the way.

use super::machine::{text, File, Machine, Names, Place};
use super::zone;
use dsi_engine::files::{Access, Area, Creator, FileMode, AREAS};
use dsi_engine::{Moment, Reason, ScId};

pub const ZONES: [ScId; 3] = [ScId(10), ScId(20), ScId(30)];
/// A day in 2033.
pub const NOW: Moment = Moment {
    time: 2_000_000_000,
    ..Moment::FIRST
};

pub struct Rule {
    pub zone: ScId,
    /// `private`, `write` or `read`.
    pub role: &'static str,
    pub path: Names,
    /// The year in which it ends.
    pub until: Option<u32>,
}

pub struct Policy {
    pub is_enforcing: bool,
    pub mode: FileMode,
    /// The modes that [`ZONES`] have of their own.
    pub modes: [Option<FileMode>; 3],
    pub rules: Vec<Rule>,
}

/// Why an access is allowed or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Exempt,
    Unlisted,
    Granted,
    Private,
    ReadOnly,
    Ssh,
    Secret,
    Shared,
}

pub struct Answer {
    pub cause: Cause,
    /// `Open` allows the access, `Audit` logs it, and `Confined` denies it.
    pub mode: FileMode,
}

/// A listed or built-in path that covers a file.
pub struct Cover<'a> {
    /// The steps up from the file: those within the mount, and those above it.
    distance: (usize, usize),
    mount: usize,
    has_ssh_below: bool,
    rule: Option<&'a Rule>,
    area: Option<Area>,
}

impl Cover<'_> {
    fn writes(&self) -> bool {
        self.rule.is_some_and(|rule| rule.role != "read")
    }

    /// Whether the language leaves open which of two is closer. That takes two mounts of one directory.
    fn rivals(&self, other: &Self) -> bool {
        let are_above = self.distance.1 > 0 && other.distance.1 > 0;
        let are_areas = self.area.is_some() && other.area.is_some();
        self.mount != other.mount
            && self.distance.0 == other.distance.0
            && (are_above || (are_areas && self.distance == other.distance))
    }
}

impl Policy {
    /// The attributes and the content of `<DSP>`.
    pub fn source(&self) -> (String, String) {
        let files = |mode: FileMode| format!("files=\"{}\"", mode.name());
        let element = |rule: &Rule| {
            let path = text(&rule.path)
                .replace('\\', "\\x5c")
                .replace(' ', "\\x20");
            let until = rule
                .until
                .map(|it| format!(" until=\"{it}-01-01T00:00:00Z\""));
            format!(
                "<files {}=\"{path}\"{}/>",
                rule.role,
                until.unwrap_or_default()
            )
        };
        let zones = ZONES.into_iter().zip(self.modes).map(|(id, mode)| {
            let rules = self.rules.iter().filter(|rule| rule.zone == id);
            let rules: String = rules.map(element).collect();
            zone(id, &mode.map(files).unwrap_or_default(), &rules)
        });
        let mode = ["permissive", "enforcing"][usize::from(self.is_enforcing)];
        (
            format!("mode=\"{mode}\" {}", files(self.mode)),
            zones.collect(),
        )
    }

    pub fn mode_of(&self, zone: ScId) -> FileMode {
        let index = ZONES.iter().position(|it| *it == zone);
        index.map_or(FileMode::Open, |it| self.modes[it].unwrap_or(self.mode))
    }

    /// All that covers a file, the closest first. Of two grants on one path, the one to write is first.
    pub fn covers(&self, machine: &Machine, place: &Place) -> Vec<Cover<'_>> {
        let mut covers = Vec::new();
        for path in machine.paths(place) {
            for steps in 0..=path.names.len() {
                let (directory, rest) = path.names.split_at(path.names.len() - steps);
                let above = steps.saturating_sub(path.inside);
                let cover = |rule, area| Cover {
                    distance: (steps - above, above),
                    mount: path.mount,
                    has_ssh_below: rest.contains(&".ssh"),
                    rule,
                    area,
                };
                for rule in &self.rules {
                    if rule.path == directory && rule.until.is_none_or(|year| year > 2033) {
                        covers.push(cover(Some(rule), None));
                    }
                }
                let directory = text(directory);
                for (_, area) in AREAS.iter().filter(|(it, _)| *it == directory) {
                    let reaches_into_mount = match area {
                        Area::Dsi => true,
                        Area::Shared => false,
                        _ => !machine.is_bind(path.mount),
                    };
                    if above == 0 || reaches_into_mount {
                        covers.push(cover(None, Some(*area)));
                    }
                }
            }
        }
        covers.sort_by_key(|it| (it.distance, !it.writes()));
        covers
    }

    /// The answer for a file with these covers; `None` if the language leaves it open.
    pub fn answer(
        &self,
        zone: ScId,
        access: Access,
        (place, file): (&Place, &File),
        covers: &[Cover<'_>],
    ) -> Option<Answer> {
        let answer = |cause, mode| Some(Answer { cause, mode });
        if zone == ScId::DEFAULT {
            return answer(Cause::Exempt, FileMode::Open);
        }
        let is_own = |it: &Cover<'_>| it.rule.is_some_and(|rule| rule.zone == zone);
        let is_private = |it: &Cover<'_>| match it.rule {
            Some(rule) => rule.role == "private" && rule.zone != zone,
            None => it.area == Some(Area::Dsi),
        };
        let matters = |it: &&Cover<'_>| is_own(it) || is_private(it) || it.area.is_some();
        let covers: Vec<&Cover<'_>> = covers.iter().filter(matters).collect();
        if covers.iter().any(|a| covers.iter().any(|b| a.rivals(b))) {
            return None;
        }
        let (mode, writes) = (self.mode_of(zone), access == Access::Write);
        let grant = covers.iter().find(|it| is_own(it));
        // The closest grant is only to read, and another of the file's paths has one to write. The engine's answer then
        // depends on the order of the mounts.
        if let Some(grant) = grant.filter(|it| writes && !it.writes()) {
            if covers
                .iter()
                .any(|it| is_own(it) && it.writes() && it.mount != grant.mount)
            {
                return None;
            }
        }
        let names = |it: &Cover<'_>| grant.is_some_and(|grant| grant.distance <= it.distance);
        let opens = |it: &Cover<'_>| names(it) && (!writes || grant.is_some_and(|it| it.writes()));
        // A grant above a mount point opens only what is private on the same path.
        let is_named = |it: &Cover<'_>| {
            let mut grants = covers.iter().filter(|grant| is_own(grant));
            grants.any(|grant| {
                grant.distance <= it.distance && (grant.mount == it.mount || grant.distance.1 == 0)
            })
        };
        if (covers.iter()).any(|it| is_private(it) && !(opens(it) && is_named(it))) {
            return answer(Cause::Private, FileMode::Confined);
        }
        match covers
            .iter()
            .find(|it| !matches!(it.area, None | Some(Area::Dsi)))
        {
            Some(it) if it.area == Some(Area::Shared) && !opens(it) => {
                return match file.creator {
                    _ if writes && place.1.contains(&".ssh") => answer(Cause::Ssh, mode),
                    Creator::Zone(creator) if creator == zone => {
                        answer(Cause::Shared, FileMode::Open)
                    }
                    Creator::Zone(creator) if creator != ScId::DEFAULT => {
                        answer(Cause::Shared, mode.max(self.mode_of(creator)))
                    }
                    _ if writes => answer(Cause::Shared, mode),
                    _ => answer(Cause::Shared, FileMode::Open),
                };
            }
            Some(it) if !names(it) => return answer(Cause::Secret, mode),
            _ => {}
        }
        match grant {
            None if writes => answer(Cause::Unlisted, mode),
            None => answer(Cause::Unlisted, FileMode::Open),
            Some(it) if writes && !it.writes() => answer(Cause::ReadOnly, mode),
            Some(it) if writes && it.has_ssh_below => answer(Cause::Ssh, mode),
            Some(_) => answer(Cause::Granted, FileMode::Open),
        }
    }

    /// Whether the access goes ahead, whether it is logged, and why.
    pub fn effect(&self, answer: &Answer) -> (bool, bool, Reason) {
        let permit = !self.is_enforcing || answer.mode != FileMode::Confined;
        match (answer.mode, answer.cause) {
            (FileMode::Open, _) => (permit, false, Reason::None),
            (_, Cause::Private) => (permit, true, Reason::DeniedByRule),
            _ => (permit, true, Reason::NoPermission),
        }
    }
}
