// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsi-bench-policy`, which `make bench-policy` runs. It measures how a large policy is compiled from document to
//! image, and lookups in the image. It compares them with hash maps of the same rules, and with other systems' policies
//! for the same pairs. It prints one table and writes it as JSON.
//!
//! It must never report a figure for something that did not happen. If a program fails, is missing or disagrees with
//! the others, the whole run ends with a message and exit code 2.

mod child;
mod failure;
mod measure;
mod policies;
mod results;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use child::{Stage, Structure};
use failure::Failure;
use results::{Machine, Results};

#[derive(Debug, Parser)]
enum Command {
    /// Measures everything
    Measure {
        /// Directory for the results and the policies
        #[arg(long)]
        out: PathBuf,
        /// The revision of the sources
        #[arg(long)]
        revision: String,
        /// Numbers of rules
        #[arg(long, value_delimiter = ',', default_values_t = [1_000, 10_000, 100_000, 500_000, 1_000_000])]
        rules: Vec<u32>,
        /// Runs of each
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
        runs: u32,
    },
    /// One process of a measurement: a policy through its stages
    Stages {
        #[arg(long)]
        document: Option<PathBuf>,
        #[arg(long, default_value_t = 0)]
        rules: u32,
        #[arg(long, value_enum)]
        until: Stage,
        #[arg(long)]
        image: Option<PathBuf>,
    },
    /// One process of a measurement: from a policy to the same with a few other rules
    Delta {
        #[arg(long)]
        rules: u32,
    },
    /// One process of a measurement: the same change, parsed incrementally in both forms
    Reparse {
        #[arg(long)]
        rules: u32,
    },
    /// One process of a measurement: questions
    Ask {
        image: PathBuf,
        #[arg(value_enum)]
        structure: Structure,
        number: usize,
    },
}

fn main() -> ExitCode {
    let done = match Command::parse() {
        Command::Measure {
            out,
            revision,
            rules,
            runs,
        } => measure_all(&out, &revision, &rules, runs),
        Command::Stages {
            document,
            rules,
            until,
            image,
        } => child::stages(document.as_deref(), rules, until, image.as_deref()),
        Command::Delta { rules } => child::delta(rules),
        Command::Reparse { rules } => child::reparse(rules),
        Command::Ask {
            image,
            structure,
            number,
        } => child::ask(&image, structure, number),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("error: {failure}");
            ExitCode::from(2)
        }
    }
}

fn measure_all(
    out: &std::path::Path,
    revision: &str,
    rules: &[u32],
    runs: u32,
) -> Result<(), Failure> {
    let program = std::env::current_exe()?;
    let scratch = tempfile::tempdir_in(out)?;
    let mut results = Results {
        revision: revision.to_owned(),
        machine: Machine::this()?,
        runs,
        policies: Vec::new(),
    };
    for number in rules {
        eprintln!("{number} rules");
        results.policies.push(results::Policy::measured(
            *number,
            runs,
            &program,
            scratch.path(),
        )?);
    }
    print!("{}", results.text());
    let file = out.join("policy.json");
    std::fs::write(&file, results.json()).map_err(Failure::file(&file))
}
