//! The inputs and outputs of the state machine.

use std::net::IpAddr;
use std::sync::Arc;

use dsi_api::v1::{self, ToManager};
use dsi_bundle::policy::VerifiedPolicy;

use crate::kernel::operations::{Operation, Outcome};
use crate::observe::audit::Collected;
use crate::peers::StoredPeers;
use crate::store::Stored;
use crate::store::pending::StateFile;
use crate::store::rollback::StoredRollback;
use crate::zones::scan::Scanned;

/// An input of the state machine.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "events are never queued")]
pub(crate) enum Event {
    /// The manager starts.
    Started(Stored),
    /// A kernel operation has finished.
    Kernel(Outcome),
    /// The kernel's notices with their processes, and its flow records.
    Collected(Collected),
    /// This many events were lost between the kernel and the state machine.
    NoticesLost(u64),
    /// The connection to a server is established.
    Connected,
    /// The connection was lost, or could not be established.
    Disconnected(String),
    /// The server has sent a message.
    Received(ToManager),
    /// The result of fetching the policy of this version from the relay.
    Fetched(u64, Result<v1::PolicyBundle, String>),
    /// Another manager has passed on revocations that a server has signed. The list has the pods that this node knows,
    /// each with its node.
    Revoked(v1::Revocations, Vec<(IpAddr, u16)>),
    /// A restored server has replaced those that this node knew.
    ServersMoved,
    /// The result of writing a state file.
    Stored(StateFile, Result<(), String>),
    /// The result of storing the rollback policy.
    TrialStored(Result<(), String>),
    /// The processes were scanned.
    Scanned(Scanned),
    /// This node has gained an address, or lost one that a connection was using.
    AddressesChanged {
        /// Whether the node has lost an address that a connection was using.
        broke_connection: bool,
    },
    /// The errors of the services beside the state machine have changed.
    ServiceErrors(Vec<String>),
    /// The time that `Machine::next_tick` returned has come.
    Tick,
}

/// An output of the state machine, which the driver executes.
#[derive(Debug)]
pub(crate) enum Action {
    /// Run a kernel operation, and report its outcome.
    Operate(Operation),
    /// Subscribe to the kernel's events again, and reopen the sockets for other managers.
    Listen,
    /// Connect to a server, and send this `Hello` first.
    Connect(v1::Hello),
    /// Fetch the policy of this version from the relay, and cancel any earlier fetch.
    Fetch(u64),
    /// Close the connection to the server.
    Disconnect,
    /// Store this policy as the last good one.
    StorePolicy(Arc<VerifiedPolicy>),
    /// Store this rollback policy, and report when it is on disk.
    StoreTrial(StoredRollback),
    /// Delete the stored rollback policy.
    ForgetTrial,
    /// Store all changes of the policy signer set.
    StoreSigners(v1::SignerChanges),
    /// Store the node map and the keys.
    StorePeers(StoredPeers),
    /// Signal readiness: the first attempt to load the stored state into the kernel has ended, successfully or not.
    Ready,
}
