//! Tests whether labelled TCP reaches a peer. A card or middlebox that limits the length of headers passes a labelled
//! UDP probe, and drops TCP's longer ones.
//!
//! The probe is a SYN to a port that the peer's manager has open anyway. The peer's kernel answers it, and a reset
//! follows in place of the last ACK, so the peer's manager sees no connection.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use dsi_engine::network::{MARK_DIRECT, MARK_PROBE};
use rustix::io::Errno;
use socket2::{Domain, Socket, Type};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::network::mesh::message::Reason;

/// TCP repeats a SYN after a second, and then omits the Fast Open option.
const FIRST_SYN: Duration = Duration::from_millis(900);
/// From linux/socket.h.
const MSG_FASTOPEN: i32 = 0x2000_0000;

/// A test of the path to one peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TcpProbe {
    pub(super) snid: u16,
    /// The peer's addresses that labelled UDP probes have reached.
    pub(super) addresses: Vec<IpAddr>,
    /// How long an unlabelled SYN waits for its answer.
    pub(super) wait: Duration,
}

impl TcpProbe {
    /// Returns the fault, if labelled SYNs are lost before and after an unlabelled one that is answered. A port that is
    /// filtered shows no fault, and neither does port 0, which stands for none.
    pub(super) async fn run(&self, port: u16) -> Option<Reason> {
        for address in self.addresses.iter().filter(|_| port != 0) {
            let to = SocketAddr::new(*address, port);
            if syn(to, MARK_PROBE, FIRST_SYN).await == Some(Answer::Accepted) {
                continue;
            }
            let started = Instant::now();
            let Some(plain) = syn(to, MARK_DIRECT, self.wait).await else {
                continue;
            };
            let labelled = syn(to, MARK_PROBE, FIRST_SYN.max(2 * started.elapsed())).await;
            if labelled < Some(plain) {
                return Some(match address {
                    IpAddr::V4(_) => Reason::TcpDroppedV4,
                    IpAddr::V6(_) => Reason::TcpDroppedV6,
                });
            }
        }
        None
    }
}

/// A refusal ranks lower, because it may come from a firewall on the way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Answer {
    Refused,
    Accepted,
}

async fn syn(to: SocketAddr, mark: u32, wait: Duration) -> Option<Answer> {
    let socket = TcpStream::from_std(connect(to, mark).ok()?.into()).ok()?;
    let _ = timeout(wait, socket.writable()).await;
    // Ask the socket, because a busy manager may see the timeout before the answer.
    match socket.take_error().ok()? {
        Some(error) => {
            (error.kind() == io::ErrorKind::ConnectionRefused).then_some(Answer::Refused)
        }
        None => socket.peer_addr().ok().map(|_| Answer::Accepted),
    }
}

fn connect(to: SocketAddr, mark: u32) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.set_mark(mark)?;
    socket.set_tcp_quickack(false)?;
    socket.set_linger(Some(Duration::ZERO))?;
    // The Fast Open option makes the TCP header as long as that of a segment with a SACK block: 44 bytes.
    let started = match socket.send_to_with_flags(&[], &to.into(), MSG_FASTOPEN) {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::OPNOTSUPP) => {
            socket.connect(&to.into())
        }
        sent => sent.map(drop),
    };
    match started {
        Err(error) if Errno::from_io_error(&error) != Some(Errno::INPROGRESS) => Err(error),
        _ => Ok(socket),
    }
}
