// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy rollback` and `abandon`: apply earlier content under the next version. Content that decides like the
//! active policy is applied only with `--force`.

use std::{
    io::{self, Write},
    path::Path,
};

use clap::Args;
use dsi_advisor::{policy::NamedPolicy, time::moment_ms};
use dsi_api::v1;
use dsi_engine::text::escape_unprintable;
use dsp_schema::compile::with_version;
use serde::Serialize;

use super::{
    delivery::{
        ConfirmOption, Confirmation, Content, Delivery, Waiting, applied_in_words, next_version,
        take_back, verify,
    },
    diff::{Summary, summary},
    lockout,
};
use crate::{
    client::{
        policies::{fetch_former, fetch_from, list, status},
        session::{Client, Session},
    },
    failure::Failure,
    load_policy,
    output::{Output, Report},
};

/// `dsictl policy rollback`
#[derive(Debug, Args)]
pub struct PolicyRollback {
    /// Version to restore. Default: the previous policy. While a policy awaits confirmation, omit the version to roll
    /// that policy back
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub version: Option<u64>,
    /// Comment for the policy history
    #[arg(long, default_value = "")]
    pub comment: String,
    /// Roll back even if the policy makes the same decisions as the active one, would put a login service in a zone, or
    /// would cut off this SSH session or a fail-safe port
    #[arg(long)]
    pub force: bool,
    /// Whether the policy needs confirmation
    #[command(flatten)]
    pub confirmation: ConfirmOption,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: Waiting,
}

/// `dsictl policy abandon`
#[derive(Debug, Args)]
pub struct PolicyAbandon {
    /// Comment for the policy history
    #[arg(long, default_value = "")]
    pub comment: String,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: Waiting,
}

/// What a rollback is about to do, or need not do; one JSON line.
#[derive(Serialize)]
struct Plan {
    step: &'static str,
    /// The policy version whose content the rollback restores.
    to: u64,
    /// When the policy was applied, in RFC 3339.
    applied: String,
    applied_by: String,
    comment: String,
    changes: Summary,
    /// Whether the rollback's target version makes the same decisions as the active policy.
    same: bool,
    /// Whether the rollback is carried out.
    goes_ahead: bool,
}

impl Report for Plan {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "rolling back to version {}, {}",
            self.to,
            escape_unprintable(&applied_in_words(
                &self.applied,
                &self.applied_by,
                &self.comment
            ))
        )?;
        self.changes.text(out)?;
        if self.goes_ahead {
            return Ok(());
        }
        writeln!(
            out,
            "it makes the same decisions as the active policy, so nothing was applied (--force applies it anyway)"
        )
    }
}

impl Plan {
    fn new(info: v1::PolicyInfo, before: &NamedPolicy, after: &NamedPolicy, force: bool) -> Self {
        let changes = summary(before, after);
        Self {
            step: "plan",
            to: info.version,
            applied: moment_ms(info.applied_unix_ms),
            applied_by: info.applied_by,
            comment: info.comment,
            same: changes.is_empty(),
            goes_ahead: force || !changes.is_empty(),
            changes,
        }
    }
}

/// Joins the command's own comment with the administrator's comment.
pub fn commented(own: &str, given: &str) -> String {
    match given {
        "" => own.to_owned(),
        given => format!("{own}: {given}"),
    }
}

