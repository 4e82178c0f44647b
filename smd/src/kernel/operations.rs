//! Kernel operations. Each combines several of the module's commands and has one outcome.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use dsi_api::v1::{Contacts, SignerChange, from_manager};
use dsi_bundle::policy::VerifiedPolicy;
use dsi_bundle::signers::Signers;
use dsi_daemon::watchdog::Progress;
use dsi_engine::image::{FORMAT, Image};
use dsi_netlink::{NetlinkError, Status};
use dsi_node::files::Identity;

use super::access::{Kernel, KernelAccess, check_release};
use super::node_map::LoadedMap;
use crate::network::hosts::Hosts;
use crate::peers::{Peers, Taken};
use crate::preflight;
use crate::runtime::service_link::ServerLink;

/// An operation that the kernel thread runs on the module.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    /// Connects to the module and loads this node's state: configuration, signers, peers and the last good policy.
    BringUp {
        /// The policy signers.
        signers: Arc<Signers>,
        /// The other nodes, if any are known.
        peers: Option<Arc<Peers>>,
        /// The last good policy, if there is one.
        policy: Option<Arc<VerifiedPolicy>>,
    },
    /// Loads the node map and the keys.
    SetPeers(Arc<Peers>),
    /// Loads the changes of the policy signers.
    SetSigners(Arc<Signers>),
    /// Installs a policy.
    Install(Arc<VerifiedPolicy>),
    /// Reads the module's status.
    Poll,
}

/// The result of an operation.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The result of [`Operation::BringUp`].
    BroughtUp(Result<BroughtUp, OperationError>),
    /// The result of [`Operation::SetPeers`].
    PeersSet(Arc<Peers>, Result<(), OperationError>),
    /// The result of [`Operation::SetSigners`].
    SignersSet(Result<Status, OperationError>),
    /// The result of [`Operation::Install`].
    Installed(Arc<VerifiedPolicy>, Result<Status, OperationError>),
    /// The result of [`Operation::Poll`].
    Polled(Result<Status, OperationError>),
}

/// The module's state after [`Operation::BringUp`].
#[derive(Clone, Debug)]
pub(crate) struct BroughtUp {
    /// The module's status after the setup.
    pub(crate) status: Status,
    /// The node map version and key epochs that were loaded; `None` if no peers were loaded.
    pub(crate) taken: Option<Taken>,
    /// Whether this process got the management ScID only now, so that older sockets do not have it.
    pub(crate) relabelled: bool,
    /// Why the module refused the node's configuration or the policy signers.
    pub(crate) configuration_fault: Option<String>,
    /// Why the module refused the node map or the keys.
    pub(crate) peers_fault: Option<String>,
    /// Why the module refused the last good policy.
    pub(crate) policy_fault: Option<String>,
}

/// Why an operation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OperationError {
    /// The module is no longer reachable, and has to be set up again.
    pub(crate) gone: bool,
    /// The error message for the log and the servers.
    pub(crate) message: String,
}

impl From<NetlinkError> for OperationError {
    fn from(error: NetlinkError) -> Self {
        let gone = matches!(
            error,
            NetlinkError::ModuleNotLoaded
                | NetlinkError::Socket { .. }
                | NetlinkError::NoAnswer { .. }
        );
        Self {
            gone,
            message: error.to_string(),
        }
    }
}

/// Runs operations on the module, and holds the connection to it.
pub(crate) struct Executor {
    access: Arc<dyn KernelAccess>,
    kernel: Option<Box<dyn Kernel>>,
    identity: Identity,
    image_format: Arc<AtomicU32>,
    map: LoadedMap,
    /// Where the skipped entries of the node map are reported.
    server: ServerLink,
    /// Reported after each operation, and within a long one. The event loop polls the module every few seconds, so the
    /// reports stop if either the loop or this thread hangs.
    progress: Progress,
    /// The addresses of host names, which are kept in step with the module and its policy.
    hosts: Option<Hosts>,
    /// Whether the module must guard the cloud's metadata service, which holds this node's identity.
    is_cloud_member: bool,
}

