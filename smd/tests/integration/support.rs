//! A cluster in one process: a real server and real managers over real TLS on loopback, with kernels that are fake.

mod inspection;
pub mod kernel;
pub mod workload;

use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

use dsi_api::v1::admin_client::AdminClient;
use dsi_api::v1::manager_client::ManagerClient;
use dsi_api::v1::{self, ApplyPolicyProgress, PolicyBundle};
use dsi_bundle::signature::{self, Signer};
use dsi_daemon::watchdog::Watchdog;
use dsi_enrolment::token::{JoinToken, Joining, TokenSecret};
use dsi_netlink::{Class, Event, Phase, Reason};
use dsi_transport::address::ServerAddress;
use dsi_transport::profile::Profile;
use dsi_transport::tls::{self, ClientCredentials};
use dsp_schema::CompileInput;
use smd::config::Config as ManagerConfig;
use smd::driver::Manager;
use smd::identity::join::{JoinError, JoinOptions, join};
use smd::store::directory::{Directory, NodeDescription};
use smd::time::{self, Timing};
use ssd::app::server::Server;
use ssd::clock::Clock;
use ssd::config::{Config as ServerConfig, Overrides};
use ssd::ops::bootstrap::{self, ClusterFiles, NewCluster};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use uuid::Uuid;

use kernel::FakeKernel;

/// How long anything may take before a test gives up; nothing takes nearly that long.
const DEADLINE: Duration = Duration::from_secs(60);

/// Waits for something that has to happen; a test that waits for ever says nothing.
pub async fn within<T>(what: &str, happens: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, happens)
        .await
        .unwrap_or_else(|_| panic!("waited in vain for: {what}"))
}

