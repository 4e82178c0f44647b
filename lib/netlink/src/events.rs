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
pub(crate) struct Repeated<T> {
    channel: Channel,
    commands: &'static [u8],
    read: Reader<T>,
    waiting: VecDeque<T>,
}

impl<T> Repeated<T> {
    pub(crate) fn open(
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
    pub(crate) fn next(&mut self, timeout: Duration) -> Result<Option<T>, NetlinkError> {
        let deadline = Instant::now() + timeout;
        let operation = operation_name(self.commands[0]);
        let fail = |source| NetlinkError::Socket { operation, source };
        let socket = self.channel.socket();
        while self.waiting.is_empty() && channel::readable(socket, Some(deadline)).map_err(fail)? {
            match self.channel.notification() {
                Ok(datagram) => {
                    let events = decode(&datagram, self.commands, self.read)?;
                    self.waiting.extend(events);
                }
                Err(error) if error.raw_os_error() == Some(Errno::NOBUFS.raw_os_error()) => {}
                Err(error) => return Err(fail(error)),
            }
        }
        Ok(self.waiting.pop_front())
    }
}

fn decode<T>(datagram: &[u8], commands: &[u8], read: Reader<T>) -> Result<Vec<T>, NetlinkError> {
    let protocol = |detail| NetlinkError::Protocol {
        operation: operation_name(commands[0]),
        detail,
    };
    let mut events = Vec::new();
    for message in channel::messages::<Payload>(datagram) {
        if let NetlinkPayload::InnerMessage(inner) = message.map_err(protocol)?.payload
            && commands.contains(&inner.payload.command)
        {
            let event = read(inner.payload.attributes());
            events.push(event.map_err(|error| protocol(error.to_string()))?);
        }
    }
    Ok(events)
}
