//! The node directories that earlier releases have written still open.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use dsi_bundle::policy::{verify, verify_former};
use dsi_bundle::signers::Signers;
use tempfile::TempDir;

use super::directory::Directory;
use crate::network::pods::{Keeper, Pods};
use crate::runtime::service_link::ServiceLinks;

const FIRST: &str = "../ssd/tests/released/6877ec8.tar.gz";
const SECOND: &str = "../ssd/tests/released/818d80aa.tar.gz";
const THIRD: &str = "../ssd/tests/released/2c4366c8.tar.gz";
const FOURTH: &str = "tests/released/7ace5f1e.tar.gz";

fn unpack(archive: &str) -> (TempDir, Directory) {
    let root = tempfile::tempdir().unwrap();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(archive);
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(archive).arg("munster");
    assert!(tar.current_dir(&root).status().unwrap().success());
    let directory = Directory::new(&root.path().join("munster"));
    (root, directory)
}

#[test]
fn credentials_node_map_and_keys_open() {
    for archive in [FIRST, SECOND, THIRD, FOURTH] {
        let (_root, directory) = unpack(archive);
        let snid = directory.identity().unwrap().node.snid;
        assert!(directory.credentials().unwrap().own.is_some(), "{archive}");
        let stored = directory.peers().unwrap().unwrap();
        let peers = stored.read(snid).unwrap().unwrap();
        assert!(peers.map.nodes.contains_key(&snid), "{archive}");
        assert!(peers.map.skipped.is_empty(), "{archive}");
        assert!(peers.keys.iter().any(|keys| keys.active), "{archive}");
    }
}

#[test]
fn policy_and_rollback_policy_verify() {
    for archive in [FIRST, SECOND, THIRD, FOURTH] {
        let (_root, directory) = unpack(archive);
        let identity = directory.identity().unwrap();
        let cluster = identity.node.cluster;
        let changes = directory.signers().unwrap().unwrap().changes;
        let signers = Signers::follow(identity.anchor_der, cluster, changes).unwrap();
        let policy = verify(directory.policy().unwrap().unwrap(), &signers, cluster).unwrap();
        let rollback = directory.rollback().unwrap().unwrap().way_back.unwrap();
        let rollback = verify_former(rollback, &signers, cluster).unwrap();
        assert_eq!(rollback.version(), policy.version() + 1, "{archive}");
        assert_eq!(directory.selectors().unwrap().is_some(), archive != FIRST);
    }
}

#[test]
fn identities_of_zones_open() {
    for archive in [SECOND, THIRD, FOURTH] {
        let (_root, directory) = unpack(archive);
        assert!(directory.trust_domains().unwrap().is_some(), "{archive}");
        assert!(!directory.zone_cas().unwrap().is_empty(), "{archive}");
    }
}

#[test]
fn table_of_pods_opens() {
    let (_root, directory) = unpack(FOURTH);
    let pods = Arc::<Pods>::default();
    let link = ServiceLinks::default().link("pods");
    Keeper::new(pods.clone(), (1, directory.path()), link, false);
    assert_eq!(
        pods.setup.borrow().services,
        ["10.96.0.0/12".parse().unwrap()]
    );
}
