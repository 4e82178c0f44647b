//! One manager's stream: what it says comes in, what is due to it goes out.
//!
//! What is due follows from the state and from what was sent before ([`Sent::due`]); a revision of the state only
//! means that it is time to look again. So a manager that reads slowly gets the newest, not everything in between,
//! and one that does not read at all costs a bounded queue.

use std::sync::Arc;
use std::time::Duration;

use dsi_proto::v1::{self, FromManager, from_manager, to_manager};
use dsi_proto::{AUDIT_BATCH, AUDIT_WINDOW};
use tokio::sync::{mpsc, watch};
use tonic::{Code, Status, Streaming};

use crate::audit::Audit;
use crate::changes::{self, Changes, Tag, Told};
use crate::clock::Clock;
use crate::delivery::Deliveries;
use crate::heartbeats;
use crate::hub::{Hub, Report, Session};
use crate::notices::{self, Notices};
use crate::outgoing::Encoded;
use crate::rotation;
use crate::services::certificates;
use crate::state::{MAX_ADDRESSES, Node, Pending, SnId, State};
use crate::store::{Revision, Store};
use crate::turns::Turns;

/// How long a manager may take for its first message.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);

/// Messages that wait for one manager.
pub const OUT_QUEUE: usize = 4;

/// Oldest and newest protocol spoken here.
const PROTOCOLS: std::ops::RangeInclusive<u32> = 2..=dsi_proto::PROTOCOL;

/// First protocol with which a manager goes back by itself.
const WITH_TRIALS: u32 = 3;

/// First protocol with which a manager can be told of other signers.
const WITH_SIGNERS: u32 = 4;

/// What a manager has been sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sent {
    node_map_version: Option<u64>,
    /// What it has of the other nodes; none if it can be told everything only.
    peers: Option<Tag>,
    policy_version: u64,
    /// Whether it can be sent a policy that has to be confirmed.
    takes_trials: bool,
    /// The version to which it goes back by itself.
    way_back: u64,
    /// Changes of the signers that it has; none if it can be told of none.
    signers_version: Option<u64>,
    /// Whether it can be sent deltas.
    takes_deltas: bool,
    /// The policy from which the next delta can be; none if it is not known what it has.
    base: Option<u64>,
    /// The policy that it was sent last, if that was as a delta and it has not said that nothing came of it.
    as_delta: Option<u64>,
    /// Whether it fetches whole policies from a relay. What is announced to it counts as a delta.
    has_relay: bool,
    /// Nothing came of what it was sent last.
    missed: bool,
}

/// What to send next.
#[derive(Clone, Debug, PartialEq)]
enum Due {
    /// The other nodes and the keys that go with them.
    Peers,
    /// Who signs policies from now on.
    Signers(Vec<v1::SignerChange>),
    /// The newest policy.
    Policy(Policy),
}

/// A policy that is due.
#[derive(Clone, Debug, PartialEq)]
enum Policy {
    /// The one of this version.
    Plain(u64),
    /// One that has to be confirmed.
    Trial(Pending),
}

impl Sent {
    /// What the manager says it has when it connects.
    fn from_hello(hello: &v1::Hello) -> Self {
        Self {
            node_map_version: None,
            peers: hello.peers.as_deref().map(changes::tag),
            policy_version: hello.policy_version,
            takes_trials: hello.protocol >= WITH_TRIALS,
            way_back: hello.way_back_version,
            signers_version: (hello.protocol >= WITH_SIGNERS).then_some(hello.signers_version),
            takes_deltas: hello.takes_deltas,
            base: Some(hello.policy_version),
            as_delta: None,
            has_relay: hello.has_relay,
            missed: false,
        }
    }

