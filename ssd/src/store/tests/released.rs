//! Data that release 6877ec8 wrote can be opened without loss. `ssd/tests/released/` describes that data.

use std::fs;
use std::path::Path;
use std::process::Command;

use dsi_api::v1::PolicyBundle;
use dsi_bundle::policy::{verify, verify_former};
use dsi_bundle::signers::Signers;
use dsi_transport::profile::Profile;
use smd::store::directory::Directory;
use tempfile::TempDir;

use super::durability::{open, token};
use crate::identity::ca::Ca;
use crate::ops::backup::restore;
use crate::state::{format, journal};
use crate::store::{GroupStore, Store as _};

fn unpack() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/6877ec8.tar.gz");
    let mut tar = Command::new("tar");
    tar.args(["-xzpf", archive]).current_dir(&directory);
    assert!(tar.status().unwrap().success());
    directory
}

/// Checks a server directory, and returns its store and the journal entries that follow the exported ones.
async fn check_server(root: &Path, name: &str) -> (GroupStore, Vec<String>) {
    Ca::read(&root.join(name)).unwrap();
    let store = open(&root.join(name).join("store.redb")).await.unwrap();
    assert_eq!(store.format_in_use(), format::DELTAS);
    let state = store.state().clone();
    let names: Vec<_> = state.nodes().values().map(|node| &node.name).collect();
    assert_eq!(names, ["munster", "colby"]);
    assert!(state.nodes().values().all(|node| node.takes(2)));
    assert_eq!(
        (state.key_epochs().active, state.token("brie").unwrap().snid),
        (2, 3)
    );
    assert!(state.administrators().members().contains_key("anna"));
    assert_eq!(
        (
            state.signers().list().len(),
            state.pending().unwrap().way_back
        ),
        (2, 4)
    );
    assert!(state.policies().keys().copied().eq(1..=4));
    assert!(store.policy_delta(2).await.unwrap().is_some());
    for version in 1..=4 {
        let files = store.policy_files(version).await.unwrap().unwrap();
        let bundle = PolicyBundle {
            version,
            image: files.image.clone(),
            source: files.source.clone(),
            signature: files.signature.clone(),
        };
        verify_former(bundle, state.signers(), state.cluster().uuid).unwrap();
    }
    let lines = store.journal(1, 100).await.unwrap().into_iter();
    let mut lines: Vec<_> = lines.map(|line| line.text).collect();
    assert_eq!(&journal::verify(&lines).unwrap().head(), state.journal());
    let exported = fs::read_to_string(root.join("journal.jsonl")).unwrap();
    let later = lines.split_off(exported.lines().count());
    assert!(exported.lines().eq(&lines));
    store.propose(token("gouda"), None).await.unwrap();
    (store, later)
}

#[tokio::test]
async fn store_backup_and_journal_open() {
    let directory = unpack();
    let root = directory.path();
    let (store, later) = check_server(root, "server").await;
    assert!(later.is_empty(), "{later:?}");
    assert!(
        store.disk.entries(.., false).unwrap().len() > 10,
        "the log is readable"
    );

    let address = "a.example".parse().unwrap();
    restore(&root.join("restored"), &root.join("backup"), &address, true)
        .await
        .unwrap();
    let (_, later) = check_server(root, "restored").await;
    assert!(
        matches!(&later[..], [entry] if entry.contains(r#""does":"Restore""#)),
        "{later:?}"
    );
}

#[test]
fn profile_and_node_directory_open() {
    let directory = unpack();
    let profile = Profile::load(&directory.path().join("admin")).unwrap();
    let read = |name: &str| fs::read(directory.path().join("admin").join(name)).unwrap();
    let key = String::from_utf8(read("signer.key")).unwrap();
    dsi_bundle::signature::load_signer(&key, &read("anchor.der")).unwrap();

    let node = Directory::new(&directory.path().join("munster"));
    let (identity, cluster) = (node.identity().unwrap(), profile.cluster.uuid);
    assert_eq!((identity.node.snid, identity.node.cluster), (1, cluster));
    assert_eq!(
        node.credentials().unwrap().ca_der,
        profile.credentials.ca_der
    );
    let changes = node.signers().unwrap().unwrap().changes;
    let signers = Signers::follow(identity.anchor_der, cluster, changes).unwrap();
    let policy = verify(node.policy().unwrap().unwrap(), &signers, cluster).unwrap();
    assert_eq!((policy.version(), signers.version()), (3, 1));
    assert!(node.trial().unwrap().is_some());
    let peers = node.peers().unwrap().unwrap();
    assert_eq!(peers.map.as_ref().unwrap().nodes.len(), 2);
    assert!(peers.keys.iter().any(|keys| keys.epoch == 2));
}