/// `dsictl policy rollback`
pub fn rollback(
    arguments: &PolicyRollback,
    profile: &Path,
    output: &Output,
) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    session.with_leader(async |mut client| {
        let status = status(&mut client).await?;
        match (&status.pending, arguments.version) {
            (Some(pending), None) => {
                let (comment, waiting) = (&arguments.comment, &arguments.waiting);
                return undo(comment, waiting, &session, &mut client, pending, output).await;
            }
            (Some(pending), Some(_)) => {
                return Err(Failure::Unconfirmed {
                    version: pending.version,
                });
            }
            (None, _) => {}
        }
        let signer = session.signer()?;
        let newest = match status.policy_version {
            0 => return Err(Failure::NothingEarlier { newest: None }),
            newest => newest,
        };
        let (_, in_force) = fetch_from(&session, &mut client, Some(newest)).await?;
        let to = match arguments.version {
            Some(version) => version,
            None => earlier(&session, &mut client, in_force.bundle()).await?,
        };
        let (info, policy) = fetch_former(&session, &mut client, Some(to)).await?;
        let content = Content::again(policy.into_bundle())?;
        let after = content.analysed()?;
        let plan = Plan::new(
            info,
            &load_policy::signed(in_force)?,
            &after,
            arguments.force,
        );
        output.line(&plan)?;
        if !plan.goes_ahead {
            return verify(&session, &mut client, newest, &arguments.waiting, output).await;
        }
        let within = arguments.confirmation.confirm_within;
        let (force, rolls_back) = (arguments.force, within.is_some());
        let asked = (&after, newest);
        lockout::check(&session, &mut client, asked, force, rolls_back, output).await?;
        let version = next_version(&status, force)?;
        let confirmation =
            Confirmation::sign(within, version, &session, &signer, &mut client, &status).await?;
        let delivery = Delivery {
            content: &content,
            bundle: content.sign(&signer, version, session.profile.cluster.uuid)?,
            comment: commented(&format!("back to version {to}"), &arguments.comment),
            confirmation,
            confirms: 0,
            force,
            waiting: &arguments.waiting,
            output,
        };
        delivery.run(&session, &mut client).await
    })
}

/// Rolls back the policy that awaits confirmation. Its rollback policy is already signed.
async fn undo(
    comment: &str,
    waiting: &Waiting,
    session: &Session,
    client: &mut Client,
    pending: &v1::PendingPolicy,
    output: &Output,
) -> Result<(), Failure> {
    let (_, unconfirmed) = fetch_from(session, client, Some(pending.version)).await?;
    let (info, rollback) = fetch_from(session, client, Some(pending.way_back)).await?;
    let bundle = rollback.bundle().clone();
    let (unconfirmed, rollback) = (
        load_policy::signed(unconfirmed)?,
        load_policy::signed(rollback)?,
    );
    output.line(&Plan::new(info, &unconfirmed, &rollback, true))?;
    take_back(
        session,
        client,
        (pending, &bundle),
        comment.to_owned(),
        waiting,
        output,
    )
    .await
}

/// `dsictl policy abandon`
pub fn abandon(arguments: &PolicyAbandon, profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    session.with_leader(async |mut client| {
        let status = status(&mut client).await?;
        match &status.pending {
            Some(pending) if !pending.canary.is_empty() => {
                let (comment, waiting) = (&arguments.comment, &arguments.waiting);
                undo(comment, waiting, &session, &mut client, pending, output).await
            }
            _ => Err(Failure::NoCanary),
        }
    })
}

/// The error that reports that a policy was already rolled back.
pub fn taken_back(rollback: &v1::PolicyInfo) -> Failure {
    Failure::TakenBack {
        version: rollback.way_back_of,
        way_back: rollback.version,
        since: moment_ms(rollback.applied_unix_ms),
    }
}

/// The newest earlier policy whose content differs from the active policy's, so that a wrong policy that was applied
/// twice is skipped. Fails if the active policy is a rollback policy: the administrator came too late to roll back, and
/// does not want the rolled-back policy restored.
async fn earlier(
    session: &Session,
    client: &mut Client,
    active: &v1::PolicyBundle,
) -> Result<u64, Failure> {
    let policies = list(client).await?;
    let in_force = active.version;
    let none = || Failure::NothingEarlier {
        newest: Some(in_force),
    };
    let newest = policies
        .iter()
        .find(|policy| policy.version == in_force)
        .ok_or_else(none)?;
    if newest.way_back_of != 0 {
        return Err(taken_back(newest));
    }
    let candidates = policies.iter();
    for policy in candidates.filter(|policy| policy.version < in_force && !policy.unused) {
        if policy.source_sha256 != newest.source_sha256 {
            return Ok(policy.version);
        }
        // The same text has another image if it was read with other defaults.
        let (_, stored) = fetch_former(session, client, Some(policy.version)).await?;
        if with_version(&stored.bundle().image, in_force) != active.image {
            return Ok(policy.version);
        }
    }
    Err(none())
}
