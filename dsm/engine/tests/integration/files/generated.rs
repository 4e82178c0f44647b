// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares the engine with the model, over generated policies, file systems, mounts and operations.

use super::machine::{below, join, names, text, File, Machine, Mount, Place};
use super::model::{Cause, Policy, Rule, NOW, ZONES};
use super::{compile, places, tree, Random};
use dsi_engine::files::FileMode::{Audit, Confined, Open};
use dsi_engine::files::{Access, Area, Creator, Object, Places, Request, Tree, Words};
use dsi_engine::{Decision, Heap, Reason, ScId};
use std::collections::{BTreeMap, BTreeSet};

const SEEDS: u64 = 200;
const STEPS: usize = 40;
/// The engine compares eight bytes at a time.
const NAMES: &[&str] = &[
    "a",
    "ab",
    "abcdefg",
    "abcdefgh",
    "abcdefghi",
    "abcdefghabcdefgh",
    "a b",
    "a\\040b",
    ".ssh",
    ".sshd",
];
const DIRECTORIES: &[&str] = &[
    "/etc/dsi",
    "/srv/a/a",
    "/srv/ab",
    "/home/a",
    "/tmp",
    "/var/lib/docker",
    "/var/lib/dsi-x",
];
const ACTORS: [ScId; 4] = [ScId::DEFAULT, ZONES[0], ZONES[1], ZONES[2]];

impl Object for File {
    fn is_implied(&self) -> bool {
        false
    }

    fn is_given_to(&self, _: ScId) -> bool {
        false
    }

    fn creator(&self) -> Creator {
        self.creator
    }

    fn adopt(&self, _: ScId) -> bool {
        false
    }
}

#[derive(Debug)]
enum Operation {
    Create(Place, bool),
    Rename(Place, Place),
    Link(Place, Place),
    Mount(Mount),
    Unmount(usize),
}

fn any_place(
    random: &mut Random,
    machine: &Machine,
    is_fit: impl Fn(&Place, &File) -> bool,
) -> Option<Place> {
    let fit = machine
        .files
        .iter()
        .filter(|(place, file)| is_fit(place, file));
    let places: Vec<&Place> = fit.map(|(place, _)| place).collect();
    (!places.is_empty()).then(|| random.pick(&places).clone())
}

/// A name that is not in use, at or below a directory.
fn new_name(random: &mut Random, machine: &Machine, top: &Place) -> Option<Place> {
    let directory = any_place(random, machine, |place, file| {
        file.is_directory && below(place, top).is_some()
    })?;
    Some(join(&directory, &[random.pick(NAMES)]))
        .filter(|it| it.1.len() < 8 && !machine.files.contains_key(it))
}

fn any_mount(random: &mut Random, machine: &Machine) -> Option<Mount> {
    let root = match random.below(3) {
        0 => (random.pick(&[2, 3]), Vec::new()),
        _ => any_place(random, machine, |_, file| file.is_directory)?,
    };
    let parent = random.below(machine.mounts.len());
    let point = any_place(random, machine, |place, file| {
        file.is_directory
            && below(place, &machine.mounts[parent].root).is_some_and(|rest| !rest.is_empty())
    })?;
    let on = Some((parent, point));
    Some(Mount { root, on })
}

fn any_operation(random: &mut Random, machine: &Machine) -> Option<Operation> {
    let file = any_place(random, machine, |place, _| !place.1.is_empty())?;
    // Most names stay close, where the same zone may write.
    let top = (file.0, file.1[..random.below(file.1.len())].to_vec());
    let name = new_name(random, machine, &top)?;
    Some(match random.below(10) {
        0 | 1 => Operation::Create(name, random.below(2) == 0),
        2 => Operation::Mount(any_mount(random, machine)?),
        3 => Operation::Unmount(random.below(machine.mounts.len())),
        4..=7 if !machine.files[&file].is_directory => Operation::Link(file, name),
        _ => Operation::Rename(file, name),
    })
}

