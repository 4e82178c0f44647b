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

/// A silent connection is asked for a sign of life so often.
pub(super) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// It is given up when no sign came for so long.
pub(super) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Protocol that both ends must agree on (RFC 7301).
const ALPN: &[u8] = b"h2";

/// The time by which certificates are judged.
struct Time<F>(F);

impl<F> std::fmt::Debug for Time<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Time(..)")
    }
}

impl<F: Fn() -> SystemTime + Send + Sync> TimeProvider for Time<F> {
    fn current_time(&self) -> Option<UnixTime> {
        let since = (self.0)().duration_since(SystemTime::UNIX_EPOCH);
        since.ok().map(UnixTime::since_unix_epoch)
    }
}

/// The TLS side of a server, which judges callers' certificates by the time that `now` tells. Replace it in the channel given
/// to [`accept`](super::accept) to change credentials at run time. Of its own certificates the best comes first.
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
    // A resumed session would carry yesterday's verdict on a certificate; every connection is verified anew.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.time_provider = Arc::new(Time(now));
    Ok(Arc::new(config))
}

/// The TLS side of a caller.
pub fn client_config(
    credentials: &ClientCredentials,
) -> Result<Arc<ClientConfig>, CredentialError> {
    caller_config(&credentials.ca_der, credentials.own.as_slice())
}

/// The same of one who may have certificates under several roots, the best first.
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
