// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A session with the cluster's leader: the administrator's profile, a connection under mutual TLS, and the renewal of
//! the administrator's certificate.

use std::{
    cell::{Cell, OnceCell, RefCell},
    path::{Path, PathBuf},
};

use dsi_advisor::time;
use dsi_api::v1::{
    self, admin_client::AdminClient, alarms_client::AlarmsClient,
    enrolment_client::EnrolmentClient, flows_client::FlowsClient,
    identities_client::IdentitiesClient, inspection_client::InspectionClient,
    kubernetes_client::KubernetesClient, logins_client::LoginsClient, pools_client::PoolsClient,
    recovery_client::RecoveryClient, zones_client::ZonesClient,
};
use dsi_bundle::{
    policy::{MAX_MESSAGE, MAX_MESSAGE_WITH_ROLLBACK},
    signature::Signer,
    signers::Signers,
};
use dsi_pki::Lifetime;
use dsi_transport::profile::Profile;
use tokio::runtime::{Builder, Runtime};
use tonic::{Response, Status, metadata::AsciiMetadataValue, transport::Channel};

use super::{
    connection::{ATTEMPTS, Connection},
    login,
    management::{self, Management, Place},
};
use crate::{
    failure::Failure,
    signing_key::{anchor, own_certificate, signer},
};

/// The client of the `Admin` service.
pub type Client = AdminClient<Connection>;

/// An administrator's profile, and the runtime for their calls.
pub struct Session {
    directory: PathBuf,
    /// The administrator's credentials and the cluster's description.
    pub profile: Profile,
    management: Management,
    place: Place,
    runtime: Runtime,
    signers: OnceCell<Signers>,
    /// Whether this run has tried to renew the administrator's certificate.
    renewed: Cell<bool>,
    /// The connection to the leader that [`Self::with_leader`] has opened.
    channel: RefCell<Option<Connection>>,
}

/// The current time, in seconds since 1970.
fn now() -> i64 {
    i64::try_from(time::now()).unwrap_or(i64::MAX)
}

/// An event loop on the calling thread.
pub fn runtime() -> Result<Runtime, Failure> {
    let built = Builder::new_current_thread().enable_all().build();
    built.map_err(|source| Failure::System {
        action: "starting the event loop",
        source,
    })
}

impl Session {
    /// Loads the profile. Nothing is sent yet.
    pub fn open(directory: &Path) -> Result<Self, Failure> {
        // Takes the management ScID first, while the process has one thread and no socket.
        let (management, place) = management::assume();
        let profile = Profile::load(directory).map_err(|source| Failure::Profile {
            directory: directory.to_owned(),
            source,
        })?;
        Ok(Self {
            directory: directory.to_owned(),
            profile,
            management,
            place,
            runtime: runtime()?,
            signers: OnceCell::new(),
            renewed: Cell::new(false),
            channel: RefCell::new(None),
        })
    }

    /// Reads the profile again, and clears the cached signer set. A command that runs for days calls this to follow
    /// signer changes, and to renew its certificate.
    pub fn reload(&mut self) -> Result<(), Failure> {
        self.profile = Profile::load(&self.directory).map_err(|source| Failure::Profile {
            directory: self.directory.clone(),
            source,
        })?;
        self.signers.take();
        self.renewed.set(false);
        Ok(())
    }

    /// The zone and node of this process before it took the management ScID. The node is omitted if it belongs to
    /// another cluster.
    pub fn place(&self) -> Place {
        let mut place = self.place;
        if place.cluster != Some(*self.profile.cluster.uuid.as_bytes()) {
            place.snid = None;
        }
        place
    }

    /// Connects to the leader, and runs `conversation` to completion.
    pub fn with_leader<R>(
        &self,
        conversation: impl AsyncFnOnce(Client) -> Result<R, Failure>,
    ) -> Result<R, Failure> {
        if let Some(life) = self.life().filter(|it| it.ends <= now() && self.is_login()) {
            return Err(Failure::LoginEnded {
                ended: time::moment_ms(life.ends.saturating_mul(1000)),
                command: login::command(&self.directory),
            });
        }
        self.runtime.block_on(async {
            let leader = self
                .profile
                .find()
                .await
                .map_err(|source| match self.life() {
                    Some(life) if life.ends <= now() => Failure::CertificateEnded {
                        ended: time::moment_ms(life.ends.saturating_mul(1000)),
                    },
                    _ => Failure::Unreachable {
                        source,
                        management: match &self.management {
                            Management::Ready => None,
                            Management::Without(error) => Some(error.to_string()),
                        },
                    },
                })?;
            // If saving the leader's list of servers fails, the profile keeps its old list of servers, which has just
            // worked.
            let _ = self.profile.keep_servers(&self.directory, &leader.servers);
            self.renew(leader.channel.clone()).await;
            let connection = Connection::new(leader, self.profile.credentials.clone());
            self.channel.replace(Some(connection.clone()));
            let client = AdminClient::new(connection)
                .max_decoding_message_size(MAX_MESSAGE)
                .max_encoding_message_size(MAX_MESSAGE_WITH_ROLLBACK);
            let result = conversation(client).await;
            self.channel.take();
            result
        })
    }

