//! The listening socket of a server or an arbiter.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::net::TcpListener;

use crate::error::StartError;

/// How long connections may take to end when the server stops.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn listen(address: SocketAddr) -> Result<TcpListener, StartError> {
    match TcpListener::bind(address).await {
        // A machine without IPv6 is reached by IPv4 all the same.
        Err(_) if address.ip().is_unspecified() && address.is_ipv6() => {
            TcpListener::bind((IpAddr::V4(Ipv4Addr::UNSPECIFIED), address.port())).await
        }
        other => other,
    }
    .map_err(|source| StartError::Listen { address, source })
}
