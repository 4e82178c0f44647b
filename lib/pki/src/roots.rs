//! The cluster's root certificates, and verification of chains against them.
//!
//! A chain is a certificate followed by that of its issuing CA, if there is one. A set of roots is the current root
//! followed by the next. Both are concatenated DER certificates.

use std::fmt;
use std::time::SystemTime;

use rustls_pki_types::UnixTime;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::certificate::{parse, split};
use crate::error::PkiError;

/// Identifies one of a cluster's root certificates by a hash of its name. It authenticates nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootId([u8; 8]);

impl RootId {
    /// The id of the root that a chain leads to, or of the last root in a set of roots.
    pub fn of(der: &[u8]) -> Result<Self, PkiError> {
        let all = split(der)?;
        Ok(Self::named(parse(&all[all.len() - 1])?.issuer().as_raw()))
    }

    /// The id of the root with this subject name, in DER.
    pub fn named(name_der: &[u8]) -> Self {
        Self(short(name_der))
    }

    /// Whether this root is in a set of roots.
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

pub(crate) fn short(bytes: &[u8]) -> [u8; 8] {
    let hash = Sha256::digest(bytes);
    std::array::from_fn(|at| hash[at])
}

/// Whether two sets of roots have one in common, as those of one cluster have before and after a change.
pub fn overlap(one: &[u8], other: &[u8]) -> bool {
    let [one, other] = [one, other].map(|roots| split(roots).unwrap_or_default());
    one.iter().any(|root| other.contains(root))
}

/// Checks that the bytes are exactly one root certificate.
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
    let at = UnixTime::since_unix_epoch(dsi_time::since_epoch(at));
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
pub fn has_signed(chain_der: &[u8], message: &[u8], signature: &[u8]) -> Result<bool, PkiError> {
    let chain = split(chain_der)?;
    let own = webpki::EndEntityCert::try_from(&chain[0])?;
    let mut algorithms = webpki::ALL_VERIFICATION_ALGS.iter();
    Ok(algorithms.any(|by| own.verify_signature(*by, message, signature).is_ok()))
}
