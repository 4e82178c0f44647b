// SPDX-License-Identifier: GPL-2.0

//! The kernel's functions and constants that are the same in every supported kernel, and the functions of `helpers.c`.
//!
//! They are not generated, because no one kernel's headers represent all. `helpers.c` checks the types for each kernel.
#![expect(non_camel_case_types, missing_docs, reason = "C's names")]

use crate::ffi::{c_int, c_void};

pub const ECHILD: u32 = 10;
pub const EXDEV: u32 = 18;
pub const ENODATA: u32 = 61;
pub const EBADMSG: u32 = 74;
pub const ENOPROTOOPT: u32 = 92;
pub const EOPNOTSUPP: u32 = 95;
pub const ECONNABORTED: u32 = 103;
pub const ECONNREFUSED: u32 = 111;

#[repr(C)]
#[derive(Default)]
pub struct callback_head {
    next: Option<core::ptr::NonNull<callback_head>>,
    func: rcu_callback_t,
}

pub type rcu_callback_t = Option<unsafe extern "C" fn(head: *mut callback_head)>;

/// Room for a `struct mutex` and its lockdep key, in any configuration.
pub(crate) type stand_in_mutex = [u64; 32];

extern "C" {
    pub fn call_rcu(head: *mut callback_head, func: rcu_callback_t);
    pub fn synchronize_rcu();
    pub fn rcu_barrier();

    pub(crate) fn stand_in_kmalloc(size: usize) -> *mut c_void;
    pub(crate) fn stand_in_kvmalloc(size: usize) -> *mut c_void;
    pub(crate) fn stand_in_kvfree(memory: *const c_void);
    pub(crate) fn stand_in_mutex_init(mutex: *mut stand_in_mutex, name: *const u8);
    pub(crate) fn stand_in_mutex_lock(mutex: *mut stand_in_mutex);
    pub(crate) fn stand_in_mutex_unlock(mutex: *mut stand_in_mutex);
    pub(crate) fn stand_in_print(level: c_int, text: *const u8, len: usize);
}
