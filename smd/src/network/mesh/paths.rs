//! Schedules the probes of all paths at a bounded rate, and evaluates the answers. No I/O.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dsi_api::v1::{self, PathState};
use ipnet::IpNet;

use crate::network::mesh::labelling::Labelling;
use crate::network::mesh::measurement::Measurement;
use crate::network::mesh::message::{Datagram, Message, Reason, Seen, Via};
use crate::network::mesh::path::{Family, Mode, Path, Setup, Verdict};
use crate::network::mesh::settings::Settings;
use crate::network::mesh::tcp_probe::TcpProbe;
use crate::peers::Peers;

/// The shortest time that a round of probes waits for answers, and the shortest time between two rounds of a path.
const ROUND: Duration = Duration::from_secs(1);
/// The longest time that a round of probes waits for answers. Between [`ROUND`] and this limit, it waits for twice the
/// path's last round-trip time.
const LONGEST_ROUND: Duration = Duration::from_secs(8);
/// How long a measuring step waits for answers. After the last one it waits [`STEP_GRACE`] for reordered ones.
const STEP: Duration = Duration::from_secs(4);
const STEP_GRACE: Duration = Duration::from_millis(400);
/// At most this many rounds and measurements start in one [`BURST`].
const ROUNDS_PER_BURST: usize = 20;
const MEASUREMENTS_PER_BURST: usize = 8;
const BURST: Duration = Duration::from_millis(100);
/// Time between the rounds of a settled path. It grows by [`PER_PEER`] in a large cluster.
const WATCH: Duration = Duration::from_secs(10);
const WATCH_DIRECT: Duration = Duration::from_secs(30);
const PER_PEER: Duration = Duration::from_millis(20);
/// The most paths in one report to the server, or in one check that the server requests.
const MAX_PATHS: usize = 256;
const MAX_CHECKS: usize = 8;
/// The most changes of path states that are logged in one burst.
const LOGGED_PER_BURST: usize = 5;

/// One round: the probes that test a path once. A probe's index is its position in the round.
struct Round {
    nonce: u64,
    started: Instant,
    deadline: Instant,
    probes: Vec<(Via, IpAddr, Option<Verdict>)>,
}

impl Round {
    /// The round's result, from each address family (IPv4, IPv6) that answered. A family without answers is broken for
    /// all traffic, or not in use.
    fn verdict(&self) -> Verdict {
        let of_family = |v4: bool| {
            let find = |via| {
                let mut probes = self.probes.iter();
                let found = probes.find(|it| it.0 == via && it.1.is_ipv4() == v4);
                found.map(|it| it.2)
            };
            match (find(Via::Labelled), find(Via::Plain).flatten()) {
                (None, Some(_)) => Verdict::Reachable,
                (Some(Some(verdict)), _) | (_, Some(verdict @ Verdict::Bad(_))) => verdict,
                (_, Some(_)) if v4 => Verdict::Bad(Reason::DroppedV4),
                (_, Some(_)) => Verdict::Bad(Reason::DroppedV6),
                (_, None) => Verdict::Silent,
            }
        };
        match (of_family(true), of_family(false)) {
            (Verdict::Silent, v6) | (Verdict::Good, v6 @ Verdict::Bad(_)) => v6,
            (v4, _) => v4,
        }
    }

    /// The addresses that have answered a probe.
    fn answering(&self, via: Via) -> impl Iterator<Item = IpAddr> {
        let probes = self.probes.iter();
        probes
            .filter(move |it| it.0 == via && it.2.is_some())
            .map(|it| it.1)
    }

    /// The family that gets no answer in the tunnel, although the other does. If the round has probes outside the
    /// tunnel, they must show that the address is in use.
    fn blocked_family(&self) -> Option<Family> {
        self.answering(Via::Tunnel).next()?;
        let (_, address, _) = self
            .probes
            .iter()
            .find(|it| it.0 == Via::Tunnel && it.2.is_none())?;
        let is_unused = self.probes.contains(&(Via::Plain, *address, None));
        (!is_unused).then(|| Family::of(*address))
    }
}

