//! Renews the manager's certificate at half of its lifetime and for a new root, each time with a new key that never leaves the node.
//!
//! The key and its certificate are stored in one step before their first use, and that use makes the server revoke the earlier ones.
//! A manager that is killed at any point therefore restarts with valid credentials, and the renewal is either complete or starts
//! again. The stream to the server stays open meanwhile.

use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::manager_client::ManagerClient;
use dsi_api::v1::{RenewRequest, Roots, UseCertificateRequest};
use dsi_node::files::PersistError;
use dsi_pki::{Identity, Lifetime, PkiError, PrivateKey, RootId};
use dsi_transport::address::ServerAddress;
use dsi_transport::servers;
use dsi_transport::tls::{self, ClientCredentials, ConnectError, CredentialError, OwnCredentials};
use tokio::sync::watch;
use tonic::transport::Channel;

use crate::membership::identity::status::describe;
use crate::runtime::metrics::Metrics;
use crate::runtime::time::{Clock, Timing};
use crate::store::directory::Directory;

/// The longest pause after a failed renewal.
const LONGEST: Duration = Duration::from_secs(60 * 60);

/// The largest response from a server, in bytes.
const MAX_ANSWER: usize = 64 << 10;

/// Why a certificate was not renewed.
#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    /// The node's credentials cannot be read, or the new ones cannot be stored.
    #[error(transparent)]
    Directory(#[from] PersistError),
    /// A key or certificate cannot be generated or parsed.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// No server can be reached.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The server refused the request, or the connection was lost.
    #[error("{}", describe(.0))]
    Refused(Box<tonic::Status>),
    /// The new certificate does not match its key.
    #[error("the new certificate cannot be used: {0}")]
    Unusable(#[from] CredentialError),
    /// The new certificate is for another identity.
    #[error("the server issued a certificate for a different identity: {0}")]
    Foreign(Identity),
    /// The new certificate is under a root CA that this node does not trust. Using the certificate would make the
    /// servers assume that the node trusts that root.
    #[error("the new certificate is under a root CA that this node does not trust yet")]
    UnknownRoot,
    /// The node has no certificate to renew.
    #[error("there is no certificate to renew")]
    Stranger,
    /// By this node's clock, the new certificate is already due for renewal.
    #[error(
        "by this node's clock, the new certificate is already past half of its lifetime; correct the clock"
    )]
    Clock,
}

impl From<tonic::Status> for RenewalError {
    fn from(status: tonic::Status) -> Self {
        Self::Refused(Box::new(status))
    }
}

/// The service that renews the manager's certificate.
#[derive(Clone)]
pub(crate) struct Renewal {
    /// The node's directory, which has the certificate.
    pub(crate) directory: Directory,
    /// The addresses of the servers.
    pub(crate) servers: watch::Receiver<Vec<ServerAddress>>,
    /// The root certificates that the connected server has announced.
    pub(crate) roots: watch::Receiver<Roots>,
    /// The wall clock.
    pub(crate) clock: Clock,
    /// How often the expiry is checked, and the first pause after a failure.
    pub(crate) timing: Timing,
    /// The manager's metrics, which count renewals and failures.
    pub(crate) metrics: Arc<Metrics>,
}

impl Renewal {
    /// Renews the certificate whenever it is due. Never returns. The wall clock is polled, because a timer stops during a suspend
    /// and does not notice that the clock was set.
    pub(crate) async fn keep(self) {
        let mut pause = self.timing.reconnect_first;
        // True until a server has seen the newest certificate. Until then, the previous key is still valid.
        let mut unused = false;
        loop {
            match self.renew_if_due(&mut unused).await {
                Ok(()) => {
                    pause = self.timing.reconnect_first;
                    tokio::time::sleep(self.timing.poll).await;
                }
                Err(error) => {
                    self.metrics.renewals_failed.inc();
                    self.log_failure(&error);
                    tokio::time::sleep(pause.mul_f64(0.5 + fastrand::f64() / 2.0)).await;
                    pause = (pause * 2).min(self.longest());
                }
            }
        }
    }

