//! The simulated managers. They say what a real one says whose kernel takes all that it is given, and keep once what is the
//! same for all of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use dsi_api::v1::{self, FromManager, PolicyBundle, PolicyDelta, from_manager};
use dsi_bundle::delta;
use dsi_bundle::policy;
use dsi_bundle::signers::Signers;
use dsi_pki::PrivateKey;
use dsi_transport::profile::Profile;
use dsi_transport::servers;
use dsi_transport::tls::{ClientCredentials, OwnCredentials};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, mpsc};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic_prost::ProstCodec;

use super::Failure;
use super::members::Member;

/// The shortest and the longest pause of a manager that has lost its server, as `smd` has them.
const PAUSE: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(30)];

/// What a server says, without what a simulated manager has no use for.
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

#[derive(Clone, PartialEq, prost::Message)]
struct Peers {
    #[prost(bytes = "vec", tag = "1")]
    tag: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    base: Vec<u8>,
    #[prost(message, optional, tag = "3")]
    nodes: Option<NodeMap>,
    #[prost(uint32, repeated, tag = "4")]
    gone: Vec<u32>,
    #[prost(message, repeated, tag = "5")]
    keys: Vec<Keys>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct NodeMap {
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(message, repeated, tag = "2")]
    nodes: Vec<Counted>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Keys {
    #[prost(uint32, tag = "1")]
    epoch: u32,
    #[prost(message, repeated, tag = "3")]
    send: Vec<Counted>,
    #[prost(bool, tag = "4")]
    active: bool,
}

/// Something whose content does not matter.
#[derive(Clone, PartialEq, prost::Message)]
struct Counted {}

/// What came of a delta, once for all.
type Made = Arc<OnceCell<(PolicyDelta, Arc<PolicyBundle>)>>;

/// All simulated managers. Dropped, they are gone.
pub struct Fleet {
    shared: Arc<Shared>,
    /// How many nodes each manager knows and has keys for.
    known: Vec<Arc<AtomicUsize>>,
    running: JoinSet<()>,
}

struct Shared {
    profile: Profile,
    signers: Signers,
    /// What all have before they begin.
    first: Arc<PolicyBundle>,
    made: Mutex<BTreeMap<u64, Made>>,
    /// What should not have been.
    faults: Mutex<Vec<String>>,
}

impl Fleet {
    /// Nobody runs yet.
    pub fn new(profile: &Profile, anchor_der: Vec<u8>, in_force: PolicyBundle) -> Self {
        Self {
            shared: Arc::new(Shared {
                profile: profile.clone(),
                signers: Signers::new(anchor_der),
                first: Arc::new(in_force),
                made: Mutex::default(),
                faults: Mutex::default(),
            }),
            known: Vec::new(),
            running: JoinSet::new(),
        }
    }

    /// Starts a node's manager.
    pub fn start(&mut self, member: &Member) -> Result<(), Failure> {
        let credentials = ClientCredentials {
            ca_der: self.shared.profile.credentials.ca_der.clone(),
            own: Some(OwnCredentials {
                certificate_der: dsi_pki::certificate_from_pem(member.certificate.as_bytes())?,
                key: PrivateKey::from_pem(member.key.as_bytes())?,
            }),
        };
        let known = Arc::<AtomicUsize>::default();
        self.known.push(known.clone());
        self.running.spawn(run(Manager {
            shared: self.shared.clone(),
            credentials,
            known,
            policy: self.shared.first.version,
            tag: Vec::new(),
            nodes: 0,
        }));
        Ok(())
    }

    /// How many managers are connected and know so many nodes.
    pub fn knowing(&self, nodes: usize) -> usize {
        let known = self.known.iter();
        known
            .filter(|known| known.load(Ordering::Relaxed) == nodes)
            .count()
    }

