//! Enrols a node: it presents a token and a key, and gets an SnID and a certificate.

use std::net::IpAddr;
use std::time::Duration;

use dsi_api::v1::{self, JoinRequest, JoinResponse};
use dsi_enrolment::attestation::Challenge;
use dsi_enrolment::token::TokenSecret;
use dsi_pki::{Identity, PkiError, Role};
use sha2::{Digest as _, Sha256};
use tonic::Status;
use zeroize::Zeroizing;

use super::service::EnrolmentService;
use crate::api::status::status_of_rejection;
use crate::api::{join_requirements, node_certificates};
use crate::controllers::leadership;
use crate::distribution::label_keys;
use crate::state::approval::Newcomer;
use crate::state::certificates::Certificate;
use crate::state::demands::Demands;
use crate::state::{Command, LoginRejection, NodeSecret, PoolRejection, Rejection, SnId};

/// A failed join, and the cause by which the metrics count it.
pub(super) struct Refused(pub Status, pub &'static str);

impl From<Rejection> for Refused {
    fn from(rejection: Rejection) -> Self {
        let cause = match &rejection {
            Rejection::TokenUnknown { .. } => "unknown-token",
            Rejection::TokenSpent { .. } => "spent-token",
            Rejection::TokenExpired { .. } => "expired-token",
            Rejection::AddressTaken { .. } => "address-taken",
            Rejection::NotApproved { .. } => "not-approved",
            Rejection::OtherSource { .. } => "other-source",
            Rejection::Login(LoginRejection::Replayed) => "replayed",
            Rejection::Pool(rejection) => match rejection {
                PoolRejection::TokenRevoked(_) => "revoked-token",
                PoolRejection::TokenExpired(_) => "expired-token",
                PoolRejection::TokenUsedUp(_) => "spent-token",
                PoolRejection::NameTaken(_) => "name-taken",
                PoolRejection::Exhausted(_) => "pool-exhausted",
                PoolRejection::InstanceTaken(..) => "instance-taken",
                PoolRejection::InstanceQuarantined(..) | PoolRejection::InstanceBlocked(_) => {
                    "instance-quarantined"
                }
                PoolRejection::Replayed => "replayed",
                _ => "other",
            },
            _ => "other",
        };
        Self(status_of_rejection(&rejection), cause)
    }
}

fn invalid(message: impl ToString) -> Refused {
    Refused(Status::invalid_argument(message.to_string()), "invalid")
}

/// Checks a joining node's source address and `named` addresses against its token. Returns the addresses that it gets.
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
    let named = join_requirements::addresses(named).map_err(|status| Refused(status, "invalid"))?;
    let given = &demands.addresses;
    if given.is_empty() {
        return Ok(named);
    }
    let Some(other) = named.iter().find(|address| !given.contains(address)) else {
        return Ok(given.clone());
    };
    let message = format!(
        "the token for `{name}` allows the addresses {given:?}, not {other}; choose one with `smd join --address`"
    );
    Err(Refused(Status::permission_denied(message), "other-address"))
}

