// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! From the paths that services and containers use to one `<files>` for each zone.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use dsi_engine::{
    Mode, ScId,
    files::{Area, FileMode},
    image::FileRole,
    text::escape_unprintable,
};
use dsp_schema::{
    analysis::{FileAddition, zone_names},
    policy::{FilePath, ListedPath, Policy, Rule},
};

use super::{
    error::InferError,
    existing::Existing,
    in_use,
    installed::Installed,
    links::{self, Link},
    packages::Packages,
    ports::{Listeners, template},
    propose::Proposal,
    reads,
    recipe_rules::SharedPath,
    root::Root,
    units::{self, Service},
};
use crate::{
    file_scan::FileScan,
    paths::directories::{area, file_name, is_shared, move_advice},
    paths::{machine::Machine, places::Places},
};

/// What a service or a container is known to use.
#[derive(Debug, Default)]
pub struct Needs {
    /// The paths that it writes, each with the role that it should have.
    pub paths: Vec<(FilePath, FileRole)>,
    /// The paths that it only reads or runs. They need a rule only in a strict zone.
    pub reads: Vec<(FilePath, FileRole)>,
    /// The shared directories in which it has bound a socket under a temporary name.
    pub replaces_in: BTreeSet<FilePath>,
    /// The symbolic links that lead out of its private paths, by their targets.
    pub links: BTreeMap<FilePath, Link>,
    /// What could not be examined.
    pub notes: Vec<String>,
}

impl Needs {
    /// Whether it uses something at, above or below a path.
    fn overlaps(&self, path: &FilePath) -> bool {
        let own = self.paths.iter().map(|(it, _)| it);
        own.chain(self.links.keys()).any(|it| overlap(it, path))
    }
}

/// Whether a path is at, above or below one that is used. A directory that the system shares is no service's.
fn overlap(used: &FilePath, path: &FilePath) -> bool {
    !is_shared(used) && (used.is_within(path) || path.is_within(used))
}

/// The file rules of a [`Proposal`].
#[derive(Debug, Default)]
pub struct FileProposal {
    /// What each zone gets.
    pub additions: Vec<FileAddition>,
    /// What was left out, and why.
    pub notes: BTreeSet<String>,
}

impl FileProposal {
    /// Turns the additions to zones that a document does not declare into notes. Returns the number of remaining rules.
    pub(super) fn keep_zones_of(&mut self, text: &str) -> usize {
        let declared = BTreeSet::from_iter(zone_names(text));
        for other in self
            .additions
            .extract_if(.., |it| !declared.contains(&it.zone))
        {
            self.notes.insert(format!(
                "{}: the main document has no <zone> for it; add {} to its <zone> in the included file, or in place \
                 of its <context>",
                other.zone,
                other.xml("")
            ));
        }
        self.additions.iter().filter(|it| it.has_paths()).count()
    }
}

/// The paths of the existing policy.
#[derive(Default)]
struct Listed<'p> {
    by_zone: HashMap<ScId, Vec<&'p ListedPath>>,
    by_path: HashMap<FilePath, Vec<(&'p Rule, ScId, &'p ListedPath)>>,
}

impl<'p> Listed<'p> {
    fn of(policy: Option<&'p Policy>) -> Self {
        let mut all = Self::default();
        for entry @ (_, zone, listed) in policy.into_iter().flat_map(Policy::paths) {
            all.by_zone.entry(zone).or_default().push(listed);
            all.by_path
                .entry(listed.path.clone())
                .or_default()
                .push(entry);
        }
        all
    }

    /// Those at or above a path, the closest first.
    fn covering(&self, path: &FilePath) -> impl Iterator<Item = &(&'p Rule, ScId, &'p ListedPath)> {
        path.ancestors()
            .filter_map(|above| self.by_path.get(&above))
            .flatten()
    }
}

