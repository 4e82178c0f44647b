// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Asks the policy engine about one connection under an imported policy.

use std::net::IpAddr;

use dsi_engine::{
    Image, Peer, Policy, Remote, ScId, SnId,
    container::{Container, Placement, Pod},
    host,
    outside::Address,
};
use dsp_schema::analysis::Compiled;

/// The source port of every client. No rule names this port.
const EPHEMERAL: u16 = 40_000;

/// One end of a connection.
#[derive(Clone, Copy, Debug)]
pub struct End<'a> {
    pub peer: Peer,
    pub address: IpAddr,
    /// The host name that has resolved to the address, if any.
    pub name: Option<&'a str>,
}

/// A pod on the given node.
pub fn pod(compiled: &Compiled, namespace: &str, labels: &[(&str, &str)], node: u16) -> Peer {
    let peer = started_pod(compiled, namespace, labels, node);
    peer.unwrap_or_else(|| panic!("{namespace} {labels:?}: two zones tie"))
}

/// `None` if the pod cannot start, because the selectors of two zones tie.
pub fn started_pod(
    compiled: &Compiled,
    namespace: &str,
    labels: &[(&str, &str)],
    node: u16,
) -> Option<Peer> {
    let container = Container {
        pod: Some(Pod { namespace, labels }),
        ..Container::default()
    };
    match Image::validate(compiled.image()).unwrap().place(&container) {
        Placement::Zone { zone, .. } => Some(Peer {
            scid: zone,
            snid: SnId::from_u16(node),
        }),
        Placement::Tie { .. } => None,
        Placement::Unselected => panic!("{namespace} {labels:?}: no zone"),
    }
}

pub fn node(node: u16) -> Peer {
    Peer {
        scid: ScId::DEFAULT,
        snid: SnId::from_u16(node),
    }
}

/// The verdict for `TCP`, `UDP`, `SCTP` or `ping`, whose port is 0. The reply to an allowed datagram must pass too.
pub fn allows(policy: &Policy<'_>, from: End<'_>, to: End<'_>, protocol: &str, port: u16) -> bool {
    let own = if port == 0 { 0 } else { EPHEMERAL };
    let (other, port, own_port) = match to.peer == Peer::OUTSIDE {
        true => (to, port, own),
        false => (from, own, port),
    };
    let remote = Remote {
        address: Address::of(other.address),
        port,
        own_port,
    };
    let (client, server) = (from.peer, to.peer);
    let decide = |policy: Policy<'_>| match protocol {
        "TCP" => policy.network_connect(client, server, &remote).permit,
        "SCTP" => policy.sctp_association(client, server, &remote).permit,
        _ => {
            let request = policy.network_datagram(client, server, &remote).permit;
            let reply = policy.network_reply(server, client, &remote.back(client, server));
            assert!(reply.permit || !request, "no reply from {to:?} to {from:?}");
            request
        }
    };
    let has_name = |pattern| {
        to.name
            .is_some_and(|it| host::covers(pattern, it.as_bytes()))
    };
    let mut grants = (policy.host_grants()).filter(|it| has_name(policy.host_pattern(it)));
    decide(*policy) || grants.any(|it| decide(policy.named(it.host)))
}
