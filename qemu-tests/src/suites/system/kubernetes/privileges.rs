//! A tenant's host-network pod and privileged pod stay in their zone.

use super::networks::{BLOG, SHOP_FAR, SHOP_NEAR};
use super::pods::{BLOG_HOST, BLOG_PRIVILEGED, Pod, SHOP_DB_FAR, SHOP_DB_NEAR, logged};
use super::{RULED, enforce, machines};
use dsi_harness::check;
use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;

/// A script, and the permission that it lacks.
type Attempt = (&'static str, &'static str);

/// A raw and a packet socket. containerd gives every pod `CAP_NET_RAW`.
const RAW_SOCKETS: [Attempt; 2] = [
    (
        "socat -u /dev/null IP4-SENDTO:127.0.0.1:254",
        "create_unmediated",
    ),
    (
        "socat -u /dev/null SOCKET-SENDTO:17:3:0:x0000",
        "create_unmediated",
    ),
];

const PRIVILEGED: [Attempt; 9] = [
    ("iptables -N tenant && iptables -X tenant", "net_admin"),
    (
        "ip address add 192.0.2.1 dev lo && ip address del 192.0.2.1/32 dev lo",
        "net_admin",
    ),
    ("mount -t tmpfs tenant /tmp && umount /tmp", "sys_admin"),
    ("nsenter -t 1 -m -n true", "trace"),
    ("cat /proc/1/root/etc/hostname", "trace"),
    ("head -c 1 /dev/vda >/dev/null", "raw_io"),
    (
        "p=/proc/sys/kernel/core_pattern; v=$(cat $p) && echo \"$v\" >$p",
        "sys_admin",
    ),
    ("echo 0 >/sys/fs/cgroup/cgroup.procs", "sys_admin"),
    (
        "socat -u /dev/null UNIX-CONNECT:/run/containerd/containerd.sock",
        "unix_connect",
    ),
];

/// Grants what the attempts lack.
const GRANTS: (&str, &str) = (
    "</rules>",
    "<socket_permission><source_ScID>blog</source_ScID><target_ScID>blog</target_ScID>\
       <grant>create_unmediated</grant></socket_permission>\
     <system_permission><source_ScID>blog</source_ScID><grant>net_admin sys_admin raw_io</grant></system_permission>\
     <process_permission><source_ScID>blog</source_ScID><target_ScID>default</target_ScID>\
       <grant>trace</grant></process_permission></rules>\
     <allow from='blog' to='default' unix='/run/containerd/containerd.sock'/>",
);

/// A strict zone could not open the node's disk and namespaces, whatever its permissions.
const OPEN_FILES: (&str, &str) = (
    r#"ScID="20"><workload k8s_namespace="blog"/><files write="/run/jobs/blog"/>"#,
    r#"ScID="20" files="open"><workload k8s_namespace="blog"/>"#,
);

/// Each attempt fails and is logged, and succeeds under a policy that permits it.
fn needs_permissions(cluster: &Cluster, pod: Pod, attempts: &[Attempt]) -> TestResult {
    let (node, client) = (cluster.node(pod.node)?, pod.client(cluster)?);
    let all = |should_succeed| {
        let mut wrong = Vec::new();
        for (script, _) in attempts {
            let output = client.sh(&format!("({script}); echo status=$?"))?;
            let output = output.says("status=")?;
            if output.stdout.contains("status=0") != should_succeed {
                wrong.push(output.describe());
            }
        }
        check!(wrong.is_empty(), "{}", wrong.join("\n"));
        Ok(())
    };
    let mark = node.kernel_mark();
    all(false)?;
    for (_, permission) in attempts {
        logged(node, mark, &[" sscid=20 ", &format!(" perm={permission} ")])?;
    }
    enforce(cluster, &[GRANTS, OPEN_FILES])?;
    all(true).and(enforce(cluster, &[]))
}

/// It reaches its own database, and not shop's, the node's servers or outside.
fn keeps_its_rules(cluster: &Cluster, pod: Pod) -> TestResult {
    let [_, colby, gateway] = machines(cluster)?;
    pod.reaches(cluster, BLOG)?;
    pod.is_denied(cluster, SHOP_NEAR, SHOP_DB_NEAR)?;
    pod.is_denied(cluster, SHOP_FAR, SHOP_DB_FAR)?;
    pod.is_denied(cluster, &SHOP_DB_FAR.at(cluster, RULED)?, SHOP_DB_FAR)?;
    pod.is_kept_in(cluster, &format!("{}:{RULED}", gateway.ip))?;
    let mark = colby.kernel_mark();
    let kubelet = format!("dsi-traffic tcp-client --to {}:10250", colby.ip);
    pod.client(cluster)?.sh(&kubelet)?.says("op=connect")?;
    logged(colby, mark, &[" sscid=20 ", " tscid=2 ", ":10250 "]).map(drop)
}

pub fn host_network(cluster: &Cluster) -> TestResult {
    keeps_its_rules(cluster, BLOG_HOST)?;
    needs_permissions(cluster, BLOG_HOST, &RAW_SOCKETS)
}

/// The pod also has `hostPID`, and containerd's socket.
pub fn privileged(cluster: &Cluster) -> TestResult {
    keeps_its_rules(cluster, BLOG_PRIVILEGED)?;
    let attempts = [&RAW_SOCKETS[..], &PRIVILEGED].concat();
    needs_permissions(cluster, BLOG_PRIVILEGED, &attempts)
}
