// SPDX-License-Identifier: GPL-2.0

//! May this established TCP connection go on, and may this datagram be read that lies in a queue? Asked of
//! each one after a change that may forbid it, before the command that made the change is answered, and when the
//! time of a rule is out. No packet
//! that comes in later and is now forbidden is delivered in any case; who waits for one learns by this that none
//! will come, and what came before and was not read yet is not read any more.
//!
//! Process context, no locks held; sleeps. In permissive mode every connection goes on.

use crate::engine::flow::tcp::{Role, State};
use crate::engine::host::HostId;
use crate::engine::outside::Address;
use crate::engine::packet::TCP;
use crate::engine::{Peer, Policy, Reason, Remote, ScId, SocketPermission};
use crate::hooks::packets::hosts::Host;
use crate::hooks::packets::{rules, sender};
use crate::hooks::processes::workload;
use crate::hooks::{decide, refuse};
use crate::state::sockets::{self, Tcp};
use crate::state::{self, clock, nodes, policy, udp};
use crate::sys::net::HeldSock;
use crate::sys::revoke::{self, Established, Holders, Sweep};
use crate::sys::sync::lock;
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::task::TaskRef;
use core::sync::atomic::{fence, Ordering};
use kernel::prelude::*;

/// Ends the connections that may not go on as things now are, and takes the datagrams back that may not be read.
pub(crate) fn revoke_forbidden() {
    let mut sweep = Sweep::begin();
    let mut withdrawn: u64 = 0;
    let mut any_ended = false;
    // One at a time: a socket that another command has marked has then been seen to.
    let one = lock::SWEEP.lock();
    // Whoever was asked before the change has let its packet through by now, and bound its peer.
    ptrmap::wait_for_readers();
    // And whoever queues a datagram in the name of one of those (udp_prod_queue) has done so, too.
    ptrmap::wait_for_readers();
    sockets::sweep::for_each(|sock, is_stream| {
        if is_stream {
            any_ended |= abort_if_forbidden(&mut sweep, sock, None);
            return;
        }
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

/// A second has passed. What a rule allowed until now ends as by a new policy, and idle flows expire.
pub(crate) fn each_second() {
    if policy::with(|policy, _| policy.is_none()) {
        return;
    }
    if policy::refresh_clock() {
        revoke_forbidden();
    }
    let now = clock::tick();
    udp::age(now);
    if now % 60 == 0 {
        // Flows that are in use miss the caches once, and are renewed.
        state::changed();
        workload::assign_unit_sockets();
    }
}

/// Ends the connections that a process alone holds, and may not use as the ScID that it now has.
pub(crate) fn connections_of(task: TaskRef<'_>, scid: ScId) {
    let mut sweep = Sweep::begin();
    let mut any_ended = false;
    revoke::for_each_socket(task, Holders::One, |sock| {
        any_ended |= abort_if_forbidden(&mut sweep, sock, Some(scid));
    });
    finish(sweep, any_ended);
}

/// Ends the connection of a socket if it may not go on, used by this ScID or else by those that last used it. What
/// lies in its queue is not read any more. Whether it was ended just now.
fn abort_if_forbidden(sweep: &mut Sweep, sock: HeldSock, user: Option<ScId>) -> bool {
    let ended = ptrmap::read(|held| {
        let Some(tcp) = sockets::tcp(sock.sock(), held) else {
            return false;
        };
        let state = tcp.connection.state();
        // Of a connection that is older than the module, nothing is known until its peer shows a label.
        let is_known =
            user.is_some() || state.role() != Role::Unknown || tcp.connection.peer().is_some();
        let is_forbidden = |at| !may_continue((tcp, state), &at, user, held);
        let ended = is_known
            && revoke::established(&sock).is_some_and(is_forbidden)
            && tcp.connection.end(state);
        if ended {
            // Whoever asks now whether it may receive sees that, or what it caches goes here.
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

/// Waits until what was ended stays so.
fn finish(sweep: Sweep, any_ended: bool) {
    if any_ended {
        // Whoever was about to cache that it may receive has removed that by now.
        ptrmap::wait_for_readers();
    }
    let ended = sweep.end();
    if ended > 0 {
        pr_notice!("aborted {ended} connections that are no longer permitted\n");
    }
}

/// Whether a connection may go on.
fn may_continue(
    (tcp, state): (&Tcp, State),
    at: &Established,
    user: Option<ScId>,
    held: &Held<'_>,
) -> bool {
    let (owner, own_port, policy) = (tcp.owner(), tcp.ruled_port(at.port), policy::get(held));
    let policy = policy.as_ref();
    let scid = policy::socket_scid(policy, owner, TCP, own_port);
    // A process may be waiting in a call that was allowed.
    let may = |user: ScId, permission| {
        decide(policy, user, |policy| {
            policy.socket(user, nodes::own(), scid, permission)
        })
        .permit
    };
    let [sender, receiver] = user.map_or(tcp.users(), |user| [user; 2]);
    if owner.is_exempt() {
        return true;
    }
    if !(tcp.is_kernel()
        || may(sender, SocketPermission::Send) && may(receiver, SocketPermission::Receive))
    {
        return false;
    }
    let source = match (tcp.connection.peer(), nodes::get(at.remote, held)) {
        (Some(peer), _) if sender::check_peer_address(state, at.remote, peer, held).is_none() => {
            peer
        }
        // The node is expelled, or has another address.
        (Some(_), _) => return refuse(policy, Reason::UnknownNode).permit,
        // From behind NAT a node is outside.
        (None, Some(_)) if nodes::is_unmapped(at.local, held) => Peer::OUTSIDE,
        // It has shown no label yet; its next packet is asked for one.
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
        // An earlier rule may have allowed it by its address.
        tcp.connection.set_host(state, pattern);
    }
    decision.permit
}