    /// What the manager lacks most. Peers come first: under an enforcing policy a node that does not know its peers
    /// refuses them.
    fn due(&self, state: &State, snid: SnId) -> Option<Due> {
        if self.node_map_version != Some(state.node_map_version())
            && state.nodes().contains_key(&snid)
        {
            return Some(Due::Peers);
        }
        // Before the policies that they sign.
        if let Some(known) = self.signers_version
            && known < state.signers().version()
        {
            return Some(Due::Signers(state.signers().after(known).to_vec()));
        }
        let plain = |version| {
            (version > self.policy_version).then_some(Due::Policy(Policy::Plain(version)))
        };
        let Some(pending) = state.pending() else {
            return plain(state.newest_policy());
        };
        // One that cannot go back gets what was in force before, as does one that is no canary.
        if !self.takes_trials || !pending.is_for(snid) {
            return plain(state.policy_before_pending());
        }
        // One that has the policy and not the way back gets both.
        let version = pending.version;
        let lacks_way_back = version == self.policy_version && self.way_back < pending.way_back;
        (version > self.policy_version || lacks_way_back)
            .then(|| Due::Policy(Policy::Trial(pending.clone())))
    }

    /// The messages that tell a manager of the nodes.
    fn peers_sent(&mut self, version: u64, told: Told) -> Vec<Encoded> {
        self.node_map_version = Some(version);
        if let Some(tag) = &mut self.peers {
            *tag = changes::tag(&told.peers.tag);
            return vec![Encoded::peers(told)];
        }
        let nodes = told.peers.map().map(to_manager::Body::Nodes);
        let keys = told.keys.into_iter().map(Encoded::keys);
        nodes
            .map(Encoded::message)
            .into_iter()
            .chain(keys)
            .collect()
    }

    /// The version that a delta can be from.
    fn base(&self) -> Option<u64> {
        self.base.filter(|base| self.takes_deltas && *base > 0)
    }

    /// A policy was sent, as a delta or whole; or not at all, if there is nothing to send, and then it is not tried again.
    fn policy_sent(&mut self, policy: &Policy, as_delta: Option<bool>) {
        self.policy_version = match policy {
            Policy::Plain(version) => *version,
            Policy::Trial(pending) => {
                self.way_back = pending.way_back;
                pending.version
            }
        };
        if let Some(as_delta) = as_delta {
            self.base = Some(self.policy_version);
            self.missed = false;
            self.as_delta = as_delta.then_some(self.policy_version);
        }
    }

    /// Nothing came of the delta that gives this version: what is due is sent again, whole. Each delta can be complained of
    /// once, until another policy is sent.
    fn lacks(&mut self, version: u64) {
        if self.as_delta.take_if(|sent| *sent == version).is_some() {
            self.policy_version = self.policy_version.min(version.saturating_sub(1));
            self.base = None;
            self.missed = true;
        }
    }
}

/// What a session needs of its server.
#[derive(Clone)]
pub struct Context {
    /// The state.
    pub store: Arc<dyn Store>,
    /// What has changed of the nodes.
    pub changes: Arc<Changes>,
    /// For what is dear.
    pub turns: Arc<Turns>,
    /// What policies are sent as.
    pub deliveries: Deliveries,
    /// Who is connected.
    pub hub: Hub,
    /// How long nodes believe each other when they can reach no server; zero: for good.
    pub key_lease: Duration,
    /// Where events go.
    pub audit: Audit,
    /// The time.
    pub clock: Clock,
}

