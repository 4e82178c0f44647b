// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Prepares what is sent: the next version, the signed policy, and its signed rollback policy.

use std::{path::Path, time::Duration};

use dsi_advisor::{policy::NamedPolicy, time::now};
use dsi_api::v1;
use dsi_bundle::signature::{self, Signer};
use dsi_engine::Image;
use dsp_schema::{Defaults, Policy, compile::with_version};
use uuid::Uuid;

use super::step::Step;
use crate::{
    client::{
        policies::fetch_from,
        session::{Client, Session},
    },
    failure::Failure,
    input::{
        self,
        policy_file::{image, mode_name},
    },
};

/// A policy that is about to be signed.
pub struct Content {
    /// The policy's name in error messages: its file, or the version that it comes from.
    pub name: String,
    /// The policy's XML source.
    pub source: Vec<u8>,
    /// The parsed policy.
    pub document: Policy,
    /// The image of a policy that was signed before. It is signed again as it is, so that it keeps its meaning.
    image: Option<Vec<u8>>,
}

impl Content {
    /// Parses a new policy.
    pub fn new(file: &Path, source: Vec<u8>, defaults: Defaults) -> Result<Self, Failure> {
        let name = input::name(file);
        let document = Policy::parse_with(&name, &source, defaults)
            .map_err(|faults| Failure::Diagnostics(Box::new(faults)))?;
        Ok(Self {
            name,
            source,
            document,
            image: None,
        })
    }

    /// A policy that was signed before. The caller must have verified its image.
    pub fn again(bundle: v1::PolicyBundle) -> Result<Self, Failure> {
        let name = format!("policy {}", bundle.version);
        let document = Policy::parse_stored(&name, &bundle.source, &bundle.image);
        let document = document.map_err(|faults| Failure::NoLongerCompiles {
            version: bundle.version,
            cause: Box::new(Failure::Diagnostics(Box::new(faults))),
        })?;
        Ok(Self {
            name,
            source: bundle.source,
            document,
            image: Some(bundle.image),
        })
    }

    /// The policy as it would be enforced, for analysis.
    pub fn analysed(&self) -> Result<NamedPolicy, Failure> {
        let source = self.source.clone();
        let document = self.document.clone();
        Ok(match &self.image {
            Some(image) => {
                NamedPolicy::of_signed(self.name.clone(), source, document, image.clone())?
            }
            None => NamedPolicy::of(&self.name, source, document)?,
        })
    }

    /// Signs the policy's image for a cluster and a version.
    pub fn sign(
        &self,
        signer: &Signer,
        version: u64,
        cluster: Uuid,
    ) -> Result<v1::PolicyBundle, Failure> {
        let image = match &self.image {
            Some(image) => with_version(image, version),
            None => image(Path::new(&self.name), &self.document, version, cluster)?,
        };
        // Never signs an image that a kernel would refuse.
        Image::validate(&image).map_err(|error| Failure::Protocol {
            detail: error.to_string(),
        })?;
        let signature = signature::sign_detached(signer, &image).map_err(Failure::Signing)?;
        Ok(v1::PolicyBundle {
            version,
            image,
            source: self.source.clone(),
            signature,
        })
    }

    /// The progress line to print once the server has stored the policy.
    pub fn stored(&self, bundle: &v1::PolicyBundle) -> Step {
        Step::Stored {
            version: bundle.version,
            mode: mode_name(&self.document),
            rules: self.document.rules.len(),
            image_bytes: bundle.image.len(),
            warnings: self
                .document
                .warnings(&self.name, &self.source, now())
                .map(Box::new),
        }
    }
}

/// The confirmation period, canary nodes and rollback policy of a policy that needs confirmation.
pub struct Confirmation {
    pub(super) within: Duration,
    /// The policy version that was active before the unconfirmed policy.
    pub(super) before: u64,
    pub(super) rollback: v1::PolicyBundle,
    /// The nodes that get the policy before it is confirmed; empty for all nodes.
    pub canary: Vec<String>,
    /// The number of denials on the canary nodes that triggers a rollback; 0 for no limit.
    pub abandon_after: u64,
}

impl Confirmation {
    /// If the new policy, version `from`, needs confirmation, signs its rollback policy: the active policy's content
    /// under the next version.
    pub async fn sign(
        within: Option<Duration>,
        from: u64,
        session: &Session,
        signer: &Signer,
        client: &mut Client,
        status: &v1::GetStatusResponse,
    ) -> Result<Option<Self>, Failure> {
        let Some(within) = within else {
            return Ok(None);
        };
        let before = status.policy_version;
        if before == 0 {
            return Err(Failure::NoRollbackPolicy);
        }
        let (_, policy) = fetch_from(session, client, Some(before)).await?;
        let content = Content::again(policy.into_bundle())?;
        Ok(Some(Self {
            within,
            before,
            rollback: content.sign(signer, above(from)?, session.profile.cluster.uuid)?,
            canary: Vec::new(),
            abandon_after: 0,
        }))
    }
}

/// The version for a new policy: above every version that was ever signed. If nodes have newer versions than the
/// server, it continues from theirs only with `force`, because the administrator must learn that the server has lost
/// data.
pub fn next_version(status: &v1::GetStatusResponse, force: bool) -> Result<u64, Failure> {
    let newest = status.highest_policy_version.max(status.policy_version);
    let of_nodes = status.nodes.iter().map(|node| node.policy_version);
    let lost = dsi_bundle::policy::lost(newest, of_nodes).unwrap_or(newest);
    if lost > newest && !force {
        let ahead = status
            .nodes
            .iter()
            .filter(|node| node.policy_version > newest);
        let described = ahead.map(|node| {
            let by = node.policy_version - newest;
            format!("{} (policy {}, {by} ahead)", node.name, node.policy_version)
        });
        return Err(Failure::NodesAhead {
            newest,
            next: above(lost)?,
            nodes: described.collect(),
        });
    }
    above(lost)
}

/// The policy version that follows a version which the server has reported.
fn above(version: u64) -> Result<u64, Failure> {
    version.checked_add(1).ok_or_else(|| Failure::Protocol {
        detail: format!("there is no policy version above {version}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exhausted_versions_are_reported() {
        let status = |highest_policy_version, policy_version| v1::GetStatusResponse {
            highest_policy_version,
            policy_version,
            ..v1::GetStatusResponse::default()
        };
        assert_eq!(next_version(&status(7, 3), false).unwrap(), 8);
        assert_eq!(
            next_version(&status(0, u64::MAX - 1), false).unwrap(),
            u64::MAX
        );
        let ahead = |policy_version| v1::Node {
            policy_version,
            ..v1::Node::default()
        };
        let nodes_ahead = v1::GetStatusResponse {
            nodes: [7, 12, u64::MAX].map(ahead).into(),
            ..status(7, 3)
        };
        assert!(next_version(&nodes_ahead, false).is_err());
        assert_eq!(next_version(&nodes_ahead, true).unwrap(), 13);
        for used_up in [status(u64::MAX, 3), status(3, u64::MAX)] {
            let failure = next_version(&used_up, false).unwrap_err();
            assert!(
                failure.to_string().contains("above 18446744073709551615"),
                "{failure}"
            );
        }
    }
}
