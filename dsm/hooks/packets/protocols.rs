// SPDX-License-Identifier: GPL-2.0

//! Enforces the rules for IP protocols such as VRRP on raw sockets, which a policy allows with the
//! `protocols` attribute. These packets have no labels, so the remote end is known only by its
//! address. A zone with the `create_unmediated` permission may use all protocols without a rule.
//!
//! The functions may run in any context, and cache no verdicts.

use super::departure::{has_forbidden_headers, Departure};
use super::flows::{self, Packets};
use crate::counters::{self, Event};
use crate::engine::outside::Address;
use crate::engine::protocols::{is_nameable, Far, Opener, SCTP, VRRP};
use crate::engine::{
    Class, Decision, Interface, Peer, Policy, Reason, ScId, SocketPermission, SystemPermission,
};
use crate::hooks::{allows_all, decide, enforce, refuse, AuditContext, Object, Verdict};
use crate::state::{self, nodes, policy, sockets};
use crate::sys::net::SockRef;
use crate::sys::packet::Packet;
use crate::sys::sync::ptrmap::Held;

/// A socket or device that a zone may use only with `create_unmediated`, or by a rule for its kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A raw IP socket for a protocol such as VRRP that a rule can allow with its `protocols`
    /// attribute. The value is the IP protocol number.
    Protocol(u8),
    /// An SCTP socket, which a rule with `sctp` can allow too. Its packets do get labels.
    Sctp,
    /// A send-only packet socket for ARP or IPv6, with which a VRRP router announces that it has
    /// taken over an address.
    Announcer,
    /// A tun or tap device that a user creates in their own network namespace, as for a rootless
    /// container. Its packets reach only the process that holds it, whose sockets are checked.
    UsersTun,
    /// A socket of a family without labels, which a rule can allow by name.
    Family(Interface),
    /// A socket or device that fits none of the other kinds. No rule for an IP protocol can allow
    /// it.
    Other,
}

impl Kind {
    /// Classifies a socket by the arguments of `socket()`.
    pub(crate) fn of(family: i32, kind: i32, protocol: i32) -> Self {
        const AF_INET: i32 = 2;
        const AF_INET6: i32 = 10;
        const AF_PACKET: i32 = 17;
        const SOCK_STREAM: i32 = 1;
        const SOCK_RAW: i32 = 3;
        const SOCK_SEQPACKET: i32 = 5;
        const ARP: i32 = 0x0806_u16.to_be() as i32;
        const IPV6: i32 = 0x86DD_u16.to_be() as i32;
        match (family, kind, u8::try_from(protocol)) {
            (AF_INET | AF_INET6, SOCK_RAW, Ok(number)) if is_nameable(number) => {
                Self::Protocol(number)
            }
            (AF_INET | AF_INET6, SOCK_STREAM | SOCK_SEQPACKET, Ok(SCTP))
            | (AF_INET | AF_INET6, SOCK_SEQPACKET, Ok(0)) => Self::Sctp,
            (AF_PACKET, ..) if matches!(protocol, ARP | IPV6) => Self::Announcer,
            _ => Interface::of_socket(family, kind, protocol)
                .filter(|it| it.is_unlabelled())
                .map_or(Self::Other, Self::Family),
        }
    }

    /// Determines the [`Kind`] of an existing socket from its family, type and protocol.
    pub(crate) fn of_socket(sock: SockRef<'_>) -> Self {
        let [family, kind, protocol] = sock.arguments();
        Self::of(family, kind, protocol)
    }

    /// Returns the IP protocol number to report when this kind of socket is denied, such as 132 for
    /// SCTP. Returns 0 if the kind has none.
    pub(in crate::hooks) fn protocol(self) -> u8 {
        match self {
            Self::Protocol(number) => number,
            Self::Sctp => SCTP,
            Self::Announcer | Self::UsersTun | Self::Family(_) | Self::Other => 0,
        }
    }
}

