//! Creation and verification of detached CMS signatures.

use cms::{
    content_info::{CmsVersion, ContentInfo},
    signed_data::{
        EncapsulatedContentInfo, SignedData, SignerIdentifier, SignerInfo as CmsSignerInfo,
        SignerInfos,
    },
};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use x509_cert::{
    Certificate,
    der::{
        Any, Decode, Encode,
        asn1::{OctetString, SetOfVec},
        oid::{
            ObjectIdentifier,
            db::{
                rfc5911::{ID_DATA, ID_SIGNED_DATA},
                rfc5912::{ECDSA_WITH_SHA_256, ID_SHA_256},
            },
        },
    },
    ext::pkix::SubjectKeyIdentifier,
    spki::AlgorithmIdentifierOwned,
};

use super::certificate::{Identity, SignerInfo, anchor, public_key};
use super::error::SignatureError;
use super::signer::Signer;

/// Signs `data`; the result is the detached signature in DER.
///
/// # Errors
/// [`SignatureError::Key`] if the key refuses to sign.
pub fn sign_detached(signer: &Signer, data: &[u8]) -> Result<Vec<u8>, SignatureError> {
    let signature = signer.sign(data)?;
    let encoding = |error: x509_cert::der::Error| SignatureError::Malformed(error.to_string());
    let digest = algorithm(ID_SHA_256);
    let info = CmsSignerInfo {
        version: CmsVersion::V1,
        sid: SignerIdentifier::IssuerAndSerialNumber(signer.identity().0),
        digest_alg: digest.clone(),
        signed_attrs: None,
        signature_algorithm: algorithm(ECDSA_WITH_SHA_256),
        signature: OctetString::new(signature).map_err(encoding)?,
        unsigned_attrs: None,
    };
    let message = SignedData {
        version: CmsVersion::V1,
        digest_algorithms: SetOfVec::try_from(vec![digest]).map_err(encoding)?,
        encap_content_info: EncapsulatedContentInfo {
            econtent_type: ID_DATA,
            econtent: None,
        },
        certificates: None,
        crls: None,
        signer_infos: SignerInfos(SetOfVec::try_from(vec![info]).map_err(encoding)?),
    };
    let content = Any::encode_from(&message).map_err(encoding)?;
    ContentInfo {
        content_type: ID_SIGNED_DATA,
        content,
    }
    .to_der()
    .map_err(encoding)
}

/// Verifies a detached signature over `data` against the anchor.
///
/// # Errors
/// The error distinguishes a missing, a malformed, a foreign and an invalid signature.
pub fn verify_detached(
    anchor_der: &[u8],
    data: &[u8],
    signature: &[u8],
) -> Result<SignerInfo, SignatureError> {
    if signature.is_empty() {
        return Err(SignatureError::Missing);
    }
    let anchor = anchor(anchor_der)?;
    let key = public_key(&anchor)?;
    let expected = Identity::of(&anchor);
    let message = signed_data(signature)?;
    let mut foreign = None;
    let mut good = false;
    for info in message.signer_infos.0.iter() {
        if !names(&info.sid, &anchor) {
            foreign = Some(described(&info.sid));
            continue;
        }
        only_plain(info)?;
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &key)
            .verify(data, info.signature.as_bytes())
            .map_err(|_| SignatureError::Bad {
                signer: expected.to_string(),
            })?;
        good = true;
    }
    match foreign {
        _ if good => Ok(SignerInfo::of(&anchor)),
        Some(found) => Err(SignatureError::Foreign {
            found,
            expected: expected.to_string(),
        }),
        None => Err(SignatureError::Missing),
    }
}

/// Parses a CMS message, and checks that it is a detached signature.
fn signed_data(signature: &[u8]) -> Result<SignedData, SignatureError> {
    let malformed = SignatureError::Malformed;
    let message = ContentInfo::from_der(signature).map_err(|e| malformed(e.to_string()))?;
    if message.content_type != ID_SIGNED_DATA {
        return Err(malformed(format!(
            "its content is {}, not signed data",
            message.content_type
        )));
    }
    let signed: SignedData = message
        .content
        .decode_as()
        .map_err(|e| malformed(e.to_string()))?;
    if signed.encap_content_info.econtent_type != ID_DATA {
        return Err(malformed(format!(
            "it signs {}, not plain data",
            signed.encap_content_info.econtent_type
        )));
    }
    if signed.encap_content_info.econtent.is_some() {
        return Err(malformed(
            "it contains the signed content, which a detached signature must not".to_owned(),
        ));
    }
    if signed.certificates.is_some() {
        return Err(SignatureError::Unsupported {
            what: "signature",
            found: "one with an embedded certificate".to_owned(),
            expected: "one without (`openssl cms -nocerts`)",
        });
    }
    for info in signed.signer_infos.0.iter() {
        // The kernel requires the CMS version that matches the kind of signer identifier.
        let version = match info.sid {
            SignerIdentifier::IssuerAndSerialNumber(_) => CmsVersion::V1,
            SignerIdentifier::SubjectKeyIdentifier(_) => CmsVersion::V3,
        };
        if info.version != version || signed.version != version {
            return Err(malformed(
                "its version numbers do not match the type of its signer identifier".to_owned(),
            ));
        }
        if !signed
            .digest_algorithms
            .iter()
            .any(|digest| digest.oid == info.digest_alg.oid)
        {
            return Err(malformed(
                "its list of digest algorithms lacks the one that the signer used".to_owned(),
            ));
        }
    }
    Ok(signed)
}

/// Rejects every form of signature except the one that this module creates.
fn only_plain(info: &CmsSignerInfo) -> Result<(), SignatureError> {
    let unsupported = |what, found, expected| {
        Err(SignatureError::Unsupported {
            what,
            found,
            expected,
        })
    };
    if info.digest_alg.oid != ID_SHA_256 {
        return unsupported(
            "digest",
            info.digest_alg.oid.to_string(),
            "SHA-256 (`openssl cms -md sha256`)",
        );
    }
    if info.signature_algorithm.oid != ECDSA_WITH_SHA_256 {
        return unsupported(
            "signature algorithm",
            info.signature_algorithm.oid.to_string(),
            "ECDSA with SHA-256",
        );
    }
    if info.signed_attrs.is_some() {
        let found = "one with signed attributes".to_owned();
        return unsupported("signature", found, "one without (`openssl cms -noattr`)");
    }
    Ok(())
}

/// Whether a signer identifier means this certificate.
fn names(sid: &SignerIdentifier, certificate: &Certificate) -> bool {
    match sid {
        SignerIdentifier::IssuerAndSerialNumber(id) => *id == Identity::of(certificate).0,
        SignerIdentifier::SubjectKeyIdentifier(id) => {
            matches!(certificate.tbs_certificate.get::<SubjectKeyIdentifier>(), Ok(Some((_, own))) if own == *id)
        }
    }
}

fn described(sid: &SignerIdentifier) -> String {
    match sid {
        SignerIdentifier::IssuerAndSerialNumber(id) => Identity(id.clone()).to_string(),
        SignerIdentifier::SubjectKeyIdentifier(id) => {
            format!("the key with identifier {}", hex::encode(id.0.as_bytes()))
        }
    }
}

fn algorithm(oid: ObjectIdentifier) -> AlgorithmIdentifierOwned {
    AlgorithmIdentifierOwned {
        oid,
        parameters: None,
    }
}
