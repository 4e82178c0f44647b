//! The saved state of one booted guest. A run boots it once, and restores each ordinary node from it.
//!
//! The guest has no name, and its network is down. A restored node gets its identity, the time of day and a random
//! state of its own before a test sees it.

use std::path::{Path, PathBuf};
use std::time::Instant;

use serde_json::json;

use crate::cluster::{BOOT_PATIENCE, Cluster, NodeSpec};
use crate::fault::Fault;
use crate::images::Images;
use crate::monitor::Monitor;
use crate::node::Node;
use crate::vm::{VmSpec, mac};

const TEMPLATE: NodeSpec = NodeSpec::new("template")
    .kernel_args(&["dsi.node="])
    .qemu_args(&["-qmp", "unix:template/monitor,server=on,wait=off"]);

/// Reads what most nodes use into the page cache, so that they do not each read it from an emulated disk.
const WARM_UP: &str = "cat /opt/dsi/dsm.ko /opt/dsi/bin/dsi-traffic /opt/dsi/bin/dsi-sock-probe >/dev/null 2>&1
for program in bash ip perl python3 setfattr insmod; do $program --version; done >/dev/null 2>&1; true";

/// The emulated RTC follows the host's clock. Request 0x5207 is RNDRESEEDCRNG.
const RESUME: &str = r#"cd /
$b hwclock --hctosys --utc
perl -e 'open(F, ">", "/dev/urandom") && syswrite(F, <STDIN>) && ioctl(F, 0x5207, 0) or die "cannot reseed: $!"'
$b ip link set eth0 address "$mac"
. opt/dsi/libexec/configure"#;

/// A file with a guest's state. It is valid only with the images and the payload that the guest booted from.
#[derive(Debug)]
pub struct Snapshot {
    state: PathBuf,
}

impl Snapshot {
    /// Boots a guest in `dir`, and saves it there.
    pub fn take(images: &Images, payload: &Path, dir: &Path) -> Result<Self, Fault> {
        let cluster = Cluster::boot(&[TEMPLATE], images, payload, dir)?;
        let node = cluster.node(TEMPLATE.name)?;
        node.sh(WARM_UP)?;
        // No suite sees this guest's console.
        if let Some(complaint) = node.new_complaints().first() {
            return Err(fault(node, format!("the kernel logged: {complaint}")));
        }
        let mut monitor = Monitor::connect(node, Instant::now() + BOOT_PATIENCE)?;
        monitor.execute("stop", json!({}))?;
        monitor.execute(
            "migrate-set-parameters",
            json!({"max-bandwidth": 1u64 << 34}),
        )?;
        // QEMU does not wait for the command, so the name appears only when the file is complete.
        monitor.execute(
            "migrate",
            json!({"uri": "exec:cat >state.new && mv state.new state"}),
        )?;
        monitor.wait_for("query-migrate", "completed")?;
        let state = dir.join("state");
        monitor.wait_for_file(&state)?;
        Ok(Self { state })
    }

    /// Whether a node is the same machine as the snapshot's.
    pub fn fits(spec: &NodeSpec) -> bool {
        *spec == NodeSpec::new(spec.name)
    }

    /// The guest that loads this snapshot instead of booting.
    pub fn loaded_by(&self, spec: &VmSpec) -> VmSpec {
        let state = self.state.to_string_lossy().replace('\'', r"'\''");
        let mut spec = spec.clone();
        spec.qemu_args.extend([
            "-qmp".into(),
            format!("unix:{}/monitor,server=on,wait=off", spec.name),
            "-incoming".into(),
            format!("exec:cat '{state}'"),
        ]);
        spec
    }

    /// Waits until such a guest has loaded its state, starts it, and makes it the node that `spec` describes.
    pub fn resume(node: &mut Node, spec: &VmSpec, deadline: Instant) -> Result<(), Fault> {
        let mut monitor = Monitor::connect(node, deadline)?;
        monitor.wait_for("query-status", "paused")?;
        monitor.execute("cont", json!({}))?;
        let random = Path::new("/proc/sys/kernel/random/uuid");
        let seed = std::fs::read(random).map_err(Fault::host("read", random))?;
        let output = node
            .command(&["busybox", "sh", "-ec", RESUME])
            .env("b", "/usr/bin/busybox")
            .env("node", &spec.name)
            .env("mac", &mac(spec.index))
            .env("addr", &format!("{}/24", spec.ip))
            .env("hosts", &spec.host_list())
            .stdin(seed)
            .run()?;
        output.ok().map_err(|failure| fault(node, failure))?;
        node.set_restored();
        Ok(())
    }
}

fn fault(node: &Node, detail: impl ToString) -> Fault {
    Fault::Prepare {
        what: format!("the snapshot on {}", node.name),
        detail: detail.to_string(),
    }
}
