// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The errors that end a benchmark run without a result.

use std::io;
use std::path::{Path, PathBuf};

/// Why a measurement failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A file cannot be read or written.
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    /// A policy cannot be written.
    #[error("cannot write a policy: {0}")]
    Write(#[from] io::Error),
    /// The generated document is not a valid policy.
    #[error("{0}")]
    Document(#[from] Box<dsp_schema::Diagnostics>),
    /// The model does not compile.
    #[error("cannot compile the policy: {0}")]
    Compile(#[from] dsp_schema::CompileError),
    /// The image is invalid or has unexpected contents.
    #[error("invalid image: {0}")]
    Image(String),
    /// A program cannot be run.
    #[error("cannot run {program}: {source}; `scripts/bench/policy` installs the required tools")]
    Run { program: String, source: io::Error },
    /// A program failed.
    #[error("{command} failed:\n{said}")]
    Failed {
        command: String,
        /// The program's error output.
        said: String,
    },
    /// A program printed something other than a number.
    #[error("unexpected output: {0}")]
    Answer(String),
    /// Two structures give different answers.
    #[error(
        "the lookups disagree: {one} allows {to_one} of the queries, and {other} allows {to_other}"
    )]
    Disagree {
        /// The name of the first structure.
        one: &'static str,
        /// The number of queries that the first structure allows.
        to_one: u64,
        /// The name of the second structure.
        other: &'static str,
        /// The number of queries that the second structure allows.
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
