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

/// Certificates are valid from so long before they are made: neither a clock that is set back nor one that is behind, here or
/// at a peer, cuts anybody off.
pub const BACKDATE: Duration = DAY.saturating_mul(7);

/// When a certificate stops to be valid, in seconds since 1970.
pub fn not_after(der: &[u8]) -> Result<i64, PkiError> {
    Ok(parse(der)?.validity().not_after.timestamp())
}

/// A certificate's issue, expiry and renewal times, in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetime {
    /// When it was made.
    pub made: i64,
    /// When it stops to be valid.
    pub ends: i64,
    /// From when it is to be renewed: half of its life, and up to a tenth more, by its key, so that those that were made
    /// together are not renewed together.
    pub renewal: i64,
}

impl Lifetime {
    /// That of a certificate of this CA.
    pub fn of_certificate(der: &[u8]) -> Result<Self, PkiError> {
        let certificate = parse(der)?;
        let validity = certificate.validity();
        let backdate = i64::try_from(BACKDATE.as_secs()).unwrap_or(i64::MAX);
        let made = validity.not_before.timestamp().saturating_add(backdate);
        let ends = validity.not_after.timestamp();
        // Earlier releases let them begin an hour before, so that theirs seem to be younger than they are.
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
