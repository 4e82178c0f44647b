//! PEM encoding and decoding of certificates and chains.

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use zeroize::Zeroizing;

use crate::certificate::split;
use crate::error::PkiError;

/// A certificate, or several, as PEM text.
pub fn certificate_pem(der: &[u8]) -> String {
    let all = split(der).unwrap_or_else(|_| vec![der.to_vec().into()]);
    all.iter().map(|der| pem_text("CERTIFICATE", der)).collect()
}

/// The first certificate of a PEM text, as DER.
pub fn certificate_from_pem(pem: &[u8]) -> Result<Vec<u8>, PkiError> {
    CertificateDer::from_pem_slice(pem)
        .map(|der| der.to_vec())
        .map_err(|error| PkiError::pem("certificate", error))
}

/// All certificates of a PEM text, as [`split`] takes them.
pub fn chain_from_pem(pem: &[u8]) -> Result<Vec<u8>, PkiError> {
    let mut chain = certificate_from_pem(pem)?;
    for certificate in CertificateDer::pem_slice_iter(pem).skip(1) {
        chain.extend_from_slice(&certificate.map_err(|error| PkiError::pem("certificate", error))?);
    }
    Ok(chain)
}

pub(crate) fn pem_text(label: &str, der: &[u8]) -> String {
    use base64::Engine as _;
    let body = Zeroizing::new(base64::engine::general_purpose::STANDARD.encode(der));
    let mut text = String::with_capacity(body.len() + body.len() / 64 + 2 * label.len() + 40);
    text.push_str(&format!("-----BEGIN {label}-----\n"));
    for line in body.as_bytes().chunks(64) {
        text.extend(line.iter().map(|&byte| char::from(byte)));
        text.push('\n');
    }
    text.push_str(&format!("-----END {label}-----\n"));
    text
}
