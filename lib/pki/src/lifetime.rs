//! Validity periods of certificates, and the time at which one is due for renewal.

use std::time::Duration;

use sha2::{Digest as _, Sha256};

use crate::certificate::parse;
use crate::error::PkiError;

pub(crate) const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// How long a cluster CA's certificate is valid.
pub const CA_VALIDITY: Duration = DAY.saturating_mul(3650);

/// How long the certificate of a server or administrator is valid, and at most that of a manager.
pub const LEAF_VALIDITY: Duration = DAY.saturating_mul(365);

/// How long the certificate of a manager is valid unless the server is configured otherwise.
pub const MANAGER_VALIDITY: Duration = DAY.saturating_mul(90);

/// How far certificates are backdated, so that a clock that is set back or is slow, here or at a peer, locks nobody out.
pub const BACKDATE: Duration = DAY.saturating_mul(7);

/// When a certificate expires, in seconds since 1970.
pub fn not_after(der: &[u8]) -> Result<i64, PkiError> {
    Ok(parse(der)?.validity().not_after.timestamp())
}

/// A certificate's issue, expiry and renewal times, in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetime {
    /// When the certificate was issued.
    pub made: i64,
    /// When the certificate expires.
    pub ends: i64,
    /// When renewal is due: after half of the lifetime, plus up to a tenth that depends on the key, so that
    /// certificates that were issued together are not renewed together.
    pub renewal: i64,
}

impl Lifetime {
    /// The lifetime of a certificate that the cluster's CA issued.
    pub fn of_certificate(der: &[u8]) -> Result<Self, PkiError> {
        let certificate = parse(der)?;
        let validity = certificate.validity();
        let backdate = i64::try_from(BACKDATE.as_secs()).unwrap_or(i64::MAX);
        let made = validity.not_before.timestamp().saturating_add(backdate);
        let ends = validity.not_after.timestamp();
        // Earlier releases backdated certificates by only an hour, so their computed issue time is too late.
        let made = made.min(ends);
        let length = ends - made;
        let share = i64::from(Sha256::digest(certificate.public_key().raw)[0]);
        Ok(Self {
            made,
            ends,
            renewal: made + length / 2 + length / 10 * share / 255,
        })
    }
}
