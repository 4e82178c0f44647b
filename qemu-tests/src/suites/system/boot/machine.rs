//! The machine colby: how the host builds its disks and its signed kernel image, and how tests power it on.

use std::fs;
use std::time::{Duration, Instant};

use dsi_harness::check;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::{Failure, Fault};
use dsi_harness::firmware::{ROOT, prepare};
use dsi_harness::images::program_dir;
use dsi_harness::node::Node;
use dsi_harness::suite::TestResult;
use dsi_harness::vm::Phase;

/// The suite's scripts, as seen from the root directory on the host.
const SCRIPTS: &str = "/src/qemu-tests/guest/secure-boot";

/// How long a boot, or `update-initramfs` in the guest, may take on a busy host.
pub const SLOW: Duration = Duration::from_secs(3600);

/// Runs a shell script in colby's root directory on the host. `$scripts` is the directory of the suite's scripts.
pub fn on_host(colby: &Node, script: &str) -> Result<String, Fault> {
    prepare(colby, &["run", &format!("scripts={SCRIPTS}\n{script}")])
}

/// Makes a Debian machine with the operator's key enrolled and the signed packages installed.
pub fn install(colby: &Node, release: &str) -> TestResult {
    let programs = program_dir()?;
    prepare(colby, &["create", release, &programs.to_string_lossy()])?;
    on_host(
        colby,
        "sh -e $scripts/system.sh; sh -e $scripts/firmware.sh; dpkg --install /root/*.deb",
    )?;
    Ok(())
}

/// Copies the files of a directory from a running node into colby's root directory.
pub fn copy_directory(from: &Node, source: &str, colby: &Node, target: &str) -> TestResult {
    let target = colby.dir().join(ROOT).join(target.trim_start_matches('/'));
    fs::create_dir_all(&target).map_err(Fault::host("create", &target))?;
    for name in from.run(&["ls", source])?.ok()?.stdout.lines() {
        let (content, path) = (from.read(&format!("{source}/{name}"))?, target.join(name));
        fs::write(&path, content).map_err(Fault::host("write", &path))?;
    }
    Ok(())
}

/// Signs the kernel with the root directory's initramfs, for the next boot.
pub fn sign_image(colby: &Node) -> TestResult {
    on_host(colby, "sh -e $scripts/image.sh /boot/initrd.img-*")?;
    Ok(())
}

/// The same with one file of the initramfs changed by a shell command, which gets the file as `$1`.
pub fn sign_changed_image(colby: &Node, path: &str, change: &str) -> TestResult {
    on_host(
        colby,
        &format!("sh -e $scripts/changed.sh {path} '{change}'"),
    )?;
    Ok(())
}

/// Cuts colby's power, once its disk has all that was written.
pub fn power_off(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    if colby.phase() == Phase::Ready {
        colby.run(&["sync"])?.ok()?;
    }
    cluster.power_off("colby");
    Ok(())
}

/// One boot of colby: where it begins in the console's log and in the switch's capture.
#[derive(Clone, Copy)]
pub struct Boot {
    pub console: u64,
    pub wire: u64,
}

impl Boot {
    fn mark(cluster: &Cluster) -> Result<Self, Failure> {
        Ok(Self {
            console: cluster.node("colby")?.kernel_mark(),
            wire: cluster.switch.mark(),
        })
    }

    /// Powers colby on, and waits until systemd has started everything.
    pub fn complete(cluster: &mut Cluster) -> Result<Self, Failure> {
        let boot = Self::mark(cluster)?;
        cluster.power_on("colby")?;
        let settled = ["systemctl", "is-system-running", "--wait"];
        let settled = cluster.node("colby")?.command(&settled).timeout(SLOW);
        // It exits with 1 if a unit has failed, as some must in these tests.
        settled.run()?;
        Ok(boot)
    }

    /// Powers colby on without waiting.
    pub fn begin(cluster: &mut Cluster) -> Result<Self, Failure> {
        let boot = Self::mark(cluster)?;
        cluster.start("colby")?;
        Ok(boot)
    }

    /// Waits until the console shows this text, while the boot is in progress.
    pub fn reaches(&self, colby: &Node, text: &str) -> TestResult {
        let deadline = Instant::now() + SLOW;
        while !self.shows(colby, text)? {
            check!(Instant::now() < deadline, "the boot never showed '{text}'");
            std::thread::sleep(Duration::from_millis(500));
        }
        Ok(())
    }

    /// Whether the console has shown this text. It need not be in a whole line: shim draws its messages.
    pub fn shows(&self, colby: &Node, text: &str) -> Result<bool, Fault> {
        let path = colby.dir().join("console.log");
        let console = fs::read(&path).map_err(Fault::host("read", &path))?;
        let this_boot = console.get(self.console as usize..).unwrap_or_default();
        Ok(String::from_utf8_lossy(this_boot).contains(text))
    }
}
