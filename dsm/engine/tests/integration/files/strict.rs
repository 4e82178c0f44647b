// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Strict zones: the engine against a naive model over generated trees, modes and mounts, and examples of `execute`.

use super::generated::{any_machine, any_policy, position};
use super::machine::{join, text, File, Machine, Place};
use super::model::{Cause, Policy, NOW, ZONES};
use super::{compile, tree, zone, Random, DB, WEB};
use dsi_engine::files::FileMode::{Confined, Open, Strict, StrictAudit};
use dsi_engine::files::{records, Access, Creator, NewFile, Object, PathBuf, Places, Request};
use dsi_engine::image::Image;
use dsi_engine::{Reason, ScId};
use std::collections::BTreeMap;
use std::convert::Infallible;

const SEEDS: u64 = 300;
const DIRECTORIES: &[&str] = &["/etc/a/a", "/opt/a/a", "/opt/ab/a", "/usr/a/a", "/usr/ab"];

/// A machine with the permissions that its files give to other users.
struct Modes {
    machine: Machine,
    /// By inode: whether they may read it, and whether they may search it.
    bits: BTreeMap<usize, (bool, bool)>,
}

impl Modes {
    fn of(&self, place: &Place) -> (bool, bool) {
        self.bits[&self.machine.files[place].inode]
    }

    /// Whether every user may search the directory at one of PID 1's paths.
    fn is_searchable(&self, path: &[u8]) -> bool {
        let mut places = self.machine.files.keys();
        let is_at = |place: &&Place| {
            let paths = self.machine.paths(place);
            paths.iter().any(|it| text(&it.names).as_bytes() == path)
        };
        places.find(is_at).is_some_and(|it| self.of(it).1)
    }

    /// Whether every user may read a file by a system path, going down one directory at a time.
    fn is_public(&self, place: &Place) -> bool {
        let is_open = |path: &super::machine::Path| {
            let point = &path.names[..path.names.len() - path.inside];
            let root = &self.machine.mounts[path.mount].root;
            let inside = &path.names[point.len()..];
            (0..point.len()).all(|it| self.is_searchable(text(&point[..it]).as_bytes()))
                && (0..inside.len()).all(|it| self.of(&join(root, &inside[..it])).1)
        };
        let is_system =
            |names: &[&str]| matches!(names, [] | ["tmp"] | ["etc" | "opt" | "usr", ..]);
        let paths = self.machine.paths(place);
        self.of(place).0 && paths.iter().any(|it| is_system(&it.names) && is_open(it))
    }

    /// What the module finds when it follows a file's parents.
    fn closed_levels(&self, place: &Place) -> u32 {
        let is_closed = |depth: &usize| !self.of(&(place.0, place.1[..*depth].to_vec())).1;
        match (0..place.1.len()).rfind(is_closed) {
            _ if !self.of(place).0 => u32::MAX,
            depth => depth.map_or(0, |it| it as u32 + 1),
        }
    }
}

struct Seen(File, u32);

impl Object for Seen {
    fn is_implied(&self) -> bool {
        false
    }

    fn is_given_to(&self, _: ScId) -> bool {
        false
    }

    fn creator(&self) -> Creator {
        self.0.creator
    }

    fn adopt(&self, _: ScId) -> bool {
        false
    }

    fn closed_levels(&self) -> u32 {
        self.1
    }
}

/// Why the model allows or denies an access; `None` if the language leaves that open.
fn expected(
    policy: &Policy,
    modes: &Modes,
    zone: ScId,
    access: Access,
    place: &Place,
) -> Option<(bool, &'static str)> {
    let (machine, file) = (&modes.machine, &modes.machine.files[place]);
    let confined = policy.answer(
        zone,
        Access::Read,
        (place, file),
        &policy.covers(machine, place),
    )?;
    let reads = match confined.cause {
        _ if confined.mode != Open => return Some((false, "as if confined")),
        _ if !policy.mode_of(zone).is_strict() => return Some((true, "not strict")),
        Cause::Granted => "granted",
        _ if modes.is_public(place) => "public",
        Cause::Shared if file.creator == Creator::Zone(zone) => "own",
        _ => return Some((false, "unlisted")),
    };
    let is_writable = machine.paths(place).iter().any(|path| {
        let mut rules = policy
            .rules
            .iter()
            .filter(|it| path.names.starts_with(&it.path));
        // What is mounted below a shared place is not shared.
        let is_shared = path.names.starts_with(&["tmp"]) && path.names.len() - path.inside <= 1;
        is_shared
            || path.names.starts_with(&["var", "lib", "docker"])
            || rules.any(|it| it.role != "read" && policy.mode_of(it.zone) != Open)
    });
    Some(match access {
        Access::Read => (true, reads),
        _ if is_writable => (false, "writable"),
        _ => (true, "unwritten"),
    })
}

