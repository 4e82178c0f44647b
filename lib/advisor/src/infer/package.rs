// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! An installed package, whichever package manager installed it.

use std::path::PathBuf;

/// An installed package.
#[derive(Debug)]
pub(crate) struct Package {
    /// The package's name, without a version.
    pub name: String,
    /// Whether the distribution requires the package on every system, as part of the operating system.
    pub base: bool,
    /// The package's files, with the paths that the database lists.
    pub files: Vec<PathBuf>,
}
