//! The listening socket of a server or an arbiter.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket};

use crate::error::StartError;

/// How long connections may take to end when the server stops.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The length of the listen queue, which `net.core.somaxconn` limits. With the default of 128, managers that connect at once
/// lose their SYNs, and wait for retransmissions while the server is idle.
const BACKLOG: u32 = 65_535;

pub(crate) fn listen(address: SocketAddr) -> Result<TcpListener, StartError> {
    match bind(address) {
        // Fall back to IPv4 on a machine without IPv6.
        Err(_) if address.ip().is_unspecified() && address.is_ipv6() => {
            bind((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        other => other,
    }
    .map_err(|source| StartError::Listen { address, source })
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}
