//! The processes of the running system, from `/proc` and the module.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use dsi_engine::ScId;
use dsi_engine::workload::file_name;
use dsi_netlink::{Netlink, NetlinkError};
use dsi_node::containers::{self, Membership};
use procfs::net::{TcpState, UnixState};
use procfs::process::{self, FDTarget, StatFlags, Status};
use procfs::{FromBufRead as _, ProcError, ProcResult, ProcessCGroups};
use rustix::fs::{Mode, OFlags, ResolveFlags};

use crate::system::file_label::label_of;
use crate::system::systemctl::systemctl;
use crate::zones::scan::process::{Listeners, Process, Processes, ScanError};

/// What the kernel appends to the path of an executable that was removed or replaced.
const DELETED: &[u8] = b" (deleted)";

/// Bytes that are read of a command line and of a script.
const HEAD: u64 = 4096;

/// The root directory of the node. The manager's own hides some directories.
const ROOT: &str = "/proc/1/root";

/// The running system.
pub(crate) struct ProcFs(pub Netlink);

impl Processes for ProcFs {
    fn list(&mut self) -> Result<Vec<Process>, ScanError> {
        let mut processes = Vec::new();
        for entry in process::all_processes()? {
            processes.extend(unless_gone(entry.and_then(|it| read(&it)))?.flatten());
        }
        // Read the zones after the process list, so that the module's dump covers every process in the list.
        let tasks = self.0.task_list()?.into_iter();
        let zones: HashMap<_, _> = tasks.map(|task| (task.pid, ScId(task.scid))).collect();
        processes.retain_mut(|process| {
            process.zone = zones.get(&process.pid).copied().unwrap_or(ScId::DEFAULT);
            !process.zone.is_exempt()
        });
        Ok(processes)
    }

    fn file_names(&self, process: &Process) -> Vec<Vec<u8>> {
        file_names(process)
    }

    fn runs(&self, process: &Process, path: &[u8]) -> bool {
        let file = open_in(Path::new(ROOT), path);
        file.is_some_and(|file| runs(process, &file))
    }

    fn aliases(&self) -> Vec<(String, String)> {
        let directories = ["/etc/systemd/system", "/usr/lib/systemd/system"].iter();
        directories
            .flat_map(|it| aliases_in(Path::new(it)))
            .collect()
    }

    fn membership(&self, process: &Process) -> Membership {
        containers::membership(process.pid, &process.cgroup)
    }

    fn is_in_container(&self, process: &Process) -> bool {
        containers::is_unsupported(process.pid)
    }

    fn label(&self, process: &Process) -> Option<ScId> {
        label_of(&entry(process.pid, "exe"))
    }

    fn any_connected(&self, processes: &[&Process]) -> Result<bool, ScanError> {
        Ok(any_connected(processes)?)
    }

    fn adopt(&mut self, process: &Process, zone: ScId) -> Result<(), NetlinkError> {
        let is_same = || {
            let stat = open(process).and_then(|it| it.stat());
            stat.is_ok_and(|stat| stat.starttime == process.started && stat.state != 'Z')
        };
        // A process that has exited needs no zone, and its pid may be another's by now.
        if !is_same() {
            return Ok(());
        }
        let moved = self.0.task_adopt(process.pid, zone.0);
        if is_same() { moved } else { Ok(()) }
    }

    fn zones(&mut self) -> Result<BTreeSet<ScId>, ScanError> {
        Ok(self.0.task_list()?.iter().map(|it| ScId(it.scid)).collect())
    }

    fn root(&self) -> Option<PathBuf> {
        fs::metadata(ROOT).is_ok().then(|| ROOT.into())
    }

    fn program(&self, process: &Process) -> Option<String> {
        let exe = target(&entry(process.pid, "exe"));
        let exe = exe.strip_suffix(DELETED).unwrap_or(&exe);
        let exe = str::from_utf8(exe).ok()?;
        exe.starts_with('/').then(|| exe.to_owned())
    }

    fn listens(&self, process: &Process, known: &mut Listeners) -> bool {
        // A process that has exited does not listen.
        listens(process, known).unwrap_or(false)
    }

    fn restart(&self, unit: &str) -> Result<(), String> {
        // systemd would also restart the units that require this one, which could take them out of their zones.
        systemctl(&["try-restart", "--job-mode=ignore-requirements", "--", unit])
            .map(drop)
            .map_err(|error| error.to_string())
    }
}

