//! A group of servers: nothing that was acknowledged is lost with one of them, and managers and administrators find the one
//! that leads.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use dsi_api::v1::admin_client::AdminClient;
use dsi_api::v1::inspection_client::InspectionClient;
use dsi_api::v1::{self, PolicyBundle, ServerInfo};
use dsi_enrolment::token::{JoinToken, Joining, TokenSecret};
use dsi_netlink::Level;
use dsi_pki::{Authority, Identity, PrivateKey};
use dsi_storage::files;
use dsi_transport::address::ServerAddress;
use dsi_transport::servers;
use dsi_transport::tls;
use smd::store::directory::Directory;
use ssd::clock::Clock;
use ssd::config;
use ssd::ops::backup::{RestoreError, restore};
use ssd::ops::join;
use ssd::ops::recover::{RecoverError, recover};
use ssd::store::StoreError;
use tokio::net::TcpSocket;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::inspection::{setting, until_levels};
use crate::support::{
    Cluster, Running, assert_refused, bundle, collect, metrics, reserve, serve, source, until,
    within,
};

/// The servers of a cluster beside its first one.
pub struct Other {
    name: &'static str,
    pub directory: PathBuf,
    pub address: SocketAddr,
    /// And where its metrics are.
    running: Option<(Running, SocketAddr)>,
    _port: TcpSocket,
}

impl Other {
    /// Joins; does not start.
    pub async fn join(cluster: &Cluster, name: &'static str) -> Self {
        let token = token(cluster, name).await.unwrap();
        let (port, address) = reserve();
        let directory = cluster.directory.path().join(name);
        join::join(&directory, &token, &at(address)).await.unwrap();
        Self {
            name,
            directory,
            address,
            running: None,
            _port: port,
        }
    }

    pub async fn start(&mut self) {
        self.running = Some(serve(&self.directory, self.address, Clock::system()).await);
    }

    async fn stop(&mut self) {
        let (running, _) = self.running.take().expect("the server runs");
        running.stop().await;
    }

    /// A figure that it shows to Prometheus.
    pub async fn shown(&self, name: &str) -> u32 {
        let (_, address) = self.running.as_ref().expect("the server runs");
        let shown = metrics(*address).await;
        let mut lines = shown.lines();
        let name = format!("dsi_ssd_{name} ");
        let figure = lines.find_map(|line| line.strip_prefix(&name));
        figure.expect("it is shown").parse().unwrap()
    }
}

pub fn at(address: SocketAddr) -> ServerAddress {
    address.to_string().parse().unwrap()
}

/// An administrator who knows all these addresses; none as long as no server leads.
pub async fn admin(cluster: &Cluster, known: &[SocketAddr]) -> Option<AdminClient<Channel>> {
    let known: Vec<_> = known.iter().copied().map(at).collect();
    let leader = servers::connect(&known, &cluster.profile().credentials).await;
    Some(AdminClient::new(leader.ok()?.channel))
}

async fn token(cluster: &Cluster, name: &str) -> Result<JoinToken, Status> {
    let request = v1::CreateServerTokenRequest {
        name: name.into(),
        ..v1::CreateServerTokenRequest::default()
    };
    let mut admin = cluster.admin().await;
    let made = admin.create_server_token(request).await?.into_inner();
    Ok(JoinToken {
        joining: Joining::Server,
        servers: cluster.profile().cluster.servers,
        name: name.into(),
        secret: made.token.parse::<TokenSecret>().unwrap(),
        ca_der: made.ca_der,
        anchor_der: cluster.signer.certificate_der().to_vec(),
    })
}

async fn list(cluster: &Cluster, known: &[SocketAddr]) -> Option<Vec<ServerInfo>> {
    let mut admin = admin(cluster, known).await?;
    let listed = admin.list_servers(v1::ListServersRequest {}).await;
    Some(listed.ok()?.into_inner().servers)
}

/// Waits until so many servers vote and have everything.
pub async fn until_vote(cluster: &Cluster, known: &[SocketAddr], votes: usize) -> Vec<ServerInfo> {
    until("the servers vote", async || {
        let servers = list(cluster, known).await?;
        let voting = servers.iter().filter(|server| server.votes);
        let settled = voting.clone().count() == votes && voting.clone().any(|one| one.leads);
        (settled && voting.clone().all(|one| one.behind == 0)).then_some(servers)
    })
    .await
}

