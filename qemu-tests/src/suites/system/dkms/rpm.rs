//! The same machine with the RPM packages, from `dnf install dsi` through a boot into the boot policy to `dnf remove dsi`.
//!
//! It has Debian's dnf, rpm and dracut, and Debian's kernel in packages like those of Enterprise Linux (`scripts/guests/rpm-root`).

use dsi_harness::{Cluster, Suite, TestResult, check, check_eq, tests};

use super::{Kernels, confine, enforces, module_is, reboot, replaces, run, setup};
use crate::support::deployment::wait_connected;
use crate::support::machines::SETTLE;
use crate::support::packages::show;
use crate::support::policies::kept;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "rpm",
    proves: "dnf install dsi gives a node without a reboot, upgrades keep it enforcing, and dracut loads the boot policy",
    setup: |c| setup(c, "rpm"),
    tests: tests! {
        "dnf-install-builds-the-module-for-the-running-kernel-ok" => install,
        "node-confines-its-services-without-a-reboot-zone-denied-default-ok" => confine,
        "upgrade-under-traffic-zone-denied-default-ok" => upgrade,
        "next-kernel-boots-into-the-boot-policy-zone-denied-default-ok" => boot_policy,
        "boot-without-the-module-denied-with-it-ok" => stopped_boot,
        "dnf-remove-leaves-an-ordinary-machine-ok" => remove,
    },
    ..super::SUITE
};

const MODULE: &str = "/updates/dkms/dsm.ko";
const ACTIVE: &str = "dsi: the boot policy is active, enforcing";
const MOUNTED: &str = "mounted filesystem";

fn install(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    run(munster, "dnf install -y dsi")?.says_not("W: dsi")?;
    module_is(munster, MODULE)
}

/// A script that requests nginx's page until `/run/stop` exists, and prints the result of each request.
fn requests(options: &str) -> String {
    let curl = format!("curl -so /dev/null {options} http://munster/");
    format!("until test -e /run/stop; do {curl} && echo answered || echo failed; sleep 1; done")
}

fn upgrade(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let allowed = munster.spawn("allowed", &["sh", "-c", &requests("")])?;
    let denied = format!(
        "dsictl run --scid memcached --policy /root/policy.xml -- sh -c '{}'",
        requests("--max-time 10")
    );
    let denied = munster.spawn("denied", &["sh", "-c", &denied])?;
    allowed.wait_line("answered")?;
    denied.wait_line("failed")?;

    let manager = show(munster, "smd", "MainPID")?;
    replaces(munster, "dnf upgrade -y /srv/later/*.rpm", MODULE)?;
    check!(
        show(munster, "smd", "MainPID")? != manager,
        "smd was not restarted"
    );
    wait_connected(munster, "munster")?;

    munster.write("/run/stop", "")?;
    for (requests, never) in [(allowed, "failed"), (denied, "answered")] {
        check_eq!(requests.join()?, Some(0), "the requests' exit status");
        let output = requests.output()?;
        check!(!output.contains(never), "a request {never}: {output}");
    }
    Ok(())
}

fn boot_policy(cluster: &mut Cluster) -> TestResult {
    let (munster, Kernels { new, .. }) = (cluster.node("munster")?, kept(cluster)?);
    let script = format!(
        "dsictl boot policy /usr/share/doc/dsi/examples/boot.xml --out /etc/dsi/boot
         dnf upgrade -y --enablerepo=new
         lsinitrd /boot/initramfs-{new}.img /usr/sbin/smd | cmp - /usr/sbin/smd"
    );
    run(munster, &script)?;
    let mark = munster.kernel_mark();
    reboot(cluster)?;
    let lines = cluster.node("munster")?.kernel_lines_since(mark);
    let [active, mounted] =
        [ACTIVE, MOUNTED].map(|text| lines.iter().position(|l| l.contains(text)));
    check!(
        active.is_some() && active < mounted,
        "the boot policy was not active before the root was mounted"
    );
    Ok(())
}

fn stopped_boot(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    // GRUB adds the option to one boot only.
    let script = "cd /boot/grub
        sed -i '1i load_env; set option=$once; set once=; save_env once
                /^linux/s/$/ $option/' grub.cfg
        grub-editenv grubenv set once=module_blacklist=dsm
        sync";
    run(munster, script)?;
    cluster.power_off("munster");
    let mark = cluster.node("munster")?.kernel_mark();
    cluster.start("munster")?;
    let munster = cluster.node("munster")?;
    munster.wait_kernel_line(mark, "dsi: cannot load the module")?;
    munster.wait_kernel_line(mark, "rdsosreport.txt")?;
    let lines = munster.kernel_lines_since(mark);
    check!(
        !lines.iter().any(|line| line.contains(MOUNTED)),
        "the boot went on"
    );

    cluster.power_off("munster");
    cluster.power_on("munster")?;
    let munster = cluster.node("munster")?;
    run(munster, SETTLE)?;
    enforces(munster)
}

fn remove(cluster: &mut Cluster) -> TestResult {
    run(
        cluster.node("munster")?,
        "dnf remove -y --setopt=protected_packages= dsi",
    )?
    .says("W: dsi: To get an ordinary machine")?;
    cluster.reboot("munster")?;
    let munster = cluster.node("munster")?;
    run(munster, SETTLE)?;
    run(munster, "lsmod")?.says_not("dsm")?;
    munster
        .poll(&["curl", "-sS", "http://munster/"], "nginx")
        .map(drop)
}
