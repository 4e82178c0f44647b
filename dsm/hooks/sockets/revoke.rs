// SPDX-License-Identifier: GPL-2.0

//! Revocation: aborts the TCP connections and SCTP associations, and discards the queued datagrams,
//! that are no longer allowed. It runs when a rule expires, and after each change that may forbid traffic,
//! such as loading a policy. The packet hooks already deny new packets; revocation also wakes
//! blocked readers, and removes data that arrived earlier but is still unread.
//!
//! Process context; no lock is held; sleeps. Permissive mode revokes only what a quarantine forbids.

use crate::engine::flow::tcp::{Role, State};
use crate::engine::host::{HostId, DNS_PORT};
use crate::engine::outside::Address;
use crate::engine::packet::TCP;
use crate::engine::{Flow, Peer, Policy, Reason, Remote, ScId, SocketPermission};
use crate::hooks::packets::hosts::Host;
use crate::hooks::packets::{blocked, egress, rules, sender, unmapped};
use crate::hooks::processes::workload;
use crate::hooks::{decide, refuse};
use crate::state::networks::{self, Kind};
use crate::state::sockets::{self, Tcp};
use crate::state::{self, associations, clock, hosts, nodes, policy, udp};
use crate::sys::net::HeldSock;
use crate::sys::revoke::{self, Established, Holders, Sweep};
use crate::sys::sync::lock;
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::task::TaskRef;
use core::sync::atomic::{fence, Ordering};
use kernel::prelude::*;

/// Aborts every connection that the current policy forbids, and discards every queued datagram that
/// it forbids.
pub(crate) fn revoke_forbidden() {
    let mut sweep = Sweep::begin();
    let mut withdrawn: u64 = 0;
    let mut any_ended = false;
    // Allow only one scan of the sockets at a time. This scan can then skip a connection that is
    // flagged as aborted, because the scan that flagged it has finished.
    let one = lock::SWEEP.lock();
    // Wait for an RCU grace period, so that packet hooks still using the old policy have queued
    // their packets and recorded each connection's peer before the sockets are scanned.
    ptrmap::wait_for_readers();
    // Wait for a second RCU grace period. UDP may leave a datagram that the old policy allowed on
    // `udp_prod_queue`, for another CPU to move to the socket's receive queue.
    ptrmap::wait_for_readers();
    sockets::sweep::for_each(|sock, is_stream| {
        if is_stream {
            any_ended |= abort_if_forbidden(&mut sweep, sock, None);
            return;
        }
        if sock.sock().is_sctp() {
            sweep.check_associations(sock);
            return;
        }
        super::unix::end_if_quarantined(sock.sock());
        let taken = sock.withdraw();
        if taken > 0 {
            withdrawn = withdrawn.saturating_add(taken);
            ptrmap::resched();
        }
    });
    drop(one);
    finish(sweep, any_ended);
    if withdrawn > 0 {
        pr_notice!("dropped {withdrawn} unread datagrams that are no longer permitted\n");
    }
}

/// Runs once a second. If a time-limited rule has just expired, aborts the connections and discards
/// the queued datagrams that are no longer allowed. Also frees the state that UDP sockets keep for
/// idle peers.
pub(crate) fn each_second() {
    if policy::with(|policy, _| policy.is_none()) {
        return;
    }
    if policy::refresh_clock() {
        revoke_forbidden();
    }
    let now = clock::tick();
    udp::age(now);
    if associations::is_due(now) {
        associations::expire(check_associations);
    }
    if now % 60 == 0 {
        // Invalidate all cached decisions once a minute, so that active UDP flows do not expire as
        // idle. A flow's time of last use is updated by the full check, which a cached decision
        // skips.
        state::changed();
        workload::assign_unit_sockets();
    }
}

/// Checks every SCTP association against the current policy.
fn check_associations() {
    let mut sweep = Sweep::begin();
    let one = lock::SWEEP.lock();
    sockets::sweep::for_each(|sock, _| {
        if sock.sock().is_sctp() {
            sweep.check_associations(sock);
        }
    });
    drop(one);
    sweep.end();
}

/// Aborts the TCP connections that a process may not use in its new zone `scid`. Connections that
/// another process also holds are left alone.
pub(crate) fn connections_of(task: TaskRef<'_>, scid: ScId) {
    let mut sweep = Sweep::begin();
    let mut any_ended = false;
    revoke::for_each_socket(task, Holders::One, |sock| {
        any_ended |= abort_if_forbidden(&mut sweep, sock, Some(scid));
    });
    finish(sweep, any_ended);
}

/// Aborts the TCP connections to name servers whose stream IDs the manager has chosen. It does not
/// wait for that, because other zones' connections wait for the manager.
pub(crate) fn reset_lookups(is_chosen: impl Fn(u64) -> bool) {
    let mut sweep = Sweep::begin();
    let one = lock::SWEEP.lock();
    sockets::sweep::for_each(|sock, _| {
        let is_lookup = revoke::established(&sock).is_some_and(|at| at.remote_port == DNS_PORT);
        if is_lookup && is_chosen(hosts::stream_id(sock.sock())) {
            sweep.reset(sock);
        }
    });
    drop(one);
    sweep.leave();
}

