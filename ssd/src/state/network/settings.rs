//! The transport between nodes, and the ports and the IPv4 option number that it uses.

use dsi_api::network::Transport;
use dsi_api::v1;
use dsi_engine::network::is_label_option;
use serde::{Deserialize, Serialize};

use super::{NetworkRejection, SettingsEdit};

/// The settings that managers get with the node map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// How labelled packets travel.
    pub transport: Transport,
    /// The IPv4 option number of labels.
    pub label_option: u32,
    /// The first of the tunnel's two UDP ports.
    pub tunnel_port: u32,
    /// The UDP port on which managers answer probes.
    pub probe_port: u32,
}

impl Settings {
    /// The IPv4 option number of labels that every release uses unless it is changed.
    pub(crate) const LABEL_OPTION: u32 = 158;

    pub(super) fn new(transport: Transport) -> Self {
        Self {
            transport,
            label_option: Self::LABEL_OPTION,
            tunnel_port: 7434,
            probe_port: 7436,
        }
    }

    /// These settings after an edit.
    ///
    /// # Errors
    /// A number is out of range, or the ports overlap.
    pub(crate) fn edited(self, edit: &SettingsEdit) -> Result<Self, NetworkRejection> {
        let label_option = edit.label_option.unwrap_or(self.label_option);
        let tunnel_port = edit.tunnel_port.unwrap_or(self.tunnel_port);
        let probe_port = edit.probe_port.unwrap_or(self.probe_port);
        if !is_label_option(label_option) {
            return Err(NetworkRejection::LabelOption(label_option));
        }
        if !(1..65535).contains(&tunnel_port)
            || !(1..=65535).contains(&probe_port)
            || [tunnel_port, tunnel_port + 1].contains(&probe_port)
        {
            return Err(NetworkRejection::Ports {
                tunnel_port,
                probe_port,
            });
        }
        Ok(Self {
            transport: edit.transport.unwrap_or(self.transport),
            label_option,
            tunnel_port,
            probe_port,
        })
    }
}

impl From<Settings> for v1::NetworkSettings {
    fn from(settings: Settings) -> Self {
        Self {
            transport: v1::Transport::from(settings.transport).into(),
            label_option: settings.label_option,
            tunnel_port: settings.tunnel_port,
            probe_port: settings.probe_port,
        }
    }
}
