//! The decisions for the path to one peer. No I/O.
//!
//! Silence changes neither routes nor labels, because the peer's kernel keeps working while its manager is stopped.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use dsi_api::v1::PathState;

use crate::network::mesh::message::Reason;

/// Consecutive failed rounds after which a direct path counts as failed.
const BAD_ROUNDS: u8 = 3;
/// Consecutive good rounds after which a tunnelled path becomes direct again.
const GOOD_ROUNDS: u8 = 6;
/// Consecutive unanswered probes after which the tunnel counts as failed. WireGuard retries a handshake after 5 s.
const TUNNEL_MISSES: u8 = 12;
/// One in this many good rounds is followed by a TCP probe.
const ROUNDS_PER_TCP_PROBE: u8 = 3;
/// One in this many TCP probes of a working path has a burst, which costs several full packets.
const TCP_PROBES_PER_BURST: u8 = 20;
/// How long a WireGuard peer stays configured for a node that may need it.
const STANDBY: Duration = Duration::from_secs(60);

/// What the transport and the policy require of all paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Use neither probes nor the tunnel, because the cluster has no network settings yet.
    Off,
    /// Never use the tunnel. Probes only report the state of each path.
    Direct,
    /// Use the tunnel on the paths where labelled probes fail.
    Auto,
    /// Move each path into the tunnel once that carries every address family that the direct path does.
    Preparing,
    /// Use the tunnel on every path where it works.
    Preferred,
    /// Use the tunnel on every path, whether it works or not.
    Pinned,
}

impl Mode {
    pub(super) fn has_tunnel(self) -> bool {
        self == Self::Auto || self.tunnels_all()
    }

    /// Whether every path should use the tunnel.
    pub(super) fn tunnels_all(self) -> bool {
        matches!(self, Self::Preparing | Self::Preferred | Self::Pinned)
    }

    /// Whether an address family that the tunnel does not carry stays outside it.
    fn spares_blocked_family(self) -> bool {
        matches!(self, Self::Auto | Self::Preparing)
    }

    /// Whether labelled probes and answers may be sent outside the tunnel.
    pub(super) fn probes_labels(self) -> bool {
        matches!(self, Self::Direct | Self::Auto)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    Ipv4,
    Ipv6,
}

impl Family {
    pub(super) fn of(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(_) => Self::Ipv4,
            IpAddr::V6(_) => Self::Ipv6,
        }
    }
}

/// The result of a round of probes outside the tunnel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Silent,
    /// An unlabelled probe was answered, and no labelled one was sent.
    Reachable,
    Good,
    Bad(Reason),
}

/// The WireGuard, routing and labelling setup that the kernel must have for the path to one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Setup {
    /// The node is a WireGuard peer.
    pub(super) peer: bool,
    /// The peer's addresses are routed into the tunnel.
    pub(super) routed: bool,
    /// The family whose addresses are not routed, because it works only outside the tunnel.
    pub(super) direct_family: Option<Family>,
    /// This end must keep a NAT mapping open.
    pub(super) keepalive: bool,
    /// The tunnel does not answer, so another endpoint may be tried.
    pub(super) failing: bool,
    /// An address at which the peer answers outside the failing tunnel, so its link can carry the tunnel.
    pub(super) detour: Option<IpAddr>,
    /// Whether labelled packets arrive; none: unknown.
    pub(super) verified: Option<bool>,
}

#[derive(Clone, Debug)]
pub(super) struct Path {
    mode: Mode,
    /// The peer has a tunnel key.
    has_key: bool,
    /// The peer reaches its server through NAT.
    behind_nat: bool,
    /// Why this end needs the tunnel, and why the other end does.
    need: Option<Reason>,
    peer_need: Option<Reason>,
    direct_works: Option<bool>,
    tunnel_works: bool,
    standby_until: Option<Instant>,
    /// How many consecutive rounds of probes had each result.
    good: u8,
    bad: u8,
    silent: u8,
    tunnel_misses: u8,
    /// The address that answered outside the tunnel in the last round, if the peer has several links.
    reachable: Option<IpAddr>,
    /// The family that the tunnel does not carry while it carries the other, and for how many consecutive rounds.
    blocked: Option<(Family, u8)>,
    /// How many consecutive TCP probes have failed; none before the first.
    tcp_failures: Option<u8>,
    /// What they have shown, once they are enough. It overrides a good round of UDP probes.
    tcp_fault: Option<Reason>,
    /// The good rounds that pass before the next TCP probe.
    tcp_pause: u8,
    /// The TCP probes that pass before the next one with a burst.
    burst_pause: u8,
}

