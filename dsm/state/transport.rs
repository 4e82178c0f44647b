// SPDX-License-Identifier: GPL-2.0

//! Tracks the nodes that labelled packets are known to reach. Some networks drop IP options, so
//! until a policy is enforced, labels are sent only on paths that the manager's probes have
//! verified.

use super::nodes::{self, VERIFIED};
use super::policy;
use crate::engine::{Mode, SnId};
use crate::sys::handover::{kind, Record, Sink};
use crate::sys::{packet, transit};
use core::sync::atomic::{AtomicBool, Ordering};
use kernel::error::Result;

/// Whether the manager probes the paths to other nodes. If it does not, every path counts as
/// verified.
static PROBING: AtomicBool = AtomicBool::new(false);

/// Sets whether the manager probes paths. The caller must then invalidate the cached labels.
pub(crate) fn set_probing(probing: bool) {
    // Release ordering publishes the paths that the same command has verified first, so that they
    // never lose their labels.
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

/// Whether the path to a node is ready for held packets: the manager has verified it, or will not
/// move it into the tunnel. Any context.
pub(crate) fn is_settled(snid: SnId) -> bool {
    VERIFIED.contains(snid) || !PROBING.load(Ordering::Relaxed) && !transit::is_encrypting()
}

/// Exports the settings of `transport-set` and the verified paths, for a module replacement.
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

/// Imports one record of the previous module's transport settings or verified paths.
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
