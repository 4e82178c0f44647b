//! The nodes of the benchmark cluster: their enrolment, and their credentials, which are saved for the next run.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use dsi_api::v1::admin_client::AdminClient;
use dsi_api::v1::enrolment_client::EnrolmentClient;
use dsi_api::v1::{CreateJoinTokenRequest, JoinRequest};
use dsi_pki::{Identity, PrivateKey, Role};
use dsi_transport::profile::Profile;
use serde::{Deserialize, Serialize};
use ssd::identity::ca::Ca;
use ssd::state::certificates::Certificate;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::{Failure, synthetic};

/// The number of nodes that join the cluster at the same time.
const JOINING: usize = 32;

/// A node that has joined.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Member {
    /// The node's SnID.
    pub snid: u32,
    /// The manager's certificate, in PEM.
    pub certificate: String,
    /// The manager's private key, in PEM.
    pub key: String,
}

impl Member {
    fn new(snid: u32, certificate_der: &[u8], key: &PrivateKey) -> Self {
        Self {
            snid,
            certificate: dsi_pki::certificate_pem(certificate_der),
            key: key.to_pem().to_string(),
        }
    }
}

/// All nodes of a cluster.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Members {
    /// The nodes that have a manager.
    managed: Vec<Member>,
    /// The number of nodes without a manager.
    offline: usize,
}

impl Members {
    fn path(directory: &Path) -> PathBuf {
        directory.join("members.json")
    }

    /// Loads the nodes of a cluster. A new cluster has none.
    pub fn load(directory: &Path) -> Result<Self, Failure> {
        match std::fs::read(Self::path(directory)) {
            Ok(text) => Ok(serde_json::from_slice(&text)?),
            Err(_) => Ok(Self::default()),
        }
    }

    /// The number of nodes, with or without a manager.
    pub fn len(&self) -> usize {
        self.managed.len() + self.offline
    }

    /// The first `count` nodes that have a manager.
    pub fn first(&self, count: usize) -> impl Iterator<Item = &Member> {
        self.managed.iter().take(count)
    }

    /// Enrols nodes until the cluster has `count`. Each uses its own join token, as real nodes do.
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
                self.managed.push(joined??);
            }
            joining.spawn(join(number + 1, channel.clone()));
        }
        while let Some(joined) = joining.join_next().await {
            self.managed.push(joined??);
        }
        self.save(directory)
    }

    /// Adds `count` nodes to the store of a stopped server, and issues certificates for the first `managers`.
    pub fn fill(&mut self, directory: &Path, count: u32, managers: u32) -> Result<(), Failure> {
        let cluster = Profile::load(&directory.join("admin"))?.cluster.uuid;
        let ca = Ca::read(&directory.join("server"))?;
        synthetic::fill(&directory.join("server"), count, |snid| {
            if self.managed.len() >= managers as usize {
                self.offline += 1;
                return Ok(None);
            }
            let (key, role) = (PrivateKey::generate()?, Role::Manager { snid });
            let identity = Identity { cluster, role };
            let der = ca
                .issuer()
                .issue_client(&identity, &key, SystemTime::now())?;
            self.managed.push(Member::new(snid, &der, &key));
            Ok(Some(Certificate::of(&der)?))
        })?;
        self.save(directory)
    }

    fn save(&self, directory: &Path) -> Result<(), Failure> {
        let text = serde_json::to_vec(self)?;
        Ok(std::fs::write(Self::path(directory), text)?)
    }
}

async fn join(number: usize, channel: Channel) -> Result<Member, Failure> {
    let (name, snid) = (format!("node-{number}"), u32::try_from(number)?);
    let request = CreateJoinTokenRequest {
        name: name.clone(),
        snid,
        ..CreateJoinTokenRequest::default()
    };
    let mut admin = AdminClient::new(channel.clone());
    let token = admin.create_join_token(request).await?.into_inner().token;
    let key = PrivateKey::generate()?;
    let addresses = synthetic::addresses(snid);
    let request = JoinRequest {
        token,
        csr_der: key.signing_request(&name)?,
        name,
        addresses: addresses.iter().map(ToString::to_string).collect(),
        ..JoinRequest::default()
    };
    let mut enrolment = EnrolmentClient::new(channel);
    let joined = enrolment.join(request).await?.into_inner();
    Ok(Member::new(joined.snid, &joined.certificate_der, &key))
}