/// Applies a policy as often as it takes: who is refused for its version has applied it before without hearing so.
pub async fn apply(cluster: &Cluster, known: &[SocketAddr], policy: PolicyBundle) {
    until("the policy is stored", async || {
        let mut admin = admin(cluster, known).await?;
        let request = v1::ApplyPolicyRequest {
            policy: Some(policy.clone()),
            ..v1::ApplyPolicyRequest::default()
        };
        match admin.apply_policy(request).await {
            Ok(_) => Some(()),
            Err(status) => status.message().contains("is not higher").then_some(()),
        }
    })
    .await;
}

async fn newest(cluster: &Cluster, known: &[SocketAddr]) -> Option<u64> {
    let mut admin = admin(cluster, known).await?;
    let status = admin.get_status(v1::GetStatusRequest::default()).await;
    Some(status.ok()?.into_inner().policy_version)
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_joined_and_never_came_are_not_waited_for() {
    let cluster = Cluster::start().await;
    let others = [
        Other::join(&cluster, "b").await,
        Other::join(&cluster, "c").await,
    ];
    let known = [cluster.address];
    let servers = until("they are known, and empty", async || {
        let servers = list(&cluster, &known).await?;
        (servers.iter().filter(|server| server.empty).count() == 2).then_some(servers)
    })
    .await;
    let votes: Vec<_> = servers.iter().map(|server| server.votes).collect();
    assert_eq!(votes, [true, false, false], "{servers:?}");
    assert!(cluster.apply(cluster.policy(1)).await.unwrap().done);

    // Nor can the only one that has anything be taken out; the others can.
    let mut admin = cluster.admin().await;
    let mut remove = async |name: &str| {
        let request = v1::RemoveServerRequest { name: name.into() };
        admin.remove_server(request).await
    };
    let refused = remove(&servers[0].name).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused:?}");
    for other in &others {
        remove(other.name).await.unwrap();
    }
    let last = remove(&servers[0].name).await.unwrap_err();
    assert!(last.message().contains("only server"), "{last:?}");
    assert!(cluster.apply(cluster.policy(2)).await.unwrap().done);
}

#[tokio::test(flavor = "multi_thread")]
async fn token_of_a_server_is_good_for_a_day_at_most() {
    let cluster = Cluster::start().await;
    let mut admin = cluster.admin().await;
    let mut ask = async |ttl_seconds| {
        let request = v1::CreateServerTokenRequest {
            name: "b".into(),
            ttl_seconds,
            ..v1::CreateServerTokenRequest::default()
        };
        admin.create_server_token(request).await
    };
    let day = 24 * 60 * 60;
    ask(day).await.unwrap();
    assert_refused(ask(day + 1).await, Code::InvalidArgument, "86400 seconds");
}

