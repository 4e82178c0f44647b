//! The simulated managers. Each sends what a real manager would if its kernel accepted every update. Data that is the
//! same for all managers is stored once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use dsi_api::v1::{self, FromManager, PolicyBundle, PolicyDelta, from_manager};
use dsi_bundle::delta;
use dsi_bundle::policy;
use dsi_bundle::signers::Signers;
use dsi_pki::PrivateKey;
use dsi_transport::profile::Profile;
use dsi_transport::servers;
use dsi_transport::tls::{ClientCredentials, OwnCredentials};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::sync::{OnceCell, Semaphore, mpsc, watch};
use tokio::task::JoinSet;

use super::members::Member;
use super::peers::{Inflated, Peers, View};
use super::stream::Incoming;
use super::{Failure, synthetic};

/// The shortest and the longest reconnect delay of a manager, the same as in `smd`.
const PAUSE: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(30)];

/// How many managers connect at once: twice as many as a server admits. Real managers have a processor each. If all
/// simulated ones share one, they answer so late that the server ends their handshakes.
const CONNECTING: usize = 2 * dsi_transport::tls::callers::MAX_UNAUTHENTICATED;

/// A message from the server, without the fields that a simulated manager does not read.
#[derive(Clone, PartialEq, prost::Message)]
struct ToManager {
    #[prost(message, optional, tag = "1")]
    policy: Option<Versioned>,
    #[prost(message, optional, tag = "7")]
    policy_delta: Option<PolicyDelta>,
    #[prost(message, optional, tag = "8")]
    peers: Option<Peers>,
    #[prost(message, optional, tag = "14")]
    heartbeat: Option<v1::Heartbeat>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Versioned {
    #[prost(uint64, tag = "1")]
    version: u64,
}

/// A delta and the policy built from it, computed once for all managers.
type Made = Arc<OnceCell<(PolicyDelta, Arc<PolicyBundle>)>>;

/// All simulated managers. Dropping the fleet stops them.
pub struct Fleet {
    shared: Arc<Shared>,
    /// How many nodes each manager knows, once it has the label keys that it needs.
    known: Vec<Arc<AtomicUsize>>,
    /// The entries of `known` that belong to holders of snapshots.
    holders: Vec<Arc<AtomicUsize>>,
    running: JoinSet<()>,
}

struct Shared {
    profile: Profile,
    signers: Signers,
    /// The policy that all managers start with.
    first: Arc<PolicyBundle>,
    made: Mutex<BTreeMap<u64, Made>>,
    inflated: Inflated,
    connecting: Semaphore,
    /// How long each request for the label keys of contacts took.
    waits: Mutex<Vec<Duration>>,
    /// The time at which each manager had built a policy from its delta.
    taken: Mutex<Vec<Instant>>,
    /// The time at which each manager had a change of the zones in quarantine.
    quarantined: Mutex<Vec<Instant>>,
    /// The errors that the managers found in the server's messages.
    faults: Mutex<Vec<String>>,
    /// Whether the first managers offer to hold snapshots.
    holding: watch::Sender<bool>,
    /// How many snapshots they have received.
    snapshots: AtomicUsize,
    /// How many messages other than heartbeats the managers have received.
    updates: AtomicUsize,
}

impl Fleet {
    /// Creates a fleet without any running manager.
    pub fn new(profile: &Profile, anchor_der: Vec<u8>, in_force: PolicyBundle) -> Self {
        Self {
            shared: Arc::new(Shared {
                profile: profile.clone(),
                signers: Signers::new(anchor_der),
                first: Arc::new(in_force),
                made: Mutex::default(),
                inflated: Inflated::default(),
                connecting: Semaphore::new(CONNECTING),
                waits: Mutex::default(),
                taken: Mutex::default(),
                quarantined: Mutex::default(),
                faults: Mutex::default(),
                holding: watch::Sender::new(true),
                snapshots: AtomicUsize::default(),
                updates: AtomicUsize::default(),
            }),
            known: Vec::new(),
            holders: Vec::new(),
            running: JoinSet::new(),
        }
    }

    /// Starts a node's manager. `nodes` is the size of the cluster.
    pub fn start(&mut self, member: &Member, nodes: u32) -> Result<(), Failure> {
        let credentials = ClientCredentials {
            ca_der: self.shared.profile.credentials.ca_der.clone(),
            own: Some(OwnCredentials {
                certificate_der: dsi_pki::certificate_from_pem(member.certificate.as_bytes())?,
                key: PrivateKey::from_pem(member.key.as_bytes())?,
            }),
        };
        let known = Arc::<AtomicUsize>::default();
        self.known.push(known.clone());
        let is_holder = member.snid as usize <= dsi_api::SNAPSHOT_HOLDERS;
        self.holders.extend(is_holder.then(|| known.clone()));
        let manager = Manager {
            shared: self.shared.clone(),
            credentials,
            known,
            policy: self.shared.first.version,
            snid: member.snid,
            view: View::new(member.snid, nodes),
        };
        self.running.spawn(run(manager, is_holder));
        Ok(())
    }

