//! Stops the messages of a leader that has been deposed.
//!
//! openraft 0.9 keeps a leader's replication tasks when it steps down. A task that was waiting to retry then reads a
//! range of the log that the next leader has overwritten or purged, and sends it under the old vote. A follower that
//! still has that vote would append entries that do not belong after its own.
//!
//! A server stores the higher vote before it changes its log, and a task reads the log before it sends. So if the vote
//! is unchanged here, the entries are the leader's.

use std::sync::Arc;

use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError,
};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, LogIdOptionExt as _, RaftNetwork, RaftNetworkFactory, Snapshot};

use crate::state::servers::ServerId;
use crate::store::disk::Disk;
use crate::store::log::types::{Member, Types, Vote};

type SendError = RPCError<ServerId, Member, RaftError<ServerId>>;

/// A network, or a connection of it, that replicates only under this server's current vote.
pub struct Fenced<N> {
    network: N,
    disk: Arc<Disk>,
}

impl<N> Fenced<N> {
    /// Wraps the network of the server that runs on this disk.
    pub fn new(network: N, disk: Arc<Disk>) -> Self {
        Self { network, disk }
    }
}

impl<N: RaftNetworkFactory<Types>> RaftNetworkFactory<Types> for Fenced<N> {
    type Network = Fenced<N::Network>;

    async fn new_client(&mut self, target: ServerId, member: &Member) -> Self::Network {
        let client = self.network.new_client(target, member).await;
        Fenced::new(client, self.disk.clone())
    }
}

impl<N: RaftNetwork<Types>> RaftNetwork<Types> for Fenced<N> {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<ServerId>, SendError> {
        // This response makes openraft end the replication task.
        if let Some(higher) = self.disk.vote_above(request.vote) {
            return Ok(AppendEntriesResponse::HigherVote(higher));
        }
        // A replication task also outlives a membership change, which does not change the vote. So check that the
        // entries to send have not been purged.
        let next = request.prev_log_id.next_index();
        let first = request.entries.first();
        if first.is_some_and(|first| first.log_id.index != next) {
            let purged = AnyError::error("the entries to send have been purged");
            return Err(NetworkError::new(&purged).into());
        }
        self.network.append_entries(request, option).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<ServerId>,
        option: RPCOption,
    ) -> Result<VoteResponse<ServerId>, SendError> {
        self.network.vote(request, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<ServerId>, StreamingError<Types, Fatal<ServerId>>> {
        if let Some(higher) = self.disk.vote_above(vote) {
            return Ok(SnapshotResponse::new(higher));
        }
        let sent = self.network.full_snapshot(vote, snapshot, cancel, option);
        sent.await
    }
}
