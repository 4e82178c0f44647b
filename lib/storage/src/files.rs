//! Atomic, durable writes and bounded reads of small files.
//!
//! Every key, certificate, profile and last good policy is stored through this module. A partly written file never has
//! its final name, and a private file never has wider permissions, even briefly.

use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Largest configuration or credential file.
pub const MAX_FILE: u64 = 64 * 1024;

/// Why a file could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The operating system returned an error.
    #[error("{action} {}: {source}", path.display())]
    Io {
        /// The operation that failed, such as `reading`.
        action: &'static str,
        /// The file that the operation failed on.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The file exceeds the caller's size limit.
    #[error("{}: file is larger than the limit of {limit} bytes", path.display())]
    TooLarge {
        /// The oversized file.
        path: PathBuf,
        /// The maximum size, in bytes.
        limit: u64,
    },
    /// The machine's seal, which encrypts key files, cannot be created or used.
    #[error("{}: machine seal error: {why}; see \"Keys at rest\" in docs/getting-started/install.md", path.display())]
    Sealed {
        /// The path of the seal's file, or of the file that it encrypts.
        path: PathBuf,
        /// Why sealing or unsealing failed.
        why: String,
    },
    /// A private file can be read by others.
    #[error("{}: secret file is readable by others (mode {mode:04o}); chmod 600 it, and replace the secret if it may \
         have been read", path.display())]
    NotPrivate {
        /// The file that holds the secret.
        path: PathBuf,
        /// The file's permission bits.
        mode: u32,
    },
}

impl FileError {
    fn io(action: &'static str, path: &Path, source: io::Error) -> Self {
        Self::Io {
            action,
            path: path.to_owned(),
            source,
        }
    }

    /// Whether the error is that the file does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

/// Writes a file that only its owner can read (0600), atomically and durably.
pub fn write_private(path: &Path, content: &[u8]) -> Result<(), FileError> {
    write_atomically(path, content, 0o600)
}

/// Writes a file that everybody can read (0644), atomically and durably.
pub fn write_public(path: &Path, content: &[u8]) -> Result<(), FileError> {
    write_atomically(path, content, 0o644)
}

fn write_atomically(path: &Path, content: &[u8], mode: u32) -> Result<(), FileError> {
    let mut file = AtomicFile::create(path, mode)?;
    file.write(content)?;
    file.finish()
}

/// A file that is written under a temporary name and renamed when complete. Dropping it earlier deletes it.
pub struct AtomicFile {
    file: File,
    temporary: PathBuf,
    path: PathBuf,
}

impl AtomicFile {
    /// Begins a file that only its owner can read (0600).
    pub fn private(path: &Path) -> Result<Self, FileError> {
        Self::create(path, 0o600)
    }

    fn create(path: &Path, mode: u32) -> Result<Self, FileError> {
        let mut name = OsString::from(".");
        name.push(path.file_name().unwrap_or_default());
        name.push(format!(".{}.new", std::process::id()));
        let temporary = directory_of(path).join(name);
        match fs::remove_file(&temporary) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(FileError::io("removing", &temporary, error));
            }
            _ => {}
        }
        remove_abandoned(directory_of(path), path.file_name());
        let file = loop {
            let file = OpenOptions::new()
                .write(true)
                .create_new(true)
                .mode(mode)
                .open(&temporary)
                .map_err(|error| FileError::io("creating", &temporary, error))?;
            // The lock tells the cleanup of temporary files that the writer is still running. If the file system has no
            // locks, the cleanup skips the file.
            let _ = file.lock();
            // Another process may have removed the temporary file before it was locked.
            if !file.metadata().is_ok_and(|it| it.nlink() == 0) {
                break file;
            }
        };
        Ok(Self {
            file,
            temporary,
            path: path.to_owned(),
        })
    }

    /// Appends to the file.
    pub fn write(&mut self, content: &[u8]) -> Result<(), FileError> {
        self.file
            .write_all(content)
            .map_err(|error| FileError::io("writing", &self.temporary, error))
    }

    /// Syncs the file and renames it to its final name, durably.
    pub fn finish(self) -> Result<(), FileError> {
        self.file
            .sync_all()
            .map_err(|error| FileError::io("syncing", &self.temporary, error))?;
        fs::rename(&self.temporary, &self.path)
            .map_err(|error| FileError::io("renaming to", &self.path, error))?;
        let directory = directory_of(&self.path);
        File::open(directory)
            .and_then(|directory| directory.sync_all())
            .map_err(|error| FileError::io("syncing", directory, error))
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        // The temporary file was already renamed, or the caller already has an error. If this removal fails, the next
        // write removes the file.
        let _ = fs::remove_file(&self.temporary);
    }
}

