// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Has the recovery code make a new key a signer, unless the profile can sign already.

use std::path::Path;

use dsi_bundle::signers::{NamedSigner, Signers, add_signature};
use dsi_recovery::Code;

use super::{Recover, Step};
use crate::{
    client::session::{Client, Session},
    commands::signer::{
        create::made,
        proposal::Proposal,
        rotate::NextKey,
        submit::{self, Plan, submit},
    },
    exit::Exit,
    failure::{Failure, RecoveryError},
    output::Output,
    signing_key,
};

/// The name of a signer change's file, which is written only if the server refuses the administrator.
const REFUSED: &str = "signers.unsigned";

pub(super) async fn recover(
    arguments: &Recover,
    session: &Session,
    client: &mut Client,
    code: &Code,
    name: &str,
    output: &Output,
) -> Result<Step, Failure> {
    if signing_key::signs_with_another() {
        return Err(Failure::OtherKey);
    }
    let signers = session.signers(client).await?;
    let next = NextKey(session.directory());
    next.finish_activation()?;
    let is_signer = |certificate: &[u8]| {
        let mut all = signers.list().iter();
        all.any(|named| named.certificate_der == certificate)
    };
    if !arguments.replace_signers {
        let can_sign = match session.signer() {
            Ok(signer) => is_signer(signer.certificate_der()),
            // A wrong PIN does not mean that the token is lost.
            Err(error @ Failure::Token(_)) if error.exit() == Exit::NotPermitted => {
                return Err(error);
            }
            Err(_) => false,
        };
        if can_sign || arguments.keep_signers || signers.needed() > 1 {
            let signatures = signers.needed();
            return Ok(Step::Signer {
                can_sign,
                signatures,
            });
        }
    }
    let granted = session.grant(client).await?;
    let granted =
        granted.and_then(|(grant, certificate)| Some((grant, code.signer(&certificate).ok()?)));
    let (mut grant, code_signer) = granted.ok_or(RecoveryError::NotGranted)?;
    let new = next.load_or(|| made(name, arguments.key.as_deref()))?;
    // An earlier run may have been interrupted after the change was stored.
    if !is_signer(new.certificate_der()) {
        let mut list = Vec::new();
        if !arguments.replace_signers {
            list = remaining(signers, name, session);
        }
        list.push(NamedSigner {
            name: name.to_owned(),
            certificate_der: new.certificate_der().to_vec(),
        });
        add_signature(&mut grant.signature, &code_signer, &grant.set).map_err(Failure::Signing)?;
        let mut proposal = Proposal::after(session, client, Some(grant), 1, &list).await?;
        let plan = Plan::of(signers, &proposal, Some(new.certificate_der()))?;
        output.line(&submit::Step::Plan(plan))?;
        proposal.sign(&code_signer)?;
        proposal.sign(&new)?;
        let sent = submit(
            session,
            client,
            &proposal,
            Path::new(REFUSED),
            &arguments.waiting,
            output,
        )
        .await;
        // The servers have stored the change even if a node has not confirmed it.
        if matches!(sent, Err(Failure::SignersNotKnown { .. })) {
            next.activate()?;
        }
        sent?;
    }
    next.activate()?;
    Ok(Step::Signer {
        can_sign: true,
        signatures: 1,
    })
}

/// The signers whose keys may still be safe: all but an only signer, the profile's, and one of the administrator's name.
fn remaining(signers: &Signers, name: &str, session: &Session) -> Vec<NamedSigner> {
    let lost = signing_key::stored_certificate(session.directory());
    let mut list = signers.list().to_vec();
    let is_only = list.len() == 1;
    list.retain(|named| {
        !is_only && named.name != name && Some(&named.certificate_der) != lost.as_ref()
    });
    list
}