#[tokio::test(flavor = "multi_thread")]
async fn policies_that_came_as_deltas_are_whole_with_the_next_leader() {
    let mut cluster = Cluster::start().await;
    cluster.apply(cluster.long_policy(1)).await.unwrap();
    let change = async |cluster: &Cluster, known: &[SocketAddr], version| {
        let request = v1::ApplyPolicyRequest {
            policy: Some(cluster.long_policy(version)),
            ..v1::ApplyPolicyRequest::default()
        };
        until("the change is stored", async || {
            let mut admin = admin(cluster, known).await?;
            let request = dsi_bundle::delta::shortened(&mut admin, &request).await?;
            match admin.apply_policy(request).await {
                Ok(_) => Some(()),
                Err(status) => status.message().contains("is not higher").then_some(()),
            }
        })
        .await;
    };
    // One gets to the others with the whole state, the next one by the log.
    change(&cluster, &[cluster.address], 2).await;
    let mut others = [
        Other::join(&cluster, "b").await,
        Other::join(&cluster, "c").await,
    ];
    let known = [cluster.address, others[0].address, others[1].address];
    for other in &mut others {
        other.start().await;
    }
    until_vote(&cluster, &known, 3).await;
    change(&cluster, &known, 3).await;
    cluster.stop_server().await;
    change(&cluster, &known[1..], 4).await;
    for version in 1..=4 {
        let found = until("a server leads", async || {
            let mut admin = admin(&cluster, &known[1..]).await?;
            let found = admin.get_policy(v1::GetPolicyRequest { version }).await;
            found.ok()?.into_inner().policy
        })
        .await;
        let applied = cluster.long_policy(version);
        assert!((found.image, found.source) == (applied.image, applied.source));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_policy_survives_the_loss_of_the_leader_and_managers_go_on() {
    let mut cluster = Cluster::start().await;
    let node = cluster.node("munster", "192.0.2.1").await;
    apply(&cluster, &[cluster.address], cluster.policy(1)).await;
    let mut others = [
        Other::join(&cluster, "b").await,
        Other::join(&cluster, "c").await,
    ];
    let known = [cluster.address, others[0].address, others[1].address];
    for other in &mut others {
        other.start().await;
    }
    until_vote(&cluster, &known, 3).await;

    // Followers do no work, and say who does.
    let credentials = cluster.profile().credentials;
    let follower = tls::connect(&[at(others[0].address)], &credentials).await;
    let mut follower = AdminClient::new(follower.unwrap());
    let sent_on = follower.get_status(v1::GetStatusRequest::default()).await;
    let sent_on = sent_on.unwrap_err();
    assert_eq!(sent_on.code(), Code::Unavailable);
    assert!(
        sent_on.message().contains(&cluster.address.to_string()),
        "{sent_on:?}"
    );

    apply(&cluster, &known, cluster.policy(2)).await;
    until("who follows shows it, too", async || {
        (others[0].shown("policy_version").await == 2).then_some(())
    })
    .await;
    until("the manager has heard of the other servers", async || {
        let identity = Directory::new(&node.directory).identity().ok()?;
        (identity.node.servers.len() == 3).then_some(())
    })
    .await;
    let lost = Instant::now();
    cluster.stop_server().await;
    let left = &known[1..];
    until("the policy is still there", async || {
        (newest(&cluster, left).await? == 2).then_some(())
    })
    .await;
    println!("another server led after {:?}", lost.elapsed());
    apply(&cluster, left, cluster.policy(3)).await;
    until("the kernel enforces what came after", async || {
        (node.kernel.state().policy_version == 3).then_some(())
    })
    .await;

    // It comes back, and another one goes.
    cluster.start_server().await;
    until("it has caught up", async || {
        let servers = list(&cluster, &known).await?;
        let first = servers
            .iter()
            .find(|one| one.address == at(known[0]).to_string());
        first.filter(|first| first.votes && !first.away && first.behind == 0)?;
        Some(())
    })
    .await;
    others[0].stop().await;
    apply(&cluster, &[known[0], known[2]], cluster.policy(4)).await;
    until("the kernel enforces that, too", async || {
        (node.kernel.state().policy_version == 4).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_levels_survive_the_loss_of_the_leader() {
    let mut cluster = Cluster::start().await;
    let node = cluster.node("munster", "192.0.2.1").await;
    let credentials = cluster.profile().credentials;
    let set = async |known: &[SocketAddr], scid| {
        let known: Vec<_> = known.iter().copied().map(at).collect();
        until("the level is stored", async || {
            let leader = servers::connect(&known, &credentials).await.ok()?;
            let mut client = InspectionClient::new(leader.channel);
            let setting = setting("", scid, v1::AuditLevel::Off);
            client.set_audit_level(setting).await.ok()
        })
        .await;
    };
    // One reaches the other servers in a snapshot, and the next in the log.
    set(&[cluster.address], 10).await;
    let mut others = [
        Other::join(&cluster, "b").await,
        Other::join(&cluster, "c").await,
    ];
    let known = [cluster.address, others[0].address, others[1].address];
    for other in &mut others {
        other.start().await;
    }
    until_vote(&cluster, &known, 3).await;
    set(&known, 20).await;
    until("the manager knows the other servers", async || {
        let identity = Directory::new(&node.directory).identity().ok()?;
        (identity.node.servers.len() == 3).then_some(())
    })
    .await;
    cluster.stop_server().await;
    set(&known[1..], 30).await;
    until_levels(
        &node,
        Level::Flows,
        &[10, 20, 30].map(|scid| (scid, Level::Off)),
    )
    .await;
}

/// Takes out the server that leads, beside these, and stops it as soon as it says that it may be.
async fn take_out_the_leader(others: &[&'static str], votes: usize) {
    let mut cluster = Cluster::start().await;
    let node = cluster.node("munster", "192.0.2.1").await;
    let mut joined = Vec::new();
    for name in others {
        joined.push(Other::join(&cluster, name).await);
    }
    let mut known = vec![cluster.address];
    for other in &mut joined {
        known.push(other.address);
        other.start().await;
    }
    let servers = until("all have everything", async || {
        let servers = list(&cluster, &known).await?;
        let ready = servers
            .iter()
            .all(|one| !one.away && !one.empty && one.behind == 0);
        let voting = servers.iter().filter(|one| one.votes).count();
        (ready && voting == votes).then_some(servers)
    })
    .await;
    apply(&cluster, &known, cluster.policy(1)).await;
    until("the manager has heard of the other servers", async || {
        let identity = Directory::new(&node.directory).identity().ok()?;
        (identity.node.servers.len() == known.len()).then_some(())
    })
    .await;

    let first = servers
        .iter()
        .find(|one| one.address == at(known[0]).to_string());
    let first = first.unwrap();
    assert!(first.leads, "{servers:?}");
    let request = v1::RemoveServerRequest {
        name: first.name.clone(),
    };
    let mut admin = cluster.admin().await;
    admin.remove_server(request).await.unwrap();
    cluster.stop_server().await;

    let left = &known[1..];
    apply(&cluster, left, cluster.policy(2)).await;
    until("the kernel enforces what came after", async || {
        (node.kernel.state().policy_version == 2).then_some(())
    })
    .await;
    let servers = until_vote(&cluster, left, 1).await;
    assert_eq!(servers.len(), others.len(), "{servers:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_of_two_is_taken_out_and_the_other_one_goes_on() {
    take_out_the_leader(&["b"], 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_of_three_is_taken_out_and_the_others_go_on() {
    take_out_the_leader(&["b", "c"], 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn server_that_is_taken_out_is_not_needed_and_not_heard_any_more() {
    let cluster = Cluster::start().await;
    let mut others = [
        Other::join(&cluster, "b").await,
        Other::join(&cluster, "c").await,
    ];
    let known = [cluster.address, others[0].address, others[1].address];
    for other in &mut others {
        other.start().await;
    }
    until_vote(&cluster, &known, 3).await;
    // Of three one is dead; then one that lives is taken out.
    others[1].stop().await;
    let remove = async |name: &str| {
        until("it is taken out", async || {
            let request = v1::RemoveServerRequest { name: name.into() };
            let mut admin = admin(&cluster, &known).await?;
            match admin.remove_server(request).await {
                Ok(_) => Some(()),
                Err(status) => (status.code() == Code::NotFound).then_some(()),
            }
        })
        .await;
    };
    remove("b").await;
    until_vote(&cluster, &known, 1).await;
    others[0].stop().await;
    apply(&cluster, &known[..1], cluster.policy(1)).await;

    // It comes back and thinks that it votes still.
    others[0].start().await;
    apply(&cluster, &known[..1], cluster.policy(2)).await;
    remove("c").await;
    let servers = list(&cluster, &known[..1]).await.unwrap();
    assert_eq!(servers.len(), 1, "{servers:?}");
    assert_eq!(newest(&cluster, &known[..1]).await, Some(2));
    within("it stops", others[0].stop()).await;
}

/// One of the servers, as the one that leads sees it.
async fn one(cluster: &Cluster, known: &[SocketAddr], address: SocketAddr) -> Option<ServerInfo> {
    let mut servers = list(cluster, known).await?.into_iter();
    servers.find(|one| one.address == at(address).to_string())
}

/// Waits until a server has everything and answers.
async fn until_ready(cluster: &Cluster, known: &[SocketAddr], address: SocketAddr) {
    until("the server has everything", async || {
        let server = one(cluster, known, address).await?;
        (!server.away && !server.empty && server.behind == 0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn state_longer_than_any_message_reaches_a_server_that_joins() {
    let mut cluster = Cluster::start().await;
    // Together they have more than a message between servers may.
    let long = |version: u64| {
        let padding = format!("{version}").repeat(6 << 20);
        format!("{}<!-- {padding} -->", source("enforcing"))
    };
    for version in 1..=3 {
        let policy = bundle(&cluster.signer, cluster.uuid(), version, &long(version));
        assert!(cluster.apply(policy).await.unwrap().done);
    }
    let mut other = Other::join(&cluster, "b").await;
    other.start().await;
    let known = [cluster.address, other.address];
    until_ready(&cluster, &known, other.address).await;

    let first = one(&cluster, &known, cluster.address).await.unwrap();
    let request = v1::RemoveServerRequest { name: first.name };
    cluster.admin().await.remove_server(request).await.unwrap();
    cluster.stop_server().await;
    let mut admin = admin(&cluster, &known[1..])
        .await
        .expect("the other one leads")
        .max_decoding_message_size(usize::MAX);
    for version in 1..=3 {
        let found = admin.get_policy(v1::GetPolicyRequest { version }).await;
        let policy = found.unwrap().into_inner().policy.unwrap();
        assert!(
            policy.source == long(version).as_bytes(),
            "policy {version}"
        );
    }
}

/// Gives a server's directory a certificate as it had it so long ago.
fn certify(directory: &Path, ago: Duration) {
    let read = |name: &str| std::fs::read(directory.join(name)).unwrap();
    let key = |name: &str| PrivateKey::from_pem(&read(name)).unwrap();
    let certificate = |name: &str| dsi_pki::certificate_from_pem(&read(name)).unwrap();
    let authority = Authority::load(certificate(config::CA), key(config::CA_KEY)).unwrap();
    let own = certificate(config::SERVER);
    let (identity, hosts) = (
        Identity::of_certificate(&own).unwrap(),
        dsi_pki::hosts(&own).unwrap(),
    );
    let then = SystemTime::now() - ago;
    let old = authority.issue_server(&identity, &hosts, &key(config::SERVER_KEY), then);
    let pem = dsi_pki::certificate_pem(&old.unwrap());
    std::fs::write(directory.join(config::SERVER), pem).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn server_renews_its_certificate_while_it_runs() {
    let mut cluster = Cluster::start().await;
    let mut other = Other::join(&cluster, "b").await;
    cluster.stop_server().await;
    let ago = Duration::from_secs(366 * 24 * 60 * 60);
    certify(&cluster.files.server_directory, ago);
    // By its clock the certificate is new, by everybody else's it has expired.
    let slow = Arc::new(AtomicBool::new(true));
    let told = slow.clone();
    let clock = Clock::new(move || match told.load(Ordering::Relaxed) {
        true => SystemTime::now() - ago,
        false => SystemTime::now(),
    });
    let (first, _) = serve(&cluster.files.server_directory, cluster.address, clock).await;
    let connected = cluster.profile().connect().await;
    assert!(connected.is_err(), "the certificate has expired");

    slow.store(false, Ordering::Relaxed);
    until("it answers with another certificate", async || {
        cluster.profile().connect().await.ok()
    })
    .await;
    // And it calls with that: the other server hears of everything only so.
    other.start().await;
    until_ready(&cluster, &[cluster.address], other.address).await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn survivor_goes_on_alone_only_when_the_others_are_lost() {
    let mut cluster = Cluster::start().await;
    let mut others = [
        Other::join(&cluster, "b").await,
        Other::join(&cluster, "c").await,
    ];
    let known = [cluster.address, others[0].address, others[1].address];
    for other in &mut others {
        other.start().await;
    }
    until_vote(&cluster, &known, 3).await;
    apply(&cluster, &known, cluster.policy(1)).await;
    others[0].stop().await;
    let directory = others[0].directory.clone();
    // A server that stopped a moment ago may still hold its store.
    let survive = async |force| loop {
        match recover(&directory, force).await {
            Err(RecoverError::Store(StoreError::Database { .. })) => tokio::task::yield_now().await,
            other => break other,
        }
    };
    let refused = survive(false).await.unwrap_err();
    assert!(matches!(refused, RecoverError::Led), "{refused}");
    cluster.stop_server().await;
    let before = others[1].shown("connections_total").await;
    let refused = survive(false).await.unwrap_err();
    let RecoverError::Majority(answering) = &refused else {
        panic!("{refused}");
    };
    assert_eq!(*answering, [at(known[2])]);
    // It was asked for half a minute whether it leads now.
    let made = others[1].shown("connections_total").await - before;
    assert!(made <= 3, "{made} connections");

    others[1].stop().await;
    let alone = survive(false).await.unwrap();
    assert_eq!(
        (alone.server.name.as_str(), alone.answering.len()),
        ("b", 0)
    );
    others[0].start().await;
    apply(&cluster, &known[1..2], cluster.policy(2)).await;
    // Who is told not to ask does not.
    others[0].stop().await;
    others[1].start().await;
    assert_eq!(survive(true).await.unwrap().server.name, "b");
}

/// Makes a backup as `dsictl server backup` does.
pub async fn back_up(cluster: &Cluster, path: &Path) {
    let mut admin = cluster.admin().await;
    let mut parts = admin
        .back_up(v1::BackUpRequest {})
        .await
        .unwrap()
        .into_inner();
    let mut file = files::AtomicFile::private(path).unwrap();
    for part in collect(&mut parts).await.unwrap() {
        file.write(&part.bytes).unwrap();
    }
    file.finish().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_goes_on_from_a_backup_when_every_server_is_lost() {
    let mut cluster = Cluster::start().await;
    let node = cluster.node("munster", "192.0.2.1").await;
    assert!(cluster.apply(cluster.policy(1)).await.unwrap().done);
    let backup = cluster.directory.path().join("backup");
    back_up(&cluster, &backup).await;
    // The nodes have more than the backup.
    assert!(cluster.apply(cluster.policy(2)).await.unwrap().done);

    let (address, directory) = (at(cluster.address), cluster.files.server_directory.clone());
    let elsewhere = cluster.directory.path().join("elsewhere");
    let refused = restore(&elsewhere, &backup, &address, false).await;
    let refused = refused.unwrap_err();
    assert!(matches!(refused, RestoreError::Lives(_)), "{refused}");
    assert!(!elsewhere.exists());

    cluster.stop_server().await;
    std::fs::remove_dir_all(&directory).unwrap();
    let whole = std::fs::read(&backup).unwrap();
    let cut = cluster.directory.path().join("cut");
    files::write_private(&cut, &whole[..whole.len() - 1]).unwrap();
    let refused = restore(&directory, &cut, &address, false).await;
    let refused = refused.unwrap_err();
    assert!(matches!(refused, RestoreError::State { .. }), "{refused}");

    restore(&directory, &backup, &address, false).await.unwrap();
    cluster.start_server().await;
    assert_eq!(newest(&cluster, &[cluster.address]).await, Some(1));
    apply(&cluster, &[cluster.address], cluster.policy(3)).await;
    until("the kernel enforces what came after", async || {
        (node.kernel.state().policy_version == 3).then_some(())
    })
    .await;
    // What ids were given out since is not known, so none of them is given out again.
    let new = cluster.node("colby", "192.0.2.2").await;
    assert!(new.description.snid > 1000, "{}", new.description.snid);
    // And the group takes other servers, as any does.
    let mut other = Other::join(&cluster, "b").await;
    other.start().await;
    until_ready(&cluster, &[cluster.address], other.address).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn next_leader_continues_an_open_alarm() {
    let mut cluster = Cluster::start().await;
    let mut others = [
        Other::join(&cluster, "b").await,
        Other::join(&cluster, "c").await,
    ];
    let known = [cluster.address, others[0].address, others[1].address];
    let nodes = [
        cluster.node("munster", "192.0.2.1").await,
        cluster.node("colby", "192.0.2.2").await,
    ];
    for other in &mut others {
        other.start().await;
    }
    until_vote(&cluster, &known, 3).await;
    // A server that has copied the second alarm has all of the first.
    let mut copied = [0; 2];
    for node in &nodes {
        node.kernel.unload();
        for (other, copied) in others.iter().zip(&mut copied) {
            *copied = until("the alarm is copied", async || {
                Some(other.shown("history_bytes").await).filter(|bytes| bytes > copied)
            })
            .await;
        }
    }
    let alarms = async |credentials: &tls::ClientCredentials, known: &[SocketAddr]| {
        let known: Vec<_> = known.iter().copied().map(at).collect();
        let leader = servers::connect(&known, credentials).await.ok()?;
        let mut client = v1::alarms_client::AlarmsClient::new(leader.channel);
        let listed = client.list_alarms(v1::ListAlarmsRequest::default()).await;
        let mut alarms = listed.ok()?.into_inner().alarms;
        alarms.retain(|alarm| alarm.snid == nodes[0].description.snid);
        Some(alarms)
    };
    let credentials = cluster.profile().credentials;
    let before = until("it is listed", async || alarms(&credentials, &known).await).await;
    cluster.stop_server().await;
    let after = until("the manager reports to the next leader", async || {
        let alarms = alarms(&credentials, &known[1..]).await?;
        (alarms.iter().map(|alarm| alarm.count).sum::<u64>() > 1).then_some(alarms)
    })
    .await;
    assert_eq!((after.len(), &after[0].id), (1, &before[0].id));
}
