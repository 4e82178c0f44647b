//! Measures what container selectors add to a container's start, and what memory many starts leave behind.
//!
//! Each machine is a cluster of its own. munster's clock counts instructions, one a nanosecond, so the host's speed and
//! load hardly enter its times. colby runs at the emulator's full speed, for the many starts. The results go to
//! `target/bench/container-start.json` and `container-memory.json`. The suite asserts no time.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{ENGINES_SH, SHOP, machines};
use crate::support::deployment::{PORT, wait_connected};
use crate::support::enrol::status;
use crate::support::machines::{COLBY, MUNSTER, apply, provisioning};
use crate::support::packages::join;
use crate::support::policies::until;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::{Failure, Fault};
use dsi_harness::images::repository;
use dsi_harness::node::{Node, PATIENCE};
use dsi_harness::suite::{Need, Suite, TestResult, no_setup};
use dsi_harness::{check, check_eq, tests};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "container-starts",
    proves: "the time that container selectors add to a start is measured, and many starts leave no task, socket or memory behind",
    nodes: &[
        MUNSTER.qemu_args(&["-cpu", "qemu64,+rdrand", "-icount", "shift=0,sleep=on"]),
        COLBY,
    ],
    needs: &[Need::Packages, Need::Machine],
    setup: no_setup,
    tests: tests! {
        "time-is-measured-ok" => time,
        "memory-is-measured-ok" => memory,
    },
};

/// The engines' commands. Without a network a start is shortest, so DSI's share of it is largest.
const ENGINES: [(&str, &str); 3] = [
    (
        "docker",
        "docker run --rm --network none --name job-$n $image",
    ),
    (
        "podman",
        "podman run --rm --network none --name job-$n $image",
    ),
    ("ctr", "ctr run --rm --runc-binary crun $image job-$n"),
];

/// The starts of each engine between two changes of the policy.
const BLOCK: usize = 3;

/// Prints the microseconds from each call of the engine to the container's first output.
const TIMED: &str = r#"
for n in $(seq "$count"); do
  begin=${EPOCHREALTIME/./}
  eval "$start echo started" | { read -r word; echo "$word $((${EPOCHREALTIME/./} - begin))"; cat; }
done"#;

/// A number from the environment.
fn setting(name: &str, default: usize) -> usize {
    let text = std::env::var(name).unwrap_or_default();
    text.parse().unwrap_or(default)
}

/// Runs a script that may take hours, and returns its output.
fn run(node: &Node, script: &str) -> Result<String, Failure> {
    let command = node.command(&["bash", "-ec", script]);
    Ok(command.timeout(PATIENCE * 200).run()?.ok()?.stdout)
}

fn install(node: &Node) -> TestResult {
    run(node, &provisioning(""))?;
    run(node, ENGINES_SH)?;
    let server = format!("{}:{PORT}", node.ip);
    run(
        node,
        &format!("dsictl cluster init shop --server {server}; systemctl start ssd"),
    )?;
    join(node, node)?;
    run(node, "systemctl restart smd")?;
    wait_connected(node, &node.name)
}

/// Applies a policy with 100 zones, which select containers or else units.
fn enforce(node: &Node, containers: bool) -> TestResult {
    let zone = |n| {
        let name = if n == 10 {
            "job"
        } else {
            &format!("tenant{n}")
        };
        let selector = if containers {
            format!("container='{name}-*' image='registry.example/team/*'")
        } else {
            format!("unit='{name}.service'")
        };
        format!("<zone name='{name}' ScID='{n}'><workload {selector}/></zone>")
    };
    let zones: String = (10..110).map(zone).collect();
    let rule =
        "<allow from='default' to='default outside'/><allow from='outside' to='default' tcp='22'/>";
    let policy = format!("<DSP xmlns='urn:dsi:dsp:1' mode='enforcing'>{zones}{rule}</DSP>");
    node.write("/root/policy.xml", policy)?;
    apply(node, "/root/policy.xml").map(drop)
}

/// The manager's metrics of containers.
fn metrics(node: &Node) -> Result<BTreeMap<String, f64>, Failure> {
    let page = run(node, "curl --silent --fail http://127.0.0.1:7432/metrics")?;
    let ours = page
        .lines()
        .filter(|line| line.starts_with("dsi_smd_container"));
    let sample = |line: &str| {
        let (name, value) = line.rsplit_once(' ')?;
        Some((name.to_owned(), value.parse().ok()?))
    };
    Ok(ours.filter_map(sample).collect())
}

