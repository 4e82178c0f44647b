// SPDX-License-Identifier: GPL-2.0

//! The public key that verifies signed programs (docs/integrations/programs.md). It is set when the
//! module is loaded, and never changes.

use crate::engine::signers::brings_certificates;
use crate::sys::handover::{kind, Sink};
use crate::sys::sync::lock::{self, Guarded};
use crate::sys::{cms, errors};
use kernel::prelude::*;

/// The public key that verifies signed programs, and its certificate, which is kept to be passed to
/// the new module during an upgrade.
static SIGNER: Guarded<lock::PROGRAMS, Option<(cms::Signer, KVec<u8>)>> =
    Guarded::new(&lock::PROGRAMS, None);

/// Sets the public key that verifies signed programs, from an X.509 certificate in DER.
pub(crate) fn set(certificate: &[u8]) -> Result {
    let mut copy = KVec::new();
    copy.extend_from_slice(certificate, GFP_KERNEL)?;
    *SIGNER.lock() = Some((cms::Signer::new(certificate)?, copy));
    Ok(())
}

/// Verifies a detached CMS signature over `data` with the public key for signed programs. Sleeps.
pub(crate) fn verify(data: &[u8], signature: &[u8]) -> Result {
    // Reject a signature that includes certificates. The kernel would otherwise accept a signature
    // from any certificate that the trusted key has issued.
    if brings_certificates(signature) != Some(false) {
        return Err(errors::bad_message());
    }
    SIGNER
        .lock()
        .as_ref()
        .ok_or(EINVAL)?
        .0
        .verify(data, signature)
}

/// Drops the public key that verifies signed programs. Called at unload, after all hooks and
/// netlink commands have stopped.
pub(crate) fn clear() {
    *SIGNER.lock() = None;
}

/// Passes the certificate that verifies signed programs to the new module during an upgrade.
pub(crate) fn export(sink: &mut Sink) {
    if let Some((_, certificate)) = SIGNER.lock().as_ref() {
        sink.put(kind::PROGRAM_SIGNER, &[], certificate);
    }
}