/// Removes the temporary files that crashed writers left in a directory, which may hold keys: those for one file
/// `name`, or all. What cannot be removed is left for the next time.
pub(crate) fn remove_abandoned(directory: &Path, name: Option<&OsStr>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let found = entry.file_name();
        let target = found.to_str().and_then(|found| {
            let (target, pid) = found
                .strip_prefix('.')?
                .strip_suffix(".new")?
                .rsplit_once('.')?;
            pid.parse::<u32>().ok().map(|_| target)
        });
        if target.is_some_and(|target| name.is_none_or(|name| name == target))
            && entry.file_type().is_ok_and(|kind| kind.is_file())
            && let Ok(file) = File::open(entry.path())
            && file.try_lock().is_ok()
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Reads a file of at most `limit` bytes.
pub fn read(path: &Path, limit: u64) -> Result<Vec<u8>, FileError> {
    let file = File::open(path).map_err(|error| FileError::io("reading", path, error))?;
    read_open(file, path, limit)
}

/// Reads a file of at most `limit` bytes that holds a secret; refuses it if others can read it.
pub fn read_private(path: &Path, limit: u64) -> Result<Vec<u8>, FileError> {
    let file = File::open(path).map_err(|error| FileError::io("reading", path, error))?;
    let mode = file
        .metadata()
        .map_err(|error| FileError::io("reading", path, error))?
        .permissions()
        .mode()
        & 0o7777;
    if mode & 0o077 != 0 {
        return Err(FileError::NotPrivate {
            path: path.to_owned(),
            mode,
        });
    }
    read_open(file, path, limit)
}

fn read_open(file: File, path: &Path, limit: u64) -> Result<Vec<u8>, FileError> {
    let mut content = Vec::new();
    file.take(limit.saturating_add(1))
        .read_to_end(&mut content)
        .map_err(|error| FileError::io("reading", path, error))?;
    if content.len() as u64 > limit {
        return Err(FileError::TooLarge {
            path: path.to_owned(),
            limit,
        });
    }
    Ok(content)
}

/// Removes a file.
pub fn remove(path: &Path) -> Result<(), FileError> {
    fs::remove_file(path).map_err(|error| FileError::io("removing", path, error))
}

/// Makes a directory, and those above it, that only its owner can enter (0700). An existing one is kept.
pub fn create_private_directory(path: &Path) -> Result<(), FileError> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(|error| FileError::io("creating directory", path, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn private_file_is_private_and_replaced_whole() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        write_private(&path, b"first").unwrap();
        write_private(&path, b"second").unwrap();
        assert_eq!(mode(&path), 0o600);
        assert_eq!(read_private(&path, 16).unwrap(), b"second");
        assert_eq!(
            fs::read_dir(directory.path()).unwrap().count(),
            1,
            "nothing is left over"
        );
    }

    #[test]
    fn secret_that_others_can_read_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        write_public(&path, b"secret").unwrap();
        assert!(matches!(
            read_private(&path, 16),
            Err(FileError::NotPrivate { mode: 0o644, .. })
        ));
        assert_eq!(read(&path, 16).unwrap(), b"secret");
    }

    #[test]
    fn temporary_files_of_crashed_writers_are_removed_and_no_others() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        let names = [".key.1.new", ".other.key.1.new", ".key.old.new"];
        for name in names {
            fs::write(at(name), b"secret").unwrap();
        }
        let live = AtomicFile::private(&at("live")).unwrap();
        write_private(&at("key"), b"new").unwrap();
        assert_eq!(names.map(|name| at(name).exists()), [false, true, true]);
        crate::secrets::seal_up(directory.path(), &[], 0).unwrap();
        assert_eq!(names.map(|name| at(name).exists()), [false, false, true]);
        live.finish().unwrap();
    }

    #[test]
    fn oversized_file_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("f");
        write_public(&path, &[0; 17]).unwrap();
        assert!(matches!(
            read(&path, 16),
            Err(FileError::TooLarge { limit: 16, .. })
        ));
        assert_eq!(read(&path, 17).unwrap().len(), 17);
    }

    #[test]
    fn write_into_missing_directory_fails_with_its_name() {
        let directory = tempfile::tempdir().unwrap();
        let error = write_public(&directory.path().join("no/such/file"), b"").unwrap_err();
        assert!(error.to_string().contains("no/such"), "{error}");
    }
}
