//! Takes a Deployment behind a Service through a rolling update, a drain and a scale-up under traffic, on each kind of network.
//!
//! The clients run on colby, whose kube-proxy changes its mode. The policy lets `other` reach all of `outside`, and `outside`
//! reach `db`, so a pod that counted as `outside` would let `other` through.

use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::Node;
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, check_eq, tests};

use super::super::services::denials;
use super::control_plane::ControlPlane;
use super::pods::patiently;
use super::{SET_UP_BY_HAND, run};
use crate::linked_to_host;
use crate::support::host::{self, HOST};
use crate::support::machines::{COLBY, MUNSTER, apply, form_cluster, in_parallel, provisioning};
use crate::support::policies::kept;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "rollouts",
    proves: "no allowed request fails and no forbidden one passes while Kubernetes replaces pods",
    nodes: &[
        MUNSTER
            .memory_mib(2048)
            .qemu_args(linked_to_host!("munster")),
        COLBY.memory_mib(2048).qemu_args(linked_to_host!("colby")),
    ],
    needs: &[Need::Packages, Need::Machine, Need::Kubernetes],
    setup,
    tests: tests! {
        "ipip-iptables-other-denied-web-ok" => |c| rollout(c, "ipip", "iptables"),
        "vxlan-ipvs-other-denied-web-ok" => |c| rollout(c, "vxlan", "ipvs"),
        "flannel-nftables-other-denied-web-ok" => |c| rollout(c, "flannel", "nftables"),
        "subnet-nftables-other-denied-web-ok" => |c| rollout(c, "subnet", "nftables"),
    },
};

const CLIENT: &str = include_str!("../../../../guest/kubernetes/rollouts-client.yaml");

const POLICY: &str = "<DSP xmlns='urn:dsi:dsp:1' mode='enforcing' refusal='reject'>
  <zone name='web' ScID='10'><workload k8s_namespace='shop' k8s_labels='app=web'/><files write='/run/jobs'/></zone>
  <zone name='other' ScID='11'><workload k8s_namespace='*'/><files write='/run/jobs'/></zone>
  <zone name='db' ScID='20'><workload k8s_namespace='shop' k8s_labels='app=db'/></zone>
  <zone name='kube_system' ScID='31'><workload k8s_namespace='kube-system'/>
    <files read='/etc/kubernetes' write='/run/xtables.lock /sys/module/nf_conntrack/parameters'/></zone>
  <allow from='web default outside' to='db' tcp='5432' udp='5432'/><allow from='other' to='outside'/>
  <allow from='default kube_system' to='default kube_system outside'/><allow from='outside' to='default' tcp='22'/>
  <rules><system_permission><source_ScID>kube_system</source_ScID><grant>net_admin sys_admin</grant></system_permission>
    <socket_permission><source_ScID>kube_system</source_ScID><target_ScID>kube_system</target_ScID><grant>create_unmediated</grant></socket_permission></rules>
</DSP>";

/// Runs a script on both nodes at once.
fn on_both(cluster: &Cluster, script: impl Fn(&Node) -> String) -> TestResult {
    let scripts = Vec::from_iter(cluster.nodes().iter().map(|it| (it, script(it))));
    in_parallel(&Vec::from_iter(scripts.iter().map(|it| (it.0, &*it.1))))
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let control = ControlPlane::start(cluster.dir())?;
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    on_both(cluster, |_| provisioning(""))?;
    for node in cluster.nodes() {
        host::link(node)?;
        node.write(
            "/root/network.sh",
            include_str!("../../../../guest/pods/network.sh"),
        )?;
    }
    form_cluster([munster, colby], &munster.ip.to_string())?;
    munster.poll(&["sh", "-c", SET_UP_BY_HAND], "in force")?;
    munster.write("/root/policy.xml", POLICY)?;
    apply(munster, "/root/policy.xml")?;
    on_both(cluster, |node| {
        let (name, index, peer, port) = (&node.name, node.index, 3 - node.index, control.port);
        format!(
            "API={HOST}:{port} TOKEN={name} NO_APPARMOR=false sh -e /opt/kubernetes/node.sh {index} {peer} crun cgroupfs
             ip route del 10.244.{peer}.0/24
             modprobe -a dummy ip_set ip_set_bitmap_port ip_set_hash_ip ip_set_hash_ipport ip_set_hash_ipportip \\
               ip_set_hash_ipportnet ip_vs ip_vs_rr xt_set
             cd /etc/kubernetes; sed s/{name}/proxy/ kubeconfig >proxy.kubeconfig; echo iptables >mode
             systemctl start kubelet"
        )
    })?;
    control.apply(include_str!("../../../../guest/kubernetes/rollouts.yaml"))?;
    control.apply(CLIENT)?;
    control.apply(&CLIENT.replace("web", "other"))?;
    patiently("both nodes", || {
        Ok(control.kubectl("get nodes")?.matches(" Ready ").count() == 2)
    })?;
    cluster.kept = Some(Box::new(control));
    Ok(())
}

