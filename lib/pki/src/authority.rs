//! The certificate authority: creates roots, and issues the certificates of issuing CAs, servers, managers and
//! administrators.

use std::fmt;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, IsCa, Issuer, KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData, SubjectPublicKeyInfo,
};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, CertificateSigningRequestDer};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::certificate::parse;
use crate::error::PkiError;
use crate::identity::{Identity, Role};
use crate::key::PrivateKey;
use crate::lifetime::Lifetime;
use crate::params::{ca, client, common, server, validity};
use crate::roots::{short, verify};

/// The cluster's certificate authority: its certificate and its key.
pub struct Authority {
    key: PrivateKey,
    certificate_der: Vec<u8>,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authority(..)")
    }
}

impl Authority {
    /// Makes the authority of a new cluster.
    pub fn create(cluster_name: &str, cluster: Uuid, now: SystemTime) -> Result<Self, PkiError> {
        let key = PrivateKey::generate()?;
        let mut name = common(&format!("DSI cluster {cluster_name} CA"));
        name.push(DnType::OrganizationalUnitName, cluster.to_string());
        Self::self_signed(name, key, now)
    }

    /// Creates an offline root CA, which is not stored on the servers.
    pub fn create_root(now: SystemTime) -> Result<Self, PkiError> {
        let key = PrivateKey::generate()?;
        let name = common(&format!("DSI root CA {:.16}", key.fingerprint()?));
        Self::self_signed(name, key, now)
    }

    fn self_signed(
        name: DistinguishedName,
        key: PrivateKey,
        now: SystemTime,
    ) -> Result<Self, PkiError> {
        let certificate = ca(name, now)
            .self_signed(&key.pair()?)
            .map_err(PkiError::make("the CA's certificate"))?;
        Ok(Self {
            key,
            certificate_der: certificate.der().to_vec(),
        })
    }

    /// Loads an authority from its stored certificate and key.
    pub fn load(certificate_der: Vec<u8>, key: PrivateKey) -> Result<Self, PkiError> {
        let authority = Self {
            key,
            certificate_der,
        };
        authority.issuer()?;
        Ok(authority)
    }

    /// The CA's certificate, DER.
    pub fn certificate_der(&self) -> &[u8] {
        &self.certificate_der
    }

    /// The CA's private key, for a private file.
    pub fn key(&self) -> &PrivateKey {
        &self.key
    }

    /// Issues the certificate of an issuing CA, valid as long as this root. Only secondary CAs can be below an issuing CA.
    pub fn issue_issuer(&self, request_pem: &[u8], now: SystemTime) -> Result<Vec<u8>, PkiError> {
        let request = CertificateSigningRequestDer::from_pem_slice(request_pem);
        let key = requested_key(
            &request.map_err(|error| PkiError::pem("certificate signing request", error))?,
        )?;
        let id = u64::from_be_bytes(short(&key.subject_public_key_info()));
        let mut params = ca(common(&format!("DSI issuing CA {id:016x}")), now);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        params.not_after = parse(&self.certificate_der)?
            .validity()
            .not_after
            .to_datetime();
        params.use_authority_key_identifier_extension = true;
        self.sign(&params, &key)
    }

    /// Issues a server's certificate for its host names and addresses, or an arbiter's, which has none of them.
    pub fn issue_server(
        &self,
        identity: &Identity,
        hosts: &[String],
        key: &PrivateKey,
        now: SystemTime,
    ) -> Result<Vec<u8>, PkiError> {
        self.sign(&server(identity, hosts, now)?, &key.pair()?)
    }

    /// Like [`Self::issue_server`], from a signing request. Only the request's key is used.
    pub fn issue_server_by_request(
        &self,
        identity: &Identity,
        hosts: &[String],
        request_der: &[u8],
        now: SystemTime,
    ) -> Result<Vec<u8>, PkiError> {
        self.sign(&server(identity, hosts, now)?, &requested_key(request_der)?)
    }

    /// Issues the certificate of a manager or an administrator whose key was generated locally.
    pub fn issue_client(
        &self,
        identity: &Identity,
        key: &PrivateKey,
        now: SystemTime,
    ) -> Result<Vec<u8>, PkiError> {
        self.sign(&client(identity, now)?, &key.pair()?)
    }

