//! Sends Raft messages to the other servers, over the cluster's mutual TLS.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dsi_api::peers::peers_client::PeersClient;
use dsi_api::peers::{
    self, AppendRequest, AppendResponse, CertifyRequest, ElectRequest, InstallPart, append_response,
};
use dsi_api::v1::enrolment_client::EnrolmentClient;
use dsi_api::v1::{GetRootsRequest, Roots};
use dsi_storage::seal::Seal;
use dsi_transport::tls;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

use super::election::Voters;
use super::transfer;
use crate::state::format;
use crate::state::servers::{Server, ServerId};
use crate::store::log::sealing;
use crate::store::log::types::{LogId, Member, RaftSnapshot, Snapshot, Types, Vote};
use crate::store::log::wire::{self, WireError};
use crate::vitals::AllVitals;

/// The maximum length of a message between servers. Real messages are much shorter.
pub const MAX_FROM_SERVER: usize = 16 << 20;

/// How many pieces of a snapshot are buffered for the receiver.
pub(super) const PIECES: usize = 4;

/// The timeout for each piece of a snapshot, and for an arbiter's requests to a server.
pub(super) const SILENCE: Duration = Duration::from_secs(60);

/// How long a server may take to write a snapshot after receiving it.
const IMPORT: Duration = Duration::from_secs(600);

/// What a server needs to communicate with the other servers.
#[derive(Clone)]
pub struct Credentials {
    /// The TLS client configuration, with this server's certificate.
    pub tls: Arc<tls::ClientConfig>,
    /// Encrypts what an arbiter stores. An arbiter itself has no such key.
    pub seal: Option<Arc<Seal>>,
    /// The interval between the leader's heartbeats.
    pub heartbeat: Duration,
}

/// This server's connections to the other servers.
#[derive(Clone)]
pub struct Network(Arc<Mutex<Contacts>>);

#[derive(Default)]
struct Contacts {
    credentials: Option<Credentials>,
    servers: BTreeMap<ServerId, Contact>,
    /// How often another server's Raft log was found reverted.
    reversions: u64,
    vitals: AllVitals,
    /// The runtime of Raft, which also drives its connections.
    runtime: Option<Handle>,
}

#[derive(Default)]
struct Contact {
    /// The channel for all Raft messages, and the server that it connects to.
    channel: Option<(Server, Channel)>,
    /// When the other server last answered.
    heard: Option<Instant>,
    /// Whether the server is an arbiter that has asked for a snapshot.
    wants_state: bool,
    /// The newest store format that the other server supports, according to its last answer.
    format: Option<u32>,
    /// The newest entry that the other server has acknowledged, and this server's vote at that time.
    acknowledged: Option<(Vote, LogId)>,
}

impl Network {
    /// Creates the network. Without credentials, no other server can be reached.
    pub fn new(credentials: Option<Credentials>) -> Self {
        Self(Arc::new(Mutex::new(Contacts {
            credentials,
            runtime: Handle::try_current().ok(),
            ..Contacts::default()
        })))
    }

    /// Replaces the TLS credentials, and drops the cached connections so that new ones use them.
    pub fn renew(&self, tls: Arc<tls::ClientConfig>) {
        let mut contacts = self.0.lock();
        if let Some(credentials) = &mut contacts.credentials {
            credentials.tls = tls;
        }
        let servers = contacts.servers.values_mut();
        servers.for_each(|contact| contact.channel = None);
    }

    pub(crate) fn vitals(&self) -> AllVitals {
        self.0.lock().vitals.clone()
    }

    /// How long ago a server last answered; none if it never did.
    pub fn silent_for(&self, id: ServerId) -> Option<Duration> {
        let contacts = self.0.lock();
        let heard = contacts.servers.get(&id).and_then(|contact| contact.heard);
        heard.map(|at| at.elapsed())
    }

    /// The newest store format that a server has announced; 0 if it has never answered.
    pub fn format(&self, id: ServerId) -> u32 {
        self.0
            .lock()
            .servers
            .get(&id)
            .and_then(|contact| contact.format)
            .unwrap_or(0)
    }

    /// An arbiter that has asked for a snapshot since the last call.
    pub fn wanting_state(&self) -> Option<ServerId> {
        let mut contacts = self.0.lock();
        let mut servers = contacts.servers.iter_mut();
        servers.find_map(|(id, contact)| std::mem::take(&mut contact.wants_state).then_some(*id))
    }

