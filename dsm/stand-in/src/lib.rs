// SPDX-License-Identifier: GPL-2.0

//! A stand-in for the kernel's own `kernel` crate, for kernels that were built without Rust.
//!
//! It has only what dsm uses, under the same names and with the same behaviour. The kernel's crate is the reference: dsm must
//! compile against both, so add nothing here that it lacks.
//!
//! One build must run on every supported kernel. So nothing here depends on a kernel's configuration, its inline functions or
//! the layout of its structures. All of that stays in `helpers.c`, which is compiled for each kernel.
#![no_std]
#![cfg_attr(MODULE, feature(core_intrinsics), allow(internal_features))]

pub mod alloc;
pub mod bindings;
pub mod error;
mod module;
pub mod print;
pub mod str;
pub mod sync;

pub use module::{Module, ModuleSlot, ThisModule};

/// C's types in the kernel, where `char` is unsigned and `long` has the size of a pointer.
#[expect(non_camel_case_types, missing_docs, reason = "C's names")]
pub mod ffi {
    pub use core::ffi::{
        c_int, c_longlong, c_schar, c_short, c_uchar, c_uint, c_ulonglong, c_ushort, c_void, CStr,
    };

    pub type c_char = u8;
    pub type c_long = isize;
    pub type c_ulong = usize;
}

/// The names that most files need.
pub mod prelude {
    pub use crate::alloc::{flags::*, KBox, KVVec, KVec};
    pub use crate::error::{code::*, Error, Result};
    pub use crate::ffi::*;
    pub use crate::str::CStrExt as _;
    pub use crate::{module, pr_err, pr_info, pr_notice, pr_warn, ThisModule};
    pub use core::mem::{align_of, size_of, size_of_val};
}

#[cfg(MODULE)]
#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
    print::print(print::Level::Emergency, format_args!("dsm: {info}\n"));
    // The trap is an oops, like BUG(). A call to that would not do, because an older objtool takes it for one that returns.
    core::intrinsics::abort()
}
