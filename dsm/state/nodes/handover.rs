// SPDX-License-Identifier: GPL-2.0

//! Passes the table of node addresses and keys from the old module to the new one during an
//! upgrade. The records are ordered so that the new module can apply each one as if it were a
//! netlink command.

use super::{NodeSet, MAP};
use crate::engine::SnId;
use crate::refusal::Refusal;
use crate::state::keys::Key;
use crate::state::networks::{Kind, List};
use crate::sys::handover::{kind, Record, Sink};
use crate::sys::secret::Secret;
use core::net::{IpAddr, Ipv6Addr};
use kernel::{alloc::KVec, prelude::*};

/// Writes the local node's IDs and secrets, and every node's addresses, keys and IP networks, for
/// the new module during an upgrade.
pub(crate) fn export(sink: &mut Sink) -> Result {
    let map = MAP.lock();
    let map = map.as_ref().ok_or(EINVAL)?;
    sink.put(
        kind::IDENTITY,
        &[map.snid.get().into()],
        map.cluster.as_ref().map_or(&[], |it| it),
    );
    for key in map.ring.secrets.iter() {
        let is_active = map.ring.active == Some(key.epoch);
        sink.put(
            kind::SECRET,
            &[key.epoch.into(), is_active.into()],
            key.secret.bytes(),
        );
    }
    for (snid, node) in map.nodes.iter() {
        let mut addresses = KVec::new();
        for address in node.addresses.iter() {
            let address = match address {
                IpAddr::V4(address) => address.to_ipv6_mapped(),
                IpAddr::V6(address) => *address,
            };
            addresses.extend_from_slice(&address.octets(), GFP_KERNEL)?;
        }
        sink.put(kind::NODE, &[snid.get().into()], &addresses);
        for key in node.keys.iter() {
            sink.put(
                kind::NODE_KEY,
                &[snid.get().into(), key.epoch.into()],
                key.secret.bytes(),
            );
        }
    }
    map.networks.export(sink)?;
    map.pods.export(sink)
}

/// Applies one record of node IDs, addresses, keys or IP networks that the old module has passed on
/// during an upgrade.
pub(crate) fn import(record: &Record<'_>) -> Result<(), Refusal> {
    let mut map = MAP.lock();
    let map = map.as_mut().ok_or(Refusal::NoMemory)?;
    let [first, second] = record.first();
    let snid = SnId::from_u16(first as u16);
    let sixteen = record.bytes.first_chunk::<16>();
    let secret = || sixteen.map(|bytes| Secret::new(*bytes));
    match record.kind {
        kind::IDENTITY => {
            map.cluster = sixteen.copied();
            map.set_snid(snid)
        }
        kind::POD => map.pods.set(record.bytes, first as u32, false).map(drop),
        kind::BLOCKED => {
            let mut list = List::new();
            list.read(Kind::Blocked, record.bytes, 0)?;
            map.set_blocked(list).map(drop)
        }
        kind::SECRET => map.set_key(first as u32, secret(), second != 0),
        kind::NODE => {
            let mut addresses = KVec::new();
            for octets in record
                .bytes
                .chunks(16)
                .filter_map(<[u8]>::first_chunk::<16>)
            {
                addresses.push(Ipv6Addr::from(*octets).to_canonical(), GFP_KERNEL)?;
            }
            map.set_node(NodeSet {
                snid,
                addresses: Some(addresses),
                key: None,
            })
            .map(drop)
        }
        kind::NODE_KEY => {
            let key = secret().map(|secret| Key {
                epoch: second as u32,
                secret,
            });
            map.set_node(NodeSet {
                snid,
                addresses: None,
                key,
            })
            .map(drop)
        }
        _ => {
            let (networks, unlisted) = record
                .bytes
                .split_at_checked(second as usize)
                .ok_or(Refusal::NoMemory)?;
            let mut list = List::new();
            list.read(
                if snid.is_none() {
                    Kind::Private
                } else {
                    Kind::Routed
                },
                networks,
                0,
            )?;
            list.read(Kind::Unlisted, unlisted, 0)?;
            map.set_networks(snid, list).map(drop)
        }
    }
}
