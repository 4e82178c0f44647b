//! Tests that the kernel accepts a policy only if it is complete, signed with the anchor's key, compiled for this
//! cluster, and newer than the active one. Each rejection states its cause and leaves the active policy unchanged.
//!
//! One valid request of each kind is sent with the kernel's own netlink client. The variants use DSI's client, which
//! starts faster.

use crate::support::enrol::{load, members, requests, status, tell, ynl};
use crate::support::signer::{
    Signer, anchor_request, image, image_for, install, install_requests, sign_all, signer_set,
    signers_request,
};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::{Failure, Fault};
use dsi_harness::suite::{Need, Suite, Test, TestResult};

use dsi_harness::check_eq;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "policy-load",
    proves: "the kernel accepts only a complete, signed, newer policy for its cluster, and otherwise keeps the active one",
    nodes: &[NodeSpec::new("munster")],
    needs: &[Need::Module],
    setup,
    tests: &[
        Test {
            name: "signed-policy-ok",
            run: signed,
        },
        Test {
            name: "second-anchor-refused",
            run: second_anchor,
        },
        Test {
            name: "missing-signature-refused",
            run: missing_signature,
        },
        Test {
            name: "foreign-signature-refused",
            run: foreign_signature,
        },
        Test {
            name: "signature-that-brings-a-certificate-refused",
            run: bringing_signature,
        },
        Test {
            name: "signature-of-another-image-refused",
            run: other_signature,
        },
        Test {
            name: "broken-signature-refused",
            run: broken_signature,
        },
        Test {
            name: "flipped-bit-refused",
            run: flipped_bit,
        },
        Test {
            name: "truncated-image-refused",
            run: truncated,
        },
        Test {
            name: "signed-rubbish-refused",
            run: signed_rubbish,
        },
        Test {
            name: "signed-flipped-bits-refused-or-harmless-ok",
            run: signed_flipped,
        },
        Test {
            name: "same-version-refused",
            run: |cluster| refused_version(cluster, 5),
        },
        Test {
            name: "older-version-refused",
            run: |cluster| refused_version(cluster, 4),
        },
        Test {
            name: "policy-of-another-cluster-refused",
            run: other_cluster,
        },
        Test {
            name: "newer-version-ok",
            run: newer,
        },
        Test {
            name: "signers-that-nobody-in-force-signed-refused",
            run: foreign_signers,
        },
        Test {
            name: "signers-changed-by-those-in-force-ok",
            run: change_signers,
        },
        Test {
            name: "policy-of-a-revoked-signer-refused",
            run: revoked_signer,
        },
        Test {
            name: "policy-that-the-change-kept-ok",
            run: kept_policy,
        },
        Test {
            name: "one-signature-of-two-refused",
            run: one_of_two,
        },
        Test {
            name: "two-signatures-ok",
            run: two_of_two,
        },
    ],
};

const POLICY: &str = "zones.xml";

fn setup(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    load(node, &[])?;
    let signers = ["signer", "anna", "bert"].map(|name| Signer::new(cluster.dir(), name));
    let [signer, anna, bert] = signers;
    let signers = [signer?, anna?, bert?];
    let mut requests = requests(1, &members(cluster, &["munster"])?, 1);
    requests.push(anchor_request(&signers[0])?);
    ynl(node, &requests)?.ok()?;
    cluster.kept = Some(Box::new(signers));
    Ok(())
}

/// The signer of the anchor, and those who sign once he is revoked.
fn signers(cluster: &Cluster) -> Result<&[Signer; 3], Failure> {
    cluster
        .kept
        .as_ref()
        .and_then(|kept| kept.downcast_ref())
        .ok_or_else(|| Failure::new("there are no signers"))
}

fn signer(cluster: &Cluster) -> Result<&Signer, Failure> {
    signers(cluster).map(|[signer, ..]| signer)
}

/// Installs a version that the anchor's signer has signed, unless the kernel has at least that one.
fn at_least(cluster: &Cluster, version: u64) -> TestResult {
    if status(cluster.node("munster")?)?["policy-version"].as_u64() >= Some(version) {
        return Ok(());
    }
    hand(cluster, version, &[signer(cluster)?], None)
}

/// Installs version 6 and [`next_signers`], unless the kernel has them.
fn with_next_signers(cluster: &Cluster) -> TestResult {
    at_least(cluster, 6)?;
    let node = cluster.node("munster")?;
    if status(node)?["signers-version"] == 1 {
        return Ok(());
    }
    let set = next_signers(cluster)?;
    let signature = sign_all(&set, &signers(cluster)?.each_ref())?;
    tell(node, &[signers_request(&set, &signature)])?
        .ok()
        .map(drop)
}

