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
    #[error("{} has no dpkg database (/var/lib/dpkg/status) and no rpm database", root.display())]
    NoPackages {
        /// The root directory.
        root: PathBuf,
    },
    /// There is a database of rpm's, and no rpm.
    #[error("{}: cannot run `rpm` to read this database: {source}", database.display())]
    NoRpm {
        /// The database.
        database: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// Something cannot be copied out of the root directory, to be read by another program.
    #[error("cannot copy {} to {}: {source}", path.display(), to.display())]
    NotCopied {
        /// What.
        path: PathBuf,
        /// Where to.
        to: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// There is no directory for such a copy.
    #[error("{}: cannot use this directory for a temporary copy of the rpm database: {source}", directory.display())]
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
    #[error("no free ScID at or above {base}")]
    NoScid {
        /// Where the search began.
        base: u32,
    },
    /// The existing policy is written in a way that nothing can be added to.
    #[error("{}: elements with a namespace prefix (`{prefix}:`) are not supported", file.display())]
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
            Self::NoRpm { .. } => Some("install rpm on this machine (Debian package `rpm`)"),
            Self::NotCopied { .. } | Self::NoScratch { .. } => {
                Some("set TMPDIR to another directory for temporary copies")
            }
            Self::NoPackages { .. } => {
                Some("set --root to the root directory of a system that uses dpkg or rpm")
            }
            Self::NoScid { .. } => Some("choose a lower first ScID with --base"),
            Self::Prefixed { .. } => Some(
                "declare the default namespace, xmlns=\"urn:dsi:dsp:1\", and remove the prefix",
            ),
            Self::Read { .. } | Self::Damaged { .. } => None,
        }
    }
}
