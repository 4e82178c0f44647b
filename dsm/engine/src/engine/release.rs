// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A node's release: the signers' permission to unload its module. Normative together with
//! `docs/internals/signer-sets.md`. The caller verifies the signatures.

use super::bytes::{array_at, u16_at, u64_at};
use super::ids::SnId;
use core::fmt;

/// The first bytes of a release, which no policy image or signer set has. The last one is the format's version.
pub const MAGIC: [u8; 8] = *b"DSIREL\0\x01";
/// The length of a release.
pub const LEN: usize = 34;

const POLICY_VERSION: usize = 8;
const CLUSTER: usize = 16;
const SNID: usize = 32;

/// What the signers have signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    /// The UUID of the node's cluster.
    pub cluster: [u8; 16],
    /// The node.
    pub snid: SnId,
    /// The newest policy version under which the release is valid.
    pub policy_version: u64,
}

/// Why a release is not valid on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseError {
    /// The bytes are not a release.
    Malformed,
    /// It names another cluster.
    OtherCluster,
    /// It names another node.
    OtherNode {
        /// The release's SnID.
        found: u32,
        /// The node's SnID.
        own: u32,
    },
    /// The node has a newer policy.
    Expired {
        /// The release's policy version.
        found: u64,
        /// The node's policy version.
        own: u64,
    },
}

impl fmt::Display for ReleaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed => f.write_str("not a release: get one with dsictl node release"),
            Self::OtherCluster => {
                f.write_str("the release is for another cluster: get one from this node's signers")
            }
            Self::OtherNode { found, own } => write!(
                f,
                "the release is for SnID {found}: get one with dsictl node release --snid {own}"
            ),
            Self::Expired { found, own } => write!(
                f,
                "the release is valid up to policy {found}, and this node has {own}: get a new one"
            ),
        }
    }
}

impl core::error::Error for ReleaseError {}

impl Release {
    /// The release of a node that has this policy version or an older one.
    pub fn new(cluster: [u8; 16], snid: SnId, policy_version: u64) -> Self {
        Self {
            cluster,
            snid,
            policy_version,
        }
    }

    /// Reads a release. Each has exactly one encoding.
    pub fn parse(bytes: &[u8]) -> Result<Self, ReleaseError> {
        let snid = SnId::from_u16(u16_at(bytes, SNID));
        if bytes.len() != LEN || !bytes.starts_with(&MAGIC) || snid.is_none() {
            return Err(ReleaseError::Malformed);
        }
        let version = u64_at(bytes, POLICY_VERSION);
        Ok(Self::new(array_at(bytes, CLUSTER), snid, version))
    }

    /// The bytes to sign.
    pub fn encode(&self) -> [u8; LEN] {
        let version = self.policy_version.to_le_bytes();
        let snid = (self.snid.get() as u16).to_le_bytes();
        let fields: [&[u8]; 4] = [&MAGIC, &version, &self.cluster, &snid];
        let mut bytes = [0; LEN];
        for (to, from) in bytes.iter_mut().zip(fields.into_iter().flatten()) {
            *to = *from;
        }
        bytes
    }

    /// Checks that it releases the node with this cluster, SnID and policy version.
    pub fn check(
        &self,
        cluster: &[u8; 16],
        snid: u32,
        policy_version: u64,
    ) -> Result<(), ReleaseError> {
        if self.cluster != *cluster {
            return Err(ReleaseError::OtherCluster);
        }
        if self.snid.get() != snid {
            return Err(ReleaseError::OtherNode {
                found: self.snid.get(),
                own: snid,
            });
        }
        if self.policy_version < policy_version {
            return Err(ReleaseError::Expired {
                found: self.policy_version,
                own: policy_version,
            });
        }
        Ok(())
    }
}