    /// Like [`Self::with_leader`], but runs `conversation` again with the next leader if the connection is lost. It is for
    /// conversations that read a stream to its end, and can be repeated.
    pub fn with_any_leader<R>(
        &self,
        mut conversation: impl AsyncFnMut(Client) -> Result<R, Failure>,
    ) -> Result<R, Failure> {
        self.with_leader(async |client| {
            for _ in 1..ATTEMPTS {
                let result = conversation(client.clone()).await;
                let is_lost = result.as_ref().is_err_and(Failure::is_lost_connection);
                if !is_lost || !self.reconnect().await {
                    return result;
                }
            }
            conversation(client).await
        })
    }

    /// Finds the leader again, and returns whether there is one. Call it only inside [`Self::with_leader`].
    pub async fn reconnect(&self) -> bool {
        self.channel().reconnect().await
    }

    /// Sends one request to the leader, and returns its response. `action` names the request in an error.
    pub fn call<R>(
        &self,
        action: &'static str,
        request: impl AsyncFnOnce(Client) -> Result<Response<R>, Status>,
    ) -> Result<R, Failure> {
        self.with_leader(async |client| {
            let answer = request(client).await;
            Ok(answer.map_err(Failure::server(action))?.into_inner())
        })
    }

    fn channel(&self) -> Connection {
        let channel = self.channel.borrow().clone();
        channel.expect("clients are only created inside `Session::with_leader`")
    }

    /// An id under which a change may be requested again, to follow its progress on a new leader. Call it only inside
    /// [`Self::with_leader`].
    pub fn request_id(&self) -> Option<AsciiMetadataValue> {
        let id = uuid::Uuid::new_v4().to_string().parse().ok();
        id.filter(|_| self.channel().takes_request_ids())
    }

    /// The client of the `Flows` service. Call it only inside [`Self::with_leader`].
    pub fn flows(&self) -> FlowsClient<Connection> {
        FlowsClient::new(self.channel()).max_decoding_message_size(MAX_MESSAGE)
    }

    /// The client of the `Alarms` service. Call it only inside [`Self::with_leader`].
    pub fn alarms(&self) -> AlarmsClient<Connection> {
        AlarmsClient::new(self.channel()).max_decoding_message_size(MAX_MESSAGE)
    }

    /// The client of the `Identities` service. Call it only inside [`Self::with_leader`].
    pub fn identities(&self) -> IdentitiesClient<Connection> {
        IdentitiesClient::new(self.channel()).max_decoding_message_size(MAX_MESSAGE)
    }

    /// The client of the `Inspection` service. Call it only inside [`Self::with_leader`].
    pub fn inspection(&self) -> InspectionClient<Connection> {
        InspectionClient::new(self.channel()).max_decoding_message_size(MAX_MESSAGE)
    }

    /// The client of the `Pools` service. Call it only inside [`Self::with_leader`].
    pub fn pools(&self) -> PoolsClient<Connection> {
        PoolsClient::new(self.channel()).max_decoding_message_size(MAX_MESSAGE)
    }

    /// The client of the `Zones` service. Call it only inside [`Self::with_leader`].
    pub fn zones(&self) -> ZonesClient<Connection> {
        ZonesClient::new(self.channel()).max_decoding_message_size(MAX_MESSAGE)
    }

    /// The client of the `Kubernetes` service. Call it only inside [`Self::with_leader`].
    pub fn kubernetes(&self) -> KubernetesClient<Connection> {
        KubernetesClient::new(self.channel())
    }

    /// The client of the `Logins` service. Call it only inside [`Self::with_leader`].
    pub fn logins(&self) -> LoginsClient<Connection> {
        LoginsClient::new(self.channel()).max_decoding_message_size(MAX_MESSAGE)
    }

    /// The client of the `Recovery` service. Call it only inside [`Self::with_leader`].
    pub fn recovery(&self) -> RecoveryClient<Connection> {
        RecoveryClient::new(self.channel())
    }

    fn is_login(&self) -> bool {
        login::provider(&self.directory).is_some()
    }