impl EnrolmentService {
    pub(super) async fn admit(
        &self,
        mut request: JoinRequest,
        from: String,
    ) -> Result<JoinResponse, Refused> {
        leadership::require(&self.context.store.standing())
            .map_err(|status| Refused(status, "other"))?;
        let name = request.name.clone();
        dsi_pki::check_name(&name).map_err(invalid)?;
        let now_unix_ms = self.context.clock.unix_ms();
        let text = Zeroizing::new(std::mem::take(&mut request.token));
        let secret: TokenSecret = text
            .parse()
            .map_err(|_| Rejection::TokenUnknown { name: name.clone() })?;
        if secret.is_none() {
            return Err(invalid(
                "this token needs the machine's cloud identity; upgrade its dsi package",
            ));
        }
        let hash: [u8; 32] = Sha256::digest(secret.as_bytes()).into();
        let for_pool = self.context.store.state().pools().token(&hash).cloned();
        if let Some(token) = for_pool {
            return self.admit_to_pool(&request, (&secret, &token), &from).await;
        }
        let (snid, cluster, member, demands) = {
            let state = self.context.store.state();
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
                "the token is for SnID {snid}, but this node has SnID {}: it was removed from the cluster and must \
                 join again with a new directory",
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
        if !self.context.store.state().lets_in(&name, Some(key)) {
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
            // Issue the node's certificate again, because the first one has aged during the wait for approval.
            (certificate_der, certificate) = self.issue(&request, &identity, former)?;
        }
        let now_unix_ms = self.context.clock.unix_ms();
        let act = self.joining("Join", &name, from, &certificate_der);
        let act = act
            .with_argument("snid", snid)
            .with_argument("addresses", request.addresses.join(", "));
        let command = Command::act(
            act,
            None,
            Command::Join {
                name: name.clone(),
                hash,
                snid,
                addresses,
                secret: draw_secret()?,
                next_secret: draw_secret()?,
                certificate: Some(certificate),
                now_unix_ms,
            },
        );
        // Return the certificate only after the token has been spent, for the SnID that the certificate names.
        self.context.store.propose(command, None).await?;
        // Any open session of this node uses a certificate that is now superseded.
        self.context.managers.disconnect(snid);
        tracing::info!(node = name, snid, again = member.is_some(), "node joined");
        Ok(self.welcome(snid, certificate_der))
    }

    /// Verifies the evidence of a joining machine's identity, if its join token demands any. Returns the evidence to
    /// ask for if none was sent.
    pub(super) fn attest(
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
                "valid join token presented; requesting proof of machine identity"
            );
            return Ok(Some(machine.wanted()));
        };
        let challenge = Challenge::new(secret, &request.csr_der);
        let verified = machine.verify(&challenge, evidence, self.context.clock.now());
        verified.map_err(|error| {
            Refused(Status::permission_denied(error.to_string()), "not-attested")
        })?;
        Ok(None)
    }

    /// Issues the node's certificate, dated after its `former` certificate.
    pub(super) fn issue(
        &self,
        request: &JoinRequest,
        identity: &Identity,
        former: Option<&Certificate>,
    ) -> Result<(Vec<u8>, Certificate), Refused> {
        let made = node_certificates::moment(&self.context.clock, former);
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

    pub(super) fn welcome(&self, snid: SnId, certificate_der: Vec<u8>) -> JoinResponse {
        let ca_der = self.ca.borrow().credentials.roots_der.clone();
        let state = self.context.store.state();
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

    /// Repeats the join response for a node that retries with the same key after its join token was spent. The
    /// certificate has the same contents as the first one, and the state does not change.
    pub(super) fn repeat(&self, name: &str, csr_der: &[u8], from: &str) -> Option<JoinResponse> {
        let (cluster, snid, known) = {
            let state = self.context.store.state();
            let node = state.node_named(name)?;
            let known = node.certificate.filter(|_| node.demands.allow_from(from))?;
            (state.cluster().uuid, node.snid, known)
        };
        let identity = Identity {
            cluster,
            role: Role::Manager { snid },
        };
        let made = dsi_time::from_seconds(known.made);
        let valid_for = Duration::from_secs(known.ends.abs_diff(known.made));
        let ca = self.ca.borrow().clone();
        let again = ca
            .issuer()
            .issue_client_by_request(&identity, name, csr_der, made, valid_for)
            .ok()?;
        (Certificate::of(&again).ok()? == known).then(|| self.welcome(snid, again))
    }
}

/// Joins that need an administrator's approval.
impl EnrolmentService {
    /// Records that a node is waiting for approval.
    async fn announce(
        &self,
        name: &str,
        hash: [u8; 32],
        newcomer: Newcomer,
    ) -> Result<(), Refused> {
        if self.context.store.state().waits(name, newcomer.key) {
            return Ok(());
        }
        tracing::info!(
            node = name,
            key = hex::encode(newcomer.key),
            from = newcomer.from,
            "node is awaiting an administrator's approval"
        );
        let command = Command::Come {
            name: name.to_owned(),
            hash,
            newcomer,
        };
        self.context.store.propose(command, None).await?;
        Ok(())
    }

    /// Waits until an administrator approves the node with this key.
    async fn approved(&self, name: &str, hash: &[u8; 32], key: [u8; 32]) -> Result<(), Refused> {
        let (mut revisions, mut standing) = (
            self.context.store.revisions(),
            self.context.store.standing(),
        );
        loop {
            revisions.mark_unchanged();
            leadership::require(&standing).map_err(|status| Refused(status, "other"))?;
            let left = {
                let (state, now) = (self.context.store.state(), self.context.clock.unix_ms());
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
                    let stops = Status::unavailable("the server is shutting down; try again");
                    return Err(Refused(stops, "other"));
                }
            }
        }
    }
}

pub(super) fn draw_secret() -> Result<NodeSecret, Refused> {
    label_keys::draw().map_err(|error| Refused(Status::internal(error.to_string()), "other"))
}
