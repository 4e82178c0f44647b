// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What kernels refused or noted, as it was recorded: in the server's audit, or in files of `audit tail --json`. One event
//! after the other, however many there are. Never from lines of a log, which anybody may have written.

use std::{
    fs::File,
    io::{BufReader, Read},
    path::{Path, PathBuf},
};

use dsi_proto::{files::FileError, v1};
use serde::{Serialize, Serializer};

use crate::{
    event::{NotARefusal, Refusal},
    failure::Failure,
    input,
    lines::Lines,
    naming::Naming,
    output::moment_ns,
    session::Session,
};

/// What is told of recorded events beside what is in them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Account {
    /// Nanoseconds since 1970, shown as a time.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "moment")]
    first: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "moment")]
    last: Option<i64>,
    /// Refusals that no event tells of, because kernels, managers or readers held them back or lost them.
    pub missing: u64,
}

fn moment<S: Serializer>(time: &Option<i64>, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&moment_ns(time.unwrap_or_default().into()))
}

impl Account {
    /// Takes one event into it.
    pub fn note(&mut self, refusal: &Refusal) {
        self.missing = self.missing.saturating_add(refusal.suppressed);
        let at = refusal.time_unix_ns;
        if at > 0 && refusal.reason != "lost" {
            self.first = Some(self.first.map_or(at, |first| first.min(at)));
            self.last = self.last.max(Some(at));
        }
    }

    /// From when to when they are; none if nobody says.
    pub fn period(&self) -> Option<String> {
        let [first, last] = [self.first?, self.last?].map(|at| moment_ns(at.into()));
        Some(format!("from {first} to {last}"))
    }
}

/// Passes on each event of these files, `-` for the standard input; without files each of the server's audit. `node` is the
/// name or SnID of the one whose events are wanted.
pub fn each(
    files: &[PathBuf],
    node: Option<&str>,
    profile: &Path,
    take: &mut dyn FnMut(&Refusal),
) -> Result<(), Failure> {
    if files.is_empty() {
        return of_server(node, profile, take);
    }
    files.iter().try_for_each(|file| of_file(file, node, take))
}

fn of_server(
    node: Option<&str>,
    profile: &Path,
    take: &mut dyn FnMut(&Refusal),
) -> Result<(), Failure> {
    let reading = "reading the audit";
    Session::open(profile)?.talk(async |mut client| {
        let node_snid = match node {
            Some(name) => Naming::fetch(client.clone())
                .await?
                .node_number(name)
                .ok_or_else(|| Failure::UnknownNode {
                    name: name.to_owned(),
                })?,
            None => 0,
        };
        let request = v1::ReadAuditRequest {
            id: String::new(),
            node_snid,
        };
        let mut events = client
            .read_audit(request)
            .await
            .map_err(Failure::server(reading))?
            .into_inner();
        while let Some(event) = events.message().await.map_err(Failure::server(reading))? {
            take(&event.into());
        }
        Ok(())
    })
}

fn of_file(file: &Path, node: Option<&str>, take: &mut dyn FnMut(&Refusal)) -> Result<(), Failure> {
    let unreadable = |source| FileError::Io {
        action: "reading",
        path: file.to_owned(),
        source,
    };
    let input: Box<dyn Read> = match input::is_stdin(file) {
        true => Box::new(input::stdin()?),
        false => Box::new(File::open(file).map_err(unreadable)?),
    };
    for line in Lines::of(BufReader::new(input)) {
        let (line, text) = line.map_err(unreadable)?;
        if text.as_ref().is_some_and(|text| text.trim().is_empty()) {
            continue;
        }
        let refusal = text.ok_or(NotARefusal::TooLong);
        let refusal = refusal.and_then(|text| Refusal::read_json(&text));
        let refusal = refusal.map_err(|fault| Failure::NoEvent {
            file: file.to_owned(),
            line,
            fault,
        })?;
        let wanted = node
            .is_none_or(|node| refusal.node_name == node || refusal.node_snid.to_string() == node);
        if wanted {
            take(&refusal);
        }
    }
    Ok(())
}
