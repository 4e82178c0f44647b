//! Why the state machine rejects a command, with the message that the client sees.

use std::net::IpAddr;

use dsi_bundle::signers::SignersError;
use uuid::Uuid;

use super::administrators::{AdministratorsRejection, NotAllowed};
use super::servers::ServersRejection;
use super::{MAX_ADDRESSES, MAX_SNID, SnId};

/// Why the state machine rejects a command.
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
    Signers(Box<SignersError>),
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
