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
    /// A file of its directory is missing or wrong.
    #[error("server directory: {0}{cure}", cure = cure(.0))]
    File(#[from] FileError),
    /// A certificate or key is damaged.
    #[error("{}: {source}", path.display())]
    Credential {
        /// Which file.
        path: PathBuf,
        /// What is wrong with it.
        source: PkiError,
    },
    /// Certificate, key and CA do not fit together.
    #[error("server certificate: {0}")]
    Tls(#[from] CredentialError),
    /// It could certify nobody.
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
        /// The address.
        address: SocketAddr,
        /// Why.
        source: io::Error,
    },
    /// The audit's file cannot be opened.
    #[error("cannot open the audit file: {0}")]
    Audit(io::Error),
    /// A file that an exporter's settings name is unusable.
    #[error("export \"{name}\": {source}")]
    Export {
        /// The exporter.
        name: String,
        /// The setting, and what is wrong.
        source: ExportSettingError,
    },
}

/// Why a server has stopped without being told to.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// Its transport has failed.
    #[error(transparent)]
    Transport(#[from] tonic::transport::Error),
    /// Its store has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

fn cure(error: &FileError) -> &'static str {
    if error.is_not_found() {
        "; create it with `dsictl cluster init`"
    } else {
        ""
    }
}
