//! Appends JSON lines to a file. Each batch opens the file again, so rotation needs no signal.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use super::connection::invalid;
use super::ocsf::Event;
use crate::error::ExportSettingError;

pub(super) fn encode(events: impl Iterator<Item = Event>) -> Vec<u8> {
    let lines: String = events.map(|event| event.line() + "\n").collect();
    lines.into_bytes()
}

/// Checks that the export file can be written. A full disk does not count as a configuration error.
pub(super) fn check(path: &Path) -> Result<(), ExportSettingError> {
    let Err(error) = open(path) else {
        return Ok(());
    };
    let advice = match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => return Ok(()),
        ErrorKind::ReadOnlyFilesystem | ErrorKind::NotFound => {
            "; use a file in /var/log/dsi, or create the directory and add it to ReadWritePaths= of ssd.service"
        }
        _ => "",
    };
    Err(invalid("destination", path, &format!("{error}{advice}")))
}

fn open(path: &Path) -> io::Result<File> {
    if fs::metadata(path).is_ok_and(|it| !it.is_file()) {
        return Err(io::Error::other("not a regular file"));
    }
    let mut options = OpenOptions::new();
    options.read(true).append(true).create(true).mode(0o640);
    options.open(path)
}

/// Returns when the lines are on the disk.
pub(super) fn append(path: &Path, lines: &[u8]) -> io::Result<()> {
    let mut file = open(path)?;
    let length = file.metadata()?.len();
    let mut last = [b'\n'];
    file.read_at(&mut last, length.saturating_sub(1))?;
    // A crash may have left half a line at the end of the export file.
    let separator: &[u8] = if last == *b"\n" { b"" } else { b"\n" };
    let written = (file.write_all(separator))
        .and_then(|()| file.write_all(lines))
        .and_then(|()| file.sync_data());
    if written.is_err() && file.metadata()?.len() > length {
        file.set_len(length)?;
    }
    written?;
    match path.parent() {
        Some(directory) if length == 0 => File::open(directory)?.sync_all(),
        _ => Ok(()),
    }
}
