//! `dsi-bench-init`, the first process of a benchmark guest: loads the module as the configuration asks,
//! lets the guest settle, runs the workload and switches the machine off. Its answer goes to the second
//! serial port (see `outcome.rs` for its lines); the first one is the console.
//!
//! It must never let the workload count for a configuration that was not really in force.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use full::Full;
use path::Path;
use peers::Peer;
use rustix::mount::{MountFlags, mount};
use rustix::process::{Resource, Rlimit, setrlimit};
use rustix::system::{RebootCommand, finit_module, reboot};
use twin::Failure;

mod accounts;
mod block_list;
mod clients;
mod counters;
mod files;
mod full;
mod host;
mod memory;
mod mounts;
mod path;
mod peers;
mod pods;
mod policy;
mod programs;
mod sctp;
mod shared_writes;
mod twin;
mod veth;

/// What the guest does before anything is measured: timers, RCU and kernel threads come to rest.
const SETTLE: Duration = Duration::from_secs(20);

/// Most open files of a process here.
const DESCRIPTORS: u64 = 300_000;

fn main() {
    let mut answer = match open_answer() {
        Ok(port) => port,
        Err(e) => {
            eprintln!("dsi-bench-init: no second serial port: {e}");
            switch_off();
            return;
        }
    };
    let last = match run(&mut answer) {
        Ok(()) => "done".to_owned(),
        Err(e) => format!("fault {}", e.to_string().replace('\n', "; ")),
    };
    if let Err(e) = writeln!(answer, "{last}").and_then(|()| answer.flush()) {
        eprintln!("dsi-bench-init: cannot write the answer: {e}");
    }
    switch_off();
}

fn run(answer: &mut File) -> Result<(), Failure> {
    let config =
        std::env::var("dsi_bench").map_err(|_| "the kernel's command line has no dsi_bench=")?;
    let (mut full, mut peer) = (None, None);
    // Before anything is in force that could refuse it.
    let most = Some(DESCRIPTORS);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: most,
            maximum: most,
        },
    )?;
    // A UDP socket that has received keeps a page reserved. At the default limit, one of 100,000 would lose its datagram.
    std::fs::write("/proc/sys/net/ipv4/udp_mem", "400000 400000 400000")?;
    let mode = std::env::var("dsi_bench_mode").ok();
    let needs_veth = is_set("dsi_bench_veth") && selects(|it| it.starts_with("veth_"));
    if mode.as_deref().map_or(needs_veth, |it| it == "pods") {
        veth::make()?;
    }
    if matches!(mode.as_deref(), Some("files" | "nginx" | "accounts")) {
        files::switch_root()?;
        (0..number("dsi_bench_mounts")?.unwrap_or(0)).try_for_each(mounts::add)?;
    }
    std::fs::copy("/workload", full::SERVER)?;
    let path = Path::make()?;
    let outside = match path {
        None if mode.is_none() && is_set("dsi_bench_veth") => Some("udp_outside"),
        Some(Path::Nat) => Some("nat_udp_outside"),
        _ => None,
    };
    let outside = outside.filter(|name| selects(|it| it == *name));
    if outside.is_some() {
        veth::make_outside()?;
        // Connection tracking runs only in a namespace that has NAT rules. None of them matches this traffic.
        for namespace in veth::OUTSIDE.into_iter().filter(|_| path.is_some()) {
            veth::tool_in(namespace, "nft", &["-f", "/peers/nat.nft"])?;
        }
    }
    match config.as_str() {
        "bare" => {}
        "bare_memory" => return memory::measure(answer, None),
        "memory" => {
            memory::of_module(answer, |answer| load_module(answer, ""))?;
            let mut full = Full::establish(answer, None)?;
            memory::measure(answer, Some(&mut full))?;
            return full.prove_by_twin(answer);
        }
        "hooks" => load_module(answer, "hooks_only=1")?,
        "dsm" => {
            let mut parameters = String::new();
            if mode.as_deref() == Some("shared-writes") {
                shared_writes::prepare()?;
                parameters = format!("sockets={}", shared_writes::SOCKET_LIMIT);
            }
            load_module(answer, &parameters)?;
            let full = full.insert(Full::establish(answer, number("dsi_bench_rules")?)?);
            match path {
                Some(Path::Nat) => full.set_private(path::CONTAINERS)?,
                Some(Path::WireGuard) => full.add_addresses(&path::TUNNEL_IPV6)?,
                None => {}
            }
        }
        "apparmor" => files::load_profile(number("dsi_bench_paths")?.unwrap_or(0))?,
        "nft_map" => peer = Some(Peer::nft_map()?),
        "bpf_lsm" => peer = Some(Peer::bpf_lsm()?),
        "cipso" => peer = Some(Peer::cipso()?),
        other => return Err(format!("dsi_bench={other} is no configuration").into()),
    }
    std::thread::sleep(SETTLE);
    match (mode.as_deref(), &mut full) {
        (None, full) => {
            // First and apart, because the proof of the other operations allows no unlabelled packet.
            if let Some(name) = outside {
                run_workload(answer, name)?;
                if let Some(full) = full {
                    full.prove_unlabelled(answer, name)?;
                }
            }
            run_workload(answer, "measure")?;
        }
        (Some("shared-writes"), Some(full)) => return shared_writes::run(answer, full),
        (Some("accounts"), full) => accounts::run(answer, full.is_some())?,
        (Some("host"), Some(full)) => host::run(answer, full)?,
        (Some("networks"), full) => block_list::run(answer, full.as_mut())?,
        (Some("pods"), Some(full)) => pods::run(answer, full)?,
        (Some("pods"), None) => run_workload(answer, "pods")?,
        (Some("programs"), full) => return programs::run(answer, full.as_mut(), &programs::LOADS),
        (Some("nginx"), full) => {
            files::prove(answer, full::SERVER, &config)?;
            return programs::run(answer, full.as_mut(), &[programs::NGINX_KEEPALIVE]);
        }
        (Some("files"), Some(full)) if is_set("dsi_bench_mounts") => {
            files::prove(answer, "/workload", &config)?;
            mounts::run(answer, full)?;
        }
        (Some("files"), _) => {
            files::prove(answer, "/workload", &config)?;
            match std::env::var_os("dsi_bench_default") {
                Some(_) => run_program(answer, files::UNCONFINED, &["files"])?,
                None => run_workload(answer, "files")?,
            }
        }
        (Some(mode), _) => return Err(format!("{config} does not support {mode}").into()),
    }
    if let Some(path) = path.filter(|_| !is_set("dsi_bench_only")) {
        path.prove(answer)?;
    }
    if let Some(full) = full.as_mut().filter(|_| mode.is_none()) {
        full.prove(answer, path)?;
    } else if let Some(peer) = &peer {
        peer.prove(answer)?;
    }
    if sctp::is_measured() {
        sctp::run(answer, full.as_mut())?;
    }
    if is_set("dsi_bench_profile") {
        tell_symbols(answer)?;
    }
    Ok(())
}

