//! Tests that `DSI_SOAK_CYCLES` (500) cycles of loading, configuring and unloading the module under traffic lose no
//! data and leak nothing. The traffic is UDP, TCP and MPTCP over IPv4 and IPv6, between two network namespaces and
//! within one, on two CPUs. Every stream is verified byte by byte, whether it was opened before the module was loaded
//! or at any later time.
//!
//! Each cycle enforces a policy that allows traffic within zone 10 and denies zone 20. The kernel's allocation tracking
//! finds objects that the module left behind, and no object count may grow with the cycles.
//!
//! The same checks then run for `DSI_SOAK_MINUTES` (60) with the module loaded, while policies, keys and processes
//! change. Under `scripts/checks/debug`, whose kernel detects memory leaks, this is the one-hour mixed load.
//! `qemu-tests/soak` does the work in the guest. The suite uses no servers.

use std::time::{Duration, Instant};

use crate::support::policies::{WITHIN_10, ZONES, document, network};
use crate::support::signer::{Signer, cluster_uuid};
use dsi_harness::check;
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::{Failure, Fault};
use dsi_harness::node::{Node, Process};
use dsi_harness::suite::{Need, Suite, Test, TestResult};
use dsp_schema::{CompileInput, Policy};

/// The suite. Addresses that the kernel prints stay hashed, as they are without such notes.
pub const SUITE: Suite = Suite {
    name: "soak",
    proves: "hundreds of loads and unloads under traffic lose no data and leak no object",
    nodes: &[NodeSpec::new("munster")
        .cpus(2)
        .memory_mib(1024)
        .kernel_args(&[NOTES, "hash_pointers=always"])],
    needs: &[Need::Module],
    setup,
    tests: &[
        Test {
            name: "cycles-under-traffic-lose-nothing-and-leave-nothing-ok",
            run: cycles,
        },
        // The last one: it leaves the module in place.
        Test {
            name: "mixed-load-loses-nothing-and-nothing-grows-ok",
            run: load,
        },
    ],
};

/// Of which objects the kernel notes who made them: all that the module can make, and those that it can hold. To note it
/// of all would take an emulated guest more time than all else.
const NOTES: &str = "slab_debug=U,kmalloc-*,cred*,key_jar,pool_workqueue,task_struct,pid,filp,sock_inode_cache,TCP*,UDP*,MPTCP*,vmap_area";

/// What a cycle may take on a busy machine.
const CYCLE: Duration = Duration::from_secs(60);
const DIR: &str = "/tmp/soak";
/// Versions of the policy that the load is given one after the other.
const POLICIES: u64 = 10;

/// A pair of devices into another name space, each end with addresses of this node and addresses of nobody. Ends of
/// connections that wait for their time to pass would be a count that rises for a minute.
const NETWORK: &str = "set -e
modprobe veth
mkdir -p /run/netns /tmp/soak
mountpoint -q /sys/kernel/debug || mount -t debugfs debugfs /sys/kernel/debug
ip netns add far
ip link add near type veth peer name near netns far
for in in '' '-n far'; do
  side=1; test -z \"$in\" || side=2
  ip $in link set lo up
  ip $in link set near up
  for net in 88 89; do
    ip $in addr add 10.$net.0.$side/24 dev near
    ip $in addr add fd$net::$side/64 dev near nodad
  done
done
for in in '' 'ip netns exec far'; do $in sysctl -q -w net.ipv4.tcp_max_tw_buckets=4; done";

fn setup(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    munster.sh(NETWORK)?.ok()?;
    let both = |from, to| network(from, "", to, "send connect");
    let rules = [
        ZONES,
        WITHIN_10,
        &both("default", "outside"),
        &both("outside", "default"),
    ];
    let fault = |detail: String| Fault::Prepare {
        what: "the suite's policy".into(),
        detail,
    };
    let document = document("enforcing", &rules);
    let policy = Policy::parse("suite", document.as_bytes())
        .map_err(|faults| fault(dsp_schema::diagnostics::render(&faults, false)))?;
    let signer = Signer::new(cluster.dir(), "signer")?;
    let write = |name: &str, content| munster.write(&format!("{DIR}/{name}"), content);
    write("cluster", cluster_uuid().to_vec())?;
    write("anchor", signer.certificate()?)?;
    for version in 1..=POLICIES {
        let input = CompileInput {
            cluster_uuid: cluster_uuid(),
            version,
        };
        let image = policy
            .compile(&input)
            .map_err(|error| fault(error.to_string()))?;
        write(&format!("cms-{version}"), signer.sign(&image)?)?;
        write(&format!("image-{version}"), image)?;
    }
    Ok(())
}

/// A number from the environment.
fn wanted(name: &str, default: u32) -> Result<u32, Fault> {
    let Ok(text) = std::env::var(name) else {
        return Ok(default);
    };
    let number = text.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| Fault::Prepare {
        what: "the suite".into(),
        detail: format!("{name} is '{text}', not a number from 1 on"),
    })
}

/// Tells what a process says, until it ends; fails as soon as the kernel complains.
fn told(cluster: &Cluster, node: &Node, soak: &Process, most: Duration) -> Result<(), Failure> {
    let deadline = Instant::now() + most;
    let mut told = 0;
    loop {
        let running = soak.is_running()?;
        let output = soak.output()?;
        for line in output.lines().skip(told) {
            println!("{line}");
            told += 1;
        }
        if !running {
            return Ok(());
        }
        let complaints = cluster.new_complaints();
        check!(complaints.is_empty(), "{}", complaints.join("\n"));
        check!(
            Instant::now() < deadline,
            "{}: it is not done after {} s",
            node.name,
            most.as_secs()
        );
        std::thread::sleep(Duration::from_secs(2));
    }
}

fn cycles(cluster: &mut Cluster) -> TestResult {
    let cycles = wanted("DSI_SOAK_CYCLES", 500)?;
    let most = CYCLE * cycles + Duration::from_secs(600);
    soak(cluster, "run", cycles, most)
}

fn load(cluster: &mut Cluster) -> TestResult {
    let minutes = wanted("DSI_SOAK_MINUTES", 60)?;
    // Beside the time that it is to take: ten cycles at least, and the looks.
    let most = Duration::from_secs(60) * minutes + CYCLE * 60;
    soak(cluster, "stay", minutes, most)
}

/// Does as much of one thing as `number` says, which may take `most`.
fn soak(cluster: &Cluster, what: &str, number: u32, most: Duration) -> TestResult {
    let munster = cluster.node("munster")?;
    let mut command = munster.command(&["dsi-soak", what, &number.to_string(), DIR]);
    if let Ok(counts) = std::env::var("DSI_SOAK_COUNTS") {
        command = command.env("DSI_SOAK_COUNTS", &counts);
    }
    let soak = command.spawn(what)?;
    told(cluster, munster, &soak, most)?;
    let code = soak.join()?;
    check!(code == Some(0), "{code:?}: {}", soak.output()?);
    soak.wait_line("nothing lost, nothing").map(drop)
}
