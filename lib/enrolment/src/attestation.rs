//! Proof of an enrolling machine's identity: a quote from its TPM, or a certificate from its owner's CA.
//!
//! Both sign a [`Challenge`], so the evidence is valid for one token and one key. This module does not access a TPM.

use std::fmt;
use std::str::FromStr;
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use dsi_api::v1::Evidence;
use dsi_pki::PkiError;
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo};

use crate::token::TokenSecret;

/// The domain separation prefix of the signed data. A machine's key has other uses, and none of them signs this prefix.
const PURPOSE: &[u8] = b"DSI: a machine joins, 1\0";

/// The number of PCRs in a PC's TPM.
pub const PCRS: u32 = 24;

/// Why evidence could not be produced or verified.
#[derive(Debug, thiserror::Error)]
pub enum AttestationError {
    /// The text is not a valid TPM description.
    #[error("invalid TPM description; copy the whole line that `smd tpm` prints")]
    Text,
    /// The bytes are not a TPM quote.
    #[error("the TPM's response is not a quote of SHA-256 PCRs")]
    NoQuote,
    /// The quote is not signed by the expected attestation key.
    #[error("the quote is from a different TPM than the token was created for")]
    OtherTpm,
    /// The quote was made for another challenge.
    #[error("the quote was made for a different token or key")]
    Replayed,
    /// The PCRs do not have the expected values.
    #[error(
        "the machine booted with different firmware, software or settings than when `smd tpm` was run on it (PCRs {0})"
    )]
    OtherState(String),
    /// The certificate is for another machine.
    #[error("the machine's certificate is not for `{0}`")]
    OtherName(String),
    /// The signature is not by the certificate's key, or not over the challenge.
    #[error("the request is not signed with the key of the machine's certificate")]
    NotPossessed,
    /// The machine's private key cannot sign the challenge.
    #[error("the machine's key cannot be used: {0}")]
    Key(String),
    /// A certificate cannot be read, or was not issued by the CA.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

/// The data that a machine signs. It is unpredictable until the token is created.
pub struct Challenge(Vec<u8>);

impl Challenge {
    /// The challenge for a machine that joins with this token and this certificate signing request.
    pub fn new(secret: &TokenSecret, csr_der: &[u8]) -> Self {
        Self([PURPOSE, secret.as_bytes(), csr_der].concat())
    }

    /// The challenge's SHA-256 digest, which a TPM quote carries as its qualifying data.
    pub fn digest(&self) -> [u8; 32] {
        Sha256::digest(&self.0).into()
    }
}

/// A TPM and the expected state of its machine. Its text form is `tpm1:PCRS:DIGEST:KEY`, the last two in base64url.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tpm {
    /// The attestation key: a point of P-256, uncompressed.
    key: Vec<u8>,
    /// The numbers of the SHA-256 PCRs, in ascending order.
    pcrs: Vec<u32>,
    /// The SHA-256 digest of the PCRs' values.
    digest: Vec<u8>,
}

impl Tpm {
    /// The TPM with this attestation key (SubjectPublicKeyInfo), in the state that it has just quoted.
    ///
    /// # Errors
    /// The key or the quote cannot be parsed.
    pub fn new(key_der: &[u8], quote: &[u8]) -> Result<Self, AttestationError> {
        let (_, key) = SubjectPublicKeyInfo::from_der(key_der)
            .map_err(|error| AttestationError::Key(error.to_string()))?;
        let quote = Quote::read(quote).ok_or(AttestationError::NoQuote)?;
        Ok(Self {
            key: key.subject_public_key.data.to_vec(),
            pcrs: quote.pcrs,
            digest: quote.digest.to_vec(),
        })
    }

    /// The PCRs that the TPM has to quote.
    pub fn pcrs(&self) -> &[u32] {
        &self.pcrs
    }

    /// Verifies that this TPM has answered the challenge, with the expected PCR values.
    ///
    /// # Errors
    /// The first check that failed.
    pub fn verify(
        &self,
        challenge: &Challenge,
        evidence: &Evidence,
    ) -> Result<(), AttestationError> {
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &self.key)
            .verify(&evidence.statement, &evidence.signature)
            .map_err(|_| AttestationError::OtherTpm)?;
        let quote = Quote::read(&evidence.statement).ok_or(AttestationError::NoQuote)?;
        if quote.qualifying != challenge.digest() {
            return Err(AttestationError::Replayed);
        }
        if quote.pcrs != self.pcrs || quote.digest != self.digest {
            return Err(AttestationError::OtherState(pcr_list(&self.pcrs)));
        }
        Ok(())
    }
}

/// Formats PCR numbers as a list such as `0,7`.
pub fn pcr_list(pcrs: &[u32]) -> String {
    let numbers: Vec<_> = pcrs.iter().map(u32::to_string).collect();
    numbers.join(",")
}

impl fmt::Display for Tpm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [digest, key] = [&self.digest, &self.key].map(|bytes| URL_SAFE_NO_PAD.encode(bytes));
        write!(f, "tpm1:{}:{digest}:{key}", pcr_list(&self.pcrs))
    }
}

impl FromStr for Tpm {
    type Err = AttestationError;

