// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The progress reports of a policy's delivery to the nodes.

use std::io::{self, Write};

use dsi_engine::text::escape_unprintable;
use dsp_schema::Diagnostics;
use serde::Serialize;

use crate::{
    commands::shared::unconfined::Unconfined,
    output::{Report, left_in_words},
};

/// One step of a policy's delivery to the nodes. Each step is one line of JSON.
#[derive(Serialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum Step {
    /// The server has stored the policy.
    Stored {
        version: u64,
        mode: String,
        rules: usize,
        image_bytes: usize,
        #[serde(skip_serializing_if = "Option::is_none")]
        warnings: Option<Box<Diagnostics>>,
    },
    /// The active policy has the same files, so nothing was applied.
    Unchanged { version: u64 },
    /// A dry run has found no obstacle to applying the policy with this version.
    Checked { version: u64 },
    /// The policy needs more signatures before it can be applied.
    NeedsSignatures {
        version: u64,
        signed: Vec<String>,
        needed: usize,
        /// The file for the other signers to sign.
        file: String,
    },
    /// The policy must be confirmed.
    Unconfirmed {
        version: u64,
        way_back: u64,
        left_seconds: u64,
        /// The policy version that was active before the unconfirmed policy.
        before: u64,
        /// The nodes that have the policy until it is confirmed; empty for all nodes.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        canary: Vec<String>,
    },
    /// An unconfirmed policy was rolled back.
    TakenBack { version: u64, way_back: u64 },
    /// A node has activated or rejected the policy.
    Node {
        node: String,
        snid: u32,
        in_force: bool,
        policy_version: u64,
        mode: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        error: Option<String>,
        enforcing: u32,
        expected: u32,
    },
    /// A node reports an error, and is not known to have rejected the policy.
    NodeError {
        node: String,
        snid: u32,
        error: String,
    },
    /// A node has processes that run outside their zones under the new policy.
    Unconfined(Unconfined),
    /// The policy's delivery to the nodes has ended.
    Done {
        version: u64,
        in_force: Vec<String>,
        lagging: Vec<String>,
        away: Vec<String>,
    },
}

impl Report for Step {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        match self {
            Self::Stored {
                version,
                mode,
                rules,
                image_bytes,
                ..
            } => {
                writeln!(
                    out,
                    "policy {version} is signed and stored: {mode}, {rules} rules, {image_bytes} bytes"
                )
            }
            Self::NeedsSignatures {
                version,
                signed,
                needed,
                file,
            } => writeln!(
                out,
                "policy {version} is signed by {} and needs {needed} signatures, so it is not applied yet; ask another \
                 signer to run `dsictl policy sign {file}`",
                signed.join(", ")
            ),
            Self::Unconfirmed {
                version,
                way_back,
                left_seconds,
                before,
                canary,
            } if !canary.is_empty() => writeln!(
                out,
                "policy {version} is a canary on {} for {}: `dsictl status` counts its denials, `dsictl policy promote \
                 {version}` applies it to all nodes, and `dsictl policy abandon` rolls it back; otherwise these \
                 nodes roll back to the content of policy {before}, as policy {way_back}",
                canary.join(", "),
                left_in_words(left_seconds * 1000)
            ),
            Self::Unconfirmed {
                version,
                way_back,
                left_seconds,
                before,
                ..
            } => writeln!(
                out,
                "policy {version} must be confirmed within {}: run `dsictl policy confirm {version}`, or every node \
                 rolls back to the content of policy {before}, as policy {way_back}",
                left_in_words(left_seconds * 1000)
            ),
            Self::TakenBack { version, way_back } => {
                writeln!(out, "policy {version} was rolled back by policy {way_back}")
            }
            Self::Node {
                node,
                in_force: true,
                mode,
                enforcing,
                expected,
                ..
            } => {
                writeln!(out, "{node}: active, {mode} ({enforcing} of {expected})")
            }
            Self::Node {
                node,
                error: Some(error),
                ..
            } => writeln!(out, "{node}: rejected: {error}"),
            Self::Node { node, .. } => writeln!(out, "{node}: not yet active"),
            Self::NodeError { node, error, .. } => {
                writeln!(out, "{node}: ERROR: {}", escape_unprintable(error))
            }
            Self::Checked { version } => writeln!(out, "dry run: this would be policy {version}"),
            Self::Unchanged { version } => {
                writeln!(out, "policy {version} is active, and has the same files")
            }
            Self::Unconfined(found) => found.text(out),
            Self::Done {
                version,
                in_force,
                lagging,
                away,
            } => {
                let connected = in_force.len() + lagging.len();
                writeln!(
                    out,
                    "policy {version} is active on {} of {connected} connected nodes",
                    in_force.len()
                )?;
                if !lagging.is_empty() {
                    writeln!(out, "not active on: {}", lagging.join(", "))?;
                }
                match away.as_slice() {
                    [] => Ok(()),
                    away => writeln!(
                        out,
                        "offline, will get it after reconnecting: {}",
                        away.join(", ")
                    ),
                }
            }
        }
    }
}

/// Describes who applied a policy version and when, for the text report.
pub fn applied_in_words(applied: &str, by: &str, comment: &str) -> String {
    let comment = crate::commands::policy::history::comment_text(comment);
    match escape_unprintable(&comment).as_str() {
        "" => format!("applied {applied} by {by}"),
        comment => format!("applied {applied} by {by} ({comment})"),
    }
}
