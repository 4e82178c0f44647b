// SPDX-License-Identifier: GPL-2.0

//! Which label does this packet leave with? Asked by the LOCAL_OUT hook, last in line.
//!
//! Process context for most datagrams, softirq for most of TCP; RCU is held, may not sleep. A policy has no say in that:
//! labels say who sends, from the first key on.

use super::egress::{self, Way};
use super::{flows, labels, seal};
use crate::counters::{self, Event as Counted};
use crate::engine::flow::tcp::Labelling;
use crate::engine::flow::udp::Event;
use crate::engine::host::HostId;
use crate::engine::outside::Address;
use crate::engine::packet::{LabelWords, TCP, UDP};
use crate::engine::{header6, network, Flow, Peer, Reason, ScId, SocketPermission};
use crate::hooks::processes::contexts;
use crate::hooks::{carry_out, decide, is_open, refuse, Question};
use crate::state::sockets::{self, Datagram, Socket, Tcp, Udp, NO_LABEL};
use crate::state::udp::{self, Pair};
use crate::state::{self, nodes, policy, tasks};
use crate::sys::net::SockRef;
use crate::sys::output::{Outgoing, Sender};
use crate::sys::packet::Packet;
use crate::sys::sync::ptrmap::Held;
use crate::sys::transit;

/// The hook that events name.
pub(super) const HOOK: &str = "local_out";

/// What becomes of a packet on its way out.
pub(super) enum Departure {
    /// It goes with this label.
    Label(LabelWords),
    /// It goes without label, and without room for one.
    Bare,
    /// It does not go.
    Drop,
    /// It does not go, and its sender learns so at once.
    Refuse,
}

/// A packet on its way out.
pub(super) struct Leaving<'a, 'hook> {
    pub(super) packet: &'a Packet<'a>,
    pub(super) out: &'a Outgoing<'hook>,
    /// Whether it has room for a label.
    pub(super) reserved: bool,
}

impl Leaving<'_, '_> {
    /// The port that rules name, if the packet has another because of IPVS or a proxy; otherwise 0.
    #[inline(always)]
    fn hidden_port(&self, sock: SockRef<'_>, socket: Option<&Socket>) -> u16 {
        let shown = self.packet.source().1;
        let own = if self.out.is_by_ipvs() {
            sock.port()
        } else {
            shown
        };
        Some(socket.map_or(own, |socket| socket.ruled_port(own)))
            .filter(|port| *port != shown)
            .unwrap_or(0)
    }

    /// Whether it has IPv6 extension headers of its own that must not leave.
    #[inline(always)]
    pub(super) fn is_deceiving(&self) -> bool {
        !self.packet.is_ipv4()
            && !self.packet.options().is_empty()
            && !self.reserved
            && is_deceiving(self.packet)
    }
}

/// See above.
#[inline(always)]
pub(super) fn departure(
    sock: SockRef<'_>,
    leaving: &Leaving<'_, '_>,
    held: &Held<'_>,
) -> Departure {
    let (generation, packet, is_udp) = (
        state::generation(),
        leaving.packet,
        leaving.out.sender() == Sender::Udp,
    );
    let (tcp, udp) = if is_udp {
        (None, sockets::udp(sock, held))
    } else {
        (sockets::tcp(sock, held), None)
    };
    let socket = tcp.map(|tcp| &**tcp).or(udp.map(|udp| &**udp));
    let owner = sockets::owner_of(socket);
    if is_unlabelled(sock, socket, packet.protocol()) {
        // A manager tests whether labels reach a node.
        let is_probe = owner == ScId::MANAGEMENT && leaving.out.mark() == network::MARK_PROBE;
        return if is_probe {
            plain(packet, (owner, 0), held)
        } else {
            Departure::Bare
        };
    }
    if socket.is_none() && sock.is_lost() && is_refused(Reason::NoMemory, owner, packet, generation)
        || packet.is_source_routed() && is_refused(Reason::SourceRoute, owner, packet, generation)
        || leaving.is_deceiving()
    {
        return Departure::Drop;
    }
    let port = leaving.hidden_port(sock, socket);
    match (tcp, udp, packet.protocol()) {
        (Some(tcp), _, TCP) => segment(tcp, leaving, port, generation, held),
        (_, Some(udp), UDP) => datagram(udp, packet, port, generation, held),
        // The socket is older than the module, so the process that runs has sent it.
        (_, None, UDP) if is_udp => match tasks::current(held) {
            ScId::MANAGEMENT => Departure::Bare,
            running => plain(
                packet,
                (
                    if running == ScId::KERNEL {
                        owner
                    } else {
                        running
                    },
                    port,
                ),
                held,
            ),
        },
        // What a tunnel makes of a packet goes in the name of who sent that.
        _ => plain(packet, (owner, port), held),
    }
}