/// Takes a manager's first message; then serves it until either side ends the stream.
pub async fn start(
    context: Context,
    notices: Notices,
    snid: SnId,
    mut incoming: Streaming<FromManager>,
) -> Result<mpsc::Receiver<Result<Encoded, Status>>, Status> {
    let name = member(&context, snid)?;
    let hello = read_hello(&context, &mut incoming).await?;
    tell_of_other_addresses(&context, snid, &hello);
    let session = context.hub.connect(snid, &hello, context.clock.unix_ms());
    // It may have been expelled since; whoever expels it from here on ends the session.
    member(&context, snid)?;
    tracing::info!(
        node = name,
        snid,
        policy = hello.policy_version,
        module = hello.module_version,
        "manager connected"
    );
    if let Some(ahead) = Report::from(&hello).ahead(&context.store.state()) {
        context.hub.count_ahead();
        tracing::error!(node = name, snid, "{ahead}");
    }

    let (outgoing, to_manager) = mpsc::channel(OUT_QUEUE);
    let lease = to_manager::Body::Lease(v1::Lease {
        seconds: context.key_lease.as_secs(),
    });
    // Nobody reads it yet, and there is room.
    let _ = outgoing.try_send(Ok(Encoded::message(lease)));
    let sent = Sent::from_hello(&hello);
    let answers_heartbeats = hello.answers_heartbeats;
    let (missed, misses) = watch::channel(0);
    let (audit, batches) = mpsc::channel(AUDIT_WINDOW);
    tokio::spawn(async move {
        tokio::select! {
            biased;
            // First: what comes after a newer session began is not this one's to say.
            () = session.ended().cancelled() => {
                // The manager is told, if it still reads.
                let _ = outgoing.try_send(Err(certificates::farewell(&context, snid)));
            }
            received = receive(&context, &session, snid, &name, &mut incoming, audit, missed) => {
                if let Err((cause, status)) = received {
                    context.hub.count_bad_input(cause);
                    tracing::warn!(node = name, snid, why = status.message(), "the manager's stream is ended");
                    let _ = outgoing.try_send(Err(status));
                }
            }
            () = audited(&context, snid, &name, batches, &outgoing) => {}
            () = send(&context, snid, sent, misses, &outgoing) => {}
            () = notices::send(notices, &outgoing) => {}
            () = heartbeats::send(context.turns.began, snid, &outgoing), if answers_heartbeats => {}
        }
        drop(session);
        tracing::info!(node = name, snid, "manager disconnected");
    });
    Ok(to_manager)
}

/// Waits for the manager's first message, and checks its protocol version.
async fn read_hello(
    context: &Context,
    incoming: &mut Streaming<FromManager>,
) -> Result<v1::Hello, Status> {
    let first = tokio::time::timeout(HELLO_TIMEOUT, incoming.message())
        .await
        .map_err(|_| Status::deadline_exceeded("no Hello came"))??;
    let Some(FromManager {
        body: Some(from_manager::Body::Hello(hello)),
    }) = first
    else {
        context.hub.count_bad_input("protocol");
        return Err(Status::invalid_argument(
            "the first message of a manager is Hello",
        ));
    };
    if !PROTOCOLS.contains(&hello.protocol) {
        return Err(Status::failed_precondition(format!(
            "the manager speaks protocol {}, this server {} to {}; upgrade the older of the two",
            hello.protocol,
            PROTOCOLS.start(),
            PROTOCOLS.end()
        )));
    }
    Ok(hello)
}

/// The name of a member that is not in quarantine.
pub fn member(context: &Context, snid: SnId) -> Result<String, Status> {
    let state = context.store.state();
    let denied = match state.nodes().get(&snid) {
        Some(Node {
            name,
            quarantine: None,
            ..
        }) => return Ok(name.clone()),
        Some(Node { name, .. }) => {
            format!("node `{name}` is in quarantine; `dsictl node restore {name}` takes it back")
        }
        None => format!("node {snid} is no member of this cluster"),
    };
    Err(Status::permission_denied(denied))
}

/// An address is what others know a node by; a node cannot change it by saying so.
fn tell_of_other_addresses(context: &Context, snid: SnId, hello: &v1::Hello) {
    let state = context.store.state();
    if let Some(node) = state.nodes().get(&snid) {
        let told: Vec<_> = hello
            .addresses
            .iter()
            .filter_map(|text| text.parse().ok())
            .collect();
        let other = |address: &&std::net::IpAddr| !node.addresses.contains(address);
        for address in told.iter().filter(other).take(MAX_ADDRESSES) {
            tracing::warn!(node = node.name, snid, %address, "the node names an address that it did not join with");
        }
    }
}

