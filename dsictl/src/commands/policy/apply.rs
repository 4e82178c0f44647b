// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy apply`: validate, compile, sign, send, and watch it arrive.

use std::path::Path;

use dsi_proto::policy::MAX_CONFIRM;

use super::{
    delivery::{Content, Delivery, Trial, next_version, status},
    foresight::Asked,
    lifeline, parse, read, warn,
};
use crate::{cli::PolicyApply, failure::Failure, input, output::Output, session::Session};

/// `dsictl policy apply`
pub fn apply(arguments: &PolicyApply, profile: &Path, output: &Output) -> Result<(), Failure> {
    let source = read(&arguments.file)?;
    let document = parse(&arguments.file, &source)?;
    // For machines the step that tells of the server has them.
    warn(&arguments.file, &source, &document, output);
    let content = Content {
        name: input::name(&arguments.file),
        source,
        document,
    };
    let session = Session::open(profile)?;
    let signer = session.signer()?;
    session.talk(async |mut client| {
        let status = status(&mut client).await?;
        // A canary that is forgotten goes back, too.
        let forgotten = (!arguments.canary.is_empty()).then_some(MAX_CONFIRM);
        let within = arguments.trial.confirm_within.or(forgotten);
        let asked = Asked::unsigned(
            &content.name,
            content.source.clone(),
            content.document.clone(),
        )?;
        let (force, trial) = (arguments.force, within.is_some());
        let asked = (&asked, status.policy_version);
        lifeline::hold(&session, &mut client, asked, force, trial, output).await?;
        let version = next_version(&status, force)?;
        let mut trial =
            Trial::sign(within, version, &session, &signer, &mut client, &status).await?;
        if let Some(trial) = &mut trial {
            trial.canary.clone_from(&arguments.canary);
            trial.abandon_after = arguments.abandon_after.unwrap_or(0);
        }
        let delivery = Delivery {
            content: &content,
            bundle: content.sign(&signer, version, session.profile.cluster.uuid)?,
            comment: arguments.comment.clone(),
            trial,
            confirms: 0,
            force,
            waiting: &arguments.waiting,
            output,
        };
        delivery.run(&session, &mut client).await
    })
}
