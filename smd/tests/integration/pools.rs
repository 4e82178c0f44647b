//! Pools with real servers and managers, and copies of a node.

mod churn;

use std::time::Duration;

use dsi_api::spiffe::JwtBundlesRequest;
use dsi_api::v1::{self, alarms_client::AlarmsClient, pools_client::PoolsClient};
use dsi_enrolment::token::{JoinToken, Joining};
use dsi_pki::zone::Token;
use dsi_testing::{Cluster, until, until_ok, until_true};
use smd::membership::identity::join::{JoinOptions, join};
use smd::membership::identity::membership::{self, MembershipError};
use smd::store::directory::Directory;
use tonic::Code;

use crate::support::workload::{client, fetch, first, marked};
use crate::support::{ClusterExt as _, Node, assert_refused, greet, refusal, until_in_force};
use crate::workload::{Site, WEB, WEB_DOMAIN, serve};

/// Creates the pool `web` with these SnIDs. Its members may leave, and may be offline for an hour.
async fn create(cluster: &Cluster, first: u32, last: u32) {
    create_named(cluster, "web", first, last).await;
}

async fn create_named(cluster: &Cluster, name: &str, first: u32, last: u32) {
    let mut settings = v1::PoolSettings::default();
    (settings.name, settings.first_snid, settings.last_snid) = (name.into(), first, last);
    (settings.leave_at_shutdown, settings.remove_after_seconds) = (true, 3600);
    let create = async || {
        PoolsClient::new(cluster.leader().await)
            .create_pool(settings.clone())
            .await
    };
    until_ok("the pool is created", create).await;
}

async fn token(cluster: &Cluster, limit: impl Fn(&mut v1::CreatePoolTokenRequest)) -> JoinToken {
    let mut request = v1::CreatePoolTokenRequest::default();
    (request.pool, request.ttl_seconds) = ("web".into(), 30 * 24 * 3600);
    limit(&mut request);
    let create = async || {
        PoolsClient::new(cluster.leader().await)
            .create_pool_token(request.clone())
            .await
    };
    let made = until_ok("the token is created", create).await.into_inner();
    JoinToken {
        joining: Joining::Node,
        servers: cluster.known(),
        name: JoinToken::name_for_pool("web"),
        secret: made.token.parse().unwrap(),
        ca_der: made.ca_der,
        anchor_der: cluster.signer.certificate_der().to_vec(),
    }
}

fn named(token: &JoinToken, name: &str) -> JoinToken {
    JoinToken {
        name: name.into(),
        ..token.clone()
    }
}

async fn pool(cluster: &Cluster) -> v1::Pool {
    let request = v1::ListPoolsRequest::default();
    let list = async || {
        PoolsClient::new(cluster.leader().await)
            .list_pools(request)
            .await
    };
    until_ok("the pools are listed", list)
        .await
        .into_inner()
        .pools
        .remove(0)
}

/// The open alarms, each as its kind and summary.
async fn alarms(cluster: &Cluster) -> Vec<String> {
    let request = v1::ListAlarmsRequest::default;
    let list = async || {
        AlarmsClient::new(cluster.leader().await)
            .list_alarms(request())
            .await
    };
    let all = until_ok("the alarms are listed", list)
        .await
        .into_inner()
        .alarms;
    all.iter()
        .map(|it| format!("{}: {}", it.kind, it.summary))
        .collect()
}

async fn until_alarm(cluster: &Cluster, kind: &str, text: &str) {
    let is_it = |it: &String| it.starts_with(kind) && it.contains(text);
    until_true(text, async || alarms(cluster).await.iter().any(is_it)).await;
}

