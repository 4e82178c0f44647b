// SPDX-License-Identifier: GPL-2.0

//! Which nodes labelled packets are known to reach. Some networks drop IP options, so until a policy is enforced, a
//! label is sent only where the manager's probes have passed.

use super::{nodes, policy};
use crate::engine::{Mode, SnId};
use crate::handover::kind;
use crate::sys::handover::{Record, Sink};
use crate::sys::net;
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Whether the manager verifies paths. Otherwise all count as verified.
static PROBING: AtomicBool = AtomicBool::new(false);

/// One bit for each SnID.
static VERIFIED: [AtomicU64; 1 << 10] = [const { AtomicU64::new(0) }; 1 << 10];

fn bit(snid: SnId) -> Option<(&'static AtomicU64, u64)> {
    Some((VERIFIED.get(snid.get() as usize / 64)?, 1 << (snid.get() % 64)))
}

/// The caller then invalidates the cached labels.
pub(crate) fn set_probing(probing: bool) {
    PROBING.store(probing, Ordering::Relaxed);
}

/// The caller then invalidates the cached labels.
pub(crate) fn set_verified(snid: SnId, verified: bool) {
    match bit(snid) {
        Some((word, bit)) if verified => word.fetch_or(bit, Ordering::Relaxed),
        Some((word, bit)) => word.fetch_and(!bit, Ordering::Relaxed),
        None => 0,
    };
}

/// Whether packets to a node get labels. Any context.
#[inline]
pub(crate) fn carries_labels(snid: SnId) -> bool {
    !PROBING.load(Ordering::Relaxed)
        || snid == nodes::own()
        || bit(snid).is_some_and(|(word, bit)| word.load(Ordering::Relaxed) & bit != 0)
        || policy::mode() == Mode::Enforcing
}

/// Passes on the label's option number, and the verified paths.
pub(crate) fn export(sink: &mut Sink) {
    sink.put(kind::TRANSPORT, &[net::label_option().into(), PROBING.load(Ordering::Relaxed).into()], &[]);
    for (index, word) in (0..).zip(&VERIFIED) {
        sink.put(kind::VERIFIED, &[index, word.load(Ordering::Relaxed)], &[]);
    }
}

/// Takes one of these records.
pub(crate) fn import(record: &Record<'_>) {
    let [first, second] = record.first();
    if record.kind == kind::TRANSPORT {
        net::set_label_option(first as u8);
        set_probing(second != 0);
    } else if let Some(word) = VERIFIED.get(first as usize) {
        word.store(second, Ordering::Relaxed);
    }
}
