// SPDX-License-Identifier: GPL-2.0

//! The signers whose policies this module accepts. Trust starts from the anchor, a certificate that
//! is set once and stays until the module is unloaded. Each later set of signers must be signed by
//! the current set. Even root cannot change the signers in any other way, short of reloading the
//! module.

use super::nodes;
use crate::engine::signers::{brings_certificates, signatures, SignerSet, MAX_SIGNERS};
use crate::refusal::{errno, Refusal};
use crate::sys::cms;
use crate::sys::handover::{kind, Sink};
use crate::sys::sync::lock::{self, Guarded};
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use kernel::{
    alloc::{KVVec, KVec},
    prelude::*,
};

/// The current policy signers; `None` until the trust anchor, the first signer's certificate, is
/// set.
pub(super) static SIGNERS: Guarded<lock::SIGNERS, Option<Signers>> =
    Guarded::new(&lock::SIGNERS, None);

/// The maximum size, in bytes, of the trust anchor, which is the certificate of the first policy
/// signer.
const MOST_ANCHOR: usize = 64 << 10;

/// Whether the trust anchor for policies is set, and how often the signers have changed, for
/// readers that do not hold the lock of [`SIGNERS`]. Both values are written under that lock, after
/// the change itself.
static ANCHORED: AtomicBool = AtomicBool::new(false);
static VERSION: AtomicU64 = AtomicU64::new(0);

/// The current set of policy signers, and how many of them must sign.
pub(crate) struct Signers {
    keys: KVec<cms::Signer>,
    needed: usize,
    version: u64,
    /// The SHA-256 hash of one policy image that is accepted without the current signers'
    /// signatures. It lets a policy that the previous signers signed stay valid after they are
    /// replaced.
    keeps: Option<[u8; 32]>,
    /// The trust anchor's certificate as it was given, kept so that setting an identical
    /// certificate again is not an error.
    anchor: KVec<u8>,
    /// The current set of policy signers in encoded form, kept to be passed to the new module
    /// during an upgrade. Empty until the first signer has been replaced by such a set.
    set: KVVec<u8>,
}

/// Whether the trust anchor for policies has been set.
pub(crate) fn has_anchor() -> bool {
    ANCHORED.load(Ordering::Acquire)
}

/// Returns how many times the set of policy signers has changed; 0 while it is still the first
/// signer alone.
pub(crate) fn version() -> u64 {
    VERSION.load(Ordering::Acquire)
}

/// Sets the trust anchor from an X.509 certificate in DER. Once it is set, a different one is
/// rejected.
pub(crate) fn set_anchor(der: &[u8]) -> Result<(), Refusal> {
    let mut signers = SIGNERS.lock();
    if let Some(signers) = signers.as_ref() {
        return if *signers.anchor == *der {
            Ok(())
        } else {
            Err(Refusal::AnchorTaken)
        };
    }
    if der.is_empty() || der.len() > MOST_ANCHOR {
        let error = EINVAL.to_errno();
        return Err(Refusal::AnchorUnusable { error: -error });
    }
    let mut anchor = KVec::new();
    anchor.extend_from_slice(der, GFP_KERNEL)?;
    let mut keys = KVec::new();
    keys.push(key(der)?, GFP_KERNEL)?;
    *signers = Some(Signers {
        keys,
        needed: 1,
        version: 0,
        keeps: None,
        anchor,
        set: KVVec::new(),
    });
    ANCHORED.store(true, Ordering::Release);
    Ok(())
}

fn key(certificate: &[u8]) -> Result<cms::Signer, Refusal> {
    cms::Signer::new(certificate).map_err(|error| match -error.to_errno() {
        errno::NO_MEMORY => Refusal::NoMemory,
        errno::NO_ALGORITHM => Refusal::NoEcdsa,
        error => Refusal::AnchorUnusable { error },
    })
}

/// Installs the next set of policy signers, which both the current and the new signers must have
/// signed. The active policy stays active.
pub(crate) fn change(set: &[u8], signature: &[u8]) -> Result<(), Refusal> {
    let next = parse(set)?;
    let mut in_force = SIGNERS.lock();
    let in_force = in_force.as_mut().ok_or(Refusal::NoAnchor)?;
    let found = next.cluster();
    if nodes::cluster()? != found {
        return Err(Refusal::OtherCluster { found });
    }
    if in_force.version.checked_add(1) != Some(next.version()) {
        return Err(Refusal::SignersNotNext {
            found: next.version(),
            in_force: in_force.version,
        });
    }
    let keys = keys_of(&next)?;
    signed(&in_force.keys, in_force.needed, set, signature)?;
    signed(&keys, next.needed(), set, signature)?;
    in_force.adopt(set, &next, keys)?;
    pr_notice!(
        "policy signers changed: version {}, {} signers, {} signatures required\n",
        in_force.version,
        in_force.keys.len(),
        in_force.needed
    );
    Ok(())
}

