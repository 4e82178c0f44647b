//! Pod networks and Services change no verdict.

use super::super::docker::clients::Client::Outside;
use super::pods::{
    BLOG_DB, BLOG_PRIVILEGED, BLOG_WEB, DNS, GUEST, Pod, SHOP_DB_FAR, SHOP_DB_NEAR, SHOP_WEB,
    create, is_denied, logged, patiently,
};
use super::{RULED, SET_UP, SET_UP_BY_HAND, UNRULED, machines, run, under};
use crate::support::policies::until;
use dsi_harness::check;
use dsi_harness::cluster::Cluster;
use dsi_harness::node::Node;
use dsi_harness::suite::TestResult;

/// The Services of the three databases. Each leads to [`RULED`], as do its node ports.
pub const SHOP_NEAR: &str = "10.96.0.21:80";
pub const SHOP_FAR: &str = "10.96.0.22:80";
pub const BLOG: &str = "10.96.0.32:80";

/// A Service's port on a node.
fn on(node: &Node, service: &str) -> String {
    let number = service.trim_start_matches("10.96.0.").replace(":80", "");
    format!("{}:300{number}", node.ip)
}

/// Each tenant reaches its own databases at these addresses, and not the other's.
fn tenants_are_apart(cluster: &Cluster, [near, far, blog]: [&str; 3]) -> TestResult {
    for (to, server) in [(near, SHOP_DB_NEAR), (far, SHOP_DB_FAR)] {
        SHOP_WEB.reaches(cluster, to)?;
        BLOG_WEB.is_denied(cluster, to, server)?;
    }
    BLOG_WEB.reaches(cluster, blog)?;
    SHOP_WEB.is_denied(cluster, blog, BLOG_DB)?;
    // From colby, whose kube-proxy has the other mode.
    BLOG_PRIVILEGED.reaches(cluster, blog)?;
    GUEST.is_denied(cluster, blog, BLOG_DB)?;
    SHOP_DB_FAR.reaches(cluster, near)?;
    BLOG_PRIVILEGED.is_denied(cluster, near, SHOP_DB_NEAR)
}

pub fn direct(cluster: &Cluster) -> TestResult {
    let [near, far, blog] = [SHOP_DB_NEAR, SHOP_DB_FAR, BLOG_DB].map(|db| db.at(cluster, RULED));
    tenants_are_apart(cluster, [&near?, &far?, &blog?])?;
    SHOP_WEB.is_denied(cluster, &SHOP_DB_FAR.at(cluster, UNRULED)?, SHOP_DB_FAR)
}

pub fn cluster_ip(cluster: &Cluster) -> TestResult {
    tenants_are_apart(cluster, [SHOP_NEAR, SHOP_FAR, BLOG])
}

/// A pod reaches itself through its Service.
pub fn hairpin(cluster: &Cluster) -> TestResult {
    let pods = [(SHOP_DB_NEAR, SHOP_NEAR), (SHOP_DB_FAR, SHOP_FAR)];
    for (pod, service) in pods {
        pod.reaches(cluster, service)?;
    }
    let deny = "<deny from='shop_db' to='shop_db'/></DSP>";
    under(cluster, ("</DSP>", deny), || {
        (pods.into_iter()).try_for_each(|(pod, service)| pod.is_denied(cluster, service, pod))
    })
}

/// Each node's ports lead to backends on both nodes.
pub fn node_port(cluster: &Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    [munster, colby].into_iter().try_for_each(|node| {
        let [near, far, blog] = [SHOP_NEAR, SHOP_FAR, BLOG].map(|service| on(node, service));
        tenants_are_apart(cluster, [&near, &far, &blog])
    })
}

