//! Holds the containers of a new pod until the other nodes know its addresses. `machine` decides, and this file waits.

mod machine;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::Ordering;
use std::time::Instant;
use std::{io, thread};

use ipnet::IpNet;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use self::machine::{Action, Machine};
use crate::network::interfaces::rtnetlink;
use crate::network::pods::Pods;

/// Why a pod cannot start yet.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unready {
    #[error("its addresses cannot be read: {0}")]
    Read(#[from] io::Error),
    #[error("this node's interfaces have not been read")]
    Scan,
    #[error(
        "this node has no route to its address {0}; list the node's pod range in `routed_networks` in smd.toml"
    )]
    Unrouted(IpAddr),
    #[error("no server has confirmed its address {0}")]
    Unconfirmed(IpAddr),
}

/// The addresses in a process's network namespace; none if that is the node's.
fn addresses_of(pid: u32) -> io::Result<Vec<IpAddr>> {
    let namespace = File::open(format!("/proc/{pid}/ns/net"))?;
    if namespace.metadata()?.ino() == fs::metadata("/proc/self/ns/net")?.ino() {
        return Ok(Vec::new());
    }
    let read = move || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        let all = rtnetlink::addresses()?.into_iter();
        Ok(all.map(|it| it.address.addr()).collect())
    };
    let read = thread::Builder::new().spawn(read)?.join();
    read.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

impl Pods {
    /// Notes that a pod's sandbox starts. Holding it would not hold the pod: its runtime reports the start before the exec.
    pub(crate) fn expect(&self) {
        self.has_kubelet.store(true, Ordering::Relaxed);
        self.rescan.notify_one();
    }

    /// Waits a while for the pod of the process `pid`. `mapped` are this node's networks in the node map. Blocks.
    pub(crate) fn admit(&self, pid: u32, mapped: &[IpNet]) -> Result<(), Unready> {
        if !self.setup.borrow().is_on() {
            return Ok(());
        }
        let addresses = addresses_of(pid)?;
        self.hold(Machine::new(addresses, mapped, Instant::now()))
    }

    fn hold(&self, mut machine: Machine<'_>) -> Result<(), Unready> {
        let (lock, changed) = &self.gate;
        let mut guard = lock.lock();
        loop {
            let action = machine.on(&self.local.borrow(), &self.outcome.borrow(), Instant::now());
            match action {
                Action::Scan => self.expect(),
                Action::Claim(addresses) => self
                    .local
                    .send_modify(|local| local.early.extend(addresses)),
                Action::Wait(deadline) => {
                    changed.wait_until(&mut guard, deadline);
                }
                Action::Admit => return Ok(()),
                Action::Refuse(why) => return Err(why),
            }
        }
    }
}
