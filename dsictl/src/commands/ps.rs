// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The command line: what can be written, with examples. Nothing is done here.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_advisor::text::printable;
use dsi_api::v1::PolicyBundle;
use dsi_bundle::policy::MAX_MESSAGE;
use dsi_netlink::Netlink;
use dsi_storage::files;
use dsp_schema::Names;
use prost::Message as _;
use serde::Serialize;

use crate::{
    failure::Failure,
    input::policy_file,
    output::{self, Output, Report},
};

/// `dsictl ps`
#[derive(Debug, Args)]
pub struct Ps {
    /// Policy file from which to take zone names. Default: the policy stored on this node
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
}

/// Where `smd` keeps the policy in force, unless it is given another directory. Only root can read it.
const STORED_POLICY: &str = "/var/lib/dsi/node/policy.bin";

#[derive(Serialize)]
struct Process {
    pid: u32,
    scid: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    command: String,
}

#[derive(Serialize)]
struct Processes {
    processes: Vec<Process>,
}

impl Report for Processes {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let rows: Vec<_> = self
            .processes
            .iter()
            .map(|process| {
                let name = process.name.clone().unwrap_or_else(|| "-".to_owned());
                vec![
                    process.pid.to_string(),
                    process.scid.to_string(),
                    name,
                    process.command.clone(),
                ]
            })
            .collect();
        output::table(out, &["PID", "ScID", "NAME", "COMMAND"], &rows)
    }
}

/// `dsictl ps`
pub fn ps(arguments: &Ps, output: &Output) -> Result<(), Failure> {
    let names = match &arguments.policy {
        Some(file) => Names::of(&policy_file::parse_file(file)?),
        None => stored_names(Path::new(STORED_POLICY)).unwrap_or_default(),
    };
    let mut tasks = Netlink::open()?.task_list()?;
    tasks.sort_by_key(|task| task.pid);
    tasks.dedup();
    let processes = tasks
        .into_iter()
        .map(|task| Process {
            pid: task.pid,
            scid: task.scid,
            name: names.context(task.scid).map(str::to_owned),
            command: command_line(task.pid),
        })
        .collect();
    output.report(&Processes { processes })
}

/// The names in the policy that the manager has stored. They are only shown, so the signature is not checked.
fn stored_names(file: &Path) -> Option<Names> {
    let bytes = files::read(file, MAX_MESSAGE as u64).ok()?;
    let bundle = PolicyBundle::decode(bytes.as_slice()).ok()?;
    Some(Names::of(
        &dsp_schema::parse("policy", &bundle.source).ok()?,
    ))
}

/// The command line of a process, its name in brackets if it has none, or `-` once it is gone.
fn command_line(pid: u32) -> String {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let words: Vec<_> = line
        .split(|byte| *byte == 0)
        .filter(|word| !word.is_empty())
        .collect();
    if words.is_empty() {
        return fs::read_to_string(format!("/proc/{pid}/comm"))
            .map_or_else(|_| "-".to_owned(), |name| format!("[{}]", name.trim_end()));
    }
    let line = words
        .iter()
        .map(|word| String::from_utf8_lossy(word))
        .collect::<Vec<_>>()
        .join(" ");
    // A process chooses its own command line; it must not steer the terminal.
    printable(&line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_come_from_the_stored_policy_if_there_is_one() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("policy.bin");
        assert!(stored_names(&file).is_none());
        let source = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
            <contexts><context ScID="10" name="web"/></contexts><rules/></DSP>"#;
        let bundle = PolicyBundle {
            source: source.into(),
            ..PolicyBundle::default()
        };
        fs::write(&file, bundle.encode_to_vec()).unwrap();
        assert_eq!(stored_names(&file).unwrap().context(10), Some("web"));
    }

    #[test]
    fn command_lines_are_those_of_proc() {
        assert!(command_line(std::process::id()).contains("dsictl"));
        assert_eq!(command_line(u32::MAX), "-");
    }
}
