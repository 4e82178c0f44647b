//! Many machines pass through a pool of three real servers. `make check-pools` runs the full size, and prints the figures.
//! `DSI_SMALL_POOL` keeps it small in a thorough run of all tests.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use dsi_api::v1::enrolment_client::EnrolmentClient;
use dsi_api::v1::identities_client::IdentitiesClient;
use dsi_api::v1::manager_client::ManagerClient;
use dsi_api::v1::membership_client::MembershipClient;
use dsi_api::v1::{self, from_manager};
use dsi_enrolment::token::JoinToken;
use dsi_pki::PrivateKey;
use dsi_testing::{Cluster, Killed, effort, until_ok, until_true, within};
use dsi_transport::address::ServerAddress;
use dsi_transport::servers;
use dsi_transport::tls::{self, ClientCredentials, OwnCredentials};
use smd::store::directory::Directory;
use tokio::sync::Mutex;
use tokio::task::{JoinSet, LocalSet};
use tokio_stream::StreamExt as _;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::{alarms, create, pool, token};
use crate::support::{ClusterExt as _, Node, bundle};

/// In a child process, the directory of the manager that it is to run.
const MANAGER: &str = "DSI_CHURN_MANAGER";
const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" encryption="optional">
  <zone name="web" ScID="10"><workload unit="web.service"/></zone>
</DSP>"#;

/// A simulated member, with its connection to the leader.
struct Machine {
    snid: u32,
    credentials: ClientCredentials,
    leader: Channel,
}

/// The machines' way to the leader. They join over one connection, because handshakes would take most of the test's time.
struct Door {
    token: JoinToken,
    leader: Mutex<Option<(ServerAddress, Channel)>>,
}

impl Door {
    async fn leader(&self) -> (ServerAddress, Channel) {
        let mut known = self.leader.lock().await;
        if known.is_none() {
            let anonymous = ClientCredentials {
                ca_der: self.token.ca_der.clone(),
                own: None,
            };
            let connect = async || servers::connect(&self.token.servers, &anonymous).await;
            let leader = until_ok("a server leads", connect).await;
            let mut client = EnrolmentClient::new(leader.channel.clone());
            let found = client.find_leader(v1::FindLeaderRequest {}).await.ok();
            // A call to a wrong address fails, and makes the next one look again.
            let address = found.and_then(|it| it.into_inner().leader.parse().ok());
            *known = Some((address.unwrap_or(leader.servers[0].clone()), leader.channel));
        }
        known.clone().unwrap()
    }

    /// Calls the leader until that succeeds.
    async fn call<T>(
        &self,
        mut call: impl AsyncFnMut(ServerAddress, Channel) -> Result<T, Status>,
    ) -> T {
        until_ok("the leader answers", async || {
            let (address, channel) = self.leader().await;
            let answer = call(address.clone(), channel).await;
            if answer
                .as_ref()
                .is_err_and(|it| it.code() != Code::ResourceExhausted)
            {
                self.leader.lock().await.take_if(|it| it.0 == address);
            }
            answer
        })
        .await
    }

    /// Joins a machine. Every fifth gets a CA for the zone, which goes on the CRL when it leaves.
    async fn join(&self, number: u32) -> Machine {
        let (key, name) = (PrivateKey::generate().unwrap(), format!("n{number}"));
        let csr_der = key.signing_request(&name).unwrap();
        let request = v1::JoinRequest {
            token: self.token.secret.to_text().to_string(),
            name,
            csr_der: csr_der.clone(),
            addresses: vec![Ipv4Addr::from_bits((10 << 24) + 1 + number).to_string()],
            resumes: true,
            ..Default::default()
        };
        let joined =
            self.call(async |_, channel| EnrolmentClient::new(channel).join(request.clone()).await);
        let v1::JoinResponse {
            snid,
            certificate_der,
            ca_der,
            ..
        } = joined.await.into_inner();
        let credentials = ClientCredentials {
            ca_der,
            own: Some(OwnCredentials {
                certificate_der,
                key,
            }),
        };
        let leader = self.call(async |address, _| {
            let channel = tls::connect(&[address], &credentials).await;
            let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
            let request = v1::CertifyZonesRequest {
                csr_der: csr_der.clone(),
            };
            let mut client = ManagerClient::new(channel.clone());
            // The node does not host the zone at once.
            while number.is_multiple_of(5)
                && client
                    .certify_zones(request.clone())
                    .await?
                    .into_inner()
                    .cas
                    .is_empty()
            {
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            Ok(channel)
        });
        Machine {
            snid,
            leader: leader.await,
            credentials,
        }
    }
}

impl Machine {
    /// Opens a manager's stream, and reads it until the server ends it.
    async fn listen(&self) {
        let hello = v1::FromManager {
            body: Some(from_manager::Body::Hello(v1::Hello {
                protocol: dsi_api::PROTOCOL,
                software_version: env!("CARGO_PKG_VERSION").into(),
                ..v1::Hello::default()
            })),
        };
        let messages = tokio_stream::once(hello).chain(tokio_stream::pending());
        let stream = ManagerClient::new(self.leader.clone()).sync(messages).await;
        let mut stream = stream.unwrap().into_inner();
        tokio::spawn(async move { while let Ok(Some(_)) = stream.message().await {} });
    }

