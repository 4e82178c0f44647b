//! Appends lines to a file that other programs read, and may rotate at any time.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

/// Opens a file for appending, and creates it with `mode` if it is missing.
pub(crate) fn open(path: &Path, mode: u32) -> io::Result<File> {
    if fs::metadata(path).is_ok_and(|it| !it.is_file()) {
        return Err(io::Error::other("not a regular file"));
    }
    let mut options = OpenOptions::new();
    options.read(true).append(true).create(true).mode(mode);
    options.open(path)
}

/// Writes all of the lines to the disk, or none. It opens the file again, so rotation needs no signal.
pub(crate) fn append(path: &Path, mode: u32, lines: &[u8]) -> io::Result<()> {
    let mut file = open(path, mode)?;
    let length = file.metadata()?.len();
    let mut last = *b"\n";
    file.read_at(&mut last, length.saturating_sub(1))?;
    // A crash may have left half a line at the end of the file.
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