/// kube-proxy gives a client the node's address, and it stays `outside`.
pub fn outside(cluster: &Cluster) -> TestResult {
    let [munster, colby, gateway] = machines(cluster)?;
    for node in [munster, colby] {
        Outside(gateway).reaches(&[on(node, BLOG)])?;
        let shop = on(node, SHOP_FAR);
        is_denied(Outside(gateway), &shop, colby, ["outside", "11"])?;
    }
    let upstream = format!("{}:{RULED}", gateway.ip);
    SHOP_WEB.reaches(cluster, &upstream)?;
    BLOG_WEB.is_kept_in(cluster, &upstream)
}

pub fn names(cluster: &Cluster) -> TestResult {
    let (colby, query) = (
        cluster.node(DNS.node)?,
        "nslookup -type=a db.shop.svc.cluster.local.",
    );
    for pod in [SHOP_WEB, BLOG_PRIVILEGED] {
        let client = pod.client(cluster)?;
        until("an address", || {
            Ok(client.sh(query)?.stdout.contains("10.96.0.22"))
        })?;
    }
    let mark = colby.kernel_mark();
    GUEST.client(cluster)?.sh(query)?.says_not("10.96.0.22")?;
    logged(colby, mark, &[" sscid=40 ", " tscid=30 ", ":53 "]).map(drop)
}

/// The tunnel carries the pod networks too.
pub fn encrypted(cluster: &Cluster) -> TestResult {
    let in_the_clear = || {
        let mark = cluster.switch.mark();
        (SHOP_WEB.client(cluster)?).wait_for(&[SHOP_FAR.into()])?;
        cluster_ip(cluster)?;
        let frames = cluster.switch.frames_since(mark)?;
        let mut ports = frames.iter().filter_map(|frame| frame.ipv4()?.ports());
        Ok::<_, dsi_harness::fault::Failure>(ports.any(|(_, to)| to == RULED))
    };
    check!(!in_the_clear()?, "pods' packets are on the wire");
    under(cluster, ("<DSP ", "<DSP encryption='optional' "), || {
        until("packets outside the tunnel", in_the_clear)
    })
}

/// Waits until `dsictl status` has a text, or has it no more.
fn wait_status(node: &Node, text: &str, is_there: bool) -> TestResult {
    until(&format!("'{text}' in the status: {is_there}"), || {
        let status = node.sh("dsictl status")?.stdout;
        Ok(status.contains("colby") && status.contains(text) == is_there)
    })
}

