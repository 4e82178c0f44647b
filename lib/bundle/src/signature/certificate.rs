//! A policy signer's self-signed certificate: creating it, reading it, and checking that every kernel accepts it.

use std::fmt;

use cms::cert::IssuerAndSerialNumber;
use rcgen::{
    CertificateParams, CustomExtension, DistinguishedName, DnType, IsCa, KeyUsagePurpose,
    SigningKey,
};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use x509_cert::{
    Certificate,
    der::{
        Decode, Encode,
        asn1::OctetString,
        oid::{
            AssociatedOid, ObjectIdentifier,
            db::rfc5912::{ECDSA_WITH_SHA_256, ID_EC_PUBLIC_KEY, SECP_256_R_1},
        },
    },
    ext::pkix::{BasicConstraints, KeyUsage, SubjectKeyIdentifier},
    spki::AlgorithmIdentifierOwned,
    time::Time,
};

use super::error::{SignatureError, key_error};

/// id-ce-subjectKeyIdentifier, as rcgen takes it.
const SUBJECT_KEY_IDENTIFIER: &[u64] = &[2, 5, 29, 14];

/// The subject and serial number of a signer's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignerInfo {
    /// The subject of the signer's certificate.
    pub subject: String,
    /// The certificate's serial number, in hexadecimal digits.
    pub serial: String,
}

impl SignerInfo {
    pub(super) fn of(certificate: &Certificate) -> Self {
        Self {
            subject: certificate.tbs_certificate.subject.to_string(),
            serial: hex::encode(certificate.tbs_certificate.serial_number.as_bytes()),
        }
    }
}

/// The subject and serial number of a certificate.
///
/// # Errors
/// [`SignatureError::Anchor`] if the bytes are not a certificate.
pub fn describe(certificate_der: &[u8]) -> Result<SignerInfo, SignatureError> {
    anchor(certificate_der).map(|certificate| SignerInfo::of(&certificate))
}

/// The public key of a signer's certificate: an uncompressed P-256 point.
///
/// # Errors
/// [`SignatureError::Anchor`] if the bytes are not a certificate, [`SignatureError::Unsupported`] if the key is of
/// another kind.
pub fn point(certificate_der: &[u8]) -> Result<Vec<u8>, SignatureError> {
    public_key(&anchor(certificate_der)?)
}

/// A signer's certificate, in DER.
pub(super) fn certificate(
    common_name: &str,
    key: &impl SigningKey,
) -> Result<Vec<u8>, SignatureError> {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    let mut params = CertificateParams::default();
    params.distinguished_name = name;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    // A signer is not a CA: it signs only policies. Basic constraints are omitted, not written as `cA FALSE`, because DER omits
    // defaults and the kernel's parser enforces that. The subject key identifier must therefore be added here too.
    params.is_ca = IsCa::NoCa;
    let identifier =
        OctetString::new(params.key_identifier(key)).and_then(|octets| octets.to_der());
    let identifier = identifier.map_err(|e| SignatureError::Key(e.to_string()))?;
    params.custom_extensions = vec![CustomExtension::from_oid_content(
        SUBJECT_KEY_IDENTIFIER,
        identifier,
    )];
    // The anchor must last as long as its cluster, and the kernel has no trustworthy clock to check expiry anyway.
    params.not_before = rcgen::date_time_ymd(2020, 1, 1);
    params.not_after = rcgen::date_time_ymd(9999, 12, 31);
    let certificate = params.self_signed(key).map_err(key_error)?;
    Ok(certificate.der().to_vec())
}

/// The properties of a certificate that decide whether it can be a signer's.
pub(crate) struct SignerCertificate {
    /// The public key, as a P-256 point.
    pub(crate) key: Vec<u8>,
    /// Whether the certificate may issue other certificates.
    pub(crate) is_authority: bool,
    /// Why a kernel might reject the certificate.
    pub(crate) flaw: Option<&'static str>,
}

