//! A pod in a strict zone reads its image and its volumes, and runs only its image's programs.

use super::pods::{SHOP_WEB, logged};
use super::{run, under};
use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;

const READ_VOLUMES: &str = "echo kept >/scratch/note && echo $(cat /secret/password) $(cat /config/colour) $(cat /etc/colour) $(cat /scratch/note)";

/// Each script, and the permission that it lacks.
const ATTEMPTS: [(&str, &str); 3] = [
    ("cat /node/private", "read"),
    ("cp /bin/busybox /scratch/true && /scratch/true", "execute"),
    ("cp /bin/busybox /bin/true && /bin/true", "execute"),
];

/// Grants what the attempts lack.
const GRANTS: (&str, &str) = (
    r#"k8s_labels="app=web"/>"#,
    r#"k8s_labels="app=web"/><files read="/etc/kubernetes/private" execute="/var/lib/kubelet /var/lib/containerd /run/containerd"/>"#,
);

pub fn files(cluster: &Cluster) -> TestResult {
    let (node, pod) = (cluster.node(SHOP_WEB.node)?, SHOP_WEB.client(cluster)?);
    pod.sh(READ_VOLUMES)?.says("tulip green green kept")?;
    run(node, "umask 077; echo key >/etc/kubernetes/private")?;
    let attempt = |script: &str| pod.sh(&format!("({script}) && echo allowed || echo refused"));
    for (script, permission) in ATTEMPTS {
        let mark = node.kernel_mark();
        attempt(script)?.says("refused")?;
        logged(node, mark, &[" sscid=10 ", &format!(" perm={permission} ")])?;
    }
    under(cluster, GRANTS, || {
        for (script, _) in ATTEMPTS {
            attempt(script)?.says("allowed")?;
        }
        Ok(())
    })
}
