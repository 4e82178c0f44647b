//! The five calls of the SPIFFE Workload API.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dsi_api::spiffe::{
    JwtBundlesRequest, Jwtsvid, JwtsvidRequest, JwtsvidResponse, ValidateJwtsvidRequest,
    ValidateJwtsvidResponse, X509BundlesRequest, X509svid, X509svidRequest, X509svidResponse,
};
use dsi_pki::PrivateKey;
use dsi_pki::zone::{Token, TokenError};
use hyper::Request;
use hyper::body::Incoming;
use prost::Message as _;
use prost::bytes::Bytes;
use prost_types::value::Kind;
use serde_json::{Map, Value};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Status;

use crate::runtime::metrics::Metrics;
use crate::zone_identity::grpc::{Reply, read};
use crate::zone_identity::limits::ZoneLimits;
use crate::zone_identity::material::{Domain, Material};
use crate::zone_identity::{Issuer, Refusal, Svid};

/// How long a new call waits for what a connected server is about to send, as just after a policy has added its zone.
const FIRST_PATIENCE: Duration = Duration::from_secs(3);

/// How long an open stream delays new trust bundles while it waits for this node's CA under the new roots.
const CA_PATIENCE: Duration = Duration::from_secs(20);

/// How often an open stream reads the clock. Timers notice neither a suspend nor a change of the clock.
const CLOCK_CHECK: Duration = Duration::from_secs(10);

/// The client on one connection.
pub(super) struct Caller {
    /// The client's zone, as the module has reported it.
    pub(super) scid: Result<u32, Refusal>,
    pub(super) issuer: Issuer,
    pub(super) limits: Arc<ZoneLimits>,
    pub(super) metrics: Arc<Metrics>,
}

/// The SVID that a stream has sent last.
struct Held {
    svid: Svid,
    key: PrivateKey,
    /// The lifetime setting under which the SVID was issued.
    lifetime: Duration,
}

impl Caller {
    pub(super) async fn answer(
        &self,
        request: Request<Incoming>,
        reply: &Reply,
    ) -> Result<(), Status> {
        self.limits.turn().await;
        let message = match request.uri().path().strip_prefix("/SpiffeWorkloadAPI/") {
            Some("FetchX509SVID") => {
                read::<X509svidRequest>(request).await?;
                return self.stream_svids(reply).await;
            }
            Some("FetchX509Bundles") => {
                read::<X509BundlesRequest>(request).await?;
                return self.stream_bundles(reply, |it| &it.x509_bundles).await;
            }
            Some("FetchJWTBundles") => {
                read::<JwtBundlesRequest>(request).await?;
                return self.stream_bundles(reply, |it| &it.jwt_bundles).await;
            }
            Some("FetchJWTSVID") => self.token(read(request).await?).await?.encode_to_vec(),
            Some("ValidateJWTSVID") => self.validate(read(request).await?).await?.encode_to_vec(),
            _ => {
                return Err(Status::unimplemented(
                    "this socket serves the X.509 and JWT profiles of the SPIFFE Workload API",
                ));
            }
        };
        reply.send(&[message.into()]).await
    }

    fn admit(&self) -> Result<(Arc<Material>, Arc<Domain>), Refusal> {
        self.issuer.admit(self.scid.clone()?)
    }

    fn check_ca(&self) -> Result<(), Refusal> {
        self.admit()?.1.ca_at(self.issuer.now()).map(drop)
    }

    /// Repeats an attempt for a while, as long as a server may be about to resolve its refusal.
    async fn patiently<T>(
        &self,
        patience: Duration,
        attempt: impl Fn() -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let (mut changes, deadline) = (self.issuer.changes(), Instant::now() + patience);
        loop {
            let result = attempt();
            let is_pending = result.as_ref().is_err_and(Refusal::may_be_pending);
            if !is_pending
                || !self.issuer.is_connected()
                || timeout_at(deadline, changes.changed()).await.is_err()
            {
                return result;
            }
        }
    }

    /// Streams the zone's SVID with all trust bundles, and sends them again whenever either changes. Only a denial or
    /// the SVID's expiry ends the stream.
    async fn stream_svids(&self, reply: &Reply) -> Result<(), Status> {
        let mut changes = self.issuer.changes();
        self.patiently(FIRST_PATIENCE, || self.check_ca()).await?;
        let (mut material, mut domain) = self.admit()?;
        let mut held = self.issue(&domain)?;
        let mut sent = None;
        loop {
            let [before, after] = material.federation(&domain);
            let message = [held.encode(&domain), before, after];
            if sent.as_ref() != Some(&message) {
                reply.send(&message).await?;
            }
            sent = Some(message);

            let now = self.issuer.now();
            let mut times = [held.svid.renew_at, held.svid.expires].into_iter();
            let wait = match times.find_map(|time| time.duration_since(now).ok()) {
                // The renewal may have become due while the client did not read.
                _ if self.is_due(&held, now) => Duration::ZERO,
                wait => wait.unwrap_or_default().min(CLOCK_CHECK),
            };
            let _ = timeout(wait, changes.changed()).await;

            let unless_denied = || {
                self.check_ca()
                    .or_else(|it| it.is_denial().then_some(()).ok_or(it))
            };
            let _ = self.patiently(CA_PATIENCE, unless_denied).await;
            let is_due = self.is_due(&held, self.issuer.now());
            if is_due {
                self.limits.turn().await;
            }
            let mut refresh = || {
                (material, domain) = self.admit()?;
                domain.ca_at(self.issuer.now())?;
                if is_due {
                    held = self.issue(&domain)?;
                }
                Ok::<_, Refusal>(())
            };
            match refresh() {
                Err(refusal) if refusal.is_denial() || held.svid.expires <= self.issuer.now() => {
                    return Err(refusal.into());
                }
                _ => {}
            }
        }
    }