#[inline(always)]
fn segment(
    tcp: &Tcp,
    leaving: &Leaving<'_, '_>,
    port: u16,
    generation: u64,
    held: &Held<'_>,
) -> Departure {
    let (packet, out, scid) = (leaving.packet, leaving.out, tcp.owner());
    // A retransmission that a label would split into fragments gets one every other time: the network may drop fragments.
    let is_again = || out.timeouts() != 0 && (out.timeouts() % 2 == 0 || out.fits_with_label());
    let is_listeners = matches!(
        out.sender(),
        Sender::Listener | Sender::Request | Sender::None
    ) && packet.is_syn_ack();
    let peer_start = || {
        if is_listeners {
            Some(out.client_start(packet))
        } else {
            out.peer_start()
        }
    };
    let (state, labelling) = labels::labelling(tcp, packet, is_listeners, is_again, peer_start);
    if labelling == Labelling::Bare {
        counters::add(Counted::OutBare);
        return Departure::Bare;
    }
    if packet.is_first() && !is_open(generation) {
        contexts::uses_port(tcp, TCP, packet.source().1, held);
    }
    let Some(node) = nodes::get(packet.daddr(), held) else {
        if !packet.is_syn() && !out.enters_vrf() {
            tcp.connection.set_outside(state, generation);
        }
        let is_due = !is_open(generation)
            && (packet.is_first()
                || tcp.is_due(|| !is_listeners && flows::is_client(state.role(), packet.ports())));
        if !is_due {
            return Departure::Bare;
        }
        // A SYN has begun a new connection, which remembers nothing.
        let mut pattern = tcp.connection.host();
        let departure = to_outside(tcp, None, packet, (scid, &mut pattern), held);
        if pattern != HostId::NONE {
            tcp.connection.set_host(state, pattern);
        }
        return departure;
    };
    let Labelling::Label(start) = labelling else {
        return Departure::Bare;
    };
    labels::of_segment(
        (tcp, state, generation),
        node,
        packet,
        (scid, port),
        start,
        held,
    )
    .map_or(Departure::Bare, Departure::Label)
}

#[inline(always)]
fn datagram(
    udp: &Udp,
    packet: &Packet<'_>,
    port: u16,
    generation: u64,
    held: &Held<'_>,
) -> Departure {
    // If NAT has changed its destination, that is no flow's peer.
    let cache = udp::find(udp, packet.destination(), held)
        .or(packet.is_ipv4().then_some(&udp.first))
        .filter(|_| !udp.is_lent());
    let datagram = Datagram::of(packet.is_ipv4(), packet.tuple(), UDP);
    // Rules name the address before NAT, which a cached verdict does not hold.
    let is_cacheable = |label: &LabelWords| *label != NO_LABEL || packet.asked() == packet.flow();
    if let Some(label) = cache
        .and_then(|flow| flow.label(generation, datagram))
        .filter(is_cacheable)
    {
        return if label == NO_LABEL {
            Departure::Bare
        } else {
            Departure::Label(label)
        };
    }
    let scid = match udp.speaker(
        || tasks::current(held),
        |scid| may_borrow(scid, udp, packet.source().1, held),
    ) {
        Some(ScId::MANAGEMENT) => return Departure::Bare,
        Some(scid) => scid,
        None if is_refused(Reason::NoPermission, udp.owner(), packet, generation) => {
            return Departure::Drop
        }
        None => udp.owner(),
    };
    let is_open = is_open(generation);
    if !is_open {
        contexts::uses_port(udp, UDP, packet.source().1, held);
    }
    let label = match nodes::get(packet.daddr(), held)
        .map(|node| labels::make(node, packet, (scid, port), None, held))
    {
        Some(Some(made)) => seal::words(&made, packet),
        Some(None) => return Departure::Bare,
        None if !is_open
            && matches!(
                to_outside(udp, Some(udp), packet, (scid, &mut HostId::default()), held),
                Departure::Refuse
            ) =>
        {
            return Departure::Refuse
        }
        None => NO_LABEL,
    };
    if let Some(flow) = cache.filter(|_| is_cacheable(&label)) {
        flow.set_label(generation, datagram, label);
    }
    if label[0] == 0 {
        Departure::Bare
    } else {
        Departure::Label(label)
    }
}

/// Whether one of the zones that have sent through another's socket may still do so.
#[cold]
fn may_borrow(scid: ScId, socket: &Socket, port: u16, held: &Held<'_>) -> bool {
    let policy = policy::get(held);
    let target = policy::socket_scid(
        policy.as_ref(),
        socket.owner(),
        UDP,
        socket.ruled_port(port),
    );
    decide(policy.as_ref(), scid, |policy| {
        policy.socket(scid, nodes::own(), target, SocketPermission::Send)
    })
    .permit
}

