// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! An installed package, whichever package manager installed it.

use std::path::PathBuf;

/// An installed package.
#[derive(Debug)]
pub struct Package {
    /// Its name.
    pub name: String,
    /// Whether the distribution says that every system has it: it is part of the operating system.
    pub base: bool,
    /// Its files, as it names them.
    pub files: Vec<PathBuf>,
}
