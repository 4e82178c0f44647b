// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What an event of the class `file` means, and the question that the module asked.

use dsi_engine::{
    Reason, ScId,
    files::{AREAS, Access, Area, Closure, Creator, is_system, is_within},
};
use dsp_schema::{
    analysis::{FileOwner, FileQuestion},
    policy::FilePath,
};

use super::{denial::Denial, reasons::Meaning};

/// A grant on this path also covers System V IPC.
pub(crate) const IPC_PATH: &str = "/dev/shm";

const NEVER: &str =
    "do it in the default zone, for example at installation or in a unit of its own";

/// Why an account gets no rule for a file below an `own` path.
pub(crate) const OTHER_OWNER: &str = "another uid owns the file or its directory, and a rule would open it to all accounts; if it \
    should be this account's, change its owner";

/// The permissions that no `<files>` rule grants: name, meaning, and what to do.
pub const UNGRANTED: [(&str, &str, &str); 9] = [
    (
        "set_id",
        "a confined zone may make a program with set-id bits or capabilities only in its private path, and nobody may run that",
        NEVER,
    ),
    (
        "device",
        "a confined zone may create a device node only in its private path, and nobody may open that",
        NEVER,
    ),
    (
        "give",
        "an account may not give a file to another uid, even as root",
        "change the owner in the default zone",
    ),
    (
        "handle",
        "a confined zone may not open a file by its handle, which bypasses its path",
        "have the program open files by path, or give its zone files=\"open\"",
    ),
    (
        "snapshot",
        "a confined zone may not create or delete a btrfs snapshot, which could copy other zones' files",
        NEVER,
    ),
    (
        "redirect",
        "a confined zone may not make or remove a symbolic link on a listed path or a home directory, which would redirect the rule",
        "list the directory above the link instead, or create the link in the default zone",
    ),
    (
        "link",
        "a hard link would lead from one listed path into another, so the rules of both would apply to the file",
        "copy the file instead, or list only one directory that holds both names",
    ),
    (
        "move",
        "the directory is above a closed path or an account's .ssh, whose rule a rename would evade",
        "rename it in the default zone, and change the policy's paths with it",
    ),
    (
        "follow",
        "a confined zone can have made the symbolic link, and it leads out of that zone's paths, or to a file that is closed to that zone",
        "use the real path, or list the link's target for that zone; if nobody should have made the link, the zone \
         may be compromised",
    ),
];

/// The same for PID 1's refusal of a service's PID file.
const MAIN_PID: (&str, &str, &str) = (
    "main_pid",
    "a PID file that a confined zone can write names another zone's process, which systemd would later kill",
    "whether the file is left over from an earlier run; if not, the zone may be compromised",
);

/// The same for the permissions that only strict zones lack.
pub const STRICT: [(&str, &str, &str); 3] = [
    (
        "execute",
        "a strict zone runs only files that it may read and that no confined zone can write, and never a memfd",
        "whether the service really runs what it writes, as a JVM does with unpacked libraries; if not, the zone may be compromised",
    ),
    (
        "program",
        "the zone has <program> elements with paths, and none of them covers this program",
        "whether the service needs the program; a script needs its interpreter listed too",
    ),
    (
        "process",
        "a strict zone reads in /proc only about its own processes, and those of zones that it may trace",
        "whether the service looks for another one's process, as pidof does; it then needs files=\"confined\", as a monitoring agent does",
    ),
];

/// What a denial of `read`, `write` or `ipc` is about.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    Dsi,
    Private,
    Secret,
    EngineStorage,
    /// Another zone's object in a shared place.
    Foreign,
    /// An object in a shared place that no zone is known to have created.
    Unowned,
    Ssh,
    Unreachable,
    /// A device, a swap file, or a file that a strict zone has no rule for.
    Closed,
    NotListed,
}

/// `None` if the event is about another permission, or has a reason that does not come from the rules.
pub(crate) fn obstacle(denial: &Denial) -> Option<Obstacle> {
    let is_in = |wanted| {
        let mut areas = AREAS.iter().filter(|(_, area)| *area == wanted);
        areas.any(|(path, _)| is_within(denial.path.as_bytes(), path.as_bytes()))
    };
    Some(match (denial.permission.as_str(), denial.cause()?) {
        (name, _) if !["read", "write", "ipc"].contains(&name) => return None,
        (_, Reason::DeniedByRule) if denial.rule == 0 => Obstacle::Dsi,
        (_, Reason::DeniedByRule) => Obstacle::Private,
        (_, reason) if reason != Reason::NoPermission => return None,
        _ if denial.tscid > ScId::DEFAULT.0 => Obstacle::Foreign,
        ("ipc", _) => Obstacle::Unowned,
        _ if !denial.path.starts_with('/') => Obstacle::Unreachable,
        _ if is_in(Area::Secret) => Obstacle::Secret,
        _ if is_in(Area::Engine) => Obstacle::EngineStorage,
        ("write", _) if denial.path.split('/').any(|name| name == ".ssh") => Obstacle::Ssh,
        _ if is_in(Area::Shared) => Obstacle::Unowned,
        ("read", _) => Obstacle::Closed,
        _ => Obstacle::NotListed,
    })
}

