//! Reads the sources of answers, loads the module's table, and answers the module's questions.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant, SystemTime};

use dsi_engine::host::KnownHost;
use dsi_engine::outside::Address;
use dsi_engine::{Policy, ScId};
use dsi_netlink::{DnsReply, HostEvent, HostEvents, Netlink, NetlinkError};

use crate::network::hosts::answer::{Answer, asked_in_segment};
use crate::network::hosts::backlog::Backlog;
use crate::network::hosts::is_within;
use crate::network::hosts::knowledge::{Knowledge, OWN_LOOKUP};
use crate::network::hosts::lookups::Lookups;
use crate::network::hosts::resolved::Monitor;
use crate::network::hosts::resolvers::Origin;
use crate::network::hosts::saved::Saved;
use crate::network::hosts::streams::Streams;
use crate::runtime::metrics::hosts::HostMetrics;

/// How often a missing connection is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// How often the manager's own lookups are checked while a process waits, and how long it waits for them.
pub(super) const TICK: Duration = Duration::from_millis(5);
pub(super) const WAIT: Duration = Duration::from_secs(1);
/// A match that is younger than this may be the one that a process waits for. The module waits no longer.
const RECENT: Duration = Duration::from_secs(3);
const EXPIRY_PAUSE: Duration = Duration::from_secs(600);
/// The most events that are read before questions are answered, and other threads get their turn.
const BATCH: usize = 4096;

/// Stands for a zone in the lookups of a new policy's names.
const NEW_NAMES: u32 = ScId::OUTSIDE.0;

/// A process that waits for an address.
struct Waiter {
    zone: u32,
    address: IpAddr,
    asked: SystemTime,
}

pub(super) struct Tracker {
    pub(super) knowledge: Knowledge,
    events: Option<HostEvents>,
    backlog: Backlog<DnsReply>,
    /// It is open only while the table knows what the module has.
    module: Option<Netlink>,
    /// The connection to systemd-resolved, and that one's zone.
    resolved: Option<(Monitor, u32)>,
    streams: Streams<(u64, u32, Origin)>,
    /// The connections whose answers are wanted and cannot be read.
    missed: HashSet<u64>,
    saved: Saved,
    lookups: Lookups,
    waiters: HashMap<u64, Waiter>,
    next_retry: Instant,
    last_expiry: SystemTime,
    /// The last attempt to connect to the module has failed, and was logged.
    is_failing: bool,
    metrics: HostMetrics,
}

impl Tracker {
    pub(super) fn new(own_node: u32, metrics: HostMetrics) -> Self {
        let mut knowledge = Knowledge::new(own_node, metrics.clone());
        Self {
            saved: Saved::restore(&mut knowledge),
            knowledge,
            events: None,
            backlog: Backlog::default(),
            missed: HashSet::new(),
            module: None,
            resolved: None,
            streams: Streams::default(),
            lookups: Lookups::default(),
            waiters: HashMap::new(),
            next_retry: Instant::now(),
            last_expiry: SystemTime::UNIX_EPOCH,
            is_failing: false,
            metrics,
        }
    }

    pub(super) fn attach(&mut self, policy: Option<&Policy<'_>>) {
        self.module = None;
        if let Some(policy) = policy {
            self.prepare(policy);
            self.settle(true);
        }
    }

    pub(super) fn prepare(&mut self, policy: &Policy<'_>) {
        let names = self.knowledge.prepare(policy, SystemTime::now());
        self.lookups.end_pauses();
        self.lookups.start(NEW_NAMES, Instant::now(), || names);
        self.connect();
        self.catch_up();
    }

    /// Whether the addresses of that policy's new names are loaded. Connections to them may be open already.
    pub(super) fn is_prepared(&mut self) -> bool {
        self.catch_up();
        !self.lookups.is_running(NEW_NAMES)
    }

    pub(super) fn settle(&mut self, is_installed: bool) {
        self.knowledge.settle(is_installed, SystemTime::now());
        self.catch_up();
    }

    /// Does what is due. Returns what to wait for, and for how long.
    pub(super) fn turn(&mut self) -> (Vec<OwnedFd>, Duration) {
        if Instant::now() >= self.next_retry {
            self.connect();
            self.reset_missed();
        }
        self.expire();
        self.catch_up();
        self.saved.save_if_due(&mut self.knowledge);
        let events = self.events.iter().map(AsFd::as_fd);
        let sources = events.chain(self.resolved.iter().map(|(it, _)| it.as_fd()));
        let sources = sources.filter_map(|it| it.try_clone_to_owned().ok());
        let timeout = match self.waiters.is_empty() {
            _ if !self.backlog.is_empty() => Duration::ZERO,
            true => RETRY,
            false => TICK,
        };
        (sources.collect(), timeout)
    }

