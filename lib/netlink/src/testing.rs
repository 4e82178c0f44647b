//! Test support: the entry point of the fuzz target in `proto/fuzz`.

use netlink_packet_core::{NLM_F_CAPPED, NetlinkPayload};

use crate::{
    audit,
    capture::read_packet,
    channel,
    hosts::{read_event, read_hosts},
    message::Payload,
    records::{read_records, read_sockets},
    reply::{read_node, read_status, read_task},
    spec::records,
};

/// Parses bytes as a kernel datagram with every decoder: each kind of reply, notices, and error texts. Returns the
/// number of messages and of notices. The fuzz target and the replay of its corpus call this.
#[doc(hidden)]
pub fn read_any(datagram: &[u8]) -> (usize, usize) {
    let mut messages = 0;
    for message in channel::messages::<Payload>(datagram) {
        messages += 1;
        let Ok(message) = message else { break };
        match message.payload {
            NetlinkPayload::InnerMessage(inner) => {
                let attributes = inner.payload.attributes();
                let _ = read_status(attributes);
                let _ = read_node(attributes);
                let _ = read_task(attributes);
                let _ = read_packet(attributes);
                let _ = read_event(attributes);
                let words = attributes.bytes(records::DATA).unwrap_or_default();
                let _ = (read_records(words), read_sockets(words), read_hosts(words));
            }
            NetlinkPayload::Error(error) => {
                channel::extack(&error.header, message.header.flags & NLM_F_CAPPED != 0);
            }
            NetlinkPayload::Done(done) => {
                channel::extack_text(&done.extended_ack);
            }
            _ => {}
        }
    }
    let notices = crate::events::decode(datagram, "audit", audit::notice);
    (messages, notices.map_or(0, |all| all.len()))
}
