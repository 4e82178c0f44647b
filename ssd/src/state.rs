//! What the cluster has decided: the pure state machine that every server applies in the same order.
//!
//! A [`Command`] is a wish; [`State::decide`] says what it changes or why it may not; [`State::absorb`] does the
//! change. No clock, no randomness, no disk and no network in here: whatever a decision depends on is in the
//! command, so that servers that apply the same commands hold the same state. Policies' bytes are not held here,
//! only what is known about them.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::net::IpAddr;

use dsi_engine::{Phase, SignerSet};
use dsi_proto::signers::{Signers, SignersFault};
use dsi_proto::v1::SignerChange;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq as _;
use uuid::Uuid;
use zeroize::Zeroize;

pub mod administrators;
pub mod approval;
pub mod certificates;
pub mod demands;
pub mod quarantine;
pub mod servers;

use crate::journal::{Act, Head, Line};
use crate::roles::Role;
use administrators::{Administrators, AdministratorsCommand, AdministratorsRejection, NotAllowed};
use approval::{Approval, Newcomer};
use certificates::Certificate;
use demands::Demands;
use quarantine::Quarantine;
use servers::{ServerId, Servers, ServersCommand, ServersRejection};

/// A node's id; valid ones are 1 to 65,535.
pub type SnId = u32;

/// Largest valid [`SnId`].
pub const MAX_SNID: SnId = 65_535;

/// So many SnIDs may have been given out since a backup was made.
const SNID_GAP: SnId = 1_000;

/// Addresses that one node may have.
pub const MAX_ADDRESSES: usize = 16;

/// How long a spent or expired token is remembered, so that its bearer gets a precise answer.
const TOKEN_MEMORY_MS: i64 = 7 * 24 * 60 * 60 * 1000;

/// What the cluster is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// Its name.
    pub name: String,
    /// Its UUID.
    pub uuid: Uuid,
    /// The policy signers' anchor, DER.
    pub anchor_der: Vec<u8>,
}

/// A node's secret of one key epoch: whoever has it can speak to the node in any other node's name. Wiped when it is
/// dropped, and in a place of its own, so that moving it leaves no copy.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeSecret(Box<[u8; 16]>);

impl NodeSecret {
    /// From bytes drawn at random.
    pub fn new(bytes: [u8; 16]) -> Self {
        Self(Box::new(bytes))
    }

    /// The bytes.
    pub fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }
}

impl Drop for NodeSecret {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl std::fmt::Debug for NodeSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NodeSecret(..)")
    }
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Its name.
    pub name: String,
    /// Its id.
    pub snid: SnId,
    /// Its addresses.
    pub addresses: Vec<IpAddr>,
    /// Its receive secrets, by key epoch.
    pub secrets: BTreeMap<u32, NodeSecret>,
    /// When it joined, ms since 1970.
    pub joined_unix_ms: i64,
    /// Newest key epoch whose labels its kernel is known to verify.
    #[serde(default)]
    pub verifies_epoch: u32,
    /// Oldest key epoch with which its kernel may still send to anybody.
    #[serde(default)]
    pub sends_epoch: u32,
    /// The phase of its life.
    #[serde(default = "phase::first", with = "phase")]
    pub phase: Phase,
    /// Why it is held off; none if it is not.
    #[serde(default)]
    pub quarantine: Option<Quarantine>,
    /// The newest certificate that its manager has used; none if it has not called since this is kept.
    #[serde(default)]
    pub certificate: Option<Certificate>,
    /// What was asked of it when it joined last.
    #[serde(default)]
    pub demands: Demands,
}

/// Phases are kept by their names.
mod phase {
    use dsi_engine::Phase;
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    /// That of a node of which nobody has said another.
    pub fn first() -> Phase {
        Phase::Execution
    }

    pub fn serialize<S: Serializer>(phase: &Phase, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(phase.name())
    }

    pub fn deserialize<'d, D: Deserializer<'d>>(from: D) -> Result<Phase, D::Error> {
        let name = String::deserialize(from)?;
        Phase::from_name(&name).ok_or_else(|| D::Error::custom(format!("no phase `{name}`")))
    }
}

impl Node {
    fn has_older_than(&self, epoch: u32) -> bool {
        self.secrets.range(..epoch).next().is_some()
    }

    /// Whether others may send to it with the keys of an epoch: it is known to verify them, or has no older ones.
    pub fn takes(&self, epoch: u32) -> bool {
        self.secrets.contains_key(&epoch)
            && (self.verifies_epoch >= epoch || !self.has_older_than(epoch))
    }
}

/// A join token, of which only the hash is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// SHA-256 of the secret.
    pub hash: [u8; 32],
    /// The id that the node will get.
    pub snid: SnId,
    /// When it expires, ms since 1970.
    pub expires_unix_ms: i64,
    /// The administrator who made it.
    pub created_by: String,
    /// Whether a node has joined with it.
    pub spent: bool,
    /// Whether an administrator has to approve the node.
    #[serde(default)]
    pub approval: Approval,
    /// What else is asked of the node.
    #[serde(default)]
    pub demands: Demands,
}

/// What is known about a policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyRecord {
    /// Its version.
    pub version: u64,
    /// Whether refusals are carried out.
    pub enforcing: bool,
    /// The document's own label.
    pub label: String,
    /// Comment given at apply.
    pub comment: String,
    /// The administrator who applied it.
    pub applied_by: String,
    /// When, ms since 1970.
    pub applied_unix_ms: i64,
    /// Rules of the document.
    pub rules: u32,
    /// Length of the image.
    pub image_bytes: u64,
    /// SHA-256 of the source.
    pub source_sha256: [u8; 32],
    /// The version of the signers that it was checked against.
    #[serde(default)]
    pub signers_version: u64,
    /// What it is beside being a policy.
    #[serde(default)]
    pub standing: Standing,
    /// Whether a node is put in quarantine whose key may have been copied.
    #[serde(default)]
    pub quarantine: bool,
}

/// What a policy is beside being one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// Nothing.
    #[default]
    Plain,
    /// It was applied to be confirmed in time.
    Trial,
    /// It was signed together with a trial, with what was in force before.
    WayBack {
        /// The trial.
        of: u64,
        /// Whether it has been in force.
        taken: bool,
    },
    /// It is a trial's content for good.
    Confirmation {
        /// The trial.
        of: u64,
    },
}

/// A moment by a clock that nobody sets and that ends with the machine's life.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deadline {
    /// Which life.
    pub boot: String,
    /// Milliseconds since its start.
    pub since_boot_ms: u64,
}

/// Some nodes get a policy before the others do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Canary {
    /// These.
    pub nodes: BTreeSet<SnId>,
    /// So many refusals under it take it back; 0: no number does.
    pub abandon_after: u64,
}

/// A policy that waits for its confirmation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    /// Its version.
    pub version: u64,
    /// The version that is in force instead when the time is out.
    pub way_back: u64,
    /// When it is.
    pub deadline: Deadline,
    /// Who has it meanwhile; all, if this is none.
    #[serde(default)]
    pub canary: Option<Canary>,
}

impl Pending {
    /// Whether a node gets it before it is confirmed.
    pub fn is_for(&self, snid: SnId) -> bool {
        let canary = self.canary.as_ref();
        canary.is_none_or(|canary| canary.nodes.contains(&snid))
    }
}

/// What makes a policy a trial.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// What is known about its way back.
    pub way_back: PolicyRecord,
    /// When the time to confirm it is out.
    pub deadline: Deadline,
    /// Who gets it before it is confirmed; all, if this is none.
    pub canary: Option<Canary>,
}

/// A wish that a server has checked as far as it can alone.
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
        /// [`State::roots`] when it was wished.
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
}

/// What a command came to.
#[derive(Clone, Debug, PartialEq, Eq)]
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
}