/// What each service uses, by its unit.
pub(crate) fn of_services(
    root: &Root,
    packages: &Packages,
    services: &[&Service],
    listening: &BTreeMap<String, Listeners>,
    existing: Option<&Existing<'_>>,
) -> Result<BTreeMap<String, Needs>, InferError> {
    let (installed, processes) = (Installed::read(root, packages)?, in_use::processes(root));
    let mut known: BTreeSet<String> = units::enabled(root)?.into_iter().collect();
    known.extend(processes.iter().map(|(unit, _)| unit.clone()));
    let named = services
        .iter()
        .filter(|service| units::instance_of(&service.unit).is_some());
    known.extend(named.map(|service| service.unit.clone()));
    let homes = installed.users_homes();
    let (mut all, scan) = (BTreeMap::new(), FileScan::new(root.path()));
    let machine = Machine::new(&scan);
    for service in services {
        let is_selected = existing.is_some_and(|policy| policy.selects(service).is_some());
        if service.stays.is_some() && !is_selected {
            continue;
        }
        let is_own = |unit: &str| unit == service.unit || template(unit) == service.unit;
        let instances = known.iter().filter(|unit| is_own(unit));
        let instances = instances.filter_map(|unit| unit.strip_suffix(".service")?.split_once('@'));
        let instances: Vec<&str> = instances.map(|(_, instance)| instance).collect();
        let mut needs = Needs {
            paths: installed.paths(service, &instances)?,
            ..Needs::default()
        };
        let running = processes.iter().filter(|(unit, _)| is_own(unit));
        let code = Vec::from_iter(running.clone().flat_map(|(_, it)| in_use::code(root, it)));
        let program = in_use::file_path(&service.program);
        let places = Places::new(&machine, code.iter().chain(&program), std::iter::empty());
        let mut used: Vec<FilePath> = running
            .flat_map(|(_, it)| in_use::open_for_writing(root, it, service))
            .collect();
        // systemd binds the sockets of socket units.
        let bound = listening.get(&service.unit).into_iter();
        for socket in bound.flat_map(|it| it.unix.difference(&service.listeners.unix)) {
            let directory = socket.strip_suffix("/*");
            match in_use::on_host(root, directory.unwrap_or(socket).as_ref(), service) {
                Some(path) if is_shared(&path) => drop(needs.replaces_in.insert(path)),
                path => used.extend(path),
            }
        }
        needs.paths.extend(
            used.into_iter()
                .flat_map(|path| installed.widened(service, path, &places)),
        );
        if let Some(found) = &service.recipe {
            // The recipe lists what the service needs of a shared directory, such as chrony's `ReadWritePaths=/run`.
            needs.paths.retain(|(path, _)| !is_shared(path));
            let paths = found.paths(found.recipe.name, &homes).into_iter();
            let (written, read): (Vec<_>, _) = paths.partition(|(_, role)| role.grants_write());
            needs.paths.extend(written);
            needs.reads = read;
        }
        // An instance must not take the directories that it shares with the template's other instances.
        if let Some(instance) = units::instance_of(&service.unit) {
            for (path, role) in &mut needs.paths {
                if *role == FileRole::Private && !file_name(path).contains(instance) {
                    *role = FileRole::Write;
                }
            }
        }
        reads::find(
            (root, &scan, &places),
            &installed,
            service,
            code,
            &mut needs,
        );
        links::find(&scan, &installed, service, &mut needs);
        all.insert(service.unit.clone(), needs);
    }
    Ok(all)
}

