//! Why a server or an arbiter cannot start, or stops unexpectedly.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use dsi_pki::PkiError;
use dsi_storage::files::FileError;
use dsi_transport::tls::CredentialError;

use super::{ExportSettingError, StoreError};

/// Why a server could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A file in the server's directory is missing or invalid.
    #[error("server directory: {0}{advice}", advice = advice(.0))]
    File(#[from] FileError),
    /// A certificate or key is damaged.
    #[error("{}: {source}", path.display())]
    Credential {
        /// The file that holds the certificate or key.
        path: PathBuf,
        /// The error from reading the certificate or key.
        source: PkiError,
    },
    /// The server's certificate, key and CA do not fit together.
    #[error("server certificate: {0}")]
    Tls(#[from] CredentialError),
    /// The server has no issuing CA under the cluster's root, so it could issue no certificate.
    #[error(
        "this server has no issuing CA under the cluster's root; run `ssd issuer request`, then `dsictl ca sign` on \
         the machine with the root key, then `ssd issuer install`"
    )]
    NoIssuer,
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An address cannot be listened on.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address that could not be bound.
        address: SocketAddr,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The audit file cannot be opened.
    #[error("cannot open the audit file: {0}")]
    Audit(io::Error),
    /// A file that an exporter's settings name is unusable.
    #[error("export \"{name}\": {source}")]
    Export {
        /// The exporter's name.
        name: String,
        /// The exporter's setting that names the unusable file, and what is wrong.
        source: ExportSettingError,
    },
}

/// Why a server has stopped unexpectedly.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The gRPC transport has failed.
    #[error(transparent)]
    Transport(#[from] tonic::transport::Error),
    /// The store has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

fn advice(error: &FileError) -> &'static str {
    if error.is_not_found() {
        "; create it with `dsictl cluster init`"
    } else {
        ""
    }
}
