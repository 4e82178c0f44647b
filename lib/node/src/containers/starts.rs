//! Identifies Docker's and podman's containers as they start, so that the audit can name one that has already ended.
//!
//! It is needed only while the policy has no container selector. Otherwise the module's questions fill the cache.

use std::collections::HashMap;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use rustix::fs::inotify::{self, CreateFlags, Reader, WatchFlags};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::Errno;

use super::identify::Identifier;
use super::{CGROUPS, THIS_NODE, cgroup};

/// How often a new cgroup is checked until its runtime has entered the container's root, and for how long.
const POLL: Duration = Duration::from_millis(10);
const PATIENCE: Duration = Duration::from_secs(10);
/// The most cgroups that are checked at once.
const MAX_PENDING: usize = 128;

/// Watches the top two levels of the cgroup hierarchy.
pub(super) struct Starts {
    identifier: Arc<Identifier>,
    root: PathBuf,
    inotify: OwnedFd,
    /// The watched cgroups, by watch descriptor.
    parents: HashMap<i32, String>,
    /// The new cgroups of containers, each with its deadline.
    pending: HashMap<String, Instant>,
}

/// Starts the thread that watches this machine's cgroups. It calls `is_needed` for each new one, and ends at `None`.
pub fn watch_starts(is_needed: impl Fn() -> Option<bool> + Send + 'static) {
    let run = move || -> io::Result<()> {
        let mut starts = Starts::new(THIS_NODE.clone(), CGROUPS.into())?;
        loop {
            starts.wait()?;
            match is_needed() {
                Some(true) => starts.identify(Instant::now()),
                Some(false) => starts.pending.clear(),
                None => return Ok(()),
            }
        }
    };
    let report = |error: io::Error| {
        tracing::warn!(%error, "cannot watch the cgroups; events may not name short-lived containers");
    };
    let thread = thread::Builder::new().name("container-starts".into());
    if let Err(error) = thread.spawn(move || run().map_err(report)) {
        report(error);
    }
}

impl Starts {
    pub fn new(identifier: Arc<Identifier>, root: PathBuf) -> io::Result<Self> {
        let mut starts = Self {
            identifier,
            root,
            inotify: inotify::init(CreateFlags::CLOEXEC)?,
            parents: HashMap::new(),
            pending: HashMap::new(),
        };
        starts.add_parent(String::new())?;
        // These containers were not seen to start, and are identified when they are needed.
        starts.pending.clear();
        Ok(starts)
    }

    fn add_parent(&mut self, parent: String) -> io::Result<()> {
        let directory = self.root.join(parent.trim_start_matches('/'));
        let flags = WatchFlags::CREATE | WatchFlags::ONLYDIR;
        let watch = inotify::add_watch(&self.inotify, &directory, flags)?;
        // Add the existing child cgroups too: the first container's may have been created before the inotify watch.
        for entry in fs::read_dir(directory)?.flatten() {
            self.add(&parent, &entry.file_name().to_string_lossy());
        }
        self.parents.insert(watch, parent);
        Ok(())
    }

    fn add(&mut self, parent: &str, name: &str) {
        let path = format!("{parent}/{name}");
        let is_parent = name.ends_with(".slice") || ["docker", "libpod_parent"].contains(&name);
        if parent.is_empty() && is_parent {
            // The cgroup may already be gone.
            let _ = self.add_parent(path);
        } else if cgroup::is_an_engines(&path)
            && !name.contains("conmon")
            && self.pending.len() < MAX_PENDING
        {
            self.pending.insert(path, Instant::now() + PATIENCE);
        }
    }

    /// Waits for new cgroups, or only briefly while some are pending.
    pub fn wait(&mut self) -> io::Result<()> {
        let mut flags = OFlags::empty();
        if !self.pending.is_empty() {
            thread::sleep(POLL);
            flags = OFlags::NONBLOCK;
        }
        fcntl_setfl(&self.inotify, flags)?;
        let mut buffer = [MaybeUninit::uninit(); 8192];
        let mut reader = Reader::new(&self.inotify, &mut buffer);
        let mut created = Vec::new();
        loop {
            let event = match reader.next() {
                Err(Errno::AGAIN | Errno::INTR) => break,
                event => event?,
            };
            match (self.parents.get(&event.wd()), event.file_name()) {
                (Some(parent), Some(name)) => {
                    created.push((parent.clone(), name.to_string_lossy().into_owned()));
                }
                // The watched cgroup was removed.
                _ => drop(self.parents.remove(&event.wd())),
            }
            if reader.is_buffer_empty() {
                break;
            }
        }
        for (parent, name) in created {
            self.add(&parent, &name);
        }
        Ok(())
    }

    /// Caches the pending containers that have a process by now.
    pub fn identify(&mut self, now: Instant) {
        let is_found = |path: &str| matches!(self.identifier.running(0, path, now), Ok(Some(_)));
        self.pending.retain(|path, deadline| {
            // crun puts the processes one level further down.
            let is_done = is_found(path) || is_found(&format!("{path}/container"));
            !is_done && now < *deadline && self.root.join(&path[1..]).exists()
        });
    }
}
