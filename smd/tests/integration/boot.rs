//! Trusted boot: the check of a boot policy, the TPM's record, and a manager that finds an old policy on its disk.

use std::fs;
use std::path::Path;
use std::process::Command;

use dsi_bundle::boot::BootPolicy;
use dsi_bundle::signature::sign_detached;
use dsi_testing::{Cluster, until};
use smd::membership::boot::{TrustedBoot, record};
use smd::store::directory::Directory;
use tempfile::TempDir;
use uuid::Uuid;

use crate::admission::Swtpm;
use crate::support::{ClusterExt as _, Node, source, until_in_force};

fn boot_policy(cluster: &Cluster, uuid: Uuid) -> BootPolicy {
    let source = source("enforcing").into_bytes();
    let document = dsp_schema::Policy::parse("boot.xml", &source).unwrap();
    let image = document.compile_for_boot(uuid.into_bytes()).unwrap();
    BootPolicy {
        cluster: uuid,
        anchor_der: cluster.signer.certificate_der().to_vec(),
        changes: Vec::new(),
        signature: sign_detached(&cluster.signer, &image).unwrap(),
        image,
        source,
    }
}

/// Runs `smd boot --check`, and returns its log if it fails.
fn check(policy: &BootPolicy, node: &Path) -> Result<(), String> {
    let directory = tempfile::tempdir().unwrap();
    policy.write(directory.path()).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_smd"));
    command.args(["boot", "--check", "--dir"]).arg(node);
    let output = command.arg("--policy").arg(directory.path()).output();
    let output = output.unwrap();
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8(output.stderr).unwrap()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_signed_boot_policy_of_the_nodes_cluster_passes_the_check() {
    let cluster = Cluster::start().await;
    let node = cluster.node("munster", "192.0.2.1").await;
    let good = boot_policy(&cluster, cluster.uuid());
    assert_eq!(check(&good, &node.directory), Ok(()));

    let foreign = boot_policy(&cluster, Uuid::from_u128(7));
    assert_eq!(check(&foreign, &cluster.node_directory("new")), Ok(()));
    let mut changed = good.clone();
    *changed.image.last_mut().unwrap() ^= 1;
    let mut relabelled = foreign.clone();
    relabelled.cluster = cluster.uuid();
    let (mut versioned, policy) = (good.clone(), cluster.policy(3));
    (versioned.image, versioned.signature) = (policy.image, policy.signature);
    for (bad, words) in [
        (foreign, "but this node belongs to"),
        (changed, "policy.sig"),
        (relabelled, "policy.img is for cluster"),
        (versioned, "has version 3"),
    ] {
        let log = check(&bad, &node.directory).unwrap_err();
        assert!(log.contains(words), "{words}: {log}");
    }

    let mut offered = cluster.policy(1);
    (offered.version, offered.image, offered.signature) = (0, good.image, good.signature);
    cluster.apply(offered).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn record_only_rises_and_belongs_to_one_cluster() {
    let swtpm = Swtpm::start().await;
    let (tpm, own, other) = (swtpm.name(), Uuid::from_u128(1), Uuid::from_u128(2));
    let missing = record::read(&tpm, own).unwrap_err().to_string();
    assert_eq!(missing.lines().count(), 1, "{missing}");
    for (version, writes, recorded) in [(5, true, 5), (4, false, 5), (300, true, 300)] {
        assert_eq!(record::raise(&tpm, own, version).unwrap(), writes);
        assert_eq!(record::read(&tpm, own).unwrap(), recorded);
    }
    record::read(&tpm, other).unwrap_err();
    assert!(record::raise(&tpm, other, 1).unwrap());
    assert_eq!(record::read(&tpm, other).unwrap(), 1);
}

/// A node with a TPM and trusted boot, which has stored and recorded policy 5.
struct Booting {
    cluster: Cluster,
    node: Node,
    swtpm: Swtpm,
    results: TempDir,
}

impl Booting {
    async fn start() -> Self {
        let cluster = Cluster::start().await;
        let mut node = cluster.node("munster", "192.0.2.1").await;
        let (swtpm, results) = (Swtpm::start().await, tempfile::tempdir().unwrap());
        node.stop().await;
        node.boot = Some(TrustedBoot {
            policy: results.path().to_owned(),
            results: results.path().to_owned(),
            tpm: swtpm.name(),
            console: false,
        });
        node.start().await;
        cluster.apply(cluster.policy(5)).await.unwrap();
        let this = Self {
            cluster,
            node,
            swtpm,
            results,
        };
        this.until_recorded(5).await;
        this
    }

    async fn until_recorded(&self, version: u64) {
        until("the TPM has the version", async || {
            let recorded = record::read(&self.swtpm.name(), self.cluster.uuid());
            (recorded.ok()? == version).then_some(())
        })
        .await;
    }

    /// Reboots without a server, with a policy on the disk and the boot script's result.
    async fn reboot(&mut self, stored: u64, min_version: &str) {
        self.node.stop().await;
        let directory = Directory::new(&self.node.directory);
        directory.save_policy(&self.cluster.policy(stored)).unwrap();
        fs::write(self.results.path().join("min-version"), min_version).unwrap();
        self.node.kernel.load();
        self.node.start().await;
        let is_configured = async || (self.node.kernel.state().snid != 0).then_some(());
        until("the kernel is configured", is_configured).await;
    }

    async fn until_repaired(&mut self) {
        self.cluster.first.start().await;
        until_in_force(&[&self.node], 5).await;
        self.until_recorded(5).await;
        let is_well = |node: &dsi_api::v1::Node| {
            node.connected && node.policy_version == 5 && node.last_error.is_empty()
        };
        let repaired = self.cluster.until_node("munster", "it is well", is_well);
        repaired.await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn older_stored_policy_is_discarded_and_replaced_from_a_server() {
    let mut booting = Booting::start().await;
    booting.cluster.first.stop().await;
    booting.reboot(5, "5\n").await;
    until_in_force(&[&booting.node], 5).await;
    booting.reboot(3, "5\n").await;
    booting.until_repaired().await;
    assert_eq!(booting.node.kernel.state().installs, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_its_record_a_node_trusts_only_a_server_and_records_again() {
    let mut booting = Booting::start().await;
    booting.cluster.first.stop().await;
    booting.swtpm.run(&format!("nvundefine {}", record::INDEX));
    booting.reboot(3, "unknown\n").await;
    booting.until_repaired().await;
    assert_eq!(booting.node.kernel.state().installs, 1);
    let least = fs::read_to_string(booting.results.path().join("min-version"));
    assert_eq!(least.unwrap(), "5\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_that_the_disk_lacks_is_not_recorded() {
    let booting = Booting::start().await;
    let file = booting.node.directory.join("policy.bin");
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    let cluster = &booting.cluster;
    cluster.apply(cluster.policy(6)).await.unwrap();
    let is_unstored = |node: &dsi_api::v1::Node| node.last_error.contains("could not be stored");
    let unstored = cluster.until_node("munster", "its disk refuses", is_unstored);
    unstored.await;
    let recorded = record::read(&booting.swtpm.name(), cluster.uuid());
    assert_eq!(recorded.unwrap(), 5);
    fs::remove_dir(&file).unwrap();
    booting.until_recorded(6).await;
}
