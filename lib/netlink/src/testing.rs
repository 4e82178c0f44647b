//! Test support: the entry point of the fuzz target in `proto/fuzz`.

use netlink_packet_core::{NLM_F_CAPPED, NetlinkPayload};

use crate::{
    audit, channel,
    message::Payload,
    reply::{read_node, read_status, read_task},
};

/// Reads bytes as a datagram of the kernel's, whatever it was asked: each kind of answer, a notice, the text of a
/// refusal. Says how many messages and how many notices were in it. The fuzz target's, and its corpus' replay.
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
    (messages, audit::decode(datagram).map_or(0, |all| all.len()))
}
