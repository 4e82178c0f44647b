//! The owners of pods' addresses through an election, a node's death and a manager's lag.

mod manager;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use dsi_api::v1::alarms_client::AlarmsClient;
use dsi_api::v1::kubernetes_client::KubernetesClient;
use dsi_api::v1::{self, from_manager::Body};
use dsi_testing::{Cluster, until_ok, until_true};

use self::manager::Manager;
use crate::SSD;

/// Only pods have addresses in this network.
const PODS: &str = "10.244.0.0/16";
/// Pods share this one with the nodes, and with other machines.
const SUBNET: &str = "10.77.0.0/24";

const fn pod(block: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 244, block, 5))
}

/// Sets the cluster up for Kubernetes, and connects `N` nodes.
async fn set_up<const N: usize>(cluster: &Cluster) -> [Manager; N] {
    let networks = vec![PODS.to_owned(), SUBNET.to_owned()];
    let accept = v1::ChangeNetworkRequest {
        accept: networks.clone(),
        ..Default::default()
    };
    let accepted = cluster.administer("the networks", async |mut admin| {
        admin.change_network(accept.clone()).await
    });
    accepted.await;
    let settings = Some(v1::KubernetesSettings {
        services: vec!["10.96.0.0/12".to_owned()],
        pods: networks,
    });
    let request = v1::SetKubernetesRequest { settings };
    until_ok("the settings", async || {
        let mut client = KubernetesClient::new(cluster.leader().await);
        client.set_kubernetes(request.clone()).await
    })
    .await;
    let mut managers = Vec::new();
    for number in 1..=N {
        managers.push(Manager::join(cluster, number as u8).await);
    }
    managers.try_into().ok().unwrap()
}

#[tokio::test]
async fn first_claim_after_an_election_takes_no_address_from_a_running_pod() {
    let mut cluster = Cluster::spawn(SSD).await;
    let [mut rival, mut witness, mut owner] = set_up(&cluster).await;
    owner.start(&[pod(1)]).await;
    let mut others = cluster.grow().await;
    if cluster.is_led_by(&cluster.first).await {
        cluster.first.kill();
    } else {
        let leader = usize::from(cluster.is_led_by(&others[1]).await);
        others[leader].kill();
    }

    // The rival's own table supports its claim.
    (rival.known).send_modify(|known| known.owners.extend([(pod(1), rival.snid)]));
    rival.connect(&cluster).await;
    rival.claim(&[pod(1), pod(2)]).await;
    let report = v1::AddressReport {
        addresses: vec!["10.77.0.1/24".into()],
        routed: vec!["10.244.1.0/24".into(), "10.244.9.0/24".into()],
        ..Default::default()
    };
    rival.send(Body::Addresses(report)).await;
    witness.connect(&cluster).await;
    owner.connect(&cluster).await;
    owner.start(&[pod(1), pod(3)]).await;
    rival.start(&[pod(1), pod(2)]).await;

    for manager in [&rival, &witness, &owner] {
        assert_eq!(manager.owner(pod(1)), Some(owner.snid));
        assert_eq!(manager.owner(pod(2)), Some(rival.snid));
    }
    let refused = rival.known.borrow().outcome.refused["10.244.1.5"].clone();
    let reason = format!("the node with SnID {} has it;", owner.snid);
    assert!(refused.starts_with(&reason), "{refused}");
    let has_network = |node: &v1::Node| !node.networks.is_empty();
    let node = cluster.until_node("node1", "its network", has_network);
    assert_eq!(node.await.networks, ["10.244.9.0/24"]);
}

#[tokio::test]
async fn new_leader_knows_the_pods_of_an_offline_node() {
    let mut cluster = Cluster::spawn(SSD).await;
    let [mut offline, mut others @ ..] = set_up::<6>(&cluster).await;
    offline.start(&[pod(1)]).await;
    cluster.first.kill();
    offline.disconnect();
    cluster.first.start().await;
    for manager in &mut others {
        manager.connect(&cluster).await;
    }
    let new = Manager::join(&cluster, 7).await;
    new.claim(&[pod(1), pod(7)]).await;
    let is_decided = |known: &manager::Known| known.owners.contains_key(&pod(7));
    new.until("the claims are decided", is_decided).await;
    assert_eq!(new.owner(pod(1)), Some(offline.snid));
}

#[tokio::test]
async fn dead_node_loses_the_addresses_that_other_machines_may_get() {
    let cluster = Cluster::start().await;
    let [peer, mut cut_off, mut stopped, mut dead] = set_up(&cluster).await;
    let [kept, running, freed] = [102, 103, 104].map(|host| IpAddr::from([10, 77, 0, host]));
    cut_off.start(&[kept]).await;
    stopped.start(&[running]).await;
    dead.start(&[freed, pod(3)]).await;
    // The cluster's status keeps fewer paths than these.
    let mut failures = Vec::from_iter((100..120).map(|snid| (snid, false)));
    failures.extend([(dead.snid, false), (stopped.snid, true)]);
    peer.report_failures(&failures).await;
    for (name, manager) in [("node2", &mut cut_off), ("node3", &mut stopped)] {
        manager.disconnect();
        let offline = cluster.until_node(name, "it is offline", |node| !node.connected);
        offline.await;
    }
    dead.disconnect();
    until_true("the address is free", async || {
        cluster.advance(Duration::from_mins(1));
        peer.owner(freed).is_none()
    })
    .await;
    peer.claim(&[pod(1)]).await;
    let has_followed = |known: &manager::Known| known.owners.contains_key(&pod(1));
    peer.until("a later change", has_followed).await;
    assert_eq!(
        [kept, running].map(|address| peer.owner(address)),
        [Some(cut_off.snid), Some(stopped.snid)]
    );
    assert_eq!(peer.owner(pod(3)), Some(dead.snid));

    dead.connect(&cluster).await;
    dead.claim(&[freed]).await;
    let is_back = |known: &manager::Known| known.owners.get(&freed) == Some(&dead.snid);
    peer.until("the node has its address again", is_back).await;
}

