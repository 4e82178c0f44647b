//! Verification of a policy bundle, which the server and the manager do before anything else.
//!
//! The image must be valid, signed by the policy signers, made for this cluster, and compiled from the accompanying
//! source. The caller knows the active policy, and checks that the version is higher. The kernel checks the signature,
//! cluster and version again.

use std::fmt;

use dsi_api::v1::PolicyBundle;
use dsi_engine::SnId;
use dsi_engine::image::{Image, ImageError, PolicyMeta};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

pub use crate::limits::{
    MAX_CONFIRM, MAX_IMAGE, MAX_MESSAGE, MAX_MESSAGE_WITH_ROLLBACK, MAX_SIGNATURE, MAX_SOURCE,
};
use crate::signature::{SignatureError, SignerInfo};
use crate::signers::{Signers, Verification};

/// How many policy versions the server may have lost, as by restoring an old backup. A node that reports a version
/// further ahead is ignored, because a lying node could otherwise exhaust the version numbers.
pub const MAX_LOST: u64 = 1 << 16;

/// The newest plausible policy version that nodes report, if it is newer than the server's `newest`.
pub fn lost(newest: u64, of_nodes: impl Iterator<Item = u64>) -> Option<u64> {
    of_nodes
        .filter(|its| *its > newest && its - newest <= MAX_LOST)
        .max()
}

/// Why a policy bundle was rejected.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// A part of the bundle exceeds its size limit.
    #[error("the policy's {part} has {found} bytes; the limit is {limit}")]
    TooLarge {
        /// The name of the part: image, source or signature.
        part: &'static str,
        /// The part's size, in bytes.
        found: usize,
        /// The maximum size, in bytes.
        limit: usize,
    },
    /// The signature check failed.
    #[error(transparent)]
    Signature(#[from] SignatureError),
    /// The image is broken, although its signature is good.
    #[error(
        "invalid policy image: {0}; compile and sign it again with the `dsictl` of this release"
    )]
    Image(ImageError),
    /// The policy was compiled for another cluster.
    #[error(
        "the policy is for cluster {found}, but this cluster is {own}; compile and sign it for this cluster"
    )]
    ForeignCluster {
        /// Cluster in the image's header.
        found: Uuid,
        /// The UUID of this cluster.
        own: Uuid,
    },
    /// The version in the message differs from the version in the image.
    #[error("the policy was submitted as version {claimed}, but its image has version {signed}")]
    VersionMismatch {
        /// The policy version that the bundle's message claims.
        claimed: u64,
        /// Version in the image's header.
        signed: u64,
    },
    /// The source is not the one that was compiled.
    #[error(
        "the policy's source does not match its image (SHA-256 {found}, the image expects {signed}); apply the XML \
         file and its image together"
    )]
    SourceMismatch {
        /// Hash of the source in the bundle.
        found: String,
        /// Hash in the image's header.
        signed: String,
    },
}

impl PolicyError {
    /// Whether the error is that the policy signers have not signed the policy.
    pub fn is_untrusted(&self) -> bool {
        matches!(self, Self::Signature(_))
    }
}

/// A policy bundle that has passed verification.
///
/// # Invariants
///
/// Made by [`verify`] and [`verify_former`] only: the image is valid, is signed by the given signers, is for the given
/// cluster, and was compiled from the bundle's source.
#[derive(Clone)]
pub struct VerifiedPolicy {
    bundle: PolicyBundle,
    meta: PolicyMeta,
    verification: Verification,
}

impl VerifiedPolicy {
    /// The fields of the image's header.
    pub fn meta(&self) -> &PolicyMeta {
        &self.meta
    }

    /// A view of the validated image.
    pub fn image(&self) -> Image<'_> {
        Image::from_validated(&self.bundle.image, self.meta)
    }

    /// The same, with the selectors of a node.
    pub fn image_on(&self, snid: u32) -> Image<'_> {
        self.image().on(SnId::node(snid).unwrap_or(SnId::NONE))
    }

    /// The signers whose signatures were verified.
    pub fn signed_by(&self) -> &[SignerInfo] {
        &self.verification.by
    }

    /// The version of the signer set under which the policy was verified.
    pub fn signers_version(&self) -> u64 {
        self.verification.signers_version
    }

    /// The policy's version, from the signed header.
    pub fn version(&self) -> u64 {
        self.meta.version()
    }

    /// The name of the policy's mode: enforcing or permissive.
    pub fn mode(&self) -> &'static str {
        if self.meta.enforcing() {
            "enforcing"
        } else {
            "permissive"
        }
    }

    /// The bundle that was verified.
    pub fn bundle(&self) -> &PolicyBundle {
        &self.bundle
    }

    /// Consumes the policy and returns its bundle.
    pub fn into_bundle(self) -> PolicyBundle {
        self.bundle
    }
}

impl fmt::Debug for VerifiedPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "VerifiedPolicy(version {}, {} bytes)",
            self.version(),
            self.bundle.image.len()
        )
    }
}

/// Checks a policy against the signers in force and the cluster that it should be for.
///
/// # Errors
/// The first [`PolicyError`] found; the signature is checked before a byte of the image is interpreted.
pub fn verify(
    bundle: PolicyBundle,
    signers: &Signers,
    cluster: Uuid,
) -> Result<VerifiedPolicy, PolicyError> {
    check(bundle, cluster, |image, signature| {
        signers.verify(image, signature)
    })
}

/// Like [`verify`], but also accepts former signers. Use it only for a policy that was accepted before and is not
/// being activated: one from the history, or one that a kernel had before the signers changed.
///
/// # Errors
/// See [`verify`].
pub fn verify_former(
    bundle: PolicyBundle,
    signers: &Signers,
    cluster: Uuid,
) -> Result<VerifiedPolicy, PolicyError> {
    check(bundle, cluster, |image, signature| {
        signers.verify_former(image, signature)
    })
}

fn check(
    bundle: PolicyBundle,
    cluster: Uuid,
    verify_signature: impl FnOnce(&[u8], &[u8]) -> Result<Verification, SignatureError>,
) -> Result<VerifiedPolicy, PolicyError> {
    bounded("image", &bundle.image, MAX_IMAGE)?;
    bounded("source", &bundle.source, MAX_SOURCE)?;
    bounded("signature", &bundle.signature, MAX_SIGNATURE)?;
    let verification = verify_signature(&bundle.image, &bundle.signature)?;
    let meta = Image::validate(&bundle.image)
        .map_err(PolicyError::Image)?
        .meta();
    let found = Uuid::from_bytes(*meta.cluster());
    if found != cluster {
        return Err(PolicyError::ForeignCluster {
            found,
            own: cluster,
        });
    }
    if bundle.version != meta.version() {
        return Err(PolicyError::VersionMismatch {
            claimed: bundle.version,
            signed: meta.version(),
        });
    }
    let source = Sha256::digest(&bundle.source);
    if source[..] != meta.source_sha256()[..] {
        return Err(PolicyError::SourceMismatch {
            found: hex::encode(source),
            signed: hex::encode(meta.source_sha256()),
        });
    }
    Ok(VerifiedPolicy {
        bundle,
        meta,
        verification,
    })
}

fn bounded(part: &'static str, bytes: &[u8], limit: usize) -> Result<(), PolicyError> {
    if bytes.len() > limit {
        return Err(PolicyError::TooLarge {
            part,
            found: bytes.len(),
            limit,
        });
    }
    Ok(())
}
