//! The connected managers, and the status that each reported last.
//!
//! The registry is kept in memory only, because managers report again when they reconnect. If a node gets a second stream,
//! that one counts and the older one is closed.

mod enforcement;
mod quarantine;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dsi_api::{MAX_UNCONFINED_UNITS, v1};
use dsi_engine::image::FORMAT;
use parking_lot::Mutex;
use tokio::sync::{Notify, broadcast};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use self::quarantine::Quarantining;
use crate::metrics::Metrics;
use crate::state::{Node, SnId, State};

/// The maximum number of characters that are kept of a text from a manager.
const MAX_TEXT: usize = 1024;

/// Longest name of a systemd unit, and of a process.
const MAX_UNIT: usize = 255;
const MAX_COMM: usize = 16;

/// The number of node status changes by which a subscriber may lag before it has to check all nodes again.
const CHANGES: usize = 1024;

/// The status that a manager reported last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ManagerReport {
    /// The release of the module in the node's kernel; empty if none is loaded.
    pub module_version: String,
    /// The version of the policy that the node's kernel enforces.
    pub policy_version: u64,
    /// The mode of the node's kernel, such as `enforcing` or `permissive`; empty if no module is loaded.
    pub mode: String,
    /// The key epoch with which the node's kernel labels packets.
    pub key_epoch: u32,
    /// The version of the node map in the node's kernel.
    pub node_map_version: u64,
    /// The version of the signer set in the node's kernel.
    pub signers_version: u64,
    /// The version of the signer set that the manager has.
    pub known_signers_version: u64,
    /// Why the manager could not apply the last update.
    pub error: String,
    /// The version of the policy that the node refused last.
    pub refused_policy_version: u64,
}

impl From<&v1::Hello> for ManagerReport {
    fn from(hello: &v1::Hello) -> Self {
        Self {
            module_version: sanitize_text(&hello.module_version),
            policy_version: hello.policy_version,
            key_epoch: hello.key_epoch,
            known_signers_version: hello.signers_version,
            ..Self::default()
        }
    }
}

impl ManagerReport {
    /// Whether the node's policy is above the highest version that this server has. A policy that the server later
    /// applies under that version is a different one.
    fn is_unknown(&self, highest: u64) -> bool {
        self.policy_version > highest
    }

    /// Describes the policy or signers that the node has and this server lacks, which means that the server is out of
    /// date.
    pub fn ahead(&self, state: &State) -> Option<String> {
        let policy = (self.policy_version, state.highest_policy());
        let signers = (self.known_signers_version, state.signers().version());
        let newer = [("policy", policy), ("policy signers", signers)]
            .into_iter()
            .filter(|(_, (its, ours))| its > ours)
            .map(|(what, (its, ours))| format!("{what} version {its} (this server has {ours})"))
            .collect::<Vec<_>>();
        (!newer.is_empty()).then(|| {
            format!(
                "the node has {}: this server's data is out of date, for example after restoring an old backup; if \
                 this is the only server, restore a newer backup, otherwise remove it and add another",
                newer.join(" and ")
            )
        })
    }
}

/// Whether a node is connected, and what has happened to it since [`ManagerRegistry::take_health`] was last called.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The node's manager is connected.
    pub is_connected: bool,
    /// The node's manager has begun to report that the module is missing.
    pub lost_module: bool,
    /// The number of the manager's connections that were still open when a new one replaced them.
    pub replaced_connections: u64,
}

#[derive(Clone, Debug, Default)]
struct Live {
    session: Option<(u64, CancellationToken)>,
    report: ManagerReport,
    last_seen_unix_ms: i64,
    /// The newest policy image version that the node reads.
    image_format: u32,
    scan: Option<v1::ProcessScan>,
    quarantine: v1::QuarantineReport,
    boot_id: String,
    lacks_module: bool,
    health: Health,
}

impl Live {
    /// The fix to suggest for a node that has refused a policy and reads only older images than this server compiles.
    fn outdated(&self) -> Option<String> {
        let has_refused = self.report.refused_policy_version > self.report.policy_version;
        (has_refused && self.image_format < FORMAT).then(|| {
            format!(
                "the node supports policy images only up to version {}; upgrade its dsi and dsi-module packages and \
                 reboot it",
                self.image_format
            )
        })
    }
}