impl Path {
    /// A path that has not been probed. `routed`: the kernel already routes it into the tunnel.
    pub(super) fn new(routed: bool) -> Self {
        Self {
            mode: Mode::Off,
            has_key: false,
            behind_nat: false,
            need: None,
            peer_need: None,
            direct_works: None,
            tunnel_works: routed,
            standby_until: None,
            good: 0,
            bad: 0,
            silent: 0,
            tunnel_misses: 0,
            reachable: None,
            blocked: None,
            tcp_failures: None,
            tcp_fault: None,
            tcp_pause: 0,
            burst_pause: 0,
        }
    }

    /// Updates the path's settings from the node map and the policy. Returns whether any of them changed.
    pub(super) fn configure(&mut self, mode: Mode, has_key: bool, behind_nat: bool) -> bool {
        if (self.mode, self.has_key, self.behind_nat) == (mode, has_key, behind_nat) {
            return false;
        }
        if self.tunnel_works && !(has_key && mode.has_tunnel()) {
            self.give_up_tunnel();
        }
        if (self.mode, mode) == (Mode::Auto, Mode::Preparing) {
            // A tunnel that is only on standby may have stopped working unnoticed.
            self.tunnel_works = self.setup().routed;
        }
        if mode != self.mode {
            let routed = self.tunnel_works && mode == Mode::Auto;
            self.need = routed.then_some(Reason::Earlier);
            (self.peer_need, self.standby_until) = (None, None);
            (self.good, self.bad, self.silent) = (0, 0, 0);
            (self.tcp_failures, self.tcp_fault, self.tcp_pause) = (None, None, 0);
            if !(mode.spares_blocked_family() && self.mode.spares_blocked_family()) {
                self.blocked = None;
            }
        }
        (self.mode, self.has_key, self.behind_nat) = (mode, has_key, behind_nat);
        self.tunnel_misses = 0;
        true
    }

    /// Keeps the WireGuard peer for a while, because the other end may still route into the tunnel.
    pub(super) fn stand_by(&mut self, now: Instant) {
        self.standby_until = Some(now + STANDBY);
    }

    pub(super) fn need(&self) -> Option<Reason> {
        match self.mode {
            Mode::Auto => self.need,
            // A peer under `auto` follows, even if its manager knows no demand.
            Mode::Preparing => Some(Reason::Earlier),
            _ => None,
        }
    }

    fn reason(&self) -> Option<Reason> {
        let measured = self.need.filter(|need| need.is_measured());
        measured.or(self.peer_need).or(self.need)
    }

    fn wants_tunnel(&self) -> bool {
        let needed = self.mode != Mode::Auto || self.reason().is_some();
        self.has_key && self.mode.has_tunnel() && needed
    }

    pub(super) fn setup(&self) -> Setup {
        let routed = self.wants_tunnel() && (self.tunnel_works || self.mode == Mode::Pinned);
        let peer = self.wants_tunnel() || self.has_key && self.standby_until.is_some();
        let failing = peer && self.tunnel_misses >= BAD_ROUNDS;
        Setup {
            peer,
            routed,
            direct_family: self
                .blocked_family()
                .filter(|_| self.mode.spares_blocked_family()),
            keepalive: peer && self.need == Some(Reason::Translated),
            failing,
            detour: self.reachable.filter(|_| failing),
            verified: routed.then_some(true).or(self.direct_works),
        }
    }

    fn blocked_family(&self) -> Option<Family> {
        let (family, rounds) = self.blocked?;
        (rounds >= BAD_ROUNDS).then_some(family)
    }

    /// Records the family that a round of probes has found blocked in the tunnel, if any.
    pub(super) fn record_blocked(&mut self, family: Option<Family>) {
        let earlier = self.blocked.filter(|it| Some(it.0) == family);
        let rounds = earlier.map_or(1, |it| it.1.saturating_add(1));
        self.blocked = family.map(|family| (family, rounds));
    }

    /// Records where a peer with several links has answered a round outside the tunnel.
    pub(super) fn record_reachable(&mut self, address: Option<IpAddr>) {
        self.reachable = address;
    }

    /// Records that a round of probes was answered in the tunnel, after [`Self::record_blocked`].
    pub(super) fn record_tunnel_answer(&mut self) {
        self.tunnel_works |= self.blocked.is_none();
    }

    /// Counts a good round of UDP probes, and returns whether a TCP probe should follow it.
    pub(super) fn is_tcp_probe_due(&mut self) -> bool {
        let is_due = self.tcp_pause == 0;
        self.tcp_pause = self.tcp_pause.saturating_sub(1);
        is_due
    }

