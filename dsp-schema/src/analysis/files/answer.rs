// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Answers whether a zone may read, write or execute a path.

use crate::analysis::partition::Parts;
use crate::analysis::space::{PHASE, TIME};
use crate::analysis::{AccessRequest, Compiled, Operation, Outcome, Set, Space, Verdict, When};
use crate::policy::FilePath;
use dsi_engine::files::{
    Access, Area, Closure, Creator, FileMode, Listed, Object, Owner, Request, Tree, components,
    is_system,
};
use dsi_engine::image::FileRole;
use dsi_engine::{Condition, Heap, Moment, Phase, Reason, ScId};
use std::collections::{BTreeSet, HashMap};

/// The usual paths of what the module recognises by its device or file system, and lets every zone write.
const IMPLIED: &[&str] = &[
    "/dev/console",
    "/dev/full",
    "/dev/null",
    "/dev/ptmx",
    "/dev/pts",
    "/dev/random",
    "/dev/tty",
    "/dev/urandom",
    "/dev/zero",
    "/sys",
];

/// The directories in `/dev` that hold no devices.
const NOT_DEVICES: &[&str] = &["/dev/hugepages", "/dev/mqueue", "/dev/shm"];

/// Whose a file is. That matters only to accounts, below an `own` path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileOwner {
    /// The question leaves it open.
    Any,
    /// The account that accesses it. For a class, each account accesses its own file.
    Subject,
    /// Any other uid.
    Other,
    /// This uid. For a class, another account accesses the file.
    User(u32),
}

/// May a process of a zone, outside any container, read, write or execute the file at a path?
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileQuestion {
    /// The zone of the process.
    pub zone: ScId,
    /// What it does.
    pub access: Access,
    /// The file's real path.
    pub path: FilePath,
    /// Who has created the file, which matters in a shared place.
    pub creator: Creator,
    /// The uid that owns the file.
    pub owner: FileOwner,
    /// Whether the file is closed by its kind, as a device or a swap file is.
    pub closure: Closure,
    /// Whether it is known to be in an account's home directory. Only a node knows that.
    pub is_in_home: bool,
    /// Whether it is known that not every user may read it. Only a node knows that.
    pub is_restricted: bool,
    /// Whether it is executed as a library, to which the zone's `<program>` elements do not apply.
    pub is_library: bool,
}

impl FileQuestion {
    /// A question about a file that no other zone has created.
    pub const fn new(zone: ScId, access: Access, path: FilePath) -> Self {
        Self {
            zone,
            access,
            path,
            creator: Creator::Nobody,
            owner: FileOwner::Any,
            closure: Closure::None,
            is_in_home: false,
            is_restricted: false,
            is_library: false,
        }
    }
}

impl Object for FileQuestion {
    fn is_implied(&self) -> bool {
        IMPLIED.iter().any(|path| self.path.is_within(path))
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

    fn owner(&self, is_listed: bool) -> Owner {
        match self.owner {
            FileOwner::User(0) if is_listed && self.access == Access::Read => Owner::Everybody,
            FileOwner::User(user) => Owner::User(user),
            _ => Owner::Nobody,
        }
    }

    fn closure(&self) -> Closure {
        let is_in = |paths: &[&str]| paths.iter().any(|path| self.path.is_within(path));
        let is_device = self.path.as_bytes().starts_with(b"/dev/") && !is_in(NOT_DEVICES);
        match is_device && !is_in(IMPLIED) {
            true => Closure::Mount,
            false => self.closure,
        }
    }

    fn is_always_readable(&self) -> bool {
        self.is_implied() && self.path.is_within("/dev")
    }

    fn closed_levels(&self) -> u32 {
        if self.is_restricted { u32::MAX } else { 0 }
    }

    /// Assumes that the home directories are in the usual places: `/root`, `/home/NAME` and `/var/lib/NAME`.
    fn is_outside_accounts(&self) -> bool {
        let names: Vec<&[u8]> = components(self.path.as_bytes()).collect();
        let is_usual = matches!(
            names[..],
            [b"root", b".ssh", ..] | [b"home", _, b".ssh", ..] | [b"var", b"lib", _, b".ssh", ..]
        );
        !self.is_in_home && !is_usual
    }
}

/// What decides an access to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileCause {
    /// File rules do not apply to `default`.
    Exempt,
    /// A rule of the zone lists the path.
    Listed,
    /// The zone has `files="open"`.
    Open,
    /// A confined zone needs no rule for it.
    Implied,
    /// The path is in a shared place.
    SharedPlace,
    /// The path is private to another zone.
    Private,
    /// The path is below an `own` path, and the account's uid does not own the file.
    OtherOwner,
    /// The path is one of DSI's own.
    Dsi,
    /// The path is a secret of the machine.
    Secret,
    /// The path is in a container engine's storage.
    EngineStorage,
    /// The path leads through `.ssh`, and the zone's rule does not.
    Ssh,
    /// No rule lets the zone write the path.
    NotListed,
    /// The file is a device or a swap file, and no rule of the zone names it.
    Closed,
    /// The path is a system path, where a strict zone reads what every user may read.
    System,
    /// The zone is strict, and no rule lets it read the path.
    NotReadable,
    /// The zone is strict, a confined zone can write the path, and no rule lets the zone execute it.
    Writable,
    /// The zone has `<program>` elements with paths, and none covers this one.
    NotAProgram,
}

