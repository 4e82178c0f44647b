// SPDX-License-Identifier: GPL-2.0

//! The module's parameters, read-only after insmod except for `flows`.

use super::bindings;
use core::sync::atomic::{AtomicU32, Ordering};
use kernel::str::{CStr, CStrExt};

/// Hooks are claimed and do nothing: the benchmark's middle column.
pub(crate) fn hooks_only() -> bool {
    // SAFETY: written by insmod before the module's init, never afterwards (mode 0444).
    unsafe { bindings::dsm_param_hooks_only }
}

/// Without a policy, all but management is denied.
pub(crate) fn enrolled() -> bool {
    // SAFETY: as in `hooks_only`.
    unsafe { bindings::dsm_param_enrolled }
}

/// The module may be unloaded whatever the policy in force says.
pub(crate) fn unload() -> bool {
    // SAFETY: as in `hooks_only`.
    unsafe { bindings::dsm_param_unload }
}

/// How many sockets have state, at most, when another one is made.
pub(crate) fn sockets() -> u32 {
    // SAFETY: as in `hooks_only`.
    unsafe { bindings::dsm_param_sockets }
}

/// The memory that a UDP flow in the table takes.
pub(crate) const FLOW_BYTES: usize = bindings::DSM_FLOW_BYTES as usize;

fn flow_limit() -> &'static AtomicU32 {
    // SAFETY: it is an aligned static, which sysfs writes with a single store.
    unsafe { AtomicU32::from_ptr(&raw mut bindings::dsm_param_flows) }
}

/// How many flows that table holds.
#[inline(always)]
pub(crate) fn flows() -> u64 {
    flow_limit().load(Ordering::Relaxed).into()
}

/// Takes a predecessor's limit.
pub(crate) fn set_flows(limit: u64) {
    flow_limit().store(limit as u32, Ordering::Relaxed);
}

/// Cluster policies below this version are refused.
pub(crate) fn min_version() -> u64 {
    // SAFETY: as in `hooks_only`.
    unsafe { bindings::dsm_param_min_version }
}

/// The path of the policy signers' certificate, if one was given.
pub(crate) fn anchor() -> Option<&'static CStr> {
    // SAFETY: as in `hooks_only`; it is a charp parameter.
    unsafe { text(bindings::dsm_param_anchor) }
}

/// The path of the certificate that signs programs, if one was given.
pub(crate) fn program_signer() -> Option<&'static CStr> {
    // SAFETY: as in `anchor`.
    unsafe { text(bindings::dsm_param_program_signer) }
}

/// # Safety
///
/// It is the value of a charp parameter.
unsafe fn text(value: *const kernel::ffi::c_char) -> Option<&'static CStr> {
    // SAFETY: such a value is null, or a NUL-terminated string that lives as long as the module.
    (!value.is_null()).then(|| unsafe { CStr::from_char_ptr(value) })
}
