//! A subscription to events that the module repeats until they are handled, so that a lost one is harmless.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use netlink_packet_core::{DecodeError, NetlinkPayload};
use netlink_sys::Socket;
use rustix::io::Errno;

use crate::{
    channel::{self, Channel, Group},
    error::NetlinkError,
    message::{Attributes, Payload},
    spec::operation_name,
};

/// Reads the attributes of one event.
type Reader<T> = fn(Attributes<'_>) -> Result<T, DecodeError>;

/// A subscription to the module's events of some netlink commands, on a socket of its own.
pub struct Repeated<T> {
    channel: Channel,
    commands: &'static [u8],
    read: Reader<T>,
    waiting: VecDeque<T>,
}

impl<T> Repeated<T> {
    pub(crate) fn subscribe(
        commands: &'static [u8],
        group: Group,
        read: Reader<T>,
    ) -> Result<Self, NetlinkError> {
        let mut channel = Channel::open()?;
        channel.subscribe(operation_name(commands[0]), group)?;
        Ok(Self {
            channel,
            commands,
            read,
            waiting: VecDeque::new(),
        })
    }

    pub(crate) fn socket(&self) -> &Socket {
        self.channel.socket()
    }

    /// The next event; `None` if there was none within `timeout`.
    ///
    /// # Errors
    /// The socket failed, or a message is malformed. The subscription stays usable.
    pub fn next(&mut self, timeout: Duration) -> Result<Option<T>, NetlinkError> {
        let deadline = Instant::now() + timeout;
        let operation = operation_name(self.commands[0]);
        let fail = |source| NetlinkError::Socket { operation, source };
        let socket = self.channel.socket();
        while self.waiting.is_empty() && channel::readable(socket, Some(deadline)).map_err(fail)? {
            match self.channel.notification() {
                Ok(datagram) => {
                    let events = decode(&datagram, operation, |payload| {
                        let is_wanted = self.commands.contains(&payload.command);
                        is_wanted
                            .then(|| (self.read)(payload.attributes()))
                            .transpose()
                    })?;
                    self.waiting.extend(events);
                }
                Err(error) if error.raw_os_error() == Some(Errno::NOBUFS.raw_os_error()) => {}
                Err(error) => return Err(fail(error)),
            }
        }
        Ok(self.waiting.pop_front())
    }
}

/// Decodes the events in a datagram. `read` returns `None` for a message that it skips.
pub(crate) fn decode<T>(
    datagram: &[u8],
    operation: &'static str,
    read: impl Fn(&Payload) -> Result<Option<T>, DecodeError>,
) -> Result<Vec<T>, NetlinkError> {
    let protocol = |detail| NetlinkError::Protocol { operation, detail };
    let mut events = Vec::new();
    for message in channel::messages::<Payload>(datagram) {
        if let NetlinkPayload::InnerMessage(inner) = message.map_err(protocol)?.payload {
            events.extend(read(&inner.payload).map_err(|error| protocol(error.to_string()))?);
        }
    }
    Ok(events)
}
