//! Decides when a pod may start. It uses no clock and does no I/O.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use dsi_api::pods::bytes;
use dsi_api::v1::PodOutcome;
use ipnet::IpNet;

use crate::network::pods::gate::Unready;
use crate::network::pods::{Found, Local, covers};

/// How long a pod waits at a time. The module then asks again.
const WAIT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) enum Action {
    /// Has the interfaces read at once.
    Scan,
    /// Claims these addresses, which are on a bridge whose network is not in the node map yet.
    Claim(Vec<IpAddr>),
    /// Waits for a scan or an answer of the leader, at most until this time.
    Wait(Instant),
    Admit,
    Refuse(Unready),
}

enum Stage {
    New,
    AwaitsScan,
    AwaitsLeader,
}

/// One pod's wait.
pub(super) struct Machine<'a> {
    /// The pod's addresses. After the scan, only those that the leader must confirm.
    addresses: Vec<IpAddr>,
    /// This node's networks in the node map.
    mapped: &'a [IpNet],
    asked: Instant,
    stage: Stage,
}

impl<'a> Machine<'a> {
    pub(super) fn new(addresses: Vec<IpAddr>, mapped: &'a [IpNet], now: Instant) -> Self {
        Self {
            addresses,
            mapped,
            asked: now,
            stage: Stage::New,
        }
    }

    /// The next action, given the last scan and the leader's last answer.
    pub(super) fn on(&mut self, local: &Local, outcome: &PodOutcome, now: Instant) -> Action {
        let is_known = |address: &IpAddr| {
            covers(self.mapped, address) || outcome.ready.contains(&bytes(*address))
        };
        let unknown = self
            .addresses
            .iter()
            .copied()
            .find(|address| !is_known(address));
        let unready = match (&self.stage, unknown) {
            // The Service ranges are loaded with the first scan that knows of the kubelet.
            (Stage::New, None) if local.found.has_kubelet => return Action::Admit,
            (Stage::New, _) => {
                self.stage = Stage::AwaitsScan;
                return Action::Scan;
            }
            (Stage::AwaitsScan, _) if local.scanned >= Some(self.asked) => {
                return self.scanned(&local.found);
            }
            (Stage::AwaitsScan, _) => Unready::Scan,
            (Stage::AwaitsLeader, None) => return Action::Admit,
            (Stage::AwaitsLeader, Some(address)) => Unready::Unconfirmed(address),
        };
        let deadline = self.asked + WAIT;
        if now < deadline {
            Action::Wait(deadline)
        } else {
            Action::Refuse(unready)
        }
    }

    fn scanned(&mut self, found: &Found) -> Action {
        let is_routed = |address: &IpAddr| covers(&found.routes, address);
        let is_mapped = |address: &IpAddr| covers(self.mapped, address);
        // A pod may have further interfaces, which DSI treats as it does any other machine's.
        let is_here =
            |address| is_routed(address) || is_mapped(address) || covers(&found.private, address);
        if let Some(first) = self.addresses.first()
            && !self.addresses.iter().any(is_here)
        {
            return Action::Refuse(Unready::Unrouted(*first));
        }
        self.addresses
            .retain(|address| is_routed(address) && !is_mapped(address));
        self.stage = Stage::AwaitsLeader;
        let mut on_bridge = self.addresses.clone();
        on_bridge.retain(|address| !found.routes.contains(&IpNet::from(*address)));
        Action::Claim(on_bridge)
    }
}
