//! Derives the mesh's settings from the node map, the policy and the server's demand.

use std::time::{Duration, Instant};

use dsi_api::v1::{NetworkSettings, Transport};
use dsi_engine::image::PolicyMeta;

use crate::network::mesh::message::Via;
use crate::network::mesh::path::Mode;

/// How long the transport `direct` keeps the tunnel after a demand, so that both ends of a path leave it first.
const DRAIN: Duration = Duration::from_secs(10);

/// Whether the server demands the tunnel, because other nodes require encryption or are about to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Demand {
    None,
    Active,
    /// The demand has ended, and peers may use the tunnel until this time.
    Draining(Instant),
}

impl Demand {
    /// The demand at `now`, given the server's last message.
    pub(super) fn next(self, is_active: bool, now: Instant) -> Self {
        match self {
            _ if is_active => Self::Active,
            Self::Active => Self::Draining(now + DRAIN),
            Self::Draining(until) if now < until => self,
            Self::Draining(_) | Self::None => Self::None,
        }
    }

    /// When the demand changes by itself.
    pub(super) fn deadline(self) -> Option<Instant> {
        match self {
            Self::Draining(until) => Some(until),
            Self::None | Self::Active => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) mode: Mode,
    pub(super) tunnel_port: u16,
    pub(super) probe_port: u16,
}

impl Settings {
    pub(super) fn new(
        network: Option<NetworkSettings>,
        policy: Option<&PolicyMeta>,
        demand: Demand,
    ) -> Self {
        let network = network.unwrap_or_default();
        let port = |port: u32| u16::try_from(port).unwrap_or(0);
        let (tunnel_port, probe_port) = (port(network.tunnel_port), port(network.probe_port));
        let all =
            network.transport() == Transport::Wireguard || policy.is_some_and(|it| it.encrypts());
        let mode = match network.transport() {
            _ if tunnel_port == 0 || probe_port == 0 => Mode::Off,
            _ if all && policy.is_some_and(|it| it.enforcing()) => Mode::Pinned,
            _ if all => Mode::Preferred,
            _ if demand == Demand::Active => Mode::Preparing,
            _ if demand != Demand::None => Mode::Auto,
            Transport::Auto => Mode::Auto,
            _ => Mode::Direct,
        };
        Self {
            mode,
            tunnel_port,
            probe_port,
        }
    }

    /// The UDP port of probes, at both ends.
    pub(super) fn port(&self, via: Via) -> u16 {
        match via {
            Via::Tunnel => self.tunnel_port.wrapping_add(1),
            Via::Labelled | Via::Plain => self.probe_port,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_transport_has_a_tunnel_during_a_demand_and_while_it_drains() {
        let network = NetworkSettings {
            transport: Transport::Direct.into(),
            label_option: 158,
            tunnel_port: 7434,
            probe_port: 7436,
        };
        let start = Instant::now();
        let mut demand = Demand::None;
        for (is_active, elapsed, mode) in [
            (false, Duration::ZERO, Mode::Direct),
            (true, Duration::ZERO, Mode::Preparing),
            (false, Duration::ZERO, Mode::Auto),
            (false, DRAIN / 2, Mode::Auto),
            (false, DRAIN, Mode::Direct),
        ] {
            demand = demand.next(is_active, start + elapsed);
            assert_eq!(Settings::new(Some(network), None, demand).mode, mode);
        }
    }
}
