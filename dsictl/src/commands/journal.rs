// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl journal`: lists and verifies the journal of administrators' actions. The last verified entry is stored in the
//! profile, where the servers cannot change it.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use dsi_advisor::time::moment_ms;
use dsi_api::journal::{self, Entry, Head, JournalError};
use dsi_api::v1;
use dsi_engine::text::escape_unprintable;
use dsi_storage::files;
use serde::Serialize;

use crate::{
    client::session::Session,
    failure::Failure,
    output::{Output, Report, terminal::escape_json},
};

/// `dsictl journal`
#[derive(Debug, Subcommand)]
pub enum JournalCommand {
    /// List administrators' actions, including refused ones, oldest first
    ///
    /// With --json, each line is an entry as it is hashed, but with invisible characters escaped. `journal verify` checks an exported copy.
    #[command(
        after_help = "Examples:\n  dsictl journal ls\n  dsictl --json journal ls > journal.jsonl\n  dsictl --json journal ls --from 120 >> journal.jsonl"
    )]
    #[command(visible_alias = "list")]
    Ls(JournalLs),
    /// Verify the journal's hash chain, and report the first entry that is modified, missing or out of order
    ///
    /// Entries missing from the end can be detected only by comparison with a known entry. dsictl uses the last entry
    /// that this profile verified, or --head.
    #[command(
        after_help = "Examples:\n  dsictl journal verify\n  dsictl journal verify journal.jsonl\n  dsictl journal verify --head 120:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
    )]
    Verify(JournalVerify),
}

/// `dsictl journal ls`
#[derive(Debug, Args)]
pub struct JournalLs {
    /// Number of the first entry to list
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub from: u64,
}

/// `dsictl journal verify`
#[derive(Debug, Args)]
pub struct JournalVerify {
    /// Journal file written by `journal ls --json`. Default: the server's journal
    pub file: Option<PathBuf>,
    /// Number and hash of an entry that the journal must contain. `dsictl status` shows those of the last entry
    #[arg(long, value_name = "N:HASH")]
    pub head: Option<Head>,
}

/// Runs a `dsictl journal` command.
pub fn run(command: JournalCommand, profile: &Path, output: &Output) -> Result<(), Failure> {
    match command {
        JournalCommand::Ls(arguments) => ls(&arguments, profile, output),
        JournalCommand::Verify(arguments) => verify(&arguments, profile, output),
    }
}

/// The profile's file that stores the last verified journal entry.
const HEAD: &str = "journal.head";

/// The size limit of a journal file. It fits about two million entries.
const MAX_JOURNAL: u64 = 1 << 30;

/// The size limit of the file that stores the journal head.
const MAX_HEAD: u64 = 1 << 10;

#[derive(Serialize)]
struct Shown(Entry);

impl Report for Shown {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self(Entry {
            number,
            act,
            refused,
            ..
        }) = self;
        let by = match act.by.as_str() {
            "" => "nobody",
            by => by,
        };
        write!(
            out,
            "{number}  {}  {by}  {}",
            moment_ms(act.unix_ms),
            act.does
        )?;
        for (name, value) in &act.with {
            write!(out, " {name}={}", escape_unprintable(value))?;
        }
        match refused {
            Some(why) => writeln!(out, "  refused: {}", escape_unprintable(why)),
            None => writeln!(out),
        }
    }
}

/// `dsictl journal ls`
fn ls(arguments: &JournalLs, profile: &Path, output: &Output) -> Result<(), Failure> {
    read(&Session::open(profile)?, arguments.from, |line| {
        if output.is_json() {
            return output.raw(&escape_json(format!("{line}\n").as_bytes()));
        }
        let entry = serde_json::from_str(&line).map_err(|error| Failure::Protocol {
            detail: format!("invalid journal entry: {error}"),
        })?;
        output.line(&Shown(entry))
    })
}