struct Entry {
    path: Path,
    round: Option<Round>,
    last_round: Option<Instant>,
    /// The nonce and start of recent rounds that timed out. A late answer only measures the round-trip time.
    timed_out: Vec<(u64, Instant)>,
    round_trip: Duration,
    /// The start of the path's next round, as in [`Paths::queue`].
    due: Option<Instant>,
    /// Whether no probe has come from the peer yet.
    is_new: bool,
    /// Whether a TCP probe is waiting or running.
    has_tcp_probe: bool,
    /// Selects one of the peer's addresses. It advances after each unanswered round.
    address: usize,
    /// The last setup and state that were published.
    setup: Setup,
    state: (PathState, String),
}

/// A path that is being measured.
struct Measuring {
    check: u64,
    snid: u16,
    nonce: u64,
    /// When the current step of the measurement ends; `None` before the first step.
    until: Option<Instant>,
    finished: bool,
    measurement: Measurement,
}

/// The paths from this node to all others.
pub(super) struct Paths {
    own: u16,
    peers: Arc<Peers>,
    settings: Settings,
    random: fn() -> u64,
    entries: BTreeMap<u16, Entry>,
    queue: BTreeSet<(Instant, u16)>,
    /// The deadlines of the rounds of probes that await answers.
    open: BTreeSet<(Instant, u16)>,
    /// The peers whose probes were not sent because the module lacked their key. They are probed as soon as it has it.
    withheld: BTreeSet<u16>,
    /// The TCP probes that are due.
    tcp_probes: VecDeque<TcpProbe>,
    next_burst: Instant,
    logged: usize,
    checks: Vec<u64>,
    measuring: Vec<Measuring>,
    /// The peers for which the module can label probes. The caller keeps this up to date.
    pub(super) labelling: Labelling,
    /// Set when a path's [`Setup`] or state changes. The caller clears both flags.
    pub(super) setup_changed: bool,
    pub(super) state_changed: bool,
}

impl Paths {
    /// `routed` has the prefixes that the kernel already routes into the tunnel.
    pub(super) fn new(
        own: u16,
        (peers, settings): (Arc<Peers>, Settings),
        routed: &HashSet<IpNet>,
        random: fn() -> u64,
        now: Instant,
    ) -> Self {
        let mut paths = Self {
            own,
            peers: peers.clone(),
            settings,
            random,
            entries: BTreeMap::new(),
            queue: BTreeSet::new(),
            open: BTreeSet::new(),
            withheld: BTreeSet::new(),
            tcp_probes: VecDeque::new(),
            next_burst: now,
            logged: 0,
            checks: Vec::new(),
            measuring: Vec::new(),
            labelling: Labelling::default(),
            setup_changed: true,
            state_changed: true,
        };
        paths.follow(peers, settings, routed, now);
        paths
    }

    /// Follows a new node map or new settings.
    pub(super) fn update(&mut self, (peers, settings): (Arc<Peers>, Settings), now: Instant) {
        self.follow(peers, settings, &HashSet::new(), now);
    }

