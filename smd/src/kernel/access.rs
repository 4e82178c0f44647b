//! The commands that the manager sends to dsm.ko, as traits and over netlink. Tests substitute a fake kernel here.

use std::net::IpAddr;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use dsi_api::v1::PathLapse;
use dsi_daemon::label::MANAGEMENT;
use dsi_netlink::{
    AuditSubscription, Netlink, NetlinkError, NodeEntry, Notice, Phase, Status, TxKey,
};
use dsi_node::inspection::Inspect;
use ipnet::IpNet;

use crate::zones::scan::{ProcFs, Processes};

/// An open connection to the module. Calls block.
pub trait Kernel: Send {
    /// Reads the module's state and counters.
    fn status(&mut self) -> Result<Status, NetlinkError>;
    /// The newest policy image version that the module reads.
    fn image_format(&mut self) -> Result<u32, NetlinkError>;
    /// Gives this process the management ScID. Returns whether it had a different ScID before.
    fn claim_management(&mut self) -> Result<bool, NetlinkError>;
    /// Sets the node's SnID, its cluster, and the trust anchor for policies.
    fn configure(
        &mut self,
        snid: u32,
        cluster: &[u8; 16],
        anchor: &[u8],
    ) -> Result<(), NetlinkError>;
    /// Sets the node's lifecycle phase.
    fn set_phase(&mut self, phase: Phase) -> Result<(), NetlinkError>;
    /// Lets a zone reach a cloud's metadata service only by a rule that names it.
    fn guard_metadata(&mut self) -> Result<(), NetlinkError>;
    /// Gives the module the next set of policy signers, signed by the signers that it currently trusts.
    fn change_signers(&mut self, set: &[u8], signature: &[u8]) -> Result<(), NetlinkError>;
    /// Installs a policy, and returns the version that is then active.
    fn install_policy(&mut self, image: &[u8], signature: &[u8]) -> Result<u64, NetlinkError>;
    /// Lists the module's node map.
    fn nodes(&mut self) -> Result<Vec<NodeEntry>, NetlinkError>;
    /// Adds or changes a node.
    fn set_node(
        &mut self,
        snid: u32,
        addresses: Option<&[IpAddr]>,
        key: Option<TxKey<'_>>,
    ) -> Result<(), NetlinkError>;
    /// Replaces a node's networks and unlisted addresses.
    fn set_networks(
        &mut self,
        snid: u32,
        networks: &[IpNet],
        unlisted: &[IpAddr],
    ) -> Result<(), NetlinkError>;
    /// Replaces the addresses and networks of quarantined and removed nodes.
    fn set_blocked(&mut self, networks: &[IpNet]) -> Result<(), NetlinkError>;
    /// Replaces the zones in quarantine, each with a node or with 0 for all nodes.
    fn set_quarantine(&mut self, zones: &[(u32, u32)]) -> Result<(), NetlinkError>;
    /// Sets the option number of labels, and whether only verified nodes get labels while no policy is enforced.
    fn set_transport(&mut self, label_option: u8, probing: bool) -> Result<(), NetlinkError>;
    /// Sets whether the module holds packets to a node without a key, and requests that key.
    fn set_fetching(&mut self, fetching: bool) -> Result<(), NetlinkError>;
    /// The zone of the client of an accepted AF_UNIX connection.
    fn peer_scid(&mut self, connection: BorrowedFd<'_>) -> Result<u32, NetlinkError>;
    /// Lets the following changes of the node map share one sweep of the sockets.
    fn begin_batch(&mut self) -> Result<(), NetlinkError>;
    /// Runs that sweep, if a node has lost an address.
    fn end_batch(&mut self) -> Result<(), NetlinkError>;
    /// Removes a node from the node map.
    fn delete_node(&mut self, snid: u32) -> Result<(), NetlinkError>;
    /// Sets this node's receive secret of an epoch.
    fn set_key(
        &mut self,
        epoch: u32,
        secret: Option<&[u8; 16]>,
        active: bool,
    ) -> Result<(), NetlinkError>;
}

/// The newest policy image version that the module of the previous release reads.
const OLDEST_IMAGE_FORMAT: u32 = 11;

/// Refuses a module that is older than the previous release.
pub(crate) fn check_release(kernel: &mut dyn Kernel) -> Result<(), NetlinkError> {
    if kernel.image_format()? >= OLDEST_IMAGE_FORMAT {
        return Ok(());
    }
    let version = kernel.status()?.module_version;
    Err(NetlinkError::OldModule { version })
}

/// A membership in the module's audit group. Calls block for at most the time given.
pub trait Events: Send {
    /// The next notice; none if there was none in time.
    fn receive(&mut self, timeout: Duration) -> Result<Option<Notice>, NetlinkError>;
}

/// Opens connections to the module, which may be loaded and unloaded at any time.
pub trait KernelAccess: Send + Sync + 'static {
    /// Connects to the module.
    fn open(&self) -> Result<Box<dyn Kernel>, NetlinkError>;
    /// Subscribes to the module's audit events.
    fn subscribe(&self) -> Result<Box<dyn Events>, NetlinkError>;
    /// Gives access to the processes that the module confines; `None` if there are none to scan.
    fn processes(&self) -> Result<Option<Box<dyn Processes>>, NetlinkError> {
        Ok(None)
    }
    /// The listed paths that the module cannot follow to their files.
    fn lapses(&self) -> Result<Vec<PathLapse>, NetlinkError> {
        Ok(Vec::new())
    }
    /// Connects to the module for the inspection service.
    fn inspect(&self) -> Result<Box<dyn Inspect>, NetlinkError>;
    /// Whether the module is in the kernel that this process runs on, so that this machine's interfaces are the node's.
    fn is_local(&self) -> bool {
        false
    }
}

