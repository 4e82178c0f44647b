// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Runs programs and measures their time, memory and instructions. Each run is a separate process. A run that fails or
//! prints nothing ends the benchmark.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use crate::failure::Failure;

/// The values of one measurement over several benchmark runs.
#[derive(Clone, Debug, Default)]
pub struct Runs(Vec<f64>);

impl Runs {
    /// Adds the figure of one run.
    pub fn add(&mut self, figure: f64) {
        self.0.push(figure);
        self.0.sort_by(f64::total_cmp);
    }

    /// The median of the figures.
    pub fn median(&self) -> f64 {
        self.0.get(self.0.len() / 2).copied().unwrap_or(f64::NAN)
    }

    /// The smallest and the largest figure.
    pub fn spread(&self) -> (f64, f64) {
        let at = |figure: Option<&f64>| figure.copied().unwrap_or(f64::NAN);
        (at(self.0.first()), at(self.0.last()))
    }
}

/// The time and memory that a whole process used.
#[derive(Clone, Copy, Debug)]
pub struct Took {
    /// The wall-clock time from start to exit.
    pub seconds: f64,
    /// The most memory that was resident, in KiB.
    pub peak_kib: f64,
}

/// Runs a command and returns its output.
pub fn output(command: &[&str]) -> Result<String, Failure> {
    run(command).map(|(said, _)| said)
}

/// Runs a command and returns its time and memory, as GNU time measures them.
pub fn took(prefix: &[&str], command: &[&str]) -> Result<Took, Failure> {
    // GNU time writes to a file, so that its report is not mixed with the program's output.
    let report = tempfile::NamedTempFile::new()?;
    let path = report.path().to_string_lossy().into_owned();
    let timed = [
        prefix,
        &["/usr/bin/time", "-q", "-f", "%M", "-o", &path],
        command,
    ]
    .concat();
    let begin = Instant::now();
    run(&timed)?;
    let seconds = begin.elapsed().as_secs_f64();
    let said = std::fs::read_to_string(report.path()).map_err(Failure::file(report.path()))?;
    Ok(Took {
        seconds,
        peak_kib: number(said.trim())?,
    })
}

/// The number of user-space instructions of a command, as cachegrind counts them.
pub fn instructions(prefix: &[&str], command: &[&str]) -> Result<f64, Failure> {
    let counted = [
        prefix,
        &[
            "valgrind",
            "--tool=cachegrind",
            "--cache-sim=no",
            "--cachegrind-out-file=/dev/null",
        ],
        command,
    ]
    .concat();
    let (_, said) = run(&counted)?;
    let refs = said
        .lines()
        .find_map(|line| {
            line.split_once("I ")
                .filter(|(_, rest)| rest.trim_start().starts_with("refs:"))
        })
        .and_then(|(_, rest)| rest.split_once(':'))
        .ok_or_else(|| Failure::Answer(said.clone()))?;
    number(&refs.1.trim().replace(',', ""))
}

/// Parses a number from a program's output.
pub fn number(text: &str) -> Result<f64, Failure> {
    text.parse()
        .map_err(|_| Failure::Answer(format!("'{text}' is not a number")))
}

/// The size of a file in bytes.
pub fn len(path: &Path) -> Result<u64, Failure> {
    Ok(std::fs::metadata(path).map_err(Failure::file(path))?.len())
}

fn run(command: &[&str]) -> Result<(String, String), Failure> {
    let (program, arguments) = command
        .split_first()
        .ok_or_else(|| Failure::Answer("no command".into()))?;
    let done = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .map_err(|source| Failure::Run {
            program: (*program).to_owned(),
            source,
        })?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if done.status.success() {
        Ok((text(&done.stdout), text(&done.stderr)))
    } else {
        Err(Failure::Failed {
            command: command.join(" "),
            said: text(&done.stdout) + &text(&done.stderr),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_and_spread_are_computed() {
        let mut runs = Runs::default();
        for figure in [3.0, 1.0, 9.0] {
            runs.add(figure);
        }
        assert_eq!(runs.median(), 3.0);
        assert_eq!(runs.spread(), (1.0, 9.0));
    }

    #[test]
    fn a_program_that_fails_gives_no_figure() {
        assert!(matches!(output(&["false"]), Err(Failure::Failed { .. })));
        assert!(matches!(
            output(&["/no/such/program"]),
            Err(Failure::Run { .. })
        ));
        assert_eq!(output(&["echo", "7"]).unwrap(), "7\n");
    }
}