    fn follow(
        &mut self,
        new: Arc<Peers>,
        settings: Settings,
        routed: &HashSet<IpNet>,
        now: Instant,
    ) {
        let old = std::mem::replace(&mut self.peers, new.clone());
        let moved = |snid: u16| old.map.nodes.get(&snid.into()) != new.map.nodes.get(&snid.into());
        let ends_demand = (self.settings.mode, settings.mode) == (Mode::Preparing, Mode::Auto);
        let all_changed =
            std::mem::replace(&mut self.settings, settings) != settings || moved(self.own);
        let count = self.entries.len();
        let contacts = new.contacts();
        let stays = |snid: &u16| contacts.contains(&u32::from(*snid));
        self.entries.retain(|snid, _| stays(snid));
        self.queue.retain(|(_, snid)| stays(snid));
        self.state_changed |= all_changed || self.entries.len() != count;
        let snids = contacts.iter().filter_map(|snid| u16::try_from(*snid).ok());
        for snid in snids {
            if snid == self.own {
                continue;
            }
            let entry = self.entries.entry(snid).or_insert_with(|| Entry {
                path: Path::new(new.map.prefixes(snid.into()).any(|it| routed.contains(&it))),
                round: None,
                last_round: None,
                timed_out: Vec::new(),
                round_trip: Duration::ZERO,
                due: None,
                is_new: true,
                has_tcp_probe: false,
                address: 0,
                setup: Setup::default(),
                state: (PathState::Pending, String::new()),
            });
            let tunnel = new.map.tunnels.get(&snid.into());
            let behind_nat = tunnel.is_some_and(|it| !it.seen_from.is_empty());
            let changed = entry
                .path
                .configure(settings.mode, tunnel.is_some(), behind_nat);
            if ends_demand {
                entry.path.stand_by(now);
            }
            if changed || all_changed || moved(snid) {
                // Discard the round of probes in progress, because it tests addresses or settings that no longer apply.
                entry.round = None;
                self.state_changed = true;
                self.probe_soon(snid, now);
                self.publish(snid);
            }
        }
        for snid in std::mem::take(&mut self.withheld) {
            if let Some(entry) = self.entries.get_mut(&snid)
                && self.labelling.reaches(&new, snid)
            {
                entry.round = None;
                self.schedule(snid, now);
            } else if stays(&snid) {
                self.withheld.insert(snid);
            }
        }
    }

    pub(super) fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    pub(super) fn settings(&self) -> Settings {
        self.settings
    }

    pub(super) fn setups(&self) -> impl Iterator<Item = (u16, Setup)> {
        self.entries.iter().map(|(snid, it)| (*snid, it.setup))
    }

    /// Records that WireGuard has new keys for a peer, and starts a handshake by probing it.
    pub(super) fn tunnel_reset(&mut self, snid: u16, now: Instant) {
        if let Some(entry) = self.entries.get_mut(&snid) {
            entry.path.tunnel_reset();
            entry.round = None;
            self.schedule(snid, now);
        }
    }

    /// Records that WireGuard has no session with a peer.
    pub(super) fn no_session(&mut self, snid: u16) {
        if let Some(entry) = self.entries.get_mut(&snid) {
            entry.path.no_session();
            self.publish(snid);
        }
    }

    /// Takes a TCP probe that is due. The caller passes its result to [`Self::end_tcp_probe`].
    pub(super) fn next_tcp_probe(&mut self) -> Option<TcpProbe> {
        let mut probe = self.tcp_probes.pop_front()?;
        // The transport may have changed while it waited.
        if !self.settings.mode.probes_labels() {
            probe.addresses.clear();
        }
        Some(probe)
    }

    pub(super) fn end_tcp_probe(&mut self, snid: u16, fault: Option<Reason>, now: Instant) {
        let Some(entry) = self.entries.get_mut(&snid) else {
            return;
        };
        entry.has_tcp_probe = false;
        if self.settings.mode.probes_labels() && entry.path.record_tcp(fault) {
            self.probe_soon(snid, now);
        }
        self.publish(snid);
    }

    /// When [`Self::tick`] has work next.
    pub(super) fn next_tick(&self) -> Option<Instant> {
        let running = self.measuring.iter().filter(|it| !it.finished);
        let steps = running.map(|it| it.until.unwrap_or(self.next_burst));
        let rounds = self.queue.first().into_iter().chain(self.open.first());
        let earliest = rounds.map(|it| it.0).chain(steps).min();
        earliest.map(|at| at.max(self.next_burst))
    }

