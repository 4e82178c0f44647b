//! A borrowed view of a policy, and the limits that decide whether it is sent whole or as a delta.

use std::time::Duration;

use dsi_api::v1::{PolicyBundle, PolicyDelta};
use prost::Message as _;

/// Longest delta that is kept and sent, in bytes.
pub const MAX_DELTA: usize = 8 << 20;

/// A policy of no more bytes goes to servers whole, and is stored so: in the form that every release reads.
pub const SHORT_POLICY: usize = 64 << 10;

/// How long deltas are looked for. A new policy is not held up for the sake of a few megabytes.
pub const PATIENCE: Duration = Duration::from_secs(5);

/// A borrowed view of a policy's parts, wherever they are stored.
#[derive(Clone, Copy, Debug)]
pub struct Parts<'a> {
    /// Its version.
    pub version: u64,
    /// What is enforced.
    pub image: &'a [u8],
    /// The XML.
    pub source: &'a [u8],
    /// The signatures over the image.
    pub signature: &'a [u8],
}

impl Parts<'_> {
    /// Bytes of all of them.
    pub fn size(&self) -> usize {
        self.image.len() + self.source.len() + self.signature.len()
    }
}

/// Whether a delta is better than the whole policy that comes of it.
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
