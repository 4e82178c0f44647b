// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Decides which path to propose for a denied access to a file, or why there is none.

use dsi_engine::{
    Heap, Moment, Phase, Reason, ScId,
    files::{Access, Area, Closure, Creator, Object, Owner, Request, Tree},
    image::FileRole,
};
use dsp_schema::{
    analysis::{Compiled, FileQuestion, SHARED_BY_ACCOUNTS},
    policy::FilePath,
};

use crate::{
    directories::{
        area, hazard, is_home_directory, is_named_like_a_secret, is_shared, mail_directory,
        own_directory, readable_directory,
    },
    event::{
        denial::Denial,
        file::{OTHER_OWNER, closure},
    },
    time,
};

const PRIVATE: &str = "it is private to another zone";
const READ_ONLY: &str = "the zone's own rule lets it only read there";
const WRITABLE: &str = "a confined zone can write there, and so choose what this zone runs";
const OWN_CODE: &str = "the zone runs what it has written itself; if the service needs that, add execute=\"/tmp\", or for a \
                        Docker container execute=\"/var/lib/docker\", or for a pod \
                        execute=\"/run/containerd /var/lib/containerd /var/lib/kubelet\"";
const STORAGE: &str = "it is in a container engine's storage, which holds the data of other zones";
const HOME: &str = "it is a user's whole home directory, with their keys";

/// The hooks that add a name to a directory, or remove one.
const ENTRY_HOOKS: &str = "create link mkdir mknod rename rmdir symlink unlink";

/// A zone's access to a file.
pub(super) struct FileAccess {
    pub(super) request: Request,
    pub(super) path: FilePath,
    /// Whether it changes the file's directory.
    pub(super) changes_directory: bool,
}

/// A path for a zone's `<files>`, and why it is dangerous.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Grant {
    pub(super) zone: ScId,
    pub(super) warning: Option<&'static str>,
    pub(super) role: FileRole,
    pub(super) path: FilePath,
}

/// A file that only a rule can open. What is implied causes no event.
struct Foreign(Closure, Owner);

impl Object for Foreign {
    fn is_implied(&self) -> bool {
        false
    }

    fn is_given_to(&self, _: ScId) -> bool {
        false
    }

    fn creator(&self) -> Creator {
        Creator::Unchecked
    }

    fn adopt(&self, _: ScId) -> bool {
        false
    }

    fn owner(&self, _: bool) -> Owner {
        self.1
    }

    fn closure(&self) -> Closure {
        self.0
    }
}