    /// Ends the rounds that have timed out, and returns the probes that are due.
    pub(super) fn tick(&mut self, now: Instant) -> Vec<Datagram> {
        let mut probes = Vec::new();
        if self.next_tick().is_none_or(|at| now < at) {
            return probes;
        }
        self.logged = 0;
        while let Some(&(deadline, snid)) = self.open.first().filter(|it| it.0 <= now) {
            self.open.pop_first();
            if let Some(entry) = self.entries.get_mut(&snid)
                && let Some(round) = entry.round.as_ref().filter(|it| it.deadline == deadline)
            {
                entry.timed_out.push((round.nonce, round.started));
                self.end_round(snid, now);
            }
        }
        for _ in 0..ROUNDS_PER_BURST {
            let Some(&(_, snid)) = self.queue.first().filter(|it| it.0 <= now) else {
                break;
            };
            self.queue.pop_first();
            probes.extend(self.start_round(snid, now));
        }
        self.step_measurements(now, &mut probes);
        self.next_burst = now + BURST;
        let (probes, withheld): (_, Vec<_>) = probes.into_iter().partition(|it| self.may_send(it));
        self.withheld
            .extend(withheld.iter().map(|it| it.message.to));
        probes
    }

    /// Unlabelled probes are withheld together with labelled ones, or the labelled ones would count as dropped.
    fn may_send(&self, datagram: &Datagram) -> bool {
        datagram.via == Via::Tunnel
            || !self.settings.mode.probes_labels()
            || self.labelling.reaches(&self.peers, datagram.message.to)
    }

    fn schedule(&mut self, snid: u16, at: Instant) {
        let Some(entry) = self.entries.get_mut(&snid) else {
            return;
        };
        if entry.round.is_none() && entry.due.is_none_or(|due| at < due) {
            if let Some(due) = entry.due.replace(at) {
                self.queue.remove(&(due, snid));
            }
            self.queue.insert((at, snid));
        }
    }

    fn probe_soon(&mut self, snid: u16, now: Instant) {
        let last = self.entries.get(&snid).and_then(|it| it.last_round);
        self.schedule(snid, last.map_or(now, |last| now.max(last + ROUND)));
    }

    /// One address of the peer for each family that both nodes have.
    fn addresses(&self, snid: u16) -> Vec<IpAddr> {
        let choice = self.entries.get(&snid).map_or(0, |it| it.address);
        let of = |snid: u16, v4: bool| {
            let all = self.peers.map.nodes.get(&snid.into()).into_iter().flatten();
            all.filter(move |address| address.is_ipv4() == v4)
        };
        let one = |v4| {
            of(self.own, v4).next()?;
            let count = of(snid, v4).count();
            of(snid, v4).nth(choice.checked_rem(count)?).copied()
        };
        [true, false].into_iter().filter_map(one).collect()
    }

    /// Whether the peer seems to have several links: addresses of one family in different networks.
    fn has_several_links(&self, snid: u16) -> bool {
        let addresses = || self.peers.map.nodes.get(&snid.into()).into_iter().flatten();
        [(true, 24), (false, 64)].into_iter().any(|(v4, length)| {
            let mut family = addresses().filter(|it| it.is_ipv4() == v4);
            let first = family.next().map(|it| IpNet::new_assert(*it, length));
            first.is_some_and(|first| family.any(|it| !first.contains(it)))
        })
    }

    fn probe(&self, snid: u16, nonce: u64, index: usize, via: Via, to: IpAddr) -> Datagram {
        Datagram {
            via,
            peer: SocketAddr::new(to, self.settings.port(via)),
            message: Message {
                from: self.own,
                to: snid,
                nonce,
                index: index as u8,
                need: self.entries.get(&snid).and_then(|it| it.path.need()),
                seen: None,
            },
            size: 0,
        }
    }

    fn start_round(&mut self, snid: u16, now: Instant) -> Vec<Datagram> {
        let (addresses, nonce) = (self.addresses(snid), (self.random)());
        let has_several_links = self.has_several_links(snid);
        let Some(entry) = self.entries.get_mut(&snid) else {
            return Vec::new();
        };
        let routes = [
            (Via::Labelled, self.settings.mode.probes_labels()),
            (Via::Plain, entry.path.probes_plain(has_several_links)),
            (Via::Tunnel, entry.setup.peer),
        ];
        let probes: Vec<_> = (routes.into_iter().filter(|it| it.1))
            .flat_map(|(via, _)| addresses.iter().map(move |to| (via, *to, None)))
            .collect();
        entry.due = None;
        if probes.is_empty() {
            // No further round is scheduled: only a new node map or new settings can give this path something to probe.
            return Vec::new();
        }
        entry.last_round = Some(now);
        entry.timed_out.retain(|it| now < it.1 + LONGEST_ROUND);
        let deadline = now + (2 * entry.round_trip).clamp(ROUND, LONGEST_ROUND);
        entry.round = Some(Round {
            nonce,
            started: now,
            deadline,
            probes: probes.clone(),
        });
        self.open.insert((deadline, snid));
        let probes = probes.into_iter().enumerate();
        let probes = probes.map(|(index, (via, to, _))| self.probe(snid, nonce, index, via, to));
        probes.collect()
    }

