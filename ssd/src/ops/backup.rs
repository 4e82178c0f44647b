//! Backup and restore. A backup is one file with everything needed to restart the cluster after all servers are lost.
//! It is made while the servers run, and contains the CA's key and the nodes' keys.
//!
//! A restored server is a new server and the only one. It gives out no id that the lost servers may have given out
//! since the backup.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use dsi_api::peers::BackupHead;
use dsi_api::v1::BackUpPart;
use dsi_bootstrap::directory::{begin, is_taken, template};
use dsi_bootstrap::server_name;
use dsi_pki::{Authority, Identity, PkiError, PrivateKey, Role};
use dsi_storage::files::{self, FileError};
use dsi_storage::secrets;
use dsi_transport::address::ServerAddress;
use dsi_transport::servers;
use dsi_transport::tls::{ClientCredentials, ConnectError, CredentialError};
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tokio::sync::mpsc;
use tonic::Status;
use zeroize::Zeroizing;

use crate::clock::Clock;
use crate::config;
use crate::error::StoreError;
use crate::identity::credentials;
use crate::state::servers::Server;
use crate::store::{GroupStore, ImageError, Received, Store};

/// The magic bytes at the start of a backup file.
const MAGIC: &[u8; 8] = b"DSIbak02";
/// Those of a backup of release 1.1.0 or earlier, which has no checksum. They differ from [`MAGIC`] in several bytes,
/// so that damage does not turn the check off.
const UNCHECKED_MAGIC: &[u8; 8] = b"DSIbckup";

/// The length of the SHA-256 checksum at the end of a backup.
const CHECKSUM: u64 = 32;
/// How many bytes are read at once to check it.
const BLOCK: usize = 64 << 10;

/// The maximum length of a backup's header, in bytes.
const MAX_HEAD: u32 = 64 << 10;

/// How many parts of a backup are buffered for the client.
const PARTS: usize = 4;

