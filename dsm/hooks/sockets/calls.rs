// SPDX-License-Identifier: GPL-2.0

//! Checks system calls on TCP and UDP sockets. Corresponds to `security_socket_*()`.
//!
//! Process context; may sleep; no lock is held. Without a policy every call is allowed, except that
//! an enrolled node allows only the calls of DSI's own programs.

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

/// Decides whether the zone `subject` has a permission on a socket of the zone `target`, and logs a
/// denial. If the operation is allowed and need not be logged, the result is cached for all sockets
/// of `target`.
#[inline(never)]
pub(super) fn check_permission(
    generation: u64,
    [subject, target]: [ScId; 2],
    permission: SocketPermission,
    hook: &'static str,
    flow: Option<&Flow>,
) -> Verdict {
    let decision = policy::with(|policy, _| {
        let decision = decide(policy, subject, |policy| {
            policy.socket(subject, nodes::own(), target, permission)
        });
        if decision.is_by_right() {
            Service::of_calls(generation, policy, [subject, target]).grant(permission.bit());
        }
        decision
    });
    enforce(
        decision,
        &AuditContext::of_call(hook, [subject, target], permission, flow),
    )
}

/// Whether the node's cache of decisions shows that the zone `subject` has this permission on
/// sockets of the zone `target`. `false` means that the policy must be consulted.
#[inline(always)]
pub(super) fn is_granted(
    generation: u64,
    [subject, target]: [ScId; 2],
    permission: SocketPermission,
    held: &Held<'_>,
) -> bool {
    granted(generation, [subject, target], held) & permission.bit() != 0
}

/// The bits of all the permissions for which [`is_granted`] is true.
#[inline(always)]
pub(super) fn granted(generation: u64, ends: [ScId; 2], held: &Held<'_>) -> u16 {
    Service::of_calls(generation, policy::for_keys(held).as_ref(), ends).permissions()
}

/// A socket call of the running process, with all that its check needs.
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

/// Why a socket call is allowed, which determines whether the result may be cached.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Grant {
    /// The policy allows the call, and the result may be cached until the cached decisions are next
    /// invalidated, as by a policy change.
    Cached,
    /// The call needs no check: there is no policy, or the socket is the kernel's, as when a
    /// process reads a file on NFS.
    Unchecked,
    /// The call is allowed as an exception, as when systemd uses a zone's socket. The result must
    /// not be cached, because the exception may not apply to the next call.
    Once,
}

