//! Tests a machine that boots from an image and joins a pool, under a real systemd.
//!
//! munster is the server and an ordinary node. colby is the image, and runs a service that may reach munster only from its
//! zone and only on a node of the pool.

use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::Node;
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, check_eq, tests};
use serde_json::Value;

use crate::support::deployment::{PORT, wait_connected};
use crate::support::machines::{COLBY, MUNSTER, SETTLE, apply, in_parallel, provisioning};
use crate::support::packages::{join, show};
use crate::support::policies::until;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "fleet",
    proves: "a machine joins its pool at boot, before its services start, and leaves it at shutdown",
    nodes: &[MUNSTER, COLBY],
    needs: &[Need::Packages, Need::Machine, Need::Programs],
    setup,
    tests: tests! {
        "services-wait-without-module-token-or-policy-logins-ok-and-start-confined" => first_boot,
        "reboot-keeps-the-node" => reboot,
        "power-off-leaves-and-a-credential-joins-again" => power_off,
        "new-machine-takes-the-address-of-a-dead-one" => same_address,
        "copy-is-refused-without-a-token-and-joins-with-one" => copy,
        "join-that-systemd-skips-is-reported-and-runs-late" => ordering_cycle,
        "stopped-machine-waits-without-a-token-and-joins-again-with-one" => stopped,
        "joins-and-leaves-under-ifupdown" => |c| with_network(c, IFUPDOWN, 107),
        "joins-and-leaves-under-dhcpcd-behind-a-vpn" => |c| with_network(c, DHCPCD, 108),
        "joins-and-leaves-under-network-manager-and-firewalld" => |c| with_network(c, NETWORK_MANAGER, 109),
        "image-that-opts-out-starts-unconfined-and-says-so" => opt_out,
    },
};

const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <nodes><group name="web">100-199</group></nodes>
  <zone name="shop" ScID="10"><workload unit="shop.service" nodes="web"/></zone>
  <zone name="db" ScID="20"><workload unit="db.service"/><files read="/srv"/></zone>
  <allow from="shop" to="db" tcp="8000"/>
  <allow from="default" to="default outside"/>
  <allow from="outside" to="default"/>
</DSP>"#;

/// It does not name DSI as a dependency, and fails if it starts without a policy.
const SHOP: &str = "[Service]\nType=oneshot\nRemainAfterExit=yes\n\
    ExecStart=test -e /run/dsi/policy-in-force\nExecStart=curl -fsS --retry 5 --max-time 30 -o /dev/null http://10.77.0.1:8000/\n\
    [Install]\nWantedBy=multi-user.target\n";
/// An ordinary service that the network waits for.
const LATE: &str = "[Unit]\nWants=network-pre.target\nBefore=network-pre.target\n[Service]\nExecStart=true\n\
    [Install]\nWantedBy=multi-user.target\n";
/// Undoes the harness's setup of the network, and announces the interface to udev.
const UNPLUG: &str = "[Unit]\nDefaultDependencies=no\nAfter=systemd-udevd.service\nWants=network-pre.target\n\
    Before=network-pre.target\n[Service]\nType=oneshot\nRemainAfterExit=yes\n\
    ExecStart=ip address flush dev eth0\nExecStart=ip link set eth0 down\n\
    ExecStart=udevadm trigger --action=add --subsystem-match=net\n[Install]\nWantedBy=sysinit.target\n";
const IFUPDOWN: &str = "systemctl enable unplug networking
    printf 'allow-hotplug eth0\\niface eth0 inet static\\n address 10.77.0.2/24\\n' >/etc/network/interfaces";
/// Like a VPN, the service `vpn` provides the only route to the server.
const DHCPCD: &str = "systemctl disable networking; : >/etc/network/interfaces
    printf 'noipv6\\nnoarp\\nallowinterfaces eth0\\ninterface eth0\\nstatic ip_address=10.77.0.2/32\\n' >/etc/dhcpcd.conf
    printf '[Unit]\\nWants=network.target\\nBefore=network.target\\n[Service]\\nExecStart=dhcpcd -q -B\\n[Install]\\nWantedBy=multi-user.target\\n' \\
      >/etc/systemd/system/dhcpcd.service
    printf '[Unit]\\nAfter=dhcpcd.service\\n[Service]\\nRestart=on-failure\\nRestartSec=3\\nExecStart=ip route add 10.77.0.0/24 dev eth0 src 10.77.0.2\\n' \\
      >/etc/systemd/system/vpn.service
    systemctl enable dhcpcd; systemctl add-wants dsi-join.service vpn.service";
