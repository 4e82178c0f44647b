// SPDX-License-Identifier: GPL-2.0

//! The keys of policy signers, and the check of a signature against one of them.

use super::bindings;
use core::ptr::{self, NonNull};
use kernel::{error::to_result, prelude::*};

/// A signer's key, as the kernel keeps it.
///
/// # Invariants
///
/// A reference on a keyring that holds this key alone; nobody changes it.
pub(crate) struct Signer(NonNull<bindings::key>);

// SAFETY: the kernel's keys are counted and locked by itself.
unsafe impl Send for Signer {}

impl Signer {
    /// Of an X.509 certificate in DER. Process context.
    pub(crate) fn new(certificate: &[u8]) -> Result<Self> {
        let mut signer = ptr::null_mut();
        // SAFETY: the slice is valid for its length, and `signer` for a pointer.
        to_result(unsafe {
            bindings::dsm_cms_signer(certificate.as_ptr(), certificate.len(), &mut signer)
        })?;
        // INVARIANT: just made, and the reference is ours.
        NonNull::new(signer).map(Self).ok_or(EINVAL)
    }

    /// Verifies a detached CMS signature. Process context; takes as long as it takes to hash the data.
    pub(crate) fn verify(&self, data: &[u8], signature: &[u8]) -> Result {
        // SAFETY: the keyring is alive by the invariant, and both slices are valid for their lengths.
        to_result(unsafe {
            bindings::dsm_cms_verify(
                self.0.as_ptr(),
                data.as_ptr(),
                data.len(),
                signature.as_ptr(),
                signature.len(),
            )
        })
    }
}

impl Drop for Signer {
    fn drop(&mut self) {
        // SAFETY: gives the invariant's reference back.
        unsafe { bindings::dsm_cms_forget(self.0.as_ptr()) };
    }
}

/// Shows the content of a file to `f`. For the module's init.
pub(crate) fn read<R>(path: &CStr, f: impl FnOnce(&[u8]) -> R) -> Result<R> {
    let mut data = ptr::null_mut();
    // SAFETY: a terminated string, and room for a pointer; what the shim returns is passed on unchanged.
    unsafe {
        show(
            bindings::dsm_cms_read(path.as_char_ptr(), &mut data),
            data,
            f,
        )
    }
}

/// The same for a path in PID 1's root directory. Process context.
pub(crate) fn read_in_init<R>(path: &CStr, f: impl FnOnce(&[u8]) -> R) -> Result<R> {
    let mut data = ptr::null_mut();
    // SAFETY: as in `read`.
    unsafe {
        show(
            bindings::dsm_read_in_init(path.as_char_ptr(), &mut data),
            data,
            f,
        )
    }
}

/// # Safety
///
/// `len` is an errno, or the length of `data`, which the shim has allocated and the caller gives away.
unsafe fn show<R>(
    len: isize,
    data: *mut kernel::ffi::c_void,
    f: impl FnOnce(&[u8]) -> R,
) -> Result<R> {
    let len = usize::try_from(len).map_err(|_| Error::from_errno(len as i32))?;
    if data.is_null() {
        return Err(EINVAL);
    }
    // SAFETY: by the caller's promise.
    let result = f(unsafe { core::slice::from_raw_parts(data.cast::<u8>(), len) });
    // SAFETY: by the caller's promise; it is used no more.
    unsafe { bindings::dsm_cms_free(data) };
    Ok(result)
}

/// SHA-256.
pub(crate) fn sha256(data: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    // SAFETY: the slice is valid for its length, and there is room for the hash.
    unsafe { bindings::dsm_cms_sha256(data.as_ptr(), data.len(), hash.as_mut_ptr()) };
    hash
}
