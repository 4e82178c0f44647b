//! The UDP sockets of probes, and route lookups outside the tunnel.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU32;
use std::task::Poll;

use dsi_engine::network::{MARK_DIRECT, MARK_PROBE};
use rustix::net::sockopt::{self, Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery};
use socket2::{Domain, SockFilter, SockRef, Socket, Type};
use tokio::io::ReadBuf;
use tokio::net::UdpSocket;

use crate::network::mesh::message::{Datagram, LENGTH, Message, Via};

const UDP_HEADER: usize = 8;
const RECEIVE_BUFFER: usize = 1 << 20;

/// A socket filter that shows whether a datagram had a label: it trims the payload to [`LENGTH`] bytes if it had none,
/// and to one more if it had. It drops shorter datagrams. (No safe wrapper of `IP_RECVOPTS` is among the dependencies.)
fn label_filter(ipv4: bool) -> Vec<SockFilter> {
    // From linux/filter.h.
    const LOAD_LENGTH: u16 = 0x80;
    const LOAD_BYTE: u16 = 0x30;
    const JUMP_EQUAL: u16 = 0x15;
    const JUMP_GREATER: u16 = 0x25;
    const RETURN: u16 = 0x06;
    const IP_HEADER: u32 = 0xfff0_0000;
    let trimmed = (UDP_HEADER + LENGTH) as u32;
    let op = SockFilter::new;
    let mut program = vec![
        op(LOAD_LENGTH, 0, 0, 0),
        op(JUMP_GREATER, 1, 0, trimmed),
        op(RETURN, 0, 0, 0),
    ];
    if ipv4 {
        // An IPv4 datagram is labelled if its header has options, and the first option has a label's option number.
        program.extend([
            op(LOAD_BYTE, 0, 0, IP_HEADER),
            op(JUMP_GREATER, 0, 3, 0x45),
            op(LOAD_BYTE, 0, 0, IP_HEADER + 20),
            op(JUMP_GREATER, 0, 1, 152),
        ]);
    } else {
        // An IPv6 datagram is labelled if its next header holds destination options.
        program.extend([op(LOAD_BYTE, 0, 0, IP_HEADER + 6), op(JUMP_EQUAL, 0, 1, 60)]);
    }
    program.extend([op(RETURN, 0, 0, trimmed + 1), op(RETURN, 0, 0, trimmed)]);
    program
}

/// One socket for each address family, either inside or outside the tunnel.
#[derive(Default)]
pub(super) struct Sockets {
    /// The sockets' port, and the tunnel device if they are inside the tunnel.
    bound: Option<(u16, Option<NonZeroU32>)>,
    ipv4: Option<UdpSocket>,
    ipv6: Option<UdpSocket>,
    /// Which family is read first. It alternates, so that a flood on one does not block the other.
    ipv6_first: bool,
}

impl Sockets {
    /// Binds the sockets again if the port or the device has changed. `None` closes them.
    pub(super) fn bind(&mut self, wanted: Option<(u16, Option<NonZeroU32>)>) -> io::Result<()> {
        if self.bound == wanted {
            return Ok(());
        }
        *self = Self::default();
        if let Some((port, device)) = wanted {
            self.ipv4 = Some(open((Ipv4Addr::UNSPECIFIED, port).into(), device)?);
            self.ipv6 = match open((Ipv6Addr::UNSPECIFIED, port).into(), device) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
                // IPv6 may be disabled.
                opened => opened.ok(),
            };
        }
        self.bound = wanted;
        Ok(())
    }

    /// Sends without waiting. A datagram that cannot be sent counts as lost.
    pub(super) fn send(&self, datagram: &Datagram) {
        let (socket, ip_header) = match datagram.peer {
            SocketAddr::V4(_) => (&self.ipv4, 20),
            SocketAddr::V6(_) => (&self.ipv6, 40),
        };
        let Some(socket) = socket.as_ref().map(SockRef::from) else {
            return;
        };
        let mut bytes = datagram.message.encode();
        let padded = usize::from(datagram.size).saturating_sub(ip_header + UDP_HEADER);
        bytes.resize(padded.max(LENGTH + 1), 0);
        let mark = match datagram.via {
            Via::Labelled => MARK_PROBE,
            Via::Plain => MARK_DIRECT,
            Via::Tunnel => 0,
        };
        let _ =
            (socket.set_mark(mark)).and_then(|()| socket.send_to(&bytes, &datagram.peer.into()));
    }

    /// Waits for the next datagram; none if it is no probe. Cancel-safe.
    pub(super) async fn receive(&mut self) -> Option<Datagram> {
        let mut bytes = [0; LENGTH + 1];
        let mut buffer = ReadBuf::new(&mut bytes);
        self.ipv6_first = !self.ipv6_first;
        let mut sockets = [&self.ipv4, &self.ipv6];
        sockets.rotate_left(self.ipv6_first.into());
        let received = poll_fn(|context| {
            let sockets = sockets.iter().copied().flatten();
            let mut polls = sockets.map(|socket| socket.poll_recv_from(context, &mut buffer));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        let peer = received.await.ok()?;
        let via = match self.bound? {
            (_, Some(_)) => Via::Tunnel,
            _ if buffer.filled().len() > LENGTH => Via::Labelled,
            _ => Via::Plain,
        };
        let message = Message::decode(buffer.filled())?;
        Some(Datagram {
            via,
            peer,
            message,
            size: 0,
        })
    }
}

fn open(address: SocketAddr, device: Option<NonZeroU32>) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    socket.set_nonblocking(true)?;
    socket.attach_filter(&label_filter(address.is_ipv4()))?;
    // A failure is ignored: the default buffer only loses answers in large checks.
    let _ = sockopt::set_socket_recv_buffer_size_force(&socket, RECEIVE_BUFFER);
    let _ = sockopt::set_socket_send_buffer_size_force(&socket, RECEIVE_BUFFER);
    if address.is_ipv4() {
        sockopt::set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::PROBE)?;
        socket.bind_device_by_index_v4(device)?;
    } else {
        socket.set_only_v6(true)?;
        sockopt::set_ipv6_mtu_discover(&socket, Ipv6PathMtuDiscovery::PROBE)?;
        socket.bind_device_by_index_v6(device)?;
    }
    socket.bind(&address.into())?;
    UdpSocket::from_std(socket.into())
}

/// The source address and the MTU of the route to an address outside the tunnel. Sends nothing.
pub(super) fn underlay(to: SocketAddr) -> io::Result<(IpAddr, u32)> {
    let socket = Socket::new(Domain::for_address(to), Type::DGRAM, None)?;
    socket.set_mark(MARK_DIRECT)?;
    socket.connect(&to.into())?;
    let mtu = match to {
        SocketAddr::V4(_) => sockopt::ip_mtu(&socket)?,
        SocketAddr::V6(_) => sockopt::ipv6_mtu(&socket)?,
    };
    Ok((std::net::UdpSocket::from(socket).local_addr()?.ip(), mtu))
}
