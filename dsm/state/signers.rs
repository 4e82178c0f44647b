// SPDX-License-Identifier: GPL-2.0

//! Whose policies this kernel takes. It begins with the anchor, one certificate that is taken once and stays until
//! rmmod; each change since is a set of signers that those in force have signed. Nobody else can change it, root
//! included, but by loading the module anew.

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

/// Who signs policies; none without an anchor.
pub(super) static SIGNERS: Guarded<lock::SIGNERS, Option<Signers>> =
    Guarded::new(&lock::SIGNERS, None);

/// Longest certificate that is taken for an anchor.
const MOST_ANCHOR: usize = 64 << 10;

/// Whether there are signers; and how often they have changed. Written under the lock, after what they tell of.
static ANCHORED: AtomicBool = AtomicBool::new(false);
static VERSION: AtomicU64 = AtomicU64::new(0);

/// The signers in force.
pub(crate) struct Signers {
    keys: KVec<cms::Signer>,
    needed: usize,
    version: u64,
    /// The image that needs no signature of theirs.
    keeps: Option<[u8; 32]>,
    /// As it came, so that giving the same one again is no fault.
    anchor: KVec<u8>,
    /// The last change, for a successor; empty before the first.
    set: KVVec<u8>,
}

/// Whether there is an anchor.
pub(crate) fn has_anchor() -> bool {
    ANCHORED.load(Ordering::Acquire)
}

/// Changes of the signers since the anchor.
pub(crate) fn version() -> u64 {
    VERSION.load(Ordering::Acquire)
}

/// Takes the anchor, an X.509 certificate in DER. Another one than before is refused.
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

/// Takes the next set of signers: those in force have signed it, and so have those whom it names. What either of them
/// signed before stays in force.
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

/// Passes on the anchor, and the current signers.
pub(crate) fn export(sink: &mut Sink) {
    if let Some(signers) = SIGNERS.lock().as_ref() {
        sink.put(kind::ANCHOR, &[], &signers.anchor);
        if !signers.set.is_empty() {
            sink.put(kind::SIGNERS, &[], &signers.set);
        }
    }
}

/// Takes a set that the predecessor has verified.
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

    /// Verifies the signatures over a node's release.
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

/// Whether enough of these signers have signed, each once. Both loops are bounded by the engine.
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
                    // A message is of one signer.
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

/// Forgets all of them; for unloading, when no command comes any more.
pub(crate) fn clear() {
    let signers = SIGNERS.lock().take();
    drop(signers);
    ANCHORED.store(false, Ordering::Release);
    VERSION.store(0, Ordering::Release);
}
