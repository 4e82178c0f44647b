//! Format versions. One number covers the commands in the log, the store's tables, snapshots and backups.
//!
//! Each server announces the newest format that it supports. The leader proposes a command only if all of them support
//! its format, and a store takes a format with the first command that has it. A new command, field or value, and any
//! change in what a command does, needs a new format.

/// The first store format with Raft replication.
pub(crate) const BASE: u32 = 2;

/// The store format that adds policies that are stored as deltas.
pub(crate) const DELTAS: u32 = 3;

/// The store format that adds the network state, audit levels and the role `ids`.
pub const NETWORK: u32 = 4;

/// The store format that adds the zones' identities.
pub(crate) const IDENTITIES: u32 = 5;

/// The store format that adds receipts for requests, retention, and the release of unused SnIDs.
pub(crate) const RECEIPTS: u32 = 6;

/// The store format that adds one command to record the key epochs of many nodes.
pub(crate) const KEY_REPORTS: u32 = 7;

/// The store format that adds pools.
pub(crate) const POOLS: u32 = 8;

/// The store format that adds the Kubernetes settings.
pub(crate) const KUBERNETES: u32 = 9;

/// The store format that adds logins, and the cloud identities of pools.
pub(crate) const SIGN_IN: u32 = KUBERNETES;

/// The store format of the servers that accept policy images with the safe defaults.
pub(crate) const SAFE_DEFAULTS: u32 = 10;

/// The store format that adds the blocked addresses of removed nodes, the pod networks, and the nodes' link-local and pods'
/// addresses.
pub(crate) const BLOCKING: u32 = SAFE_DEFAULTS;

/// The store format that adds automatic key rotations.
pub(crate) const KEY_RENEWALS: u32 = SAFE_DEFAULTS;

/// The store format in which old journal entries are archived instead of deleted.
pub(crate) const JOURNAL_ARCHIVE: u32 = SAFE_DEFAULTS;

/// The store format that adds the recovery code, and the record of a restore.
pub(crate) const RECOVERY: u32 = SAFE_DEFAULTS;

/// The store format that adds the zones in quarantine, and the audit level `activity`.
pub(crate) const ZONE_QUARANTINE: u32 = SAFE_DEFAULTS;

/// The store format that adds administrators and grants that are limited to zones.
pub(crate) const SCOPES: u32 = SAFE_DEFAULTS;

/// The newest store format that this release supports.
pub(crate) const NEWEST: u32 = SAFE_DEFAULTS;

/// The newest store format of [`dsi_api::PREVIOUS_RELEASE`]. A server that lacks it is refused, so every command up to
/// it can be proposed at any time.
pub(crate) const PREVIOUS: u32 = KUBERNETES;
