// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads and writes a program's label, the extended attribute `security.dsi`. It works on an open file, so that the file
//! that was checked is the one that is changed.

use std::{
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use dsi_engine::{ScId, XattrError, xattr};
use rustix::{
    fs::{FileType, Mode, OFlags, XattrFlags, fgetxattr, fremovexattr, fsetxattr, fstat, open},
    io::{Errno, pread},
};

use crate::exit::Exit;

/// Why a label cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum LabelError {
    /// The file cannot be opened.
    #[error("{}: {source}", path.display())]
    Open { path: PathBuf, source: io::Error },
    /// The file is a symbolic link, which has no label of its own.
    #[error("{} is a symbolic link", path.display())]
    Link { path: PathBuf },
    /// The file is not a regular file.
    #[error("{} is a {kind}; only regular files have labels", path.display())]
    Kind {
        path: PathBuf,
        /// The file's type.
        kind: &'static str,
    },
    /// The file's label is not a valid ScID.
    #[error("{}: invalid label: {fault}", path.display())]
    Damaged { path: PathBuf, fault: XattrError },
    /// A reserved ScID, which no binary can have as its label.
    #[error("cannot label a program with ScID {scid}: {what}")]
    Reserved {
        scid: u32,
        /// What the ScID is reserved for.
        what: &'static str,
    },
    /// The caller may not change labels.
    #[error("{}: not permitted to change the label: {source}", path.display())]
    NotPermitted { path: PathBuf, source: io::Error },
    /// The file system does not support such extended attributes.
    #[error("{}: the file system does not support security.* extended attributes", path.display())]
    Unsupported { path: PathBuf },
    /// Reading or writing the attribute failed.
    #[error("{}: {action} the label: {source}", path.display())]
    Attribute {
        path: PathBuf,
        /// The operation on the attribute that failed, in words.
        action: &'static str,
        source: io::Error,
    },
}

impl LabelError {
    /// The exit code for this error.
    pub fn exit(&self) -> Exit {
        match self {
            Self::NotPermitted { .. } => Exit::NotPermitted,
            Self::Open { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                Exit::NotPermitted
            }
            Self::Reserved { .. } => Exit::Usage,
            _ => Exit::Failed,
        }
    }

    /// Advice on how to fix the error.
    pub fn help(&self) -> Option<String> {
        Some(match self {
            Self::Link { .. } => "specify the link's target, or follow the link with -L".to_owned(),
            Self::Kind { kind: "directory", .. } => "`dsictl label ls DIR` lists the labels in a directory".to_owned(),
            Self::Damaged { path, .. } => format!(
                "replace the label with `dsictl label set {} --scid N`, or remove it with `dsictl label rm`",
                path.display()
            ),
            Self::Reserved { scid: 0, .. } => "`dsictl label rm FILE` removes a label".to_owned(),
            Self::Reserved { .. } => "choose a ScID from 2 to 4294967294".to_owned(),
            Self::NotPermitted { .. } => {
                "run dsictl as root, on a writable file system: changing a label needs CAP_SYS_ADMIN in the initial \
                 user namespace, and also CAP_MAC_ADMIN while dsm.ko is loaded"
                    .to_owned()
            }
            Self::Unsupported { .. } => {
                "move the program to a file system that does, such as ext4, xfs, btrfs or tmpfs (not NFS or FAT)".to_owned()
            }
            _ => return None,
        })
    }
}

/// An open regular file whose label can be read and changed.
pub struct LabelledFile {
    path: PathBuf,
    file: OwnedFd,
}

