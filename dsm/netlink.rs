// SPDX-License-Identifier: GPL-2.0

//! The commands of the netlink family (`proto/netlink/dsi.yaml`). This file has those that change the policy, the keys
//! and the node map. [`dispatch`] has checked the sender; each command is carried out whole or refused with a reason.
#![forbid(unsafe_code)]

mod answers;
pub(crate) mod batch;
pub(crate) mod dispatch;
pub(crate) mod dump;
pub(crate) mod events;
mod records;
mod request;
mod status;
mod tasks;
pub(crate) mod transfer;

use crate::audit;
use crate::engine::netlink::numbers::{self as attr, operation};
use crate::engine::{network, Phase, SnId};
use crate::hooks::processes::workload;
use crate::hooks::sockets::revoke;
use crate::refusal::Refusal;
use crate::state::{
    self, fetching, hosts,
    keys::Key,
    networks::{Kind, List},
    nodes::{self, Map, NodeSet, MOST_ADDRESSES},
    policy, program_signer, quarantine, signers, transport,
};
use crate::sys::{
    addrs, cms,
    genl::{
        self,
        message::{Message, SMALL},
        Port,
    },
    packet, params,
    secret::Secret,
    sync::{lock, ptrmap},
    transit,
};
use core::net::IpAddr;
use kernel::{alloc::KVec, prelude::*};
use request::Request;
use transfer::TRANSFERS;

/// What commands and packet path share: anchor, node map, keys, policy. Made before the hooks are
/// claimed, dropped after they have been given back.
pub(crate) struct State {
    // Dropped in this order.
    _addresses: addrs::Watch,
    _shared: Shared,
}

/// Node map and policy, while the module is loaded.
struct Shared;

impl Drop for Shared {
    fn drop(&mut self) {
        policy::clear();
        quarantine::clear();
        hosts::clear();
        signers::clear();
        program_signer::clear();
        let map = {
            let mut map = nodes::MAP.lock();
            if let Some(map) = map.as_mut() {
                // In its place, for what is taken out is a copy.
                map.forget_keys();
            }
            map.take()
        };
        // Waits for readers, so not under the lock.
        drop(map);
    }
}

impl State {
    /// Sets it up.
    pub(crate) fn new() -> Result<Self> {
        lock::init();
        audit::init();
        let map = Map::new()?;
        *nodes::MAP.lock() = Some(map);
        let shared = Shared;
        Ok(Self {
            _addresses: addrs::Watch::new()?,
            _shared: shared,
        })
    }
}

/// Reads the certificates that the module was given.
pub(crate) fn load_certificates() -> Result {
    load_certificate("anchor", params::anchor(), |der| {
        signers::set_anchor(der).map_err(|refusal| refusal.errno())
    })?;
    load_certificate(
        "program_signer",
        params::program_signer(),
        program_signer::set,
    )
}

/// Reads the certificate that a parameter names.
fn load_certificate(
    parameter: &str,
    path: Option<&CStr>,
    set: impl FnOnce(&[u8]) -> Result,
) -> Result {
    let Some(path) = path else {
        return Ok(());
    };
    cms::read(path, set)
        .and_then(|set| set)
        .inspect_err(|error| {
            pr_err!(
            "cannot load {parameter}={} (error {}): specify a readable X.509 certificate in DER\n",
            path.to_str().unwrap_or("(not UTF-8)"),
            -error.to_errno()
        );
        })
}

/// The registered family: commands come in. The last thing at load, the first to go at unload.
pub(crate) struct Family(Option<genl::Registration>);

impl Family {
    /// Registers it.
    pub(crate) fn register() -> Result<Self> {
        Ok(Self(Some(genl::Registration::new()?)))
    }
}

impl Drop for Family {
    fn drop(&mut self) {
        self.0 = None;
        TRANSFERS.lock().clear();
    }
}

/// Runs a change of the node map.
fn change<T>(f: impl FnOnce(&mut Map) -> Result<T, Refusal>) -> Result<T, Refusal> {
    let mut map = nodes::MAP.lock();
    // Without a map nothing is set up, and no command comes in.
    let result = f(map.as_mut().ok_or(Refusal::NoMemory)?)?;
    state::changed();
    Ok(result)
}

/// Runs a change of the node map that returns whether a node has lost an address.
fn change_addresses(f: impl FnOnce(&mut Map) -> Result<bool, Refusal>) -> Result<(), Refusal> {
    batch::note_change(change(f)?);
    Ok(())
}

fn need_node(request: &Request<'_>, attr: u16) -> Result<SnId, Refusal> {
    node_of(attr, request.need_u32(attr, "snid")?)
}

fn node_of(attr: u16, found: u32) -> Result<SnId, Refusal> {
    SnId::node(found).ok_or(Refusal::SnidRange { attr, found })
}

