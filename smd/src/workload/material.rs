//! What this node issues identities from: the zones' trust domains and its CAs, parsed and encoded once for all clients.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use dsi_api::spiffe::{JwtBundlesResponse, X509BundlesResponse, X509svidResponse};
use dsi_api::v1::{TrustDomain, TrustDomains};
use dsi_pki::zone::{self, TokenKey};
use dsi_pki::{Authority, Lifetime, PkiError, RootId};
use prost::Message as _;
use prost::bytes::Bytes;

use super::refusal::Refusal;

/// This node's CA for one zone.
#[derive(Debug)]
pub(super) struct NodeCa {
    pub(super) authority: Authority,
    root: RootId,
    renew_at: SystemTime,
    pub(super) expires: SystemTime,
}

impl NodeCa {
    pub(super) fn new(authority: Authority) -> Result<Self, PkiError> {
        let life = Lifetime::of_certificate(authority.certificate_der())?;
        let time = |seconds: i64| UNIX_EPOCH + Duration::from_secs(seconds.max(0).unsigned_abs());
        Ok(Self {
            root: RootId::of(authority.certificate_der())?,
            renew_at: time(life.renewal),
            expires: time(life.ends),
            authority,
        })
    }
}

/// One zone's trust domain.
#[derive(Debug)]
pub(super) struct Domain {
    scid: u32,
    pub(super) spiffe_id: String,
    pub(super) hosted: bool,
    pub(super) roots_der: Vec<Vec<u8>>,
    /// The public token keys, by key ID.
    pub(super) token_keys: HashMap<String, Vec<u8>>,
    pub(super) signing_key: Option<TokenKey>,
    /// Under one of the roots, and on no CRL.
    ca: Option<Arc<NodeCa>>,
    ca_is_under_first_root: bool,
    /// Its own entry in [`Material::federation`].
    entry: Range<usize>,
}

impl Domain {
    fn new(domain: &TrustDomain, cas: &[Arc<NodeCa>], entry: Range<usize>) -> Self {
        let under = |root: &Vec<u8>| {
            let root = RootId::of(root).ok()?;
            cas.iter().find(|ca| ca.root == root)
        };
        let is_withdrawn = |ca: &NodeCa| {
            let lists = |crl: &Vec<u8>| zone::is_listed(ca.authority.certificate_der(), crl);
            // An unreadable CRL may list it.
            domain.crls_der.iter().any(|crl| lists(crl).unwrap_or(true))
        };
        let roots = domain.roots_der.iter().enumerate();
        let ca = roots
            .filter_map(|(index, root)| Some((index, under(root)?)))
            .find(|(_, ca)| domain.hosted && !is_withdrawn(ca));
        let keys = domain.token_keys.iter();
        let first_key = domain.token_keys.first();
        Self {
            scid: domain.scid,
            spiffe_id: domain.spiffe_id.clone(),
            hosted: domain.hosted,
            roots_der: domain.roots_der.clone(),
            token_keys: keys
                .map(|key| (key.id.clone(), key.public_key.clone()))
                .collect(),
            signing_key: first_key.and_then(|key| TokenKey::from_pkcs8(&key.private_key).ok()),
            ca: ca.map(|(_, ca)| ca.clone()),
            ca_is_under_first_root: ca.is_some_and(|(index, _)| index == 0),
            entry,
        }
    }

    /// This node's CA, if it is valid at that time.
    pub(super) fn ca_at(&self, now: SystemTime) -> Result<&NodeCa, Refusal> {
        match self.ca.as_deref() {
            None => Err(Refusal::NoCa(self.scid)),
            Some(ca) if ca.expires <= now => Err(Refusal::ExpiredCa(self.scid, ca.expires)),
            Some(ca) => Ok(ca),
        }
    }

    fn needs_ca(&self, now: SystemTime) -> bool {
        let is_current = |ca: &NodeCa| self.ca_is_under_first_root && now < ca.renew_at;
        self.hosted && !self.ca.as_deref().is_some_and(is_current)
    }
}

/// All trust domains. The encoded messages are shared between the streams, so a client costs no copy of them.
#[derive(Debug, Default)]
pub(super) struct Material {
    is_received: bool,
    domains: BTreeMap<u32, Arc<Domain>>,
    /// An `X509SVIDResponse` with every CRL and bundle, and no SVID.
    federation: Bytes,
    /// An `X509BundlesResponse`.
    pub(super) x509_bundles: Bytes,
    /// A `JWTBundlesResponse`.
    pub(super) jwt_bundles: Bytes,
}

impl Material {
    pub(super) fn new(received: &TrustDomains, cas: &[Arc<NodeCa>]) -> Self {
        // Concatenated protobuf messages merge. One message for each domain keeps the order, and so the bytes, stable.
        let [mut federation, mut x509_bundles, mut jwt_bundles] = [const { Vec::new() }; 3];
        let mut domains = BTreeMap::new();
        for domain in &received.domains {
            let Some(name) = zone::trust_domain_of(&domain.spiffe_id) else {
                tracing::warn!(scid = domain.scid, "ignoring an invalid SPIFFE ID");
                continue;
            };
            let bundle = |content| HashMap::from([(format!("spiffe://{name}"), content)]);
            let (crl, bundles) = (domain.crls_der.clone(), bundle(domain.roots_der.concat()));
            let mut part = X509svidResponse::default();
            part.crl.clone_from(&crl);
            federation.extend(part.encode_to_vec());
            let start = federation.len();
            part.crl.clear();
            part.federated_bundles.clone_from(&bundles);
            federation.extend(part.encode_to_vec());
            x509_bundles.extend(X509BundlesResponse { crl, bundles }.encode_to_vec());

            let keys = domain.token_keys.iter();
            let keys = zone::jwks(keys.map(|key| (key.id.as_str(), key.public_key.as_slice())));
            let bundles = bundle(keys.into_bytes());
            jwt_bundles.extend(JwtBundlesResponse { bundles }.encode_to_vec());

            let parsed = Domain::new(domain, cas, start..federation.len());
            domains.insert(domain.scid, Arc::new(parsed));
        }
        Self {
            is_received: true,
            domains,
            federation: federation.into(),
            x509_bundles: x509_bundles.into(),
            jwt_bundles: jwt_bundles.into(),
        }
    }

    /// Whether a server has ever sent trust domains.
    pub(super) fn is_received(&self) -> bool {
        self.is_received
    }

    pub(super) fn domain(&self, scid: u32) -> Option<&Arc<Domain>> {
        self.domains.get(&scid)
    }

    pub(super) fn domain_named(&self, spiffe_id: &str) -> Option<&Domain> {
        let mut all = self.domains.values().map(Arc::as_ref);
        all.find(|domain| domain.spiffe_id == spiffe_id)
    }

    /// The encoded CRLs and federated bundles for a client in `own`, which is not among the latter.
    pub(super) fn federation(&self, own: &Domain) -> [Bytes; 2] {
        let Range { start, end } = own.entry;
        [self.federation.slice(..start), self.federation.slice(end..)]
    }

    /// Whether to request new CAs.
    pub(super) fn needs_cas(&self, now: SystemTime) -> bool {
        self.domains.values().any(|domain| domain.needs_ca(now))
    }

    /// For each hosted zone, when its CA expires, or why it has no valid one.
    pub(super) fn cas(&self, now: SystemTime) -> impl Iterator<Item = Result<SystemTime, Refusal>> {
        let hosted = self.domains.values().filter(|domain| domain.hosted);
        hosted.map(move |domain| Ok(domain.ca_at(now)?.expires))
    }
}
