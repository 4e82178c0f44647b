// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Lists the packages that rpm has installed. Only `rpm` itself reads all formats of its database, so this runs it; it may
//! be another distribution's. Nothing is installed or changed.
//!
//! `rpm` must never get a path from the root directory: it expands macros in paths, and `%(…)` runs a command. It therefore
//! reads a copy, in a directory that is named here.

use std::{
    collections::BTreeMap,
    env,
    fs::Permissions,
    io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use tempfile::TempDir;

use super::{error::InferError, package::Package, root::Root};

/// Where rpm keeps its database; the newer place first.
const PLACES: [&str; 2] = ["/usr/lib/sysimage/rpm", "/var/lib/rpm"];

/// The database's file name in the SQLite, rpm-native and Berkeley DB formats. The other files beside it add no information.
const DATABASES: [&str; 3] = ["rpmdb.sqlite", "Packages.db", "Packages"];

/// The suffix of SQLite's write-ahead log, which holds changes that are not yet in the database file.
const CHANGES: &str = "-wal";

/// The directories in which dnf and yum list the packages that must not be removed.
const PROTECTED: [&str; 2] = ["/etc/dnf/protected.d", "/etc/yum/protected.d"];

/// The query format that makes rpm print one line for each file of each package.
const LINES: &str = "[%{=NAME}\\t%{FILENAMES}\\n]";

/// All packages that have files; none if there is no database.
pub(crate) fn packages(root: &Root) -> Result<Option<Vec<Package>>, InferError> {
    let scratch = scratch()?;
    let Some(database) = copied(root, scratch.path())? else {
        return Ok(None);
    };
    let listed = Command::new("rpm")
        .arg("--dbpath")
        .arg(scratch.path())
        .args(["--query", "--all", "--queryformat", LINES])
        // Pass on neither the user's secrets nor their personal rpm macros.
        .env_clear()
        .envs(env::var_os("PATH").map(|path| ("PATH", path)))
        .env("HOME", scratch.path())
        .env("LC_ALL", "C")
        .current_dir(scratch.path())
        .stdin(Stdio::null())
        .output()
        .map_err(|source| InferError::NoRpm {
            database: database.clone(),
            source,
        })?;
    let mut files: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    for line in String::from_utf8_lossy(&listed.stdout).lines() {
        if let Some((name, path)) = line.split_once('\t') {
            files.entry(name.to_owned()).or_default().push(path.into());
        }
    }
    // rpm treats a database in an unknown format as empty, and only prints a warning.
    if !listed.status.success() || files.is_empty() {
        let said = String::from_utf8_lossy(&listed.stderr);
        return Err(InferError::Damaged {
            path: database,
            detail: format!("rpm found no packages in this database. {}", said.trim()),
        });
    }
    let protected = protected(root)?;
    let packages = files.into_iter().map(|(name, files)| Package {
        base: protected.contains(&name),
        name,
        files,
    });
    Ok(Some(packages.collect()))
}

/// Creates a private temporary directory whose path has no `%`, which rpm would expand as a macro.
fn scratch() -> Result<TempDir, InferError> {
    let failed = |source| InferError::NoScratch {
        directory: env::temp_dir(),
        source,
    };
    let scratch = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .map_err(failed)?;
    if scratch
        .path()
        .as_os_str()
        .as_encoded_bytes()
        .contains(&b'%')
    {
        return Err(failed(io::Error::other(
            "rpm would expand the `%` in its path",
        )));
    }
    Ok(scratch)
}

/// Copies the database into `scratch`, and returns the original's path; `None` if there is no database.
fn copied(root: &Root, scratch: &Path) -> Result<Option<PathBuf>, InferError> {
    for place in PLACES {
        for name in DATABASES {
            let database = Path::new(place).join(name);
            if root.copy(&database, &scratch.join(name))? {
                let changes = format!("{name}{CHANGES}");
                root.copy(&Path::new(place).join(&changes), &scratch.join(changes))?;
                return Ok(Some(root.outer(&database)));
            }
        }
    }
    Ok(None)
}

/// The names of the packages that dnf and yum protect from removal.
fn protected(root: &Root) -> Result<Vec<String>, InferError> {
    let mut names = Vec::new();
    for directory in PROTECTED.map(Path::new) {
        for file in root.names(directory)? {
            let text = root.read(&directory.join(file))?.unwrap_or_default();
            names.extend(text.split_whitespace().map(str::to_owned));
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_users_cannot_read_the_copy() {
        let scratch = scratch().unwrap();
        let mode = scratch.path().metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
    }
}