#[test]
fn every_decision_is_that_of_the_model() {
    let (mut seen, mut hidden_mounts) = (BTreeMap::new(), 0);
    for seed in 0..SEEDS {
        let random = &mut Random::new(seed);
        let machine = any_machine(random, DIRECTORIES);
        let mut bits = BTreeMap::new();
        for file in machine.files.values() {
            bits.insert(file.inode, (random.below(5) != 0, random.below(6) != 0));
        }
        // No machine works with a closed root directory.
        bits.insert(machine.files[&machine.mounts[0].root].inode, (true, true));
        let policy = Policy {
            mode: Strict,
            modes: ZONES
                .map(|_| random.pick(&[None, None, None, Some(StrictAudit), Some(Confined)])),
            ..any_policy(random, &machine)
        };
        let (modes, (attributes, zones)) = (Modes { machine, bits }, policy.source());
        let (tree, table, mut found) = (
            tree(&compile(&attributes, &zones)),
            modes.machine.mountinfo(),
            Vec::new(),
        );
        let is_searchable = |path: &PathBuf| modes.is_searchable(path.as_bytes());
        let Ok(()) = tree.find_hidden_mounts(
            table.as_bytes(),
            &mut { PathBuf::ROOT },
            is_searchable,
            |record| {
                record.write(|bytes| {
                    found.extend_from_slice(bytes);
                    Ok::<_, Infallible>(())
                })
            },
        );
        hidden_mounts += records(&found).count();
        let places = Places::of(&tree, table.as_bytes(), records(&found)).unwrap();
        for (place, file) in &modes.machine.files {
            let ((device, words), object) =
                (position(place), Seen(*file, modes.closed_levels(place)));
            let at = places.at(&tree, device, words.as_slice());
            for (zone, access) in ZONES
                .into_iter()
                .flat_map(|it| [(it, Access::Read), (it, Access::Execute)])
            {
                let Some((is_allowed, why)) = expected(&policy, &modes, zone, access, place) else {
                    continue;
                };
                let request = Request::new(zone, access, NOW);
                let decision = tree.decide(&request, &at, &object).decision;
                let is_only_logged = !policy.is_enforcing
                    || (policy.mode_of(zone) == StrictAudit && why != "as if confined");
                let case =
                    || format!("seed {seed}: {zone:?} {access:?} {place:?}: {why}\n{zones}{table}");
                assert_eq!(
                    (decision.permit, decision.audit),
                    (is_allowed || is_only_logged, !is_allowed),
                    "{}",
                    case()
                );
                let fast = at.allows(request, &object);
                assert!(
                    fast.is_none_or(|rule| is_allowed && rule == decision.rule),
                    "the fast path differs: {}",
                    case()
                );
                *seen.entry(why).or_insert(0) += 1;
            }
        }
    }
    assert!(
        seen.len() == 8 && seen.values().all(|it| *it >= 50),
        "{seen:?}"
    );
    assert!(hidden_mounts >= 10, "{hidden_mounts}");
}

/// The image of a strict policy in which [`WEB`] and [`DB`] have these elements.
fn strict(web: &str, db: &str) -> Vec<u8> {
    compile(
        "mode=\"enforcing\" files=\"strict\"",
        &(zone(WEB, "", web) + &zone(DB, "", db)),
    )
}

#[test]
fn execute_adds_reading_and_running_and_takes_nothing_away() {
    let web = r#"<files write="/srv/web" execute="/srv/web/bin /srv/db/app /var"/><files execute="/srv/web/new" stage="audit"/>"#;
    let tree = tree(&strict(web, r#"<files private="/srv/db"/>"#));
    let reasons = |path: &str| {
        [Access::Read, Access::Write, Access::Execute].map(|access| {
            let at = tree.locate(path.as_bytes());
            tree.decide(&Request::new(WEB, access, NOW), &at, &NewFile)
                .decision
                .reason
        })
    };
    let (yes, no, private) = (Reason::None, Reason::NoPermission, Reason::DeniedByRule);
    assert_eq!(reasons("/srv/web/upload"), [yes, yes, no]);
    assert_eq!(reasons("/srv/web/bin/tool"), [yes, yes, yes]);
    assert_eq!(
        reasons("/srv/web/new/tool"),
        [yes, yes, Reason::StagedGrant]
    );
    assert_eq!(reasons("/srv/db/app/tool"), [yes, private, yes]);
    assert_eq!(reasons("/srv/db/table"), [private; 3]);
    assert_eq!(
        reasons("/var/tmp/dropped"),
        [yes, yes, no],
        "a shared place must be named"
    );
}

#[test]
fn execute_on_a_shared_place_covers_only_the_zones_own_files() {
    let tree = tree(&strict(r#"<files execute="/tmp"/>"#, ""));
    for (creator, expected) in [(WEB, true), (DB, false), (ScId::DEFAULT, false)] {
        let file = File {
            inode: 0,
            is_directory: false,
            creator: Creator::Zone(creator),
        };
        for access in [Access::Read, Access::Execute] {
            let result = tree.decide(
                &Request::new(WEB, access, NOW),
                &tree.locate(b"/tmp/a.so"),
                &Seen(file, 0),
            );
            assert_eq!(result.decision.permit, expected, "{creator:?} {access:?}");
        }
    }
}

#[test]
fn the_version_of_an_image_says_whether_it_has_a_strict_zone() {
    let confined = super::confined(r#"read="/a""#, r#"read="/b""#);
    for (mut image, version) in [(strict("", ""), 11), (confined, 10)] {
        // Version 12 has the same layout.
        image[7] = version;
        assert!(Image::validate(&image).is_ok());
        image[7] ^= 10 ^ 11;
        let error = Image::validate(&image).err().map(|it| it.expected);
        assert_eq!(
            error,
            Some("version 11 exactly if a file entry or a rule for SCTP needs it")
        );
    }
}
