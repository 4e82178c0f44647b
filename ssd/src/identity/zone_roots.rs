//! Creates and uses the zones' roots and token keys, which the [state](crate::state::identities) only stores.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use dsi_api::v1;
use dsi_pki::zone::{self, CaRequest, TokenKey};
use dsi_pki::{Authority, Lifetime, PkiError, PrivateKey};

use crate::state::identities::{NewRoot, NodeCa, Root, Secret, Zone};

/// The token keys that are trusted besides those of the roots, by ScID.
pub type FurtherKeys = BTreeMap<u32, Vec<Secret>>;

fn trust_domain(cluster: &str, zone: &str) -> String {
    let id = zone::spiffe_id(cluster, zone);
    zone::trust_domain_of(&id).unwrap_or_default().to_owned()
}

fn authority(root: &Root) -> Result<Authority, PkiError> {
    let key = PrivateKey::from_pkcs8(&root.key.0)?;
    Authority::load(root.certificate_der.clone(), key)
}

/// Generates a new key with which a zone's JWTs are signed.
pub fn token_key() -> Result<Secret, PkiError> {
    Ok(Secret(TokenKey::generate()?.secret().to_vec()))
}

/// A new root and token key for each zone, given by its ScID and name.
pub fn create(
    cluster: &str,
    zones: impl IntoIterator<Item = (u32, String)>,
    now: SystemTime,
    valid_for: Duration,
) -> Result<Vec<NewRoot>, PkiError> {
    let create = |(scid, name): (u32, String)| {
        let made = Authority::create_zone_root(&trust_domain(cluster, &name), now, valid_for)?;
        let life = Lifetime::of_certificate(made.certificate_der())?;
        let root = Root {
            certificate_der: made.certificate_der().to_vec(),
            key: Secret(made.key().secret().to_vec()),
            created: life.made,
            expires: life.ends,
            token_key: token_key()?,
            exposed: false,
            issues_since: None,
            withdrawn: Vec::new(),
        };
        Ok(NewRoot { scid, name, root })
    };
    zones.into_iter().map(create).collect()
}

/// Issues a node's CA for a zone, under that zone's issuing root.
pub fn certify(
    cluster: &str,
    zone: &Zone,
    request: &CaRequest,
    now: SystemTime,
) -> Result<Vec<u8>, PkiError> {
    authority(&zone.root)?.issue_zone_ca(&trust_domain(cluster, &zone.name), request, now)
}

/// The zone's trust domain without private keys, and with a new CRL of each root. A CRL's number is the time in
/// milliseconds, so it also rises across a change of leader or a restore.
pub fn describe(
    cluster: &str,
    (scid, zone): (u32, &Zone),
    further: &FurtherKeys,
    now: SystemTime,
) -> Result<v1::TrustDomain, PkiError> {
    let number = dsi_time::millis(now).cast_unsigned();
    let mut domain = v1::TrustDomain {
        scid,
        spiffe_id: zone::spiffe_id(cluster, &zone.name),
        ..v1::TrustDomain::default()
    };
    for root in zone.roots() {
        // Date the revocation at the time that the CA was issued, so that nothing the CA has signed is valid, whatever
        // time it claims.
        let entry = |ca: &NodeCa| (ca.serial, dsi_time::from_seconds(ca.issued));
        let withdrawn: Vec<_> = root.withdrawn.iter().map(entry).collect();
        let crl = authority(root)?.issue_crl(number, &withdrawn, now)?;
        domain.roots_der.push(root.certificate_der.clone());
        domain.crls_der.push(crl);
    }
    let keys = zone.roots().map(|root| &root.token_key);
    for key in keys.chain(further.get(&scid).into_iter().flatten()) {
        let key = TokenKey::from_pkcs8(&key.0)?;
        domain.token_keys.push(v1::TokenKey {
            id: key.id(),
            public_key: key.public_key().to_vec(),
            private_key: Vec::new(),
        });
    }
    Ok(domain)
}