/// The connected managers, as this server sees them.
#[derive(Clone)]
pub struct ManagerRegistry {
    shared: Arc<Mutex<Shared>>,
    changes: broadcast::Sender<SnId>,
    has_key_epochs: Arc<Notify>,
    metrics: Arc<Metrics>,
}

#[derive(Default)]
struct Shared {
    nodes: BTreeMap<SnId, Live>,
    sessions: u64,
    /// The key epochs that managers have reported since the last call of [`ManagerRegistry::take_key_epochs`].
    key_epochs: BTreeMap<SnId, (u32, u32)>,
    /// `None` until this server has begun to lead.
    returning: Option<Returning>,
}

/// How long after the last manager's return a new leader stops expecting others. It exceeds their longest reconnect delay.
const RETURN_WAIT: Duration = Duration::from_secs(35);

/// The managers that connect to a new leader.
struct Returning {
    /// The newest key epoch at its election.
    key_epoch: u32,
    /// The most managers that it has had, and since when.
    most: (i64, Instant),
}

/// The rollout progress of a policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Connected nodes whose kernels enforce the policy, or a newer one that this server has.
    pub enforcing: u32,
    /// Connected nodes that have refused the policy, or keep one that this server does not have.
    pub refused: u32,
    /// All connected nodes that should get the policy.
    pub expected: u32,
}

impl Progress {
    /// Whether every connected node has either accepted or refused the policy.
    pub fn is_done(self) -> bool {
        self.enforcing + self.refused >= self.expected
    }
}

impl ManagerRegistry {
    /// Creates an empty registry.
    pub fn new(metrics: Arc<Metrics>) -> Self {
        Self {
            shared: Arc::default(),
            changes: broadcast::channel(CHANGES).0,
            has_key_epochs: Arc::default(),
            metrics,
        }
    }

    /// Registers a manager's new session, and ends its former session if that is still open.
    pub fn connect(&self, snid: SnId, hello: &v1::Hello, now_unix_ms: i64) -> Session {
        let ended = CancellationToken::new();
        let id = {
            let mut shared = self.shared.lock();
            shared.sessions += 1;
            let id = shared.sessions;
            let live = shared.nodes.entry(snid).or_default();
            if let Some((_, former)) = live.session.replace((id, ended.clone())) {
                former.cancel();
                live.health.replaced_connections += 1;
            } else {
                self.metrics.managers.inc();
            }
            live.last_seen_unix_ms = now_unix_ms;
            live.report = hello.into();
            live.image_format = hello.image_format;
            live.scan = None;
            live.quarantine = v1::QuarantineReport::default();
            live.boot_id = one_line(&hello.boot_id, 64);
            let connected = self.metrics.managers.get();
            if let Some(Returning { most, .. }) = &mut shared.returning
                && connected > most.0
                && most.1.elapsed() < RETURN_WAIT
            {
                *most = (connected, Instant::now());
            }
            id
        };
        self.changed(snid);
        Session {
            managers: self.clone(),
            snid,
            id,
            ended,
        }
    }

    /// Counts a manager that has a newer policy or newer signers than this server.
    pub fn count_ahead(&self) {
        self.metrics.managers_ahead.inc();
    }

    /// Counts a manager's answer to a heartbeat.
    pub fn count_heartbeat(&self) {
        self.metrics.heartbeats.inc();
    }

    /// Counts the contacts whose label keys a manager has requested and is sent.
    pub fn count_contacts(&self, contacts: usize) {
        self.metrics.contacts_served.inc_by(contacts as u64);
    }

    /// Counts a manager's protocol violation.
    pub fn count_bad_input(&self, cause: &'static str) {
        self.metrics.count_bad_input(cause);
    }

    /// Notes that this server has begun to lead, and the newest key epoch that it has found.
    pub(crate) fn expect_returns(&self, key_epoch: u32) {
        let most = (0, Instant::now());
        self.shared.lock().returning = Some(Returning { key_epoch, most });
    }

    /// Whether the rotation to an epoch began under an earlier leader, whose managers may still be on their way here.
    pub(crate) fn expects_returns(&self, key_epoch: u32) -> bool {
        (self.shared.lock().returning.as_ref())
            .is_none_or(|it| key_epoch <= it.key_epoch && it.most.1.elapsed() < RETURN_WAIT)
    }

    /// Ends all sessions.
    pub fn close(&self) {
        let mut shared = self.shared.lock();
        shared.returning = None;
        for live in shared.nodes.values() {
            if let Some((_, session)) = &live.session {
                session.cancel();
            }
        }
    }

