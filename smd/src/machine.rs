//! The manager's state machine: events in, actions out. It uses no socket, clock, disk or kernel.
//!
//! Invariants:
//! - Only verified policies with rising versions are installed or stored.
//! - A policy is stored only after the kernel has accepted it.
//! - An unconfirmed policy is installed only after its rollback policy is stored. The rollback policy is installed at the
//!   deadline, unless the kernel has a newer policy by then.
//! - A failed write is retried until it succeeds.
//! - A node that reaches no server for the length of its lease stops trusting the other nodes.
//! - An error is reported to the servers and changes nothing else.
//!
//! At most one kernel operation runs at a time. Of the updates that arrive meanwhile, the newest of each kind waits.

mod events;
mod kernel;
mod lease;
mod metrics;
mod peers;
mod policy;
mod report;
mod rollback;
mod session;
mod storage;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use dsi_api::v1;
use dsi_bundle::policy::VerifiedPolicy;
use dsi_bundle::signers::Signers;
use dsi_netlink::{Mode, Status};
use dsi_node::files::Identity;

pub(crate) use self::events::{Action, Event};
use self::lease::Lease;
use crate::observe::audit::Queue;
use crate::peers::{Editor, Peers, StoredPeers, Taken};
use crate::runtime::time::{Now, Timing};
use crate::store::Stored;
use crate::store::pending::{PendingWrites, StateFile};
use crate::store::rollback::PendingRollback;
use crate::zones::scan::ScanTarget;

enum Module {
    /// The module has not been set up yet, or cannot be reached.
    Absent { retry: Instant },
    /// The module is set up and reachable.
    Present { status: Status, poll: Instant },
}

enum Link {
    Down { retry: Instant },
    Connecting,
    Up,
}

/// The last error in each area.
#[derive(Debug, Default, PartialEq, Eq)]
struct Errors {
    kernel: String,
    signers: String,
    policy: String,
    peers: String,
    services: Vec<String>,
}

/// The manager's state, and all of its decisions.
pub(crate) struct Machine {
    identity: Identity,
    boot: String,
    timing: Timing,
    random: fastrand::Rng,
    module: Module,
    link: Link,
    attempts: u32,
    operating: bool,
    ready: bool,
    signers: Arc<Signers>,
    signers_wanted: bool,
    good: Option<Arc<VerifiedPolicy>>,
    wanted_policy: Option<Arc<VerifiedPolicy>>,
    installing: Option<Arc<VerifiedPolicy>>,
    /// The rollback policy that is stored on disk, with its deadline.
    pending_rollback: Option<PendingRollback>,
    /// The last policy that needed confirmation, for as long as it or its rollback policy is active.
    tried: Option<Arc<VerifiedPolicy>>,
    /// The stored rollback policy is obsolete. It is deleted only once the policy that replaces it is on disk.
    rollback_obsolete: bool,
    /// An unconfirmed policy that waits until its rollback policy is stored. The policy is `None` if the kernel already has
    /// it.
    awaiting_storage: Option<(Option<Arc<VerifiedPolicy>>, PendingRollback)>,
    now: Now,
    peers: Editor,
    /// The arrival time of the oldest node map or key update that the module does not have yet.
    peers_pending: Option<Instant>,
    /// How long the last node map or key update took from its arrival until the module had it.
    peers_took: Duration,
    peers_wanted: bool,
    /// The version of the policy that was waiting when the node map was last loaded.
    overtaken_policy: Option<u64>,
    lease: Lease,
    /// The server of the last connection has sent the node map.
    informed: bool,
    /// Whether the server of the last connection has sent network settings, which shows that it accepts address and
    /// transport reports.
    accepts_reports: bool,
    poll_wanted: bool,
    taken: Taken,
    refused_policy_version: u64,
    faults: Errors,
    storage: PendingWrites,
    report_due: bool,
    /// A delta or relayed policy that was unusable, and has not been reported to the server yet.
    unusable: Option<v1::DeltaUnusable>,
    /// The announced policy that is being fetched from the relay.
    announced: Option<v1::PolicyAnnounced>,
    queue: Queue,
    scan: v1::ProcessScan,
}

