//! Tests trusted boot (docs/integrations/trusted-boot.md) on a machine with UEFI Secure Boot and a TPM.
//!
//! colby is a Debian 13 machine. OVMF starts Debian's shim, which starts a unified kernel image that is signed with the
//! operator's machine owner key. initramfs-tools made its initramfs. munster runs the server and the clients.
//!
//! From its initramfs on, colby sends datagrams to four ports outside the cluster (`guest/secure-boot/sender`). The boot
//! policy allows two of them. Only the cluster's first policy allows the other two, so the capture also shows whether that
//! policy ever returns.

mod machine;

use std::io::Write;
use std::net::Ipv4Addr;

use serde_json::Value;

use self::machine::{Boot, SLOW, on_host, power_off};
use crate::support::deployment::{Control, Families, insmod, wait_connected};
use crate::support::packages::{join, show};
use crate::support::policies::{Denial, kept, until};
use crate::support::traffic::ALLOWED_MS;
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::{Failure, Fault};
use dsi_harness::firmware::{keyboard, prepare};
use dsi_harness::node::Node;
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, check_eq, tests};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "boot",
    proves: "with Secure Boot, a node enforces a signed policy from its initramfs on, and fails closed if a part was changed",
    nodes: &[
        NodeSpec::new("munster").memory_mib(768),
        NodeSpec::new("colby")
            .secure_boot()
            .memory_mib(1024)
            // A plain processor is quicker to emulate.
            .qemu_args(&["-cpu", "qemu64,+rdrand"]),
    ],
    needs: &[Need::Module, Need::Servers],
    setup,
    tests: tests! {
        "signed-module-loads-under-lockdown-ok" => locked_down,
        "early-packets-that-the-boot-policy-allows-ok" => early_allowed,
        "early-packets-that-the-boot-policy-forbids-denied" => early_forbidden,
        "node-joins-and-the-clusters-policy-replaces-the-boot-policy-ok" => joins,
        "request-of-an-allowed-zone-ok" => |c| allowed_request(c),
        "request-of-another-zone-denied" => |c| forbidden_request(c),
        "new-policy-is-recorded-in-the-tpm-ok" => second_policy,
        "changed-smd-denied" => changed_smd,
        "reinstalling-the-package-recovers-ok" => reinstalled,
        "older-policy-on-the-disk-denied" => older_policy,
        "reaching-a-server-recovers-ok" => server_returns,
        "changed-boot-policy-denied-and-current-stored-policy-ok" => changed_boot_policy,
        "unsigned-module-denied" => unsigned_module,
        "image-changed-without-the-key-denied" => changed_image,
    },
};

const BOOT_POLICY: &str = include_str!("../../../guest/secure-boot/boot.xml");
const CLUSTER_POLICY: &str = include_str!("../../../guest/secure-boot/cluster.xml");
const STORED_POLICY: &str = "/var/lib/dsi/node/policy.bin";

/// Where the early sender sends to.
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 99);
/// Its ports that every policy allows: for `default`, and for the zone `early`.
const ALLOWED: [u16; 2] = [7001, 7003];
/// Its ports that only [`opened`] policies allow, in the same order.
const FORBIDDEN: [u16; 2] = [7002, 7004];
/// The UDP length of the datagrams that it sends before it lets the initramfs continue.
const FIRST_LENGTH: usize = 108;

/// The policy with the forbidden ports allowed.
fn opened(policy: &str) -> String {
    policy
        .replace("7001", "7001 7002")
        .replace("7003", "7003 7004")
}

struct Kept {
    control: Control,
    /// The latest boot.
    boot: Boot,
}

fn latest_boot(cluster: &Cluster) -> Result<Boot, Failure> {
    Ok(kept::<Kept>(cluster)?.boot)
}

/// Boots colby to its end, with or without a link to the server.
fn boot(cluster: &mut Cluster, with_server: bool) -> Result<Boot, Failure> {
    cluster.switch.set_link("munster", with_server);
    let boot = Boot::complete(cluster)?;
    if let Some(kept) = cluster
        .kept
        .as_mut()
        .and_then(|it| it.downcast_mut::<Kept>())
    {
        kept.boot = boot;
    }
    Ok(boot)
}

