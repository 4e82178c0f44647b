//! Rules by host name: reads the DNS answers that the zones get, and gives the module the addresses that match.
//!
//! ```text
//!  dsm.ko ──replies, questions──▶ ┐                      ┌▶ table ──hosts-set──▶ dsm.ko
//!  systemd-resolved ──results───▶ ├ tracker ──▶ knowledge┤
//!  own lookups ─────────────────▶ ┘                      └▶ names for denials and flows
//! ```
//!
//! No lookup passes through the manager, and the module keeps its addresses while the manager is stopped.
//! docs/internals/host-names.md has the design.

mod answer;
mod backlog;
mod knowledge;
mod lookups;
mod reports;
mod resolved;
mod resolvers;
mod rules;
mod saved;
mod streams;
mod table;
#[cfg(test)]
mod tests;
mod tracker;

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};
use std::{io, thread};

use dsi_api::v1::Flow;
use dsi_engine::Policy;
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::watch;

pub(crate) use self::reports::Reported;
use self::tracker::{TICK, Tracker, WAIT};
use crate::runtime::metrics::hosts::HostMetrics;
use crate::runtime::supervisor::{self, Service};

/// A handle of the service. Its calls block, and each first reads what has arrived.
#[derive(Clone)]
pub(crate) struct Hosts {
    tracker: Arc<Mutex<Tracker>>,
    reported: watch::Sender<Reported>,
}

impl Hosts {
    /// Starts the service's thread, which ends with the last handle. It reports the names of flows to `reported`.
    pub(crate) fn start(
        snid: u32,
        reported: watch::Sender<Reported>,
        metrics: HostMetrics,
        service: Service,
    ) -> io::Result<Self> {
        let tracker = Arc::new(Mutex::new(Tracker::new(snid, metrics)));
        let weak = Arc::downgrade(&tracker);
        let thread = thread::Builder::new().name("host-names".into());
        thread.spawn(move || {
            while service.guard(|| run(&weak, &service)).is_none() {
                thread::sleep(supervisor::PAUSE);
            }
        })?;
        Ok(Self { tracker, reported })
    }

    /// Compares the addresses with those of a module that has just been set up. `policy` is, or will be, its policy.
    pub(crate) fn attach(&self, policy: Option<&Policy<'_>>) {
        self.tracker.lock().attach(policy);
    }

    /// Runs `install` with the addresses for the new policy loaded, so that it cuts no connection that a name allows.
    pub(crate) fn across<T, E>(
        &self,
        policy: &Policy<'_>,
        install: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        self.tracker.lock().prepare(policy);
        let deadline = Instant::now() + WAIT;
        while !self.tracker.lock().is_prepared() && Instant::now() < deadline {
            thread::sleep(TICK);
        }
        let result = install();
        self.tracker.lock().settle(result.is_ok());
        result
    }

    /// For each zone and address, the name that the zone has most probably looked up.
    pub(crate) fn names(&self, asked: &[Option<(u32, IpAddr)>]) -> Vec<Option<String>> {
        let mut tracker = self.tracker.lock();
        let name = |tracker: &Tracker, &(zone, address)| {
            tracker.knowledge.names(zone, address).into_iter().next()
        };
        if asked.iter().any(Option::is_some) {
            tracker.catch_up();
        }
        if asked
            .iter()
            .flatten()
            .any(|it| name(&tracker, it).is_none())
        {
            tracker.wait_for_resolved();
        }
        let names = asked.iter().map(|it| name(&tracker, it.as_ref()?));
        names.collect()
    }

    /// Has the names of these flows' servers reported.
    pub(crate) fn report(&self, flows: &[Flow]) {
        let mut servers = flows.iter().filter_map(Flow::outside_server).peekable();
        if servers.peek().is_none() {
            return;
        }
        let mut tracker = self.tracker.lock();
        tracker.catch_up();
        self.reported.send_if_modified(|reported| {
            let named = servers.map(|(_, zone, at)| (zone, at, tracker.knowledge.names(zone, at)));
            named.fold(false, |is_new, (zone, at, names)| {
                reported.add(zone, at, names) | is_new
            })
        });
    }
}

/// Whether less than `span` has passed since `start`. A clock that was set back ends the span.
fn is_within(now: SystemTime, start: SystemTime, span: Duration) -> bool {
    now.duration_since(start).is_ok_and(|passed| passed < span)
}

fn run(tracker: &Weak<Mutex<Tracker>>, service: &Service) {
    while let Some(tracker) = tracker.upgrade() {
        service.progress().report();
        let (sources, timeout) = tracker.lock().turn();
        let mut sources = Vec::from_iter(sources.iter().map(|it| PollFd::new(it, PollFlags::IN)));
        // An interrupted wait only makes the next turn early.
        let _ = poll(&mut sources, Timespec::try_from(timeout).ok().as_ref());
    }
}
