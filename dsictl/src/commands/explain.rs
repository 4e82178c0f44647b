// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl explain`: fetches a denial and the policies that it concerns, and prints the explanation from
//! [`dsi_advisor::explain`].

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
    sync::mpsc::{self, SyncSender},
    thread,
};

use clap::Args;
use dsi_advisor::{
    event::denial::{Denial, EventError},
    explain::{Context, Explanation, explain_denial, explain_denials},
    time::now,
};
use dsi_api::v1;
use dsi_engine::Phase;
use tonic::Code;

use crate::{
    client::{policies::fetch_view, session::Session},
    failure::{EXPLAINING, Failure},
    input::{self, lines::Lines},
    load_policy,
    output::{Output, Report},
};

/// `dsictl explain`
#[derive(Debug, Args)]
pub struct Explain {
    /// The event's ID, its line in the kernel log, or - for standard input
    #[arg(required = true, value_name = "EVENT")]
    pub event: Vec<String>,
    /// Policy file to evaluate instead of the newest policy on the server
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
}

/// The size limit of the policy cache. Forged events can name any number of policies.
const MAX_POLICIES: usize = 8;

/// The most denials of standard input that wait, and that are explained together.
const MAX_BATCH: usize = 50_000;

impl Report for Explanation {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.write_text(out)
    }
}

/// A cache of the policies that explanations need, so that each is fetched once.
struct Policies<'a> {
    profile: &'a Path,
    file: Option<&'a Path>,
    known: Context,
}

impl Policies<'_> {
    /// Fetches the newest policy and the version that an event names, if they exist.
    fn prepare(&mut self, version: u64) -> Result<(), Failure> {
        if self.known.newest.is_none() {
            self.known.newest = match load_policy::open(self.file, self.profile) {
                // A cluster without a policy has denials too, and they can be explained.
                Err(Failure::Server { status, .. }) if status.code() == Code::NotFound => None,
                Err(Failure::Limited) if version == 0 => None,
                Err(Failure::Limited) => {
                    let fetch = async |mut client| fetch_view(&mut client, version).await;
                    self.known.view = Some(Session::open(self.profile)?.with_leader(fetch)?.1);
                    return Ok(());
                }
                opened => Some(opened?),
            };
        }
        if version != 0 && !self.known.versions.contains_key(&version) {
            if self.known.versions.len() == MAX_POLICIES {
                self.known.versions.clear();
            }
            let found = load_policy::version(self.profile, Some(version));
            let found = match found {
                // A policy without a valid signature is an error, unlike a policy that is merely unavailable.
                Err(failure @ Failure::Untrusted { .. }) => return Err(failure),
                other => other.map_err(|failure| failure.to_string()),
            };
            self.known.versions.insert(version, found);
        }
        Ok(())
    }
}

/// `dsictl explain`
pub fn explain(arguments: &Explain, profile: &Path, output: &Output) -> Result<(), Failure> {
    let given = arguments.event.join(" ");
    let mut policies = Policies {
        profile,
        file: arguments.policy.as_deref(),
        known: Context {
            now: now(),
            ..Context::default()
        },
    };
    if given == "-" {
        return explain_input(&mut policies, output);
    }
    let refusal = if given.contains(char::is_whitespace) || given.starts_with('{') {
        Denial::read(&given).map_err(Failure::NotARefusal)?
    } else {
        let (event, nodes) = fetch(&given, profile)?;
        policies.known.phases = nodes
            .iter()
            .filter_map(|node| Some((node.snid, Phase::from_name(&node.phase)?)))
            .collect();
        policies.known.nodes = nodes
            .into_iter()
            .map(|node| (node.snid, node.name))
            .collect();
        event
    };
    policies.prepare(refusal.policy_version)?;
    output.report(&explain_denial(refusal, &policies.known))
}

/// Explains each denial on standard input as it arrives. Other lines are skipped, and damaged denials are reported.
/// Input without any denial is an error.
fn explain_input(policies: &mut Policies<'_>, output: &Output) -> Result<(), Failure> {
    let input = input::stdin()?;
    let (sender, denials) = mpsc::sync_channel(MAX_BATCH);
    let notes = Output::new(output.is_json());
    let reader = thread::spawn(move || read_denials(&input, &sender, &notes));
    let mut printed = 0;
    // A batch has only what has arrived, because the input may be a log that is being followed.
    while let Ok(first) = denials.recv() {
        // In JSON, a single explanation is a document, and several are lines.
        let second = (output.is_json() && printed == 0).then(|| denials.recv().ok());
        let arrived = denials.try_iter().take(MAX_BATCH);
        let batch = [first].into_iter().chain(second.flatten()).chain(arrived);
        let batch = Vec::from_iter(batch.map(|denial| *denial));
        let as_lines = output.is_json() && printed + batch.len() > 1;
        for alike in batch.chunk_by(|a, b| a.policy_version == b.policy_version) {
            policies.prepare(alike[0].policy_version)?;
            explain_denials(alike, &policies.known, |explained| {
                printed += 1;
                if as_lines {
                    return output.line(&explained);
                }
                if printed > 1 {
                    output.raw(b"\n")?;
                }
                output.report(&explained)
            })?;
        }
    }
    let last = reader
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        .map_err(|source| Failure::System {
            action: "reading standard input",
            source,
        })?;
    match printed {
        0 => Err(Failure::NotARefusal(last)),
        _ => Ok(()),
    }
}

