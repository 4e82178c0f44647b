//! The last address and transport reports of the connected managers, and the path checks that they have to answer.
//!
//! A report waits here until the [controller](crate::controllers::network) has stored it. A newer one replaces it, so a
//! flapping node is delayed, and its last report is never lost.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1;
use dsi_engine::network::{MAX_LINK_LOCAL, MAX_NETWORKS, MAX_UNLISTED, is_link_local};
use dsi_engine::outside::Address;
use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;

use super::registry::one_line;
use super::tunnel_demand::TunnelDemand;
use crate::state::SnId;
use crate::state::network::{NodeReport, Reported, Tunnel, TunnelReport, is_usable};

/// The maximum number of peers in one path check.
pub const MAX_PATHS: usize = 256;

/// The maximum number of one node's network paths that are kept for the cluster's status.
const KEPT_PATHS: usize = 8;

/// The maximum length of a text that is kept from a manager's network report.
const MAX_TEXT: usize = 300;

/// The maximum number of path checks that one manager may have to answer at once.
const MAX_CHECKS: usize = 4;

/// One node's network reports are stored this far apart on average, after a burst of [`BURST`] reports.
const INTERVAL: Duration = Duration::from_secs(2);
const BURST: u32 = 20;

/// The address and transport reports of all connected managers.
#[derive(Default)]
pub struct NetworkReports {
    shared: Mutex<Shared>,
    arrived: Notify,
    /// Whether the managers must use the tunnel on every path.
    pub(crate) demand: TunnelDemand,
}

#[derive(Default)]
struct Shared {
    nodes: BTreeMap<SnId, Live>,
    /// When each node's rate limit will allow a full burst of reports again. This outlives connections.
    rested: BTreeMap<SnId, Instant>,
    /// The counter that numbers sessions, reports and checks.
    serial: u64,
}

impl Shared {
    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }
}

struct Live {
    session: u64,
    addresses: Option<Vec<Reported>>,
    link_local: Option<Vec<IpAddr>>,
    tunnel: TunnelReport,
    /// The serial number of the last change of a node's `addresses` or `tunnel`, until that change is stored.
    unstored: Option<u64>,
    transport: Option<v1::TransportReport>,
    /// The peers to which the path has failed, and whether WireGuard still has a session with each.
    failed: Vec<(SnId, bool)>,
    /// Whether the manager accepts a demand for the tunnel.
    prepares_tunnel: bool,
    checks: mpsc::Sender<v1::PathCheck>,
    awaited: BTreeMap<u64, oneshot::Sender<Vec<v1::Path>>>,
}

/// Why a manager cannot be asked to measure its paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    /// The manager is not connected.
    #[error("it is offline")]
    Offline,
    /// The manager has sent no transport report.
    #[error("its manager has not reported its paths yet; try again")]
    Unsupported,
    /// The manager has the maximum number of path checks in progress.
    #[error("it is busy with other checks; try again")]
    Busy,
}

impl NetworkReports {
    /// Registers a manager that has connected from `from`. Returns where its reports go, and the checks to send to it.
    pub fn connect(
        self: &Arc<Self>,
        snid: SnId,
        from: Option<IpAddr>,
    ) -> (Reporter, mpsc::Receiver<v1::PathCheck>) {
        let (checks, to_send) = mpsc::channel(MAX_CHECKS);
        let mut shared = self.shared.lock();
        let session = shared.next_serial();
        let live = Live {
            session,
            addresses: None,
            link_local: None,
            tunnel: TunnelReport::Unchanged,
            unstored: None,
            transport: None,
            failed: Vec::new(),
            prepares_tunnel: false,
            checks,
            awaited: BTreeMap::new(),
        };
        shared.nodes.insert(snid, live);
        let reporter = Reporter {
            reports: self.clone(),
            snid,
            session,
            from: from.filter(|from| is_usable((*from).into())),
        };
        (reporter, to_send)
    }

    /// Waits for a new address or transport report from a manager.
    pub async fn arrival(&self) {
        self.arrived.notified().await;
    }

    /// Whether a manager's network report waits to be stored.
    pub fn has_unstored(&self) -> bool {
        let shared = self.shared.lock();
        shared.nodes.values().any(|live| live.unstored.is_some())
    }

