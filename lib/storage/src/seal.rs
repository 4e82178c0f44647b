//! Authenticated encryption of data whose holder must not read it. The key derives from the key of the cluster's CA,
//! and each ciphertext is bound to the place where it is stored.
//!
//! It uses ring's AES-256-GCM, and HKDF with SHA-256 (RFC 5869). Each ciphertext has its own key, derived from the CA's
//! key and a 32-byte random prefix. The number of ciphertexts is therefore unlimited, and no nonce is reused.

use std::fmt;

use dsi_pki::PrivateKey;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};
use uuid::Uuid;

/// The HKDF context, which separates these keys from every other use of the CA's key.
const PURPOSE: &[u8] = b"DSI: kept by an arbiter, 1";

/// The length of the random prefix of each ciphertext.
const SALT_LEN: usize = 32;

/// A key that encrypts and decrypts data. It is never printed.
pub struct Seal(Prk);

impl fmt::Debug for Seal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seal(..)")
    }
}

/// Decryption failed: the data was modified, or sealed for another place or with another key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "cannot decrypt the data: it was modified, or not encrypted for this location by a server of this cluster"
)]
pub struct UnsealError;

impl Seal {
    /// The seal of a cluster. It derives from the exact bytes of the CA's key, which servers pass on unchanged.
    pub fn new(ca_key: &PrivateKey, cluster: Uuid) -> Self {
        Self(Salt::new(HKDF_SHA256, cluster.as_bytes()).extract(ca_key.secret()))
    }

    /// The seal of one machine's files ([`crate::secrets`]), from a random key.
    pub(crate) fn of_machine(key: &[u8]) -> Self {
        Self(Salt::new(HKDF_SHA256, b"DSI: a machine's files").extract(key))
    }

    fn key(&self, salt: &[u8]) -> LessSafeKey {
        let info = [PURPOSE, salt];
        let key = self.0.expand(&info, &AES_256_GCM);
        LessSafeKey::new(UnboundKey::from(
            key.expect("HKDF gives as much as one key"),
        ))
    }

    /// Encrypts bytes. They can be decrypted only with the same `place`.
    pub fn close(&self, place: &[u8], bytes: &[u8]) -> Vec<u8> {
        let mut sealed = vec![0; SALT_LEN];
        getrandom::fill(&mut sealed).expect("the operating system gives randomness");
        let key = self.key(&sealed);
        sealed.extend_from_slice(bytes);
        let tag = key
            .seal_in_place_separate_tag(once(), Aad::from(place), &mut sealed[SALT_LEN..])
            .expect("a piece is shorter than what one key may seal");
        sealed.extend_from_slice(tag.as_ref());
        sealed
    }

    /// Decrypts bytes that were sealed for this place.
    ///
    /// # Errors
    /// The bytes were modified, or sealed for another place or with another key.
    pub fn open(&self, place: &[u8], mut sealed: Vec<u8>) -> Result<Vec<u8>, UnsealError> {
        let salt = sealed.get(..SALT_LEN).ok_or(UnsealError)?;
        let key = self.key(salt);
        let opened = key.open_within(once(), Aad::from(place), &mut sealed, SALT_LEN..);
        let length = opened.map_err(|_| UnsealError)?.len();
        sealed.truncate(length);
        Ok(sealed)
    }
}

/// A constant nonce, which is safe because each key is used once.
fn once() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: Uuid = Uuid::from_u128(7);

    #[test]
    fn sealed_data_opens_only_with_the_same_key_and_place() {
        let key = PrivateKey::generate().unwrap();
        let seal = Seal::new(&key, CLUSTER);
        let sealed = seal.close(b"3", b"a secret of the cluster's");
        let copied = PrivateKey::from_pem(key.to_pem().as_bytes()).unwrap();
        let other_server = Seal::new(&copied, CLUSTER);
        assert_eq!(
            other_server.open(b"3", sealed.clone()).as_deref(),
            Ok(&b"a secret of the cluster's"[..])
        );
        assert_eq!(seal.open(b"4", sealed.clone()), Err(UnsealError));
        let foreign = Seal::new(&key, Uuid::from_u128(8));
        assert_eq!(foreign.open(b"3", sealed.clone()), Err(UnsealError));
        let foreign = Seal::new(&PrivateKey::generate().unwrap(), CLUSTER);
        assert_eq!(foreign.open(b"3", sealed), Err(UnsealError));
    }

    #[test]
    fn every_modification_of_sealed_data_is_detected() {
        let seal = Seal::new(&PrivateKey::generate().unwrap(), CLUSTER);
        for length in [0, 1, 40] {
            let sealed = seal.close(b"3", &vec![7; length]);
            assert_eq!(seal.open(b"3", sealed.clone()), Ok(vec![7; length]));
            for end in 0..sealed.len() {
                assert_eq!(seal.open(b"3", sealed[..end].to_vec()), Err(UnsealError));
                let mut changed = sealed.clone();
                changed[end] ^= 1;
                assert_eq!(seal.open(b"3", changed), Err(UnsealError));
            }
        }
    }

    #[test]
    fn ciphertexts_differ_each_time_and_hide_the_plaintext() {
        let seal = Seal::new(&PrivateKey::generate().unwrap(), CLUSTER);
        let [one, other] = [0; 2].map(|_| seal.close(b"3", &[7; 64]));
        assert_ne!(one, other);
        assert!(!one.windows(4).any(|bytes| bytes == [7; 4]));
        assert_eq!(format!("{seal:?}"), "Seal(..)");
    }
}