/// The machine after an operation; `None` if it is impossible, or outside the model.
fn after(machine: &Machine, zone: ScId, operation: &Operation) -> Option<Machine> {
    let mut next = machine.clone();
    match operation {
        Operation::Create(name, is_directory) => {
            next.create(name, *is_directory, Creator::Zone(zone))
        }
        Operation::Rename(from, to) if below(to, from).is_some() => return None,
        Operation::Rename(from, to) => next.rename(from, to),
        Operation::Link(from, to) => next.files.extend([(to.clone(), machine.files[from])]),
        Operation::Mount(mount) => next.mounts.push(mount.clone()),
        Operation::Unmount(index) => next.unmount(*index)?,
    }
    // The engine looks for `.ssh` only within a mount.
    let is_modelled = |(index, mount): (usize, &Mount)| {
        !mount.root.1.contains(&".ssh")
            && next
                .point(index)
                .is_some_and(|it| it.len() < 10 && !it.contains(&".ssh"))
    };
    next.mounts
        .iter()
        .enumerate()
        .all(is_modelled)
        .then_some(next)
}

/// A machine that has the usual directories, and these.
pub fn any_machine(random: &mut Random, more: &[&'static str]) -> Machine {
    let mut machine = Machine::default();
    let root = (1, names(random.pick(&["/", "/", "/@root subvolume"])));
    for path in DIRECTORIES.iter().chain(more) {
        machine.create(&join(&root, &names(path)), true, Creator::Unknown);
    }
    machine.create(&join(&root, &names("/etc/shadow")), false, Creator::Unknown);
    for device in [2, 3] {
        machine.create(&(device, names("/a")), true, Creator::Unknown);
    }
    machine.mounts.push(Mount { root, on: None });
    for _ in 0..30 {
        let top = (random.pick(&[1, 1, 1, 2, 3]), Vec::new());
        if let Some(name) = new_name(random, &machine, &top) {
            machine.create(
                &name,
                random.below(2) == 0,
                Creator::Zone(random.pick(&ACTORS)),
            );
        }
    }
    for _ in 0..random.below(6) {
        let mount = any_mount(random, &machine).map(Operation::Mount);
        machine = mount
            .and_then(|it| after(&machine, ScId::DEFAULT, &it))
            .unwrap_or(machine);
    }
    machine
}

pub fn any_policy(random: &mut Random, machine: &Machine) -> Policy {
    let paths: Vec<_> = machine
        .files
        .keys()
        .flat_map(|it| machine.paths(it))
        .collect();
    let mut rules: Vec<Rule> = Vec::new();
    for _ in 0..random.below(16) {
        let mut path = paths[random.below(paths.len())].names.clone();
        match random.below(4) {
            // Rules above other rules.
            0 if !rules.is_empty() => {
                path = rules[random.below(rules.len())].path.clone();
                path.truncate(random.below(path.len() + 1));
            }
            1 => path.push(random.pick(NAMES)),
            _ => {}
        }
        let may_be_private = !matches!(path[..], [] | ["etc" | "usr" | "var"] | ["var", "lib"])
            && !rules
                .iter()
                .any(|it| it.role == "private" && it.path == path);
        rules.push(Rule {
            zone: random.pick(&ZONES),
            role: random.pick(
                &["read", "write", "private", "private"][..if may_be_private { 4 } else { 2 }],
            ),
            path,
            until: random.pick(&[None, None, None, None, Some(2030), Some(2040)]),
        });
    }
    Policy {
        is_enforcing: random.below(8) != 0,
        mode: random.pick(&[Open, Audit, Confined, Confined]),
        modes: ZONES.map(|_| random.pick(&[None, None, Some(Open), Some(Audit), Some(Confined)])),
        rules,
    }
}

/// The engine, called as the module calls it.
struct Module<'a> {
    tree: &'a Tree<Heap>,
    places: Places<Heap>,
}

pub fn position(place: &Place) -> (u32, Words) {
    (8 << 20 | place.0, Words::of(text(&place.1).as_bytes()))
}

impl<'a> Module<'a> {
    fn new(tree: &'a Tree<Heap>, table: &str) -> Self {
        let places = places(tree, table, b"");
        Self { tree, places }
    }