    /// Issues the certificate of a manager or an administrator from a signing request, with the given validity. Only
    /// the request's key is used.
    pub fn issue_client_by_request(
        &self,
        identity: &Identity,
        common_name: &str,
        request_der: &[u8],
        now: SystemTime,
        valid_for: Duration,
    ) -> Result<Vec<u8>, PkiError> {
        let key = requested_key(request_der)?;
        let mut params = client(identity, now)?;
        validity(&mut params, now, valid_for);
        params.distinguished_name = common(common_name);
        self.sign(&params, &key)
    }

    /// Renews an administrator's certificate for the same key.
    ///
    /// # Errors
    /// The certificate is not an administrator's, or is under none of these roots. An expired certificate is accepted.
    pub fn renew_administrator(
        &self,
        former: &[u8],
        roots_der: &[u8],
        now: SystemTime,
    ) -> Result<Vec<u8>, PkiError> {
        let identity = Identity::of_certificate(former)?;
        if !matches!(identity.role, Role::Administrator { .. }) {
            return Err(PkiError::Identity(
                "it is not an administrator's certificate",
            ));
        }
        let made = u64::try_from(Lifetime::of_certificate(former)?.made).unwrap_or_default();
        verify(
            former,
            roots_der,
            dsi_time::from_seconds(made.cast_signed()),
        )
        .map_err(|_| PkiError::Identity("it was issued by a different CA"))?;
        let key = SubjectPublicKeyInfo::from_der(parse(former)?.public_key().raw);
        let key = key.map_err(PkiError::make(
            "a certificate for the previous certificate's key",
        ))?;
        let params = client(&identity, now)?;
        self.sign(&params, &key)
    }

    /// Signs a certificate and returns its chain. An issuing CA appends its own certificate.
    pub(crate) fn sign(
        &self,
        params: &CertificateParams,
        key: &impl PublicKeyData,
    ) -> Result<Vec<u8>, PkiError> {
        let certificate = params
            .signed_by(key, &self.issuer()?)
            .map_err(PkiError::make("a certificate"))?;
        let mut chain = certificate.der().to_vec();
        let own = parse(&self.certificate_der)?;
        if own.subject() != own.issuer() {
            chain.extend_from_slice(&self.certificate_der);
        }
        Ok(chain)
    }

    pub(crate) fn issuer(&self) -> Result<Issuer<'static, KeyPair>, PkiError> {
        let certificate = CertificateDer::from(self.certificate_der.as_slice());
        Issuer::from_ca_cert_der(&certificate, self.key.pair()?)
            .map_err(PkiError::make("the CA from its certificate"))
    }
}

/// SHA-256 of the public key in a signing request, as [`key_sha256`](crate::key_sha256) gives it for the certificate.
pub fn requested_key_sha256(request_der: &[u8]) -> Result<[u8; 32], PkiError> {
    Ok(Sha256::digest(requested_key(request_der)?.subject_public_key_info()).into())
}

/// The public key of a signing request, after verifying the request's signature.
pub(crate) fn requested_key(request_der: &[u8]) -> Result<rcgen::PublicKey, PkiError> {
    let request = CertificateSigningRequestDer::from(request_der);
    let request = CertificateSigningRequestParams::from_der(&request).map_err(PkiError::Request)?;
    if request.public_key.algorithm() != &PKCS_ECDSA_P256_SHA256 {
        return Err(PkiError::RequestKey);
    }
    Ok(request.public_key)
}

#[cfg(test)]
mod tests {
    use rustls::server::WebPkiClientVerifier;
    use rustls_pki_types::UnixTime;

    use super::*;
    use crate::certificate::{hosts, key_sha256, may_call};
    use crate::identity::ARBITER_HOST;
    use crate::lifetime::{DAY, LEAF_VALIDITY, MANAGER_VALIDITY};
    use crate::pem::{certificate_from_pem, certificate_pem};

    fn authority() -> (Authority, Uuid) {
        let cluster = Uuid::new_v4();
        (
            Authority::create("test", cluster, SystemTime::now()).unwrap(),
            cluster,
        )
    }

