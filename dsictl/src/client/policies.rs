// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Fetches policies from the server and verifies their signatures. The server is trusted to store policies, not to make
//! them.

use std::path::Path;

use dsi_api::v1;
use dsi_bundle::{
    policy::{self, PolicyError, VerifiedPolicy},
    signers::Signers,
};
use dsp_schema::policy::View;
use uuid::Uuid;

use super::session::{Client, Session};
use crate::failure::Failure;

/// Fetches a policy and its metadata from the server; the newest policy if no version is given.
pub fn fetch(
    profile: &Path,
    version: Option<u64>,
) -> Result<(v1::PolicyInfo, VerifiedPolicy), Failure> {
    let session = Session::open(profile)?;
    session.with_leader(async |mut client| match version {
        Some(_) => fetch_former(&session, &mut client, version).await,
        None => fetch_from(&session, &mut client, None).await,
    })
}

/// Verifies a policy against a set of signers.
type Check = fn(v1::PolicyBundle, &Signers, Uuid) -> Result<VerifiedPolicy, PolicyError>;

/// Fetches a policy over an open session, to use it or sign it again. Trusts only the current signers, and the one
/// policy of former signers that the current signer set names as still trusted.
pub async fn fetch_from(
    session: &Session,
    client: &mut Client,
    version: Option<u64>,
) -> Result<(v1::PolicyInfo, VerifiedPolicy), Failure> {
    fetch_as(session, client, version, policy::verify).await
}

/// Fetches a policy for display only, so a former signer may have signed it.
pub async fn fetch_former(
    session: &Session,
    client: &mut Client,
    version: Option<u64>,
) -> Result<(v1::PolicyInfo, VerifiedPolicy), Failure> {
    fetch_as(session, client, version, policy::verify_former).await
}

async fn fetch_as(
    session: &Session,
    client: &mut Client,
    version: Option<u64>,
    check: Check,
) -> Result<(v1::PolicyInfo, VerifiedPolicy), Failure> {
    let request = v1::GetPolicyRequest {
        version: version.unwrap_or_default(),
    };
    let answer = client
        .get_policy(request)
        .await
        .map_err(Failure::server("fetching the policy"))?
        .into_inner();
    if !answer.view.is_empty() {
        return Err(Failure::Limited);
    }
    let (Some(info), Some(bundle)) = (answer.info, answer.policy) else {
        return Err(Failure::Protocol {
            detail: "no policy was returned".to_owned(),
        });
    };
    let given = bundle.version;
    // The server is trusted to store policies, but not to create them or to substitute another version for the
    // requested one.
    let signers = session.signers(client).await?;
    let policy = check(bundle, signers, session.profile.cluster.uuid).map_err(|source| {
        Failure::Untrusted {
            version: given,
            source,
        }
    })?;
    let claimed = version.unwrap_or(info.version);
    if policy.version() != claimed || info.version != claimed {
        return Err(Failure::Protocol {
            detail: format!("requested policy {claimed}, but received policy {given}"),
        });
    }
    Ok((info, policy))
}

/// What a limited administrator may see of a policy. It has no signature to verify.
pub fn view(answer: &v1::GetPolicyResponse) -> Result<View, Failure> {
    serde_json::from_slice(&answer.view).map_err(|error| Failure::Protocol {
        detail: format!("the policy's view is malformed: {error}"),
    })
}

/// Fetches what a limited administrator may see of a policy; of the newest one for version 0.
pub async fn fetch_view(
    client: &mut Client,
    version: u64,
) -> Result<(v1::PolicyInfo, View), Failure> {
    let answer = client.get_policy(v1::GetPolicyRequest { version }).await;
    let answer = answer
        .map_err(Failure::server("fetching the policy"))?
        .into_inner();
    let view = view(&answer)?;
    Ok((answer.info.unwrap_or_default(), view))
}

/// Refuses servers that would ignore a limit to zones.
pub async fn require_limits(client: &mut Client) -> Result<(), Failure> {
    let status = client
        .get_status(v1::GetStatusRequest { node_limit: 1 })
        .await;
    let status = status
        .map_err(Failure::server("fetching the status"))?
        .into_inner();
    status.defaults.map(drop).ok_or(Failure::OldServers)
}

/// Fetches the active policy, if there is one.
pub async fn in_force(
    session: &Session,
    client: &mut Client,
) -> Result<Option<VerifiedPolicy>, Failure> {
    match status(client).await?.policy_version {
        0 => Ok(None),
        version => Ok(Some(fetch_from(session, client, Some(version)).await?.1)),
    }
}

/// Fetches the server's status, with the active policy and any policy that awaits confirmation.
pub async fn status(client: &mut Client) -> Result<v1::GetStatusResponse, Failure> {
    super::nodes::status(client, "fetching the newest policy version").await
}

/// The policies that the server holds, newest first.
pub async fn list(client: &mut Client) -> Result<Vec<v1::PolicyInfo>, Failure> {
    page(client, 0, usize::MAX).await
}

/// The newest `limit` policies with versions below `before`, which is 0 for no bound.
pub async fn page(
    client: &mut Client,
    mut before: u64,
    limit: usize,
) -> Result<Vec<v1::PolicyInfo>, Failure> {
    const PER_REQUEST: usize = 1000;
    let mut policies = Vec::new();
    while policies.len() < limit {
        let wanted = (limit - policies.len()).min(PER_REQUEST) as u32;
        let answer = client
            .list_policies(v1::ListPoliciesRequest {
                before,
                limit: wanted,
            })
            .await;
        let mut answer = answer
            .map_err(Failure::server("listing the policies"))?
            .into_inner();
        let oldest = answer.policies.last().map_or(0, |policy| policy.version);
        policies.append(&mut answer.policies);
        if !answer.more || oldest == 0 {
            break;
        }
        before = oldest;
    }
    policies.truncate(limit);
    Ok(policies)
}