    /// Ends the session of a node.
    pub fn disconnect(&self, snid: SnId) {
        let shared = self.shared.lock();
        let live = shared.nodes.get(&snid);
        if let Some((_, session)) = live.and_then(|live| live.session.as_ref()) {
            session.cancel();
        }
    }

    /// Drops what the former holder of an SnID has reported.
    pub(crate) fn forget(&self, snid: SnId) {
        let mut shared = self.shared.lock();
        shared.key_epochs.remove(&snid);
        if shared
            .nodes
            .get(&snid)
            .is_some_and(|it| it.session.is_none())
        {
            shared.nodes.remove(&snid);
        }
    }

    /// Whether a node's manager is connected.
    pub fn is_connected(&self, snid: SnId) -> bool {
        let shared = self.shared.lock();
        let live = shared.nodes.get(&snid);
        live.is_some_and(|live| live.session.is_some())
    }

    /// The newest policy image version that a node reads; none if it has never connected to this server.
    pub fn image_format(&self, snid: SnId) -> Option<u32> {
        let shared = self.shared.lock();
        shared.nodes.get(&snid).map(|live| live.image_format)
    }

    /// The last status report of each connected node.
    pub fn connected(&self) -> BTreeMap<SnId, ManagerReport> {
        let shared = self.shared.lock();
        let connected = shared
            .nodes
            .iter()
            .filter(|(_, live)| live.session.is_some());
        connected
            .map(|(snid, live)| (*snid, live.report.clone()))
            .collect()
    }

    /// The health of each node that has connected to this server. Only the detectors call it.
    pub(crate) fn take_health(&self) -> BTreeMap<SnId, Health> {
        let take = |live: &mut Live| Health {
            is_connected: live.session.is_some(),
            ..std::mem::take(&mut live.health)
        };
        let mut shared = self.shared.lock();
        let nodes = shared.nodes.iter_mut();
        nodes.map(|(snid, live)| (*snid, take(live))).collect()
    }

    /// Waits for managers to report key epochs, and returns those since the last call: for each node, the newest epoch
    /// that its kernel has verified and the oldest with which it sends.
    pub(crate) async fn take_key_epochs(&self) -> BTreeMap<SnId, (u32, u32)> {
        self.has_key_epochs.notified().await;
        std::mem::take(&mut self.shared.lock().key_epochs)
    }

    /// Subscribes to the SnIDs of nodes whose status changes. A receiver that lags must check all nodes again.
    pub fn changes(&self) -> broadcast::Receiver<SnId> {
        self.changes.subscribe()
    }

    /// The newest policy version that a member has reported, even if it is offline now, if it is newer than every
    /// policy of this server.
    pub fn lost_policy(&self, state: &State) -> Option<u64> {
        let shared = self.shared.lock();
        let members = state.nodes().keys();
        let reports = members.filter_map(|snid| shared.nodes.get(snid));
        let versions = reports.map(|live| live.report.policy_version);
        dsi_bundle::policy::lost(state.last_used_policy(), versions)
    }

    /// The rollout progress of a policy among these nodes, or all. `highest` is this server's highest policy version.
    pub fn progress(&self, version: u64, highest: u64, among: Option<&BTreeSet<SnId>>) -> Progress {
        let shared = self.shared.lock();
        let mut progress = Progress::default();
        let asked = shared
            .nodes
            .iter()
            .filter(|(snid, _)| among.is_none_or(|among| among.contains(snid)));
        for (_, live) in asked.filter(|(_, live)| live.session.is_some()) {
            progress.expected += 1;
            if live.report.is_unknown(highest) {
                progress.refused += 1;
            } else if live.report.policy_version >= version {
                progress.enforcing += 1;
            } else if live.report.refused_policy_version >= version {
                progress.refused += 1;
            }
        }
        progress
    }

    /// Whether a node has refused a policy, or will not take it because its own is above `highest`, this server's
    /// highest policy version.
    pub fn has_refused(&self, snid: SnId, version: u64, highest: u64) -> bool {
        self.shared.lock().nodes.get(&snid).is_some_and(|live| {
            live.report.is_unknown(highest) || live.report.refused_policy_version >= version
        })
    }