    /// This server's key for encrypting an arbiter's data; none on an arbiter.
    pub fn seal(&self) -> Option<Arc<Seal>> {
        let contacts = self.0.lock();
        contacts.credentials.as_ref()?.seal.clone()
    }

    /// The connection to a server: made when it is needed, kept, and made again when it is lost.
    fn channel(&self, id: ServerId, server: &Server) -> Result<Channel, String> {
        let mut contacts = self.0.lock();
        let (credentials, runtime) = (contacts.credentials.clone(), contacts.runtime.clone());
        let contact = contacts.servers.entry(id).or_default();
        if let Some((known, channel)) = &contact.channel
            && known == server
        {
            return Ok(channel.clone());
        }
        let credentials = credentials.ok_or_else(|| "no TLS credentials are loaded".to_owned())?;
        let _entered = runtime.as_ref().map(Handle::enter);
        let channel = tls::keep_connected(&server.address, server.arbiter, credentials.tls)?;
        contact.channel = Some((server.clone(), channel.clone()));
        Ok(channel)
    }

    /// A new connection to a server, which Raft's messages do not share.
    pub fn connect(&self, server: &Server) -> Result<Channel, String> {
        let credentials = self.0.lock().credentials.clone();
        let credentials = credentials.ok_or_else(|| "no TLS credentials are loaded".to_owned())?;
        tls::keep_connected(&server.address, server.arbiter, credentials.tls)
    }

    /// Records that a server has answered a Raft message. A connection that merely accepts data proves nothing.
    pub(crate) fn heard(&self, id: ServerId) {
        let mut contacts = self.0.lock();
        contacts.servers.entry(id).or_default().heard = Some(Instant::now());
    }

    /// Records the newest store format that a server announces in its response, and whether it wants a snapshot. Fails
    /// if the server is older than the previous release, so that it counts as offline. An arbiter reads no entry, so it
    /// may run any release.
    pub(crate) fn note(
        &self,
        id: ServerId,
        is_arbiter: bool,
        answer: &AppendResponse,
    ) -> Result<(), CallError> {
        let mut contacts = self.0.lock();
        let contact = contacts.servers.entry(id).or_default();
        let former = contact.format.replace(answer.format);
        if answer.format < format::PREVIOUS && !is_arbiter {
            if former != contact.format {
                let name = contact.channel.as_ref().map(|(server, _)| &server.name);
                tracing::error!(server = name, "{}", CallError::TooOld);
            }
            return Err(CallError::TooOld);
        }
        if let Some(append_response::Outcome::Done(done)) = answer.outcome {
            contact.wants_state = done.wants_state;
        }
        Ok(())
    }

    /// How often a server has turned out to lack Raft log entries that it had acknowledged.
    pub fn reversions(&self) -> u64 {
        self.0.lock().reversions
    }

    /// A client for calls to another server.
    pub fn peer(&self, id: ServerId, member: Member) -> Peer {
        Peer {
            network: self.clone(),
            id,
            member,
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: ServerId, member: &Member) -> Peer {
        self.peer(target, member.clone())
    }
}

impl Voters for Network {
    async fn pre_vote(&self, to: ServerId, member: Member, request: VoteRequest<Types>) -> bool {
        let answer = self.peer(to, member).pre_vote(&request).await;
        answer.unwrap_or(false)
    }
}

/// A client for another server.
pub struct Peer {
    network: Network,
    id: ServerId,
    member: Member,
}

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The peer's address is unknown.
    #[error("the peer has no address")]
    NoAddress,
    /// No connection to the peer can be set up.
    #[error("{0}")]
    Address(String),
    /// The call returned an error status.
    #[error("{}: {}", .0.code(), .0.message())]
    Refused(Box<Status>),
    /// The peer's response is invalid.
    #[error("invalid response: {0}")]
    Answer(#[from] WireError),
    /// The peer is older than the previous release.
    #[error("{}", dsi_api::too_old("the server"))]
    TooOld,
    /// The peer did not respond in time.
    #[error("no response")]
    Silent,
    /// This server cannot read the snapshot to send.
    #[error("cannot read the snapshot")]
    Unsent,
}

impl From<Status> for CallError {
    fn from(status: Status) -> Self {
        Self::Refused(Box::new(status))
    }
}

impl From<CallError> for RPCError<Types> {
    fn from(error: CallError) -> Self {
        match &error {
            CallError::Refused(_) | CallError::TooOld | CallError::Silent => {
                Unreachable::new(&error).into()
            }
            _ => NetworkError::new(&error).into(),
        }
    }
}

impl Peer {
    fn channel(&self) -> Result<Channel, CallError> {
        let server = self.member.as_ref().ok_or(CallError::NoAddress)?;
        let channel = self.network.channel(self.id, server);
        channel.map_err(CallError::Address)
    }