    /// The number of connected managers whose node map has exactly `nodes` nodes.
    pub fn knowing(&self, nodes: usize) -> usize {
        let known = self.known.iter();
        known
            .filter(|known| known.load(Ordering::Relaxed) == nodes)
            .count()
    }

    /// How long the requests for the label keys of contacts have taken, the shortest first.
    pub fn waits(&self) -> Vec<Duration> {
        let mut waits = self.shared.waits.lock().clone();
        waits.sort();
        waits
    }

    /// The time at which half of the managers had built the policy from a delta. Covers the deltas since the last call.
    pub fn half_had_policy(&self) -> Result<Instant, Failure> {
        let taken = std::mem::take(&mut *self.shared.taken.lock());
        let half = taken.get(self.known.len() / 2);
        Ok(*half.ok_or("most managers were sent no delta")?)
    }

    /// The time at which 99 % of the managers had a change of the zones in quarantine. Covers the changes since the last
    /// call.
    pub fn most_had_quarantine(&self) -> Result<Instant, Failure> {
        let times = std::mem::take(&mut *self.shared.quarantined.lock());
        let most = times.get((99 * self.known.len()).div_ceil(100) - 1);
        Ok(*most.ok_or("too few managers were sent the change of the quarantine")?)
    }

    /// Has the holders connect again, with or without the offer to hold snapshots.
    pub fn set_holding(&self, is_holding: bool) {
        for known in &self.holders {
            known.store(0, Ordering::Relaxed);
        }
        self.shared.holding.send_replace(is_holding);
    }

    /// How many snapshots the holders have received together.
    pub fn snapshots(&self) -> usize {
        self.shared.snapshots.load(Ordering::Relaxed)
    }

    /// How many snapshots, and messages other than heartbeats, the managers have received together.
    pub fn received(&self) -> usize {
        self.snapshots() + self.shared.updates.load(Ordering::Relaxed)
    }

    /// Fails if any manager received an invalid message.
    pub fn check(&self) -> Result<(), Failure> {
        match self.shared.faults.lock().first() {
            Some(fault) => Err(fault.clone().into()),
            None => Ok(()),
        }
    }
}

impl Shared {
    /// Builds and verifies the policy of a delta. Each real manager does this on its own machine; here the first
    /// manager does it for all.
    async fn make(&self, delta: PolicyDelta) -> Result<u64, Failure> {
        let version = delta.version;
        let made = self.made.lock().entry(version).or_default().clone();
        let (first, _) = made
            .get_or_try_init(|| async {
                let base = self.having(delta.base_version)?;
                let policy = delta::apply((&*base).into(), &delta)?;
                let cluster = self.profile.cluster.uuid;
                let verified = policy::verify(policy, &self.signers, cluster)?;
                Ok::<_, Failure>((delta.clone(), Arc::new(verified.into_bundle())))
            })
            .await?;
        self.taken.lock().push(Instant::now());
        match *first == delta {
            true => Ok(version),
            false => Err(format!("two managers got other deltas to policy {version}").into()),
        }
    }