    /// Describes a node and its live status for the API.
    pub fn describe(&self, state: &State, node: &Node) -> v1::Node {
        let live = self
            .shared
            .lock()
            .nodes
            .get(&node.snid)
            .cloned()
            .unwrap_or_default();
        let ahead = live.session.as_ref().and(live.report.ahead(state));
        let faults: Vec<String> = ahead
            .into_iter()
            .chain(live.outdated())
            .chain(Some(live.report.error).filter(|error| !error.is_empty()))
            .collect();
        let certificate = node.certificate.as_ref();
        let network = state.node_network(node);
        v1::Node {
            snid: node.snid,
            name: node.name.clone(),
            addresses: node.addresses.iter().map(ToString::to_string).collect(),
            networks: network.routed.iter().map(ToString::to_string).collect(),
            unlisted: network.unlisted.iter().map(ToString::to_string).collect(),
            connected: live.session.is_some(),
            policy_version: live.report.policy_version,
            mode: live.report.mode,
            module_version: live.report.module_version,
            key_epoch: live.report.key_epoch,
            last_seen_unix_ms: live.last_seen_unix_ms,
            last_error: faults.join("; "),
            phase: node.phase.name().to_owned(),
            quarantine: node.quarantine.as_ref().map(|held| v1::Quarantine {
                since_unix_ms: held.since_unix_ms,
                by: held.by.clone(),
                reason: held.reason.clone(),
            }),
            certificate_ends_unix_ms: certificate.map_or(0, |it| it.ends.saturating_mul(1000)),
            certificate_overdue_unix_ms: certificate
                .map_or(0, |it| it.overdue().saturating_mul(1000)),
            image_format: live.image_format,
            scan: live.session.and(live.scan),
            ..v1::Node::default()
        }
    }

    fn changed(&self, snid: SnId) {
        // Sending fails only if there is no watcher.
        let _ = self.changes.send(snid);
    }
}

/// A manager's connection. Dropping it marks the node as disconnected.
pub struct Session {
    managers: ManagerRegistry,
    snid: SnId,
    id: u64,
    ended: CancellationToken,
}

impl Session {
    /// Cancelled when the session has to end: a newer one has replaced it, or the server stops.
    pub fn ended(&self) -> &CancellationToken {
        &self.ended
    }

    /// Records a status report from the manager.
    pub fn report(&self, state: &v1::State, now_unix_ms: i64) {
        self.update(now_unix_ms, |live| {
            live.scan = state.scan.as_ref().map(bounded);
            // A loaded module always has a mode, and a manager that cannot reach the module reports an error.
            let lacks_module =
                state.mode.is_empty() && state.policy_version == 0 && !state.error.is_empty();
            live.health.lost_module |= lacks_module && !live.lacks_module;
            live.lacks_module = lacks_module;
            let report = &mut live.report;
            report.policy_version = state.policy_version;
            report.mode = sanitize_text(&state.mode);
            report.key_epoch = state.key_epoch;
            report.node_map_version = state.node_map_version;
            report.signers_version = state.signers_version;
            report.known_signers_version = state.signers_version.max(report.known_signers_version);
            report.error = sanitize_text(&state.error);
            report.refused_policy_version = state.refused_policy_version;
        });
        let mut shared = self.managers.shared.lock();
        let (verifies, sends) = shared.key_epochs.entry(self.snid).or_default();
        *verifies = state.newest_key_epoch.max(*verifies);
        *sends = state.oldest_key_epoch.max(*sends);
        self.managers.has_key_epochs.notify_one();
    }

    fn update(&self, now_unix_ms: i64, change: impl FnOnce(&mut Live)) {
        {
            let mut shared = self.managers.shared.lock();
            let Some(live) = shared.nodes.get_mut(&self.snid) else {
                return;
            };
            if live.session.as_ref().is_none_or(|(id, _)| *id != self.id) {
                return;
            }
            live.last_seen_unix_ms = now_unix_ms;
            change(live);
        }
        self.managers.changed(self.snid);
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        {
            let mut shared = self.managers.shared.lock();
            let Some(live) = shared.nodes.get_mut(&self.snid) else {
                return;
            };
            if live.session.as_ref().is_none_or(|(id, _)| *id != self.id) {
                return;
            }
            live.session = None;
            self.managers.metrics.managers.dec();
        }
        self.managers.changed(self.snid);
    }
}

