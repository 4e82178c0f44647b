// SPDX-License-Identifier: GPL-2.0

//! The calls that pass the state to a successor, and take it from a predecessor.

use super::define::entries;
use super::errno::status;
use crate::handover;
use crate::state::policy;
use crate::sys::bindings;
use crate::sys::handover::{Record, Sink};
use kernel::ffi::c_int;

entries! {
    fn dsm_on_export(live: bool, put: bindings::dsm_put_t) -> c_int {
        // SAFETY: it is the successor's `dsm_on_import`, and the successor waits for this call.
        let mut sink = unsafe { Sink::new(put) };
        let exported = match live {
            true => handover::export_objects(&mut sink),
            false => handover::export_settings(&mut sink),
        };
        status(exported.and(sink.finish()))
    }

    fn dsm_on_import(record: *const bindings::dsm_record) -> c_int {
        // SAFETY: the predecessor's `Sink` has made it of slices that outlive the call.
        status(handover::import(&unsafe { Record::from_raw(&*record) }))
    }

    fn dsm_on_census(record: *const bindings::dsm_record) -> c_int {
        // SAFETY: as above.
        handover::count(&unsafe { Record::from_raw(&*record) });
        0
    }

    fn dsm_on_reserve() -> c_int {
        status(handover::reserve())
    }

    fn dsm_on_retired() {
        policy::allow_unloading();
    }
}