    /// The oldest unstored network reports of nodes that are within their rate limit, each with its serial number for
    /// [`Self::stored`].
    pub fn due(&self, most: usize) -> Vec<(u64, NodeReport)> {
        let now = Instant::now();
        let Shared { nodes, rested, .. } = &mut *self.shared.lock();
        rested.retain(|_, at| *at > now);
        let is_due = |snid| {
            rested
                .get(snid)
                .is_none_or(|at| *at < now + INTERVAL * BURST)
        };
        let due = nodes.iter().filter(|(snid, _)| is_due(snid));
        let due = due.filter_map(|(snid, live)| Some((live.unstored?, (*snid, live))));
        let due: BTreeMap<_, _> = due.collect();
        let report = |(serial, (snid, live)): (u64, (SnId, &Live))| {
            *rested.entry(snid).or_insert(now) += INTERVAL;
            let report = NodeReport {
                snid,
                addresses: live.addresses.clone(),
                link_local: live.link_local.clone(),
                pods: None,
                named: BTreeMap::new(),
                tunnel: live.tunnel,
            };
            (serial, report)
        };
        due.into_iter().take(most).map(report).collect()
    }

    /// Records that a node's network report is stored in the cluster state.
    pub fn stored(&self, snid: SnId, serial: u64) {
        if let Some(live) = self.shared.lock().nodes.get_mut(&snid) {
            live.unstored.take_if(|unstored| *unstored == serial);
        }
    }

    /// Makes the last report of every manager wait to be stored again.
    pub fn store_again(&self) {
        let Shared { nodes, serial, .. } = &mut *self.shared.lock();
        for live in nodes.values_mut() {
            *serial += 1;
            live.unstored = Some(*serial);
        }
    }

    /// The link-local addresses in a connected manager's last report.
    pub fn link_local(&self, snid: SnId) -> Option<Vec<IpAddr>> {
        self.shared.lock().nodes.get(&snid)?.link_local.clone()
    }

    /// The last transport report of each manager, with its worst paths only.
    pub fn transports(&self) -> BTreeMap<SnId, v1::TransportReport> {
        let shared = self.shared.lock();
        let nodes = shared.nodes.iter();
        nodes
            .filter_map(|(snid, live)| Some((*snid, live.transport.clone()?)))
            .collect()
    }

    /// The nodes that a manager cannot reach, and with which none has a session. A stopped manager alone ends no session.
    pub(crate) fn unreachable(&self) -> BTreeSet<SnId> {
        let shared = self.shared.lock();
        let failed = shared.nodes.values().flat_map(|live| &live.failed);
        let mut unreachable = BTreeSet::from_iter(failed.clone().map(|(snid, _)| *snid));
        for (snid, _) in failed.filter(|(_, has_session)| *has_session) {
            unreachable.remove(snid);
        }
        unreachable
    }

    /// Whether a node's manager is connected, and accepts a demand for the tunnel.
    pub(crate) fn prepares_tunnel(&self, snid: SnId) -> bool {
        let shared = self.shared.lock();
        shared
            .nodes
            .get(&snid)
            .is_some_and(|live| live.prepares_tunnel)
    }

    /// Asks a manager to measure its paths to these peers. The receiver fails if the manager disconnects.
    pub fn check(
        &self,
        snid: SnId,
        snids: Vec<SnId>,
    ) -> Result<oneshot::Receiver<Vec<v1::Path>>, CheckError> {
        let mut shared = self.shared.lock();
        let check = shared.next_serial();
        let live = shared.nodes.get_mut(&snid).ok_or(CheckError::Offline)?;
        if live.transport.is_none() {
            return Err(CheckError::Unsupported);
        }
        live.awaited.retain(|_, answer| !answer.is_closed());
        let request = v1::PathCheck { check, snids };
        if live.awaited.len() >= MAX_CHECKS || live.checks.try_send(request).is_err() {
            return Err(CheckError::Busy);
        }
        let (answer, answered) = oneshot::channel();
        live.awaited.insert(check, answer);
        Ok(answered)
    }
}

