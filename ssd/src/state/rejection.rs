//! Why the state machine rejects a command, with the message that the client sees.

use std::net::IpAddr;

use dsi_api::MIN_KEPT;
use dsi_bundle::signers::SignersError;
use uuid::Uuid;

use super::administrators::{AdministratorsRejection, NotAllowed};
use super::audit_levels::LevelRejection;
use super::network::NetworkRejection;
use super::servers::ServersRejection;
use super::{LoginRejection, MAX_ADDRESSES, MAX_SNID, PoolRejection, SnId};

/// Why the state machine rejects a command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The signature is not by the current recovery code, or was already used.
    #[error("this is not the cluster's current recovery code, or the request was already used")]
    RecoveryCode,
    /// The grant for the recovery code is not for the new signers, or lacks their signatures.
    #[error(
        "the new signers have not signed the grant for the recovery code: start the change again"
    )]
    Grant,
    /// A node of the cluster already has the requested name.
    #[error(
        "node `{name}` is already a member, with SnID {snid}; if it no longer has a valid certificate, re-enrol it \
         with `dsictl node join-token {name} --again`"
    )]
    NameTaken {
        /// The requested name.
        name: String,
        /// The SnID of the node that has the name.
        snid: SnId,
    },
    /// The SnID is assigned, or was assigned before.
    #[error(
        "SnID {snid} was assigned before and cannot be reused, or belongs to a pool; omit it to let the server choose one"
    )]
    SnIdUsed {
        /// The requested SnID.
        snid: SnId,
    },
    /// The SnID is out of range.
    #[error("invalid SnID {snid}: must be 1 to {MAX_SNID}")]
    SnIdRange {
        /// The requested SnID.
        snid: SnId,
    },
    /// All SnIDs have been assigned.
    #[error("all {MAX_SNID} SnIDs have been assigned")]
    SnIdsExhausted,
    /// The node's manager has already used a newer certificate.
    #[error(
        "this certificate of node `{name}` is superseded: a newer one has been used; if the node was restored to an \
         earlier state, re-enrol it with `dsictl node join-token {name} --again`; otherwise its key was copied"
    )]
    CertificateReplaced {
        /// The node's name.
        name: String,
    },
    /// The node's certificate was not renewed in time.
    #[error(
        "the certificate of node `{name}` expired at {at}; re-enrol the node with `dsictl node join-token {name} \
         --again`"
    )]
    CertificateEnded {
        /// The node's name.
        name: String,
        /// When the certificate expired, RFC 3339.
        at: String,
    },
    /// No join token matches the node's name and the secret.
    #[error("the join token is not valid for node `{name}`")]
    TokenUnknown {
        /// The name that was claimed.
        name: String,
    },
    /// A node has already joined with the token.
    #[error(
        "the join token for `{name}` was already used; create another with `dsictl node join-token`"
    )]
    TokenSpent {
        /// The name that the token is for.
        name: String,
    },
    /// The token has expired.
    #[error(
        "the join token for `{name}` has expired; create another with `dsictl node join-token`"
    )]
    TokenExpired {
        /// The name that the token is for.
        name: String,
    },
    /// The node needs an administrator's approval and does not have it.
    #[error(
        "this node was not approved as `{name}`, and another machine has since presented the same token; create a new \
         token, and find out who else has this one"
    )]
    NotApproved {
        /// The name that the node claims.
        name: String,
    },
    /// The node connects from an address that its token does not allow.
    #[error(
        "node `{name}` is not allowed to connect from {from}; if that is the node's address, create a new token with a \
         different `--from` and the other options unchanged (add `--again` if it is already a member)"
    )]
    OtherSource {
        /// The node's name.
        name: String,
        /// The source address of the connection.
        from: String,
    },
    /// The node has not proved its machine identity since it was quarantined.
    #[error(
        "node `{name}` must prove its machine identity again; run `dsictl node join-token {name} --again`, run `smd \
         join` on the node, then restore it"
    )]
    NotAttested {
        /// The node's name.
        name: String,
    },
    /// No node awaits approval under this name.
    #[error(
        "no node is awaiting approval as `{name}` (see `dsictl node list`); a node awaits approval while it runs `smd \
         join` with a token created with `--approval`"
    )]
    NobodyWaits {
        /// The name that the administrator gave.
        name: String,
    },
    /// The waiting node's key does not match the one that the administrator gave.
    #[error(
        "the node awaiting approval as `{name}` has the key {key}; if `smd join` on the node shows the same key, pass \
         it or at least its first 16 digits; otherwise another machine has presented the token"
    )]
    OtherKey {
        /// The waiting node's name.
        name: String,
        /// The hash of the waiting node's key.
        key: String,
    },
    /// An administrator changed the token's SnID while the node was joining.
    #[error(
        "the SnID of `{name}` was changed to {snid} during the join; join again with the same token"
    )]
    SnIdMoved {
        /// The node's name.
        name: String,
        /// The SnID that the join token now reserves.
        snid: SnId,
    },
    /// No node or unspent token has this name.
    #[error("no node or unused join token is named `{name}`")]
    NoSuchName {
        /// The name that was not found.
        name: String,
    },
    /// There is no node of this name.
    #[error("node `{name}` not found; see `dsictl node list`")]
    NoSuchNode {
        /// The name that was not found.
        name: String,
    },
    /// The node has joined, so its SnID is in its certificate and in its peers' kernels.
    #[error(
        "node `{name}` has already joined, and its certificate is bound to SnID {snid}; an SnID can be set only before \
         the node joins"
    )]
    AlreadyJoined {
        /// The node's name.
        name: String,
        /// The node's SnID.
        snid: SnId,
    },
    /// The node has too many addresses, or none by which other nodes could recognise it.
    #[error("a node needs 1 to {MAX_ADDRESSES} addresses, not {count}")]
    AddressCount {
        /// How many addresses were given.
        count: usize,
    },
    /// The address is not a unicast address that other nodes can reach.
    #[error(
        "other nodes cannot reach this node at {address}; specify another address with `smd join --address`"
    )]
    AddressUnusable {
        /// The rejected address.
        address: IpAddr,
    },
    /// The address belongs to another node.
    #[error("address {address} belongs to node `{owner}`")]
    AddressTaken {
        /// The rejected address.
        address: IpAddr,
        /// The name of the node that has the address.
        owner: String,
    },
    /// Another key rotation is still in progress.
    #[error(
        "the key rotation to epoch {epoch} is in progress, and these nodes do not have the new keys yet: {}; wait, \
         remove them with `dsictl node remove`, or continue without them with `dsictl key rotate --force`",
        names.join(", ")
    )]
    RotationUnderWay {
        /// The key epoch that is being distributed.
        epoch: u32,
        /// The nodes that do not have the new epoch's keys yet.
        names: Vec<String>,
    },
    /// Some nodes still depend on the keys that the rotation would retire.
    #[error(
        "keys older than epoch {epoch} are still in use because of these nodes: {}; wait for them to reconnect, remove \
         them with `dsictl node remove`, or use `dsictl key rotate --force` to cut them off until they reconnect",
        names.join(", ")
    )]
    KeysInUse {
        /// The active key epoch.
        epoch: u32,
        /// The nodes that keep the older keys in use.
        names: Vec<String>,
    },
    /// Another administrator changed the root certificates concurrently.
    #[error("the root certificates were changed concurrently; see `dsictl ca ls`")]
    RootsChanged,
    /// A node joined or renewed its certificate concurrently.
    #[error("the node list was changed concurrently; try again")]
    NodesChanged,
    /// All key epoch numbers have been used.
    #[error("key epochs are exhausted: {0} is the last")]
    EpochsExhausted(u32),
    /// The policy's version is not higher than the newest one.
    #[error(
        "policy version {offered} is not higher than the cluster's newest version ({newest}): another policy was \
         stored first; review it with `dsictl policy show`, then apply yours again"
    )]
    VersionNotRising {
        /// The version of the rejected policy.
        offered: u64,
        /// The cluster's highest policy version.
        newest: u64,
    },
    /// The pending policy must be confirmed or rolled back first.
    #[error(
        "policy {version} is awaiting confirmation; run `dsictl policy confirm` or `dsictl policy rollback`, then try \
         again"
    )]
    Unconfirmed {
        /// The pending policy's version.
        version: u64,
    },
    /// The policy has been rolled back, automatically or by an administrator.
    #[error(
        "policy {version} was rolled back: policy {way_back} restored the previous policy; `dsictl policy rollback \
         {version}` reapplies {version} under a new version"
    )]
    TakenBack {
        /// The version that was to be confirmed or rolled back.
        version: u64,
        /// The version of its rollback policy.
        way_back: u64,
    },
    /// The policy is not awaiting confirmation.
    #[error("policy {version} is not awaiting confirmation")]
    NotPending {
        /// The policy version that the request named.
        version: u64,
    },
    /// A rollback policy must have the version that directly follows its policy's.
    #[error("the rollback policy for policy {version} must be version {}, not {found}", .version.saturating_add(1))]
    WayBackVersion {
        /// The version of the policy to confirm.
        version: u64,
        /// The version that its rollback policy has.
        found: u64,
    },
    /// A rollback policy must have the same source as the active policy.
    #[error("the rollback policy does not match the active policy (version {in_force}); try again")]
    WayBackElsewhere {
        /// The active policy's version.
        in_force: u64,
    },
    /// There is no policy to roll back to.
    #[error(
        "there is no policy to roll back to; apply the first policy without `--confirm-within`, in permissive mode if \
         it must not deny anything"
    )]
    NoWayBack,
    /// A confirmation must have the same source as the pending policy.
    #[error("the confirming policy does not match policy {version}")]
    ConfirmsOther {
        /// The pending policy's version.
        version: u64,
    },
    /// The change of the signer set failed verification.
    #[error(transparent)]
    Signers(Box<SignersError>),
    /// The signers or the policies changed between the check of a request and its commit.
    #[error("the active policy or its signers were changed concurrently; try again")]
    Overtaken,
    /// The change to the servers is rejected.
    #[error(transparent)]
    Servers(ServersRejection),
    /// The change to the administrators is rejected.
    #[error(transparent)]
    Administrators(AdministratorsRejection),
    /// The change to the network state is rejected.
    #[error(transparent)]
    Network(#[from] NetworkRejection),
    /// The change to a pool is rejected.
    #[error(transparent)]
    Pool(#[from] PoolRejection),
    /// The change to the providers or logins is rejected.
    #[error(transparent)]
    Login(#[from] LoginRejection),
    /// The audit level cannot be set.
    #[error(transparent)]
    AuditLevel(#[from] LevelRejection),
    /// Zones cannot be quarantined or restored.
    #[error(transparent)]
    ZoneQuarantine(#[from] super::zone_quarantine::ZoneQuarantineRejection),
    /// A node's CAs were signed for zones that the node may no longer host.
    #[error("the zones that the node may host have changed; try again")]
    HostingChanged,
    /// Too few policy versions would be kept.
    #[error("at least {MIN_KEPT} policy versions must be kept")]
    RetentionTooShort,
    /// A client gave two requests the same id.
    #[error("request id {id} was already used for a different request; use a new one")]
    RequestIdReused {
        /// The reused request id.
        id: Uuid,
    },
    /// The client is not authorized for the command.
    #[error(transparent)]
    NotAllowed(NotAllowed),
    /// The policy is for another cluster.
    #[error("the policy is for cluster {offered}, but this is cluster {own}")]
    ForeignCluster {
        /// The cluster UUID in the policy's header.
        offered: Uuid,
        /// This cluster's UUID.
        own: Uuid,
    },
}
