//! The recovery code, with the real commands, servers and managers.
//!
//! Only a node without peers opens its revocation port, and no command looks for further nodes, because the nodes'
//! addresses do not exist.

mod restore;

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, SystemTime};

use dsi_api::v1::recovery_access_client::RecoveryAccessClient;
use dsi_api::v1::{self, ClusterDetails, Revocations};
use dsi_bootstrap::NewCluster;
use dsi_bundle::signature::sign_detached;
use dsi_pki::PrivateKey;
use dsi_recovery::{Code, access};
use dsi_testing::{Cluster, reserve, until_true};
use dsi_transport::gossip;
use serde_json::{Value, json};
use smd::store::directory::Directory;
use ssd::identity::credentials::Credentials;
use tokio::net::{TcpSocket, TcpStream};
use tonic::Code as Status;

use crate::support::commands::{Run, run};
use crate::support::kernel::FakeKernel;
use crate::support::{ClusterExt as _, Node, assert_refused, source, until_in_force};

/// A cluster with the node `munster` and policy 1. Its directory has `code.txt` and `policy.xml`.
struct World {
    cluster: Cluster,
    node: Node,
    /// The node's revocation port.
    port: SocketAddr,
    _reserved: TcpSocket,
}

impl World {
    async fn start(serves_snapshot: bool) -> Self {
        let mut cluster = Cluster::create_with(|first, profile| {
            let new = NewCluster {
                name: "test",
                servers: &[first.address()],
                administrator: "anna",
                transport: dsi_api::network::Transport::Auto,
            };
            let made = dsi_bootstrap::init(&first.directory, profile, &new, SystemTime::now());
            let code = made.unwrap().code.to_text();
            fs::write(profile.with_file_name("code.txt"), code.as_str()).unwrap();
            fs::write(profile.with_file_name("policy.xml"), source("enforcing")).unwrap();
        });
        cluster.first.start().await;
        let node = cluster.node("munster", "192.0.2.1").await;
        let (_reserved, port) = reserve();
        if serves_snapshot {
            node.config
                .send_modify(|config| config.revocation_port = port.port());
        }
        let world = Self {
            cluster,
            node,
            port,
            _reserved,
        };
        world.run("dsictl policy apply policy.xml").await.ends(0);
        world
    }

    fn path(&self) -> &Path {
        self.cluster.directory.path()
    }

    async fn run(&self, line: &str) -> Run {
        run(self.path(), line).await
    }

    async fn recover(&self, options: &str) -> Run {
        let from = self.port;
        self.run(&format!(
            "dsictl cluster recover --from {from} --node-port 0 {options}"
        ))
        .await
    }

    /// Waits until these nodes hold a snapshot that has every change.
    async fn until_held(&self, holders: &[&str]) {
        until_true("the snapshot is held", async || {
            let status = self.run("dsictl --json status").await.ends(0).json();
            let snapshot = &status["recovery"]["snapshot"];
            snapshot["current"] == true && snapshot["holders"] == json!(holders)
        })
        .await;
        // Another test's socket can have the port at another address for a while.
        let serves = self.node.config.borrow().revocation_port == self.port.port();
        until_true("the port is open", async || {
            !serves || !holders.contains(&"munster") || TcpStream::connect(self.port).await.is_ok()
        })
        .await;
    }

    /// Waits until the node has stored the revocations of the last journal entry.
    async fn until_node_knows_all(&self) {
        let journal = self.run("dsictl --json journal ls").await.ends(0).stdout;
        let directory = Directory::new(&self.node.directory);
        until_true("the node has the last change", async || {
            let revocations = directory.peers().unwrap().unwrap().revocations.clone();
            revocations.unwrap_or_default().details().journal_entry
                >= journal.lines().count() as u64
        })
        .await;
    }

    /// Enrols an administrator, whose profile has their name.
    async fn add(&self, name: &str) {
        let add = format!(
            "dsictl admin add {name} --role policy --role security-officer --out {name}.token"
        );
        self.run(&add).await.ends(0);
        let join = format!("dsictl --profile {name} admin join --token-file {name}.token");
        self.run(&join).await.ends(0);
    }

    async fn signers(&self, profile: &str) -> Vec<Value> {
        let list = format!("dsictl --json --profile {profile} signer list");
        let list = self.run(&list).await.ends(0).json();
        let signers = list["signers"].as_array().unwrap().iter();
        signers.map(|signer| signer["name"].clone()).collect()
    }

