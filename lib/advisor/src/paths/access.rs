// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A zone's access to a file as an event shows it, or why no rule can allow it.

use dsi_engine::{
    Heap, Moment, Phase, Reason, ScId,
    files::{Access, Closure, Creator, Object, Owner, Request, Tree},
};
use dsp_schema::{analysis::FileQuestion, policy::FilePath};

use super::{
    idioms::IDIOMS,
    places::{Change, Usage},
};
use crate::{
    event::{
        denial::Denial,
        file::{IPC_PATH, Obstacle, obstacle},
    },
    time,
};

const NO_PATH_TO_RUN: &str = "the zone runs what it has written into its sandbox; if the service needs that, add \
                              execute=\"/tmp\", or for a Docker container execute=\"/var/lib/docker\", or for a pod \
                              execute=\"/run/containerd /var/lib/containerd /var/lib/kubelet\"";

/// A zone's access to a file.
#[derive(Clone, Debug)]
pub(crate) struct FileAccess {
    pub(crate) request: Request,
    pub(crate) path: FilePath,
    pub(crate) usage: Usage,
    /// The uid of the process, if its node has reported it.
    pub(super) user: Option<u32>,
    /// Whether the file is in a shared place, and another zone has created it.
    pub(super) is_foreign: bool,
}

/// A file that only a rule can open. What is implied causes no event.
struct Foreign(Closure, Owner, Creator);

impl Object for Foreign {
    fn is_implied(&self) -> bool {
        false
    }

    fn is_given_to(&self, _: ScId) -> bool {
        false
    }

    fn creator(&self) -> Creator {
        self.2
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
    pub(crate) fn of(event: &Denial) -> Result<Self, &'static str> {
        let is_foreign = obstacle(event) == Some(Obstacle::Foreign);
        let (access, path) = match event.permission.as_str() {
            "read" => (Access::Read, &*event.path),
            "write" => (Access::Write, &*event.path),
            "ipc" if is_foreign => (Access::Write, IPC_PATH),
            "execute" if event.path == "?memfd" => {
                return Err(
                    "no rule lets a strict zone execute a memfd; if the service needs that, set files=\"confined\" on the zone",
                );
            }
            "execute" if event.path.starts_with('?') => return Err(NO_PATH_TO_RUN),
            "execute" => (Access::Execute, &*event.path),
            other => return Err(advice(other)),
        };
        if path.starts_with('?') {
            return Err(
                "the host has no path for this file; mount its file system on the host too, and learn again",
            );
        }
        if path.starts_with("/proc/") {
            return Err(advice("process"));
        }
        if access == Access::Read && path == "/etc/shadow" && is_perl(event) {
            return Err(
                "Perl reads it whenever root looks up a user, and works without it; list it by hand only if the program checks passwords",
            );
        }
        let path = FilePath::from_escaped(path)
            .map_err(|_| "no rule can name this path; list a directory above it")?;
        let moment = Moment {
            phase: Phase::from_name(&event.phase).unwrap_or(Phase::Execution),
            time: time::now(),
        };
        let change = match event.hook.strip_prefix("inode_") {
            Some("mkdir" | "rmdir") => Change::Directory,
            Some("create" | "mknod" | "unlink") => Change::File,
            Some("link") => Change::HardLink,
            Some("symlink") => Change::SymbolicLink,
            Some("rename") => Change::Rename,
            _ => Change::None,
        };
        // npm puts its arguments into its name.
        let program = event.comm.split(' ').next().unwrap_or_default();
        Ok(Self {
            request: Request::new(ScId(event.sscid), access, moment),
            path,
            usage: Usage {
                change,
                pid: event.pid,
                is_deployer: IDIOMS.deployment.has(program),
                is_temporary: false,
            },
            user: event.source_process.as_ref().map(|it| it.uid),
            is_foreign: is_foreign && event.cause() == Some(Reason::NoPermission),
        })
    }

    /// Whether the engine lets it go ahead without an event. An account is taken to own the file, and a zone to have
    /// created what it runs in a shared place.
    pub(crate) fn is_allowed(&self, tree: &Tree<Heap>) -> bool {
        let question = FileQuestion::new(self.request.zone, self.request.access, self.path.clone());
        let (zone, owner) = match tree.accounts().class_or_range_of(self.request.zone) {
            Some(range) => (range.first_zone, Owner::User(range.first_user)),
            None => (self.request.zone, Owner::Nobody),
        };
        let creator = match self.request.access {
            Access::Execute => Creator::Zone(zone),
            _ => Creator::Unchecked,
        };
        let decision = tree
            .decide(
                &Request {
                    zone,
                    ..self.request
                },
                &tree.locate(self.path.as_bytes()),
                &Foreign(question.closure(), owner, creator),
            )
            .decision;
        decision.permit && !decision.audit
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
            "no zone is known to have created the System V object; restart the service, or remove the object with ipcrm"
        }
        "link" => {
            "a hard link cannot lead from one listed path into another; copy the file, or list one directory that holds both names"
        }
        "process" => {
            "a strict zone sees only its own processes and the public files in /proc; if the service depends on others, set files=\"confined\" on the zone"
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
