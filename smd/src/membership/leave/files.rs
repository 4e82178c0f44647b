//! Deletes the files of a node that leaves.

use std::path::Path;
use std::{fs, io};

use crate::membership::leave::LeaveError;

/// The file without which neither the manager nor the boot guard starts.
const NODE: &str = "node.json";
/// Its name while the other files are deleted. It marks the directory as a node's for a repeated run.
const LEAVING: &str = "leaving.json";
/// The name of the boot guard's drop-ins.
const DROP_IN: &str = "50-dsi-guard.conf";

/// Whether there was anything to act on.
fn found(result: io::Result<()>) -> io::Result<bool> {
    match result {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            Ok(false)
        }
        other => other.map(|()| true),
    }
}

/// Keeps the manager and the boot guard from starting, now and after a reboot.
pub(super) fn mark_leaving(directory: &Path) -> Result<(), LeaveError> {
    let node = directory.join(NODE);
    let mark = || match found(fs::rename(&node, directory.join(LEAVING)))? {
        // After a crash, the machine must not boot as a node that lacks some of its files.
        true => fs::File::open(directory)?.sync_all(),
        false => Ok(()),
    };
    mark().map_err(LeaveError::step(format!("rename {}", node.display())))
}

/// Deletes the files in a directory that [`mark_leaving`] has marked, and returns whether it was one.
/// Subdirectories are not the node's, and stay.
pub(super) fn delete_node(directory: &Path) -> Result<bool, LeaveError> {
    let leaving = directory.join(LEAVING);
    let delete = || {
        if !fs::exists(&leaving)? {
            return Ok(false);
        }
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_name() != LEAVING && !entry.file_type()?.is_dir() {
                fs::remove_file(entry.path())?;
            }
        }
        fs::remove_file(&leaving)?;
        fs::File::open(directory)?.sync_all()?;
        // It may be a mount point, or have subdirectories.
        let _ = fs::remove_dir(directory);
        Ok(true)
    };
    delete().map_err(LeaveError::step(format!(
        "delete the files in {}",
        directory.display()
    )))
}

/// Deletes the state that would mislead the manager or the boot guard after another join. The directory stays, because
/// containers may have mounted it.
pub(super) fn delete_runtime(runtime: &Path) -> Result<(), LeaveError> {
    let delete = || {
        for name in ["policy-in-force", "guard-has-run", "workload.sock"] {
            found(fs::remove_file(runtime.join(name)))?;
        }
        found(fs::remove_dir_all(runtime.join("boot"))).map(drop)
    };
    delete().map_err(LeaveError::step(format!(
        "delete the files in {}",
        runtime.display()
    )))
}

/// Deletes the boot guard's drop-ins in a directory of units, and returns the units' names.
pub(super) fn delete_drop_ins(units: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(units)? {
        let entry = entry?;
        if let Some(unit) = entry.file_name().to_string_lossy().strip_suffix(".d")
            && found(fs::remove_file(entry.path().join(DROP_IN)))?
        {
            names.push(unit.to_owned());
        }
    }
    names.sort();
    Ok(names)
}
