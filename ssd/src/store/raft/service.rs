//! The `Peers` gRPC service, which receives Raft messages from the other servers.
//!
//! A caller is authenticated by its certificate. A removed server is rejected as soon as this one knows of the removal.

use std::sync::Arc;

use dsi_api::peers::peers_server::Peers;
use dsi_api::peers::{
    self, AppendRequest, AppendResponse, CertifyRequest, CertifyResponse, ElectRequest,
    ElectResponse, InstallPart, InstallResponse, PingRequest, PingResponse, PreVoteResponse,
    append_response,
};
use dsi_pki::{Identity, Role};
use dsi_storage::seal::Seal;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, AppendError, VoteRequest};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

use super::election::Elections;
use super::handover;
use super::network::{PIECES, SILENCE};
use super::storage::RaftStorage;
use super::transfer::{SnapshotReceiver, TransferError};
use crate::clock::Clock;
use crate::identity::ca;
use crate::state::format;
use crate::state::servers::{Server, ServerId};
use crate::store::disk::Disk;
use crate::store::log::sealing::{self, UnsealError};
use crate::store::log::types::{Raft, Vote};
use crate::store::log::wire::{self, WireError};
use crate::vitals::AllVitals;

/// The service that the other servers call.
pub struct PeersService {
    pub(crate) raft: Raft,
    pub(crate) elections: Arc<Elections>,
    pub(crate) disk: Arc<Disk>,
    pub(crate) vitals: AllVitals,
    /// Decrypts data from an arbiter. None on an arbiter.
    pub(crate) seal: Option<Arc<Seal>>,
    /// Renews an arbiter's certificate. None on an arbiter.
    pub(crate) certifier: Option<Certifier>,
}

impl PeersService {
    fn storage(&self) -> RaftStorage {
        RaftStorage(self.disk.clone())
    }

    async fn wants_state(&self) -> Result<bool, Status> {
        let wants = self.storage().on_disk(Disk::wants_state).await;
        wants.map_err(stops)
    }

    /// Checks that a message is for this server, and from a member of the cluster. Returns the seal that decrypts it,
    /// if the sender is an arbiter.
    fn check<T>(
        &self,
        request: &Request<T>,
        to: ServerId,
        vote: &Vote,
    ) -> Result<Option<Arc<Seal>>, Status> {
        if to != self.disk.own() {
            return Err(Status::failed_precondition(format!(
                "the message is for server {to}, but this is server {}",
                self.disk.own()
            )));
        }
        let caller = request.extensions().get::<CallingServer>();
        let CallingServer { name, arbiter } =
            caller.ok_or_else(|| Status::unauthenticated("the client is not authenticated"))?;
        let from = vote.leader_id.node_id;
        let metrics = self
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .clone();
        // Accept a removed server until it has left the Raft membership: if it is the leader, it must hand over its
        // vote.
        let of_group = metrics.membership().get_node(&from).cloned().flatten();
        let state = self.disk.state().read();
        let servers = state.servers();
        let known = servers.members().get(&from).or(of_group.as_ref());
        let left = known.is_none() && servers.has_left(from);
        let is_it = |known: &Server| known.name == *name && known.arbiter == *arbiter;
        if left || !known.is_none_or(is_it) {
            return Err(Status::permission_denied(format!(
                "`{name}` is not server {from} of this cluster"
            )));
        }
        match (arbiter, &self.seal) {
            (false, _) => Ok(None),
            (true, Some(seal)) => Ok(Some(seal.clone())),
            (true, None) => Err(Status::permission_denied(
                "an arbiter does not accept messages from another arbiter",
            )),
        }
    }
}

