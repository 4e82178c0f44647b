// SPDX-License-Identifier: GPL-2.0

//! What the commands of the netlink family mean (`proto/netlink/dsi.yaml`). Senders and attribute
//! types have been checked in `sys/shim/genl.c`; here each command is carried out whole or refused with
//! a reason. Decides nothing about packets or processes.
#![forbid(unsafe_code)]

pub(crate) mod records;
pub(crate) mod transfer;

use crate::audit;
use crate::counters::{self, Event};
use crate::engine::{image, network, Phase, ScId, SnId};
use crate::hooks::files::shared;
use crate::hooks::processes::{containers, workload};
use crate::hooks::sockets::{identity, revoke};
use crate::refusal::Refusal;
use crate::state::{
    self, fetching, hosts,
    keys::Key,
    launch,
    networks::{Kind, List},
    nodes::{self, Map, NodeSet, MOST_ADDRESSES},
    policy, program_signer, signers, sockets, tasks, transport,
};
use crate::sys::{
    addrs, cms,
    genl::{self, attribute, Port, Request},
    net, packet, params,
    secret::Secret,
    sync::{lock, ptrmap},
    task::TaskRef,
    transit,
};
use core::net::IpAddr;
use core::sync::atomic::{AtomicBool, Ordering};
use kernel::{alloc::KVec, prelude::*};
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