/// Why a command may not be carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The name belongs to a member.
    #[error(
        "node `{name}` is a member already, with SnID {snid}; if it has no good certificate any more, `dsictl node join-token \
         {name} --again` lets it in again"
    )]
    NameTaken {
        /// The name.
        name: String,
        /// The member's id.
        snid: SnId,
    },
    /// The id belongs, or once belonged, to somebody.
    #[error(
        "SnID {snid} was given out before and is never reused; leave it out and the server chooses one"
    )]
    SnIdUsed {
        /// The id.
        snid: SnId,
    },
    /// The id is none.
    #[error("SnID {snid} is not valid: use 1 to {MAX_SNID}")]
    SnIdRange {
        /// The id.
        snid: SnId,
    },
    /// All ids have been given out.
    #[error("all {MAX_SNID} SnIDs have been given out")]
    SnIdsExhausted,
    /// Its manager has come by a newer one.
    #[error(
        "this certificate of node `{name}` is worthless: a newer one was used. If the node was set back to an earlier state, \
         `dsictl node join-token {name} --again` lets it in again; if not, somebody else has had its key"
    )]
    CertificateReplaced {
        /// The node's name.
        name: String,
    },
    /// It was not renewed in time.
    #[error(
        "the certificate of node `{name}` ended at {at} and was not renewed: `dsictl node join-token {name} --again` lets it \
         in again"
    )]
    CertificateEnded {
        /// The node's name.
        name: String,
        /// When it ended, RFC 3339.
        at: String,
    },
    /// There is no such token.
    #[error("the join token is not valid for the name `{name}`")]
    TokenUnknown {
        /// The name that was claimed.
        name: String,
    },
    /// A node joined with it before.
    #[error(
        "the join token of `{name}` was used before; make another with `dsictl node join-token`"
    )]
    TokenSpent {
        /// The name.
        name: String,
    },
    /// It came too late.
    #[error("the join token of `{name}` has expired; make another with `dsictl node join-token`")]
    TokenExpired {
        /// The name.
        name: String,
    },
    /// An administrator has to let it in, and has not.
    #[error(
        "no administrator has approved this node as `{name}`, and another one has come with its token since: make another \
         token, and find out who has this one"
    )]
    NotApproved {
        /// The name.
        name: String,
    },
    /// It calls from an address that is not its own.
    #[error(
        "node `{name}` may not call from {from}; if it is the node, make its token anew with another `--from` and all else as before, for a member with `--again`"
    )]
    OtherSource {
        /// The name.
        name: String,
        /// The address.
        from: String,
    },
    /// It has not proved since its quarantine which machine it is.
    #[error(
        "node `{name}` has to prove again which machine it is: `dsictl node join-token {name} --again`, `smd join` on it, and then restore it"
    )]
    NotAttested {
        /// The name.
        name: String,
    },
    /// There is nobody to be let in.
    #[error(
        "no node waits to join as `{name}`; `dsictl node list` shows those that do. One waits if its token was made with \
         `--approval`, and `smd join` runs on it"
    )]
    NobodyWaits {
        /// The name.
        name: String,
    },
    /// It is not the one that the administrator means.
    #[error(
        "the node that waits as `{name}` has the key {key}: give that, or 16 digits or more of its beginning, if `smd join` \
         shows the same on the node itself. If it does not, somebody else has come with the token"
    )]
    OtherKey {
        /// The name.
        name: String,
        /// The hash of its key.
        key: String,
    },
    /// An administrator gave the token's holder another id while he joined.
    #[error("the SnID of `{name}` was set to {snid} meanwhile; join again with the same token")]
    SnIdMoved {
        /// The name.
        name: String,
        /// The id now.
        snid: SnId,
    },
    /// No token waits for a node of this name.
    #[error("there is no node and no unused join token of the name `{name}`")]
    NoSuchName {
        /// The name.
        name: String,
    },
    /// There is no node of this name.
    #[error("the cluster has no node `{name}`; `dsictl node list` shows the nodes")]
    NoSuchNode {
        /// The name.
        name: String,
    },
    /// The node has joined: its id is in its certificate and in its peers' kernels.
    #[error(
        "node `{name}` has joined as SnID {snid}, which its certificate binds; an id can be set only before a node joins"
    )]
    AlreadyJoined {
        /// The name.
        name: String,
        /// Its id.
        snid: SnId,
    },
    /// A node without address cannot be recognised by others.
    #[error("a node needs 1 to {MAX_ADDRESSES} addresses, not {count}")]
    AddressCount {
        /// How many were given.
        count: usize,
    },
    /// The address names no single host.
    #[error(
        "{address} is not an address at which other nodes can reach this one; name another with `smd join --address`"
    )]
    AddressUnusable {
        /// The address.
        address: IpAddr,
    },
    /// The address belongs to somebody else.
    #[error("address {address} belongs to node `{owner}`")]
    AddressTaken {
        /// The address.
        address: IpAddr,
        /// Its owner.
        owner: String,
    },
    /// One change of keys at a time.
    #[error(
        "a change to the keys of epoch {epoch} is under way, and these nodes do not have them yet: {}; wait, expel them \
         with `dsictl node remove`, or go on without them with `dsictl key rotate --force`",
        names.join(", ")
    )]
    RotationUnderWay {
        /// The epoch that is being handed out.
        epoch: u32,
        /// Who does not have its keys.
        names: Vec<String>,
    },
    /// Somebody still depends on the keys that the change would retire.
    #[error(
        "the keys before epoch {epoch} are still in use because of these nodes: {}; wait until they are back, expel \
         them with `dsictl node remove`, or cut them off until they are back with `dsictl key rotate --force`",
        names.join(", ")
    )]
    KeysInUse {
        /// The epoch in use.
        epoch: u32,
        /// Who lags.
        names: Vec<String>,
    },
    /// Another administrator came between.
    #[error("the roots have changed meanwhile; see `dsictl ca ls`")]
    RootsChanged,
    /// A node came between.
    #[error("the nodes have changed meanwhile; try again")]
    NodesChanged,
    /// All epochs have been used.
    #[error("there is no key epoch after {0}")]
    EpochsExhausted(u32),
    /// The policy is not newer.
    #[error(
        "policy version {offered} does not rise above {newest}, the newest of this cluster; give it a higher version"
    )]
    VersionNotRising {
        /// Version offered.
        offered: u64,
        /// Newest version.
        newest: u64,
    },
    /// A policy has to be confirmed or taken back first.
    #[error(
        "policy {version} waits for its confirmation: `dsictl policy confirm` keeps it, `dsictl policy rollback` takes \
         it back; then try again"
    )]
    Unconfirmed {
        /// Its version.
        version: u64,
    },
    /// The time was out, or an administrator has taken it back.
    #[error(
        "policy {version} was taken back: policy {way_back}, which says what was in force before it, is in its place; \
         `dsictl policy rollback {version}` brings {version} back under a new version"
    )]
    TakenBack {
        /// The version that was to be confirmed or taken back.
        version: u64,
        /// Its way back.
        way_back: u64,
    },
    /// Nobody waits for this.
    #[error("policy {version} does not wait for a confirmation")]
    NotPending {
        /// The version.
        version: u64,
    },
    /// A way back is the next version.
    #[error("the way back from policy {version} has to be version {}, not {found}", .version.saturating_add(1))]
    WayBackVersion {
        /// The policy.
        version: u64,
        /// The version of its way back.
        found: u64,
    },
    /// A way back leads to what is in force.
    #[error(
        "the way back does not say what policy {in_force} says, which is in force now; try again"
    )]
    WayBackElsewhere {
        /// The policy in force.
        in_force: u64,
    },
    /// There is nothing to go back to.
    #[error(
        "there is no policy to go back to: apply a first one without a time to confirm it, in permissive mode if it is \
         to refuse nothing"
    )]
    NoWayBack,
    /// A confirmation says the same again.
    #[error("what is to confirm policy {version} does not say the same")]
    ConfirmsOther {
        /// The policy that waits.
        version: u64,
    },
    /// The change of the signers is not believed.
    #[error(transparent)]
    Signers(Box<SignersFault>),
    /// A policy was applied while the signers were about to change, or the other way round.
    #[error("the policy in force or its signers have changed meanwhile: begin again")]
    Overtaken,
    /// What is wished of the servers cannot be.
    #[error(transparent)]
    Servers(ServersRejection),
    /// What is wished of the administrators cannot be.
    #[error(transparent)]
    Administrators(AdministratorsRejection),
    /// Who wishes it may not.
    #[error(transparent)]
    NotAllowed(NotAllowed),
    /// The policy is for somebody else.
    #[error("the policy is for cluster {offered}, this is cluster {own}")]
    ForeignCluster {
        /// Cluster in the policy's header.
        offered: Uuid,
        /// This cluster.
        own: Uuid,
    },
}

/// One change of the state; the unit of storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A token is there, or is different now.
    PutToken {
        /// Name that it is for.
        name: String,
        /// The token.
        token: Token,
    },
    /// A token is forgotten.
    DropToken {
        /// Name that it was for.
        name: String,
    },
    /// An id is given out, for ever.
    UseSnId {
        /// The id.
        snid: SnId,
    },
    /// A node is there, or is different now.
    PutNode(Node),
    /// A node is no more. Its id stays given out.
    DropNode {
        /// The id.
        snid: SnId,
    },
    /// The epochs of the label keys.
    KeyEpochs(KeyEpochs),
    /// The node map, or a key that goes with it, has changed.
    NodeMapVersion(u64),
    /// A policy is known, or something else of it.
    PutPolicy(PolicyRecord),
    /// Which policy waits for its confirmation.
    Pending(Option<Pending>),
    /// Who signs the policies.
    Signers(Signers),
    /// Who is a server, and may become one.
    Servers(Servers),
    /// Who is an administrator, and may become one.
    Administrators(Administrators),
    /// Whose certificates are believed.
    Roots(Vec<u8>),
    /// The journal has another entry.
    Journal(Line),
}

impl Change {
    /// Whether managers may be due something because of it. All that goes with the node map comes with a new version of that.
    pub fn concerns_managers(&self) -> bool {
        match self {
            Self::NodeMapVersion(_)
            | Self::PutPolicy(_)
            | Self::Pending(_)
            | Self::Signers(_)
            | Self::Servers(_)
            | Self::Roots(_) => true,
            Self::PutToken { .. }
            | Self::DropToken { .. }
            | Self::UseSnId { .. }
            | Self::PutNode(_)
            | Self::DropNode { .. }
            | Self::KeyEpochs(_)
            | Self::Administrators(_)
            | Self::Journal(_) => false,
        }
    }
}

/// The epochs of the label keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyEpochs {
    /// Whose keys are sent with.
    pub active: u32,
    /// Whose keys are being handed out, during a change.
    pub next: Option<u32>,
}

impl Default for KeyEpochs {
    /// Those of a new cluster.
    fn default() -> Self {
        Self {
            active: FIRST_KEY_EPOCH,
            next: None,
        }
    }
}

/// Everything that the cluster has decided.
///
/// # Invariants
///
/// Every node's and token's id is in `used_snids`; no two nodes share an id, a name or an address; versions in
/// `policies` are of this cluster; a policy that waits for its confirmation is in `policies`, its way back is the highest
/// version there, and nothing is between the two.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    cluster: Cluster,
    epochs: KeyEpochs,
    nodes: BTreeMap<SnId, Node>,
    names: BTreeMap<String, SnId>,
    addresses: BTreeMap<IpAddr, SnId>,
    tokens: BTreeMap<String, Token>,
    used_snids: BTreeSet<SnId>,
    policies: BTreeMap<u64, PolicyRecord>,
    pending: Option<Pending>,
    signers: Signers,
    servers: Servers,
    administrators: Administrators,
    roots: Vec<u8>,
    journal: Head,
    node_map_version: u64,
}

/// Key epoch of a new cluster.
pub const FIRST_KEY_EPOCH: u32 = 1;

