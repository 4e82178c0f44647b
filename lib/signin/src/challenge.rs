//! The challenges of a cluster's servers. A challenge is a time, a random number and their MAC. So every leader can check
//! it, and an anonymous caller makes no server store anything.

use std::time::Duration;

use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{digest, hkdf, hmac};

use crate::refusal::{Refusal, require};

/// How long a challenge is valid. A person may have to find their second factor.
pub const LIFETIME: Duration = Duration::from_secs(15 * 60);

/// By how many seconds two clocks may differ.
pub(crate) const SKEW: i64 = 60;

/// The length of the time and the random number.
const SIGNED: usize = 8 + 16;

/// Makes and checks challenges.
pub struct Challenger(hmac::Key);

impl Challenger {
    /// Derives its key from a secret that all servers have.
    pub fn new(secret: &[u8]) -> Self {
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, b"DSI: challenges, 1").extract(secret);
        let key = extracted.expand(&[], hmac::HMAC_SHA256);
        Self(key.expect("HKDF gives one block").into())
    }

    /// A new challenge. `now` is in seconds since 1970.
    pub fn issue(&self, now: i64) -> Vec<u8> {
        let mut signed = [0; SIGNED];
        let (time, random) = signed.split_at_mut(8);
        time.copy_from_slice(&now.to_be_bytes());
        (SystemRandom::new().fill(random)).expect("the operating system gives randomness");
        [&signed, hmac::sign(&self.0, &signed).as_ref()].concat()
    }

    /// Checks a challenge, and returns its [`binding`] to a signing request.
    ///
    /// # Errors
    /// It is not this cluster's, or too old.
    pub fn check(&self, challenge: &[u8], csr_der: &[u8], now: i64) -> Result<String, Refusal> {
        let parts = challenge.split_at_checked(SIGNED);
        let own = parts.filter(|(signed, mac)| hmac::verify(&self.0, signed, mac).is_ok());
        let Some(time) = own.and_then(|(signed, _)| signed.first_chunk()) else {
            let message = "the challenge is not from this cluster";
            return Err(Refusal::new("challenge", message));
        };
        let age = now.saturating_sub(i64::from_be_bytes(*time));
        require!(
            (-SKEW..=LIFETIME.as_secs().cast_signed()).contains(&age),
            "challenge",
            "the challenge has expired, or the servers' clocks differ; try again"
        );
        Ok(binding(challenge, csr_der))
    }
}

/// What the evidence must contain to be valid for this challenge and this signing request. It has 32 hexadecimal digits,
/// which is the most that Azure takes.
pub fn binding(challenge: &[u8], csr_der: &[u8]) -> String {
    let hash = |bytes: &[u8]| digest::digest(&digest::SHA256, bytes);
    let (challenge, request) = (hash(challenge), hash(csr_der));
    let both = [b"DSI: binding, 1", challenge.as_ref(), request.as_ref()].concat();
    hex::encode(&hash(&both).as_ref()[..16])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fresh_challenge_of_this_cluster_is_accepted() {
        let (own, other) = (Challenger::new(b"own"), Challenger::new(b"other"));
        let challenge = own.issue(1000);
        let bound = own.check(&challenge, b"key", 1900).unwrap();
        assert_ne!(bound, binding(&challenge, b"other key"));
        assert_ne!(bound, binding(&own.issue(1000), b"key"));
        assert!(own.check(&challenge, b"key", 1901).is_err());
        assert!(own.check(&challenge, b"key", 900).is_err());
        assert!(other.check(&challenge, b"key", 1000).is_err());
        for length in 0..challenge.len() {
            assert!(own.check(&challenge[..length], b"key", 1000).is_err());
        }
    }
}