fn nodes(cluster: &Cluster) -> Result<(&Node, &Node), Fault> {
    Ok((cluster.node("munster")?, cluster.node("colby")?))
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = nodes(cluster)?;
    machine::install(colby, &cluster.images.release)?;
    insmod(munster, &[])?;
    let control = Control::start_direct(cluster, "munster", &[("munster", 1)], Families::Both)?;
    for (policy, directory) in [
        (BOOT_POLICY.to_owned(), "/etc/dsi/boot"),
        (opened(BOOT_POLICY), "/root/opened"),
    ] {
        munster.write("/root/boot.xml", policy)?;
        let sign = "rm -rf /root/boot && dsictl boot policy /root/boot.xml --out /root/boot";
        munster.sh(sign)?.ok()?;
        machine::copy_directory(munster, "/root/boot", colby, directory)?;
    }
    let release = &cluster.images.release;
    on_host(colby, &format!("update-initramfs -c -k {release}"))?;
    machine::sign_image(colby)?;
    prepare(colby, &["disk"])?;
    let boot = boot(cluster, true)?;
    cluster.kept = Some(Box::new(Kept { control, boot }));
    Ok(())
}

/// The UDP lengths of the early sender's datagrams to a port, from a place in the capture on.
fn sent(cluster: &Cluster, mark: u64, port: u16) -> Result<Vec<usize>, Failure> {
    let frames = cluster.switch.frames_since(mark)?;
    let packets = frames.iter().filter_map(|frame| frame.ipv4());
    Ok(packets
        .filter(|it| it.destination == OUTSIDE && it.ports().is_some_and(|(_, to)| to == port))
        .map(|it| it.payload.len())
        .collect())
}

fn none_sent(cluster: &Cluster, mark: u64, ports: [u16; 2]) -> TestResult {
    for port in ports {
        check_eq!(sent(cluster, mark, port)?.len(), 0, "datagrams to {port}");
    }
    Ok(())
}

fn wait_sent(cluster: &Cluster, mark: u64, ports: [u16; 2]) -> TestResult {
    ports.into_iter().try_for_each(|port| {
        until(&format!("a datagram to {port}"), || {
            Ok(!sent(cluster, mark, port)?.is_empty())
        })
    })
}

/// Fails unless the console has shown these texts during a boot.
fn printed(colby: &Node, boot: Boot, texts: &[&str]) -> TestResult {
    (texts.iter()).try_for_each(|text| colby.wait_kernel_line(boot.console, text).map(drop))
}

/// Fails unless the module denied the sender's first datagrams to these ports, in the initramfs.
fn denied_in_initramfs(colby: &Node, boot: Boot, ports: [u16; 2]) -> TestResult {
    for port in ports {
        let line = colby.wait_kernel_line(boot.console, &format!(":{port}: result="))?;
        check!(line.contains("result=denied"), "{line}");
    }
    Ok(())
}

/// `dsictl status --local`. It exits with 1 on a node without a policy.
fn local_status(node: &Node) -> Result<Value, Failure> {
    let output = node.run(&["dsictl", "--json", "status", "--local"])?;
    serde_json::from_str(&output.stdout).map_err(|_| Failure::new(output.describe()))
}

fn has_boot_policy(colby: &Node) -> TestResult {
    let status = local_status(colby)?;
    check_eq!(status["boot_policy"], true, "{status}");
    check_eq!(status["mode"], "enforcing", "{status}");
    Ok(())
}

fn wait_version(colby: &Node, version: u64) -> TestResult {
    until(&format!("policy {version} on colby"), || {
        Ok(local_status(colby)?["policy_version"] == version)
    })
}

fn apply(cluster: &Cluster, policy: &str) -> TestResult {
    cluster.node("munster")?.write("/root/policy.xml", policy)?;
    let control = &kept::<Kept>(cluster)?.control;
    control.apply(cluster, "/root/policy.xml").map(drop)
}

fn locked_down(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    let state = colby.run(&["mokutil", "--sb-state"])?;
    state.says("SecureBoot enabled")?;
    let lockdown = colby.run(&["cat", "/sys/kernel/security/lockdown"])?;
    lockdown.says("[integrity]")?;
    let signer = colby.run(&["modinfo", "-F", "signer", "dsm"])?;
    signer.says("dsi-signing")?;
    // Out of tree, and not `E` for unsigned.
    let taint = colby.run(&["cat", "/sys/module/dsm/taint"])?.ok()?;
    check_eq!(taint.stdout.trim(), "O", "the module's taint flags");
    printed(
        colby,
        latest_boot(cluster)?,
        &["dsi: the boot policy is active"],
    )?;
    has_boot_policy(colby)
}

fn early_allowed(cluster: &mut Cluster) -> TestResult {
    let boot = latest_boot(cluster)?;
    for port in ALLOWED {
        let first = sent(cluster, boot.wire, port)?.first().copied();
        check_eq!(first, Some(FIRST_LENGTH), "the first datagram to {port}");
    }
    // The senders have outlived the initramfs.
    wait_sent(cluster, cluster.switch.mark(), ALLOWED)
}