impl State {
    /// The state of a new cluster.
    pub fn new(cluster: Cluster) -> Self {
        Self {
            signers: Signers::new(cluster.anchor_der.clone()),
            cluster,
            epochs: KeyEpochs::default(),
            nodes: BTreeMap::new(),
            names: BTreeMap::new(),
            addresses: BTreeMap::new(),
            tokens: BTreeMap::new(),
            used_snids: BTreeSet::new(),
            policies: BTreeMap::new(),
            pending: None,
            servers: Servers::default(),
            administrators: Administrators::default(),
            roots: Vec::new(),
            journal: Head::default(),
            node_map_version: 0,
        }
    }

    /// The cluster.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Epochs of the label keys.
    pub fn key_epochs(&self) -> KeyEpochs {
        self.epochs
    }

    /// The members, by id.
    pub fn nodes(&self) -> &BTreeMap<SnId, Node> {
        &self.nodes
    }

    /// The member of this name.
    pub fn node_named(&self, name: &str) -> Option<&Node> {
        self.names.get(name).and_then(|snid| self.nodes.get(snid))
    }

    /// The token for this name, spent or not.
    pub fn token(&self, name: &str) -> Option<&Token> {
        self.tokens.get(name)
    }

    /// All policies, by version.
    pub fn policies(&self) -> &BTreeMap<u64, PolicyRecord> {
        &self.policies
    }

    /// Version of the policy that the cluster is to have: the newest, but no way back that is not needed yet, nor one that
    /// only some nodes have. 0 if there is none.
    pub fn newest_policy(&self) -> u64 {
        match &self.pending {
            Some(pending) if pending.canary.is_some() => self.policy_before_pending(),
            Some(pending) => pending.version,
            None => self.highest_policy(),
        }
    }

    /// Version of the policy that was in force before the one that waits to be confirmed: the newest below it, but no way
    /// back that was not needed. 0 if there is none, or none waits.
    pub fn policy_before_pending(&self) -> u64 {
        let waits = self.pending.as_ref().map_or(0, |pending| pending.version);
        let unused = |record: &PolicyRecord| {
            matches!(record.standing, Standing::WayBack { taken: false, .. })
        };
        self.policies
            .range(..waits)
            .rfind(|(_, record)| !unused(record))
            .map_or(0, |(version, _)| *version)
    }

    /// The highest version ever signed, which no other policy will have; 0 if there is none.
    pub fn highest_policy(&self) -> u64 {
        self.policies
            .last_key_value()
            .map_or(0, |(version, _)| *version)
    }

    /// The policy that waits for its confirmation.
    pub fn pending(&self) -> Option<&Pending> {
        self.pending.as_ref()
    }

    /// Who signs the policies.
    pub fn signers(&self) -> &Signers {
        &self.signers
    }

    /// The servers.
    pub fn servers(&self) -> &Servers {
        &self.servers
    }

    /// The administrators; none before the first one has called.
    pub fn administrators(&self) -> &Administrators {
        &self.administrators
    }

    /// The current root and the next one, DER; empty as long as the CA that the cluster was founded with has been the only one.
    pub fn roots(&self) -> &[u8] {
        &self.roots
    }

    /// The last entry of the journal.
    pub fn journal(&self) -> &Head {
        &self.journal
    }

    /// Rises with each change of the node map or of the keys that go with it.
    pub fn node_map_version(&self) -> u64 {
        self.node_map_version
    }

    /// Says what a command changes, or why it may not be carried out.
    pub fn decide(&self, command: &Command) -> Result<(Outcome, Vec<Change>), Rejection> {
        match command {
            Command::WithDeltas(command) => self.decide(command),
            Command::CreateToken {
                name,
                snid,
                hash,
                expires_unix_ms,
                created_by,
                again,
                approval,
                demands,
                now_unix_ms,
            } => {
                let snid = self.snid_of_token(name, *snid, *again)?;
                let token = Token {
                    hash: *hash,
                    snid,
                    expires_unix_ms: *expires_unix_ms,
                    created_by: created_by.clone(),
                    spent: false,
                    approval: match approval {
                        true => Approval::Needed,
                        false => Approval::Needless,
                    },
                    demands: self.demands_of_token(snid, demands)?,
                };
                Ok(self.create_token(name, token, *now_unix_ms))
            }
            Command::Come {
                name,
                hash,
                newcomer,
            } => self.come(name, hash, newcomer),
            Command::ApproveNode { name, key } => self.approve(name, key),
            Command::Join {
                name,
                hash,
                snid,
                addresses,
                secret,
                next_secret,
                certificate,
                now_unix_ms,
            } => {
                let secrets = [secret, next_secret];
                let known = (*snid, *certificate);
                self.join(name, hash, known, addresses, secrets, *now_unix_ms)
            }
            Command::UseCertificate { snid, certificate } => {
                self.use_certificate(*snid, certificate)
            }
            Command::SetTokenSnId { name, snid } => self.set_token_snid(name, *snid),
            Command::RemoveNode { name } => self.remove_node(name),
            Command::SetQuarantine { name, quarantine } => {
                self.set_quarantine(name, quarantine.as_ref())
            }
            Command::SetPhase { phase, names } => self.set_phase(*phase, names),
            Command::RotateKeys { secrets, force } => self.rotate_keys(secrets, *force),
            Command::KeysTaken {
                snid,
                verifies,
                sends,
            } => Ok((Outcome::Noted, self.keys_taken(*snid, *verifies, *sends))),
            Command::ActivateKeys { epoch } if self.epochs.next == Some(*epoch) => {
                Ok((Outcome::Noted, self.activate(*epoch)))
            }
            Command::ActivateKeys { .. } => Ok((Outcome::Noted, Vec::new())),
            Command::AddPolicy {
                record,
                cluster,
                trial,
                confirms,
            } => self.add_policy(record, *cluster, trial.as_deref(), *confirms),
            Command::ChangeSigners {
                change,
                in_force,
                image_sha256,
            } => self.change_signers(change, *in_force, *image_sha256),
            Command::SetRoots { former, roots } if *former == self.roots => {
                Ok((Outcome::Noted, vec![Change::Roots(roots.clone())]))
            }
            Command::SetRoots { .. } => Err(Rejection::RootsChanged),
            Command::Servers(command) => {
                let (outcome, servers) =
                    self.servers.decide(command).map_err(Rejection::Servers)?;
                Ok((outcome, vec![Change::Servers(servers)]))
            }
            Command::TakePolicyBack {
                version,
                by,
                comment,
                now_unix_ms,
            } => self.take_policy_back(*version, by.as_deref(), comment, *now_unix_ms),
            Command::Administrators(command) => self.administer(command),
            Command::Act {
                act,
                takes,
                command,
            } => {
                if let Some(role) = takes {
                    // Who was allowed to when he asked may not be any more.
                    let allowed = self.administrators.check(&act.by, &act.key, *role);
                    allowed.map_err(Rejection::NotAllowed)?;
                }
                let (outcome, mut changes) = self.decide(command)?;
                changes.push(Change::Journal(self.journal.next(act, None)));
                Ok((outcome, changes))
            }
            Command::Nothing => Ok((Outcome::Noted, Vec::new())),
            Command::Refused { act, why } => {
                let line = self.journal.next(act, Some(why));
                Ok((Outcome::Noted, vec![Change::Journal(line)]))
            }
        }
    }

    fn administer(
        &self,
        command: &AdministratorsCommand,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        let decided = self.administrators.decide(command);
        let (outcome, administrators) = decided.map_err(Rejection::Administrators)?;
        let mut changes = vec![Change::Administrators(administrators)];
        if let AdministratorsCommand::Remove { name } = command {
            // Nobody comes in by what he has left behind.
            let tokens = self.tokens.iter();
            let left = tokens.filter(|(_, token)| !token.spent && token.created_by == *name);
            changes.extend(left.map(|(name, _)| Change::DropToken { name: name.clone() }));
            changes.push(Change::Servers(self.servers.without_tokens_of(name)));
        }
        Ok((outcome, changes))
    }

    /// Checks a token without spending it; gives the id that it stands for.
    pub fn check_token(
        &self,
        name: &str,
        hash: &[u8; 32],
        now_unix_ms: i64,
    ) -> Result<SnId, Rejection> {
        let name = name.to_owned();
        let Some(token) = self
            .tokens
            .get(&name)
            .filter(|token| bool::from(token.hash.ct_eq(hash)))
        else {
            return Err(Rejection::TokenUnknown { name });
        };
        if token.spent {
            return Err(Rejection::TokenSpent { name });
        }
        if token.expires_unix_ms <= now_unix_ms {
            return Err(Rejection::TokenExpired { name });
        }
        Ok(token.snid)
    }

    /// The id that a new token is for: that of the member, if it is to let one in again.
    fn snid_of_token(
        &self,
        name: &str,
        snid: Option<SnId>,
        again: bool,
    ) -> Result<SnId, Rejection> {
        let owned = || name.to_owned();
        match self.node_named(name) {
            Some(node) if again => return Ok(node.snid),
            Some(Node { snid, .. }) => {
                let (name, snid) = (owned(), *snid);
                return Err(Rejection::NameTaken { name, snid });
            }
            None if again => return Err(Rejection::NoSuchNode { name: owned() }),
            None => {}
        }
        // An id whose token no node has used is still this name's: a second token does not burn a second id.
        let reserved = self
            .tokens
            .get(name)
            .filter(|token| !token.spent)
            .map(|token| token.snid);
        match snid.or(reserved) {
            Some(snid) if Some(snid) == reserved => Ok(snid),
            Some(snid) => self.free_snid(snid),
            None => self.next_snid(),
        }
    }

    fn demands_of_token(&self, snid: SnId, demands: &Demands) -> Result<Demands, Rejection> {
        if let Some(node) = self.nodes.get(&snid) {
            return Ok(demands.after(&node.demands));
        }
        if !demands.addresses.is_empty() {
            // Told to who can mend it.
            self.usable_addresses(&demands.addresses)?;
        }
        Ok(demands.clone())
    }

