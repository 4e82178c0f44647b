//! The guest's side of the search for cache lines that several CPUs write.

use std::fs::{self, File};
use std::io::Write;

use crate::full::Full;
use crate::twin::{Failure, expect};

/// Runs the workload on every CPU, checks that the policy was enforced, and reports the module's symbols.
pub fn run(answer: &mut File, full: &mut Full) -> Result<(), Failure> {
    // The plugin attributes the whole module area to dsm.ko.
    let modules = fs::read_to_string("/proc/modules")?;
    expect(modules.lines().count() == 1, || {
        format!("other modules are loaded: {modules}")
    })?;
    keep_objects_on_their_nodes()?;
    crate::run_workload(answer, "turns")?;
    let least = u64::from(!crate::is_set("dsi_bench_only"));
    full.prove_traffic(
        answer,
        "",
        &[("out-labelled", least), ("flow-bound", least)],
    )?;
    full.prove_by_twin(answer)?;
    let mut lines = String::new();
    for symbol in fs::read_to_string("/proc/kallsyms")?.lines() {
        if let [address, _, name, "[dsm]"] = symbol.split_whitespace().collect::<Vec<_>>()[..] {
            lines += &format!("symbol {address} {name}\n");
        }
    }
    Ok(answer.write_all(lines.as_bytes())?)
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