impl Machine {
    /// A state machine that has not started. `boot` identifies the current boot; `seed` randomises the delays before
    /// reconnecting, and the audit stream's ID.
    pub(crate) fn new(
        identity: Identity,
        boot: String,
        timing: Timing,
        seed: u64,
        now: Now,
    ) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let queue = Queue::new(random.u64(..));
        Self {
            signers: Arc::new(Signers::new(identity.anchor_der.clone())),
            signers_wanted: false,
            identity,
            boot,
            timing,
            random,
            module: Module::Absent { retry: now.at },
            link: Link::Down { retry: now.at },
            attempts: 0,
            operating: false,
            ready: false,
            good: None,
            wanted_policy: None,
            installing: None,
            pending_rollback: None,
            tried: None,
            rollback_obsolete: false,
            awaiting_storage: None,
            now,
            peers: Editor::default(),
            peers_pending: None,
            peers_took: Duration::ZERO,
            peers_wanted: false,
            overtaken_policy: None,
            lease: Lease::default(),
            informed: false,
            accepts_reports: false,
            poll_wanted: false,
            taken: Taken::default(),
            refused_policy_version: 0,
            faults: Errors::default(),
            storage: PendingWrites::default(),
            report_due: false,
            unusable: None,
            announced: None,
            queue,
            scan: v1::ProcessScan::default(),
        }
    }

    /// Handles an event, and returns the actions to execute, in order.
    pub(crate) fn on(&mut self, event: Event, now: Now) -> Vec<Action> {
        self.now = now;
        let now = now.at;
        let mut actions = Vec::new();
        match event {
            Event::Started(stored) => self.started(stored),
            Event::Kernel(outcome) => {
                self.operating = false;
                self.operated(outcome, now, &mut actions);
            }
            Event::Collected(collected) => self.collected(collected),
            Event::NoticesLost(count) => self.queue.lose(count),
            Event::Connected => self.connected(),
            Event::Disconnected(why) => self.disconnected(&why, now),
            Event::Received(message) => self.received(message, &mut actions),
            Event::Fetched(version, fetched) => self.fetched(version, fetched, &mut actions),
            Event::Revoked(revocations, pods) => self.revoked(revocations, &pods, &mut actions),
            Event::ServersMoved => self.reconnect(&mut actions),
            Event::TrialStored(stored) => self.rollback_stored(stored),
            Event::Stored(kept, result) => self.stored(kept, result, now),
            Event::Scanned(scanned) => self.scanned(scanned),
            Event::AddressesChanged { broke_connection } => {
                self.addresses_changed(broke_connection, &mut actions);
            }
            Event::ServiceErrors(errors) => {
                self.faults.services = errors;
                self.report_due = true;
            }
            Event::Tick => {}
        }
        let length = Duration::from_secs(self.peers.stored.lease_s);
        self.lease.note(self.is_informed(), length, self.now);
        if self.lease.runs_out(self.now) {
            self.distrust_peers(length, &mut actions);
        }
        for kept in self.storage.due(now) {
            self.store(kept, &mut actions);
        }
        self.note_unconfirmed();
        self.operate(now, &mut actions);
        if self.rollback_obsolete && !self.storage.lacks(StateFile::Policy) {
            self.rollback_obsolete = false;
            actions.push(Action::ForgetTrial);
        }
        self.connect(now, &mut actions);
        actions
    }

    /// When the next [`Event::Tick`] is due; `None` if no timer is running.
    pub(crate) fn next_tick(&self) -> Option<Instant> {
        let kernel = match &self.module {
            _ if self.operating => None,
            Module::Absent { retry } => Some(*retry),
            Module::Present { poll, .. } => Some(*poll),
        };
        let link = match &self.link {
            Link::Down { retry } if self.ready => Some(*retry),
            _ => None,
        };
        let rollback_due = match (&self.module, &self.pending_rollback) {
            (Module::Present { .. }, Some(pending)) if !self.operating => {
                Some(pending.next(self.now))
            }
            _ => None,
        };
        let storage = self.storage.next();
        let all = kernel.into_iter().chain(link).chain(rollback_due);
        all.chain(storage).chain(self.lease.next(self.now)).min()
    }

    /// The module's last status; `None` if the module is unavailable.
    pub(crate) fn status(&self) -> Option<&Status> {
        match &self.module {
            Module::Present { status, .. } => Some(status),
            Module::Absent { .. } => None,
        }
    }

    /// How much longer the other nodes are trusted; `None` while a server is connected, or if there is no limit.
    pub(crate) fn lease_left(&self) -> Option<Duration> {
        self.lease.left(self.now)
    }

    /// Whether a server is connected.
    pub(crate) fn is_connected(&self) -> bool {
        matches!(self.link, Link::Up)
    }

    /// Whether a server is connected and has sent the node map. A connection alone is not enough: an attacker on the path may
    /// let each one open, and then block it.
    pub(crate) fn is_informed(&self) -> bool {
        self.is_connected() && self.informed
    }

    /// Whether the connected server accepts address and transport reports.
    pub(crate) fn server_accepts_reports(&self) -> bool {
        self.is_connected() && self.accepts_reports
    }

    /// Version of the node map that the module has.
    pub(crate) fn loaded_version(&self) -> u64 {
        self.status().map_or(0, |_| self.taken.node_map_version)
    }

    /// Whether the module has the current [`Self::peers`]. The node map's version alone does not show that, because a
    /// key that is fetched on demand leaves it unchanged.
    pub(crate) fn has_loaded_peers(&self) -> bool {
        let version = self.peers().map(|peers| peers.map.version);
        self.peers_pending.is_none() && version == Some(self.loaded_version())
    }

    /// The peers, if they are not yet stored on disk.
    pub(crate) fn unstored_peers(&self) -> Option<&StoredPeers> {
        let is_lacking = self.storage.lacks(StateFile::Peers);
        is_lacking.then_some(&self.peers.stored)
    }

    /// The current node map and keys.
    pub(crate) fn peers(&self) -> Option<&Arc<Peers>> {
        self.peers.current()
    }

    /// The last policy that the kernel has accepted.
    pub(crate) fn policy(&self) -> Option<&Arc<VerifiedPolicy>> {
        self.good.as_ref()
    }

    /// The active policy, if this manager has it, for the process scan.
    pub(crate) fn scan_subject(&self) -> Option<ScanTarget> {
        let (status, policy) = self.status().zip(self.good.as_ref())?;
        let version = status.policy_version;
        (policy.version() == version).then(|| ScanTarget {
            policy: policy.clone(),
            snid: status.snid,
            instance: status.instance,
            unconfirmed: self
                .pending_rollback
                .as_ref()
                .is_some_and(|it| it.version == version),
            rolled_back: (self.tried.clone()).filter(|it| it.version() + 1 == version),
        })
    }

    /// The last process scan under the active policy.
    pub(crate) fn scan(&self) -> Option<&v1::ProcessScan> {
        let version = self.status()?.policy_version;
        (version > 0 && version == self.scan.policy_version).then_some(&self.scan)
    }

    /// The servers' fail-safe ports; none until a server has sent them.
    pub(crate) fn fail_safe_ports(&self) -> Option<&[u32]> {
        Some(&self.peers.stored.fail_safe.as_ref()?.ports)
    }

    /// The revocations that are passed on to other managers.
    pub(crate) fn revocations(&self) -> Option<&v1::Revocations> {
        self.peers.stored.revocations.as_ref()
    }

    /// One message for each state file that could not be written. A restart would load that file's older state.
    pub(crate) fn not_stored(&self) -> Vec<String> {
        self.storage.faults()
    }

    /// The number of audit events that no server has acknowledged.
    pub(crate) fn queued_events(&self) -> usize {
        self.queue.len()
    }

    /// The counts of the unacknowledged audit data, which is lost if the manager is killed.
    pub(crate) fn audit_at_risk(&self) -> v1::AuditBatch {
        self.queue.as_loss()
    }

    /// The unacknowledged audit data, to be stored when the manager stops.
    pub(crate) fn into_audit(self) -> v1::AuditBatch {
        self.queue.left()
    }
}

/// Whether the module enforces denials.
pub(crate) fn is_enforcing(status: &Status) -> bool {
    matches!(status.mode, Mode::Enforcing | Mode::Closed)
}