/// Sends each denial of the input. Returns why the last other line is none.
fn read_denials(
    input: &io::Stdin,
    denials: &SyncSender<Box<Denial>>,
    output: &Output,
) -> io::Result<EventError> {
    let mut last = EventError::Neither;
    for line in Lines::of(input.lock()) {
        let (number, text) = line?;
        if text.as_ref().is_some_and(|text| text.trim().is_empty()) {
            continue;
        }
        match text
            .ok_or(EventError::TooLong)
            .and_then(|text| Denial::read(&text))
        {
            Ok(denial) => {
                if denials.send(Box::new(denial)).is_err() {
                    break;
                }
            }
            Err(fault) => {
                if matches!(fault, EventError::Field(_) | EventError::Json(_)) {
                    output.note(&format!("skipped line {number}: {fault}"));
                }
                last = fault;
            }
        }
    }
    Ok(last)
}

/// Fetches an audit event by its ID, and the cluster's nodes.
fn fetch(id: &str, profile: &Path) -> Result<(Denial, Vec<v1::Node>), Failure> {
    Session::open(profile)?.with_leader(async |mut client| {
        let request = v1::ReadAuditRequest {
            id: id.to_owned(),
            ..v1::ReadAuditRequest::default()
        };
        let mut events = client
            .read_audit(request)
            .await
            .map_err(Failure::server(EXPLAINING))?
            .into_inner();
        let event = events
            .message()
            .await
            .map_err(Failure::server(EXPLAINING))?
            .ok_or_else(|| Failure::Protocol {
                detail: "no event was returned".to_owned(),
            })?;
        let nodes = crate::client::nodes::list(&mut client).await?.nodes;
        Ok((event.into(), nodes))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsi_advisor::event::{
        file::{STRICT, UNGRANTED},
        reasons::{ALARMS, LIMITS, Meaning, meaning},
    };
    use dsi_engine::Reason;

    /// The documentation table's rows for a denial reason: one for each meaning that the reason can have.
    fn rows(reason: &str) -> String {
        let event = |class: &str, permission: &str, sscid| Denial {
            reason: reason.to_owned(),
            class: class.to_owned(),
            permission: permission.to_owned(),
            sscid,
            ..Denial::default()
        };
        let mut seen = Vec::new();
        for event in [
            event("network", "connect", u32::MAX),
            event("socket", "send", 10),
            event("transition", "execute", 10),
            event("process", "use_credentials", 10),
        ] {
            seen.extend(Some(meaning(&event)).filter(|it| !seen.contains(it)));
        }
        let row = |it: &Meaning| {
            let check = it
                .check
                .unwrap_or("`dsictl explain` names the rule, or proposes one");
            dsi_reference::row(&[&format!("`{reason}`"), it.says, check])
        };
        seen.iter().map(row).collect()
    }

    /// The rows for the class `file`: one for each meaning that a permission can have.
    fn file_rows() -> String {
        const BOTH: &str = "read`, `write";
        let granted = [
            (BOTH, "denied-by-rule", "/srv", 20),
            (BOTH, "denied-by-rule", "/etc/dsi", 1),
            (BOTH, "no-permission", "/etc/shadow", 0),
            (BOTH, "no-permission", "/var/lib/docker", 0),
            (BOTH, "no-permission", "/tmp/a", 20),
            (BOTH, "no-permission", "?/a", 0),
            ("read", "no-permission", "/srv", 0),
            ("read", "no-permission", "/proc/slabinfo", 0),
            ("write", "no-permission", "/srv", 0),
            ("write", "no-permission", "/tmp/a", 0),
            ("write", "no-permission", "/root/.ssh", 0),
            ("ipc", "no-permission", "", 20),
            ("ipc", "no-permission", "", 0),
        ];
        let ungranted = UNGRANTED.into_iter().chain(STRICT);
        let ungranted = ungranted.map(|(name, ..)| (name, "no-permission", "/srv", 0));
        let row = |(names, reason, path, tscid): (&str, &str, &str, u32)| {
            let it = meaning(&Denial {
                class: "file".to_owned(),
                permission: if names == BOTH { "read" } else { names }.to_owned(),
                reason: reason.to_owned(),
                path: path.to_owned(),
                tscid,
                rule: u32::from(tscid == 20),
                ..Denial::default()
            });
            let check = it.check.unwrap_or("`dsictl explain` proposes a rule");
            dsi_reference::row(&[
                &format!("`{names}`"),
                &format!("`{reason}`"),
                it.says,
                check,
            ])
        };
        granted.into_iter().chain(ungranted).map(row).collect()
    }

    #[test]
    fn reference_page_is_current() {
        const HEAD: &str = "| reason | meaning | what to check |\n|---|---|---|\n";
        let denials = Reason::ALL.iter().filter(|it| **it != Reason::None);
        let denials: String = denials.map(|it| rows(it.name())).collect();
        let alarms: String = ALARMS.iter().chain(LIMITS).map(|it| rows(it.0)).collect();
        let files = file_rows();
        let body = format!(
            "Every event has a reason: `reason=` in the kernel's log, and `reason` in `dsictl audit tail --json`.\n\n\
             ## Denials\n\n{HEAD}{denials}\n## Files\n\n\
             In the class `file`, the target is the zone that owns the file, 1 for DSI's own files, or else 0.\n\n\
             | permission | reason | meaning | what to check |\n|---|---|---|---|\n{files}\n\
             ## Alarms and other events\n\n{HEAD}{alarms}"
        );
        dsi_reference::check("denial-reasons", "Denial reasons", &body);
    }
}
