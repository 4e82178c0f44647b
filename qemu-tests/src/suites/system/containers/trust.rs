//! What cannot choose a zone, and that no container runs before it has one.

use super::super::docker::clients::Client::Container;
use super::{
    BY_NAME, DEFAULT, ENGINES, Engine, NORTH, PLAIN, PROBED, SHOP, SOUTH, UNSELECTED,
    enforce_without_selectors,
};
use super::{attempt, denials, enforce, in_zones, logged, machines, once, probe, probed, run};
use crate::support::deployment::wait_connected;
use dsi_harness::cluster::Cluster;
use dsi_harness::node::{Node, PATIENCE};
use dsi_harness::suite::TestResult;
use dsi_harness::{check, check_eq};

/// An image whose `USER`, `LABEL`s and labelled program each name a zone.
const CLAIMS: &str = "other.example/claims:1";
const BY_USER: &str = "40";
const BY_LABEL: &str = "41";
/// `probe` on the machine itself.
const HOST_PROBE: &str = "/srv/image/bin/probe";

/// A user runs a tenant's image under a tenant's name.
pub fn rootless(node: &Node) -> TestResult {
    run(
        node,
        "useradd --create-home --uid 5000 visitor
         mount -t tmpfs -o uid=5000,gid=5000,mode=700 home /home/visitor
         systemctl start user@5000",
    )?;
    let as_visitor = |command: &str| {
        format!("runuser --login visitor --command 'XDG_RUNTIME_DIR=/run/user/5000 {command}'")
    };
    run(
        node,
        &as_visitor("podman load --quiet --input /srv/images.tar"),
    )?;
    let start = probe("podman", "", "north-job", SHOP);
    let cases = [
        (as_visitor(&start), DEFAULT),
        (as_visitor(&probe("podman", "", "other", CLAIMS)), DEFAULT),
        (start, NORTH),
    ];
    in_zones(node, &cases)?;
    run(node, "systemctl stop user@5000").map(drop)
}

pub fn image_metadata(node: &Node) -> TestResult {
    let on_host = format!("setpriv --reuid 4000 sh {HOST_PROBE}");
    let mut cases = vec![(on_host, BY_USER)];
    for engine in ["docker", "podman", "ctr"] {
        cases.push((probe(engine, "", "other", CLAIMS), UNSELECTED));
        cases.push((probe(engine, "", "named", CLAIMS), BY_NAME));
    }
    in_zones(node, &cases)
}

pub fn file_label(cluster: &mut Cluster) -> TestResult {
    let (node, marks) = (cluster.node("munster")?, cluster.console_marks());
    let on_host = format!("TRAFFIC=/srv/image/bin/labelled sh {HOST_PROBE}");
    in_zones(node, &[(on_host, BY_LABEL)])?;

    let refused = ["reason=no-transition"];
    let labelled = "labelled tcp-client --to 10.77.0.1:5999 --timeout-ms 60000";
    for Engine { name: engine, .. } in ENGINES {
        // As the first program of a container, it runs in that container's zone.
        for (name, zone) in [("named", BY_NAME), ("other", UNSELECTED)] {
            let mark = node.kernel_mark();
            attempt(node, &once(engine, "", name, CLAIMS, labelled))?.says("answered=0")?;
            probed(node, mark, 1, zone)?;
        }

        let mark = node.kernel_mark();
        let later = format!("sh -c '{labelled}'");
        attempt(node, &once(engine, "", "other", CLAIMS, &later))?.says_not("result=")?;
        logged(node, mark, &refused, 1)?;
    }
    denials::only(cluster, &marks, &[PROBED, &refused])
}

pub fn without_manager(cluster: &mut Cluster) -> TestResult {
    let (node, marks) = (cluster.node("munster")?, cluster.console_marks());
    let mut cases = ["docker", "podman", "ctr"]
        .map(|engine| (probe(engine, "", "north-job", SHOP), NORTH))
        .to_vec();
    cases.push((probe("docker", "", "other", PLAIN), UNSELECTED));
    cases.push(("docker exec north-app probe".to_owned(), NORTH));

    run(node, "systemctl stop smd")?;
    let refused = ["reason=unclassified-container"];
    let stopped = cases.iter().try_for_each(|(script, _)| {
        let mark = node.kernel_mark();
        let output = attempt(node, script)?.says_not("result=")?;
        check!(output.code != Some(0), "{}", output.describe());
        logged(node, mark, &refused, 1)?;
        // A running container needs no manager, also for new programs.
        let mark = node.kernel_mark();
        Container(node, "docker/north-app")
            .sh("probe")?
            .says("result=ok")?;
        probed(node, mark, 1, NORTH)
    });
    run(node, "systemctl start smd")?;
    wait_connected(node, "munster")?;
    stopped?;
    in_zones(node, &cases)?;
    denials::only(cluster, &marks, &[PROBED, &refused])
}

