// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Where a capture is written: a new private file, or a pipe.

use std::{
    fs::{self, File},
    io::{self, IsTerminal as _, Write as _},
    os::{fd::AsFd as _, unix::fs::OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use crate::failure::Failure;

/// A capture's destination. A file that nothing was written to is removed when this is dropped.
pub struct Sink {
    file: File,
    /// The capture file; `None` for standard output.
    path: Option<PathBuf>,
    written: u64,
}

impl Sink {
    /// Creates the file, or takes standard output for `-`. An existing file may be evidence or readable by others, so it
    /// is refused.
    pub fn open(path: &Path) -> Result<Self, Failure> {
        let invalid = |problem| Failure::Filter {
            option: "--output",
            problem,
        };
        let path = Some(path.to_owned()).filter(|path| path.as_os_str() != "-");
        let file = match &path {
            None if io::stdout().is_terminal() => {
                let problem =
                    "standard output is a terminal; name a file, or add `| wireshark -k -i -`";
                return Err(invalid(problem.to_owned()));
            }
            None => io::stdout().as_fd().try_clone_to_owned().map(File::from),
            Some(path) => File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(path),
        };
        let name = path.as_deref().unwrap_or(Path::new("-")).display();
        let file = file.map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => {
                invalid(format!("{name} exists; remove it, or choose another name"))
            }
            kind => Failure::System {
                action: "creating the capture file",
                source: io::Error::new(kind, format!("{name}: {error}")),
            },
        })?;
        Ok(Self {
            file,
            path,
            written: 0,
        })
    }

    /// The capture file; `None` for standard output.
    pub fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    /// Writes whole blocks. Returns false if the pipe's reader has exited. After an error, a file ends with the previous
    /// block.
    pub fn write(&mut self, blocks: &[u8]) -> Result<bool, Failure> {
        match self.file.write_all(blocks) {
            Ok(()) => {
                self.written += blocks.len() as u64;
                Ok(true)
            }
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
            Err(source) => {
                if self.path.is_some() {
                    // A failure to truncate the file is ignored, because the write error is the one to report.
                    let _ = self.file.set_len(self.written);
                }
                let action = "writing the capture";
                Err(Failure::System { action, source })
            }
        }
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        if let (Some(path), 0) = (&self.path, self.written) {
            let _ = fs::remove_file(path);
        }
    }
}
