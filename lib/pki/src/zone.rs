//! The zones' SPIFFE identities (docs/integrations/spiffe-roots.md).
//!
//! Each zone is a trust domain with roots of its own. A root certifies a CA for each node that may host the zone, and
//! that CA issues the X509-SVIDs of the zone's programs. No chain here leads to the cluster's roots.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, IsCa, KeyIdMethod,
    PublicKeyData as _, RevokedCertParams, SanType, SerialNumber,
};
use x509_cert::ext::pkix::name::GeneralName;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _};

use crate::authority::{Authority, requested_key};
use crate::certificate::parse;
use crate::digest_key::SubjectKey;
use crate::error::PkiError;
use crate::key::PrivateKey;
use crate::lifetime::{BACKDATE, DAY};
use crate::params::{ca, common, ia5, leaf, serial, validity};
use crate::pem::pem_text;
use crate::roots::short;
use crate::secondary::{NameKind, constraints};
pub use crate::zone_name::{spiffe_id, trust_domain_of};
pub use crate::zone_token::{Token, TokenError, TokenKey, jwks};

/// How long a zone's root is valid by default.
pub const ROOT_VALIDITY: Duration = DAY.saturating_mul(1825);

/// How long a node's CA for a zone is valid by default.
pub const CA_VALIDITY: Duration = DAY.saturating_mul(28);

/// The serial number of a node's CA.
pub type Serial = [u8; 16];

/// A node's verified request for its zones' CA certificates. Each has a different issuer, so they can share one serial
/// number.
#[derive(Debug)]
pub struct CaRequest {
    key: rcgen::PublicKey,
    snid: u32,
    /// The serial number that all of the node's zone CA certificates share.
    pub serial: Serial,
    /// How long the node's zone CAs are valid: [`CA_VALIDITY`] unless changed.
    pub valid_for: Duration,
    /// Whether the node's zone CAs also have name constraints on URIs, which some verifiers reject. Off unless changed.
    pub uri_constraints: bool,
}

impl CaRequest {
    /// Verifies a PKCS #10 request and takes its key.
    pub fn new(snid: u32, request_der: &[u8]) -> Result<Self, PkiError> {
        let random = serial();
        Ok(Self {
            key: requested_key(request_der)?,
            snid,
            serial: std::array::from_fn(|at| random.as_ref()[at]),
            valid_for: CA_VALIDITY,
            uri_constraints: false,
        })
    }
}

impl Authority {
    /// Creates a root of a trust domain.
    pub fn create_zone_root(
        trust_domain: &str,
        now: SystemTime,
        valid_for: Duration,
    ) -> Result<Self, PkiError> {
        let key = PrivateKey::generate()?;
        let name = format!("DSI zone root {:.16}", key.fingerprint()?);
        let mut params = zone_ca(&name, trust_domain, 1, now)?;
        validity(&mut params, now, valid_for);
        let root = params.self_signed(&key.pair()?);
        let root = root.map_err(PkiError::make("a zone's root"))?;
        Self::load(root.der().to_vec(), key)
    }

    /// Certifies a node's CA under this root of `trust_domain`. It does not outlive the root.
    pub fn issue_zone_ca(
        &self,
        trust_domain: &str,
        request: &CaRequest,
        now: SystemTime,
    ) -> Result<Vec<u8>, PkiError> {
        // The CA's subject name is unique to the zone's root and the node's key, because verifiers that merge trust
        // bundles find issuers by name.
        let unique = [self.certificate_der(), request.key.der_bytes()].concat();
        let unique = u64::from_be_bytes(short(&unique));
        let name = format!("DSI node {} zone CA {unique:016x}", request.snid);
        let mut params = zone_ca(&name, trust_domain, 0, now)?;
        let mut kinds: Vec<NameKind> = vec![GeneralName::DnsName];
        if request.uri_constraints {
            kinds.push(GeneralName::UniformResourceIdentifier);
        }
        params.custom_extensions = vec![constraints(trust_domain, &kinds)?];
        params.serial_number = Some(SerialNumber::from_slice(&request.serial));
        self.limit(&mut params, now, request.valid_for)?;
        self.sign(&params, &request.key)
    }

    /// Issues an X509-SVID from this node's CA, which it does not outlive. Returns the leaf followed by the CA, which
    /// [`split`](crate::split) separates.
    pub fn issue_svid(
        &self,
        spiffe_id: &str,
        key: &impl SubjectKey,
        now: SystemTime,
        valid_for: Duration,
    ) -> Result<Vec<u8>, PkiError> {
        let domain = trust_domain_of(spiffe_id).ok_or(PkiError::Identity("not a SPIFFE ID"))?;
        let names = vec![
            SanType::URI(ia5(spiffe_id)?),
            SanType::DnsName(ia5(domain)?),
        ];
        let mut params = leaf("DSI workload", names);
        self.limit(&mut params, now, valid_for)?;
        self.sign(&params, &key.public_point()?)
    }