/// The links in a directory of units that lead to a unit of another name, each with that name.
fn aliases_in(directory: &Path) -> Vec<(String, String)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let links = entries.filter(|it| it.file_type().is_ok_and(|it| it.is_symlink()));
    let name = |path: &Path| Some(path.file_name()?.to_str()?.to_owned());
    let names =
        links.filter_map(|it| Some((name(&it.path())?, name(&fs::read_link(it.path()).ok()?)?)));
    names.filter(|(alias, unit)| alias != unit).collect()
}

fn entry(pid: u32, name: &str) -> PathBuf {
    format!("/proc/{pid}/{name}").into()
}

fn open(process: &Process) -> ProcResult<process::Process> {
    process::Process::new_with_root(entry(process.pid, ""))
}

/// Turns the errors from reading a process that has exited meanwhile into `None`.
fn unless_gone<T>(result: ProcResult<T>) -> ProcResult<Option<T>> {
    match result {
        Err(ProcError::NotFound(_) | ProcError::Incomplete(_)) => Ok(None),
        Err(ProcError::Io(error, _))
            if error.raw_os_error() == Some(rustix::io::Errno::SRCH.raw_os_error()) =>
        {
            Ok(None)
        }
        other => other.map(Some),
    }
}

/// A file of a process as text. A process can put any bytes into its own name and into that of a delegated cgroup.
fn text(process: &process::Process, name: &str) -> ProcResult<String> {
    let mut bytes = Vec::new();
    process.open_relative(name)?.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// A process, without its zone; none if the scan ignores it.
fn read(process: &process::Process) -> ProcResult<Option<Process>> {
    let stat = process.stat()?;
    let is_kernel = stat.flags & StatFlags::PF_KTHREAD.bits() != 0;
    if stat.pid == 1 || is_kernel || matches!(stat.state, 'Z' | 'X') {
        return Ok(None);
    }
    match process.exe() {
        Ok(exe) if is_launcher(exe.as_os_str().as_bytes(), &stat.comm) => return Ok(None),
        // Another security module may hide the executable. The process can still be selected by unit or user.
        Ok(_) | Err(ProcError::PermissionDenied(_)) => {}
        Err(error) => return Err(error),
    }
    let status = Status::from_buf_read(text(process, "status")?.as_bytes())?;
    let cgroups = ProcessCGroups::from_buf_read(text(process, "cgroup")?.as_bytes())?;
    let unified = cgroups.into_iter().find(|cgroup| cgroup.hierarchy == 0);
    Ok(Some(Process {
        pid: stat.pid.unsigned_abs(),
        parent: stat.ppid.unsigned_abs(),
        started: stat.starttime,
        comm: stat.comm,
        cgroup: unified.map_or_else(|| "/".to_owned(), |cgroup| cgroup.pathname),
        user: status.ruid,
        zone: ScId::DEFAULT,
        traced: status.tracerpid != 0,
    }))
}

/// Whether this is systemd preparing to execute a unit's command, or a helper that it forked then, such as `(sd-pam)`.
fn is_launcher(exe: &[u8], comm: &str) -> bool {
    let exe = exe.strip_suffix(DELETED).unwrap_or(exe);
    match exe.strip_prefix(b"/usr").unwrap_or(exe) {
        b"/lib/systemd/systemd-executor" => true,
        b"/lib/systemd/systemd" => comm.starts_with('('),
        _ => false,
    }
}

fn head(path: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    // A read error is ignored: an unreadable file counts as empty, and so matches no selector.
    let _ = File::open(path).and_then(|file| file.take(HEAD).read_to_end(&mut bytes));
    bytes
}

/// The first arguments of a process. A script is the second, or the third after an option of its interpreter.
fn arguments(process: &Process) -> Vec<Vec<u8>> {
    let line = head(&entry(process.pid, "cmdline"));
    let words = line.split(|byte| *byte == 0).take(3);
    words.map(<[u8]>::to_vec).collect()
}

fn target(link: &Path) -> Vec<u8> {
    let target = fs::read_link(link).unwrap_or_default();
    target.as_os_str().as_bytes().to_vec()
}

fn file_names(process: &Process) -> Vec<Vec<u8>> {
    let exe = target(&entry(process.pid, "exe"));
    let exe = exe.strip_suffix(DELETED).unwrap_or(&exe);
    let arguments = arguments(process);
    let paths = arguments.iter().map(Vec::as_slice);
    let paths = paths.chain([exe, process.comm.as_bytes()]);
    paths.map(|path| file_name(path).to_vec()).collect()
}

/// A handle of the file that a path leads to if `root` is the root directory.
pub(super) fn open_in(root: &Path, path: &[u8]) -> Option<File> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let root = rustix::fs::open(root, flags, Mode::empty()).ok()?;
    let file = rustix::fs::openat2(root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT);
    file.ok().map(File::from)
}

