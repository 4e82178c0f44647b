//! Describes a process: its program, unit, container and user. All texts are bounded, because processes choose them.

mod open_ports;
mod users;

use std::io::Read as _;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use dsi_api::v1::{Container, ProcessContext};
use procfs::process::{Process, Status};
use procfs::{FromBufRead as _, ProcessCGroups};

pub(crate) use self::open_ports::holders;
pub use self::open_ports::{TCP, UDP, listeners};
use self::users::Users;
use crate::containers::{Description, describe};

/// The most bytes of each text that describes a process, such as its program's path.
const MAX_TEXT: usize = 256;
/// How long a caller waits for user names that are not cached yet.
pub const NAME_WAIT: Duration = Duration::from_millis(250);

static USERS: LazyLock<Users> = LazyLock::new(|| {
    Users::start(|uid| {
        Some(bounded(
            &uzers::get_user_by_uid(uid)?.name().to_string_lossy(),
        ))
    })
});

fn bounded(text: &str) -> String {
    let fits = |(at, c): &(usize, char)| at + c.len_utf8() <= MAX_TEXT;
    text.char_indices()
        .take_while(fits)
        .map(|it| it.1)
        .collect()
}

/// The context of a live process, without its command line; none if it has exited. Blocks on `/proc`, and briefly on a
/// user name that is not cached.
pub(crate) fn of_pid(pid: u32, scid: u32) -> Option<ProcessContext> {
    Some(with_user(read(pid, scid)?, Instant::now() + NAME_WAIT))
}

/// Adds the user's name to a process's context, if the name is resolved by the deadline.
pub fn with_user(context: ProcessContext, deadline: Instant) -> ProcessContext {
    let user = USERS.name(context.uid, deadline);
    ProcessContext { user, ..context }
}

/// A context without the user's name. Blocks if the process is in a container that is not cached.
pub fn recorded(
    (pid, uid, scid): (u32, u32, u32),
    [comm, program, cgroup]: [&str; 3],
) -> ProcessContext {
    ProcessContext {
        pid,
        uid,
        scid,
        comm: bounded(comm),
        program: bounded(program),
        unit: bounded(unit_of(cgroup)),
        container: describe(pid, cgroup).map(|it| Box::new(Container::from(&*it))),
        ..ProcessContext::default()
    }
}

impl From<&Description> for Container {
    fn from(description: &Description) -> Self {
        let pod = description.pod.as_ref();
        Self {
            runtime: description.runtime.to_string(),
            id: bounded(&description.id),
            name: bounded(&description.name),
            image: bounded(&description.image),
            namespace: pod.map(|it| bounded(&it.namespace)).unwrap_or_default(),
            pod: pod.map(|it| bounded(&it.name)).unwrap_or_default(),
        }
    }
}

/// The unit that a cgroup belongs to: its first component that is not a slice. Empty if there is none.
pub fn unit_of(cgroup: &str) -> &str {
    let mut components = cgroup.split('/');
    let unit = components.find(|it| !it.is_empty() && !it.ends_with(".slice"));
    // systemd prefixes names that could clash with the kernel's files.
    let unit = unit.map(|unit| unit.strip_prefix('_').unwrap_or(unit));
    unit.filter(|unit| unit.contains('.')).unwrap_or("")
}

/// The path of a process's cgroup in the unified hierarchy, from the text of its file `cgroup`.
pub(crate) fn unified_cgroup(text: &[u8]) -> String {
    let cgroups = ProcessCGroups::from_buf_read(text);
    let unified = cgroups.into_iter().flatten().find(|it| it.hierarchy == 0);
    unified.map(|it| it.pathname).unwrap_or_default()
}

/// The context of a live process, without the user's name.
pub fn read(pid: u32, scid: u32) -> Option<ProcessContext> {
    let process = Process::new(pid.try_into().ok()?).ok()?;
    let text = |name| {
        let mut bytes = Vec::new();
        let mut file = process.open_relative(name).ok()?;
        file.read_to_end(&mut bytes).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    };
    let status = Status::from_buf_read(text("status")?.as_bytes()).ok()?;
    let cgroup = unified_cgroup(text("cgroup")?.as_bytes());
    // Kernel threads and zombies have no executable.
    let program = process.exe().unwrap_or_default();
    let comm = text("comm")?;
    let comm = comm.strip_suffix('\n').unwrap_or(&comm);
    let texts = [comm, &program.to_string_lossy(), &cgroup];
    Some(recorded((pid, status.ruid, scid), texts))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_process_is_described_and_an_exited_one_is_not() {
        let own = of_pid(std::process::id(), 10).unwrap();
        let program = std::env::current_exe().unwrap();
        assert_eq!(own.program, program.to_string_lossy());
        assert_eq!((own.uid, own.scid), (uzers::get_current_uid(), 10));
        assert_eq!(of_pid(i32::MAX.unsigned_abs(), 10), None);
    }

    #[test]
    fn long_text_is_cut_between_characters() {
        let program = "\u{20ac}".repeat(1000);
        let context = recorded((1, 0, 2), ["a", &program, "/system.slice/web.service"]);
        assert_eq!(
            (context.program.len(), &*context.unit),
            (255, "web.service")
        );
    }

    #[test]
    fn unit_is_the_first_component_below_the_slices() {
        for (cgroup, unit) in [
            ("/system.slice/system-a.slice/a@1.service/x", "a@1.service"),
            ("/system.slice/_cpu.service", "cpu.service"),
            ("/system.slice", ""),
            ("/docker/0123", ""),
            ("/", ""),
        ] {
            assert_eq!(unit_of(cgroup), unit);
        }
    }
}
