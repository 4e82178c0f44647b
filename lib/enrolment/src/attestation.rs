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

/// Begins what is signed: a machine's key has other uses, and none of them signs this.
const PURPOSE: &[u8] = b"DSI: a machine joins, 1\0";

/// Registers of a PC's TPM.
pub const PCRS: u32 = 24;

/// Why evidence could not be produced or verified.
#[derive(Debug, thiserror::Error)]
pub enum AttestationError {
    /// The text names no TPM.
    #[error("invalid TPM description; copy the whole line that `smd tpm` prints")]
    Text,
    /// The bytes are something else.
    #[error("the TPM's response is not a quote of SHA-256 PCRs")]
    NoQuote,
    /// The signature is not by the key.
    #[error("the quote is from a different TPM than the token was created for")]
    OtherTpm,
    /// It was made for another challenge.
    #[error("the quote was made for a different token or key")]
    Replayed,
    /// The registers differ.
    #[error(
        "the machine booted with different firmware, software or settings than when `smd tpm` was run on it (PCRs {0})"
    )]
    OtherState(String),
    /// It is another machine's.
    #[error("the machine's certificate is not for `{0}`")]
    OtherName(String),
    /// The signature is not by the certificate's key, or over something else.
    #[error("the request is not signed with the key of the machine's certificate")]
    NotPossessed,
    /// The key cannot sign.
    #[error("the machine's key cannot be used: {0}")]
    Key(String),
    /// A certificate cannot be read, or is not the CA's.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

/// The data that a machine signs. It is unpredictable until the token is created.
pub struct Challenge(Vec<u8>);

impl Challenge {
    /// For who comes with this token, and wants the key of this signing request certified.
    pub fn new(secret: &TokenSecret, csr_der: &[u8]) -> Self {
        Self([PURPOSE, secret.as_bytes(), csr_der].concat())
    }

    /// The qualifying data of a quote.
    pub fn digest(&self) -> [u8; 32] {
        Sha256::digest(&self.0).into()
    }
}

/// A TPM and the expected state of its machine. Its text form is `tpm1:PCRS:DIGEST:KEY`, the last two in base64url.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tpm {
    /// The attestation key: a point of P-256, uncompressed.
    key: Vec<u8>,
    /// Numbers of SHA-256 registers, rising.
    pcrs: Vec<u32>,
    /// SHA-256 of their values.
    digest: Vec<u8>,
}

impl Tpm {
    /// The TPM with this attestation key (SubjectPublicKeyInfo), in the state that it has just quoted.
    ///
    /// # Errors
    /// One of the two is something else.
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

    /// The registers that it has to quote.
    pub fn pcrs(&self) -> &[u32] {
        &self.pcrs
    }

    /// Whether this TPM has answered the challenge, in this state.
    ///
    /// # Errors
    /// What does not hold of that.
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

/// Registers as they are written: `0,7`.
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

/// What matters of a `TPMS_ATTEST` with a `TPMS_QUOTE_INFO` (TPM 2.0 Library, part 2).
struct Quote<'a> {
    qualifying: &'a [u8],
    pcrs: Vec<u32>,
    digest: &'a [u8],
}

impl<'a> Quote<'a> {
    /// `TPM_GENERATED_VALUE` and `TPM_ST_ATTEST_QUOTE`. A restricted key signs nothing from outside that begins with the first.
    const HEAD: &'static [u8] = b"\xffTCG\x80\x18";
    /// `TPMS_CLOCK_INFO`, and the version of the firmware.
    const CLOCK_AND_FIRMWARE: usize = 17 + 8;
    /// One selection, of `TPM_ALG_SHA256`, in three bytes.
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
        // A TPM without this bank selects nothing.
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
    /// A subject alternative name of the machine's certificate. No wildcard stands for it.
    pub name: String,
}

impl Certified {
    /// Whether this machine has answered the challenge. No list of revoked certificates is asked.
    ///
    /// # Errors
    /// What does not hold of that.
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

/// Answers a challenge with a machine's certificate, those of the CAs between, and its key (RSA, ECDSA or Ed25519), all PEM.
///
/// # Errors
/// They cannot be read.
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
