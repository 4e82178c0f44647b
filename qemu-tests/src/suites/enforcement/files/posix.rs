//! Runs the POSIX test suite pjdfstest without the module, and in a confined zone's private directory.

use std::collections::BTreeMap;

use super::{CONFINED, DB, DEFAULT, WEB, attempt, install_policy, python, start};
use crate::support::enrol::{in_zone, unload};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::{Failure, Fault};
use dsi_harness::images::made_by;
use dsi_harness::node::{Node, PATIENCE};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, tests};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "posix",
    proves: "files behave in a zone's private directory as they do without DSI, except for what is never allowed",
    nodes: &[NodeSpec::new("munster").memory_mib(1024)],
    needs: &[Need::Module],
    setup,
    tests: tests! {
        "ext4-mounts-and-other-zones-denied-the-rest-ok" => |c| compare(c, "ext4"),
        "xfs-mounts-and-other-zones-denied-the-rest-ok" => |c| compare(c, "xfs"),
        "btrfs-mounts-and-other-zones-denied-the-rest-ok" => |c| compare(c, "btrfs"),
        "btrfs-snapshot-denied-own-subvolume-ok" => subvolumes,
    },
};

const CONFIGURATION: &str = r#"
[features]
posix_fallocate = {}
rename_ctime = {}
utime_now = {}
utimensat = {}
[settings]
naptime = 0.02
allow_remount = false
[dummy_auth]
entries = [["nobody", "nogroup"], ["www-data", "www-data"]]
"#;

const ZONES: &str = r#"<zone name="web" ScID="10"><files private="/srv/ext4/web /srv/xfs/web /srv/btrfs/web"/></zone>
    <zone name="db" ScID="20"><files private="/srv/btrfs/db"/></zone>"#;

fn setup(cluster: &mut Cluster) -> TestResult {
    let (node, archive) = (cluster.node("munster")?, made_by("guests/pjdfstest", &[])?);
    node.write(
        "/run/pjdfstest.tar.gz",
        std::fs::read(&archive).map_err(Fault::host("read", &archive))?,
    )?;
    node.write("/run/pjdfstest.toml", CONFIGURATION)?;
    node.sh("cd /run && tar -xf pjdfstest.tar.gz && modprobe loop && for kind in ext4 xfs btrfs; do
               mkdir -p /srv/$kind && mount -o loop $kind.img /srv/$kind && mkdir /srv/$kind/web || exit
             done")?
        .ok()
        .map(drop)
}

/// The result of each test, and the lines that follow it.
fn results(node: &Node, script: &str) -> Result<BTreeMap<String, String>, Failure> {
    let output = node
        .command(&["sh", "-c", script])
        .timeout(PATIENCE * 4)
        .run()?
        .says("Summary")?;
    let text = output.stdout.replace("\n\t", " ");
    let results = text
        .lines()
        .filter_map(|line| line.split_once(' '))
        .filter(|(name, _)| name.contains("::"));
    Ok(results
        .map(|(name, result)| (name.to_owned(), result.trim().to_owned()))
        .collect())
}

fn compare(cluster: &mut Cluster, kind: &str) -> TestResult {
    let command = format!("NO_COLOR=1 /run/pjdfstest -c /run/pjdfstest.toml -p /srv/{kind}/web");
    let bare = results(cluster.node("munster")?, &command)?;
    start(cluster)?;
    let node = install_policy(cluster, CONFINED, ZONES)?;
    let mark = node.kernel_mark();
    let confined = results(node, &in_zone(WEB, &command))?;
    attempt(node, DB, &format!("denied: ls {kind}/web"))?;
    node.wait_kernel_line(mark, " sscid=20 ")?;
    unload(node)?;

    let is_forbidden = |line: &String| line.contains(" sscid=10 ") && line.contains(" class=file ");
    let unexpected: Vec<String> = node
        .kernel_lines_since(mark)
        .into_iter()
        .filter(is_forbidden)
        .collect();
    check!(unexpected.is_empty(), "{}", unexpected.join("\n"));
    let passed = |results: &BTreeMap<String, String>, name: &str| {
        results.get(name).is_some_and(|it| it == "ok")
    };
    let (same, differing): (Vec<&String>, Vec<&String>) = bare
        .keys()
        .partition(|name| passed(&bare, name) == passed(&confined, name));
    // A test may differ only at a mount, which needs `sys_admin`, or because a new link or device gets its mark a moment
    // after it was made, which changes its ctime.
    let is_explained = |name: &str, result: &String| {
        let is_marked = ["::block", "::char", "::symlink"]
            .iter()
            .any(|it| name.ends_with(it));
        result.contains("mount: ") || (is_marked && result.contains("Timestamps changed"))
    };
    let unexplained = differing.iter().filter(|name| {
        !confined
            .get(**name)
            .is_some_and(|it| is_explained(name, it))
    });
    let unexplained: Vec<String> = unexplained
        .map(|name| format!("{name}: {:?}", confined.get(*name)))
        .collect();
    check!(unexplained.is_empty(), "{}", unexplained.join("\n"));
    let passing = same.iter().filter(|name| passed(&confined, name)).count();
    println!(
        "{kind}: of {} tests, {passing} pass in both runs, and {} differ",
        bare.len(),
        differing.len()
    );
    check!(
        passing > 200 && !differing.is_empty(),
        "{passing} tests pass, {} differ",
        differing.len()
    );
    Ok(())
}

/// A snapshot would be a copy of another zone's files at a position of the caller's choice.
fn subvolumes(cluster: &mut Cluster) -> TestResult {
    start(cluster)?;
    let node = install_policy(cluster, CONFINED, ZONES)?;
    let ioctl = |command: &str, directory: &str, source: &str, name: &str| {
        python(&format!(
            r#"call(c.ioctl(os.open("{directory}", 0), {command}, os.open("{source}", 0).to_bytes(8, "little") + b"{name}".ljust(4088, bytes(1))))"#
        ))
    };
    let create = |directory: &str, name: &str| ioctl("0x5000940e", directory, "/", name);
    let snapshot = ioctl("0x50009401", "btrfs/web", "btrfs", "snapshot");
    attempt(
        node,
        DEFAULT,
        &format!(
            "ok: {} && echo secret >btrfs/db/table",
            create("btrfs", "db")
        ),
    )?;
    node.sh("mkdir /mnt/db && mount -o subvol=db $(findmnt -no SOURCE /srv/btrfs) /mnt/db")?
        .ok()?;
    attempt(
        node,
        WEB,
        &format!(
            "
        denied: cat /mnt/db/table
        denied: {snapshot}
        denied: {}
        ok: {} && echo x >btrfs/web/own/file",
            create("btrfs", "beside"),
            create("btrfs/web", "own")
        ),
    )?;
    attempt(node, DB, "ok: echo x >>/mnt/db/table")?;
    attempt(node, DEFAULT, &format!("ok: {snapshot}"))
}
