// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Decides which path each denied access to a file gets, and whether that is dangerous.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, HashMap},
};

use dsi_engine::{
    Heap, Reason, ScId,
    files::{AREAS, Access, Area, Closure, Tree},
    image::FileRole,
};
use dsp_schema::{
    analysis::{Compiled, SHARED_BY_ACCOUNTS},
    policy::{FilePath, Hazard, Owners},
};

use super::{
    access::FileAccess,
    claimed::Claimed,
    code::Running,
    directories::{area, depth, file_name, is_shared, move_advice},
    idioms::IDIOMS,
    machine::Machine,
    places::{Change, Need, Places, lasting},
    varying::{is_made_from, is_temporary},
};
use crate::event::{
    denial::Denial,
    file::{OTHER_OWNER, closure},
};

const STORAGE: &str = "it is in a container engine's storage, which holds the data of other zones";
const FOREIGN: &str =
    "another zone has created it; if the zones share it, prefer a directory that both list";
const OWN_SOURCE: &str = "the zone can change the application's source there";
const ALL_IPC: &str = "it opens the shared memory and System V objects of all zones";
pub(super) const OWN_CODE: &str =
    "the zone can write there, so an attacker who controls it can run any program in it";
pub(super) const OTHERS_CODE: &str =
    "another zone can write there, and so choose what this zone runs";

/// What a proposed path is for, and what the administrator has to know about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Plain,
    /// It keeps code read-only and running, below a path that becomes writable.
    Protects,
    /// It weakens the zone, but opens nothing of others.
    Caution(&'static str),
    /// It lets a zone leave, or read what belongs to others.
    Danger(&'static str),
}

impl Kind {
    pub(crate) const fn warning(self) -> Option<&'static str> {
        match self {
            Self::Caution(it) | Self::Danger(it) => Some(it),
            Self::Plain | Self::Protects => None,
        }
    }

    pub(crate) const fn is_dangerous(self) -> bool {
        matches!(self, Self::Danger(_))
    }
}

/// A path for a zone's `<files>`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Grant {
    pub(crate) zone: ScId,
    pub(crate) kind: Kind,
    pub(crate) role: FileRole,
    pub(crate) path: FilePath,
}

/// What some accesses need. They are given by their positions.
#[derive(Default)]
pub(crate) struct Plan {
    /// The paths, each with the accesses that cause it.
    pub(crate) grants: BTreeMap<Grant, Vec<usize>>,
    /// The accesses that get no path, and why.
    pub(crate) left_out: Vec<(usize, String)>,
    /// What may stop working, and how to decide.
    pub(crate) notes: BTreeSet<String>,
    /// The new writable paths that the machine lacks, so that they could not be searched for programs.
    pub(crate) unsearched: BTreeSet<FilePath>,
}

/// A policy, arranged for proposals.
pub(crate) struct Proposer<'p> {
    pub(super) policy: &'p Compiled,
    pub(super) tree: Tree<Heap>,
    owners: Owners<'p>,
    /// The zones that list each path, and its role for them.
    pub(super) listed: BTreeMap<FilePath, Vec<(ScId, FileRole)>>,
    claimed: Claimed,
    /// The zones that have a private path.
    with_private: BTreeSet<ScId>,
    /// The paths of the `<program>` elements, with their zones.
    pub(super) programs: Vec<(ScId, &'p FilePath)>,
}

impl<'p> Proposer<'p> {
    /// `None` if memory is short.
    pub(crate) fn new(policy: &'p Compiled) -> Option<Self> {
        let mut listed: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut claimed = Claimed::default();
        let mut with_private = BTreeSet::new();
        for (_, zone, it) in policy.model().paths() {
            claimed.insert(zone, &it.path);
            with_private.extend(it.role.closes().then_some(zone));
            listed
                .entry(it.path.clone())
                .or_default()
                .push((zone, it.role));
        }
        let programs = policy.model().program_paths();
        Some(Self {
            policy,
            tree: Tree::new(&policy.policy())?,
            owners: Owners::of(policy.model()),
            listed,
            claimed,
            with_private,
            programs: programs
                .map(|(_, zone, listed)| (zone, &listed.path))
                .collect(),
        })
    }