/// Until the stream ends, or the manager breaks the protocol: then the word under which that is counted, and what it is told.
async fn receive(
    context: &Context,
    session: &Session,
    snid: SnId,
    name: &str,
    incoming: &mut Streaming<FromManager>,
    audit: mpsc::Sender<v1::AuditBatch>,
    missed: watch::Sender<u64>,
) -> Result<(), (&'static str, Status)> {
    loop {
        match incoming.message().await {
            Ok(Some(FromManager { body: Some(body) })) => match body {
                from_manager::Body::State(state) => {
                    if !state.error.is_empty() {
                        tracing::warn!(
                            node = name,
                            snid,
                            error = state.error,
                            "the node could not apply what it got"
                        );
                    }
                    // The stream goes on: after an old backup it is the truth.
                    if state.policy_version > context.store.state().highest_policy() {
                        context.hub.count_bad_input("policy-never-sent");
                    }
                    session.report(&state, context.clock.unix_ms());
                    rotation::note(context, snid, &state).await;
                }
                // What a manager says of itself does not wait behind a slow disk.
                from_manager::Body::Audit(batch) => {
                    let is_one = batch.events.len() <= AUDIT_BATCH && batch.sequence > 0;
                    if !is_one || audit.try_send(batch).is_err() {
                        let why = format!(
                            "a batch of audit events without a number, with more than {AUDIT_BATCH} events, or \
                             beside {AUDIT_WINDOW} unanswered ones"
                        );
                        return Err(("protocol", Status::invalid_argument(why)));
                    }
                }
                from_manager::Body::DeltaUnusable(v1::DeltaUnusable { version, why }) => {
                    tracing::info!(
                        node = name,
                        snid,
                        version,
                        why,
                        "no policy came of a delta; the node gets the whole"
                    );
                    missed.send_replace(version);
                }
                from_manager::Body::Heartbeat(_) => context.hub.count_heartbeat(),
                from_manager::Body::Hello(_) => {
                    return Err(("protocol", Status::invalid_argument("a second Hello")));
                }
            },
            // A kind of message that a newer manager knows.
            Ok(Some(FromManager { body: None })) => {}
            Ok(None) => return Ok(()),
            Err(status) if status.code() == Code::OutOfRange => return Err(("too-long", status)),
            Err(status) => {
                tracing::debug!(node = name, snid, %status, "the manager's stream broke");
                return Ok(());
            }
        }
    }
}

/// Has a manager's events written, and tells it of each batch that is.
async fn audited(
    context: &Context,
    snid: SnId,
    name: &str,
    mut batches: mpsc::Receiver<v1::AuditBatch>,
    outgoing: &mpsc::Sender<Result<Encoded, Status>>,
) {
    while let Some(batch) = batches.recv().await {
        let sequence = batch.sequence;
        if context.audit.take(snid, name, batch).await.is_err() {
            return;
        }
        let taken = to_manager::Body::AuditTaken(v1::AuditTaken { sequence });
        if outgoing.send(Ok(Encoded::message(taken))).await.is_err() {
            return;
        }
    }
}