impl Executor {
    /// An executor that is not yet connected to the module.
    pub(crate) fn new(
        access: Arc<dyn KernelAccess>,
        identity: Identity,
        server: ServerLink,
        progress: Progress,
        hosts: Option<Hosts>,
        is_cloud_member: bool,
    ) -> Self {
        Self {
            access,
            kernel: None,
            identity,
            image_format: Arc::new(FORMAT.into()),
            map: LoadedMap::default(),
            server,
            progress,
            hosts,
            is_cloud_member,
        }
    }

    /// The newest policy image version that both this manager and the current module can read.
    pub(crate) fn image_format(&self) -> Arc<AtomicU32> {
        self.image_format.clone()
    }

    /// The outcome of an operation that panicked. The module is then set up again.
    pub(crate) fn died(&mut self, operation: Operation) -> Outcome {
        self.kernel = None;
        let fault = OperationError {
            gone: true,
            message: "the manager's access control service crashed".to_owned(),
        };
        match operation {
            Operation::BringUp { .. } => Outcome::BroughtUp(Err(fault)),
            Operation::SetPeers(peers) => Outcome::PeersSet(peers, Err(fault)),
            Operation::SetSigners(_) => Outcome::SignersSet(Err(fault)),
            Operation::Install(policy) => Outcome::Installed(policy, Err(fault)),
            Operation::Poll => Outcome::Polled(Err(fault)),
        }
    }

    /// Runs an operation. Blocks.
    pub(crate) fn run(&mut self, operation: Operation) -> Outcome {
        let outcome = match operation {
            Operation::BringUp {
                signers,
                peers,
                policy,
            } => Outcome::BroughtUp(self.bring_up(&signers, peers.as_ref(), policy.as_deref())),
            Operation::SetPeers(peers) => {
                let own = self.identity.node.snid;
                let mut map = std::mem::take(&mut self.map);
                let result = self.with(|kernel| map.load(kernel, own, &peers));
                self.map = map;
                Outcome::PeersSet(peers, result)
            }
            Operation::SetSigners(signers) => Outcome::SignersSet(self.with(|kernel| {
                let known = kernel.status()?.signers_version;
                change_signers(kernel, signers.after(known))?;
                kernel.status()
            })),
            Operation::Install(policy) => {
                let result = match self.missing_feature(&policy) {
                    Some(message) => Err(OperationError {
                        gone: false,
                        message,
                    }),
                    None => self.install(&policy),
                };
                Outcome::Installed(policy, result)
            }
            Operation::Poll => {
                // A replacement of the module can change it.
                if let Ok(format) = self.with(|kernel| kernel.image_format()) {
                    self.image_format
                        .store(format.min(FORMAT), Ordering::Relaxed);
                }
                Outcome::Polled(self.with(|kernel| kernel.status()))
            }
        };
        self.server.set_error(self.map.problems());
        // Ask the server for the label keys that only the module has. The module does not request keys that it
        // already has, so it would never get those of the next epoch.
        let snids = self.map.forgotten_contacts();
        if !snids.is_empty() {
            self.server
                .send(from_manager::Body::Contacts(Contacts { snids }));
        }
        self.progress.report();
        if outcome.is_gone() {
            self.kernel = None;
        }
        outcome
    }

    fn install(&mut self, policy: &VerifiedPolicy) -> Result<Status, OperationError> {
        let (hosts, bundle) = (self.hosts.clone(), policy.bundle());
        self.with(|kernel| {
            let mut install = || kernel.install_policy(&bundle.image, &bundle.signature);
            match hosts {
                Some(hosts) => hosts.across(&policy.image().policy(), install)?,
                None => install()?,
            };
            kernel.status()
        })
    }

    /// What this machine lacks to enforce a policy, with the fix.
    fn missing_feature(&self, policy: &VerifiedPolicy) -> Option<String> {
        let check = || preflight::check_policy(Path::new("/"), &policy.bundle().image);
        Some(self.access.is_local().then(check)?.err()?.to_string())
    }

