//! Tests of the service with a script in place of `nft`. The QEMU suite `pod-networks` tests the packets.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use dsi_api::v1::{self, KubernetesSettings, PodAddress, PodChanges};
use dsi_bundle::policy::verify;
use dsi_bundle::signature::{generate_signer, sign_detached};
use dsi_bundle::signers::Signers;
use dsi_testing::until_true;
use dsp_schema::{CompileInput, NAMESPACE};
use tempfile::TempDir;
use tokio::task::JoinSet;
use uuid::Uuid;

use super::*;
use crate::peers::StoredPeers;
use crate::runtime::service_link::ServiceLinks;

const OPTIONAL: &str = "mode='enforcing' encryption='optional'";

/// Keeps the scripts that it has loaded since the table was last deleted, and fails while the file `broken` exists.
const NFT: &str = "#!/bin/sh
cd \"$(dirname \"$0\")\"
[ ! -e broken ] || { echo 'Error: no memory' >&2; exit 1; }
[ \"$1\" = --file ] || exit 0
cat >next
grep -q '^delete table' next || [ ! -e loaded ] || cat loaded >>next
mv next loaded
";

fn pod(host: u8) -> IpAddr {
    IpAddr::from([10, 77, 0, host])
}

/// The manager of node 1. Node N has the address 10.77.0.N.
struct Node {
    pods: Arc<Pods>,
    links: ServiceLinks,
    service: JoinSet<()>,
    directory: TempDir,
}

impl Node {
    fn new(settings: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("nft");
        fs::write(&program, NFT).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        let mut node = Self {
            pods: Arc::default(),
            links: ServiceLinks::default(),
            service: JoinSet::new(),
            directory,
        };
        let nodes = (1..=3).map(|snid| v1::Node {
            snid,
            addresses: vec![format!("10.77.0.{snid}")],
            ..v1::Node::default()
        });
        let mut stored = StoredPeers::default();
        stored.map = Some(v1::NodeMap {
            nodes: nodes.collect(),
            self_snid: 1,
            ..v1::NodeMap::default()
        });
        let peers = stored.read(1).unwrap().map(Arc::new);
        node.links.state.send_modify(|state| state.peers = peers);
        node.set_policy(settings);
        node.set_owners(&[(11, 1), (13, 1), (15, 1), (21, 2), (31, 3)]);
        node.start();
        node
    }

    fn start(&mut self) {
        let directory = self.directory.path();
        let link = self.links.link("pod-filter");
        let poll = Duration::from_millis(50);
        let mut filter = Filter::new(1, self.pods.clone(), link, directory, Some(directory), poll);
        filter.program = directory.join("nft");
        self.service.spawn(filter.run());
    }

    fn set_policy(&self, settings: &str) {
        let source = format!("<DSP xmlns='{NAMESPACE}' {settings}/>");
        let document = dsp_schema::Policy::parse("policy.xml", source.as_bytes()).unwrap();
        let input = CompileInput {
            cluster_uuid: [0; 16],
            version: 1,
        };
        let image = document.compile(&input).unwrap();
        let signer = generate_signer("signer").unwrap();
        let bundle = v1::PolicyBundle {
            version: 1,
            signature: sign_detached(&signer, &image).unwrap(),
            image,
            source: source.into(),
        };
        let anchor = signer.certificate_der().to_vec();
        let signers = Signers::follow(anchor, Uuid::nil(), Vec::new()).unwrap();
        let policy = Some(Arc::new(verify(bundle, &signers, Uuid::nil()).unwrap()));
        self.links.state.send_modify(|state| state.policy = policy);
    }

    fn set_owners(&self, owners: &[(u8, u32)]) {
        let entry = |&(host, snid): &(u8, u32)| PodAddress::new(pod(host), snid);
        let changes = PodChanges {
            settings: Some(KubernetesSettings::default()),
            addresses: owners.iter().map(entry).collect(),
            ..PodChanges::default()
        };
        let table = &self.pods.table;
        table.send_modify(|table| drop(table.apply(&changes)));
    }

    fn send(&self, ready: &[u8], lagging: &[u32]) -> PodOutcome {
        let bytes = |host: &u8| dsi_api::pods::bytes(pod(*host));
        let answer = PodOutcome {
            ready: ready.iter().map(bytes).collect(),
            lagging: lagging.into(),
            ..PodOutcome::default()
        };
        self.pods.answers.send_replace(answer.clone());
        answer
    }

    /// Sends an answer of the leader, and returns the rules once the gate has it.
    async fn answer(&self, ready: &[u8], lagging: &[u32]) -> Vec<String> {
        let answer = self.send(ready, lagging);
        let is_passed = async || *self.pods.outcome.borrow() == answer;
        until_true("the gate has the answer", is_passed).await;
        self.rules()
    }

    fn rules(&self) -> Vec<String> {
        let script = fs::read_to_string(self.directory.path().join("loaded")).unwrap_or_default();
        let rules = script.lines().filter(|line| line.ends_with("drop"));
        rules.map(|rule| rule.replace("10.77.0", "")).collect()
    }

    async fn until_rules(&self, rules: &[&str]) {
        until_true(&format!("{rules:?}"), async || self.rules() == rules).await;
    }

    fn error(&self) -> String {
        self.links.errors.borrow().values().cloned().collect()
    }
}

const SECOND_LACKS_13: &str = "ip daddr { .13/32 } ip saddr { .2/32, .21/32 } counter drop";

#[tokio::test]
async fn lagging_node_is_kept_only_from_the_pods_that_it_has_missed() {
    let node = Node::new(OPTIONAL);
    assert!(node.answer(&[11], &[]).await.is_empty());
    assert_eq!(node.answer(&[11, 13], &[2]).await, [SECOND_LACKS_13]);
    let third = "ip daddr { .15/32 } ip saddr { .3/32, .31/32 } counter drop";
    assert_eq!(
        node.answer(&[11, 13, 15], &[2, 3]).await,
        [
            "ip daddr { .13/32, .15/32 } ip saddr { .2/32, .21/32 } counter drop",
            third
        ]
    );
    assert_eq!(node.answer(&[11, 13, 15], &[3]).await, [third]);
    node.set_owners(&[(31, 2)]);
    node.until_rules(&["ip daddr { .15/32 } ip saddr { .3/32 } counter drop"])
        .await;
    assert!(node.answer(&[11, 13], &[3]).await.is_empty());
}

#[tokio::test]
async fn missed_pods_outlast_the_manager_and_the_leader() {
    let mut node = Node::new(OPTIONAL);
    node.answer(&[11], &[]).await;
    node.answer(&[11, 13], &[2]).await;
    node.service.shutdown().await;
    fs::remove_file(node.directory.path().join("loaded")).unwrap();
    node.start();
    node.until_rules(&[SECOND_LACKS_13]).await;
    // A new leader names every node that it has not heard from.
    assert_eq!(node.answer(&[11, 13], &[2, 3]).await, [SECOND_LACKS_13]);
}

#[tokio::test]
async fn filter_drops_only_what_an_enforcing_module_would_let_pass() {
    let node = Node::new("mode='permissive' encryption='optional'");
    assert!(node.answer(&[13], &[2]).await.is_empty());
    node.set_policy(OPTIONAL);
    node.until_rules(&[SECOND_LACKS_13]).await;
    node.set_policy("mode='enforcing'");
    let others = SECOND_LACKS_13.replace("counter", "meta l4proto != { tcp, udp } counter");
    node.until_rules(&[&others]).await;
}

#[tokio::test]
async fn pod_waits_while_the_filter_cannot_be_loaded() {
    let node = Node::new(OPTIONAL);
    let broken = node.directory.path().join("broken");
    fs::write(&broken, "").unwrap();
    node.answer(&[11], &[]).await;
    let answer = node.send(&[11, 13], &[2]);
    until_true("the error", async || node.error().ends_with("no memory")).await;
    assert_eq!(node.pods.outcome.borrow().ready.len(), 1);
    fs::remove_file(&broken).unwrap();
    until_true("the pod starts", async || {
        *node.pods.outcome.borrow() == answer
    })
    .await;
    assert_eq!(node.rules(), [SECOND_LACKS_13]);
    assert_eq!(node.error(), "");
}

#[tokio::test]
async fn only_pods_that_need_the_filter_wait_while_it_cannot_be_saved() {
    let node = Node::new(OPTIONAL);
    node.answer(&[], &[]).await;
    let file = node.directory.path().join(FILE);
    fs::create_dir(&file).unwrap();
    node.answer(&[11], &[]).await;
    let answer = node.send(&[11, 13], &[2]);
    until_true("the error", async || node.error().contains(FILE)).await;
    assert_eq!(node.pods.outcome.borrow().ready.len(), 1);
    assert_eq!(node.rules(), [SECOND_LACKS_13]);
    fs::remove_dir(&file).unwrap();
    let has_started = async || *node.pods.outcome.borrow() == answer;
    until_true("the pod starts", has_started).await;
    assert_eq!(node.error(), "");

    // Once no node lags, or under a permissive policy, no pod needs the filter.
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    assert!(node.answer(&[11, 13, 15], &[]).await.is_empty());
    node.set_policy("mode='permissive'");
    assert!(node.answer(&[11, 13, 15, 17], &[2]).await.is_empty());
}

/// Restarts the service of a node whose pod 13 is filtered, with this content of its file.
async fn restarted_with(content: &str) -> Node {
    let mut node = Node::new(OPTIONAL);
    node.answer(&[11], &[]).await;
    node.answer(&[11, 13], &[2]).await;
    node.service.shutdown().await;
    fs::write(node.directory.path().join(FILE), content).unwrap();
    // The service clears the error after its first update of the table.
    let link = node.links.link("pod-filter");
    link.server.set_error("not started");
    node.start();
    until_true("the first update", async || node.error().is_empty()).await;
    node
}

#[tokio::test]
async fn damaged_file_keeps_the_rules_and_then_all_pods_count_as_missed() {
    let node = restarted_with("{").await;
    assert_eq!(node.rules(), [SECOND_LACKS_13]);
    let both = SECOND_LACKS_13.replace(".13/32", ".11/32, .13/32");
    assert_eq!(node.answer(&[11, 13], &[2]).await, [both]);
    assert!(node.answer(&[11, 13], &[]).await.is_empty());
}

#[tokio::test]
async fn outdated_file_only_adds_rules_until_the_leader_answers() {
    let node = restarted_with(r#"{"3":["10.77.0.11"]}"#).await;
    let third = "ip daddr { .11/32 } ip saddr { .3/32, .31/32 } counter drop";
    assert_eq!(node.rules(), [third, SECOND_LACKS_13]);
    assert!(node.answer(&[11, 13], &[]).await.is_empty());
}

#[tokio::test]
async fn permissive_policy_removes_the_rules_of_an_earlier_manager() {
    let node = restarted_with("{").await;
    node.set_policy("mode='permissive'");
    node.until_rules(&[]).await;
}
