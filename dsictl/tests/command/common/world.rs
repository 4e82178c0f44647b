// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Test support: a real server in this process, and simulated managers that join it.

use std::{
    fs,
    process::Child,
    sync::{
        Mutex,
        atomic::{AtomicU8, AtomicU64, Ordering},
    },
};

use dsi_api::v1::{
    self, FromManager, ToManager, enrolment_client::EnrolmentClient, from_manager::Body,
    manager_client::ManagerClient, to_manager,
};
use dsi_enrolment::token::{JoinToken, Joining};
use dsi_pki::PrivateKey;
use dsi_testing::{Cluster, DEADLINE, block_until, block_until_ok};
use dsi_transport::tls::{self, ClientCredentials, OwnCredentials};
use tokio::{
    runtime::Runtime,
    sync::{mpsc, watch},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use crate::common::{ClusterExt as _, Run, init};

/// A cluster with its server running.
pub struct World {
    pub cluster: Cluster,
    pub runtime: Runtime,
}

impl World {
    pub fn start() -> Self {
        Self::start_with(|_| ())
    }

    /// Starts the server after `prepare` has run. It has no fail-safe ports, because few of the tests' policies allow SSH.
    pub fn start_with(prepare: impl FnOnce(&Cluster)) -> Self {
        Self::start_configured("fail_safe_ports = []\n", prepare)
    }

    pub fn start_configured(more: &str, prepare: impl FnOnce(&Cluster)) -> Self {
        let mut cluster = Cluster::create_with(|first, profile| {
            init(&first.address.to_string(), &first.directory, profile);
        });
        prepare(&cluster);
        fs::write(cluster.first.directory.join("ssd.toml"), more).unwrap();
        cluster.first.configure = |config| config.metrics = None;
        let runtime = Runtime::new().unwrap();
        runtime.block_on(cluster.first.start());
        Self { cluster, runtime }
    }

    /// Stops the server, runs `between` on its directory, and starts it again.
    pub fn restart(&mut self, between: impl FnOnce(&Cluster)) {
        self.runtime.block_on(self.cluster.first.stop());
        // The server releases its store only when its last task ends, so the whole runtime is shut down.
        std::mem::replace(&mut self.runtime, Runtime::new().unwrap()).shutdown_timeout(DEADLINE);
        between(&self.cluster);
        self.runtime.block_on(self.cluster.first.start());
    }

    pub fn dsictl(&self, arguments: &[&str]) -> Run {
        self.cluster.dsictl(arguments)
    }

    /// Gives the cluster pod networks, without which no policy for pods is enforced.
    pub fn set_up_kubernetes(&self) {
        let line = "net kubernetes --pods 10.244.0.0/16 --services 10.96.0.0/12 --accept";
        self.dsictl(&Vec::from_iter(line.split(' '))).ends(0);
    }

    /// The server's port on loopback.
    pub fn port(&self) -> u16 {
        self.cluster.first.address.port()
    }

    /// Admits a node and connects its manager.
    pub fn join(&self, name: &str, snid: u32, temper: Temper) -> Manager {
        let snid = snid.to_string();
        let made = self
            .dsictl(&["node", "join-token", name, "--snid", &snid])
            .ends(0);
        assert!(made.stderr.contains(&format!("SnID {snid}")), "{made:?}");
        let token = JoinToken::read(&made.stdout, Joining::Node).unwrap();
        let manager = self.runtime.block_on(Manager::connect(token, temper));
        let connected = format!("{snid} {name} connected");
        self.poll(&["node", "list"], |run| {
            run.stdout.lines().any(|line| {
                line.split_whitespace()
                    .collect::<Vec<_>>()
                    .join(" ")
                    .starts_with(&connected)
            })
        });
        manager
    }

    /// Admits a node with these addresses, and connects its manager, which reads this policy image version.
    pub fn join_at(&self, name: &str, addresses: &[&str], image_format: u32) -> Manager {
        let made = self.dsictl(&["node", "join-token", name]).ends(0);
        let token = JoinToken::read(&made.stdout, Joining::Node).unwrap();
        let key = PrivateKey::generate().unwrap();
        let addresses = addresses.iter().map(|&text| text.to_owned()).collect();
        self.runtime.block_on(async {
            let joined = join_with(&token, &key, addresses).await;
            Manager::open(token, (joined, key), Temper::Willing, image_format).await
        })
    }

    /// Runs `dsictl` repeatedly until its output satisfies `awaited`.
    pub fn poll(&self, arguments: &[&str], awaited: impl Fn(&Run) -> bool) -> Run {
        block_until_ok(&format!("{arguments:?}"), || {
            let run = self.dsictl(arguments);
            if awaited(&run) { Ok(run) } else { Err(run) }
        })
    }
}

/// How a simulated manager responds to a policy.
#[derive(Clone, Copy, PartialEq)]
pub enum Temper {
    Willing,
    Refusing,
    Silent,
    /// Like `Willing`, and also lists [`Manager::processes`]. The others answer an inspection with an error.
    Inspected,
}

/// A simulated manager's stream. Dropping it takes the node offline.
pub struct Manager {
    pub out: mpsc::Sender<FromManager>,
    /// The connection that carries the stream.
    pub channel: tonic::transport::Channel,
    pub processes: watch::Sender<Vec<v1::ProcessContext>>,
    /// The pairs of the last `QuarantinedZones`.
    pub quarantined: watch::Receiver<Vec<u32>>,
    /// What the manager connects with.
    identity: (JoinToken, v1::JoinResponse, String),
    stop: CancellationToken,
    batches: AtomicU64,
    /// The last audit batch that the server has acknowledged.
    acknowledged: watch::Receiver<u64>,
    map: watch::Receiver<v1::NodeMap>,
    checks: Mutex<std::sync::mpsc::Receiver<v1::PathCheck>>,
}

impl Drop for Manager {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Enrols a node with a join token, as smd does.
pub async fn join(token: &JoinToken) -> (v1::JoinResponse, PrivateKey) {
    let key = PrivateKey::generate().unwrap();
    (join_as(token, &key).await, key)
}

pub async fn join_as(token: &JoinToken, key: &PrivateKey) -> v1::JoinResponse {
    /// Each node has an address of its own.
    static HOST: AtomicU8 = AtomicU8::new(1);
    let address = format!("10.0.0.{}", HOST.fetch_add(1, Ordering::Relaxed));
    join_with(token, key, vec![address]).await
}

async fn join_with(
    token: &JoinToken,
    key: &PrivateKey,
    addresses: Vec<String>,
) -> v1::JoinResponse {
    let anonymous = ClientCredentials {
        ca_der: token.ca_der.clone(),
        own: None,
    };
    let channel = tls::connect(&token.servers, &anonymous).await.unwrap();
    let request = v1::JoinRequest {
        evidence: None,
        resumes: false,
        token: token.secret.to_text().to_string(),
        name: token.name.clone(),
        csr_der: key.signing_request(&token.name).unwrap(),
        addresses,
        snid: 0,
        wait: false,
    };
    EnrolmentClient::new(channel)
        .join(request)
        .await
        .unwrap()
        .into_inner()
}

impl Manager {
    pub async fn connect(token: JoinToken, temper: Temper) -> Self {
        let joined = join(&token).await;
        Self::open(token, joined, temper, dsi_engine::image::FORMAT).await
    }

    /// Connects as the node that has joined with this directory.
    pub async fn of(token: &JoinToken, directory: &smd::store::directory::Directory) -> Self {
        let own = directory.credentials().unwrap().own.unwrap();
        let joined = v1::JoinResponse {
            certificate_der: own.certificate_der,
            ..Default::default()
        };
        Self::open(
            token.clone(),
            (joined, own.key),
            Temper::Willing,
            dsi_engine::image::FORMAT,
        )
        .await
    }

    async fn open(
        token: JoinToken,
        (joined, key): (v1::JoinResponse, PrivateKey),
        temper: Temper,
        image_format: u32,
    ) -> Self {
        Self::open_in_boot(token, (joined, key), temper, image_format, "first").await
    }

    /// Goes offline, waits until the server has noticed, runs `between`, and connects again in the boot with this id.
    pub fn restart(self, world: &World, boot_id: &str, between: impl FnOnce()) -> Self {
        let (token, joined, key) = self.identity.clone();
        drop(self);
        world.poll(&["--json", "node", "list"], |run| {
            let nodes = run.json()["nodes"].as_array().unwrap().clone();
            nodes
                .iter()
                .any(|node| node["name"] == *token.name && node["connected"] == false)
        });
        between();
        let key = PrivateKey::from_pem(key.as_bytes()).unwrap();
        world.runtime.block_on(Self::open_in_boot(
            token,
            (joined, key),
            Temper::Willing,
            dsi_engine::image::FORMAT,
            boot_id,
        ))
    }

    async fn open_in_boot(
        token: JoinToken,
        (joined, key): (v1::JoinResponse, PrivateKey),
        temper: Temper,
        image_format: u32,
        boot_id: &str,
    ) -> Self {
        let identity = (token.clone(), joined.clone(), key.to_pem().to_string());
        let own = Some(OwnCredentials {
            certificate_der: joined.certificate_der,
            key,
        });
        let credentials = ClientCredentials {
            ca_der: token.ca_der,
            own,
        };
        let channel = tls::connect(&token.servers, &credentials).await.unwrap();
        let (out, queue) = mpsc::channel(16);
        let hello = v1::Hello {
            protocol: dsi_api::PROTOCOL,
            software_version: env!("CARGO_PKG_VERSION").into(),
            image_format,
            boot_id: boot_id.to_owned(),
            ..v1::Hello::default()
        };
        out.send(FromManager {
            body: Some(Body::Hello(hello)),
        })
        .await
        .unwrap();
        let mut orders = ManagerClient::new(channel.clone())
            .max_decoding_message_size(dsi_bundle::policy::MAX_MESSAGE)
            .sync(ReceiverStream::new(queue))
            .await
            .unwrap()
            .into_inner();
        let stop = CancellationToken::new();
        let (answers, stopped) = (out.clone(), stop.clone());
        let (mapped, map) = watch::channel(v1::NodeMap::default());
        let (set_quarantined, quarantined) = watch::channel(Vec::new());
        let (acknowledge, acknowledged) = watch::channel(0);
        let (checked, checks) = std::sync::mpsc::channel();
        let (processes, running) = watch::channel(Vec::new());
        tokio::spawn(async move {
            let mut state = v1::State::default();
            loop {
                let order = tokio::select! {
                    order = orders.message() => order,
                    () = stopped.cancelled() => return,
                };
                let Ok(Some(ToManager { body: Some(order) })) = order else {
                    return;
                };
                match &order {
                    to_manager::Body::Peers(peers) => {
                        mapped.send_modify(|map| update(map, peers));
                        if let Some(zones) = peers.quarantine.clone() {
                            let version = zones.version;
                            set_quarantined.send_replace(zones.pairs);
                            let body = Some(Body::Quarantine(v1::QuarantineReport {
                                version,
                                ..Default::default()
                            }));
                            let _ = answers.send(FromManager { body }).await;
                        }
                    }
                    to_manager::Body::AuditTaken(taken) => _ = acknowledge.send(taken.sequence),
                    to_manager::Body::PathCheck(check) => drop(checked.send(check.clone())),
                    to_manager::Body::Heartbeat(beat) => {
                        let body = Some(Body::Heartbeat(*beat));
                        let _ = answers.send(FromManager { body }).await;
                    }
                    to_manager::Body::Inspection(request) if temper != Temper::Inspected => {
                        let body = Some(Body::Inspection(v1::InspectionReply {
                            id: request.id,
                            last: true,
                            error: "the module is not loaded".to_owned(),
                            body: None,
                        }));
                        let _ = answers.send(FromManager { body }).await;
                    }
                    to_manager::Body::Inspection(request) => {
                        let processes = running.borrow().clone();
                        let list = v1::ProcessList { processes };
                        let body = Some(Body::Inspection(v1::InspectionReply {
                            id: request.id,
                            last: true,
                            error: String::new(),
                            body: Some(v1::inspection_reply::Body::Processes(list)),
                        }));
                        let _ = answers.send(FromManager { body }).await;
                    }
                    _ => {}
                }
                if temper.takes(order, &mut state) {
                    let state = Body::State(state.clone());
                    let _ = answers.send(FromManager { body: Some(state) }).await;
                }
            }
        });
        Self {
            out,
            channel,
            processes,
            quarantined,
            identity,
            stop,
            batches: AtomicU64::new(0),
            acknowledged,
            map,
            checks: Mutex::new(checks),
        }
    }

    /// Sends a message to the server.
    pub fn send(&self, world: &World, body: Body) {
        let sent = self.out.send(FromManager { body: Some(body) });
        world.runtime.block_on(sent).unwrap();
    }

    /// Waits until the manager's node map is as expected.
    #[track_caller]
    pub fn await_map(&self, world: &World, is_expected: impl FnMut(&v1::NodeMap) -> bool) {
        let mut map = self.map.clone();
        let found = world.runtime.block_on(async {
            matches!(
                tokio::time::timeout(DEADLINE, map.wait_for(is_expected)).await,
                Ok(Ok(_))
            )
        });
        assert!(found, "{:?}", *self.map.borrow());
    }

    /// Waits for the next path check.
    pub fn await_check(&self) -> v1::PathCheck {
        self.checks.lock().unwrap().recv_timeout(DEADLINE).unwrap()
    }

    /// Reports that the node's kernel has a policy version, whether or not the server sent it.
    pub fn has_policy(&self, world: &World, policy_version: u64) {
        let state = Body::State(v1::State {
            policy_version,
            ..v1::State::default()
        });
        let sending = self.out.send(FromManager { body: Some(state) });
        world.runtime.block_on(sending).unwrap();
        let version = serde_json::Value::from(policy_version);
        world.poll(&["--json", "status"], |run| {
            run.json()["nodes"]
                .as_array()
                .unwrap()
                .iter()
                .any(|node| node["policy_version"] == version)
        });
    }

    /// Reports denials until the `dsictl` process `follower` exits, because nothing shows when it has started to
    /// listen.
    pub fn refuse_until_exit(&self, world: &World, mut follower: Child) -> Run {
        let mut serial = 0;
        block_until("the follower exits", || {
            serial += 1;
            self.refused(world, refusal(serial));
            follower.try_wait().unwrap().is_some()
        });
        follower.wait_with_output().unwrap().into()
    }

    /// Reports a denial by the node's kernel.
    pub fn refused(&self, world: &World, event: v1::AuditEvent) {
        let sequence = self.batches.fetch_add(1, Ordering::Relaxed) + 1;
        block_until("the audit window has room", || {
            sequence <= *self.acknowledged.borrow() + dsi_api::AUDIT_WINDOW as u64
        });
        let batch = v1::AuditBatch {
            flows: None,
            events: vec![event],
            dropped: 0,
            stream: 1,
            sequence,
        };
        world
            .runtime
            .block_on(self.out.send(FromManager {
                body: Some(Body::Audit(batch)),
            }))
            .unwrap();
    }
}

/// Applies an update to a node map.
fn update(map: &mut v1::NodeMap, peers: &v1::Peers) {
    let former = std::mem::replace(map, peers.map().unwrap());
    if !peers.base.is_empty() {
        map.nodes.extend(former.nodes);
        map.nodes.retain(|node| !peers.gone.contains(&node.snid));
        // The sort is stable, so a node's new entry comes first.
        map.nodes.sort_by_key(|node| node.snid);
        map.nodes.dedup_by_key(|node| node.snid);
    }
}

impl Temper {
    /// Applies a message from the server to the node's state, and returns whether to report the state.
    fn takes(self, order: to_manager::Body, state: &mut v1::State) -> bool {
        match (self, order) {
            (Self::Inspected, order) => return Self::Willing.takes(order, state),
            (Self::Silent, _)
            | (
                _,
                to_manager::Body::AuditTaken(_)
                | to_manager::Body::Lease(_)
                | to_manager::Body::AuditLevels(_)
                | to_manager::Body::Inspection(_)
                | to_manager::Body::TrustDomains(_)
                | to_manager::Body::Nodes(_)
                | to_manager::Body::Keys(_)
                | to_manager::Body::Roots(_)
                | to_manager::Body::Servers(_)
                | to_manager::Body::Announced(_)
                | to_manager::Body::Heartbeat(_)
                | to_manager::Body::PathCheck(_)
                | to_manager::Body::TunnelDemand(_)
                | to_manager::Body::Revocations(_),
            ) => return false,
            (
                Self::Willing,
                to_manager::Body::Policy(v1::PolicyBundle { version, .. })
                | to_manager::Body::PolicyDelta(v1::PolicyDelta { version, .. }),
            ) => {
                state.policy_version = version;
                state.mode = "enforcing".to_owned();
            }
            (Self::Willing, to_manager::Body::Trial(trial)) => {
                let whole = trial
                    .policy
                    .iter()
                    .chain(&trial.way_back)
                    .map(|policy| policy.version);
                let versions =
                    Vec::from_iter(whole.chain(trial.deltas.iter().map(|delta| delta.version)));
                assert_eq!(versions, [versions[0], versions[0] + 1]);
                assert!(trial.left_ms > 0);
                state.policy_version = versions[0];
            }
            (
                Self::Refusing,
                to_manager::Body::Policy(v1::PolicyBundle { version, .. })
                | to_manager::Body::PolicyDelta(v1::PolicyDelta { version, .. }),
            ) => {
                state.error = "policy-commit: the kernel has no memory".to_owned();
                state.refused_policy_version = version;
            }
            (Self::Refusing, to_manager::Body::Trial(_)) => return false,
            (Self::Willing, to_manager::Body::Signers(signers)) => {
                state.signers_version += signers.changes.len() as u64;
            }
            (Self::Refusing, to_manager::Body::Signers(_)) => return false,
            (_, to_manager::Body::Peers(peers)) => {
                state.node_map_version = peers.map().unwrap().version;
                if state.policy_version == 0 {
                    state.mode = "no-policy".to_owned();
                }
                for keys in peers.keys.iter().filter(|_| self == Self::Willing) {
                    state.newest_key_epoch = keys.epoch.max(state.newest_key_epoch);
                    if keys.active {
                        state.key_epoch = keys.epoch;
                        state.oldest_key_epoch = keys.epoch;
                    }
                }
            }
        }
        true
    }
}

/// A denial of PhoneMania's datagram to RingBell.
pub fn refusal(serial: u32) -> v1::AuditEvent {
    v1::AuditEvent {
        id: format!("2-0badcafe-{serial}"),
        time_unix_ns: 1_700_000_000_000_000_000,
        enforced: true,
        reason: "no-permission".to_owned(),
        class: "network".to_owned(),
        permission: "send".to_owned(),
        sscid: 10,
        ssnid: 1,
        tscid: 20,
        tsnid: 2,
        protocol: "udp".to_owned(),
        source_address: "10.0.0.1".to_owned(),
        source_port: 8800,
        target_address: "10.0.0.2".to_owned(),
        target_port: 9001,
        pid: 42,
        comm: "RingBellBE".to_owned(),
        policy_version: 1,
        hook: "socket_sock_rcv_skb".to_owned(),
        ..v1::AuditEvent::default()
    }
}

/// Replaces the store of a new cluster with one as earlier releases create it.
pub fn use_old_store(made: &Cluster) {
    let described = made.profile().cluster;
    let cluster = ssd::state::Cluster {
        name: described.name,
        uuid: described.uuid,
        anchor_der: fs::read(made.file("anchor.der")).unwrap(),
    };
    let server = ssd::state::servers::Server {
        name: "127.0.0.1".to_owned(),
        address: described.servers[0].clone(),
        arbiter: false,
    };
    let store = made.first.directory.join(ssd::config::STORE);
    fs::remove_file(&store).unwrap();
    ssd::store::GroupStore::create(&store, &cluster, &server).unwrap();
}
