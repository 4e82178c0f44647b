//! A borrowed view of a policy, and the limits that decide whether it is sent whole or as a delta.

use std::time::Duration;

use dsi_api::v1::{PolicyBundle, PolicyDelta};
use prost::Message as _;

/// The maximum size of a delta that is stored and sent, in bytes.
pub const MAX_DELTA: usize = 8 << 20;

/// A policy of at most this many bytes is sent to servers and stored whole, in the form that every release reads.
pub const SHORT_POLICY: usize = 64 << 10;

/// The time limit for computing deltas. Saving a few megabytes does not justify delaying a new policy.
pub const PATIENCE: Duration = Duration::from_secs(5);

/// A borrowed view of a policy's parts, wherever they are stored.
#[derive(Clone, Copy, Debug)]
pub struct Parts<'a> {
    /// The policy's version number.
    pub version: u64,
    /// The compiled image, which the kernel enforces.
    pub image: &'a [u8],
    /// The XML source of the image.
    pub source: &'a [u8],
    /// The signatures over the image.
    pub signature: &'a [u8],
}

impl Parts<'_> {
    /// The total size of the parts, in bytes.
    pub fn size(&self) -> usize {
        self.image.len() + self.source.len() + self.signature.len()
    }
}

/// Whether a delta is small enough to send instead of the whole policy.
pub fn is_worth_it(delta: &PolicyDelta, whole: Parts<'_>) -> bool {
    let len = delta.encoded_len();
    len < whole.size() && len <= MAX_DELTA
}

impl<'a> From<&'a PolicyBundle> for Parts<'a> {
    fn from(bundle: &'a PolicyBundle) -> Self {
        Self {
            version: bundle.version,
            image: &bundle.image,
            source: &bundle.source,
            signature: &bundle.signature,
        }
    }
}
