//! Certificate selection while a cluster has two roots.
//!
//! Each side names the roots that it trusts (RFC 8446, 4.2.4) and is presented a certificate under one of them. A peer
//! that was offline when the next root was added is therefore not locked out. This module makes no trust decisions.

use std::sync::Arc;

use dsi_pki::{OwnCredentials, RootId};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, WebPkiServerVerifier};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::credentials::{CredentialError, provider};

/// The certificates for one key, the preferred one first.
#[derive(Debug)]
pub(super) struct CertificateResolver(Vec<(RootId, Arc<CertifiedKey>)>);

impl CertificateResolver {
    pub(super) fn new(all: &[OwnCredentials]) -> Result<Arc<Self>, CredentialError> {
        let certified = |own: &OwnCredentials| {
            let chain = dsi_pki::split(&own.certificate_der)?;
            let key = CertifiedKey::from_der(chain, own.key.to_rustls(), &provider());
            let key = Arc::new(key.map_err(CredentialError::Own)?);
            Ok((RootId::of(&own.certificate_der)?, key))
        };
        let all: Result<_, CredentialError> = all.iter().map(certified).collect();
        Ok(Arc::new(Self(all?)))
    }

    /// The preferred certificate under a root that the peer names. A peer that names none of the roots is not a DSI program,
    /// and gets the last certificate, which it got before the new root was added.
    fn under(&self, named: &[impl AsRef<[u8]>]) -> Option<Arc<CertifiedKey>> {
        let is_named = |root| {
            named
                .iter()
                .any(|name| RootId::named(name.as_ref()) == root)
        };
        let best = self.0.iter().find(|(root, _)| is_named(*root));
        best.or(self.0.last()).map(|(_, key)| key.clone())
    }
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.under(hello.certificate_authorities().unwrap_or_default())
    }
}

impl ResolvesClientCert for CertificateResolver {
    fn resolve(&self, named: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.under(named)
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}

/// Wraps rustls' server certificate verifier, which by itself does not send the names of its trusted roots.
#[derive(Debug)]
pub(super) struct RootHintingVerifier(Arc<WebPkiServerVerifier>, Vec<DistinguishedName>);

impl RootHintingVerifier {
    pub(super) fn new(roots: Arc<RootCertStore>) -> Result<Arc<Self>, CredentialError> {
        let names = roots.subjects();
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider()).build();
        Ok(Arc::new(Self(
            verifier.map_err(CredentialError::Verifier)?,
            names,
        )))
    }
}

impl ServerCertVerifier for RootHintingVerifier {
    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        Some(&self.1)
    }

    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.verify_server_cert(own, between, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, own, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, own, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
