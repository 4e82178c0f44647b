//! The managers' zone reports, and the orders to restart units. Both are only in the leader's memory.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use dsi_api::v1::{PathLapse, RestartOrder, ZoneFindings, ZoneReport, ZoneUnit, ZoneUnitKind};
use dsi_api::zones::{MAX_HELD_KERNELS, MAX_LISTED, MAX_SELECTING, MAX_UNSELECTED};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::watch;

use super::registry::{ManagerReport, one_line};
use crate::state::{SnId, State};

/// The maximum length of a text in a report.
const MAX_TEXT: usize = 256;

/// The maximum length of a path in a report.
const MAX_PATH: usize = 1024;

/// The most bytes of the nodes' units in one answer to an administrator.
const MAX_ANSWER: usize = 3 << 20;

/// The most bytes of unselected containers in that answer. They are only warnings, and must not displace the units.
const MAX_UNSELECTED_BYTES: usize = 256 << 10;

/// The last report of each node.
#[derive(Default)]
pub struct ZoneReports(Mutex<BTreeMap<SnId, Entry>>);

#[derive(Default)]
struct Entry {
    /// The client's end of the connection that carries the manager's stream.
    peer: Option<SocketAddr>,
    /// The report has come on that connection. An older one still shows what is installed on an offline node.
    is_current: bool,
    report: ZoneReport,
    order: watch::Sender<RestartOrder>,
    /// The kinds and ScIDs of the units that have become lasting since [`ZoneReports::take_new`].
    new: BTreeSet<(i32, u32)>,
    /// The report's lapses that have appeared since [`ZoneReports::take_new_lapses`].
    new_lapses: Vec<PathLapse>,
}

/// The lasting units of one kind and ScID on a node, of which at least one is new.
pub struct Lasting {
    pub snid: SnId,
    pub policy_version: u64,
    pub kind: ZoneUnitKind,
    pub scid: u32,
    pub units: Vec<ZoneUnit>,
}

impl ZoneReports {
    /// Records the connection on which a manager has been admitted.
    pub fn connect(&self, snid: SnId, peer: Option<SocketAddr>) {
        let mut all = self.0.lock();
        let entry = all.entry(snid).or_default();
        (entry.peer, entry.is_current) = (peer, false);
    }

    /// Whether that is the connection with this address.
    pub fn has_stream(&self, snid: SnId, peer: SocketAddr) -> bool {
        self.0
            .lock()
            .get(&snid)
            .is_some_and(|it| it.peer == Some(peer))
    }

    /// Stores a report unless a later one has overtaken it, and returns the node's orders. Returns `None` if it did not come
    /// on the connection of the manager's stream.
    pub fn store(
        &self,
        snid: SnId,
        peer: SocketAddr,
        report: ZoneReport,
    ) -> Option<watch::Receiver<RestartOrder>> {
        let report = bounded(report);
        let mut all = self.0.lock();
        let entry = all.get_mut(&snid).filter(|it| it.peer == Some(peer))?;
        if !entry.is_current || report.sequence > entry.report.sequence {
            let lasting = |report: &ZoneReport| -> BTreeSet<_> {
                let units = report.units.iter().filter(|it| it.lasting);
                units.map(|it| (it.kind, it.scid, it.pid)).collect()
            };
            let (now, before) = (lasting(&report), lasting(&entry.report));
            let is_kept = |key: &(i32, u32)| now.iter().any(|it| (it.0, it.1) == *key);
            entry.new.retain(is_kept);
            entry
                .new
                .extend(now.difference(&before).map(|it| (it.0, it.1)));
            let is_new = |it: &&PathLapse| {
                entry.new_lapses.contains(it) || !entry.report.lapses.contains(it)
            };
            entry.new_lapses = report.lapses.iter().filter(is_new).cloned().collect();
            (entry.report, entry.is_current) = (report, true);
        }
        Some(entry.order.subscribe())
    }

