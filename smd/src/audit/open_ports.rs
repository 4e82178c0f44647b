//! Finds the owners of listening ports in `/proc`. The module has no record of a process that has been idle since before
//! this manager started.

use std::collections::{HashMap, HashSet};
use std::fs;

use dsi_netlink::PortRecord;
use procfs::net::TcpState;
use procfs::process::{FDTarget, all_processes};

use super::owners::{TCP, UDP};

/// The listening TCP ports and the bound UDP ports of all network namespaces. Blocks.
pub(super) fn listeners() -> Vec<PortRecord> {
    let mut holders = HashMap::new();
    let mut namespaces = HashSet::new();
    let mut sockets = Vec::new();
    for process in all_processes().into_iter().flatten().flatten() {
        let pid = process.pid.unsigned_abs();
        let mut has_sockets = false;
        for descriptor in process.fd().into_iter().flatten().flatten() {
            if let FDTarget::Socket(inode) = descriptor.target {
                has_sockets = true;
                let holder = holders.entry(inode).or_insert(pid);
                // systemd keeps the sockets that it has passed to a service.
                if *holder == 1 {
                    *holder = pid;
                }
            }
        }
        let namespace = || fs::read_link(format!("/proc/{pid}/ns/net"));
        if has_sockets && namespace().is_ok_and(|it| namespaces.insert(it)) {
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
