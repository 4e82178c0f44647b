// SPDX-License-Identifier: GPL-2.0

//! Loading and unloading.

use crate::error::Result;
use crate::ffi::c_int;
use core::cell::UnsafeCell;

/// The module that is being loaded. dsm reaches its `struct module` only from C.
#[non_exhaustive]
pub struct ThisModule;

/// A loadable module. Its value is dropped when it is unloaded.
pub trait Module: Sized + Sync + Send {
    /// Runs when the module is loaded. An error fails the load.
    fn init(module: &'static ThisModule) -> Result<Self>;
}

/// Holds a module's value while it is loaded.
#[doc(hidden)]
pub struct ModuleSlot<M>(UnsafeCell<Option<M>>);

// SAFETY: only `load` and `unload` reach the value, never at the same time, and it may be dropped on another thread.
unsafe impl<M: Send> Sync for ModuleSlot<M> {}

impl<M: Module> ModuleSlot<M> {
    pub const fn empty() -> Self {
        Self(UnsafeCell::new(None))
    }

    /// # Safety
    ///
    /// No other call of `load` or `unload` may run at the same time.
    pub unsafe fn load(&self) -> c_int {
        match M::init(&ThisModule) {
            Ok(module) => {
                // SAFETY: the caller guarantees exclusive access.
                unsafe { *self.0.get() = Some(module) };
                0
            }
            Err(error) => error.to_errno(),
        }
    }

    /// # Safety
    ///
    /// As for [`Self::load`].
    pub unsafe fn unload(&self) {
        // SAFETY: the caller guarantees exclusive access.
        unsafe { *self.0.get() = None };
    }
}

/// Declares the module: the two entry points that `helpers.c` registers, and the text that `modinfo` shows.
#[macro_export]
macro_rules! module {
    (
        type: $type:ty,
        name: $name:literal,
        authors: [$($author:literal),+ $(,)?],
        description: $description:literal,
        license: $license:literal $(,)?
    ) => {
        const __LOG_PREFIX: &str = $name;

        const _: () = {
            const TEXT: &str = ::core::concat!(
                $("author=", $author, "\0",)+ "description=", $description, "\0license=", $license, "\0"
            );

            #[used]
            #[link_section = ".modinfo"]
            static MODINFO: [u8; TEXT.len()] = *TEXT.as_bytes().first_chunk().unwrap();

            static MODULE: $crate::ModuleSlot<$type> = $crate::ModuleSlot::empty();

            #[no_mangle]
            unsafe extern "C" fn stand_in_load() -> $crate::ffi::c_int {
                // SAFETY: only the kernel calls this, once, to load the module.
                unsafe { MODULE.load() }
            }

            #[no_mangle]
            unsafe extern "C" fn stand_in_unload() {
                // SAFETY: only the kernel calls this, once, after the load has returned.
                unsafe { MODULE.unload() }
            }
        };
    };
}