    fn end_round(&mut self, snid: u16, now: Instant) {
        let has_several_links = self.has_several_links(snid);
        let is_routed = self.entries.get(&snid).is_some_and(|it| it.setup.routed);
        let watch = match self.settings.mode {
            Mode::Direct => WATCH_DIRECT,
            // The tunnel uses one link for all addresses, so programs cannot fail over by themselves.
            _ if has_several_links && is_routed => ROUND,
            _ => WATCH,
        };
        let watch = watch.max(PER_PEER * self.entries.len() as u32);
        let Some(entry) = self.entries.get_mut(&snid) else {
            return;
        };
        let Some(round) = entry.round.take() else {
            return;
        };
        let tunnel = || round.probes.iter().filter(|it| it.0 == Via::Tunnel);
        let missed = tunnel().count() > 0 && tunnel().all(|it| it.2.is_none());
        if round.probes.iter().all(|it| it.2.is_none()) {
            entry.address = entry.address.wrapping_add(1);
        }
        let reachable = round.answering(Via::Plain).next();
        entry
            .path
            .record_reachable(reachable.filter(|_| has_several_links));
        let verdict = round.verdict();
        if verdict == Verdict::Good && !entry.has_tcp_probe && entry.path.is_tcp_probe_due() {
            entry.has_tcp_probe = true;
            self.tcp_probes.push_back(TcpProbe {
                snid,
                addresses: round.answering(Via::Labelled).collect(),
                wait: round.deadline - round.started,
                has_burst: entry.path.is_burst_due(),
            });
        }
        if !missed {
            entry.path.record_blocked(round.blocked_family());
        }
        if self.settings.mode == Mode::Preparing && round.answering(Via::Tunnel).next().is_some() {
            entry.path.record_tunnel_answer();
        }
        let again = entry.path.end_round(verdict, missed, now);
        self.schedule(snid, round.started + if again { ROUND } else { watch });
        self.publish(snid);
    }

    /// With label keys on demand, packets to a new peer wait for the first round of probes. That round goes unanswered
    /// if the peer gets its key later than this node, so the peer's first probe restarts the round.
    fn hurry(&mut self, snid: u16, is_probe: bool, now: Instant) {
        if let Some(entry) = self.entries.get_mut(&snid)
            && is_probe
            && self.peers.map.on_demand
            && std::mem::take(&mut entry.is_new)
            && entry.setup.verified.is_none()
        {
            entry.round = None;
            self.schedule(snid, now);
        }
    }

    fn owns(&self, snid: u16, address: IpAddr) -> bool {
        let mut prefixes = self.peers.map.prefixes(snid.into());
        prefixes.any(|prefix| prefix.contains(&address))
    }