/// Whether the rules let a zone use a socket or device whose traffic cannot be labelled. For
/// example, a rule with `protocols="sctp"` allows SCTP sockets.
///
/// A packet socket for VRRP announcements can forge frames, so besides a VRRP rule it needs the
/// `net_admin` permission, with which a zone can forge them anyway.
pub(in crate::hooks) fn rules_allow_socket(
    policy: Option<&Policy<'_>>,
    zone: ScId,
    kind: Kind,
) -> bool {
    let own = nodes::own();
    policy.is_some_and(|policy| {
        let has = |protocol| is_by_rule(policy.protocol_socket(zone, own, protocol));
        match kind {
            Kind::Protocol(number) => has(number),
            Kind::Sctp => policy.has_sctp_grant(zone) || has(SCTP),
            Kind::Announcer => {
                has(VRRP) && policy.system(zone, own, SystemPermission::NetAdmin).permit
                    || policy.grants_interface(zone, own, Interface::Packet)
            }
            // A permissive policy has logged a closed family, and the rule for that is enough.
            Kind::Family(family) => {
                policy.grants_interface(zone, own, family)
                    || !policy.meta().enforcing()
                        && policy.interface(zone, own, family).is_refusal()
            }
            Kind::UsersTun => policy.is_short_form_zone(zone, own),
            Kind::Other => false,
        }
    })
}

/// Whether `decision` allows the operation because of an explicit rule, rather than because of the
/// policy's `default="allow"`. IP protocols such as SCTP need an explicit rule.
fn is_by_rule(decision: Decision) -> bool {
    !decision.is_refusal() && decision.rule != 0
}

/// A zone's socket for an IP protocol, such as VRRP or SCTP, that a rule can allow with its
/// `protocols` attribute.
struct Endpoint<'a> {
    policy: Option<Policy<'a>>,
    zone: ScId,
    protocol: u8,
}

/// The decision on a packet of an IP protocol such as VRRP or SCTP, with the details for its audit
/// event.
struct Evaluation {
    decision: Decision,
    ends: [Peer; 2],
    permission: &'static str,
}

impl<'a> Endpoint<'a> {
    fn of(sock: SockRef<'_>, held: &'a Held<'_>) -> Option<Self> {
        let protocol = Some(Kind::of_socket(sock).protocol()).filter(|it| *it != 0)?;
        // If the module ran out of memory and could not record the socket's zone, use `OUTSIDE` as
        // a marker, for which `fault` denies every packet.
        let zone = sockets::owner(sock, held).unwrap_or(ScId::OUTSIDE);
        (zone.0 > ScId::DEFAULT.0 && !allows_all(state::generation())).then(|| Self {
            policy: policy::get(held),
            zone,
            protocol,
        })
    }

    /// Whether the socket's zone may use only the IP protocols that a rule allows for it. This is
    /// true unless the zone has the `create_unmediated` permission, which allows all protocols.
    fn is_restricted(&self) -> bool {
        let (zone, any) = (self.zone, SocketPermission::CreateUnmediated);
        self.zone == ScId::OUTSIDE
            || self
                .policy
                .is_none_or(|policy| policy.socket(zone, nodes::own(), zone, any).is_refusal())
    }

    /// Evaluates a packet against the rules for its socket's IP protocol, such as SCTP. Returns
    /// `None` if no rule allows the packet, but the socket's zone may use any protocol without a
    /// rule (the `create_unmediated` permission).
    fn evaluate(&self, packet: &Packet<'_>, leaves: bool, held: &Held<'_>) -> Option<Evaluation> {
        let address = if leaves {
            packet.daddr()
        } else {
            packet.saddr()
        };
        // Detect multicast and broadcast by the destination in the IP header, not by the route. A
        // process that writes its own header can choose the two independently.
        let to_group = packet.has_group_address();
        let (far, other) = match nodes::get(address, held) {
            _ if leaves && to_group => (Far::Group, Peer::OUTSIDE),
            Some(node) => (
                Far::Node,
                Peer {
                    scid: ScId::DEFAULT,
                    snid: node.snid(),
                },
            ),
            None => (Far::Outside(Address::of(address)), Peer::OUTSIDE),
        };
        let opens = self.protocol == SCTP && packet.is_sctp_init();
        let opener = match (opens, leaves) {
            (false, _) => Opener::Unknown,
            (true, true) => Opener::Zone,
            (true, false) => Opener::Far,
        };
        let policy = self.policy.as_ref();
        // Without a label, the packet would bypass the denies between zones.
        let needs_label = leaves
            && self.protocol == SCTP
            && far == Far::Node
            && policy.is_some_and(|policy| policy.meta().has_sctp_zone_denies());
        // Only a raw IPv4 socket of a zone with `create_unmediated` gets a label elsewhere.
        let stays_bare = needs_label && !(packet.is_ipv4() && packet.protocol() == SCTP);
        let fault = self.fault(packet, leaves);
        let decision = match fault.or(needs_label.then_some(Reason::NoLabel)) {
            Some(reason) => refuse(policy, reason),
            None => decide(policy, self.zone, |policy| {
                policy.protocol_packet(self.zone, nodes::own(), self.protocol, far, opener)
            }),
        };
        (is_by_rule(decision) || stays_bare || self.is_restricted()).then(|| Evaluation {
            decision,
            ends: if leaves {
                [nodes::local(self.zone), other]
            } else {
                [other, nodes::local(self.zone)]
            },
            permission: match (opens, to_group) {
                (true, _) => "connect",
                (_, true) => "multicast",
                _ => "send",
            },
        })
    }

