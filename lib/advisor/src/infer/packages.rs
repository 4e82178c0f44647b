// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Lists the installed packages and their files, from dpkg's database or else from rpm's.

use std::path::{Path, PathBuf};

use deb822_fast::Deb822;

use super::{error::InferError, package::Package, root::Root, rpm};

const STATUS: &str = "/var/lib/dpkg/status";
const INFO: &str = "/var/lib/dpkg/info";

/// All installed packages.
pub struct Packages {
    all: Vec<Package>,
    /// The database that lists them: `dpkg` or `rpm`.
    pub database: &'static str,
}

impl Packages {
    /// Reads the package database under a root directory.
    pub(crate) fn read(root: &Root) -> Result<Self, InferError> {
        let status = root.read(Path::new(STATUS))?;
        // Where dpkg is only a tool, its database is empty.
        if status.as_ref().is_none_or(String::is_empty)
            && let Some(all) = rpm::packages(root)?
        {
            let database = "rpm";
            return Ok(Self { all, database });
        }
        let status = status.ok_or_else(|| InferError::NoPackages {
            root: root.path().to_owned(),
        })?;
        let database: Deb822 =
            status
                .parse()
                .map_err(|error: deb822_fast::Error| InferError::Damaged {
                    path: root.outer(Path::new(STATUS)),
                    detail: error.to_string(),
                })?;
        let mut all = Vec::new();
        for paragraph in database.iter() {
            let field = |name: &str| paragraph.get(name).unwrap_or("").trim();
            let there = matches!(
                field("Status").split_whitespace().last(),
                Some(
                    "installed"
                        | "unpacked"
                        | "half-configured"
                        | "triggers-awaited"
                        | "triggers-pending"
                )
            );
            if !there {
                continue;
            }
            let name = field("Package").to_owned();
            let names = [
                format!("{name}.list"),
                format!("{name}:{}.list", field("Architecture")),
            ];
            let mut files = Vec::new();
            for list in names {
                if let Some(text) = root.read(&Path::new(INFO).join(list))? {
                    files = text.lines().map(PathBuf::from).collect();
                    break;
                }
            }
            all.push(Package {
                base: field("Essential") == "yes"
                    || ["required", "important", "standard"].contains(&field("Priority")),
                name,
                files,
            });
        }
        all.sort_by(|a, b| a.name.cmp(&b.name));
        let database = "dpkg";
        Ok(Self { all, database })
    }

    /// The packages, sorted by name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Package> {
        self.all.iter()
    }
}