    /// Replaces a node's order. Its manager gets it as the response to a report.
    pub fn order(&self, snid: SnId, order: RestartOrder) {
        let mut all = self.0.lock();
        all.entry(snid).or_default().order.send_replace(order);
    }

    /// The findings that have become lasting since the last call. Also forgets the nodes that have been removed.
    pub fn take_new(&self, state: &State) -> Vec<Lasting> {
        let mut all = self.0.lock();
        all.retain(|snid, _| state.nodes().contains_key(snid));
        let mut found = Vec::new();
        for (snid, entry) in all.iter_mut() {
            for (kind, scid) in std::mem::take(&mut entry.new) {
                let is_meant = |it: &&ZoneUnit| it.lasting && (it.kind, it.scid) == (kind, scid);
                found.push(Lasting {
                    snid: *snid,
                    policy_version: entry.report.policy_version,
                    kind: kind.try_into().unwrap_or_default(),
                    scid,
                    units: entry
                        .report
                        .units
                        .iter()
                        .filter(is_meant)
                        .cloned()
                        .collect(),
                });
            }
        }
        found
    }

    /// By node, the lapses that have appeared since the last call.
    pub(crate) fn take_new_lapses(&self) -> Vec<(SnId, Vec<PathLapse>)> {
        let mut all = self.0.lock();
        let found = all.iter_mut().filter(|(_, it)| !it.new_lapses.is_empty());
        let found = found.map(|(snid, it)| (*snid, std::mem::take(&mut it.new_lapses)));
        found.collect()
    }

    /// The first nodes that hold kernels back, with the releases of those.
    pub(crate) fn held_kernels(&self, most: usize) -> Vec<(SnId, Vec<String>)> {
        let all = self.0.lock();
        let held = all
            .iter()
            .map(|(snid, it)| (*snid, &it.report.held_kernels));
        let held = held.filter(|(_, it)| !it.is_empty()).take(most);
        held.map(|(snid, it)| (snid, it.clone())).collect()
    }

    /// Combines the reports, with the workloads of the policy `version`.
    pub fn findings(
        &self,
        state: &State,
        connected: &BTreeMap<SnId, ManagerReport>,
        version: u64,
    ) -> ZoneFindings {
        let all = self.0.lock();
        let (mut found, mut selecting, mut bytes) = (ZoneFindings::default(), BTreeSet::new(), 0);
        let mut room = MAX_UNSELECTED_BYTES;
        for node in state.admitted() {
            let entry = all.get(&node.snid);
            let report = entry.map(|it| &it.report);
            match report.filter(|it| it.checked && it.policy_version == version) {
                Some(report) => {
                    found.checked += 1;
                    found.workloads = found.workloads.max(report.workloads);
                    selecting.extend(report.selecting.iter().copied());
                    for (rule, name) in &report.nearest {
                        if found.nearest.len() < MAX_SELECTING {
                            found.nearest.entry(*rule).or_insert_with(|| name.clone());
                        }
                    }
                }
                None => found.unchecked += 1,
            }
            let current = entry.filter(|it| it.is_current);
            let Some((Entry { report, .. }, manager)) = current.zip(connected.get(&node.snid))
            else {
                continue;
            };
            found.pending +=
                u32::from(manager.policy_version == version && report.policy_version < version);
            let mut listed = ZoneReport::default();
            let fitting = report.unselected.iter().take_while(|it| {
                room = room.saturating_sub(it.encoded_len() + node.name.len());
                room > 0
            });
            let unselected: Vec<_> = fitting.cloned().collect();
            let more = (report.unselected.len() - unselected.len()) as u32;
            found.more_unselected =
                (found.more_unselected.saturating_add(more)).saturating_add(report.more_unselected);
            let has_findings = !report.units.is_empty() || !report.lapses.is_empty();
            if !has_findings && report.restarts.is_empty() && unselected.is_empty() {
                continue;
            }
            (listed.policy_version, listed.unlisted) = (report.policy_version, report.unlisted);
            (listed.units, listed.restarts) = (report.units.clone(), report.restarts.clone());
            listed.lapses.clone_from(&report.lapses);
            bytes += listed.encoded_len();
            listed.unselected = unselected;
            match bytes <= MAX_ANSWER {
                true => drop(found.nodes.insert(node.name.clone(), listed)),
                false => found.unlisted_nodes += 1,
            }
        }
        found.nearest.retain(|rule, _| !selecting.contains(rule));
        found.selecting = selecting.into_iter().collect();
        found
    }
}