    /// Whether rustls accepts a client's certificate at the given time.
    fn client_verifies(authority: &Authority, certificate: &[u8], at: SystemTime) -> bool {
        let mut roots = rustls::RootCertStore::empty();
        roots
            .add(CertificateDer::from(authority.certificate_der()))
            .unwrap();
        #[expect(
            deprecated,
            reason = "DSI uses ring, which has no post-quantum algorithms"
        )]
        let provider = rustls::crypto::ring::default_provider();
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.into())
            .build()
            .unwrap();
        let at = UnixTime::since_unix_epoch(at.duration_since(SystemTime::UNIX_EPOCH).unwrap());
        verifier
            .verify_client_cert(&CertificateDer::from(certificate), &[], at)
            .is_ok()
    }

    #[test]
    fn certificate_carries_its_identity() {
        let (authority, cluster) = authority();
        let key = PrivateKey::generate().unwrap();
        for role in [
            Role::Manager { snid: 65_535 },
            Role::Administrator {
                name: "anna".into(),
            },
        ] {
            let identity = Identity { cluster, role };
            let certificate = authority
                .issue_client(&identity, &key, SystemTime::now())
                .unwrap();
            assert_eq!(Identity::of_certificate(&certificate).unwrap(), identity);
            assert!(client_verifies(&authority, &certificate, SystemTime::now()));
        }
    }

    #[test]
    fn certificate_by_request_takes_the_key_and_nothing_else() {
        let (authority, cluster) = authority();
        let key = PrivateKey::generate().unwrap();
        let request = key.signing_request("somebody else").unwrap();
        let identity = Identity {
            cluster,
            role: Role::Manager { snid: 7 },
        };
        let der = authority
            .issue_client_by_request(
                &identity,
                "munster",
                &request,
                SystemTime::now(),
                MANAGER_VALIDITY,
            )
            .unwrap();
        assert_eq!(Identity::of_certificate(&der).unwrap(), identity);
        assert_eq!(parse(&der).unwrap().subject().to_string(), "CN=munster");
        assert!(client_verifies(&authority, &der, SystemTime::now()));
    }

    #[test]
    fn certificate_is_to_be_renewed_a_little_after_half_of_its_life() {
        let (authority, cluster) = authority();
        let identity = Identity {
            cluster,
            role: Role::Manager { snid: 7 },
        };
        let now = SystemTime::UNIX_EPOCH + DAY * 10_000;
        let request = PrivateKey::generate().unwrap().signing_request("x");
        let (request, valid_for) = (request.unwrap(), Duration::from_secs(1_000));
        let der = authority.issue_client_by_request(&identity, "x", &request, now, valid_for);
        let life = Lifetime::of_certificate(&der.unwrap()).unwrap();
        assert_eq!((life.made, life.ends - life.made), (864_000_000, 1_000));
        let renewal = life.renewal - life.made;
        assert!((500..=600).contains(&renewal), "{renewal}");
    }

    #[test]
    fn certificate_tolerates_clocks_that_are_days_behind_and_expires_on_time() {
        let (authority, cluster) = authority();
        let (identity, key) = (
            Identity {
                cluster,
                role: Role::Manager { snid: 7 },
            },
            PrivateKey::generate().unwrap(),
        );
        let now = SystemTime::now();
        let der = authority.issue_client(&identity, &key, now).unwrap();
        for (at, good) in [
            (now - DAY * 8, false),
            (now - DAY * 6, true),
            (now + LEAF_VALIDITY - DAY, true),
            (now + LEAF_VALIDITY + DAY, false),
        ] {
            assert_eq!(client_verifies(&authority, &der, at), good, "{at:?}");
        }
    }

    #[test]
    fn damaged_request_is_refused() {
        let (authority, cluster) = authority();
        let mut request = PrivateKey::generate()
            .unwrap()
            .signing_request("x")
            .unwrap();
        let last = request.len() - 1;
        request[last] ^= 1;
        let identity = Identity {
            cluster,
            role: Role::Manager { snid: 7 },
        };
        let refused =
            authority.issue_client_by_request(&identity, "x", &request, SystemTime::now(), DAY);
        assert!(matches!(refused, Err(PkiError::Request(_))), "{refused:?}");
    }

    #[test]
    fn foreign_and_expired_certificates_are_rejected_and_servers_may_call_each_other() {
        let (authority, cluster) = authority();
        let other = Authority::create("other", cluster, SystemTime::now()).unwrap();
        let key = PrivateKey::generate().unwrap();
        let manager = Identity {
            cluster,
            role: Role::Manager { snid: 7 },
        };
        let now = SystemTime::now();
        let good = authority.issue_client(&manager, &key, now).unwrap();
        assert!(client_verifies(&authority, &good, now));
        assert!(!client_verifies(&other, &good, now));
        assert!(!client_verifies(
            &authority,
            &good,
            now + LEAF_VALIDITY + DAY
        ));
        let server = Identity {
            cluster,
            role: Role::Server { name: "ss".into() },
        };
        let names = ["ss.example".to_owned(), "::1".into(), "192.0.2.1".into()];
        let server = authority.issue_server(&server, &names, &key, now).unwrap();
        assert!(client_verifies(&authority, &server, now) && may_call(&server).unwrap());
        assert_eq!(hosts(&server).unwrap(), names);
        let arbiter = Identity {
            cluster,
            role: Role::Arbiter { name: "w".into() },
        };
        let arbiter = authority.issue_server(&arbiter, &names, &key, now).unwrap();
        assert!(client_verifies(&authority, &arbiter, now));
        assert_eq!(hosts(&arbiter).unwrap(), [ARBITER_HOST], "and no server's");
    }

    #[test]
    fn only_administrator_certificates_are_renewed_for_the_same_key() {
        let (authority, cluster) = authority();
        let key = PrivateKey::generate().unwrap();
        let issue = |by: &Authority, role| {
            let then = SystemTime::now() - LEAF_VALIDITY * 2;
            by.issue_client(&Identity { cluster, role }, &key, then)
                .unwrap()
        };
        let anna = Role::Administrator {
            name: "anna".into(),
        };
        let now = SystemTime::now();
        let ended = issue(&authority, anna.clone());
        assert!(!client_verifies(&authority, &ended, now));
        let renewed = authority
            .renew_administrator(&ended, authority.certificate_der(), now)
            .unwrap();
        assert!(client_verifies(&authority, &renewed, now));
        assert_eq!(key_sha256(&renewed).unwrap(), key_sha256(&ended).unwrap());
        assert_eq!(
            Identity::of_certificate(&renewed).unwrap(),
            Identity::of_certificate(&ended).unwrap()
        );
        let manager = issue(&authority, Role::Manager { snid: 7 });
        let other = Authority::create("test", cluster, now - LEAF_VALIDITY * 3).unwrap();
        for wrong in [manager, issue(&other, anna)] {
            let refused = authority.renew_administrator(&wrong, authority.certificate_der(), now);
            assert!(matches!(refused, Err(PkiError::Identity(_))), "{refused:?}");
        }
    }

    #[test]
    fn authority_and_keys_survive_storage() {
        let (authority, cluster) = authority();
        let key = PrivateKey::from_pem(authority.key().to_pem().as_bytes()).unwrap();
        let pem = certificate_pem(authority.certificate_der());
        let stored = Authority::load(certificate_from_pem(pem.as_bytes()).unwrap(), key).unwrap();
        let identity = Identity {
            cluster,
            role: Role::Manager { snid: 1 },
        };
        let key = PrivateKey::generate().unwrap();
        let certificate = stored
            .issue_client(&identity, &key, SystemTime::now())
            .unwrap();
        assert!(client_verifies(&authority, &certificate, SystemTime::now()));
        assert_eq!(
            format!("{authority:?}"),
            "Authority(..)",
            "no key bytes are shown"
        );
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_are_an_identity_or_an_error(bytes: Vec<u8>, at: usize, flip: u8) {
            let _ = Identity::of_certificate(&bytes);
            let (authority, cluster) = authority();
            let identity = Identity { cluster, role: Role::Manager { snid: 7 } };
            let key = PrivateKey::generate().unwrap();
            let mut der = authority.issue_client(&identity, &key, SystemTime::now()).unwrap();
            let at = at % der.len();
            der[at] ^= flip;
            let _ = Identity::of_certificate(&der);
            let _ = authority.issue_client_by_request(&identity, "x", &bytes, SystemTime::now(), DAY);
        }
    }
}
