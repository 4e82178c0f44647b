//! Runs real programs under the allow list of the kernel's interfaces, and follows docs/policy/kernel.md.
//!
//! munster is a full Debian machine.

use super::services::denials;
use crate::support::machines::{MUNSTER, apply, form_cluster, in_parallel, provisioning};
use dsi_harness::check;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output, PATIENCE};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::tests;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "kernel-rules",
    proves: "logins, Docker and sandboxes need no rule for the kernel, and learn shows the one line that io_uring and podman need",
    nodes: &[MUNSTER],
    needs: &[Need::Packages, Need::Machine],
    setup,
    tests: tests! {
        "logins-docker-and-sandboxes-under-a-deny-for-all-zones-ok" => ordinary,
        "rule-that-locks-out-denied-staged-ok" => lockout,
        "io-uring-without-a-rule-denied-with-the-learned-one-ok" => io_uring,
        "rootless-podman-without-a-rule-denied-with-the-learned-one-ok" => podman,
    },
};

const POLICY: &str = "/root/policy.xml";
const BASE: &str = r#"
    <accounts name="customers" users="2000-2999" ScID="102000"><files own="/home /run/user"/></accounts>
    <zone name="ring" ScID="10"><workload unit="ring.service"/></zone>
    <zone name="sandbox" ScID="20"><workload unit="sandbox.service"/></zone>
    <zone name="shop" ScID="30"><workload container="shop*"/></zone>
    <allow from="default" to="default outside"/><allow from="outside" to="default" tcp="22"/>"#;

fn run(node: &Node, script: &str) -> Result<Output, Failure> {
    let script = node.command(&["sh", "-ec", script]).timeout(PATIENCE * 3);
    script.run()?.ok()
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    let script = provisioning("storage image")
        + "
        cp /opt/dsi/bin/dsi-escape /usr/local/bin/opener
        useradd --create-home --uid 1500 anne; runuser -u anne -- mkdir -p ~anne/.config ~anne/.local/share ~anne/.cache
        useradd --create-home --uid 2001 carl; ssh-keygen -q -t ed25519 -N '' -f /root/key
        install -D -o carl /root/key.pub ~carl/.ssh/authorized_keys
        ip route add default via 10.77.0.3
        systemctl start ssh docker; docker import /srv/image.tar shop";
    in_parallel(&[(node, &script)])?;
    form_cluster([node], "munster")
}