    fn create_token(&self, name: &str, token: Token, now_unix_ms: i64) -> (Outcome, Vec<Change>) {
        let snid = token.snid;
        let mut changes: Vec<Change> = self
            .tokens
            .iter()
            .filter(|(other, token)| {
                other.as_str() != name
                    && token.expires_unix_ms.saturating_add(TOKEN_MEMORY_MS) < now_unix_ms
            })
            .map(|(other, _)| Change::DropToken {
                name: other.clone(),
            })
            .collect();
        changes.push(Change::UseSnId { snid });
        changes.push(Change::PutToken {
            name: name.to_owned(),
            token,
        });
        (Outcome::TokenCreated { snid }, changes)
    }

    fn join(
        &self,
        name: &str,
        hash: &[u8; 32],
        (certified, certificate): (SnId, Option<Certificate>),
        addresses: &[IpAddr],
        [secret, next_secret]: [&NodeSecret; 2],
        now_unix_ms: i64,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        let snid = self.check_token(name, hash, now_unix_ms)?;
        if snid != certified {
            return Err(Rejection::SnIdMoved {
                name: name.to_owned(),
                snid,
            });
        }
        if !self.lets_in(name, certificate.map(|certificate| certificate.key)) {
            return Err(Rejection::NotApproved {
                name: name.to_owned(),
            });
        }
        let mut token = self.tokens[name].clone();
        token.spent = true;
        if let Some(node) = self.nodes.get(&snid) {
            // Its former key was used to renew a moment ago: the new certificate has to be newer than that.
            let made = |certificate: Option<Certificate>| certificate.map(|it| it.made);
            if certificate.is_some() && made(node.certificate) >= made(certificate) {
                return Err(Rejection::NodesChanged);
            }
            // A member keeps all that it has: only the certificates that it had are worthless.
            let (name, node) = (name.to_owned(), node.clone());
            let node = Node {
                certificate,
                demands: token.demands.clone(),
                quarantine: node.quarantine.map(|held| Quarantine {
                    joined_again: true,
                    key_epoch: match held.key_epoch {
                        0 => self.epochs.next.unwrap_or(self.epochs.active),
                        known => known,
                    },
                    ..held
                }),
                ..node
            };
            let changes = vec![Change::PutToken { name, token }, Change::PutNode(node)];
            return Ok((Outcome::Joined { snid }, changes));
        }
        let addresses = self.usable_addresses(addresses)?;
        let mut secrets = BTreeMap::from([(self.epochs.active, secret.clone())]);
        if let Some(next) = self.epochs.next {
            secrets.insert(next, next_secret.clone());
        }
        let node = Node {
            name: name.to_owned(),
            snid,
            addresses,
            secrets,
            joined_unix_ms: now_unix_ms,
            verifies_epoch: 0,
            sends_epoch: 0,
            phase: Phase::Execution,
            quarantine: None,
            certificate,
            demands: token.demands.clone(),
        };
        let changes = vec![
            Change::PutToken {
                name: name.to_owned(),
                token,
            },
            Change::PutNode(node),
            Change::NodeMapVersion(self.node_map_version + 1),
        ];
        Ok((Outcome::Joined { snid }, changes))
    }

    fn set_token_snid(&self, name: &str, snid: SnId) -> Result<(Outcome, Vec<Change>), Rejection> {
        if let Some(node) = self.node_named(name) {
            if node.snid == snid {
                return Ok((Outcome::SnIdSet { snid }, Vec::new()));
            }
            return Err(Rejection::AlreadyJoined {
                name: name.to_owned(),
                snid: node.snid,
            });
        }
        let mut token = match self.tokens.get(name) {
            Some(token) if !token.spent => token.clone(),
            _ => {
                return Err(Rejection::NoSuchName {
                    name: name.to_owned(),
                });
            }
        };
        if token.snid == snid {
            return Ok((Outcome::SnIdSet { snid }, Vec::new()));
        }
        token.snid = self.free_snid(snid)?;
        let changes = vec![
            Change::UseSnId { snid },
            Change::PutToken {
                name: name.to_owned(),
                token,
            },
        ];
        Ok((Outcome::SnIdSet { snid }, changes))
    }

    fn remove_node(&self, name: &str) -> Result<(Outcome, Vec<Change>), Rejection> {
        let node = self.node_named(name).ok_or_else(|| Rejection::NoSuchNode {
            name: name.to_owned(),
        })?;
        let (snid, node_map_version) = (node.snid, self.node_map_version + 1);
        let changes = vec![
            // The spent one: the name may come again, with a new id.
            Change::DropToken {
                name: name.to_owned(),
            },
            Change::DropNode { snid },
            Change::NodeMapVersion(node_map_version),
        ];
        let removed = Outcome::Removed {
            snid,
            node_map_version,
        };
        Ok((removed, changes))
    }

    fn set_phase(
        &self,
        phase: Phase,
        names: &[String],
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        let named = |name: &String| {
            let node = self.node_named(name);
            node.ok_or_else(|| Rejection::NoSuchNode { name: name.clone() })
        };
        let nodes: Vec<&Node> = match names {
            [] => self.nodes.values().collect(),
            names => names.iter().map(named).collect::<Result<_, _>>()?,
        };
        let others = nodes.iter().filter(|node| node.phase != phase);
        let mut changes: Vec<Change> = others
            .map(|node| {
                Change::PutNode(Node {
                    phase,
                    ..(*node).clone()
                })
            })
            .collect();
        let mut node_map_version = self.node_map_version;
        if !changes.is_empty() {
            node_map_version += 1;
            changes.push(Change::NodeMapVersion(node_map_version));
        }
        let set = Outcome::PhaseSet {
            node_map_version,
            snids: nodes.iter().map(|node| node.snid).collect(),
        };
        Ok((set, changes))
    }

    fn rotate_keys(
        &self,
        secrets: &BTreeMap<SnId, NodeSecret>,
        force: bool,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        let active = self.epochs.active;
        match self.epochs.next {
            Some(epoch) if force => {
                return Ok((Outcome::Rotating { epoch }, self.activate(epoch)));
            }
            Some(epoch) => {
                let names = self.names_of(|node| node.verifies_epoch < epoch);
                return Err(Rejection::RotationUnderWay { epoch, names });
            }
            None => {}
        }
        let names = self.lagging();
        if !force && !names.is_empty() {
            let epoch = active;
            return Err(Rejection::KeysInUse { epoch, names });
        }
        let epoch = active
            .checked_add(1)
            .ok_or(Rejection::EpochsExhausted(active))?;
        let mut changes = Vec::with_capacity(self.nodes.len() + 2);
        for node in self.nodes.values() {
            let secret = secrets.get(&node.snid).ok_or(Rejection::NodesChanged)?;
            let mut node = node.clone();
            node.secrets.retain(|&old, _| old == active);
            node.secrets.insert(epoch, secret.clone());
            changes.push(Change::PutNode(node));
        }
        let next = Some(epoch);
        changes.push(Change::KeyEpochs(KeyEpochs { active, next }));
        changes.push(Change::NodeMapVersion(self.node_map_version + 1));
        Ok((Outcome::Rotating { epoch }, changes))
    }

    /// Nobody waits for who is in quarantine: it gets its keys when it is taken back.
    fn names_of(&self, is: impl Fn(&Node) -> bool) -> Vec<String> {
        let nodes = self.admitted().filter(|node| is(node));
        nodes.map(|node| node.name.clone()).collect()
    }

    /// The nodes because of which keys older than those in use are still sent with: those that do not verify the newer
    /// ones, or else those that have not heard yet that all others do.
    fn lagging(&self) -> Vec<String> {
        let epoch = self.epochs.active;
        let lags = |node: &Node, at: u32| node.has_older_than(epoch) && at < epoch;
        let deaf = self.names_of(|node| lags(node, node.verifies_epoch));
        if deaf.is_empty() {
            self.names_of(|node| lags(node, node.sends_epoch))
        } else {
            deaf
        }
    }

    fn keys_taken(&self, snid: SnId, verifies: u32, sends: u32) -> Vec<Change> {
        let Some(node) = self.nodes.get(&snid) else {
            return Vec::new();
        };
        // Nobody has what nobody has made; and a module that is loaded anew gets back what it had.
        let newest = self.epochs.next.unwrap_or(self.epochs.active);
        let mut changed = node.clone();
        changed.verifies_epoch = verifies.min(newest).max(node.verifies_epoch);
        changed.sends_epoch = sends.min(self.epochs.active).max(node.sends_epoch);
        if changed == *node {
            return Vec::new();
        }
        // If it comes late, then the others may send to it with the keys in use from now on.
        let late = changed.takes(self.epochs.active) != node.takes(self.epochs.active);
        let map = late.then(|| Change::NodeMapVersion(self.node_map_version + 1));
        [Change::PutNode(changed)].into_iter().chain(map).collect()
    }

    fn activate(&self, epoch: u32) -> Vec<Change> {
        let epochs = KeyEpochs {
            active: epoch,
            next: None,
        };
        vec![
            Change::KeyEpochs(epochs),
            Change::NodeMapVersion(self.node_map_version + 1),
        ]
    }

    fn add_policy(
        &self,
        record: &PolicyRecord,
        cluster: Uuid,
        trial: Option<&Trial>,
        confirms: Option<u64>,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        if cluster != self.cluster.uuid {
            return Err(Rejection::ForeignCluster {
                offered: cluster,
                own: self.cluster.uuid,
            });
        }
        // Who was a signer when it was checked may be none any more.
        let way_back = trial.map(|trial| &trial.way_back);
        let mut checked = iter::once(record).chain(way_back);
        if checked.any(|record| record.signers_version != self.signers.version()) {
            return Err(Rejection::Overtaken);
        }
        // What is wrong with a confirmation that comes too late is not its version.
        self.check_confirms(record, confirms)?;
        let newest = self.highest_policy();
        if record.version <= newest {
            return Err(Rejection::VersionNotRising {
                offered: record.version,
                newest,
            });
        }
        let mut record = record.clone();
        let mut changes = Vec::new();
        if let Some(of) = confirms {
            record.standing = Standing::Confirmation { of };
            changes.push(Change::Pending(None));
        }
        if let Some(trial) = trial {
            let way_back = self.way_back(record.version, trial)?;
            record.standing = Standing::Trial;
            changes.push(Change::Pending(Some(Pending {
                version: record.version,
                way_back: way_back.version,
                deadline: trial.deadline.clone(),
                canary: trial.canary.clone(),
            })));
            changes.push(Change::PutPolicy(way_back));
        }
        changes.push(Change::PutPolicy(record));
        Ok((Outcome::PolicyAdded, changes))
    }