/// Waits until the namespace has exactly these running pods, each as its application and its node.
fn settled(control: &ControlPlane, expected: &[&str]) -> TestResult {
    let columns =
        "APP:.metadata.labels.app,NODE:.spec.nodeName,READY:.status.containerStatuses[0].ready";
    let mut found = Vec::new();
    let wanted = Vec::from_iter(expected.iter().map(|it| format!("{it} true")));
    let result = patiently("the pods", || {
        let pods = control.kubectl(&format!(
            "--namespace shop get pods --no-headers --output custom-columns={columns}"
        ))?;
        found = Vec::from_iter(
            pods.lines()
                .map(|it| Vec::from_iter(it.split_whitespace()).join(" ")),
        );
        found.sort();
        Ok(found == wanted)
    });
    check!(result.is_ok(), "the pods are {found:?}, and not {wanted:?}");
    Ok(())
}

/// The numbers of a client's requests that have succeeded and failed.
fn results(colby: &Node, client: &str) -> Result<[usize; 2], Failure> {
    let log = colby.sh(&format!("cat /run/jobs/{client}"))?.stdout;
    Ok(["ok", "failed"].map(|it| log.matches(it).count()))
}

fn rollout(cluster: &Cluster, network: &str, mode: &str) -> TestResult {
    let (control, colby) = (kept::<ControlPlane>(cluster)?, cluster.node("colby")?);
    let shop = |arguments: &str| control.kubectl(&format!("--namespace shop {arguments}"));
    shop("scale deployments --all --replicas 0")?;
    settled(control, &[])?;
    on_both(cluster, |node| {
        format!("sh -e /root/network.sh {network} {} plugin", node.index)
    })?;
    if colby.read("/etc/kubernetes/mode")?.trim_ascii() != mode.as_bytes() {
        colby.write("/etc/kubernetes/mode", mode)?;
        control
            .kubectl("--namespace kube-system delete pods --field-selector spec.nodeName=colby")?;
    }
    control.kubectl("uncordon munster")?;
    run(colby, "rm -f /run/jobs/web /run/jobs/other")?;
    shop("scale deployments --all --replicas 1")?;
    let clients = ["other colby", "web colby"];
    let with_db = |db: &[&str]| settled(control, &[db, &clients].concat());
    with_db(&["db munster"])?;
    let goes_on = || {
        let [before, _] = results(colby, "web")?;
        patiently("further answers", || {
            Ok(results(colby, "web")?[0] >= before + 4)
        })
    };
    goes_on()?;
    let confined = "grep -q cri-containerd.apparmor.d /proc/$(pidof -s dsi-traffic)/attr/current";
    run(cluster.node("munster")?, confined)?;
    let (marks, [_, failed]) = (cluster.console_marks(), results(colby, "web")?);

    shop("rollout restart deployment db")?;
    shop("rollout status deployment db --timeout 30m")?;
    with_db(&["db munster"])?;
    goes_on()?;
    // The second pod serves during the drain.
    control.kubectl("cordon munster")?;
    shop("scale deployment db --replicas 2")?;
    with_db(&["db colby", "db munster"])?;
    control.kubectl("drain munster --ignore-daemonsets --timeout 30m")?;
    with_db(&["db colby", "db colby"])?;
    goes_on()?;

    let (web, other) = (results(colby, "web")?, results(colby, "other")?);
    println!("     web: {} answered; other: {} denied", web[0], other[1]);
    let intended: [&[&str]; 1] = [&[" sscid=11 ", " tscid=20 "]];
    denials::only(cluster, &marks, &intended)?;
    check_eq!(web[1], failed, "the failures of web");
    check!(other[0] == 0 && other[1] > 0, "other: {other:?}");
    Ok(())
}
