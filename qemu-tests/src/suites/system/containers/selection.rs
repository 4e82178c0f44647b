//! Which zone a container gets, and that it keeps the zone however it is run.

use super::{BY_NAME, ENGINES, Engine, NORTH, PINNED, PLAIN, PROBED, SHOP, SOUTH, UNSELECTED};
use super::{attempt, denials, image_id, in_zones, logged, probe, probed, run};
use dsi_harness::cluster::Cluster;
use dsi_harness::node::Node;
use dsi_harness::suite::TestResult;

const BY_IMAGE: &str = "31";
const BY_TAG: &str = "32";
const BY_DIGEST: &str = "33";

pub fn selectors(node: &Node) -> TestResult {
    let mut cases = Vec::new();
    for engine in ["docker", "podman", "ctr"] {
        for (name, image, zone) in [
            ("named", PLAIN, BY_NAME),
            ("other", "docker.io/library/tools:1", BY_IMAGE),
            ("other", "docker.io/library/tools:2", BY_TAG),
            ("other", PINNED, BY_DIGEST),
            ("south-job", SHOP, SOUTH),
            // Only the name matches, and only the image. `tools` does not match another registry's either.
            ("south-job", PLAIN, UNSELECTED),
            ("other", SHOP, UNSELECTED),
        ] {
            cases.push((probe(engine, "", name, image), zone));
        }
    }
    // podman finds localhost/tools first.
    cases.push((probe("docker", "", "other", "tools:2"), BY_TAG));
    cases.push((probe("podman", "", "other", "tools:2"), UNSELECTED));
    let id = image_id(node, PINNED)?;
    for Engine { name: engine, .. } in ENGINES {
        cases.push((probe(engine, "", "other", &id), BY_DIGEST));
    }
    in_zones(node, &cases)
}

/// `left-*` and `*-ends` are equally specific, and belong to different zones.
pub fn tie(cluster: &mut Cluster) -> TestResult {
    let (node, marks) = (cluster.node("munster")?, cluster.console_marks());
    let start = |name| probe("docker", "", name, PLAIN);
    in_zones(
        node,
        &[
            (start("left-only"), BY_NAME),
            (start("only-ends"), BY_IMAGE),
        ],
    )?;
    let (mark, refused) = (node.kernel_mark(), ["reason=unclassified-container"]);
    attempt(node, &start("left-ends"))?.says_not("result=")?;
    logged(node, mark, &refused, 1)?;
    node.poll(&["journalctl", "--unit", "smd"], "left-ends")?;
    denials::only(cluster, &marks, &[PROBED, &refused])
}

pub fn options(node: &Node) -> TestResult {
    let hardened = "--security-opt no-new-privileges --cap-drop ALL --read-only --user 65534";
    let mut cases = Vec::new();
    let mut add = |engine: &str, options: &str| {
        cases.push((probe(engine, options, "north-job", SHOP), NORTH));
    };
    for runtime in ["runc", "crun"] {
        for options in [hardened, "--init --tty", "--privileged --pid host"] {
            add("docker", &format!("--runtime {runtime} {options}"));
            add("podman", &format!("--runtime {runtime} {options}"));
        }
        add(
            "podman",
            &format!("--runtime {runtime} --userns auto --network bridge"),
        );
        add("ctr", &format!("--runc-binary {runtime}"));
    }
    add("docker", "--cgroup-parent tenants.slice");
    add("podman", "--cgroup-parent tenants.slice");
    add("podman", "--cgroups split");
    add("podman", "--cgroups disabled");
    // podman takes only one kind of network.
    for (script, _) in &mut cases {
        if script.contains("--network bridge") {
            *script = script.replace("--network host", "");
        }
    }
    in_zones(node, &cases)
}