    /// Counts a TCP probe, and returns whether it should have a burst. Every probe of a doubtful path has one.
    pub(super) fn is_burst_due(&mut self) -> bool {
        if self.burst_pause == 0 || self.tcp_failures != Some(0) || self.need.is_some() {
            self.burst_pause = TCP_PROBES_PER_BURST - 1;
            return true;
        }
        self.burst_pause -= 1;
        false
    }

    /// Makes a TCP probe with a burst follow the next good round.
    pub(super) fn request_tcp_probe(&mut self) {
        self.tcp_pause = 0;
        self.burst_pause = 0;
    }

    /// Records the result of a TCP probe. Returns whether a round should start at once.
    pub(super) fn record_tcp(&mut self, fault: Option<Reason>) -> bool {
        let earlier = self.tcp_failures.unwrap_or(0);
        let failures = fault.map_or(0, |_| earlier.saturating_add(1));
        let is_first = self.tcp_failures.replace(failures).is_none();
        let is_undecided = (1..BAD_ROUNDS).contains(&failures);
        self.tcp_pause = if is_undecided {
            0
        } else {
            ROUNDS_PER_TCP_PROBE - 1
        };
        self.tcp_fault = fault.filter(|_| failures >= BAD_ROUNDS);
        if self.tcp_fault.is_some() {
            (self.need, self.direct_works) = (self.tcp_fault, Some(false));
            (self.good, self.bad) = (0, BAD_ROUNDS);
        }
        (1..=BAD_ROUNDS).contains(&failures) || is_first && self.need.is_some()
    }

    /// Whether the next round includes unlabelled probes outside the tunnel.
    pub(super) fn probes_plain(&self, has_several_links: bool) -> bool {
        self.mode.probes_labels()
            || self.mode == Mode::Preparing
            || (self.mode == Mode::Preferred || has_several_links) && self.tunnel_misses > 0
    }

    /// Records a finished round of probes. Returns whether the next round should follow at once.
    pub(super) fn end_round(&mut self, direct: Verdict, tunnel_missed: bool, now: Instant) -> bool {
        let before = self.need;
        self.standby_until.take_if(|until| *until <= now);
        if self.mode.probes_labels() {
            self.record_direct(direct, now);
        }
        if tunnel_missed {
            self.tunnel_misses = self.tunnel_misses.saturating_add(1);
            if self.tunnel_misses >= TUNNEL_MISSES && direct != Verdict::Silent {
                self.give_up_tunnel();
            }
        }
        if !self.setup().peer {
            (self.tunnel_works, self.tunnel_misses) = (false, 0);
        }
        let tunnel_undecided = self.wants_tunnel()
            && self.tunnel_misses < TUNNEL_MISSES
            && (tunnel_missed || !self.tunnel_works);
        let direct_undecided = (1..BAD_ROUNDS).contains(&self.bad.max(self.silent));
        let family_undecided = self.blocked.is_some() && self.blocked_family().is_none();
        self.need != before || tunnel_undecided || direct_undecided || family_undecided
    }

    fn record_direct(&mut self, verdict: Verdict, now: Instant) {
        let verdict = match (verdict, self.tcp_fault) {
            (Verdict::Good, Some(reason)) => Verdict::Bad(reason),
            _ => verdict,
        };
        let count = |rounds: u8, again: bool| if again { rounds.saturating_add(1) } else { 0 };
        self.good = count(self.good, verdict == Verdict::Good);
        self.bad = count(self.bad, matches!(verdict, Verdict::Bad(_)));
        self.silent = count(self.silent, verdict == Verdict::Silent);
        let routed = self.setup().routed;
        let may_be_hidden =
            self.mode == Mode::Auto && self.behind_nat && self.direct_works != Some(true);
        match verdict {
            Verdict::Good => {
                let moved = routed && self.need.is_some_and(Reason::is_measured);
                // A path does not leave the tunnel on UDP probes alone.
                let is_tcp_unsure = routed && self.tcp_failures != Some(0);
                if !is_tcp_unsure && (!moved || self.good >= GOOD_ROUNDS) {
                    (self.need, self.direct_works) = (None, Some(true));
                    if routed {
                        self.standby_until = Some(now + STANDBY);
                    }
                }
            }
            Verdict::Bad(reason) if self.bad >= BAD_ROUNDS => {
                (self.need, self.direct_works) = (Some(reason), Some(false));
            }
            Verdict::Silent if self.silent >= BAD_ROUNDS && may_be_hidden => {
                self.need.get_or_insert(Reason::BehindNat);
            }
            _ => {}
        }
    }

