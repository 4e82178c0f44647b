// SPDX-License-Identifier: GPL-2.0

//! The macro that defines entry points.

/// Defines entry points and checks each against its declaration in a header of the shim; that of
/// a hook the C side checks against the kernel's.
macro_rules! entries {
    ($($(#[$meta:meta])* fn $name:ident($($arg:ident: $ty:ty),* $(,)?) $(-> $ret:ty)? $body:block)*) => {$(
        $(#[$meta])*
        ///
        /// # Safety
        ///
        /// Only the kernel or the shim may call it, with the arguments and in the context of its
        /// declaration in the shim.
        #[no_mangle]
        unsafe extern "C" fn $name($($arg: $ty),*) $(-> $ret)? $body
        const _: unsafe extern "C" fn($($ty),*) $(-> $ret)? = bindings::$name;
    )*};
}
pub(super) use entries;