/// How many containers the manager has placed, and the seconds that it took for all of them.
fn answers(node: &Node) -> Result<(usize, f64), Failure> {
    let metrics = metrics(node)?;
    let total = |end| {
        let samples = metrics.iter().filter(|(name, _)| name.ends_with(end));
        samples.map(|(_, value)| value).sum::<f64>()
    };
    Ok((total("_seconds_count") as usize, total("_seconds_sum")))
}

/// The milliseconds of some starts.
fn timed(node: &Node, start: &str, count: usize) -> Result<Vec<f64>, Failure> {
    let output = run(
        node,
        &format!("image={SHOP} count={count} start='{start}'{TIMED}"),
    )?;
    let micros = |line: &str| line.strip_prefix("started ")?.parse::<f64>().ok();
    let times: Vec<f64> = output
        .lines()
        .filter_map(micros)
        .map(|us| us / 1e3)
        .collect();
    check_eq!(times.len(), count, "containers that started:\n{output}");
    Ok(times)
}

fn quartiles(mut values: Vec<f64>) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarter| {
        values
            .get(values.len() * quarter / 4)
            .copied()
            .unwrap_or_default()
    })
}

fn save(cluster: &Cluster, name: &str, figures: Value) -> TestResult {
    let dir = repository().join("target/bench");
    std::fs::create_dir_all(&dir).map_err(Fault::host("create", &dir))?;
    let file = dir.join(name);
    let json = json!({"kernel": cluster.images.release, "figures": figures});
    std::fs::write(&file, format!("{json:#}\n")).map_err(Fault::host("write", &file))?;
    println!("     written: {}", file.display());
    Ok(())
}

/// One engine's starts.
#[derive(Default)]
struct Starts {
    without: Vec<f64>,
    with: Vec<f64>,
    manager_seconds: f64,
}

fn time(cluster: &mut Cluster) -> TestResult {
    let [node, _] = machines(cluster)?;
    install(node)?;
    enforce(node, true)?;
    for (_, start) in ENGINES {
        timed(node, start, 1)?;
    }
    let mut all = ENGINES.map(|_| Starts::default());
    for round in 0..setting("DSI_START_PAIRS", 12).div_ceil(BLOCK) {
        // Each policy comes first in every other round, so that a drift cancels out.
        for containers in [round % 2 == 1, round % 2 == 0] {
            enforce(node, containers)?;
            for ((engine, start), starts) in ENGINES.iter().zip(&mut all) {
                let before = answers(node)?;
                let times = timed(node, start, BLOCK)?;
                let after = answers(node)?;
                let asked = after.0 - before.0;
                if containers {
                    check!(
                        asked >= BLOCK,
                        "the manager placed {asked} containers of {engine}"
                    );
                    starts.with.extend(times);
                    starts.manager_seconds += after.1 - before.1;
                } else {
                    check_eq!(asked, 0, "questions without container selectors");
                    starts.without.extend(times);
                }
            }
        }
    }

    let mut figures = Vec::new();
    for ((engine, _), starts) in ENGINES.iter().zip(all) {
        let pairs = starts.with.iter().zip(&starts.without);
        let [low, added, high] = quartiles(pairs.map(|(with, without)| with - without).collect());
        let [_, without, _] = quartiles(starts.without.clone());
        let percent = 100.0 * added / without;
        let manager = 1e3 * starts.manager_seconds / starts.with.len() as f64;
        println!(
            "     {engine}: {without:.0} ms without selectors; they add {added:.1} ms ({percent:.1} %, \
             quartiles {low:.1} and {high:.1}); the manager takes {manager:.1} ms"
        );
        figures.push(json!({
            "engine": engine, "median-ms-without": without, "median-ms-added": added, "percent-added": percent,
            "mean-ms-in-manager": manager, "ms-without": starts.without, "ms-with": starts.with,
        }));
    }
    save(cluster, "container-start.json", figures.into())
}

/// The module's numbers of tasks and sockets.
fn tracked(node: &Node) -> Result<[u64; 2], Failure> {
    let status = status(node)?;
    let count = |name| {
        status[name]
            .as_u64()
            .ok_or_else(|| Failure::new(format!("no {name} in {status}")))
    };
    Ok([count("tasks")?, count("sockets")?])
}