/// Why a server could not be restored from a backup.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The directory already contains a server's data.
    #[error("{} already contains server data; choose another directory", .0.display())]
    Exists(PathBuf),
    /// The backup cannot be read.
    #[error("backup {}: {source}", path.display())]
    Read {
        /// The backup file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// Other users can access the backup file.
    #[error("backup {}: contains the CA key but is readable by other users; run `chmod 600` on it, and check who may \
         have read it", .0.display())]
    NotPrivate(PathBuf),
    /// The file is not a backup.
    #[error("backup {}: not a DSI backup file", .0.display())]
    Magic(PathBuf),
    /// The file does not match its checksum.
    #[error("backup {}: the file is damaged or incomplete; use another copy, or an earlier backup", .0.display())]
    Damaged(PathBuf),
    /// The state in the backup is invalid.
    #[error("backup {}: {source}", path.display())]
    State {
        /// The backup file.
        path: PathBuf,
        /// What is wrong with the state.
        source: ImageError,
    },
    /// The CA in the backup is damaged.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The backup's root certificates cannot be used for TLS.
    #[error(transparent)]
    Credentials(#[from] CredentialError),
    /// A server of the cluster is still reachable.
    #[error(
        "the cluster is still reachable at {}, with newer data than any backup; if a majority of the voters is lost, \
         run `ssd recover` there; to abandon that data, stop each of those servers permanently and remove its \
         directory (`--force` skips this check)",
        .0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    Lives(Vec<ServerAddress>),
    /// The restored server's directory cannot be written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The store cannot be created.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Streams a backup in parts. The backup is complete only if the stream ends without an error.
pub(crate) fn make(
    authority: &Authority,
    store: &dyn Store,
    clock: &Clock,
) -> mpsc::Receiver<Result<BackUpPart, Status>> {
    let head = BackupHead {
        ca_der: authority.certificate_der().to_vec(),
        ca_key_pem: authority.key().to_pem().as_bytes().to_vec(),
        made_unix_ms: clock.unix_ms(),
    };
    let length = u32::try_from(head.encoded_len()).unwrap_or(u32::MAX);
    let bytes = [&MAGIC[..], &length.to_le_bytes(), &head.encode_to_vec()].concat();
    let (parts, made) = mpsc::channel(PARTS);
    let mut state = store.copy();
    tokio::spawn(async move {
        let mut checksum = Sha256::new();
        let mut next = Some(Ok(bytes));
        while let Some(part) = next {
            let part = part.inspect(|bytes| checksum.update(bytes));
            let part = part.map(|bytes| BackUpPart { bytes });
            let part = part.map_err(|error: StoreError| Status::internal(error.to_string()));
            let has_failed = part.is_err();
            if parts.send(part).await.is_err() || has_failed {
                return;
            }
            next = state.recv().await;
        }
        let bytes = checksum.finalize().to_vec();
        // The client may have gone.
        let _ = parts.send(Ok(BackUpPart { bytes })).await;
    });
    made
}

/// Restores a backup into `directory`, for a server at `address` that becomes the cluster's only one. `force` skips the
/// check that none of the former servers is reachable.
///
/// # Errors
/// See [`RestoreError`]. A call that fails or is interrupted can be repeated.
pub async fn restore(
    directory: &Path,
    backup: &Path,
    address: &ServerAddress,
    force: bool,
) -> Result<Server, RestoreError> {
    let store = directory.join(config::STORE);
    if is_taken(directory) {
        return Err(RestoreError::Exists(directory.to_owned()));
    }
    let (head, state) = read(backup)?;
    let key = PrivateKey::from_pem(&Zeroizing::new(head.ca_key_pem))?;
    let authority = Authority::load(head.ca_der, key)?;
    let members = state.state().servers().members();
    let roots = match state.state().roots() {
        [] => authority.certificate_der(),
        roots => roots,
    };
    if !force {
        let known: Vec<_> = state.state().servers().addresses().cloned().collect();
        let anonymous = ClientCredentials {
            ca_der: roots.to_vec(),
            own: None,
        };
        match servers::connect(&known, &anonymous).await {
            Ok(leader) => return Err(RestoreError::Lives(leader.servers)),
            Err(ConnectError::Leaderless { waiting, .. }) => {
                return Err(RestoreError::Lives(waiting));
            }
            Err(ConnectError::Unreachable(_)) => {}
            Err(ConnectError::TooOld) => return Err(RestoreError::Lives(known)),
            Err(ConnectError::Credentials(error)) => return Err(error.into()),
        }
    }
    let mut serving = members.values().filter(|server| !server.arbiter);
    let there = serving.find(|server| server.address == *address);
    let server = Server {
        name: there.map_or_else(|| server_name(address), |server| server.name.clone()),
        address: address.clone(),
        arbiter: false,
    };
    let identity = Identity {
        cluster: state.state().cluster().uuid,
        role: Role::Server {
            name: server.name.clone(),
        },
    };
    let own = PrivateKey::generate()?;
    let hosts = [address.host().to_owned()];
    let certificate = authority.issue_server(&identity, &hosts, &own, Clock::system().now())?;

    begin(directory)?;
    let path = |name: &str| directory.join(name);
    secrets::write(&path(config::CA_KEY), authority.key().to_pem().as_bytes())?;
    let ca = dsi_pki::certificate_pem(authority.certificate_der());
    files::write_public(&path(config::CA), ca.as_bytes())?;
    credentials::write_chain(directory, config::ROOTS, roots)?;
    secrets::write(&path(config::SERVER_KEY), own.to_pem().as_bytes())?;
    let certificate = dsi_pki::certificate_pem(&certificate);
    files::write_public(&path(config::SERVER), certificate.as_bytes())?;
    if !path(config::CONFIG).exists() {
        let text = template(address.port());
        files::write_public(&path(config::CONFIG), text.as_bytes())?;
    }
    GroupStore::create_restored(&store, &state, &server)?;
    Ok(server)
}

fn read(path: &Path) -> Result<(BackupHead, Received), RestoreError> {
    let failed = |source| RestoreError::Read {
        path: path.to_owned(),
        source,
    };
    let mut file = File::open(path).map_err(failed)?;
    let mode = file.metadata().map_err(failed)?.permissions().mode();
    if mode & 0o077 != 0 {
        return Err(RestoreError::NotPrivate(path.to_owned()));
    }
    let mut start = [0; 12];
    match file.read_exact(&mut start) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            return Err(RestoreError::Damaged(path.to_owned()));
        }
        result => result.map_err(failed)?,
    }
    let [magic @ .., a, b, c, d] = start;
    let ends = match &magic {
        MAGIC => {
            let checked = checked_length(&file).map_err(failed)?;
            checked.ok_or_else(|| RestoreError::Damaged(path.to_owned()))?
        }
        UNCHECKED_MAGIC => u64::MAX,
        _ => return Err(RestoreError::Magic(path.to_owned())),
    };
    let length = u32::from_le_bytes([a, b, c, d]);
    if length > MAX_HEAD {
        return Err(RestoreError::Magic(path.to_owned()));
    }
    let mut head = Zeroizing::new(Vec::new());
    (&mut file)
        .take(length.into())
        .read_to_end(&mut head)
        .map_err(failed)?;
    let head = BackupHead::decode(head.as_slice());
    let head = head.map_err(|_| RestoreError::Magic(path.to_owned()))?;
    let begins = file.stream_position().map_err(failed)?;
    let state = Received::read(file, begins..ends).map_err(|source| RestoreError::State {
        path: path.to_owned(),
        source,
    })?;
    Ok((head, state))
}

/// The length of a backup without its checksum, if it matches that. The file's position stays as it is.
fn checked_length(file: &File) -> io::Result<Option<u64>> {
    let Some(length) = file.metadata()?.len().checked_sub(CHECKSUM) else {
        return Ok(None);
    };
    let mut checksum = Sha256::new();
    let mut buffer = Zeroizing::new(vec![0; BLOCK]);
    for offset in (0..length).step_by(BLOCK) {
        let block = &mut buffer[..(length - offset).min(BLOCK as u64) as usize];
        file.read_exact_at(block, offset)?;
        checksum.update(block);
    }
    let mut stored = [0; CHECKSUM as usize];
    file.read_exact_at(&mut stored, length)?;
    Ok((checksum.finalize()[..] == stored).then_some(length))
}
