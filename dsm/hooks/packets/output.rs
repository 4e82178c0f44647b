// SPDX-License-Identifier: GPL-2.0

//! A packet in LOCAL_OUT: finds who answers for it, lets [`departure`] choose its label, and writes that. Any context; RCU is
//! held.

use super::departure::{self, Departure, Leaving};
use super::{protocols, raw};
use crate::counters::{self, Event};
use crate::engine::packet::{Unreadable, ICMP, TCP, UDP};
use crate::engine::ScId;
use crate::sys::net::SockRef;
use crate::sys::output::{Outgoing, Sender};
use crate::sys::packet::{label_option, Packet};
use crate::sys::skb::{Skb, Verdict};
use crate::sys::sync::ptrmap::Held;

/// Who answers for a packet.
enum Origin<'a> {
    /// Nobody: it is not labelled.
    Nobody,
    /// The kernel, as for a reset or an acknowledgement in TIME_WAIT.
    Kernel,
    /// A process' raw IPv4 or ICMP socket.
    Raw(SockRef<'a>),
    /// A socket of another protocol, or a raw IPv6 socket. It has no label, but a rule may name its protocol.
    Other(SockRef<'a>),
    /// A TCP or UDP socket.
    Socket(SockRef<'a>),
}

/// See above.
#[inline(always)]
pub(crate) fn label_outgoing<'a>(
    out: &Outgoing<'a>,
    skb: &mut Skb<'a>,
    held: &Held<'_>,
) -> Verdict {
    let ipv4 = skb.is_ipv4();
    let packet = match skb.packet() {
        Ok(packet) => packet,
        // Only a raw IPv6 socket sends invalid extension headers.
        Err(Unreadable::Malformed) if !ipv4 => {
            let sock = out.sock().filter(|_| out.sender() == Sender::Other);
            return Verdict::of(sock.is_none_or(|sock| protocols::may_send_anything(sock, held)));
        }
        Err(_) => return Verdict::Drop,
    };
    let reserved = packet.has_label_first(label_option());
    let leaving = Leaving {
        packet: &packet,
        out,
        reserved,
    };
    let departure = match find_origin(&leaving) {
        Origin::Nobody => return Verdict::Accept,
        Origin::Raw(sock) => protocols::check_outgoing(sock, &packet, held)
            .unwrap_or_else(|| raw::check_outgoing(sock, &packet, held)),
        Origin::Other(sock) => match protocols::check_outgoing(sock, &packet, held) {
            Some(Departure::Refuse) => Departure::Refuse,
            _ => return Verdict::Accept,
        },
        Origin::Kernel if leaving.has_forbidden_headers() => Departure::Drop,
        Origin::Kernel => departure::label_stateless(&packet, (ScId::KERNEL, 0), held),
        Origin::Socket(sock) => departure::check_outgoing(sock, &leaving, held),
    };
    let (ip_len, protocol) = (packet.ip_len(), packet.protocol());
    match departure {
        Departure::Label(label) => {
            if reserved {
                if !out.fill(skb, ip_len, label) {
                    return Verdict::Drop;
                }
            } else if out.insert(skb, (ip_len, protocol), label) {
                counters::add(Event::OutInserted);
            } else {
                // A process may fill the header by IP_RETOPTS. It must not lose its label that way.
                counters::add(Event::OutNoRoom);
                return Verdict::Drop;
            }
            counters::add(Event::OutLabelled);
            Verdict::Accept
        }
        Departure::Bare => Verdict::of(!reserved || skb.remove_label()),
        Departure::Drop => Verdict::Drop,
        Departure::Refuse => Verdict::refusal(protocol),
    }
}

#[inline(always)]
fn find_origin<'a>(
    Leaving {
        packet,
        out,
        reserved,
    }: &Leaving<'_, 'a>,
) -> Origin<'a> {
    let (ipv4, protocol) = (packet.is_ipv4(), packet.protocol());
    let or_kernel = |sock: Option<SockRef<'a>>| sock.map_or(Origin::Kernel, Origin::Socket);
    match out.sender() {
        Sender::Raw if ipv4 => out.sock().map_or(Origin::Nobody, Origin::Raw),
        Sender::Other => out.sock().map_or(Origin::Nobody, Origin::Other),
        _ if !is_labelled(packet) => Origin::Nobody,
        // The kernel answers a stray segment in the name of the socket that it came to (orig_sk of ip_send_unicast_reply).
        // That answer belongs to no connection, so the zone's label would cover no initial sequence numbers, and an attacker
        // who provokes it could reuse the label on another connection. IPv6 sends these from a control socket.
        Sender::Listener | Sender::Connecting if ipv4 && protocol == TCP && !packet.is_syn() => {
            Origin::Kernel
        }
        Sender::Listener | Sender::Connecting | Sender::Connected | Sender::Request => {
            or_kernel(out.sock())
        }
        // A tunnel makes datagrams of anything, but only a TCP socket can be asked about a segment: tc can rewrite a header.
        Sender::Udp | Sender::Mptcp if protocol != TCP => or_kernel(out.sock()),
        Sender::TimeWait => Origin::Kernel,
        Sender::Control if protocol != UDP => Origin::Kernel,
        // Without a socket, only a packet from another namespace has a label already.
        Sender::None if protocol != TCP || *reserved => Origin::Nobody,
        Sender::None if !ipv4 && packet.is_syn() => Origin::Nobody,
        // Under a SYN flood, a SYN-ACK has no socket.
        Sender::None if packet.is_syn_ack() => or_kernel(out.find_listener(packet.tuple())),
        Sender::None => Origin::Kernel,
        Sender::Raw | Sender::Udp | Sender::Mptcp | Sender::Control => Origin::Nobody,
    }
}

/// Whether packets of its kind have labels, unless a raw socket sends them.
#[inline(always)]
fn is_labelled(packet: &Packet<'_>) -> bool {
    let protocol = packet.protocol();
    (matches!(protocol, TCP | UDP) || protocol == ICMP && packet.is_ipv4())
        && packet.has_transport()
        && !packet.is_fragment()
}
