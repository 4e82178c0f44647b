//! A capture of one zone's packets.

use std::time::{Duration, Instant};

use netlink_packet_core::{DecodeError, NetlinkPayload};
use netlink_sys::SocketAddr;
use rustix::io::Errno;

use crate::{
    channel::{self, Channel},
    client::Netlink,
    error::NetlinkError,
    message::{Attributes, Payload},
    reply::required,
    spec::{capture, operation},
};

/// The most bytes of a packet that the module copies.
pub const MAX_SNAP_LENGTH: u32 = 65_000;

/// The requested size of the receive buffer for packets. The kernel grants at most `net.core.rmem_max`.
const RECEIVE_BUFFER: i32 = 8 << 20;
const OPERATION: &str = "capture-start";

/// A packet that a TCP or UDP socket of the zone has sent, or that was delivered to one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CapturedPacket {
    /// The time at which the packet was captured, in nanoseconds since 1970.
    pub time_ns: u64,
    /// Whether the zone sent the packet, rather than received it.
    pub outgoing: bool,
    /// The length of the whole packet.
    pub length: u32,
    /// The packet's first bytes, from the IP header on.
    pub data: Vec<u8>,
}

/// A running capture, on sockets of its own. Dropping it ends the capture.
pub struct Capture {
    /// The socket that started the capture. Closing it ends the capture, so it is dropped first.
    status: Netlink,
    packets: Channel,
    /// The module's instance number and its count of lost packets when the capture started.
    start: (u64, u64),
}

impl Capture {
    pub(crate) fn start(scid: u32, snap_length: u32) -> Result<Self, NetlinkError> {
        let mut status = Netlink::open()?;
        let start = losses(&mut status)?;
        let packets = Channel::open()?;
        let socket = packets.socket();
        let mut address = SocketAddr::new(0, 0);
        socket.get_address(&mut address).map_err(fail)?;
        socket.set_rx_buf_sz(RECEIVE_BUFFER).map_err(fail)?;
        // Packets go to a different socket from the one that makes the request, so that no packet precedes the acknowledgement.
        let request = Payload::new(operation::CAPTURE_START)
            .u32(capture::SCID, scid)
            .u32(capture::SNAP_LENGTH, snap_length)
            .u32(capture::PORT, address.port_number());
        status.order(request)?;
        Ok(Self {
            status,
            packets,
            start,
        })
    }

    /// The next packet; `None` if there was none within `timeout`.
    ///
    /// # Errors
    /// The socket failed, or the module sent what this build does not understand.
    pub fn receive(&mut self, timeout: Duration) -> Result<Option<CapturedPacket>, NetlinkError> {
        let deadline = Some(Instant::now() + timeout);
        let socket = self.packets.socket();
        while channel::readable(socket, deadline).map_err(fail)? {
            let datagram = match channel::receive(socket) {
                // Ignore an overrun: the module has already counted the packets that did not fit into the socket's
                // buffer as lost.
                Err(error) if error.raw_os_error() == Some(Errno::NOBUFS.raw_os_error()) => {
                    continue;
                }
                other => other.map_err(fail)?,
            };
            // The module sends each packet as a datagram of its own.
            let message = channel::messages::<Payload>(&datagram).next();
            if let Some(message) = message.transpose().map_err(protocol)?
                && let NetlinkPayload::InnerMessage(inner) = message.payload
            {
                let packet = read_packet(inner.payload.attributes());
                return packet.map(Some).map_err(|e| protocol(e.to_string()));
            }
        }
        Ok(None)
    }

    /// How many of the zone's packets were lost since the start, because they were not read in time.
    ///
    /// # Errors
    /// [`NetlinkError::ModuleNotLoaded`] if the capture has ended because the module was unloaded.
    pub fn lost(&mut self) -> Result<u64, NetlinkError> {
        match losses(&mut self.status)? {
            (instance, lost) if instance == self.start.0 => Ok(lost.saturating_sub(self.start.1)),
            _ => Err(NetlinkError::ModuleNotLoaded),
        }
    }
}

fn losses(netlink: &mut Netlink) -> Result<(u64, u64), NetlinkError> {
    let status = netlink.status()?;
    let lost = status.counters.iter().find(|c| c.name == "capture-lost");
    Ok((status.instance, lost.map_or(0, |counter| counter.value)))
}

pub(crate) fn read_packet(a: Attributes<'_>) -> Result<CapturedPacket, DecodeError> {
    Ok(CapturedPacket {
        time_ns: required(a.u64(capture::TIME_NS)?, "time-ns")?,
        outgoing: required(a.u8(capture::OUTGOING)?, "outgoing")? != 0,
        length: required(a.u32(capture::LENGTH)?, "length")?,
        data: required(a.bytes(capture::DATA), "data")?.to_vec(),
    })
}

fn fail(source: std::io::Error) -> NetlinkError {
    NetlinkError::Socket {
        operation: OPERATION,
        source,
    }
}

fn protocol(detail: String) -> NetlinkError {
    NetlinkError::Protocol {
        operation: OPERATION,
        detail,
    }
}
