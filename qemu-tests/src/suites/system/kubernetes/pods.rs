//! The pods that `create.sh` makes, and what tests do with them.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::super::docker::clients::{Client, DENIED_MS};
use super::super::services::denials;
use super::run;
use dsi_harness::check;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output, PATIENCE};
use dsi_harness::suite::TestResult;

pub const KUBECTL: &str = "/opt/kubernetes/bin/kubectl --kubeconfig /etc/kubernetes/kubeconfig";

/// A pod, and the zone in which it belongs.
#[derive(Clone, Copy)]
pub struct Pod {
    /// `NAMESPACE/NAME`.
    pub name: &'static str,
    pub node: &'static str,
    pub zone: u64,
}

pub const SHOP_WEB: Pod = Pod::new("shop/web", "munster", 10);
pub const SHOP_DB_NEAR: Pod = Pod::new("shop/db-near", "munster", 11);
pub const SHOP_DB_FAR: Pod = Pod::new("shop/db-far", "colby", 11);
/// It copies the name, labels, container and image of [`SHOP_WEB`].
pub const BLOG_WEB: Pod = Pod::new("blog/web", "munster", 20);
pub const BLOG_DB: Pod = Pod::new("blog/db", "colby", 21);
pub const BLOG_HOST: Pod = Pod::new("blog/host", "colby", 20);
pub const BLOG_PRIVILEGED: Pod = Pod::new("blog/privileged", "colby", 20);
/// The policy does not name its namespace.
pub const GUEST: Pod = Pod::new("guest/web", "colby", 40);
pub const DNS: Pod = Pod::new("kube-system/dns", "colby", 30);

/// The pods that run throughout the suite.
pub const PODS: [Pod; 11] = [
    Pod::new("kube-system/proxy-munster", "munster", 31),
    Pod::new("kube-system/proxy-colby", "colby", 31),
    DNS,
    SHOP_WEB,
    SHOP_DB_NEAR,
    SHOP_DB_FAR,
    BLOG_WEB,
    BLOG_DB,
    BLOG_HOST,
    BLOG_PRIVILEGED,
    GUEST,
];

/// Waits for Kubernetes, which takes minutes on a busy host.
pub fn patiently(what: &str, mut holds: impl FnMut() -> Result<bool, Failure>) -> TestResult {
    let deadline = Instant::now() + PATIENCE * 10;
    while !holds()? {
        check!(Instant::now() < deadline, "waited in vain for {what}");
        std::thread::sleep(Duration::from_secs(5));
    }
    Ok(())
}

/// Creates a set of objects. colby is the less busy node.
pub fn create(cluster: &Cluster, arguments: &str) -> TestResult {
    let script = format!("sh -e /opt/kubernetes/create.sh {arguments}");
    run(cluster.node("colby")?, &script).map(drop)
}

/// The processes in a node's containers. Its manager remembers their names, even if containerd is slow to answer.
pub fn processes(cluster: &Cluster, node: &str) -> Result<Vec<Value>, Failure> {
    let ps = ["dsictl", "--json", "ps", "--containers", "--node", node];
    let ps = cluster.node("munster")?.poll(&ps, "processes")?;
    let list: Value = serde_json::from_str(&ps.stdout).unwrap_or_default();
    let processes = list["processes"].as_array().cloned();
    processes.ok_or_else(|| Failure::new(ps.describe()))
}

impl Pod {
    pub const fn new(name: &'static str, node: &'static str, zone: u64) -> Self {
        Self { name, node, zone }
    }

