//! Replaces the module of the last release with this one, while a zone has files in shared places.

use super::{DB, WEB, attempt, confine, trust};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::images::{GUEST_FORMER_MODULE, GUEST_NEXT_MODULE};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::tests;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "handover",
    proves: "a zone keeps its files in shared places when this module replaces that of the last release",
    nodes: &[NodeSpec::new("munster")],
    needs: &[Need::Module, Need::Former],
    setup,
    tests: tests! {
        "older-files-of-another-zone-denied-own-ok" => files,
    },
};

/// Makes `/var/tmp` an overlay, whose files the modules identify in another way than those of `/tmp`.
fn setup(cluster: &mut Cluster) -> TestResult {
    let script = format!(
        "mkdir -p /srv /mnt/layers && mount -t tmpfs none /mnt/layers && cd /mnt/layers &&
         mkdir -m 1777 lower upper work && mount -t overlay -o lowerdir=$PWD/lower,upperdir=$PWD/upper,workdir=$PWD/work none /var/tmp &&
         insmod {GUEST_FORMER_MODULE}"
    );
    cluster.node("munster")?.sh(&script)?.ok()?;
    trust(cluster)
}

fn files(cluster: &mut Cluster) -> TestResult {
    let node = confine(cluster)?;
    let in_both = |lines: &str| {
        ["/tmp", "/var/tmp"]
            .map(|it| lines.replace("PLACE", it))
            .join("\n")
    };
    attempt(
        node,
        WEB,
        &in_both("ok: echo x >PLACE/file && mkdir PLACE/directory"),
    )?;
    node.sh(&format!("insmod {GUEST_NEXT_MODULE} && rmmod dsm"))?
        .ok()?;
    attempt(
        node,
        DB,
        &in_both("denied: cat PLACE/file\ndenied: ls PLACE/directory"),
    )?;
    attempt(
        node,
        WEB,
        &in_both("ok: echo x >>PLACE/file\nok: touch PLACE/directory/new"),
    )
}
