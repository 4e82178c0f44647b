//! Where the cluster's decisions are kept, by a group of servers that may be a single one.
//!
//! A store takes commands, puts them in one order, keeps what they change, and tells when something has changed.
//! It decides nothing itself: that is [`State`]'s. What [`Store::propose`] has acknowledged survives a crash.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use dsi_proto::address::ServerAddress;
use dsi_proto::delta::Parts;
use dsi_proto::v1::{PolicyBundle, PolicyDelta};
use parking_lot::RwLockReadGuard;
use tokio::sync::{mpsc, watch};

use crate::journal::Line;
use crate::state::servers::ServerId;
use crate::state::{Command, Outcome, Rejection, State};

mod arbiter;
mod disk;
mod entry;
#[cfg(test)]
mod faults;
mod group;
#[cfg(test)]
mod histories;
mod image;
mod incoming;
mod kept;
mod members;
#[cfg(test)]
mod memory;
mod peers;
mod policies;
mod raft;
mod records;
#[cfg(test)]
mod schedules;
mod sealed;
#[cfg(test)]
mod seeded;
#[cfg(test)]
pub mod slow;
mod stopped;
#[cfg(test)]
mod tests;
mod wire;

pub use arbiter::ArbiterStore;
pub use group::{GroupStore, HEARTBEAT};
pub use image::{ImageError, Received};
pub use members::ServerStatus;
pub use peers::{
    CallingServer, Certifier, Credentials, MAX_MESSAGE as MAX_FROM_SERVER, PeersService,
};
pub use stopped::{Others, Stopped};

/// Files of a policy as they were applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyFiles {
    /// What is enforced.
    pub image: Vec<u8>,
    /// The XML.
    pub source: Vec<u8>,
    /// Detached CMS over the image, DER.
    pub signature: Vec<u8>,
}

impl PolicyFiles {
    /// As those of the policy of this version.
    pub fn parts(&self, version: u64) -> Parts<'_> {
        Parts {
            version,
            image: &self.image,
            source: &self.source,
            signature: &self.signature,
        }
    }
}

impl From<PolicyBundle> for PolicyFiles {
    fn from(bundle: PolicyBundle) -> Self {
        Self {
            image: bundle.image,
            source: bundle.source,
            signature: bundle.signature,
        }
    }
}

/// The files that a command brings.
#[derive(Clone, Debug)]
pub struct NewFiles {
    /// Of the policy.
    pub policy: Arc<PolicyFiles>,
    /// Of its way back, if it has to be confirmed.
    pub way_back: Option<Arc<PolicyFiles>>,
    /// None, or for each of these what was seen to make it of a stored policy. The store may keep these instead.
    pub deltas: Vec<PolicyDelta>,
}

impl From<PolicyFiles> for NewFiles {
    fn from(policy: PolicyFiles) -> Self {
        Self {
            policy: Arc::new(policy),
            way_back: None,
            deltas: Vec::new(),
        }
    }
}

/// A store that cannot do its work.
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

/// A command that was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// The cluster's state does not allow it.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The store cannot do its work.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// What a server is among the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It does the work.
    Leads,
    /// Another one does, which is there; or none, as far as it knows.
    Follows(Option<ServerAddress>),
    /// Its store has failed, for a reason that was logged: it has to be started again.
    Failed,
}

/// Counts the commands that changed something: who has seen revision n knows all changes up to it.
pub type Revision = u64;

/// An ordered log of commands and the state that they lead to. What is given here is that of a store which no other server has.
#[tonic::async_trait]
pub trait Store: Send + Sync + 'static {
    /// Carries a command out; returns when what it changed cannot be lost any more. `files` go with
    /// [`Command::AddPolicy`] and are kept with it, or not at all.
    async fn propose(
        &self,
        command: Command,
        files: Option<NewFiles>,
    ) -> Result<Outcome, ProposeError>;

    /// The state as of now. Held only for moments: proposals wait for it.
    fn state(&self) -> RwLockReadGuard<'_, State>;

    /// Tells when the state has changed.
    fn revisions(&self) -> watch::Receiver<Revision>;

    /// Tells when it has in a way that [concerns managers](crate::state::Change::concerns_managers): thousands of sessions are not
    /// woken for what one of their managers says of itself.
    fn news(&self) -> watch::Receiver<Revision>;

    /// The files of a policy; none if there is no such version.
    async fn policy_files(&self, version: u64) -> Result<Option<Arc<PolicyFiles>>, StoreError>;

    /// The delta as which a policy was stored, if it was.
    async fn policy_delta(&self, _version: u64) -> Result<Option<PolicyDelta>, StoreError> {
        Ok(None)
    }

    /// Entries of the journal from this number on, but not more than `most` at once.
    async fn journal(&self, _from: u64, _most: usize) -> Result<Vec<Line>, StoreError> {
        Ok(Vec::new())
    }

    /// Tells whether this server leads. Only one that does answers managers and administrators.
    fn standing(&self) -> watch::Receiver<Standing> {
        watch::channel(Standing::Leads).1
    }

    /// Makes sure that this server leads right now, by asking most of the others.
    async fn confirm(&self) -> bool {
        true
    }

    /// The cluster's servers, as this one sees them; only the leader knows how far the others are.
    fn servers(&self) -> Vec<ServerStatus> {
        Vec::new()
    }

    /// The whole state as it is now, in pieces, for a backup.
    fn copy(&self) -> mpsc::Receiver<Result<Vec<u8>, StoreError>> {
        mpsc::channel(1).1
    }

    /// Waits until a server that was taken out of the cluster has no vote any more, and another one leads; false if that takes
    /// too long.
    async fn parted_from(&self, _: ServerId) -> bool {
        true
    }

    /// Lets go of the file.
    async fn close(&self) {}
}
