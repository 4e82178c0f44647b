//! The roots of a cluster, and the issuing CAs between them and everybody's certificates.
//!
//! A chain is a certificate and that of its issuing CA, if there is one; a set of roots has the current one and then the next.
//! Both are DER, one certificate after the other.

use std::fmt;
use std::time::SystemTime;

use rcgen::{BasicConstraints, IsCa, PublicKeyData as _};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateSigningRequestDer, UnixTime};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{Authority, PkiError, PrivateKey, ca, common, parse, pem_text, requested_key, split};
use crate::v1::Roots;

/// Tells a cluster's roots apart: a hash of the name. It proves nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootId([u8; 8]);

impl RootId {
    /// That of the root which a chain leads to, or of the last one in a set of roots.
    pub fn of(der: &[u8]) -> Result<Self, PkiError> {
        let all = split(der)?;
        Ok(Self::named(parse(&all[all.len() - 1])?.issuer().as_raw()))
    }

    pub(crate) fn named(name_der: &[u8]) -> Self {
        Self(short(name_der))
    }

    /// Whether it is one of these.
    pub fn is_among(self, roots_der: &[u8]) -> bool {
        let roots = split(roots_der).unwrap_or_default();
        roots
            .iter()
            .any(|root| Self::of(root).is_ok_and(|id| id == self))
    }
}

impl fmt::Display for RootId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

fn short(bytes: &[u8]) -> [u8; 8] {
    let hash = Sha256::digest(bytes);
    std::array::from_fn(|at| hash[at])
}

/// Whether two sets of roots have one in common, as those of one cluster have before and after a change.
pub fn overlap(one: &[u8], other: &[u8]) -> bool {
    let [one, other] = [one, other].map(|roots| split(roots).unwrap_or_default());
    one.iter().any(|root| other.contains(root))
}

/// Checks that this is one certificate, of a root.
pub fn check_root(der: &[u8]) -> Result<(), PkiError> {
    let root = parse(der)?;
    let all = split(der)?;
    if all.len() > 1 || !root.is_ca() || root.subject() != root.issuer() {
        return Err(PkiError::NoRoot);
    }
    Ok(webpki::anchor_from_trusted_cert(&all[0]).map(drop)?)
}

/// Checks that a chain leads to one of the roots, and is good for a TLS client at that time.
pub fn verify(chain_der: &[u8], roots_der: &[u8], at: SystemTime) -> Result<(), PkiError> {
    let (chain, roots) = (split(chain_der)?, split(roots_der)?);
    let anchors = roots.iter().map(webpki::anchor_from_trusted_cert);
    let anchors: Vec<_> = anchors.collect::<Result<_, _>>()?;
    let at = at.duration_since(SystemTime::UNIX_EPOCH);
    let at = UnixTime::since_unix_epoch(at.unwrap_or_default());
    let usage = webpki::KeyUsage::client_auth();
    let own = webpki::EndEntityCert::try_from(&chain[0])?;
    own.verify_for_usage(
        webpki::ALL_VERIFICATION_ALGS,
        &anchors,
        &chain[1..],
        at,
        usage,
        None,
        None,
    )?;
    Ok(())
}

/// Whether the key of a chain's first certificate has signed a message.
pub(crate) fn has_signed(
    chain_der: &[u8],
    message: &[u8],
    signature: &[u8],
) -> Result<bool, PkiError> {
    let chain = split(chain_der)?;
    let own = webpki::EndEntityCert::try_from(&chain[0])?;
    let mut algorithms = webpki::ALL_VERIFICATION_ALGS.iter();
    Ok(algorithms.any(|by| own.verify_signature(*by, message, signature).is_ok()))
}

impl Roots {
    /// Whether who believes those roots is to believe these instead: they are others, and he keeps one.
    pub fn replace(&self, known_der: &[u8]) -> bool {
        self.ca_der != known_der && overlap(&self.ca_der, known_der)
    }

    /// Whether who has this chain is to renew it now, to come under the newest root.
    pub fn outdate(&self, chain_der: &[u8]) -> bool {
        self.issues_under_newest && RootId::of(&self.ca_der).ok() != RootId::of(chain_der).ok()
    }
}

impl PrivateKey {
    /// Asks a root to make this the key of an issuing CA: PKCS#10, PEM.
    pub fn issuer_request(&self) -> Result<String, PkiError> {
        let name = format!("DSI issuing CA {:.16}", self.fingerprint()?);
        Ok(pem_text(
            "CERTIFICATE REQUEST",
            &self.signing_request(&name)?,
        ))
    }
}

impl Authority {
    /// Makes a root that is kept away from the servers.
    pub fn create_root(now: SystemTime) -> Result<Self, PkiError> {
        let key = PrivateKey::generate()?;
        let name = common(&format!("DSI root CA {:.16}", key.fingerprint()?));
        Self::self_signed(name, key, now)
    }

    /// Certifies an issuing CA for as long as this root lives. Below it there can be only secondary CAs.
    pub fn issue_issuer(&self, request_pem: &[u8], now: SystemTime) -> Result<Vec<u8>, PkiError> {
        let request = CertificateSigningRequestDer::from_pem_slice(request_pem);
        let key = requested_key(&request.map_err(|error| PkiError::Pem {
            what: "certificate signing request",
            fault: error.to_string(),
        })?)?;
        let id = u64::from_be_bytes(short(&key.subject_public_key_info()));
        let mut params = ca(common(&format!("DSI issuing CA {id:016x}")), now);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        params.not_after = parse(&self.certificate_der)?
            .validity()
            .not_after
            .to_datetime();
        params.use_authority_key_identifier_extension = true;
        self.sign(&params, &key)
    }
}