/// Whether a process runs this file, as its executable or as a script.
fn runs(process: &Process, file: &File) -> bool {
    use std::os::fd::AsRawFd as _;

    let Some(wanted) = file.metadata().ok().filter(fs::Metadata::is_file) else {
        return false;
    };
    let is_wanted = |it: fs::Metadata| (it.dev(), it.ino()) == (wanted.dev(), wanted.ino());
    let exe = entry(process.pid, "exe");
    let handle = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
    // After a package upgrade, the process runs the file that used to have this path.
    let was_replaced = || target(&exe).strip_suffix(DELETED) == Some(&target(&handle));
    if fs::metadata(&exe).is_ok_and(is_wanted) || was_replaced() {
        return true;
    }
    let arguments = arguments(process);
    let Some((interpreter, arguments)) = arguments.split_first() else {
        return false;
    };
    let names_it = |argument: &Vec<u8>| {
        let found = match argument.as_slice() {
            [b'/', ..] => open_in(&entry(process.pid, "root"), argument).map(|it| it.metadata()),
            _ => Some(fs::metadata(
                entry(process.pid, "cwd").join(OsStr::from_bytes(argument)),
            )),
        };
        found.is_some_and(|found| found.is_ok_and(is_wanted))
    };
    // An editor has the script as its argument too, but the script's first line does not name the editor.
    let is_interpreter = || {
        let script = head(&handle);
        let line = script.split(|byte| *byte == b'\n').next();
        let line = line.and_then(|line| line.strip_prefix(b"#!"));
        let mut words = line.unwrap_or_default().split(u8::is_ascii_whitespace);
        words.any(|word| !word.is_empty() && file_name(word) == file_name(interpreter))
    };
    arguments.iter().any(names_it) && is_interpreter()
}

/// The inodes of the sockets that a process holds.
fn sockets_of(process: &process::Process) -> ProcResult<HashSet<u64>> {
    let sockets = process.fd()?.flatten().filter_map(|it| match it.target {
        FDTarget::Socket(inode) => Some(inode),
        _ => None,
    });
    Ok(sockets.collect())
}

fn listens(process: &Process, known: &mut Listeners) -> ProcResult<bool> {
    let namespace = target(&entry(process.pid, "ns/net"));
    let process = open(process)?;
    let sockets = sockets_of(&process)?;
    if sockets.is_empty() {
        return Ok(false);
    }
    if let Some(waiting) = known.0.get(&namespace) {
        return Ok(!sockets.is_disjoint(waiting));
    }
    // A table is missing if the kernel lacks its protocol.
    let tcp = [process.tcp(), process.tcp6()]
        .into_iter()
        .flatten()
        .flatten();
    let udp = [process.udp(), process.udp6()]
        .into_iter()
        .flatten()
        .flatten();
    let unix = process.unix().into_iter().flatten();
    let tcp = tcp.filter(|it| it.state == TcpState::Listen);
    let udp = udp.filter(|it| it.remote_address.port() == 0);
    let unix = unix.filter(|it| it.state == UnixState::UNCONNECTED && it.path.is_some());
    let waiting = (tcp.map(|it| it.inode))
        .chain(udp.map(|it| it.inode))
        .chain(unix.map(|it| it.inode));
    // The tables of a process that has exited are missing too, and must not stand for its namespace.
    process.stat()?;
    let waiting = known.0.entry(namespace).or_insert(waiting.collect());
    Ok(!sockets.is_disjoint(waiting))
}