/// Whether clouds serve metadata, DNS or time at this link-local address. A node may do so for its own guests, and must not
/// take the address from the other nodes.
fn is_cloud_service(address: IpAddr) -> bool {
    let is_in_block =
        matches!(address, IpAddr::V4(v4) if v4.octets().starts_with(&[169, 254, 169]));
    is_in_block || Address::of(address).is_metadata()
}

/// Receives the network reports of one manager's session. Dropping it discards them, because the manager repeats them
/// when it reconnects.
pub struct Reporter {
    reports: Arc<NetworkReports>,
    snid: SnId,
    session: u64,
    from: Option<IpAddr>,
}

impl Reporter {
    /// Records whether the manager accepts a demand for the tunnel.
    pub(crate) fn set_prepares_tunnel(&self, prepares_tunnel: bool) {
        self.update(|live| {
            live.prepares_tunnel = prepares_tunnel;
            false
        });
    }

    /// Takes an address report. Returns false if a part of it is malformed or beyond the limits; the rest of the report
    /// is still used.
    pub fn addresses(&self, report: &v1::AddressReport) -> bool {
        let addresses = report.addresses.iter().enumerate().map(|(at, text)| {
            let net: IpNet = text.parse().ok()?;
            Some(Reported {
                net: net.addr().into(),
                subnet_len: net.prefix_len(),
                interface: report.interfaces.get(at).copied(),
            })
        });
        let routed = report.routed.iter().map(|text| {
            let net: IpNet = text.parse().ok()?;
            Some(Reported {
                net: net.trunc(),
                subnet_len: net.prefix_len(),
                interface: None,
            })
        });
        let all: Vec<Option<Reported>> = addresses.chain(routed).collect();
        let mut seen = BTreeSet::new();
        let usable = all.iter().flatten().copied();
        let mut usable = usable.filter(|it| is_usable(it.net) && seen.insert(it.net));
        let kept = Some(usable.by_ref().take(MAX_NETWORKS + MAX_UNLISTED).collect());
        let is_valid = usable.next().is_none() && !all.contains(&None);
        let link_local = (report.link_local.iter())
            .filter_map(|text| text.parse().ok())
            .filter(|address| is_link_local(*address) && !is_cloud_service(*address));
        let link_local = Some(link_local.take(MAX_LINK_LOCAL).collect());
        self.update(|live| {
            let is_new = live.addresses != kept || live.link_local != link_local;
            live.addresses = kept;
            live.link_local = link_local;
            is_new
        });
        is_valid
    }

    /// Takes a transport report. Returns false if its WireGuard key is malformed.
    pub fn transport(&self, mut report: v1::TransportReport) -> bool {
        let tunnel = report.tunnel.as_ref().map(|tunnel| {
            let public_key = <[u8; 32]>::try_from(tunnel.public_key.as_slice()).ok();
            Some(Tunnel {
                public_key: public_key.filter(|key| *key != [0; 32])?,
                generation: tunnel.generation,
                from: self.from,
            })
        });
        let is_valid = tunnel != Some(None);
        if !is_valid {
            report.tunnel = None;
            "its manager reported an invalid tunnel key".clone_into(&mut report.error);
        }
        if let Some(tunnel) = &mut report.tunnel {
            tunnel.seen_from = String::new();
        }
        let tunnel = tunnel
            .flatten()
            .map_or(TunnelReport::Down, TunnelReport::Up);
        report.error = one_line(&report.error, MAX_TEXT);
        report.vrf = one_line(&report.vrf, MAX_TEXT);
        report.paths.truncate(MAX_PATHS);
        for path in &mut report.paths {
            path.reason = one_line(&path.reason, MAX_TEXT);
        }
        self.update(|live| {
            if let Some(answer) = live.awaited.remove(&report.check) {
                // The administrator may have stopped waiting.
                let _ = answer.send(report.paths.clone());
            }
            if report.check == 0 {
                let paths = report.paths.iter();
                let failed = paths.filter(|path| path.state() == v1::PathState::Failed);
                live.failed = failed.map(|path| (path.snid, path.has_session)).collect();
            }
            live.transport = Some(summary(report, live.transport.take()));
            std::mem::replace(&mut live.tunnel, tunnel) != tunnel
        });
        is_valid
    }

