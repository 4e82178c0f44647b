//! What the manager does, decided without sockets, clocks, disk or kernel: events in, actions out.
//!
//! Six things hold whatever happens:
//! - the kernel is handed only policies that are believed and rise in version, and only such are stored;
//! - a policy is stored only after the kernel has taken it;
//! - a policy that has to be confirmed is handed to the kernel only after the way back from it was stored, and the kernel
//!   gets that when the time is out, unless it has a newer one then;
//! - what the disk does not take is stored again until it does;
//! - who was not reached by a server for as long as one of them has said does not believe other nodes any more;
//! - what goes wrong is told to the servers and changes nothing else.
//!
//! At most one operation on the kernel is under way; what comes meanwhile waits, and only the newest of each kind.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dsi_proto::delta;
use dsi_proto::netlink::{Mode, Notice, Status};
use dsi_proto::policy::{self, PolicyFault, VerifiedPolicy};
use dsi_proto::signers::{Signers, SignersFault};
use dsi_proto::v1::{self, FromManager, ToManager, from_manager, to_manager};

use crate::audit::{self, Queue};
use crate::lease::Lease;
use crate::operations::{BroughtUp, Fault, Operation, Outcome};
use crate::peers::{Peers, StoredPeers, Taken};
use crate::persist::Identity;
use crate::scan::{Scanned, Subject};
use crate::storage::{Kept, Storage};
use crate::trial::{Now, StoredTrial, Trial};

/// How far the version of a policy may be above the newest that is known here: no policy could follow the highest one that
/// there is. Servers allow far less; this is for when one does not. A node without any policy takes that of its cluster.
const MOST_AHEAD: u64 = 1 << 32;

/// How patient the manager is.
#[derive(Clone, Debug)]
pub struct Timing {
    /// How often it looks how the module is.
    pub poll: Duration,
    /// How often it looks for a module that is not there.
    pub kernel_retry: Duration,
    /// First pause after a lost connection, or when the disk has not taken something.
    pub reconnect_first: Duration,
    /// Longest pause between two attempts to connect, or to store it.
    pub reconnect_longest: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            poll: Duration::from_secs(5),
            kernel_retry: Duration::from_secs(2),
            reconnect_first: Duration::from_millis(250),
            reconnect_longest: Duration::from_secs(30),
        }
    }
}

/// What was on the disk when the manager started.
#[derive(Debug, Default)]
pub struct Stored {
    /// All changes of the signers.
    pub signers: v1::SignerChanges,
    /// The last good policy.
    pub policy: Option<v1::PolicyBundle>,
    /// The other nodes and the keys.
    pub peers: StoredPeers,
    /// Audit events that no server was known to have.
    pub audit: v1::AuditBatch,
    /// The way back from a policy that had to be confirmed.
    pub trial: Option<StoredTrial>,
}

/// Something that has happened.
#[derive(Debug)]
pub enum Event {
    /// The manager starts.
    Started(Stored),
    /// The operation on the kernel is done.
    Kernel(Outcome),
    /// The kernel told something.
    Notice(Notice),
    /// The kernel's events were lost on the way here.
    NoticesLost(u64),
    /// A server answers.
    Connected,
    /// The connection is gone, or did not come about.
    Disconnected(String),
    /// A server says something.
    Received(ToManager),
    /// What the relay has given as the policy of this version.
    Fetched(u64, Result<v1::PolicyBundle, String>),
    /// Another manager has passed on what a server has signed.
    Revoked(v1::Revocations),
    /// Something is on the disk, or could not be stored.
    Stored(Kept, Result<(), String>),
    /// The way back is on the disk, or could not be stored.
    TrialStored(Result<(), String>),
    /// The processes were scanned.
    Scanned(Scanned),
    /// It is the time that was asked for.
    Tick,
}

/// Something to do.
#[derive(Debug)]
pub enum Action {
    /// Do something to the kernel, and tell how it went.
    Operate(Operation),
    /// Listen to the kernel's events anew, and to other managers.
    Listen,
    /// Connect to a server and begin with this.
    Connect(v1::Hello),
    /// Fetch the policy of this version from the relay, and no other any more.
    Fetch(u64),
    /// Let the connection go.
    Disconnect,
    /// Keep this policy as the last good one.
    StorePolicy(Arc<VerifiedPolicy>),
    /// Keep this way back, and tell when it is on the disk.
    StoreTrial(StoredTrial),
    /// Forget the way back.
    ForgetTrial,
    /// Keep all changes of the signers.
    StoreSigners(v1::SignerChanges),
    /// Keep this as what is known of the other nodes.
    StorePeers(StoredPeers),
    /// The kernel was brought to what the disk says, or could not be: the service is ready.
    Ready,
}

enum Module {
    /// Nothing is known yet, or it cannot be reached.
    Absent { retry: Instant },
    /// It answers.
    Present { status: Status, poll: Instant },
}

enum Link {
    Down { retry: Instant },
    Connecting,
    Up,
}

/// What went wrong last, by what it concerned.
#[derive(Debug, Default, PartialEq, Eq)]
struct Faults {
    kernel: String,
    signers: String,
    policy: String,
    peers: String,
}

/// The manager.
pub struct Machine {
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
    /// The way back that is on the disk.
    trial: Option<Trial>,
    /// The way back on the disk is not needed any more. It is as long as the disk lacks the policy that came instead.
    forget_trial: bool,
    /// A policy that waits until its way back is on the disk; none if the kernel has it already.
    on_trial: Option<(Option<Arc<VerifiedPolicy>>, Trial)>,
    now: Now,
    stored_peers: StoredPeers,
    peers: Option<Arc<Peers>>,
    peers_wanted: bool,
    lease: Lease,
    /// The server of the last connection has told of the nodes.
    informed: bool,
    poll_wanted: bool,
    taken: Taken,
    refused_policy_version: u64,
    faults: Faults,
    storage: Storage,
    report_due: bool,
    /// A delta that no policy came of, which the server is not told yet.
    unusable: Option<v1::DeltaUnusable>,
    /// What is being fetched from the relay.
    announced: Option<v1::PolicyAnnounced>,
    queue: Queue,
    scan: v1::ProcessScan,
}