    /// The validity period of the administrator's certificate.
    fn life(&self) -> Option<Lifetime> {
        let own = self.profile.credentials.own.as_ref()?;
        Lifetime::of_certificate(&own.certificate_der).ok()
    }

    /// Saves the cluster's current root certificates. Returns whether the administrator's certificate must be reissued
    /// under a new root.
    async fn follow_roots(&self, channel: Channel) -> bool {
        let answer = EnrolmentClient::new(channel)
            .get_roots(v1::GetRootsRequest {})
            .await;
        let roots = answer.map(Response::into_inner).unwrap_or_default();
        let known = &self.profile.credentials;
        if roots.replace(&known.ca_der)
            && let Err(error) = Profile::keep_roots(&self.directory, &roots.ca_der)
        {
            eprintln!(
                "dsictl: the cluster's root certificates have changed, but could not be saved: {error}"
            );
            return false;
        }
        known
            .own
            .as_ref()
            .is_some_and(|own| roots.outdate(&own.certificate_der))
    }

    /// Renews the administrator's certificate after half of its lifetime, or for a new root. A failure does not stop the
    /// command.
    async fn renew(&self, channel: Channel) {
        if self.renewed.replace(true) {
            return;
        }
        let outdated = self.follow_roots(channel.clone()).await;
        let Some(life) = self
            .life()
            .filter(|life| (outdated || life.renewal <= now()) && !self.is_login())
        else {
            return;
        };
        let client = AdminClient::new(channel);
        if let Err(error) = self.renew_now(client).await {
            let ends = time::moment_ms(life.ends.saturating_mul(1000));
            let error = dsi_engine::text::escape_unprintable(&error.to_string());
            eprintln!(
                "dsictl: your certificate expires at {ends} and could not be renewed: {error}"
            );
        }
    }

    async fn renew_now(&self, mut client: AdminClient<Channel>) -> Result<(), Failure> {
        let answer = client
            .renew_certificate(v1::RenewCertificateRequest {})
            .await;
        let renewed = answer.map_err(Failure::server("renewing the certificate"))?;
        let renewed = renewed.into_inner().certificate_der;
        let own = self.profile.credentials.own.as_ref();
        let has_own_key = own.is_some_and(|own| {
            let key = |der: &[u8]| dsi_pki::key_sha256(der).ok();
            key(&renewed).is_some_and(|new| key(&own.certificate_der) == Some(new))
        });
        if !has_own_key {
            return Err(Failure::Protocol {
                detail: "the renewed certificate is for a different key".to_owned(),
            });
        }
        Ok(Profile::keep_certificate(&self.directory, &renewed)?)
    }

    /// The cluster's policy signers. The server's list of signer changes is verified, starting from the anchor.
    pub async fn signers(&self, client: &mut Client) -> Result<&Signers, Failure> {
        if let Some(signers) = self.signers.get() {
            return Ok(signers);
        }
        let answer = client.get_signers(v1::GetSignersRequest {}).await;
        let changes = answer
            .map_err(Failure::server("fetching the policy signers"))?
            .into_inner()
            .changes;
        let signers = Signers::follow(anchor(&self.directory)?, self.profile.cluster.uuid, changes)
            .map_err(|source| Failure::SignersUntrusted { source })?;
        Ok(self.signers.get_or_init(|| signers))
    }

    /// The grant for a recovery code, with that code's certificate, if the current signers have signed one.
    pub async fn grant(
        &self,
        client: &mut Client,
    ) -> Result<Option<(v1::SignerChange, Vec<u8>)>, Failure> {
        let signers = self.signers(client).await?;
        let answer = client.get_signers(v1::GetSignersRequest {}).await;
        let answer = answer.map_err(Failure::server("fetching the policy signers"))?;
        Ok(answer.into_inner().grant.and_then(|grant| {
            let certificate = signers.granted(self.profile.cluster.uuid, &grant)?.to_vec();
            Some((grant, certificate))
        }))
    }

    /// The nodes of the cluster.
    pub fn nodes(&self) -> Result<Vec<v1::Node>, Failure> {
        Ok(self.list_nodes()?.nodes)
    }

    /// The nodes of the cluster, and the machines that await approval.
    pub fn list_nodes(&self) -> Result<v1::ListNodesResponse, Failure> {
        self.with_leader(async |mut client| super::nodes::list(&mut client).await)
    }

    /// The profile's directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Loads the policy signer's key and certificate.
    pub fn signer(&self) -> Result<Signer, Failure> {
        signer(&self.directory)
    }

    /// The policy signer's certificate, for read-only commands. It never asks for a PIN.
    pub fn own_certificate(&self) -> Option<Vec<u8>> {
        own_certificate(&self.directory)
    }
}
