//! Rules by host name: the module's copies of DNS replies, its questions about unknown addresses, and its table.

use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::SystemTime;

use dsi_engine::host::KnownHost;
use dsi_engine::records::kind;
use netlink_packet_core::DecodeError;

use crate::{
    client::Netlink,
    error::NetlinkError,
    events::Repeated,
    message::{Attributes, Payload},
    records::each,
    reply::required,
    spec::{hosts, operation},
};

/// Room for a few thousand replies. The kernel limits it to `net.core.rmem_max` without `CAP_NET_ADMIN`.
const RECEIVE_BUFFER: usize = 8 << 20;
/// The most entries in one `hosts-set`. An attribute's length has 16 bits.
const ENTRIES: usize = 512;

/// The payload of a packet from port 53 that a client's socket has received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsReply {
    /// The zone of the receiving socket.
    pub scid: u32,
    /// The sender's zone by its verified label, or outside.
    pub sscid: u32,
    /// The sender's node; 0 for outside.
    pub ssnid: u32,
    /// The sender's address.
    pub address: IpAddr,
    /// Whether the receiver is in another network namespace than the machine's.
    pub contained: bool,
    /// Where the payload lies in a TCP connection; `None` for a datagram.
    pub segment: Option<Segment>,
    /// The payload.
    pub data: Vec<u8>,
}

/// A place in a TCP connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// Identifies the socket. A later socket may have the same number.
    pub stream: u64,
    /// The sequence number of the first byte.
    pub sequence: u32,
    /// Whether the connection's data starts here.
    pub opens: bool,
}

/// An event about host names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostEvent {
    /// A socket has received a reply.
    Reply(DnsReply),
    /// A process waits to reach an address. The question follows all replies that the process has seen.
    Question {
        /// Identifies the question. The module repeats it with the same id until it is answered.
        id: u64,
        /// The process's zone.
        scid: u32,
        /// The address, which only a rule with `names` could allow.
        address: IpAddr,
    },
}

/// A subscription to those events, on a socket of its own. While one exists, processes wait for answers.
pub type HostEvents = Repeated<HostEvent>;

impl HostEvents {
    /// Subscribes.
    ///
    /// # Errors
    /// The module is not loaded, or the caller lacks `CAP_SYS_ADMIN`.
    pub fn open() -> Result<Self, NetlinkError> {
        let commands = &[operation::DNS_REPLY, operation::HOST_QUESTION];
        let events = Self::subscribe(commands, |family| family.hosts, read_event)?;
        let socket = events.socket();
        rustix::net::sockopt::set_socket_recv_buffer_size_force(socket, RECEIVE_BUFFER)
            .or_else(|_| rustix::net::sockopt::set_socket_recv_buffer_size(socket, RECEIVE_BUFFER))
            .map_err(std::io::Error::from)
            // The module then counts the replies that find no room.
            .and_then(|()| socket.set_broadcast_error(true))
            .map_err(|source| NetlinkError::Socket {
                operation: "dns-reply",
                source,
            })?;
        Ok(events)
    }
}

impl AsFd for HostEvents {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket().as_fd()
    }
}

pub(crate) fn read_event(attributes: Attributes<'_>) -> Result<HostEvent, DecodeError> {
    let scid = required(attributes.u32(hosts::SCID)?, "scid")?;
    let address = required(attributes.array::<16>(hosts::ADDRESS)?, "address")?;
    let address = Ipv6Addr::from(address).to_canonical();
    if let Some(id) = attributes.u64(hosts::ID)? {
        return Ok(HostEvent::Question { id, scid, address });
    }
    let segment = match attributes.u64(hosts::STREAM)? {
        Some(stream) => Some(Segment {
            stream,
            sequence: required(attributes.u32(hosts::SEQUENCE)?, "sequence")?,
            opens: attributes.u8(hosts::OPENS)? == Some(1),
        }),
        None => None,
    };
    Ok(HostEvent::Reply(DnsReply {
        scid,
        sscid: required(attributes.u32(hosts::SSCID)?, "sscid")?,
        ssnid: required(attributes.u32(hosts::SSNID)?, "ssnid")?,
        address,
        contained: attributes.u8(hosts::CONTAINED)? != Some(0),
        segment,
        data: required(attributes.bytes(hosts::DATA), "data")?.to_vec(),
    }))
}

pub(crate) fn read_hosts(bytes: &[u8]) -> Result<Vec<(KnownHost, SystemTime)>, String> {
    let mut all = Vec::new();
    each(bytes, |kind, words| {
        if kind == kind::HOST {
            let (entry, rest) = words.split_first_chunk()?;
            let used = dsi_time::from_seconds(rest.first()?.cast_signed());
            all.push((KnownHost::decode(*entry), used));
        }
        Some(())
    })?;
    Ok(all)
}

impl Netlink {
    /// Adds, replaces or removes addresses of host names, in this order.
    ///
    /// # Errors
    /// `ENOSPC` if the table is full. Earlier entries may have been applied.
    pub fn hosts_set(&mut self, entries: &[KnownHost]) -> Result<(), NetlinkError> {
        entries.chunks(ENTRIES).try_for_each(|entries| {
            let words = entries.iter().flat_map(KnownHost::encode);
            let bytes = Vec::from_iter(words.flat_map(u64::to_ne_bytes));
            self.order(Payload::new(operation::HOSTS_SET).bytes(hosts::ENTRIES, &bytes))
        })
    }

    /// The addresses of host names that the module has, each with the time at which it was added or last used.
    ///
    /// # Errors
    /// See [`NetlinkError`].
    pub fn host_uses(&mut self) -> Result<Vec<(KnownHost, SystemTime)>, NetlinkError> {
        self.words(operation::HOSTS_GET, read_hosts)
    }

    /// Aborts the connections to name servers that have these values of [`Segment::stream`].
    ///
    /// # Errors
    /// See [`NetlinkError`].
    pub fn reset_lookups(&mut self, streams: &[u64]) -> Result<(), NetlinkError> {
        streams.chunks(ENTRIES).try_for_each(|streams| {
            let bytes = Vec::from_iter(streams.iter().flat_map(|it| it.to_ne_bytes()));
            self.order(Payload::new(operation::DNS_RESET).bytes(hosts::ENTRIES, &bytes))
        })
    }

    /// Lets the process of a [`HostEvent::Question`] continue.
    ///
    /// # Errors
    /// See [`NetlinkError`]. It is no error if the process no longer waits.
    pub fn answer_host(&mut self, id: u64) -> Result<(), NetlinkError> {
        self.order(Payload::new(operation::HOST_ANSWER).bytes(hosts::ID, &id.to_ne_bytes()))
    }
}