/// Proposes the file rules. `needs` is by unit, or by a container's ID. `mode` is that of new zones, unless the
/// existing policy confines them already.
pub(crate) fn propose(
    proposal: &Proposal,
    needs: &BTreeMap<String, Needs>,
    shared: &[SharedPath],
    existing: Option<&Existing<'_>>,
    mode: FileMode,
) -> FileProposal {
    let policy = existing.map(|it| it.compiled().model());
    let listed = &Listed::of(policy);
    // A policy without the attribute is strict.
    let inherited = policy
        .and_then(|it| it.file_mode.or(mode.is_strict().then_some(mode)))
        .filter(|it| *it >= FileMode::Confined);
    let mode_of = |zone| policy.map_or(FileMode::Open, |it| it.file_mode_of(zone));
    let mut zones: BTreeMap<&str, FileAddition> = BTreeMap::new();
    let (mut wanted, mut notes) = (BTreeSet::new(), BTreeSet::new());
    let mut read = BTreeSet::new();
    for zone in proposal.zones.iter().filter(|it| it.held_back.is_none()) {
        let (scid, name) = (ScId(zone.scid), zone.name.as_str());
        let members = zone
            .units
            .iter()
            .chain(zone.containers.iter().map(|it| &it.id));
        let members: BTreeSet<&String> = members.collect();
        let own_mode = match zone.known {
            true if scid == ScId::DEFAULT => FileMode::Open,
            true => mode_of(scid),
            false => inherited.unwrap_or(mode),
        };
        // What the administrator has listed for a zone is not second-guessed, neither for writing nor for reading.
        let own = || listed.by_zone.get(&scid).into_iter().flatten();
        let is_enforced = policy.is_some_and(|policy| policy.mode == Mode::Enforcing)
            && matches!(own_mode, FileMode::Confined | FileMode::Strict);
        // A path that such a zone lacks may have been deleted on purpose.
        if zone.known
            && own_mode != FileMode::StrictAudit
            && (is_enforced || own().next().is_some())
        {
            let has_needs = |member: &&String| {
                needs
                    .get(*member)
                    .is_some_and(|needs| !needs.paths.is_empty())
            };
            if own().next().is_none() && members.iter().any(has_needs) {
                notes.insert(format!(
                    "{name}: left out its paths, which the existing policy denies; with files=\"strict-audit\" on the zone, they are added"
                ));
            }
            continue;
        }
        if own_mode.is_strict() && own().all(|it| it.role.grants_write()) {
            let reads = members
                .iter()
                .filter_map(|it| needs.get(*it))
                .flat_map(|it| &it.reads);
            let is_new = |path: &FilePath, role| {
                role == FileRole::Execute || !own().any(|it| path.is_within(&it.path))
            };
            read.extend(
                reads
                    .filter(|(path, role)| is_new(path, *role))
                    .map(|(path, role)| (name, path, *role)),
            );
        }
        if own_mode == FileMode::Open || own().next().is_some() {
            continue;
        }
        let addition = zones.entry(name).or_insert_with(|| FileAddition::to(name));
        addition.confines = existing.is_some() && !zone.known && inherited.is_none();
        addition.is_strict = mode.is_strict();
        let is_others = |path| {
            let mut others = needs.iter().filter(|(it, _)| !members.contains(it));
            others.any(|(_, it)| it.overlaps(path))
                || (listed.by_zone.values().flatten())
                    .any(|other| other.role.grants_write() && overlap(&other.path, path))
        };
        for needs in members.iter().filter_map(|member| needs.get(*member)) {
            for (target, link) in &needs.links {
                let reason = obstacle(target, listed)
                    .or(link.obstacle.map(str::to_owned))
                    .or_else(|| is_others(target).then(|| "another service uses it".to_owned()));
                let link = &link.path;
                notes.insert(match reason {
                    Some(reason) => format!("{name}: left out {target}, which the link {link} leads to: {reason}"),
                    None => {
                        wanted.insert((target, FileRole::Private, false, name));
                        format!("{name}: listed {target}, which the link {link} leads to; check that it is the service's own")
                    }
                });
            }
            notes.extend(needs.notes.iter().map(|it| format!("{name}: {it}")));
            let paths = needs.paths.iter();
            wanted.extend(
                paths.map(|(path, role)| (path, *role, !name.starts_with(&file_name(path)), name)),
            );
            for directory in &needs.replaces_in {
                let advice = move_advice(directory, name);
                notes.insert(format!(
                    "{name}: it binds a socket under a temporary name in {directory}: {advice}"
                ));
            }
        }
    }
    for it in shared {
        let name = it.zone.as_str();
        if zones.contains_key(name) || (it.is_new && mode_of(it.scid) != FileMode::Open) {
            zones.entry(name).or_insert_with(|| FileAddition::to(name));
            wanted.insert((&it.path, FileRole::Write, true, name));
        }
    }
    // A directory comes before what is in it. It is private to the zone with its name, or else to the first one that
    // asks, and the others may write.
    let mut private: HashMap<&FilePath, &str> = HashMap::new();
    for (path, mut role, _, name) in wanted {
        if let Some(reason) = obstacle(path, listed) {
            notes.insert(format!("{name}: left out {path}: {reason}"));
            continue;
        }
        let is_taken = is_anothers(&private, path, name);
        // A new private path would take files from a zone that has a directory above them.
        let is_listed = listed.covering(path).any(|(.., above)| above.path != *path);
        match role {
            FileRole::Private if is_taken || is_listed => role = FileRole::Write,
            FileRole::Private => _ = private.insert(path, name),
            _ => {}
        }
        if let Some(addition) = zones.get_mut(name) {
            addition.add(path.clone(), role);
        }
    }
    let name_of = |zone: ScId| existing.map(|it| it.compiled().names().spell_context(zone.0));
    for (name, path, role) in read {
        let is_foreign = is_anothers(&private, path, name)
            || listed.covering(path).any(|(_, zone, above)| {
                above.role == FileRole::Private && name_of(*zone).as_deref() != Some(name)
            });
        match read_obstacle(path, role).or(is_foreign.then_some("it is private to another zone")) {
            Some(reason) => drop(notes.insert(format!("{name}: left out {path}: {reason}"))),
            None => zones
                .entry(name)
                .or_insert_with(|| FileAddition::to(name))
                .add(path.clone(), role),
        }
    }
    FileProposal {
        additions: zones
            .into_values()
            .filter(|it| it.confines || it.has_paths())
            .collect(),
        notes: notes.iter().map(|note| escape_unprintable(note)).collect(),
    }
}