pub fn sessions(node: &Node) -> TestResult {
    for runtime in ["runc", "crun"] {
        for Engine { name: engine, .. } in ENGINES {
            let userns = if engine == "podman" {
                "--userns auto:size=65536"
            } else {
                ""
            };
            run(
                node,
                &format!(
                    "{engine} run -d --name north-idle --runtime {runtime} {userns} --stop-signal KILL \
                     --security-opt no-new-privileges {SHOP} sleep 86400"
                ),
            )?;
            // 4000 is the uid of a `user` selector.
            let exec = |options| (format!("{engine} exec {options} north-idle probe"), NORTH);
            let result = in_zones(node, &["", "--tty --user 4000"].map(exec));
            run(node, &format!("{engine} rm --force north-idle"))?;
            result?;
        }
        let start =
            format!("ctr run -d --net-host --runc-binary {runtime} {SHOP} north-idle sleep 86400");
        run(node, &start)?;
        let exec = "ctr task exec --exec-id session north-idle probe";
        let result = in_zones(node, &[(exec.to_owned(), NORTH)]);
        run(
            node,
            "ctr task rm --force north-idle; ctr container rm north-idle",
        )?;
        result?;
    }
    for Engine { name: engine, .. } in ENGINES {
        let mark = node.kernel_mark();
        run(
            node,
            &format!(
                "{engine} run -d --name north-idle --network host --stop-signal KILL \
                 --health-cmd probe --health-interval 10s --health-timeout 5m {SHOP} sleep 86400"
            ),
        )?;
        let health = "{{.State.Health.Status}}.";
        let healthy = node.poll(
            &[engine, "inspect", "--format", health, "north-idle"],
            "healthy.",
        );
        run(node, &format!("{engine} rm --force north-idle"))?;
        healthy?.says_not("unhealthy")?;
        probed(node, mark, 1, NORTH)?;
    }
    Ok(())
}

pub fn everyday(node: &Node) -> TestResult {
    let program =
        "trap \"echo stopped; exit\" TERM; echo started; while :; do sleep 5 & wait; done";
    for Engine { name: engine, .. } in ENGINES {
        let says =
            |command: &str, text: &str| run(node, &format!("{engine} {command}"))?.says(text);
        let start = format!("{engine} run -d --init --name north-daily {SHOP} sh -c '{program}'");
        run(node, &start)?;
        node.poll(&[engine, "logs", "north-daily"], "started")?;
        says("top north-daily", "sleep 5")?;
        says("stats --no-stream north-daily", "north-daily")?;
        run(
            node,
            &format!(
                "echo {engine} >/root/sent
                 {engine} cp /root/sent north-daily:/copy
                 {engine} cp north-daily:/copy /root/received
                 cmp /root/sent /root/received
                 {engine} pause north-daily
                 {engine} unpause north-daily
                 echo piped | {engine} exec --interactive north-daily sh -c 'cat >/piped'"
            ),
        )?;
        says(
            "exec --tty north-daily sh -c 'tty; cat /piped'",
            "/dev/pts/",
        )?
        .says("piped")?;
        says("stop --time 600 north-daily", "north-daily")?;
        says("logs north-daily", "stopped")?;
        says("rm north-daily", "north-daily")?;
    }
    Ok(())
}

/// The container fails once, so that its restart policy starts it again. Then the administrator restarts it.
pub fn restarts(node: &Node) -> TestResult {
    let program = "probe; [ -e /ran ] && exec sleep 86400; : >/ran; exit 1";
    for Engine { name: engine, .. } in ENGINES {
        let mark = node.kernel_mark();
        run(
            node,
            &format!(
                "{engine} run -d --name north-again --network host --restart on-failure --stop-signal KILL \
                 {SHOP} sh -c '{program}'"
            ),
        )?;
        probed(node, mark, 2, NORTH)?;
        run(node, &format!("{engine} restart north-again"))?;
        probed(node, mark, 3, NORTH)?;

        // A new name counts from the next start.
        let mark = node.kernel_mark();
        let rename =
            format!("{engine} rename north-again south-again; {engine} restart south-again");
        run(node, &rename)?;
        let result = probed(node, mark, 1, SOUTH);
        run(node, &format!("{engine} rm --force south-again"))?;
        result?;
    }
    Ok(())
}

/// Docker's classic builder, BuildKit, which Compose uses, and podman's.
pub fn builds(node: &Node) -> TestResult {
    node.write(
        "/root/build/Dockerfile",
        format!("FROM {SHOP}\nRUN probe\n"),
    )?;
    node.write(
        "/root/build/compose.yaml",
        "services: {built: {build: .}}\n",
    )?;
    let builders = [
        "docker build --no-cache .",
        "docker compose --progress plain build --no-cache",
        "podman build --no-cache --pull=never .",
    ];
    in_zones(
        node,
        &builders.map(|build| (format!("cd /root/build; {build}"), UNSELECTED)),
    )
}
