//! Tests pods in zones, under a real kubelet with containerd, a CNI bridge and kube-proxy.
//!
//! munster has the API server, runc, the cgroup driver systemd and kube-proxy's iptables mode. colby has crun, cgroupfs and
//! the nftables mode. gateway is outside the cluster. The policy and the scripts are in `qemu-tests/guest/kubernetes`.

mod control_plane;
mod import;
mod networks;
mod pods;
mod privileges;
pub mod rollouts;
mod selection;
mod strict;

use super::services::denials;
use crate::support::machines::{COLBY, MUNSTER, apply, form_cluster, in_parallel, provisioning};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output, PATIENCE};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, tests};

use pods::{PODS, SHOP_WEB, create, patiently};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "kubernetes",
    proves: "pods get their zones by namespace and labels, and Services, probes and privileges change no verdict",
    nodes: &[
        MUNSTER.memory_mib(3072),
        COLBY.memory_mib(2048),
        NodeSpec::new("gateway"),
    ],
    needs: &[Need::Packages, Need::Machine, Need::Kubernetes],
    setup,
    tests: tests! {
        "namespace-and-labels-select-the-zone-ok" => |c| selection::zones(c),
        "networks-are-found-with-kubectl-ok" => |c| networks::found(c),
        "new-pod-without-a-server-denied-with-one-first-packet-ok" => |c| networks::new_pod(c),
        "pod-to-pod-another-namespace-denied-own-ok" => |c| audited(c, networks::direct),
        "cluster-ip-another-namespace-denied-own-ok" => |c| audited(c, networks::cluster_ip),
        "hairpin-under-a-deny-denied-without-ok" => |c| networks::hairpin(c),
        "node-port-another-namespace-denied-own-ok" => |c| audited(c, networks::node_port),
        "outside-without-a-rule-denied-with-a-rule-ok" => |c| networks::outside(c),
        "names-without-a-rule-denied-with-a-rule-ok" => |c| audited(c, networks::names),
        "kubectl-exec-another-namespace-denied-own-ok" => |c| audited(c, selection::exec),
        "probes-without-a-rule-denied-with-a-rule-ok" => |c| selection::probes(c),
        "ps-flows-and-explain-name-pods-ok" => |c| selection::commands(c),
        "infer-proposes-permissions-for-system-pods-only-ok" => |c| selection::infer(c),
        "strict-pod-files-of-the-node-and-new-programs-denied-volumes-ok" => |c| strict::files(c),
        "host-network-pod-another-namespace-denied-own-ok" => |c| privileges::host_network(c),
        "privileged-pod-without-permissions-denied-with-them-ok" => |c| privileges::privileged(c),
        "required-encryption-another-namespace-denied-own-ok" => |c| networks::encrypted(c),
        "forgotten-pod-network-is-reported-and-denied-accepted-ok" => |c| networks::pod_network(c),
        "forgotten-service-range-is-reported-and-denied-listed-ok" => |c| networks::service_range(c),
        "node-local-address-without-a-rule-denied-with-a-rule-ok" => |c| networks::node_local(c),
        "unknown-pod-network-and-cilium-are-reported-ok" => |c| networks::other_plugins(c),
        "pod-without-the-manager-denied-with-it-ok" => |c| selection::without_manager(c),
        "imported-network-policy-its-denials-denied-the-rest-ok" => |c| import::verdicts(c),
    },
};

const POLICY: &str = include_str!("../../../guest/kubernetes/policy.xml");

/// The step of docs/integrations/kubernetes.md.
const SET_UP: &str = "dsictl net kubernetes --accept --kubectl '/opt/kubernetes/bin/kubectl --kubeconfig /etc/kubernetes/kubeconfig'";
/// The same without an API server.
const SET_UP_BY_HAND: &str =
    "dsictl net kubernetes --accept --pods 10.244.0.0/16 --services 10.96.0.0/12";

/// The port that rules name.
const RULED: u16 = 5432;
/// A port of the same servers that no rule names.
const UNRULED: u16 = 5433;