#[tokio::test]
async fn skipped_manager_blocks_the_pod_that_it_lacks_and_is_reported() {
    let cluster = Cluster::spawn(SSD).await;
    let [quick, slow] = set_up(&cluster).await;
    slow.start(&[pod(2)]).await;
    slow.known.send_modify(|known| known.is_stalled = true);
    quick.start(&[pod(1)]).await;
    assert_eq!(slow.owner(pod(1)), None);
    assert_eq!(slow.known.borrow().blocked, [PODS]);

    slow.known.send_modify(|known| known.is_stalled = false);
    until_true("the alarm", async || {
        let mut client = AlarmsClient::new(cluster.leader().await);
        let listed = client.list_alarms(v1::ListAlarmsRequest::default()).await;
        let mut alarms = listed.unwrap().into_inner().alarms.into_iter();
        alarms.any(|alarm| alarm.kind == "pods-unknown" && alarm.snid == slow.snid)
    })
    .await;
    let has_caught_up = |known: &manager::Known| known.owners.contains_key(&pod(1));
    slow.until("it catches up", has_caught_up).await;
}

#[tokio::test]
async fn pod_of_a_skipped_manager_starts_only_when_its_node_knows_all_earlier_pods() {
    let cluster = Cluster::spawn(SSD).await;
    let [quick, slow] = set_up(&cluster).await;
    slow.start(&[pod(1)]).await;
    slow.known.send_modify(|known| known.is_stalled = true);
    // The slow manager is busy with the first of these, so the second waits in the server.
    quick.start(&[pod(2)]).await;
    quick.start(&[pod(2), pod(3)]).await;
    slow.claim(&[pod(1), pod(4)]).await;
    let is_granted = |known: &manager::Known| known.owners.contains_key(&pod(4));
    quick.until("the claim is granted", is_granted).await;
    quick.start(&[pod(2), pod(3), pod(5)]).await;

    slow.known.send_modify(|known| known.is_stalled = false);
    slow.start(&[pod(1), pod(4)]).await;
    let owners = slow.known.borrow().owners_at_outcome.clone();
    assert_eq!(
        [3, 4].map(|block| owners.get(&pod(block)).copied()),
        [Some(quick.snid), Some(slow.snid)]
    );
}

#[tokio::test]
async fn node_of_a_pod_in_a_shared_network_learns_which_nodes_lack_it_until_they_catch_up() {
    let cluster = Cluster::spawn(SSD).await;
    let [quick, _other, slow] = set_up(&cluster).await;
    let pods = [101, 102].map(|host| IpAddr::from([10, 77, 0, host]));
    let lagging = || quick.known.borrow().outcome.lagging.clone();
    quick.start(&pods[..1]).await;
    quick
        .until("no node lags", |known| known.outcome.lagging.is_empty())
        .await;
    slow.known.send_modify(|known| known.is_stalled = true);
    quick.start(&pods).await;
    assert_eq!(lagging(), [slow.snid]);

    slow.known.send_modify(|known| known.is_stalled = false);
    until_true("it has caught up", async || lagging().is_empty()).await;
    assert_eq!(slow.owner(pods[1]), Some(quick.snid));
    assert_eq!(quick.known.borrow().outcome.ready.len(), 2);
}

#[tokio::test]
async fn pods_in_a_shared_network_are_blocked_like_their_nodes_own_address() {
    let cluster = Cluster::start().await;
    let [peer, others @ ..] = set_up::<5>(&cluster).await;
    for (manager, number) in others.iter().zip(2..) {
        let shared = IpAddr::from([10, 77, 0, 100 + number]);
        manager.start(&[pod(number), shared]).await;
    }
    let quarantine = async |name: &str, held| {
        let request = v1::SetQuarantineRequest {
            name: name.to_owned(),
            held,
            ..Default::default()
        };
        cluster.admin().await.set_quarantine(request).await.unwrap();
    };
    let remove = async |name: &str, released| {
        let name = name.to_owned();
        let request = v1::RemoveNodeRequest { name, released };
        cluster.admin().await.remove_node(request).await.unwrap();
    };
    let until_blocked = async |hosts: &[u8]| {
        let addresses = hosts.iter().map(|host| format!("10.77.0.{host}/32"));
        let expected = BTreeSet::from_iter(addresses.chain([PODS.to_owned()]));
        let is_blocked =
            |known: &manager::Known| BTreeSet::from_iter(known.blocked.clone()) == expected;
        peer.until(&format!("{expected:?}"), is_blocked).await;
    };
    quarantine("node2", true).await;
    quarantine("node3", true).await;
    until_blocked(&[2, 102, 3, 103]).await;
    remove("node5", true).await;
    remove("node4", false).await;
    remove("node3", false).await;
    until_blocked(&[2, 102, 3, 103, 4, 104]).await;

    let request = v1::ChangeAddressesRequest {
        name: "node2".to_owned(),
        remove: vec!["10.77.0.102".to_owned()],
        ..Default::default()
    };
    cluster
        .admin()
        .await
        .change_addresses(request)
        .await
        .unwrap();
    until_blocked(&[2, 3, 103, 4, 104]).await;
}