/// A manager's process scan, within its bounds and with one printable line in each text.
fn bounded(scan: &v1::ProcessScan) -> v1::ProcessScan {
    let units = scan.units.iter().take(MAX_UNCONFINED_UNITS);
    let units = units.map(|unit| v1::UnconfinedUnit {
        unit: one_line(&unit.unit, MAX_UNIT),
        comm: one_line(&unit.comm, MAX_COMM),
        container: unit.container.clone().map(|mut container| {
            for text in container.texts_mut() {
                *text = one_line(text, MAX_UNIT);
            }
            container
        }),
        ..*unit
    });
    v1::ProcessScan {
        units: units.collect(),
        error: one_line(&scan.error, MAX_TEXT),
        ..*scan
    }
}

/// A manager's text as one printable line of at most this many characters.
pub(super) fn one_line(text: &str, longest: usize) -> String {
    let sanitized = sanitize_text(text).replace('\n', "\u{fffd}");
    sanitized.chars().take(longest).collect()
}

/// Truncates a manager's text, and replaces characters that could control a terminal. Line breaks stay.
fn sanitize_text(text: &str) -> String {
    text.chars()
        .take(MAX_TEXT)
        .map(|c| {
            if dsi_engine::text::is_unprintable(c) && c != '\n' {
                '\u{fffd}'
            } else {
                c
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(policy_version: u64) -> v1::Hello {
        v1::Hello {
            protocol: dsi_api::PROTOCOL,
            policy_version,
            ..v1::Hello::default()
        }
    }

    fn state(policy_version: u64, refused_policy_version: u64) -> v1::State {
        v1::State {
            policy_version,
            refused_policy_version,
            ..v1::State::default()
        }
    }

    #[test]
    fn progress_counts_connected_nodes_only() {
        let managers = ManagerRegistry::new(Metrics::new().0);
        assert!(
            managers.progress(1, 9, None).is_done(),
            "with nobody there, nobody is waited for"
        );
        let first = managers.connect(1, &hello(0), 0);
        let second = managers.connect(2, &hello(3), 0);
        assert_eq!(
            managers.progress(3, 9, None),
            Progress {
                enforcing: 1,
                refused: 0,
                expected: 2
            }
        );
        first.report(&state(2, 3), 0);
        assert_eq!(
            managers.progress(3, 9, None),
            Progress {
                enforcing: 1,
                refused: 1,
                expected: 2
            }
        );
        assert!(managers.progress(3, 9, None).is_done());
        assert!(!managers.progress(4, 9, None).is_done());
        drop(second);
        assert_eq!(
            managers.progress(3, 9, None),
            Progress {
                enforcing: 0,
                refused: 1,
                expected: 1
            }
        );
    }

    #[test]
    fn node_with_a_policy_unknown_to_the_server_counts_as_refusing() {
        let managers = ManagerRegistry::new(Metrics::new().0);
        let _both =
            [(1, 7), (2, 9)].map(|(snid, policy)| managers.connect(snid, &hello(policy), 0));
        let progress = |highest| managers.progress(6, highest, None);
        assert_eq!((progress(9).enforcing, progress(9).refused), (2, 0));
        assert_eq!((progress(7).enforcing, progress(7).refused), (1, 1));
        assert_eq!((progress(6).enforcing, progress(6).refused), (0, 2));
        assert!(progress(6).is_done(), "nobody is waited for in vain");
    }

    #[test]
    fn scan_of_a_manager_is_bounded_and_printable() {
        let unit = v1::UnconfinedUnit {
            unit: "a".repeat(10_000),
            comm: "a\n\u{1b}b".to_owned(),
            ..v1::UnconfinedUnit::default()
        };
        let scan = bounded(&v1::ProcessScan {
            units: vec![unit; 100],
            ..v1::ProcessScan::default()
        });
        assert_eq!(scan.units.len(), MAX_UNCONFINED_UNITS);
        assert_eq!(scan.units[0].unit.len(), MAX_UNIT);
        assert_eq!(scan.units[0].comm, "a\u{fffd}\u{fffd}b");
    }

    #[test]
    fn newer_session_replaces_the_older_one() {
        let managers = ManagerRegistry::new(Metrics::new().0);
        let older = managers.connect(1, &hello(1), 0);
        let newer = managers.connect(1, &hello(2), 0);
        assert!(older.ended().is_cancelled() && !newer.ended().is_cancelled());
        older.report(&state(9, 0), 0);
        drop(older);
        assert_eq!(
            managers.progress(2, 9, None),
            Progress {
                enforcing: 1,
                refused: 0,
                expected: 1
            },
            "the older one has no say"
        );
        managers.close();
        assert!(newer.ended().is_cancelled());
    }
}