const NETWORK_MANAGER: &str = "systemctl disable dhcpcd; rm -r /etc/systemd/system/dsi-join.service.wants
    systemctl enable NetworkManager firewalld; umask 077
    nmcli --offline connection add type ethernet ifname eth0 ip4 10.77.0.2/24 ipv6.method disabled \\
      >/etc/NetworkManager/system-connections/lan.nmconnection";
const TOKEN: &str = "/etc/dsi/join.token";
const CREDENTIAL: &str = "/etc/credstore/dsi.token";

fn setup(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    colby.write("/etc/systemd/system/shop.service", SHOP)?;
    colby.write("/etc/systemd/system/late.service", LATE)?;
    colby.write("/etc/systemd/system/unplug.service", UNPLUG)?;
    munster.write("/root/policy.xml", POLICY)?;
    munster
        .sh("mkdir -p /root/.ssh; ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519")?
        .ok()?;
    colby.run(&["mkdir", "-p", "/root/.ssh"])?.ok()?;
    colby.write(
        "/root/.ssh/authorized_keys",
        munster.read("/root/.ssh/id_ed25519.pub")?,
    )?;
    let install = provisioning("");
    let server = format!(
        "{install}\ndsictl cluster init shop --server {}:{PORT}; systemctl start ssd",
        munster.ip
    );
    let image = format!(
        "{install}\nssh-keygen -A; systemctl enable shop ssh; mkdir -p /etc/dsi /etc/credstore
         systemctl disable firewalld; systemctl enable late systemd-networkd
         smd reset 2>&1 | grep late.service; test \"$(systemctl is-enabled dsi-join)\" = disabled
         systemctl disable late systemd-networkd systemd-networkd.socket; smd reset"
    );
    in_parallel(&[(munster, &server), (colby, &image)])?;
    join(munster, munster)?;
    munster.run(&["systemctl", "restart", "smd"])?.ok()?;
    wait_connected(munster, "munster")?;
    let serve = "systemd-run --unit db python3 -m http.server --directory /srv 8000
        dsictl pool create web --snids 100-199 --leave-at-shutdown";
    in_parallel(&[(munster, serve)])
}

fn json(munster: &Node, line: &str) -> Result<Value, Failure> {
    let ran = munster.sh(&format!("dsictl --json {line}"))?.ok()?;
    serde_json::from_str(&ran.stdout).map_err(|_| Failure::new(ran.describe()))
}

/// Puts a new token on colby, and returns its id.
fn give_token(cluster: &Cluster, file: &str) -> Result<String, Failure> {
    let made = json(
        cluster.node("munster")?,
        "pool token web --from 10.77.0.0/24",
    )?;
    let text = |key: &str| made[key].as_str().unwrap_or_default().to_owned();
    cluster
        .node("colby")?
        .write_mode(file, text("token"), 0o600)?;
    Ok(text("id"))
}

fn snids(cluster: &Cluster) -> Result<Vec<u64>, Failure> {
    let listed = json(cluster.node("munster")?, "node list")?;
    let nodes = listed["nodes"].as_array().into_iter().flatten();
    Ok(nodes.filter_map(|it| it["snid"].as_u64()).collect())
}