    /// Removes the addresses that were neither answered nor used for long.
    fn expire(&mut self) {
        let now = SystemTime::now();
        if is_within(now, self.last_expiry, EXPIRY_PAUSE) {
            return;
        }
        match self.module.as_mut().map(loaded) {
            Some(Ok(loaded)) => self.knowledge.table.reconcile(&loaded),
            // Only the module knows which are in use.
            Some(Err(_)) => return self.module = None,
            None if self.knowledge.watches() => return,
            None => {}
        }
        self.knowledge.table.expire(now);
        self.last_expiry = now;
    }

    /// Has the clients of those connections open new ones, which can be read from their start.
    fn reset_missed(&mut self) {
        let (Some(module), 1..) = (&mut self.module, self.missed.len()) else {
            return;
        };
        let streams = Vec::from_iter(self.missed.drain());
        let (count, error) = (streams.len(), module.reset_lookups(&streams).err());
        match error {
            None => tracing::info!(
                count,
                "reset TCP connections to name servers whose earlier answers were missed"
            ),
            Some(error) => {
                tracing::warn!(count, %error, "answers on TCP connections to name servers do not count until their clients reconnect")
            }
        }
    }

    fn connect(&mut self) {
        if !self.knowledge.watches() {
            self.resolved = None;
            return;
        }
        match self.connect_to_module() {
            Ok(()) => self.is_failing = false,
            Err(error) if std::mem::replace(&mut self.is_failing, true) => drop(error),
            Err(error) => tracing::info!(%error, "cannot follow DNS answers; retrying"),
        }
        if self.resolved.is_none()
            && let Some(module) = &mut self.module
            && let Ok(monitor) = Monitor::open()
        {
            let task = Monitor::pid().and_then(|pid| module.task_get(Some(pid)).ok());
            self.resolved = Some((monitor, task.map_or(ScId::DEFAULT.0, |it| it.scid)));
        }
        self.next_retry = Instant::now() + RETRY;
    }

    fn connect_to_module(&mut self) -> Result<(), NetlinkError> {
        if self.events.is_none() {
            self.events = Some(HostEvents::open()?);
        }
        if self.module.is_none() {
            let mut module = Netlink::open()?;
            self.knowledge.table.reconcile(&loaded(&mut module)?);
            self.module = Some(module);
        }
        Ok(())
    }

    /// Reads what has arrived, and acts on it.
    pub(super) fn catch_up(&mut self) {
        let asked = self.read_events();
        self.read_resolved();
        let now = SystemTime::now();
        for answer in self.lookups.answers() {
            self.knowledge.take(&answer, OWN_LOOKUP, None, now);
        }
        self.inherit(&asked);
        if asked.iter().any(|(_, it)| !self.knows(it)) {
            self.wait_for_resolved();
            self.inherit(&asked);
        }
        for (id, waiter) in asked {
            if !self.knows(&waiter) {
                let names = || self.knowledge.candidates(waiter.zone, waiter.address, now);
                self.lookups.start(waiter.zone, Instant::now(), names);
            }
            self.waiters.entry(id).or_insert(waiter);
        }
        if let Err(error) = self.load_and_answer() {
            tracing::warn!(%error, "cannot load the addresses of host names; retrying");
            self.module = None;
        }
        let addresses = self.knowledge.table.len();
        self.metrics.addresses.set(addresses as i64);
    }

    /// Applies the answers for all zones to the accounts that wait, or are about to.
    fn inherit(&mut self, asked: &[(u64, Waiter)]) {
        for it in self.waiters.values().chain(asked.iter().map(|(_, it)| it)) {
            self.knowledge.inherit(it.zone, it.address);
        }
    }

    fn knows(&self, waiter: &Waiter) -> bool {
        let matches = self
            .knowledge
            .table
            .matches(waiter.zone, Address::of(waiter.address));
        matches.iter().any(|it| it.seen + RECENT > waiter.asked)
    }