/// `config-set`. What can be refused for its value is looked at before anything is set; the anchor
/// goes first, because only it cannot be taken back.
fn config_set(request: &Request<'_>) -> Result<(), Refusal> {
    let (snid, cluster) = (
        request.u32(attr::config::SNID),
        request.array::<16>(attr::config::CLUSTER),
    );
    let (anchor, phase) = (
        request.bytes(attr::config::ANCHOR),
        request.u32(attr::config::PHASE),
    );
    let guards = request.u32(attr::config::GUARD_METADATA).is_some();
    if snid.is_none() && cluster.is_none() && anchor.is_none() && phase.is_none() && !guards {
        return Err(Refusal::Missing {
            attr: 0,
            name: "snid, cluster, anchor or phase",
        });
    }
    let phase = phase
        .map(|found| Phase::from_number(found).ok_or(Refusal::UnknownPhase { found }))
        .transpose()?;
    let snid = snid
        .map(|snid| node_of(attr::config::SNID, snid))
        .transpose()?;
    if let Some(cluster) = cluster {
        policy::check_cluster(cluster)?;
    }
    if let Some(anchor) = anchor {
        signers::set_anchor(anchor)?;
    }
    if let Some(cluster) = cluster {
        policy::set_cluster(cluster)?;
    }
    if let Some(snid) = snid {
        change(|map| map.set_snid(snid))?;
        policy::pin_first_snid(snid);
    }
    let is_guard_new = guards && policy::guard_metadata();
    if phase.is_some_and(policy::set_phase) || snid.is_some() || is_guard_new {
        revoke::revoke_forbidden();
    }
    Ok(())
}

/// `quarantine-set`.
fn quarantine_set(request: &Request<'_>) -> Result<(), Refusal> {
    if quarantine::set(request.bytes(attr::quarantine::ZONES).unwrap_or_default())? {
        revoke::revoke_forbidden();
    }
    Ok(())
}

/// `signers-set`.
fn signers_set(request: &Request<'_>) -> Result<(), Refusal> {
    signers::change(
        request.need(attr::policy::DATA, "data")?,
        request.need(attr::policy::SIGNATURE, "signature")?,
    )
}

/// `node-release`.
fn node_release(request: &Request<'_>) -> Result<(), Refusal> {
    policy::release(
        request.need(attr::policy::DATA, "data")?,
        request.need(attr::policy::SIGNATURE, "signature")?,
    )
}

/// `policy-begin`.
fn policy_begin(request: &Request<'_>) -> Result<(), Refusal> {
    let size = request.need_u32(attr::policy::SIZE, "size")?;
    TRANSFERS.lock().begin(request.port, size)
}

/// `policy-data`.
fn policy_data(request: &Request<'_>) -> Result<(), Refusal> {
    let offset = request.need_u32(attr::policy::OFFSET, "offset")?;
    let data = request.need(attr::policy::DATA, "data")?;
    TRANSFERS.lock().data(request.port, offset, data)
}

/// `policy-commit`. Replies with the active version. Closes the transaction in any case.
fn policy_commit(request: &Request<'_>) -> Result<(), Refusal> {
    // Allocated first, so that an installed policy is never reported as failed.
    let mut reply = Message::reply_to(request.sender, operation::POLICY_COMMIT, SMALL)?;
    let transfer = TRANSFERS.lock().take(request.port);
    let image = transfer.ok_or(Refusal::NoTransfer)?.complete()?;
    let signature = request.need(attr::policy::SIGNATURE, "signature")?;
    let version = policy::install(image, signature)?;
    workload::assign_unit_sockets();
    revoke::revoke_forbidden();
    audit::policy_changed();
    reply.u64(attr::policy::VERSION, version);
    Ok(reply.send_to(request.sender)?)
}

/// `policy-abort`.
fn policy_abort(request: &Request<'_>) -> Result<(), Refusal> {
    let transfer = TRANSFERS.lock().take(request.port);
    transfer.map(drop).ok_or(Refusal::NoTransfer)
}

/// A netlink socket was closed.
pub(crate) fn port_released(port: Port) {
    let transfer = TRANSFERS.lock().take(port);
    drop(transfer);
    batch::port_released(port);
}