    /// Returns a reason to deny the packet whatever the rules say, or `None`. For example, a
    /// process that writes its own IP header may not name a protocol other than its socket's.
    fn fault(&self, packet: &Packet<'_>, leaves: bool) -> Option<Reason> {
        let has_extensions = !packet.is_ipv4() && !packet.options().is_empty();
        match packet {
            _ if self.zone == ScId::OUTSIDE => Some(Reason::NoMemory),
            _ if !leaves => None,
            _ if packet.protocol() != self.protocol || packet.is_fragment() => {
                Some(Reason::NoLabel)
            }
            _ if packet.is_source_routed() || has_extensions && has_forbidden_headers(packet) => {
                Some(Reason::SourceRoute)
            }
            _ => None,
        }
    }
}

impl Evaluation {
    fn enforce(&self, packet: &Packet<'_>, hook: &'static str, held: &Held<'_>) -> Verdict {
        let ([source, target], flow) = (self.ends, packet.flow());
        flows::record_attempt(
            &Packets::in_transit(
                self.ends,
                self.decision,
                &flow,
                self.permission == "multicast",
            ),
            self.decision,
            held,
        );
        let context = AuditContext {
            class: Class::Network,
            permission: self.permission,
            hook,
            source,
            target,
            object: Object::Flow(&flow),
        };
        enforce(self.decision, &context)
    }
}

/// Decides whether a socket may send a packet of an IP protocol such as VRRP or SCTP. Returns
/// `None` if the policy's rules for IP protocols do not apply to the packet.
#[inline(never)]
pub(super) fn check_outgoing(
    sock: SockRef<'_>,
    packet: &Packet<'_>,
    held: &Held<'_>,
) -> Option<Departure> {
    let verdict = Endpoint::of(sock, held)?
        .evaluate(packet, true, held)?
        .enforce(packet, "local_out", held);
    if verdict.is_err() {
        counters::add(Event::OutRefused);
    }
    Some(verdict.map_or(Departure::Refuse, |()| Departure::Bare))
}

/// Whether a socket may send a packet whose protocol is unknown because its headers cannot be
/// parsed. Returns false if the socket's zone may use only certain IP protocols.
#[cold]
pub(super) fn may_send_anything(sock: SockRef<'_>, held: &Held<'_>) -> bool {
    Endpoint::of(sock, held).is_none_or(|endpoint| !endpoint.is_restricted())
}

/// Decides whether a socket may receive a packet of an IP protocol such as VRRP or SCTP. Returns
/// `None` if the policy's rules for IP protocols do not apply to the packet.
#[inline(never)]
pub(crate) fn check_incoming(
    sock: SockRef<'_>,
    packet: &Packet<'_>,
    held: &Held<'_>,
) -> Option<Verdict> {
    Some(
        Endpoint::of(sock, held)?
            .evaluate(packet, false, held)?
            .enforce(packet, "socket_sock_rcv_skb", held),
    )
}

/// Whether the current policy still lets a socket read a queued packet of an IP protocol such as
/// VRRP or SCTP. Returns `None` if the rules for IP protocols do not apply to the packet. Logs
/// nothing.
pub(super) fn may_read_queued(
    sock: SockRef<'_>,
    packet: &Packet<'_>,
    held: &Held<'_>,
) -> Option<bool> {
    Some(
        Endpoint::of(sock, held)?
            .evaluate(packet, false, held)?
            .decision
            .permit,
    )
}