impl FileAccess {
    /// The access of an event. The error says why no rule can allow it, and what to do.
    pub(super) fn of(event: &Denial) -> Result<Self, &'static str> {
        let access = match event.permission.as_str() {
            "read" => Access::Read,
            "write" => Access::Write,
            "execute" if event.path == "?memfd" => {
                return Err(
                    "no rule lets a strict zone execute a memfd; if the service needs that, set files=\"confined\" on the zone",
                );
            }
            "execute" if event.path.starts_with('?') => return Err(OWN_CODE),
            "execute" => Access::Execute,
            other => return Err(advice(other)),
        };
        if event.path.starts_with('?') {
            return Err(
                "the host has no path for this file; mount its file system on the host too, and learn again",
            );
        }
        if event.path.starts_with("/proc/") {
            return Err(advice("process"));
        }
        let path = FilePath::from_escaped(&event.path)
            .map_err(|_| "no rule can name this path; list a directory above it")?;
        let phase = Phase::ALL.iter().find(|it| it.name() == event.phase);
        let moment = Moment {
            phase: phase.copied().unwrap_or(Phase::Execution),
            time: time::now(),
        };
        let hook = event.hook.strip_prefix("inode_");
        Ok(Self {
            request: Request::new(ScId(event.sscid), access, moment),
            path,
            changes_directory: ENTRY_HOOKS.split(' ').any(|it| Some(it) == hook),
        })
    }

    /// Whether the engine lets it go ahead without an event. An account is taken to own the file.
    pub(super) fn is_allowed(&self, tree: &Tree<Heap>) -> bool {
        let question = FileQuestion::new(self.request.zone, self.request.access, self.path.clone());
        let (zone, owner) = match tree.accounts().class_or_range_of(self.request.zone) {
            Some(range) => (range.first_zone, Owner::User(range.first_user)),
            None => (self.request.zone, Owner::Nobody),
        };
        let decision = tree
            .decide(
                &Request {
                    zone,
                    ..self.request
                },
                &tree.locate(self.path.as_bytes()),
                &Foreign(question.closure(), owner),
            )
            .decision;
        decision.permit && !decision.audit
    }

    /// What to add to the policy; `None` if it needs nothing. The error says why nothing is proposed.
    pub(super) fn grant(
        &self,
        event: &Denial,
        policy: &Compiled,
        tree: &Tree<Heap>,
    ) -> Result<Option<Grant>, &'static str> {
        let (zone, path) = (tree.accounts().class_of(self.request.zone), &self.path);
        let is_class = policy.is_of_accounts(zone);
        let is_in_own = tree.is_in_own_path(&tree.locate(path.as_bytes()));
        if is_class && is_in_own && event.cause() == Some(Reason::DeniedByRule) {
            return Err(OTHER_OWNER);
        }
        let (writers, place) = tree.exposure(&tree.locate(path.as_bytes()));
        // A zone may execute whatever it may read, unless a confined zone can write it.
        let role = match self.request.access {
            Access::Write => FileRole::Write,
            Access::Execute if place.is_some() => return Err(OWN_CODE),
            Access::Execute if !writers.is_empty() => FileRole::Execute,
            _ => FileRole::Read,
        };
        let listed = || {
            let paths = policy.model().paths();
            let paths = paths.filter(|(.., it)| it.role != FileRole::Execute);
            paths.map(|(_, zone, it)| (zone, it.role, &it.path))
        };
        let covering = || listed().filter(|(.., above)| path.is_within(above));
        // The module follows root's links in listed paths, which the policy does not show.
        let owner_has_private = || {
            event.tscid == ScId::MANAGEMENT.0
                || listed()
                    .any(|it| it.0 == tree.accounts().class_of(ScId(event.tscid)) && it.1.closes())
        };
        if event.cause() == Some(Reason::DeniedByRule)
            && covering().next().is_none()
            && area(path).is_none()
            && owner_has_private()
        {
            return Err(
                "it was private to another zone, probably through a symbolic link; if the zones share it, list it by hand",
            );
        }
        if self.is_allowed(tree) {
            let is_swap = closure(event) == Closure::File && covering().next().is_none();
            return match is_swap {
                true => Err(
                    "it is an active swap file, with the memory of every zone; exclude it from the program's work",
                ),
                false => Ok(None),
            };
        }
        if role == FileRole::Read && path.as_bytes() == b"/etc/shadow" && is_perl(event) {
            return Err(
                "Perl reads it whenever root looks up a user, and works without it; list it by hand only if the program checks passwords",
            );
        }
        if area(path) == Some(Area::Shared) {
            return Err(
                "a shared place keeps each zone to the files that it has created; remove a leftover file, move the file to a directory of the service, or list it for each zone that shares it",
            );
        }
        if is_shared(path) {
            return Err(
                "the whole system shares this directory; configure the service to use one of its own",
            );
        }
        let depth = |it: &&FilePath| it.as_bytes().len();
        let own = covering()
            .filter(|it| it.0 == zone)
            .max_by_key(|it| depth(&it.2));
        let own_path = own.filter(|it| it.1 == FileRole::Own).map(|it| it.2);
        // Only `execute` keeps each account to its own files.
        if is_class && is_in_own && (role != FileRole::Execute || own_path.is_none()) {
            return Err("it is below an own path, and a rule would open it to all accounts");
        }
        let writes_above = covering().any(|it| it.0 == zone && it.1 != FileRole::Read);
        let is_read_only = role == FileRole::Write && own.is_some_and(|it| it.1 == FileRole::Read);
        if is_read_only && writes_above {
            return Err("the zone's own rule makes it read-only");
        }
        let private = covering().filter(|it| it.0 != zone && it.1.closes());
        let private = private.map(|it| it.2).max_by_key(depth);
        let warning = hazard(path, role)
            .or((area(path) == Some(Area::Engine)).then_some(STORAGE))
            .or((role == FileRole::Execute).then_some(WRITABLE))
            .or(is_home_directory(path).then_some(HOME))
            .or((is_class && role == FileRole::Write).then_some(SHARED_BY_ACCOUNTS));
        // The longest path decides, so a shorter one than the zone has would change nothing.
        let is_usable =
            |it: &FilePath| own.is_none_or(|own| it.is_within(own.2)) && hazard(it, role).is_none();
        let is_others = |directory: &FilePath| {
            listed()
                .any(|it| it.0 != zone && (it.2.is_within(directory) || directory.is_within(it.2)))
        };
        let wider = match (warning, private) {
            // No rule should name the directory of one account.
            (Some(WRITABLE), _) if own_path.is_some() => own_path.cloned(),
            // A library that a program unpacks gets a new name at each start.
            (Some(WRITABLE), _) => path
                .parent()
                .filter(|it| own.is_some_and(|own| it != own.2) && is_usable(it)),
            (Some(_), _) => None,
            // One event is no reason to let a zone change the files of all accounts.
            (None, _) if is_in_own && role == FileRole::Write => None,
            (None, Some(private)) => [Some(private), own.map(|it| it.2)]
                .into_iter()
                .flatten()
                .find(|it| is_usable(it))
                .cloned(),
            (None, None) => {
                let directory = path
                    .parent()
                    .filter(|it| self.changes_directory && !is_shared(it));
                let readable = readable_directory(path, &policy.names().spell_context(zone.0))
                    .filter(|_| role == FileRole::Read && tree.is_strict(zone));
                own_directory(path)
                    .filter(|_| role != FileRole::Read || !is_named_like_a_secret(path))
                    .into_iter()
                    .chain(readable)
                    .filter(|it| !is_others(it))
                    .chain(mail_directory(path))
                    .chain(directory)
                    .find(is_usable)
            }
        };
        Ok(Some(Grant {
            zone,
            warning: warning
                .or(private.map(|_| PRIVATE))
                .or(is_read_only.then_some(READ_ONLY)),
            role,
            path: wider.unwrap_or_else(|| path.clone()),
        }))
    }
}

