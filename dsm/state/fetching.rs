// SPDX-License-Identifier: GPL-2.0

//! The keys that the manager has to fetch, in a cluster that is too large for all keys in advance (docs/operate/large-clusters.md).
//!
//! A packet to a node without a key gets a provisional label, under this node's key to itself and an epoch that no node
//! accepts. It is held behind routing until the key is there, and then sealed again like a translated packet. Any context.

use super::nodes::{self, Node};
use super::snid_set::SnIdSet;
use super::transport;
use crate::engine::{Label, ScId, SnId};
use crate::sys::sync::ptrmap::Held;
use crate::sys::transit;
use core::sync::atomic::{AtomicBool, Ordering};

/// Flips the epoch of a provisional label. The two valid epochs are consecutive.
const PROVISIONAL: u8 = 0x80;

/// The nodes that a packet was sent to, and that have no key yet.
static WANTED: SnIdSet = SnIdSet::empty();
/// The nodes whose packets are held. One that is not ready in time leaves this set and stays wanted, so it delays traffic once.
static AWAITED: SnIdSet = SnIdSet::empty();
/// Whether the manager has not been asked for some wanted node.
static HAS_NEWS: AtomicBool = AtomicBool::new(false);

/// The epoch and key of a provisional label, if a zone's packets to this node need one.
///
/// Probes never do, because their result ends the wait. Nor do the kernel's resets and errors: they answer a contact or a
/// management connection, which would make a server's node a contact of all others.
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

/// The key of a label, if it is a provisional one of this node.
#[inline]
pub(crate) fn provisional_key<'a>(label: &Label, held: &'a Held<'_>) -> Option<&'a [u8; 16]> {
    if !transit::has_fetched() || label.snid != nodes::own() {
        return None;
    }
    nodes::by_id(label.snid, held)?.rx(label.epoch ^ PROVISIONAL)
}

/// Notes a packet to a node. Returns whether it has to be held, which only one with a genuine label does.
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
        // In this order, so that another CPU does not take the node for one that has timed out.
        AWAITED.set(snid, true);
        WANTED.set(snid, true);
        HAS_NEWS.store(true, Ordering::Release);
    }
    true
}

/// Call before a node gets a key. If it is the first, packets wait for the path, also if the other node has asked for the contact.
pub(crate) fn before_key(snid: SnId, held: &Held<'_>) {
    if transit::is_fetching()
        && snid != nodes::own()
        && nodes::by_id(snid, held).is_none_or(|node| node.tx().is_none())
    {
        AWAITED.set(snid, true);
    }
}

/// Whether packets to a node are held.
pub(crate) fn is_awaited(snid: SnId) -> bool {
    AWAITED.contains(snid)
}

/// Ends the wait for a node if its key and its path are ready, or if a packet has waited too long.
pub(crate) fn refresh(snid: SnId, is_overdue: bool, held: &Held<'_>) {
    let is_ready = |node: &Node| node.tx().is_some() && transport::is_settled(snid);
    if AWAITED.contains(snid) && (is_overdue || nodes::by_id(snid, held).is_none_or(is_ready)) {
        AWAITED.set(snid, false);
        // Sockets have cached provisional labels.
        super::changed();
    }
}

/// Whether a node has become wanted since the last call.
pub(crate) fn take_news() -> bool {
    HAS_NEWS.swap(false, Ordering::Acquire)
}

/// Fills `list` with the nodes that still lack a key, and forgets the others. Returns how many it has written.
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