#[tonic::async_trait]
impl Peers for PeersService {
    async fn append(
        &self,
        request: Request<AppendRequest>,
    ) -> Result<Response<AppendResponse>, Status> {
        let vote = wire::vote(request.get_ref().ballot).map_err(invalid)?;
        let seal = self.check(&request, request.get_ref().to, &vote)?;
        let request = request.into_inner();
        let previous = request.previous.map(wire::log_id);
        let entries = request.entries.into_iter().map(wire::entry_from_wire);
        let entries: Result<Vec<_>, _> = entries.collect();
        let is_arbiters = self.disk.is_arbiters();
        // An arbiter is not trusted, so it must not be able to stop a server.
        if let Err(error @ WireError::Command(_)) = &entries
            && seal.is_none()
            && !is_arbiters
        {
            tracing::error!(%error, "stopping, because this server cannot follow the leader's log; upgrade the dsi package");
            // Stopping Raft stops the store, which makes the server exit.
            let _ = self.raft.shutdown().await;
        }
        let mut entries = entries.map_err(invalid)?;
        if let Some(seal) = &seal {
            let arbiter = vote.leader_id.node_id;
            let opened = sealing::open(seal, arbiter, previous, entries);
            entries = opened.map_err(|error| untrusted_arbiter(&error, arbiter))?;
        }
        if entries
            .iter()
            .any(|entry| entry.sealed.is_empty() == is_arbiters)
        {
            return Err(Status::invalid_argument(
                "log entries must be sealed for an arbiter, and unsealed for a server",
            ));
        }
        let request = AppendEntriesRequest {
            vote,
            prev_log_id: previous,
            leader_commit: request.committed.map(wire::log_id),
            entries,
        };
        let last = request.last_log_id();
        use append_response::Outcome;
        let appended = self.elections.append(request, seal.is_some()).await;
        let outcome = match appended.map_err(stops)? {
            Ok(upto) if upto == last => Outcome::Done(peers::Done {
                wants_state: is_arbiters && self.wants_state().await?,
            }),
            Ok(upto) => Outcome::Partly(peers::Partly {
                upto: upto.as_ref().map(wire::position),
            }),
            Err(AppendError::Conflict { .. }) => Outcome::Conflict(peers::Conflict {}),
            Err(AppendError::HigherVote(vote)) => Outcome::Higher(wire::ballot(&vote)),
        };
        Ok(Response::new(AppendResponse {
            outcome: Some(outcome),
            // Release 1.1.0 reads these flags.
            takes_deltas: true,
            takes_network: true,
            takes_identities: true,
            format: format::NEWEST,
        }))
    }

    async fn elect(
        &self,
        request: Request<ElectRequest>,
    ) -> Result<Response<ElectResponse>, Status> {
        let vote = wire::vote(request.get_ref().ballot).map_err(invalid)?;
        self.check(&request, request.get_ref().to, &vote)?;
        let last = request.into_inner().last.map(wire::log_id);
        let answer = self.elections.vote(VoteRequest::new(vote, last)).await;
        let answer = answer.map_err(stops)?;
        Ok(Response::new(ElectResponse {
            ballot: Some(wire::ballot(&answer.vote)),
            granted: answer.vote_granted,
            last: answer.last_log_id.as_ref().map(wire::position),
        }))
    }

    async fn pre_vote(
        &self,
        request: Request<ElectRequest>,
    ) -> Result<Response<PreVoteResponse>, Status> {
        let vote = wire::vote(request.get_ref().ballot).map_err(invalid)?;
        let from_arbiter = self.check(&request, request.get_ref().to, &vote)?.is_some();
        let request = VoteRequest::new(vote, request.into_inner().last.map(wire::log_id));
        let granted = self.elections.pre_vote(&request, from_arbiter).await;
        let granted = granted.map_err(stops)?;
        Ok(Response::new(PreVoteResponse { granted }))
    }

    async fn ping(&self, request: Request<PingRequest>) -> Result<Response<PingResponse>, Status> {
        let vote = wire::vote(request.get_ref().ballot).map_err(invalid)?;
        self.check(&request, request.get_ref().to, &vote)?;
        self.elections.ping(vote);
        let mut response = Response::new(PingResponse {});
        let vitals = prost::Message::encode_to_vec(&self.vitals.get(self.disk.own()));
        let vitals = tonic::metadata::MetadataValue::from_bytes(&vitals);
        response
            .metadata_mut()
            .insert_bin(AllVitals::METADATA, vitals);
        Ok(response)
    }