/// Installs an image that must be refused with `text`, and checks that version 5 stays in force.
fn refused(cluster: &Cluster, image: &[u8], signature: &[u8], text: &str) -> TestResult {
    at_least(cluster, 5)?;
    let node = cluster.node("munster")?;
    install(node, image, signature)?.exits_with(1)?.says(text)?;
    stays(cluster)
}

fn stays(cluster: &Cluster) -> TestResult {
    let status = status(cluster.node("munster")?)?;
    check_eq!(status["policy-version"], 5, "version in force");
    check_eq!(status["mode"], "enforcing", "mode");
    Ok(())
}

fn signed(cluster: &mut Cluster) -> TestResult {
    let image = image(POLICY, 5)?;
    let signature = signer(cluster)?.sign(&image)?;
    ynl(
        cluster.node("munster")?,
        &install_requests(&image, &signature),
    )?
    .ok()?;
    stays(cluster)
}

fn second_anchor(cluster: &mut Cluster) -> TestResult {
    at_least(cluster, 5)?;
    let other = Signer::new(cluster.dir(), "other")?;
    tell(cluster.node("munster")?, &[anchor_request(&other)?])?
        .exits_with(1)?
        .says("anchor")?;
    stays(cluster)
}

fn missing_signature(cluster: &mut Cluster) -> TestResult {
    at_least(cluster, 5)?;
    let node = cluster.node("munster")?;
    let image = image(POLICY, 6)?;
    let requests = [
        serde_json::json!(["policy-begin", {"size": image.len()}]),
        serde_json::json!(["policy-data", {"offset": 0, "data": crate::support::enrol::hex(&image)}]),
        serde_json::json!(["policy-commit", {}]),
    ];
    ynl(node, &requests)?.exits_with(1)?.says("signature")?;
    stays(cluster)
}

fn foreign_signature(cluster: &mut Cluster) -> TestResult {
    let image = image(POLICY, 6)?;
    let signature = Signer::new(cluster.dir(), "foreign")?.sign(&image)?;
    refused(cluster, &image, &signature, "sign")
}

/// It is the right one's, but the kernel would believe whatever a signer's key has certified, too.
fn bringing_signature(cluster: &mut Cluster) -> TestResult {
    let image = image(POLICY, 6)?;
    let signature = signer(cluster)?.sign_with(&image, &[])?;
    refused(cluster, &image, &signature, "sign with -nocerts")
}

fn other_signature(cluster: &mut Cluster) -> TestResult {
    let signature = signer(cluster)?.sign(&image(POLICY, 7)?)?;
    refused(cluster, &image(POLICY, 6)?, &signature, "signature")
}

fn broken_signature(cluster: &mut Cluster) -> TestResult {
    let image = image(POLICY, 6)?;
    let mut signature = signer(cluster)?.sign(&image)?;
    signature.truncate(signature.len() / 2);
    refused(cluster, &image, &signature, "signature")
}

fn flipped_bit(cluster: &mut Cluster) -> TestResult {
    let mut image = image(POLICY, 6)?;
    let signature = signer(cluster)?.sign(&image)?;
    let last = image.len() - 1;
    image[last] ^= 1;
    refused(cluster, &image, &signature, "signature")
}

fn truncated(cluster: &mut Cluster) -> TestResult {
    let mut image = image(POLICY, 6)?;
    let signature = signer(cluster)?.sign(&image)?;
    image.truncate(image.len() - 8);
    refused(cluster, &image, &signature, "signature")
}

fn signed_rubbish(cluster: &mut Cluster) -> TestResult {
    at_least(cluster, 5)?;
    for image in [vec![0; 64], b"DSIPOL\0\x01".to_vec(), vec![0xff; 4096]] {
        let signature = signer(cluster)?.sign(&image)?;
        install(cluster.node("munster")?, &image, &signature)?.exits_with(1)?;
    }
    stays(cluster)
}

/// A signer's own fault: images with one bit turned, signed. The kernel either finds the fault or has
/// been given another valid policy, but never comes to harm.
fn signed_flipped(cluster: &mut Cluster) -> TestResult {
    at_least(cluster, 5)?;
    // Version 1 is refused at the end even if the bit does not matter.
    let image = image(POLICY, 1)?;
    // A bit of the version itself would make a newer policy of the signer's, which is taken.
    let version = 16..24;
    let places = (0..image.len()).step_by(image.len() / 40);
    for at in places.filter(|at| !version.contains(at)) {
        let mut flipped = image.clone();
        flipped[at] ^= 0x10;
        let signature = signer(cluster)?.sign(&flipped)?;
        install(cluster.node("munster")?, &flipped, &signature)?.exits_with(1)?;
    }
    stays(cluster)
}