async fn depart(cluster: &Cluster, node: &Node) -> Result<(), MembershipError> {
    membership::depart(&Directory::new(&node.directory), &cluster.known()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_that_cannot_join_gets_the_reason_and_raises_an_alarm() {
    let cluster = Cluster::start().await;
    let _fixed = cluster.node("fixed", "192.0.2.1").await;
    create(&cluster, 100, 101).await;
    let open = token(&cluster, |_| {}).await;
    let once = token(&cluster, |it| it.max_uses = 1).await;
    let brief = token(&cluster, |it| it.ttl_seconds = 600).await;
    let networks = ["127.0.0.0/8", "10.0.0.0/8"].map(String::from);
    let near = token(&cluster, |it| it.from = networks.to_vec()).await;
    let far = token(&cluster, |it| it.from = networks[1..].to_vec()).await;
    let first = cluster.join(&once, "first", "10.0.0.1").await.unwrap();
    cluster.advance(Duration::from_secs(601));
    let refused = async |token: &JoinToken, address, code, text| {
        assert_refused(
            refusal(cluster.join(token, "other", address).await),
            code,
            text,
        );
        until_alarm(&cluster, "join-refused", text).await;
    };
    refused(&once, "10.0.0.2", Code::Unauthenticated, "is used up").await;
    refused(&brief, "10.0.0.2", Code::Unauthenticated, "has expired").await;
    refused(
        &far,
        "10.0.0.2",
        Code::PermissionDenied,
        "address 127.0.0.1",
    )
    .await;
    refused(
        &near,
        "192.0.2.2",
        Code::PermissionDenied,
        "address 192.0.2.2",
    )
    .await;
    refused(
        &named(&open, "fixed"),
        "10.0.0.2",
        Code::AlreadyExists,
        "`fixed` is taken",
    )
    .await;
    refused(&open, "10.0.0.1", Code::AlreadyExists, "belongs to node").await;
    let second = cluster.join(&near, "second", "10.0.0.2").await.unwrap();
    refused(
        &open,
        "10.0.0.3",
        Code::ResourceExhausted,
        "has no free SnID",
    )
    .await;
    // They have the same host name.
    assert_ne!(first.name, second.name);
    assert_eq!([first.snid, second.snid], [100, 101]);
}

#[tokio::test(flavor = "multi_thread")]
async fn former_holder_of_an_snid_can_neither_pose_as_the_next_nor_harm_it() {
    let cluster = Cluster::start().await;
    let fixed = cluster.node("fixed", "192.0.2.1").await;
    create(&cluster, 100, 100).await;
    let token = named(&token(&cluster, |_| {}).await, "web");
    let mut former = cluster.node_with(&token, "former", "10.0.0.1").await;
    let label = until("it has a key", async || former.kernel.state().label_to(1)).await;
    until_true("it is accepted", async || {
        fixed.kernel.state().verifies(100, label)
    })
    .await;
    assert!(matches!(
        depart(&cluster, &fixed).await,
        Err(MembershipError::MustStay(_))
    ));
    let certify = async |node: &Node| {
        let (directory, life) = (
            Directory::new(&node.directory),
            (std::time::SystemTime::now(), Duration::from_secs(60)),
        );
        smd::membership::identity::secondary::certify(&directory, &cluster.known(), 10, life)
            .await
            .map(drop)
    };
    certify(&fixed).await.unwrap();
    assert!(
        certify(&former)
            .await
            .unwrap_err()
            .to_string()
            .contains("a pool's member")
    );
    former.kernel.unload();
    until_alarm(&cluster, "module-lost", "web").await;
    depart(&cluster, &former).await.unwrap();
    former.stop().await;
    until_true("its SnID is free", async || {
        cluster.advance(Duration::from_secs(1));
        pool(&cluster).await.free == 1
    })
    .await;

    // The next one has the same name and address too.
    let next = cluster.node_with(&token, "next", "10.0.0.1").await;
    let own = until("it has a key", async || next.kernel.state().label_to(1)).await;
    until_true("it is accepted", async || {
        fixed.kernel.state().verifies(100, own)
    })
    .await;
    for epoch in label.0..=own.0 {
        assert!(!fixed.kernel.state().verifies(100, (epoch, label.1)));
    }
    let (directory, servers) = (Directory::new(&former.directory), cluster.known());
    let greeted = greet(&servers, &directory.credentials().unwrap()).await;
    assert_refused(greeted, Code::PermissionDenied, "not a member");
    assert!(depart(&cluster, &former).await.is_err());
    let checked = membership::check(&directory, &servers).await.unwrap();
    assert!(checked.obstacle.contains("removed"), "{checked:?}");
    cluster.apply(cluster.policy(1)).await.unwrap();
    until_in_force(&[&next], 1).await;
    let is_lost = |it: &String| it.starts_with("module-lost");
    assert!(alarms(&cluster).await.iter().all(is_lost));
    next.kernel.unload();
    until_true("each has its alarm", async || {
        alarms(&cluster).await.len() == 2
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_member_is_removed_unless_most_are_offline() {
    let mut cluster = Cluster::start().await;
    create(&cluster, 100, 199).await;
    let (token, mut nodes) = (token(&cluster, |_| {}).await, Vec::new());
    for n in 0..3 {
        nodes.push(
            cluster
                .node_with(&token, &format!("n{n}"), &format!("10.0.0.{}", n + 1))
                .await,
        );
    }
    nodes[0].stop().await;
    nodes[1].stop().await;
    // The pool survives a restart, and its timers start again.
    cluster.first.stop().await;
    cluster.advance(Duration::from_secs(7200));
    cluster.first.start().await;
    until_true("the alarm is raised", async || {
        cluster.advance(Duration::from_secs(60));
        alarms(&cluster)
            .await
            .iter()
            .any(|it| it.starts_with("pool-offline"))
    })
    .await;
    assert_eq!(pool(&cluster).await.members, 3);
    nodes[1].start().await;
    until_true("both are back", async || {
        pool(&cluster).await.connected == 2
    })
    .await;
    until_true("the third is removed", async || {
        cluster.advance(Duration::from_secs(60));
        pool(&cluster).await.members == 2
    })
    .await;
    assert_eq!(
        Vec::from_iter(cluster.nodes().await.iter().map(|it| it.snid)),
        [101, 102]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_behind_nat_gets_the_address_of_another_pools_dead_member_and_not_of_a_live_one() {
    let cluster = Cluster::start().await;
    create(&cluster, 100, 199).await;
    create_named(&cluster, "db", 200, 299).await;
    let of_web = token(&cluster, |_| {}).await;
    let of_db = token(&cluster, |it| it.pool = "db".into()).await;
    let _live = cluster.node_with(&of_db, "live", "10.0.0.1").await;
    let mut dead = cluster.node_with(&of_db, "dead", "10.0.0.2").await;
    dead.stop().await;
    // The machines connect from 127.0.0.1.
    until_true("the address is given away", async || {
        cluster.advance(Duration::from_secs(10));
        let other = cluster.join(&of_web, "other", "10.0.0.1").await;
        assert_refused(refusal(other), Code::AlreadyExists, "belongs to node");
        tokio::time::sleep(Duration::from_secs(1)).await;
        cluster.join(&of_web, "new", "10.0.0.2").await.is_ok()
    })
    .await;
    let snids = Vec::from_iter(cluster.nodes().await.iter().map(|it| it.snid));
    assert_eq!(snids, [100, 200]);
}

#[tokio::test(flavor = "multi_thread")]
async fn token_raises_an_alarm_two_weeks_before_it_expires_and_when_it_has() {
    let (cluster, days) = (Cluster::start().await, |n: u64| {
        Duration::from_hours(24 * n)
    });
    create(&cluster, 100, 199).await;
    token(&cluster, |it| (it.max_uses, it.ttl_seconds) = (5, 60)).await;
    token(&cluster, |_| {}).await;
    assert_eq!(alarms(&cluster).await, [""; 0]);
    cluster.advance(days(17));
    until_alarm(&cluster, "token-expiry", "which expires at").await;
    cluster.advance(days(14));
    until_alarm(&cluster, "token-expiry", "pool web admits no machine").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn departure_withdraws_the_token_key_before_reuse_and_spares_other_nodes_tokens() {
    let site = Site::start().await;
    let (cluster, hour) = (&site.cluster, Duration::from_secs(3600));
    // So that only its key can make a token invalid.
    site.node
        .config
        .send_modify(|it| it.identity.token_lifetime = hour);
    create(cluster, 100, 100).await;
    let join_token = token(cluster, |_| {}).await;
    let issued = async || site.token(WEB, &["db"], "").await.unwrap();
    let key = |token: &str| Token::parse(token).unwrap().key_id().to_owned();
    let is_valid = async |token: &str| site.validate(token, "db").await.is_ok();
    let until_keys = async |count| {
        until_true("the bundle has the keys", async || {
            let mut client = client(&site.socket, WEB);
            let stream = client.fetch_jwt_bundles(marked(JwtBundlesRequest {}));
            let bundles = first(stream).await.unwrap().0.bundles;
            String::from_utf8_lossy(&bundles[WEB_DOMAIN])
                .matches("\"kid\"")
                .count()
                == count
        })
        .await;
    };
    let member = async |name| {
        let node = cluster.node_with(&join_token, name, "10.0.0.1").await;
        let socket = serve(&node);
        until_ok("it hosts the zone", async || fetch(&socket, WEB).await).await;
        node
    };
    let (leaving, before) = (member("leaving").await, issued().await);
    depart(cluster, &leaving).await.unwrap();
    until_keys(2).await;
    assert_eq!(key(&issued().await), key(&before));
    until_true("the next key signs", async || {
        cluster.advance(Duration::from_secs(10));
        key(&issued().await) != key(&before)
    })
    .await;
    until_keys(3).await;
    let after = issued().await;
    assert!(is_valid(&before).await && is_valid(&after).await);
    assert_eq!(pool(cluster).await.free, 0);
    until_true("its SnID is free", async || {
        cluster.advance(Duration::from_secs(10));
        pool(cluster).await.free == 1
    })
    .await;
    until_keys(1).await;
    assert!(!is_valid(&before).await && is_valid(&after).await);

    // A quarantine does not wait for a rollover that is in progress.
    depart(cluster, &member("next").await).await.unwrap();
    until_keys(2).await;
    let other = cluster.node("colby", "192.0.2.2").await;
    let socket = serve(&other);
    until_ok("it hosts the zone", async || fetch(&socket, WEB).await).await;
    let request = v1::SetQuarantineRequest {
        name: "colby".into(),
        held: true,
        ..Default::default()
    };
    cluster.admin().await.set_quarantine(request).await.unwrap();
    until_keys(1).await;
    assert!(!is_valid(&after).await && is_valid(&issued().await).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn token_with_a_machine_ca_admits_only_the_host_that_its_certificate_names() {
    let cluster = Cluster::start().await;
    create(&cluster, 100, 199).await;
    let script = "new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc'
        for ca in owner foreign; do
          $new -subj /CN=$ca -keyout $ca.key -out $ca.pem
          for host in web1 web2; do
            $new -subj /CN=$host -keyout $ca-$host.key -out $ca-$host.pem -CA $ca.pem -CAkey $ca.key \\
              -addext subjectAltName=DNS:$host -addext basicConstraints=CA:false -addext extendedKeyUsage=clientAuth
          done
        done
        openssl x509 -in owner.pem -outform der";
    let mut shell = std::process::Command::new("sh");
    let made = shell
        .args(["-ec", script])
        .current_dir(&cluster.directory)
        .output()
        .unwrap();
    assert!(made.status.success(), "{made:?}");
    let files = |name: &str| {
        let path = cluster.node_directory(name);
        Some((path.with_extension("pem"), path.with_extension("key")))
    };
    let token = token(&cluster, |it| it.machine_ca_der.clone_from(&made.stdout)).await;
    let attempt = async |name: &str, certificate| {
        let options = JoinOptions {
            certificate,
            ..JoinOptions::at(&["10.0.0.1".parse().unwrap()])
        };
        join(
            &Directory::new(&cluster.node_directory(name)),
            &named(&token, name),
            &options,
        )
        .await
    };
    assert!(attempt("web1", None).await.is_err());
    for wrong in ["foreign-web1", "owner-web2"] {
        assert!(refusal(attempt("web1", files(wrong)).await).is_err());
    }
    until_alarm(&cluster, "join-refused", "pool web").await;
    assert_eq!(
        attempt("web1", files("owner-web1")).await.unwrap().snid,
        100
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_of_a_connected_node_is_refused_and_one_of_a_stopped_node_is_not() {
    let cluster = Cluster::start().await;
    let mut original = cluster.node("munster", "192.0.2.1").await;
    let (directory, servers) = (Directory::new(&original.directory), cluster.known());
    let credentials = directory.credentials().unwrap();
    let is_refused = async || greet(&servers, &credentials).await.err();
    assert_eq!(
        until("a copy is refused", is_refused).await.code(),
        Code::AlreadyExists
    );
    until_alarm(&cluster, "duplicate-identity", "munster").await;
    let obstacle = async || {
        membership::check(&directory, &servers)
            .await
            .unwrap()
            .obstacle
    };
    assert!(obstacle().await.contains("a copy"));
    // A manager that was refused does nothing in the original's name.
    let mut copy = original.copied_to(&cluster.node_directory("copy"));
    copy.start().await;
    let mark = copy.directory.join("is-a-copy");
    until_true("the copy knows", async || mark.exists()).await;
    let refused = depart(&cluster, &copy).await.unwrap_err();
    assert!(refused.to_string().contains("a copy"), "{refused}");
    original.stop().await;
    assert_eq!(obstacle().await, "");
    copy.stop().await;
    copy.start().await;
    until_true("the copy is the node", async || !mark.exists()).await;
}
