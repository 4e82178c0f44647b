//! Reads a machine's files below a root directory.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// A file that a check needs is missing or unreadable.
#[derive(Debug, thiserror::Error)]
#[error("cannot read /{path}: {source}")]
pub struct ReadError {
    path: String,
    source: io::Error,
}

/// The machine that is checked. Paths are relative to its root directory.
pub struct Host<'a> {
    root: &'a Path,
}

impl<'a> Host<'a> {
    /// The machine with this root directory.
    pub fn new(root: &'a Path) -> Self {
        Self { root }
    }

    /// The root directory.
    pub fn root(&self) -> &Path {
        self.root
    }

    /// Where this process finds one of the machine's files.
    pub fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// Whether a file exists.
    pub fn has(&self, path: &str) -> bool {
        self.path(path).exists()
    }

    /// A file's text, without surrounding white space.
    pub fn read(&self, path: &str) -> Result<String, ReadError> {
        let bytes = fs::read(self.path(path)).map_err(|source| ReadError {
            path: path.to_owned(),
            source,
        })?;
        Ok(String::from_utf8_lossy(&bytes).trim().to_owned())
    }
}
