// SPDX-License-Identifier: GPL-2.0

//! Composes the events that the shim asks for. Denials and changes of the policy are in `audit/event.rs`.

use crate::engine::netlink::numbers::{capture, container, hosts, operation, transport};
use crate::sys::audit;
use crate::sys::genl::message::{Excerpt, Group, Message, SMALL};
use crate::sys::hosts::Reply;
use crate::sys::sync::ptrmap::{self, Held};
use kernel::prelude::*;

/// Asks the manager for the keys of nodes. `snids` has 16 bits for each. Sleeps.
pub(crate) fn keys_wanted(snids: &[u8]) -> Result {
    let mut event = Message::event(operation::KEYS_WANTED, SMALL + snids.len())?;
    event.bytes(transport::WANTED, snids);
    event.multicast(Group::Keys)
}

/// Asks the manager for the zone of a process in a container. Sleeps.
pub(crate) fn container_question(id: u64, pid: u32, cgroup: &[u8]) -> Result {
    let mut event = Message::event(operation::CONTAINER_QUESTION, SMALL + cgroup.len())?;
    event
        .u64(container::ID, id)
        .u32(container::PID, pid)
        .bytes(container::CGROUP, cgroup);
    event.multicast(Group::Containers)
}

/// Asks the manager to load what it knows about an address that a zone wants to reach. Does not sleep.
pub(crate) fn host_question(id: u64, scid: u32, address: &[u8; 16]) -> Result {
    if !Group::Hosts.has_listeners() {
        return Err(ESRCH);
    }
    ptrmap::read(|held| {
        let mut event = Message::atomic_event(operation::HOST_QUESTION, SMALL, held)?;
        event
            .u64(hosts::ID, id)
            .u32(hosts::SCID, scid)
            .bytes(hosts::ADDRESS, address);
        event.multicast(Group::Hosts)
    })
}

/// Copies a piece of a DNS reply to the manager. For TCP, `segment` has the piece's sequence number, and whether it is the
/// start of the stream. Softirq or process context.
pub(crate) fn dns_reply(
    Reply(ends): &Reply,
    is_contained: bool,
    segment: Option<(u32, bool)>,
    data: &Excerpt<'_>,
    held: &Held<'_>,
) -> Result {
    let mut event = Message::atomic_event(operation::DNS_REPLY, SMALL + data.size(), held)?;
    event
        .u32(hosts::SCID, ends.scid)
        .u32(hosts::SSCID, ends.sscid)
        .u32(hosts::SSNID, ends.ssnid)
        .bytes(hosts::ADDRESS, &ends.address)
        .u8(hosts::CONTAINED, is_contained.into());
    if let Some((sequence, opens)) = segment {
        event
            .u64(hosts::STREAM, ends.stream)
            .u32(hosts::SEQUENCE, sequence)
            .u8(hosts::OPENS, opens.into());
    }
    event.packet(hosts::DATA, data);
    event.multicast(Group::Hosts)
}

/// The event for a captured packet, of which `data` is the start. Softirq or process context.
pub(crate) fn packet<'a>(
    data: &Excerpt<'_>,
    whole_len: u32,
    is_outgoing: bool,
    held: &'a Held<'_>,
) -> Result<Message<'a>> {
    let mut event = Message::atomic_event(operation::PACKET, SMALL + data.size(), held)?;
    event
        .u64(capture::TIME_NS, audit::now())
        .u8(capture::OUTGOING, is_outgoing.into())
        .u32(capture::LENGTH, whole_len)
        .packet(capture::DATA, data);
    Ok(event)
}