/// The engine's result for an access to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileFinding {
    /// The outcome under enforcement. What `files="audit"` or `"strict-audit"` only logs is [`Outcome::Told`].
    pub outcome: Outcome,
    /// The reason that the audit would give.
    pub reason: Reason,
    /// What decides.
    pub cause: FileCause,
    /// The number of the deciding rule; 0 for none.
    pub rule: u32,
    /// The other zone that the file is private to, or was created by.
    pub owner: Option<ScId>,
}

/// The result for some phases and times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileCase {
    /// The phases and times.
    pub space: Space,
    /// The result.
    pub finding: FileFinding,
    /// Whether the case is about the account's own file; `None` if that makes no difference.
    pub is_own: Option<bool>,
}

/// The answer, case by case; one case if neither phase, time nor owner matters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileAnswer {
    /// The phases and times that the question covers.
    pub asked: Space,
    /// The cases, the allowed ones first.
    pub cases: Vec<FileCase>,
}

impl FileAnswer {
    /// The overall verdict.
    pub fn verdict(&self) -> Verdict {
        let cases = self.cases.iter();
        match cases.filter(|it| it.finding.outcome.is_allowed()).count() {
            0 => Verdict::Denied,
            allowed if allowed == self.cases.len() => Verdict::Allowed,
            _ => Verdict::Depends,
        }
    }
}

/// A policy's file rules, arranged for questions.
pub struct FileAnalysis<'p> {
    pub(super) policy: &'p Compiled,
    pub(super) tree: Tree<Heap>,
    /// The zone, condition and role of each rule with conditions, by path.
    conditional: HashMap<&'p FilePath, Vec<(ScId, Condition, FileRole)>>,
}

impl<'p> FileAnalysis<'p> {
    /// Arranges the file rules as the module does.
    pub fn new(policy: &'p Compiled) -> Self {
        let mut conditional: HashMap<_, Vec<_>> = HashMap::new();
        for (rule, zone, listed) in policy.model.paths() {
            if !rule.condition.is_none() {
                let rules = conditional.entry(&listed.path).or_default();
                rules.push((zone, rule.condition, listed.role));
            }
        }
        Self {
            policy,
            tree: Tree::new(&policy.policy()).expect("a checked policy's paths fit in a tree"),
            conditional,
        }
    }

    /// The value of `files` that the engine applies to a zone.
    pub(in crate::analysis) fn mode(&self, zone: ScId) -> FileMode {
        self.tree.mode(zone)
    }

    /// Answers a question for the phase and time in `when`.
    pub fn answer(&self, question: &FileQuestion, when: &When) -> FileAnswer {
        let asked = when.within(always());
        let conditions = self.conditions(question.zone, &question.path);
        let mut parts = Parts::new(|(), ()| ());
        for (space, moment) in periods(&asked, &conditions) {
            let finding = self.finding(question, moment);
            // Root stands for all other owners, because every account may list root's `own` path itself.
            let other = (question.owner == FileOwner::Any
                && self.policy.is_of_accounts(question.zone))
            .then(|| FileQuestion {
                owner: FileOwner::User(0),
                ..question.clone()
            })
            .map(|it| self.finding(&it, moment))
            .filter(|it| *it != finding);
            parts.push((finding, other.map(|_| true)), &space, ());
            if let Some(other) = other {
                parts.push((other, Some(false)), &space, ());
            }
        }
        let cases = parts.finish().into_iter();
        let mut cases = Vec::from_iter(cases.map(|((finding, is_own), space, ())| FileCase {
            space,
            finding,
            is_own,
        }));
        cases.sort_by_key(|case| {
            (
                !case.finding.outcome.is_allowed(),
                case.is_own == Some(false),
            )
        });
        FileAnswer { asked, cases }
    }

    /// The conditions of the rules that can decide a zone's access to a path.
    pub(super) fn conditions(&self, zone: ScId, path: &FilePath) -> Vec<Condition> {
        if self.conditional.is_empty() {
            return Vec::new();
        }
        let class = self.tree.accounts().class_of(zone);
        let above = path.ancestors().filter_map(|it| self.conditional.get(&it));
        above
            .flatten()
            .filter(|(owner, _, role)| *owner == class || role.closes())
            .map(|(_, condition, _)| *condition)
            .collect()
    }

    /// Replaces the owner of an account's own file by its uid. The first account stands for its class.
    fn with_uid(&self, question: &FileQuestion) -> Option<FileQuestion> {
        let range = self.tree.accounts().class_or_range_of(question.zone)?;
        let user = range.user_of(question.zone).unwrap_or(range.first_user);
        let zone = range.zone_of(user)?;
        matches!(question.owner, FileOwner::Any | FileOwner::Subject).then(|| FileQuestion {
            zone,
            owner: FileOwner::User(user),
            ..question.clone()
        })
    }