fn read(
    session: &Session,
    mut from: u64,
    mut take: impl FnMut(String) -> Result<(), Failure>,
) -> Result<(), Failure> {
    const READING: &str = "reading the journal";
    session.with_any_leader(async |mut client| {
        let answer = client.read_journal(v1::ReadJournalRequest { from }).await;
        let mut entries = answer.map_err(Failure::server(READING))?.into_inner();
        while let Some(entry) = entries.message().await.map_err(Failure::server(READING))? {
            // Another leader continues after this entry.
            let parsed = serde_json::from_str::<Entry>(&entry.line);
            from = parsed.map_or(from, |entry| entry.number).saturating_add(1);
            take(entry.line)?;
        }
        Ok(())
    })
}

#[derive(Serialize)]
struct Verified {
    entries: usize,
    /// The number and hash of the journal's last entry.
    head: String,
    /// The number of the last entry that the journal no longer holds.
    #[serde(skip_serializing_if = "Option::is_none")]
    not_kept: Option<u64>,
}

impl Report for Verified {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "entries  {}, hash chain verified", self.entries)?;
        if let Some(last) = self.not_kept {
            writeln!(out, "omitted  entries 1 to {last}")?;
        }
        writeln!(out, "head     {}", self.head)
    }
}

/// `dsictl journal verify`
fn verify(arguments: &JournalVerify, profile: &Path, output: &Output) -> Result<(), Failure> {
    let mut lines = Vec::new();
    let mut known: Vec<Head> = arguments.head.iter().cloned().collect();
    let remembered = profile.join(HEAD);
    match &arguments.file {
        Some(file) => {
            let text = String::from_utf8_lossy(&files::read(file, MAX_JOURNAL)?).into_owned();
            lines.extend(text.lines().map(as_hashed));
        }
        None => {
            read(&Session::open(profile)?, 1, |line| {
                lines.push(line);
                Ok(())
            })?;
            known.extend(read_head(&remembered)?);
        }
    }
    let chain = journal::verify(&lines).map_err(Failure::Journal)?;
    let before = chain.before();
    if arguments.file.is_none() && before > 0 && (chain.len() as u64) < journal::FORMERLY_KEPT {
        return Err(Failure::Journal(JournalError::Missing { number: before }));
    }
    for head in &known {
        if !chain.check(head).map_err(Failure::Journal)? {
            output.note(&format!(
                "known entry {} is older than all available entries, so dsictl cannot verify that this is the same \
                 journal",
                head.number
            ));
        }
    }
    let head = chain.head().to_string();
    if arguments.file.is_none() {
        files::write_public(&remembered, format!("{head}\n").as_bytes())?;
    }
    output.report(&Verified {
        entries: chain.len(),
        head,
        not_kept: (before > 0).then_some(before),
    })
}

/// Undoes the escaping of `journal ls`. A line that differs from its entry in any other way is returned as it is, so that
/// the hash chain still detects each modification.
fn as_hashed(line: &str) -> String {
    if line.contains("\\u")
        && let Ok(entry) = serde_json::from_str::<Entry>(line)
        && let Ok(hashed) = serde_json::to_string(&entry)
        && escape_json(hashed.as_bytes()) == line.as_bytes()
    {
        return hashed;
    }
    line.to_owned()
}

/// The last journal entry that this profile has verified.
fn read_head(file: &Path) -> Result<Option<Head>, Failure> {
    let text = match files::read(file, MAX_HEAD) {
        Ok(text) => text,
        Err(error) if error.is_not_found() => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let head = String::from_utf8_lossy(&text).parse();
    head.map(Some).map_err(|source| Failure::JournalHead {
        file: file.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_keeps_its_quotes_and_stays_on_one_line() {
        let text = "Anna's \"fix\"\n2\u{202e}";
        let entry = Entry {
            act: journal::Act::default().with_argument("comment", text),
            refused: Some(text.to_owned()),
            ..Entry::default()
        };
        let mut line = Vec::new();
        Shown(entry).text(&mut line).unwrap();
        let line = String::from_utf8(line).unwrap();
        let shown = r#"Anna's "fix"\n2\u{202e}"#;
        let end = format!(" comment={shown}  refused: {shown}\n");
        assert!(line.ends_with(&end), "{line}");
    }
}