fn refused_version(cluster: &mut Cluster, version: u64) -> TestResult {
    let image = image(POLICY, version)?;
    let signature = signer(cluster)?.sign(&image)?;
    refused(cluster, &image, &signature, "version")
}

fn other_cluster(cluster: &mut Cluster) -> TestResult {
    let image: Result<_, Fault> = image_for(POLICY, 6, [7; 16]);
    let image = image?;
    let signature = signer(cluster)?.sign(&image)?;
    refused(cluster, &image, &signature, "cluster")
}

fn newer(cluster: &mut Cluster) -> TestResult {
    at_least(cluster, 5)?;
    let image = image(POLICY, 6)?;
    let signature = signer(cluster)?.sign(&image)?;
    let node = cluster.node("munster")?;
    install(node, &image, &signature)?.ok()?;
    check_eq!(status(node)?["policy-version"], 6, "version in force");
    Ok(())
}

/// Whether the kernel has these versions of policy and signers.
fn has(cluster: &Cluster, policy: u64, signers: u64) -> TestResult {
    let status = status(cluster.node("munster")?)?;
    check_eq!(status["policy-version"], policy, "version in force");
    check_eq!(status["signers-version"], signers, "version of the signers");
    Ok(())
}

/// Two others sign from now on, both of them; version 7 stays believed without.
fn next_signers(cluster: &Cluster) -> Result<Vec<u8>, Failure> {
    let [_, anna, bert] = signers(cluster)?;
    Ok(signer_set(1, 2, &[anna, bert], &image(POLICY, 7)?)?)
}

fn foreign_signers(cluster: &mut Cluster) -> TestResult {
    at_least(cluster, 6)?;
    let [signer, anna, bert] = signers(cluster)?;
    let set = next_signers(cluster)?;
    // Those in force have to agree, and those who are named have to show that they have their keys.
    for by in [&[anna, bert][..], &[signer], &[signer, anna]] {
        let request = signers_request(&set, &sign_all(&set, by)?);
        tell(cluster.node("munster")?, &[request])?
            .exits_with(1)?
            .says("sign")?;
    }
    has(cluster, 6, 0)
}

fn change_signers(cluster: &mut Cluster) -> TestResult {
    at_least(cluster, 6)?;
    let set = next_signers(cluster)?;
    let [signer, anna, bert] = signers(cluster)?;
    let signature = sign_all(&set, &[signer, anna, bert])?;
    let node = cluster.node("munster")?;
    let request = [signers_request(&set, &signature)];
    ynl(node, &request)?.ok()?;
    has(cluster, 6, 1)?;
    tell(node, &request)?
        .exits_with(1)?
        .says("does not follow current version 1")?;
    has(cluster, 6, 1)
}

/// Hands a policy with these signatures to the kernel, which takes it or refuses it with a text.
fn hand(cluster: &Cluster, version: u64, by: &[&Signer], refusal: Option<&str>) -> TestResult {
    let image = image(POLICY, version)?;
    let output = install(cluster.node("munster")?, &image, &sign_all(&image, by)?)?;
    match refusal {
        None => output.ok().map(drop),
        Some(text) => output.exits_with(1)?.says(text).map(drop),
    }
}

fn revoked_signer(cluster: &mut Cluster) -> TestResult {
    with_next_signers(cluster)?;
    let [signer, anna, _] = signers(cluster)?;
    hand(cluster, 8, &[signer], Some("not trusted by this node"))?;
    hand(
        cluster,
        8,
        &[signer, anna],
        Some("not trusted by this node"),
    )?;
    has(cluster, 6, 1)
}

fn kept_policy(cluster: &mut Cluster) -> TestResult {
    with_next_signers(cluster)?;
    hand(cluster, 7, &[signer(cluster)?], None)?;
    has(cluster, 7, 1)
}

fn one_of_two(cluster: &mut Cluster) -> TestResult {
    with_next_signers(cluster)?;
    at_least(cluster, 7)?;
    let [_, anna, bert] = signers(cluster)?;
    hand(cluster, 8, &[anna], Some("1 of 2 required signatures"))?;
    hand(
        cluster,
        8,
        &[bert, bert],
        Some("1 of 2 required signatures"),
    )?;
    has(cluster, 7, 1)
}

fn two_of_two(cluster: &mut Cluster) -> TestResult {
    with_next_signers(cluster)?;
    let [_, anna, bert] = signers(cluster)?;
    hand(cluster, 8, &[bert, anna], None)?;
    has(cluster, 8, 1)
}