fn any_connected(processes: &[&Process]) -> ProcResult<bool> {
    // The TCP socket tables in `/proc` are per network namespace, so they are read from one process of each namespace.
    let mut namespaces = HashMap::new();
    let mut sockets = HashSet::new();
    for process in processes {
        let Some(own) = unless_gone(open(process).and_then(|it| sockets_of(&it)))? else {
            continue;
        };
        sockets.extend(own);
        namespaces.insert(target(&entry(process.pid, "ns/net")), process);
    }
    for process in namespaces.into_values().filter(|_| !sockets.is_empty()) {
        for table in [process::Process::tcp, process::Process::tcp6] {
            let entries = unless_gone(open(process).and_then(|it| table(&it)))?;
            if entries.iter().flatten().any(|entry| {
                sockets.contains(&entry.inode)
                    && !matches!(entry.state, TcpState::Listen | TcpState::Close)
            }) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::OwnedFd;
    use std::process::{Child, Command, Stdio};

    use super::*;

    /// A shell that waits until it is dropped.
    struct Shell(Child);

    const WAIT: &str = "echo started; read line";

    impl Shell {
        fn start(command: &mut Command) -> (Self, Process) {
            let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut child = command.spawn().unwrap();
            let mut stdout = BufReader::new(child.stdout.take().unwrap());
            stdout.read_line(&mut String::new()).unwrap();
            let entry = process::Process::new(child.id().try_into().unwrap()).unwrap();
            (Self(child), read(&entry).unwrap().unwrap())
        }
    }

    impl Drop for Shell {
        fn drop(&mut self) {
            // Waiting closes the shell's standard input, which ends it.
            let _ = self.0.wait();
        }
    }

    /// Runs a script in a directory. A file that this process writes may be busy for a moment in another test's child.
    fn prepare(script: &str) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let mut shell = Command::new("sh");
        let status = shell.args(["-ec", script]).current_dir(&directory).status();
        assert!(status.unwrap().success());
        directory
    }

    fn is_selected(process: &Process, path: &Path) -> bool {
        let path = path.as_os_str().as_bytes();
        file_names(process).iter().any(|it| it == file_name(path))
            && runs(process, &open_in(Path::new("/"), path).unwrap())
    }

    #[test]
    fn program_is_recognized_by_its_file_even_after_an_upgrade() {
        let directory = prepare("cp /bin/sh server; mkdir other; cp server other; cp server new");
        let path = directory.path().join("server");
        let (_shell, process) = Shell::start(Command::new(&path).args(["-c", WAIT]));
        assert_eq!(process.parent, std::process::id());
        assert!(is_selected(&process, &path));
        assert!(!is_selected(
            &process,
            &directory.path().join("other/server")
        ));
        fs::rename(directory.path().join("new"), &path).unwrap();
        assert!(is_selected(&process, &path));
    }

    #[test]
    fn script_is_recognized_in_its_interpreter_and_not_in_another_reader() {
        let directory = prepare(&format!(
            "printf '#!/usr/bin/env sh\\n{WAIT}\\n' >job; chmod +x job; cp /bin/sh viewer"
        ));
        let path = directory.path().join("job");
        let (_shell, script) = Shell::start(&mut Command::new(&path));
        assert!(is_selected(&script, &path));
        let mut viewer = Command::new(directory.path().join("viewer"));
        let (_shell, viewer) = Shell::start(viewer.arg(&path));
        assert!(!is_selected(&viewer, &path));
    }

    #[test]
    fn process_with_a_name_that_is_not_text_is_read() {
        let script = format!("printf '\\377) Z\\n' >/proc/$$/comm; {WAIT}");
        let (_shell, process) = Shell::start(Command::new("sh").args(["-c", &script]));
        assert!(process.comm.starts_with("\u{fffd}) Z"), "{process:?}");
    }

    #[test]
    fn established_connection_counts_and_a_listener_does_not() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let holding =
            |socket: OwnedFd| Shell::start(Command::new("sh").args(["-c", WAIT]).stderr(socket));
        let (_shell, listening) = holding(listener.into());
        let (_shell, connected) = holding(stream.into());
        assert!(!any_connected(&[&listening]).unwrap());
        assert!(any_connected(&[&listening, &connected]).unwrap());
        let mut known = Listeners::default();
        assert!(!listens(&connected, &mut known).unwrap());
        assert!(listens(&listening, &mut known).unwrap());
        // Only the next scan reads the tables again.
        let (_shell, later) = holding(TcpListener::bind("127.0.0.1:0").unwrap().into());
        assert!(!listens(&later, &mut known).unwrap());
        assert!(listens(&later, &mut Listeners::default()).unwrap());
    }

    #[test]
    fn alias_is_a_link_to_a_unit_of_another_name() {
        let directory = prepare(
            "touch a.service; ln -s /lib/b.service b.service; ln -s /lib/redis-server.service redis.service",
        );
        let alias = (
            "redis.service".to_owned(),
            "redis-server.service".to_owned(),
        );
        assert_eq!(aliases_in(directory.path()), [alias]);
    }

    #[test]
    fn only_the_launcher_and_its_helpers_are_ignored() {
        let executor = b"/usr/lib/systemd/systemd-executor (deleted)";
        assert!(is_launcher(executor, "(sd-pam)"));
        assert!(is_launcher(b"/lib/systemd/systemd", "(nginx)"));
        assert!(!is_launcher(b"/usr/lib/systemd/systemd", "systemd"));
        assert!(!is_launcher(b"/tmp/systemd-executor", "(sd-pam)"));
    }
}