/// Checks and records a datagram or a segment that goes outside.
///
/// On a node with NAT, only the packet shows where a call leads. Elsewhere, a datagram may have escaped the check of its
/// call: one call may send a thousand (sendmmsg), of which the kernel checks the first, and a corked one leaves without a call.
/// `pattern` is as in [`egress::decision`], for a segment.
#[inline(never)]
fn to_outside(
    socket: &Socket,
    udp: Option<&Udp>,
    packet: &Packet<'_>,
    (scid, pattern): (ScId, &mut HostId),
    held: &Held<'_>,
) -> Departure {
    // Rules name the address that the program used, and a reply comes from there.
    let (asked, source) = (packet.asked(), nodes::local(scid));
    let (flow, remote) = (
        &Flow {
            sport: socket.ruled_port(asked.sport),
            ..asked
        },
        Address::of(asked.daddr),
    );
    let pair = udp.map(|udp| Pair::of(udp, (remote, asked.dport), held));
    let way = Way::of(
        flow.protocol,
        udp.is_some() && packet.leaves_to_group(),
        pair.and_then(|pair| pair.side),
    );
    let named = udp.filter(|_| policy::has_host_names());
    *pattern = named.map_or(*pattern, |udp| udp.host((remote, asked.dport)));
    let decision = egress::decision(source, way, flow, pattern, held);
    if let Some(udp) = named.filter(|_| *pattern != HostId::NONE) {
        udp.set_host((remote, asked.dport), *pattern);
    }
    let is_new = match pair.and_then(|pair| pair.flow) {
        _ if !decision.permit => None,
        Some(state) => flows::datagram(state, false, scid, decision.reason.number()),
        None if udp.is_some() || packet.is_first() => {
            flows::attempt([scid, ScId::OUTSIDE], remote, packet.ports(), packet.seq())
        }
        None => Some(false),
    };
    if let Some(is_new) = is_new {
        egress::packets(source, way, flow).record(decision, is_new, held);
    }
    // Unless the check was left to this hook, the call has logged what is only tolerated.
    let is_left_here =
        transit::has_nat() && way != Way::Group && (udp.is_some() || packet.is_first());
    if !is_left_here && (decision.permit || udp.is_none())
        || egress::enforce(decision, source, way, flow, HOOK, held).is_ok()
    {
        return Departure::Bare;
    }
    if let Some(pair) = pair.filter(|_| way == Way::Datagram && scid == socket.owner()) {
        pair.apply(Event::SendRefused, held);
    }
    counters::add(Counted::OutRefused);
    Departure::Refuse
}

/// Whether an IPv6 packet's own extension headers would make a receiver refuse or misread its label, or send it elsewhere than
/// it says.
#[cold]
pub(super) fn is_deceiving(packet: &Packet<'_>) -> bool {
    let survey = header6::survey(packet.next_header(), packet.options(), packet.protocol());
    let is_deceiving = !nodes::own().is_none()
        && !survey.is_ok_and(|survey| survey.label.is_none() && !survey.routed);
    if is_deceiving {
        counters::add(Counted::OutDeceiving);
    }
    is_deceiving
}

/// Whether a socket's packets go without labels, whatever the policy.
#[inline(always)]
pub(super) fn is_unlabelled(sock: SockRef<'_>, socket: Option<&Socket>, protocol: u8) -> bool {
    // The kernel's datagrams are mostly those of tunnels, whose inner packets have the labels. A tunnel may be older
    // than the module.
    sockets::owner_of(socket).is_exempt()
        || protocol == UDP && socket.map_or_else(|| sock.is_kernels(), Socket::is_kernel)
}

/// Whether a packet that no rule can excuse is dropped. Logs and counts it.
#[cold]
pub(super) fn is_refused(reason: Reason, scid: ScId, packet: &Packet<'_>, generation: u64) -> bool {
    let flow = packet.flow();
    let question = Question::of_packet(
        HOOK,
        [nodes::local(scid), Peer::OUTSIDE],
        &flow,
        false,
        false,
    );
    let is_refused = !is_open(generation)
        && policy::with(|policy, _| carry_out(refuse(policy, reason), &question)).is_err();
    if is_refused {
        counters::add(Counted::OutRefused);
    }
    is_refused
}

/// A packet leaves with a label that covers only its addresses and ports, if it goes to a node. `sender` is as in [`labels::make`].
#[inline(always)]
pub(super) fn plain(packet: &Packet<'_>, sender: (ScId, u16), held: &Held<'_>) -> Departure {
    let made = nodes::get(packet.daddr(), held)
        .and_then(|node| labels::make(node, packet, sender, None, held));
    made.map_or(Departure::Bare, |made| {
        Departure::Label(seal::words(&made, packet))
    })
}