    fn having(&self, version: u64) -> Result<Arc<PolicyBundle>, Failure> {
        if version == self.first.version {
            return Ok(self.first.clone());
        }
        let made = self.made.lock().get(&version).cloned();
        let made = made.and_then(|made| Some(made.get()?.1.clone()));
        made.ok_or_else(|| format!("a delta from policy {version}, which no manager has").into())
    }
}

/// One simulated manager.
struct Manager {
    shared: Arc<Shared>,
    credentials: ClientCredentials,
    known: Arc<AtomicUsize>,
    policy: u64,
    snid: u32,
    view: View,
}

async fn run(mut manager: Manager, is_holder: bool) {
    let mut pause = PAUSE[0];
    let mut holding = manager.shared.holding.subscribe();
    loop {
        let holds_snapshots = is_holder && *holding.borrow_and_update();
        let served = tokio::select! {
            served = manager.serve(&mut pause, holds_snapshots) => served,
            _ = holding.changed(), if is_holder => Ok(()),
        };
        match served {
            Ok(()) => {}
            // An unreachable server is expected while it starts.
            Err(Lost::Unreachable) => {}
            Err(Lost::Fault(fault)) => manager.shared.faults.lock().push(fault.to_string()),
        }
        manager.known.store(0, Ordering::Relaxed);
        tokio::time::sleep(pause.mul_f64(0.5 + fastrand::f64() / 2.0)).await;
        pause = (2 * pause).min(PAUSE[1]);
    }
}

/// Why a simulated manager's connection to the server ended.
enum Lost {
    Unreachable,
    Fault(Failure),
}

impl From<Failure> for Lost {
    fn from(fault: Failure) -> Self {
        Self::Fault(fault)
    }
}

impl Manager {
    /// Finds the leader, connects, and handles its messages until the connection ends.
    async fn serve(&mut self, pause: &mut Duration, holds_snapshots: bool) -> Result<(), Lost> {
        let servers = &self.shared.profile.cluster.servers;
        let permit = self.shared.connecting.acquire().await;
        let leader = servers::connect(servers, &self.credentials).await;
        drop(permit);
        let channel = leader.map_err(|_| Lost::Unreachable)?.channel;
        let (say, sent) = mpsc::channel(4);
        let say = async |body| {
            let sent = say.send(FromManager { body: Some(body) }).await;
            sent.map_err(|_| Lost::Unreachable)
        };
        say(from_manager::Body::Hello(v1::Hello {
            protocol: dsi_api::PROTOCOL,
            image_format: dsi_engine::image::FORMAT,
            software_version: env!("CARGO_PKG_VERSION").into(),
            module_version: "simulated".into(),
            policy_version: self.policy,
            takes_deltas: true,
            answers_heartbeats: true,
            inspects: true,
            takes_trust_domains: true,
            holds_snapshots,
            peers: Some(self.view.tag.clone()),
            contacts: Some(self.view.hello()),
            ..v1::Hello::default()
        }))
        .await?;
        let incoming = Incoming::open(channel.clone(), sent).await;
        let mut incoming = incoming.ok_or(Lost::Unreachable)?;
        let mut holding = tokio::task::JoinSet::new();
        if holds_snapshots {
            holding.spawn(hold_snapshots(channel.clone(), self.shared.clone()));
        }
        let (mut reports, mut requested) = (Some(self.reports()), None::<Instant>);

        let mut quarantine = v1::QuarantineReport::default();
        let mut state = v1::State {
            policy_version: self.policy,
            mode: "enforcing".into(),
            ..v1::State::default()
        };
        say(from_manager::Body::State(state.clone())).await?;
        loop {
            let Some(message) = incoming.message().await else {
                return Ok(());
            };
            *pause = PAUSE[0];
            let mut known = 0;
            let message: ToManager = message.map_err(Failure::from)?;
            if message.heartbeat.is_none() {
                self.shared.updates.fetch_add(1, Ordering::Relaxed);
            }
            match message {
                ToManager {
                    policy: Some(policy),
                    ..
                } => self.policy = policy.version,
                ToManager {
                    policy_delta: Some(delta),
                    ..
                } => self.policy = self.shared.make(delta).await?,
                ToManager {
                    peers: Some(peers), ..
                } => {
                    let before = state.clone();
                    let version = peers.quarantine.as_ref().map_or(0, |zones| zones.version);
                    if std::mem::replace(&mut quarantine.version, version) != version {
                        self.shared.quarantined.lock().push(Instant::now());
                        say(from_manager::Body::Quarantine(quarantine.clone())).await?;
                    }
                    self.view.take(peers, &self.shared.inflated, &mut state)?;
                    if let Some(at) = requested.take_if(|_| self.view.is_answered()) {
                        self.shared.waits.lock().push(at.elapsed());
                    }
                    for report in reports.take().into_iter().flatten() {
                        say(report).await?;
                    }
                    if let Some(contacts) = self.view.request() {
                        requested = Some(Instant::now());
                        say(from_manager::Body::Contacts(contacts)).await?;
                    }
                    known = self.view.complete();
                    if state == before {
                        self.known.store(known, Ordering::Relaxed);
                        continue;
                    }
                }
                ToManager {
                    heartbeat: Some(heartbeat),
                    ..
                } => {
                    say(from_manager::Body::Heartbeat(heartbeat)).await?;
                    continue;
                }
                // An audit acknowledgement (simulated managers send no events), or a newer kind of message.
                _ => continue,
            }
            state.policy_version = self.policy;
            say(from_manager::Body::State(state.clone())).await?;
            if known > 0 {
                self.known.store(known, Ordering::Relaxed);
            }
        }
    }

    /// What a manager reports of its network on each connection.
    fn reports(&self) -> [from_manager::Body; 2] {
        let addresses = synthetic::addresses(self.snid).into_iter();
        let addresses = addresses.map(|it| format!("{it}/{}", if it.is_ipv4() { 22 } else { 64 }));
        let routed = synthetic::routed(self.snid).map(|net| net.to_string());
        let addresses = v1::AddressReport {
            interfaces: vec![2; addresses.len()],
            addresses: addresses.collect(),
            routed: routed.into_iter().collect(),
            link_local: Vec::new(),
        };
        let transport = v1::TransportReport {
            tunnel: Some(v1::Tunnel {
                public_key: Sha256::digest(self.snid.to_le_bytes()).to_vec(),
                generation: 1,
                ..v1::Tunnel::default()
            }),
            ..v1::TransportReport::default()
        };
        [
            from_manager::Body::Addresses(addresses),
            from_manager::Body::Transport(transport),
        ]
    }
}

/// Receives each snapshot for the recovery code, as a holder does.
async fn hold_snapshots(
    channel: tonic::transport::Channel,
    shared: Arc<Shared>,
) -> Result<(), tonic::Status> {
    let mut client = v1::snapshots_client::SnapshotsClient::new(channel);
    let mut held = None;
    loop {
        let request = v1::HoldSnapshotRequest { held: held.take() };
        let mut parts = client.hold_snapshot(request).await?.into_inner();
        while let Some(part) = parts.message().await? {
            held = held.or(part.head);
        }
        shared
            .snapshots
            .fetch_add(held.iter().count(), Ordering::Relaxed);
    }
}
