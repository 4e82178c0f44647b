// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy history`: lists the stored policies and their states.

use std::{
    io::{self, Write},
    path::Path,
};

use clap::Args;
use dsi_advisor::time::moment_ms;
use dsi_api::v1;
use serde::Serialize;

use crate::{
    client::{policies::page, session::Session},
    failure::Failure,
    output::{self, Output, Report, left_in_words, seconds},
};

/// `dsictl policy history`
#[derive(Debug, Args)]
pub struct PolicyHistory {
    /// List at most this many versions
    #[arg(long, value_name = "N")]
    pub limit: Option<usize>,
    /// List only versions below this one
    #[arg(long, value_name = "VERSION", value_parser = clap::value_parser!(u64).range(1..))]
    pub before: Option<u64>,
}

/// A policy in the server's store.
#[derive(Serialize)]
pub struct Stored {
    pub version: u64,
    pub mode: String,
    pub version_label: String,
    pub comment: String,
    pub applied_by: String,
    /// When the policy was applied, in RFC 3339.
    pub applied: String,
    pub rules: u32,
    pub image_bytes: u64,
    pub source_sha256: String,
    /// The version's role in confirm-or-roll-back; see [`state_of`].
    #[serde(skip_serializing_if = "String::is_empty")]
    pub state: String,
    /// The seconds that are left to confirm the policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirm_within_seconds: Option<u64>,
}

impl Stored {
    /// The policy version's state, reworded for the text report. JSON keeps the released wording, which scripts match
    /// on.
    pub fn state_text(&self) -> String {
        self.state
            .replace("way back from", "rollback policy for")
            .replace("taken back", "rolled back")
    }

    /// The policy version's comment in the text report.
    pub fn comment_text(&self) -> String {
        comment_text(&self.comment)
    }
}

/// A policy's comment as text. The servers' state machine writes a rollback policy's comment, so the stored text cannot
/// change and is reworded here.
pub(super) fn comment_text(comment: &str) -> String {
    comment.replacen("the way back from", "rollback from", 1)
}

/// A policy version's role in confirm-or-roll-back, and its outcome. Empty for most versions.
fn state_of(info: &v1::PolicyInfo) -> String {
    match info {
        v1::PolicyInfo {
            unconfirmed_ms: left @ 1..,
            ..
        } => format!("unconfirmed, {} left", left_in_words(*left)),
        v1::PolicyInfo {
            taken_back_by: by @ 1..,
            ..
        } => format!("taken back by {by}"),
        v1::PolicyInfo {
            confirmed_by: by @ 1..,
            ..
        } => format!("confirmed by {by}"),
        v1::PolicyInfo {
            confirms: of @ 1.., ..
        } => format!("confirms {of}"),
        v1::PolicyInfo {
            way_back_of: of @ 1..,
            unused: true,
            ..
        } => format!("way back from {of}, not used"),
        v1::PolicyInfo {
            way_back_of: of @ 1..,
            ..
        } => format!("way back from {of}"),
        _ => String::new(),
    }
}

impl From<v1::PolicyInfo> for Stored {
    fn from(info: v1::PolicyInfo) -> Self {
        Self {
            state: state_of(&info),
            confirm_within_seconds: Some(seconds(info.unconfirmed_ms)).filter(|left| *left > 0),
            version: info.version,
            mode: info.mode,
            version_label: info.label,
            comment: info.comment,
            applied_by: info.applied_by,
            applied: moment_ms(info.applied_unix_ms),
            rules: info.rules,
            image_bytes: info.image_bytes,
            source_sha256: hex::encode(&info.source_sha256),
        }
    }
}

#[derive(Serialize)]
struct History {
    policies: Vec<Stored>,
}

impl Report for History {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let rows: Vec<_> = self
            .policies
            .iter()
            .map(|policy| {
                vec![
                    policy.version.to_string(),
                    policy.mode.clone(),
                    policy.rules.to_string(),
                    policy.applied.clone(),
                    policy.applied_by.clone(),
                    policy.state_text(),
                    policy.version_label.clone(),
                    policy.comment_text(),
                ]
            })
            .collect();
        output::table(
            out,
            &[
                "VERSION", "MODE", "RULES", "APPLIED", "BY", "STATE", "LABEL", "COMMENT",
            ],
            &rows,
        )
    }
}

/// `dsictl policy history`
pub fn history(arguments: &PolicyHistory, profile: &Path, output: &Output) -> Result<(), Failure> {
    let (before, limit) = (
        arguments.before.unwrap_or(0),
        arguments.limit.unwrap_or(usize::MAX),
    );
    let policies = Session::open(profile)?
        .with_leader(async |mut client| page(&mut client, before, limit).await)?;
    output.report(&History {
        policies: policies.into_iter().map(Stored::from).collect(),
    })
}
