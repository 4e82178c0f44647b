// SPDX-License-Identifier: GPL-2.0

//! What may a process do with a TCP or UDP socket? Corresponds to `security_socket_*()`.
//!
//! Process context, may sleep, no lock held. Without a policy everything goes ahead, on an enrolled node only what the
//! management does.

use super::{lifecycle, room};
use crate::engine::flow::tcp::Role;
use crate::engine::flow::udp::{Event, Side};
use crate::engine::host::HostId;
use crate::engine::packet::{TCP, UDP};
use crate::engine::{Flow, Reason, Remote, ScId, SocketPermission};
use crate::hooks::packets::egress::{self, FlowKind};
use crate::hooks::packets::hosts::Host;
use crate::hooks::processes::contexts;
use crate::hooks::{allows_all, decide, enforce, refuse, AuditContext, Refused, Verdict};
use crate::state::sockets::{self, Socket, Tcp, Udp, Use};
use crate::state::udp::{self, Pair};
use crate::state::verdicts::Service;
use crate::state::{self, clock, launch, nodes, policy, tasks};
use crate::sys::net::{Destination, Sleeper, SockView};
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::{hosts, transit};
use core::sync::atomic::{fence, Ordering};

/// Asks the policy whether a zone may do something with a socket of a ScID, and adds a plain grant to the zone's mask.
#[inline(never)]
pub(super) fn check_permission(
    generation: u64,
    [subject, target]: [ScId; 2],
    permission: SocketPermission,
    hook: &'static str,
    flow: Option<&Flow>,
) -> Verdict {
    let decision = policy::with(|policy, _| {
        decide(policy, subject, |policy| {
            policy.socket(subject, nodes::own(), target, permission)
        })
    });
    if decision.is_by_right() {
        Service::of_calls(generation, subject, target).grant(permission.bit());
    }
    enforce(
        decision,
        &AuditContext::of_call(hook, [subject, target], permission, flow),
    )
}

/// Whether the mask has it.
#[inline(always)]
pub(super) fn is_granted(
    generation: u64,
    [subject, target]: [ScId; 2],
    permission: SocketPermission,
) -> bool {
    Service::of_calls(generation, subject, target).permissions() & permission.bit() != 0
}

/// A call of the running process.
struct Call<'a> {
    view: &'a SockView<'a>,
    hook: &'static str,
    generation: u64,
    subject: ScId,
    socket: Option<&'a Socket>,
    tcp: Option<&'a Tcp>,
    udp: Option<&'a Udp>,
    held: &'a Held<'a>,
}

/// How a call goes ahead.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Grant {
    /// By the policy, for the rest of the generation.
    Cached,
    /// Without any check: there is no policy, or a process that reads a file on NFS sends on the kernel's socket.
    Unchecked,
    /// For this call only.
    Once,
}

