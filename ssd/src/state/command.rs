//! The commands of the state machine, and their outcomes.
//!
//! Commands are stored in the Raft log as JSON: the names of variants and fields are part of the
//! [format](super::format).

use std::collections::BTreeMap;
use std::net::IpAddr;

use dsi_api::v1::SignerChange;
use dsi_engine::Phase;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::administrators::AdministratorsCommand;
use super::approval::Newcomer;
use super::audit_levels::Level;
use super::certificates::Certificate;
use super::demands::Demands;
use super::identities::IdentityCommand;
use super::journal::{Act, shortened};
use super::network::{NetworkCommand, Refusal};
use super::nodes::phase;
use super::quarantine::Quarantine;
use super::roles::Role;
use super::servers::{ServerId, ServersCommand};
use super::{NodeSecret, PolicyRecord, SnId, Trial};

/// A request to change the state. The proposing server has already checked what it can check alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Lets a node of this name join once.
    CreateToken {
        /// Name that the node will bear.
        name: String,
        /// Its id; none lets the state choose.
        snid: Option<SnId>,
        /// SHA-256 of the secret.
        hash: [u8; 32],
        /// When it expires.
        expires_unix_ms: i64,
        /// The administrator.
        created_by: String,
        /// For a member that has no good certificate any more.
        #[serde(default)]
        again: bool,
        /// Whether an administrator has to approve the node when it has come.
        #[serde(default)]
        approval: bool,
        /// What else is asked of the node.
        #[serde(default)]
        demands: Demands,
        /// Now.
        now_unix_ms: i64,
    },
    /// A node has come with a token that takes an approval.
    Come {
        /// Name that it claims.
        name: String,
        /// SHA-256 of the secret that it presents.
        hash: [u8; 32],
        /// The node.
        newcomer: Newcomer,
    },
    /// Approves a node that has come.
    ApproveNode {
        /// Its name.
        name: String,
        /// The beginning of the hash of its key, hexadecimal.
        key: String,
    },
    /// Spends a token.
    Join {
        /// Name that the node claims.
        name: String,
        /// SHA-256 of the secret that it presents.
        hash: [u8; 32],
        /// The id that its certificate was made for.
        snid: SnId,
        /// Its addresses.
        addresses: Vec<IpAddr>,
        /// Its receive secret for the current key epoch.
        secret: NodeSecret,
        /// The same for the next one, should a change of keys be under way.
        next_secret: NodeSecret,
        /// The certificate that it gets.
        #[serde(default)]
        certificate: Option<Certificate>,
        /// Now.
        now_unix_ms: i64,
    },
    /// A node's manager comes by a certificate.
    UseCertificate {
        /// The node.
        snid: SnId,
        /// The certificate.
        certificate: Certificate,
    },
    /// Gives the holder of a token that is not spent yet another id.
    SetTokenSnId {
        /// Name that the token is for.
        name: String,
        /// The new id.
        snid: SnId,
    },
    /// Expels a node.
    RemoveNode {
        /// Its name.
        name: String,
    },
    /// Holds a node off, or takes it back.
    SetQuarantine {
        /// Its name.
        name: String,
        /// Why; none takes it back.
        quarantine: Option<Quarantine>,
    },
    /// Says in which phase of their lives nodes are.
    SetPhase {
        /// The phase.
        #[serde(with = "phase")]
        phase: Phase,
        /// Names of the nodes; none for all.
        names: Vec<String>,
    },
    /// Begins to change all label keys.
    RotateKeys {
        /// A new receive secret for each node.
        secrets: BTreeMap<SnId, NodeSecret>,
        /// Waits for no node: a change that is under way is ended, and who has not come through the last one is cut
        /// off until it has come through this one.
        force: bool,
    },
    /// A node's kernel has keys.
    KeysTaken {
        /// The node.
        snid: SnId,
        /// The newest epoch that it verifies.
        verifies: u32,
        /// The oldest epoch that it sends with.
        sends: u32,
    },
    /// [`Self::KeysTaken`] for many nodes, each with `verifies` and `sends`.
    KeysTakenBy(BTreeMap<SnId, (u32, u32)>),
    /// The next keys are sent with from now on.
    ActivateKeys {
        /// Their epoch.
        epoch: u32,
    },
    /// Takes a verified policy as the newest.
    AddPolicy {
        /// What is known about it.
        record: PolicyRecord,
        /// The cluster in its header.
        cluster: Uuid,
        /// If it has to be confirmed: its way back, and when the time is out.
        trial: Option<Box<Trial>>,
        /// The version that it confirms.
        confirms: Option<u64>,
    },
    /// This one, whose policies come as deltas. A release that would lose these does not know the name, and refuses it.
    WithDeltas(Box<Command>),
    /// Has others sign the policies.
    ChangeSigners {
        /// The new signers, signed by those in force.
        change: SignerChange,
        /// The policy in force, whose image was read to see that it stays believed.
        in_force: u64,
        /// SHA-256 of that image; none without a policy.
        image_sha256: Option<[u8; 32]>,
    },
    /// Changes whose certificates are believed.
    SetRoots {
        /// [`State::roots`](crate::state::State::roots) when it was wished.
        former: Vec<u8>,
        /// The same from now on.
        roots: Vec<u8>,
    },
    /// Changes who is a server.
    Servers(ServersCommand),
    /// Changes who is an administrator.
    Administrators(AdministratorsCommand),
    /// Takes a policy back that waits for its confirmation.
    TakePolicyBack {
        /// Its version.
        version: u64,
        /// The administrator; none if the time was out.
        by: Option<String>,
        /// More for the comment of the way back.
        comment: String,
        /// Now.
        now_unix_ms: i64,
    },
    /// Carries a command out and says so in the journal, or does neither.
    Act {
        /// Who does it, and what it is to him.
        act: Act,
        /// The role that he needs; none if he is no administrator, and was let in by something else.
        #[serde(default)]
        takes: Option<Role>,
        /// The command.
        command: Box<Command>,
    },
    /// Changes nothing: for acts of which only the journal has to know.
    Nothing,
    /// Says in the journal what somebody was refused.
    Refused {
        /// What he was about to do.
        act: Act,
        /// Why he may not.
        why: String,
    },
    /// Changes the network settings, or nodes' addresses and tunnel keys.
    Network(NetworkCommand),
    /// Sets or removes an audit level.
    SetAuditLevel {
        /// The node's name; none: all nodes.
        node: Option<String>,
        /// The zone; none: all zones.
        scid: Option<u32>,
        /// None removes the setting.
        level: Option<Level>,
    },
    /// Changes the zones' identities.
    Identity(IdentityCommand),
    /// Sets how many policy versions are kept, and drops the older ones.
    SetRetention {
        /// None keeps all.
        keep: Option<u32>,
    },
    /// Carries out a command, and releases the SnIDs of the unused tokens that it drops or renumbers.
    ReleasingSnIds(Box<Command>),
    /// Carries out a command, unless its request has a [receipt](super::receipts).
    Once {
        /// The id that the client gave the request.
        id: Uuid,
        /// Distinguishes a repetition from another request with the same id.
        digest: String,
        /// The command.
        command: Box<Command>,
    },
}