/// Whether Perl has caused an event. A script that has exited since is known only by its name.
fn is_perl(event: &Denial) -> bool {
    let program = event.source_process.as_ref().map_or("", |it| &it.program);
    let name = program.rsplit('/').next().unwrap_or_default();
    name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.') == "perl"
        || ["perl", "pg_ctlcluster"].contains(&event.comm.as_str())
}

/// What to do about a permission that no `<files>` is proposed for.
fn advice(permission: &str) -> &'static str {
    match permission {
        "ipc" => {
            "the System V object is another zone's; remove it with ipcrm, or give both zones write=\"/dev/shm\""
        }
        "link" => {
            "a hard link cannot lead from one listed path into another; copy the file, or list one directory that holds both names"
        }
        "process" => {
            "a strict zone sees only its own processes and the public files in /proc; ignore this if the service works, or set files=\"confined\" on the zone"
        }
        "program" => {
            "the zone lists its programs; if the service needs this one, add a <program path> for it"
        }
        "give" => {
            "an account cannot give a file to another uid; change the owner from the default zone"
        }
        "main_pid" => "the PID file names a process outside its unit; remove it if it is left over",
        "move" => "a directory above a closed path cannot be renamed; do it from the default zone",
        "follow" => {
            "the symbolic link leads out of the paths of the zone that can change it; use the real path, or list the link's target for that zone"
        }
        _ => {
            "no rule allows this to a confined zone; do it from the default zone, or set files=\"open\" on the zone"
        }
    }
}
