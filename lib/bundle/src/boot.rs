//! The boot policy's directory: `dsictl boot policy` writes it, and `smd boot` installs it from the initramfs.
//!
//! A boot policy is a signed image with version 0. Only a kernel without a policy accepts it.

use std::path::{Path, PathBuf};

use dsi_api::v1::{SignerChange, SignerChanges};
use dsi_engine::image::{Image, ImageError, PolicyMeta};
use dsi_storage::files::{self, FileError};
use prost::Message as _;
use uuid::Uuid;

use crate::limits::{MAX_IMAGE, MAX_SIGNATURE, MAX_SOURCE};
use crate::signature::SignatureError;
use crate::signers::{Signers, SignersError};

const ANCHOR: &str = "anchor.der";
const CLUSTER: &str = "cluster";
const SIGNERS: &str = "signers.bin";
const IMAGE: &str = "policy.img";
const SIGNATURE: &str = "policy.sig";
const SOURCE: &str = "policy.source";

const MAX_SMALL: usize = 64 << 10;
const MAX_SIGNERS: usize = 64 << 20;

/// Why a boot policy cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BootPolicyError {
    /// A file is missing or unreadable.
    #[error(transparent)]
    File(#[from] FileError),
    /// A file cannot be parsed.
    #[error("{}: the file is corrupt", .0.display())]
    Corrupt(PathBuf),
    /// The changes to the signer set do not form a valid chain from the anchor certificate.
    #[error("{SIGNERS}: {0}")]
    Signers(#[from] SignersError),
    /// The policy signers have not signed the boot policy's image.
    #[error("{SIGNATURE}: {0}")]
    Signature(#[from] SignatureError),
    /// The boot policy's image is invalid.
    #[error("{IMAGE}: {0}")]
    Image(ImageError),
    /// The image's version is not 0, so it is a cluster's policy and not a boot policy.
    #[error("{IMAGE} has version {0}, but a boot policy has version 0")]
    Version(u64),
    /// The image was compiled for another cluster.
    #[error("{IMAGE} is for cluster {found}, not {expected}")]
    ForeignCluster {
        /// The cluster in the image's header.
        found: Uuid,
        /// The cluster that the boot policy's directory names.
        expected: Uuid,
    },
}

/// A boot policy, and what a kernel needs to verify it. Reading it verifies nothing.
#[derive(Clone, Debug)]
pub struct BootPolicy {
    /// The cluster that the policy is for.
    pub cluster: Uuid,
    /// The anchor: the certificate of the cluster's first policy signer, DER.
    pub anchor_der: Vec<u8>,
    /// All signer changes since the anchor.
    pub changes: Vec<SignerChange>,
    /// The compiled policy.
    pub image: Vec<u8>,
    /// The signatures over the image.
    pub signature: Vec<u8>,
    /// The policy's XML source, for other signers who add their signatures.
    pub source: Vec<u8>,
}

impl BootPolicy {
    /// Reads a boot policy from its directory.
    ///
    /// # Errors
    /// A file is missing or corrupt.
    pub fn read(directory: &Path) -> Result<Self, BootPolicyError> {
        let read = |name, limit| files::read(&directory.join(name), limit as u64);
        let corrupt = |name| BootPolicyError::Corrupt(directory.join(name));
        let cluster = Uuid::try_parse_ascii(read(CLUSTER, MAX_SMALL)?.trim_ascii());
        let signers = SignerChanges::decode(read(SIGNERS, MAX_SIGNERS)?.as_slice());
        Ok(Self {
            cluster: cluster.map_err(|_| corrupt(CLUSTER))?,
            anchor_der: read(ANCHOR, MAX_SMALL)?,
            changes: signers.map_err(|_| corrupt(SIGNERS))?.changes,
            image: read(IMAGE, MAX_IMAGE)?,
            signature: read(SIGNATURE, MAX_SIGNATURE)?,
            source: read(SOURCE, MAX_SOURCE)?,
        })
    }

    /// Writes the files into an existing directory.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write(&self, directory: &Path) -> Result<(), FileError> {
        let write = |name, bytes: &[u8]| files::write_public(&directory.join(name), bytes);
        let changes = self.changes.clone();
        write(CLUSTER, format!("{}\n", self.cluster).as_bytes())?;
        write(ANCHOR, &self.anchor_der)?;
        write(SIGNERS, &SignerChanges { changes }.encode_to_vec())?;
        write(SOURCE, &self.source)?;
        write(IMAGE, &self.image)?;
        write(SIGNATURE, &self.signature)
    }

    /// Verifies the boot policy as a kernel would, and returns its image's header.
    ///
    /// # Errors
    /// The first inconsistency.
    pub fn verify(&self) -> Result<PolicyMeta, BootPolicyError> {
        let signers = Signers::follow(self.anchor_der.clone(), self.cluster, self.changes.clone())?;
        signers.verify(&self.image, &self.signature)?;
        let image = Image::validate_for_boot(&self.image).map_err(BootPolicyError::Image)?;
        let meta = image.meta();
        let (found, expected) = (Uuid::from_bytes(*meta.cluster()), self.cluster);
        match meta.version() {
            0 if found == expected => Ok(meta),
            0 => Err(BootPolicyError::ForeignCluster { found, expected }),
            version => Err(BootPolicyError::Version(version)),
        }
    }
}
