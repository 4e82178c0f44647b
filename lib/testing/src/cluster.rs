//! A cluster of real servers, with real TLS on loopback.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use dsi_api::v1::admin_client::AdminClient;
use dsi_api::v1::{self, ServerInfo};
use dsi_bootstrap::NewCluster;
use dsi_bundle::signature::{self, Signer};
use dsi_enrolment::token::{JoinToken, Joining};
use dsi_transport::address::ServerAddress;
use dsi_transport::profile::Profile;
use dsi_transport::servers;
use dsi_transport::tls::ClientCredentials;
use ssd::clock::Clock;
use ssd::ops::join::join;
use tempfile::TempDir;
use tonic::Status;
use tonic::transport::Channel;
use uuid::Uuid;

use crate::{Member, metrics, until, until_ok, until_true};

/// A cluster in a temporary directory.
pub struct Cluster {
    /// The server that the cluster was created with.
    pub first: Member,
    /// The profile directory of the cluster's first administrator.
    pub profile_directory: PathBuf,
    /// The cluster's first policy signer.
    pub signer: Signer,
    /// The temporary directory that holds the cluster members' directories. A test may put its own files there.
    pub directory: TempDir,
    known: Mutex<Vec<ServerAddress>>,
    offset: Arc<Mutex<Duration>>,
}

/// Whether a server is reachable and has the whole log.
pub fn is_ready(server: &ServerInfo) -> bool {
    !server.away && !server.empty && server.behind == 0
}

fn clock(offset: &Arc<Mutex<Duration>>) -> impl Fn() -> SystemTime + Send + Sync + use<> {
    let offset = offset.clone();
    move || SystemTime::now() + *offset.lock().unwrap()
}

impl Cluster {
    /// Creates the cluster `test` with the administrator `anna`, and starts nothing.
    pub fn create() -> Self {
        Self::create_with(|first, profile| {
            let new = NewCluster {
                name: "test",
                servers: &[first.address()],
                administrator: "anna",
                transport: dsi_api::network::Transport::Auto,
            };
            dsi_bootstrap::init(&first.directory, profile, &new, SystemTime::now()).unwrap();
        })
    }

    /// Like [`Self::create`], but `init` writes the first server's directory and the profile.
    pub fn create_with(init: impl FnOnce(&Member, &Path)) -> Self {
        let (directory, offset) = (tempfile::tempdir().unwrap(), Arc::default());
        let [data, profile] = ["server", "admin"].map(|name| directory.path().join(name));
        let first = Member::new(data, Clock::new(clock(&offset)), None);
        init(&first, &profile);
        let key = fs::read_to_string(profile.join("signer.key")).unwrap();
        let anchor = fs::read(profile.join("anchor.der")).unwrap();
        Self {
            known: Mutex::new(vec![first.address()]),
            first,
            profile_directory: profile,
            signer: signature::load_signer(&key, &anchor).unwrap(),
            directory,
            offset,
        }
    }

    /// Starts a cluster whose servers run in this process.
    pub async fn start() -> Self {
        let mut cluster = Self::create();
        cluster.first.start().await;
        cluster
    }

    /// Starts a cluster whose servers are child processes of this program.
    pub async fn spawn(ssd: &'static str) -> Self {
        let mut cluster = Self::create();
        cluster.first.program = Some(ssd);
        cluster.first.start().await;
        cluster
    }

    /// The time of day, as the servers in this process see it.
    pub fn clock(&self) -> Arc<dyn Fn() -> SystemTime + Send + Sync> {
        Arc::new(clock(&self.offset))
    }

    /// Moves the servers' clock forward.
    pub fn advance(&self, by: Duration) {
        *self.offset.lock().unwrap() += by;
    }

    /// Resets the servers' clock to the system's time.
    pub fn set_back(&self) {
        *self.offset.lock().unwrap() = Duration::ZERO;
    }

    /// The administrator's profile, as it is stored now.
    pub fn profile(&self) -> Profile {
        Profile::load(&self.profile_directory).unwrap()
    }

    /// A file in the profile.
    pub fn file(&self, name: &str) -> PathBuf {
        self.profile_directory.join(name)
    }

    /// The cluster's UUID.
    pub fn uuid(&self) -> Uuid {
        self.profile().cluster.uuid
    }

    /// The first server's metrics.
    pub async fn metrics(&self) -> String {
        metrics(self.first.metrics).await
    }

    /// The addresses of all servers that have joined. Arbiters are not among them.
    pub fn known(&self) -> Vec<ServerAddress> {
        self.known.lock().unwrap().clone()
    }

    /// Waits for a leader, and connects to it as the administrator.
    pub async fn leader(&self) -> Channel {
        self.leader_for(&self.profile().credentials).await
    }

    /// Waits for a leader, and connects to it with these credentials.
    pub async fn leader_for(&self, credentials: &ClientCredentials) -> Channel {
        let known = self.known();
        let connect = async || servers::connect_promptly(&known, credentials).await;
        until_ok("a server leads", connect).await.channel
    }