/// Whether a path is at or below one that is private to another zone than `name`.
fn is_anothers(private: &HashMap<&FilePath, &str>, path: &FilePath, name: &str) -> bool {
    path.ancestors()
        .any(|above| private.get(&above).is_some_and(|owner| *owner != name))
}

/// Why a path is not proposed for reading or executing.
fn read_obstacle(path: &FilePath, role: FileRole) -> Option<&'static str> {
    // Every web server and its back ends read the sites there.
    let is_too_wide = role == FileRole::Read && is_shared(path) && path.as_bytes() != b"/var/www";
    path.hazard(role)
        .or(is_too_wide.then_some("the whole system shares it; list what the zone reads there"))
}

/// Why a path is not proposed for writing.
fn obstacle(path: &FilePath, listed: &Listed<'_>) -> Option<String> {
    // Mail servers create and lock the mailbox of any user.
    if is_shared(path) && path.as_bytes() != b"/var/mail" {
        return Some(
            "the whole system shares it; `dsictl policy learn` finds what the zone writes there"
                .to_owned(),
        );
    }
    if let Some(reason) = path.hazard(FileRole::Write) {
        return Some(format!("it is a way out: {reason}"));
    }
    if area(path) == Some(Area::Engine) {
        return Some("it is in a container engine's storage".to_owned());
    }
    let (rule, ..) = listed
        .covering(path)
        .find(|(.., above)| above.role == FileRole::Private)?;
    Some(format!(
        "the rule on line {} makes it private to another zone; list it under write if they share it",
        rule.line
    ))
}