    /// The zone whose rules decide an access.
    pub(crate) fn zone_of(&self, access: &FileAccess) -> ScId {
        self.tree.accounts().class_of(access.request.zone)
    }

    /// The listed paths at or above a path, the closest first.
    pub(super) fn covering(
        &self,
        path: &FilePath,
    ) -> impl Iterator<Item = (ScId, FileRole, &FilePath)> + use<'_, 'p> {
        let listed = path
            .ancestors()
            .filter_map(|it| self.listed.get_key_value(&it));
        listed.flat_map(|(path, roles)| roles.iter().map(move |(zone, role)| (*zone, *role, path)))
    }

    /// The path that decides whether a zone may read or write a file.
    fn closest(&self, zone: ScId, path: &FilePath) -> Option<(FileRole, &FilePath)> {
        let own = self
            .covering(path)
            .filter(|it| it.0 == zone && it.1 != FileRole::Execute);
        own.min_by_key(|it| (usize::MAX - depth(it.2), it.1))
            .map(|it| (it.1, it.2))
    }

    /// Whether the access of an event needs a rule. The error says why none is proposed.
    pub(crate) fn needs_rule(
        &self,
        access: &FileAccess,
        event: &Denial,
    ) -> Result<bool, &'static str> {
        let (zone, path) = (self.zone_of(access), &access.path);
        let is_closed = event.cause() == Some(Reason::DeniedByRule);
        let is_in_own = self.policy.is_of_accounts(zone)
            && self.tree.is_in_own_path(&self.tree.locate(path.as_bytes()));
        if is_in_own && is_closed {
            return Err(OTHER_OWNER);
        }
        let is_unlisted = self.covering(path).next().is_none();
        // The module follows root's links in listed paths, which the policy does not show.
        let owner_has_private = || {
            let owner = self.tree.accounts().class_of(ScId(event.tscid));
            owner == ScId::MANAGEMENT || self.with_private.contains(&owner)
        };
        if is_closed && is_unlisted && area(path).is_none() && owner_has_private() {
            return Err(
                "it was private to another zone, probably through a symbolic link; if the zones share it, list it by hand",
            );
        }
        if access.is_allowed(&self.tree) {
            return match closure(event) == Closure::File && is_unlisted {
                true => Err(
                    "it is an active swap file, with the memory of every zone; exclude it from the program's work",
                ),
                false => Ok(false),
            };
        }
        let own = self.closest(zone, path).map(|it| it.0);
        let writes_above = || {
            self.covering(path)
                .any(|it| it.0 == zone && it.1.grants_write())
        };
        Err(match access.request.access {
            _ if access.is_foreign => return Ok(true),
            // Only `execute` keeps each account to its own files.
            Access::Execute if !is_in_own || own == Some(FileRole::Own) => return Ok(true),
            _ if area(path) == Some(Area::Shared) => {
                "a shared place keeps each zone to the files that it has created; remove a leftover file, move the file to a directory of the service, or list it for each zone that shares it"
            }
            _ if is_shared(path) => {
                "the whole system shares this directory; configure the service to use one of its own"
            }
            _ if is_in_own => "it is below an own path, and a rule would open it to all accounts",
            Access::Write
                if own == Some(FileRole::Read) && writes_above() && !is_optional(path) =>
            {
                "the zone's own rule makes it read-only"
            }
            _ => return Ok(true),
        })
    }

    /// Why it is dangerous to give a zone a path.
    fn danger(&self, zone: ScId, path: &FilePath, role: FileRole) -> Option<&'static str> {
        let is_shared = role == FileRole::Write && self.policy.is_of_accounts(zone);
        (self.owners.hazard(zone, path, role).map(Hazard::reason))
            .or((area(path) == Some(Area::Engine)).then_some(STORAGE))
            .or(is_shared.then_some(SHARED_BY_ACCOUNTS))
    }

    /// Plans the paths for accesses that [need a rule](Self::needs_rule).
    pub(crate) fn plan(
        &self,
        accesses: &[FileAccess],
        running: &Running,
        machine: &Machine<'_>,
    ) -> Plan {
        let programs = running.with(self, accesses);
        let mut planner = Planner {
            proposer: self,
            accesses,
            places: Places::new(machine, programs.keys(), accesses.iter().map(|it| &it.path)),
            programs,
            written: Claimed::default(),
            renamed: HashMap::new(),
            linked: HashMap::new(),
            contested: RefCell::default(),
            plan: Plan::default(),
        };
        let is_write = |it: &FileAccess| it.request.access == Access::Write;
        for access in accesses
            .iter()
            .filter(|it| is_write(it) && !is_optional(&it.path))
        {
            planner.written.insert(self.zone_of(access), &access.path);
            if let (Change::Rename, Some(parent)) = (access.usage.change, access.path.parent()) {
                let names = planner.renamed.entry(parent).or_default();
                names.extend((names.len() < MAX_RENAMED).then(|| file_name(&access.path)));
            }
        }
        // Each name of a hard link has an event, and one listed path must hold both.
        let links = (0..accesses.len()).filter(|it| accesses[*it].usage.change == Change::HardLink);
        for pair in Vec::from_iter(links).windows(2) {
            let [one, other] = [&accesses[pair[0]], &accesses[pair[1]]];
            let common = one
                .path
                .ancestors()
                .skip(1)
                .find(|it| other.path.is_within(it));
            if let Some(common) =
                common.filter(|it| one.usage.pid == other.usage.pid && !is_shared(it))
            {
                planner.linked.entry(pair[0]).or_insert(common);
            }
        }
        for number in 0..accesses.len() {
            planner.take(number);
        }
        planner.merge(|_| true);
        planner.keep_code_running();
        planner.merge(|it| it.role == FileRole::Execute);
        planner.note_varying_names();
        planner.plan
    }
}

