//! Why the state machine rejects a command, with the message that the client sees.

use std::net::IpAddr;

use dsi_bundle::signers::SignersError;
use uuid::Uuid;

use super::administrators::{AdministratorsRejection, NotAllowed};
use super::audit_levels::LevelRejection;
use super::network::NetworkRejection;
use super::retention::MIN_KEPT;
use super::servers::ServersRejection;
use super::{MAX_ADDRESSES, MAX_SNID, SnId};

/// Why the state machine rejects a command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The name belongs to a member.
    #[error(
        "node `{name}` is already a member, with SnID {snid}; if it no longer has a valid certificate, re-enrol it \
         with `dsictl node join-token {name} --again`"
    )]
    NameTaken {
        /// The name.
        name: String,
        /// The member's id.
        snid: SnId,
    },
    /// The id belongs, or once belonged, to somebody.
    #[error(
        "SnID {snid} was assigned before and cannot be reused; omit it to let the server choose one"
    )]
    SnIdUsed {
        /// The id.
        snid: SnId,
    },
    /// The id is none.
    #[error("invalid SnID {snid}: must be 1 to {MAX_SNID}")]
    SnIdRange {
        /// The id.
        snid: SnId,
    },
    /// All ids have been given out.
    #[error("all {MAX_SNID} SnIDs have been assigned")]
    SnIdsExhausted,
    /// Its manager has come by a newer one.
    #[error(
        "this certificate of node `{name}` is superseded: a newer one has been used; if the node was restored to an \
         earlier state, re-enrol it with `dsictl node join-token {name} --again`; otherwise its key was copied"
    )]
    CertificateReplaced {
        /// The node's name.
        name: String,
    },
    /// It was not renewed in time.
    #[error(
        "the certificate of node `{name}` expired at {at}; re-enrol the node with `dsictl node join-token {name} \
         --again`"
    )]
    CertificateEnded {
        /// The node's name.
        name: String,
        /// When it ended, RFC 3339.
        at: String,
    },
    /// There is no such token.
    #[error("the join token is not valid for node `{name}`")]
    TokenUnknown {
        /// The name that was claimed.
        name: String,
    },
    /// A node joined with it before.
    #[error(
        "the join token for `{name}` was already used; create another with `dsictl node join-token`"
    )]
    TokenSpent {
        /// The name.
        name: String,
    },
    /// It came too late.
    #[error(
        "the join token for `{name}` has expired; create another with `dsictl node join-token`"
    )]
    TokenExpired {
        /// The name.
        name: String,
    },
    /// An administrator has to let it in, and has not.
    #[error(
        "this node was not approved as `{name}`, and another machine has since presented the same token; create a new \
         token, and find out who else has this one"
    )]
    NotApproved {
        /// The name.
        name: String,
    },
    /// It calls from an address that is not its own.
    #[error(
        "node `{name}` is not allowed to connect from {from}; if that is the node's address, create a new token with a \
         different `--from` and the other options unchanged (add `--again` if it is already a member)"
    )]
    OtherSource {
        /// The name.
        name: String,
        /// The address.
        from: String,
    },
    /// It has not proved since its quarantine which machine it is.
    #[error(
        "node `{name}` must prove its machine identity again; run `dsictl node join-token {name} --again`, run `smd \
         join` on the node, then restore it"
    )]
    NotAttested {
        /// The name.
        name: String,
    },
    /// There is nobody to be let in.
    #[error(
        "no node is awaiting approval as `{name}` (see `dsictl node list`); a node awaits approval while it runs `smd \
         join` with a token created with `--approval`"
    )]
    NobodyWaits {
        /// The name.
        name: String,
    },
    /// It is not the one that the administrator means.
    #[error(
        "the node awaiting approval as `{name}` has the key {key}; if `smd join` on the node shows the same key, pass \
         it or at least its first 16 digits; otherwise another machine has presented the token"
    )]
    OtherKey {
        /// The name.
        name: String,
        /// The hash of its key.
        key: String,
    },
    /// An administrator gave the token's holder another id while he joined.
    #[error(
        "the SnID of `{name}` was changed to {snid} during the join; join again with the same token"
    )]
    SnIdMoved {
        /// The name.
        name: String,
        /// The id now.
        snid: SnId,
    },
    /// No token waits for a node of this name.
    #[error("no node or unused join token is named `{name}`")]
    NoSuchName {
        /// The name.
        name: String,
    },
    /// There is no node of this name.
    #[error("node `{name}` not found; see `dsictl node list`")]
    NoSuchNode {
        /// The name.
        name: String,
    },
    /// The node has joined: its id is in its certificate and in its peers' kernels.
    #[error(
        "node `{name}` has already joined, and its certificate is bound to SnID {snid}; an SnID can be set only before \
         the node joins"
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
        "other nodes cannot reach this node at {address}; specify another address with `smd join --address`"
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
        "the key rotation to epoch {epoch} is in progress, and these nodes do not have the new keys yet: {}; wait, \
         remove them with `dsictl node remove`, or continue without them with `dsictl key rotate --force`",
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
        "keys older than epoch {epoch} are still in use because of these nodes: {}; wait for them to reconnect, remove \
         them with `dsictl node remove`, or use `dsictl key rotate --force` to cut them off until they reconnect",
        names.join(", ")
    )]
    KeysInUse {
        /// The epoch in use.
        epoch: u32,
        /// Who lags.
        names: Vec<String>,
    },
    /// Another administrator came between.
    #[error("the root certificates were changed concurrently; see `dsictl ca ls`")]
    RootsChanged,
    /// A node came between.
    #[error("the node list was changed concurrently; try again")]
    NodesChanged,
    /// All epochs have been used.
    #[error("key epochs are exhausted: {0} is the last")]
    EpochsExhausted(u32),
    /// The policy is not newer.
    #[error(
        "policy version {offered} is not higher than the cluster's newest version ({newest}); use a higher version"
    )]
    VersionNotRising {
        /// Version offered.
        offered: u64,
        /// Newest version.
        newest: u64,
    },
    /// A policy has to be confirmed or taken back first.
    #[error(
        "policy {version} is awaiting confirmation; run `dsictl policy confirm` or `dsictl policy rollback`, then try \
         again"
    )]
    Unconfirmed {
        /// Its version.
        version: u64,
    },
    /// The time was out, or an administrator has taken it back.
    #[error(
        "policy {version} was rolled back: policy {way_back} restored the previous policy; `dsictl policy rollback \
         {version}` reapplies {version} under a new version"
    )]
    TakenBack {
        /// The version that was to be confirmed or taken back.
        version: u64,
        /// Its way back.
        way_back: u64,
    },
    /// Nobody waits for this.
    #[error("policy {version} is not awaiting confirmation")]
    NotPending {
        /// The version.
        version: u64,
    },
    /// A way back is the next version.
    #[error("the rollback policy for policy {version} must be version {}, not {found}", .version.saturating_add(1))]
    WayBackVersion {
        /// The policy.
        version: u64,
        /// The version of its way back.
        found: u64,
    },
    /// A way back leads to what is in force.
    #[error("the rollback policy does not match the active policy (version {in_force}); try again")]
    WayBackElsewhere {
        /// The policy in force.
        in_force: u64,
    },
    /// There is nothing to go back to.
    #[error(
        "there is no policy to roll back to; apply the first policy without `--confirm-within`, in permissive mode if \
         it must not deny anything"
    )]
    NoWayBack,
    /// A confirmation says the same again.
    #[error("the confirming policy does not match policy {version}")]
    ConfirmsOther {
        /// The policy that waits.
        version: u64,
    },
    /// The change of the signers is not believed.
    #[error(transparent)]
    Signers(Box<SignersError>),
    /// A policy was applied while the signers were about to change, or the other way round.
    #[error("the active policy or its signers were changed concurrently; try again")]
    Overtaken,
    /// What is wished of the servers cannot be.
    #[error(transparent)]
    Servers(ServersRejection),
    /// What is wished of the administrators cannot be.
    #[error(transparent)]
    Administrators(AdministratorsRejection),
    /// The network cannot be changed like this.
    #[error(transparent)]
    Network(#[from] NetworkRejection),
    /// The audit level cannot be set.
    #[error(transparent)]
    AuditLevel(#[from] LevelRejection),
    /// CAs were signed for zones that the node may no longer host.
    #[error("the zones that the node may host have changed; try again")]
    HostingChanged,
    /// Too few policy versions would be kept.
    #[error("at least {MIN_KEPT} policy versions must be kept")]
    RetentionTooShort,
    /// A client gave two requests the same id.
    #[error("request id {id} was already used for a different request; use a new one")]
    RequestIdReused {
        /// The id.
        id: Uuid,
    },
    /// Who wishes it may not.
    #[error(transparent)]
    NotAllowed(NotAllowed),
    /// The policy is for somebody else.
    #[error("the policy is for cluster {offered}, but this is cluster {own}")]
    ForeignCluster {
        /// Cluster in the policy's header.
        offered: Uuid,
        /// This cluster.
        own: Uuid,
    },
}