async fn send(
    context: &Context,
    snid: SnId,
    mut sent: Sent,
    mut misses: watch::Receiver<u64>,
    outgoing: &mpsc::Sender<Result<Encoded, Status>>,
) {
    let mut news = context.store.news();
    // What is due at the beginning fills the queue of the quickest manager.
    let first = sent.policy_version;
    loop {
        news.mark_unchanged();
        sent.lacks(*misses.borrow_and_update());
        let due = sent.due(&context.store.state(), snid);
        let messages = match due {
            Some(Due::Peers) => {
                let _turn = context.turns.keys.acquire().await;
                let has = sent.peers.unwrap_or_default();
                let state = context.store.state();
                let peers = context.changes.since(&state, snid, &has);
                // Expelled in this moment, it is due nothing.
                let Some(peers) = peers else { continue };
                sent.peers_sent(state.node_map_version(), peers)
            }
            Some(Due::Signers(changes)) => {
                let known = sent.signers_version.unwrap_or_default();
                sent.signers_version = Some(known + changes.len() as u64);
                let changes = v1::SignerChanges { changes };
                vec![Encoded::message(to_manager::Body::Signers(changes))]
            }
            Some(Due::Policy(policy)) => {
                if outgoing.capacity() == 0 && sent.policy_version > first {
                    context.hub.count_bad_input("not-reading");
                }
                let making = async {
                    // Room comes first: nothing large waits for a manager that reads slowly, nor gets old meanwhile.
                    let room = outgoing.reserve().await.ok()?;
                    Some((room, message(context, &sent, &policy).await))
                };
                let made = tokio::select! {
                    // So that nothing is sent that was overtaken in the moment in which it was made.
                    biased;
                    () = overtaken(context, snid, &sent, &policy, &mut news, &mut misses) => continue,
                    made = making => made,
                };
                let Some((room, made)) = made else { return };
                sent.policy_sent(&policy, made.as_ref().map(|(_, as_delta)| *as_delta));
                if let Some((message, _)) = made {
                    room.send(Ok(message));
                }
                continue;
            }
            None => {
                tokio::select! {
                    changed = news.changed() => if changed.is_err() { return },
                    // Without a sender the stream is about to end.
                    Ok(()) = misses.changed() => {}
                    () = outgoing.closed() => return,
                }
                continue;
            }
        };
        for message in messages {
            if outgoing.send(Ok(message)).await.is_err() {
                return;
            }
        }
    }
}

/// Returns when something else is due to the manager than this policy, or when there is no delta for it from what the manager
/// was sent last.
async fn overtaken(
    context: &Context,
    snid: SnId,
    sent: &Sent,
    policy: &Policy,
    news: &mut watch::Receiver<Revision>,
    misses: &mut watch::Receiver<u64>,
) {
    loop {
        tokio::select! {
            Ok(()) = news.changed() => {
                let due = sent.due(&context.store.state(), snid);
                if !matches!(&due, Some(Due::Policy(due)) if due == policy) {
                    return;
                }
            }
            Ok(()) = misses.changed() => if sent.as_delta == Some(*misses.borrow()) { return },
            // The server or the stream is about to end.
            else => return std::future::pending().await,
        }
    }
}

