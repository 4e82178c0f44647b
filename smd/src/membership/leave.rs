//! `smd leave`: returns a node to an ordinary machine (docs/operate/leaving.md).
//!
//! Nothing changes until the release is verified. Each later step removes what it finds, so the command can be repeated
//! after an interruption.

mod files;
mod manager;
mod module;
mod reset;

use std::path::{Path, PathBuf};
use std::{fmt, io};

use dsi_bundle::release::{ReleaseFileError, SignedRelease};
use dsi_bundle::signers::Signers;
use dsi_netlink::NetlinkError;
use dsi_node::config::RUNTIME;
use dsi_node::files::PersistError;
use serde::Serialize;

pub use self::manager::ManagerLock;
use self::module::Module;
pub use self::reset::reset;
use crate::membership::boot;
use crate::network::{mesh, perimeter};
use crate::store::directory::Directory;
use crate::system::distribution::Family;

/// Exists on a machine that is a server.
const SERVER: &str = "/var/lib/dsi/server/server.pem";

/// Why a node has not left.
#[derive(Debug, thiserror::Error)]
pub enum LeaveError {
    /// The caller is not root, or is confined.
    #[error("only root can make a node leave, and not from a zone or a container")]
    NotRoot,
    /// This path has a server's or an administrator's keys, which must not be in an image.
    #[error(
        "{0} exists, so every copy would have a server's or an administrator's keys; prepare the image on another machine"
    )]
    Secrets(&'static str),
    /// This ordering cycle keeps the network from starting before ordinary services.
    #[error(
        "the join must run between the network and all ordinary services, but one of those starts before the network; \
         give it DefaultDependencies=no, or disable it:\n{0}"
    )]
    LateNetwork(String),
    /// A node is reset only on request.
    #[error(
        "this machine is a node. With --force, it loses its identity and its stored policy; then remove its name with `dsictl \
         node remove`, unless it is a copy"
    )]
    Member,
    /// No release was given.
    #[error(
        "leaving needs --release FILE. A signer writes it with `dsictl node remove NAME --release FILE`. If the node is \
         already removed: `dsictl node release --snid {snid} --out FILE`, and if no server is left, add `--offline \
         --policy-version {policy_version}`"
    )]
    NoRelease {
        /// The node's SnID.
        snid: u32,
        /// The version of its policy.
        policy_version: u64,
    },
    /// The release cannot be read.
    #[error(transparent)]
    File(#[from] ReleaseFileError),
    /// The release is not valid on this node.
    #[error("the release was refused, and the node has not left: {0}")]
    Refused(String),
    /// The module does not answer.
    #[error(transparent)]
    Module(#[from] NetlinkError),
    /// The node's files are damaged.
    #[error(transparent)]
    Directory(#[from] PersistError),
    /// A step after the verification has failed.
    #[error("cannot {action}: {source}; fix that, and run the same command again")]
    Step {
        /// What was to be done.
        action: String,
        /// Why it failed.
        source: io::Error,
    },
}

impl LeaveError {
    fn step(action: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let action = action.into();
        |source| Self::Step { action, source }
    }
}

/// What `smd leave` has done, and what is left.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// Whether it has unloaded the module.
    pub unloaded: bool,
    /// The node's directory, if it has deleted its files.
    pub deleted: Option<PathBuf>,
    /// The units that the boot guard had blocked.
    pub unblocked: Vec<String>,
    /// Whether the initramfs would load the module and the boot policy again.
    pub trusted_boot: bool,
    /// Whether the machine is also a server.
    pub server: bool,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.unloaded {
            writeln!(f, "unloaded the module")?;
        }
        if let Some(directory) = &self.deleted {
            let directory = directory.display();
            writeln!(f, "deleted the keys and the policy in {directory}")?;
        }
        writeln!(f, "no manager, tunnel or perimeter is left")?;
        if !self.unblocked.is_empty() {
            let units = self.unblocked.join(" ");
            writeln!(
                f,
                "unblocked {units}; to start them, run: systemctl start sockets.target multi-user.target"
            )?;
        }
        if self.server {
            writeln!(
                f,
                "note: this machine is still a server, with the cluster's keys in /var/lib/dsi/server; see `dsictl server remove`"
            )?;
        }
        if self.trusted_boot {
            writeln!(
                f,
                "WARNING: trusted boot is still on, so the next boot would enforce the boot policy, with no manager to \
                 replace it. Before you reboot, run: rm -r {} && {}",
                boot::DIRECTORY,
                Family::local().rebuild_initramfs()
            )?;
        }
        write!(f, "this machine is not a node any more")
    }
}

/// Verifies the release, and removes the module, the manager, and all that they have set up.
///
/// # Errors
/// See [`LeaveError`].
pub async fn leave(directory: &Directory, release: Option<&Path>) -> Result<Report, LeaveError> {
    if !rustix::process::geteuid().is_root() {
        return Err(LeaveError::NotRoot);
    }
    let release = release.map(SignedRelease::read).transpose()?;
    match Module::of_a_node()? {
        Some(module) => module.release(release.as_ref())?,
        None if directory.has_joined() => verify_stored(directory, release.as_ref())?,
        // An earlier run was interrupted, or the machine is no node.
        None => {}
    }
    // The module goes first: containers could not start between the two steps, and the policy may confine `systemctl`
    // and `nft`.
    let unloaded = module::unload()?;
    // Otherwise systemd would start the manager again together with any other service.
    files::mark_leaving(directory.path())?;
    manager::stop(directory.path())?;
    // A manager that was restarted before that has loaded the module again.
    module::unload()?;
    let removed = mesh::remove_tunnel(Path::new(RUNTIME)).await;
    removed.map_err(LeaveError::step("remove the tunnel"))?;
    let removed = perimeter::remove(Path::new(RUNTIME)).await;
    removed.map_err(LeaveError::step("remove the perimeter"))?;
    let is_deleted = files::delete_node(directory.path())?;
    files::delete_runtime(Path::new(RUNTIME))?;
    Ok(Report {
        unloaded,
        deleted: is_deleted.then(|| directory.path().to_owned()),
        unblocked: manager::unblock_units()?,
        trusted_boot: Path::new(boot::DIRECTORY).is_dir(),
        server: Path::new(SERVER).exists(),
    })
}

/// Verifies a release against the node's files, where no module can. This prevents mistakes only: nothing is enforced.
fn verify_stored(directory: &Directory, signed: Option<&SignedRelease>) -> Result<(), LeaveError> {
    let identity = directory.identity()?;
    let (snid, cluster) = (identity.node.snid, identity.node.cluster);
    // A damaged policy or signer change must not keep a node from leaving.
    let policy = directory.policy().ok().flatten();
    let policy_version = policy.map_or(0, |policy| policy.version);
    let stored = directory
        .signers()
        .ok()
        .flatten()
        .unwrap_or_default()
        .changes;
    let signed = signed.ok_or(LeaveError::NoRelease {
        snid,
        policy_version,
    })?;
    let checked = signed
        .release
        .check(cluster.as_bytes(), snid, policy_version);
    checked.map_err(|error| LeaveError::Refused(error.to_string()))?;
    let newer = signed.changes.iter().skip(stored.len()).cloned();
    let changes = stored.into_iter().chain(newer).collect();
    let signers = Signers::follow(identity.anchor_der, cluster, changes)
        .map_err(|error| LeaveError::Refused(error.to_string()))?;
    match (signed.signed_by(&signers).len(), signers.needed()) {
        (count, needed) if count < needed => Err(LeaveError::Refused(format!(
            "only {count} of {needed} required signatures: have more signers sign it"
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
