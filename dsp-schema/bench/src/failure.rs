// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What ends a run without a result.

use std::io;
use std::path::{Path, PathBuf};

/// Why there is no figure.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A file cannot be read or written.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A policy cannot be written.
    #[error("cannot write a policy: {0}")]
    Write(#[from] io::Error),
    /// The document that was made is no DSP.
    #[error("{0}")]
    Document(#[from] Box<dsp_schema::Diagnostics>),
    /// The model gives no image.
    #[error("cannot compile the policy: {0}")]
    Compile(#[from] dsp_schema::CompileError),
    /// The image is not what it should be.
    #[error("invalid image: {0}")]
    Image(String),
    /// A program cannot be run.
    #[error("cannot run {program}: {source}; `scripts/bench-policy` installs the required tools")]
    Run {
        /// Its name.
        program: String,
        /// Why.
        source: io::Error,
    },
    /// A program failed.
    #[error("{command} failed:\n{said}")]
    Failed {
        /// Its command line.
        command: String,
        /// What it said.
        said: String,
    },
    /// A program answered something else than a figure.
    #[error("unexpected output: {0}")]
    Answer(String),
    /// Two structures give different answers.
    #[error(
        "the lookups disagree: {one} allows {to_one} of the queries, and {other} allows {to_other}"
    )]
    Disagree {
        /// One structure.
        one: &'static str,
        /// How often it permits.
        to_one: u64,
        /// The other.
        other: &'static str,
        /// How often that permits.
        to_other: u64,
    },
}

impl Failure {
    /// A file that cannot be read or written.
    pub fn file(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::File { path, source }
    }
}

impl From<dsp_schema::Diagnostics> for Failure {
    fn from(faults: dsp_schema::Diagnostics) -> Self {
        Self::Document(Box::new(faults))
    }
}