impl Machine {
    /// A manager that has not started. `boot` tells one life of the kernel from another; `seed` spreads the
    /// managers' attempts to reconnect.
    pub fn new(identity: Identity, boot: String, timing: Timing, seed: u64, now: Now) -> Self {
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
            trial: None,
            forget_trial: false,
            on_trial: None,
            now,
            stored_peers: StoredPeers::default(),
            peers: None,
            peers_wanted: false,
            lease: Lease::default(),
            informed: false,
            poll_wanted: false,
            taken: Taken::default(),
            refused_policy_version: 0,
            faults: Faults::default(),
            storage: Storage::default(),
            report_due: false,
            unusable: None,
            announced: None,
            queue,
            scan: v1::ProcessScan::default(),
        }
    }

    /// Takes an event; what is to be done, in this order.
    pub fn on(&mut self, event: Event, now: Now) -> Vec<Action> {
        self.now = now;
        let now = now.at;
        let mut actions = Vec::new();
        match event {
            Event::Started(stored) => self.started(stored),
            Event::Kernel(outcome) => {
                self.operating = false;
                self.operated(outcome, now, &mut actions);
            }
            Event::Notice(notice) => self.noticed(notice),
            Event::NoticesLost(count) => self.queue.lose(count),
            Event::Connected => {
                tracing::info!("connected to a server");
                self.link = Link::Up;
                self.informed = false;
                self.report_due = true;
                // It is told the policy in force, and sends what is due from there.
                self.unusable = None;
                self.announced = None;
                self.queue.connected();
            }
            Event::Disconnected(why) => self.disconnected(&why, now),
            Event::Received(message) => self.received(message, &mut actions),
            Event::Fetched(version, fetched) => self.fetched(version, fetched, &mut actions),
            Event::Revoked(revocations) => self.revoked(revocations, &mut actions),
            Event::TrialStored(stored) => self.trial_stored(stored),
            Event::Stored(kept, result) => self.stored(kept, result, now),
            Event::Scanned(scanned) => self.scanned(scanned),
            Event::Tick => {}
        }
        let length = Duration::from_secs(self.stored_peers.lease_s);
        self.lease.note(self.is_informed(), length, self.now);
        if self.lease.runs_out(self.now) {
            self.believe_nobody(length, &mut actions);
        }
        for kept in self.storage.due(now) {
            self.store(kept, &mut actions);
        }
        self.operate(now, &mut actions);
        if self.forget_trial && !self.storage.lacks(Kept::Policy) {
            self.forget_trial = false;
            actions.push(Action::ForgetTrial);
        }
        self.connect(now, &mut actions);
        actions
    }

    /// When to come again with [`Event::Tick`]; none if only other events matter.
    pub fn next_tick(&self) -> Option<Instant> {
        let kernel = match &self.module {
            _ if self.operating => None,
            Module::Absent { retry } => Some(*retry),
            Module::Present { poll, .. } => Some(*poll),
        };
        let link = match &self.link {
            Link::Down { retry } if self.ready => Some(*retry),
            _ => None,
        };
        let way_back = match (&self.module, &self.trial) {
            (Module::Present { .. }, Some(trial)) if !self.operating => Some(trial.next(self.now)),
            _ => None,
        };
        let storage = self.storage.next();
        let all = kernel.into_iter().chain(link).chain(way_back);
        all.chain(storage).chain(self.lease.next(self.now)).min()
    }

    /// Whether a server is connected and there is something to tell it.
    pub fn has_outgoing(&self) -> bool {
        matches!(self.link, Link::Up)
            && (self.report_due || self.unusable.is_some() || self.queue.has_next())
    }

    /// The next message to the server. The newest report goes first, then what is missed, then alarms, then the other events.
    pub fn next_outgoing(&mut self) -> Option<FromManager> {
        if !matches!(self.link, Link::Up) {
            return None;
        }
        let body = if std::mem::take(&mut self.report_due) {
            from_manager::Body::State(self.report())
        } else if let Some(unusable) = self.unusable.take() {
            from_manager::Body::DeltaUnusable(unusable)
        } else {
            from_manager::Body::Audit(self.queue.next_batch()?)
        };
        Some(FromManager { body: Some(body) })
    }

    /// What the module last said about itself; none if it is not there.
    pub fn status(&self) -> Option<&Status> {
        match &self.module {
            Module::Present { status, .. } => Some(status),
            Module::Absent { .. } => None,
        }
    }

    /// Whether a server is connected.
    pub fn is_connected(&self) -> bool {
        matches!(self.link, Link::Up)
    }

    /// Whether it has also told of the nodes. Who is on the way to it may let each connection begin, and nothing more through.
    pub fn is_informed(&self) -> bool {
        self.is_connected() && self.informed
    }

    /// The nodes that are known here.
    pub fn peers(&self) -> Option<&Arc<Peers>> {
        self.peers.as_ref()
    }

    /// The last policy that the kernel has taken.
    pub fn policy(&self) -> Option<&Arc<VerifiedPolicy>> {
        self.good.as_ref()
    }

    /// The policy in force, if this manager has it, for the process scan.
    pub(crate) fn scan_subject(&self) -> Option<Subject> {
        let (status, policy) = self.status().zip(self.good.as_ref())?;
        let version = status.policy_version;
        (policy.version() == version).then(|| Subject {
            policy: policy.clone(),
            instance: status.instance,
            unconfirmed: self.trial.as_ref().is_some_and(|it| it.version == version),
        })
    }

    /// The last process scan under the policy in force.
    pub fn scan(&self) -> Option<&v1::ProcessScan> {
        let version = self.status()?.policy_version;
        (version > 0 && version == self.scan.policy_version).then_some(&self.scan)
    }

    /// What is passed on to other managers.
    pub fn revocations(&self) -> Option<&v1::Revocations> {
        self.stored_peers.revocations.as_ref()
    }

    /// What the disk did not take, in words: what the next start would find as it was before.
    pub fn not_stored(&self) -> Vec<String> {
        self.storage.faults()
    }

    /// Events that no server is known to have.
    pub fn queued_events(&self) -> usize {
        self.queue.len()
    }

    /// The events that no server is known to have, when the manager stops.
    pub fn into_audit(self) -> v1::AuditBatch {
        self.queue.left()
    }

    /// What would be told to a server now.
    pub fn report(&self) -> v1::State {
        let status = self.status();
        let Faults {
            kernel,
            signers,
            policy,
            peers,
        } = &self.faults;
        let storage = self.storage.faults();
        let told: Vec<&str> = [kernel, signers, policy, peers]
            .into_iter()
            .chain(&storage)
            .map(String::as_str)
            .filter(|fault| !fault.is_empty())
            .collect();
        let taken = status.map_or(Taken::default(), |_| self.taken);
        v1::State {
            policy_version: status.map_or(0, |status| status.policy_version),
            mode: status.map_or(String::new(), |status| status.mode.to_string()),
            key_epoch: status.map_or(0, |status| status.key_epoch),
            node_map_version: taken.node_map_version,
            error: told.join("; "),
            refused_policy_version: self.refused_policy_version,
            newest_key_epoch: taken.newest_epoch,
            oldest_key_epoch: taken.oldest_epoch,
            signers_version: status.map_or(0, |status| status.signers_version),
            scan: self.scan().cloned(),
        }
    }

    fn started(&mut self, stored: Stored) {
        self.queue.take_over(stored.audit);
        let cluster = self.identity.node.cluster;
        let anchor = self.identity.anchor_der.clone();
        match Signers::follow(anchor, cluster, stored.signers.changes) {
            Ok(signers) => self.signers = Arc::new(signers),
            Err(fault) => {
                tracing::error!(%fault, "the stored changes of the policy signers are not believed; a server has them");
                self.faults.signers = fault.to_string();
            }
        }
        if let Some(bundle) = stored.policy {
            match self.verify_stored(bundle) {
                Ok(policy) => self.good = Some(Arc::new(policy)),
                Err(fault) => {
                    tracing::error!(%fault, "the stored policy is not believed");
                    self.faults.policy =
                        format!("the policy stored on this node is not believed: {fault}");
                }
            }
        }
        if let Some(trial) = stored.trial {
            self.found(trial);
        }
        match stored.peers.read(self.identity.node.snid) {
            Ok(peers) => {
                self.peers = peers.map(Arc::new);
                self.stored_peers = stored.peers;
            }
            Err(fault) => {
                tracing::error!(%fault, "the stored node map is not usable");
                self.faults.peers = fault.to_string();
            }
        }
    }

    /// A way back is on the disk. It counts unless something newer is there.
    fn found(&mut self, stored: StoredTrial) {
        let deadline = Trial::deadline(&stored, &self.boot, self.now);
        let version = stored.version;
        let way_back = match self.verify_stored(stored.way_back.unwrap_or_default()) {
            Ok(way_back) => way_back,
            Err(fault) => {
                tracing::error!(%fault, "the stored way back is not believed");
                self.faults.policy =
                    format!("the way back stored on this node is not believed: {fault}");
                return;
            }
        };
        let good = self.good.as_ref().map_or(0, |policy| policy.version());
        if good >= way_back.version() || way_back.version() <= version {
            self.forget_trial = true;
            return;
        }
        tracing::info!(
            version,
            way_back = way_back.version(),
            left = ?deadline.saturating_sub(self.now.since_boot),
            "the policy waits for its confirmation"
        );
        self.trial = Some(Trial {
            version,
            way_back: Arc::new(way_back),
            deadline,
            retry: None,
        });
    }

    /// A policy that has to be confirmed.
    fn on_trial(&mut self, told: v1::Trial, actions: &mut Vec<Action>) {
        if let [policy, way_back] = told.deltas.as_slice() {
            let version = policy.version;
            // Told twice, it is not missed if its base is gone.
            let known = self.trial.as_ref().is_some_and(|t| t.version == version);
            if (!known || self.rises(version))
                && let Some(policy) = self.made(policy, version)
                && let Some(way_back) = self.made(way_back, version)
            {
                self.try_out(policy, way_back, told.left_ms, actions);
            }
            return;
        }
        let bundle = told.policy.unwrap_or_default();
        let claimed = bundle.version;
        let Some(way_back) = told.way_back else {
            return self.refuse(
                claimed,
                "it has to be confirmed, and comes without a way back",
            );
        };
        let policy = match self.verify(bundle) {
            Ok(policy) => Arc::new(policy),
            Err(fault) => return self.refuse(claimed, &fault.to_string()),
        };
        let way_back = match self.verify(way_back) {
            Ok(way_back) => Arc::new(way_back),
            Err(fault) => return self.refuse(claimed, &format!("its way back: {fault}")),
        };
        self.try_out(policy, way_back, told.left_ms, actions);
    }

    /// A believed policy that has to be confirmed, and what should be the way back from it.
    fn try_out(
        &mut self,
        policy: Arc<VerifiedPolicy>,
        way_back: Arc<VerifiedPolicy>,
        left_ms: u64,
        actions: &mut Vec<Action>,
    ) {
        let version = policy.version();
        if Some(way_back.version()) != version.checked_add(1) {
            let found = way_back.version();
            return self.refuse(
                version,
                &format!("its way back is version {found}, and not the next one"),
            );
        }
        let mut trial = Trial::new(version, way_back, left_ms, self.now);
        // Told twice, the time is not longer for it.
        let known = self
            .trial
            .iter()
            .chain(self.on_trial.iter().map(|(_, t)| t));
        for known in known.filter(|known| known.version == version) {
            trial.deadline = trial.deadline.min(known.deadline);
        }
        let in_force = self.status().map(|status| status.policy_version);
        let policy = match self.admit(policy) {
            Some(policy) => Some(policy),
            // Only the way back was lacking.
            None if in_force == Some(version) && self.trial.is_none() => None,
            None => return,
        };
        actions.push(Action::StoreTrial(trial.stored(&self.boot)));
        self.on_trial = Some((policy, trial));
    }

    fn trial_stored(&mut self, stored: Result<(), String>) {
        let Some((policy, trial)) = self.on_trial.take() else {
            return;
        };
        if let Err(why) = stored {
            let why = format!("its way back could not be stored: {why}");
            return self.refuse(trial.version, &why);
        }
        tracing::info!(
            version = trial.version,
            way_back = trial.way_back.version(),
            left = ?trial.deadline.saturating_sub(self.now.since_boot),
            "the policy has to be confirmed; without that this node goes back by itself"
        );
        self.trial = Some(trial);
        // It has replaced the former one.
        self.forget_trial = false;
        // What has come meanwhile is newer.
        let wanted = self.wanted_policy.as_ref().map_or(0, |p| p.version());
        if let Some(policy) = policy.filter(|policy| policy.version() > wanted) {
            self.wanted_policy = Some(policy);
        }
    }

    /// The kernel has a policy of this version: whether the way back is taken, or not needed any more.
    fn settle_trial(&mut self, version: u64, actions: &mut Vec<Action>) {
        let Some(trial) = self
            .trial
            .take_if(|trial| trial.way_back.version() <= version)
        else {
            return;
        };
        let good = self.good.as_ref().map_or(0, |policy| policy.version());
        if good < trial.way_back.version() {
            // The disk may lack what the kernel has, if the manager was killed in between. Then the next start is to
            // find the way back, and not the policy that was on trial.
            self.good = Some(trial.way_back);
            self.store(Kept::Policy, actions);
        }
        self.forget_trial = true;
    }

    fn verify(&self, bundle: v1::PolicyBundle) -> Result<VerifiedPolicy, PolicyFault> {
        policy::verify(bundle, &self.signers, self.identity.node.cluster)
    }

    /// What is on the disk was believed when it came there. Who signed it may be no signer any more.
    fn verify_stored(&self, bundle: v1::PolicyBundle) -> Result<VerifiedPolicy, PolicyFault> {
        policy::verify_former(bundle, &self.signers, self.identity.node.cluster)
    }

    fn operated(&mut self, outcome: Outcome, now: Instant, actions: &mut Vec<Action>) {
        match outcome {
            Outcome::BroughtUp(Ok(up)) => self.brought_up(up, now, actions),
            Outcome::BroughtUp(Err(fault)) => self.lost_module(&fault, now),
            Outcome::PeersSet(peers, result) => match result {
                Ok(()) => {
                    self.taken = peers.taken();
                    self.faults.peers.clear();
                    self.report_due = true;
                    self.poll_wanted = true;
                }
                Err(fault) => {
                    tracing::error!(
                        fault = fault.message,
                        "the kernel did not take the node map"
                    );
                    self.faults.peers.clone_from(&fault.message);
                    self.report_due = true;
                    self.look_at(&fault, now);
                }
            },
            Outcome::SignersSet(Ok(status)) => {
                tracing::info!(
                    version = status.signers_version,
                    "the kernel knows the policy signers"
                );
                self.faults.signers.clear();
                self.report_due = true;
                self.look_after(status, false, now);
            }
            Outcome::SignersSet(Err(fault)) => {
                // It is tried again at each look at the module.
                if self.faults.signers != fault.message {
                    tracing::error!(
                        fault = fault.message,
                        "the kernel did not take the policy signers"
                    );
                    self.faults.signers.clone_from(&fault.message);
                    self.report_due = true;
                }
                self.look_at(&fault, now);
            }
            Outcome::Installed(policy, result) => self.installed(policy, result, now, actions),
            Outcome::Polled(Ok(status)) => self.polled(status, now),
            Outcome::Polled(Err(fault)) => self.look_at(&fault, now),
        }
        if !std::mem::replace(&mut self.ready, true) {
            actions.push(Action::Ready);
        }
    }

    fn brought_up(&mut self, up: BroughtUp, now: Instant, actions: &mut Vec<Action>) {
        let BroughtUp {
            status,
            taken,
            relabelled,
            configuration_fault,
            peers_fault,
            policy_fault,
        } = up;
        tracing::info!(
            module = status.module_version,
            policy = status.policy_version,
            mode = %status.mode,
            nodes = status.nodes,
            "the kernel module is up"
        );
        for fault in [&configuration_fault, &peers_fault, &policy_fault]
            .into_iter()
            .flatten()
        {
            tracing::error!(fault, "the kernel did not take all that is known here");
        }
        let refused = policy_fault.is_some();
        self.faults.kernel = configuration_fault.unwrap_or_default();
        if let Some(fault) = peers_fault {
            self.faults.peers = fault;
        } else if taken.is_some() {
            self.faults.peers.clear();
        }
        if let Some(fault) = policy_fault {
            self.faults.policy = format!("the policy stored on this node: {fault}");
        }
        self.taken = taken.unwrap_or_default();
        if refused && let Some(trial) = &mut self.trial {
            trial.retry = Some(now + self.timing.poll);
        }
        self.module = Module::Present {
            status,
            poll: now + self.timing.poll,
        };
        self.report_due = true;
        actions.push(Action::Listen);
        // A connected server has to hear which policy is in force, from a Hello; and sockets that were opened before
        // this process had its ScID may be cut off by a policy.
        if !matches!(self.link, Link::Down { .. }) {
            tracing::info!(relabelled, "connecting anew");
            actions.push(Action::Disconnect);
            self.link = Link::Down { retry: now };
        }
    }

    fn installed(
        &mut self,
        policy: Arc<VerifiedPolicy>,
        result: Result<Status, Fault>,
        now: Instant,
        actions: &mut Vec<Action>,
    ) {
        self.installing = None;
        match result {
            Ok(status) => {
                tracing::info!(version = policy.version(), mode = %status.mode, "policy in force");
                self.look_after(status, false, now);
                self.faults.policy.clear();
                self.report_due = true;
                // What is stored already was only put back into a kernel that had lost it.
                if self
                    .good
                    .as_ref()
                    .is_none_or(|good| good.version() < policy.version())
                {
                    self.good = Some(policy);
                    self.store(Kept::Policy, actions);
                }
            }
            Err(fault) if fault.gone => {
                self.refused_policy_version = policy.version();
                self.lost_module(&fault, now);
            }
            Err(fault) => {
                self.refuse(policy.version(), &fault.message);
                if let Some(trial) = &mut self.trial
                    && trial.way_back.version() == policy.version()
                {
                    trial.retry = Some(now + self.timing.poll);
                }
                // Perhaps it does so because it was loaded anew and knows nothing yet.
                self.poll_wanted = true;
            }
        }
    }

    fn polled(&mut self, status: Status, now: Instant) {
        let known = self.good.as_ref().map_or(0, |policy| policy.version());
        let node = &self.identity.node;
        let configured =
            status.snid == node.snid && status.cluster.as_ref() == Some(node.cluster.as_bytes());
        if let Module::Present { status: former, .. } = &self.module
            && (former.policy_version, former.mode, former.key_epoch)
                != (status.policy_version, status.mode, status.key_epoch)
        {
            self.report_due = true;
        }
        // Until it takes them, it believes those who were revoked.
        self.signers_wanted |= configured && status.signers_version < self.signers.version();
        // A module that refuses what is known here is not asked again and again.
        let forgot = !configured || (status.policy_version == 0 && known > 0);
        let refuses = !self.faults.kernel.is_empty() || !self.faults.policy.is_empty();
        self.look_after(status, forgot && !refuses, now);
    }

    /// Takes a module's status as the newest. One that is not the module that was brought up, or that has forgotten
    /// what it was told, is brought up.
    fn look_after(&mut self, status: Status, forgot: bool, now: Instant) {
        let anew = self
            .status()
            .is_some_and(|former| former.instance != status.instance);
        if anew || forgot {
            tracing::warn!(anew, "the kernel module has lost what it was told");
            self.module = Module::Absent { retry: now };
        } else {
            self.module = Module::Present {
                status,
                poll: now + self.timing.poll,
            };
        }
    }

    /// After a fault: whether the module itself is gone.
    fn look_at(&mut self, fault: &Fault, now: Instant) {
        if fault.gone {
            self.lost_module(fault, now);
        }
    }

    fn lost_module(&mut self, fault: &Fault, now: Instant) {
        if self.faults.kernel != fault.message {
            tracing::error!(
                fault = fault.message,
                "the kernel module cannot be used; it is looked for again and again"
            );
            self.faults.kernel.clone_from(&fault.message);
            self.report_due = true;
        }
        self.module = Module::Absent {
            retry: now + self.timing.kernel_retry,
        };
    }

    fn scanned(&mut self, Scanned { report, alarms, .. }: Scanned) {
        if !report.error.is_empty() && report.error != self.scan.error {
            tracing::error!(
                error = report.error,
                "cannot check for unconfined processes"
            );
        }
        self.report_due |= report != self.scan;
        self.scan = report;
        alarms.into_iter().for_each(|alarm| self.queue.push(alarm));
    }

    fn noticed(&mut self, notice: Notice) {
        match notice {
            Notice::Denial(event) => {
                self.queue
                    .push(audit::message(&event, self.identity.node.snid, &self.boot))
            }
            Notice::UnixDenial(event, path) => self.queue.push(v1::AuditEvent {
                path,
                ..audit::message(&event, self.identity.node.snid, &self.boot)
            }),
            Notice::PolicyChanged { .. } => self.poll_wanted = true,
            Notice::Lost => self.queue.lose(1),
            // A kind of notice that a newer module sends.
            _ => {}
        }
    }

    fn disconnected(&mut self, why: &str, now: Instant) {
        let pause = self.pause(self.attempts);
        self.attempts = self.attempts.saturating_add(1);
        let others_believed_for = self.lease.left(self.now);
        tracing::warn!(why, ?pause, ?others_believed_for, "no server is connected");
        self.link = Link::Down { retry: now + pause };
    }

    /// How long to wait after so many attempts in vain.
    fn pause(&mut self, attempts: u32) -> Duration {
        let pause = self
            .timing
            .reconnect_first
            .saturating_mul(1 << attempts.min(16))
            .min(self.timing.reconnect_longest);
        // Half of it at random, so that managers that lost their server together do not come back together.
        pause.mul_f64(0.5 + self.random.f64() / 2.0)
    }

    /// Has something stored as it is now.
    fn store(&mut self, kept: Kept, actions: &mut Vec<Action>) {
        let action = match kept {
            Kept::Policy => self.good.clone().map(Action::StorePolicy),
            Kept::Signers => Some(Action::StoreSigners(v1::SignerChanges {
                changes: self.signers.after(0).to_vec(),
            })),
            Kept::Peers => Some(Action::StorePeers(self.stored_peers.clone())),
        };
        if let Some(action) = action {
            self.storage.begin(kept);
            actions.push(action);
        }
    }

    fn stored(&mut self, kept: Kept, result: Result<(), String>, now: Instant) {
        self.report_due |= match result {
            Ok(()) => {
                let is_news = self.storage.succeed(kept);
                if is_news {
                    tracing::info!("{kept} is on the disk now");
                }
                is_news
            }
            Err(fault) => {
                let retry = now + self.pause(self.storage.attempts());
                let is_news = self.storage.fail(kept, fault.clone(), retry);
                if is_news {
                    tracing::error!(
                        fault,
                        "{kept} could not be stored: a restart would go back to what was stored before; it is tried again and again"
                    );
                }
                is_news
            }
        };
    }

    fn received(&mut self, message: ToManager, actions: &mut Vec<Action>) {
        // A server that says something is a server: the next loss is a first one.
        self.attempts = 0;
        self.informed |= matches!(
            message.body,
            Some(to_manager::Body::Peers(_) | to_manager::Body::Nodes(_))
        );
        if let Some(
            to_manager::Body::Policy(_)
            | to_manager::Body::PolicyDelta(_)
            | to_manager::Body::Trial(_),
        ) = message.body
        {
            self.announced = None;
        }
        match message.body {
            Some(to_manager::Body::Announced(announced)) => {
                actions.push(Action::Fetch(announced.version));
                self.announced = Some(announced);
            }
            Some(to_manager::Body::Policy(bundle)) => self.offered(bundle, actions),
            Some(to_manager::Body::PolicyDelta(delta)) => self.offered_delta(&delta, actions),
            Some(to_manager::Body::Trial(trial)) => self.on_trial(trial, actions),
            Some(to_manager::Body::Signers(told)) => self.told_of_signers(told.changes, actions),
            Some(to_manager::Body::Peers(peers)) => {
                let mut told = self.stored_peers.clone();
                match told.take(peers) {
                    Ok(()) => self.told_of_peers(told, actions),
                    // The next one is told what this node has.
                    Err(fault) => {
                        actions.push(Action::Disconnect);
                        self.disconnected(&fault.to_string(), self.now.at);
                    }
                }
            }
            // From a server of an earlier release, as are keys by themselves.
            Some(to_manager::Body::Nodes(map)) => {
                let mut told = self.stored_peers.clone();
                told.map = Some(map);
                told.tag.clear();
                self.told_of_peers(told, actions);
            }
            Some(to_manager::Body::Keys(keys)) => {
                let mut told = self.stored_peers.clone();
                told.take_keys(keys);
                self.told_of_peers(told, actions);
            }
            Some(to_manager::Body::Revocations(revocations)) => {
                self.stored_peers.revocations = Some(revocations);
                self.store(Kept::Peers, actions);
            }
            Some(to_manager::Body::AuditTaken(taken)) => self.queue.taken(taken.sequence),
            Some(to_manager::Body::Lease(v1::Lease { seconds }))
                if self.stored_peers.lease_s != seconds =>
            {
                self.stored_peers.lease_s = seconds;
                self.store(Kept::Peers, actions);
            }
            // It is known, is the renewal's or the link's, or a kind of message that a newer server knows.
            Some(
                to_manager::Body::Lease(_)
                | to_manager::Body::Roots(_)
                | to_manager::Body::Heartbeat(_)
                | to_manager::Body::Servers(_),
            )
            | None => {}
        }
    }

    fn offered(&mut self, bundle: v1::PolicyBundle, actions: &mut Vec<Action>) {
        let claimed = bundle.version;
        match self.verify(bundle) {
            Ok(policy) => self.believed(Arc::new(policy), actions),
            Err(fault) => self.refuse(claimed, &fault.to_string()),
        }
    }

    /// What a relay does wrong is no fault of the policy: the server is asked for it.
    fn fetched(
        &mut self,
        version: u64,
        fetched: Result<v1::PolicyBundle, String>,
        actions: &mut Vec<Action>,
    ) {
        let Some(announced) = self.announced.take_if(|it| it.version == version) else {
            return;
        };
        let why = match fetched.map(|bundle| self.verify(bundle)) {
            // Signers may have signed another one of this version, which was never applied; and a signature can be added to
            // so that the kernel alone refuses it.
            Ok(Ok(policy))
                if policy.version() == version
                    && announced.signature == policy.bundle().signature =>
            {
                return self.believed(Arc::new(policy), actions);
            }
            Ok(Ok(_)) => {
                "the relay has given another policy than the server has announced".to_owned()
            }
            Ok(Err(fault)) => format!("what the relay has given: {fault}"),
            Err(why) => why,
        };
        tracing::warn!(
            version,
            why,
            "no policy comes from the relay; the server is asked for it"
        );
        self.unusable = Some(v1::DeltaUnusable { version, why });
    }

    fn believed(&mut self, policy: Arc<VerifiedPolicy>, actions: &mut Vec<Action>) {
        if self.lacks(policy.version()) {
            self.keep(policy, actions);
        } else if let Some(policy) = self.admit(policy) {
            self.wanted_policy = Some(policy);
        }
    }

    fn offered_delta(&mut self, delta: &v1::PolicyDelta, actions: &mut Vec<Action>) {
        let lacks = self.lacks(delta.version);
        // One that is not needed is not missed if its base is gone.
        if (lacks || self.rises(delta.version))
            && let Some(policy) = self.made(delta, delta.version)
        {
            match lacks {
                true => self.keep(policy, actions),
                false => self.wanted_policy = Some(policy),
            }
        }
    }

    /// Whether the kernel enforces this policy and only that: the manager ended before it was on the disk.
    fn lacks(&self, version: u64) -> bool {
        let in_force = self.status().map(|status| status.policy_version);
        let good = self.good.as_ref().map_or(0, |policy| policy.version());
        in_force == Some(version) && good < version
    }

    /// Keeps the policy that the kernel enforces.
    fn keep(&mut self, policy: Arc<VerifiedPolicy>, actions: &mut Vec<Action>) {
        self.good = Some(policy);
        self.store(Kept::Policy, actions);
        self.report_due = true;
    }

    /// The policy from which a server is to go on: the one in force, or the one before if the disk lacks that and no way back
    /// from it is there.
    fn known_version(&self) -> u64 {
        let in_force = self.status().map_or(0, |status| status.policy_version);
        match &self.good {
            _ if self.trial.is_some() || !self.lacks(in_force) => in_force,
            good => good.as_ref().map_or(0, |policy| policy.version()),
        }
    }

    /// The policy that comes of a delta, if it is believed. If not, or if there is no such base here, that is no fault of
    /// the policy: the server is asked for the whole of what it sent as this version.
    fn made(&mut self, delta: &v1::PolicyDelta, sent: u64) -> Option<Arc<VerifiedPolicy>> {
        let made = match self.held(delta.base_version) {
            Some(base) => delta::apply(base.bundle().into(), delta)
                .map_err(|fault| fault.to_string())
                .and_then(|bundle| self.verify(bundle).map_err(|fault| fault.to_string())),
            None => Err(format!("policy {} is not here", delta.base_version)),
        };
        match made {
            Ok(policy) => Some(Arc::new(policy)),
            Err(why) => {
                tracing::warn!(
                    version = delta.version,
                    base = delta.base_version,
                    why,
                    "no policy comes of its delta; the server is asked for the whole"
                );
                self.unusable = Some(v1::DeltaUnusable { version: sent, why });
                None
            }
        }
    }

    /// The policy of a version, if the manager has it in whatever role.
    fn held(&self, version: u64) -> Option<&VerifiedPolicy> {
        let roles = [&self.good, &self.wanted_policy, &self.installing];
        let ways_back = self.trial.iter().map(|trial| &trial.way_back);
        let waiting = self.on_trial.iter();
        let waiting = waiting.flat_map(|(policy, trial)| policy.iter().chain([&trial.way_back]));
        let mut held = roles.into_iter().flatten().chain(ways_back).chain(waiting);
        held.find(|policy| policy.version() == version)
            .map(|policy| &**policy)
    }

    /// A believed policy, if it is to be handed to the kernel; otherwise it is said why not.
    fn admit(&mut self, policy: Arc<VerifiedPolicy>) -> Option<Arc<VerifiedPolicy>> {
        self.rises(policy.version()).then_some(policy)
    }

    /// Whether a policy of this version is to be handed to the kernel; otherwise it is said why not.
    fn rises(&mut self, version: u64) -> bool {
        let Some(status) = self.status() else {
            // The fault of the kernel is told in any case.
            self.refused_policy_version = version;
            self.report_due = true;
            return false;
        };
        let versions = |policy: &Option<Arc<VerifiedPolicy>>| {
            policy.as_ref().map_or(0, |policy| policy.version())
        };
        let underway = status
            .policy_version
            .max(versions(&self.wanted_policy))
            .max(versions(&self.installing));
        let newest = underway.max(versions(&self.good));
        if version < newest {
            self.refuse(
                version,
                &format!(
                    "policy version {version} does not rise above {newest}, which this node has"
                ),
            );
        } else if newest > 0 && version - newest > MOST_AHEAD {
            self.refuse(
                version,
                &format!(
                    "policy version {version} leaves out more than {MOST_AHEAD} after {newest}, which this node has"
                ),
            );
        } else if version == underway {
            // Told twice; the server only needs to hear again what is in force.
            self.report_due = true;
        } else {
            return true;
        }
        false
    }

    fn refuse(&mut self, version: u64, why: &str) {
        tracing::error!(
            version,
            why,
            "a policy is refused; the one in force stays in force"
        );
        self.refused_policy_version = version;
        self.faults.policy = format!("policy {version}: {why}");
        self.report_due = true;
    }

    fn told_of_signers(&mut self, changes: Vec<v1::SignerChange>, actions: &mut Vec<Action>) {
        let mut signers = Signers::clone(&self.signers);
        for change in changes {
            match signers.change(self.identity.node.cluster, change) {
                Ok(()) => {}
                // Told twice.
                Err(SignersFault::NotNext { found, newest }) if found <= newest => {}
                Err(fault) => {
                    tracing::error!(%fault, "a change of the policy signers is not believed; those in force stay");
                    self.faults.signers = fault.to_string();
                    self.report_due = true;
                    break;
                }
            }
        }
        if signers.version() > self.signers.version() {
            self.signers = Arc::new(signers);
            self.signers_wanted = true;
            self.store(Kept::Signers, actions);
        }
    }

    fn told_of_peers(&mut self, told: StoredPeers, actions: &mut Vec<Action>) {
        match told.read(self.identity.node.snid) {
            Ok(peers) => {
                self.peers_wanted = peers.is_some();
                self.peers = peers.map(Arc::new);
                self.stored_peers = told;
                self.store(Kept::Peers, actions);
            }
            Err(fault) => {
                tracing::error!(%fault, "a server's node map or keys are not usable; those known before stay");
                self.faults.peers = fault.to_string();
                self.report_due = true;
            }
        }
    }

    /// What other managers pass on counts where no server is connected, and if it is newer than the node map.
    fn revoked(&mut self, revocations: v1::Revocations, actions: &mut Vec<Action>) {
        let version = revocations.node_map_version;
        let mapped = self.stored_peers.map.as_ref().map_or(0, |map| map.version);
        let held = self.revocations().map_or(0, |held| held.node_map_version);
        // Not by what is held: a list from before a backup was restored would shut out all later ones.
        if self.is_informed() || version <= mapped {
            return;
        }
        let mut snids: BTreeSet<u32> = revocations.snids.iter().copied().collect();
        snids.remove(&self.identity.node.snid);
        if version > held {
            self.stored_peers.revocations = Some(revocations);
        }
        match self.stored_peers.without(|snid| snids.contains(&snid)) {
            Some(left) => {
                tracing::warn!(
                    ?snids,
                    "another manager has passed on that these nodes are revoked: their labels are refused"
                );
                self.told_of_peers(left, actions);
            }
            None if version > held => self.store(Kept::Peers, actions),
            None => {}
        }
    }

    /// No server has answered for so long that any of the other nodes may have been expelled.
    fn believe_nobody(&mut self, length: Duration, actions: &mut Vec<Action>) {
        let own = self.identity.node.snid;
        if let Some(alone) = self.stored_peers.without(|snid| snid != own) {
            tracing::error!(
                ?length,
                "no server could be reached for so long: the labels of all other nodes are refused until one can be"
            );
            self.told_of_peers(alone, actions);
        }
    }

    /// The next operation on the kernel, if there is one to do and none under way. Peers come before policies: under
    /// an enforcing policy a node that does not know its peers refuses them.
    fn operate(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if let Some(version) = self.status().map(|status| status.policy_version) {
            self.settle_trial(version, actions);
            // A module that was brought up with the way back is beyond what waited for it.
            self.wanted_policy
                .take_if(|wanted| wanted.version() <= version);
        }
        if self.operating {
            return;
        }
        if matches!(self.module, Module::Present { .. }) {
            self.go_back();
        }
        let good = self.good.as_ref().map_or(0, |policy| policy.version());
        let operation = match &self.module {
            Module::Absent { retry } if now >= *retry => Operation::BringUp {
                signers: self.signers.clone(),
                peers: self.peers.clone(),
                // A policy whose time is out is not put into force again, not even for a moment.
                policy: match &self.trial {
                    Some(trial) if trial.is_over(self.now) && good < trial.way_back.version() => {
                        Some(trial.way_back.clone())
                    }
                    _ => self.good.clone(),
                },
            },
            Module::Absent { .. } => return,
            Module::Present { poll, .. } => {
                if self.signers_wanted {
                    self.signers_wanted = false;
                    Operation::SetSigners(self.signers.clone())
                } else if self.peers_wanted
                    && let Some(peers) = self.peers.clone()
                {
                    self.peers_wanted = false;
                    Operation::SetPeers(peers)
                } else if let Some(policy) = self.wanted_policy.take() {
                    self.installing = Some(policy.clone());
                    Operation::Install(policy)
                } else if self.poll_wanted || now >= *poll {
                    self.poll_wanted = false;
                    Operation::Poll
                } else {
                    return;
                }
            }
        };
        self.operating = true;
        actions.push(Action::Operate(operation));
    }

    /// If the time to confirm the policy is out, the way back is wanted, unless something newer is.
    fn go_back(&mut self) {
        let Some(trial) = self.trial.as_ref().filter(|trial| trial.is_due(self.now)) else {
            return;
        };
        let way_back = &trial.way_back;
        let wanted = self
            .wanted_policy
            .as_ref()
            .map_or(0, |policy| policy.version());
        if wanted < way_back.version() {
            tracing::warn!(
                version = trial.version,
                way_back = way_back.version(),
                "the policy was not confirmed in time; this node goes back"
            );
            self.wanted_policy = Some(way_back.clone());
        }
    }

    /// Connects when it is time to. Not before the kernel was looked after: the node is protected first, and the
    /// management's sockets have its ScID from their first packet.
    fn connect(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if let Link::Down { retry } = self.link
            && self.ready
            && now >= retry
        {
            self.link = Link::Connecting;
            let status = self.status();
            actions.push(Action::Connect(v1::Hello {
                protocol: dsi_proto::PROTOCOL,
                software_version: env!("CARGO_PKG_VERSION").to_owned(),
                module_version: status
                    .map(|status| status.module_version.clone())
                    .unwrap_or_default(),
                policy_version: self.known_version(),
                key_epoch: status.map_or(0, |status| status.key_epoch),
                addresses: self
                    .identity
                    .node
                    .addresses
                    .iter()
                    .map(ToString::to_string)
                    .collect(),
                way_back_version: self
                    .trial
                    .as_ref()
                    .map_or(0, |trial| trial.way_back.version()),
                signers_version: self.signers.version(),
                takes_deltas: true,
                // The driver knows.
                has_relay: false,
                image_format: 0,
                // The link does.
                answers_heartbeats: true,
                peers: Some(self.stored_peers.tag.clone()),
            }));
        }
    }
}

/// Whether the module carries refusals out.
pub fn is_enforcing(status: &Status) -> bool {
    matches!(status.mode, Mode::Enforcing | Mode::Closed)
}

#[cfg(test)]
#[path = "machine_tests.rs"]
mod tests;
