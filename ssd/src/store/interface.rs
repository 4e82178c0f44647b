//! The [`Store`] trait, and the types in its methods.

use std::sync::Arc;

use dsi_api::v1::{PolicyBundle, PolicyDelta};
use dsi_bundle::delta::Parts;
use dsi_transport::address::ServerAddress;
use parking_lot::RwLockReadGuard;
use tokio::sync::{mpsc, watch};

use crate::error::StoreError;
use crate::state::journal::Line;
use crate::state::servers::{Server, ServerId};
use crate::state::{Command, Outcome, Rejection, State, format};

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

/// Why a command was not committed.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// The cluster's state does not allow it.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The store cannot do its work.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Whether this server is the leader.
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

/// A server that lacks no more entries than this has everything but what is on its way.
const NEAR: u64 = 64;

/// A server as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerStatus {
    /// Its id.
    pub id: ServerId,
    /// It.
    pub server: Server,
    /// It is the one that tells this.
    pub leads: bool,
    /// It has a vote.
    pub votes: bool,
    /// It does not answer.
    pub away: bool,
    /// Entries that it is not known to have.
    pub behind: u64,
    /// It is not known to have anything.
    pub empty: bool,
}

impl ServerStatus {
    /// Whether it could go on alone with all that was acknowledged, but for what is on its way.
    pub fn is_ready(&self) -> bool {
        !self.away && !self.empty && self.behind <= NEAR
    }
}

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

    /// The [format](crate::state::format) that the store has reached. Every server must support it.
    fn format_in_use(&self) -> u32 {
        format::NEWEST
    }

    /// The newest format that a command may have: the one in use, or a newer one that every server has announced to
    /// this leader. Do not call it while holding [`Store::state`].
    fn usable_format(&self) -> u32 {
        format::NEWEST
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
