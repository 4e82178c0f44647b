//! Trusted boot (docs/integrations/trusted-boot.md): what `smd boot` does for the initramfs, and how the manager continues from there.

mod follower;
pub mod record;

use std::path::Path;

use dsi_bundle::boot::{BootPolicy, BootPolicyError};
use dsi_netlink::{Mode, Netlink, NetlinkError};
use dsi_node::files::PersistError;
use rustix::io::Errno;
use uuid::Uuid;

pub(crate) use self::follower::Follower;
pub use self::follower::TrustedBoot;
use crate::store::directory::Directory;

/// The boot policy's directory, on the node and in its initramfs.
pub const DIRECTORY: &str = "/etc/dsi/boot";

/// Why the boot policy is unusable.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    /// The directory is incomplete or inconsistent.
    #[error("invalid boot policy: {0}")]
    Policy(#[from] BootPolicyError),
    /// The node's own directory is unreadable.
    #[error(transparent)]
    Node(#[from] PersistError),
    /// The node belongs to another cluster.
    #[error("the boot policy is for cluster {found}, but this node belongs to {own}")]
    ForeignCluster {
        /// The boot policy's cluster.
        found: Uuid,
        /// The node's cluster.
        own: Uuid,
    },
    /// The node's trust anchor differs from the boot policy's.
    #[error("the boot policy's anchor is not this node's")]
    ForeignAnchor,
    /// The module refuses the boot policy.
    #[error(transparent)]
    Kernel(#[from] NetlinkError),
}

/// Checks that the module would accept the boot policy, and that the policy's cluster and anchor are this node's.
///
/// # Errors
/// The first inconsistency. A node that has not joined yet accepts any cluster.
pub fn check(directory: &Path, node: &Directory) -> Result<(), BootError> {
    let policy = BootPolicy::read(directory)?;
    if !policy.verify()?.enforcing() {
        tracing::warn!("the boot policy is permissive, so this node is unprotected while it boots");
    }
    if !node.has_joined() {
        return Ok(());
    }
    let identity = node.identity()?;
    let (found, own) = (policy.cluster, identity.node.cluster);
    if found != own {
        return Err(BootError::ForeignCluster { found, own });
    }
    if policy.anchor_der != identity.anchor_der {
        return Err(BootError::ForeignAnchor);
    }
    if let Ok(Some(stored)) = node.signers()
        && stored.changes.len() > policy.changes.len()
    {
        tracing::warn!(
            "the signers have changed since the boot policy was signed, so a booting kernel trusts revoked ones; \
             run `dsictl boot policy` again"
        );
    }
    Ok(())
}

/// Gives the module the anchor, the cluster, the signer changes and the boot policy, and returns its mode. The module
/// verifies them, so it knows the cluster and its signers even if it refuses the policy.
///
/// # Errors
/// A file is unreadable, or the module refuses.
pub fn install(directory: &Path) -> Result<Mode, BootError> {
    let policy = BootPolicy::read(directory)?;
    let mut module = Netlink::open()?;
    module.config_set(
        None,
        Some(policy.cluster.as_bytes()),
        Some(&policy.anchor_der),
    )?;
    for change in &policy.changes {
        module.signers_set(&change.set, &change.signature)?;
    }
    module.policy_install(&policy.image, &policy.signature)?;
    Ok(module.status()?.mode)
}

/// The message for a program that the module refused the management ScID because of its signature.
pub fn unsigned_program(error: &NetlinkError) -> Option<String> {
    let errno = Errno::from_raw_os_error(error.errno()?);
    [Errno::KEYREJECTED, Errno::NOKEY].contains(&errno).then(|| {
        format!(
            "this smd is not signed, or was changed, so it cannot manage the node ({error}). To recover, reinstall the \
             signed package dsi, or reboot if the signing key has changed"
        )
    })
}

/// Logs an error to the kernel log, which reaches the console of a node that nobody can log in to.
pub fn log_to_console(message: &str) {
    let log = std::fs::OpenOptions::new().write(true).open("/dev/kmsg");
    // A failure is ignored, because the caller logs the message too.
    let _ = log.and_then(|mut log| {
        std::io::Write::write_all(&mut log, format!("<3>dsi: {message}\n").as_bytes())
    });
}
