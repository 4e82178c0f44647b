//! Issues certificates to this node's programs from its secondary CA. The CA is requested on first use, and again from half of its
//! lifetime. Its key never leaves the node.

use std::fs::{File, TryLockError};
use std::time::{Duration, SystemTime};

use dsi_api::v1::RenewRequest;
use dsi_node::files::PersistError;
use dsi_pki::{Authority, Lifetime, PrivateKey, RootId};
use dsi_transport::address::ServerAddress;
use dsi_transport::tls::{ClientCredentials, OwnCredentials};

use crate::membership::identity::renewal::{RenewalError, connect};
use crate::store::directory::Directory;

/// Generates a key, and issues a certificate for it that names this node and a ScID.
///
/// # Errors
/// The node has no valid secondary CA, and no server issues one.
pub async fn certify(
    directory: &Directory,
    servers: &[ServerAddress],
    scid: u32,
    (now, valid_for): (SystemTime, Duration),
) -> Result<OwnCredentials, RenewalError> {
    let (node, credentials) = (directory.identity()?.node, directory.credentials()?);
    let name = dsi_pki::program_name(node.cluster, node.snid, scid);
    let issue = |ca: &Authority| {
        let key = PrivateKey::generate()?;
        let certificate_der = ca.issue_program(&name, &key, now, valid_for)?;
        dsi_pki::verify(&certificate_der, &credentials.ca_der, now)?;
        Ok::<_, RenewalError>(OwnCredentials {
            certificate_der,
            key,
        })
    };
    // A stored CA that cannot be read or used is replaced.
    let issue_from_stored = || {
        let kept = directory.secondary().ok();
        (kept.as_ref().and_then(|ca| issue(ca).ok()), kept)
    };
    let (mut made, mut kept) = issue_from_stored();
    let mut _lock = None;
    if made.is_none() {
        // A node gets only a few CAs. Of programs that start together, one requests a CA and the others use it.
        _lock = lock_directory(directory).await;
        (made, kept) = issue_from_stored();
    }
    let is_fresh = kept.is_some_and(|ca| is_fresh(&ca, &credentials, now));
    let issue_from_new = async {
        let ca = ask(servers, &credentials).await?;
        // Issue before storing, so that an unusable CA never replaces a usable one.
        let made = issue(&ca)?;
        directory.save_secondary(&ca).map_err(PersistError::from)?;
        Ok(made)
    };
    match made {
        Some(made) if is_fresh => Ok(made),
        made => match (issue_from_new.await, made) {
            (Ok(made), _) => Ok(made),
            (Err(error), Some(made)) => {
                tracing::warn!(%error, "cannot renew this node's CA; using the current one until it expires");
                Ok(made)
            }
            (Err(error), None) => Err(error),
        },
    }
}

/// Waits for an exclusive lock on the node's directory, which lasts until the file is closed. On a file system without locks, it
/// returns without one.
async fn lock_directory(directory: &Directory) -> Option<File> {
    let file = File::open(directory.path()).ok()?;
    while let Err(TryLockError::WouldBlock) = file.try_lock() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Some(file)
}

/// Whether the CA is not yet due for renewal, and has the same root as the manager's certificate.
fn is_fresh(ca: &Authority, manager: &ClientCredentials, now: SystemTime) -> bool {
    let root = manager
        .own
        .as_ref()
        .and_then(|own| RootId::of(&own.certificate_der).ok());
    let due = |life: Lifetime| dsi_time::from_seconds(life.renewal);
    RootId::of(ca.certificate_der()).ok() == root
        && Lifetime::of_certificate(ca.certificate_der()).is_ok_and(|life| now < due(life))
}

async fn ask(
    servers: &[ServerAddress],
    credentials: &ClientCredentials,
) -> Result<Authority, RenewalError> {
    let key = PrivateKey::generate()?;
    let csr_der = key.signing_request("secondary")?;
    let mut client = connect(servers, credentials).await?;
    let answer = client.certify_secondary(RenewRequest { csr_der }).await?;
    Ok(Authority::load(answer.into_inner().certificate_der, key)?)
}
