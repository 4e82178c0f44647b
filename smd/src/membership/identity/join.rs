//! Enrols a node: it generates a key, and sends a signing request with a join token.
//!
//! The private key never leaves the node. The CA in the token authenticates the server from the first packet.

use std::net::IpAddr;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::time::Duration;

use dsi_api::v1::enrolment_client::EnrolmentClient;
use dsi_api::v1::{Evidence, EvidenceWanted, JoinRequest, JoinResponse};
use dsi_enrolment::attestation::{self, AttestationError, Challenge};
use dsi_enrolment::token::JoinToken;
use dsi_node::files::{Identity, NodeDescription, PersistError};
use dsi_pki::{Identity as CertificateIdentity, PkiError, PrivateKey, Role};
use dsi_signin::Refusal;
use dsi_signin::cloud::Metadata;
use dsi_storage::files::{self, FileError};
use dsi_transport::servers::{self, Leader};
use dsi_transport::tls::{self, ClientCredentials, ConnectError, CredentialError, OwnCredentials};
use tokio::task::spawn_blocking;
use tonic::Status;
use uuid::Uuid;
use zeroize::Zeroizing;

use crate::membership::identity::addresses::{own_addresses, with_both_families};
use crate::membership::identity::cloud;
use crate::membership::identity::status::{describe, is_lost};
use crate::membership::identity::tpm::{self, TpmError};
use crate::store::directory::Directory;

/// The largest response to a join request, in bytes.
pub(super) const MAX_RESPONSE: usize = 64 << 10;

/// The largest file with a machine's certificates or key, in bytes.
const MAX_PEM: u64 = 64 << 10;

/// The pause between attempts to reconnect while a node waits for approval.
const PAUSE: Duration = Duration::from_secs(1);

