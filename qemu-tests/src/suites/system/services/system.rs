//! Tests that the system around the zones' services keeps working under `default="deny"`.

use super::denials::denied;
use super::{CLIENT, INTRUDER, POLICY, in_zone, machines, policy_with};
use crate::support::deployment::wait_connected;
use crate::support::machines::{DEFAULT, Processes, apply};
use crate::support::packages::show;
use crate::support::policies::{kept, until};
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output};
use dsi_harness::suite::TestResult;

use dsi_harness::{check, check_eq};

/// How many lines of a command's output contain a text.
fn count(node: &Node, command: &str, text: &str) -> Result<usize, Failure> {
    let output = node.sh(command)?.ok()?.stdout;
    Ok(output.lines().filter(|line| line.contains(text)).count())
}

/// An administrator logs in from outside and from another node, and munster mounts what colby shares.
pub fn logins_and_mounts(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    for client in [cluster.node("gateway")?, munster] {
        let key = "test -e ~/.ssh/id_ed25519 || ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519; cat ~/.ssh/id_ed25519.pub";
        colby.write("/root/.ssh/authorized_keys", client.sh(key)?.ok()?.stdout)?;
        let login = client.sh("ssh -o StrictHostKeyChecking=no colby uname -n")?;
        check_eq!(login.ok()?.stdout, "colby\n", "from {}", client.name);
    }
    for (kind, mount) in [
        ("nfs", "-t nfs4 colby:/"),
        ("cifs", "-t cifs -o guest //colby/share"),
    ] {
        let script = format!(
            "mount {mount} /mnt/{kind} && seq 50000 >/mnt/{kind}/{kind} && umount /mnt/{kind}"
        );
        munster.sh(&script)?.ok()?;
        let written = colby.sh(&format!("wc -l </srv/share/{kind} && rm /srv/share/{kind}"))?;
        check_eq!(written.ok()?.stdout, "50000\n", "lines written by {kind}");
    }
    let processes = Processes::of(colby)?;
    for unit in ["ssh.service", "nfs-mountd.service", "smbd.service"] {
        check_eq!(processes.zones(unit), [DEFAULT], "zones of {unit}");
    }
    Ok(())
}

/// Run before the module is loaded.
pub const OLDER_MOUNT: &str = "mount -t nfs4 -o sync colby:/ /mnt/nfs";

/// A zone uses files on that mount.
pub fn older_mount(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    in_zone(munster, CLIENT, "echo written >/mnt/nfs/older")?.ok()?;
    munster.run(&["umount", "/mnt/nfs"])?.ok()?;
    colby.sh("cat /srv/share/older")?.says("written").map(drop)
}

/// The NFS server's socket is checked as `default`.
pub fn kernel_listener(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let (mark, connect) = (colby.kernel_mark(), "nc -z -w 8 colby 2049");
    in_zone(munster, INTRUDER, connect)?.exits_with(1)?;
    denied(colby, mark, INTRUDER, DEFAULT)?;
    cluster.node("gateway")?.sh(connect)?.exits_with(1)?;
    denied(colby, mark, "outside", DEFAULT)?;
    munster.sh("nc -z colby 2049")?.ok().map(drop)
}

/// Root in a zone writes to the journal and looks up users, and cannot have systemd stop a service.
pub fn journal_but_no_control(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    let script = "logger -t zone by-syslog; echo by-stream | systemd-cat -t zone; getent passwd dynamic-user";
    in_zone(colby, INTRUDER, script)?
        .ok()?
        .says("Dynamic User")?;
    for message in ["by-syslog", "by-stream"] {
        colby.poll(&["journalctl", "--no-pager", "-t", "zone"], message)?;
    }
    for command in [
        "systemctl stop rsync",
        "busctl call org.freedesktop.systemd1 /org/freedesktop/systemd1 org.freedesktop.systemd1.Manager StopUnit ss rsync.service replace",
    ] {
        let mark = colby.kernel_mark();
        in_zone(colby, INTRUDER, command)?.exits_with(1)?;
        colby.wait_kernel_line(mark, " path=/run/")?;
    }
    check_eq!(show(colby, "rsync", "ActiveState")?, "active", "rsync");
    Ok(())
}

/// The manager's metrics can be scraped although no rule opens that port to `outside`.
pub fn metrics(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    let scrape = "curl -sS http://127.0.0.1:7432/metrics";
    colby.sh(scrape)?.ok()?.says("dsi_smd_")?;
    in_zone(colby, CLIENT, scrape)?.ok()?.says("dsi_smd_")?;
    in_zone(colby, INTRUDER, &format!("{scrape} -m 8"))?
        .says_not("dsi_smd_")
        .map(drop)
}

/// colby knows the server by name only, and all its look-ups go through unbound.
pub fn local_resolver(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    check_eq!(Processes::of(colby)?.zones("unbound"), [29], "unbound");
    colby.run(&["systemctl", "restart", "smd"])?.ok()?;
    wait_connected(munster, "colby")?;
    // It returns when colby has the new version.
    apply(munster, POLICY).map(drop)
}

/// colby renews the leases of the addresses by which it is a node.
pub fn dhcp(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    let journal = "journalctl --no-pager --boot --unit dhcp-client";
    let leases = || {
        let v4 = count(colby, journal, "leased 10.77.0.2")?;
        Ok::<_, Failure>([v4, count(colby, journal, "REPLY6 received")?])
    };
    let before = leases()?;
    colby.run(&["dhcpcd", "--renew", "eth0"])?.ok()?;
    until("both leases to be renewed", || {
        let now = leases()?;
        Ok(now[0] > before[0] && now[1] > before[1])
    })
}

/// chrony, in its zone, gets answers from the time server outside.
pub fn ntp(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    let samples = || count(colby, "cat /var/log/chrony/measurements.log", "10.77.0.3");
    let before = samples()?;
    until("another sample", || Ok(samples()? > before))
}

/// `apply` warns of a policy without the rules for DHCP and NTP, and did not of the one with them.
pub fn warnings(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let first = kept::<Output>(cluster)?.clone();
    first.says_not("warning")?;
    // chrony would be denied meanwhile.
    let colby = cluster.node("colby")?;
    colby.run(&["systemctl", "stop", "chrony"])?.ok()?;
    let applied = apply(
        munster,
        policy_with(munster, r#"/id="dhcp/d; /id="ntp"/d"#)?,
    );
    apply(munster, POLICY)?;
    colby.run(&["systemctl", "start", "chrony"])?.ok()?;
    let applied = applied?.says("[cuts-off-dhcp]")?;
    applied
        .says("[cuts-off-dhcpv6]")?
        .says("[cuts-off-ntp]")
        .map(drop)
}

/// Every login would be in sshd's zone.
pub fn login_service(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let file = policy_with(munster, "s/rsync.service/ssh.service/")?;
    let refused = munster.run(&["dsictl", "policy", "apply", file])?;
    check!(refused.code != Some(0), "{}", refused.describe());
    refused.says("ssh.service")?.says("--force").map(drop)
}
