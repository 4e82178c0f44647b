//! `ssd restore`, and what the nodes tell a server with older data.

use std::fs;

use dsi_api::v1;
use dsi_api::v1::recovery_access_client::RecoveryAccessClient;
use dsi_testing::{until, until_true};
use dsi_transport::servers;
use smd::store::directory::Directory;
use tonic::Code as Status;

use super::World;
use crate::support::{ClusterExt as _, assert_refused, denial, until_in_force};

#[tokio::test(flavor = "multi_thread")]
async fn restore_readmits_nothing_that_was_revoked_after_the_backup() {
    let mut world = World::start(false).await;
    let mut colby = world.cluster.node("colby", "192.0.2.2").await;
    world.add("bert").await;
    world.add("carl").await;
    world
        .run("dsictl admin add dora --role operate --out dora.token")
        .await
        .ends(0);
    let token = world.cluster.token("brie").await;
    world
        .run("dsictl server backup backup")
        .await
        .ends(0)
        .says("lacks    the signing keys");

    colby.stop().await;
    world.run("dsictl admin remove bert").await.ends(0);
    world.run("dsictl node remove colby").await.ends(0);
    world.run("dsictl signer rotate").await.ends(0);
    world.run("dsictl policy apply policy.xml").await.ends(0);
    world
        .run("dsictl recovery create --replace --timeout 1s")
        .await
        .ends(6);
    world.until_node_knows_all().await;
    world.lose_server().await;
    // The removed node is the first to find the restored server.
    world.node.stop().await;
    world.restore().await;
    colby.start().await;
    until_true("colby has connected", async || {
        let metrics = world.cluster.metrics().await;
        metrics
            .lines()
            .any(|line| line == "dsi_ssd_managers_connected 1")
    })
    .await;
    world.node.start().await;

    for profile in ["admin", "bert", "carl"] {
        let status = world
            .run(&format!("dsictl --profile {profile} status"))
            .await;
        status.ends(5).says("is suspended since a restore");
    }
    let confirm = format!(
        "ssd --listen {} confirm --dir server",
        world.cluster.first.address
    );
    until_true("the node has reported", async || {
        let listed = world.run(&confirm).await.ends(0);
        listed
            .stdout
            .contains("administrator/bert (policy, security-officer), removed or changed")
    })
    .await;
    world
        .run(&format!("{confirm} dora"))
        .await
        .ends(1)
        .says("`dora` is not suspended");
    world
        .run(&format!("{confirm} anna"))
        .await
        .ends(0)
        .says("confirmed  administrator/anna");
    world.run("dsictl --profile carl status").await.ends(5);
    world
        .run(&format!("{confirm} --all"))
        .await
        .ends(0)
        .says("suspended  administrator/bert")
        .says("suspended  recovery-code/");
    let mut client = RecoveryAccessClient::new(world.cluster.leader().await);
    let replaced_code = client.recover(v1::RecoverRequest::default()).await;
    assert_refused(replaced_code, Status::FailedPrecondition, "is suspended");
    // A change of roles is no confirmation.
    world.run("dsictl admin set bert --role read").await.ends(0);
    world.run("dsictl --profile carl status").await.ends(0);
    world.run("dsictl --profile bert status").await.ends(5);
    world
        .run("dsictl --profile dora admin join --token-file dora.token")
        .await
        .ends(5);
    assert!(
        world
            .cluster
            .join(&token, "brie", "192.0.2.3")
            .await
            .is_err()
    );

    world
        .cluster
        .until_node("munster", "it is back", |node| node.connected)
        .await;
    world
        .cluster
        .until_node("colby", "it is revoked", |node| {
            node.quarantine.is_some() && !node.connected
        })
        .await;
    assert!(
        !world
            .node
            .kernel
            .state()
            .nodes
            .contains_key(&colby.description.snid)
    );
    // The server has taken the node's policy and signers, so the rotated key signs.
    assert_eq!(world.cluster.newest_policy().await, 2);
    world.run("dsictl policy apply policy.xml").await.ends(0);
    until_in_force(&[&world.node], 1002).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_has_the_open_alarms_and_the_settings_and_on_request_the_denials() {
    for has_history in [false, true] {
        let mut world = World::start(false).await;
        world.node.kernel.deny(denial(1));
        let event = until("the denial is stored", async || {
            let request = v1::ReadAuditRequest::default();
            let events = world.cluster.admin().await.read_audit(request).await;
            events.ok()?.into_inner().message().await.ok()?
        })
        .await;
        world.node.kernel.unload();
        let alarms = async |world: &World| {
            world.run("dsictl --json alarms").await.ends(0).json()["alarms"].clone()
        };
        let alarm = until("an alarm is open", async || {
            alarms(&world).await.get(0).cloned()
        })
        .await;
        world.node.stop().await;
        let backup = format!(
            "dsictl server backup backup {}",
            if has_history { "--history" } else { "" }
        );
        world.run(&backup).await.ends(0).says("open alarms: 1");

        world.lose_server().await;
        world.restore().await;
        let confirm = format!(
            "ssd --listen {} confirm --dir server --all",
            world.cluster.first.address
        );
        world
            .run(&confirm)
            .await
            .ends(0)
            .says("nothing is suspended");
        assert_eq!(alarms(&world).await[0]["id"], alarm["id"]);
        let events = world
            .cluster
            .admin()
            .await
            .read_audit(v1::ReadAuditRequest::default())
            .await;
        let restored = events.unwrap().into_inner().message().await.unwrap();
        assert_eq!(restored, has_history.then_some(event));
        let config = fs::read_to_string(world.path().join("server/ssd.toml")).unwrap();
        assert!(config.contains("fail_safe_ports = []"), "{config}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn server_with_older_data_neither_replaces_a_snapshot_nor_serves_a_node_after_a_restore() {
    let mut world = World::start(true).await;
    let (store, copy) = (
        world.cluster.first.directory.join("store.redb"),
        world.path().join("copy"),
    );
    world.run("dsictl server backup backup").await.ends(0);
    world.cluster.first.stop().await;
    fs::copy(&store, &copy).unwrap();
    world.cluster.first.start().await;
    world.add("bert").await;
    world.until_held(&["munster"]).await;
    let snapshot = world.node.directory.join("snapshot.bin");
    let revert = async |world: &mut World| {
        world.cluster.first.stop().await;
        let newest = fs::read(&snapshot).unwrap();
        fs::copy(&copy, &store).unwrap();
        world.cluster.first.start().await;
        newest
    };

    let newest = revert(&mut world).await;
    until_true("the server has offered its snapshot", async || {
        let metrics = world.cluster.metrics().await;
        metrics
            .lines()
            .any(|line| line.starts_with("dsi_ssd_snapshot_bytes ") && !line.ends_with(" 0"))
    })
    .await;
    world
        .run("dsictl status")
        .await
        .says("it lacks the latest changes");
    assert_eq!(fs::read(&snapshot).unwrap(), newest);

    world.lose_server().await;
    world.restore().await;
    let address = world.cluster.first.address;
    world
        .run(&format!(
            "ssd --listen {address} confirm --dir server --all"
        ))
        .await
        .ends(0);
    world.until_held(&["munster"]).await;
    let directory = Directory::new(&world.node.directory);
    let restored = directory
        .peers()
        .unwrap()
        .unwrap()
        .revocations
        .clone()
        .unwrap()
        .details()
        .restored;
    let (servers, credentials) = (
        [world.cluster.first.address()],
        directory.credentials().unwrap(),
    );
    servers::connect_since(&servers, &credentials, restored)
        .await
        .unwrap();
    revert(&mut world).await;
    servers::connect(&servers, &credentials).await.unwrap();
    let refused = servers::connect_since(&servers, &credentials, restored).await;
    assert!(refused.is_err_and(|error| {
        error
            .to_string()
            .contains("before the cluster was restored")
    }));
}