/// The networks cannot be removed while a policy for pods is enforced.
const PERMISSIVE: (&str, &str) = (r#"mode="enforcing""#, r#"mode="permissive""#);

pub fn found(cluster: &Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    under(cluster, PERMISSIVE, || {
        let forget = "dsictl net kubernetes --remove; dsictl net unaccept 10.244.0.0/16";
        run(munster, forget)?;
        let found = run(munster, SET_UP)?.says("pods      10.244.0.0/16")?;
        found.says("services  10.96.0.0/12").map(drop)
    })?;
    (SHOP_WEB.client(cluster)?).wait_for(&[SHOP_FAR.into()])
}

/// A pod with a route of its own sends one datagram to another node as soon as it starts.
pub fn new_pod(cluster: &Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    let (pod, config) = (
        Pod::new("shop/first", "colby", 10),
        "/etc/cni/net.d/05-routed.conflist",
    );
    let ptp = r#"{"cniVersion": "1.0.0", "name": "routed", "plugins": [{"type": "ptp",
        "ipam": {"type": "host-local", "subnet": "10.244.9.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}"#;
    colby.write(config, ptp)?;
    let to = SHOP_DB_NEAR.at(cluster, RULED)?;
    run(
        munster,
        "ip route add 10.244.9.0/24 via 10.77.0.2; systemctl stop ssd",
    )?;
    let held = || {
        create(cluster, &format!("first {to}"))?;
        let log = "journalctl -u smd | grep 'the pod shop/first waits: no server has confirmed its address 10.244.9.'";
        patiently("the pod to wait", || Ok(colby.sh(log)?.ok().is_ok()))?;
        colby.sh("test ! -e /run/jobs/shop/first/result")?.ok()?;
        SHOP_WEB.reaches(cluster, SHOP_FAR)
    };
    let result = held();
    run(munster, "systemctl start ssd")?;
    result?;
    pod.wait_for_jobs(cluster)?;
    run(
        colby,
        &format!("rm {config}; cat /run/jobs/shop/first/result"),
    )?
    .says("answered=1")?;
    run(munster, "dsictl node address ls colby")?.says_not("10.244.9.")?;
    pod.delete(cluster)
}

pub fn pod_network(cluster: &Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let to = SHOP_DB_FAR.at(cluster, RULED)?;
    run(munster, "dsictl net unaccept 10.244.0.0/16")?;
    let forgotten = || {
        wait_status(munster, "munster: ADDRESS REFUSED: 10.244.1.0/24", true)?;
        wait_status(munster, "colby: ADDRESS REFUSED: 10.244.2.0/24", true)?;
        SHOP_WEB.is_kept_in(cluster, &to)
    };
    let result = forgotten();
    run(munster, SET_UP_BY_HAND)?;
    result?;
    wait_status(munster, "ADDRESS REFUSED", false)?;
    SHOP_WEB.reaches(cluster, &to)
}

pub fn service_range(cluster: &Cluster) -> TestResult {
    let (munster, advice) = (cluster.node("munster")?, "Service range");
    let remove = "dsictl net kubernetes --remove";
    munster.sh(remove)?.exits_with(1)?.says("selects pods")?;
    under(cluster, PERMISSIVE, || {
        run(munster, remove)?;
        let result = wait_status(munster, advice, true)
            .and_then(|()| {
                munster
                    .sh("sed s/permissive/enforcing/ /root/policy.xml | dsictl policy apply -")
                    .map_err(Into::into)
            })
            .and_then(|refused| refused.exits_with(1)?.says("dsictl net kubernetes"));
        run(munster, SET_UP_BY_HAND)?;
        result.map(drop)
    })?;
    wait_status(munster, advice, false)?;
    SHOP_WEB.reaches(cluster, SHOP_FAR)
}

/// The link-local address that NodeLocal DNSCache puts on a dummy belongs to the node, so rules name its server's zone.
pub fn node_local(cluster: &Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let add = "ip link add nodelocaldns type dummy; ip addr add 169.254.20.10/32 dev nodelocaldns";
    run(munster, add)?;
    let to = format!("169.254.20.10:{RULED}");
    let verdicts = || {
        let serve = |mode| munster.spawn(mode, &["dsi-traffic", mode, "--bind", &to]);
        let _servers = [serve("udp-server")?, serve("tcp-server")?];
        let rule =
            format!("<allow from='shop_web' to='default' tcp='{RULED}' udp='{RULED}'/></DSP>");
        under(cluster, ("</DSP>", &rule), || {
            (SHOP_WEB.client(cluster)?).wait_for(std::slice::from_ref(&to))?;
            SHOP_WEB.reaches(cluster, &to)?;
            is_denied(BLOG_WEB.client(cluster)?, &to, munster, ["20", "2"])
        })
    };
    let result = verdicts();
    run(munster, "ip link del nodelocaldns")?;
    result
}

/// The status reports the devices of network plugins with which rules would miss pods' traffic.
pub fn other_plugins(cluster: &Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let rename = |old, new| format!("ip link set {old} name {new}");
    for (change, undo, warning) in [
        (
            "ip link add cilium_host type veth peer name cilium_net".to_owned(),
            "ip link del cilium_host".to_owned(),
            "runs Cilium",
        ),
        (
            rename("cni0", "pods0"),
            rename("pods0", "cni0"),
            "cannot find this node's pod network",
        ),
    ] {
        run(munster, &change)?;
        let result = wait_status(munster, warning, true);
        run(munster, &undo)?;
        result?;
        wait_status(munster, warning, false)?;
    }
    (SHOP_WEB.client(cluster)?).wait_for(&[SHOP_DB_FAR.at(cluster, RULED)?])
}
