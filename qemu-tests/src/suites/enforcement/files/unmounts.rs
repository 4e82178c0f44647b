//! An unmount succeeds while the module looks up the policy's paths on another processor.

use super::{CONFINED, ZONES, install_policy, start};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::tests;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "unmounts",
    proves: "the module's look-ups of listed paths do not make an unmount fail",
    nodes: &[NodeSpec::new("munster").cpus(2)],
    needs: &[Need::Module],
    setup: start,
    tests: tests! {
        "volume-in-use-refused-during-a-look-up-ok" => during_lookups,
    },
};

/// The pauses span the time after a mount at which the module looks up the listed paths again.
const UNMOUNTER: &str = r#"
import ctypes, errno, os, time
libc = ctypes.CDLL(None, use_errno=True)
os.makedirs("/srv/volume")
busy = 0
for pause in list(range(80, 180)) * 3:
    assert libc.mount(b"none", b"/srv/volume", b"tmpfs", 0, None) == 0
    os.mkdir("/srv/volume/data")
    os.symlink("data", "/srv/volume/current")
    with open("/srv/volume/data/file", "w"):
        assert libc.umount(b"/srv/volume") != 0
    time.sleep(pause / 1000)
    while libc.umount(b"/srv/volume"):
        assert ctypes.get_errno() == errno.EBUSY
        busy += 1
        time.sleep(0.1)
print("busy", busy, "times")
"#;

fn during_lookups(cluster: &mut Cluster) -> TestResult {
    let paths = (0..100).map(|number| format!("/srv/volume/current/{number} "));
    let zones = ZONES.replace(
        r#"write="/srv/log "#,
        &format!(r#"write="{}/srv/log "#, String::from_iter(paths)),
    );
    let node = install_policy(cluster, CONFINED, &zones)?;
    let said = node.run(&["python3", "-IS", "-c", UNMOUNTER])?;
    said.ok()?.says("busy 0 times").map(drop)
}