fn parse(set: &[u8]) -> Result<SignerSet<'_>, Refusal> {
    SignerSet::parse(set).map_err(|fault| Refusal::Signers {
        offset: fault.offset,
        expected: fault.expected,
    })
}

fn keys_of(set: &SignerSet<'_>) -> Result<KVec<cms::Signer>, Refusal> {
    let mut keys = KVec::new();
    for signer in set.signers() {
        keys.push(key(signer.certificate)?, GFP_KERNEL)?;
    }
    Ok(keys)
}

/// Passes the first policy signer's certificate and the current set of signers to the new module
/// during an upgrade.
pub(crate) fn export(sink: &mut Sink) {
    if let Some(signers) = SIGNERS.lock().as_ref() {
        sink.put(kind::ANCHOR, &[], &signers.anchor);
        if !signers.set.is_empty() {
            sink.put(kind::SIGNERS, &[], &signers.set);
        }
    }
}

/// Installs the set of policy signers that the old module passes on during an upgrade. Its
/// signatures are not checked, because the old module has verified them.
pub(crate) fn import(set: &[u8]) -> Result<(), Refusal> {
    let next = parse(set)?;
    SIGNERS
        .lock()
        .as_mut()
        .ok_or(Refusal::NoAnchor)?
        .adopt(set, &next, keys_of(&next)?)
}

impl Signers {
    fn adopt(
        &mut self,
        set: &[u8],
        next: &SignerSet<'_>,
        keys: KVec<cms::Signer>,
    ) -> Result<(), Refusal> {
        let mut copy = KVVec::new();
        copy.extend_from_slice(set, GFP_KERNEL)?;
        self.set = copy;
        self.keys = keys;
        self.needed = next.needed();
        self.version = next.version();
        self.keeps = next.keeps();
        VERSION.store(next.version(), Ordering::Release);
        Ok(())
    }

    /// Verifies the policy signers' signatures over a release file, which permits one node to
    /// unload the module.
    pub(crate) fn verify_release(&self, release: &[u8], signature: &[u8]) -> Result<(), Refusal> {
        signed(&self.keys, self.needed, release, signature).map_err(|refusal| match refusal {
            Refusal::SignatureWrong => Refusal::ReleaseChanged,
            other => other,
        })
    }

    /// Verifies the signatures over a policy's image.
    pub(crate) fn verify(&self, image: &[u8], signature: &[u8]) -> Result<(), Refusal> {
        let signed = signed(&self.keys, self.needed, image, signature);
        match (signed, self.keeps) {
            (Err(_), Some(keeps)) if cms::sha256(image) == keeps => Ok(()),
            (signed, _) => signed,
        }
    }
}

/// Checks that at least `needed` distinct keys have signed the data. The numbers of keys and of
/// signatures are both limited, which bounds the work.
fn signed(
    keys: &[cms::Signer],
    needed: usize,
    data: &[u8],
    signature: &[u8],
) -> Result<(), Refusal> {
    let mut good = [false; MAX_SIGNERS];
    let mut count = 0;
    let mut fault = None;
    for message in signatures(signature) {
        match brings_certificates(message) {
            Some(false) => {}
            Some(true) => {
                fault = Some(Refusal::SignatureBrings);
                continue;
            }
            None => {
                let error = errno::BAD_MESSAGE;
                fault = Some(Refusal::SignatureUnreadable { error });
                continue;
            }
        }
        let mut worst = Refusal::SignatureForeign;
        let mut known = false;
        for (key, good) in keys.iter().zip(&mut good) {
            match key.verify(data, message) {
                Ok(()) => {
                    known = true;
                    count += usize::from(!core::mem::replace(good, true));
                    // Each CMS message has one signer, so stop at the first key that verifies it.
                    break;
                }
                Err(error) => match -error.to_errno() {
                    errno::NO_KEY => {}
                    errno::KEY_REJECTED => worst = Refusal::SignatureWrong,
                    errno::NO_MEMORY => return Err(Refusal::NoMemory),
                    error => worst = Refusal::SignatureUnreadable { error },
                },
            }
        }
        if count >= needed {
            return Ok(());
        }
        if !known {
            fault = Some(worst);
        }
    }
    Err(match fault {
        Some(fault) => fault,
        None => Refusal::SignaturesFew { count, needed },
    })
}

/// Drops the trust anchor and all policy signers. Called at unload, after all netlink commands have
/// stopped.
pub(crate) fn clear() {
    let signers = SIGNERS.lock().take();
    drop(signers);
    ANCHORED.store(false, Ordering::Release);
    VERSION.store(0, Ordering::Release);
}
