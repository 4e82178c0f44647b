//! Bounded reads of the node's processes, cgroups and files.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Mode, OFlags, ResolveFlags, StatxFlags, statx};
use rustix::io::Errno;
use serde::de::DeserializeOwned;

use super::error::Cause;

/// Bytes that are read of a file in `/proc` or `/sys`.
const MAX_KERNEL_FILE: u64 = 1 << 20;

/// The largest state file of an engine. podman lists all its containers in one, with about 1 KiB each.
const MAX_STATE_FILE: u64 = 64 << 20;

/// The most ancestors of a process that are examined.
pub(super) const MAX_DEPTH: usize = 1024;

/// The file `status` of a process.
pub struct Status(String);

impl Status {
    /// The words of a line, such as `Name:`.
    pub fn field(&self, name: &str) -> impl Iterator<Item = &str> {
        let value = self.0.lines().find_map(|line| line.strip_prefix(name));
        value.unwrap_or_default().split_ascii_whitespace()
    }

    /// The parent, unless it is PID 1.
    pub fn parent(&self) -> Option<u32> {
        self.field("PPid:")
            .next()?
            .parse()
            .ok()
            .filter(|it| *it > 1)
    }

    /// Whether root runs the process in the node's own PID namespace.
    pub fn is_host_root(&self) -> bool {
        self.field("Uid:").eq(["0"; 4]) && self.field("NSpid:").count() == 1
    }
}

/// The directories that show the node's processes and cgroups, such as `/proc`.
#[derive(Clone, Debug)]
pub struct Host {
    /// Where procfs is mounted.
    pub proc: PathBuf,
    /// Where the cgroup hierarchy is mounted.
    pub cgroups: PathBuf,
}

/// Whether this is the error for a file that does not exist, or of a process that has exited.
pub(super) fn is_gone(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::NOENT | Errno::SRCH | Errno::NOTDIR)
    )
}

fn text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::with_capacity(4096);
    File::open(path)?
        .take(MAX_KERNEL_FILE)
        .read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

impl Host {
    pub(super) fn entry(&self, pid: u32, name: &str) -> PathBuf {
        self.proc.join(pid.to_string()).join(name)
    }

    pub(super) fn read(&self, pid: u32, name: &str) -> io::Result<String> {
        text(&self.entry(pid, name))
    }

    /// Reads a process's file `status`.
    pub fn status(&self, pid: u32) -> io::Result<Status> {
        self.read(pid, "status").map(Status)
    }

    /// The file name of a process's executable. A process chooses its own name, but not this one.
    pub(super) fn program(&self, pid: u32) -> io::Result<String> {
        let program = fs::read_link(self.entry(pid, "exe"))?;
        Ok(program
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned())
    }

    /// The cgroup of a process in the unified hierarchy.
    pub(super) fn cgroup(&self, pid: u32) -> Option<String> {
        let all = self.read(pid, "cgroup").ok()?;
        let unified = all.lines().find_map(|line| line.strip_prefix("0::"));
        Some(unified.unwrap_or("/").to_owned())
    }

    /// Whether a link of a process, such as `root` or `ns/pid`, leads elsewhere than that of PID 1.
    pub(super) fn has_own(&self, pid: u32, link: &str) -> io::Result<bool> {
        let file = |pid| fs::metadata(self.entry(pid, link)).map(|it| (it.dev(), it.ino()));
        Ok(file(pid)? != file(1)?)
    }

    /// Whether a process's executable is on none of the process's own mounts, as a container runtime's is until the
    /// container starts.
    pub(super) fn runs_foreign_program(&self, pid: u32) -> bool {
        let check = || {
            let exe = self.entry(pid, "exe");
            let program = statx(CWD, exe, AtFlags::STATX_DONT_SYNC, StatxFlags::MNT_ID).ok()?;
            let start = format!("{} ", program.stx_mnt_id);
            let mounts = self.read(pid, "mountinfo").ok()?;
            Some(!mounts.lines().any(|line| line.starts_with(&start)))
        };
        check().unwrap_or(false)
    }

    /// Whether a process of runc or crun waits for its container to be started. The start removes the FIFO.
    pub(super) fn awaits_start(&self, pid: u32) -> bool {
        let descriptors = fs::read_dir(self.entry(pid, "fd")).into_iter().flatten();
        let mut files = descriptors
            .flatten()
            .flat_map(|it| fs::read_link(it.path()));
        files.any(|file| file.ends_with("exec.fifo"))
    }

    fn cgroup_directory(&self, cgroup: &str) -> PathBuf {
        self.cgroups.join(cgroup.trim_start_matches('/'))
    }

    pub(super) fn has_cgroup(&self, cgroup: &str) -> bool {
        self.cgroup_directory(cgroup).exists()
    }

    /// The processes of a cgroup.
    pub(super) fn all_members(&self, cgroup: &str) -> Vec<u32> {
        let list = text(&self.cgroup_directory(cgroup).join("cgroup.procs")).unwrap_or_default();
        list.lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// The first few of them.
    pub(super) fn members(&self, cgroup: &str) -> Vec<u32> {
        self.all_members(cgroup).into_iter().take(8).collect()
    }

    /// An engine's state file, if it exists. The path is PID 1's, because smd's unit hides the home directories.
    pub(super) fn state<T: DeserializeOwned>(&self, path: &Path) -> Result<Option<T>, Cause> {
        let open = || {
            let flags = OFlags::PATH | OFlags::CLOEXEC;
            let root = rustix::fs::open(self.entry(1, "root"), flags, Mode::empty())?;
            let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
            let open =
                || rustix::fs::openat2(&root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT);
            // The kernel asks for a retry if a mount anywhere has raced with a `..` in a symbolic link.
            let mut attempts = std::iter::repeat_with(open).take(16);
            let opened = attempts.find(|it| !matches!(it, Err(Errno::AGAIN)));
            opened.unwrap_or(Err(Errno::AGAIN))
        };
        parse(path, open().map(File::from).map_err(io::Error::from))
    }

    /// A JSON file in the working directory of a process, if it exists.
    pub(super) fn state_of<T: DeserializeOwned>(
        &self,
        pid: u32,
        name: &str,
    ) -> Result<Option<T>, Cause> {
        let path = self.entry(pid, "cwd").join(name);
        parse(&path, File::open(&path))
    }
}

fn parse<T: DeserializeOwned>(path: &Path, file: io::Result<File>) -> Result<Option<T>, Cause> {
    let read = || {
        let file = file?;
        let metadata = file.metadata()?;
        if !metadata.is_file() || metadata.len() > MAX_STATE_FILE {
            return Err(io::Error::other("not a regular file of at most 64 MiB"));
        }
        let mut bytes = Vec::with_capacity(metadata.len() as usize + 1);
        file.take(MAX_STATE_FILE).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    match read() {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|error| Cause::file(path, error)),
        Err(error) if is_gone(&error) => Ok(None),
        Err(error) => Err(Cause::file(path, error)),
    }
}