    /// Handles a datagram, and returns the answer if it is a probe.
    pub(super) fn receive(&mut self, datagram: Datagram, now: Instant) -> Option<Datagram> {
        let Datagram {
            via, peer, message, ..
        } = datagram;
        let (snid, mode) = (message.from, self.settings.mode);
        let known = self.owns(snid, peer.ip());
        if message.to != self.own || mode == Mode::Off || via == Via::Tunnel && !known {
            return None;
        }
        self.hurry(snid, known && message.seen.is_none(), now);
        let path = &mut self.entries.get_mut(&snid)?.path;
        if via == Via::Tunnel {
            path.heard_in_tunnel(message.need, now);
        }
        let need = path.need();
        match message.seen {
            Some(seen) => self.answered(datagram, seen, now),
            None if via == Via::Tunnel => {}
            None if path.heard_outside(message.need.is_some(), known, now) => {
                self.probe_soon(snid, now)
            }
            None => {}
        }
        self.publish(snid);
        let label = via == Via::Labelled;
        let answer = Datagram {
            via: if label && !mode.probes_labels() {
                Via::Plain
            } else {
                via
            },
            message: Message {
                from: self.own,
                to: snid,
                need,
                seen: Some(Seen {
                    source: peer,
                    label,
                }),
                ..message
            },
            ..datagram
        };
        (message.seen.is_none() && self.may_send(&answer)).then_some(answer)
    }

    fn answered(&mut self, answer: Datagram, seen: Seen, now: Instant) {
        let Message {
            from: snid,
            nonce,
            index,
            ..
        } = answer.message;
        let is_at = |snid, at: SocketAddr| {
            self.owns(snid, at.ip()) && at.port() == self.settings.probe_port
        };
        let verdict = match answer.via {
            Via::Tunnel => Verdict::Good,
            _ if !is_at(self.own, seen.source) || !is_at(snid, answer.peer) => {
                Verdict::Bad(Reason::Translated)
            }
            Via::Labelled if seen.label => Verdict::Good,
            _ => Verdict::Reachable,
        };
        let mut measuring = self.measuring.iter_mut();
        if let Some(it) = measuring.find(|it| (it.snid, it.nonce) == (snid, nonce)) {
            let intact = verdict == Verdict::Good || !self.settings.mode.probes_labels();
            it.measurement.answered(index, intact);
            if it.measurement.is_step_complete() {
                it.until = it.until.min(Some(now + STEP_GRACE));
            }
        }
        let Some(entry) = self.entries.get_mut(&snid) else {
            return;
        };
        let Some(round) = entry.round.as_mut().filter(|round| round.nonce == nonce) else {
            if let Some(index) = entry.timed_out.iter().position(|it| it.0 == nonce) {
                let (_, started) = entry.timed_out.swap_remove(index);
                entry.round_trip = now.saturating_duration_since(started);
                self.probe_soon(snid, now);
            }
            return;
        };
        entry.round_trip = now.saturating_duration_since(round.started);
        if let Some((via, _, result)) = round.probes.get_mut(usize::from(index))
            && (*via == Via::Tunnel) == (answer.via == Via::Tunnel)
        {
            *result = Some(match (*via, verdict) {
                (Via::Labelled, Verdict::Reachable) => Verdict::Bad(Reason::Stripped),
                _ => verdict,
            });
        }
        if round.probes.iter().all(|it| it.2.is_some()) {
            self.end_round(snid, now);
        }
    }

    /// Notes and logs what has changed on a path.
    fn publish(&mut self, snid: u16) {
        let Some(entry) = self.entries.get_mut(&snid) else {
            return;
        };
        let (setup, state) = (entry.path.setup(), entry.path.state());
        self.setup_changed |= std::mem::replace(&mut entry.setup, setup) != setup;
        if entry.state == state {
            return;
        }
        let (_, earlier_reason) = std::mem::replace(&mut entry.state, state);
        self.state_changed = true;
        let (state, reason) = &entry.state;
        if reason.is_empty() && earlier_reason.is_empty() || self.logged == LOGGED_PER_BURST {
            return;
        }
        self.logged += 1;
        match state {
            PathState::Failed => tracing::warn!(snid, reason, "the path to a node has failed"),
            PathState::Tunnelled => {
                tracing::info!(snid, reason, "the path to a node uses the tunnel")
            }
            PathState::Direct => tracing::info!(snid, "the path to a node is direct again"),
            PathState::Pending => {}
        }
    }

