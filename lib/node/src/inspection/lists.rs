//! Lists the node's processes and sockets, from the module and `/proc`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;

use dsi_api::v1::{ProcessContext, SocketInfo};
use dsi_engine::ScId;
use dsi_netlink::NetlinkError;

use super::Inspect;
use crate::containers::describe;
use crate::processes::{holders, of_pid, unified_cgroup};

/// The kernel's TCP states from 1 on, as `ss` names them.
const STATES: [&str; 11] = [
    "estab",
    "syn-sent",
    "syn-recv",
    "fin-wait-1",
    "fin-wait-2",
    "time-wait",
    "unconn",
    "close-wait",
    "last-ack",
    "listen",
    "closing",
];

/// The processes outside the default zone, in order of PID. Their texts are not escaped.
///
/// # Errors
/// The module cannot list the processes.
pub fn processes(module: &mut dyn Inspect) -> Result<Vec<ProcessContext>, NetlinkError> {
    let mut tasks = module.tasks()?;
    tasks.sort_by_key(|task| task.pid);
    tasks.dedup();
    Ok(tasks.iter().map(|it| listed(it.pid, it.scid)).collect())
}

/// The same as [`processes`], and also those of containers in the default zone.
///
/// # Errors
/// The module cannot list the processes.
pub fn processes_and_containers(
    module: &mut dyn Inspect,
) -> Result<Vec<ProcessContext>, NetlinkError> {
    // Read `/proc` first, so that a container that starts meanwhile is not taken to be in the default zone.
    let all = procfs::process::all_processes().into_iter().flatten();
    let pids = all.flatten().map(|it| it.pid.unsigned_abs());
    let contained = pids.filter(|pid| {
        let cgroup = fs::read(format!("/proc/{pid}/cgroup"));
        cgroup.is_ok_and(|text| describe(*pid, &unified_cgroup(&text)).is_some())
    });
    let mut contained: BTreeSet<_> = contained.collect();
    let mut processes = processes(module)?;
    for process in &processes {
        contained.remove(&process.pid);
    }
    let others = contained.iter().map(|pid| listed(*pid, ScId::DEFAULT.0));
    // Skip processes that have exited, which have no program: they may have been in a zone.
    processes.extend(others.filter(|it| it.container.is_some() && !it.program.is_empty()));
    processes.sort_by_key(|it| it.pid);
    Ok(processes)
}

fn listed(pid: u32, scid: u32) -> ProcessContext {
    ProcessContext {
        pid,
        scid,
        command: command_line(pid),
        ..of_pid(pid, scid).unwrap_or_default()
    }
}

/// The TCP, UDP and SCTP sockets, in order of protocol and address, each with a process that holds it.
///
/// # Errors
/// The module cannot list the sockets.
pub fn sockets(module: &mut dyn Inspect) -> Result<Vec<SocketInfo>, NetlinkError> {
    let mut sockets = module.sockets()?;
    sockets.sort_by_key(|it| (it.protocol, it.local.port(), it.local, it.peer));
    let tasks = module.tasks()?.into_iter();
    let zones: HashMap<_, _> = tasks.map(|task| (task.pid, task.scid)).collect();
    let holders = holders();
    let mut contexts = BTreeMap::new();
    let mut context = |pid: &u32| {
        let scid = zones.get(pid).copied().unwrap_or(ScId::DEFAULT.0);
        let known = contexts.entry(*pid).or_insert_with(|| of_pid(*pid, scid));
        known.clone()
    };
    let sockets = sockets.iter().map(|socket| {
        let state = STATES.get(usize::from(socket.state).wrapping_sub(1));
        let peer_address = socket.peer.map(|peer| peer.ip().to_string());
        SocketInfo {
            protocol: socket.protocol.into(),
            state: state.copied().unwrap_or("unknown").to_owned(),
            local_address: socket.local.ip().to_string(),
            local_port: socket.local.port().into(),
            peer_address: peer_address.unwrap_or_default(),
            peer_port: socket.peer.map_or(0, |peer| peer.port().into()),
            scid: socket.scid,
            peer_scid: socket.peer_scid,
            peer_snid: socket.peer_snid,
            process: holders.get(&socket.inode).and_then(&mut context),
        }
    });
    Ok(sockets.collect())
}

/// The command line of a process, its name in brackets if it has none, or `-` once it has exited.
fn command_line(pid: u32) -> String {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let words = line.split(|byte| *byte == 0).filter(|it| !it.is_empty());
    let words: Vec<_> = words.map(String::from_utf8_lossy).collect();
    if words.is_empty() {
        return fs::read_to_string(format!("/proc/{pid}/comm"))
            .map_or_else(|_| "-".to_owned(), |name| format!("[{}]", name.trim_end()));
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_are_those_of_proc() {
        assert!(command_line(std::process::id()).contains("dsi_node"));
        assert_eq!(command_line(u32::MAX), "-");
    }
}