/// Aborts a socket's TCP connection if it is no longer allowed, which also makes its unread data
/// unreadable. The socket permissions are checked for the zone `user` if given, and otherwise for
/// the zones that last sent and received on the socket. Returns whether this call aborted the
/// connection.
fn abort_if_forbidden(sweep: &mut Sweep, sock: HeldSock, user: Option<ScId>) -> bool {
    let ended = ptrmap::read(|held| {
        let Some(tcp) = sockets::tcp(sock.sock(), held) else {
            return false;
        };
        let state = tcp.connection.state();
        // The peer's zone is unknown for a connection opened before the module was loaded, until
        // the peer sends a label. Skip such a connection, unless a process that holds it is
        // changing its zone.
        let is_known =
            user.is_some() || state.role() != Role::Unknown || tcp.connection.peer().is_some();
        let is_forbidden = |at| !may_continue((tcp, state), &at, user, held);
        let ended = is_known
            && revoke::established(&sock).is_some_and(is_forbidden)
            && tcp.connection.end(state);
        if ended {
            // Pairs with the fence in `Call::allow`: a concurrent receive either sees the abort, or
            // has its cached permission cleared here.
            fence(Ordering::SeqCst);
            tcp.forget_uses();
        }
        ended
    });
    if ended {
        sweep.abort(sock);
    }
    ended
}

/// Waits until the connection aborts that a scan of the sockets has started are complete, and logs
/// their number.
fn finish(sweep: Sweep, any_ended: bool) {
    if any_ended {
        // Wait for an RCU grace period. A concurrent receive call may have cached its permission on
        // a connection that was just aborted, and clears that permission before the grace period
        // ends.
        ptrmap::wait_for_readers();
    }
    let ended = sweep.end();
    if ended > 0 {
        pr_notice!("aborted {ended} connections that are no longer permitted\n");
    }
}

/// Whether the current policy still allows an established TCP connection, and still lets the zones
/// that use its socket send and receive.
fn may_continue(
    (tcp, state): (&Tcp, State),
    at: &Established,
    user: Option<ScId>,
    held: &Held<'_>,
) -> bool {
    let (owner, own_port, policy) = (tcp.owner(), tcp.ruled_port(at.port), policy::get(held));
    let policy = policy.as_ref();
    let scid = policy::socket_scid(policy, owner, TCP, own_port);
    // Check the permissions to send and receive on the socket as well as the network rules, because
    // a process may be blocked in a call that an earlier policy allowed.
    let may = |user: ScId, permission| {
        decide(policy, user, |policy| {
            policy.socket(user, nodes::own(), scid, permission)
        })
        .permit
    };
    let [sender, receiver] = user.map_or(tcp.users(), |user| [user; 2]);
    if blocked::revokes(owner, at.remote, held) {
        return false;
    }
    if owner.is_exempt() {
        return true;
    }
    if !(tcp.is_kernel()
        || may(sender, SocketPermission::Send) && may(receiver, SocketPermission::Receive))
    {
        return false;
    }
    let inbound = Flow {
        protocol: TCP,
        saddr: at.remote,
        daddr: at.local,
        sport: at.remote_port,
        dport: at.port,
    };
    // A container's private address may hide a listed one.
    let is_unlisted = |policy| {
        unmapped::is_unlisted_flow(policy, &inbound, held)
            && networks::owner(Kind::Private, at.local, held).is_none()
    };
    let source = match (tcp.connection.peer(), nodes::get(at.remote, held)) {
        (None, _) if policy.is_some_and(is_unlisted) => {
            return refuse(policy, Reason::UnknownNode).permit
        }
        (Some(peer), _) if sender::check_peer_address(state, at.remote, peer, held).is_none() => {
            peer
        }
        // Deny the connection, because the peer's node has been removed from the cluster or has
        // changed its address.
        (Some(_), _) => return refuse(policy, Reason::UnknownNode).permit,
        // Treat the peer as `outside` if the connection's local address is not in the table of node
        // addresses, as behind NAT. The peer sends no labels to such an address.
        (None, Some(_)) if nodes::is_unmapped(at.local, held) => Peer::OUTSIDE,
        // Keep a connection whose peer node has sent no label yet. The receive hook will check the
        // peer's next packet.
        (None, Some(_)) => return true,
        (None, None) => Peer::OUTSIDE,
    };
    let port = if state.peer_port() == 0 {
        at.remote_port
    } else {
        state.peer_port()
    };
    let remote = Remote {
        address: Address::of(at.remote),
        port,
        own_port,
    };
    // Azure's load balancer connects from one of these addresses.
    let is_guarded = policy.is_some_and(|policy| egress::is_guarded(policy, &remote));
    if source == Peer::OUTSIDE && state.role() != Role::Passive && is_guarded {
        let client = nodes::local(owner);
        if !decide(policy, owner, |it| it.metadata_service(client, &remote)).permit {
            return false;
        }
    }
    let ask = |policy: Option<&Policy<'_>>| {
        rules::check_reach(policy, source, [scid, owner], |policy, target| {
            rules::decide_connection(policy, state.role(), source, target, &remote)
        })
    };
    let Some(policy) =
        policy.filter(|policy| source == Peer::OUTSIDE && policy.meta().has_host_names())
    else {
        return ask(policy).permit;
    };
    let host = Host {
        zone: owner,
        address: remote.address,
        remembered: tcp.connection.host(),
    };
    let (decision, pattern) = host.decide(policy, held, &|policy| ask(Some(policy)));
    if pattern != HostId::NONE {
        // Remember which of the policy's host-name patterns allows this connection, so that later
        // checks can use it. None may be remembered yet, if a rule for the peer's address allowed
        // the connection until now.
        tcp.connection.set_host(state, pattern);
    }
    decision.permit
}
