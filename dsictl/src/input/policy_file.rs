// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads a policy file with the files that it includes, parses it and compiles it.

use std::path::Path;

use dsi_storage::files::{self, FileError};
use dsp_schema::{CompileInput, Diagnostics, MAX_SOURCE_LEN, Policy, input::files::File};
use uuid::Uuid;

use crate::{failure::Failure, input};

/// The file name for a policy that has only one file. The server stores its bytes, but not its name.
pub const ALONE: &str = "policy.xml";

/// Reads and checks a policy.
pub fn parse_file(file: &Path) -> Result<Policy, Failure> {
    parse(file, &read(file)?)
}

/// Reads a policy and the files that it includes, packed into one byte string. A missing file is left out, so that the
/// parser reports where it is included. `-` is standard input, and its includes are relative to the current directory.
pub fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    read_files(file).map_err(|failure| match failure {
        Failure::File(FileError::TooLarge { .. }) => {
            Failure::Diagnostics(Box::new(Diagnostics::too_large(&input::name(file))))
        }
        failure => failure,
    })
}

fn read_files(file: &Path) -> Result<Vec<u8>, Failure> {
    let mut left = MAX_SOURCE_LEN as u64;
    let main = input::read(file, left)?;
    let includes = dsp_schema::input::files::includes(&main);
    if includes.is_empty() {
        return Ok(main);
    }
    left -= main.len() as u64;
    let name = file.file_name().map(|name| name.to_string_lossy());
    let mut parts = vec![File {
        name: name
            .filter(|name| !name.contains('\n') && !input::is_stdin(file))
            .map_or_else(|| ALONE.to_owned(), |name| name.into_owned()),
        bytes: main,
    }];
    for href in includes {
        let path = file.with_file_name(&href);
        let bytes = match files::read(&path, left) {
            Err(error) if error.is_not_found() => continue,
            read => read?,
        };
        within(file, &path)?;
        left -= bytes.len() as u64;
        parts.push(File { name: href, bytes });
    }
    Ok(dsp_schema::input::files::pack(&parts))
}

/// Refuses an included file that a symbolic link places outside the main document's directory.
fn within(main: &Path, path: &Path) -> Result<(), Failure> {
    let real = |path: &Path| {
        path.canonicalize().map_err(|source| Failure::System {
            action: "resolving an included file",
            source,
        })
    };
    let directory = match main.parent() {
        Some(directory) if directory != Path::new("") => real(directory)?,
        _ => real(Path::new("."))?,
    };
    if real(path)?.starts_with(directory) {
        Ok(())
    } else {
        Err(Failure::IncludeOutside {
            path: path.to_owned(),
        })
    }
}

/// Parses a policy's source. Errors name `file`.
pub fn parse(file: &Path, source: &[u8]) -> Result<Policy, Failure> {
    Policy::parse(&input::name(file), source)
        .map_err(|faults| Failure::Diagnostics(Box::new(faults)))
}

/// Rejects paths with a `:` or `;` between them, unless the `active` policy has them too.
pub fn check_separators(
    file: &Path,
    source: &[u8],
    document: &Policy,
    active: Option<&Policy>,
) -> Result<(), Failure> {
    document
        .check_separators(&input::name(file), source, active)
        .map_err(|faults| Failure::Diagnostics(Box::new(faults)))
}

/// Compiles a policy to the image of a version and a cluster.
pub fn image(
    file: &Path,
    document: &Policy,
    version: u64,
    cluster: Uuid,
) -> Result<Vec<u8>, Failure> {
    let input = CompileInput {
        cluster_uuid: cluster.into_bytes(),
        version,
    };
    document.compile(&input).map_err(|source| Failure::Compile {
        file: file.to_owned(),
        source,
    })
}

/// The name of a policy's mode.
pub fn mode_name(document: &Policy) -> String {
    document.mode.name().to_owned()
}
