//! The transport between nodes, and the text form of addresses and networks in requests.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::v1;

/// How labelled packets travel between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Transport {
    /// Unencrypted, with the label in an IP option
    Direct,
    /// In the WireGuard tunnel
    Wireguard,
    /// Directly where labelled probes arrive, and in the tunnel elsewhere
    Auto,
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Direct => "direct",
            Self::Wireguard => "wireguard",
            Self::Auto => "auto",
        })
    }
}

impl From<Transport> for v1::Transport {
    fn from(transport: Transport) -> Self {
        match transport {
            Transport::Direct => Self::Direct,
            Transport::Wireguard => Self::Wireguard,
            Transport::Auto => Self::Auto,
        }
    }
}

impl From<v1::Transport> for Transport {
    fn from(transport: v1::Transport) -> Self {
        match transport {
            v1::Transport::Direct => Self::Direct,
            v1::Transport::Wireguard => Self::Wireguard,
            v1::Transport::Auto => Self::Auto,
        }
    }
}

/// Why a text is not accepted as an address or network.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrefixError {
    /// The text is not an address or network.
    #[error("invalid address or network `{}`; write 192.0.2.7 or 192.0.2.0/24", .0.escape_debug())]
    Syntax(String),
    /// The text has a prefix length and host bits, so it could mean an address or its network.
    #[error("{0} has host bits set; write {address} for the address, or {network} for the network", address = .0.addr(), network = .0.trunc())]
    HostBits(IpNet),
}

/// Whether a prefix is a single address.
pub fn is_host(net: IpNet) -> bool {
    net.prefix_len() == net.max_prefix_len()
}

/// Formats an address without a prefix length, or a network with one.
pub fn text(net: IpNet) -> String {
    match is_host(net) {
        true => net.addr().to_string(),
        false => net.to_string(),
    }
}

/// Reads an address, or a network whose host bits are zero.
///
/// # Errors
/// The text is not an address or network, or has host bits set.
pub fn parse(text: &str) -> Result<IpNet, PrefixError> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(address.to_canonical().into());
    }
    match text.parse::<IpNet>() {
        Ok(net) if net == net.trunc() => Ok(net),
        Ok(net) => Err(PrefixError::HostBits(net)),
        Err(_) => Err(PrefixError::Syntax(text.chars().take(64).collect())),
    }
}
