// SPDX-License-Identifier: GPL-2.0

//! Evaluates the policy for a packet that reaches a socket. Caches each allowing verdict by sender,
//! receiving zone and server port, so that all connections to a service share it. Any context; RCU
//! is held.

use super::hosts::Host;
use super::sender::Sender;
use super::{plaintext, resolver};
use crate::engine::flow::tcp::Role;
use crate::engine::host::{HostId, DNS_PORT};
use crate::engine::packet::{Headers, TCP};
use crate::engine::{Decision, Peer, Policy, Reason, Remote, ScId};
use crate::hooks::{decide, refuse, unless_quarantined};
use crate::state::sockets::{self, Socket};
use crate::state::verdicts::{Kind, Permit, Service};
use crate::state::{nodes, policy};
use crate::sys::net::SockRef;
use crate::sys::packet::Packet;
use crate::sys::sync::ptrmap::Held;

/// Returns the key under which the verdict on a packet is cached. Packets from one zone and node
/// share a key if they have the same `kind`, receiving zone and server port. Returns `None` if the
/// verdict must not be cached, because it could differ between such packets. `port` is the sender's
/// port before NAT, or 0 if the header shows that port.
#[inline(always)]
pub(super) fn service_key(
    generation: u64,
    policy: Option<&Policy<'_>>,
    kind: Kind,
    (source, port): (Peer, u16),
    socket: &Socket,
    packet: &Headers<'_>,
) -> Option<Service> {
    let (owner, own_port) = (socket.owner(), socket.ruled_port(packet.dport()));
    let is_to_server = matches!(kind, Kind::ToListener | Kind::Request);
    // The key lacks a client's port, and so the zone of that port. A server's port may have an
    // account as its zone, which tells the sender from the others of its class.
    let labelling = policy.filter(|policy| !is_to_server || !policy.meta().accounts().is_empty());
    if resolver::is_involved(packet)
        || policy::socket_scid(labelling, owner, packet.protocol(), own_port) != owner
    {
        return None;
    }
    let port = match port {
        _ if is_to_server => own_port,
        0 => packet.source().1,
        _ => port,
    };
    Some(Service::of_packets(
        generation, policy, kind, source, owner, port,
    ))
}

/// Whether the socket that receives a packet is the client or the server in its exchange with the
/// packet's sender.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SocketRole {
    /// The socket is one end of a TCP connection, or a listener.
    Stream(Role),
    /// The UDP socket sent to this peer first, so the datagram is a reply.
    Client,
    /// The UDP socket has sent to a multicast or broadcast address, so the datagram may be a reply
    /// from one of the recipients.
    GroupsClient,
    /// The UDP socket did not send to this peer first, so the datagram is a request.
    Server,
}

/// A packet that has reached a TCP or UDP socket, with all that its check needs.
pub(super) struct Arrival<'a> {
    pub(super) sock: SockRef<'a>,
    pub(super) socket: Option<&'a Socket>,
    pub(super) socket_role: SocketRole,
    pub(super) packet: &'a Packet<'a>,
    pub(super) policy: Option<&'a Policy<'a>>,
    pub(super) generation: u64,
    pub(super) held: &'a Held<'a>,
}

/// The policy's decision on an incoming packet, with details of how it was reached.
#[derive(Clone, Copy)]
pub(super) struct Ruling {
    pub(super) decision: Decision,
    /// The receiving port that policy rules match. For a proxy's socket, this is the port of the
    /// proxied server.
    pub(super) own_port: u16,
    /// Whether the datagram was evaluated as a reply rather than as a request.
    pub(super) is_reply: bool,
    /// The packet's key in the verdict cache, or `None` if its verdict cannot be cached.
    pub(super) service: Option<Service>,
}

