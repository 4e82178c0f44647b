// SPDX-License-Identifier: GPL-2.0

//! Evaluates the policy for one path of an SCTP association.

use crate::engine::flow::tcp::Role;
use crate::engine::outside::Address;
use crate::engine::protocols::Far;
use crate::engine::{Decision, Flow, Peer, Policy, Reason, Remote, ScId};
use crate::hooks::packets::{blocked, rules};
use crate::hooks::refuse;
use crate::state::associations::{Association, Key};
use crate::state::{nodes, policy};
use crate::sys::net::SockRef;
use crate::sys::sync::ptrmap::Held;
use core::net::IpAddr;

/// Returns the far end as the rules with `protocols` see it: any node, or an address outside.
pub(super) fn far_end(peer: Peer, address: IpAddr, held: &Held<'_>) -> Far {
    match peer != Peer::OUTSIDE || nodes::get(address, held).is_some() {
        true => Far::Node,
        false => Far::Outside(Address::of(address)),
    }
}

/// Decides whether a socket of the zone `owner` may have an association. `flow` is that of the
/// peer's packets.
pub(super) fn evaluate(
    policy: Option<&Policy<'_>>,
    owner: ScId,
    Association { peer, port, role }: Association,
    flow: &Flow,
    held: &Held<'_>,
) -> Decision {
    let mut remote = Remote::sender_of(flow);
    if port != 0 {
        remote.port = port;
    }
    let far = far_end(peer, flow.saddr, held);
    rules::check_reach(policy, peer, [owner; 2], |policy, own| {
        rules::decide_by_role(role, peer, own, &remote, |client, server, remote| {
            policy.sctp_association_with(client, server, remote, far)
        })
    })
}

/// Whether the current policy still allows an established association on one of its paths. `flow`
/// and `tag` are those of the peer's packets. Also keeps the association's entry from expiring.
pub(crate) fn may_stay(sock: SockRef<'_>, flow: &Flow, tag: u32, held: &Held<'_>) -> bool {
    let known = Key::of(u32::from(flow.sport) << 16 | u32::from(flow.dport), tag)
        .and_then(|key| key.get(held));
    let policy = policy::get(held);
    let policy = policy.as_ref();
    let Some(owner) = super::owner(sock, held) else {
        return refuse(policy, Reason::NoMemory).permit;
    };
    let association = match known {
        _ if blocked::revokes(owner, flow.saddr, held) => return false,
        _ if owner.is_exempt() || policy.is_none() => return true,
        Some(Association { peer, .. })
            if peer != Peer::OUTSIDE && nodes::by_id(peer.snid, held).is_none() =>
        {
            return refuse(policy, Reason::UnknownNode).permit;
        }
        Some(known) => known,
        // It is older than the module. The peer's next packet will show its zone.
        None if nodes::get(flow.saddr, held).is_some() => return true,
        None => Association {
            peer: Peer::OUTSIDE,
            port: 0,
            role: Role::Unknown,
        },
    };
    evaluate(policy, owner, association, flow, held).permit
}
