// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads files under a root directory, which may be another system's. Absolute links resolve inside it and never lead
//! out: the kernel resolves them (`openat2`, RESOLVE_IN_ROOT).

use std::{
    fs::File,
    io::{self, Read},
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{Mode, OFlags, PROC_SUPER_MAGIC, ResolveFlags, fstatfs, open, openat2, readlinkat},
    io::Errno,
};

use super::error::InferError;

/// The maximum size of a file that is read, in bytes. dpkg's package list is the largest such file.
const MAX_LEN: u64 = 64 << 20;

/// The maximum size of a file that is copied, in bytes. rpm's database takes about 100 MiB on a large system.
const MAX_COPY: u64 = 1 << 30;

/// A root directory.
pub struct Root {
    directory: OwnedFd,
    path: PathBuf,
}

impl Root {
    /// Opens a directory as the root.
    pub(crate) fn open(path: &Path) -> Result<Self, InferError> {
        let failed = |source: io::Error| InferError::Read {
            path: path.to_owned(),
            source,
        };
        let real = std::fs::canonicalize(path).map_err(failed)?;
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let directory = open(&real, flags, Mode::empty()).map_err(|errno| failed(errno.into()))?;
        Ok(Self {
            directory,
            path: real,
        })
    }

    /// The root directory's path on this system.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Converts a path inside the root to a path on this system.
    pub(crate) fn outer(&self, path: &Path) -> PathBuf {
        self.path.join(path.strip_prefix("/").unwrap_or(path))
    }

    fn open_at(&self, path: &Path, flags: OFlags) -> Result<Option<OwnedFd>, InferError> {
        let flags = flags | OFlags::CLOEXEC;
        loop {
            match openat2(
                &self.directory,
                path,
                flags,
                Mode::empty(),
                ResolveFlags::IN_ROOT,
            ) {
                Ok(file) => return Ok(Some(file)),
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NXIO) => return Ok(None),
                // A concurrent rename interfered with the path resolution, so try again.
                Err(Errno::AGAIN) => {}
                Err(errno) => return Err(self.failed(path, errno.into())),
            }
        }
    }

    fn failed(&self, path: &Path, source: io::Error) -> InferError {
        InferError::Read {
            path: self.outer(path),
            source,
        }
    }

    /// Opens a regular file for reading; `None` if it is missing or not a regular file. A device or a pipe is never
    /// opened, because opening one can have side effects.
    fn plain(&self, path: &Path) -> Result<Option<File>, InferError> {
        let Some(found) = self.open_at(path, OFlags::PATH)? else {
            return Ok(None);
        };
        let found = File::from(found);
        if !found.metadata().is_ok_and(|data| data.is_file()) {
            return Ok(None);
        }
        match File::open(descriptor(&found)) {
            Ok(file) => Ok(Some(file)),
            // The file belonged to a process that has just exited.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.failed(path, error)),
        }
    }

    /// The first `len` bytes of a regular file; `None` if it is missing or not a regular file.
    pub(crate) fn head(&self, path: &Path, len: u64) -> Result<Option<Vec<u8>>, InferError> {
        let Some(file) = self.plain(path)? else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        file.take(len)
            .read_to_end(&mut bytes)
            .map_err(|error| self.failed(path, error))?;
        Ok(Some(bytes))
    }

    /// The content of a regular file; `None` if it is missing or not a regular file.
    pub(crate) fn read(&self, path: &Path) -> Result<Option<String>, InferError> {
        let bytes = self.head(path, MAX_LEN)?;
        Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// Copies a regular file out of the root, to a path on this system. Returns whether the file exists.
    pub(crate) fn copy(&self, path: &Path, to: &Path) -> Result<bool, InferError> {
        let Some(file) = self.plain(path)? else {
            return Ok(false);
        };
        let copied = File::create_new(to)
            .and_then(|mut copy| io::copy(&mut file.take(MAX_COPY + 1), &mut copy))
            .map_err(|source| InferError::NotCopied {
                path: self.outer(path),
                to: to.to_owned(),
                source,
            })?;
        if copied > MAX_COPY {
            return Err(self.failed(path, io::ErrorKind::FileTooLarge.into()));
        }
        Ok(true)
    }

    /// Whether a directory is on a procfs, which shows this machine's processes whichever root it is mounted in.
    pub(crate) fn is_procfs(&self, path: &Path) -> bool {
        let directory = self.open_at(path, OFlags::PATH | OFlags::DIRECTORY);
        let Ok(Some(directory)) = directory else {
            return false;
        };
        fstatfs(&directory).is_ok_and(|of| of.f_type == PROC_SUPER_MAGIC)
    }

    /// The names in a directory, sorted; empty if the directory is missing.
    pub(crate) fn names(&self, path: &Path) -> Result<Vec<String>, InferError> {
        let Some(directory) = self.open_at(path, OFlags::PATH | OFlags::DIRECTORY)? else {
            return Ok(Vec::new());
        };
        let failed = |error| self.failed(path, error);
        let mut names = Vec::new();
        for entry in std::fs::read_dir(descriptor(&directory)).map_err(failed)? {
            names.push(
                entry
                    .map_err(failed)?
                    .file_name()
                    .to_string_lossy()
                    .into_owned(),
            );
        }
        names.sort();
        Ok(names)
    }

    /// Resolves the links in a path, and returns the result as a path inside the root; `None` if the file is missing.
    pub(crate) fn real(&self, path: &Path) -> Result<Option<PathBuf>, InferError> {
        let Some(file) = self.open_at(path, OFlags::PATH)? else {
            return Ok(None);
        };
        let real = std::fs::read_link(descriptor(&file)).map_err(|e| self.failed(path, e))?;
        let inner = real.strip_prefix(&self.path).unwrap_or(&real);
        Ok(Some(Path::new("/").join(inner)))
    }

    /// The target of a symbolic link; `None` if the path is not a link.
    pub(crate) fn link(&self, path: &Path) -> Result<Option<PathBuf>, InferError> {
        let Some(link) = self.open_at(path, OFlags::PATH | OFlags::NOFOLLOW)? else {
            return Ok(None);
        };
        match readlinkat(&link, "", Vec::new()) {
            Ok(target) => Ok(Some(PathBuf::from(target.to_string_lossy().into_owned()))),
            Err(_) => Ok(None),
        }
    }
}

