// SPDX-License-Identifier: GPL-2.0

//! Replies that take several messages. The kernel asks for them a buffer at a time, as the client reads.

use super::{records, tasks};
use crate::engine::netlink::numbers::{self, node, operation};
use crate::state::{hosts, nodes};
use crate::sys::errors;
use crate::sys::genl::message::Writer;
use crate::sys::records::as_bytes;
use kernel::alloc::{KBox, KVVec};
use kernel::prelude::*;

/// Bytes of records in one message. It fits into the smallest buffer of a dump.
const PIECE: usize = 2048;

/// A dump in progress.
pub(crate) struct Dump {
    source: Source,
    /// How far it has been written. The unit depends on the source.
    position: usize,
}

enum Source {
    /// The node map as it is at each message. The position is the last SnID.
    Nodes,
    /// A snapshot of the tasks. The position is an index.
    Tasks(KVVec<tasks::Entry>),
    /// A snapshot of records. The position counts bytes.
    Records(KVVec<u64>),
}

impl Dump {
    /// Starts the dump of an operation, and takes its snapshot.
    pub(super) fn start(operation: u8) -> Result<KBox<Self>> {
        // Allocated first, because the records that `records-take` removes would be lost by a later failure.
        let mut dump = KBox::new(
            Self {
                source: Source::Nodes,
                position: 0,
            },
            GFP_KERNEL,
        )?;
        dump.source = match operation {
            operation::NODE_GET => Source::Nodes,
            operation::TASK_GET => Source::Tasks(tasks::list()?),
            operation::RECORDS_TAKE => Source::Records(records::take()),
            operation::SOCKET_GET => Source::Records(records::sockets()?),
            operation::HOSTS_GET => Source::Records(hosts::list()?),
            _ => return Err(errors::not_supported()),
        };
        Ok(dump)
    }

    /// Writes the attributes of the next message. Returns false at the end, or if they do not fit. The next call then
    /// writes them again.
    pub(crate) fn write_next(&mut self, message: &mut Writer<'_>) -> bool {
        match self.source.write(self.position, message) {
            Some(next) if message.status().is_ok() => {
                self.position = next;
                true
            }
            _ => false,
        }
    }
}

impl Source {
    /// Writes the message at a position, and returns the next position. `None` at the end.
    fn write(&self, position: usize, message: &mut Writer<'_>) -> Option<usize> {
        match self {
            Self::Nodes => {
                let mut map = nodes::MAP.lock();
                let (snid, addresses, key_epoch) = map.as_mut()?.next(position as u32)?;
                message.u32(node::SNID, snid.get());
                for address in addresses {
                    message.address(node::ADDRESS, *address);
                }
                if let Some(epoch) = key_epoch {
                    message.u32(node::KEY_EPOCH, epoch);
                }
                Some(snid.get() as usize)
            }
            Self::Tasks(entries) => {
                entries.get(position)?.write(message);
                Some(position + 1)
            }
            Self::Records(words) => {
                let piece = as_bytes(words).get(position..)?.chunks(PIECE).next()?;
                message.bytes(numbers::records::DATA, piece);
                Some(position + piece.len())
            }
        }
    }
}
