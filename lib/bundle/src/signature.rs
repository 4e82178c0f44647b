//! The signature of a policy image: detached CMS SignedData, ECDSA P-256 with SHA-256. It is the format that `openssl
//! cms -sign -binary -noattr -nocerts -md sha256 -outform DER` writes and the kernel's `verify_pkcs7_signature()`
//! accepts.
//!
//! The signer is identified by the issuer and serial number of the anchor that the caller trusts. A message that
//! contains a certificate is rejected, because a kernel would trust that certificate if a signer's key had signed it.
//! RustCrypto's `cms` and `x509-cert` do the encoding, and *ring* the cryptography.

mod certificate;
mod detached;
mod error;
mod held_key;
mod signer;
#[cfg(test)]
mod tests;

pub(crate) use certificate::signer_certificate;
pub use certificate::{SignerInfo, describe, point};
pub use detached::{sign_detached, verify_detached};
pub use error::SignatureError;
pub use held_key::HeldKey;
pub use signer::{Signer, certify_held, certify_pem, generate_signer, hold_signer, load_signer};
