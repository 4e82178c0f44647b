//! Parsing of DER certificates and chains, and access to their fields.

use std::net::IpAddr;

use rustls_pki_types::CertificateDer;
use sha2::{Digest as _, Sha256};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use crate::error::PkiError;

/// A certificate, or the first of a chain.
pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, PkiError> {
    match X509Certificate::from_der(der) {
        Ok((rest, certificate)) if rest.is_empty() || split(rest).is_ok() => Ok(certificate),
        Ok(_) => Err(PkiError::Certificate(
            "trailing bytes after the certificate".into(),
        )),
        Err(error) => Err(PkiError::Certificate(error.to_string())),
    }
}

/// The certificates of a chain or a set: DER, one after the other. There is at least one.
pub fn split(mut der: &[u8]) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    let mut all = Vec::new();
    while all.is_empty() || !der.is_empty() {
        let (rest, _) = X509Certificate::from_der(der)
            .map_err(|error| PkiError::Certificate(error.to_string()))?;
        all.push(der[..der.len() - rest.len()].to_vec().into());
        der = rest;
    }
    Ok(all)
}

/// SHA-256 of the public key in a certificate (its SubjectPublicKeyInfo). It identifies the key's holder across certificates.
pub fn key_sha256(der: &[u8]) -> Result<[u8; 32], PkiError> {
    Ok(Sha256::digest(parse(der)?.public_key().raw).into())
}

/// The common name of a certificate's subject; empty if it has none.
pub fn common_name(der: &[u8]) -> Result<String, PkiError> {
    let certificate = parse(der)?;
    let name = certificate.subject().iter_common_name().next();
    Ok(name
        .and_then(|it| it.as_str().ok())
        .unwrap_or_default()
        .to_owned())
}

/// Whether a certificate is valid for TLS clients, and not only for servers.
pub fn may_call(der: &[u8]) -> Result<bool, PkiError> {
    let certificate = parse(der)?;
    let usages = certificate.extended_key_usage();
    let usages = usages.map_err(|error| PkiError::Certificate(error.to_string()))?;
    Ok(usages.is_some_and(|usages| usages.value.client_auth))
}

/// The host names and addresses in a server's certificate, in their order.
pub fn hosts(der: &[u8]) -> Result<Vec<String>, PkiError> {
    let certificate = parse(der)?;
    let names = certificate.subject_alternative_name();
    let names = names.map_err(|error| PkiError::Certificate(error.to_string()))?;
    let names = names.map_or(&[][..], |names| &names.value.general_names);
    let host = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match *bytes {
            &[a, b, c, d] => Some(IpAddr::from([a, b, c, d]).to_string()),
            bytes => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        },
        _ => None,
    };
    Ok(names.iter().filter_map(host).collect())
}
