// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Walks through this machine's files, and records each place where a zone's access differs from that to its directory.

use std::{
    collections::HashMap,
    fs, io,
    os::unix::{
        ffi::OsStrExt as _,
        fs::{FileTypeExt as _, MetadataExt as _},
    },
    path::{Path, PathBuf},
};

use dsi_advisor::file_scan::{is_local, path_of};
use dsi_engine::{
    Moment, ScId,
    files::{Access, Mount, components, is_system, mounts},
};
use serde::Serialize;

use super::view::{File, View};
use crate::commands::shared::secrets;

/// The local file systems that hold no service's data, but that a zone could read.
const ALSO_LOCAL: &str = "devpts devtmpfs erofs exfat hugetlbfs iso9660 mqueue squashfs vfat";

/// The kernel's own files. A strict zone reads only the public ones, and writing needs a system permission.
const KERNELS: [&str; 2] = ["/proc", "/sys"];

/// What a zone may do with a file.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Rights {
    pub read: bool,
    pub write: bool,
    pub execute: bool,
}

/// A path, and all below it that no other place covers.
#[derive(Serialize)]
pub struct Place {
    pub path: String,
    #[serde(flatten)]
    pub rights: Rights,
    /// How many files and directories it covers.
    pub files: u64,
}

/// A path, with something to say about it.
#[derive(Serialize)]
pub struct Remark {
    pub path: String,
    pub reason: String,
}

/// The results of a walk.
#[derive(Default, Serialize)]
pub struct Found {
    pub examined: u64,
    pub places: Vec<Place>,
    pub secrets: Vec<Remark>,
    pub not_examined: Vec<Remark>,
}

/// What a file has from the directories above it.
#[derive(Clone, Default)]
struct Above {
    /// The device of its mount, and the position of its directory there.
    position: (u32, Vec<u8>),
    closed_levels: u32,
    /// Whether some user cannot search a directory on its path.
    is_hidden: bool,
    /// The index of the place that covers its directory.
    place: Option<usize>,
}

/// One zone's walk.
pub struct Walk<'a> {
    view: &'a View,
    subject: (ScId, Moment),
    /// The uppermost mount at each mount point.
    mounts: HashMap<PathBuf, Mount<'a>>,
    swap_files: Vec<PathBuf>,
    found: Found,
}

impl<'a> Walk<'a> {
    pub fn new(view: &'a View, table: &'a [u8], subject: (ScId, Moment)) -> Self {
        let swaps = fs::read_to_string("/proc/swaps").unwrap_or_default();
        let swaps = swaps.lines().filter_map(|it| it.split_whitespace().next());
        Self {
            view,
            subject,
            mounts: mounts(table)
                .map(|it| (path_of(it.point().as_bytes()), it))
                .collect(),
            swap_files: swaps.map(|it| it.replace("\\040", " ").into()).collect(),
            found: Found::default(),
        }
    }

    /// Examines everything at or below some paths that have no symbolic links. `progress` gets each directory.
    pub fn run(mut self, tops: &[PathBuf], mut progress: impl FnMut(u64, &Path)) -> Found {
        let is_wanted = |path: &Path| tops.iter().any(|it| path.starts_with(it));
        let mut pending = vec![(PathBuf::from("/"), Above::default())];
        while let Some((path, above)) = pending.pop() {
            let next = self
                .visit(&path, above, is_wanted(&path))
                .and_then(|below| {
                    let Some(below) = below else {
                        return Ok(());
                    };
                    progress(self.found.examined, &path);
                    let mut names = fs::read_dir(&path)?
                        .map(|it| Ok(it?.path()))
                        .collect::<io::Result<Vec<_>>>()?;
                    names.retain(|it| is_wanted(it) || tops.iter().any(|top| top.starts_with(it)));
                    names.sort();
                    pending.extend(names.into_iter().rev().map(|it| (it, below.clone())));
                    Ok(())
                });
            if let Some(error) = next.err().filter(|it| it.kind() != io::ErrorKind::NotFound) {
                self.found.not_examined.push(remark(&path, error));
            }
        }
        self.found
    }

    /// Examines one file, if it `is_wanted`. For a directory, returns what its files have from it.
    fn visit(
        &mut self,
        path: &Path,
        mut here: Above,
        is_wanted: bool,
    ) -> io::Result<Option<Above>> {
        if KERNELS.iter().any(|it| path == Path::new(it)) {
            return Ok(None);
        }
        if let Some(mount) = self.mounts.get(path) {
            if !is_local(mount.kind) && !ALSO_LOCAL.split(' ').any(|it| it.as_bytes() == mount.kind)
            {
                let kind = String::from_utf8_lossy(mount.kind);
                return Err(io::Error::other(format!("a file system of type {kind}")));
            }
            (here.position, here.closed_levels) =
                ((mount.device, mount.root().as_bytes().to_vec()), 0);
        } else {
            here.position.1.push(b'/');
            here.position
                .1
                .extend(path.file_name().unwrap_or_default().as_bytes());
        }
        let data = fs::symlink_metadata(path)?;
        let file = File {
            data: &data,
            position: (here.position.0, &here.position.1),
            closed_levels: here.closed_levels,
            is_swap: self.swap_files.iter().any(|it| it == path),
            is_read: false,
        };
        if is_wanted
            && !data.is_symlink()
            && !data.file_type().is_socket()
            && !file.is_ordinary_device()
        {
            here.place = self.record(path, &file, &here);
        }
        if data.mode() & 0o1 == 0 {
            (here.closed_levels, here.is_hidden) =
                (components(&here.position.1).count() as u32 + 1, true);
        }
        Ok(data.is_dir().then_some(here))
    }

    /// Counts a file for the place of its directory, or else for a new one. Returns that place.
    fn record(&mut self, path: &Path, file: &File<'_>, above: &Above) -> Option<usize> {
        let allows = |access| self.view.allows(self.subject, access, file);
        let is_public = is_system(path.as_os_str().as_bytes())
            && !above.is_hidden
            && file.data.mode() & 0o4 != 0;
        let (reads, write) = (allows(Access::Read), allows(Access::Write));
        let is_beyond = !is_public || write;
        let rights = Rights {
            read: reads && is_beyond,
            write,
            execute: is_beyond && allows(Access::Execute),
        };
        // Packages ship many examples and test keys.
        let is_packaged = is_public
            && !["/etc", "/opt", "/usr/local/etc"]
                .iter()
                .any(|it| path.starts_with(it));
        let found = &mut self.found;
        if reads && file.data.is_file() && !is_packaged {
            let kind = secrets::kind(path, file.data.len());
            found.secrets.extend(kind.map(|it| remark(path, it)));
        }
        found.examined += 1;
        let mut place = above.place;
        if place.map(|it| found.places[it].rights).unwrap_or_default() != rights {
            place = Some(found.places.len());
            let path = path.to_string_lossy().into_owned();
            found.places.push(Place {
                path,
                rights,
                files: 0,
            });
        }
        place.inspect(|it| found.places[*it].files += 1)
    }
}

fn remark(path: &Path, reason: impl ToString) -> Remark {
    Remark {
        path: path.to_string_lossy().into_owned(),
        reason: reason.to_string(),
    }
}