    /// The policy in force is to stay believed by nodes that do not have it yet, and no other one: a way back that is
    /// signed already would not be. So nothing may wait for its confirmation.
    fn change_signers(
        &self,
        change: &SignerChange,
        in_force: u64,
        image_sha256: Option<[u8; 32]>,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        if let Some(pending) = &self.pending {
            return Err(Rejection::Unconfirmed {
                version: pending.version,
            });
        }
        let mut signers = self.signers.clone();
        signers
            .change(self.cluster.uuid, change.clone())
            .map_err(|fault| Rejection::Signers(Box::new(fault)))?;
        let keeps = SignerSet::parse(&change.set)
            .ok()
            .and_then(|set| set.keeps());
        if in_force != self.newest_policy() || keeps != image_sha256 {
            return Err(Rejection::Overtaken);
        }
        let version = signers.version();
        Ok((
            Outcome::SignersChanged { version },
            vec![Change::Signers(signers)],
        ))
    }

    /// Whether a policy may be added as what it is said to confirm, or as nothing of that kind.
    fn check_confirms(
        &self,
        record: &PolicyRecord,
        confirms: Option<u64>,
    ) -> Result<(), Rejection> {
        match (confirms, &self.pending) {
            (None, None) => Ok(()),
            (None, Some(pending)) => Err(Rejection::Unconfirmed {
                version: pending.version,
            }),
            (Some(version), Some(pending)) if pending.version == version => {
                let same = self
                    .policies
                    .get(&version)
                    .is_some_and(|trial| trial.source_sha256 == record.source_sha256);
                if same {
                    Ok(())
                } else {
                    Err(Rejection::ConfirmsOther { version })
                }
            }
            (Some(version), _) => Err(self.not_pending(version)),
        }
    }

    /// Why a policy cannot be confirmed or taken back.
    fn not_pending(&self, version: u64) -> Rejection {
        match self.taken_back_by(version) {
            Some(way_back) => Rejection::TakenBack { version, way_back },
            None => Rejection::NotPending { version },
        }
    }

    /// The way back that is in the place of a policy.
    pub fn taken_back_by(&self, version: u64) -> Option<u64> {
        let way_back = self.policies.get(&version.checked_add(1)?)?;
        let taken = Standing::WayBack {
            of: version,
            taken: true,
        };
        (way_back.standing == taken).then_some(way_back.version)
    }

    /// The policy by which a trial was confirmed.
    pub fn confirmed_by(&self, version: u64) -> Option<u64> {
        // Nothing else comes after a way back as long as its trial waits.
        let (next, record) = self.policies.range(version.checked_add(2)?..).next()?;
        (record.standing == Standing::Confirmation { of: version }).then_some(*next)
    }

    /// The way back from a trial of this version, as it is kept.
    fn way_back(&self, version: u64, trial: &Trial) -> Result<PolicyRecord, Rejection> {
        let in_force = self
            .policies
            .get(&self.newest_policy())
            .ok_or(Rejection::NoWayBack)?;
        let mut way_back = trial.way_back.clone();
        if Some(way_back.version) != version.checked_add(1) {
            let found = way_back.version;
            return Err(Rejection::WayBackVersion { version, found });
        }
        if way_back.source_sha256 != in_force.source_sha256 {
            return Err(Rejection::WayBackElsewhere {
                in_force: in_force.version,
            });
        }
        way_back.comment = format!("the way back from {version} to {}", in_force.version);
        way_back.standing = Standing::WayBack {
            of: version,
            taken: false,
        };
        Ok(way_back)
    }

    fn take_policy_back(
        &self,
        version: u64,
        by: Option<&str>,
        comment: &str,
        now_unix_ms: i64,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        let way_back = match &self.pending {
            Some(pending) if pending.version == version => pending.way_back,
            _ => return Err(self.not_pending(version)),
        };
        let mut record = self
            .policies
            .get(&way_back)
            .cloned()
            .ok_or(Rejection::NotPending { version })?;
        record.standing = Standing::WayBack {
            of: version,
            taken: true,
        };
        record.applied_unix_ms = now_unix_ms;
        match by {
            Some(by) => by.clone_into(&mut record.applied_by),
            None if comment.is_empty() => {
                record.comment.push_str(", which was not confirmed in time");
            }
            None => {}
        }
        if !comment.is_empty() {
            record.comment = format!("{}: {comment}", record.comment);
        }
        let changes = vec![Change::Pending(None), Change::PutPolicy(record)];
        Ok((Outcome::PolicyTakenBack { way_back }, changes))
    }

    fn usable_addresses(&self, addresses: &[IpAddr]) -> Result<Vec<IpAddr>, Rejection> {
        let unique: BTreeSet<IpAddr> = addresses.iter().map(IpAddr::to_canonical).collect();
        if unique.is_empty() || unique.len() > MAX_ADDRESSES {
            return Err(Rejection::AddressCount {
                count: unique.len(),
            });
        }
        for &address in &unique {
            // A link-local address may be another node's on another link.
            let no_host = match address {
                IpAddr::V4(v4) => v4.octets()[0] == 0 || v4.octets()[0] >= 224,
                IpAddr::V6(v6) => v6.is_unicast_link_local(),
            };
            if address.is_unspecified()
                || address.is_multicast()
                || address.is_loopback()
                || no_host
            {
                return Err(Rejection::AddressUnusable { address });
            }
            if let Some(owner) = self
                .addresses
                .get(&address)
                .and_then(|snid| self.nodes.get(snid))
            {
                return Err(Rejection::AddressTaken {
                    address,
                    owner: owner.name.clone(),
                });
            }
        }
        Ok(unique.into_iter().collect())
    }

    fn free_snid(&self, snid: SnId) -> Result<SnId, Rejection> {
        if !(1..=MAX_SNID).contains(&snid) {
            return Err(Rejection::SnIdRange { snid });
        }
        if self.used_snids.contains(&snid) {
            return Err(Rejection::SnIdUsed { snid });
        }
        Ok(snid)
    }

    /// An id that, once it is used, keeps those below from being given out by themselves: after a backup that is not the newest,
    /// nodes may have them that nobody remembers.
    pub fn skip_snids(&self) -> Option<SnId> {
        let far = self.used_snids.last().copied().unwrap_or(0) + SNID_GAP;
        (far <= MAX_SNID).then_some(far)
    }

    fn next_snid(&self) -> Result<SnId, Rejection> {
        let above = self.used_snids.last().copied().unwrap_or(0) + 1;
        if above <= MAX_SNID {
            return Ok(above);
        }
        (1..=MAX_SNID)
            .find(|snid| !self.used_snids.contains(snid))
            .ok_or(Rejection::SnIdsExhausted)
    }

    /// Carries a change out. Total: what [`State::decide`] has found, or what was stored, always fits.
    pub fn absorb(&mut self, change: Change) {
        match change {
            Change::PutToken { name, token } => {
                self.tokens.insert(name, token);
            }
            Change::DropToken { name } => {
                self.tokens.remove(&name);
            }
            Change::UseSnId { snid } => {
                self.used_snids.insert(snid);
            }
            Change::PutNode(node) => {
                self.forget_node(node.snid);
                self.used_snids.insert(node.snid);
                self.names.insert(node.name.clone(), node.snid);
                self.addresses
                    .extend(node.addresses.iter().map(|&address| (address, node.snid)));
                self.nodes.insert(node.snid, node);
            }
            Change::DropNode { snid } => self.forget_node(snid),
            Change::KeyEpochs(epochs) => self.epochs = epochs,
            Change::NodeMapVersion(version) => self.node_map_version = version,
            Change::PutPolicy(record) => {
                self.policies.insert(record.version, record);
            }
            Change::Pending(pending) => self.pending = pending,
            Change::Signers(signers) => self.signers = signers,
            Change::Servers(servers) => self.servers = servers,
            Change::Administrators(administrators) => self.administrators = administrators,
            Change::Roots(roots) => self.roots = roots,
            Change::Journal(line) => self.journal = line.head(),
        }
    }