    fn client(&self) -> Result<PeersClient<Channel>, CallError> {
        Ok(PeersClient::new(self.channel()?)
            .max_decoding_message_size(MAX_FROM_SERVER)
            .max_encoding_message_size(MAX_FROM_SERVER))
    }

    /// The seal that encrypts everything sent to this peer, if the peer is an arbiter. An arbiter itself has no seal,
    /// and sends what it was given.
    fn seal(&self) -> Option<Arc<Seal>> {
        let is_arbiter = self.member.as_ref().is_some_and(|server| server.arbiter);
        self.network.seal().filter(|_| is_arbiter)
    }

    async fn append(
        &self,
        mut request: AppendEntriesRequest<Types>,
    ) -> Result<AppendResult<Types>, CallError> {
        if let Some(seal) = self.seal() {
            request.entries = sealing::close(&seal, request.prev_log_id, &request.entries);
        }
        let (vote, previous) = (request.vote, request.prev_log_id);
        let last = request.last_log_id();
        // Read what the peer has acknowledged before the request is sent, because responses can overtake each other.
        let had_previous = self.acknowledged(vote) >= previous;
        let request = AppendRequest {
            to: self.id,
            ballot: Some(wire::ballot(&request.vote)),
            previous: request.prev_log_id.as_ref().map(wire::position),
            committed: request.leader_commit.as_ref().map(wire::position),
            entries: request.entries.iter().map(wire::entry_to_wire).collect(),
        };
        let answer = self.client()?.append(request).await?.into_inner();
        let is_arbiter = self.member.as_ref().is_some_and(|server| server.arbiter);
        self.network.note(self.id, is_arbiter, &answer)?;
        use append_response::Outcome;
        let outcome = answer.outcome.ok_or(WireError::Missing("outcome"))?;
        let outcome = match outcome {
            Outcome::Done(_) => Ok(last),
            Outcome::Partly(peers::Partly { upto }) => Ok(upto.map(wire::log_id)),
            Outcome::Conflict(_) => Err(AppendError::Conflict {
                log_id: previous.ok_or(WireError::Missing("conflicting entry"))?,
                hint: None,
            }),
            Outcome::Higher(ballot) => Err(AppendError::HigherVote(wire::vote(Some(ballot))?)),
        };
        match outcome {
            Ok(upto) => self.acknowledge(vote, upto),
            Err(AppendError::Conflict { .. }) if had_previous => self.report_reversion(),
            _ => {}
        }
        self.network.heard(self.id);
        Ok(outcome)
    }

    /// The newest log entry that the peer has acknowledged under this Raft vote.
    fn acknowledged(&self, vote: Vote) -> Option<LogId> {
        let contacts = self.network.0.lock();
        let (then, at) = contacts.servers.get(&self.id)?.acknowledged?;
        (then == vote).then_some(at)
    }

    fn acknowledge(&self, vote: Vote, at: Option<LogId>) {
        let newest = self.acknowledged(vote).max(at).map(|at| (vote, at));
        let mut contacts = self.network.0.lock();
        contacts.servers.entry(self.id).or_default().acknowledged = newest;
    }

    /// Counts and logs that the peer has lost acknowledged entries. openraft sends them again by itself.
    fn report_reversion(&self) {
        let mut contacts = self.network.0.lock();
        let contact = contacts.servers.entry(self.id).or_default();
        if let Some((_, at)) = contact.acknowledged.take() {
            contacts.reversions += 1;
            tracing::warn!(
                server = self.member.as_ref().map(|it| it.name.as_str()),
                acknowledged = at.index,
                "a server has lost log entries that it had acknowledged; sending them again. If its disk was not restored from a snapshot, check the disk"
            );
        }
    }