/// The result of an accepted command. Receipts store it, so it is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// A token for this id exists.
    TokenCreated {
        /// The id that the node will get.
        snid: SnId,
    },
    /// The node is a member.
    Joined {
        /// Its id.
        snid: SnId,
    },
    /// The token is for this id now.
    SnIdSet {
        /// The new id.
        snid: SnId,
    },
    /// The node is no member any more.
    Removed {
        /// Its id.
        snid: SnId,
        /// The first node map without it.
        node_map_version: u64,
    },
    /// The node is held off, or taken back.
    QuarantineSet {
        /// Its id.
        snid: SnId,
        /// The first node map that says so.
        node_map_version: u64,
    },
    /// The nodes are to be in the phase.
    PhaseSet {
        /// The first node map that says so.
        node_map_version: u64,
        /// Their ids.
        snids: Vec<SnId>,
    },
    /// The keys are being changed.
    Rotating {
        /// To this epoch.
        epoch: u32,
    },
    /// It is so.
    Noted,
    /// The policy is the newest.
    PolicyAdded,
    /// Others sign the policies.
    SignersChanged {
        /// The version of the signers.
        version: u64,
    },
    /// There is another server.
    ServerJoined {
        /// Its id.
        id: ServerId,
    },
    /// The way back is the newest policy.
    PolicyTakenBack {
        /// Its version.
        way_back: u64,
    },
    /// The network state is changed.
    NetworkChanged {
        /// The first node map that has the change.
        node_map_version: u64,
        /// The claims that are refused now and were not before.
        refused: Vec<(SnId, IpNet, Refusal)>,
    },
}

impl Act {
    /// The command, with its entry in the journal; with a role only if who does it has that then.
    pub fn command(self, takes: Option<Role>, command: Command) -> Command {
        Command::Act {
            act: self,
            takes,
            command: Box::new(command),
        }
    }

    /// The command that only says in the journal that it was refused, and why.
    pub fn refused(self, why: &str) -> Command {
        Command::Refused {
            act: self,
            why: shortened(why),
        }
    }
}
