// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy confirm` and `promote`: sign an unconfirmed policy again, with a version above its rollback policy. The
//! signature is the confirmation, so no server can give it.

use std::{
    io::{self, Write},
    path::Path,
};

use clap::Args;
use dsi_advisor::time::moment_ms;
use dsi_api::v1;
use dsi_engine::ScId;
use dsi_engine::text::escape_unprintable;
use serde::Serialize;

use super::{
    delivery::{Content, Delivery, Waiting, applied_in_words, first_few, next_version},
    diff::{Summary, summary},
    lockout,
    rollback::{commented, taken_back},
};
use crate::{
    client::{
        policies::{fetch_from, list, status},
        session::{Client, Session},
    },
    commands::shared::unconfined::unit_on_node,
    failure::Failure,
    load_policy,
    output::{Output, Report},
};

/// `dsictl policy confirm`
#[derive(Debug, Args)]
pub struct PolicyConfirm {
    /// Confirm only this version. Default: the version that awaits confirmation
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub version: Option<u64>,
    /// Confirm the policy even if services that it selects still run in `default`, or if it would cut off a fail-safe
    /// port or, for a canary, this SSH session
    #[arg(long)]
    pub force: bool,
    /// Comment for the policy history
    #[arg(long, default_value = "")]
    pub comment: String,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: Waiting,
}

/// The policy that is about to be confirmed, as one JSON line. It is shown only if the server chose the version.
#[derive(Serialize)]
struct Plan {
    step: &'static str,
    version: u64,
    /// When the policy was applied, in RFC 3339.
    applied: String,
    applied_by: String,
    comment: String,
    /// The changes relative to the rollback policy, which has the content of the previously active policy.
    changes: Summary,
}

impl Report for Plan {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "confirming version {}, {}",
            self.version,
            escape_unprintable(&applied_in_words(
                &self.applied,
                &self.applied_by,
                &self.comment
            ))
        )?;
        self.changes.text(out)
    }
}

/// `dsictl policy confirm`
pub fn confirm(arguments: &PolicyConfirm, profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    let signer = session.signer()?;
    session.with_leader(async |mut client| {
        let status = status(&mut client).await?;
        let (version, rollback) = match (&status.pending, arguments.version) {
            (Some(pending), None) => (pending.version, Some(pending.way_back)),
            (Some(pending), Some(version)) if pending.version == version => (version, None),
            (_, version) => return Err(too_late(&mut client, version, status).await?),
        };
        if !arguments.force {
            require_tried(&status.nodes, version)?;
        }
        let (info, policy) = fetch_from(&session, &mut client, Some(version)).await?;
        // An administrator who names the version to confirm already knows that policy and may be short of time, so the
        // changes are not shown.
        if let Some(rollback) = rollback {
            let (_, before) = fetch_from(&session, &mut client, Some(rollback)).await?;
            let (before, after) = (
                load_policy::signed(before)?,
                load_policy::signed(policy.clone())?,
            );
            output.line(&Plan {
                step: "plan",
                version,
                applied: moment_ms(info.applied_unix_ms),
                applied_by: info.applied_by,
                comment: info.comment,
                changes: summary(&before, &after),
            })?;
        }
        // The administrator may reach the cluster through nodes outside the canary, which do not have the policy yet.
        let pending = status.pending.as_ref();
        if pending.is_some_and(|pending| !pending.canary.is_empty()) {
            let asked = load_policy::signed(policy.clone())?;
            let (asked, force) = ((&asked, status.policy_version), arguments.force);
            lockout::check(&session, &mut client, asked, force, false, output).await?;
        }
        let content = Content::again(policy.into_bundle())?;
        let next = next_version(&status, arguments.force)?;
        let delivery = Delivery {
            content: &content,
            bundle: content.sign(&signer, next, session.profile.cluster.uuid)?,
            comment: commented(&format!("version {version} confirmed"), &arguments.comment),
            confirmation: None,
            confirms: version,
            force: arguments.force,
            waiting: &arguments.waiting,
            output,
        };
        delivery.run(&session, &mut client).await
    })
}

/// Fails if services that the unconfirmed policy selects still run in `default`. They would be confined only once
/// there is no rollback any more.
fn require_tried(nodes: &[v1::Node], version: u64) -> Result<(), Failure> {
    let mut units = Vec::new();
    for node in nodes {
        let scan = node
            .scan
            .iter()
            .filter(|scan| scan.policy_version == version);
        let untried = scan
            .flat_map(|scan| &scan.units)
            .filter(|unit| unit.current_scid == ScId::DEFAULT.0);
        units.extend(untried.map(|unit| unit_on_node(unit, node)));
    }
    if units.is_empty() {
        return Ok(());
    }
    Err(Failure::NotTried {
        version,
        units: first_few(units),
    })
}

/// The error that explains why there is nothing to confirm.
async fn too_late(
    client: &mut Client,
    version: Option<u64>,
    status: v1::GetStatusResponse,
) -> Result<Failure, Failure> {
    let policies = list(client).await?;
    let info = |version: u64| policies.iter().find(|info| info.version == version);
    let rollback = match version {
        // Without a version, the administrator means the policy that was rolled back last.
        None => info(status.policy_version).filter(|info| info.way_back_of != 0),
        Some(version) => info(version).and_then(|policy| info(policy.taken_back_by)),
    };
    Ok(match rollback {
        Some(rollback) => taken_back(rollback),
        None => Failure::NothingToConfirm {
            version,
            waits: status.pending.map(|pending| pending.version),
        },
    })
}
