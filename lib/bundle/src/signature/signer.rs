//! A policy signer: a private key, in a file or held by a token, together with its certificate.

use std::{fmt, sync::Arc};

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData, SigningKey};
use x509_cert::Certificate;
use zeroize::{Zeroize, Zeroizing};

use super::certificate::{Identity, SignerInfo, anchor, certificate, public_key};
use super::error::{SignatureError, key_error};
use super::held_key::{self, Certifying, HeldKey};

enum Key {
    Own(Box<KeyPair>),
    Held(Arc<dyn HeldKey>),
}

impl Key {
    /// The public key, as a P-256 point.
    fn point(&self) -> &[u8] {
        match self {
            Self::Own(key) => key.der_bytes(),
            Self::Held(key) => key.point(),
        }
    }
}

/// A policy signer: private key and self-signed certificate, which is the anchor that nodes trust.
pub struct Signer {
    key: Key,
    key_text: Zeroizing<String>,
    certificate: Certificate,
    certificate_der: Vec<u8>,
}

impl Signer {
    /// The content of the signer's key file: the private key (PKCS #8, PEM), or the location of a held key. Store it
    /// only with mode 0600.
    pub fn key_pem(&self) -> &str {
        &self.key_text
    }

    /// Whether the signer's key is held by a token, and not stored in a file.
    pub fn is_held(&self) -> bool {
        matches!(self.key, Key::Held(_))
    }

    /// The subject and serial number of the signer's certificate.
    pub fn info(&self) -> SignerInfo {
        SignerInfo::of(&self.certificate)
    }

    /// The certificate: the anchor of the policy signers.
    pub fn certificate_der(&self) -> &[u8] {
        &self.certificate_der
    }

    /// The issuer and serial number by which a signature names this signer.
    pub(super) fn identity(&self) -> Identity {
        Identity::of(&self.certificate)
    }

    /// Signs `data`; the result is a bare ECDSA signature in DER.
    pub(super) fn sign(&self, data: &[u8]) -> Result<Vec<u8>, SignatureError> {
        match &self.key {
            Key::Own(key) => key.sign(data).map_err(key_error),
            Key::Held(key) => held_key::sign(key.as_ref(), data),
        }
    }
}

impl Drop for Signer {
    fn drop(&mut self) {
        if let Key::Own(key) = &mut self.key {
            key.zeroize();
        }
    }
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Signer({}, key withheld)", self.identity())
    }
}

/// Makes a new policy signer.
///
/// # Errors
/// [`SignatureError::Key`] if the system has no randomness or the name is not valid in a certificate.
pub fn generate_signer(common_name: &str) -> Result<Signer, SignatureError> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(key_error)?;
    certify(common_name, key)
}

/// Makes a signer from an existing private key (PKCS #8, PEM).
///
/// # Errors
/// [`SignatureError::Key`] if the key is not P-256 in PKCS #8, or the name is not valid in a certificate.
pub fn certify_pem(common_name: &str, key_pem: &str) -> Result<Signer, SignatureError> {
    certify(common_name, own_key(key_pem)?)
}

/// Makes a signer from a key that a token holds.
///
/// # Errors
/// [`SignatureError::Key`] if the token does not sign, or the name is not valid in a certificate.
pub fn certify_held(common_name: &str, key: Arc<dyn HeldKey>) -> Result<Signer, SignatureError> {
    let asked = Certifying::new(key.as_ref());
    let certificate = certificate(common_name, &asked);
    let certificate = certificate.map_err(|error| asked.fault().unwrap_or(error))?;
    hold_signer(key, &certificate)
}

/// Makes the certificate of a signer's key.
fn certify(common_name: &str, key: KeyPair) -> Result<Signer, SignatureError> {
    let certificate = certificate(common_name, &key)?;
    let key_text = Zeroizing::new(key.serialize_pem());
    signer(Key::Own(Box::new(key)), key_text, certificate)
}

/// Loads a signer from its key (PKCS #8, PEM) and certificate (DER).
///
/// # Errors
/// [`SignatureError::Key`] if the key is not P-256 in PKCS #8, or does not match the certificate.
pub fn load_signer(key_pem: &str, certificate_der: &[u8]) -> Result<Signer, SignatureError> {
    signer(
        Key::Own(Box::new(own_key(key_pem)?)),
        Zeroizing::new(key_pem.to_owned()),
        certificate_der.to_vec(),
    )
}

/// Loads a signer from a key that a token holds and its certificate (DER).
///
/// # Errors
/// [`SignatureError::Key`] if the key does not match the certificate.
pub fn hold_signer(
    key: Arc<dyn HeldKey>,
    certificate_der: &[u8],
) -> Result<Signer, SignatureError> {
    let place = Zeroizing::new(format!("{}\n", key.place()));
    signer(Key::Held(key), place, certificate_der.to_vec())
}

fn own_key(key_pem: &str) -> Result<KeyPair, SignatureError> {
    KeyPair::from_pkcs8_pem_and_sign_algo(key_pem, &PKCS_ECDSA_P256_SHA256).map_err(|error| {
        SignatureError::Key(format!("{error}: it must be an ECDSA P-256 key, PKCS #8 in PEM (`openssl pkcs8 -topk8 -nocrypt`)"))
    })
}

fn signer(
    key: Key,
    key_text: Zeroizing<String>,
    certificate_der: Vec<u8>,
) -> Result<Signer, SignatureError> {
    let certificate = anchor(&certificate_der)?;
    if public_key(&certificate)? != key.point() {
        return Err(SignatureError::Key(
            "it does not belong to the signer's certificate".to_owned(),
        ));
    }
    Ok(Signer {
        key,
        key_text,
        certificate,
        certificate_der,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};

    use super::*;

    /// A mock PKCS #11 token whose signatures never verify, because *ring* hashes the given digest again before it
    /// signs.
    struct Odd {
        key: EcdsaKeyPair,
        point: Vec<u8>,
        refuses: bool,
    }

    impl HeldKey for Odd {
        fn point(&self) -> &[u8] {
            &self.point
        }

        fn place(&self) -> &str {
            "pkcs11:object=odd"
        }

        fn sign_digest(&self, digest: &[u8]) -> Result<Vec<u8>, String> {
            if self.refuses {
                return Err("the card is out".to_owned());
            }
            let signature = self.key.sign(&SystemRandom::new(), digest).unwrap();
            Ok(signature.as_ref().to_vec())
        }
    }

    #[test]
    fn token_errors_are_reported_and_its_signatures_are_verified() {
        let random = SystemRandom::new();
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let odd = |refuses| {
            let key = EcdsaKeyPair::from_pkcs8(algorithm, pkcs8.as_ref(), &random).unwrap();
            let point = key.public_key().as_ref().to_vec();
            Arc::new(Odd {
                key,
                point,
                refuses,
            })
        };
        for (refuses, text) in [
            (true, "the card is out"),
            (false, "does not match the public key"),
        ] {
            let error = certify_held("anna", odd(refuses)).unwrap_err().to_string();
            assert!(
                error.contains(text) && error.contains("object=odd"),
                "{error}"
            );
        }
        let other = generate_signer("bert").unwrap();
        let error = hold_signer(odd(false), other.certificate_der()).unwrap_err();
        assert!(error.to_string().contains("does not belong"), "{error}");
    }
}