    /// Starts measuring the paths that the server's check names. If too many checks are running, this one is dropped
    /// without an answer.
    pub(super) fn check(&mut self, check: &v1::PathCheck, now: Instant) {
        if self.checks.len() == MAX_CHECKS || self.checks.contains(&check.check) {
            return;
        }
        self.checks.push(check.check);
        let snids = check.snids.iter().take(MAX_PATHS);
        for snid in snids.filter_map(|snid| u16::try_from(*snid).ok()) {
            if let Some(entry) = self.entries.get_mut(&snid) {
                entry.path.request_tcp_probe();
            }
            self.probe_soon(snid, now);
            self.measuring.push(Measuring {
                check: check.check,
                snid,
                nonce: 0,
                until: None,
                finished: false,
                measurement: Measurement::default(),
            });
        }
    }

    fn step_measurements(&mut self, now: Instant, probes: &mut Vec<Datagram>) {
        let mut all = std::mem::take(&mut self.measuring);
        let is_due =
            |it: &&mut Measuring| !it.finished && it.until.is_none_or(|until| until <= now);
        for it in all.iter_mut().filter(is_due).take(MEASUREMENTS_PER_BURST) {
            let (via, addresses) = match (self.entries.get(&it.snid), self.settings.mode) {
                (Some(entry), _) if entry.setup.routed => (Via::Tunnel, self.addresses(it.snid)),
                (None, _) | (_, Mode::Off | Mode::Pinned) => (Via::Plain, Vec::new()),
                (_, Mode::Preparing | Mode::Preferred) => (Via::Plain, self.addresses(it.snid)),
                _ => (Via::Labelled, self.addresses(it.snid)),
            };
            let attempts = it.measurement.next_step(via, &addresses);
            (it.nonce, it.until) = ((self.random)(), Some(now + STEP));
            it.finished = attempts.is_empty();
            for (index, (via, to, size)) in attempts.into_iter().enumerate() {
                let probe = self.probe(it.snid, it.nonce, index, via, to);
                probes.push(Datagram { size, ..probe });
            }
        }
        self.measuring = all;
    }

    /// Removes a check whose measurements have all finished, and returns its report.
    pub(super) fn finished_check(&mut self) -> Option<v1::TransportReport> {
        let running = |check| {
            self.measuring
                .iter()
                .any(|it| it.check == check && !it.finished)
        };
        let position = self.checks.iter().position(|check| !running(*check))?;
        let check = self.checks.remove(position);
        let measured: Vec<_> = self
            .measuring
            .extract_if(.., |it| it.check == check)
            .collect();
        let paths = measured.iter().map(|it| v1::Path {
            mtu: it.measurement.mtu.into(),
            sent: it.measurement.sent,
            lost: it.measurement.lost,
            ..self.describe(it.snid)
        });
        Some(self.report_of(check, paths))
    }

    /// The number of paths in each state, and the worst of those that have a reason.
    pub(super) fn report(&self) -> v1::TransportReport {
        let notable = self.entries.iter().filter(|(_, it)| !it.state.1.is_empty());
        self.report_of(0, notable.map(|(snid, _)| self.describe(*snid)))
    }

    fn describe(&self, snid: u16) -> v1::Path {
        let entry = self.entries.get(&snid);
        let (state, reason) = entry.map(|entry| entry.state.clone()).unwrap_or_default();
        v1::Path {
            snid: snid.into(),
            state: state.into(),
            reason,
            has_session: entry.is_some_and(|entry| entry.path.has_failed_with_session()),
            ..v1::Path::default()
        }
    }

    fn report_of(&self, check: u64, paths: impl Iterator<Item = v1::Path>) -> v1::TransportReport {
        let count = |state| {
            self.entries
                .values()
                .filter(|it| it.state.0 == state)
                .count() as u32
        };
        let mut paths: Vec<_> = paths.collect();
        paths.sort_by_key(|path| (path.state() != PathState::Failed, path.reason.is_empty()));
        paths.truncate(MAX_PATHS);
        v1::TransportReport {
            check,
            direct: count(PathState::Direct),
            tunnelled: count(PathState::Tunnelled),
            failed: count(PathState::Failed),
            pending: count(PathState::Pending),
            paths,
            ..v1::TransportReport::default()
        }
    }
}