impl LabelledFile {
    /// Opens a regular file. A symbolic link is followed only with `dereference`.
    pub fn open(path: &Path, dereference: bool) -> Result<Self, LabelError> {
        let follow = if dereference {
            OFlags::empty()
        } else {
            OFlags::NOFOLLOW
        };
        // Opens without blocking, because the path may name a FIFO that has no writer.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC | follow;
        let path = path.to_owned();
        let file = match open(&path, flags, Mode::empty()) {
            Ok(file) => file,
            Err(Errno::LOOP) if !dereference => return Err(LabelError::Link { path }),
            Err(errno) => {
                return Err(LabelError::Open {
                    path,
                    source: errno.into(),
                });
            }
        };
        let stat = match fstat(&file) {
            Ok(stat) => stat,
            Err(errno) => {
                return Err(LabelError::Open {
                    path,
                    source: errno.into(),
                });
            }
        };
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::RegularFile => Ok(Self { path, file }),
            other => Err(LabelError::Kind {
                path,
                kind: kind_name(other),
            }),
        }
    }

    /// The file's label; 0 if it has none.
    pub fn get(&self) -> Result<ScId, LabelError> {
        // The buffer is one byte longer than the longest valid label. A longer value does not fit, and counts as
        // damaged.
        let mut value = [0u8; xattr::MAX_LEN + 1];
        let length = match fgetxattr(&self.file, xattr::NAME, value.as_mut_slice()) {
            Ok(length) => length,
            Err(Errno::NODATA | Errno::OPNOTSUPP) => return Ok(ScId::KERNEL),
            Err(Errno::RANGE) => value.len(),
            Err(errno) => return Err(self.failed("reading", errno)),
        };
        xattr::parse(&value[..length]).map_err(|fault| LabelError::Damaged {
            path: self.path.clone(),
            fault,
        })
    }

    /// Whether the file is a script. For a script, the kernel uses the interpreter's label.
    pub fn is_script(&self) -> bool {
        let mut magic = [0; 2];
        pread(&self.file, &mut magic, 0).is_ok() && magic == *b"#!"
    }

    /// Sets the file's label.
    pub fn set(&self, scid: ScId) -> Result<(), LabelError> {
        let reserved = |what| Err(LabelError::Reserved { scid: scid.0, what });
        match scid {
            ScId::KERNEL => return reserved("it means that a file has no label"),
            ScId::MANAGEMENT => {
                return reserved(
                    "it is reserved for DSI's management programs, which switch to it themselves",
                );
            }
            ScId::OUTSIDE => return reserved("it is reserved for peers outside the cluster"),
            _ => {}
        }
        fsetxattr(
            &self.file,
            xattr::NAME,
            scid.0.to_string().as_bytes(),
            XattrFlags::empty(),
        )
        .map_err(|errno| self.failed("setting", errno))
    }

    /// Removes the file's label, if it has one.
    pub fn remove(&self) -> Result<(), LabelError> {
        match fremovexattr(&self.file, xattr::NAME) {
            Ok(()) | Err(Errno::NODATA) => Ok(()),
            Err(errno) => Err(self.failed("removing", errno)),
        }
    }

    fn failed(&self, action: &'static str, errno: Errno) -> LabelError {
        let (path, source) = (self.path.clone(), io::Error::from(errno));
        match errno {
            Errno::PERM | Errno::ACCESS => LabelError::NotPermitted { path, source },
            Errno::OPNOTSUPP => LabelError::Unsupported { path },
            _ => LabelError::Attribute {
                path,
                action,
                source,
            },
        }
    }
}

fn kind_name(kind: FileType) -> &'static str {
    match kind {
        FileType::Directory => "directory",
        FileType::Fifo => "pipe",
        FileType::Socket => "socket",
        FileType::CharacterDevice | FileType::BlockDevice => "device",
        _ => "special file",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A labelled file, or `None` after printing the reason: `security.*` attributes need root and a file system that
    /// supports them.
    fn labelled() -> Option<(tempfile::TempDir, PathBuf)> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("program");
        std::fs::write(&path, "#!/bin/true\n").unwrap();
        match LabelledFile::open(&path, false).unwrap().set(ScId(10)) {
            Ok(()) => Some((directory, path)),
            Err(error @ (LabelError::NotPermitted { .. } | LabelError::Unsupported { .. })) => {
                eprintln!("labels cannot be set here: {error}");
                None
            }
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    fn a_label_is_set_changed_and_removed() {
        let Some((_directory, path)) = labelled() else {
            return;
        };
        let file = LabelledFile::open(&path, false).unwrap();
        assert_eq!(file.get().unwrap(), ScId(10));
        file.set(ScId(20)).unwrap();
        assert_eq!(file.get().unwrap(), ScId(20));
        file.remove().unwrap();
        file.remove().unwrap();
        assert_eq!(file.get().unwrap(), ScId::KERNEL);
    }

    #[test]
    fn a_damaged_label_is_reported_and_can_be_replaced() {
        let Some((_directory, path)) = labelled() else {
            return;
        };
        for damage in ["10\n", "010", "", "99999999999999"] {
            let file = LabelledFile::open(&path, false).unwrap();
            fsetxattr(
                &file.file,
                xattr::NAME,
                damage.as_bytes(),
                XattrFlags::empty(),
            )
            .unwrap();
            assert!(
                matches!(file.get(), Err(LabelError::Damaged { .. })),
                "{damage:?}"
            );
        }
        let file = LabelledFile::open(&path, false).unwrap();
        file.set(ScId(10)).unwrap();
        assert_eq!(file.get().unwrap(), ScId(10));
    }

    #[test]
    fn reserved_numbers_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("program");
        std::fs::write(&path, "").unwrap();
        let file = LabelledFile::open(&path, false).unwrap();
        for scid in [0, 1, u32::MAX] {
            assert!(
                matches!(file.set(ScId(scid)), Err(LabelError::Reserved { .. })),
                "{scid}"
            );
        }
    }

    #[test]
    fn links_directories_and_pipes_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("program");
        let link = directory.path().join("link");
        std::fs::write(&target, "").unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        assert!(matches!(
            LabelledFile::open(&link, false),
            Err(LabelError::Link { .. })
        ));
        assert!(LabelledFile::open(&link, true).is_ok());
        let error = LabelledFile::open(directory.path(), false).err().unwrap();
        assert!(matches!(
            error,
            LabelError::Kind {
                kind: "directory",
                ..
            }
        ));
        assert!(matches!(
            LabelledFile::open(&directory.path().join("none"), false),
            Err(LabelError::Open { .. })
        ));
        assert!(matches!(
            LabelledFile::open(Path::new("/dev/null"), false),
            Err(LabelError::Kind { kind: "device", .. })
        ));
    }
}
