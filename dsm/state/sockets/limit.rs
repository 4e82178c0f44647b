// SPDX-License-Identifier: GPL-2.0

//! Limits the number of sockets that the module tracks. The limit is compared with an estimate of
//! that number, so that no CPU has to sum the other CPUs' counters.

use crate::counters::{self, Event};
use crate::engine::ScId;
use crate::sys::{params, sync::size::Size};
use core::sync::atomic::{AtomicBool, Ordering};
use kernel::prelude::*;

/// Set when the socket limit is reached, and cleared when the number of sockets has fallen well
/// below the limit, so that the warning is logged only once in between.
static FULL: AtomicBool = AtomicBool::new(false);

/// Fails if the module already tracks its maximum number of sockets. Sockets of the kernel and of
/// DSI's own programs, such as the manager, are exempt.
#[inline(always)]
pub(super) fn check(owner: impl FnOnce() -> ScId) -> Result {
    if has_room() {
        return Ok(());
    }
    check_near_limit(owner())
}

/// Whether any zone may have another socket. If not, [`check`] decides.
#[inline(always)]
pub(super) fn has_room() -> bool {
    Size::estimate_sockets() < params::sockets().into() && !FULL.load(Ordering::Relaxed)
}

#[cold]
fn check_near_limit(owner: ScId) -> Result {
    let count = Size::estimate_sockets();
    let most = u64::from(params::sockets());
    if count < most - most / 8 {
        FULL.store(false, Ordering::Relaxed);
    }
    if count < most || owner.is_exempt() {
        return Ok(());
    }
    counters::add(Event::Full);
    if !FULL.load(Ordering::Relaxed) && !FULL.swap(true, Ordering::Relaxed) {
        pr_warn!(
            "socket limit reached ({count} of {most}, parameter sockets=): refusing new sockets\n"
        );
    }
    Err(ENOMEM)
}