/// The path of a file descriptor under /proc/self/fd.
fn descriptor(file: &impl AsRawFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn links_stay_within_the_root() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        std::fs::create_dir_all(path.join("usr/bin")).unwrap();
        std::fs::create_dir_all(path.join("etc")).unwrap();
        std::fs::write(path.join("usr/bin/tool"), "within").unwrap();
        std::fs::write(path.join("etc/passwd"), "within, too").unwrap();
        symlink("usr/bin", path.join("bin")).unwrap();
        symlink("/usr/bin/tool", path.join("usr/bin/absolute")).unwrap();
        symlink("../../../../../../etc/passwd", path.join("usr/bin/out")).unwrap();
        symlink("/etc/none", path.join("usr/bin/dangling")).unwrap();
        symlink("round", path.join("usr/bin/round")).unwrap();
        let root = Root::open(path).unwrap();
        let real = |path: &str| root.real(Path::new(path)).unwrap();
        assert_eq!(real("/bin/tool"), Some("/usr/bin/tool".into()));
        assert_eq!(real("/bin/absolute"), Some("/usr/bin/tool".into()));
        assert_eq!(real("/usr/bin/dangling"), None);
        assert_eq!(real("/usr/bin/round"), None);
        let read = |path: &str| root.read(Path::new(path)).unwrap();
        assert_eq!(read("/usr/bin/out").as_deref(), Some("within, too"));
        assert_eq!(read("/usr/bin"), None);
        let link = |path: &str| root.link(Path::new(path)).unwrap();
        assert_eq!(link("/usr/bin/dangling"), Some("/etc/none".into()));
        assert_eq!(link("/usr/bin/tool"), None);
        assert_eq!(root.names(Path::new("/etc")).unwrap(), ["passwd"]);
        assert_eq!(root.names(Path::new("/none")).unwrap(), [""; 0]);
        let copy = tempfile::tempdir().unwrap();
        let copy = copy.path().join("copy");
        assert!(!root.copy(Path::new("/usr/bin"), &copy).unwrap());
        assert!(root.copy(Path::new("/usr/bin/out"), &copy).unwrap());
        assert_eq!(std::fs::read(&copy).unwrap(), b"within, too");
        // An existing file is never overwritten.
        assert!(root.copy(Path::new("/usr/bin/tool"), &copy).is_err());
    }
}