    /// Takes a share of each zone's replies, and returns the module's new questions.
    fn read_events(&mut self) -> Vec<(u64, Waiter)> {
        let mut questions = Vec::new();
        for _ in 0..BATCH {
            match self.events.as_mut().map(|it| it.next(Duration::ZERO)) {
                None | Some(Ok(None)) => break,
                Some(Ok(Some(HostEvent::Reply(reply)))) => {
                    if !self.backlog.push(reply.scid, reply.data.len(), reply) {
                        self.metrics.count_answer("dropped");
                    }
                }
                Some(Ok(Some(HostEvent::Question {
                    id,
                    scid: zone,
                    address,
                }))) if !self.waiters.contains_key(&id) => {
                    let asked = SystemTime::now();
                    questions.push((
                        id,
                        Waiter {
                            zone,
                            address,
                            asked,
                        },
                    ));
                }
                Some(Ok(Some(_))) => {}
                Some(Err(error)) => {
                    tracing::warn!(%error, "cannot read a DNS reply from the kernel");
                    self.events
                        .take_if(|_| matches!(error, NetlinkError::Socket { .. }));
                }
            }
        }
        for reply in self.backlog.turn() {
            self.take_reply(reply);
        }
        questions
    }

    fn take_reply(&mut self, reply: DnsReply) {
        let origin = Origin::Server {
            zone: reply.sscid,
            node: reply.ssnid,
            address: reply.address,
            contained: reply.contained,
        };
        let messages = match reply.segment {
            Some(it) => {
                let key = (it.stream, reply.scid, origin);
                let place = (it.sequence, it.opens);
                match self.streams.take(key, place, &reply.data, Instant::now()) {
                    Some(messages) => messages,
                    None => return self.note_missed(it.stream, &reply),
                }
            }
            None => vec![reply.data],
        };
        for message in messages {
            match Answer::read(&message) {
                Some(it) => self
                    .knowledge
                    .take(&it, origin, Some(reply.scid), SystemTime::now()),
                None => self.metrics.count_answer("empty"),
            }
        }
    }

    /// Takes a segment of a connection that cannot be read.
    fn note_missed(&mut self, stream: u64, reply: &DnsReply) {
        self.metrics.count_answer("missed");
        let name = asked_in_segment(&reply.data);
        if name.is_some_and(|it| self.knowledge.is_wanted(&it, reply.scid)) {
            self.missed.insert(stream);
        }
    }

    fn read_resolved(&mut self) {
        let Some((monitor, zone)) = &mut self.resolved else {
            return;
        };
        let Ok(answers) = monitor.answers() else {
            // It has stopped, and starts again with an empty cache.
            self.resolved = None;
            return;
        };
        for answer in answers {
            self.knowledge
                .take(&answer, Origin::Machine(*zone), None, SystemTime::now());
        }
    }

    /// Reads all results that systemd-resolved has given to its clients.
    pub(super) fn wait_for_resolved(&mut self) {
        let waited = self.resolved.as_mut().map(|(monitor, _)| monitor.wait());
        self.read_resolved();
        if let Some(Err(error)) = waited {
            tracing::debug!(%error, "systemd-resolved does not answer");
            self.resolved = None;
        }
    }

    fn load_and_answer(&mut self) -> Result<(), NetlinkError> {
        let (now, mut due) = (SystemTime::now(), Vec::new());
        // The machine's answers count for all zones.
        let is_behind = self.backlog.has(ScId::DEFAULT.0);
        for (id, waiter) in &self.waiters {
            let is_known = self.knows(waiter);
            let may_come =
                is_behind || self.backlog.has(waiter.zone) || self.lookups.is_running(waiter.zone);
            if is_known || !may_come || !is_within(now, waiter.asked, WAIT) {
                self.metrics.count_wait(is_known);
                due.push(*id);
            }
        }
        for id in &due {
            self.waiters.remove(id);
        }
        let Some(module) = &mut self.module else {
            return Ok(());
        };
        let loaded = self.knowledge.table.flush(|it| module.hosts_set(it));
        // A module that is being replaced takes no address, and waits for these processes.
        loaded.and(due.into_iter().try_for_each(|id| module.answer_host(id)))
    }
}

/// The module's addresses, each with its last use.
fn loaded(module: &mut Netlink) -> Result<Vec<(KnownHost, SystemTime)>, NetlinkError> {
    // A use is no answer that a process waits for.
    let latest = SystemTime::now() - RECENT;
    let all = module.host_uses()?.into_iter();
    Ok(all.map(|(host, used)| (host, used.min(latest))).collect())
}