impl Arrival<'_> {
    /// Returns the two zones to which the rules must allow the packet: the one that the policy
    /// assigns to the socket's port, and the socket's owner. If the policy assigns none to the
    /// port, both are the owner.
    pub(super) fn targets(&self) -> [ScId; 2] {
        let owner = sockets::owner_of(self.socket);
        [
            policy::socket_scid(self.policy, owner, self.packet.protocol(), self.own_port()),
            owner,
        ]
    }

    fn own_port(&self) -> u16 {
        self.socket.map_or(self.packet.dport(), |socket| {
            socket.ruled_port(self.packet.dport())
        })
    }

    /// Whether the packet is a datagram that answers one which the receiving socket sent.
    pub(super) fn is_answer(&self) -> bool {
        matches!(
            self.socket_role,
            SocketRole::Client | SocketRole::GroupsClient
        ) && !self.packet.to_group()
    }

    /// Whether to evaluate this datagram as a reply. It must answer one that the socket sent, and
    /// some rule of the policy must treat replies differently from requests.
    pub(super) fn is_reply(&self) -> bool {
        self.is_answer()
            && self
                .policy
                .is_some_and(|policy| policy.meta().has_requests())
    }

    /// Evaluates the rules for an incoming packet.
    ///
    /// Docker's DNS resolver listens on a random port, to which NAT redirects port 53. Its traffic
    /// is checked as port 53 first, and with the real port if no rule matches.
    pub(super) fn evaluate(&self, sender: &Sender) -> Ruling {
        let (packet, own_port) = (self.packet, self.own_port());
        let ruling = |decision| Ruling {
            decision,
            own_port,
            is_reply: false,
            service: None,
        };
        if let Some(reason) = sender.fault {
            let owner = sockets::owner_of(self.socket);
            return ruling(
                refuse(self.policy, reason).and(|| unless_quarantined(self.policy, owner)),
            );
        }
        if sender.peer.scid == ScId::KERNEL && packet.is_kernel_reply() {
            return ruling(Decision::PERMIT);
        }
        let (address, shown_port) = packet.source();
        let remote = Remote {
            address,
            port: if sender.port == 0 {
                shown_port
            } else {
                sender.port
            },
            own_port,
        };
        let resolved = if resolver::is_query(self.sock, sockets::owner_of(self.socket), packet) {
            Some(Remote {
                own_port: DNS_PORT,
                ..remote
            })
        } else {
            (sender.port != 0 && resolver::is_answer(sender.peer.scid, packet)).then_some(Remote {
                port: shown_port,
                ..remote
            })
        };
        let Some(resolved) = resolved.map(|remote| self.query_policy(sender, &remote).0) else {
            let by_name = self
                .policy
                .filter(|policy| policy.meta().has_host_names() && sender.peer == Peer::OUTSIDE);
            return by_name
                .and_then(|policy| self.query_by_host_name(policy, sender, &remote))
                .unwrap_or_else(|| self.query_cached(sender, &remote));
        };
        match resolved.decision.reason {
            Reason::NoPermission => Ruling {
                own_port: resolved.own_port,
                ..self.query_policy(sender, &remote).0
            },
            _ => resolved,
        }
    }

    /// Evaluates the rules that name hosts for a packet from a server outside the cluster. Returns
    /// `None` if the socket is not the client, or if no host name that resolved to the server's
    /// address allows the packet.
    #[inline(never)]
    fn query_by_host_name(
        &self,
        policy: &Policy<'_>,
        sender: &Sender,
        remote: &Remote,
    ) -> Option<Ruling> {
        let remembered = match self.socket_role {
            SocketRole::Stream(Role::Passive) | SocketRole::Server => return None,
            _ if self.packet.protocol() == TCP => {
                sockets::tcp(self.sock, self.held).map(|tcp| tcp.connection.host())
            }
            _ => sockets::udp(self.sock, self.held)
                .map(|udp| udp.host((remote.address, remote.port))),
        };
        let host = Host {
            zone: sockets::owner_of(self.socket),
            address: remote.address,
            remembered: remembered.unwrap_or(HostId::NONE),
        };
        let ask = |policy: &Policy<'_>| {
            Some(
                Arrival {
                    policy: Some(policy),
                    ..*self
                }
                .query_policy(sender, remote)
                .0,
            )
            .filter(|it| !it.decision.is_refusal())
        };
        Some(host.find(policy, self.held, ask)?.0)
    }

    /// Returns the cached verdict for the packet's sender and service. On a cache miss, evaluates
    /// the policy, and caches the verdict if it allows the packet and does not depend on the
    /// client's port.
    fn query_cached(&self, sender: &Sender, remote: &Remote) -> Ruling {
        let kind = match self.socket_role {
            _ if sender.peer == Peer::OUTSIDE || self.packet.to_group() => None,
            SocketRole::Stream(Role::Passive) => Some(Kind::ToListener),
            SocketRole::Stream(Role::Active) => Some(Kind::ToConnector),
            SocketRole::Client => Some(Kind::Reply),
            SocketRole::Server => Some(Kind::Request),
            SocketRole::Stream(Role::Unknown) | SocketRole::GroupsClient => None,
        };
        let line = |(kind, socket)| {
            service_key(
                self.generation,
                self.policy,
                kind,
                (sender.peer, sender.port),
                socket,
                self.packet,
            )
        };
        let service = kind.zip(self.socket).and_then(line);
        if let Some(permit) = service.and_then(|service| service.permit()) {
            return Ruling {
                decision: permit.decision(),
                own_port: remote.own_port,
                is_reply: false,
                service,
            };
        }
        let (ruling, is_for_all) = self.query_policy(sender, remote);
        if let Some((service, policy)) = service
            .zip(self.policy)
            .filter(|_| is_for_all && ruling.decision.permit)
        {
            let needs_tunnel =
                plaintext::needs_tunnel(policy, sender.peer, sockets::owner_of(self.socket));
            service.set_permit(Permit::new(ruling.decision, needs_tunnel));
        }
        Ruling { service, ..ruling }
    }

    /// Evaluates the policy without the cache. Also returns whether the decision is the same for
    /// every client port.
    fn query_policy(&self, sender: &Sender, remote: &Remote) -> (Ruling, bool) {
        let (source, targets, packet) = (sender.peer, self.targets(), self.packet);
        let ruling = |decision, is_reply| Ruling {
            decision,
            own_port: remote.own_port,
            is_reply,
            service: None,
        };
        let alone = |source| {
            check_reach(self.policy, source, targets, |policy, target| {
                match self.socket_role {
                    SocketRole::Stream(role) => {
                        decide_connection(policy, role, source, target, remote)
                    }
                    _ => decide_datagram(policy, packet, source, target, remote),
                }
            })
        };
        let claimed = sender.unmapped.filter(|_| !self.is_reply()).map(alone);
        if let Some(decision) = claimed.filter(|decision| decision.reason == Reason::DeniedByRule) {
            return (ruling(decision, false), false);
        }
        let Some(meta) = self.policy.map(Policy::meta) else {
            return (ruling(alone(source), false), false);
        };
        if self.socket_role == SocketRole::Client && self.is_reply() && source != Peer::OUTSIDE {
            let decision = check_reach(self.policy, source, targets, |policy, client| {
                policy.network_replies(source, client, remote.port)
            });
            if decision.is_by_right() {
                return (ruling(decision, true), true);
            }
        }
        let mut decision = alone(source);
        let is_reply = !decision.is_by_right() && self.is_reply();
        if is_reply {
            decision = check_reach(self.policy, source, targets, |policy, target| {
                policy.network_reply(source, target, remote)
            });
        }
        // In permissive mode, do not log the server's segments of a forbidden connection on the
        // client's node. The server's node already logs the connection, and a second event with the
        // ends swapped would make `dsictl` learn a wrong rule.
        let is_servers = self.socket_role == SocketRole::Stream(Role::Active)
            && source != Peer::OUTSIDE
            && meta.has_requests();
        decision.audit &=
            !(is_servers && decision.permit && decision.reason == Reason::NoPermission);
        let is_for_all = match self.socket_role {
            // The verdict on a UDP reply can be cached for all client ports if no rule names a
            // port. A reply that permissive mode accepts without logging can be cached too, unless
            // a rule names a client port.
            SocketRole::Client => {
                !meta.has_port_rules()
                    || !meta.names_client_ports() && decision.is_refusal() && !decision.audit
            }
            SocketRole::Server => !meta.names_client_ports(),
            _ => true,
        };
        (ruling(decision, is_reply), is_for_all)
    }
}