/// Why a node could not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The node has already joined under another name.
    #[error("{}: this node has already joined a cluster, under a name that differs from the token's; remove the \
         directory to join again", .0.display())]
    Joined(PathBuf),
    /// The state in the node's directory is damaged.
    #[error(transparent)]
    Present(#[from] PersistError),
    /// No server can be reached.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The node's own address cannot be determined.
    #[error(
        "cannot determine this node's address from its route to the server: {0}; specify it with --address"
    )]
    Address(std::io::Error),
    /// The server refused the request, or the connection was lost.
    #[error("{}", describe(.0))]
    Refused(Box<tonic::Status>),
    /// The server's response is invalid.
    #[error("invalid response from the server: {0}")]
    Answer(&'static str),
    /// The certificate is not usable.
    #[error("the server issued an unusable certificate for this node: {0}")]
    Certificate(#[from] CredentialError),
    /// The key or its signing request could not be generated.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The result could not be stored.
    #[error(
        "the token was used, but the result could not be stored: {0}; fix that and run the same command again"
    )]
    Store(FileError),
    /// The directory cannot be written.
    #[error(transparent)]
    Directory(FileError),
    /// The token requires a TPM quote, and the TPM could not be queried.
    #[error(transparent)]
    Tpm(#[from] TpmError),
    /// The token requires a machine certificate, and none was given.
    #[error(
        "the token requires a machine certificate: specify it with --certificate, and its key with --key"
    )]
    NoCertificate,
    /// The machine certificate or its key cannot be read.
    #[error("cannot read the machine certificate or its key: {0}")]
    CertificateFile(FileError),
    /// The machine certificate or its key cannot be used to prove possession.
    #[error(transparent)]
    Possession(#[from] AttestationError),
    /// The cloud's metadata service has given no evidence.
    #[error(transparent)]
    Cloud(#[from] Refusal),
}

impl From<Status> for JoinError {
    fn from(status: Status) -> Self {
        Self::Refused(Box::new(status))
    }
}

/// The addresses and the proof of identity with which a node joins.
#[derive(Clone, Debug, Default)]
pub struct JoinOptions {
    /// The node's addresses. If empty, the join uses those from which the node reaches the server, and the same
    /// interfaces' addresses of the other IP version.
    pub addresses: Vec<IpAddr>,
    /// The node's TPM, in the TCTI syntax of tpm2-tools; `None` for [`tpm::DEVICE`].
    pub tpm: Option<String>,
    /// The files with the machine's certificate from its owner's CA, and with the certificate's key.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// The node's name, if the token is a pool's; `None` derives it from the host name.
    pub name: Option<String>,
    /// The URL of the cloud's metadata service; `None` for the usual one.
    pub metadata_url: Option<String>,
}

impl JoinOptions {
    /// Join options with these node addresses and no other setting.
    pub fn at(addresses: &[IpAddr]) -> Self {
        Self {
            addresses: addresses.to_vec(),
            ..Self::default()
        }
    }

    async fn evidence(
        &self,
        wanted: &EvidenceWanted,
        challenge: &Challenge,
    ) -> Result<Evidence, JoinError> {
        if !wanted.pcrs.is_empty() {
            let device = self.tpm.as_deref().unwrap_or(tpm::DEVICE).to_owned();
            let (pcrs, digest) = (wanted.pcrs.clone(), challenge.digest());
            // The connection must answer the server's pings while a slow TPM works.
            let quote = spawn_blocking(move || tpm::quote(&device, &pcrs, &digest)).await;
            return Ok(quote.unwrap_or_else(|error| resume_unwind(error.into_panic()))?);
        }
        let (chain, key) = self.certificate.as_ref().ok_or(JoinError::NoCertificate)?;
        let read = |path| files::read(path, MAX_PEM).map_err(JoinError::CertificateFile);
        let key = Zeroizing::new(read(key)?);
        Ok(attestation::prove_possession(
            challenge,
            &read(chain)?,
            &key,
        )?)
    }
}

/// Enrols this node. A member without a valid certificate is enrolled again, and keeps its SnID, anchor and policy. If
/// the token requires an administrator's approval, this waits for it. With a pool's token, the node chooses its name.
///
/// # Errors
/// See [`JoinError`]. Unless it says otherwise, the token is not spent.
pub async fn join(
    directory: &Directory,
    token: &JoinToken,
    options: &JoinOptions,
) -> Result<NodeDescription, JoinError> {
    let member = match directory.identity() {
        Ok(identity) => Some(identity),
        Err(PersistError::NotJoined(_)) => None,
        Err(error) => return Err(error.into()),
    };
    let is_other =
        |member: &Identity| member.node.name != *options.name.as_ref().unwrap_or(&token.name);
    if member.as_ref().is_some_and(is_other) {
        return Err(JoinError::Joined(directory.path().to_owned()));
    }
    enrol(directory, token, options, member).await
}

/// Enrols the machine, as a new node unless `member` is given. A former identity in the directory is replaced only on success.
pub(crate) async fn enrol(
    directory: &Directory,
    token: &JoinToken,
    options: &JoinOptions,
    member: Option<Identity>,
) -> Result<NodeDescription, JoinError> {
    // Store the key before the token is spent on it, so that the same command can resume an interrupted join.
    let which = format!("{:02x?}", Challenge::new(&token.secret, &[]).digest());
    let kept = directory.joining(&which);
    let resumes = kept.is_some();
    let key = kept.map_or_else(PrivateKey::generate, Ok)?;
    directory
        .save_joining(&which, &key)
        .map_err(JoinError::Directory)?;
    let cloud = token.pool().filter(|_| token.secret.is_none());
    let metadata = options
        .metadata_url
        .as_deref()
        .map(Metadata::at)
        .unwrap_or_default();
    let cloud = cloud.map(|pool| (pool, &metadata));
    let mut token = token.clone();
    if token.pool().is_some() {
        // A machine's certificate is for its host name.
        let suffix = options
            .certificate
            .is_none()
            .then(|| key.fingerprint())
            .transpose()?;
        let host = rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned();
        token.name = (options.name.clone()).unwrap_or_else(|| own_name(&host, suffix.as_deref()));
    }
    let token = &token;
    let csr_der = key.signing_request(&token.name)?;
    let anonymous = ClientCredentials {
        ca_der: token.ca_der.clone(),
        own: None,
    };
    let leader = servers::connect(&token.servers, &anonymous).await?;
    let mut leader = leader.supported().await?;
    let (mut addresses, required) = match options.addresses.as_slice() {
        [] => {
            let found = own_addresses(token).await.map_err(JoinError::Address)?;
            let both = with_both_families(&found).map_err(JoinError::Address)?;
            (both, found.len())
        }
        given => (given.to_vec(), given.len()),
    };
    let mut request = JoinRequest {
        token: token.secret.to_text().to_string(),
        name: token.name.clone(),
        csr_der,
        addresses: addresses.iter().map(ToString::to_string).collect(),
        snid: member.as_ref().map_or(0, |member| member.node.snid),
        wait: false,
        evidence: None,
        resumes,
    };
    let mut response = match ask_as(cloud, &leader, request.clone()).await {
        // The join token may allow only some of the node's addresses.
        Err(JoinError::Refused(status)) if names_any(&status, &addresses[required..]) => {
            tracing::info!(
                "retrying without the other address family: {}",
                status.message()
            );
            addresses.truncate(required);
            request.addresses.truncate(required);
            ask_as(cloud, &leader, request.clone()).await?
        }
        answer => answer?,
    };
    if let Some(wanted) = &response.wanted {
        let challenge = Challenge::new(&token.secret, &request.csr_der);
        request.evidence = Some(options.evidence(wanted, &challenge).await?);
        response = ask(&leader, request.clone()).await?;
    }
    if response.waits {
        response = await_approval(token, &anonymous, &key, &mut leader, request).await?;
    }
    let (mut node, credentials, mut anchor_der) = check(response, token, addresses, key)?;
    if let Some(member) = member {
        if member.node.cluster != node.cluster {
            return Err(JoinError::Answer(
                "the server belongs to a different cluster than this node",
            ));
        }
        // A node that joins again keeps its trust anchor for policies.
        anchor_der = member.anchor_der;
    } else {
        directory.forget_node().map_err(JoinError::Store)?;
        directory
            .set_cloud_member(cloud.is_some())
            .map_err(JoinError::Store)?;
    }
    node.servers = leader.servers;
    let identity = Identity { node, anchor_der };
    directory
        .save_identity(&identity, &credentials)
        .map_err(JoinError::Store)?;
    Ok(identity.node)
}

/// A node's name from its host name. Machines of one image may share that, so some digits of a fingerprint follow it.
fn own_name(host: &str, fingerprint: Option<&str>) -> String {
    let Some(fingerprint) = fingerprint else {
        return host.to_owned();
    };
    let label = host
        .split('.')
        .next()
        .filter(|it| dsi_pki::check_name(it).is_ok());
    format!("{:.56}-{fingerprint:.6}", label.unwrap_or("node"))
}

/// Waits for an administrator's decision. `leader` follows the leadership meanwhile.
async fn await_approval(
    token: &JoinToken,
    credentials: &ClientCredentials,
    key: &PrivateKey,
    leader: &mut Leader,
    mut request: JoinRequest,
) -> Result<JoinResponse, JoinError> {
    let key = key.fingerprint()?;
    tracing::warn!(
        key,
        "waiting for an administrator to approve this node: dsictl node approve {} --key {key}",
        token.name
    );
    request.wait = true;
    loop {
        match ask(leader, request.clone()).await {
            // Reconnect to the next leader, which may be the same server. Every leader knows the waiting nodes.
            Err(JoinError::Refused(status)) if is_lost(&status) => {
                tracing::info!("lost the server, reconnecting: {}", status.message());
                request.resumes = true;
                *leader = find(token, credentials).await;
            }
            answer => return answer,
        }
    }
}

/// Whether the server's error message names one of these addresses.
fn names_any(status: &Status, addresses: &[IpAddr]) -> bool {
    addresses
        .iter()
        .any(|it| status.message().contains(&it.to_string()))
}

/// Connects to the leader, and retries until there is one.
async fn find(token: &JoinToken, credentials: &ClientCredentials) -> Leader {
    loop {
        match servers::connect(&token.servers, credentials).await {
            Ok(leader) => return leader,
            Err(error) => tracing::info!("cannot connect, retrying: {error}"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Sends a join request, with evidence for a pool from this metadata service if `cloud` is given.
async fn ask_as(
    cloud: Option<(&str, &Metadata)>,
    leader: &Leader,
    request: JoinRequest,
) -> Result<JoinResponse, JoinError> {
    match cloud {
        Some((pool, metadata)) => cloud::join(leader, pool, metadata, request).await,
        None => ask(leader, request).await,
    }
}

async fn ask(leader: &Leader, request: JoinRequest) -> Result<JoinResponse, JoinError> {
    let answer = EnrolmentClient::new(leader.channel.clone())
        .max_decoding_message_size(MAX_RESPONSE)
        .join(request)
        .await;
    Ok(answer?.into_inner())
}

fn check(
    response: JoinResponse,
    token: &JoinToken,
    addresses: Vec<IpAddr>,
    key: PrivateKey,
) -> Result<(NodeDescription, ClientCredentials, Vec<u8>), JoinError> {
    let JoinResponse {
        snid,
        certificate_der,
        ca_der,
        anchor_der,
        cluster_uuid,
        addresses: known,
        ..
    } = response;
    let known: Vec<IpAddr> = known.iter().filter_map(|text| text.parse().ok()).collect();
    let addresses = if known.is_empty() { addresses } else { known };
    let cluster = Uuid::from_slice(&cluster_uuid)
        .map_err(|_| JoinError::Answer("the cluster UUID is malformed"))?;
    if !dsi_pki::overlap(&ca_der, &token.ca_der) {
        return Err(JoinError::Answer("the CA does not match the token's"));
    }
    if anchor_der != token.anchor_der {
        return Err(JoinError::Answer(
            "the policy anchor does not match the token's",
        ));
    }
    let expected = CertificateIdentity {
        cluster,
        role: Role::Manager { snid },
    };
    if CertificateIdentity::of_certificate(&certificate_der)? != expected {
        return Err(JoinError::Answer(
            "the certificate is for a different identity",
        ));
    }
    let credentials = ClientCredentials {
        ca_der,
        own: Some(OwnCredentials {
            certificate_der,
            key,
        }),
    };
    // Checks that the certificate matches the key.
    tls::client_config(&credentials)?;
    let node = NodeDescription {
        name: token.name.clone(),
        snid,
        cluster,
        servers: token.servers.clone(),
        addresses,
    };
    Ok((node, credentials, anchor_der))
}