/// colby has finished its boot as the pool's only member, with this SnID, and its service has reached munster's.
fn serves_as(cluster: &Cluster, snid: u64) -> TestResult {
    let colby = cluster.node("colby")?;
    in_parallel(&[(colby, SETTLE)])?;
    for unit in ["dsi-join", "shop"] {
        let log = colby.run(&[
            "journalctl",
            "-b",
            "-u",
            "dsi-join",
            "-u",
            "smd",
            "-u",
            "shop",
        ])?;
        check_eq!(
            show(colby, unit, "ActiveState")?,
            "active",
            "{unit}: {}",
            log.stdout
        );
    }
    check_eq!(snids(cluster)?, [1, snid], "the nodes");
    let unconfined = colby.sh("curl -fsS --max-time 5 http://10.77.0.1:8000/")?;
    check!(unconfined.stdout.is_empty(), "{}", unconfined.describe());
    Ok(())
}

/// colby's console names this cause, its service has not started, and an administrator can log in.
fn waits_with_a_login(cluster: &Cluster, cause: &str) -> TestResult {
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    colby.poll(&["dmesg"], cause)?;
    colby.poll(&["dmesg"], "log in and see")?;
    let ssh = "ssh -o BatchMode=yes -o StrictHostKeyChecking=no 10.77.0.2 systemctl is-active shop dsi-join";
    munster
        .poll(
            &["sh", "-c", &format!("{ssh}; true")],
            "inactive\nactivating",
        )
        .map(drop)
}

fn first_boot(cluster: &mut Cluster) -> TestResult {
    let hide = "mv /lib/modules/$(uname -r)/updates /root";
    cluster.node("colby")?.sh(hide)?.ok()?;
    cluster.reboot("colby")?;
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    waits_with_a_login(cluster, "the module is not loaded")?;
    let restore = "mv /root/updates /lib/modules/$(uname -r) && modprobe dsm";
    colby.sh(restore)?.ok()?;
    waits_with_a_login(cluster, "there is no token")?;
    let id = give_token(cluster, "/root/revoked.token")?;
    json(munster, &format!("pool revoke {id}"))?;
    colby.run(&["mv", "/root/revoked.token", TOKEN])?.ok()?;
    waits_with_a_login(cluster, "was revoked")?;
    munster.poll(&["dsictl", "alarms"], "join-refused")?;
    check_eq!(snids(cluster)?, [1], "the nodes");
    give_token(cluster, TOKEN)?;
    waits_with_a_login(cluster, "the cluster has no policy yet")?;
    apply(munster, "/root/policy.xml")?;
    serves_as(cluster, 100)?;
    colby.run(&["test", "!", "-e", TOKEN])?.ok().map(drop)
}

fn stopped(cluster: &mut Cluster) -> TestResult {
    // The departure does not depend on the join's unit.
    cluster.node("colby")?.sh("systemctl stop dsi-join")?.ok()?;
    power_cycle(cluster)?;
    waits_with_a_login(cluster, "joining as a new node")?;
    give_token(cluster, TOKEN)?;
    serves_as(cluster, 105)?;
    // The pool drops it while it is off.
    cluster.node("colby")?.sh("sync")?.ok()?;
    cluster.power_off("colby");
    until("the pool to drop colby", || {
        json(cluster.node("munster")?, "pool prune web")?;
        Ok(snids(cluster)? == [1])
    })?;
    cluster.power_on("colby")?;
    waits_with_a_login(cluster, "was removed from the cluster")?;
    give_token(cluster, TOKEN)?;
    serves_as(cluster, 106)?;
    let colby = cluster.node("colby")?;
    colby.run(&["smd", "depart"])?.ok()?;
    check_eq!(snids(cluster)?, [1], "the nodes");
    Ok(())
}

/// The last test has left colby booting as a former member without a token.
fn opt_out(cluster: &mut Cluster) -> TestResult {
    waits_with_a_login(cluster, "this machine has left its pool")?;
    let colby = cluster.node("colby")?;
    let log = colby.run(&["journalctl", "-b", "-u", "ssh"])?.ok()?;
    log.says("session opened")?
        .says_not("Failed to create session")?;
    colby.write("/etc/dsi/allow-boot-without-join", "")?;
    colby.poll(&["dmesg"], "services start OUTSIDE THE CLUSTER")?;
    in_parallel(&[(colby, "smd reset --force")])?;
    cluster.reboot("colby")?;
    let colby = cluster.node("colby")?;
    colby.poll(&["dmesg"], "services start UNCONFINED")?;
    colby
        .poll(
            &["systemctl", "show", "-p", "ActiveState", "shop"],
            "failed",
        )
        .map(drop)
}