/// A report within its bounds, with one printable line in each text.
fn bounded(mut report: ZoneReport) -> ZoneReport {
    report.checked &= report.selecting.len() <= MAX_SELECTING;
    report.selecting.truncate(MAX_SELECTING);
    report.nearest = report.nearest.drain().take(MAX_LISTED).collect();
    report.units.truncate(MAX_LISTED);
    report.restarts.truncate(MAX_LISTED);
    report.unselected.truncate(MAX_UNSELECTED);
    report.lapses.truncate(MAX_LISTED);
    report.held_kernels.truncate(MAX_HELD_KERNELS);
    for it in &mut report.lapses {
        for path in [&mut it.path, &mut it.obstacle, &mut it.target] {
            *path = one_line(path, MAX_PATH);
        }
    }
    let mut texts: Vec<&mut String> = report.nearest.values_mut().collect();
    texts.extend(&mut report.held_kernels);
    for it in &mut report.units {
        texts.extend([&mut it.unit, &mut it.comm, &mut it.obstacle]);
        texts.extend([&mut it.program, &mut it.home_unit]);
        texts.extend(it.container.iter_mut().flat_map(|it| it.texts_mut()));
    }
    for it in &mut report.unselected {
        texts.push(&mut it.cgroup);
        texts.extend(it.container.iter_mut().flat_map(|it| it.texts_mut()));
    }
    for it in &mut report.restarts {
        texts.extend([&mut it.unit, &mut it.error]);
    }
    for text in texts {
        *text = one_line(text, MAX_TEXT);
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_report_on_the_admitted_connection_is_stored_within_bounds() {
        let [own, other] = ["192.0.2.1:1", "192.0.2.1:2"].map(|it| it.parse().unwrap());
        let report = |sequence| {
            let (mut report, mut unit) = (ZoneReport::default(), ZoneUnit::default());
            unit.comm = "a\n".repeat(MAX_TEXT);
            (report.sequence, report.units) = (sequence, vec![unit; MAX_LISTED + 1]);
            report
        };
        let reports = ZoneReports::default();
        assert!(reports.store(1, own, report(1)).is_none());
        reports.connect(1, Some(own));
        assert!(reports.store(1, other, report(9)).is_none());
        assert!(reports.store(1, own, report(3)).is_some());
        assert!(reports.store(1, own, report(2)).is_some());
        let stored = reports.0.lock()[&1].report.clone();
        assert_eq!((stored.sequence, stored.units.len()), (3, MAX_LISTED));
        assert_eq!(stored.units[0].comm, "a\u{fffd}".repeat(MAX_TEXT / 2));
    }

    #[test]
    fn a_lapse_is_new_once_and_again_after_it_was_fixed() {
        let (reports, peer) = (ZoneReports::default(), "192.0.2.1:1".parse().unwrap());
        reports.connect(1, Some(peer));
        let store = |sequence, count| {
            let (mut report, mut lapse) = (ZoneReport::default(), PathLapse::default());
            lapse.obstacle = "/a\n".to_owned();
            (report.sequence, report.lapses) = (sequence, vec![lapse; count]);
            reports.store(1, peer, report).unwrap();
        };
        store(1, MAX_LISTED + 1);
        store(2, MAX_LISTED + 1);
        let (_, new) = reports.take_new_lapses().remove(0);
        assert_eq!((new.len(), &*new[0].obstacle), (MAX_LISTED, "/a\u{fffd}"));
        store(3, 1);
        assert_eq!(reports.take_new_lapses(), []);
        store(4, 0);
        store(5, 1);
        assert_eq!(reports.take_new_lapses().len(), 1);
    }
}