    fn give_up_tunnel(&mut self) {
        (self.tunnel_works, self.peer_need) = (false, None);
        // The module stops labelling packets to this peer, unless the last round of probes showed that labels arrive
        // outside the tunnel. A failed preparation leaves the labels as they were.
        if self.mode != Mode::Preparing {
            self.direct_works = Some(self.good > 0);
        }
    }

    /// Records a probe or answer that arrived through the tunnel. It proves a WireGuard handshake, and so that both
    /// directions work.
    pub(super) fn heard_in_tunnel(&mut self, peer_need: Option<Reason>, now: Instant) {
        if self.mode == Mode::Auto {
            if self.peer_need.is_some() && peer_need.is_none() {
                self.standby_until = Some(now + STANDBY);
            }
            self.peer_need = peer_need;
        }
        // A preparation waits for the end of the round, which shows whether both address families pass.
        self.tunnel_works |= self.mode != Mode::Preparing;
        self.tunnel_misses = 0;
    }

    /// Records an unauthenticated probe. It can prepare the tunnel, but cannot route anything into it. Returns whether a
    /// round should start at once.
    pub(super) fn heard_outside(&mut self, needs_tunnel: bool, known: bool, now: Instant) -> bool {
        let unsure = self.silent > 0 || self.direct_works.is_none();
        let asked = needs_tunnel && self.mode == Mode::Auto && (known || unsure);
        let prepares = asked && self.standby_until.replace(now + STANDBY).is_none();
        prepares || known && unsure && self.mode.probes_labels()
    }

    /// Records that WireGuard has new keys or a new endpoint for the peer.
    pub(super) fn tunnel_reset(&mut self) {
        self.tunnel_misses = 0;
    }

    /// Records that WireGuard has no session with the peer, so its silence is not just a stopped manager.
    pub(super) fn no_session(&mut self) {
        if self.tunnel_misses >= TUNNEL_MISSES {
            self.give_up_tunnel();
        }
    }

    fn with_blocked_family(&self, reason: String) -> String {
        let family = match self.blocked_family() {
            Some(Family::Ipv4) => "IPv4",
            Some(Family::Ipv6) => "IPv6",
            None => return reason,
        };
        let separator = if reason.is_empty() { "" } else { "; " };
        let effect = match self.mode {
            Mode::Auto => ", so it stays direct",
            _ => "",
        };
        format!(
            "{reason}{separator}{family} gets no answer in the tunnel{effect} (check the firewall on dsi0)"
        )
    }

    /// Whether the tunnel has failed although WireGuard has a session, as when only the peer's manager is stopped.
    pub(super) fn has_failed_with_session(&self) -> bool {
        self.wants_tunnel() && self.tunnel_misses >= TUNNEL_MISSES && self.tunnel_works
    }

    /// The path's state, and the reason for that state if there is one to report.
    pub(super) fn state(&self) -> (PathState, String) {
        let reason = self.reason().map(|it| it.to_string()).unwrap_or_default();
        let failed = |what: &str| match reason.as_str() {
            "" => (PathState::Failed, what.to_owned()),
            _ => (PathState::Failed, format!("{reason}, and {what}")),
        };
        if self.wants_tunnel() {
            return match (self.tunnel_misses >= TUNNEL_MISSES, self.tunnel_works) {
                (true, true) => {
                    failed("the tunnel does not answer, although WireGuard has a session")
                }
                (true, false) => failed("the tunnel does not answer"),
                _ if self.mode == Mode::Preparing && self.blocked_family().is_some() => {
                    (PathState::Failed, self.with_blocked_family(reason))
                }
                (false, true) => (PathState::Tunnelled, self.with_blocked_family(reason)),
                (false, false) => (PathState::Pending, String::new()),
            };
        }
        let silent = self.silent >= BAD_ROUNDS;
        match (self.mode, self.direct_works) {
            (mode, _) if mode.tunnels_all() => failed("the peer has no tunnel key"),
            (Mode::Auto, _) if self.need.is_some() => failed("the peer has no tunnel key"),
            (Mode::Direct, _) if self.need.is_some() => (PathState::Failed, reason),
            // Unanswered probes count as a failure only if the peer has a WireGuard key. Otherwise its manager may be
            // too old to answer.
            (Mode::Auto, _) if silent && self.has_key => failed("probes are not answered"),
            (Mode::Direct | Mode::Auto, Some(true)) if !silent => (PathState::Direct, reason),
            _ => (PathState::Pending, String::new()),
        }
    }
}
