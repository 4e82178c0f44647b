//! Docker's volumes, one-off containers and build steps.

use super::{DENIED, POLICY, attempt, confine, in_unit, poll, run};
use crate::suites::services::denials::denied;
use crate::support::machines::apply;
use dsi_harness::cluster::Cluster;
use dsi_harness::node::Node;
use dsi_harness::suite::TestResult;

const PAGE: &str = "hello from outside";

fn start_docker(node: &Node) -> TestResult {
    let import = "docker image inspect shop >/dev/null || docker import /srv/image.tar shop";
    run(node, &format!("systemctl start docker; {import}")).map(drop)
}

/// Serves the page on the gateway's ports 80 and 7101.
fn serve(cluster: &Cluster) -> TestResult {
    let script = format!(
        "mkdir /www || exit 0; echo {PAGE} >/www/index.html; for port in 80 7101; do busybox httpd -p $port -h /www; done"
    );
    cluster.node("gateway")?.sh(&script)?.ok().map(drop)
}

fn fetch(port: u16) -> String {
    format!("wget -q -T 10 -O - 10.77.0.2:{port}")
}

pub fn volumes(cluster: &mut Cluster) -> TestResult {
    let zones = r#"<zone name="orders" ScID="40"><workload container="orders"/></zone>"#;
    let node = confine(cluster, ["", ""], zones)?;
    start_docker(node)?;
    run(
        node,
        "mkdir -p /home/bound /home/mirrored /mnt/b; mount -o vers=3,tcp,mountproto=tcp,nolock munster:/srv/nfs/b /mnt/b
         docker volume create -o type=nfs -o o=addr=10.77.0.1,vers=3,tcp,mountproto=tcp,nolock -o device=:/srv/nfs/a nfs
         docker volume create -o type=none -o o=bind -o device=/home/bound bound
         docker volume create fuse; bindfs /home/mirrored /var/lib/docker/volumes/fuse/_data",
    )?;
    let mounts = "-v nfs:/nfs -v bound:/bound -v fuse:/fuse -v plain:/plain -v /mnt/b:/other";
    let start = format!("docker run --detach --stop-signal KILL --name orders {mounts} shop");
    run(node, &format!("{start} busybox sleep 100000"))?;
    let inside = |script: &str| attempt(node, &format!("docker exec orders sh -ec '{script}'"));
    inside("for at in nfs bound fuse plain; do echo x >/$at/order; done
            cd /plain; busybox mkdir sub; busybox ln -s /etc/passwd out; busybox ln -s ../order sub/within")?
        .ok()?;
    inside("echo x >/other/order")?.says(DENIED)?;
    let volumes = "/var/lib/docker/volumes";
    in_unit(node, "web", "", &format!("cat {volumes}/nfs/_data/order"))?.says(DENIED)?;
    attempt(node, &format!("cat {volumes}/plain/_data/out"))?.says(DENIED)?;
    run(node, &format!("cat {volumes}/plain/_data/sub/within"))?;

    // The next FUSE mount gets the device number of the volume.
    let device = format!("stat -c %d {volumes}/fuse/_data");
    run(
        node,
        &format!(
            "device=$({device}); docker rm --force orders; umount {volumes}/fuse/_data
             for n in $(seq 30); do
               mkdir -p /mnt/later/$n; bindfs /home/mirrored /mnt/later/$n
               if [ $(stat -c %d /mnt/later/$n) = $device ]; then ln -s $n /mnt/later/same; break; fi
             done; test -e /mnt/later/same"
        ),
    )?;
    let later =
        "docker run --rm --name orders -v /mnt/later/same:/later shop sh -c 'echo x >/later/order'";
    attempt(node, later)?.says(DENIED)?;
    run(node, "rm /mnt/later/same; umount /mnt/b /mnt/later/*").map(drop)
}

pub fn one_off(cluster: &mut Cluster) -> TestResult {
    let unrelated = r#"<zone name="other" ScID="41"><workload container="other"/></zone>"#;
    let node = confine(cluster, ["", ""], unrelated)?;
    start_docker(node)?;
    serve(cluster)?;
    node.write(
        "/root/store/compose.yaml",
        "services: {app: {image: shop, container_name: store, command: 'httpd -f', stop_signal: KILL}}\n",
    )?;
    let compose =
        |arguments: &str| attempt(node, &format!("cd /root/store; docker compose {arguments}"));
    compose(&format!("run --rm app {}", fetch(7101)))?.says_not(PAGE)?;
    poll(node, "dsictl status", "store-app-run-")?.says("dsi/unselected")?;
    compose("up --detach")?.ok()?;
    let inferred = run(node, "dsictl policy infer")?.stdout;
    let zone = inferred
        .split_inclusive("</zone>")
        .find(|it| it.contains(r#"container="store""#));
    let zone = zone
        .and_then(|it| it.rfind("<zone ").map(|at| &it[at..]))
        .unwrap_or_default();
    let name = zone.split('"').nth(1).unwrap_or_default();
    let policy = format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" files="confined">{zone}
           <allow from="{name}" to="10.77.0.2" tcp="80"/>
           <allow from="default" to="default outside"/><allow from="outside" to="default" tcp="22"/></DSP>"#
    );
    node.write(POLICY, policy)?;
    // A running container cannot leave the built-in zone.
    compose("down")?.ok()?;
    apply(node, POLICY)?;
    compose(&format!("run --rm app {}", fetch(80)))?.says(PAGE)?;
    let mark = node.kernel_mark();
    compose(&format!("run --rm app {}", fetch(7101)))?.says_not(PAGE)?;
    node.wait_kernel_line(mark, " -> 10.77.0.2:7101 ")?;
    compose("down")?.ok().map(drop)
}

pub fn builds(cluster: &mut Cluster) -> TestResult {
    let zone = r#"<zone name="any" ScID="50"><workload image="*"/></zone><allow from="any" to="10.77.0.2" tcp="80"/>"#;
    let node = confine(cluster, ["", ""], zone)?;
    start_docker(node)?;
    serve(cluster)?;
    let build = |port| {
        let step = format!(
            "{} >/page && busybox chmod u+s /page && cat /page",
            fetch(port)
        );
        node.write("/root/build/Dockerfile", format!("FROM shop\nRUN {step}\n"))?;
        attempt(
            node,
            "docker buildx build --no-cache --progress plain /root/build",
        )
    };
    build(80)?.ok()?.says(PAGE)?;
    let mark = node.kernel_mark();
    build(7101)?.says_not(PAGE)?;
    denied(node, mark, 50, "outside").map(drop)
}