    /// Asks the engine about one moment. If the owner is left open, the file is the account's own.
    pub(super) fn finding(&self, question: &FileQuestion, moment: Moment) -> FileFinding {
        let with_uid = self.with_uid(question);
        let question = with_uid.as_ref().unwrap_or(question);
        let at = self.tree.locate(question.path.as_bytes());
        let request = Request::new(question.zone, question.access, moment);
        let (zone, mut result) = (question.zone, self.tree.decide(&request, &at, question));
        let is_unlisted = !result.decision.audit && self.is_unlisted_program(question, &at);
        if is_unlisted {
            result = self.tree.refuse_strictly(zone);
        }
        let (reason, rule) = (result.decision.reason, result.decision.rule);
        let mode = self.tree.mode(zone).max(self.tree.mode(result.owner));
        let is_readable = || {
            let request = Request::new(zone, Access::Read, moment);
            !self.tree.decide(&request, &at, question).is_strict
        };
        FileFinding {
            outcome: match (reason, mode) {
                (Reason::NoPermission, FileMode::Audit) => Outcome::Told,
                (Reason::NoPermission, FileMode::StrictAudit) if result.is_strict => Outcome::Told,
                _ => Outcome::of(&result.decision),
            },
            reason,
            cause: match result.is_strict {
                true if is_unlisted => FileCause::NotAProgram,
                true if is_readable() => FileCause::Writable,
                true => FileCause::NotReadable,
                false => self.cause(question, &at, reason, rule, result.owner),
            },
            rule,
            owner: Some(result.owner).filter(|owner| owner.0 >= ScId::DEFAULT.0),
        }
    }

    fn is_unlisted_program(&self, question: &FileQuestion, at: &Listed) -> bool {
        question.access == Access::Execute
            && !question.is_library
            && self.tree.limits_programs(question.zone)
            && self.tree.program(question.zone, at).is_none()
    }

    fn cause(
        &self,
        question: &FileQuestion,
        at: &Listed,
        reason: Reason,
        rule: u32,
        owner: ScId,
    ) -> FileCause {
        let is_in = |area| self.tree.depth_in(at, area).is_some();
        let writes_ssh = || {
            let mut above = question.path.ancestors();
            question.access == Access::Write && above.any(|it| it.as_bytes().ends_with(b"/.ssh"))
        };
        let accounts = self.tree.accounts();
        let is_other_owner =
            owner == accounts.class_of(question.zone) || accounts.user_of(owner).is_some();
        match reason {
            _ if question.zone == ScId::DEFAULT => FileCause::Exempt,
            Reason::DeniedByRule if rule == 0 => FileCause::Dsi,
            Reason::DeniedByRule if is_other_owner => FileCause::OtherOwner,
            Reason::DeniedByRule => FileCause::Private,
            Reason::StagedDeny if owner.0 > ScId::DEFAULT.0 => FileCause::Private,
            _ if rule != 0 => FileCause::Listed,
            Reason::NoPermission if is_in(Area::Secret) => FileCause::Secret,
            Reason::NoPermission if is_in(Area::Engine) => FileCause::EngineStorage,
            Reason::NoPermission if writes_ssh() => FileCause::Ssh,
            _ if is_in(Area::Shared) && self.tree.confines() => FileCause::SharedPlace,
            Reason::NoPermission if question.access != Access::Write => FileCause::Closed,
            Reason::NoPermission => FileCause::NotListed,
            _ if self.tree.mode(question.zone) == FileMode::Open => FileCause::Open,
            _ if question.access != Access::Write
                && self.tree.is_strict(question.zone)
                && is_system(question.path.as_bytes()) =>
            {
                FileCause::System
            }
            _ => FileCause::Implied,
        }
    }
}

/// All phases and times. A decision on a file has the same domain as a system permission.
pub(crate) fn always() -> Space {
    let access = AccessRequest {
        deed: Operation::Chroot,
        source: ScId::DEFAULT,
        target: ScId::KERNEL,
    };
    access.domain()
}

/// Splits `whole` into regions in which none of the conditions begins or ceases to hold, each with one of its moments.
pub(in crate::analysis) fn periods(
    whole: &Space,
    conditions: &[Condition],
) -> Vec<(Space, Moment)> {
    let phases = match conditions
        .iter()
        .all(|it| it.phases == Condition::ANY_PHASE)
    {
        true => vec![whole.phases().clone()],
        false => Vec::from_iter(Phase::ALL.iter().map(|it| Set::one(it.number().into()))),
    };
    let ends = conditions.iter().map(|it| it.until);
    let ends: BTreeSet<u64> = ends.chain([Condition::FOREVER]).collect();
    let (mut found, mut first) = (Vec::new(), 0);
    for end in ends.into_iter().filter(|end| *end > 0).map(u128::from) {
        for phases in &phases {
            let mut space = whole.clone();
            space.0[PHASE] = phases.intersection(whole.phases());
            space.0[TIME] = Set::range(first, end - 1).intersection(whole.times());
            found.extend(space.point().map(|at| (space, at.moment)));
        }
        first = end;
    }
    found
}