/// Looks again and again until something is as it should be.
pub async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let looking = async {
        loop {
            if let Some(found) = look().await {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    within(what, looking).await
}

/// The next message of a stream.
pub async fn next<T>(what: &str, stream: &mut Streaming<T>) -> T {
    within(what, stream.message())
        .await
        .unwrap()
        .unwrap_or_else(|| panic!("the stream has ended before: {what}"))
}

/// All messages of a stream.
pub async fn collect<T>(stream: &mut Streaming<T>) -> Result<Vec<T>, Status> {
    let mut all = Vec::new();
    while let Some(message) = stream.message().await? {
        all.push(message);
    }
    Ok(all)
}

/// Something that runs until it is stopped.
pub struct Running {
    shutdown: CancellationToken,
    task: JoinHandle<()>,
}

impl Running {
    fn start<F: Future<Output = ()> + Send + 'static>(
        run: impl FnOnce(CancellationToken) -> F,
    ) -> Self {
        let shutdown = CancellationToken::new();
        Self {
            task: tokio::spawn(run(shutdown.clone())),
            shutdown,
        }
    }

    /// Stops it, in order.
    pub async fn stop(self) {
        self.shutdown.cancel();
        within("it stops", self.task)
            .await
            .expect("it did not panic");
    }
}

/// A port of loopback's for the server to listen on, also when it starts again. It is bound, and not listened on: while
/// this is held the system gives it to nobody else, and who connects while the server is down is refused.
pub fn reserve() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    // The server's own, which is bound beside it, allows for that, too.
    socket.set_reuseaddr(true).unwrap();
    socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

/// Starts the server of a directory; gives where its metrics are, too.
pub async fn serve(directory: &Path, address: SocketAddr, clock: Clock) -> (Running, SocketAddr) {
    serve_as(&configured(directory, address), clock).await
}

fn configured(directory: &Path, address: SocketAddr) -> ServerConfig {
    let overrides = Overrides {
        listen: Some(address),
        metrics: Some(SocketAddr::from(([127, 0, 0, 1], 0))),
    };
    let mut config = ServerConfig::load(directory, None, &overrides).unwrap();
    // No policy here is about administrators.
    config.fail_safe_ports.clear();
    config
}

async fn serve_as(config: &ServerConfig, clock: Clock) -> (Running, SocketAddr) {
    // A server that stopped a moment ago may still hold its store.
    let server = until("the server starts", async || {
        Server::build(config, clock.clone()).await.ok()
    })
    .await;
    let metrics = server.metrics_address().unwrap();
    let running = Running::start(|shutdown| async { server.run(shutdown).await.unwrap() });
    (running, metrics)
}

/// What is shown to Prometheus there, with the headers of the answer.
pub async fn metrics(address: SocketAddr) -> String {
    get(address, "/metrics").await
}

/// One figure of it; 0 if it is not there.
pub async fn figure(address: SocketAddr, name: &str) -> usize {
    let shown = metrics(address).await;
    let found = shown
        .lines()
        .find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    found.unwrap_or(0)
}

/// An answer of HTTP, with its headers.
pub async fn get(address: SocketAddr, path: &str) -> String {
    let mut connection = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    connection.read_to_string(&mut answer).await.unwrap();
    answer
}

/// A cluster.
pub struct Cluster {
    pub directory: TempDir,
    pub files: ClusterFiles,
    pub signer: Signer,
    pub address: SocketAddr,
    /// Of a server that is started from now on; none: as configured.
    pub key_lease: Option<Duration>,
    pub metrics: SocketAddr,
    offset_ms: Arc<AtomicI64>,
    server: Option<Running>,
    _port: TcpSocket,
}

impl Cluster {
    /// A new cluster with its server running.
    pub async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (port, address) = reserve();
        let servers = [address.to_string().parse().unwrap()];
        let new = NewCluster {
            name: "test",
            servers: &servers,
            administrator: "anna",
        };
        let files = bootstrap::init(
            &directory.path().join("server"),
            &directory.path().join("admin"),
            &new,
            SystemTime::now(),
        )
        .unwrap();
        let key = std::fs::read_to_string(&files.signer_key).unwrap();
        let signer = signature::load_signer(&key, &std::fs::read(&files.anchor).unwrap()).unwrap();
        let mut cluster = Self {
            directory,
            files,
            signer,
            address,
            key_lease: None,
            metrics: address,
            offset_ms: Arc::default(),
            server: None,
            _port: port,
        };
        cluster.start_server().await;
        cluster
    }

    pub async fn start_server(&mut self) {
        let clock = self.clock();
        let clock = Clock::new(move || clock());
        let mut config = configured(&self.files.server_directory, self.address);
        config.key_lease = self.key_lease.unwrap_or(config.key_lease);
        let (running, metrics) = serve_as(&config, clock).await;
        self.metrics = metrics;
        self.server = Some(running);
    }

    pub async fn stop_server(&mut self) {
        self.server.take().expect("the server runs").stop().await;
    }

    /// The time of day, for the server and for those managers that are not told another one.
    pub fn clock(&self) -> time::Clock {
        let offset = self.offset_ms.clone();
        Arc::new(move || {
            SystemTime::now()
                + Duration::from_millis(offset.load(Ordering::Relaxed).try_into().unwrap())
        })
    }

    /// Lets the clocks jump.
    pub fn advance(&self, by: Duration) {
        self.offset_ms
            .fetch_add(by.as_millis().try_into().unwrap(), Ordering::Relaxed);
    }

    /// Sets them back to where they were before they jumped.
    pub fn set_back(&self) {
        self.offset_ms.store(0, Ordering::Relaxed);
    }

    pub fn uuid(&self) -> Uuid {
        self.files.uuid
    }

    pub fn profile(&self) -> Profile {
        Profile::load(&self.files.profile_directory).unwrap()
    }

    pub async fn admin(&self) -> AdminClient<Channel> {
        AdminClient::new(self.profile().connect().await.unwrap())
    }

    pub async fn token(&self, name: &str) -> JoinToken {
        self.make_token(name, false).await
    }

    /// A token for a node that an administrator has to approve.
    pub async fn token_with_approval(&self, name: &str) -> JoinToken {
        self.token_by(v1::CreateJoinTokenRequest {
            name: name.into(),
            approval: true,
            ..v1::CreateJoinTokenRequest::default()
        })
        .await
    }

    /// A token for a new node, or again for one that is a member.
    pub async fn make_token(&self, name: &str, again: bool) -> JoinToken {
        self.token_by(v1::CreateJoinTokenRequest {
            name: name.into(),
            ttl_seconds: 60,
            again,
            ..v1::CreateJoinTokenRequest::default()
        })
        .await
    }

    pub async fn token_by(&self, request: v1::CreateJoinTokenRequest) -> JoinToken {
        let name = request.name.clone();
        let made = self
            .admin()
            .await
            .create_join_token(request)
            .await
            .unwrap()
            .into_inner();
        JoinToken {
            joining: Joining::Node,
            servers: self.profile().cluster.servers,
            name,
            secret: made.token.parse::<TokenSecret>().unwrap(),
            ca_der: made.ca_der,
            anchor_der: self.signer.certificate_der().to_vec(),
        }
    }

    pub fn node_directory(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub async fn join(
        &self,
        token: &JoinToken,
        directory: &str,
        address: &str,
    ) -> Result<NodeDescription, JoinError> {
        join(
            &Directory::new(&self.node_directory(directory)),
            token,
            &JoinOptions::at(&[address.parse().unwrap()]),
        )
        .await
    }

    /// Joins a node, starts its manager, and waits until that is connected: what is asked of all connected nodes is asked of it.
    pub async fn node(&self, name: &str, address: &str) -> Node {
        let token = self.token(name).await;
        let description = self.join(&token, name, address).await.unwrap();
        let kernel = FakeKernel::new();
        let mut node = Node {
            description,
            directory: self.node_directory(name),
            kernel,
            clock: self.clock(),
            config: watch::Sender::new(ManagerConfig {
                directory: self.node_directory(name),
                metrics: None,
                servers: None,
                revocation_port: 0,
                relay_listen: None,
                relay: None,
                addresses: smd::config::AddressSettings::default(),
                identity: smd::workload::IdentitySettings::default(),
            }),
            boot: None,
            watchdog: Watchdog::default(),
            manager: None,
        };
        node.start().await;
        self.until_node(name, "the manager is connected", |node| node.connected)
            .await;
        node
    }

    /// A policy of this cluster, signed by its signer.
    pub fn policy(&self, version: u64) -> PolicyBundle {
        bundle(&self.signer, self.uuid(), version, &source("enforcing"))
    }

    /// The same of a long one, of which each version has another rule.
    pub fn long_policy(&self, version: u64) -> PolicyBundle {
        bundle(&self.signer, self.uuid(), version, &long_source(version))
    }

    /// Applies a policy and waits for the nodes; the last message.
    pub async fn apply(&self, policy: PolicyBundle) -> Result<ApplyPolicyProgress, Status> {
        Ok(self
            .apply_all(policy)
            .await?
            .pop()
            .expect("there is a last message"))
    }

    /// Applies a policy and waits for the nodes; all messages.
    pub async fn apply_all(
        &self,
        policy: PolicyBundle,
    ) -> Result<Vec<ApplyPolicyProgress>, Status> {
        let request = v1::ApplyPolicyRequest {
            policy: Some(policy),
            comment: "a test".into(),
            wait: true,
            ..v1::ApplyPolicyRequest::default()
        };
        self.request(request).await
    }

    /// Asks to have a policy applied, and waits for the nodes; all messages.
    pub async fn request(
        &self,
        request: v1::ApplyPolicyRequest,
    ) -> Result<Vec<ApplyPolicyProgress>, Status> {
        let mut progress = self
            .admin()
            .await
            .max_encoding_message_size(usize::MAX)
            .apply_policy(request)
            .await?
            .into_inner();
        within("every node has answered", collect(&mut progress)).await
    }

    pub async fn nodes(&self) -> Vec<v1::Node> {
        self.admin()
            .await
            .list_nodes(v1::ListNodesRequest::default())
            .await
            .unwrap()
            .into_inner()
            .nodes
    }

    /// Waits until a node is as described.
    pub async fn until_node(
        &self,
        name: &str,
        what: &str,
        is: impl Fn(&v1::Node) -> bool,
    ) -> v1::Node {
        until(what, async || {
            self.nodes()
                .await
                .into_iter()
                .find(|node| node.name == name && is(node))
        })
        .await
    }

    /// What the server shows to Prometheus.
    pub async fn metrics(&self) -> String {
        metrics(self.metrics).await
    }

    pub async fn newest_policy(&self) -> u64 {
        self.admin()
            .await
            .get_status(v1::GetStatusRequest::default())
            .await
            .unwrap()
            .into_inner()
            .policy_version
    }
}

/// A node: its manager, its directory, its kernel.
pub struct Node {
    pub description: NodeDescription,
    pub directory: PathBuf,
    pub kernel: FakeKernel,
    /// By which its manager goes from its next start on.
    pub clock: time::Clock,
    /// Changed, it is read anew.
    pub config: watch::Sender<ManagerConfig>,
    /// Where its manager finds the state of a trusted boot, from its next start on.
    pub boot: Option<smd::boot::TrustedBoot>,
    /// That of its running manager.
    pub watchdog: Watchdog,
    manager: Option<Running>,
}

impl Node {
    pub async fn start(&mut self) {
        let config = self.config.borrow().clone();
        let timing = Timing {
            poll: Duration::from_millis(100),
            kernel_retry: Duration::from_millis(50),
            reconnect_first: Duration::from_millis(20),
            reconnect_longest: Duration::from_millis(200),
        };
        let manager = Manager::build(&config, Arc::new(self.kernel.clone()), timing)
            .await
            .unwrap()
            .by_clock(self.clock.clone());
        let manager = match self.boot.clone() {
            Some(boot) => manager.with_boot(boot),
            None => manager,
        };
        self.config = manager.reloads();
        self.watchdog = manager.watchdog();
        self.manager = Some(Running::start(|shutdown| async {
            manager.run(shutdown, || {}).await.unwrap()
        }));
    }

    pub async fn stop(&mut self) {
        self.manager.take().expect("the manager runs").stop().await;
    }
}

/// The text of a small policy.
pub fn source(mode: &str) -> String {
    format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" version_label="a test" mode="{mode}" default="deny">
  <contexts><context ScID="10" name="phonemania"/></contexts>
  <rules>
    <socket_label><protocol>udp</protocol><port>8800</port><new_ScID>10</new_ScID></socket_label>
    <transition><parent_ScID>2</parent_ScID><binary_ScID>10</binary_ScID><new_ScID>10</new_ScID></transition>
  </rules>
</DSP>
"#
    )
}

