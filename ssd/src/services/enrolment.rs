//! How a node becomes a member: it shows a token and a key, and gets an id and a certificate. Servers do the same.
//!
//! The one service that strangers reach. It does nothing for a caller before his token is known to be good.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dsi_proto::attestation::Challenge;
use dsi_proto::pki::{self, Identity, PkiError, Role};
use dsi_proto::token::TokenSecret;
use dsi_proto::v1::enrolment_server::Enrolment;
use dsi_proto::v1::{
    self, FindLeaderRequest, FindLeaderResponse, JoinRequest, JoinResponse, JoinServerRequest,
    JoinServerResponse,
};
use sha2::{Digest as _, Sha256};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use zeroize::Zeroizing;

use super::alarms::Alarms;
use super::{certificates, demands, gate, status_of, status_of_rejection};
use crate::ca;
use crate::clock::Clock;
use crate::hub::Hub;
use crate::journal::hex;
use crate::keys;
use crate::leadership;
use crate::metrics::{Cause, Metrics};
use crate::state::approval::Newcomer;
use crate::state::certificates::Certificate;
use crate::state::demands::Demands;
use crate::state::{Command, Rejection, SnId};
use crate::store::{ProposeError, Store};

/// The service.
pub struct EnrolmentService {
    /// The state.
    pub store: Arc<dyn Store>,
    /// Who certifies.
    pub ca: ca::Current,
    /// Counters.
    pub metrics: Arc<Metrics>,
    /// Where it is told that a token may have been copied.
    pub alarms: Alarms,
    /// Who is connected.
    pub hub: Hub,
    /// The time.
    pub clock: Clock,
    /// How long the certificate of a node is good.
    pub node_certificates: Duration,
    /// Ends those that wait for an administrator.
    pub shutdown: CancellationToken,
}