    fn decide(&self, zone: ScId, access: Access, place: &Place, file: &File) -> Decision {
        let (device, words) = position(place);
        let at = self.places.at(self.tree, device, words.as_slice());
        let request = Request::new(zone, access, NOW);
        let decision = self.tree.decide(&request, &at, file).decision;
        if let Some(rule) = at
            .allows(request, file)
            .filter(|_| zone.0 > ScId::DEFAULT.0)
        {
            let expected = Decision {
                rule,
                ..Decision::PERMIT
            };
            assert_eq!(decision, expected, "the fast path allows more");
        }
        decision
    }

    /// What the hooks for links and renames would log against an operation, if anything.
    fn obstacle(
        &self,
        machine: &Machine,
        zone: ScId,
        operation: &Operation,
    ) -> Option<&'static str> {
        let (Operation::Rename(from, to) | Operation::Link(from, to)) = operation else {
            return None;
        };
        let file = &machine.files[from];
        let directory = &machine.files[&(to.0, to.1[..to.1.len() - 1].to_vec())];
        let ends = [position(from), position(to)];
        let [old, new] = ends
            .each_ref()
            .map(|(device, words)| self.places.at(self.tree, *device, words.as_slice()));
        let is_denied = |place, file| !self.decide(zone, Access::Write, place, file).permit;
        let is_shared = |at| self.tree.depth_in(at, Area::Shared).is_some();
        match operation {
            _ if zone == ScId::DEFAULT => None,
            _ if is_denied(from, file) || is_denied(to, directory) => Some("write"),
            Operation::Link(..) => (!self.tree.may_link(zone, &old, &new)).then_some("link"),
            _ if file.is_directory && (old.is_guarded(zone) || new.is_guarded(zone)) => {
                Some("move")
            }
            _ => (self.tree.mode(zone) == Confined && is_shared(&old) != is_shared(&new))
                .then_some("crossing"),
        }
    }

    /// The inodes of which every name is private to another zone.
    fn closed(&self, machine: &Machine, zone: ScId) -> BTreeSet<usize> {
        let (closed, open): (Vec<_>, Vec<_>) = machine.files.iter().partition(|(place, file)| {
            self.decide(zone, Access::Read, place, file).reason == Reason::DeniedByRule
        });
        let inodes = closed.iter().map(|(_, file)| file.inode);
        inodes
            .filter(|inode| open.iter().all(|(_, file)| file.inode != *inode))
            .collect()
    }
}

struct Case {
    seed: u64,
    random: Random,
    machine: Machine,
    policy: Policy,
    tree: Tree<Heap>,
}

impl Case {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let machine = any_machine(&mut random, &[]);
        let policy = any_policy(&mut random, &machine);
        let (attributes, zones) = policy.source();
        let tree = tree(&compile(&attributes, &zones));
        Self {
            seed,
            random,
            machine,
            policy,
            tree,
        }
    }

    fn module(&self) -> Module<'_> {
        Module::new(&self.tree, &self.machine.mountinfo())
    }

    /// An operation, and the machine after it.
    fn propose(&mut self, zone: ScId) -> Option<(Operation, Machine)> {
        let operation = any_operation(&mut self.random, &self.machine)?;
        let next = after(&self.machine, zone, &operation)?;
        Some((operation, next))
    }

    fn describe(&self) -> String {
        let (attributes, zones) = self.policy.source();
        format!(
            "seed {}: {attributes}\n{zones}{}",
            self.seed,
            self.machine.mountinfo()
        )
    }
}

