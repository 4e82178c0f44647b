//! Certificate profiles: the names, key usages and validity of each kind of certificate.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyUsagePurpose, SanType, SerialNumber,
};

use crate::error::PkiError;
use crate::identity::{ARBITER_HOST, Identity, Role};
use crate::lifetime::{BACKDATE, CA_VALIDITY, LEAF_VALIDITY};

/// The profile of a server's certificate, which is also a client certificate for calls to the other servers.
pub(crate) fn server(
    identity: &Identity,
    hosts: &[String],
    now: SystemTime,
) -> Result<CertificateParams, PkiError> {
    let mut params = client(identity, now)?;
    params
        .extended_key_usages
        .insert(0, ExtendedKeyUsagePurpose::ServerAuth);
    let arbiter = [ARBITER_HOST.to_owned()];
    let hosts = match identity.role {
        Role::Arbiter { .. } => &arbiter,
        _ => hosts,
    };
    for host in hosts {
        params.subject_alt_names.push(match host.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(ia5(host)?),
        });
    }
    Ok(params)
}

pub(crate) fn ca(name: DistinguishedName, now: SystemTime) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = name;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(2));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.serial_number = Some(serial());
    validity(&mut params, now, CA_VALIDITY);
    params
}

/// The profile of a manager's or an administrator's certificate.
pub(crate) fn client(identity: &Identity, now: SystemTime) -> Result<CertificateParams, PkiError> {
    let name = match &identity.role {
        Role::Server { name } | Role::Arbiter { name } | Role::Administrator { name } => {
            name.clone()
        }
        Role::Manager { snid } => format!("node {snid}"),
    };
    let mut params = leaf(&name, vec![SanType::URI(ia5(&identity.to_string())?)]);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    validity(&mut params, now, LEAF_VALIDITY);
    Ok(params)
}

/// The profile of a certificate for TLS servers and clients, without a validity.
pub(crate) fn leaf(common_name: &str, alternative_names: Vec<SanType>) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = common(common_name);
    params.subject_alt_names = alternative_names;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    params.use_authority_key_identifier_extension = true;
    params.serial_number = Some(serial());
    params
}

pub(crate) fn validity(params: &mut CertificateParams, now: SystemTime, valid_for: Duration) {
    params.not_before = (now - BACKDATE).into();
    params.not_after = (now + valid_for).into();
}

pub(crate) fn common(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

pub(crate) fn ia5(text: &str) -> Result<Ia5String, PkiError> {
    Ia5String::try_from(text).map_err(PkiError::make("a certificate's alternative name"))
}

pub(crate) fn serial() -> SerialNumber {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system gives randomness");
    // Make the serial number positive and of full length in DER.
    bytes[0] = bytes[0] & 0x7f | 0x40;
    SerialNumber::from_slice(&bytes)
}
