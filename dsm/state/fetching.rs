// SPDX-License-Identifier: GPL-2.0

//! Tracks the keys that the manager must fetch on demand, in a cluster that is too large to
//! distribute all keys in advance (docs/operate/large-clusters.md).
//!
//! A packet to a node without a key gets a provisional label, with this node's key to itself and an
//! epoch that no node accepts. It is held after routing until the key arrives, and is then resealed
//! like a packet after NAT. Any context.

use super::nodes::{self, Node};
use super::snid_set::SnIdSet;
use super::transport;
use crate::engine::{Label, ScId, SnId};
use crate::sys::sync::ptrmap::Held;
use crate::sys::transit;
use core::sync::atomic::{AtomicBool, Ordering};

/// XORed into the epoch of a provisional label. The result is never valid, because the two valid
/// epochs are consecutive.
const PROVISIONAL: u8 = 0x80;

/// The nodes that packets were sent to, but for which this node has no key yet.
static WANTED: SnIdSet = SnIdSet::empty();
/// The nodes for which packets are being held. After a timeout a node leaves this set but stays in
/// `WANTED`, so it delays traffic only once.
static AWAITED: SnIdSet = SnIdSet::empty();
/// Whether `WANTED` has a node that has not been reported to the manager yet.
static HAS_NEWS: AtomicBool = AtomicBool::new(false);

/// Returns the epoch and key for a provisional label, if a zone's packets to this node must wait
/// for its key.
///
/// Probes never wait, because their result is what ends the wait. Nor do the kernel's resets and
/// errors: they also answer management connections, so a server's node would fetch the keys of all
/// others.
#[inline(always)]
pub(crate) fn provisional<'a>(
    node: &Node,
    zone: ScId,
    held: &'a Held<'_>,
) -> Option<(u8, &'a [u8; 16])> {
    if transit::is_fetching() {
        provisional_if_awaited(node, zone, held)
    } else {
        None
    }
}

fn provisional_if_awaited<'a>(
    node: &Node,
    zone: ScId,
    held: &'a Held<'_>,
) -> Option<(u8, &'a [u8; 16])> {
    if zone.is_exempt() || node.tx().is_some() && !AWAITED.contains(node.snid()) {
        return None;
    }
    let (epoch, key) = nodes::by_id(nodes::own(), held)?.tx()?;
    Some((epoch ^ PROVISIONAL, key))
}

/// Returns the key that verifies a label, if it is one of this node's provisional labels.
#[inline]
pub(crate) fn provisional_key<'a>(label: &Label, held: &'a Held<'_>) -> Option<&'a [u8; 16]> {
    if !transit::has_fetched() || label.snid != nodes::own() {
        return None;
    }
    nodes::by_id(label.snid, held)?.rx(label.epoch ^ PROVISIONAL)
}

/// Whether a packet to a node must be held until the node's key arrives. Marks a missing key as
/// wanted. Only a packet with a genuine label has either effect.
pub(crate) fn must_wait(node: &Node, is_genuine: impl FnOnce() -> bool) -> bool {
    let snid = node.snid();
    let is_new = transit::is_fetching()
        && node.tx().is_none()
        && snid != nodes::own()
        && !WANTED.contains(snid);
    if !(is_new || AWAITED.contains(snid)) || !is_genuine() {
        return false;
    }
    if is_new {
        // Set `AWAITED` first. Otherwise another CPU could take the node for one that has timed
        // out.
        AWAITED.set(snid, true);
        WANTED.set(snid, true);
        HAS_NEWS.store(true, Ordering::Release);
    }
    true
}

/// Must be called before a node's key is installed. If it is the first key, packets are held until
/// the path is verified, even if the other node requested the contact.
pub(crate) fn before_key(snid: SnId, held: &Held<'_>) {
    if transit::is_fetching()
        && snid != nodes::own()
        && nodes::by_id(snid, held).is_none_or(|node| node.tx().is_none())
    {
        AWAITED.set(snid, true);
    }
}

/// Whether packets to a node are being held until its key and path are ready.
pub(crate) fn is_awaited(snid: SnId) -> bool {
    AWAITED.contains(snid)
}

/// Stops holding packets for a node if its key and path are ready, or if a packet has waited too
/// long.
pub(crate) fn refresh(snid: SnId, is_overdue: bool, held: &Held<'_>) {
    let is_ready = |node: &Node| node.tx().is_some() && transport::is_settled(snid);
    if AWAITED.contains(snid) && (is_overdue || nodes::by_id(snid, held).is_none_or(is_ready)) {
        AWAITED.set(snid, false);
        // Invalidate the provisional labels that sockets have cached.
        super::changed();
    }
}

/// Whether another node's key has become wanted since the last call.
pub(crate) fn take_news() -> bool {
    HAS_NEWS.swap(false, Ordering::Acquire)
}

/// Fills `list` with the wanted nodes that still lack a key, and removes the others from `WANTED`.
/// Returns the number of entries written.
pub(crate) fn wanted(list: &mut [u16], held: &Held<'_>) -> usize {
    let lacking = WANTED.iter().filter(|snid| {
        let lacks = transit::is_fetching()
            && nodes::by_id(*snid, held).is_some_and(|node| node.tx().is_none());
        WANTED.set(*snid, lacks);
        lacks
    });
    list.iter_mut()
        .zip(lacking)
        .map(|(slot, snid)| *slot = snid.get() as u16)
        .count()
}
