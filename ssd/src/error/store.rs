//! Failures of the replicated store and of its file.

use std::io;
use std::path::PathBuf;

use dsi_transport::address::ServerAddress;

use crate::state::format::NEWEST;

/// A failure of the store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A database operation failed.
    #[error("store {}: {source}", path.display())]
    Database {
        /// The store's file.
        path: PathBuf,
        /// The error from the database.
        source: Box<redb::Error>,
    },
    /// The store's file is corrupt.
    #[error(
        "store {}: the file is damaged: {fault}; if this is the cluster's only server, restore a backup with `ssd \
         restore`, otherwise remove the server with `dsictl server remove` and add another",
        path.display()
    )]
    Corrupt {
        /// The store's file.
        path: PathBuf,
        /// A description of the damage.
        fault: String,
    },
    /// A stored record cannot be decoded: the file is damaged, or of a newer release.
    #[error(
        "store {}: record `{key}` of table `{table}` is damaged: {fault}; if this is the cluster's only server, \
         restore a backup with `ssd restore`, otherwise remove the server with `dsictl server remove` and add another",
        path.display()
    )]
    Damaged {
        /// The store's file.
        path: PathBuf,
        /// The record's table.
        table: &'static str,
        /// The record's key.
        key: String,
        /// A description of the damage.
        fault: String,
    },
    /// The file was written by a newer release.
    #[error(
        "store {}: has format {format}, but this release supports formats up to {NEWEST}; upgrade the dsi package",
        path.display()
    )]
    Newer {
        /// The store's file.
        path: PathBuf,
        /// The file's format version.
        format: u32,
    },
    /// A command needs a store format that some server has not confirmed that it supports.
    #[error(
        "this change needs store format {format}, which is not available until every server has been upgraded and is \
         reachable (see `dsictl server ls`); nothing was changed"
    )]
    OldServers {
        /// The store format that the command needs.
        format: u32,
    },
    /// The store's file does not exist.
    #[error("store {}: not found; create one with `dsictl cluster init`", path.display())]
    Missing {
        /// The path at which the store was expected.
        path: PathBuf,
    },
    /// A store already exists where a new one was to be created.
    #[error("store {}: already exists; a cluster can be initialised only once", path.display())]
    Exists {
        /// The existing store's file.
        path: PathBuf,
    },
    /// The store's file cannot be prepared.
    #[error("store {}: {source}", path.display())]
    File {
        /// The store's file.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The store belongs to an arbiter, but the operation needs a server's.
    #[error(
        "store {}: belongs to an arbiter, which cannot read the data it stores; run this on a server (see `dsictl \
         server ls`)",
        path.display()
    )]
    Arbiter {
        /// The store's file.
        path: PathBuf,
    },
    /// The store belongs to a server, but an arbiter tried to open it.
    #[error("store {}: belongs to a server, but the certificate is for an arbiter", path.display())]
    NoArbiter {
        /// The store's file.
        path: PathBuf,
    },
    /// This server is not the leader.
    #[error(
        "this server is not the leader{}; nothing was changed",
        leader.as_ref().map(|leader| format!(" (the leader is {leader})")).unwrap_or_default()
    )]
    NotLeading {
        /// The leader's address, if it is known.
        leader: Option<ServerAddress>,
    },
    /// The server lost the leadership with the command in its Raft log. Another server may have the command too, and
    /// commit it.
    #[error(
        "the leader changed while the change was being replicated; check whether it took effect before you try again"
    )]
    LeaderChanged,
    /// A majority of the voters does not respond.
    #[error(
        "no quorum: a majority of the voters is not responding (see `dsictl server ls`); check whether the change took \
         effect before you try again"
    )]
    NoMajority,
    /// The store has stopped, after a failure that was logged.
    #[error("the store has stopped after a failure")]
    Stopped,
}