    /// Applies `change` to this session's reports. `change` returns whether there is something new to store.
    fn update(&self, change: impl FnOnce(&mut Live) -> bool) {
        let mut shared = self.reports.shared.lock();
        let serial = shared.next_serial();
        if let Some(live) = shared.nodes.get_mut(&self.snid)
            && live.session == self.session
            && change(live)
        {
            live.unstored = Some(serial);
            self.reports.arrived.notify_one();
        }
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        let nodes = &mut self.reports.shared.lock().nodes;
        if nodes.get(&self.snid).map(|live| live.session) == Some(self.session) {
            nodes.remove(&self.snid);
        }
    }
}

/// The part of a transport report that is kept. The answer to a check covers only some peers, so the previous report
/// supplies the others.
fn summary(
    mut report: v1::TransportReport,
    previous: Option<v1::TransportReport>,
) -> v1::TransportReport {
    if let Some(mut previous) = previous.filter(|_| report.check != 0) {
        let is_measured = |snid| report.paths.iter().any(|path| path.snid == snid);
        previous.paths.retain(|path| !is_measured(path.snid));
        report.paths.extend(previous.paths);
    }
    let paths = &mut report.paths;
    paths.retain(|path| path.state() == v1::PathState::Failed || !path.reason.is_empty());
    paths.sort_by_key(|path| path.state() != v1::PathState::Failed);
    paths.truncate(KEPT_PATHS);
    paths.shrink_to_fit();
    v1::TransportReport { check: 0, ..report }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(addresses: &[&str]) -> v1::AddressReport {
        v1::AddressReport {
            addresses: addresses.iter().map(|&text| text.to_owned()).collect(),
            ..v1::AddressReport::default()
        }
    }

    /// Marks the network reports that are due as stored, and returns them.
    fn store(reports: &NetworkReports) -> Vec<NodeReport> {
        let due = reports.due(100).into_iter();
        due.inspect(|(serial, report)| reports.stored(report.snid, *serial))
            .map(|(_, report)| report)
            .collect()
    }

    #[tokio::test(start_paused = true)]
    async fn flapping_node_is_delayed_and_its_last_report_is_stored() {
        let reports = Arc::new(NetworkReports::default());
        let mut stored = 0;
        for host in 1..100 {
            // Reconnecting does not reset the node's rate limit.
            let (reporter, _) = reports.connect(1, None);
            reporter.addresses(&report(&[&format!("192.0.2.{host}/24")]));
            stored += store(&reports).len();
        }
        assert_eq!(stored, BURST as usize);
        let [(flapping, _), (calm, _)] = [1, 2].map(|snid| reports.connect(snid, None));
        flapping.addresses(&report(&["192.0.2.200/24"]));
        calm.addresses(&report(&["192.0.2.201/24"]));
        assert!(matches!(store(&reports)[..], [NodeReport { snid: 2, .. }]));
        tokio::time::advance(INTERVAL).await;
        let last = store(&reports).remove(0).addresses.unwrap();
        assert_eq!(last[0].net, "192.0.2.200/32".parse().unwrap());
        calm.addresses(&report(&["192.0.2.201/24"]));
        assert!(!reports.has_unstored(), "a repeated report is not new");
    }

    #[tokio::test]
    async fn bad_entry_does_not_block_the_rest_of_a_report() {
        let reports = Arc::new(NetworkReports::default());
        let (reporter, _) = reports.connect(1, None);
        let mixed = [
            "eth0",
            "127.0.0.1/8",
            "fe80::1/64",
            "192.0.2.1/24",
            "192.0.2.1/25",
        ];
        assert!(!reporter.addresses(&report(&mixed)));
        assert_eq!(store(&reports).remove(0).addresses.unwrap().len(), 1);
        let many: Vec<String> = (1..=200).map(|host| format!("192.0.2.{host}/24")).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        assert!(!reporter.addresses(&report(&many)));
        let kept = store(&reports).remove(0).addresses.unwrap();
        assert_eq!(kept.len(), MAX_NETWORKS + MAX_UNLISTED);
    }
}