    async fn install(
        &self,
        mut request: Request<Streaming<InstallPart>>,
    ) -> Result<Response<InstallResponse>, Status> {
        let first = next(request.get_mut()).await?;
        let head = first
            .head
            .ok_or_else(|| invalid(WireError::Missing("head")))?;
        let vote = wire::vote(head.ballot).map_err(invalid)?;
        let seal = self.check(&request, head.to, &vote)?;
        let meta = wire::state_meta(head).map_err(invalid)?;
        let mut incoming = request.into_inner();
        let disk = self.disk.clone();
        let (pieces, mut received) = mpsc::channel::<Vec<u8>>(PIECES);
        let writing = tokio::task::spawn_blocking(move || {
            let receive = || {
                let mut incoming = SnapshotReceiver::new(&disk, meta, seal.as_deref())?;
                while let Some(bytes) = received.blocking_recv() {
                    incoming.take(bytes)?;
                }
                // Validate the snapshot before openraft gets it, because openraft cannot reject it afterwards.
                incoming.end()
            };
            receive().map_err(|error: TransferError| match error {
                TransferError::Kept(error) => untrusted_arbiter(&error, vote.leader_id.node_id),
                TransferError::Image(error) => {
                    tracing::error!(%error, "invalid snapshot from another server; check that both run the same release");
                    Status::invalid_argument(format!("invalid snapshot: {error}"))
                }
                error => stops(error),
            })
        });
        loop {
            let part = next(&mut incoming).await?;
            // If the task that writes the snapshot has stopped, its error is returned below.
            if part.last || pieces.send(part.bytes).await.is_err() {
                break;
            }
        }
        drop(pieces);
        let snapshot = writing.await.map_err(stops)??;
        tracing::info!("snapshot received from another server");
        let vote = match self.disk.is_arbiters() {
            true => {
                let taken = handover::take_state(&self.storage(), &self.raft, vote, snapshot).await;
                taken.map_err(stops)?
            }
            false => {
                let installed = self.raft.install_full_snapshot(vote, snapshot.into()).await;
                installed.map_err(stops)?.vote
            }
        };
        Ok(Response::new(InstallResponse {
            ballot: Some(wire::ballot(&vote)),
        }))
    }

    async fn certify(
        &self,
        request: Request<CertifyRequest>,
    ) -> Result<Response<CertifyResponse>, Status> {
        let certifier = self.certifier.as_ref();
        let certifier = certifier
            .ok_or_else(|| Status::unimplemented("an arbiter cannot issue certificates"))?;
        let caller = request.extensions().get::<CallingServer>();
        let caller =
            caller.ok_or_else(|| Status::unauthenticated("the client is not authenticated"))?;
        let cluster = {
            let state = self.disk.state().read();
            let known = state.servers().named(&caller.name);
            if !(caller.arbiter && known.is_some_and(|(_, server)| server.arbiter)) {
                return Err(Status::permission_denied(format!(
                    "`{}` is not an arbiter of this cluster",
                    caller.name
                )));
            }
            state.cluster().uuid
        };
        let name = caller.name.clone();
        let identity = Identity {
            cluster,
            role: Role::Arbiter { name },
        };
        let now = certifier.clock.now();
        let csr = &request.get_ref().csr_der;
        let ca = certifier.ca.borrow().clone();
        let certified = ca
            .issuer()
            .issue_server_by_request(&identity, &[], csr, now);
        let certificate_der =
            certified.map_err(|error| Status::invalid_argument(error.to_string()))?;
        tracing::info!(arbiter = caller.name, "arbiter certificate renewed");
        Ok(Response::new(CertifyResponse { certificate_der }))
    }
}

/// What a server needs to renew an arbiter's certificate.
pub struct Certifier {
    /// The CA that issues the certificate.
    pub ca: ca::Current,
    /// The clock for the renewed certificate's validity period.
    pub clock: Clock,
}

/// The calling server, as its certificate identifies it. Set by the interceptor.
#[derive(Clone, Debug)]
pub struct CallingServer {
    /// The name in the caller's certificate.
    pub name: String,
    /// Whether the caller is an arbiter.
    pub arbiter: bool,
}

fn invalid(error: WireError) -> Status {
    Status::invalid_argument(error.to_string())
}

/// Logs and rejects data that failed verification: the arbiter or its store has been tampered with.
fn untrusted_arbiter(error: &UnsealError, arbiter: ServerId) -> Status {
    tracing::error!(
        %error,
        arbiter,
        "the arbiter cannot be trusted; remove it with `dsictl server remove`"
    );
    Status::invalid_argument(error.to_string())
}

fn stops(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

async fn next(incoming: &mut Streaming<InstallPart>) -> Result<InstallPart, Status> {
    let part = tokio::time::timeout(SILENCE, incoming.message()).await;
    part.map_err(|_| Status::deadline_exceeded("timed out waiting for the rest of the snapshot"))??
        .ok_or_else(|| Status::invalid_argument("the snapshot stream ended early"))
}
