// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the kernel's tables of SCTP sockets, and proposes rules for the associations that services have opened. The
//! tables exist only while the module `sctp` is loaded, and reading them does not load it.

use std::{collections::BTreeMap, net::IpAddr, path::Path};

use dsi_engine::{ScId, SnId, protocols::SCTP};

use super::{
    existing::Existing,
    ports::{Listeners, Port, is_loopback},
    propose::{Allow, Zone},
    root::Root,
};

/// The state of a listening socket, as for TCP.
const LISTENING: &str = "10";

/// The server of an association.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Server {
    port: u16,
    /// Its addresses; none if it is on this machine.
    addresses: Vec<IpAddr>,
}

/// The rows of a table, split into columns.
fn rows<T>(root: &Root, table: &Path, read: impl Fn(&[&str]) -> Option<T>) -> Vec<T> {
    let text = root.read(table).ok().flatten().unwrap_or_default();
    let rows = text.lines().skip(1);
    rows.filter_map(|row| read(&Vec::from_iter(row.split_whitespace())))
        .collect()
}

/// The addresses with which some columns begin. A star marks the primary one.
fn addresses(columns: &[&str]) -> Vec<IpAddr> {
    let each = columns.iter().map(|it| it.trim_start_matches('*').parse());
    let each = each.map_while(Result::ok);
    each.map(|it: IpAddr| it.to_canonical()).collect()
}

/// The listening sockets by inode, each with whether it is bound to loopback. The range of ephemeral ports does not
/// matter, because those of the mobile networks, such as 36412 and 38412, are within it.
pub(crate) fn listeners(root: &Root, proc: &Path) -> Vec<(u64, (Port, bool))> {
    rows(root, &proc.join("net/sctp/eps"), |row| {
        let [_, _, _, state, _, port, _, inode, bound @ ..] = row else {
            return None;
        };
        let is_local = addresses(bound).into_iter().all(is_loopback);
        let port = Port::sctp(port.parse().ok()?);
        (*state == LISTENING).then_some((inode.parse().ok()?, (port, is_local)))
    })
}

/// The servers of the associations that were not accepted, by the inode of the client's socket.
pub(crate) fn servers(root: &Root, proc: &Path) -> BTreeMap<u64, Vec<Server>> {
    let listening = listeners(root, proc);
    let opened = rows(root, &proc.join("net/sctp/assocs"), |row| {
        let [inode, own_port, port, ends @ ..] = row.get(10..)? else {
            return None;
        };
        let own_port = Port::sctp(own_port.parse().ok()?);
        let (own, far) = ends.split_at(ends.iter().position(|it| *it == "<->")?);
        let (own, mut addresses) = (addresses(own), addresses(&far[1..]));
        addresses.retain(|it| !is_loopback(*it) && !own.contains(it));
        addresses.sort_unstable();
        let (inode, port) = (inode.parse().ok()?, port.parse().ok()?);
        let is_accepted = listening.iter().any(|(_, it)| it.0 == own_port);
        (!is_accepted).then_some((inode, Server { port, addresses }))
    });
    let mut servers = BTreeMap::<u64, Vec<_>>::new();
    for (inode, server) in opened {
        servers.entry(inode).or_default().push(server);
    }
    servers
}

/// Lets each zone open the associations that its services have now. Without a rule it could not even create their
/// sockets. A zone to which the existing policy grants any SCTP gets none.
pub(crate) fn connect(
    zones: &mut [Zone],
    running: &BTreeMap<String, Listeners>,
    existing: Option<&Existing<'_>>,
) {
    let of = |zone: &Zone| Vec::from_iter(zone.units.iter().filter_map(|it| running.get(it)));
    let has_sctp = |zone: &Zone| {
        existing.filter(|_| zone.known).is_some_and(|it| {
            let (policy, zone) = (it.compiled().policy(), ScId(zone.scid));
            policy.has_sctp_grant(zone)
                || !policy.protocol_socket(zone, SnId::NONE, SCTP).is_refusal()
        })
    };
    for n in 0..zones.len() {
        if zones[n].held_back.is_some() || has_sctp(&zones[n]) {
            continue;
        }
        let mut ports = BTreeMap::<String, Vec<Port>>::new();
        for server in of(&zones[n]).into_iter().flat_map(|it| &it.sctp_servers) {
            let port = Port::sctp(server.port);
            let listens = |zone: &&Zone| of(zone).iter().any(|it| it.ports.contains_key(&port));
            let to = if server.addresses.is_empty() {
                let own = zones
                    .iter()
                    .filter(|it| it.held_back.is_none())
                    .find(listens);
                own.map_or("default", |it| &it.name).to_owned()
            } else {
                let to = Vec::from_iter(server.addresses.iter().map(IpAddr::to_string)).join(" ");
                let remark =
                    format!("REVIEW: if {to} is a node, name the SCTP server's zone instead");
                zones[n]
                    .remarks
                    .extend((!ports.contains_key(&to)).then_some(remark));
                to
            };
            ports.entry(to).or_default().push(port);
        }
        let from = zones[n].name.clone();
        zones[n]
            .allows
            .extend(ports.into_iter().map(|(to, ports)| Allow {
                from: from.clone(),
                to,
                ports,
                unix: Vec::new(),
            }));
    }
}