    pub fn client(self, cluster: &Cluster) -> Result<Client<'_>, Failure> {
        Ok(Client::Container(cluster.node(self.node)?, self.name))
    }

    fn api(self, cluster: &Cluster, options: &str) -> Result<Output, Failure> {
        let path = self.name.replace('/', "/pods/");
        let request = format!("sh /opt/kubernetes/api.sh /api/v1/namespaces/{path} {options}");
        Ok(cluster.node("colby")?.sh(&request)?)
    }

    /// Its status in the API, or null.
    pub fn status(self, cluster: &Cluster) -> Result<Value, Failure> {
        let pod: Value = serde_json::from_str(&self.api(cluster, "")?.stdout).unwrap_or_default();
        Ok(pod["status"].clone())
    }

    /// Waits until the kubelet reports it as ready.
    pub fn wait(self, cluster: &Cluster) -> TestResult {
        let mut status = Value::Null;
        let ready = patiently(self.name, || {
            status = self.status(cluster)?;
            Ok(status["containerStatuses"][0]["ready"] == true && status["podIP"].is_string())
        });
        ready.map_err(|failure| Failure::new(format!("{failure}: {status}")))
    }

    /// Waits until a tenant's pod runs scripts. The kubelet calls it ready even while its exec is held.
    pub fn wait_for_jobs(self, cluster: &Cluster) -> TestResult {
        let (node, pipe) = (
            cluster.node(self.node)?,
            format!("/run/jobs/{}/in", self.name),
        );
        patiently(&pipe, || Ok(node.run(&["test", "-p", &pipe])?.ok().is_ok()))
    }

    /// Deletes it, and waits until the kubelet has stopped it.
    pub fn delete(self, cluster: &Cluster) -> TestResult {
        self.api(cluster, "--request DELETE")?.ok()?;
        patiently(&format!("the end of {}", self.name), || {
            Ok(self.api(cluster, "")?.stdout.contains("NotFound"))
        })
    }

    /// A port on its own address.
    pub fn at(self, cluster: &Cluster, port: u16) -> Result<String, Failure> {
        let found = self.client(cluster)?.sh("hostname -i")?;
        let address: Result<Ipv4Addr, _> = found.stdout.trim().parse();
        let address = address.map_err(|_| Failure::new(found.describe()))?;
        Ok(format!("{address}:{port}"))
    }

    /// The names of its running containers, each with a process's ScID. The sandbox has an empty name.
    pub fn zones(self, processes: &[Value]) -> Vec<(String, u64)> {
        let text = |process: &Value, key| process["container"][key].as_str().map(str::to_owned);
        let of_this_pod = |process: &Value| {
            let pod = format!("{}/{}", text(process, "namespace")?, text(process, "pod")?);
            let name = text(process, "name").unwrap_or_default();
            (pod == self.name).then_some((name, process["scid"].as_u64()?))
        };
        let mut zones: Vec<_> = processes.iter().filter_map(of_this_pod).collect();
        zones.sort_unstable();
        zones.dedup();
        zones
    }

    /// TCP and UDP work to an address.
    pub fn reaches(self, cluster: &Cluster, to: &str) -> TestResult {
        self.client(cluster)?.reaches(&[to.to_owned()])
    }

    /// TCP and UDP fail to an address, and the node of `server` logs a denial between the two pods' zones.
    pub fn is_denied(self, cluster: &Cluster, to: &str, server: Self) -> TestResult {
        let zones = [self.zone, server.zone].map(|zone| zone.to_string());
        let node = cluster.node(server.node)?;
        is_denied(self.client(cluster)?, to, node, [&zones[0], &zones[1]])
    }

    /// The same for an address that is `outside`, which its own node denies.
    pub fn is_kept_in(self, cluster: &Cluster, to: &str) -> TestResult {
        let (node, zone) = (cluster.node(self.node)?, self.zone.to_string());
        is_denied(self.client(cluster)?, to, node, [&zone, "outside"])
    }
}

/// TCP and UDP fail to an address, and `node` logs a denial between two zones for each.
pub fn is_denied(client: Client<'_>, to: &str, node: &Node, zones: [&str; 2]) -> TestResult {
    ["tcp", "udp"].into_iter().try_for_each(|protocol| {
        let mark = node.kernel_mark();
        client.send(protocol, to, DENIED_MS)?.says("answered=0")?;
        let [source, target] = zones;
        let (source, target) = (format!(" sscid={source} "), format!(" tscid={target} "));
        logged(node, mark, &[&source, &target, &format!(" {protocol} ")]).map(drop)
    })
}

/// Waits for a denial with all these parts after a mark, and returns its line.
pub fn logged(node: &Node, mark: u64, parts: &[&str]) -> Result<String, Failure> {
    let mut found = None;
    crate::support::policies::until(&format!("{} to deny {parts:?}", node.name), || {
        let mut lines = denials::since(node, mark).into_iter();
        found = lines.find(|line| parts.iter().all(|part| line.contains(part)));
        Ok(found.is_some())
    })?;
    Ok(found.unwrap_or_default())
}
