// SPDX-License-Identifier: GPL-2.0

//! Tracks which nodes labelled packets are known to reach. Some networks drop the IP option that
//! carries the label. Unless the policy is enforcing, packets to a node are therefore labelled only
//! after a labelled probe from the manager has reached that node.

use super::nodes::{self, VERIFIED};
use super::policy;
use crate::engine::{Mode, SnId};
use crate::sys::handover::{kind, Record, Sink};
use crate::sys::{packet, transit};
use core::sync::atomic::{AtomicBool, Ordering};
use kernel::error::Result;

/// Whether the manager sends probes to test that labelled packets reach the other nodes. Without
/// probes, the module assumes that labels reach every node.
static PROBING: AtomicBool = AtomicBool::new(false);

/// Sets whether the manager sends probes to test that labelled packets reach the other nodes. The
/// caller must then invalidate the cached labels.
pub(crate) fn set_probing(probing: bool) {
    // The caller has already stored the set of nodes that labelled packets are known to reach.
    // Release ordering publishes that set before `PROBING`, so that packets to those nodes are
    // never sent unlabelled in between.
    PROBING.store(probing, Ordering::Release);
}

/// Sets whether labels are known to reach a node. The caller must then invalidate the cached
/// labels.
pub(crate) fn set_verified(snid: SnId, verified: bool) {
    VERIFIED.set(snid, verified);
}

/// Whether packets to a node get labels. Any context.
#[inline(always)]
pub(crate) fn carries_labels(snid: SnId) -> bool {
    !PROBING.load(Ordering::Acquire)
        || snid == nodes::own()
        || VERIFIED.contains(snid)
        || policy::mode() == Mode::Enforcing
}

/// Whether packets that were queued for a node may be sent as soon as the key for their labels has
/// arrived. They may if a labelled test packet from the manager has reached the node, or if both
/// those tests and encryption are off. Any context.
pub(crate) fn is_settled(snid: SnId) -> bool {
    VERIFIED.contains(snid) || !PROBING.load(Ordering::Relaxed) && !transit::is_encrypting()
}

/// Passes the settings for carrying labels, such as their IP option number, to the new module
/// during an upgrade. Also passes the set of nodes that labelled packets are known to reach.
pub(crate) fn export(sink: &mut Sink) {
    let settings = [
        packet::label_option().into(),
        PROBING.load(Ordering::Relaxed).into(),
        transit::is_fetching().into(),
    ];
    sink.put(kind::TRANSPORT, &settings, &[]);
    for (index, word) in (0..).zip(&VERIFIED.0) {
        sink.put(kind::VERIFIED, &[index, word.load(Ordering::Relaxed)], &[]);
    }
}

/// Restores one record that the old module passes on during an upgrade. It holds either the
/// settings for carrying labels, such as their IP option number, or a part of the set of nodes that
/// labelled packets are known to reach.
pub(crate) fn import(record: &Record<'_>) -> Result {
    let [first, second, fetching] = record.first();
    if record.kind == kind::TRANSPORT {
        packet::set_label_option(first as u8);
        set_probing(second != 0);
        transit::set_fetching(fetching != 0)?;
    } else if let Some(word) = VERIFIED.0.get(first as usize) {
        word.store(second, Ordering::Relaxed);
    }
    Ok(())
}
