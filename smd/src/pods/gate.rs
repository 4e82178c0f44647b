//! Holds the containers of a new pod until the other nodes know its addresses.

use std::fs::{self, File};
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{io, thread};

use dsi_api::pods::bytes;
use ipnet::IpNet;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::{Found, Pods, covers};
use crate::interfaces::rtnetlink;

/// How long one call waits. The module then asks again.
const WAIT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(2);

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
        let (mut addresses, asked) = (addresses_of(pid)?, Instant::now());
        let is_known =
            |it: &IpAddr| covers(mapped, it) || self.outcome.borrow().ready.contains(&bytes(*it));
        // The Service ranges are loaded with the first scan that knows of the kubelet.
        if addresses.iter().all(is_known) && self.local.borrow().found.has_kubelet {
            return Ok(());
        }
        let wait = |check: &dyn Fn() -> Option<Unready>| loop {
            match check() {
                Some(_) if asked.elapsed() < WAIT => thread::sleep(POLL),
                result => break result.map_or(Ok(()), Err),
            }
        };
        self.expect();
        wait(&|| (self.local.borrow().scanned < Some(asked)).then_some(Unready::Scan))?;
        let mut unrouted = None;
        self.local.send_modify(|local| {
            let Found {
                routes, private, ..
            } = &local.found;
            // A pod may have further interfaces, which DSI treats as it does any other machine's.
            let is_here = |it| covers(routes, it) || covers(private, it) || covers(mapped, it);
            unrouted = addresses
                .first()
                .copied()
                .filter(|_| !addresses.iter().any(is_here));
            addresses.retain(|it| covers(routes, it) && !covers(mapped, it));
            let is_on_bridge = |it: &&IpAddr| !routes.contains(&(**it).into());
            local.early.extend(addresses.iter().filter(is_on_bridge));
        });
        unrouted.map_or(Ok(()), |it| Err(Unready::Unrouted(it)))?;
        wait(&|| {
            addresses
                .iter()
                .find(|it| !is_known(it))
                .map(|it| Unready::Unconfirmed(*it))
        })
    }
}