/// Whether the kernel's command line has this setting.
fn is_set(name: &str) -> bool {
    std::env::var_os(name).is_some()
}

/// Whether any operation that the run measures has such a name. A run without `dsi_bench_only` measures all.
fn selects(matches: impl Fn(&str) -> bool) -> bool {
    std::env::var("dsi_bench_only").map_or(true, |only| only.split(',').any(matches))
}

/// A number from the kernel's command line, if it is there.
fn number(name: &str) -> Result<Option<u32>, Failure> {
    match std::env::var(name) {
        Ok(text) => Ok(Some(
            text.parse().map_err(|e| format!("{name}={text}: {e}"))?,
        )),
        Err(_) => Ok(None),
    }
}

/// Where each function of the kernel and its modules lies, for a profile. With `dsi_bench_profile=modules`, the host
/// knows the kernel's own, and needs only `_stext` of them.
fn tell_symbols(answer: &mut File) -> Result<(), Failure> {
    let wants_all = std::env::var("dsi_bench_profile")? != "modules";
    let mut lines = String::new();
    for symbol in std::fs::read_to_string("/proc/kallsyms")?.lines() {
        let mut words = symbol.split_whitespace();
        if let (Some(address), Some("t" | "T" | "w" | "W"), Some(name)) =
            (words.next(), words.next(), words.next())
            // The padding before each function never runs, and the serial port is slow.
            && !name.starts_with("__pfx_")
            && (wants_all || name == "_stext" || symbol.ends_with(']'))
        {
            lines += &format!("symbol {address} {name}{}\n", words.next().unwrap_or(""));
        }
    }
    answer.write_all(lines.as_bytes())?;
    Ok(())
}

/// The workload, which writes its own lines.
fn run_workload(answer: &File, task: &str) -> Result<(), Failure> {
    run_program(answer, "/workload", &[task])
}

/// The same for a copy of the workload.
fn run_program(answer: &File, program: &str, arguments: &[&str]) -> Result<(), Failure> {
    let status = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(answer.try_clone()?)
        .status()
        .map_err(|e| format!("the workload could not be executed: {e}"))?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("the workload ended with {status}").into())
    }
}

fn load_module(answer: &mut File, parameters: &str) -> Result<(), Failure> {
    let module = File::open("/dsm.ko")?;
    let text = std::ffi::CString::new(parameters)?;
    finit_module(&module, &text, 0)
        .map_err(|e| format!("dsm.ko {parameters} was not loaded: {e}"))?;
    writeln!(answer, "fact module dsm.ko {parameters}")?;
    Ok(())
}

fn open_answer() -> Result<File, Failure> {
    for (kind, place) in [("devtmpfs", "/dev"), ("proc", "/proc"), ("sysfs", "/sys")] {
        std::fs::create_dir_all(place)?;
        mount(kind, place, kind, MountFlags::empty(), None)?;
    }
    Ok(OpenOptions::new().write(true).open("/dev/ttyS1")?)
}

fn switch_off() {
    if let Err(e) = reboot(RebootCommand::PowerOff) {
        eprintln!("dsi-bench-init: cannot switch off: {e}");
    }
}
