//! A client's credentials, and their conversion to rustls types.

use std::sync::Arc;

use dsi_pki::{OwnCredentials, PkiError};
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;

/// Why credentials cannot be used for TLS.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    /// The CA's certificate is not a valid trust anchor.
    #[error("the cluster CA's certificate cannot be used: {0}")]
    Authority(rustls::Error),
    /// Client certificates cannot be verified with the CA's certificate.
    #[error("cannot verify clients with the cluster CA's certificate: {0}")]
    Verifier(rustls::server::VerifierBuilderError),
    /// The local certificate and private key are unusable or do not match.
    #[error("the local certificate and private key cannot be used: {0}")]
    Own(rustls::Error),
    /// A certificate cannot be parsed.
    #[error(transparent)]
    Certificate(#[from] PkiError),
}

/// What a client needs to connect: the roots that it trusts and, once enrolled, its own certificate.
#[derive(Clone, Debug)]
pub struct ClientCredentials {
    /// The cluster's root certificate, followed by the next root if there is one, DER.
    pub ca_der: Vec<u8>,
    /// The client's own certificate and key; `None` while joining.
    pub own: Option<OwnCredentials>,
}

#[expect(
    deprecated,
    reason = "DSI uses ring, which has no post-quantum algorithms"
)]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

pub(super) fn roots(ca_der: &[u8]) -> Result<Arc<RootCertStore>, CredentialError> {
    let mut roots = RootCertStore::empty();
    for root in dsi_pki::split(ca_der)? {
        roots.add(root).map_err(CredentialError::Authority)?;
    }
    Ok(Arc::new(roots))
}