impl Call<'_> {
    /// Records the calling process, so that the manager can name it in traffic reports. If the call
    /// waits for packets on a local port, also records that the process uses that port.
    #[inline(always)]
    fn record_user(&self, permission: SocketPermission) {
        let protocol = self.view.protocol();
        let port = match permission {
            _ if self.subject.is_exempt() => return,
            SocketPermission::Send | SocketPermission::Receive if protocol == TCP => return,
            SocketPermission::Listen | SocketPermission::Accept | SocketPermission::Receive => {
                self.view.local_port()
            }
            // Record the process that uses a UDP port as early as `bind`. A server that polls makes
            // no receive call until a datagram arrives, so a denied datagram could otherwise not be
            // attributed to it.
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

    /// Checks whether the calling zone has a permission on the socket. If the policy assigns a zone
    /// to the local `port`, the socket counts as that zone's instead of its owner's. The caller
    /// sets `is_known` if the permission is already cached in the socket's state.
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
                && is_granted(
                    self.generation,
                    [self.subject, target],
                    permission,
                    self.held,
                ) {
            true => Ok(Grant::Cached),
            false => self.check_in_full(permission, target),
        }
    }

    /// Checks a socket permission that is not cached. Three cases bypass the policy's rules: a
    /// socket whose state could not be allocated is denied, a kernel socket is allowed, and systemd
    /// may use any zone's socket.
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
            // Allow any zone to use a kernel socket, such as an NFS mount's. Ask the socket itself
            // whether it is the kernel's, because the module has recorded no owner for sockets that
            // were created before it was loaded.
            return Ok(Grant::Unchecked);
        }
        // systemd may use a socket that it holds for a zone's service, for example to accept a
        // connection for it.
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

    /// Checks the call's destination if it is outside the cluster. `is_peer` means that the socket
    /// is already connected to that destination.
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

    /// Returns the policy's host-name pattern that the call's destination address matched earlier,
    /// as saved in the socket's state; `HostId::NONE` if there is none.
    fn pattern(&self, is_peer: bool) -> HostId {
        match (self.tcp, self.udp.zip(self.view.peer())) {
            (Some(tcp), _) if is_peer => tcp.connection.host(),
            (_, Some((udp, peer))) => udp.host(peer),
            _ => HostId::NONE,
        }
    }

    /// Returns the destination of a call that is denied only because its address has not yet been
    /// matched to a host name.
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

    /// Whether the call opens a TCP connection whose SYN the LOCAL_OUT hook will check for the
    /// calling zone.
    fn precedes_own_syn(&self) -> bool {
        self.tcp.is_some_and(|tcp| {
            self.subject == tcp.owner()
                && (self.view.is_closed()
                    || tcp.connection.starts(tcp.connection.state()).is_none())
        })
    }

    /// Checks whether the calling zone may reach a destination outside the cluster. Some calls pass
    /// here, and the LOCAL_OUT hook checks their packets instead: most on a node with NAT, which
    /// may still rewrite the address, and a TCP connection that has to wait for the manager.
    #[inline(never)]
    fn check_outside_destination(
        &self,
        grant: Grant,
        side: Option<Side>,
        is_peer: bool,
    ) -> Result<Grant, Refused> {
        let view = self.view;
        // NAT may rewrite the destination to a cluster node's address, as it does for a virtual
        // service address. Leave the check to the LOCAL_OUT hook, which sees the real destination.
        if transit::has_nat() && !view.to_group() {
            if self.udp.is_some() || self.tcp.is_some_and(|tcp| tcp.connection.peer().is_some()) {
                return Ok(grant);
            }
            if self.precedes_own_syn() {
                return Ok(Grant::Once);
            }
        }
        // A connection that `TCP_REPAIR` has made has had no SYN either.
        if policy::has_host_names()
            && view.is_unconnected()
            && self.precedes_own_syn()
            && self.unknown_host().is_some()
        {
            return Ok(Grant::Once);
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

    /// Whether the calling zone's permission for the operation `what` is cached in the socket's
    /// state.
    #[inline(always)]
    fn is_known(&self, what: Use) -> bool {
        self.socket.is_some_and(|socket| {
            socket.may(self.subject, what, self.generation, self.view.local_port())
        })
    }

    /// Caches in the socket's state that the calling zone may send, receive or accept (`what`), if
    /// `grant` permits caching. Returns true if the module has aborted the socket's TCP connection,
    /// in which case nothing more may be read from it.
    #[inline(always)]
    fn allow(&self, what: Use, grant: Grant) -> bool {
        // Do not record the calling zone as a user of a kernel socket, such as an NFS mount's. A
        // policy change could otherwise abort the kernel's connection because that zone may not use
        // it.
        let is_user = |socket: &&Socket| {
            grant == Grant::Cached
                || grant == Grant::Unchecked && !self.view.sock().is_kernels()
                || socket.is_kernel()
        };
        if let Some(socket) = self.socket.filter(is_user) {
            socket.allow(self.subject, what, self.generation, self.view.local_port());
        }
        self.tcp.is_some_and(|tcp| {
            // Pairs with the fence in `abort_if_forbidden`. If the connection is being aborted
            // concurrently, either this thread sees the abort, or the aborting thread sees the
            // newly cached permission and clears it.
            fence(Ordering::SeqCst);
            let is_ended = tcp.connection.state().is_ended();
            if is_ended {
                tcp.forget_uses();
            }
            is_ended
        })
    }

    /// Resets the module's connection state for a closed TCP socket that is about to connect or to
    /// listen.
    #[inline(always)]
    fn begin(&self, role: Role) {
        if let Some(tcp) = self.tcp.filter(|_| self.view.is_closed()) {
            tcp.begin(role);
        }
    }

    /// Decides whether the process may send on a TCP socket, and caches the permission.
    #[inline(always)]
    fn send_on_stream(&self, tcp: &Tcp) -> Verdict {
        let has_peer = !self.view.opening() && self.view.destination() != Destination::None;
        if has_peer && self.is_known(Use::Send) {
            return Ok(());
        }
        let mut grant = self.check(SocketPermission::Send, self.view.local_port(), false)?;
        // Check the destination only if this end opened the connection. Replies on an accepted
        // connection are covered by the rule that let the client connect.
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

    /// Decides whether the process may send a datagram to the call's destination. Updates the state
    /// that the UDP socket keeps for that destination, and caches the verdict in that state.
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

/// Looks up the socket's state and the calling zone, and runs `f` with them. If `adopts` is set and
/// the socket was created before the module was loaded, first creates the socket's state.
#[inline(always)]
fn with_call<R>(
    view: &SockView<'_>,
    hook: &'static str,
    mut adopts: bool,
    f: impl Fn(&Call<'_>) -> R,
) -> R {
    // If the socket has no state and `adopts` is set, create the state outside the RCU section and
    // try once more.
    loop {
        // Read the cache generation counter before anything that the decision depends on, so that a
        // concurrent policy change invalidates whatever this call caches.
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

/// Waits for the manager to match the call's destination address to a host name in the policy, if
/// the call would otherwise be denied. A program connects as soon as it has its DNS reply, which
/// the manager may still be processing. For a TCP connection, the SYN waits instead of the process.
#[inline(never)]
fn await_host(view: &SockView<'_>) {
    if let Some((host, inside)) = with_call(view, "", false, |call| {
        let host = (!call.precedes_own_syn()).then(|| call.unknown_host())?;
        host.map(|host| (host, Sleeper::enter()))
    }) {
        hosts::ask_manager(host.zone, host.address, inside);
    }
}

/// Decides whether the process may bind the socket to the address.
pub(crate) fn bind(view: &SockView<'_>) -> Verdict {
    with_call(view, "socket_bind", false, |call| {
        let port = view.remote_port();
        call.check(SocketPermission::Bind, port, false)?;
        let policy = policy::get(call.held).filter(|it| it.class_of(call.subject) != call.subject);
        policy.map_or(Ok(()), |policy| {
            let (ends, flow) = ([call.subject; 2], view.flow());
            let context =
                AuditContext::of_call(call.hook, ends, SocketPermission::Bind, Some(&flow));
            enforce(
                policy.bind_port(call.subject, view.protocol(), port),
                &context,
            )
        })
    })
}

/// Decides whether the process may connect the socket to the address.
pub(crate) fn connect(view: &SockView<'_>) -> Verdict {
    // A call without a peer address disconnects the socket, which is always allowed.
    let Some(peer) = view.peer().filter(|_| !view.is_unspec()) else {
        return Ok(());
    };
    // If the policy has host-name rules, check a UDP destination when a datagram is sent, not at
    // `connect`. Resolvers sort a name's addresses by connecting a UDP socket to each one without
    // sending.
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

/// Decides whether the process may listen on the socket.
pub(crate) fn listen(view: &SockView<'_>) -> Verdict {
    with_call(view, "socket_listen", true, |call| {
        call.check(SocketPermission::Listen, view.local_port(), false)
            .map(|_| call.begin(Role::Passive))
    })
}

/// Decides whether the process may accept a connection on the socket.
pub(crate) fn accept(view: &SockView<'_>) -> Verdict {
    with_call(view, "socket_accept", false, |call| {
        call.check(SocketPermission::Accept, view.local_port(), false)
            .map(|grant| call.allow(Use::Accept, grant))
            .map(drop)
    })
}

/// Decides whether the process may receive on the socket. `Ok(true)` means that the module has
/// aborted the TCP connection as no longer allowed, so nothing more may be read.
pub(crate) fn receive(view: &SockView<'_>, hook: &'static str) -> Result<bool, Refused> {
    with_call(view, hook, false, |call| {
        call.check(SocketPermission::Receive, view.local_port(), false)
            .map(|grant| call.allow(Use::Receive, grant))
    })
}

/// Decides whether the process may send on the socket to the message's destination. Reserves space
/// for labels before the first packet that needs it.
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
