// SPDX-License-Identifier: GPL-2.0

//! The module's state: the policy, the nodes and their keys, and the ScIDs of tasks and sockets.
//! Every hook reads it, so reading takes no lock. Access decisions are made in `hooks`, not here.
#![forbid(unsafe_code)]

pub(crate) mod associations;
pub(crate) mod clock;
pub(crate) mod features;
pub(crate) mod fetching;
pub(crate) mod files;
pub(crate) mod followed;
pub(crate) mod handshakes;
pub(crate) mod hosts;
pub(crate) mod keys;
pub(crate) mod launch;
pub(crate) mod levels;
pub(crate) mod networks;
pub(crate) mod nodes;
pub(crate) mod objects;
pub(crate) mod owners;
pub(crate) mod paths;
mod pods;
pub(crate) mod policy;
pub(crate) mod program_signer;
pub(crate) mod quarantine;
pub(crate) mod records;
pub(crate) mod signers;
mod snid_map;
mod snid_set;
pub(crate) mod sockets;
pub(crate) mod tasks;
pub(crate) mod translations;
pub(crate) mod transport;
pub(crate) mod udp;
pub(crate) mod verdicts;

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The cache generation: a counter whose increase invalidates every cached access decision. It
/// starts at 1, so that a zeroed cache entry is never valid.
static GENERATION: AtomicU64 = AtomicU64::new(1);

/// Returns the cache generation, a counter that increases whenever the policy, its mode, or a
/// node's addresses or keys change. A cached access decision is valid only while the counter keeps
/// its value. Read the counter before the state that a decision depends on.
#[inline(always)]
pub(crate) fn generation() -> u64 {
    GENERATION.load(Ordering::Acquire)
}

/// Invalidates all cached verdicts by increasing the generation counter. Call this after publishing
/// a change that access decisions depend on.
pub(crate) fn changed() {
    GENERATION.fetch_add(1, Ordering::AcqRel);
}

/// Set when the module starts to unload.
static CLOSING: AtomicBool = AtomicBool::new(false);

/// Prepares for unloading: stops hooks from making lasting changes to kernel objects, such as
/// reserving room for labels in a socket, and waits for the hooks that are already doing so.
/// Sleeps.
pub(crate) fn close() {
    CLOSING.store(true, Ordering::Release);
    crate::sys::sync::ptrmap::synchronize();
}

/// Whether the module has started to unload. The caller must hold the RCU read lock.
pub(crate) fn is_closing() -> bool {
    CLOSING.load(Ordering::Acquire)
}
