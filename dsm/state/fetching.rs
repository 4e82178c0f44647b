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

/// Marks the provisional label of a packet that is queued until its destination's key arrives. The
/// value is XORed into the label's key number. No node accepts the result, because the two valid
/// key numbers are consecutive.
const PROVISIONAL: u8 = 0x80;

/// The nodes that packets were sent to, but for which this node has no key yet.
static WANTED: SnIdSet = SnIdSet::empty();
/// The nodes to which outgoing packets are being queued, until the node's key has arrived and the
/// manager's test packets have reached it. After a timeout a node leaves this set but stays in
/// `WANTED`, so that a missing key delays traffic only once.
static AWAITED: SnIdSet = SnIdSet::empty();
/// Whether a node's key has been found missing since the manager was last notified of missing keys.
static HAS_NEWS: AtomicBool = AtomicBool::new(false);

/// Returns the key number and key for a provisional label, if a zone's packets to `node` must be
/// queued. They are queued until the node's key has arrived and the manager's test packets have
/// reached the node.
///
/// Packets from DSI's own programs are never queued, because they include these test packets. Nor
/// are the kernel's resets and ICMP errors: they also answer connections to DSI's server, whose
/// node would then fetch every other node's key.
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

/// Returns the key that verifies a provisional label, or `None` if `label` is not one. The local
/// node puts a provisional label on an outgoing packet while the key for the packet's destination
/// is missing.
#[inline]
pub(crate) fn provisional_key<'a>(label: &Label, held: &'a Held<'_>) -> Option<&'a [u8; 16]> {
    if !transit::has_fetched() || label.snid != nodes::own() {
        return None;
    }
    nodes::by_id(label.snid, held)?.rx(label.epoch ^ PROVISIONAL)
}

/// Whether an outgoing packet must be queued, because the destination node's key is missing or the
/// manager's test packets have not yet reached that node. Adds a missing key to those that the
/// manager must fetch. Returns false and changes nothing if `is_genuine` reports that the packet's
/// label is forged.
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
        // Add the node to `AWAITED` before `WANTED`. If another CPU found it only in `WANTED`, that
        // CPU would conclude that the wait for the node's key had timed out, and would not queue
        // its packets.
        AWAITED.set(snid, true);
        WANTED.set(snid, true);
        HAS_NEWS.store(true, Ordering::Release);
    }
    true
}

/// Starts queueing the packets to a node if the manager fetches keys on demand and this node's key
/// is still missing. Call this before installing a key for a node, so that packets do not leave
/// until the manager's test packets have reached that node.
pub(crate) fn before_key(snid: SnId, held: &Held<'_>) {
    if transit::is_fetching()
        && snid != nodes::own()
        && nodes::by_id(snid, held).is_none_or(|node| node.tx().is_none())
    {
        AWAITED.set(snid, true);
    }
}

/// Whether outgoing packets to a node are being queued, because the key for labelling them is
/// missing or the manager's test packets have not yet reached the node.
pub(crate) fn is_awaited(snid: SnId) -> bool {
    AWAITED.contains(snid)
}

/// Stops queueing the packets to a node if its key has arrived and the manager's test packets have
/// reached it or are not needed. Also stops if `is_overdue` says that a queued packet has waited
/// too long.
pub(crate) fn refresh(snid: SnId, is_overdue: bool, held: &Held<'_>) {
    let is_ready = |node: &Node| node.tx().is_some() && transport::is_settled(snid);
    if AWAITED.contains(snid) && (is_overdue || nodes::by_id(snid, held).is_none_or(is_ready)) {
        AWAITED.set(snid, false);
        // Make sockets compute their labels again. While they waited for the node's key, they may
        // have cached a provisional label that no node accepts.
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
