//! Every process of a pod is in the pod's zone, and the administrator's commands name the pod.

use super::networks::{BLOG, SHOP_FAR};
use super::pods::{
    BLOG_PRIVILEGED, BLOG_WEB, GUEST, KUBECTL, PODS, Pod, SHOP_DB_FAR, SHOP_WEB, create, logged,
    patiently, processes,
};
use super::{RULED, UNRULED, machines, run, under};
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::suite::TestResult;
use dsi_harness::{check, check_eq};

/// The sandbox and the container of each of these pods are in its zone.
fn are_in_their_zones(cluster: &Cluster, node: &str, pods: &[Pod]) -> TestResult {
    let running = processes(cluster, node)?;
    for pod in pods.iter().filter(|pod| pod.node == node) {
        let expected = ["", "main"].map(|name| (name.to_owned(), pod.zone));
        check_eq!(pod.zones(&running), expected, "{}", pod.name);
    }
    Ok(())
}

pub fn zones(cluster: &Cluster) -> TestResult {
    are_in_their_zones(cluster, "munster", &PODS)?;
    are_in_their_zones(cluster, "colby", &PODS)
}

pub fn exec(cluster: &Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    let connect = |pod: Pod, to| {
        let pod = pod.name.replace('/', " ");
        let client = format!("dsi-traffic tcp-client --to {to} --timeout-ms 60000");
        run(
            colby,
            &format!("{KUBECTL} exec --namespace {pod} -- {client} || true"),
        )
    };
    for (own, other, to) in [
        (SHOP_WEB, BLOG_WEB, SHOP_FAR),
        (BLOG_PRIVILEGED, GUEST, BLOG),
    ] {
        connect(own, to)?.says("result=ok")?;
        let mark = colby.kernel_mark();
        connect(other, to)?.says("answered=0")?;
        logged(colby, mark, &[&format!(" sscid={} ", other.zone)])?;
    }
    Ok(())
}

/// The pod has an init container and an exec probe for its start, which succeed only in its zone. Its readiness probe is
/// HTTP, and its liveness probe TCP.
pub fn probes(cluster: &Cluster) -> TestResult {
    let pod = Pod::new("shop/probed", "colby", SHOP_WEB.zone);
    let colby = cluster.node(pod.node)?;
    let has = |kind: &str, result: &str| {
        let metrics = run(colby, "curl -sk https://127.0.0.1:10250/metrics/probes")?.stdout;
        let labels = format!("probe_type=\"{kind}\",result=\"{result}\"");
        Ok::<_, Failure>(metrics.contains(&labels))
    };
    let mark = colby.kernel_mark();
    let [allowed, denied] = [RULED, UNRULED].map(|port| SHOP_DB_FAR.at(cluster, port));
    create(cluster, &format!("probes {} {}", allowed?, denied?))?;
    patiently("the exec probe", || has("Startup", "successful"))?;
    for (kind, port) in [("Readiness", ":8080 "), ("Liveness", ":8081 ")] {
        logged(colby, mark, &[" sscid=2 ", " tscid=10 ", port])?;
        patiently(kind, || has(kind, "failed"))?;
        check!(!has(kind, "successful")?, "{kind} succeeded without a rule");
    }
    let rule = "<allow from='default' to='shop_web' tcp='8080 8081'/></DSP>";
    under(cluster, ("</DSP>", rule), || {
        pod.wait(cluster)?;
        patiently("the TCP probe", || has("Liveness", "successful"))?;
        pod.delete(cluster)
    })
}

pub fn commands(cluster: &Cluster) -> TestResult {
    let [munster, colby, _] = machines(cluster)?;
    let listed = run(munster, "dsictl ps --node colby")?;
    let parts = ["shop_db", "shop/db-far/main", "registry.example/tools:1"];
    check!(
        (listed.stdout.lines()).any(|line| parts.iter().all(|part| line.contains(part))),
        "no line has {parts:?}: {}",
        listed.describe()
    );

    SHOP_WEB.reaches(cluster, SHOP_FAR)?;
    // A busy node may not list its containers in time.
    let mut flows = String::new();
    patiently("the pods at both ends of a flow", || {
        flows = (munster.sh("dsictl flows --container shop/web --to shop_db")?).stdout;
        Ok(flows.contains("shop/web/main") && flows.contains("shop/db-far/main"))
    })?;
    check!(!flows.contains("blog"), "another pod's flows: {flows}");

    // The leader waits only briefly for the sender's report, which a busy node may miss.
    patiently("a denial with the pods at both ends", || {
        let mark = colby.kernel_mark();
        BLOG_WEB.is_denied(cluster, SHOP_FAR, SHOP_DB_FAR)?;
        let denial = logged(colby, mark, &[" sscid=20 ", " tcp "])?;
        let id = denial.rsplit_once(" id=").unwrap_or_default().1.trim();
        let explained = munster.poll(&["dsictl", "explain", id], "pod shop/db-far")?;
        Ok(explained.stdout.contains("pod blog/web"))
    })
}

/// colby has kube-proxy, the name server and tenants' pods.
pub fn infer(cluster: &Cluster) -> TestResult {
    let [_, colby, _] = machines(cluster)?;
    let infer = "cd /root; dsictl policy infer >inferred.xml; dsictl policy validate inferred.xml >&2; cat inferred.xml";
    let policy = run(colby, infer)?.stdout;
    for part in [
        "k8s-app=kube-dns",
        "k8s_namespace=\"kube-system\"",
        "k8s_namespace=\"shop\"",
    ] {
        check!(policy.contains(part), "no {part} in {policy}");
    }
    // blog has a privileged pod too.
    let grants = Vec::from_iter(
        policy
            .lines()
            .filter(|it| it.contains(" kernel=") && it.contains("net_admin")),
    );
    check!(
        grants.iter().any(|it| it.contains("kube")) && !grants.iter().any(|it| it.contains("blog")),
        "{policy}"
    );
    Ok(())
}

/// The kubelet retries, so the pod starts once the manager is back.
pub fn without_manager(cluster: &Cluster) -> TestResult {
    let pod = Pod::new("blog/late", "colby", BLOG_WEB.zone);
    let colby = cluster.node(pod.node)?;
    let mark = colby.kernel_mark();
    run(colby, "systemctl stop smd")?;
    let stopped = || {
        create(cluster, "late")?;
        logged(colby, mark, &["reason=unclassified-container"])?;
        run(colby, "test ! -e /run/jobs/blog/late/in")?;
        BLOG_PRIVILEGED.reaches(cluster, BLOG)
    };
    let result = stopped();
    run(colby, "systemctl start smd")?;
    result?;
    pod.wait_for_jobs(cluster)?;
    are_in_their_zones(cluster, pod.node, &[pod])?;
    pod.delete(cluster)
}