    fn with<T>(
        &mut self,
        act: impl FnOnce(&mut dyn Kernel) -> Result<T, NetlinkError>,
    ) -> Result<T, OperationError> {
        let kernel = self
            .kernel
            .as_deref_mut()
            .ok_or(NetlinkError::ModuleNotLoaded)?;
        Ok(act(kernel)?)
    }

    fn bring_up(
        &mut self,
        signers: &Signers,
        peers: Option<&Arc<Peers>>,
        policy: Option<&VerifiedPolicy>,
    ) -> Result<BroughtUp, OperationError> {
        // If this machine lacks a feature that the stored policy needs, that is reported and the policy is still
        // installed: without a policy, the node would deny everything.
        let mut policy_fault = policy.and_then(|policy| self.missing_feature(policy));
        let kernel = self.kernel.insert(self.access.open()?);
        let Status {
            instance,
            signers_version: known,
            ..
        } = kernel.status()?;
        // Under a module that is too old, the manager still needs its ScID to report that to a server.
        let relabelled = kernel.claim_management()?;
        check_release(kernel.as_mut())?;
        let format = kernel.image_format()?.min(FORMAT);
        self.image_format.store(format, Ordering::Relaxed);
        let node = &self.identity.node;
        let configured = kernel.configure(
            node.snid,
            node.cluster.as_bytes(),
            &self.identity.anchor_der,
        );
        let guarded = if self.is_cloud_member {
            kernel.guard_metadata()
        } else {
            Ok(())
        };
        // Replay in the original order: the policy must precede later signer changes, which may revoke its signer.
        let then = policy.map_or(signers.version(), VerifiedPolicy::signers_version);
        let changes = signers.after(known);
        let (before, since) = changes.split_at(
            usize::try_from(then.saturating_sub(known)).map_or(0, |count| count.min(changes.len())),
        );
        let signers_set = change_signers(kernel.as_mut(), before);
        self.map = LoadedMap::new(self.progress.clone());
        let peers_set = peers.map(|peers| self.map.load(kernel.as_mut(), node.snid, peers));
        let taken = match (&peers_set, peers) {
            (Some(Ok(())), Some(peers)) => Some(peers.taken()),
            _ => None,
        };
        if let Some(hosts) = &self.hosts {
            hosts.attach(
                policy
                    .map(VerifiedPolicy::image)
                    .as_ref()
                    .map(Image::policy)
                    .as_ref(),
            );
        }
        let mut status = kernel.status()?;
        if let Some(policy) = policy
            && policy.version() > status.policy_version
        {
            let bundle = policy.bundle();
            match kernel.install_policy(&bundle.image, &bundle.signature) {
                Ok(_) => status = kernel.status()?,
                Err(error) => policy_fault = Some(error.to_string()),
            }
        }
        let signers_set = signers_set.and_then(|()| change_signers(kernel.as_mut(), since));
        if !since.is_empty() {
            status = kernel.status()?;
        }
        if status.instance != instance {
            return Err(OperationError {
                gone: true,
                message: "the kernel module was reloaded while it was being configured".to_owned(),
            });
        }
        Ok(BroughtUp {
            status,
            taken,
            relabelled,
            configuration_fault: configured
                .and(signers_set)
                .and(guarded)
                .err()
                .map(|error| error.to_string()),
            peers_fault: peers_set
                .and_then(Result::err)
                .map(|error| error.to_string()),
            policy_fault,
        })
    }
}

impl Outcome {
    fn is_gone(&self) -> bool {
        match self {
            Self::BroughtUp(result) => result.is_err(),
            Self::PeersSet(_, result) => result.as_ref().is_err_and(|fault| fault.gone),
            Self::Installed(_, result) | Self::SignersSet(result) | Self::Polled(result) => {
                result.as_ref().is_err_and(|fault| fault.gone)
            }
        }
    }
}

/// Loads signer changes into the module, in order.
fn change_signers(kernel: &mut dyn Kernel, changes: &[SignerChange]) -> Result<(), NetlinkError> {
    changes
        .iter()
        .try_for_each(|change| kernel.change_signers(&change.set, &change.signature))
}