    /// Whether a new SVID is needed and can be issued.
    fn is_due(&self, held: &Held, now: SystemTime) -> bool {
        let Ok((_, domain)) = self.admit() else {
            return false;
        };
        domain.ca_at(now).is_ok_and(|ca| {
            let issuer = held.svid.chain_der.last().map(Vec::as_slice);
            held.svid.renew_at <= now
                || issuer != Some(ca.authority.certificate_der())
                || held.lifetime != self.issuer.settings().certificate_lifetime
        })
    }

    fn issue(&self, domain: &Domain) -> Result<Held, Refusal> {
        let lifetime = self.issuer.settings().certificate_lifetime;
        let key = PrivateKey::generate().map_err(|error| Refusal::Failed(error.to_string()))?;
        let svid = self.issuer.issue(domain, &key)?;
        self.metrics.identity.certificates.inc();
        Ok(Held {
            svid,
            key,
            lifetime,
        })
    }

    /// Streams the trust bundles, and sends them again whenever they change. Only a denial ends the stream.
    async fn stream_bundles(
        &self,
        reply: &Reply,
        select: fn(&Material) -> &Bytes,
    ) -> Result<(), Status> {
        let mut changes = self.issuer.changes();
        let mut admitted = Ok(self.patiently(FIRST_PATIENCE, || self.admit()).await?);
        let mut sent = None;
        loop {
            match admitted {
                Ok((material, _)) if sent.as_ref() != Some(select(&material)) => {
                    let message = sent.insert(select(&material).clone());
                    drop(material);
                    reply.send(std::slice::from_ref(message)).await?;
                }
                Err(refusal) if Refusal::is_denial(&refusal) => return Err(refusal.into()),
                _ => {}
            }
            // The wait cannot fail: the issuer owns the channel's sender, and lives as long as this client.
            let _ = changes.changed().await;
            admitted = self.admit();
        }
    }

    async fn token(&self, request: JwtsvidRequest) -> Result<JwtsvidResponse, Status> {
        if request.audience.is_empty() || request.audience.iter().any(String::is_empty) {
            return Err(Status::invalid_argument("a token needs an audience"));
        }
        let (_, domain) = self.patiently(FIRST_PATIENCE, || self.admit()).await?;
        let spiffe_id = domain.spiffe_id.clone();
        if !request.spiffe_id.is_empty() && request.spiffe_id != spiffe_id {
            let message = format!("the caller's only identity is {spiffe_id}");
            return Err(Status::permission_denied(message));
        }
        let (now, lifetime) = (self.issuer.now(), self.issuer.settings().token_lifetime);
        let key = domain.signing_key.as_ref().ok_or(TokenError::Key);
        let svid = key.and_then(|key| key.sign(&spiffe_id, &request.audience, now, lifetime));
        let svid = svid.map_err(|error| Refusal::Failed(error.to_string()))?;
        self.metrics.identity.tokens.inc();
        let svids = vec![Jwtsvid {
            spiffe_id,
            svid,
            hint: String::new(),
        }];
        Ok(JwtsvidResponse { svids })
    }

    async fn validate(
        &self,
        request: ValidateJwtsvidRequest,
    ) -> Result<ValidateJwtsvidResponse, Status> {
        if request.audience.is_empty() {
            return Err(Status::invalid_argument("validation needs an audience"));
        }
        let (material, _) = self.patiently(FIRST_PATIENCE, || self.admit()).await?;
        let invalid = |error: TokenError| Status::invalid_argument(error.to_string());
        let token = Token::parse(&request.svid).map_err(invalid)?;
        // Only the token keys of the subject's own zone count, so a node cannot sign for a zone that it does not host.
        let domain = material.domain_named(token.subject()).ok_or_else(|| {
            Status::invalid_argument("the token's subject is not a zone of this cluster")
        })?;
        let key = domain.token_keys.get(token.key_id()).ok_or_else(|| {
            Status::invalid_argument("the token's key is not in the bundle of its subject")
        })?;
        let claims = token.verify(key, &request.audience, self.issuer.now());
        Ok(ValidateJwtsvidResponse {
            spiffe_id: domain.spiffe_id.clone(),
            claims: Some(structure(claims.map_err(invalid)?)),
        })
    }
}

impl Held {
    /// The SVID's part of an `X509SVIDResponse`, with the zone's current roots.
    fn encode(&self, domain: &Domain) -> Bytes {
        let svid = X509svid {
            spiffe_id: self.svid.spiffe_id.clone(),
            x509_svid: self.svid.chain_der.concat(),
            x509_svid_key: self.key.secret().to_vec(),
            bundle: domain.roots_der.concat(),
            hint: String::new(),
        };
        let part = X509svidResponse {
            svids: vec![svid],
            ..X509svidResponse::default()
        };
        part.encode_to_vec().into()
    }
}

fn structure(object: &Map<String, Value>) -> prost_types::Struct {
    let fields = object.iter().map(|(name, it)| (name.clone(), value(it)));
    prost_types::Struct {
        fields: fields.collect(),
    }
}

fn value(json: &Value) -> prost_types::Value {
    let kind = match json {
        Value::Null => Kind::NullValue(0),
        Value::Bool(it) => Kind::BoolValue(*it),
        Value::Number(it) => Kind::NumberValue(it.as_f64().unwrap_or_default()),
        Value::String(it) => Kind::StringValue(it.clone()),
        Value::Array(all) => Kind::ListValue(prost_types::ListValue {
            values: all.iter().map(value).collect(),
        }),
        Value::Object(it) => Kind::StructValue(structure(it)),
    };
    kind.into()
}