    async fn depart(mut self, servers: &[ServerAddress]) {
        until_true("the machine has left", async || {
            let mut client = MembershipClient::new(self.leader.clone());
            if client.depart(v1::DepartRequest::default()).await.is_ok() {
                return true;
            }
            // The leader has changed, and may have removed the machine first.
            let connect = async || servers::connect(servers, &self.credentials).await;
            self.leader = until_ok("a server leads", connect).await.channel;
            let mut client = MembershipClient::new(self.leader.clone());
            let checked = client
                .check_membership(v1::CheckMembershipRequest::default())
                .await;
            checked.is_ok_and(|it| it.into_inner().obstacle.contains("removed"))
        })
        .await;
    }
}

/// The size of the largest store, of the zone's CRLs, and of the manager's memory, in KiB.
async fn sizes(cluster: &Cluster, manager: &Killed) -> [u64; 3] {
    let store = |name| {
        cluster
            .node_directory(name)
            .join("store.redb")
            .metadata()
            .unwrap()
            .len()
    };
    let list = async || {
        let mut client = IdentitiesClient::new(cluster.leader().await);
        client.list_identities(v1::ListIdentitiesRequest {}).await
    };
    let zone = until_ok("the zone", list)
        .await
        .into_inner()
        .identities
        .remove(0);
    let status = std::fs::read_to_string(format!("/proc/{}/status", manager.0.id())).unwrap();
    let memory = status
        .split("RssAnon:")
        .nth(1)
        .unwrap()
        .split_whitespace()
        .next();
    [
        ["server", "b", "c"].map(store).into_iter().max().unwrap() / 1024,
        zone.domain.unwrap().crls_der.concat().len() as u64 / 1024,
        memory.unwrap().parse().unwrap(),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn machines_come_and_go_across_changes_of_leader_and_nothing_grows() {
    if let Some(path) = std::env::var_os(MANAGER).map(PathBuf::from) {
        let description = Directory::new(&path).identity().unwrap().node;
        let mut node = Node::new(description, &path, Arc::new(SystemTime::now));
        node.start().await;
        return std::future::pending().await;
    }
    LocalSet::new().run_until(churn()).await;
}

async fn churn() {
    let mut cluster = Cluster::start().await;
    let mut others = cluster.grow().await;
    // The manager has a process of its own, so that its memory can be measured.
    cluster
        .join(&cluster.token("fixed").await, "fixed", "192.0.2.1")
        .await
        .unwrap();
    let manager = Killed::spawn(
        Command::new(std::env::current_exe().unwrap())
            .arg("machines_come_and_go_across_changes_of_leader")
            .env(MANAGER, cluster.node_directory("fixed"))
            .stdout(Stdio::null()),
    );
    cluster
        .apply(bundle(&cluster.signer, cluster.uuid(), 1, POLICY))
        .await
        .unwrap();
    let small = (20, 40, 1);
    let (snids, total, term) = match std::env::var_os("DSI_SMALL_POOL") {
        Some(_) => small,
        None => effort(small, (500, 100_000, 10)),
    };
    create(&cluster, 100, 99 + snids).await;
    let (token, leader) = (
        token(&cluster, |it| it.ttl_seconds *= 10).await,
        Mutex::default(),
    );
    let (door, mut history) = (Rc::new(Door { token, leader }), Vec::new());
    let (mut done, mut free) = (0, snids);
    while done < total {
        let round = history.len();
        // Time for the zone's root rotation, which empties its CRL.
        cluster.advance(Duration::from_secs(3600));
        let (began, mut joins) = (Instant::now(), JoinSet::new());
        for number in done..done + free {
            let door = door.clone();
            joins.spawn_local(async move {
                let machine = door.join(number).await;
                if round == 0 {
                    machine.listen().await;
                }
                machine
            });
        }
        if round > 0 && round % term == 0 {
            until_true("some have joined", async || {
                pool(&cluster).await.members > 0
            })
            .await;
            let mut leader = None;
            for (at, other) in others.iter().enumerate() {
                leader = leader.or(cluster.is_led_by(other).await.then_some(at));
            }
            let leader = leader.map_or(&mut cluster.first, |at| &mut others[at]);
            leader.stop().await;
            leader.start().await;
        }
        let members = within("all have joined", joins.join_all()).await;
        let joined = began.elapsed();
        let distinct = BTreeSet::from_iter(members.iter().map(|it| it.snid));
        assert_eq!(distinct.range(100..100 + snids).count(), members.len());
        done += free;
        let mut departures = JoinSet::new();
        for machine in members {
            let servers = cluster.known();
            departures.spawn_local(async move { machine.depart(&servers).await });
        }
        departures.join_all().await;
        let left = began.elapsed();
        // A pool lets SnIDs wait for as long as more are free.
        free = until_ok("most SnIDs are free", async || {
            tokio::time::sleep(Duration::from_millis(200)).await;
            cluster.advance(Duration::from_secs(180));
            match pool(&cluster).await {
                pool if pool.free > pool.waiting => Ok(pool.free),
                pool => Err((pool, cluster.nodes().await, alarms(&cluster).await)),
            }
        })
        .await;
        let [store, crls, memory] = sizes(&cluster, &manager).await;
        println!(
            "{done} machines: joined after {joined:.1?}, left after {left:.1?}, free after {:.1?}; KiB of store {store}, CRLs {crls}, manager {memory}",
            began.elapsed(),
        );
        history.push([store, crls, memory]);
    }
    assert_eq!(pool(&cluster).await.tokens[0].uses, u64::from(done));
    // The journal is full before half time.
    let (first, second) = history.split_at(history.len() / 2);
    for (at, (what, slack)) in [("store", 4096), ("CRLs", 16), ("manager", 2048)]
        .into_iter()
        .enumerate()
    {
        let most = |half: &[[u64; 3]]| half.iter().map(|it| it[at]).max().unwrap();
        assert!(
            most(second) <= most(first) * 5 / 4 + slack,
            "{what}: {history:?}"
        );
    }
}