    async fn lose_server(&mut self) {
        self.cluster.first.stop().await;
        fs::remove_dir_all(&self.cluster.first.directory).unwrap();
    }

    /// Restores the file `backup` at the lost server's address.
    async fn restore(&mut self) {
        let address = self.cluster.first.address;
        let restore = format!("ssd restore backup --dir server --node-port 0 --address {address}");
        self.run(&restore).await.ends(0);
        self.cluster.first.start().await;
    }

    /// Saves the code that `dsictl recovery create` has printed.
    fn keep_code(&self, name: &str, created: &Run) {
        fs::write(self.path().join(name), &created.stdout).unwrap();
    }
}

/// Starts a node that has nobody to ask until it is connected.
async fn start_without_peers(node: &mut Node, port: u16) {
    let _ = fs::remove_file(node.directory.join("peers.bin"));
    node.config
        .send_modify(|config| config.revocation_port = port);
    node.start().await;
}

fn contains(file: &Path, text: &[u8]) -> bool {
    let bytes = fs::read(file).unwrap();
    bytes.windows(text.len()).any(|window| window == text)
}

#[tokio::test(flavor = "multi_thread")]
async fn code_alone_gets_back_the_server_and_a_profile_that_signs_at_another_address() {
    let mut world = World::start(true).await;
    world.add("bert").await;
    world.run("dsictl signer rotate").await.ends(0);
    world.until_held(&["munster"]).await;
    let code = fs::read(world.path().join("code.txt")).unwrap();
    for directory in ["server", "admin", "munster"] {
        for file in fs::read_dir(world.path().join(directory)).unwrap() {
            assert!(!contains(&file.unwrap().path(), &code));
        }
    }
    assert!(!contains(
        &world.node.directory.join("snapshot.bin"),
        b"PRIVATE KEY"
    ));
    let node = world.port.to_string().parse().unwrap();
    assert_eq!(gossip::snapshot(&node, &[0; 32], 1000).await.unwrap(), b"");
    let keys = world.node.kernel.state().secrets;
    world.cluster.first.stop().await;
    fs::remove_dir_all(world.path().join("admin")).unwrap();
    let leftover = world
        .recover(&format!(
            "--code-file code.txt --data-dir server --server {}",
            world.cluster.first.address
        ))
        .await;
    leftover.ends(1).says("has a server's data");
    fs::remove_dir_all(&world.cluster.first.directory).unwrap();

    fs::write(
        world.path().join("other.txt"),
        Code::generate().to_text().as_str(),
    )
    .unwrap();
    let refused = world.recover("--code-file other.txt").await;
    refused
        .ends(1)
        .says("its snapshot is for another recovery code");
    fs::write(world.path().join("cut.txt"), &code[..40]).unwrap();
    world
        .recover("--code-file cut.txt")
        .await
        .ends(2)
        .says("is incomplete");
    world
        .recover("--code-file code.txt")
        .await
        .ends(2)
        .says("pass --server");
    assert!(!world.path().join("admin").exists());

    let (_reserved, address) = reserve();
    let path = world.path().to_owned();
    let recover = format!(
        "dsictl cluster recover --from {} --node-port 0 --code-file code.txt --admin anna --data-dir server --server \
         {address} --timeout 5m",
        world.port
    );
    let recovering = tokio::spawn(async move { run(&path, &recover).await });
    let server = &mut world.cluster.first;
    let store = server.directory.join("store.redb");
    until_true("the server is restored", async || {
        store.exists() || recovering.is_finished()
    })
    .await;
    assert!(store.exists(), "{:#?}", recovering.await);
    server.address = address;
    server.start().await;
    // The server would send this itself, if the node's address existed.
    let details = ClusterDetails {
        restored: 1,
        servers: vec![address.to_string()],
        ..ClusterDetails::default()
    };
    let own = Credentials::read(&server.directory).unwrap().own;
    let announcement = Revocations::sign(1, Vec::new(), &details, &own).unwrap();
    gossip::announce(&node, &announcement).await.unwrap();
    let recovered = recovering.await.unwrap().ends(0);
    recovered
        .says("with policy 1")
        .says("nodes    1 connected")
        .says("suspended until `ssd confirm`: administrator/bert");

    assert_eq!(world.signers("admin").await, ["anna"]);
    assert_eq!(world.node.kernel.state().secrets, keys);
    // The node reboots between the change of signers and the next policy.
    world.node.stop().await;
    world.node.kernel = FakeKernel::new();
    world.node.start().await;
    until_in_force(&[&world.node], 1).await;
    world.until_held(&["munster"]).await;
    world.run("dsictl policy apply policy.xml").await.ends(0);
    until_in_force(&[&world.node], 1002).await;
    world
        .run("dsictl recovery check --code-file code.txt")
        .await
        .ends(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn code_replaces_only_the_lost_signing_key_and_raises_an_alarm() {
    let world = World::start(true).await;
    world.run("dsictl signer rotate").await.ends(0);
    world
        .run("dsictl signer create bert --out bert")
        .await
        .ends(0);
    world
        .run("dsictl signer add bert bert/signer.pem")
        .await
        .ends(0);
    world.until_held(&["munster"]).await;
    let recovered = world.recover("--code-file code.txt").await.ends(0);
    recovered
        .says("which is running")
        .says("for administrator anna");
    assert_eq!(world.signers("admin").await, ["first", "bert"]);

    fs::remove_file(world.cluster.file("signer.key")).unwrap();
    world.run("dsictl policy apply policy.xml").await.ends(1);
    world
        .recover("--code-file code.txt")
        .await
        .ends(0)
        .says("first is revoked");
    assert_eq!(world.signers("admin").await, ["bert", "anna"]);
    world.run("dsictl policy apply policy.xml").await.ends(0);
    until_in_force(&[&world.node], 2).await;
    until_true("the alarm is listed", async || {
        world
            .run("dsictl alarms")
            .await
            .stdout
            .contains("recovery-code-used")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_of_the_code_works_once_and_for_one_name() {
    let world = World::start(false).await;
    let code: Code = fs::read_to_string(world.path().join("code.txt"))
        .unwrap()
        .parse()
        .unwrap();
    let mut client = RecoveryAccessClient::new(world.cluster.leader().await);
    let challenge = client
        .recover(v1::RecoverRequest::default())
        .await
        .unwrap()
        .into_inner();
    let csr_der = PrivateKey::generate()
        .unwrap()
        .signing_request("bert")
        .unwrap();
    let statement = access::statement(world.cluster.uuid(), challenge.uses, "bert", &csr_der);
    let request = |name: &str, signer| v1::RecoverRequest {
        name: name.into(),
        csr_der: csr_der.clone(),
        signature: sign_detached(signer, &statement).unwrap(),
    };
    let signer = code.signer(&challenge.recovery_certificate_der).unwrap();
    for wrong in [
        request("anna", &signer),
        request("bert", &world.cluster.signer),
    ] {
        assert_refused(
            client.recover(wrong).await,
            Status::Unauthenticated,
            "recovery code",
        );
    }
    client.recover(request("bert", &signer)).await.unwrap();
    let again = client.recover(request("bert", &signer)).await;
    assert_refused(again, Status::Unauthenticated, "already used");
    // An administrator is no server.
    let confirmed = client
        .confirm_restore(v1::ConfirmRestoreRequest::default())
        .await;
    assert_refused(confirmed, Status::PermissionDenied, "not a server");
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_code_is_useless() {
    let world = World::start(true).await;
    world.until_held(&["munster"]).await;
    world
        .run("dsictl recovery check --code-file code.txt")
        .await
        .ends(0)
        .says("on munster");
    let grant = async || {
        let signers = world
            .cluster
            .admin()
            .await
            .get_signers(v1::GetSignersRequest {})
            .await;
        signers.unwrap().into_inner().grant.unwrap()
    };
    let mut former = grant().await;
    world
        .run("dsictl recovery create")
        .await
        .ends(2)
        .says("pass --replace");
    world.keep_code(
        "new.txt",
        &world.run("dsictl recovery create --replace").await.ends(0),
    );

    world
        .run("dsictl recovery check --code-file code.txt")
        .await
        .ends(5)
        .says("was replaced");
    world
        .recover("--code-file code.txt")
        .await
        .ends(1)
        .says("another recovery code");
    // Its holder has kept the grant, which every node serves.
    let code: Code = fs::read_to_string(world.path().join("code.txt"))
        .unwrap()
        .parse()
        .unwrap();
    let certificate = dsi_bundle::signers::grantee(world.cluster.uuid(), 0, &former).unwrap();
    let signer = code.signer(certificate).unwrap();
    former
        .signature
        .extend(sign_detached(&signer, &former.set).unwrap());
    let mut signers = world.node.kernel.state().signers.unwrap();
    assert!(signers.change(world.cluster.uuid(), former).is_err());

    world
        .run("dsictl recovery check --code-file new.txt")
        .await
        .ends(0);
    world
        .recover("--code-file new.txt --profile new")
        .await
        .ends(0);
    world
        .run("dsictl --profile new policy apply policy.xml")
        .await
        .ends(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn code_replaces_several_required_signers_only_if_they_have_agreed() {
    let world = World::start(true).await;
    world.add("bert").await;
    world
        .run("dsictl --profile bert signer create bert")
        .await
        .ends(0);
    let proposed = world
        .run("dsictl signer add bert bert/signer.pem --signatures 2")
        .await;
    proposed
        .ends(0)
        .says("no recovery code can replace the signers any more");
    world
        .run("dsictl --profile bert signer sign signers-1.unsigned")
        .await
        .ends(0);
    world.until_held(&["munster"]).await;
    world
        .run("dsictl status")
        .await
        .says("which cannot replace the signers");
    let refused = world
        .recover("--code-file code.txt --profile new --replace-signers")
        .await;
    refused.ends(5).says("the signers have not agreed");
    assert_eq!(world.signers("new").await, ["first", "bert"]);

    let created = world
        .run("dsictl recovery create --replace --replaces-signers")
        .await
        .ends(7);
    world.keep_code("new.txt", &created);
    let sign = "dsictl --profile bert signer sign signers-2.unsigned";
    world
        .run(sign)
        .await
        .ends(2)
        .says("a new recovery code alone can replace all signers");
    world
        .run(&format!("{sign} --allow-recovery-code"))
        .await
        .ends(0);
    // The agreement outlasts a later change.
    world.run("dsictl signer rotate").await.ends(0);
    let signed = world
        .run("dsictl --profile bert signer sign signers-3.unsigned")
        .await;
    signed.ends(0).says("can still replace all signers");
    world.until_held(&["munster"]).await;

    let kept = world.recover("--code-file new.txt --profile new").await;
    kept.ends(0).says("the signers are unchanged");
    world
        .recover("--code-file new.txt --profile new --replace-signers")
        .await
        .ends(0);
    assert_eq!(world.signers("new").await, ["admin"]);
    world
        .run("dsictl --profile new policy apply policy.xml")
        .await
        .ends(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_hold_the_snapshot_and_another_replaces_one_that_is_offline() {
    let mut world = World::start(true).await;
    let (mut others, mut reserved) = (Vec::new(), Vec::new());
    for (last, name) in (2..).zip(["edam", "colby", "brie", "gouda"]) {
        let mut node = world.cluster.node(name, &format!("192.0.2.{last}")).await;
        // Nobody could fetch edam's snapshot.
        if name != "edam" {
            let (socket, port) = reserve();
            reserved.push(socket);
            node.stop().await;
            start_without_peers(&mut node, port.port()).await;
        }
        others.push(node);
    }
    let has_snapshot = |node: &Node| node.directory.join("snapshot.bin").exists();
    world.until_held(&["munster", "colby", "brie"]).await;
    assert!(!has_snapshot(&others[0]) && !has_snapshot(&others[3]));

    world.node.stop().await;
    world
        .run("dsictl policy apply policy.xml --quorum 4")
        .await
        .ends(0);
    world.until_held(&["colby", "brie", "gouda"]).await;
    start_without_peers(&mut world.node, world.port.port()).await;
    until_true("the fourth node has deleted its snapshot", async || {
        others
            .iter()
            .chain([&world.node])
            .filter(|node| has_snapshot(node))
            .count()
            == 3
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_gets_snapshots_after_its_certificate_is_renewed() {
    let world = World::start(true).await;
    world.until_held(&["munster"]).await;
    let ends = async || world.cluster.nodes().await[0].certificate_ends_unix_ms;
    let former = ends().await;
    world.cluster.advance(Duration::from_hours(60 * 24));
    until_true("the new certificate is in use", async || {
        ends().await > former
    })
    .await;
    // The first snapshot may answer a call from before the renewal.
    for _ in 0..2 {
        world.run("dsictl policy apply policy.xml").await.ends(0);
        world.until_held(&["munster"]).await;
    }
}