    /// Issues this root's CRL from the serial numbers of withdrawn CAs and the times of their withdrawal. `number`
    /// must rise with each change. The CRL is valid as long as the root, so an outage of the servers cannot expire it.
    pub fn issue_crl(
        &self,
        number: u64,
        withdrawn: &[(Serial, SystemTime)],
        now: SystemTime,
    ) -> Result<Vec<u8>, PkiError> {
        let entry = |(serial, at): &(Serial, SystemTime)| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial),
            revocation_time: (*at).into(),
            reason_code: None,
            invalidity_date: None,
        };
        let root_ends = parse(self.certificate_der())?.validity().not_after;
        let params = CertificateRevocationListParams {
            this_update: (now - BACKDATE).into(),
            next_update: root_ends.to_datetime().max(now.into()),
            crl_number: number.into(),
            issuing_distribution_point: None,
            revoked_certs: withdrawn.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let crl = params.signed_by(&self.issuer()?);
        let crl = crl.map_err(PkiError::make("a CRL"))?;
        Ok(crl.der().to_vec())
    }

    /// Sets the validity of a certificate that this CA issues, and names this CA's key in it.
    pub(crate) fn limit(
        &self,
        params: &mut CertificateParams,
        now: SystemTime,
        valid_for: Duration,
    ) -> Result<(), PkiError> {
        validity(params, now, valid_for);
        let own = parse(self.certificate_der())?.validity().not_after;
        params.not_after = params.not_after.min(own.to_datetime());
        params.use_authority_key_identifier_extension = true;
        Ok(())
    }
}

fn zone_ca(
    name: &str,
    trust_domain: &str,
    path_length: u8,
    now: SystemTime,
) -> Result<CertificateParams, PkiError> {
    let mut params = ca(common(name), now);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(path_length));
    params.subject_alt_names = vec![SanType::URI(ia5(&format!("spiffe://{trust_domain}"))?)];
    Ok(params)
}

/// Whether a certificate names this root as its issuer. A root's name is unique to its key. No signature is verified.
pub fn is_under(certificate_der: &[u8], root_der: &[u8]) -> Result<bool, PkiError> {
    Ok(parse(certificate_der)?.issuer() == parse(root_der)?.subject())
}

/// Whether a CRL of the certificate's issuer lists it. No signature is verified.
pub fn is_listed(certificate_der: &[u8], crl_der: &[u8]) -> Result<bool, PkiError> {
    let certificate = parse(certificate_der)?;
    let (_, crl) = CertificateRevocationList::from_der(crl_der)
        .map_err(|error| PkiError::Certificate(format!("CRL: {error}")))?;
    let mut listed = crl.iter_revoked_certificates();
    Ok(crl.issuer() == certificate.issuer()
        && listed.any(|entry| entry.raw_serial() == certificate.raw_serial()))
}

/// A CRL as PEM text.
pub fn crl_pem(crl_der: &[u8]) -> String {
    pem_text("X509 CRL", crl_der)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Identity, not_after, split, verify};

    const DOMAIN: &str = "web.telecom.dsi.internal";
    const ID: &str = "spiffe://web.telecom.dsi.internal/web";

    fn node_ca(root: &Authority, now: SystemTime) -> (Authority, Serial) {
        let key = PrivateKey::generate().unwrap();
        let request = CaRequest::new(3, &key.signing_request("x").unwrap()).unwrap();
        let der = root.issue_zone_ca(DOMAIN, &request, now).unwrap();
        (Authority::load(der, key).unwrap(), request.serial)
    }

    #[test]
    fn node_ca_issues_only_for_its_trust_domain_and_gives_no_role() {
        let (now, key) = (SystemTime::now(), PrivateKey::generate().unwrap());
        let root = Authority::create_zone_root(DOMAIN, now, ROOT_VALIDITY).unwrap();
        let other = Authority::create_zone_root(DOMAIN, now, ROOT_VALIDITY).unwrap();
        let (ca, _) = node_ca(&root, now);
        let own = ca.issue_svid(ID, &key, now, DAY * 100).unwrap();
        verify(&own, root.certificate_der(), now).unwrap();
        verify(&own, other.certificate_der(), now).unwrap_err();
        assert_eq!(split(&own).unwrap().len(), 2);
        let ca_ends = not_after(ca.certificate_der()).unwrap();
        assert_eq!(not_after(&own).unwrap(), ca_ends);
        Identity::of_certificate(&own).unwrap_err();
        let foreign = ca.issue_svid("spiffe://db.telecom.dsi.internal/db", &key, now, DAY);
        verify(&foreign.unwrap(), root.certificate_der(), now).unwrap_err();
    }

    #[test]
    fn crl_lists_only_the_withdrawn_cas_of_its_root() {
        let now = SystemTime::now();
        let [root, other] =
            [(); 2].map(|()| Authority::create_zone_root(DOMAIN, now, ROOT_VALIDITY).unwrap());
        let ((withdrawn, serial), (kept, _)) = (node_ca(&root, now), node_ca(&root, now));
        let [crl, foreign] = [&root, &other].map(|by| by.issue_crl(1, &[(serial, now)], now));
        let (crl, withdrawn) = (crl.unwrap(), withdrawn.certificate_der());
        assert!(is_listed(withdrawn, &crl).unwrap());
        assert!(!is_listed(kept.certificate_der(), &crl).unwrap());
        assert!(!is_listed(withdrawn, &foreign.unwrap()).unwrap());
        assert!(is_under(withdrawn, root.certificate_der()).unwrap());
        assert!(!is_under(withdrawn, other.certificate_der()).unwrap());
    }
}
