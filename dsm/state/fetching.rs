// SPDX-License-Identifier: GPL-2.0

//! Tracks the keys that the manager must fetch on demand, in a cluster that is too large to
//! distribute all keys in advance (docs/operate/large-clusters.md).
//!
//! A packet to a node whose key is missing gets a provisional label, which is made with the local
//! node's own key and carries a key epoch (rotation number) that no node accepts. The packet is
//! queued after routing until the key arrives, and then gets its real label. All functions here
//! work in any context.

use super::nodes::{self, Node};
use super::snid_set::SnIdSet;
use super::transport;
use crate::engine::{Label, ScId, SnId};
use crate::sys::sync::ptrmap::Held;
use crate::sys::transit;
use core::sync::atomic::{AtomicBool, Ordering};

/// XORed into the key epoch (rotation number) in the label of a packet that waits for its
/// destination's key. No node accepts the result, because the two valid epochs are consecutive.
const PROVISIONAL: u8 = 0x80;

/// The nodes that packets were sent to, but for which this node has no key yet.
static WANTED: SnIdSet = SnIdSet::empty();
/// The nodes to which outgoing packets are queued until the node's key and route are ready. After a
/// timeout a node leaves this set but stays in `WANTED`, so that its missing key delays traffic
/// only once.
static AWAITED: SnIdSet = SnIdSet::empty();
/// Whether a node's key has been found missing since the manager was last notified of missing keys.
static HAS_NEWS: AtomicBool = AtomicBool::new(false);

/// Returns the key and key epoch for a provisional label, if a zone's packets to this node must be
/// queued until the node's key and route are ready.
///
/// The management zone's packets never wait, because its probes test the route and so end the wait.
/// The kernel's resets and ICMP errors never wait either: they also answer management connections,
/// so the node that runs the server would fetch every other node's key.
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

/// Returns the key that verifies a provisional label, which this node puts on a packet that waits
/// for its destination's key. Returns `None` for any other label.
#[inline]
pub(crate) fn provisional_key<'a>(label: &Label, held: &'a Held<'_>) -> Option<&'a [u8; 16]> {
    if !transit::has_fetched() || label.snid != nodes::own() {
        return None;
    }
    nodes::by_id(label.snid, held)?.rx(label.epoch ^ PROVISIONAL)
}

/// Whether a packet to a node must be queued until the node's key and route are ready. If the key
/// is missing, notes that the manager must fetch it. If `is_genuine` rejects the packet's label,
/// returns false and notes nothing.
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
        // Add the node to `AWAITED` before `WANTED`. A node that is only in `WANTED` counts as
        // timed out, so another CPU would not queue its packets to that node.
        AWAITED.set(snid, true);
        WANTED.set(snid, true);
        HAS_NEWS.store(true, Ordering::Release);
    }
    true
}

/// Starts queueing packets to a node whose first key is about to be installed, if keys are fetched
/// on demand. The packets then wait until the manager has tested the route, even if the key arrives
/// unrequested because the other node sent first. Call this before installing any key for a node.
pub(crate) fn before_key(snid: SnId, held: &Held<'_>) {
    if transit::is_fetching()
        && snid != nodes::own()
        && nodes::by_id(snid, held).is_none_or(|node| node.tx().is_none())
    {
        AWAITED.set(snid, true);
    }
}

/// Whether packets to a node are being queued until its key has arrived and the manager has tested
/// the route to it.
pub(crate) fn is_awaited(snid: SnId) -> bool {
    AWAITED.contains(snid)
}

/// Stops queueing packets to a node once its key has arrived and the route to it is ready, or if a
/// packet has waited too long.
pub(crate) fn refresh(snid: SnId, is_overdue: bool, held: &Held<'_>) {
    let is_ready = |node: &Node| node.tx().is_some() && transport::is_settled(snid);
    if AWAITED.contains(snid) && (is_overdue || nodes::by_id(snid, held).is_none_or(is_ready)) {
        AWAITED.set(snid, false);
        // Invalidate the provisional labels that sockets cached while they waited for the node's
        // key.
        super::changed();
    }
}

/// Whether a packet has needed a missing key of another node since the last call, so that the
/// manager must be notified.
pub(crate) fn take_news() -> bool {
    HAS_NEWS.swap(false, Ordering::Acquire)
}

/// Fills `list` with the SnIDs of the nodes whose keys the manager must still fetch, and stops
/// requesting keys that are no longer missing. Returns the number of entries written.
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