fn early_forbidden(cluster: &mut Cluster) -> TestResult {
    let boot = latest_boot(cluster)?;
    denied_in_initramfs(cluster.node("colby")?, boot, FORBIDDEN)?;
    none_sent(cluster, boot.wire, FORBIDDEN)
}

fn joins(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = nodes(cluster)?;
    join(munster, colby)?;
    colby.run(&["systemctl", "restart", "smd"])?.ok()?;
    wait_connected(munster, "colby")?;
    has_boot_policy(colby)?;
    none_sent(cluster, latest_boot(cluster)?.wire, FORBIDDEN)?;

    let mark = cluster.switch.mark();
    apply(cluster, &opened(CLUSTER_POLICY))?;
    wait_version(colby, 1)?;
    // So the senders have been trying all along.
    wait_sent(cluster, mark, FORBIDDEN)?;
    let service = "systemctl --no-reload add-wants multi-user.target answer.service && systemctl start answer";
    colby.sh(service)?.ok().map(drop)
}

/// Sends a request to colby's service as a user of munster, and expects the exit code of `dsi-traffic`.
fn request(cluster: &Cluster, user: &str, timeout_ms: &str, code: i32) -> TestResult {
    let (munster, colby) = nodes(cluster)?;
    colby.poll(&["ss", "-uln"], ":7010")?;
    let to = format!("{}:7010", colby.ip);
    let client = ["setpriv", "--reuid", user, "dsi-traffic", "udp-client"];
    let options = ["--to", &to, "--timeout-ms", timeout_ms];
    let output = munster.run(&[&client[..], &options].concat())?;
    output.exits_with(code).map(drop)
}

fn allowed_request(cluster: &Cluster) -> TestResult {
    request(cluster, "901", ALLOWED_MS, 0)
}

fn forbidden_request(cluster: &Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    let mark = colby.kernel_mark();
    request(cluster, "902", "2000", 11)?;
    Denial::wait(colby, mark, "denied sscid=21 ssnid=1 tscid=10 tsnid=2 udp")?
        .says("reason", "no-permission")
}

/// Keeps a copy of the first policy, and replaces it with one that forbids what the boot policy forbids.
fn second_policy(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    colby.run(&["cp", STORED_POLICY, "/root/older.bin"])?.ok()?;
    apply(cluster, CLUSTER_POLICY)?;
    until("version 2 in the TPM", || {
        Ok(colby.run(&["smd", "boot", "--min-version"])?.stdout.trim() == "2")
    })
}

/// Fails unless the boot guard keeps the zone's service from starting.
fn service_is_held(colby: &Node) -> TestResult {
    let status = colby.run(&["systemctl", "status", "--lines=0", "answer"])?;
    let status = status.says("Active: inactive")?;
    status.says("start assertion failed").map(drop)
}

/// The last step of each recovery: once the node has the cluster's policy, its services start and are confined.
fn services_return(cluster: &Cluster) -> TestResult {
    let (munster, colby) = nodes(cluster)?;
    wait_version(colby, 2)?;
    wait_connected(munster, "colby")?;
    colby.poll(&["ls", "/run/dsi"], "policy-in-force")?;
    let start =
        "systemctl start sockets.target multi-user.target && systemctl reset-failed dsi-guard";
    colby.sh(start)?.ok()?;
    allowed_request(cluster)?;
    forbidden_request(cluster)?;
    none_sent(cluster, latest_boot(cluster)?.wire, FORBIDDEN)
}

/// Both copies have one more byte: the disk's and the initramfs's.
fn changed_smd(cluster: &mut Cluster) -> TestResult {
    let change = "cd /usr/sbin && cp smd new && echo >>new && mv new smd";
    cluster.node("colby")?.sh(change)?.ok()?;
    power_off(cluster)?;
    machine::sign_changed_image(cluster.node("colby")?, "/usr/sbin/smd", "echo >>$1")?;
    let boot = boot(cluster, true)?;
    let colby = cluster.node("colby")?;
    let texts = [
        "dsi: cannot install the boot policy",
        "reinstall the package dsi if smd was refused",
        "dsi: this smd is not signed",
        "To recover, reinstall the signed package dsi",
    ];
    printed(colby, boot, &texts)?;
    check_eq!(local_status(colby)?["mode"], "closed", "the module's mode");
    service_is_held(colby)?;
    denied_in_initramfs(colby, boot, ALLOWED)?;
    none_sent(cluster, boot.wire, ALLOWED)?;
    none_sent(cluster, boot.wire, FORBIDDEN)
}

