//! The nodes of the cluster: how they join, and who they are, kept beside the cluster for the next run.

use std::path::{Path, PathBuf};

use dsi_api::v1::admin_client::AdminClient;
use dsi_api::v1::enrolment_client::EnrolmentClient;
use dsi_api::v1::{CreateJoinTokenRequest, JoinRequest};
use dsi_pki::PrivateKey;
use dsi_transport::profile::Profile;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::Failure;

/// Nodes that join at the same time.
const JOINING: usize = 32;

/// A node that has joined.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Member {
    /// PEM.
    pub certificate: String,
    /// PEM.
    pub key: String,
}

/// All nodes of a cluster.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Members(Vec<Member>);

impl Members {
    fn path(directory: &Path) -> PathBuf {
        directory.join("members.json")
    }

    /// Those of a cluster; none if it is new.
    pub fn load(directory: &Path) -> Result<Self, Failure> {
        match std::fs::read(Self::path(directory)) {
            Ok(text) => Ok(serde_json::from_slice(&text)?),
            Err(_) => Ok(Self::default()),
        }
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Some of them.
    pub fn first(&self, count: usize) -> impl Iterator<Item = &Member> {
        self.0.iter().take(count)
    }

    /// Has nodes join until there are so many, each with a token of its own, as real ones do.
    pub async fn join(
        &mut self,
        profile: &Profile,
        directory: &Path,
        count: usize,
    ) -> Result<(), Failure> {
        let channel = profile.connect().await?;
        let mut joining = JoinSet::new();
        for number in self.len()..count {
            if joining.len() == JOINING
                && let Some(joined) = joining.join_next().await
            {
                self.0.push(joined??);
            }
            joining.spawn(join(number, channel.clone()));
        }
        while let Some(joined) = joining.join_next().await {
            self.0.push(joined??);
        }
        let text = serde_json::to_vec(self)?;
        Ok(std::fs::write(Self::path(directory), text)?)
    }
}

async fn join(number: usize, channel: Channel) -> Result<Member, Failure> {
    let name = format!("node-{number}");
    let request = CreateJoinTokenRequest {
        name: name.clone(),
        ..CreateJoinTokenRequest::default()
    };
    let mut admin = AdminClient::new(channel.clone());
    let token = admin.create_join_token(request).await?.into_inner().token;
    let key = PrivateKey::generate()?;
    let [_, a, b, c] = u32::try_from(number + 1)?.to_be_bytes();
    let request = JoinRequest {
        token,
        csr_der: key.signing_request(&name)?,
        name,
        addresses: vec![
            format!("10.{a}.{b}.{c}"),
            format!("2001:db8::{a:x}:{b:x}:{c:x}"),
        ],
        ..JoinRequest::default()
    };
    let mut enrolment = EnrolmentClient::new(channel);
    let joined = enrolment.join(request).await?.into_inner();
    Ok(Member {
        certificate: dsi_pki::certificate_pem(&joined.certificate_der),
        key: key.to_pem().to_string(),
    })
}
