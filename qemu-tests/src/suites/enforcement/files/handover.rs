//! Replaces the module of the last release with this one, while a zone has files in shared places.

use std::process::Command;

use super::{CONFINED, DB, WEB, ZONES, attempt, install_with, trust};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Fault;
use dsi_harness::images::{GUEST_FORMER_MODULE, GUEST_NEXT_MODULE, run};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, tests};
use dsp_schema::Defaults;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "handover",
    proves: "a zone keeps its files in shared places when this module replaces that of the last release",
    nodes: &[NodeSpec::new("munster")],
    needs: &[Need::Module, Need::Former],
    setup,
    tests: tests! {
        "module-before-the-last-release-denied-that-of-it-ok" => too_old,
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

/// Lowers the handover version of the module `$0` to 3. It is the first field of `dsm_handover`.
const MAKE_OLDER: &str = r#"
read -r value section < <(readelf -sW "$0" | awk '$8 == "dsm_handover" {print $2, $7}')
offset=$(readelf -SW "$0" | sed 's/\[ */[/' | awk -v section="[$section]" '$1 == section {print $5}')
printf '\3' | dd of="$0" bs=1 seek=$((0x$offset + 0x$value)) conv=notrunc status=none"#;

fn too_old(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    let older = cluster.dir().join("older.ko");
    std::fs::write(&older, node.read(GUEST_FORMER_MODULE)?)
        .map_err(Fault::host("write", &older))?;
    run(Command::new("bash").args(["-ec", MAKE_OLDER]).arg(&older))?;
    let changed = std::fs::read(&older).map_err(Fault::host("read", &older))?;
    node.write("/root/older.ko", changed)?;
    node.sh("rmmod dsm && insmod /root/older.ko")?.ok()?;
    let mark = node.kernel_mark();
    let refused = node.run(&["insmod", GUEST_NEXT_MODULE])?;
    check!(refused.code != Some(0), "{}", refused.describe());
    node.wait_kernel_line(mark, "upgrade to 1.1.0 first")?;
    node.sh("grep -x N /sys/module/dsm/parameters/retired")?
        .ok()?;

    let load = format!("insmod {GUEST_FORMER_MODULE}");
    let replace = format!("insmod {GUEST_NEXT_MODULE} && rmmod dsm");
    node.sh(&format!(
        "rmmod dsm && {load} && {replace} && rmmod dsm_next && {load}"
    ))?
    .ok()?;
    trust(cluster)
}

fn files(cluster: &mut Cluster) -> TestResult {
    // The last release cannot load an image with the safe defaults.
    let node = install_with(cluster, Defaults::Former, CONFINED, ZONES)?;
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
