// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The errors of inference, and advice for each.

use std::{io, path::PathBuf};

/// Why nothing can be inferred.
#[derive(Debug, thiserror::Error)]
pub enum InferError {
    /// The root directory, or something in it, cannot be read.
    #[error("{}: {source}", path.display())]
    Read {
        /// What.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// There is no package database that is understood.
    #[error("{} has no database of dpkg (/var/lib/dpkg/status) and none of rpm", root.display())]
    NoPackages {
        /// The root directory.
        root: PathBuf,
    },
    /// There is a database of rpm's, and no rpm.
    #[error("{}: only `rpm` reads its database, and it does not run: {source}", database.display())]
    NoRpm {
        /// The database.
        database: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// Something cannot be copied out of the root directory, to be read by another program.
    #[error("{}: cannot be copied to {}: {source}", path.display(), to.display())]
    NotCopied {
        /// What.
        path: PathBuf,
        /// Where to.
        to: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// There is no directory for such a copy.
    #[error("{}: rpm's database cannot be copied there, to be read: {source}", directory.display())]
    NoScratch {
        /// Where it was to be.
        directory: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// The package database is damaged.
    #[error("{}: {detail}", path.display())]
    Damaged {
        /// Its file.
        path: PathBuf,
        /// What is wrong with it.
        detail: String,
    },
    /// No free ScID is left above the base.
    #[error("there is no free ScID from {base} on")]
    NoScid {
        /// Where the search began.
        base: u32,
    },
    /// The existing policy is written in a way that nothing can be added to.
    #[error("{}: its elements have a prefix (`{prefix}:`)", file.display())]
    Prefixed {
        /// The policy.
        file: PathBuf,
        /// The prefix.
        prefix: String,
    },
}

impl InferError {
    /// What to do about it.
    pub fn help(&self) -> Option<&'static str> {
        match self {
            Self::NoRpm { .. } => Some("install it here; Debian has it as the package rpm"),
            Self::NotCopied { .. } | Self::NoScratch { .. } => {
                Some("TMPDIR names another directory for such copies")
            }
            Self::NoPackages { .. } => {
                Some("--root names the root directory of a system with packages of dpkg or rpm")
            }
            Self::NoScid { .. } => Some("choose a lower one with --base"),
            Self::Prefixed { .. } => Some(
                "declare the namespace without a prefix, xmlns=\"urn:dsi:dsp:1\", and take the prefix off",
            ),
            Self::Read { .. } | Self::Damaged { .. } => None,
        }
    }
}
