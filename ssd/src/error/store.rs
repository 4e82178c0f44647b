//! Failures of the replicated store and of its file.

use std::io;
use std::path::PathBuf;

use dsi_transport::address::ServerAddress;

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
        "store {}: the file is damaged: {fault}; if this is the cluster's only server, `ssd restore` a backup, otherwise take \
         the server out (`dsictl server remove`) and add another one",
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
        "store {}: record `{key}` of table `{table}` is damaged: {fault}; if this is the cluster's only server, restore the \
         file from a backup, otherwise take the server out (`dsictl server remove`) and add another one",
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
    /// There is no store where one should be.
    #[error("store {}: not there; `dsictl cluster init` makes one", path.display())]
    Missing {
        /// Where it should be.
        path: PathBuf,
    },
    /// There is one where none should be.
    #[error("store {}: there already; a cluster is initialised once", path.display())]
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
        "store {}: it is an arbiter's, which cannot read what it keeps: do this on a server (`dsictl server ls` lists them)",
        path.display()
    )]
    Arbiter {
        /// Its file.
        path: PathBuf,
    },
    /// It is none of an arbiter's.
    #[error("store {}: it is a server's, and the certificate is an arbiter's", path.display())]
    NoArbiter {
        /// Its file.
        path: PathBuf,
    },
    /// Another server leads, or none.
    #[error(
        "this server does not lead{}; nothing was done",
        leader.as_ref().map(|leader| format!(", {leader} does")).unwrap_or_default()
    )]
    NotLeading {
        /// Where the one is that does.
        leader: Option<ServerAddress>,
    },
    /// The other servers do not answer.
    #[error(
        "most of the servers that vote do not answer (`dsictl server ls`); look whether it was done before you try again"
    )]
    NoMajority,
    /// The store is gone, after a failure that was logged.
    #[error("the store has stopped after a failure")]
    Stopped,
}