    async fn renew_if_due(&self, unused: &mut bool) -> Result<(), RenewalError> {
        // A copy's new certificate would supersede the original's.
        if self.directory.is_copy() {
            return Ok(());
        }
        // The credentials are read each time, because `smd join` may have replaced them.
        let mut credentials = self.directory.credentials()?;
        let servers = self.servers.borrow().clone();
        let roots = self.roots.borrow().clone();
        // Store the roots first: the servers take a certificate under the next root as proof that this node trusts it.
        if roots.replace(&credentials.ca_der) {
            self.directory
                .save_roots(&roots.ca_der)
                .map_err(PersistError::from)?;
            credentials.ca_der.clone_from(&roots.ca_der);
            tracing::info!("the cluster's root certificates have changed");
        }
        let own = credentials.own.as_ref();
        let is_due = self.is_due(&credentials)?;
        if is_due || own.is_some_and(|own| roots.outdate(&own.certificate_der)) {
            credentials = renew(&self.directory, &servers, &credentials).await?;
            *unused = true;
            self.metrics.renewals.inc();
            tracing::info!("this node's certificate was renewed");
        }
        if *unused {
            take_up(&servers, &credentials).await?;
            *unused = false;
        }
        match is_due && self.is_due(&credentials)? {
            true => Err(RenewalError::Clock),
            false => Ok(()),
        }
    }

    fn is_due(&self, credentials: &ClientCredentials) -> Result<bool, RenewalError> {
        let life = life(credentials)?;
        self.metrics.certificate_ends.set(life.ends);
        Ok(self.now() >= life.renewal)
    }

    /// The longest pause after a failure. It is at most a sixteenth of the certificate's lifetime, so that a short-lived
    /// certificate is retried in time.
    fn longest(&self) -> Duration {
        let credentials = self.directory.credentials().ok();
        let life = credentials.and_then(|credentials| life(&credentials).ok());
        let share = life.and_then(|life| u64::try_from((life.ends - life.made) / 16).ok());
        share.map_or(LONGEST, |share| LONGEST.min(Duration::from_secs(share)))
    }

    fn log_failure(&self, error: &RenewalError) {
        let ends = self.directory.credentials().ok();
        let ends = ends.and_then(|credentials| Some(life(&credentials).ok()?.ends));
        if ends.is_some_and(|ends| ends > self.now()) {
            tracing::warn!(%error, "cannot renew this node's certificate; retrying");
        } else {
            tracing::error!(
                %error,
                "this node's certificate has expired, and the kernel keeps its current state; to enrol the node again, \
                 create a token with `dsictl node join-token --again` and run `smd join` here"
            );
        }
    }

    fn now(&self) -> i64 {
        dsi_time::seconds((self.clock)())
    }
}

fn life(credentials: &ClientCredentials) -> Result<Lifetime, RenewalError> {
    let own = credentials.own.as_ref().ok_or(RenewalError::Stranger)?;
    Ok(Lifetime::of_certificate(&own.certificate_der)?)
}

/// Gets a certificate for a new key and stores both. The previous certificate stays valid until the new one is used.
///
/// # Errors
/// See [`RenewalError`]. The node keeps its current credentials.
pub async fn renew(
    directory: &Directory,
    servers: &[ServerAddress],
    credentials: &ClientCredentials,
) -> Result<ClientCredentials, RenewalError> {
    let former = credentials.own.as_ref().ok_or(RenewalError::Stranger)?;
    let key = PrivateKey::generate()?;
    let csr_der = key.signing_request("node")?;
    let mut client = connect(servers, credentials).await?;
    let answer = client.renew(RenewRequest { csr_der }).await?;
    let certificate_der = answer.into_inner().certificate_der;
    let identity = Identity::of_certificate(&certificate_der)?;
    if identity != Identity::of_certificate(&former.certificate_der)? {
        return Err(RenewalError::Foreign(identity));
    }
    if !RootId::of(&certificate_der)?.is_among(&credentials.ca_der) {
        return Err(RenewalError::UnknownRoot);
    }
    let renewed = ClientCredentials {
        ca_der: credentials.ca_der.clone(),
        own: Some(OwnCredentials {
            certificate_der,
            key,
        }),
    };
    // Checks that the certificate matches the key.
    tls::client_config(&renewed)?;
    let saved = directory.save_credentials(&renewed);
    saved.map_err(PersistError::from)?;
    Ok(renewed)
}

/// Presents a certificate on a new connection, which makes the server revoke all earlier certificates of this node.
///
/// # Errors
/// No server can be reached, or the certificate is itself revoked or expired.
pub async fn take_up(
    servers: &[ServerAddress],
    credentials: &ClientCredentials,
) -> Result<(), RenewalError> {
    let mut client = connect(servers, credentials).await?;
    client.use_certificate(UseCertificateRequest {}).await?;
    Ok(())
}

pub(crate) async fn connect(
    servers: &[ServerAddress],
    credentials: &ClientCredentials,
) -> Result<ManagerClient<Channel>, RenewalError> {
    let leader = servers::connect(servers, credentials).await?;
    Ok(ManagerClient::new(leader.channel).max_decoding_message_size(MAX_ANSWER))
}