fn reboot(cluster: &mut Cluster) -> TestResult {
    give_token(cluster, CREDENTIAL)?;
    cluster.reboot("colby")?;
    serves_as(cluster, 100)
}

/// Shuts colby down, checks that it has left, and boots it again.
fn power_cycle(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    let mark = colby.kernel_mark();
    colby
        .run(&["systemctl", "start", "--no-block", "poweroff.target"])?
        .ok()?;
    colby.wait_kernel_line(mark, "reboot: ")?;
    cluster.power_off("colby");
    check_eq!(snids(cluster)?, [1], "the nodes");
    Ok(cluster.power_on("colby")?)
}

fn power_off(cluster: &mut Cluster) -> TestResult {
    power_cycle(cluster)?;
    serves_as(cluster, 101)
}

fn same_address(cluster: &mut Cluster) -> TestResult {
    // The server sees no end of the manager's connection.
    let die = "systemctl kill --signal STOP smd; rm -r /var/lib/dsi/node; sync";
    cluster.node("colby")?.sh(die)?.ok()?;
    cluster.power_off("colby");
    cluster.power_on("colby")?;
    serves_as(cluster, 102)
}

fn copy(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    munster
        .sh("tar -C /var/lib/dsi -cf /root/node.tar node")?
        .ok()?;
    colby.write("/root/node.tar", munster.read("/root/node.tar")?)?;
    let copy = format!(
        "smd depart; smd reset --force; tar -C /var/lib/dsi -xf /root/node.tar; rm {CREDENTIAL}; systemctl start smd"
    );
    in_parallel(&[(colby, &copy)])?;
    colby.poll(&["journalctl", "-u", "smd"], "is a copy of it")?;
    munster.poll(&["dsictl", "alarms"], "duplicate-identity")?;
    give_token(cluster, TOKEN)?;
    cluster.reboot("colby")?;
    serves_as(cluster, 103)?;
    let log = cluster.node("munster")?.run(&["journalctl", "-u", "smd"])?;
    log.says("connected to a server")?
        .says_not("session was closed")
        .map(drop)
}

/// The cycle appears after `smd reset` has looked for one.
fn ordering_cycle(cluster: &mut Cluster) -> TestResult {
    const REPORT: &str = "systemd skipped the join";
    let drop_ins = "/etc/systemd/system/dsi-join.service.d";
    let colby = cluster.node("colby")?;
    colby.run(&["dmesg"])?.ok()?.says_not(REPORT)?;
    let script = format!(
        "smd reset --force; mkdir {drop_ins}; printf '[Unit]\\nAfter=sysinit.target\\n' >{drop_ins}/cycle.conf"
    );
    in_parallel(&[(colby, &script)])?;
    give_token(cluster, TOKEN)?;
    cluster.reboot("colby")?;
    let colby = cluster.node("colby")?;
    colby.poll(&["dmesg"], REPORT)?;
    colby.poll(
        &["systemctl", "show", "-p", "SubState", "dsi-join"],
        "exited",
    )?;
    let script = format!("rm -r {drop_ins}; systemctl restart shop");
    in_parallel(&[(colby, &script)])?;
    serves_as(cluster, 104)
}

/// Switches colby to another way of configuring its network. It has no token when this ends.
fn with_network(cluster: &mut Cluster, script: &str, snid: u64) -> TestResult {
    // The current boot does not see a new credential. It may still wait for a token.
    give_token(cluster, CREDENTIAL)?;
    let script = format!("{script}\nsmd reset --force");
    in_parallel(&[(cluster.node("colby")?, &script)])?;
    cluster.reboot("colby")?;
    serves_as(cluster, snid)?;
    let log = cluster.node("colby")?.sh("journalctl -b -u dbus")?;
    log.ok()?.says_not("Failed to activate")?;
    cluster.node("colby")?.remove(CREDENTIAL)?;
    power_cycle(cluster)
}
