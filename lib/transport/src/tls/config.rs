//! The rustls configurations of servers and clients, and the keep-alive settings that both use.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dsi_pki::OwnCredentials;
use rustls::client::Resumption;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::time_provider::TimeProvider;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::UnixTime;

use super::credentials::{ClientCredentials, CredentialError, provider, roots};
use super::root_selection::{CertificateResolver, RootHintingVerifier};

/// How often a keep-alive ping is sent on an idle connection.
pub(super) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// How long to wait for the reply to a keep-alive ping before the connection is closed.
pub(super) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Protocol that both ends must agree on (RFC 7301).
const ALPN: &[u8] = b"h2";

/// The clock against which certificates' validity is checked.
struct Time<F>(F);

impl<F> std::fmt::Debug for Time<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Time(..)")
    }
}

impl<F: Fn() -> SystemTime + Send + Sync> TimeProvider for Time<F> {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(
            dsi_time::since_epoch((self.0)()),
        ))
    }
}

/// A server's TLS configuration, which checks client certificates against the clock `now`. Replace it in the channel given to
/// [`accept`](super::accept) to change credentials at run time. `own` lists the server's certificates, the preferred one first.
pub fn server_config(
    ca_der: &[u8],
    own: &[OwnCredentials],
    now: impl Fn() -> SystemTime + Send + Sync + 'static,
) -> Result<Arc<ServerConfig>, CredentialError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(ca_der)?, provider())
        .allow_unauthenticated()
        .build()
        .map_err(CredentialError::Verifier)?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(CredentialError::Own)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(CertificateResolver::new(own)?);
    config.alpn_protocols = vec![ALPN.to_vec()];
    // Disable session resumption, which would reuse an old verdict on a certificate. Every connection is verified again.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.time_provider = Arc::new(Time(now));
    Ok(Arc::new(config))
}

/// A client's TLS configuration.
pub fn client_config(
    credentials: &ClientCredentials,
) -> Result<Arc<ClientConfig>, CredentialError> {
    caller_config(&credentials.ca_der, credentials.own.as_slice())
}

/// The TLS configuration of a client that may have certificates under several roots, the preferred one first.
pub fn caller_config(
    ca_der: &[u8],
    own: &[OwnCredentials],
) -> Result<Arc<ClientConfig>, CredentialError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(CredentialError::Own)?
        .dangerous()
        .with_custom_certificate_verifier(RootHintingVerifier::new(roots(ca_der)?)?)
        .with_client_cert_resolver(CertificateResolver::new(own)?);
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}
