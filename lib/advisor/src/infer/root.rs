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

/// Bytes of the largest file that is read: dpkg's list of packages is the largest there is.
const MAX_LEN: u64 = 64 << 20;

/// Bytes of the largest file that is copied: rpm's database takes some 100 MiB of a large system.
const MAX_COPY: u64 = 1 << 30;

/// A root directory.
pub struct Root {
    directory: OwnedFd,
    path: PathBuf,
}

impl Root {
    /// Opens it.
    pub fn open(path: &Path) -> Result<Self, InferError> {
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

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// A path of the root's as one of this system's.
    pub fn outer(&self, path: &Path) -> PathBuf {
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
                // Something was renamed on the way.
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

    /// A plain file, to be read; none if it is not there or is none. A device or a pipe is not even opened, which could
    /// do something already.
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
            // Of a process that has just ended.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.failed(path, error)),
        }
    }

    /// The first bytes of a plain file; none if it is not there or is none.
    pub fn head(&self, path: &Path, len: u64) -> Result<Option<Vec<u8>>, InferError> {
        let Some(file) = self.plain(path)? else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        file.take(len)
            .read_to_end(&mut bytes)
            .map_err(|error| self.failed(path, error))?;
        Ok(Some(bytes))
    }

    /// The content of a plain file; none if it is not there or is none.
    pub fn read(&self, path: &Path) -> Result<Option<String>, InferError> {
        let bytes = self.head(path, MAX_LEN)?;
        Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// Copies a plain file out of the root, to a path of this system's; whether it is there.
    pub fn copy(&self, path: &Path, to: &Path) -> Result<bool, InferError> {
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

    /// Whether a directory is of a kernel's table of processes, which is this machine's whatever root it is mounted in.
    pub fn is_procfs(&self, path: &Path) -> bool {
        let directory = self.open_at(path, OFlags::PATH | OFlags::DIRECTORY);
        let Ok(Some(directory)) = directory else {
            return false;
        };
        fstatfs(&directory).is_ok_and(|of| of.f_type == PROC_SUPER_MAGIC)
    }

    /// The names in a directory, sorted; none if it is not there.
    pub fn names(&self, path: &Path) -> Result<Vec<String>, InferError> {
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

    /// The path, in the root, of the file that a path leads to; none if there is none.
    pub fn real(&self, path: &Path) -> Result<Option<PathBuf>, InferError> {
        let Some(file) = self.open_at(path, OFlags::PATH)? else {
            return Ok(None);
        };
        let real = std::fs::read_link(descriptor(&file)).map_err(|e| self.failed(path, e))?;
        let inner = real.strip_prefix(&self.path).unwrap_or(&real);
        Ok(Some(Path::new("/").join(inner)))
    }

    /// What a symbolic link says; none if it is none.
    pub fn link(&self, path: &Path) -> Result<Option<PathBuf>, InferError> {
        let Some(link) = self.open_at(path, OFlags::PATH | OFlags::NOFOLLOW)? else {
            return Ok(None);
        };
        match readlinkat(&link, "", Vec::new()) {
            Ok(target) => Ok(Some(PathBuf::from(target.to_string_lossy().into_owned()))),
            Err(_) => Ok(None),
        }
    }
}

/// A descriptor by the name that it has in /proc.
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
        // Nothing is written over.
        assert!(root.copy(Path::new("/usr/bin/tool"), &copy).is_err());
    }
}