    fn forget_node(&mut self, snid: SnId) {
        if let Some(old) = self.nodes.remove(&snid) {
            self.names.remove(&old.name);
            for address in &old.addresses {
                self.addresses.remove(address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW: i64 = 1_000_000;
    const LATER: i64 = 2_000_000;

    fn state() -> State {
        let uuid = Uuid::from_u128(7);
        State::new(Cluster {
            name: "test".into(),
            uuid,
            anchor_der: vec![1],
        })
    }

    fn run(state: &mut State, command: Command) -> Result<Outcome, Rejection> {
        let (outcome, changes) = state.decide(&command)?;
        changes.into_iter().for_each(|change| state.absorb(change));
        Ok(outcome)
    }

    fn create(name: &str, snid: Option<SnId>, hash: u8) -> Command {
        Command::CreateToken {
            name: name.into(),
            snid,
            hash: [hash; 32],
            expires_unix_ms: LATER,
            created_by: "anna".into(),
            again: false,
            approval: false,
            demands: Default::default(),
            now_unix_ms: NOW,
        }
    }

    fn join(name: &str, hash: u8, snid: SnId, address: &str, now: i64) -> Command {
        Command::Join {
            name: name.into(),
            hash: [hash; 32],
            snid,
            addresses: vec![address.parse().unwrap()],
            secret: NodeSecret::new([hash; 16]),
            next_secret: NodeSecret::new([!hash; 16]),
            certificate: None,
            now_unix_ms: now,
        }
    }

    fn policy(version: u64, cluster: u128) -> Command {
        Command::AddPolicy {
            record: PolicyRecord {
                version,
                enforcing: true,
                label: String::new(),
                comment: String::new(),
                applied_by: "anna".into(),
                applied_unix_ms: NOW,
                rules: 1,
                image_bytes: 1,
                source_sha256: [0; 32],
                signers_version: 0,
                standing: Standing::Plain,
                quarantine: false,
            },
            cluster: Uuid::from_u128(cluster),
            trial: None,
            confirms: None,
        }
    }

    /// A policy that says something.
    fn says(version: u64, text: u8) -> PolicyRecord {
        let Command::AddPolicy { mut record, .. } = policy(version, 7) else {
            panic!("a policy is added")
        };
        record.source_sha256 = [text; 32];
        record
    }

    fn apply(version: u64, text: u8) -> Command {
        confirm(version, text, None)
    }

    fn confirm(version: u64, text: u8, confirms: Option<u64>) -> Command {
        Command::AddPolicy {
            record: says(version, text),
            cluster: Uuid::from_u128(7),
            trial: None,
            confirms,
        }
    }

    fn try_out(version: u64, text: u8, way_back: (u64, u8)) -> Command {
        Command::AddPolicy {
            record: says(version, text),
            cluster: Uuid::from_u128(7),
            trial: Some(Box::new(Trial {
                way_back: says(way_back.0, way_back.1),
                deadline: Deadline {
                    boot: "1".into(),
                    since_boot_ms: 60_000,
                },
                canary: None,
            })),
            confirms: None,
        }
    }

    fn take_back(version: u64, by: Option<&str>) -> Command {
        Command::TakePolicyBack {
            version,
            by: by.map(str::to_owned),
            comment: String::new(),
            now_unix_ms: LATER,
        }
    }

    /// A state with policy 1 in force, and policy 2 that waits.
    fn waiting() -> State {
        let mut state = state();
        run(&mut state, apply(1, 1)).unwrap();
        run(&mut state, try_out(2, 2, (3, 1))).unwrap();
        state
    }

    #[test]
    fn policy_that_waits_is_in_force_and_its_way_back_is_not() {
        let state = waiting();
        assert_eq!((state.newest_policy(), state.highest_policy()), (2, 3));
        assert_eq!(state.pending().map(|pending| pending.way_back), Some(3));
        assert_eq!(state.policies()[&2].standing, Standing::Trial);
        let untaken = Standing::WayBack {
            of: 2,
            taken: false,
        };
        assert_eq!(state.policies()[&3].standing, untaken);
        assert_eq!(
            (state.taken_back_by(2), state.confirmed_by(2)),
            (None, None)
        );
    }

    #[test]
    fn confirmed_policy_stays_under_its_third_version() {
        let mut state = waiting();
        // Only once it is above the way back, and says the same.
        for (command, refused) in [
            (
                confirm(3, 2, Some(2)),
                Rejection::VersionNotRising {
                    offered: 3,
                    newest: 3,
                },
            ),
            (
                confirm(4, 1, Some(2)),
                Rejection::ConfirmsOther { version: 2 },
            ),
            (confirm(4, 2, Some(1)), Rejection::NotPending { version: 1 }),
            (confirm(4, 2, Some(3)), Rejection::NotPending { version: 3 }),
        ] {
            assert_eq!(run(&mut state, command), Err(refused));
        }
        let confirmed = run(&mut state, confirm(4, 2, Some(2)));
        assert_eq!(confirmed, Ok(Outcome::PolicyAdded));
        assert_eq!((state.newest_policy(), state.pending()), (4, None));
        assert_eq!(state.confirmed_by(2), Some(4));
        // A second time there is nothing to confirm, nor to take back.
        for command in [
            confirm(5, 2, Some(2)),
            take_back(2, None),
            take_back(2, Some("anna")),
        ] {
            let refused = Err(Rejection::NotPending { version: 2 });
            assert_eq!(run(&mut state, command), refused);
        }
        assert_eq!(run(&mut state, apply(5, 5)), Ok(Outcome::PolicyAdded));
    }

    #[test]
    fn policy_that_was_taken_back_is_confirmed_no_more() {
        for by in [None, Some("berta")] {
            let mut state = waiting();
            let taken = run(&mut state, take_back(2, by));
            assert_eq!(taken, Ok(Outcome::PolicyTakenBack { way_back: 3 }));
            assert_eq!((state.newest_policy(), state.pending()), (3, None));
            assert_eq!(state.taken_back_by(2), Some(3));
            let record = &state.policies()[&3];
            assert_eq!(record.applied_by, by.unwrap_or("anna"));
            assert_eq!(
                record.comment.contains("not confirmed in time"),
                by.is_none()
            );
            assert!(record.comment.starts_with("the way back from 2 to 1"));
            let late = Rejection::TakenBack {
                version: 2,
                way_back: 3,
            };
            assert_eq!(run(&mut state, confirm(4, 2, Some(2))), Err(late.clone()));
            assert_eq!(run(&mut state, take_back(2, None)), Err(late));
            assert_eq!(run(&mut state, apply(4, 2)), Ok(Outcome::PolicyAdded));
        }
    }

    #[test]
    fn nothing_else_is_applied_while_a_policy_waits() {
        let mut state = waiting();
        let refused = Err(Rejection::Unconfirmed { version: 2 });
        for command in [apply(4, 4), try_out(4, 4, (5, 2)), apply(3, 1)] {
            assert_eq!(run(&mut state, command), refused);
        }
        assert_eq!(state, waiting());
    }

    #[test]
    fn way_back_leads_to_what_is_in_force_under_the_next_version() {
        let mut state = state();
        assert_eq!(
            run(&mut state, try_out(1, 1, (2, 1))),
            Err(Rejection::NoWayBack)
        );
        run(&mut state, apply(1, 1)).unwrap();
        for (way_back, refused) in [
            (
                (4, 1),
                Rejection::WayBackVersion {
                    version: 2,
                    found: 4,
                },
            ),
            (
                (2, 1),
                Rejection::WayBackVersion {
                    version: 2,
                    found: 2,
                },
            ),
            ((3, 2), Rejection::WayBackElsewhere { in_force: 1 }),
        ] {
            let refused = Err(refused);
            assert_eq!(run(&mut state, try_out(2, 2, way_back)), refused);
        }
        assert_eq!((state.highest_policy(), state.pending()), (1, None));
        let last = try_out(u64::MAX, 2, (0, 1));
        assert!(run(&mut state, last).is_err(), "there is no version after");
        run(&mut state, try_out(2, 2, (3, 1))).unwrap();
    }

    #[test]
    fn token_is_good_once_for_its_name_in_time() {
        let mut state = state();
        assert_eq!(
            run(&mut state, create("munster", None, 1)),
            Ok(Outcome::TokenCreated { snid: 1 })
        );
        let unknown = Err(Rejection::TokenUnknown {
            name: "colby".into(),
        });
        assert_eq!(
            run(&mut state, join("colby", 1, 1, "192.0.2.1", NOW)),
            unknown
        );
        let unknown = Err(Rejection::TokenUnknown {
            name: "munster".into(),
        });
        assert_eq!(
            run(&mut state, join("munster", 2, 1, "192.0.2.1", NOW)),
            unknown
        );
        let late = Err(Rejection::TokenExpired {
            name: "munster".into(),
        });
        assert_eq!(
            run(&mut state, join("munster", 1, 1, "192.0.2.1", LATER)),
            late
        );
        assert_eq!(
            run(&mut state, join("munster", 1, 1, "192.0.2.1", LATER - 1)),
            Ok(Outcome::Joined { snid: 1 })
        );
        let spent = Err(Rejection::TokenSpent {
            name: "munster".into(),
        });
        assert_eq!(
            run(&mut state, join("munster", 1, 1, "192.0.2.2", NOW)),
            spent
        );
        let taken = Err(Rejection::NameTaken {
            name: "munster".into(),
            snid: 1,
        });
        assert_eq!(run(&mut state, create("munster", None, 3)), taken);
    }

    #[test]
    fn refused_join_leaves_the_token_unspent() {
        let mut state = state();
        run(&mut state, create("a", None, 1)).unwrap();
        run(&mut state, join("a", 1, 1, "192.0.2.1", NOW)).unwrap();
        run(&mut state, create("b", None, 2)).unwrap();
        let before = state.clone();
        for bad in [
            "192.0.2.1",
            "127.0.0.1",
            "0.0.0.0",
            "::",
            "224.0.0.1",
            "240.0.0.1",
            "255.255.255.255",
            "::ffff:192.0.2.1",
        ] {
            let refused = run(&mut state, join("b", 2, 2, bad, NOW)).unwrap_err();
            let expected = matches!(
                refused,
                Rejection::AddressTaken { .. } | Rejection::AddressUnusable { .. }
            );
            assert!(expected, "{bad}: {refused}");
        }
        assert_eq!(state, before);
        assert_eq!(
            run(&mut state, join("b", 2, 2, "192.0.2.2", NOW)),
            Ok(Outcome::Joined { snid: 2 })
        );
    }

    #[test]
    fn snids_are_chosen_upwards_and_never_reused() {
        let mut state = state();
        assert_eq!(
            run(&mut state, create("a", Some(10), 1)),
            Ok(Outcome::TokenCreated { snid: 10 })
        );
        assert_eq!(
            run(&mut state, create("b", Some(10), 1)),
            Err(Rejection::SnIdUsed { snid: 10 })
        );
        assert_eq!(
            run(&mut state, create("b", None, 2)),
            Ok(Outcome::TokenCreated { snid: 11 })
        );
        assert_eq!(
            run(&mut state, create("b", None, 3)),
            Ok(Outcome::TokenCreated { snid: 11 }),
            "kept for its name"
        );
        assert_eq!(
            run(&mut state, create("b", Some(12), 4)),
            Ok(Outcome::TokenCreated { snid: 12 })
        );
        assert_eq!(
            run(&mut state, create("c", Some(11), 4)),
            Err(Rejection::SnIdUsed { snid: 11 })
        );
        assert_eq!(
            run(&mut state, create("c", Some(0), 4)),
            Err(Rejection::SnIdRange { snid: 0 })
        );
        assert_eq!(
            run(&mut state, create("c", Some(65_536), 4)),
            Err(Rejection::SnIdRange { snid: 65_536 })
        );
        assert_eq!(
            run(&mut state, create("c", Some(65_535), 4)),
            Ok(Outcome::TokenCreated { snid: 65_535 })
        );
        assert_eq!(
            run(&mut state, create("d", None, 5)),
            Ok(Outcome::TokenCreated { snid: 1 }),
            "below, where free"
        );
    }

    #[test]
    fn id_can_be_set_until_the_node_joins() {
        let mut state = state();
        let set = |snid| Command::SetTokenSnId {
            name: "a".into(),
            snid,
        };
        assert_eq!(
            run(&mut state, set(5)),
            Err(Rejection::NoSuchName { name: "a".into() })
        );
        run(&mut state, create("a", None, 1)).unwrap();
        assert_eq!(run(&mut state, set(5)), Ok(Outcome::SnIdSet { snid: 5 }));
        assert_eq!(
            run(&mut state, set(1)),
            Err(Rejection::SnIdUsed { snid: 1 })
        );
        assert_eq!(
            run(&mut state, join("a", 1, 5, "192.0.2.1", NOW)),
            Ok(Outcome::Joined { snid: 5 })
        );
        assert_eq!(run(&mut state, set(5)), Ok(Outcome::SnIdSet { snid: 5 }));
        assert_eq!(
            run(&mut state, set(6)),
            Err(Rejection::AlreadyJoined {
                name: "a".into(),
                snid: 5
            })
        );
    }

    #[test]
    fn join_for_an_id_that_was_changed_meanwhile_leaves_the_token_unspent() {
        let mut state = state();
        run(&mut state, create("a", None, 1)).unwrap();
        let set = Command::SetTokenSnId {
            name: "a".into(),
            snid: 5,
        };
        run(&mut state, set).unwrap();
        let moved = Rejection::SnIdMoved {
            name: "a".into(),
            snid: 5,
        };
        assert_eq!(
            run(&mut state, join("a", 1, 1, "192.0.2.1", NOW)),
            Err(moved)
        );
        assert_eq!(
            run(&mut state, join("a", 1, 5, "192.0.2.1", NOW)),
            Ok(Outcome::Joined { snid: 5 })
        );
    }

    #[test]
    fn expelled_node_leaves_its_name_and_addresses_and_not_its_id() {
        let mut state = state();
        let remove = || Command::RemoveNode { name: "a".into() };
        let unknown = Err(Rejection::NoSuchNode { name: "a".into() });
        assert_eq!(run(&mut state, remove()), unknown);
        run(&mut state, create("a", None, 1)).unwrap();
        assert_eq!(run(&mut state, remove()), unknown, "a token is no node");
        run(&mut state, join("a", 1, 1, "192.0.2.1", NOW)).unwrap();
        let removed = Outcome::Removed {
            snid: 1,
            node_map_version: 2,
        };
        assert_eq!(run(&mut state, remove()), Ok(removed));
        assert_eq!((state.node_map_version(), state.nodes().len()), (2, 0));
        assert_eq!(run(&mut state, remove()), unknown);
        assert_eq!(
            run(&mut state, create("b", Some(1), 2)),
            Err(Rejection::SnIdUsed { snid: 1 })
        );
        assert_eq!(
            run(&mut state, create("a", None, 3)),
            Ok(Outcome::TokenCreated { snid: 2 })
        );
        assert_eq!(
            run(&mut state, join("a", 3, 2, "192.0.2.1", NOW)),
            Ok(Outcome::Joined { snid: 2 })
        );
    }

    fn hold(name: &str, held: bool) -> Command {
        Command::SetQuarantine {
            name: name.into(),
            quarantine: held.then(|| Quarantine {
                joined_again: false,
                key_epoch: 0,
                since_unix_ms: NOW,
                by: "anna".into(),
                reason: "it sends what it should not".into(),
            }),
        }
    }

    #[test]
    fn node_in_quarantine_keeps_what_it_has_and_holds_up_nobody() {
        let mut state = members(&["a", "b"]);
        let set = |node_map_version| {
            Ok(Outcome::QuarantineSet {
                snid: 1,
                node_map_version,
            })
        };
        let unknown = Err(Rejection::NoSuchNode { name: "c".into() });
        assert_eq!(run(&mut state, hold("c", true)), unknown);
        assert_eq!(run(&mut state, hold("a", false)), set(2), "it is in none");
        assert_eq!(run(&mut state, hold("a", true)), set(3));
        assert_eq!(run(&mut state, hold("a", true)), set(3), "it is there");
        let admitted =
            |state: &State| -> Vec<_> { state.admitted().map(|node| node.snid).collect() };
        assert_eq!(admitted(&state), [2]);

        // Its address is still its own; the keys of the others change twice without it.
        run(&mut state, create("d", None, 3)).unwrap();
        let taken = run(&mut state, join("d", 3, 3, "192.0.2.1", NOW));
        assert!(matches!(taken, Err(Rejection::AddressTaken { .. })));
        for epoch in [2, 3] {
            assert_eq!(rotate(&mut state, false), Ok(Outcome::Rotating { epoch }));
            let taken = |sends| Command::KeysTaken {
                snid: 2,
                verifies: epoch,
                sends,
            };
            run(&mut state, taken(epoch - 1)).unwrap();
            run(&mut state, Command::ActivateKeys { epoch }).unwrap();
            run(&mut state, taken(epoch)).unwrap();
        }
        run(&mut state, hold("a", false)).unwrap();
        assert_eq!(admitted(&state), [1, 2]);
        assert_eq!(state.node_named("a").unwrap().quarantine, None);
    }

    /// A state with nodes of these names, ids from 1.
    fn members(names: &[&str]) -> State {
        let mut state = state();
        for (snid, name) in (1u8..).zip(names) {
            run(&mut state, create(name, None, snid)).unwrap();
            let address = format!("192.0.2.{snid}");
            run(&mut state, join(name, snid, snid.into(), &address, NOW)).unwrap();
        }
        state
    }

    fn rotate(state: &mut State, force: bool) -> Result<Outcome, Rejection> {
        let secret = |epoch: u32, snid: u32| NodeSecret::new([(epoch * 16 + snid) as u8; 16]);
        let secrets = state.nodes.keys();
        let epoch = state.epochs.active + 1;
        let secrets = secrets.map(|&snid| (snid, secret(epoch, snid))).collect();
        run(state, Command::RotateKeys { secrets, force })
    }

    fn taken(state: &mut State, snid: SnId, verifies: u32, sends: u32) -> u64 {
        let before = state.node_map_version;
        let command = Command::KeysTaken {
            snid,
            verifies,
            sends,
        };
        assert_eq!(run(state, command), Ok(Outcome::Noted));
        state.node_map_version - before
    }

    fn epochs(active: u32, next: Option<u32>) -> KeyEpochs {
        KeyEpochs { active, next }
    }

    #[test]
    fn keys_are_handed_out_then_used_then_retired_by_the_next_change() {
        let mut state = members(&["a", "b"]);
        let secrets = |state: &State, snid| -> Vec<u32> {
            state.nodes[&snid].secrets.keys().copied().collect()
        };
        assert_eq!(
            rotate(&mut state, false),
            Ok(Outcome::Rotating { epoch: 2 })
        );
        assert_eq!(state.epochs, epochs(1, Some(2)));
        assert_eq!(secrets(&state, 1), [1, 2]);
        assert!(state.nodes[&1].takes(1) && !state.nodes[&1].takes(2));
        // Only one has them so far.
        assert_eq!(taken(&mut state, 1, 2, 1), 0, "nobody need be told");
        let names = vec!["b".to_owned()];
        let under_way = Rejection::RotationUnderWay { epoch: 2, names };
        assert_eq!(rotate(&mut state, false), Err(under_way));
        // Who joins meanwhile has both.
        run(&mut state, create("c", None, 3)).unwrap();
        run(&mut state, join("c", 3, 3, "192.0.2.3", NOW)).unwrap();
        assert_eq!(secrets(&state, 3), [1, 2]);
        assert_eq!(taken(&mut state, 3, 2, 1), 0);

        let activate = |epoch| Command::ActivateKeys { epoch };
        run(&mut state, activate(3)).unwrap();
        assert_eq!(state.epochs, epochs(1, Some(2)), "of another change");
        run(&mut state, activate(2)).unwrap();
        assert_eq!(state.epochs, epochs(2, None));
        assert!(state.nodes[&1].takes(2) && !state.nodes[&2].takes(2));
        // The third change would retire what b verifies with.
        let names = vec!["b".to_owned()];
        let in_use = Rejection::KeysInUse { epoch: 2, names };
        assert_eq!(rotate(&mut state, false), Err(in_use));
        assert_eq!(taken(&mut state, 2, 2, 2), 1, "the others are told");
        // They have not heard of it.
        let names = vec!["a".to_owned(), "c".to_owned()];
        let in_use = Rejection::KeysInUse { epoch: 2, names };
        assert_eq!(rotate(&mut state, false), Err(in_use));
        for snid in [1, 3] {
            assert_eq!(taken(&mut state, snid, 2, 2), 0);
        }
        assert_eq!(
            rotate(&mut state, false),
            Ok(Outcome::Rotating { epoch: 3 })
        );
        assert_eq!(secrets(&state, 2), [2, 3]);
    }

    #[test]
    fn way_out_of_a_change_with_a_node_that_is_away_for_good() {
        // It is expelled.
        let mut state = members(&["a", "b"]);
        rotate(&mut state, false).unwrap();
        run(&mut state, Command::ActivateKeys { epoch: 2 }).unwrap();
        taken(&mut state, 1, 2, 1);
        let refused = rotate(&mut state, false).unwrap_err().to_string();
        assert!(
            refused.contains(": b; ")
                && refused.contains("dsictl node remove")
                && refused.contains("--force"),
            "{refused}"
        );
        let remove = Command::RemoveNode { name: "b".into() };
        run(&mut state, remove).unwrap();
        taken(&mut state, 1, 2, 2);
        assert_eq!(
            rotate(&mut state, false),
            Ok(Outcome::Rotating { epoch: 3 })
        );

        // It is waited for no longer, then cut off until it is back.
        let mut state = members(&["a", "b"]);
        rotate(&mut state, false).unwrap();
        taken(&mut state, 1, 2, 1);
        let refused = rotate(&mut state, false).unwrap_err().to_string();
        assert!(
            refused.contains("yet: b; ") && refused.contains("--force"),
            "{refused}"
        );
        assert_eq!(rotate(&mut state, true), Ok(Outcome::Rotating { epoch: 2 }));
        assert_eq!(state.epochs, epochs(2, None));
        assert!(state.nodes[&2].takes(1) && !state.nodes[&2].takes(2));
        assert_eq!(rotate(&mut state, true), Ok(Outcome::Rotating { epoch: 3 }));
        assert!(
            state.nodes[&2].takes(2),
            "there is nothing else to send with"
        );
        run(&mut state, Command::ActivateKeys { epoch: 3 }).unwrap();
        assert_eq!(taken(&mut state, 2, 3, 3), 1);
        assert!(state.nodes[&2].takes(3));
    }

    #[test]
    fn claims_about_keys_are_bounded_and_never_fall() {
        let mut state = members(&["a"]);
        assert_eq!(taken(&mut state, 1, 9, 9), 0);
        let known = |state: &State| (state.nodes[&1].verifies_epoch, state.nodes[&1].sends_epoch);
        assert_eq!(known(&state), (1, 1));
        taken(&mut state, 1, 0, 0);
        assert_eq!(known(&state), (1, 1));
        assert_eq!(taken(&mut state, 7, 1, 1), 0, "nobody's");
    }

    #[test]
    fn policy_version_only_rises_and_only_for_this_cluster() {
        let mut state = state();
        assert_eq!(
            run(&mut state, policy(0, 7)),
            Err(Rejection::VersionNotRising {
                offered: 0,
                newest: 0
            })
        );
        assert_eq!(run(&mut state, policy(3, 7)), Ok(Outcome::PolicyAdded));
        for offered in [1, 3] {
            assert_eq!(
                run(&mut state, policy(offered, 7)),
                Err(Rejection::VersionNotRising { offered, newest: 3 })
            );
        }
        let foreign = Rejection::ForeignCluster {
            offered: Uuid::from_u128(8),
            own: Uuid::from_u128(7),
        };
        assert_eq!(run(&mut state, policy(4, 8)), Err(foreign));
        assert_eq!(run(&mut state, policy(4, 7)), Ok(Outcome::PolicyAdded));
        assert_eq!(state.newest_policy(), 4);
    }

    #[test]
    fn old_tokens_are_forgotten_but_their_ids_are_not_given_out_again() {
        let mut state = state();
        run(&mut state, create("a", None, 1)).unwrap();
        let late = Command::CreateToken {
            name: "b".into(),
            snid: None,
            hash: [2; 32],
            expires_unix_ms: LATER + 2 * TOKEN_MEMORY_MS,
            created_by: "anna".into(),
            again: false,
            approval: false,
            demands: Default::default(),
            now_unix_ms: LATER + TOKEN_MEMORY_MS + 1,
        };
        assert_eq!(run(&mut state, late), Ok(Outcome::TokenCreated { snid: 2 }));
        assert_eq!(state.token("a"), None);
        assert_eq!(
            run(&mut state, create("c", Some(1), 3)),
            Err(Rejection::SnIdUsed { snid: 1 })
        );
    }

    fn any_command() -> impl Strategy<Value = Command> {
        let name = prop::sample::select(vec!["a", "b", "c"]);
        let address = (0u8..4).prop_map(|host| format!("192.0.2.{}", host + 1));
        prop_oneof![
            (name.clone(), prop::option::of(0u32..5), 0u8..3)
                .prop_map(|(name, snid, hash)| create(name, snid, hash)),
            (
                name.clone(),
                0u8..3,
                address,
                prop::sample::select(vec![NOW, LATER])
            )
                .prop_map(|(name, hash, address, now)| join(name, hash, 0, &address, now)),
            name.clone()
                .prop_map(|name| Command::RemoveNode { name: name.into() }),
            (name.clone(), any::<bool>()).prop_map(|(name, held)| hold(name, held)),
            (name.clone(), any::<bool>(), any::<bool>()).prop_map(|(name, all, runs)| {
                Command::SetPhase {
                    phase: match runs {
                        true => Phase::Execution,
                        false => Phase::Installation,
                    },
                    names: (!all).then(|| name.into()).into_iter().collect(),
                }
            }),
            any::<bool>().prop_map(|force| Command::RotateKeys {
                secrets: (1..12)
                    .map(|snid| (snid, NodeSecret::new([1; 16])))
                    .collect(),
                force
            }),
            (0u32..5, 0u32..5, 0u32..5).prop_map(|(snid, verifies, sends)| Command::KeysTaken {
                snid,
                verifies,
                sends
            }),
            (1u32..6).prop_map(|epoch| Command::ActivateKeys { epoch }),
            (name, 0u32..6).prop_map(|(name, snid)| Command::SetTokenSnId {
                name: name.into(),
                snid
            }),
            (0u64..5, 7u128..9).prop_map(|(version, cluster)| policy(version, cluster)),
            (0u64..9, 0u8..3).prop_map(|(version, text)| apply(version, text)),
            (0u64..9, 0u8..3, 0u8..3).prop_map(|(version, text, before)| try_out(
                version,
                text,
                (version + 1, before)
            )),
            (0u64..9, 0u8..3, 0u64..9).prop_map(|(version, text, of)| confirm(
                version,
                text,
                Some(of)
            )),
            (0u64..9, any::<bool>())
                .prop_map(|(version, timed)| take_back(version, (!timed).then_some("anna"))),
        ]
    }

    /// All that managers are sent.
    fn for_managers(state: &State) -> impl PartialEq + std::fmt::Debug {
        let all: Vec<_> = state.admitted().collect();
        let nodes = all.iter().map(|node| {
            let keys = crate::keys::keys_of(state, node.snid, &all);
            let keys = keys.as_deref().map(crate::keys::read);
            (node.name.clone(), node.addresses.clone(), node.phase, keys)
        });
        (
            nodes.collect::<Vec<_>>(),
            (state.newest_policy(), state.policy_before_pending()),
            (state.pending().cloned(), state.signers().version()),
        )
    }

    proptest! {
        #[test]
        fn invariants_hold_after_any_commands(commands in prop::collection::vec(any_command(), 0..60)) {
            let mut state = state();
            let mut ever_joined: BTreeMap<SnId, String> = BTreeMap::new();
            for mut command in commands {
                // As a server does, which makes the certificate for the id that it finds.
                if let Command::Join { name, snid, .. } = &mut command {
                    *snid = state.token(name).map_or(0, |token| token.snid);
                }
                let before = state.clone();
                let decided = before.decide(&command);
                let silent = decided.is_ok_and(|(_, changes)| !changes.iter().any(Change::concerns_managers));
                match run(&mut state, command) {
                    Err(_) => prop_assert_eq!(&state, &before, "a rejected command changes nothing"),
                    Ok(Outcome::Joined { snid }) => {
                        let name = state.nodes()[&snid].name.clone();
                        prop_assert!(ever_joined.insert(snid, name).is_none(), "an id is given once");
                    }
                    Ok(_) => {}
                }
                if silent {
                    prop_assert_eq!(for_managers(&state), for_managers(&before), "managers are not told");
                }
                prop_assert!(state.newest_policy() >= before.newest_policy());
                prop_assert!(state.highest_policy() >= before.highest_policy());
                match state.pending() {
                    Some(pending) => {
                        prop_assert_eq!(pending.version + 1, pending.way_back);
                        prop_assert_eq!(pending.way_back, state.highest_policy());
                        prop_assert!(state.policies().contains_key(&pending.version));
                    }
                    None => prop_assert_eq!(state.newest_policy(), state.highest_policy()),
                }
                // What once was in force never changes what it says.
                for (version, record) in before.policies() {
                    prop_assert_eq!(state.policies()[version].source_sha256, record.source_sha256);
                }
                let KeyEpochs { active, next } = state.epochs;
                prop_assert!(active >= before.epochs.active);
                prop_assert!(next.is_none_or(|next| next == active + 1));
                for node in state.nodes.values() {
                    let newest = next.unwrap_or(active);
                    prop_assert!(node.secrets.len() <= 2, "two epochs are valid");
                    prop_assert!(node.secrets.contains_key(&active) && node.secrets.contains_key(&newest));
                    prop_assert!(node.verifies_epoch <= newest && node.sends_epoch <= active);
                    prop_assert!(node.secrets.keys().any(|epoch| node.takes(*epoch)), "all can send to it");
                }
                let mut addresses = BTreeSet::new();
                for (snid, node) in state.nodes() {
                    prop_assert!(state.used_snids.contains(snid));
                    prop_assert_eq!(&ever_joined[snid], &node.name);
                    prop_assert!(node.addresses.iter().all(|address| addresses.insert(*address)));
                }
                prop_assert!(state.tokens.values().all(|token| state.used_snids.contains(&token.snid)));
            }
        }
    }
}
