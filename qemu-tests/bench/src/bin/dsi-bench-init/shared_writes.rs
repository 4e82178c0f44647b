//! The guest's side of the search for cache lines that several CPUs write.

use std::fs::{self, File};
use std::io::Write;
use std::thread::sleep;
use std::time::Duration;

use crate::counters::REFUSAL;
use crate::full::Full;
use crate::peers::{load_all, tool};
use crate::twin::{Companion, Failure, expect};
use crate::{is_set, policy, run_program, selects};

/// The module's parameter `sockets=`. Only `tcp_near_limit` comes near it.
pub const SOCKET_LIMIT: u64 = 65_536;
/// Sockets that are left below the limit during `tcp_near_limit`.
const ROOM: u64 = SOCKET_LIMIT / 32;
/// Datagrams of a flood between the plugin's marks.
const FLOOD: u64 = 4 * 500;

/// Loads the rule that drops `udp_filtered`, before a policy could refuse that.
pub fn prepare() -> Result<(), Failure> {
    if selects(|it| it == "udp_filtered") {
        load_all("nft")?;
        tool("nft", &["-f", "/peers/flood.nft"])?;
    }
    Ok(())
}

/// Runs the workloads on every CPU, checks that the policy was in force, and reports the modules' symbols.
pub fn run(answer: &mut File, full: &mut Full) -> Result<(), Failure> {
    keep_objects_on_their_nodes()?;
    crate::run_workload(answer, "turns")?;
    if selects(|it| !STRESS.contains(&it)) {
        let least = u64::from(!is_set("dsi_bench_only"));
        full.prove_traffic(
            answer,
            "",
            &[("out-labelled", least), ("flow-bound", least)],
        )?;
    }
    full.prove_by_twin(answer)?;
    for name in STRESS.into_iter().filter(|name| selects(|it| it == *name)) {
        stress(answer, full, name).map_err(|e| format!("{name}: {e}"))?;
    }
    let mut lines = String::new();
    for symbol in fs::read_to_string("/proc/kallsyms")?.lines() {
        if let [address, _, name, module] = symbol.split_whitespace().collect::<Vec<_>>()[..] {
            let other = if module == "[dsm]" { "" } else { "[other]" };
            lines += &format!("symbol {address} {name}{other}\n");
        }
    }
    Ok(answer.write_all(lines.as_bytes())?)
}

/// The workloads that need a set-up or a proof of their own.
const STRESS: [&str; 4] = [
    "udp_denied",
    "udp_closed_port",
    "udp_filtered",
    "tcp_near_limit",
];

fn stress(answer: &File, full: &mut Full, name: &str) -> Result<(), Failure> {
    let run = || run_program(answer, "/workload", &["stress", name]);
    full.reset_baseline()?;
    match name {
        // The other policies deliver these datagrams.
        "udp_denied" if policy::is_permissive() || !is_set("dsi_bench_ports") => Ok(()),
        "udp_denied" => {
            run()?;
            full.risen()?.expect_at_least(REFUSAL, FLOOD)
        }
        "tcp_near_limit" => {
            // Until the sockets of earlier workloads are freed.
            let mut known = u64::MAX;
            while std::mem::replace(&mut known, full.known("socket")?) > known {
                sleep(Duration::from_secs(1));
            }
            let held = SOCKET_LIMIT - ROOM - known;
            let mut holder = Companion::start("hold_unused", &held.to_string())?;
            run()?;
            full.risen()?.expect_none(&["sockets-full"])?;
            let beyond = Companion::start("hold_unused", &(2 * ROOM).to_string());
            expect(beyond.is_err(), || "the socket limit was not near".into())?;
            full.risen()?.expect_at_least("sockets-full", 1)?;
            holder.stop()
        }
        _ => {
            run()?;
            full.risen()?.expect_none(&[REFUSAL])
        }
    }
}

/// Each CPU is a NUMA node, so the allocator never hands an object that one CPU has freed to another, where it would
/// look shared. The exception is that SLUB borrows other nodes' partly used slabs, which this turns off.
fn keep_objects_on_their_nodes() -> Result<(), Failure> {
    let cpus = fs::read_to_string("/sys/devices/system/cpu/online")?;
    let nodes = fs::read_to_string("/sys/devices/system/node/has_normal_memory")?;
    expect(cpus == nodes, || {
        format!("the CPUs are {cpus}, but the nodes with memory are {nodes}")
    })?;
    for cache in fs::read_dir("/sys/kernel/slab")? {
        fs::write(cache?.path().join("remote_node_defrag_ratio"), "0")?;
    }
    Ok(())
}