/// The manager moves an idle container into its new zone, and reports one that has a connection.
pub fn older(node: &Node) -> TestResult {
    let is_in = |client: &str, zone| {
        let mark = node.kernel_mark();
        Container(node, client).sh("probe")?.says("result=ok")?;
        probed(node, mark, 1, zone)
    };
    let connect = "dsi-traffic tcp-client --to 10.77.0.1:5998 --count 2 --interval-ms 86400000 >/dev/null 2>&1 &
                   until netstat -tn | grep -q ESTABLISHED; do sleep 1; done";
    enforce_without_selectors(node)?;
    for Engine { name: engine, .. } in ENGINES {
        for name in ["idle", "busy"] {
            run(
                node,
                &format!("sh -e /root/client.sh {engine} late-{engine}-{name}"),
            )?;
            is_in(&format!("{engine}/late-{engine}-{name}"), DEFAULT)?;
        }
        Container(node, &format!("{engine}/late-{engine}-busy")).sh(connect)?;
    }
    enforce(
        node,
        "<zone name='late' ScID='50'><workload container='late-*'/><files write='/run/jobs'/></zone>\
         <allow from='late' to='witness' tcp='5998'/>",
    )?
    .exits_with(6)?;
    for Engine { name: engine, .. } in ENGINES {
        let [idle, busy] = ["idle", "busy"].map(|name| format!("late-{engine}-{name}"));
        node.poll(&["dsictl", "ps"], &idle)?;
        is_in(&format!("{engine}/{idle}"), "50")?;

        let fix = format!("{engine} restart {busy}");
        node.poll(&["dsictl", "status"], &fix)?;
        is_in(&format!("{engine}/{busy}"), DEFAULT)?;
        run(node, &fix)?;
        is_in(&format!("{engine}/{busy}"), "50")?;
        run(node, &format!("{engine} rm --force {idle} {busy}"))?;
    }
    enforce(node, "").map(drop)
}

/// The first act of each container is a connection that `default` may make, and south may not. Each machine starts
/// half of them, several at a time.
pub fn race(cluster: &mut Cluster) -> TestResult {
    const EACH: usize = 25;
    let ([munster, colby], marks) = (machines(cluster)?, cluster.console_marks());
    let connect = "dsi-traffic tcp-client --to 10.77.0.1:5997 --timeout-ms 60000";
    let mut lanes = Vec::new();
    for runtime in ["runc", "crun"] {
        let option = format!("--runtime {runtime}");
        lanes.push((munster, "docker", option.clone(), 2 * EACH));
        lanes.push((colby, "podman", option, EACH));
        lanes.push((colby, "ctr", format!("--runc-binary {runtime}"), EACH));
    }

    let mark = munster.kernel_mark();
    let mut running = Vec::new();
    for (lane, (node, engine, option, count)) in lanes.iter().enumerate() {
        let start = once(
            engine,
            option,
            &format!("south-racer-{lane}-$n"),
            SHOP,
            connect,
        );
        let script = format!("for n in $(seq {count}); do {start}; done");
        running.push(node.spawn(&format!("race-{lane}"), &["sh", "-c", &script])?);
    }
    for (process, (_, engine, option, count)) in running.iter().zip(&lanes) {
        process.join_for(PATIENCE * 100)?;
        let output = process.output()?;
        let refused = output.matches("answered=0").count();
        check_eq!(refused, *count, "refusals of {engine} {option}:\n{output}");
    }
    let as_south = [&format!(" sscid={SOUTH} "), " tscid=90 ", ":5997 "];
    logged(munster, mark, &as_south, 8 * EACH)?;

    for (node, engine, option, _) in &lanes {
        for name in ["north-racer", "unselected"] {
            run(node, &once(engine, option, name, SHOP, connect))?.says("result=ok")?;
        }
    }
    denials::only(cluster, &marks, &[&as_south])
}