/// The package also rebuilds the initramfs. The next test boots that one.
fn reinstalled(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    let reinstall = colby.command(&["sh", "-c", "dpkg --install /root/dsi_*.deb"]);
    let output = reinstall.timeout(SLOW).run()?.ok()?;
    output.says("update-initramfs: Generating")?;
    services_return(cluster)
}

fn older_policy(cluster: &mut Cluster) -> TestResult {
    let replace = format!("systemctl stop smd && cp /root/older.bin {STORED_POLICY}");
    cluster.node("colby")?.sh(&replace)?.ok()?;
    power_off(cluster)?;
    let initramfs = format!("/boot/initrd.img-{}", cluster.images.release);
    prepare(cluster.node("colby")?, &["fetch", &initramfs])?;
    machine::sign_image(cluster.node("colby")?)?;
    let boot = boot(cluster, false)?;
    let colby = cluster.node("colby")?;
    let texts = [
        "dsi: the boot policy is active",
        "dsi: the stored policy 1 is older than policy 2",
        "To recover, let the node reach a server",
    ];
    printed(colby, boot, &texts)?;
    has_boot_policy(colby)?;
    service_is_held(colby)?;

    // The manager's own check depends on a file. The module's does not.
    let restart = "rm /run/dsi/boot/min-version && systemctl restart smd";
    colby.sh(restart)?.ok()?;
    let refusal = "policy 1 is older than 2, which this node has had";
    colby.poll(&["journalctl", "-b", "-u", "smd"], refusal)?;
    has_boot_policy(colby)?;
    wait_sent(cluster, cluster.switch.mark(), ALLOWED)?;
    none_sent(cluster, boot.wire, FORBIDDEN)
}

fn server_returns(cluster: &mut Cluster) -> TestResult {
    cluster.switch.set_link("munster", true);
    services_return(cluster)
}

/// The image of a more generous boot policy, with the signature of the real one. There is no server, so this is also the
/// twin of [`older_policy`]: the current policy on the disk is accepted.
fn changed_boot_policy(cluster: &mut Cluster) -> TestResult {
    power_off(cluster)?;
    let (image, change) = ("/etc/dsi/boot/policy.img", "cp /root/opened/policy.img $1");
    machine::sign_changed_image(cluster.node("colby")?, image, change)?;
    let boot = boot(cluster, false)?;
    let colby = cluster.node("colby")?;
    let texts = [
        "dsi: cannot install the boot policy",
        "To recover, replace /etc/dsi/boot",
    ];
    printed(colby, boot, &texts)?;
    denied_in_initramfs(colby, boot, ALLOWED)?;
    denied_in_initramfs(colby, boot, FORBIDDEN)?;
    wait_version(colby, 2)?;
    check_eq!(
        show(colby, "answer", "ActiveState")?,
        "active",
        "the service"
    );
    none_sent(cluster, boot.wire, FORBIDDEN)
}

fn unsigned_module(cluster: &mut Cluster) -> TestResult {
    power_off(cluster)?;
    // Without its last line, the marker, a module has no signature.
    let module = "/usr/lib/modules/*/updates/dsm.ko";
    machine::sign_changed_image(cluster.node("colby")?, module, "truncate -s -28 $1")?;
    let boot = Boot::begin(cluster)?;
    let colby = cluster.node("colby")?;
    boot.reaches(colby, "(initramfs)")?;
    let texts = [
        "Loading of unsigned module is rejected",
        "dsi: cannot load the module",
        "must be signed with an enrolled key. To recover",
    ];
    printed(colby, boot, &texts)?;

    // Leaving the shell does not continue the boot.
    let mark = colby.kernel_mark();
    let typed = keyboard(colby)?.write_all(b"exit\n");
    typed.map_err(Fault::host("type on the console in", colby.dir()))?;
    colby.wait_kernel_line(mark, "dsi: cannot load the module")?;
    check!(!boot.shows(colby, "early sender")?, "a later script ran");
    none_sent(cluster, boot.wire, ALLOWED)?;
    none_sent(cluster, boot.wire, FORBIDDEN)
}

/// The other tests sign their changed images with the operator's key. Without it, the kernel does not even start.
fn changed_image(cluster: &mut Cluster) -> TestResult {
    power_off(cluster)?;
    let change = "cd /opt/firmware
        sed -i 's/fsck.mode=skip/dsi.boot=off  /' linux.efi
        mcopy -o -i esp.img linux.efi ::EFI/BOOT/grubx64.efi";
    on_host(cluster.node("colby")?, change)?;
    let boot = Boot::begin(cluster)?;
    let colby = cluster.node("colby")?;
    boot.reaches(colby, "Security Violation")?;
    check!(!boot.shows(colby, "Linux version")?, "the kernel started");
    power_off(cluster)
}
