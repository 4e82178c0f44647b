//! Boots two machines from one image that was built in a chroot: colby from a disk with cloud-init, and cork over the network
//! with an NFS root. munster is their server for DSI, DHCP and NFS, and no node.

use dsi_harness::fault::Failure;
use dsi_harness::images::{made_by, program_dir};
use dsi_harness::{Cluster, NodeSpec, Suite, TestResult, check_eq, suite::Need, tests};

use crate::support::machines::{MUNSTER, SETTLE, in_parallel, provisioning};
use crate::support::packages::show;
use crate::support::policies::until;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "images",
    proves: "one image boots into an enforcing policy, through cloud-init and without a disk",
    nodes: &[MUNSTER, from_image("colby"), from_image("cork")],
    needs: &[Need::Packages, Need::Machine],
    setup,
    tests: tests! {
        "cloud-init-enrols-a-machine-zone-ok-default-denied" => cloud,
        "stopped-cloud-machine-joins-again" => stop_and_start,
        "diskless-machine-enrols-zone-ok-default-denied" => |c| diskless(c, 102),
        "diskless-machine-renews-its-lease" => lease,
        "diskless-machine-replaces-itself-after-a-power-cut" => |c| diskless(c, 103),
        "diskless-machine-leaves-when-it-powers-off" => power_off,
    },
};

const fn from_image(name: &'static str) -> NodeSpec {
    let spec = NodeSpec::new(name).grub().memory_mib(1024);
    spec.qemu_args(&["-cpu", "qemu64,+rdrand"])
}

const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" files="confined">
  <nodes><group name="web">100-199</group></nodes>
  <zone name="shop" ScID="10" nodes="web"><workload unit="shop.service"/></zone>
  <zone name="db" ScID="20" nodes="web"><workload unit="db.service"/></zone>
  <allow from="shop" to="db" tcp="8000"/>
  <allow from="default" to="default outside"/>
  <allow from="outside" to="default"/>
</DSP>"#;

fn setup(cluster: &mut Cluster) -> TestResult {
    cluster.power_off("munster");
    let (dir, programs) = (cluster.dir().to_string_lossy(), program_dir()?);
    made_by(
        "guests/pool-image",
        &[&dir, &cluster.images.release, &programs.to_string_lossy()],
    )?;
    cluster.power_on("munster")?;
    let munster = cluster.node("munster")?;
    munster.mount_disk("/mnt")?;
    munster.write("/root/policy.xml", POLICY)?;
    let script = format!(
        "{}
         dsictl cluster init shop --server 10.77.0.1; systemctl start ssd
         dsictl policy apply /root/policy.xml
         dsictl pool create web --snids 100-199 --leave-at-shutdown
         dsictl pool token web --from 10.77.0.0/24 --out /root/web.token
         sh -e /mnt/serve.sh",
        provisioning("")
    );
    in_parallel(&[(munster, &script)])
}

fn expect_nodes(cluster: &Cluster, snids: &[u64]) -> TestResult {
    let listed = cluster
        .node("munster")?
        .sh("dsictl --json node list")?
        .ok()?;
    let list: serde_json::Value = serde_json::from_str(&listed.stdout).unwrap_or_default();
    let nodes = list["nodes"].as_array().into_iter().flatten();
    check_eq!(
        Vec::from_iter(nodes.filter_map(|it| it["snid"].as_u64())),
        snids,
        "{list}"
    );
    Ok(())
}

/// Powers a machine on. Its service must start confined and reach colby's, which nothing else may.
fn boots_confined(cluster: &mut Cluster, name: &str) -> TestResult {
    cluster.power_on(name)?;
    let node = cluster.node(name)?;
    in_parallel(&[(node, SETTLE)])?;
    let log = node.sh("journalctl -b -u dsi-join -u smd -u shop; journalctl -b -p warning")?;
    check_eq!(
        show(node, "shop", "ActiveState")?,
        "active",
        "{}",
        log.stdout
    );
    node.sh("curl -fsS --max-time 5 http://10.77.0.2:8000/")?
        .says_not("hello")?;
    node.sh("test ! -e /etc/dsi/join.token")?.ok()?;
    hides_secrets(cluster, name)
}

/// Root in a zone reads none of the files that hold the token or the node's key, and no log has the token.
fn hides_secrets(cluster: &Cluster, name: &str) -> TestResult {
    let node = cluster.node(name)?;
    node.write_mode(
        "/run/dsi/token",
        cluster.node("munster")?.read("/root/web.token")?,
        0o600,
    )?;
    let places = "/var/lib/cloud /run/cloud-init /var/log /media/root-ro/etc /media/root-rw";
    let script = format!(
        "if journalctl -b | grep -qFf /run/dsi/token; then echo LEAK: journal; fi
         for file in $(grep -rlsFf /run/dsi/token {places}) $(find /media/root-rw -name '*.key' -path '*/dsi/*'); do
           echo \"found $file\"
           if dsictl run --scid 10 -- cat $file >/dev/null; then echo \"LEAK: $file\"; fi
         done
         dsictl run --scid 10 -- cat /srv/index.html"
    );
    let ran = node.sh(&script)?.ok()?;
    ran.says("found /")?
        .says("hello")?
        .says_not("LEAK")
        .map(drop)
}

fn cloud(cluster: &mut Cluster) -> TestResult {
    boots_confined(cluster, "colby")?;
    cluster
        .node("colby")?
        .sh("cloud-init status")?
        .says("status: done")?;
    cluster
        .node("munster")?
        .sh("dsictl node list")?
        .says("cloud-")?;
    expect_nodes(cluster, &[100])
}

fn diskless(cluster: &mut Cluster, snid: u64) -> TestResult {
    cluster.power_off("cork");
    boots_confined(cluster, "cork")?;
    root_is_readable(cluster)?;
    expect_nodes(cluster, &[101, snid])
}

fn root_is_readable(cluster: &Cluster) -> TestResult {
    let read = "echo 3 >/proc/sys/vm/drop_caches && cat /boot/vmlinuz >/dev/null && findmnt -t nfs";
    cluster
        .node("cork")?
        .sh(read)?
        .ok()?
        .says("10.77.0.1:/mnt/root")
        .map(drop)
}

fn shut_down(cluster: &mut Cluster, name: &str) -> TestResult {
    let node = cluster.node(name)?;
    let mark = node.kernel_mark();
    node.sh("systemctl start --no-block poweroff.target")?
        .ok()?;
    node.wait_kernel_line(mark, "reboot: ")?;
    cluster.power_off(name);
    Ok(())
}

fn stop_and_start(cluster: &mut Cluster) -> TestResult {
    shut_down(cluster, "colby")?;
    expect_nodes(cluster, &[])?;
    boots_confined(cluster, "colby")?;
    expect_nodes(cluster, &[101])
}

fn lease(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let read = || Ok::<_, Failure>(munster.sh("grep ' 10.77.0.3 ' /run/leases")?.ok()?.stdout);
    let first = read()?;
    until("that the lease is renewed", || Ok(read()? != first))?;
    root_is_readable(cluster)
}

fn power_off(cluster: &mut Cluster) -> TestResult {
    shut_down(cluster, "cork")?;
    expect_nodes(cluster, &[101])
}
