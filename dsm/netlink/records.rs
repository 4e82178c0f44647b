// SPDX-License-Identifier: GPL-2.0

//! The commands that observe the node: `records-take`, `socket-get`, `levels-set` and `capture-start`. They sleep.

use super::request::Request;
use crate::engine::netlink::numbers as attr;
use crate::engine::records::kind;
use crate::engine::{Peer, ScId, SnId};
use crate::refusal::Refusal;
use crate::state::{associations, levels, nodes, records, sockets};
use crate::sys::records::{describe_sctp, describe_socket};
use crate::sys::sync::{lock, ptrmap};
use crate::sys::{bindings::dsm_socket_info, clock};
use core::net::Ipv6Addr;
use kernel::{alloc::KVVec, prelude::*};

/// The most bytes of a packet that a capture copies. An attribute holds less than 64 KiB.
const MOST_SNAP_LENGTH: u32 = 65000;

/// `levels-set`.
pub(super) fn levels_set(request: &Request<'_>) -> Result<(), Refusal> {
    let level = request.need_u32(attr::levels::LEVEL, "level")?;
    let zones = request.bytes(attr::levels::ZONES).unwrap_or_default();
    levels::set(level, zones).map_err(|_| Refusal::Levels)
}

/// `capture-start`.
pub(super) fn capture_start(request: &Request<'_>) -> Result<(), Refusal> {
    let zone = ScId(request.need_u32(attr::capture::SCID, "scid or port")?);
    let receiver = request.need_u32(attr::capture::PORT, "scid or port")?;
    // The kernel's sockets carry the tunnels of all zones, and the management's carry keys. Port 0 is the kernel.
    if zone == ScId::KERNEL || zone == ScId::MANAGEMENT || receiver == 0 || request.port.id == 0 {
        return Err(Refusal::CaptureTarget);
    }
    let snap_length = match request.u32(attr::capture::SNAP_LENGTH) {
        None | Some(0) => MOST_SNAP_LENGTH,
        Some(length) => length.min(MOST_SNAP_LENGTH),
    };
    match request.sender.start_capture(receiver, zone, snap_length) {
        Err(error) if error == EBUSY => Err(Refusal::CaptureRunning),
        result => Ok(result?),
    }
}

/// `records-take`.
pub(crate) fn take() -> KVVec<u64> {
    records::take(clock::now())
}

/// How often one request sleeps in all, a few milliseconds each, for SCTP sockets that are locked.
const SLEEPS: u32 = 100;

/// Adds the addresses and associations of the SCTP sockets, each with its zone and its peer.
fn add_sctp(found: &mut KVVec<(dsm_socket_info, ScId, Option<Peer>)>) -> Result {
    let (mut socks, mut pushed, mut sleeps) = (KVVec::new(), Ok(()), SLEEPS);
    let one = lock::SWEEP.lock();
    sockets::sweep::for_each(|sock, _| {
        if pushed.is_ok() && sock.sock().is_sctp() {
            pushed = socks.push(sock, GFP_KERNEL);
        }
    });
    drop(one);
    pushed?;
    for sock in socks.iter() {
        let scid = sockets::owner_now(sock.sock()).ok_or(ENOMEM)?;
        for info in describe_sctp(sock, &mut sleeps)?.iter() {
            let ports = u32::from(info.peer_port) << 16 | u32::from(info.port);
            let key = associations::Key::of(ports, info.tag);
            let peer = ptrmap::read(|held| Some(key?.get(held)?.peer));
            found.push((*info, scid, peer), GFP_KERNEL)?;
        }
        ptrmap::resched();
    }
    Ok(())
}

/// `socket-get`.
pub(crate) fn sockets() -> Result<KVVec<u64>> {
    // Nothing is allocated while a bucket is locked. The margin is for sockets that are opened meanwhile.
    let room = usize::try_from(sockets::count())?.saturating_add(1024);
    let mut found = KVVec::with_capacity(room, GFP_KERNEL)?;
    sockets::sweep::list(|object, socket, peer| {
        let _ = found.push_within_capacity((describe_socket(object), socket.creator(), peer));
    });
    add_sctp(&mut found)?;
    let mut reply = KVVec::new();
    for (info, scid, peer) in found.iter().filter(|(info, ..)| info.port != 0) {
        let [high, low] = info.peer;
        let address = Ipv6Addr::from_bits(u128::from(high) << 64 | u128::from(low)).to_canonical();
        let node = ptrmap::read(|held| nodes::get(address, held).map(|node| node.snid()));
        let unknown = |snid| Peer {
            scid: ScId::KERNEL,
            snid,
        };
        let peer = match (*peer, node) {
            _ if info.peer_port == 0 => unknown(SnId::NONE),
            (Some(peer), _) => peer,
            (None, Some(snid)) => unknown(snid),
            (None, None) => Peer::OUTSIDE,
        };
        let kinds = u64::from(peer.snid.get()) << 16
            | u64::from(info.protocol) << 8
            | u64::from(info.state);
        let ports = u64::from(info.port) << 16 | u64::from(info.peer_port);
        let [a, b] = info.local;
        let zones = u64::from(scid.0) << 32 | u64::from(peer.scid.0);
        records::push(
            &mut reply,
            kind::SOCKET,
            [
                &[zones, kinds << 32 | ports, info.inode],
                &[a, b, high, low],
            ],
        )?;
    }
    Ok(reply)
}