/// Reads a signer's certificate.
pub(crate) fn signer_certificate(der: &[u8]) -> Result<SignerCertificate, SignatureError> {
    let certificate = anchor(der)?;
    let constraints = certificate.tbs_certificate.get::<BasicConstraints>();
    let (_, constraints) = constraints
        .map_err(|error| SignatureError::Anchor(error.to_string()))?
        .unwrap_or((
            false,
            BasicConstraints {
                ca: false,
                path_len_constraint: None,
            },
        ));
    let key = public_key(&certificate)?;
    Ok(SignerCertificate {
        flaw: flaw(&certificate, der, &key),
        key,
        is_authority: constraints.ca,
    })
}

/// How a certificate differs from those that [`certificate`] makes. A kernel whose parser rejects a certificate keeps
/// the old signers and can follow no later change, so only what every kernel is known to parse is accepted.
fn flaw(certificate: &Certificate, der: &[u8], key: &[u8]) -> Option<&'static str> {
    let tbs = &certificate.tbs_certificate;
    let by = |algorithm: &AlgorithmIdentifierOwned| algorithm.oid == ECDSA_WITH_SHA_256;
    // Re-encoding the certificate must give the original bytes; otherwise the bytes that its signature covers are
    // unknown.
    let signed = tbs.to_der().ok();
    let signed = signed.filter(|_| certificate.to_der().is_ok_and(|again| again == der));
    let is_good = |signed: Vec<u8>| {
        let signature = certificate.signature.as_bytes()?;
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key);
        key.verify(&signed, signature).ok()
    };
    if tbs.issuer != tbs.subject
        || !by(&tbs.signature)
        || !by(&certificate.signature_algorithm)
        || signed.and_then(is_good).is_none()
    {
        return Some("not signed by its own key with ECDSA and SHA-256");
    }
    let known = [KeyUsage::OID, SubjectKeyIdentifier::OID];
    let mut extensions = tbs.extensions.iter().flatten();
    let usage = tbs.get::<KeyUsage>();
    let identifier = tbs.get::<SubjectKeyIdentifier>();
    if !extensions.all(|extension| known.contains(&extension.extn_id))
        || !usage.is_ok_and(|usage| usage.is_none_or(|(_, usage)| usage.digital_signature()))
        || !identifier
            .is_ok_and(|id| id.is_none_or(|(_, id)| (1..128).contains(&id.0.as_bytes().len())))
    {
        return Some(
            "using extensions other than a key usage for signing and a valid subject key identifier",
        );
    }
    let is_odd =
        |time: &Time| matches!(time, Time::GeneralTime(time) if time.to_date_time().year() < 2050);
    if is_odd(&tbs.validity.not_before) || is_odd(&tbs.validity.not_after) {
        return Some("using GeneralizedTime instead of UTCTime for a date before 2050");
    }
    None
}

pub(super) fn anchor(der: &[u8]) -> Result<Certificate, SignatureError> {
    Certificate::from_der(der).map_err(|e| SignatureError::Anchor(e.to_string()))
}

/// The certificate's P-256 point.
pub(super) fn public_key(certificate: &Certificate) -> Result<Vec<u8>, SignatureError> {
    let spki = &certificate.tbs_certificate.subject_public_key_info;
    let curve = spki
        .algorithm
        .parameters
        .as_ref()
        .and_then(|p| p.decode_as::<ObjectIdentifier>().ok());
    if spki.algorithm.oid != ID_EC_PUBLIC_KEY || curve != Some(SECP_256_R_1) {
        let found = curve.unwrap_or(spki.algorithm.oid).to_string();
        return Err(SignatureError::Unsupported {
            what: "signer's key",
            found,
            expected: "ECDSA P-256",
        });
    }
    let point = spki.subject_public_key.as_bytes();
    point
        .map(<[u8]>::to_vec)
        .ok_or_else(|| SignatureError::Anchor("its key is not a whole number of bytes".to_owned()))
}

/// Issuer and serial number, by which a signature names its signer.
pub(super) struct Identity(pub(super) IssuerAndSerialNumber);

impl Identity {
    pub(super) fn of(certificate: &Certificate) -> Self {
        Self(IssuerAndSerialNumber {
            issuer: certificate.tbs_certificate.issuer.clone(),
            serial_number: certificate.tbs_certificate.serial_number.clone(),
        })
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} (serial {})",
            self.0.issuer,
            hex::encode(self.0.serial_number.as_bytes())
        )
    }
}
