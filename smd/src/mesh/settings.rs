//! Derives the mesh's settings from the node map and the policy.

use dsi_api::v1::{NetworkSettings, Transport};
use dsi_engine::image::PolicyMeta;

use super::message::Via;
use super::path::Mode;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) mode: Mode,
    pub(super) tunnel_port: u16,
    pub(super) probe_port: u16,
}

impl Settings {
    /// `labels_probes`: the module is new enough to label probes.
    pub(super) fn new(
        network: Option<NetworkSettings>,
        policy: Option<&PolicyMeta>,
        labels_probes: bool,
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
            _ if !labels_probes => Mode::Off,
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