/// The most renamed files of one directory from which temporary names are recognised.
const MAX_RENAMED: usize = 64;

/// Whether programs work without writing a file.
fn is_optional(path: &FilePath) -> bool {
    IDIOMS.optional.on(path).next().is_some()
}

/// The state of [`Proposer::plan`].
pub(super) struct Planner<'a> {
    pub(super) proposer: &'a Proposer<'a>,
    pub(super) accesses: &'a [FileAccess],
    pub(super) places: Places<'a>,
    /// The zones that are known to run each program.
    pub(super) programs: BTreeMap<FilePath, BTreeSet<ScId>>,
    /// The paths that zones were seen to write.
    written: Claimed,
    /// The names of the files that were renamed in each directory.
    renamed: HashMap<FilePath, Vec<String>>,
    /// For an access that makes a hard link, the directory that holds both names.
    linked: HashMap<usize, FilePath>,
    /// The results of [`Self::is_contested`].
    contested: RefCell<HashMap<(ScId, FilePath, bool), bool>>,
    pub(super) plan: Plan,
}

impl Planner<'_> {
    fn take(&mut self, number: usize) {
        let access = &self.accesses[number];
        match self.grant(access, self.linked.get(&number)) {
            Ok(grant) => {
                let is_file = grant.role == FileRole::Write && grant.path == access.path;
                for path in IDIOMS.companions_of(&access.path).filter(|_| is_file) {
                    self.plan
                        .grants
                        .entry(Grant {
                            path,
                            ..grant.clone()
                        })
                        .or_default();
                }
                self.plan.grants.entry(grant).or_default().push(number);
            }
            Err(why) => self.plan.left_out.push((number, why)),
        }
    }

    /// The path for one access, or why it gets none.
    fn grant(&self, access: &FileAccess, linked: Option<&FilePath>) -> Result<Grant, String> {
        let (proposer, path) = (self.proposer, &access.path);
        let zone = proposer.zone_of(access);
        let name = proposer.policy.names().spell_context(zone.0);
        let role = match access.request.access {
            Access::Write => FileRole::Write,
            Access::Execute if let Some(grant) = self.execution(zone, path) => return Ok(grant),
            // A zone may execute whatever it may read, unless a confined zone can write it.
            _ => FileRole::Read,
        };
        let made = |danger: Option<&'static str>, path: &FilePath| Grant {
            zone,
            kind: danger.map_or(Kind::Plain, Kind::Danger),
            role,
            path: path.clone(),
        };
        if access.is_foreign {
            return Ok(made(
                Some(if is_shared(path) { ALL_IPC } else { FOREIGN }),
                path,
            ));
        }
        if role == FileRole::Write && is_optional(path) {
            return Err(
                "Python works without this cache, and the rule would make its code writable"
                    .to_owned(),
            );
        }
        let (mut usage, file) = (access.usage, file_name(path));
        let renamed = path.parent().and_then(|it| self.renamed.get(&it));
        usage.is_temporary = usage.change != Change::None
            && (is_temporary(&file, usage.pid)
                || renamed.is_some_and(|all| all.iter().any(|it| is_made_from(&file, it))));
        let mut candidates = match role {
            FileRole::Write => self.places.written(path, usage),
            _ if proposer.tree.is_strict(zone) || IDIOMS.whole(path).is_some() => {
                self.places.read(path, &name, usage.pid)
            }
            _ => Vec::new(),
        };
        let is_wider = |it: &&FilePath| {
            candidates
                .first()
                .is_none_or(|widest| widest.0.is_within(it))
        };
        if let Some(common) = linked.filter(is_wider) {
            candidates.insert(0, (common.clone(), Need::Numbered));
        }
        let danger = proposer.danger(zone, path, role);
        let own = proposer.closest(zone, path);
        let is_usable = |(directory, need): &&(FilePath, Need)| {
            let wider = proposer.danger(zone, directory, role);
            // The longest path decides, so a shorter one than the zone has would change nothing.
            own.is_none_or(|(_, own)| directory.is_within(own))
                && wider == danger
                && area(directory) == area(path)
                && match need {
                    Need::Lasting => true,
                    Need::Numbered => !self.is_contested(zone, directory, true),
                    Need::Likely => {
                        danger.is_none()
                            && !self.is_contested(zone, directory, false)
                            && !self.is_anothers(access, directory)
                    }
                }
        };
        match (candidates.iter().find(is_usable), path.parent()) {
            (Some((directory, _)), _) if role == FileRole::Write && danger.is_none() && self.places.is_application(directory) => {
                Ok(Grant { kind: Kind::Caution(OWN_SOURCE), ..made(None, directory) })
            }
            (Some((directory, _)), _) => Ok(made(danger, directory)),
            (None, _) if usage.change == Change::SymbolicLink => Err(
                "a zone may make a symbolic link only in a directory that it writes; make the link from default, or move it to a directory of the service".to_owned(),
            ),
            (None, Some(parent)) if usage.is_temporary && is_shared(&parent) => {
                Err(move_advice(&parent, &name))
            }
            _ => Ok(made(danger, path)),
        }
    }

    /// The path under `execute` for a program that a confined zone can write; `None` if none can.
    fn execution(&self, zone: ScId, program: &FilePath) -> Option<Grant> {
        let proposer = self.proposer;
        let (writers, place) = proposer
            .tree
            .exposure(&proposer.tree.locate(program.as_bytes()));
        let writable = proposer.covering(program).find(|it| it.1.grants_write());
        let (kind, path) = match writable {
            // No rule should name the directory of one account, and `execute` keeps each to its own files.
            Some((class, FileRole::Own, path)) if class == zone => {
                (Kind::Caution(OWN_CODE), path.clone())
            }
            Some((.., path)) if !writers.is_empty() => {
                let path = self.places.executed(program, path);
                let danger = proposer.danger(zone, &path, FileRole::Execute);
                let danger = danger.or((writers.only() != Some(zone)).then_some(OTHERS_CODE));
                (danger.map_or(Kind::Caution(OWN_CODE), Kind::Danger), path)
            }
            // The names of a zone's own files in these places vary, and `execute` on the place covers only its own.
            _ => {
                let (top, _) = AREAS
                    .iter()
                    .find(|it| place.is_some() && program.is_within(it.0))?;
                (Kind::Caution(OWN_CODE), FilePath::parse(top).ok()?)
            }
        };
        Some(Grant {
            zone,
            kind,
            role: FileRole::Execute,
            path,
        })
    }

    /// Whether a directory holds files of another zone. With `by_entries`, it may hold those in entries that this zone
    /// uses too.
    fn is_contested(&self, zone: ScId, directory: &FilePath, by_entries: bool) -> bool {
        let mut known = self.contested.borrow_mut();
        *known
            .entry((zone, directory.clone(), by_entries))
            .or_insert_with(|| {
                let claimed = [&self.proposer.claimed, &self.written];
                let mut inside = claimed
                    .iter()
                    .flat_map(|paths| paths.of_others(zone, directory));
                if !by_entries {
                    let mut above = self.proposer.covering(directory);
                    return inside.next().is_some()
                        || above.any(|it| it.0 != zone && it.1.grants_write());
                }
                let entry = |path: &FilePath| {
                    path.ancestors()
                        .find(|it| it.parent().as_ref() == Some(directory))
                };
                let is_used = |entry: &FilePath| claimed.iter().any(|paths| paths.has(zone, entry));
                let is_others = |path: &FilePath| entry(path).is_some_and(|it| !is_used(&it));
                inside.any(is_others)
            })
    }

    /// Whether a directory belongs to another user than the process's, and neither is root.
    fn is_anothers(&self, access: &FileAccess, directory: &FilePath) -> bool {
        let is_above = access
            .path
            .parent()
            .is_some_and(|it| depth(directory) < depth(&it));
        let users = access.user.zip(self.places.machine.owner(directory));
        is_above && users.is_some_and(|(user, owner)| user != owner && user != 0 && owner != 0)
    }

    /// Merges each path that `may_merge` into one above it that gives as much. A path for reading must not lie within one for writing,
    /// because it would make that part read-only.
    fn merge(&mut self, may_merge: fn(&Grant) -> bool) {
        let grants = std::mem::take(&mut self.plan.grants);
        let mut at: HashMap<(ScId, &FilePath), Vec<&Grant>> = HashMap::new();
        for grant in grants.keys() {
            at.entry((grant.zone, &grant.path)).or_default().push(grant);
        }
        for (grant, numbers) in &grants {
            let own = self
                .proposer
                .closest(grant.zone, &grant.path)
                .filter(|_| grant.role != FileRole::Execute);
            let above = grant
                .path
                .ancestors()
                .filter(|it| own.is_none_or(|(_, own)| it.is_within(own)));
            let above = Vec::from_iter(above);
            let mut above = above
                .iter()
                .rev()
                .filter_map(|it| at.get(&(grant.zone, it)))
                .flatten();
            let merged = above.find_map(|it| match (it.role, grant.role) {
                _ if !may_merge(grant) => None,
                (FileRole::Write, _)
                    if grant.role != FileRole::Execute
                        && grant.kind == Kind::Plain
                        && matches!(it.kind, Kind::Caution(_)) =>
                {
                    Some((*it).clone())
                }
                (FileRole::Write, FileRole::Read)
                    if grant.kind == Kind::Plain && it.kind != Kind::Plain =>
                {
                    let is_harmless = self
                        .proposer
                        .danger(it.zone, &it.path, FileRole::Read)
                        .is_none();
                    Some(match is_harmless {
                        true => Grant {
                            path: it.path.clone(),
                            ..grant.clone()
                        },
                        false => (*it).clone(),
                    })
                }
                (FileRole::Write, FileRole::Read) if it.kind == grant.kind => Some((*it).clone()),
                (wider, role) => {
                    (wider == role && it.kind == grant.kind && *it != grant).then(|| (*it).clone())
                }
            });
            self.plan
                .grants
                .entry(merged.unwrap_or_else(|| grant.clone()))
                .or_default()
                .extend(numbers);
        }
    }

    fn note_varying_names(&mut self) {
        let names = self.proposer.policy.names();
        let changing = self
            .plan
            .grants
            .keys()
            .filter(|it| it.kind != Kind::Protects && lasting(&it.path, 0).next().is_some());
        self.plan.notes.extend(changing.map(|Grant { zone, path, .. }| {
            format!(
                "{}: a name in {path} looks as if it changes, but the directory above it holds the files of others; if \
                 it does change, move the files to a directory of the service",
                names.spell_context(zone.0)
            )
        }));
    }
}