    fn elect_request(&self, request: &VoteRequest<Types>) -> ElectRequest {
        ElectRequest {
            to: self.id,
            ballot: Some(wire::ballot(&request.vote)),
            last: request.last_log_id.as_ref().map(wire::position),
        }
    }

    async fn pre_vote(&self, request: &VoteRequest<Types>) -> Result<bool, CallError> {
        let answer = self.client()?.pre_vote(self.elect_request(request)).await?;
        Ok(answer.into_inner().granted)
    }

    async fn elect(&self, request: VoteRequest<Types>) -> Result<VoteResponse<Types>, CallError> {
        let request = self.elect_request(&request);
        let answer = self.client()?.elect(request).await?.into_inner();
        let vote = wire::vote(answer.ballot)?;
        self.network.heard(self.id);
        Ok(VoteResponse::new(
            vote,
            answer.last.map(wire::log_id),
            answer.granted,
        ))
    }

    /// Asks the peer for the cluster's root certificates, which an arbiter cannot read in the log.
    pub async fn roots(&self) -> Result<Roots, CallError> {
        let mut client = EnrolmentClient::new(self.channel()?);
        let answer = tokio::time::timeout(SILENCE, client.get_roots(GetRootsRequest {})).await;
        Ok(answer.map_err(|_| CallError::Silent)??.into_inner())
    }

    /// Asks the peer to renew this arbiter's certificate.
    pub async fn certify(&self, csr_der: Vec<u8>) -> Result<Vec<u8>, CallError> {
        let mut client = self.client()?;
        let answer = client.certify(CertifyRequest { csr_der });
        let answer = tokio::time::timeout(SILENCE, answer).await;
        let answer = answer.map_err(|_| CallError::Silent)??;
        Ok(answer.into_inner().certificate_der)
    }

    /// Sends the peer a snapshot.
    pub async fn install(&self, vote: Vote, mut snapshot: Snapshot) -> Result<Vote, CallError> {
        let mut client = self.client()?;
        let seal = self.seal();
        if seal.is_some() {
            transfer::name_for_arbiter(&mut snapshot.meta);
        }
        let head = peers::InstallHead {
            to: self.id,
            ballot: Some(wire::ballot(&vote)),
            ..wire::state_head(&snapshot.meta)
        };
        let (pieces, outgoing) = mpsc::channel(PIECES);
        let first = InstallPart {
            head: Some(head),
            ..InstallPart::default()
        };
        // Queuing the first piece cannot fail, because the queue is still empty.
        let _ = pieces.try_send(first);
        let reading = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Handle::current();
            let send = |piece| {
                runtime
                    .block_on(pieces.send_timeout(piece, SILENCE))
                    .is_ok()
            };
            let sent = transfer::send(&snapshot, seal.as_deref(), |bytes| {
                send(InstallPart {
                    bytes,
                    ..InstallPart::default()
                })
            });
            sent.map(|()| {
                send(InstallPart {
                    last: true,
                    ..InstallPart::default()
                })
            })
        });
        let mut answer = std::pin::pin!(client.install(ReceiverStream::new(outgoing)));
        let answer = tokio::select! {
            // Poll the response first: if the peer rejects the snapshot, its error gives the reason.
            biased;
            answer = &mut answer => answer,
            sent = reading => match sent {
                Ok(Ok(true)) => {
                    let answer = tokio::time::timeout(IMPORT, answer).await;
                    answer.map_err(|_| CallError::Silent)?
                }
                Ok(Err(error)) if !matches!(error, redb::Error::Io(_)) => {
                    tracing::error!(to = self.id, %error, "failed to read the snapshot to send");
                    return Err(CallError::Unsent);
                }
                _ => return Err(CallError::Silent),
            },
        };
        let vote = wire::vote(answer?.into_inner().ballot)?;
        self.network.heard(self.id);
        Ok(vote)
    }
}

/// Waits for a response. openraft leaves it to the network to give up.
async fn in_time<T>(
    option: RPCOption,
    call: impl Future<Output = Result<T, CallError>>,
) -> Result<T, RPCError<Types>> {
    let response = tokio::time::timeout(option.hard_ttl(), call).await;
    Ok(response.unwrap_or(Err(CallError::Silent))?)
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Snapshot;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        in_time(option, self.append(request)).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        in_time(option, self.elect(request)).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            installed = self.install(vote, snapshot.snapshot) => match installed {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(error) => Err(Unreachable::new(&error).into()),
            },
        }
    }
}