#[test]
fn every_decision_is_that_of_the_model() {
    let (mut seen, mut with_several_paths, mut left_open) = (BTreeMap::new(), 0, 0);
    for mut case in (0..SEEDS).map(Case::new) {
        for _ in 0..STEPS / 2 {
            let zone = case.random.pick(&ACTORS);
            let Some((_, next)) = case.propose(zone) else {
                continue;
            };
            case.machine = next;
            let module = case.module();
            for (place, file) in &case.machine.files {
                let covers = case.policy.covers(&case.machine, place);
                with_several_paths += usize::from(case.machine.paths(place).len() > 1);
                for (zone, access) in ACTORS
                    .into_iter()
                    .flat_map(|it| [(it, Access::Read), (it, Access::Write)])
                {
                    let Some(answer) = case.policy.answer(zone, access, (place, file), &covers)
                    else {
                        left_open += 1;
                        continue;
                    };
                    let found = module.decide(zone, access, place, file);
                    assert_eq!(
                        (found.permit, found.audit, found.reason),
                        case.policy.effect(&answer),
                        "{zone:?} {access:?} {place:?} {file:?}: {:?}\n{}",
                        answer.cause,
                        case.describe()
                    );
                    *seen.entry((answer.cause, answer.mode)).or_insert(0) += 1;
                }
            }
        }
    }
    let by_mode = [
        Cause::Unlisted,
        Cause::ReadOnly,
        Cause::Ssh,
        Cause::Secret,
        Cause::Shared,
    ];
    let by_mode = by_mode
        .into_iter()
        .flat_map(|it| [Open, Audit, Confined].map(|mode| (it, mode)));
    for outcome in by_mode.chain([
        (Cause::Exempt, Open),
        (Cause::Granted, Open),
        (Cause::Private, Confined),
    ]) {
        assert!(seen.get(&outcome) >= Some(&100), "{outcome:?}: {seen:?}");
    }
    assert!(with_several_paths > 1000, "{with_several_paths}");
    assert!(left_open * 50 < seen.values().sum::<usize>(), "{left_open}");
}

/// It holds after every step, and so after every sequence of a zone's steps.
#[test]
fn no_rename_or_link_opens_a_private_file() {
    let (mut seen, mut prevented) = (BTreeMap::new(), 0);
    for mut case in (0..SEEDS)
        .map(Case::new)
        .filter(|it| it.policy.is_enforcing)
    {
        for _ in 0..3 * STEPS {
            let zone = case.random.pick(&ZONES);
            let Some((operation, next)) = case.propose(zone) else {
                continue;
            };
            let kind = match &operation {
                // A known gap: the engine does not know which directories have mounts on them. A zone that may rename
                // one by a second path can move the mount out of a private path.
                Operation::Rename(from, _)
                    if case.machine.holds_mount_point(from)
                        && case.machine.paths(from).len() > 1 =>
                {
                    continue
                }
                Operation::Rename(..) => "rename",
                Operation::Link(..) => "link",
                _ => {
                    case.machine = next;
                    continue;
                }
            };
            let module = case.module();
            let obstacle = module.obstacle(&case.machine, zone, &operation);
            *seen.entry((kind, obstacle)).or_insert(0) += 1;
            if obstacle == Some("write") {
                continue;
            }
            let before = module.closed(&case.machine, zone);
            let opens =
                !before.is_subset(&Module::new(&case.tree, &next.mountinfo()).closed(&next, zone));
            // A link that only gets logged goes ahead.
            if obstacle.is_none()
                || (obstacle == Some("link") && case.policy.mode_of(zone) == Audit)
            {
                assert!(!opens, "{zone:?} {operation:?}\n{}", case.describe());
                case.machine = next;
            } else {
                prevented += usize::from(opens);
            }
        }
    }
    for (kind, own) in [("rename", "move"), ("link", "link")] {
        for obstacle in [None, Some("write"), Some(own)] {
            assert!(seen.get(&(kind, obstacle)) >= Some(&20), "{seen:?}");
        }
    }
    assert!(prevented >= 20, "{prevented}");
}

/// A zone's own mounts are not in PID 1's table at all. This shows that one which propagates there does no harm either.
#[test]
fn a_bind_mount_outside_all_listed_paths_changes_no_decision() {
    let cases = (0..SEEDS).map(Case::new);
    for mut case in cases.filter(|case| case.policy.rules.iter().all(|it| !it.path.is_empty())) {
        let root = any_place(&mut case.random, &case.machine, |_, _| true).unwrap();
        let on = Some((0, join(&case.machine.mounts[0].root, &["mnt", "sandbox"])));
        let mut bound = case.machine.clone();
        bound.mounts.push(Mount { root, on });
        let modules = [case.module(), Module::new(&case.tree, &bound.mountinfo())];
        for (place, file) in &case.machine.files {
            for (zone, access) in ZONES
                .into_iter()
                .flat_map(|it| [(it, Access::Read), (it, Access::Write)])
            {
                let [before, after] = modules
                    .each_ref()
                    .map(|it| it.decide(zone, access, place, file));
                assert_eq!(before, after, "{zone:?} {place:?}\n{}", case.describe());
            }
        }
    }
}