/// A join that failed, and the word under which it is counted.
struct Refused(Status, &'static str);

/// Those that only somebody comes to who has the token: they raise an alarm of this name.
const ALARMING: [&str; 4] = [
    "spent-token",
    "other-source",
    "other-address",
    "not-attested",
];

impl From<Rejection> for Refused {
    fn from(rejection: Rejection) -> Self {
        let cause = match &rejection {
            Rejection::TokenUnknown { .. } => "unknown-token",
            Rejection::TokenSpent { .. } => "spent-token",
            Rejection::TokenExpired { .. } => "expired-token",
            Rejection::AddressTaken { .. } => "address-taken",
            Rejection::NotApproved { .. } => "not-approved",
            Rejection::OtherSource { .. } => "other-source",
            _ => "other",
        };
        Self(status_of_rejection(&rejection), cause)
    }
}

fn invalid(message: impl ToString) -> Refused {
    Refused(Status::invalid_argument(message.to_string()), "invalid")
}

/// The addresses of a node that names these and calls from there.
fn addresses_of(
    name: &str,
    demands: &Demands,
    named: &[String],
    from: &str,
) -> Result<Vec<IpAddr>, Refused> {
    if !demands.allow_from(from) {
        let (name, from) = (name.to_owned(), from.to_owned());
        return Err(Rejection::OtherSource { name, from }.into());
    }
    let named = demands::addresses(named).map_err(|status| Refused(status, "invalid"))?;
    let given = &demands.addresses;
    if given.is_empty() {
        return Ok(named);
    }
    let Some(other) = named.iter().find(|address| !given.contains(address)) else {
        return Ok(given.clone());
    };
    let message = format!(
        "the token of `{name}` is for the addresses {given:?}, and not for {other}; `smd join --address` names one"
    );
    Err(Refused(Status::permission_denied(message), "other-address"))
}

impl EnrolmentService {
    async fn admit(&self, mut request: JoinRequest, from: String) -> Result<JoinResponse, Refused> {
        leadership::require(&self.store.standing()).map_err(|status| Refused(status, "other"))?;
        let name = request.name.clone();
        pki::check_name(&name).map_err(invalid)?;
        let now_unix_ms = self.clock.unix_ms();
        let text = Zeroizing::new(std::mem::take(&mut request.token));
        let secret: TokenSecret = text
            .parse()
            .map_err(|_| Rejection::TokenUnknown { name: name.clone() })?;
        let hash: [u8; 32] = Sha256::digest(secret.as_bytes()).into();
        let (snid, cluster, member, demands) = {
            let state = self.store.state();
            let snid = state.check_token(&name, &hash, now_unix_ms)?;
            let member = state.nodes().get(&snid).cloned();
            let demands = state.token(&name).map(|token| token.demands.clone());
            (
                snid,
                state.cluster().clone(),
                member,
                demands.unwrap_or_default(),
            )
        };
        if ![0, snid].contains(&request.snid) {
            return Err(invalid(format!(
                "the token is for SnID {snid}, and this node has {}: it was expelled, and joins anew in a new directory",
                request.snid
            )));
        }

        let addresses = addresses_of(&name, &demands, &request.addresses, &from)?;
        if let Some(wanted) = self.attest(&request, &demands, &secret, &from)? {
            return Ok(JoinResponse {
                wanted: Some(wanted),
                ..JoinResponse::default()
            });
        }
        let identity = Identity {
            cluster: cluster.uuid,
            role: Role::Manager { snid },
        };
        let former = member.as_ref().and_then(|node| node.certificate.as_ref());
        let (mut certificate_der, mut certificate) = self.issue(&request, &identity, former)?;
        let key = certificate.key;
        if !self.store.state().lets_in(&name, Some(key)) {
            let newcomer = Newcomer {
                key,
                from: from.clone(),
                since_unix_ms: now_unix_ms,
            };
            self.announce(&name, hash, newcomer).await?;
            if !request.wait {
                return Ok(JoinResponse {
                    waits: true,
                    ..JoinResponse::default()
                });
            }
            self.approved(&name, &hash, key).await?;
            // The former one lay there for as long as it took.
            (certificate_der, certificate) = self.issue(&request, &identity, former)?;
        }
        let now_unix_ms = self.clock.unix_ms();
        let draw =
            || keys::draw().map_err(|error| Refused(Status::internal(error.to_string()), "other"));
        let act = self.joining("Join", &name, from, &certificate_der);
        let act = act
            .saying("snid", snid)
            .saying("addresses", request.addresses.join(", "));
        let command = act.command(
            None,
            Command::Join {
                name: name.clone(),
                hash,
                snid,
                addresses,
                secret: draw()?,
                next_secret: draw()?,
                certificate: Some(certificate),
                now_unix_ms,
            },
        );
        // The certificate leaves this machine only if the token could be spent for it, under the id it was made for.
        self.store.propose(command, None).await.map_err(refused)?;
        // Whoever speaks for it yet came by a certificate that is worthless now.
        self.hub.disconnect(snid);
        tracing::info!(node = name, snid, again = member.is_some(), "node joined");
        Ok(self.welcome(snid, certificate_der))
    }

    /// Verifies the machine's evidence, if the token demands any. Returns the evidence to ask for if none was sent.
    fn attest(
        &self,
        request: &JoinRequest,
        demands: &Demands,
        secret: &TokenSecret,
        from: &str,
    ) -> Result<Option<v1::EvidenceWanted>, Refused> {
        let Some(machine) = &demands.machine else {
            return Ok(None);
        };
        let Some(evidence) = &request.evidence else {
            tracing::info!(
                node = request.name,
                from,
                "somebody has the token, and is asked which machine he is"
            );
            return Ok(Some(machine.wanted()));
        };
        let challenge = Challenge::new(secret, &request.csr_der);
        let verified = machine.verify(&challenge, evidence, self.clock.now());
        verified.map_err(|error| {
            Refused(Status::permission_denied(error.to_string()), "not-attested")
        })?;
        Ok(None)
    }

    /// Issues the node's certificate, dated after its `former` one.
    fn issue(
        &self,
        request: &JoinRequest,
        identity: &Identity,
        former: Option<&Certificate>,
    ) -> Result<(Vec<u8>, Certificate), Refused> {
        let made = certificates::moment(&self.clock, former);
        let made = made.map_err(|status| Refused(status, "other"))?;
        let issued = self.ca.borrow().issuer().issue_client_by_request(
            identity,
            &request.name,
            &request.csr_der,
            made,
            self.node_certificates,
        );
        let certificate_der = issued.map_err(|error| match error {
            PkiError::Request(_) | PkiError::RequestKey => invalid(error),
            other => Refused(Status::internal(other.to_string()), "other"),
        })?;
        let certificate = Certificate::of(&certificate_der)
            .map_err(|error| Refused(Status::internal(error.to_string()), "other"))?;
        Ok((certificate_der, certificate))
    }

    fn welcome(&self, snid: SnId, certificate_der: Vec<u8>) -> JoinResponse {
        let ca_der = self.ca.borrow().credentials.roots_der.clone();
        let state = self.store.state();
        let addresses = state
            .nodes()
            .get(&snid)
            .into_iter()
            .flat_map(|node| &node.addresses);
        JoinResponse {
            addresses: addresses.map(ToString::to_string).collect(),
            snid,
            certificate_der,
            ca_der,
            anchor_der: state.cluster().anchor_der.clone(),
            cluster_uuid: state.cluster().uuid.as_bytes().to_vec(),
            waits: false,
            wanted: None,
        }
    }

    /// The answer once more, for the key that the token was spent for. The certificate says what the first one said, and nothing
    /// is changed.
    fn repeat(&self, name: &str, csr_der: &[u8], from: &str) -> Option<JoinResponse> {
        let (cluster, snid, known) = {
            let state = self.store.state();
            let node = state.nodes().get(&state.token(name)?.snid)?;
            let known = node.certificate.filter(|_| node.demands.allow_from(from))?;
            (state.cluster().uuid, node.snid, known)
        };
        let identity = Identity {
            cluster,
            role: Role::Manager { snid },
        };
        let made = SystemTime::UNIX_EPOCH + Duration::from_secs(known.made.try_into().ok()?);
        let valid_for = Duration::from_secs(known.ends.abs_diff(known.made));
        let ca = self.ca.borrow().clone();
        let again = ca
            .issuer()
            .issue_client_by_request(&identity, name, csr_der, made, valid_for)
            .ok()?;
        (Certificate::of(&again).ok()? == known).then(|| self.welcome(snid, again))
    }
}

/// Nodes that an administrator has to let in.
impl EnrolmentService {
    /// Says that one has come.
    async fn announce(
        &self,
        name: &str,
        hash: [u8; 32],
        newcomer: Newcomer,
    ) -> Result<(), Refused> {
        if self.store.state().waits(name, newcomer.key) {
            return Ok(());
        }
        tracing::info!(
            node = name,
            key = hex(&newcomer.key),
            from = newcomer.from,
            "a node waits for an administrator's approval"
        );
        let command = Command::Come {
            name: name.to_owned(),
            hash,
            newcomer,
        };
        let noted = self.store.propose(command, None).await;
        noted.map(drop).map_err(refused)
    }

    /// Waits until an administrator lets the one in that has this key.
    async fn approved(&self, name: &str, hash: &[u8; 32], key: [u8; 32]) -> Result<(), Refused> {
        let (mut revisions, mut standing) = (self.store.revisions(), self.store.standing());
        loop {
            revisions.mark_unchanged();
            leadership::require(&standing).map_err(|status| Refused(status, "other"))?;
            let left = {
                let (state, now) = (self.store.state(), self.clock.unix_ms());
                state.check_token(name, hash, now)?;
                if state.lets_in(name, Some(key)) {
                    return Ok(());
                }
                if !state.waits(name, key) {
                    let name = name.to_owned();
                    return Err(Rejection::NotApproved { name }.into());
                }
                state
                    .token(name)
                    .map_or(0, |token| token.expires_unix_ms - now)
            };
            tokio::select! {
                _ = revisions.changed() => {}
                _ = standing.changed() => {}
                () = tokio::time::sleep(Duration::from_millis(left.unsigned_abs())) => {}
                () = self.shutdown.cancelled() => {
                    let stops = Status::unavailable("this server stops; ask again");
                    return Err(Refused(stops, "other"));
                }
            }
        }
    }
}

fn refused(error: ProposeError) -> Refused {
    match error {
        ProposeError::Rejected(rejection) => rejection.into(),
        ProposeError::Store(_) => Refused(status_of(&error), "other"),
    }
}

#[tonic::async_trait]
impl Enrolment for EnrolmentService {
    async fn find_leader(
        &self,
        _: Request<FindLeaderRequest>,
    ) -> Result<Response<FindLeaderResponse>, Status> {
        Ok(Response::new(self.leader().await))
    }

    async fn get_roots(
        &self,
        _: Request<v1::GetRootsRequest>,
    ) -> Result<Response<v1::Roots>, Status> {
        leadership::require(&self.store.standing())?;
        let ca = self.ca.borrow().clone();
        Ok(Response::new(ca.roots(self.store.state().roots())))
    }

    async fn join_server(
        &self,
        request: Request<JoinServerRequest>,
    ) -> Result<Response<JoinServerResponse>, Status> {
        let from = request.remote_addr();
        let joined = self
            .admit_server(gate::from(&request), request.into_inner())
            .await;
        if let Err(status) = &joined {
            let message = status.message();
            tracing::warn!(?from, message, "a server was refused that wanted to join");
        }
        joined.map(Response::new)
    }

    async fn join_administrator(
        &self,
        request: Request<v1::JoinAdministratorRequest>,
    ) -> Result<Response<v1::JoinAdministratorResponse>, Status> {
        let from = gate::from(&request);
        let joined = self
            .admit_administrator(from.clone(), request.into_inner())
            .await;
        if let Err(status) = &joined {
            let message = status.message();
            tracing::warn!(
                from,
                message,
                "somebody was refused who wanted to be an administrator"
            );
        }
        joined.map(Response::new)
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let from = request.remote_addr();
        let address = gate::from(&request);
        let name = request.get_ref().name.clone();
        let request = request.into_inner();
        let resumed = request.resumes.then(|| request.csr_der.clone());
        let admitted = self.admit(request, address.clone()).await;
        if let Err(Refused(_, "spent-token")) = admitted
            && let Some(answer) = resumed.and_then(|csr_der| self.repeat(&name, &csr_der, &address))
        {
            tracing::info!(
                node = name,
                ?from,
                "a node that has joined is answered once more"
            );
            return Ok(Response::new(answer));
        }
        match admitted {
            Ok(response) => {
                if !response.certificate_der.is_empty() {
                    self.metrics.joins.inc();
                }
                Ok(Response::new(response))
            }
            Err(Refused(status, cause)) => {
                self.metrics
                    .joins_refused
                    .get_or_create(&Cause { cause })
                    .inc();
                tracing::warn!(
                    ?from,
                    cause,
                    message = status.message(),
                    "a join was refused"
                );
                let snid = self.store.state().token(&name).map(|token| token.snid);
                if let Some(snid) = snid.filter(|_| ALARMING.contains(&cause)) {
                    self.alarms.raise(cause, (&name, snid), &address);
                }
                Err(status)
            }
        }
    }
}
