//! Finds the owners of listening ports in `/proc`. The module has no record of a process that has been idle since before
//! this manager started.

use std::collections::{HashMap, HashSet};
use std::fs;

use dsi_netlink::PortRecord;
use procfs::net::TcpState;
use procfs::process::{FDTarget, all_processes};

/// The IP protocol number of TCP.
pub const TCP: u8 = 6;
/// The IP protocol number of UDP.
pub const UDP: u8 = 17;

/// For each socket inode, the holder with the lowest PID. PID 1 comes last, because systemd keeps a copy of the sockets
/// that it passes to services. Blocks.
pub(crate) fn holders() -> HashMap<u64, u32> {
    let mut holders = HashMap::new();
    for process in all_processes().into_iter().flatten().flatten() {
        let pid = process.pid.unsigned_abs();
        for descriptor in process.fd().into_iter().flatten().flatten() {
            if let FDTarget::Socket(inode) = descriptor.target {
                let holder = holders.entry(inode).or_insert(pid);
                if *holder == 1 {
                    *holder = pid;
                }
            }
        }
    }
    holders
}

/// The listening TCP ports and the bound UDP ports of all network namespaces. Blocks.
pub fn listeners() -> Vec<PortRecord> {
    let holders = holders();
    let mut namespaces = HashSet::new();
    let mut sockets = Vec::new();
    for process in all_processes().into_iter().flatten().flatten() {
        let namespace = fs::read_link(format!("/proc/{}/ns/net", process.pid));
        if namespace.is_ok_and(|it| namespaces.insert(it)) {
            let tcp = [process.tcp(), process.tcp6()].into_iter().flatten();
            let tcp = tcp.flatten().filter(|it| it.state == TcpState::Listen);
            sockets.extend(tcp.map(|it| (TCP, it.local_address.port(), it.inode)));
            let udp = [process.udp(), process.udp6()].into_iter().flatten();
            sockets.extend((udp.flatten()).map(|it| (UDP, it.local_address.port(), it.inode)));
        }
    }
    let record = |(protocol, port, inode)| {
        let pid = *holders.get(&inode)?;
        Some(PortRecord {
            protocol,
            port,
            pid,
        })
    };
    sockets.into_iter().filter_map(record).collect()
}