/// `status-get`, as far as it is not the counters.
pub(crate) fn status() -> genl::Status {
    let map = nodes::MAP.lock();
    let cluster = map.as_ref().and_then(|map| map.cluster().copied());
    genl::Status {
        mode: policy::mode().number(),
        policy_version: policy::version(),
        policy_epoch: policy::epoch(),
        snid: nodes::own().get(),
        has_cluster: cluster.is_some(),
        cluster: cluster.unwrap_or_default(),
        key_epoch: map.as_ref().map_or(0, |map| map.key_epoch()),
        nodes: map.as_ref().map_or(0, |map| map.count() as u32),
        tasks: tasks::count(),
        sockets: sockets::count(),
        anchor: signers::has_anchor(),
        phase: policy::phase().number(),
        signers_version: signers::version(),
        image_format: image::FORMAT,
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

/// Whether a node has lost an address since the last [`sweep`].
static IS_SWEEP_DUE: AtomicBool = AtomicBool::new(false);

/// Runs a change of the node map that returns whether a node has lost an address.
fn change_addresses(f: impl FnOnce(&mut Map) -> Result<bool, Refusal>) -> Result<(), Refusal> {
    IS_SWEEP_DUE.fetch_or(change(f)?, Ordering::Release);
    Ok(())
}

/// Revokes what those changes forbid. `genl.c` calls it after each command, or once for a batch.
pub(crate) fn sweep() {
    if IS_SWEEP_DUE.swap(false, Ordering::Acquire) {
        counters::add(Event::MapSweep);
        revoke::revoke_forbidden();
    }
}

/// A required attribute.
fn need<'a>(request: &Request<'a>, attr: u16, name: &'static str) -> Result<&'a [u8], Refusal> {
    request.bytes(attr).ok_or(Refusal::Missing { attr, name })
}

fn need_number(request: &Request<'_>, attr: u16, name: &'static str) -> Result<u32, Refusal> {
    request.number(attr).ok_or(Refusal::Missing { attr, name })
}

fn need_node(request: &Request<'_>, attr: u16) -> Result<SnId, Refusal> {
    node_of(attr, need_number(request, attr, "snid")?)
}

fn node_of(attr: u16, found: u32) -> Result<SnId, Refusal> {
    SnId::node(found).ok_or(Refusal::SnidRange { attr, found })
}

/// `config-set`. What can be refused for its value is looked at before anything is set; the anchor
/// goes first, because only it cannot be taken back.
pub(crate) fn config_set(request: &Request<'_>) -> Result<(), Refusal> {
    let (snid, cluster) = (
        request.number(attribute::CONFIG_SNID),
        request.array::<16>(attribute::CONFIG_CLUSTER),
    );
    let (anchor, phase) = (
        request.bytes(attribute::CONFIG_ANCHOR),
        request.number(attribute::CONFIG_PHASE),
    );
    let guards = request.number(attribute::CONFIG_GUARD_METADATA).is_some();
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
        .map(|snid| node_of(attribute::CONFIG_SNID, snid))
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

/// `signers-set`.
pub(crate) fn signers_set(request: &Request<'_>) -> Result<(), Refusal> {
    signers::change(
        need(request, attribute::POLICY_DATA, "data")?,
        need(request, attribute::POLICY_SIGNATURE, "signature")?,
    )
}

/// `node-release`.
pub(crate) fn node_release(request: &Request<'_>) -> Result<(), Refusal> {
    policy::release(
        need(request, attribute::POLICY_DATA, "data")?,
        need(request, attribute::POLICY_SIGNATURE, "signature")?,
    )
}

/// `policy-begin`.
pub(crate) fn policy_begin(request: &Request<'_>) -> Result<(), Refusal> {
    let size = need_number(request, attribute::POLICY_SIZE, "size")?;
    TRANSFERS.lock().begin(request.port(), size)
}

/// `policy-data`.
pub(crate) fn policy_data(request: &Request<'_>) -> Result<(), Refusal> {
    let offset = need_number(request, attribute::POLICY_OFFSET, "offset")?;
    let data = need(request, attribute::POLICY_DATA, "data")?;
    TRANSFERS.lock().data(request.port(), offset, data)
}

/// `policy-commit`; the version that is in force now. Closes the transaction in any case.
pub(crate) fn policy_commit(request: &Request<'_>) -> Result<u64, Refusal> {
    let transfer = TRANSFERS.lock().take(request.port());
    let image = transfer.ok_or(Refusal::NoTransfer)?.complete()?;
    let signature = need(request, attribute::POLICY_SIGNATURE, "signature")?;
    let version = policy::install(image, signature)?;
    workload::assign_unit_sockets();
    revoke::revoke_forbidden();
    audit::policy_changed();
    Ok(version)
}

/// `policy-abort`.
pub(crate) fn policy_abort(port: Port) -> Result<(), Refusal> {
    let transfer = TRANSFERS.lock().take(port);
    transfer.map(drop).ok_or(Refusal::NoTransfer)
}

/// A netlink socket was closed.
pub(crate) fn port_released(port: Port) {
    let transfer = TRANSFERS.lock().take(port);
    drop(transfer);
}

/// `node-set`.
pub(crate) fn node_set(request: &Request<'_>) -> Result<(), Refusal> {
    let snid = need_node(request, attribute::NODE_SNID)?;
    let (count, sent) = request.addresses();
    if count as usize > MOST_ADDRESSES {
        return Err(Refusal::Addresses {
            found: count,
            most: MOST_ADDRESSES,
        });
    }
    let mut addresses = KVec::new();
    for bytes in sent {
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
        request.number(attribute::NODE_KEY_EPOCH),
        request.array(attribute::NODE_TX_KEY),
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
pub(crate) fn node_del(request: &Request<'_>) -> Result<(), Refusal> {
    let snid = need_node(request, attribute::NODE_SNID)?;
    change_addresses(|map| map.delete_node(snid).map(|()| true))
}

/// `networks-set`.
pub(crate) fn networks_set(request: &Request<'_>) -> Result<(), Refusal> {
    let networks = request
        .bytes(attribute::NETWORKS_NETWORKS)
        .unwrap_or_default();
    let unlisted = request
        .bytes(attribute::NETWORKS_UNLISTED)
        .unwrap_or_default();
    let snid = match request.number(attribute::NETWORKS_SNID) {
        None if unlisted.is_empty() => SnId::NONE,
        _ => need_node(request, attribute::NETWORKS_SNID)?,
    };
    let kind = if snid.is_none() {
        Kind::Private
    } else {
        Kind::Routed
    };
    let mut list = List::new();
    list.read(kind, networks, attribute::NETWORKS_NETWORKS)?;
    list.read(Kind::Unlisted, unlisted, attribute::NETWORKS_UNLISTED)?;
    change_addresses(|map| map.set_networks(snid, list))
}

/// `blocked-set`.
pub(crate) fn blocked_set(request: &Request<'_>) -> Result<(), Refusal> {
    let attr = attribute::NETWORKS_NETWORKS;
    let mut list = List::new();
    list.read(Kind::Blocked, request.bytes(attr).unwrap_or_default(), attr)?;
    change_addresses(|map| map.set_blocked(list))
}

/// `pods-set`.
pub(crate) fn pods_set(request: &Request<'_>) -> Result<(), Refusal> {
    let entries = request.bytes(attribute::PODS_ENTRIES).unwrap_or_default();
    let stamp = need_number(request, attribute::PODS_STAMP, "stamp")?;
    let prunes = request.number(attribute::PODS_PRUNE) == Some(1);
    let mut map = nodes::MAP.lock();
    let pods = &mut map.as_mut().ok_or(Refusal::NoMemory)?.pods;
    IS_SWEEP_DUE.fetch_or(pods.set(entries, stamp, prunes)?, Ordering::Release);
    Ok(())
}

/// `transport-set`.
pub(crate) fn transport_set(request: &Request<'_>) -> Result<(), Refusal> {
    match request.number(attribute::TRANSPORT_LABEL_OPTION) {
        Some(found) if !network::is_label_option(found) => {
            return Err(Refusal::LabelOption { found })
        }
        Some(number) => packet::set_label_option(number as u8),
        None => {}
    }
    if let Some(fetches) = request.number(attribute::TRANSPORT_FETCHING) {
        transit::set_fetching(fetches != 0).map_err(|_| Refusal::NoMemory)?;
    }
    for (attr, is_verified) in [
        (attribute::TRANSPORT_VERIFIED, true),
        (attribute::TRANSPORT_UNVERIFIED, false),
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
    if let Some(probing) = request.number(attribute::TRANSPORT_PROBING) {
        transport::set_probing(probing != 0);
    }
    state::changed();
    Ok(())
}

/// `hosts-set`.
pub(crate) fn hosts_set(request: &Request<'_>) -> Result<(), Refusal> {
    hosts::set(need(request, attribute::HOSTS_ENTRIES, "entries")?)
}

/// `dns-reset`.
pub(crate) fn dns_reset(request: &Request<'_>) -> Result<(), Refusal> {
    let streams = need(request, attribute::HOSTS_ENTRIES, "entries")?;
    revoke::reset_lookups(|id| streams.chunks(8).any(|it| it == id.to_ne_bytes()));
    Ok(())
}

/// One step of `node-get`: the node after `after`.
pub(crate) fn node_next(after: u32) -> Option<genl::Node> {
    nodes::MAP.lock().as_mut()?.next(after)
}

/// `key-set`.
pub(crate) fn key_set(request: &Request<'_>) -> Result<(), Refusal> {
    let epoch = need_number(request, attribute::KEY_EPOCH, "epoch")?;
    let secret = request
        .array(attribute::KEY_SECRET)
        .map(|bytes| Secret::new(*bytes));
    let activate = request
        .array(attribute::KEY_ACTIVE)
        .is_some_and(|[active]| *active != 0);
    change(|map| map.set_key(epoch, secret, activate))
}

/// `task-get`. Any context.
pub(crate) fn task_get(task: TaskRef<'_>) -> ScId {
    ptrmap::read(|held| tasks::scid(task, held))
}

/// `task-get` with `peer-of`: the zone that owns the other end of an AF_UNIX connection.
pub(crate) fn peer_get(sock: net::SockRef<'_>) -> Option<ScId> {
    sockets::owner_now(sock.unix_peer()?.sock())
}

/// `task-set`: all threads of the task's process. With `adopt` it has to be in the default zone, and its sockets follow.
/// Rules then see its listening sockets under `port`, unless that is 0.
pub(crate) fn task_set(task: TaskRef<'_>, scid: ScId, adopt: bool, port: u16) -> Result {
    if adopt && (task_get(task) != ScId::DEFAULT || workload::holds_mptcp(task)) {
        return Err(EBUSY);
    }
    if adopt {
        shared::adopting(task, scid)?;
    }
    tasks::set_process(task, scid)?;
    launch::forget(task);
    containers::entered(task, scid);
    identity::leave(task, scid);
    let adopted = match adopt {
        true => workload::adopt_sockets(task, scid, port),
        false => Ok(()),
    };
    revoke::connections_of(task, scid);
    adopted
}