fn write(node: &Node, mode: &str, rules: &str) -> TestResult {
    let policy = format!(r#"<DSP xmlns="urn:dsi:dsp:1" mode="{mode}">{BASE}{rules}</DSP>"#);
    node.write(POLICY, policy)
}

fn enforce(node: &Node, rules: &str) -> TestResult {
    write(node, "enforcing", rules)?;
    apply(node, POLICY).map(drop)
}

/// Waits until `learn` proposes this item for a zone, and returns the zone's only rule with `kernel` that opens interfaces.
fn learned(node: &Node, zone: &str, item: &str) -> Result<String, Failure> {
    let start = format!(r#"<allow from="{zone}" kernel="#);
    let script = format!("dsictl policy learn 2>/dev/null | grep -F '{start}'; true");
    let output = node.poll(&["sh", "-c", &script], item)?;
    let lines = output.stdout.lines();
    let lines = Vec::from_iter(lines.filter(|it| it.contains("reach any fault in")));
    check!(lines.len() == 1, "proposed for {zone}: {}", output.stdout);
    println!("{}", lines[0].trim());
    Ok(lines[0].to_owned())
}

fn ordinary(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    let everywhere = r#"<deny from="*" kernel="af_alg io_uring keyrings user_namespaces userfaultfd netlink_xfrm"/>"#;
    for rules in ["", everywhere] {
        enforce(node, rules)?;
        let mark = node.kernel_mark();
        let ssh = "ssh -i /root/key -o StrictHostKeyChecking=no carl@localhost 'getent ahosts localhost; ss -ltn; id -un'";
        run(node, ssh)?.says("carl")?;
        let docker = "docker run --rm --name shop shop cat /www/index.html";
        run(node, docker)?.says("hello from a container")?;
        for user in ["nobody", "root"] {
            let sandbox = format!(
                "systemd-run --unit sandbox --wait --pipe --quiet -p User={user} -p PrivateUsers=yes -p PrivateTmp=yes \
                 -p ProtectSystem=strict -p SystemCallFilter=@system-service readlink /proc/self/ns/user"
            );
            run(node, &sandbox)?
                .says("user:[")?
                .says_not("4026531837")?;
        }
        let is_interface = |line: &String| {
            let mut words = line.split(' ').filter_map(|it| it.strip_prefix("perm="));
            words.any(|it| dsi_engine::Interface::from_name(it).is_some())
        };
        let logged = Vec::from_iter(denials::since(node, mark).into_iter().filter(is_interface));
        check!(logged.is_empty(), "{}", logged.join("\n"));
    }
    run(node, "/usr/local/bin/opener alg:open=socket,38,5,0")?.says("alg errno-97")?;
    enforce(node, "")?;
    run(node, "/usr/local/bin/opener alg:open=socket,38,5,0")?
        .says("alg done")
        .map(drop)
}

fn lockout(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    write(
        node,
        "enforcing",
        r#"<deny from="*" kernel="netlink_route"/>"#,
    )?;
    let refused = node.run(&["dsictl", "policy", "apply", POLICY])?;
    check!(refused.code != Some(0), "{}", refused.describe());
    refused.says("closes netlink_route to default")?;
    enforce(
        node,
        r#"<deny from="*" kernel="netlink_route" stage="audit"/>"#,
    )?;
    let mark = node.kernel_mark();
    run(node, "ip address")?;
    node.wait_kernel_line(mark, " perm=netlink_route ")?;
    enforce(node, "")
}

fn io_uring(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    let ring = "systemd-run --unit ring --wait --pipe --quiet -p User=nobody /usr/local/bin/opener ring:open=io_uring";
    enforce(node, "")?;
    run(node, ring)?.says("ring EPERM")?;
    let moved = "dsictl run --scid 10 -- /usr/local/bin/opener ring:open=io_uring";
    run(node, moved)?.says("ring EPERM")?;
    write(node, "permissive", "")?;
    apply(node, POLICY)?;
    run(node, ring)?.says("ring done")?;
    enforce(node, &learned(node, "ring", "io_uring")?)?;
    run(node, ring)?.says("ring done")?;
    let exposure = run(node, "dsictl policy exposure ring /srv")?;
    exposure.says("io_uring: ")?.says_not("af_alg").map(drop)
}

/// The zone of containers.md, with the line of that page and with the learned one.
fn podman(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    let page = include_str!("../../../../docs/integrations/containers.md");
    let section = page.split("## Rootless containers").nth(1);
    let example = section.and_then(|it| it.split("```").nth(1));
    let example = example.unwrap_or_default().trim_start_matches("xml");
    let zone = example.split("<allow").next().unwrap_or_default();
    let podman = |arguments: &str| {
        format!("systemd-run --machine anne@ --user --quiet --pipe --wait podman {arguments}")
    };
    let (import, start) = (
        podman("import /srv/image.tar shop"),
        podman("run --rm shop cat /www/index.html"),
    );
    enforce(node, zone)?;
    run(
        node,
        "loginctl enable-linger anne; systemctl start user@1500",
    )?;
    let mark = node.kernel_mark();
    check!(
        node.sh(&import)?.code != Some(0),
        "podman ran without a rule"
    );
    node.wait_kernel_line(mark, " perm=user_namespaces ")?;

    write(node, "permissive", zone)?;
    apply(node, POLICY)?;
    run(node, &format!("{import}; {start}"))?;
    let line = learned(node, "anne", "user_namespaces")?;
    for rules in [&format!("{zone}{line}"), example] {
        enforce(node, rules)?;
        run(node, "systemctl restart user@1500")?;
        run(node, &start)?.says("hello from a container")?;
    }
    Ok(())
}
