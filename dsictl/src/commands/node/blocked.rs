// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl node unblock`: frees the addresses of a removed node.

use std::{path::Path, time::Duration};

use clap::Args;
use dsi_advisor::lockout::Warning;
use dsi_api::v1;

use crate::{
    client::{progress::Change, session::Session},
    commands::shared::network::Wait,
    failure::Failure,
    output::Output,
};

/// How long a release waits until the nodes have freed the addresses. The server continues after that.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);

const ACTION: &str = "unblocking the addresses";

/// `dsictl node unblock`
#[derive(Debug, Args)]
pub struct Unblock {
    /// Name of the removed node
    name: String,
    #[command(flatten)]
    wait: Wait,
}

/// `dsictl node unblock`
pub fn unblock(arguments: &Unblock, profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    let request = request_for(&session, |blocked| blocked.node == arguments.name)?;
    if request.unblock.is_empty() {
        let name = arguments.name.clone();
        return Err(Failure::NotBlocked { name });
    }
    (arguments.wait).change(
        ACTION,
        &session,
        output,
        request,
        async |client, request| client.change_network(request).await,
    )
}

/// Frees the addresses of a node that is released after its removal. A signer may lack the role for that, and the release
/// is valid anyway, so a failure is a warning.
pub fn unblock_released(session: &Session, snid: u32, output: &Output) {
    let unblocked = request_for(session, |blocked| blocked.snid == snid).and_then(|request| {
        if request.unblock.is_empty() {
            return Ok(());
        }
        session.with_leader(async |mut client| {
            let call = async |request| client.change_network(request).await;
            let change = Change::store(session, ACTION, request, call).await?;
            change.finish(RELEASE_TIMEOUT).await.map(drop)
        })
    });
    if let Err(failure) = unblocked {
        output.warn(Warning {
            code: "still-blocked",
            message: format!("the nodes may still block the machine's addresses: {failure}"),
            help: "`dsictl net show` lists them, and `dsictl node unblock` frees them".to_owned(),
        });
    }
}

/// The request that frees those addresses of removed nodes that `is_meant` selects.
fn request_for(
    session: &Session,
    is_meant: impl Fn(&v1::BlockedAddress) -> bool,
) -> Result<v1::ChangeNetworkRequest, Failure> {
    let network = session.call("fetching the blocked addresses", async |mut client| {
        client.get_network(v1::GetNetworkRequest {}).await
    })?;
    let blocked = network.blocked.into_iter();
    let meant = blocked.filter(|blocked| blocked.removed && is_meant(blocked));
    Ok(v1::ChangeNetworkRequest {
        unblock: meant.map(|blocked| blocked.address).collect(),
        ..v1::ChangeNetworkRequest::default()
    })
}
