//! The inputs and outputs of the state machine.

use std::sync::Arc;

use dsi_api::v1::{self, ToManager};
use dsi_bundle::policy::VerifiedPolicy;
use dsi_netlink::Notice;

use crate::audit::Collected;
use crate::kernel::operations::{Operation, Outcome};
use crate::peers::StoredPeers;
use crate::scan::Scanned;
use crate::store::pending::StateFile;
use crate::store::rollback::StoredRollback;

/// What was on the disk when the manager started.
#[derive(Debug, Default)]
pub struct Stored {
    /// All changes of the signers.
    pub signers: v1::SignerChanges,
    /// The last good policy.
    pub policy: Option<v1::PolicyBundle>,
    /// The other nodes and the keys.
    pub peers: StoredPeers,
    /// Audit events that no server was known to have.
    pub audit: v1::AuditBatch,
    /// The way back from a policy that had to be confirmed.
    pub trial: Option<StoredRollback>,
}

/// An input of the state machine.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "events are never queued")]
pub enum Event {
    /// The manager starts.
    Started(Stored),
    /// The operation on the kernel is done.
    Kernel(Outcome),
    /// The kernel told something.
    Notice(Notice),
    /// The kernel's notices with their processes, and its flow records.
    Collected(Collected),
    /// The kernel's events were lost on the way here.
    NoticesLost(u64),
    /// A server answers.
    Connected,
    /// The connection is gone, or did not come about.
    Disconnected(String),
    /// A server says something.
    Received(ToManager),
    /// What the relay has given as the policy of this version.
    Fetched(u64, Result<v1::PolicyBundle, String>),
    /// Another manager has passed on what a server has signed.
    Revoked(v1::Revocations),
    /// Something is on the disk, or could not be stored.
    Stored(StateFile, Result<(), String>),
    /// The way back is on the disk, or could not be stored.
    TrialStored(Result<(), String>),
    /// The processes were scanned.
    Scanned(Scanned),
    /// This node has gained an address, or lost one that a connection was using.
    AddressesChanged {
        /// Whether it has lost one that a connection was using.
        broke_connection: bool,
    },
    /// The errors of the services beside the state machine have changed.
    ServiceErrors(Vec<String>),
    /// It is the time that was asked for.
    Tick,
}

/// An output of the state machine, which the driver executes.
#[derive(Debug)]
pub enum Action {
    /// Do something to the kernel, and tell how it went.
    Operate(Operation),
    /// Listen to the kernel's events anew, and to other managers.
    Listen,
    /// Connect to a server and begin with this.
    Connect(v1::Hello),
    /// Fetch the policy of this version from the relay, and no other any more.
    Fetch(u64),
    /// Let the connection go.
    Disconnect,
    /// Keep this policy as the last good one.
    StorePolicy(Arc<VerifiedPolicy>),
    /// Keep this way back, and tell when it is on the disk.
    StoreTrial(StoredRollback),
    /// Forget the way back.
    ForgetTrial,
    /// Keep all changes of the signers.
    StoreSigners(v1::SignerChanges),
    /// Keep this as what is known of the other nodes.
    StorePeers(StoredPeers),
    /// The kernel was brought to what the disk says, or could not be: the service is ready.
    Ready,
}