/// The text of a policy that is too long to be sent whole, and in which one rule names this port.
pub fn long_source(port: u64) -> String {
    let rule = |port| {
        format!(
            "<socket_label><protocol>tcp</protocol><port>{port}</port><new_ScID>10</new_ScID></socket_label>\n"
        )
    };
    let rules: String = (20_000..21_000).chain([port]).map(rule).collect();
    source("enforcing").replace("</rules>", &format!("{rules}</rules>"))
}

/// A policy, compiled and signed.
pub fn bundle(signer: &Signer, cluster: Uuid, version: u64, source: &str) -> PolicyBundle {
    let document = dsp_schema::parse("policy.xml", source.as_bytes()).unwrap();
    let image = dsp_schema::compile(
        &document,
        &CompileInput {
            cluster_uuid: *cluster.as_bytes(),
            version,
        },
    )
    .unwrap();
    let signature = signature::sign_detached(signer, &image).unwrap();
    PolicyBundle {
        version,
        image,
        source: source.into(),
        signature,
    }
}

/// Asserts that something was refused, how, and that the message names the fault.
pub fn assert_refused<T: std::fmt::Debug>(result: Result<T, Status>, code: Code, word: &str) {
    let status = result.expect_err("it is refused");
    assert_eq!(status.code(), code, "{status:?}");
    assert!(
        status.message().contains(word),
        "`{word}` is not in: {}",
        status.message()
    );
}

