// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What a policy means where its text is silent.

use dsi_engine::image::PolicyMeta;

/// The defaults with which a text is read. No text chooses them: a new policy has the safe ones, and a stored policy has
/// those of its signed image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defaults {
    /// Those of image formats 3 to 11.
    Former,
    /// Those of image format 12.
    Safe,
}

impl Defaults {
    /// The defaults with which an image was compiled.
    pub const fn of(image: &PolicyMeta) -> Self {
        if image.has_safe_defaults() {
            Self::Safe
        } else {
            Self::Former
        }
    }
}