/// `None` if the event's reason means the same as for other classes.
pub(super) fn meaning(denial: &Denial) -> Option<Meaning> {
    let is_ipc = denial.permission == "ipc";
    let mut ungranted = UNGRANTED.into_iter().chain([MAIN_PID]).chain(STRICT);
    if let Some((_, says, check)) = ungranted.find(|it| it.0 == denial.permission) {
        let check = Some(check);
        // A link's maker can also lack access because the file is private.
        let is_private =
            denial.permission == "follow" && denial.cause() == Some(Reason::DeniedByRule);
        return (is_private || denial.cause() == Some(Reason::NoPermission))
            .then_some(Meaning { says, check });
    }
    let (says, check) = match obstacle(denial)? {
        Obstacle::Dsi => (
            "the path holds DSI's own keys or configuration, which are closed to every zone but default",
            Some(
                "only a backup agent needs it, with a rule in the main document; any other zone may be compromised",
            ),
        ),
        Obstacle::Private => ("the path is private to another zone", None),
        Obstacle::Secret => (
            "the path is a secret of the machine, which is closed to confined zones",
            None,
        ),
        Obstacle::EngineStorage => (
            "the path is in a container engine's storage, and was not mounted into a container of this zone",
            None,
        ),
        Obstacle::Foreign if is_ipc => (
            "the System V object was created by another zone",
            Some(
                "whether the two zones should share it; write=\"/dev/shm\" opens all shared memory and System V IPC",
            ),
        ),
        Obstacle::Foreign => (
            "the file is in a shared place, and was created by another zone",
            Some("whether the two zones should share it; if so, prefer a directory that both list"),
        ),
        Obstacle::Unowned if is_ipc => (
            "the System V object was created in default, or before its creator could be recorded",
            Some("restart the service, or remove the old object with ipcrm"),
        ),
        Obstacle::Unowned => (
            "the file is in a shared place, and was created in default, or before its creator could be recorded",
            Some("restart the service, or remove the old file"),
        ),
        Obstacle::Ssh => (
            "a confined zone writes in .ssh only if its rule's path contains that name, or as a copy in its private path",
            None,
        ),
        Obstacle::Unreachable => (
            "PID 1 has no path to the file, so no rule covers it; the event names it from the root of its file system",
            Some("mount the file system on the host, and list the path that it has there"),
        ),
        Obstacle::Closed if denial.path.starts_with("/proc/") => (
            "not every user may read this file in /proc, so a strict zone may not",
            Some("nothing if the service works; otherwise it needs files=\"confined\""),
        ),
        Obstacle::Closed => (
            "no rule lets the zone read the file; a strict zone needs one except for the system's public files, and a confined one for devices and swap files",
            None,
        ),
        Obstacle::NotListed => (
            "the zone is confined, and none of its rules lists the path for writing",
            None,
        ),
    };
    Some(Meaning { says, check })
}

/// The question behind an event of the class `file`; `None` if no rule can allow the access.
pub(crate) fn question(denial: &Denial) -> Option<FileQuestion> {
    let (access, path) = match denial.permission.as_str() {
        _ if !denial.is_file() => return None,
        "read" => (Access::Read, FilePath::from_escaped(&denial.path)),
        "write" => (Access::Write, FilePath::from_escaped(&denial.path)),
        "execute" | "program" => (Access::Execute, FilePath::from_escaped(&denial.path)),
        "ipc" => (Access::Write, FilePath::parse(IPC_PATH)),
        _ => return None,
    };
    let mut question = FileQuestion::new(ScId(denial.sscid), access, path.ok()?);
    question.creator = match (obstacle(denial), ScId(denial.tscid)) {
        (Some(Obstacle::Unowned), ScId::KERNEL) => Creator::Unknown,
        (Some(Obstacle::Unowned | Obstacle::Foreign), creator) => Creator::Zone(creator),
        _ => Creator::Nobody,
    };
    (question.closure, question.is_in_home) = (closure(denial), true);
    // Below an `own` path, any other owner makes the file private.
    question.owner = match denial.cause() {
        Some(Reason::DeniedByRule) => FileOwner::Other,
        _ => FileOwner::Subject,
    };
    question.is_library = denial.permission == "execute";
    // A strict zone is denied a system file only if not every user may read it.
    question.is_restricted = denial.permission == "read" && is_system(question.path.as_bytes());
    Some(question)
}

/// How the module has found the file of an event closed, whatever its path.
pub(crate) fn closure(denial: &Denial) -> Closure {
    match obstacle(denial) {
        Some(Obstacle::Closed) if denial.path.starts_with("/dev/") => Closure::Mount,
        Some(Obstacle::Closed) => Closure::File,
        _ => Closure::None,
    }
}