/// `node-set`.
fn node_set(request: &Request<'_>) -> Result<(), Refusal> {
    let snid = need_node(request, attr::node::SNID)?;
    let count = request.all(attr::node::ADDRESS).count();
    if count > MOST_ADDRESSES {
        return Err(Refusal::Addresses {
            found: count as u32,
            most: MOST_ADDRESSES,
        });
    }
    let mut addresses = KVec::new();
    for bytes in request.all(attr::node::ADDRESS).map(|it| it.payload) {
        let address = if let Ok(four) = <[u8; 4]>::try_from(bytes) {
            IpAddr::from(four)
        } else if let Ok(sixteen) = <[u8; 16]>::try_from(bytes) {
            IpAddr::from(sixteen)
        } else {
            return Err(Refusal::AddressLength { found: bytes.len() });
        };
        addresses.push(address, GFP_KERNEL)?;
    }
    let key = match (
        request.u32(attr::node::KEY_EPOCH),
        request.array(attr::node::TX_KEY),
    ) {
        (Some(epoch), Some(bytes)) => Some(Key {
            epoch,
            secret: Secret::new(*bytes),
        }),
        (None, None) => None,
        (Some(_), None) => return Err(Refusal::EpochWithoutKey),
        (None, Some(_)) => return Err(Refusal::KeyWithoutEpoch),
    };
    if key.is_some() {
        ptrmap::read(|held| fetching::before_key(snid, held));
    }
    let addresses = (count > 0).then_some(addresses);
    change_addresses(|map| {
        map.set_node(NodeSet {
            snid,
            addresses,
            key,
        })
    })
}

/// `node-del`.
fn node_del(request: &Request<'_>) -> Result<(), Refusal> {
    let snid = need_node(request, attr::node::SNID)?;
    change_addresses(|map| map.delete_node(snid).map(|()| true))
}

/// `networks-set`.
fn networks_set(request: &Request<'_>) -> Result<(), Refusal> {
    let networks = request.bytes(attr::networks::NETWORKS).unwrap_or_default();
    let unlisted = request.bytes(attr::networks::UNLISTED).unwrap_or_default();
    let snid = match request.u32(attr::networks::SNID) {
        None if unlisted.is_empty() => SnId::NONE,
        _ => need_node(request, attr::networks::SNID)?,
    };
    let kind = if snid.is_none() {
        Kind::Private
    } else {
        Kind::Routed
    };
    let mut list = List::new();
    list.read(kind, networks, attr::networks::NETWORKS)?;
    list.read(Kind::Unlisted, unlisted, attr::networks::UNLISTED)?;
    change_addresses(|map| map.set_networks(snid, list))
}

/// `blocked-set`.
fn blocked_set(request: &Request<'_>) -> Result<(), Refusal> {
    let attr = attr::networks::NETWORKS;
    let mut list = List::new();
    list.read(Kind::Blocked, request.bytes(attr).unwrap_or_default(), attr)?;
    change_addresses(|map| map.set_blocked(list))
}

/// `pods-set`.
fn pods_set(request: &Request<'_>) -> Result<(), Refusal> {
    let entries = request.bytes(attr::pods::ENTRIES).unwrap_or_default();
    let stamp = request.need_u32(attr::pods::STAMP, "stamp")?;
    let prunes = request.is_set(attr::pods::PRUNE);
    let mut map = nodes::MAP.lock();
    let pods = &mut map.as_mut().ok_or(Refusal::NoMemory)?.pods;
    batch::note_change(pods.set(entries, stamp, prunes)?);
    Ok(())
}

/// `transport-set`.
fn transport_set(request: &Request<'_>) -> Result<(), Refusal> {
    match request.u32(attr::transport::LABEL_OPTION) {
        Some(found) if !network::is_label_option(found) => {
            return Err(Refusal::LabelOption { found })
        }
        Some(number) => packet::set_label_option(number as u8),
        None => {}
    }
    if let Some(fetches) = request.u32(attr::transport::FETCHING) {
        transit::set_fetching(fetches != 0).map_err(|_| Refusal::NoMemory)?;
    }
    for (attr, is_verified) in [
        (attr::transport::VERIFIED, true),
        (attr::transport::UNVERIFIED, false),
    ] {
        for bytes in request
            .bytes(attr)
            .unwrap_or_default()
            .chunks(2)
            .filter_map(<[u8]>::first_chunk)
        {
            transport::set_verified(SnId::from_u16(u16::from_ne_bytes(*bytes)), is_verified);
        }
    }
    if let Some(probing) = request.u32(attr::transport::PROBING) {
        transport::set_probing(probing != 0);
    }
    state::changed();
    Ok(())
}

/// `hosts-set`.
fn hosts_set(request: &Request<'_>) -> Result<(), Refusal> {
    hosts::set(request.need(attr::hosts::ENTRIES, "entries")?)
}

/// `dns-reset`.
fn dns_reset(request: &Request<'_>) -> Result<(), Refusal> {
    let streams = request.need(attr::hosts::ENTRIES, "entries")?;
    revoke::reset_lookups(|id| streams.chunks(8).any(|it| it == id.to_ne_bytes()));
    Ok(())
}

/// `key-set`.
fn key_set(request: &Request<'_>) -> Result<(), Refusal> {
    let epoch = request.need_u32(attr::key::EPOCH, "epoch")?;
    let secret = request
        .array(attr::key::SECRET)
        .map(|bytes| Secret::new(*bytes));
    let activate = request.is_set(attr::key::ACTIVE);
    change(|map| map.set_key(epoch, secret, activate))
}