impl Call<'_> {
    /// Records the process, and its port if it waits for packets there. A sender's port is recorded with its packet.
    #[inline(always)]
    fn record_user(&self, permission: SocketPermission) {
        let protocol = self.view.protocol();
        let port = match permission {
            _ if self.subject.is_exempt() => return,
            SocketPermission::Send | SocketPermission::Receive if protocol == TCP => return,
            SocketPermission::Listen | SocketPermission::Accept | SocketPermission::Receive => {
                self.view.local_port()
            }
            // A server that polls does not receive before its first datagram is allowed.
            SocketPermission::Bind if protocol == UDP => self.view.remote_port(),
            _ => 0,
        };
        if port == 0
            || self
                .socket
                .is_none_or(|socket| contexts::uses_port(socket, protocol, port, self.held))
        {
            contexts::process(self.subject, self.held);
        }
    }

    /// Checks a permission on the socket that it is on a port. `is_known`: the socket has cached that.
    #[inline(always)]
    fn check(
        &self,
        permission: SocketPermission,
        port: u16,
        is_known: bool,
    ) -> Result<Grant, Refused> {
        if allows_all(self.generation) || self.socket.is_some_and(Socket::is_kernel) {
            return Ok(Grant::Unchecked);
        }
        self.record_user(permission);
        let (owner, port) = self.socket.map_or((ScId::DEFAULT, port), |socket| {
            (socket.owner(), socket.ruled_port(port))
        });
        let target = policy::socket_scid(
            policy::get(self.held).as_ref(),
            owner,
            self.view.protocol(),
            port,
        );
        match is_known
            || self.socket.is_some()
                && is_granted(self.generation, [self.subject, target], permission)
        {
            true => Ok(Grant::Cached),
            false => self.check_in_full(permission, target),
        }
    }

    #[inline(never)]
    fn check_in_full(&self, permission: SocketPermission, target: ScId) -> Result<Grant, Refused> {
        let (sock, flow, ends, policy) = (
            self.view.sock(),
            self.view.flow(),
            [self.subject, target],
            policy::get(self.held),
        );
        if self.socket.is_none() && sock.is_lost() {
            let context = AuditContext::of_call(
                self.hook,
                [self.subject, ScId::DEFAULT],
                permission,
                Some(&flow),
            );
            return enforce(refuse(policy.as_ref(), Reason::NoMemory), &context)
                .map(|()| Grant::Once);
        }
        if self.subject != ScId::DEFAULT && sock.is_kernels() {
            // The socket of a mount that is older than the module counts as the default zone's.
            return Ok(Grant::Unchecked);
        }
        // systemd uses a socket that it holds for a zone's service, as to accept a connection for it.
        if policy.is_some()
            && self.subject == ScId::DEFAULT
            && target != ScId::DEFAULT
            && launch::is_service_manager()
        {
            return Ok(Grant::Once);
        }
        check_permission(self.generation, ends, permission, self.hook, Some(&flow))
            .map(|()| Grant::Cached)
    }

    /// Checks the call's destination too, if that is outside. `is_peer`: that is the other end of the socket's connection.
    #[inline(always)]
    fn check_egress(
        &self,
        grant: Grant,
        side: Option<Side>,
        is_peer: bool,
    ) -> Result<Grant, Refused> {
        match self.view.destination() {
            Destination::Ip(address)
                if grant != Grant::Unchecked && nodes::get(address, self.held).is_none() =>
            {
                self.check_outside_destination(grant, side, is_peer)
            }
            _ => Ok(grant),
        }
    }

    /// The pattern that the socket remembers for the call's destination.
    fn pattern(&self, is_peer: bool) -> HostId {
        match (self.tcp, self.udp.zip(self.view.peer())) {
            (Some(tcp), _) if is_peer => tcp.connection.host(),
            (_, Some((udp, peer))) => udp.host(peer),
            _ => HostId::NONE,
        }
    }

    /// The zone and the destination of a call that opens a flow, if only an unknown address keeps a rule from allowing it.
    fn unknown_host(&self) -> Option<Host> {
        let (view, peer @ (address, port)) = (self.view, self.view.peer()?);
        let side = self.udp.and_then(|udp| Pair::of(udp, peer, self.held).side);
        let host = Host {
            zone: self.subject,
            address,
            remembered: self.pattern(false),
        };
        let (kind, remote) = (
            FlowKind::of(view.protocol(), view.to_group(), side),
            Remote {
                address,
                port,
                own_port: view.local_port(),
            },
        );
        (egress::needs_host_name(host, kind, &remote, self.held)
            && nodes::get(address.to_ip(), self.held).is_none())
        .then_some(host)
    }

    #[inline(never)]
    fn check_outside_destination(
        &self,
        grant: Grant,
        side: Option<Side>,
        is_peer: bool,
    ) -> Result<Grant, Refused> {
        let view = self.view;
        // The address may be a service's, which NAT turns into a node's. The packet is checked instead.
        if transit::has_nat() && !view.to_group() {
            if self.udp.is_some() || self.tcp.is_some_and(|tcp| tcp.connection.peer().is_some()) {
                return Ok(grant);
            }
            let is_opening = |tcp: &Tcp| {
                view.is_closed() || tcp.connection.starts(tcp.connection.state()).is_none()
            };
            if self
                .tcp
                .is_some_and(|tcp| self.subject == tcp.owner() && is_opening(tcp))
            {
                return Ok(Grant::Once);
            }
        }
        let flow = view.flow();
        let flow = Flow {
            sport: self
                .socket
                .map_or(flow.sport, |socket| socket.ruled_port(flow.sport)),
            ..flow
        };
        let pattern = if policy::has_host_names() {
            self.pattern(is_peer)
        } else {
            HostId::NONE
        };
        egress::check(
            self.subject,
            FlowKind::of(flow.protocol, view.to_group(), side),
            &flow,
            pattern,
            self.hook,
            self.held,
        )
        .map(|()| grant)
    }

    /// Whether the socket has cached that the process may use it so.
    #[inline(always)]
    fn is_known(&self, what: Use) -> bool {
        self.socket.is_some_and(|socket| {
            socket.may(self.subject, what, self.generation, self.view.local_port())
        })
    }

    /// Caches that. Returns whether the connection was aborted, so that nothing may be read any more.
    #[inline(always)]
    fn allow(&self, what: Use, grant: Grant) -> bool {
        // Another zone's use of a socket that is not checked must not end its connection later.
        let is_user = |socket: &&Socket| {
            grant == Grant::Cached
                || grant == Grant::Unchecked && !self.view.sock().is_kernels()
                || socket.is_kernel()
        };
        if let Some(socket) = self.socket.filter(is_user) {
            socket.allow(self.subject, what, self.generation, self.view.local_port());
        }
        self.tcp.is_some_and(|tcp| {
            // Whoever aborts it meanwhile is seen here, or sees what is cached.
            fence(Ordering::SeqCst);
            let is_ended = tcp.connection.state().is_ended();
            if is_ended {
                tcp.forget_uses();
            }
            is_ended
        })
    }

    /// The socket is about to connect or to listen, unless it already does.
    #[inline(always)]
    fn begin(&self, role: Role) {
        if let Some(tcp) = self.tcp.filter(|_| self.view.is_closed()) {
            tcp.begin(role);
        }
    }

    #[inline(always)]
    fn send_on_stream(&self, tcp: &Tcp) -> Verdict {
        let has_peer = !self.view.opening() && self.view.destination() != Destination::None;
        if has_peer && self.is_known(Use::Send) {
            return Ok(());
        }
        let mut grant = self.check(SocketPermission::Send, self.view.local_port(), false)?;
        // An accepted connection was let in by its peer's permission, not by ours.
        if tcp.connection.state().role() != Role::Passive {
            grant = self.check_egress(grant, None, has_peer)?;
        }
        tcp.sends_for(self.subject);
        self.allow(Use::Send, grant);
        if !has_peer {
            tcp.forget_uses();
        }
        Ok(())
    }

    #[inline(always)]
    fn send_datagram(&self, udp: &Udp) -> Verdict {
        let (view, is_known) = (self.view, self.is_known(Use::Send));
        let pair = view
            .peer()
            .filter(|_| !allows_all(self.generation))
            .map(|peer| Pair::of(udp, peer, self.held));
        let is_cached = |flow: &&sockets::Flow| {
            is_known && flow.may_send(self.generation, view.local_port(), view.to_group())
        };
        if let Some(flow) = pair.and_then(|pair| pair.flow).filter(is_cached) {
            flow.state.renew(clock::now());
            return Ok(());
        }
        let grant = self.check(SocketPermission::Send, view.local_port(), is_known)?;
        let grant = self
            .check_egress(grant, pair.and_then(|pair| pair.side), false)
            .inspect_err(|_| {
                if let Some(pair) = pair.filter(|_| self.subject == udp.owner() && !view.to_group())
                {
                    pair.apply(Event::SendRefused, self.held);
                }
            })?;
        udp.sends_for(self.subject);
        self.allow(Use::Send, grant);
        let flow = pair.and_then(|pair| pair.apply(Event::Send, self.held));
        if let Some(flow) = flow.filter(|_| self.subject == udp.creator() && grant != Grant::Once) {
            flow.allow_send(self.generation, view.local_port(), view.to_group());
        }
        if pair.is_some() && view.to_group() {
            udp::sends_to_group(udp, view.remote_port(), self.held);
        }
        Ok(())
    }
}