/// munster, colby and gateway.
fn machines(cluster: &Cluster) -> Result<[&Node; 3], Failure> {
    let node = |name| cluster.node(name);
    Ok([node("munster")?, node("colby")?, node("gateway")?])
}

/// Runs a script that must succeed.
fn run(node: &Node, script: &str) -> Result<Output, Failure> {
    let command = node.command(&["sh", "-ec", script]);
    command.timeout(PATIENCE * 4).run()?.ok()
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let [munster, colby, gateway] = machines(cluster)?;
    let install = provisioning("");
    in_parallel(&[(munster, &install), (colby, &install)])?;
    form_cluster([munster, colby], &munster.ip.to_string())?;
    run(munster, SET_UP_BY_HAND)?;
    enforce(cluster, &[])?;
    let start = |node| format!("sh -e /opt/kubernetes/node.sh {node}");
    in_parallel(&[
        (munster, &start("1 2 runc systemd")),
        (colby, &start("2 1 crun cgroupfs")),
    ])?;
    run(munster, "sh -e /opt/kubernetes/control-plane.sh")?;
    patiently("the API server", || {
        Ok(colby.sh("sh /opt/kubernetes/api.sh /readyz")?.stdout == "ok")
    })?;
    run(colby, "systemctl start kubelet")?;
    run(munster, "systemctl start kubelet")?;
    create(cluster, "system")?;
    create(cluster, "tenants")?;
    PODS.iter().try_for_each(|pod| pod.wait(cluster))?;
    create(cluster, "services")?;
    for (node, rules) in [(munster, "iptables-save"), (colby, "nft list ruleset")] {
        patiently("kube-proxy's rules for the last Service", || {
            let rules = node.sh(rules)?.stdout;
            Ok(rules.contains("blog/db:udp ->") || rules.contains("-blog/db/udp/udp__"))
        })?;
    }

    let mut servers = Vec::new();
    for mode in ["tcp-server", "udp-server"] {
        for port in [RULED, UNRULED] {
            let argv = ["dsi-traffic", mode, "--bind", &format!("[::]:{port}")];
            servers.push(gateway.spawn(mode, &argv)?);
        }
    }
    run(
        gateway,
        "for node in 1 2; do ip route add 10.244.$node.0/24 via 10.77.0.$node; done",
    )?;
    (SHOP_WEB.client(cluster)?).wait_for(&[networks::SHOP_FAR.into()])?;
    cluster.kept = Some(Box::new(servers));
    Ok(())
}

/// Applies the suite's policy with these edits: a text and its replacement.
fn enforce(cluster: &Cluster, edits: &[(&str, &str)]) -> TestResult {
    let mut policy = POLICY.to_owned();
    for (old, new) in edits {
        check!(policy.contains(old), "the policy has no '{old}'");
        policy = policy.replace(old, new);
    }
    let munster = cluster.node("munster")?;
    munster.write("/root/policy.xml", policy)?;
    apply(munster, "/root/policy.xml").map(drop)
}

/// Runs a test under an edited policy.
fn under(cluster: &Cluster, edit: (&str, &str), test: impl FnOnce() -> TestResult) -> TestResult {
    enforce(cluster, &[edit])?;
    let result = test();
    result.and(enforce(cluster, &[]))
}

/// Runs a test, which also fails if anything is denied meanwhile, except a tenant's traffic with another's database, with
/// a port that has no rule, or with the name server.
fn audited(cluster: &Cluster, test: impl FnOnce(&Cluster) -> TestResult) -> TestResult {
    let marks = cluster.console_marks();
    test(cluster)?;
    let intended: [&[&str]; 5] = [
        &[" sscid=20 ", " tscid=11 "],
        &[" sscid=10 ", " tscid=21 "],
        &[" sscid=40 ", "class=network"],
        &[&format!(":{UNRULED} ")],
        // Kubernetes' programs close with unread data, so a last segment can cross a reset (docs/internals/corner-cases.md).
        &[" sscid=outside ", " tscid=2 ", " reason=no-label "],
    ];
    denials::only(cluster, &marks, &intended)
}