/// The module of the running kernel.
#[derive(Clone, Copy, Debug)]
pub struct RunningKernel;

impl KernelAccess for RunningKernel {
    fn open(&self) -> Result<Box<dyn Kernel>, NetlinkError> {
        Ok(Box::new(Netlink::open()?))
    }

    fn subscribe(&self) -> Result<Box<dyn Events>, NetlinkError> {
        Ok(Box::new(Netlink::subscribe_audit()?))
    }

    fn processes(&self) -> Result<Option<Box<dyn Processes>>, NetlinkError> {
        Ok(Some(Box::new(ProcFs(Netlink::open()?))))
    }

    fn lapses(&self) -> Result<Vec<PathLapse>, NetlinkError> {
        Ok(Netlink::open()?.lapses()?.iter().map(Into::into).collect())
    }

    fn inspect(&self) -> Result<Box<dyn Inspect>, NetlinkError> {
        Ok(Box::new(Netlink::open()?))
    }

    fn is_local(&self) -> bool {
        true
    }
}

impl Kernel for Netlink {
    fn status(&mut self) -> Result<Status, NetlinkError> {
        Netlink::status(self)
    }

    fn image_format(&mut self) -> Result<u32, NetlinkError> {
        Netlink::image_format(self)
    }

    fn claim_management(&mut self) -> Result<bool, NetlinkError> {
        let other = self.task_get(None)?.scid != MANAGEMENT;
        if other {
            self.task_set(None, MANAGEMENT)?;
        }
        Ok(other)
    }

    fn configure(
        &mut self,
        snid: u32,
        cluster: &[u8; 16],
        anchor: &[u8],
    ) -> Result<(), NetlinkError> {
        // The anchor can be set only once. A module that already has one checks that it is the same.
        self.config_set(Some(snid), Some(cluster), Some(anchor))
    }

    fn set_phase(&mut self, phase: Phase) -> Result<(), NetlinkError> {
        self.phase_set(phase)
    }

    fn guard_metadata(&mut self) -> Result<(), NetlinkError> {
        Netlink::guard_metadata(self)
    }

    fn change_signers(&mut self, set: &[u8], signature: &[u8]) -> Result<(), NetlinkError> {
        self.signers_set(set, signature)
    }

    fn install_policy(&mut self, image: &[u8], signature: &[u8]) -> Result<u64, NetlinkError> {
        self.policy_install(image, signature)
    }

    fn nodes(&mut self) -> Result<Vec<NodeEntry>, NetlinkError> {
        self.node_list()
    }

    fn set_node(
        &mut self,
        snid: u32,
        addresses: Option<&[IpAddr]>,
        key: Option<TxKey<'_>>,
    ) -> Result<(), NetlinkError> {
        self.node_set(snid, addresses, key)
    }

    fn set_networks(
        &mut self,
        snid: u32,
        networks: &[IpNet],
        unlisted: &[IpAddr],
    ) -> Result<(), NetlinkError> {
        self.networks_set(snid, networks, unlisted)
    }

    fn set_blocked(&mut self, networks: &[IpNet]) -> Result<(), NetlinkError> {
        self.blocked_set(networks)
    }

    fn set_quarantine(&mut self, zones: &[(u32, u32)]) -> Result<(), NetlinkError> {
        self.quarantine_set(zones)
    }

    fn set_transport(&mut self, label_option: u8, probing: bool) -> Result<(), NetlinkError> {
        self.transport_set(label_option, probing)
    }

    fn set_fetching(&mut self, fetching: bool) -> Result<(), NetlinkError> {
        self.fetching_set(fetching)
    }

    fn peer_scid(&mut self, connection: BorrowedFd<'_>) -> Result<u32, NetlinkError> {
        Netlink::peer_scid(self, connection)
    }

    fn begin_batch(&mut self) -> Result<(), NetlinkError> {
        self.batch_begin()
    }

    fn end_batch(&mut self) -> Result<(), NetlinkError> {
        self.batch_end()
    }

    fn delete_node(&mut self, snid: u32) -> Result<(), NetlinkError> {
        self.node_del(snid)
    }

    fn set_key(
        &mut self,
        epoch: u32,
        secret: Option<&[u8; 16]>,
        active: bool,
    ) -> Result<(), NetlinkError> {
        self.key_set(epoch, secret, active)
    }
}

impl Events for AuditSubscription {
    fn receive(&mut self, timeout: Duration) -> Result<Option<Notice>, NetlinkError> {
        AuditSubscription::receive(self, timeout)
    }
}
