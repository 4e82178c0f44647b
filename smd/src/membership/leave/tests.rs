//! The steps that need no module, in temporary directories.

use std::fs;

use dsi_api::v1::{PolicyBundle, SignerChange};
use dsi_bundle::signature::{Signer, generate_signer};
use dsi_bundle::signers::{NamedSigner, add_signature};
use dsi_engine::SnId;
use dsi_engine::release::Release;
use dsi_node::files::{Identity, NodeDescription};
use dsi_transport::tls::ClientCredentials;
use tempfile::TempDir;
use uuid::Uuid;

use crate::membership::leave::*;

const CLUSTER: Uuid = Uuid::from_bytes([7; 16]);

/// The directory of node 2, which has policy 5.
fn node(anchor: &Signer) -> (TempDir, Directory) {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::new(&root.path().join("node"));
    let identity = Identity {
        node: NodeDescription {
            name: "munster".to_owned(),
            snid: 2,
            cluster: CLUSTER,
            servers: Vec::new(),
            addresses: Vec::new(),
        },
        anchor_der: anchor.certificate_der().to_vec(),
    };
    let credentials = ClientCredentials {
        ca_der: anchor.certificate_der().to_vec(),
        own: None,
    };
    directory.save_identity(&identity, &credentials).unwrap();
    let policy = PolicyBundle {
        version: 5,
        ..PolicyBundle::default()
    };
    directory.save_policy(&policy).unwrap();
    (root, directory)
}

fn release(cluster: Uuid, snid: u16, version: u64, by: &Signer) -> SignedRelease {
    let release = Release::new(*cluster.as_bytes(), SnId::from_u16(snid), version);
    let mut signed = SignedRelease::new(release);
    signed.sign(by).unwrap();
    signed
}

#[test]
fn without_a_module_the_nodes_files_verify_the_release() {
    let [anna, bert] = ["anna", "bert"].map(|name| generate_signer(name).unwrap());
    let (_root, directory) = node(&anna);
    let refusal = |signed| verify_stored(&directory, signed).unwrap_err().to_string();
    verify_stored(&directory, Some(&release(CLUSTER, 2, 5, &anna))).unwrap();
    assert!(refusal(None).contains("--snid 2 --out FILE"));
    assert!(refusal(None).contains("--policy-version 5"));
    let wrong = [
        (release(CLUSTER, 3, 5, &anna), "is for SnID 3"),
        (release(Uuid::nil(), 2, 5, &anna), "another cluster"),
        (release(CLUSTER, 2, 4, &anna), "valid up to policy 4"),
        (release(CLUSTER, 2, 5, &bert), "only 0 of 1"),
    ];
    for (signed, reason) in &wrong {
        assert!(refusal(Some(signed)).contains(reason), "{reason}");
    }
}

#[test]
fn a_release_brings_the_signer_changes_that_the_node_has_missed() {
    let [anna, bert] = ["anna", "bert"].map(|name| generate_signer(name).unwrap());
    let (root, directory) = node(&anna);
    let both = [("anna", &anna), ("bert", &bert)].map(|(name, signer)| NamedSigner {
        name: name.to_owned(),
        certificate_der: signer.certificate_der().to_vec(),
    });
    let set = Signers::new(anna.certificate_der().to_vec()).next(CLUSTER, 2, &both, None);
    let mut signature = Vec::new();
    for signer in [&anna, &bert] {
        add_signature(&mut signature, signer, &set).unwrap();
    }
    let mut signed = release(CLUSTER, 2, 5, &bert);
    signed.changes = vec![SignerChange { set, signature }];
    let refusal = verify_stored(&directory, Some(&signed)).unwrap_err();
    assert!(refusal.to_string().contains("only 1 of 2"), "{refusal}");
    signed.sign(&anna).unwrap();
    let file = root.path().join("release");
    signed.write(&file).unwrap();
    verify_stored(&directory, Some(&SignedRelease::read(&file).unwrap())).unwrap();
}

#[test]
fn only_a_nodes_directory_is_emptied_also_after_an_interruption() {
    let (root, directory) = node(&generate_signer("anna").unwrap());
    let (path, other) = (directory.path(), root.path().join("other"));
    fs::write(&other, "").unwrap();
    files::mark_leaving(root.path()).unwrap();
    assert!(!files::delete_node(root.path()).unwrap());
    assert!(other.exists() && directory.has_joined());

    for _run in 0..2 {
        files::mark_leaving(path).unwrap();
        assert!(!directory.has_joined());
    }
    assert!(files::delete_node(path).unwrap());
    assert!(!path.exists());
    files::mark_leaving(path).unwrap();
    assert!(!files::delete_node(path).unwrap());

    let (_root, directory) = node(&generate_signer("anna").unwrap());
    fs::create_dir(directory.path().join("server")).unwrap();
    files::mark_leaving(directory.path()).unwrap();
    assert!(files::delete_node(directory.path()).unwrap());
    let left = fs::read_dir(directory.path()).unwrap();
    let left: Vec<_> = left.map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, ["server"]);
}

#[test]
fn only_the_boot_guards_drop_ins_are_deleted() {
    let units = tempfile::tempdir().unwrap();
    let [guard, own, other] = [
        "nginx.service.d/50-dsi-guard.conf",
        "nginx.service.d/override.conf",
        "cron.service.d/override.conf",
    ]
    .map(|name| units.path().join(name));
    for file in [&guard, &own, &other] {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "").unwrap();
    }
    assert_eq!(
        files::delete_drop_ins(units.path()).unwrap(),
        ["nginx.service"]
    );
    assert!(!guard.exists() && own.exists() && other.exists());
    assert!(files::delete_drop_ins(units.path()).unwrap().is_empty());
}