/// Runs the manager under glibc's memusage, which logs the allocated bytes in records of 24 bytes. Resident memory alone
/// cannot tell a leak from the allocator's free space.
const COUNT_ALLOCATIONS: &str = "
mkdir -p /etc/systemd/system/smd.service.d
cat >/etc/systemd/system/smd.service.d/memusage.conf <<END
[Service]
Environment=LD_PRELOAD=libmemusage.so MEMUSAGE_PROG_NAME=smd MEMUSAGE_OUTPUT=/run/dsi/heap
Environment=MEMUSAGE_NO_TIMER=1 MEMUSAGE_BUFFER_SIZE=256
END
systemctl daemon-reload
systemctl restart smd";

/// How much more the manager may hold after all starts than after the first ten. Its queues grow once, by a block each.
const SLACK_KIB: u64 = 64;

/// Prints the memory in use, in KiB, after the minute for which the manager remembers exited processes. Dropping the caches
/// also frees the cgroups of removed containers.
const MEMORY: &str = "
truncate --size 0 /run/dsi/heap
for pass in 1 2 3; do sync; echo 3 >/proc/sys/vm/drop_caches; sleep 20; done
tail -c 24000 /run/dsi/heap | od -An -v -w24 -tu8 | sort -n | awk 'NR == 1 {print int($1 / 1024)}'
awk '/^SUnreclaim:/ {print $2}' /proc/meminfo
awk '/^kmalloc-/ {bytes += $2 * $4} END {print int(bytes / 1024)}' /proc/slabinfo
awk '/^RssAnon:/ {print $2}' /proc/$(systemctl show --value --property MainPID smd)/status";

fn memory(cluster: &mut Cluster) -> TestResult {
    let [_, node] = machines(cluster)?;
    install(node)?;
    run(node, COUNT_ALLOCATIONS)?;
    wait_connected(node, &node.name)?;
    enforce(node, true)?;
    // Each container has a name of its own, and makes a socket and a second process.
    let program = "sh -c 'dsi-traffic udp-server --bind 0.0.0.0:1 --count 0; echo ran'";
    let mut done = 0;
    let mut start = |count: usize| {
        let (first, last) = (done + 1, done + count);
        let script = format!(
            "image={SHOP}; for n in $(seq {first} {last}); do {} {program}; done",
            ENGINES[2].1
        );
        let output = run(node, &script)?;
        check_eq!(
            output.matches("serving ").count(),
            count,
            "containers that made a socket"
        );
        done = last;
        Ok::<_, Failure>(done)
    };

    // The first starts fill caches. Figures after each quarter tell a leak from a cache that has reached its size.
    let quarter = setting("DSI_STARTS", 1000).div_ceil(4);
    let (mut warm, mut heaps) = (None, Vec::new());
    let mut figures = Vec::new();
    for count in [10, quarter, quarter, quarter, quarter] {
        let (before, starts) = (answers(node)?.0, start(count)?);
        check!(
            answers(node)?.0 >= before + count,
            "the manager did not place each container"
        );
        until("the manager to forget the containers", || {
            Ok(metrics(node)?.get("dsi_smd_containers_cached") == Some(&0.0))
        })?;
        let output = run(node, MEMORY)?;
        let numbers: Vec<u64> = output
            .lines()
            .filter_map(|line| line.parse().ok())
            .collect();
        let [heap, slab, kmalloc, manager] = numbers[..] else {
            return Err(Failure::new(format!("expected four numbers: {output}")));
        };
        let [tasks, sockets] = tracked(node)?;
        warm = warm.or(Some([tasks, sockets]));
        heaps.push(heap);
        println!(
            "     after {starts} starts: {tasks} tasks and {sockets} sockets in the module; KiB of unreclaimable slab \
             {slab}, of kmalloc {kmalloc}, allocated by the manager {heap}, resident in it {manager}"
        );
        figures.push(json!({
            "starts": starts, "tasks": tasks, "sockets": sockets,
            "slab-kib": slab, "kmalloc-kib": kmalloc, "manager-allocated-kib": heap, "manager-kib": manager,
        }));
    }
    save(cluster, "container-memory.json", figures.into())?;
    check!(
        matches!(heaps[..], [first, .., last] if first > 0 && last <= first + SLACK_KIB),
        "the manager's allocated memory grows, in KiB: {heaps:?}"
    );
    // The daemons' own threads are tasks too, so the baseline follows the first starts. Their sockets come and go.
    let [tasks_before, sockets_before] = warm.unwrap_or_default();
    until("the module to forget the containers", || {
        let [tasks, sockets] = tracked(node)?;
        Ok(tasks <= tasks_before && sockets <= sockets_before + 8)
    })
}