    fn from_str(text: &str) -> Result<Self, AttestationError> {
        let parts: Vec<_> = text.trim().splitn(4, ':').collect();
        let ["tpm1", pcrs, digest, key] = parts[..] else {
            return Err(AttestationError::Text);
        };
        let bytes = |text, length| {
            let bytes = URL_SAFE_NO_PAD.decode(text).ok();
            bytes
                .filter(|bytes| bytes.len() == length)
                .ok_or(AttestationError::Text)
        };
        let pcr = |text: &str| text.parse().ok().filter(|pcr| *pcr < PCRS);
        let pcrs: Option<Vec<u32>> = pcrs.split(',').map(pcr).collect();
        let pcrs = pcrs.filter(|pcrs| pcrs.is_sorted_by(|a, b| a < b));
        Ok(Self {
            key: bytes(key, 65)?,
            pcrs: pcrs.ok_or(AttestationError::Text)?,
            digest: bytes(digest, 32)?,
        })
    }
}

/// The relevant fields of a `TPMS_ATTEST` with a `TPMS_QUOTE_INFO` (TPM 2.0 Library, part 2).
struct Quote<'a> {
    qualifying: &'a [u8],
    pcrs: Vec<u32>,
    digest: &'a [u8],
}

impl<'a> Quote<'a> {
    /// `TPM_GENERATED_VALUE` and `TPM_ST_ATTEST_QUOTE`. A restricted key signs no external data that begins with the former.
    const HEAD: &'static [u8] = b"\xffTCG\x80\x18";
    /// The size of `TPMS_CLOCK_INFO` and the firmware version.
    const CLOCK_AND_FIRMWARE: usize = 17 + 8;
    /// The header of one PCR selection: the bank `TPM_ALG_SHA256`, with a bitmap of three bytes.
    const SELECTION: &'static [u8] = b"\0\0\0\x01\0\x0b\x03";

    fn read(bytes: &'a [u8]) -> Option<Self> {
        let sized = |bytes: &'a [u8]| {
            let (length, rest) = bytes.split_first_chunk()?;
            rest.split_at_checked(u16::from_be_bytes(*length).into())
        };
        let (_signer, rest) = sized(bytes.strip_prefix(Self::HEAD)?)?;
        let (qualifying, rest) = sized(rest)?;
        let rest = rest.get(Self::CLOCK_AND_FIRMWARE..)?;
        let (&[a, b, c], rest) = rest.strip_prefix(Self::SELECTION)?.split_first_chunk()?;
        let selected = u32::from_le_bytes([a, b, c, 0]);
        let (digest, rest) = sized(rest)?;
        // A TPM without a SHA-256 bank selects no PCRs.
        (rest.is_empty() && selected != 0).then(|| Self {
            qualifying,
            pcrs: (0..PCRS).filter(|pcr| selected >> pcr & 1 == 1).collect(),
            digest,
        })
    }
}

/// A machine to which its owner's CA has issued a certificate for a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certified {
    /// Certificates of the CAs, DER, one after the other.
    pub ca_der: Vec<u8>,
    /// A subject alternative name of the machine's certificate. A wildcard name does not match it.
    pub name: String,
}

impl Certified {
    /// Verifies that this machine has answered the challenge. Certificate revocation lists are not checked.
    ///
    /// # Errors
    /// The first check that failed.
    pub fn verify(
        &self,
        challenge: &Challenge,
        evidence: &Evidence,
        now: SystemTime,
    ) -> Result<(), AttestationError> {
        dsi_pki::verify(&evidence.statement, &self.ca_der, now)?;
        let names = dsi_pki::hosts(&evidence.statement)?;
        if !names
            .iter()
            .any(|name| name.eq_ignore_ascii_case(&self.name))
        {
            return Err(AttestationError::OtherName(self.name.clone()));
        }
        match dsi_pki::has_signed(&evidence.statement, &challenge.0, &evidence.signature)? {
            true => Ok(()),
            false => Err(AttestationError::NotPossessed),
        }
    }
}

/// Answers a challenge with a machine's certificate, any intermediate certificates, and its key (RSA, ECDSA or
/// Ed25519), all PEM.
///
/// # Errors
/// The certificates or the key cannot be read.
pub fn prove_possession(
    challenge: &Challenge,
    chain_pem: &[u8],
    key_pem: &[u8],
) -> Result<Evidence, AttestationError> {
    fn unusable(error: impl ToString) -> AttestationError {
        AttestationError::Key(error.to_string())
    }
    #[expect(
        deprecated,
        reason = "DSI uses ring, which has no post-quantum algorithms"
    )]
    let provider = rustls::crypto::ring::default_provider();
    let key = PrivateKeyDer::from_pem_slice(key_pem).map_err(unusable)?;
    let key = provider
        .key_provider
        .load_private_key(key)
        .map_err(unusable)?;
    let schemes = provider
        .signature_verification_algorithms
        .supported_schemes();
    let signer = key.choose_scheme(&schemes);
    let signer = signer.ok_or_else(|| unusable("unknown algorithm"))?;
    Ok(Evidence {
        statement: dsi_pki::chain_from_pem(chain_pem)?,
        signature: signer.sign(&challenge.0).map_err(unusable)?,
    })
}
