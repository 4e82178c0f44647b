// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy apply`: validates, compiles, signs and sends a policy, and follows it to the nodes.

use std::path::{Path, PathBuf};

use clap::Args;
use dsi_bundle::policy::MAX_CONFIRM;
use dsp_schema::{Defaults, Policy};

use super::{
    defaults::{NewDefaults, Transition, ask_consent},
    delivery::{
        ConfirmOption, Confirmation, Content, Delivery, Step, Waiting, next_version, verify,
    },
    live, lockout,
    validate::warn,
};
use crate::{
    client::{
        policies::{fetch_former, fetch_from, status},
        session::Session,
    },
    commands::shared::flows::parse_time,
    failure::Failure,
    input::policy_file::{check_separators, read},
    load_policy,
    output::Output,
};

/// `dsictl policy apply`
#[derive(Debug, Args)]
pub struct PolicyApply {
    /// The policy file (XML); - for standard input
    pub file: PathBuf,
    /// Apply the policy even if it would put a login service in a zone, or cut off this process, this SSH session or a
    /// fail-safe port, if it gives the ScID of running processes to another zone, or if offline nodes may have modules that
    /// are too old for it. If nodes have newer policies than the server, as after restoring an old backup, give it a
    /// version above theirs
    #[arg(long)]
    pub force: bool,
    /// If the active policy has the same files, byte for byte, only check that it is in force. That needs no signing key
    #[arg(long)]
    pub if_changed: bool,
    /// Validate the policy and check it for lockouts and live flows, but neither sign nor send it
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask before moving a cluster whose policy is from a release before 2.0.0 to the new defaults
    #[arg(long)]
    pub accept_new_defaults: bool,
    /// Comment for the policy history
    #[arg(long, default_value = "")]
    pub comment: String,
    /// Whether the policy needs confirmation
    #[command(flatten)]
    pub confirmation: ConfirmOption,
    /// Apply the policy only to these nodes until `policy promote`. Unless it is promoted, they roll back automatically
    /// after one day, or after the --confirm-within time
    #[arg(long, value_name = "NODE,…", value_delimiter = ',')]
    pub canary: Vec<String>,
    /// Roll back the canary automatically after this many denials
    #[arg(long, value_name = "N", requires = "canary", value_parser = clap::value_parser!(u64).range(1..))]
    pub abandon_after: Option<u64>,
    /// Start of the period in which a flow counts as live: a duration before now, or a time in UTC. Default: 24h
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub since: Option<i64>,
    /// Refuse the policy if it may cut off live flows, or if they cannot be checked
    #[arg(long)]
    pub keep_flows: bool,
    /// Do not check live flows
    #[arg(long, conflicts_with_all = ["since", "keep_flows"])]
    pub no_flows: bool,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: Waiting,
}

/// `dsictl policy apply`
pub fn apply(arguments: &PolicyApply, profile: &Path, output: &Output) -> Result<(), Failure> {
    let file = &arguments.file;
    let source = read(file)?;
    // A cluster that is not wholly upgraded still takes a text that is valid only under the former defaults.
    let parsed = Content::new(file, source.clone(), Defaults::Safe)
        .or_else(|error| Content::new(file, source.clone(), Defaults::Former).map_err(|_| error))?;
    check_separators(file, &source, &parsed.document, None).or_else(|_| {
        let active = active_document(profile)?;
        check_separators(file, &source, &parsed.document, active.as_ref())
    })?;
    // In JSON, the policy's warnings are part of the `stored` progress line instead.
    warn(file, &source, &parsed.document, output);
    let session = Session::open(profile)?;
    let signer = (!arguments.if_changed && !arguments.dry_run)
        .then(|| session.signer())
        .transpose()?;
    session.with_leader(async |mut client| {
        let status = status(&mut client).await?;
        let transition = Transition::verified(&session, &mut client, &status).await?;
        let is_former = !matches!(transition, Transition::Done);
        let is_accepted = arguments.accept_new_defaults;
        let may_skip = arguments.if_changed && !(is_former && is_accepted);
        // A policy that awaits confirmation may still be rolled back.
        if may_skip && status.policy_version > 0 && status.pending.is_none() {
            let (_, active) = fetch_from(&session, &mut client, None).await?;
            if active.bundle().source == source {
                transition
                    .warning()
                    .into_iter()
                    .for_each(|warning| output.warn(warning));
                let version = active.version();
                output.line(&Step::Unchanged { version })?;
                if arguments.dry_run {
                    return Ok(());
                }
                return verify(&session, &mut client, version, &arguments.waiting, output).await;
            }
        }
        let defaults = transition.defaults(is_accepted);
        let changes_defaults = is_former && defaults == Defaults::Safe;
        // The former defaults have lower limits, so the warning also explains why a valid policy is refused.
        if !changes_defaults && let Some(warning) = transition.warning() {
            output.warn(warning);
        }
        let reparsed = (parsed.document.defaults != defaults)
            .then(|| Content::new(file, source.clone(), defaults))
            .transpose()?;
        let content = reparsed.as_ref().unwrap_or(&parsed);
        // A canary policy without `--confirm-within` gets the longest confirmation period, so that it is rolled back
        // even if it is forgotten.
        let canary_deadline = (!arguments.canary.is_empty()).then_some(MAX_CONFIRM);
        let within = arguments.confirmation.confirm_within.or(canary_deadline);
        let asked = content.analysed()?;
        if changes_defaults {
            if status.defaults.is_none() {
                return Err(Failure::ServerWithFormerDefaults);
            }
            output.line(&NewDefaults::of(content, &asked, &status))?;
        }
        let (force, rolls_back) = (arguments.force, within.is_some());
        let asked = (&asked, status.policy_version);
        lockout::check(&session, &mut client, asked, force, rolls_back, output).await?;
        let version = next_version(&status, force)?;
        if !arguments.no_flows && status.policy_version > 0 {
            let (since_ms, strict) = (live::start_ms(arguments.since), arguments.keep_flows);
            live::check(&session, &mut client, asked, since_ms, strict, output).await?;
        }
        if arguments.dry_run {
            return output.line(&Step::Checked { version });
        }
        if changes_defaults && !is_accepted {
            ask_consent(output).await?;
        }
        let signer = signer.map_or_else(|| session.signer(), Ok)?;
        let mut confirmation =
            Confirmation::sign(within, version, &session, &signer, &mut client, &status).await?;
        if let Some(confirmation) = &mut confirmation {
            confirmation.canary.clone_from(&arguments.canary);
            confirmation.abandon_after = arguments.abandon_after.unwrap_or(0);
        }
        let delivery = Delivery {
            content,
            bundle: content.sign(&signer, version, session.profile.cluster.uuid)?,
            comment: arguments.comment.clone(),
            confirmation,
            confirms: 0,
            force,
            waiting: &arguments.waiting,
            output,
        };
        delivery.run(&session, &mut client).await
    })
}

/// The active policy; `None` if there is none.
fn active_document(profile: &Path) -> Result<Option<Policy>, Failure> {
    let session = Session::open(profile)?;
    session.with_leader(async |mut client| {
        let version = status(&mut client).await?.policy_version;
        if version == 0 {
            return Ok(None);
        }
        let (_, active) = fetch_former(&session, &mut client, Some(version)).await?;
        Ok(load_policy::model(active.bundle()))
    })
}
