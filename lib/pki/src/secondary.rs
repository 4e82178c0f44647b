//! A manager's secondary CA, which issues certificates to the programs of its node:
//! `scid-10.node-3.<cluster>.dsi.internal`.
//!
//! Its key is stored on a node, so it must never be able to certify a server, manager or administrator. Those are
//! identified by a URI, and a server also by its host name. Name constraints (RFC 5280, 4.2.1.10) restrict the CA to
//! names below that of its own node.

use std::time::{Duration, SystemTime};

use rcgen::{BasicConstraints, CustomExtension, IsCa, SanType};
use uuid::Uuid;
use x509_cert::der::asn1::{Ia5String, OctetString};
use x509_cert::der::{self, Encode as _};
use x509_cert::ext::pkix::NameConstraints;
use x509_cert::ext::pkix::constraints::name::GeneralSubtree;
use x509_cert::ext::pkix::name::GeneralName;

use crate::authority::{Authority, requested_key};
use crate::error::PkiError;
use crate::key::PrivateKey;
use crate::lifetime::DAY;
use crate::params::{ca, common, ia5, leaf, validity};

/// How long a secondary CA is valid at most.
const VALIDITY: Duration = DAY.saturating_mul(30);

/// id-ce-nameConstraints
const NAME_CONSTRAINTS: &[u64] = &[2, 5, 29, 30];

fn domain(cluster: Uuid, snid: u32) -> String {
    format!("node-{snid}.{cluster}.dsi.internal")
}

/// The DNS name in the certificate of a program with this ScID on this node.
pub fn program_name(cluster: Uuid, snid: u32, scid: u32) -> String {
    format!("scid-{scid}.{}", domain(cluster, snid))
}

/// A kind of name that a constraint applies to.
pub(crate) type NameKind = fn(Ia5String) -> GeneralName;

/// The critical extension that keeps names of these kinds within `domain`, and excludes all IP addresses.
pub(crate) fn constraints(domain: &str, kinds: &[NameKind]) -> Result<CustomExtension, PkiError> {
    let content =
        encode(domain, kinds).map_err(|error| PkiError::Certificate(error.to_string()))?;
    let mut extension = CustomExtension::from_oid_content(NAME_CONSTRAINTS, content);
    extension.set_criticality(true);
    Ok(extension)
}

/// Encodes the name constraints by hand, because rcgen does not support URI constraints.
fn encode(domain: &str, kinds: &[NameKind]) -> der::Result<Vec<u8>> {
    let domain = Ia5String::new(domain)?;
    let subtree = |base| GeneralSubtree {
        base,
        minimum: 0,
        maximum: None,
    };
    let named = kinds.iter().map(|kind| subtree(kind(domain.clone())));
    // An all-zero address and mask for IPv4 and for IPv6, which match every address.
    let everywhere = [OctetString::new([0; 8])?, OctetString::new([0; 32])?];
    NameConstraints {
        permitted_subtrees: Some(named.collect()),
        excluded_subtrees: Some(everywhere.map(GeneralName::IpAddress).map(subtree).into()),
    }
    .to_der()
}

impl Authority {
    /// Issues the certificate of a node's secondary CA with the given validity, at most 30 days. Only the request's
    /// key is used.
    pub fn issue_secondary(
        &self,
        (cluster, snid): (Uuid, u32),
        request_der: &[u8],
        now: SystemTime,
        valid_for: Duration,
    ) -> Result<Vec<u8>, PkiError> {
        let kinds = [
            GeneralName::DnsName,
            GeneralName::UniformResourceIdentifier,
            GeneralName::Rfc822Name,
        ];
        let constraints = constraints(&domain(cluster, snid), &kinds)?;
        let mut params = ca(common(&format!("DSI node {snid} CA")), now);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.custom_extensions.push(constraints);
        params.use_authority_key_identifier_extension = true;
        validity(&mut params, now, valid_for.min(VALIDITY));
        self.sign(&params, &requested_key(request_der)?)
    }

    /// Issues a TLS client and server certificate for a program's [`program_name`]. It has the given validity, but
    /// does not outlive this CA.
    pub fn issue_program(
        &self,
        name: &str,
        key: &PrivateKey,
        now: SystemTime,
        valid_for: Duration,
    ) -> Result<Vec<u8>, PkiError> {
        let mut params = leaf("DSI program", vec![SanType::DnsName(ia5(name)?)]);
        self.limit(&mut params, now, valid_for.min(VALIDITY))?;
        self.sign(&params, &key.pair()?)
    }
}

#[cfg(test)]
mod tests {
    use rcgen::CertificateParams;

    use super::*;
    use crate::identity::{ARBITER_HOST, Identity, Role};
    use crate::roots::verify;

    #[test]
    fn secondary_ca_can_certify_only_programs_of_its_own_node() {
        let (now, cluster) = (SystemTime::now(), Uuid::new_v4());
        let new = || PrivateKey::generate().unwrap();
        let (root, key) = (Authority::create_root(now).unwrap(), new());
        let issuing = root.issue_issuer(key.issuer_request().unwrap().as_bytes(), now);
        let issuing = Authority::load(issuing.unwrap(), key).unwrap();
        let below = |above: &Authority| {
            let key = new();
            let made =
                above.issue_secondary((cluster, 3), &key.signing_request("x").unwrap(), now, DAY);
            Authority::load(made.unwrap(), key).unwrap()
        };
        let is_good = |chain: Result<Vec<u8>, PkiError>| {
            verify(&chain.unwrap(), root.certificate_der(), now).is_ok()
        };
        let own = program_name(cluster, 3, 10);
        for above in [&root, &issuing] {
            let secondary = below(above);
            let program = |name: &str| secondary.issue_program(name, &new(), now, DAY);
            assert!(is_good(program(&own)));
            for other in [
                &program_name(cluster, 33, 10),
                ARBITER_HOST,
                "a.example",
                &format!("*.{cluster}.dsi.internal"),
            ] {
                assert!(!is_good(program(other)), "{other}");
            }
            for role in [
                Role::Manager { snid: 3 },
                Role::Administrator { name: "a".into() },
                Role::Server { name: "a".into() },
            ] {
                let identity = Identity { cluster, role };
                assert!(is_good(above.issue_client(&identity, &new(), now)));
                assert!(
                    !is_good(secondary.issue_client(&identity, &new(), now)),
                    "{identity}"
                );
            }
            for address in ["192.0.2.1", "2001:db8::1"] {
                let params = CertificateParams::new([address.to_owned()]).unwrap();
                assert!(is_good(above.sign(&params, &new().pair().unwrap())));
                assert!(!is_good(secondary.sign(&params, &new().pair().unwrap())));
            }
            assert!(!is_good(below(&secondary).issue_program(
                &own,
                &new(),
                now,
                DAY
            )));
        }
    }
}