    /// Whether all that the managers were told made sense.
    pub fn check(&self) -> Result<(), Failure> {
        match self.shared.faults.lock().first() {
            Some(fault) => Err(fault.clone().into()),
            None => Ok(()),
        }
    }
}

impl Shared {
    /// Makes a delta's policy and verifies it, as each manager does on a machine of its own; here the first one does it for all.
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

/// One manager.
struct Manager {
    shared: Arc<Shared>,
    credentials: ClientCredentials,
    known: Arc<AtomicUsize>,
    policy: u64,
    /// What the server calls what it has told of the nodes.
    tag: Vec<u8>,
    nodes: usize,
}

async fn run(mut manager: Manager) {
    let mut pause = PAUSE[0];
    loop {
        match manager.serve(&mut pause).await {
            Ok(()) => {}
            // While the server starts.
            Err(Lost::Unreachable) => {}
            Err(Lost::Fault(fault)) => manager.shared.faults.lock().push(fault.to_string()),
        }
        manager.known.store(0, Ordering::Relaxed);
        tokio::time::sleep(pause.mul_f64(0.5 + fastrand::f64() / 2.0)).await;
        pause = (2 * pause).min(PAUSE[1]);
    }
}

/// Why a connection is over.
enum Lost {
    Unreachable,
    Fault(Failure),
}

impl From<tonic::Status> for Lost {
    fn from(_: tonic::Status) -> Self {
        Self::Unreachable
    }
}

impl From<Failure> for Lost {
    fn from(fault: Failure) -> Self {
        Self::Fault(fault)
    }
}

impl Manager {
    /// One connection, from the search for the leader to its end.
    async fn serve(&mut self, pause: &mut Duration) -> Result<(), Lost> {
        let servers = &self.shared.profile.cluster.servers;
        let leader = servers::connect(servers, &self.credentials).await;
        let channel = leader.map_err(|_| Lost::Unreachable)?.channel;
        let mut client = Grpc::new(channel);
        client.ready().await.map_err(|_| Lost::Unreachable)?;
        let (say, said) = mpsc::channel(4);
        let say = async |body| {
            let said = say.send(FromManager { body: Some(body) }).await;
            said.map_err(|_| Lost::Unreachable)
        };
        say(from_manager::Body::Hello(v1::Hello {
            protocol: dsi_api::PROTOCOL,
            software_version: "simulated".into(),
            module_version: "simulated".into(),
            policy_version: self.policy,
            takes_deltas: true,
            answers_heartbeats: true,
            peers: Some(self.tag.clone()),
            ..v1::Hello::default()
        }))
        .await?;
        let path = PathAndQuery::from_static("/dsi.v1.Manager/Sync");
        let request = tonic::Request::new(ReceiverStream::new(said));
        let codec = ProstCodec::<FromManager, ToManager>::default();
        let mut heard = client.streaming(request, path, codec).await?.into_inner();

        let mut state = v1::State {
            policy_version: self.policy,
            mode: "enforcing".into(),
            ..v1::State::default()
        };
        say(from_manager::Body::State(state.clone())).await?;
        loop {
            let Some(message) = heard.message().await? else {
                return Ok(());
            };
            *pause = PAUSE[0];
            let mut known = 0;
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
                    self.told(peers, &mut state)?;
                    known = self.nodes;
                }
                ToManager {
                    heartbeat: Some(heartbeat),
                    ..
                } => {
                    say(from_manager::Body::Heartbeat(heartbeat)).await?;
                    continue;
                }
                // The answer to events, of which there are none, or something newer.
                _ => continue,
            }
            state.policy_version = self.policy;
            say(from_manager::Body::State(state.clone())).await?;
            if known > 0 {
                self.known.store(known, Ordering::Relaxed);
            }
        }
    }

    /// Here nodes only come and go.
    fn told(&mut self, peers: Peers, state: &mut v1::State) -> Result<(), Failure> {
        if !peers.base.is_empty() && peers.base != self.tag {
            return Err("a change of nodes that the manager does not know".into());
        }
        let map = peers.nodes.ok_or("there is no node map")?;
        let stay = match peers.base.is_empty() {
            true => 0,
            false => self.nodes - peers.gone.len(),
        };
        self.nodes = stay + map.nodes.len();
        self.tag = peers.tag;
        state.node_map_version = map.version;
        for keys in peers.keys {
            // The node itself needs none, and it is there from the beginning.
            let all = map.nodes.len() - usize::from(stay == 0);
            if keys.active && keys.send.len() != all {
                return Err("there is not a key for each node".into());
            }
            state.newest_key_epoch = state.newest_key_epoch.max(keys.epoch);
            if keys.active {
                (state.key_epoch, state.oldest_key_epoch) = (keys.epoch, keys.epoch);
            }
        }
        Ok(())
    }
}
