//! A key that signs given digests and leaves no copy in memory, for the PKCS #11 token (docs/integrations/pkcs11.md).
//!
//! ring signs only messages that it hashes itself, and neither ring nor rcgen wipes keys. This key therefore never
//! passes through them: it is certified by its public half.

use p256::ecdsa::signature::hazmat::PrehashSigner as _;
use p256::ecdsa::{Signature, SigningKey};
use rcgen::{PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm};
use zeroize::Zeroizing;

use crate::error::PkiError;
use crate::key::PrivateKey;

/// More stack than an operation on the key uses, even without optimization.
const STACK_BYTES: usize = 64 << 10;

/// A public key (ECDSA P-256) as an uncompressed point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicPoint(Vec<u8>);

impl PublicPoint {
    /// The byte 4, followed by the two coordinates.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl PublicKeyData for PublicPoint {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// A key that a certificate can be issued for.
pub trait SubjectKey {
    /// The public key, as an uncompressed point.
    fn public_point(&self) -> Result<PublicPoint, PkiError>;
}

impl SubjectKey for PrivateKey {
    fn public_point(&self) -> Result<PublicPoint, PkiError> {
        Ok(PublicPoint(self.pair()?.der_bytes().to_vec()))
    }
}

/// A private key (ECDSA P-256) that cannot be copied or exported, and is wiped when dropped.
// The key is boxed, so that moving it leaves no copy in memory.
#[derive(Debug)]
pub struct DigestKey(Box<SigningKey>);

impl DigestKey {
    /// Creates a key from the operating system's randomness.
    pub fn generate() -> Result<Self, getrandom::Error> {
        wiping_stack(|| {
            let mut bytes = Zeroizing::new([0; 32]);
            loop {
                getrandom::fill(bytes.as_mut())?;
                // About one random value in 2^32 is not a valid P-256 key, so try again then.
                if let Ok(key) = SigningKey::from_slice(bytes.as_ref()) {
                    return Ok(Self(Box::new(key)));
                }
            }
        })
    }

    /// Signs a digest with a nonce by RFC 6979, and returns `r` followed by `s`. Returns `None` unless the digest has
    /// 20 to 64 bytes.
    pub fn sign(&self, digest: &[u8]) -> Option<[u8; 64]> {
        if !(20..=64).contains(&digest.len()) {
            return None;
        }
        let signature: Signature = wiping_stack(|| self.0.sign_prehash(digest)).ok()?;
        Some(signature.to_bytes().into())
    }

    /// The public key, as an uncompressed point.
    pub fn point(&self) -> PublicPoint {
        let point = self.0.verifying_key().to_sec1_point(false);
        PublicPoint(point.as_bytes().to_vec())
    }
}

impl SubjectKey for DigestKey {
    fn public_point(&self) -> Result<PublicPoint, PkiError> {
        Ok(self.point())
    }
}

/// Runs `work` in stack frames of its own, and then overwrites them.
fn wiping_stack<T>(work: impl FnOnce() -> T) -> T {
    #[inline(never)]
    fn call<T>(work: impl FnOnce() -> T) -> T {
        work()
    }
    let result = call(work);
    zeroize::zeroize_stack::<STACK_BYTES>();
    result
}

/// The DER encodings by which a PKCS #11 client looks up a certificate.
#[derive(Debug)]
pub struct CertificateNames {
    /// The subject's name.
    pub subject: Vec<u8>,
    /// The issuer's name.
    pub issuer: Vec<u8>,
    /// The serial number.
    pub serial: Vec<u8>,
    /// The SubjectPublicKeyInfo.
    pub public_key: Vec<u8>,
}

impl CertificateNames {
    /// Reads the encodings from a DER certificate.
    pub fn of(certificate_der: &[u8]) -> Result<Self, PkiError> {
        use x509_cert::der::{Decode as _, Encode as _};
        let read = || -> x509_cert::der::Result<Self> {
            let fields = x509_cert::Certificate::from_der(certificate_der)?.tbs_certificate;
            Ok(Self {
                subject: fields.subject.to_der()?,
                issuer: fields.issuer.to_der()?,
                serial: fields.serial_number.to_der()?,
                public_key: fields.subject_public_key_info.to_der()?,
            })
        };
        read().map_err(|error| PkiError::Certificate(error.to_string()))
    }
}