/// A policy's message, and whether it is less than the whole. None if the policy cannot be read, or if its time is out.
async fn message(context: &Context, sent: &Sent, policy: &Policy) -> Option<(Encoded, bool)> {
    let (deliveries, base) = (&context.deliveries, sent.base());
    let pending = match policy {
        Policy::Trial(pending) => pending,
        Policy::Plain(version) => {
            let found = deliveries.find(base, [*version]).await?;
            if !found.is_delta() && sent.has_relay && !sent.missed {
                return Some((deliveries.announce(*version).await?, true));
            }
            deliveries.count(&found);
            let as_delta = found.is_delta();
            return Some((Encoded::policy(found), as_delta));
        }
    };
    let versions = [pending.version, pending.way_back];
    let found = deliveries.find(base, versions).await?;
    // As late as possible: reading may have taken its time.
    let left = context.clock.left(&pending.deadline).as_millis();
    let left_ms = u64::try_from(left).unwrap_or(u64::MAX);
    if left_ms == 0 {
        return None;
    }
    deliveries.count(&found);
    let as_delta = found.is_delta();
    Some((Encoded::trial(found, left_ms), as_delta))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use uuid::Uuid;

    use super::*;
    use crate::audit::AuditLimits;
    use crate::keys;
    use crate::metrics::Metrics;
    use crate::state::{
        Canary, Change, Cluster, Deadline, KeyEpochs, Node, NodeSecret, PolicyRecord, Standing,
    };
    use crate::store::slow::SlowStore;

    /// A manager that has the node map and a policy.
    const fn has(node_map_version: Option<u64>, policy_version: u64) -> Sent {
        Sent {
            node_map_version,
            peers: None,
            policy_version,
            takes_trials: true,
            way_back: 0,
            signers_version: Some(0),
            takes_deltas: true,
            base: Some(policy_version),
            as_delta: None,
            has_relay: false,
            missed: false,
        }
    }

    fn state(nodes: u32, policy: u64) -> State {
        let mut state = State::new(Cluster {
            name: "t".into(),
            uuid: Uuid::from_u128(1),
            anchor_der: vec![],
        });
        for snid in 1..=nodes {
            for change in joined(snid) {
                state.absorb(change);
            }
        }
        if policy > 0 {
            state.absorb(Change::PutPolicy(record(policy)));
        }
        state
    }

    fn joined(snid: u32) -> [Change; 2] {
        let node = Node {
            name: format!("n{snid}"),
            snid,
            addresses: vec![[192, 0, 2, snid as u8].into()],
            secrets: BTreeMap::from([(1, NodeSecret::new([snid as u8; 16]))]),
            joined_unix_ms: 0,
            demands: Default::default(),
            verifies_epoch: 0,
            sends_epoch: 0,
            phase: dsi_engine::Phase::Execution,
            quarantine: None,
            certificate: None,
        };
        [Change::PutNode(node), Change::NodeMapVersion(snid.into())]
    }

    fn record(version: u64) -> PolicyRecord {
        PolicyRecord {
            version,
            enforcing: true,
            label: String::new(),
            comment: String::new(),
            applied_by: String::new(),
            applied_unix_ms: 0,
            rules: 0,
            image_bytes: 0,
            source_sha256: [0; 32],
            signers_version: 0,
            standing: Standing::Plain,
            quarantine: false,
        }
    }

    #[test]
    fn policy_that_waits_goes_with_its_way_back_and_never_without() {
        let mut state = state(1, 5);
        let pending = Pending {
            version: 6,
            way_back: 7,
            deadline: Deadline {
                boot: "1".into(),
                since_boot_ms: 1,
            },
            canary: None,
        };
        for change in [
            Change::PutPolicy(record(6)),
            Change::PutPolicy(record(7)),
            Change::Pending(Some(pending.clone())),
        ] {
            state.absorb(change);
        }
        let due = |sent: Sent| sent.due(&state, 1);
        let trial = Some(Due::Policy(Policy::Trial(pending)));
        assert_eq!(due(has(Some(1), 5)), trial);
        // A manager of an earlier release would stay with it for good.
        let older = Sent {
            takes_trials: false,
            ..has(Some(1), 5)
        };
        assert_eq!(due(older), None);
        // One that has been away gets what was in force before, and no way back that was not needed.
        let away = Sent {
            policy_version: 2,
            ..older
        };
        assert_eq!(due(away), Some(Due::Policy(Policy::Plain(5))));
        let mut unneeded = state.clone();
        unneeded.absorb(Change::PutPolicy(PolicyRecord {
            standing: Standing::WayBack {
                of: 4,
                taken: false,
            },
            ..record(5)
        }));
        assert_eq!(away.due(&unneeded, 1), None);
        unneeded.absorb(Change::PutPolicy(record(3)));
        assert_eq!(away.due(&unneeded, 1), Some(Due::Policy(Policy::Plain(3))));
        // It has the policy, and has lost the way back.
        assert_eq!(due(has(Some(1), 6)), trial);
        let whole = Sent {
            way_back: 7,
            ..has(Some(1), 6)
        };
        assert_eq!(due(whole), None);
        // Of a canary the others hear nothing.
        let canary = Pending {
            canary: Some(Canary {
                nodes: [2].into(),
                abandon_after: 0,
            }),
            ..state.pending().unwrap().clone()
        };
        let mut with_canary = state.clone();
        with_canary.absorb(Change::Pending(Some(canary.clone())));
        assert_eq!(with_canary.newest_policy(), 5);
        assert_eq!(has(Some(1), 5).due(&with_canary, 1), None);
        assert_eq!(
            has(Some(1), 4).due(&with_canary, 1),
            Some(Due::Policy(Policy::Plain(5)))
        );
        let second = has(Some(1), 5).due(&with_canary, 2);
        assert_eq!(second, Some(Due::Policy(Policy::Trial(canary))));
        // It has gone back.
        assert_eq!(due(has(Some(1), 7)), None);
        // What comes then is for all.
        state.absorb(Change::Pending(None));
        for (version, due) in [(5, 7), (6, 7)] {
            let sent = Sent {
                takes_trials: false,
                ..has(Some(1), version)
            };
            assert_eq!(sent.due(&state, 1), Some(Due::Policy(Policy::Plain(due))));
        }
    }

    /// A manager with policy 1, to which 2 is being sent, that has to be confirmed; the way back is 3.
    struct OnItsWay {
        store: Arc<SlowStore>,
        told: mpsc::Receiver<Result<Encoded, Status>>,
        missed: watch::Sender<u64>,
        _directory: tempfile::TempDir,
    }

    impl OnItsWay {
        async fn start() -> Self {
            let store = Arc::new(SlowStore::new(3, |_| String::new()));
            let clock = Clock::system();
            let pending = Pending {
                version: 2,
                way_back: 3,
                deadline: clock.deadline(Duration::from_secs(3600)),
                canary: None,
            };
            store.change(
                joined(1)
                    .into_iter()
                    .chain([Change::Pending(Some(pending))]),
            );
            let directory = tempfile::tempdir().unwrap();
            let metrics = Metrics::new().0;
            let limits = AuditLimits {
                ring: 1,
                file_bytes: 1 << 20,
            };
            let context = Context {
                changes: Arc::default(),
                turns: Arc::default(),
                store: store.clone(),
                deliveries: Deliveries::new(store.clone(), metrics.clone(), Duration::MAX),
                hub: Hub::new(metrics.clone()),
                key_lease: Duration::ZERO,
                audit: Audit::start(directory.path(), &limits, metrics).unwrap(),
                clock,
            };
            let (outgoing, told) = mpsc::channel(OUT_QUEUE);
            let (missed, misses) = watch::channel(0);
            tokio::spawn(async move {
                send(&context, 1, has(Some(1), 1), misses, &outgoing).await;
            });
            store.until_asked(1).await;
            Self {
                store,
                told,
                missed,
                _directory: directory,
            }
        }

        async fn told(&mut self) -> to_manager::Body {
            let told = tokio::time::timeout(Duration::from_secs(120), self.told.recv()).await;
            let told = told.expect("something is sent").unwrap().unwrap();
            told.read()
        }
    }

    #[tokio::test]
    async fn policy_that_is_taken_back_while_its_message_is_made_is_not_sent() {
        let mut manager = OnItsWay::start().await;
        manager.store.open();
        let to_manager::Body::Trial(trial) = manager.told().await else {
            panic!("it is due")
        };
        assert_eq!((trial.deltas[0].version, trial.deltas[1].version), (2, 3));

        let mut manager = OnItsWay::start().await;
        manager.store.change([Change::Pending(None)]);
        manager.store.open();
        let to_manager::Body::PolicyDelta(delta) = manager.told().await else {
            panic!("it does not have to be confirmed any more")
        };
        assert_eq!((delta.base_version, delta.version), (1, 3));
    }

    #[tokio::test]
    async fn other_nodes_do_not_wait_behind_a_policy_whose_message_is_made() {
        let mut manager = OnItsWay::start().await;
        manager.store.change(joined(2));
        let to_manager::Body::Nodes(map) = manager.told().await else {
            panic!("the policy's files cannot be read yet")
        };
        assert_eq!(map.nodes.len(), 2);
        manager.store.open();
        assert!(matches!(manager.told().await, to_manager::Body::Keys(_)));
        assert!(matches!(manager.told().await, to_manager::Body::Trial(_)));
        // Nothing came of it.
        manager.missed.send_replace(2);
        let to_manager::Body::Trial(trial) = manager.told().await else {
            panic!("it is due again")
        };
        assert!(trial.deltas.is_empty() && trial.policy.is_some());
    }

    #[test]
    fn delta_is_not_missed_any_more_when_another_policy_was_sent_whole() {
        let state = state(1, 3);
        let mut sent = has(Some(1), 1);
        let (delta, whole) = (Some(true), Some(false));
        sent.policy_sent(&Policy::Plain(2), delta);
        sent.policy_sent(&Policy::Plain(3), whole);
        sent.lacks(2);
        assert_eq!((sent.due(&state, 1), sent.base()), (None, Some(3)));
        sent.policy_sent(&Policy::Plain(3), delta);
        sent.lacks(3);
        let due = Some(Due::Policy(Policy::Plain(3)));
        assert_eq!((sent.due(&state, 1), sent.base()), (due, None));
        // What could not be sent is no base.
        let mut sent = has(Some(1), 1);
        sent.policy_sent(&Policy::Plain(3), None);
        assert_eq!((sent.due(&state, 1), sent.base()), (None, Some(1)));
    }

    #[test]
    fn new_session_gets_peers_first_then_the_policy_then_nothing() {
        let state = state(2, 5);
        let mut sent = has(None, 0);
        assert_eq!(sent.due(&state, 1), Some(Due::Peers));
        sent.node_map_version = Some(2);
        assert_eq!(sent.due(&state, 1), Some(Due::Policy(Policy::Plain(5))));
        sent.policy_version = 5;
        assert_eq!(sent.due(&state, 1), None);
    }

    #[test]
    fn manager_that_has_the_policy_or_a_newer_one_is_not_sent_it() {
        let state = state(1, 5);
        for policy_version in [5, 6] {
            assert_eq!(has(Some(1), policy_version).due(&state, 1), None);
        }
    }

    fn keys_of(state: &State, snid: u32) -> Option<Vec<v1::Keys>> {
        let all: Vec<_> = state.admitted().collect();
        Some(keys::read(&keys::keys_of(state, snid, &all)?))
    }

    #[test]
    fn nobody_is_sent_to_with_keys_that_he_is_not_known_to_have() {
        let mut state = state(3, 0);
        let node = |state: &State, snid: u32, verifies_epoch| {
            let mut node = state.nodes()[&snid].clone();
            let secret = NodeSecret::new([0x20 | snid as u8; 16]);
            node.secrets.insert(2, secret);
            node.verifies_epoch = verifies_epoch;
            Change::PutNode(node)
        };
        let epochs = |active, next| Change::KeyEpochs(KeyEpochs { active, next });
        for (snid, verifies) in [(1, 2), (2, 2), (3, 1)] {
            state.absorb(node(&state, snid, verifies));
        }
        let told = |state: &State| -> Vec<(u32, bool, Vec<u32>)> {
            let keys = keys_of(state, 1).unwrap();
            let to = |keys: &v1::Keys| keys.send.iter().map(|pair| pair.snid).collect();
            keys.iter()
                .map(|keys| (keys.epoch, keys.active, to(keys)))
                .collect()
        };
        state.absorb(epochs(1, Some(2)));
        assert_eq!(told(&state), [(1, true, vec![2, 3]), (2, false, vec![])]);
        state.absorb(epochs(2, None));
        assert_eq!(told(&state), [(2, true, vec![2]), (1, false, vec![2, 3])]);
        state.absorb(node(&state, 3, 2));
        assert_eq!(
            told(&state),
            [(2, true, vec![2, 3]), (1, false, vec![2, 3])]
        );
    }

    #[test]
    fn sender_and_receiver_derive_the_same_pair_key_and_no_other() {
        let state = state(3, 0);
        let keys = |snid| keys_of(&state, snid).unwrap().remove(0);
        let send = |from: u32, to: u32| {
            keys(from)
                .send
                .iter()
                .find(|key| key.snid == to)
                .unwrap()
                .key
                .clone()
        };
        let secret: [u8; 16] = keys(2).receive_secret.try_into().unwrap();
        let derived = dsi_engine::label::pair_key::<keys::SipHash>(
            &secret,
            dsi_engine::SnId::node(1).unwrap(),
        );
        assert_eq!(send(1, 2), derived);
        assert_ne!(send(1, 2), send(2, 1), "keys are directed");
        assert_ne!(send(1, 2), send(3, 2), "each sender has its own");
        assert!(keys_of(&state, 9).is_none());
    }
}