/// The status by which a server refused a join.
pub fn refusal(result: Result<NodeDescription, JoinError>) -> Result<NodeDescription, Status> {
    result.map_err(|error| match error {
        JoinError::Refused(status) => *status,
        other => panic!("not refused by the server: {other}"),
    })
}

/// A refusal of a kernel.
pub fn denial(id: u64) -> Event {
    Event {
        id,
        time_ns: 1_700_000_000_000_000_000,
        enforced: true,
        reason: Reason::NoPermission,
        class: Class::Network,
        permission: "send".into(),
        sscid: 10,
        ssnid: 2,
        tscid: 20,
        tsnid: 1,
        protocol: 17,
        source: Some("192.0.2.2".parse().unwrap()),
        target: Some("192.0.2.1".parse().unwrap()),
        source_port: 4000,
        target_port: 9001,
        pid: 42,
        comm: "RingBellBE\u{1b}[2J".into(),
        rule: 0,
        policy_version: 3,
        suppressed: 0,
        hook: "socket_sock_rcv_skb".into(),
        instance: 0x1234_5678_0bad_cafe,
        phase: Some(Phase::Installation),
    }
}

/// Says Hello to the servers as a manager does.
pub async fn greet(
    servers: &[ServerAddress],
    credentials: &ClientCredentials,
) -> Result<(), Status> {
    let channel = tls::connect(servers, credentials).await.unwrap();
    let hello = v1::Hello {
        protocol: dsi_api::PROTOCOL,
        ..v1::Hello::default()
    };
    let hello = v1::FromManager {
        body: Some(v1::from_manager::Body::Hello(hello)),
    };
    let mut client = ManagerClient::new(channel);
    client.sync(tokio_stream::once(hello)).await.map(|_| ())
}

/// Waits until the kernels of these nodes enforce a policy version.
pub async fn until_in_force(nodes: &[&Node], version: u64) {
    for node in nodes {
        until("the policy is in force", async || {
            (node.kernel.state().policy_version == version).then_some(())
        })
        .await;
    }
}
