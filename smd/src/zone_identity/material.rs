//! What this node issues identities from: the zones' trust domains and its CAs, parsed and encoded once for all clients.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::SystemTime;

use dsi_api::spiffe::{JwtBundlesResponse, X509BundlesResponse, X509svidResponse};
use dsi_api::v1::{TrustDomain, TrustDomains};
use dsi_pki::zone::{self, TokenKey};
use dsi_pki::{Authority, Lifetime, PkiError, RootId};
use prost::Message as _;
use prost::bytes::Bytes;

use crate::zone_identity::refusal::Refusal;

/// Room for bundles and CRLs in a response: gRPC clients accept 4 MiB, and the SVID needs some of that.
const ROOM: usize = (4 << 20) - (64 << 10);

/// The zones whose CRLs do not fit into a response: those with the longest ones.
fn without_room(domains: &[TrustDomain]) -> BTreeSet<u32> {
    // The 8 extra bytes cover each protobuf field's tag and length.
    let size = |all: &[Vec<u8>]| all.iter().map(|der| der.len() + 8).sum::<usize>();
    let bundle = |it: &TrustDomain| it.spiffe_id.len() + 8 + size(&it.roots_der);
    let mut used: usize = domains.iter().map(bundle).sum();
    let mut crls = Vec::from_iter(domains.iter().map(|it| (size(&it.crls_der), it.scid)));
    crls.sort_unstable();
    let excess = crls.into_iter().filter_map(|(size, scid)| {
        used += size;
        (used > ROOM).then_some(scid)
    });
    excess.collect()
}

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
        Ok(Self {
            root: RootId::of(authority.certificate_der())?,
            renew_at: dsi_time::from_seconds(life.renewal),
            expires: dsi_time::from_seconds(life.ends),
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
    /// This node's CA for the zone, if it is under one of the roots and on no CRL.
    ca: Option<Arc<NodeCa>>,
    ca_is_under_first_root: bool,
    /// The domain's own entry in [`Material::federation`].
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
            // An unreadable CRL may list the CA, so it counts as revoking it.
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
    /// An `X509SVIDResponse` with the CRLs and bundles, and no SVID.
    federation: Bytes,
    /// An `X509BundlesResponse`.
    pub(super) x509_bundles: Bytes,
    /// A `JWTBundlesResponse`.
    pub(super) jwt_bundles: Bytes,
    /// The number of zones whose CRLs are missing from the responses.
    pub(super) crls_left_out: u32,
}

impl Material {
    pub(super) fn new(received: &TrustDomains, cas: &[Arc<NodeCa>]) -> Self {
        // Concatenated protobuf messages merge. One message for each domain keeps the order, and so the bytes, stable.
        let [mut federation, mut x509_bundles, mut jwt_bundles] = [const { Vec::new() }; 3];
        let mut domains = BTreeMap::new();
        let left_out = without_room(&received.domains);
        if !left_out.is_empty() {
            tracing::warn!(
                scids = ?left_out,
                "programs do not get the CRLs of these zones, because a response would exceed 4 MiB; wait for the \
                 rotation of their roots, or run `dsictl identity rotate --now`"
            );
        }
        for domain in &received.domains {
            let Some(name) = zone::trust_domain_of(&domain.spiffe_id) else {
                tracing::warn!(scid = domain.scid, "ignoring an invalid SPIFFE ID");
                continue;
            };
            let bundle = |content| HashMap::from([(format!("spiffe://{name}"), content)]);
            let crl = (!left_out.contains(&domain.scid)).then(|| domain.crls_der.clone());
            let (crl, bundles) = (crl.unwrap_or_default(), bundle(domain.roots_der.concat()));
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
            crls_left_out: left_out.len().try_into().unwrap_or(u32::MAX),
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

    /// The encoded CRLs and federated bundles for a client in the trust domain `own`, without that domain's own bundle.
    pub(super) fn federation(&self, own: &Domain) -> [Bytes; 2] {
        let Range { start, end } = own.entry;
        [self.federation.slice(..start), self.federation.slice(end..)]
    }

    /// Whether this node should request new CAs for its zones from a server.
    pub(super) fn needs_cas(&self, now: SystemTime) -> bool {
        self.domains.values().any(|domain| domain.needs_ca(now))
    }

    /// For each hosted zone, when its CA expires, or why it has no valid one.
    pub(super) fn cas(&self, now: SystemTime) -> impl Iterator<Item = Result<SystemTime, Refusal>> {
        let hosted = self.domains.values().filter(|domain| domain.hosted);
        hosted.map(move |domain| Ok(domain.ca_at(now)?.expires))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_crls_are_left_out_only_if_a_response_would_exceed_the_clients_limit() {
        for (length, fits) in [(2000, true), (4000, false)] {
            let domain = |scid: u32| TrustDomain {
                scid,
                spiffe_id: zone::spiffe_id("test", &format!("z{scid}")),
                roots_der: vec![vec![0; 600]; 2],
                crls_der: vec![vec![0; if scid == 1033 { 200 } else { length }]],
                ..TrustDomain::default()
            };
            let domains = (10..1034).map(domain).collect();
            let material = Material::new(&TrustDomains { domains }, &[]);
            assert!(material.federation.len().max(material.x509_bundles.len()) <= ROOM);
            assert_eq!(material.crls_left_out == 0, fits);
            let sent = X509BundlesResponse::decode(material.x509_bundles).unwrap();
            assert_eq!(sent.bundles.len(), 1024);
            assert_eq!(sent.crl.len(), 1024 - material.crls_left_out as usize);
            assert!(sent.crl.iter().any(|crl| crl.len() == 200));
        }
    }
}