/// Runs `f` on a call. With `adopts`, a socket that is older than the module gets an entry first.
#[inline(always)]
fn with_call<R>(
    view: &SockView<'_>,
    hook: &'static str,
    mut adopts: bool,
    f: impl Fn(&Call<'_>) -> R,
) -> R {
    // At most twice.
    loop {
        // Before anything that is decided on.
        let generation = state::generation();
        let result = ptrmap::read(|held| {
            let sock = view.sock();
            let (tcp, udp) = if view.protocol() == TCP {
                (sockets::tcp(sock, held), None)
            } else {
                (None, sockets::udp(sock, held))
            };
            let socket = tcp.map(|tcp| &**tcp).or(udp.map(|udp| &**udp));
            (socket.is_some() || !adopts).then(|| {
                f(&Call {
                    view,
                    hook,
                    generation,
                    subject: tasks::current(held),
                    socket,
                    tcp,
                    udp,
                    held,
                })
            })
        });
        match result {
            Some(result) => return result,
            None => lifecycle::adopt(view.sock()),
        }
        adopts = false;
    }
}

/// A program connects as soon as it has its DNS reply, which the manager may still be reading. Waits for that.
#[inline(never)]
fn await_host(view: &SockView<'_>) {
    if let Some((host, inside)) = with_call(view, "", false, |call| {
        call.unknown_host().map(|host| (host, Sleeper::enter()))
    }) {
        hosts::ask_manager(host.zone, host.address, inside);
    }
}

/// May the process bind the socket to the address?
pub(crate) fn bind(view: &SockView<'_>) -> Verdict {
    with_call(view, "socket_bind", false, |call| {
        call.check(SocketPermission::Bind, view.remote_port(), false)
            .map(drop)
    })
}

/// May the process connect the socket to the address?
pub(crate) fn connect(view: &SockView<'_>) -> Verdict {
    // Without one, it is being disconnected.
    let Some(peer) = view.peer().filter(|_| !view.is_unspec()) else {
        return Ok(());
    };
    // Resolvers sort a name's addresses by connecting a UDP socket to each, and send nothing. So only datagrams are checked.
    let is_deferred = policy::has_host_names() && view.protocol() == UDP;
    if policy::has_host_names() && !is_deferred {
        await_host(view);
    }
    with_call(view, "socket_connect", true, |call| {
        let grant = call.check(SocketPermission::Connect, view.local_port(), false)?;
        if is_deferred {
            call.begin(Role::Active);
            return Ok(());
        }
        let side = call
            .udp
            .filter(|_| view.local_port() != 0)
            .and_then(|udp| Pair::of(udp, peer, call.held).side);
        call.check_egress(grant, side, false)
            .map(|_| call.begin(Role::Active))
    })?;
    room::adjust(view);
    Ok(())
}

/// May the process have the socket wait for connections?
pub(crate) fn listen(view: &SockView<'_>) -> Verdict {
    with_call(view, "socket_listen", true, |call| {
        call.check(SocketPermission::Listen, view.local_port(), false)
            .map(|_| call.begin(Role::Passive))
    })
}

/// May the process take a connection from the socket?
pub(crate) fn accept(view: &SockView<'_>) -> Verdict {
    with_call(view, "socket_accept", false, |call| {
        call.check(SocketPermission::Accept, view.local_port(), false)
            .map(|grant| call.allow(Use::Accept, grant))
            .map(drop)
    })
}

/// May the process receive through the socket? Returns whether its connection was aborted, so that nothing is left to read.
pub(crate) fn receive(view: &SockView<'_>, hook: &'static str) -> Result<bool, Refused> {
    with_call(view, hook, false, |call| {
        call.check(SocketPermission::Receive, view.local_port(), false)
            .map(|grant| call.allow(Use::Receive, grant))
    })
}

/// May the process send through the socket, to where the message goes? Makes room for labels before the first packet that
/// needs it.
#[inline(always)]
pub(crate) fn send(view: &SockView<'_>) -> Verdict {
    if view.opening() {
        connect(view)?;
    } else if policy::has_host_names() && view.protocol() != TCP {
        await_host(view);
    }
    with_call(view, "socket_sendmsg", true, |call| {
        match (call.tcp, call.udp) {
            (Some(tcp), _) => call.send_on_stream(tcp),
            (_, Some(udp)) => call.send_datagram(udp),
            _ => call
                .check_egress(
                    call.check(SocketPermission::Send, view.local_port(), false)?,
                    None,
                    false,
                )
                .map(drop),
        }
    })?;
    room::adjust(view);
    Ok(())
}
