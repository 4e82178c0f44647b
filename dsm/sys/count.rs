// SPDX-License-Identifier: GPL-2.0

//! The per-CPU counters of the shim.

use super::bindings;

/// The first counter that is Rust's.
pub(crate) const C_END: u32 = bindings::DSM_COUNT_C_END;
/// A packet left with a label.
pub(crate) const OUT_LABELLED: u32 = bindings::DSM_COUNT_OUT_LABELLED;
/// Its label was inserted.
pub(crate) const OUT_INSERTED: u32 = bindings::DSM_COUNT_OUT_INSERTED;
/// A packet had no room for its label.
pub(crate) const OUT_NO_ROOM: u32 = bindings::DSM_COUNT_OUT_NO_ROOM;
/// An IPv6 packet was dropped on its way out.
pub(crate) const OUT_DECEIVING: u32 = bindings::DSM_COUNT_OUT_DECEIVING;
/// A packet with a verified label came in.
pub(crate) const IN_LABELLED: u32 = bindings::DSM_COUNT_IN_LABELLED;
/// A TCP segment without a label came in, of a flow whose peer is known.
pub(crate) const IN_BARE: u32 = bindings::DSM_COUNT_IN_BARE;
/// A TCP segment left without a label.
pub(crate) const OUT_BARE: u32 = bindings::DSM_COUNT_OUT_BARE;
/// A packet without a label came in.
pub(crate) const IN_UNLABELLED: u32 = bindings::DSM_COUNT_IN_UNLABELLED;
/// How many there can be.
pub(crate) const MOST: u32 = bindings::DSM_COUNTERS;

/// Adds one. Any context.
#[inline(always)]
pub(crate) fn add(counter: u32) {
    // SAFETY: the shim ignores counters that there are not.
    unsafe { bindings::dsm_count(counter) };
}

/// The processor that runs this: a task may move to another at any time. Any context.
#[inline(always)]
pub(crate) fn processor() -> usize {
    // SAFETY: it reads a number.
    unsafe { bindings::dsm_processor() as usize }
}

/// The sum over all CPUs.
pub(crate) fn sum(counter: u32) -> u64 {
    // SAFETY: as above.
    unsafe { bindings::dsm_count_sum(counter) }
}

/// Adds a predecessor's count. Any context.
pub(crate) fn add_many(counter: u32, count: u64) {
    // SAFETY: as above.
    unsafe { bindings::dsm_count_many(counter, count) };
}