/// Decides whether `source` may reach a socket. The policy must allow the sender's zone to run on
/// the sender's node. The callback `ask` must also allow the traffic to two zones: `scid`, which
/// the policy can assign to the socket's port, and `owner`, which owns the socket.
pub(in crate::hooks) fn check_reach(
    policy: Option<&Policy<'_>>,
    source: Peer,
    [scid, owner]: [ScId; 2],
    ask: impl Fn(&Policy<'_>, Peer) -> Decision,
) -> Decision {
    // Check that the policy allows the sender's zone to run on the sender's node. A valid label
    // proves only which node sent the packet.
    let hosting = policy
        .filter(|_| source != Peer::OUTSIDE)
        .map(|policy| policy.hosting(source.snid, source.scid));
    if let Some(refusal) = hosting.filter(Decision::is_refusal) {
        return refusal.and(|| unless_quarantined(policy, owner));
    }
    let one = |scid| match decide(policy, scid, |policy| ask(policy, nodes::local(scid))) {
        decision if decision.reason == Reason::NoPermission && source == Peer::OUTSIDE => {
            Decision {
                reason: Reason::NoLabel,
                ..decision
            }
        }
        decision => decision,
    };
    match owner == scid {
        true => one(scid),
        false => one(scid).and(|| one(owner)),
    }
}

/// Evaluates the policy for a datagram, or for a packet to a raw socket.
pub(super) fn decide_datagram(
    policy: &Policy<'_>,
    packet: &Packet<'_>,
    source: Peer,
    target: Peer,
    remote: &Remote,
) -> Decision {
    if packet.to_group() && source == Peer::OUTSIDE {
        policy.network_multicast(source, target, remote)
    } else if packet.is_raw() && packet.is_icmp_reply() {
        // Assume that an ICMP reply answers a request from this socket, because the module does not
        // track ICMP requests. For a ping socket, the kernel ensures this by matching the
        // identifier in the reply.
        policy.network_reply(source, target, remote)
    } else {
        policy.network_datagram(source, target, remote)
    }
}

/// Decides whether the policy allows the TCP connection on which a segment from `source` to
/// `target` arrives, that is, whether the client's zone may connect to the server's. `role` says
/// which of the two `target` is.
pub(in crate::hooks) fn decide_connection(
    policy: &Policy<'_>,
    role: Role,
    source: Peer,
    target: Peer,
    remote: &Remote,
) -> Decision {
    decide_by_role(role, source, target, remote, |client, server, remote| {
        policy.network_connect(client, server, remote)
    })
}

/// Calls `ask` with the client, the server and the ports of a connection or an association on which
/// a packet from `source` arrives. `role` is that of `target`.
#[inline(always)]
pub(super) fn decide_by_role(
    role: Role,
    source: Peer,
    target: Peer,
    remote: &Remote,
    ask: impl Fn(Peer, Peer, &Remote) -> Decision,
) -> Decision {
    let forth = || ask(source, target, remote);
    let back = || ask(target, source, &remote.back(source, target));
    match role {
        // If the sender is the kernel or one of DSI's own programs, treat it as the client,
        // whichever end opened the connection. Every zone may connect to those two, so their
        // segments would otherwise always pass as a server's replies.
        _ if source.scid.is_exempt() => forth(),
        Role::Passive => forth(),
        Role::Active => back(),
        Role::Unknown => match forth().or(back) {
            // It is unknown which end opened the connection, so it passes if a rule allows either
            // direction. If none does, both directions are checked, so that one zone's permissive
            // mode cannot hide a denial that is enforced in the other direction.
            tolerated if tolerated.is_refusal() => tolerated.and(back),
            decision => decision,
        },
    }
}
