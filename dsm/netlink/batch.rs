// SPDX-License-Identifier: GPL-2.0

//! Decides when connections are checked again after the node map has lost an address.
//!
//! Such a sweep visits every socket. It runs before each command is acknowledged, except between `batch-begin` and
//! `batch-end`: the commands of that socket share one sweep.

use super::request::Request;
use crate::counters::{self, Event};
use crate::hooks::sockets::revoke;
use crate::refusal::Refusal;
use crate::sys::genl::{self, Port};
use crate::sys::sync::lock::{self, Guarded};
use core::sync::atomic::{AtomicBool, Ordering};

/// How long the sweep waits for a batch's next command.
const TIMEOUT_SECONDS: u32 = 5;

/// The socket that has a batch open.
static OWNER: Guarded<lock::BATCH, Option<Port>> = Guarded::new(&lock::BATCH, None);
/// Whether a node has lost an address since the last [`sweep`].
static IS_SWEEP_DUE: AtomicBool = AtomicBool::new(false);

/// `batch-begin`.
pub(super) fn begin(request: &Request<'_>) -> Result<(), Refusal> {
    *OWNER.lock() = Some(request.port);
    Ok(())
}

/// `batch-end`.
pub(super) fn end(_: &Request<'_>) -> Result<(), Refusal> {
    *OWNER.lock() = None;
    Ok(())
}

/// Records whether a change of the node map has removed an address.
pub(super) fn note_change(has_lost_address: bool) {
    IS_SWEEP_DUE.fetch_or(has_lost_address, Ordering::Release);
}

/// Sweeps after a command from this socket, or postpones that if the socket has a batch open.
pub(super) fn after_change(port: Port) {
    let is_batched = *OWNER.lock() == Some(port);
    if is_batched {
        genl::schedule_sweep(TIMEOUT_SECONDS);
    } else {
        sweep();
    }
}

/// Ends the batch of a socket that was closed.
pub(super) fn port_released(port: Port) {
    if OWNER.lock().take_if(|owner| *owner == port).is_some() {
        genl::schedule_sweep(0);
    }
}

/// Revokes the connections that the changes since the last sweep forbid.
pub(crate) fn sweep() {
    // A command must not be acknowledged while another thread still runs the sweep for its change.
    let _one = lock::MAP_SWEEP.lock();
    if IS_SWEEP_DUE.swap(false, Ordering::Acquire) {
        counters::add(Event::MapSweep);
        revoke::revoke_forbidden();
    }
}
