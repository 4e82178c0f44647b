// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Streams recorded events from the server's audit log, or from files of `audit tail --json`. It never reads lines of the
//! kernel log, which anybody may have written.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use dsi_advisor::event::denial::{Denial, EventError};
use dsi_api::v1;
use dsi_storage::files::FileError;

use crate::{
    client::{names::NameCache, session::Session},
    failure::Failure,
    input::{self, lines::Lines},
};

/// Passes each denial in `files` to `take`, where `-` is standard input. Without files it reads the server's audit log.
/// `node` limits the events to one node, by name or SnID.
pub fn each(
    files: &[PathBuf],
    node: Option<&str>,
    profile: &Path,
    take: &mut dyn FnMut(&Denial),
) -> Result<(), Failure> {
    let take = &mut |event: &Denial| {
        if event.reason != dsi_api::audit::ACTIVITY {
            take(event);
        }
    };
    if files.is_empty() {
        return of_server(node, profile, take);
    }
    files.iter().try_for_each(|file| of_file(file, node, take))
}

fn of_server(
    node: Option<&str>,
    profile: &Path,
    take: &mut dyn FnMut(&Denial),
) -> Result<(), Failure> {
    let reading = "reading the audit log";
    Session::open(profile)?.with_leader(async |mut client| {
        let node_snid = match node {
            Some(name) => NameCache::fetch(client.clone())
                .await?
                .node_number(name)
                .ok_or_else(|| Failure::UnknownNode {
                    name: name.to_owned(),
                })?,
            None => 0,
        };
        let request = v1::ReadAuditRequest {
            node_snid,
            ..v1::ReadAuditRequest::default()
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

fn of_file(file: &Path, node: Option<&str>, take: &mut dyn FnMut(&Denial)) -> Result<(), Failure> {
    let unreadable = |source| FileError::Io {
        action: "reading",
        path: file.to_owned(),
        source,
    };
    let input: Box<dyn Read> = match input::is_stdin(file) {
        true => Box::new(input::stdin()?),
        false => Box::new(File::open(file).map_err(unreadable)?),
    };
    for line in Lines::of(input) {
        let (line, text) = line.map_err(unreadable)?;
        if text.as_ref().is_some_and(|text| text.trim().is_empty()) {
            continue;
        }
        let refusal = text.ok_or(EventError::TooLong);
        let refusal = refusal.and_then(|text| Denial::read_json(&text));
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
