//! Signing keys that cannot be exported, such as those in PKCS #11 tokens.
//!
//! The caller implements [`HeldKey`] to have the token sign. The signature is the same as one made with a key file.

use std::cell::OnceCell;

use rcgen::{PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm, SigningKey};
use ring::digest::{SHA256, digest};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use x509_cert::der::{
    Encode,
    asn1::{SequenceOf, UintRef},
};

use super::error::SignatureError;

/// An ECDSA P-256 private key that signs without leaving its token.
pub trait HeldKey: Send + Sync {
    /// The public key as an uncompressed point: 0x04, then x and y of 32 bytes each.
    fn point(&self) -> &[u8];

    /// The key's location, as one line that can be stored in a signer's key file.
    fn place(&self) -> &str;

    /// Signs a SHA-256 digest, and returns r followed by s, big-endian and of equal length.
    ///
    /// # Errors
    /// The token's error message.
    fn sign_digest(&self, digest: &[u8]) -> Result<Vec<u8>, String>;
}

/// Signs `data` and returns the signature in DER. The signature is verified, because the token's private key may not
/// match the public key stored beside it.
pub(super) fn sign(key: &dyn HeldKey, data: &[u8]) -> Result<Vec<u8>, SignatureError> {
    let refused = |detail: String| SignatureError::Key(format!("{}: {detail}", key.place()));
    let numbers = key
        .sign_digest(digest(&SHA256, data).as_ref())
        .map_err(refused)?;
    let signature = in_der(&numbers).map_err(|error| refused(error.to_string()))?;
    UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key.point())
        .verify(data, &signature)
        .map_err(|_| {
            refused("the signature does not match the public key stored there".to_owned())
        })?;
    Ok(signature)
}

fn in_der(numbers: &[u8]) -> x509_cert::der::Result<Vec<u8>> {
    let (r, s) = numbers.split_at(numbers.len() / 2);
    let mut pair = SequenceOf::<UintRef<'_>, 2>::new();
    pair.add(UintRef::new(r)?)?;
    pair.add(UintRef::new(s)?)?;
    pair.to_der()
}

/// Adapts a held key to `rcgen`, and keeps the signing error, which `rcgen`'s error type cannot carry.
pub(super) struct Certifying<'k> {
    key: &'k dyn HeldKey,
    fault: OnceCell<SignatureError>,
}

impl<'k> Certifying<'k> {
    pub(super) fn new(key: &'k dyn HeldKey) -> Self {
        Self {
            key,
            fault: OnceCell::new(),
        }
    }

    /// The signing error, if signing was attempted and failed.
    pub(super) fn fault(self) -> Option<SignatureError> {
        self.fault.into_inner()
    }
}

impl PublicKeyData for Certifying<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.key.point()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

impl SigningKey for Certifying<'_> {
    fn sign(&self, data: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        sign(self.key, data).map_err(|fault| {
            let _ = self.fault.set(fault);
            rcgen::Error::RemoteKeyError
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_any_size_are_encoded_as_valid_der() {
        let small = [0, 0, 1, 0, 0, 0x80];
        assert_eq!(
            in_der(&small).unwrap(),
            [0x30, 7, 2, 1, 1, 2, 2, 0, 0x80],
            "no leading zeros but the one of a positive number"
        );
        assert_eq!(in_der(&[0; 4]).unwrap(), [0x30, 6, 2, 1, 0, 2, 1, 0]);
    }
}
