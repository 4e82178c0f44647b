//! Loopback ports, HTTP and Prometheus metrics.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

use crate::until_ok;

/// Reserves a loopback port for as long as the socket lives. A server that sets `SO_REUSEADDR` can listen on it, and
/// connections are refused while none does.
pub fn reserve() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

/// The response to an HTTP GET request, with its headers.
pub async fn get(address: SocketAddr, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.0\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

/// Waits until metrics are served at an address, and returns them.
pub async fn metrics(address: SocketAddr) -> String {
    until_ok("metrics", async || get(address, "/metrics").await).await
}

/// The value of a metric. The name includes its labels.
pub async fn metric(address: SocketAddr, name: &str) -> Option<i64> {
    let all = metrics(address).await;
    all.lines()
        .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

/// Like [`metric`], for a count that is absent while it is 0.
pub async fn figure(address: SocketAddr, name: &str) -> usize {
    metric(address, name).await.unwrap_or(0).try_into().unwrap()
}
