//! A blocking netlink socket for the routing and WireGuard families.

use std::io;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkBuffer, NetlinkDeserializable, NetlinkHeader,
    NetlinkMessage, NetlinkPayload, NetlinkSerializable,
};
use netlink_sys::{Socket, SocketAddr};
use rustix::io::Errno;
use zeroize::Zeroizing;

/// The kernel fills the datagrams of a dump up to this size.
const DATAGRAM: usize = 32 << 10;

pub(super) struct Channel {
    socket: Socket,
    sequence: u32,
    /// The receive buffer. It is wiped, because WireGuard's replies hold the private key.
    buffer: Zeroizing<Vec<u8>>,
}

impl Channel {
    pub(super) fn open(protocol: isize) -> io::Result<Self> {
        let mut socket = Socket::new(protocol)?;
        socket.bind_auto()?;
        // Only the kernel can send to a socket that is connected to it.
        socket.connect(&SocketAddr::new(0, 0))?;
        socket.set_cap_ack(true)?;
        // Makes the kernel filter a dump of routes by table.
        socket.set_netlink_get_strict_chk(true)?;
        Ok(Self {
            socket,
            sequence: 0,
            buffer: Zeroizing::new(Vec::with_capacity(DATAGRAM)),
        })
    }

    /// Sends a request and waits for its acknowledgement.
    pub(super) fn change<T>(&mut self, message: T, flags: u16) -> io::Result<()>
    where
        T: NetlinkSerializable + NetlinkDeserializable,
    {
        self.request(message, flags | NLM_F_ACK, drop)
    }

    /// Requests a dump, and passes on each entry that can be parsed.
    pub(super) fn dump<T>(&mut self, message: T, each: impl FnMut(T)) -> io::Result<()>
    where
        T: NetlinkSerializable + NetlinkDeserializable,
    {
        self.request(message, NLM_F_DUMP, each)
    }

    pub(super) fn request<T>(
        &mut self,
        message: T,
        flags: u16,
        mut each: impl FnMut(T),
    ) -> io::Result<()>
    where
        T: NetlinkSerializable + NetlinkDeserializable,
    {
        self.sequence = self.sequence.wrapping_add(1);
        let mut header = NetlinkHeader::default();
        (header.flags, header.sequence_number) = (flags | NLM_F_REQUEST, self.sequence);
        let mut request = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(message));
        request.finalize();
        let mut bytes = Zeroizing::new(vec![0; request.buffer_len()]);
        request.serialize(&mut bytes);
        self.socket.send(&bytes, 0)?;
        loop {
            self.buffer.clear();
            self.socket.recv(&mut *self.buffer, 0)?;
            let mut rest = self.buffer.as_slice();
            while !rest.is_empty() {
                let frame = NetlinkBuffer::new_checked(rest).map_err(io::Error::other)?;
                let reply = (frame.sequence_number() == self.sequence)
                    .then(|| NetlinkMessage::<T>::deserialize(rest).ok());
                match reply.flatten().map(|reply| reply.payload) {
                    Some(NetlinkPayload::InnerMessage(inner)) => each(inner),
                    Some(NetlinkPayload::Done(done)) => return result(done.code),
                    Some(NetlinkPayload::Error(error)) => return result(error.raw_code()),
                    _ => {}
                }
                let length = (frame.length() as usize).next_multiple_of(4);
                rest = rest.get(length..).unwrap_or_default();
            }
        }
    }
}

fn result(code: i32) -> io::Result<()> {
    match code {
        0 => Ok(()),
        _ => Err(io::Error::from_raw_os_error(code.saturating_abs())),
    }
}

/// Treats the error `errno` as success.
pub(super) fn ignore(errno: Errno, result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if Errno::from_io_error(&error) == Some(errno) => Ok(()),
        other => other,
    }
}