    /// Like [`Self::leader`], for the administration service.
    pub async fn admin(&self) -> AdminClient<Channel> {
        AdminClient::new(self.leader().await)
    }

    /// Repeats a request until a leader accepts it. With several servers, the leader can change at any time.
    pub async fn administer<T>(
        &self,
        what: &str,
        mut request: impl AsyncFnMut(AdminClient<Channel>) -> Result<T, Status>,
    ) -> T {
        until_ok(what, async || request(self.admin().await).await).await
    }

    /// Creates a join token for a new node.
    pub async fn token(&self, name: &str) -> JoinToken {
        self.make_token(name, false).await
    }

    /// Creates a join token for a new node or, with `again`, for a node that is already a member.
    pub async fn make_token(&self, name: &str, again: bool) -> JoinToken {
        let request = v1::CreateJoinTokenRequest {
            name: name.into(),
            again,
            ..Default::default()
        };
        self.token_by(request).await
    }

    /// Creates a node's join token from a complete request.
    pub async fn token_by(&self, request: v1::CreateJoinTokenRequest) -> JoinToken {
        let made = self.administer("a node's token", async |mut admin| {
            admin.create_join_token(request.clone()).await
        });
        let made = made.await.into_inner();
        self.join_token(Joining::Node, &request.name, &made.token, made.ca_der)
    }

    fn join_token(&self, joining: Joining, name: &str, secret: &str, ca_der: Vec<u8>) -> JoinToken {
        JoinToken {
            joining,
            servers: self.known(),
            name: name.into(),
            secret: secret.parse().unwrap(),
            ca_der,
            anchor_der: self.signer.certificate_der().to_vec(),
        }
    }

    /// Joins a server or an arbiter, and does not start it.
    pub async fn join_member(&self, name: &str, arbiter: bool) -> Member {
        let request = v1::CreateServerTokenRequest {
            name: name.into(),
            arbiter,
            ..Default::default()
        };
        let made = self.administer("a server's token", async |mut admin| {
            admin.create_server_token(request.clone()).await
        });
        let made = made.await.into_inner();
        let token = self.join_token(Joining::Server, name, &made.token, made.ca_der);
        let directory = self.directory.path().join(name);
        let clock = Clock::new(clock(&self.offset));
        let mut member = Member::new(directory, clock, self.first.program);
        member.web = self.first.web.clone();
        let joined = join(&member.directory, &token, &member.address()).await;
        joined.unwrap();
        if !arbiter {
            self.known.lock().unwrap().push(member.address());
        }
        member
    }

    /// Joins a server or an arbiter, and starts it.
    pub async fn add(&self, name: &str, arbiter: bool) -> Member {
        let mut member = self.join_member(name, arbiter).await;
        member.start().await;
        member
    }

    /// Adds the servers `b` and `c`, and waits until all three vote.
    pub async fn grow(&self) -> [Member; 2] {
        let others = [self.add("b", false).await, self.add("c", false).await];
        self.until_votes(3).await;
        others
    }

    /// The servers and arbiters, as the leader sees them.
    pub async fn servers(&self) -> Vec<ServerInfo> {
        let listed = self.administer("the list of servers", async |mut admin| {
            let listed = admin.list_servers(v1::ListServersRequest {}).await?;
            let all = listed.into_inner().servers;
            match all.iter().any(|it| it.leads) {
                true => Ok(all),
                false => Err(Status::unavailable("it has just lost the lead")),
            }
        });
        listed.await
    }

    /// Waits until the list of servers satisfies a condition.
    pub async fn until_servers(&self, what: &str, holds: impl Fn(&[ServerInfo]) -> bool) {
        until_true(what, async || holds(&self.servers().await)).await;
    }

    /// Waits until all members are [ready](is_ready), and this many vote.
    pub async fn until_votes(&self, votes: usize) {
        self.until_servers("the servers vote", |all| {
            all.iter().all(is_ready) && all.iter().filter(|it| it.votes).count() == votes
        })
        .await;
    }

    /// Whether this member is the leader.
    pub async fn is_led_by(&self, member: &Member) -> bool {
        let (all, address) = (self.servers().await, member.address.to_string());
        all.iter().any(|it| it.leads && it.address == address)
    }

    /// The nodes, as the leader lists them.
    pub async fn nodes(&self) -> Vec<v1::Node> {
        let listed = self.administer("the list of nodes", async |mut admin| {
            admin.list_nodes(v1::ListNodesRequest::default()).await
        });
        listed.await.into_inner().nodes
    }

    /// Waits until a node satisfies a condition.
    pub async fn until_node(
        &self,
        name: &str,
        what: &str,
        holds: impl Fn(&v1::Node) -> bool,
    ) -> v1::Node {
        until(what, async || {
            let mut nodes = self.nodes().await.into_iter();
            nodes.find(|node| node.name == name && holds(node))
        })
        .await
    }

    /// The version of the newest policy.
    pub async fn newest_policy(&self) -> u64 {
        let status = self.administer("the status", async |mut admin| {
            admin.get_status(v1::GetStatusRequest::default()).await
        });
        status.await.into_inner().policy_version
    }
}
