//! The file in which a node's release travels from the signers to the node (docs/operate/leaving.md).

use std::path::{Path, PathBuf};

use dsi_api::v1::SignerChange;
use dsi_engine::release::Release;
use dsi_storage::files::{self, FileError};
use prost::Message as _;

use crate::signature::{SignatureError, Signer};
use crate::signers::{Signers, add_signature};

/// The size limit of the file, which is that of a node's signer changes.
const MAX_FILE: u64 = 64 << 20;

/// Why a release cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReleaseFileError {
    /// The file is missing or unreadable.
    #[error(transparent)]
    File(#[from] FileError),
    /// The file holds something else.
    #[error("{}: not a release that `dsictl node remove --release` or `dsictl node release` wrote", .0.display())]
    Malformed(PathBuf),
}

#[derive(prost::Message)]
struct Encoded {
    #[prost(bytes = "vec", tag = "1")]
    release: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    signature: Vec<u8>,
    #[prost(message, repeated, tag = "3")]
    changes: Vec<SignerChange>,
}

/// A release with its signatures. Nothing in it is verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedRelease {
    /// What the signers sign.
    pub release: Release,
    /// Their detached signatures, concatenated.
    pub signature: Vec<u8>,
    /// All signer changes since the anchor, because a removed node has missed the later ones. Empty if they are unknown.
    pub changes: Vec<SignerChange>,
}

impl SignedRelease {
    /// A release that has no signature yet.
    pub fn new(release: Release) -> Self {
        Self {
            release,
            signature: Vec::new(),
            changes: Vec::new(),
        }
    }

    /// Reads the file.
    ///
    /// # Errors
    /// See [`ReleaseFileError`].
    pub fn read(path: &Path) -> Result<Self, ReleaseFileError> {
        let malformed = || ReleaseFileError::Malformed(path.to_owned());
        let bytes = files::read(path, MAX_FILE)?;
        let encoded = Encoded::decode(bytes.as_slice()).map_err(|_| malformed())?;
        Ok(Self {
            release: Release::parse(&encoded.release).map_err(|_| malformed())?,
            signature: encoded.signature,
            changes: encoded.changes,
        })
    }

    /// Writes the file, which holds no secret.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), FileError> {
        let encoded = Encoded {
            release: self.release.encode().to_vec(),
            signature: self.signature.clone(),
            changes: self.changes.clone(),
        };
        files::write_public(path, &encoded.encode_to_vec())
    }

    /// Adds a signer's signature, unless it is already there.
    ///
    /// # Errors
    /// The key refuses to sign.
    pub fn sign(&mut self, signer: &Signer) -> Result<(), SignatureError> {
        add_signature(&mut self.signature, signer, &self.release.encode())
    }

    /// The names of the current signers who have signed it.
    pub fn signed_by<'a>(&self, signers: &'a Signers) -> Vec<&'a str> {
        signers.who_signed(&self.release.encode(), &self.signature)
    }
}
