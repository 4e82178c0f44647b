//! TCP and TLS connections to the receivers of exported records. Their certificates are independent of the cluster's.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dsi_signin::web::SYSTEM_CAS;
use dsi_storage::files;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use zeroize::Zeroizing;

use super::error::ExportError;
use super::tls::Verifier;
use crate::config::MAX_FILE;
use crate::config::export::{Endpoint, TlsFiles};
use crate::error::ExportSettingError;

/// The largest file of certificates, in bytes.
const MAX_BUNDLE: u64 = 4 << 20;

/// How long one of a host's addresses may take to answer before the next is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a TLS handshake may take. A syslog receiver without TLS never answers.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) enum Connection<S = TcpStream> {
    Plain(S),
    Tls(Box<TlsStream<S>>),
}

/// An endpoint whose TLS files are loaded.
pub(super) struct Connector {
    host: String,
    port: u16,
    tls: Option<(TlsConnector, ServerName<'static>)>,
}

impl Connector {
    pub(super) fn load(endpoint: &Endpoint) -> Result<Self, ExportSettingError> {
        let tls = match &endpoint.tls {
            Some(tls) => Some((
                Arc::new(client_config(tls)?).into(),
                tls.server_name.clone(),
            )),
            None => None,
        };
        Ok(Self {
            host: endpoint.host.clone(),
            port: endpoint.port,
            tls,
        })
    }

    pub(super) async fn connect(&self) -> Result<Connection, ExportError> {
        self.secure(self.connect_directly().await?).await
    }

    pub(super) async fn connect_directly(&self) -> Result<TcpStream, ExportError> {
        let tcp = self.connect_tcp().await.map_err(ExportError::Connect)?;
        tcp.set_nodelay(true)?;
        Ok(tcp)
    }

    /// Adds TLS to a connection, if the endpoint has it.
    pub(super) async fn secure<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> Result<Connection<S>, ExportError> {
        let Some((connector, name)) = &self.tls else {
            return Ok(Connection::Plain(stream));
        };
        let tls = tokio::time::timeout(HANDSHAKE_TIMEOUT, connector.connect(name.clone(), stream));
        let tls = tls.await.unwrap_or_else(|late| Err(late.into()));
        Ok(Connection::Tls(tls.map_err(ExportError::Handshake)?.into()))
    }

    async fn connect_tcp(&self) -> std::io::Result<TcpStream> {
        let mut result = Err(std::io::ErrorKind::HostUnreachable.into());
        for address in tokio::net::lookup_host((self.host.as_str(), self.port)).await? {
            let attempt = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address));
            result = attempt.await.unwrap_or_else(|late| Err(late.into()));
            if result.is_ok() {
                break;
            }
        }
        result
    }
}

pub(super) fn provider() -> Arc<CryptoProvider> {
    #[expect(
        deprecated,
        reason = "DSI uses ring, which has no post-quantum algorithms"
    )]
    let provider = rustls::crypto::ring::default_provider();
    provider.into()
}

/// Trusts the certificates in the file `ca`, or else the system's CAs.
pub(super) fn verifier(ca: Option<&Path>) -> Result<Verifier, ExportSettingError> {
    let path = ca.unwrap_or_else(|| first_existing(SYSTEM_CAS.map(Path::new)));
    let all = certificates("ca", path)?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(all.iter().cloned());
    let by_ca = WebPkiServerVerifier::builder_with_provider(roots.into(), provider()).build();
    Ok(Verifier {
        by_ca: by_ca.map_err(|_| invalid("ca", path, "no usable CA certificate"))?,
        pinned: if ca.is_some() { all } else { Vec::new() },
    })
}

/// The first of two files that exists. If neither does, the first, for the error message.
fn first_existing(paths: [&Path; 2]) -> &Path {
    paths.into_iter().find(|it| it.exists()).unwrap_or(paths[0])
}

fn client_config(tls: &TlsFiles) -> Result<ClientConfig, ExportSettingError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier(tls.ca.as_deref())?));
    let mut config = match &tls.identity {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            let chain = certificates("certificate", certificate)?;
            let pem = read_secret("key", key)?;
            let der = PrivateKeyDer::from_pem_slice(&pem)
                .map_err(|_| invalid("key", key, "no unencrypted private key in PEM format"))?;
            builder.with_client_auth_cert(chain, der).map_err(|error| {
                let problem = format!("cannot be used with `certificate`: {error}");
                invalid("key", key, &problem)
            })?
        }
    };
    // OpenSSL servers that require client certificates often abort resumed handshakes.
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn certificates(
    setting: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, ExportSettingError> {
    let pem =
        files::read(path, MAX_BUNDLE).map_err(|error| ExportSettingError::new(setting, error))?;
    match CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>() {
        Ok(all) if !all.is_empty() => Ok(all),
        _ => Err(invalid(setting, path, "no certificate in PEM format")),
    }
}

/// Reads a file that only its owner may read.
pub(super) fn read_secret(
    setting: &'static str,
    path: &Path,
) -> Result<Zeroizing<Vec<u8>>, ExportSettingError> {
    let secret = files::read_private(path, MAX_FILE).map(Zeroizing::new);
    secret.map_err(|error| ExportSettingError::new(setting, error))
}

pub(super) fn invalid(setting: &'static str, path: &Path, problem: &str) -> ExportSettingError {
    ExportSettingError::new(setting, format_args!("{}: {problem}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn red_hats_bundle_is_used_only_without_debians() {
        let directory = tempfile::tempdir().unwrap();
        let [debian, red_hat] = ["debian", "red-hat"].map(|it| directory.path().join(it));
        assert_eq!(first_existing([&debian, &red_hat]), debian);
        for created in [&red_hat, &debian] {
            std::fs::write(created, "").unwrap();
            assert_eq!(first_existing([&debian, &red_hat]), created);
        }
    }
}
