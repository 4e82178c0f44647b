//! Failures of the replicated store and of its file.

use std::io;
use std::path::PathBuf;

use dsi_transport::address::ServerAddress;

use crate::state::format::NEWEST;

/// A failure of the store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The database refused.
    #[error("store {}: {source}", path.display())]
    Database {
        /// Its file.
        path: PathBuf,
        /// Why.
        source: Box<redb::Error>,
    },
    /// The file is not what was written.
    #[error(
        "store {}: the file is damaged: {fault}; if this is the cluster's only server, restore a backup with `ssd \
         restore`, otherwise remove the server with `dsictl server remove` and add another",
        path.display()
    )]
    Corrupt {
        /// The store's file.
        path: PathBuf,
        /// What is wrong with it.
        fault: String,
    },
    /// A stored record makes no sense: the file is damaged, or of a newer release.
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
        /// The record.
        key: String,
        /// What is wrong with it.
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
        /// Its format.
        format: u32,
    },
    /// A server is not known to support a command.
    #[error(
        "this change needs store format {format}, which is not available until every server has been upgraded and is \
         reachable (see `dsictl server ls`); nothing was changed"
    )]
    OldServers {
        /// The command's format.
        format: u32,
    },
    /// There is no store where one should be.
    #[error("store {}: not found; create one with `dsictl cluster init`", path.display())]
    Missing {
        /// Where it should be.
        path: PathBuf,
    },
    /// There is one where none should be.
    #[error("store {}: already exists; a cluster can be initialised only once", path.display())]
    Exists {
        /// Its file.
        path: PathBuf,
    },
    /// Its file cannot be prepared.
    #[error("store {}: {source}", path.display())]
    File {
        /// Its file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// It is an arbiter's.
    #[error(
        "store {}: belongs to an arbiter, which cannot read the data it stores; run this on a server (see `dsictl \
         server ls`)",
        path.display()
    )]
    Arbiter {
        /// Its file.
        path: PathBuf,
    },
    /// It is none of an arbiter's.
    #[error("store {}: belongs to a server, but the certificate is for an arbiter", path.display())]
    NoArbiter {
        /// Its file.
        path: PathBuf,
    },
    /// Another server leads, or none.
    #[error(
        "this server is not the leader{}; nothing was changed",
        leader.as_ref().map(|leader| format!(" (the leader is {leader})")).unwrap_or_default()
    )]
    NotLeading {
        /// Where the one is that does.
        leader: Option<ServerAddress>,
    },
    /// The server lost the leadership with the command in its log. Another server may have it too, and commit it.
    #[error(
        "the leader changed while the change was being replicated; check whether it took effect before you try again"
    )]
    LeaderChanged,
    /// The other servers do not answer.
    #[error(
        "no quorum: a majority of the voters is not responding (see `dsictl server ls`); check whether the change took \
         effect before you try again"
    )]
    NoMajority,
    /// The store is gone, after a failure that was logged.
    #[error("the store has stopped after a failure")]
    Stopped,
}
